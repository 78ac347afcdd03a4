"""Handle the requests that dismiss suggestions, and the steps after an emergency, for the whole cluster."""

from __future__ import annotations

from dfs_core.encoding.choice_messages import DismissedListed, DismissSuggestions, ListDismissed
from dfs_core.errors import InvalidInput
from dfs_core.problems.follow_up_kinds import THEFT
from dfs_core.problems.kinds import FOLLOW_UP_KINDS, KINDS
from dfs_core.problems.problem import SUGGESTION
from dfs_core.server.dispatch import answers
from dfs_core.server.follow_up.service import FollowUp
from dfs_core.server.records.record_store import RecordStore
from dfs_core.transport.exchange import Exchange

_TOPIC = "dismissed"  # saved, and sent to other nodes


class Dismissals:
    """The kinds of suggestion that the owner does not want to see."""

    def __init__(self, choices: RecordStore, follow_up: FollowUp) -> None:
        self._choices = choices
        self._follow_up = follow_up

    def kinds(self) -> list[str]:
        return sorted(self._choices.of_topic(_TOPIC))

    @answers(ListDismissed)
    async def _list(self, exchange: Exchange, _: ListDismissed) -> None:
        await exchange.respond(DismissedListed(self.kinds()))

    @answers(DismissSuggestions)
    async def _dismiss(self, exchange: Exchange, request: DismissSuggestions) -> None:
        steps = [kind for kind in request.kinds if kind in FOLLOW_UP_KINDS or kind == THEFT]
        suggestions = [kind for kind in request.kinds if kind not in steps]
        for kind in suggestions:
            _check_dismissible(kind)
        if steps and request.undo:
            raise InvalidInput(f"{steps[0]} is a step after an emergency, and cannot be shown again once it has ended")
        await self._choices.synchronize()
        await self._follow_up.end(steps)
        if request.undo:
            await self._choices.withdraw(_TOPIC, suggestions)
        else:
            await self._choices.put(_TOPIC, suggestions)


def _check_dismissible(kind: str) -> None:
    if kind not in KINDS:
        raise InvalidInput(f"{kind!r} is not a kind of suggestion: 'dfs-core dismiss' lists them")
    if KINDS[kind].severity != SUGGESTION:
        raise InvalidInput(f"only suggestions can be dismissed: {kind} is a problem, which ends with its cause")
