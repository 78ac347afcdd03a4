"""Keep surplus copies for a grace period after a node returns, so that a nightly absence causes little traffic.

When a node has been unreachable for long, it is marked out and its copies are recreated on other nodes. When it
returns, the recreated copies are surplus. If they were deleted at once, a laptop's share of the data would be copied
again every night. They therefore stay for some days, on nodes with enough free space.

A user who lowers a number of copies wants the space, so that ends the grace period, as does `dfs-core free copies`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence

from dfs_core.catalog.apply_context import ApplyResult, CopiesLowered
from dfs_core.encoding.peer_messages import MembersKnown, NodeReport
from dfs_core.errors import DfsError
from dfs_core.model.audit.surplus_copies import GracePeriod
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

DOCUMENT, ENDED_DOCUMENT = "returns", "returns_ended"
RETURNS_MAX = 10  # remembered for each node
OFTEN_RETURNS, OFTEN_S = 3, 14 * 86_400.0  # this many returns within this time mean that a node is often offline
FREE_FRACTION_MIN = 0.2  # a node keeps surplus copies only while this fraction of its capacity is free
_log = logging.getLogger(__name__)


class ReturnGrace:
    """Record when nodes returned after being marked out, and decide which nodes keep their surplus copies.

    Times come from this node's wall clock. While the node distrusts that, only its running time ends a grace period.
    """

    def __init__(self, context: NodeContext, state: NodeState, *, kept_s: float) -> None:
        """Load the saved return times. Does blocking I/O.

        `kept_s` is how long surplus copies stay after a return.
        """
        self._clock, self._kept_s = context.clock, kept_s
        self._clock_trust = context.clock_trust
        self._over: set[float] = set()  # the times of the returns whose grace period a trusted clock has ended
        self._last_return_at = context.clock.now()  # or a later time
        self._members = context.members
        self._ended_document = SavedDocument(state, ENDED_DOCUMENT, float)
        self._ended_at = self._ended_document.load() or 0.0
        self._times_document = SavedDocument(state, DOCUMENT, dict[str, list[float]])
        self._times = self._times_document.load() or {}
        self._out = {member.node.digest for member in context.members.layout.members if member.state == "out"}
        context.members.listen(self._changed)

    def _changed(self, known: MembersKnown) -> None:
        back = [each.node for each in known.members if each.node in self._out and each.state == "joined"]
        self._out = {each.node for each in known.members if each.state == "out"}
        if not back:
            return
        self._last_return_at = self._clock.now()
        for node in back:
            times = self._times.setdefault(node.hex(), [])
            self._times[node.hex()] = [*times, self._clock.wall()][-RETURNS_MAX:]
        self._times_document.save_in_background(self._times).add_done_callback(_log_failure)

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """End the grace period if one of these log entries has lowered a number of copies."""
        if self._returns() and any(isinstance(change, CopiesLowered) for each in results for change in each.changes):
            self.end_grace_period()

    def reload_soon(self) -> None:
        """Do nothing: a snapshot does not show whether a number of copies was lowered."""

    def is_often_offline(self, node: NodeId) -> bool:
        """Return whether `node` has recently been marked out and come back several times."""
        now = self._clock.wall()
        return sum(0 <= now - at < OFTEN_S for at in self._times.get(str(node), ())) >= OFTEN_RETURNS

    def end_grace_period(self) -> None:
        """End the grace period because the space is needed. The next return of a node starts a new one."""
        self._ended_at = max([self._ended_at, *self._returns().values()])
        self._ended_document.save_in_background(self._ended_at).add_done_callback(_log_failure)

    def left_s(self) -> float:
        """Return how much longer the grace period lasts, or 0 if it has ended."""
        return max([0.0, *(at + self._kept_s - self._clock.wall() for at in self._returns().values())])

    def current(self, reports: Callable[[], Mapping[NodeId, NodeReport]]) -> GracePeriod:
        """Return the running grace period, or an empty one. Nodes that are being emptied keep no surplus copies."""
        if not (returns := self._returns()):
            return GracePeriod()
        placed = self._members.layout.storing_nodes
        roomy = {node for node, each in reports().items() if each.free >= FREE_FRACTION_MIN * each.capacity}
        return GracePeriod(frozenset(returns), frozenset(placed & roomy), max(returns.values()) + self._kept_s)

    def _returns(self) -> dict[NodeId, float]:
        """Return the nodes whose grace period is running, each with the time of its return."""
        newest = {NodeId.parse(node): times[-1] for node, times in self._times.items() if times[-1] > self._ended_at}
        if now := self._clock_trust.trusted_wall():
            self._over = {at for at in newest.values() if not 0 <= now - at < self._kept_s}
        elif self._clock.now() >= self._last_return_at + self._kept_s:
            return {}
        return {node: at for node, at in newest.items() if at not in self._over}


def _log_failure(done: asyncio.Future[None]) -> None:
    error = None if done.cancelled() else done.exception()
    if isinstance(error, DfsError):
        _log.warning("cannot save the grace period of surplus copies: %s", error)
    elif error is not None:
        raise error
