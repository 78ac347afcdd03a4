"""`ClusterSource`, the interface through which the dashboard uses a cluster, live or recorded.

`watch` reports every event through one callback, and the other methods carry out the user's actions. Every request to a
node has a timeout. Expected failures are raised as `SourceError` with a message for the user; sources translate the
errors of `dfs_core` themselves.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeVar

from dfs_core.client import DfsError, OutcomeUnknown, PeerTimeout, PeerUnreachable
from dfs_core.clock import Clock as Clock
from dfs_core.clock import SystemClock as SystemClock
from dfs_core.problems.advice import with_labels
from dfs_core.util.format import short_id
from dfs_tui.cluster.events import SourceEvent
from dfs_tui.cluster.shared_value_types import Scope

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.cluster.node_processes import Supervisor

CALL_S = 30.0
R = TypeVar("R")
Emit = Callable[[SourceEvent], None]


class SourceError(Exception):
    """A request to the cluster or a local operation failed. The message tells the user why, and what to do."""


class NoResponse(SourceError):
    """No response arrived, so the node may or may not have carried out the request."""


_SHORT_ID = re.compile(r"[0-9a-f]{12}")
_LONG_ID = re.compile(r"\b([0-9a-f]{12})[0-9a-f]{52}\b")


def with_names(text: str, names: Mapping[str, str]) -> str:
    """Return `text` with node ids replaced by names, and other long ids shortened. `names` maps ids to names."""
    if not _SHORT_ID.search(text):  # most texts are empty, and each report has one for every peer
        return text
    return with_labels(_LONG_ID.sub(r"\1", text), {short_id(node): name for node, name in names.items()}.get)


def to_source_error(error: DfsError, text: str) -> SourceError:
    """Convert a client error to a SourceError with the message `text`, or to NoResponse if the outcome is unknown."""
    unknown = isinstance(error, (PeerUnreachable, PeerTimeout, OutcomeUnknown))
    return NoResponse(text) if unknown else SourceError(text)


async def fetch_folder_copies(client: Client) -> dict[str, int]:
    """Fetch the number of copies of each folder or key that overrides the cluster's setting."""
    return {one.path: one.copies for one in (await client.copies(sizes=False)).folders if one.path}


class ClusterSource:
    """The dashboard's access to one cluster. This base class refuses every call that a subclass does not override."""

    refusal = "not connected yet"
    operator_can = "manage"  # see `permission`
    selected_by: tuple[str, ...] | None = ()  # see `node_options`

    async def watch(self, emit: Emit) -> None:
        """Start the cluster if this source manages it, then pass events to `emit` until cancelled.

        The loss of a node is reported as an event, never as an exception.
        """
        raise SourceError(self.refusal)

    def refresh(self, *, dial: bool = True) -> None:
        """Reload all data, and reconnect immediately to the nodes whose connection was lost.

        If `dial` is false, do neither, and stop the automatic reconnection attempts until the next refresh.
        """

    def list_first(self, scopes: Sequence[Scope]) -> None:
        """While the keys are being listed, list `scopes` next, in this order. They replace those of the last call."""

    async def call(self, use: Callable[[Client], Awaitable[R]], link: str = "", *, wait_s: float | None = CALL_S) -> R:
        """Call `use` with a connected client and return its result.

        `link` names the connection to use; if it is empty, any is used. If `wait_s` is None there is no timeout, and
        after a lost connection `use` is called again with another client. Raises SourceError if the request fails or
        the node does not respond.
        """
        raise SourceError(self.refusal)

    async def manage(self, operation: Callable[[Supervisor], Awaitable[R]]) -> R:
        """Call `operation` with the supervisor of the local nodes and return its result.

        Raises SourceError if `operation` fails or this source does not manage its nodes.
        """
        raise SourceError(self.refusal)

    async def unlock(self, secret: str) -> None:
        """Unlock the waiting nodes of this machine with a passphrase or a recovery sheet.

        Raises SourceError if `secret` opens none of them.
        """
        raise SourceError(self.refusal)

    @property
    def counts_on_request(self) -> bool:
        """Whether the copies of files must be requested. A recording already contains them."""
        return False

    @property
    def node_options(self) -> tuple[str, ...] | None:
        """The options with which `dfs-core` reaches this cluster, or None if it needs one of the local nodes."""
        return self.selected_by

    @property
    def permission(self) -> str:
        """What the nodes allow this dashboard: "read", "store" or "manage"."""
        return self.operator_can

    @property
    def started_here(self) -> tuple[str, ...]:
        """The names of the running nodes that this dashboard started. They outlive it unless it stops them."""
        return ()

    async def close(self, *, stop_nodes: bool) -> None:
        """Close all connections, and stop the nodes in `started_here` if `stop_nodes` is true. Safe to call twice."""
