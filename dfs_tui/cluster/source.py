"""The interface of a cluster, live or recorded, for the dashboard.

`watch` reports everything that happens through one function; the other calls carry out what the user asks for. Every
call to a node has a deadline. Expected failures are raised as `SourceError` with a text for people; the errors of
`dfs_core` are translated inside the sources.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, TypeVar

from dfs_core.client import DfsError, OutcomeUnknown, PeerTimeout, PeerUnreachable
from dfs_core.clock import Clock as Clock
from dfs_core.clock import SystemClock as SystemClock
from dfs_core.util.format import short_id
from dfs_tui.cluster.events import SourceEvent

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.cluster.node_processes import Supervisor

CALL_S = 30.0
R = TypeVar("R")
Emit = Callable[[SourceEvent], None]


class SourceError(Exception):
    """The call failed; the text says why and what to do."""


class Unanswered(SourceError):
    """A node may have done it, but its answer did not come."""


_LONG_ID = re.compile(r"\b([0-9a-f]{12})[0-9a-f]{52}\b")


def with_names(text: str, names: Mapping[str, str]) -> str:
    """A text of a node with names in place of ids. `names`: by id."""
    text = _LONG_ID.sub(r"\1", text)
    for node, name in names.items():
        text = text.replace(short_id(node), name)
    return text


def failure(error: DfsError, text: str) -> SourceError:
    """The failure of a call to a node, with this text."""
    unknown = isinstance(error, (PeerUnreachable, PeerTimeout, OutcomeUnknown))
    return Unanswered(text) if unknown else SourceError(text)


async def copies_chosen(client: Client) -> dict[str, int]:
    """The folders, or single keys, that have a number of copies of their own."""
    return {one.path: one.copies for one in (await client.copies(sizes=False)).folders if one.path}


class Source:
    """One cluster. A source refuses what it does not override. This one refuses everything, and shows nothing."""

    refusal = "not connected yet"

    async def watch(self, emit: Emit) -> None:
        """Start the cluster if this source manages it, then report events until cancelled.

        A lost node is an event, never an exception.
        """
        raise SourceError(self.refusal)

    def refresh(self, *, dial: bool = True) -> None:
        """Ask for everything again, and dial lost nodes at once. Without `dial`, only stop dialling until then."""

    async def ask(self, use: Callable[[Client], Awaitable[R]], link: str = "", *, wait_s: float | None = CALL_S) -> R:
        """What a client answers: the one behind this link, else any. SourceError: the node failed or did not answer.

        `wait_s` None: as long as it takes; if the link is lost, `use` is called again with another client.
        """
        raise SourceError(self.refusal)

    async def manage(self, act: Callable[[Supervisor], Awaitable[R]]) -> R:
        """Do something with the local nodes. SourceError: they were not started here, or it failed."""
        raise SourceError(self.refusal)

    @property
    def started_here(self) -> tuple[str, ...]:
        """Names of running nodes that would continue after the dashboard ends, and that it may stop."""
        return ()

    async def close(self, *, stop_nodes: bool) -> None:
        """Close all connections. `stop_nodes`: stop `started_here` first. May be called twice."""
