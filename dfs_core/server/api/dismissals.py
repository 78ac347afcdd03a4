"""Handle the requests that dismiss suggestions for the whole cluster."""

from __future__ import annotations

from dfs_core.encoding.choice_messages import DismissedListed, DismissSuggestions, ListDismissed
from dfs_core.errors import InvalidInput
from dfs_core.problems.kinds import KINDS
from dfs_core.problems.problem import SUGGESTION
from dfs_core.server.dispatch import answers
from dfs_core.server.records.record_store import RecordStore
from dfs_core.transport.exchange import Exchange

_TOPIC = "dismissed"  # saved, and sent to other nodes


class Dismissals:
    """The kinds of suggestion that the owner does not want to see."""

    def __init__(self, choices: RecordStore) -> None:
        self._choices = choices

    def kinds(self) -> list[str]:
        return sorted(self._choices.of_topic(_TOPIC))

    @answers(ListDismissed)
    async def _list(self, exchange: Exchange, _: ListDismissed) -> None:
        await exchange.respond(DismissedListed(self.kinds()))

    @answers(DismissSuggestions)
    async def _dismiss(self, exchange: Exchange, request: DismissSuggestions) -> None:
        for kind in request.kinds:
            _check_dismissible(kind)
        await self._choices.synchronize()
        if request.undo:
            await self._choices.withdraw(_TOPIC, request.kinds)
        else:
            await self._choices.put(_TOPIC, request.kinds)


def _check_dismissible(kind: str) -> None:
    if kind not in KINDS:
        raise InvalidInput(f"{kind!r} is not a kind of suggestion: 'dfs-core dismiss' lists them")
    if KINDS[kind].severity != SUGGESTION:
        raise InvalidInput(f"only suggestions can be dismissed: {kind} is a problem, which ends with its cause")
