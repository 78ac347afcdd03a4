"""Remembers which nodes were out and came back, so that a machine that sleeps each night costs little.

While a node is out, its copies are made elsewhere. If these were deleted as soon as it is back, a laptop would have its
share copied every night. So they stay for some days after a return, on nodes with enough space.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping

import msgspec

from dfs_core.encoding.peer_messages import MembersKnown, NodeReport
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import NodeContext
from dfs_core.store.node_state import NodeState

DOCUMENT = "returns"
RETURNS_MAX = 10  # remembered for each node
OFTEN, OFTEN_S = 3, 14 * 86_400.0  # so many returns within this time are a habit
ROOM_PART = 0.2  # of a node's space must be free, or it keeps no copies that it need not have
_log = logging.getLogger(__name__)


class Returns:
    """The times of the last returns, by this node's wall clock: if it is set, copies stay longer or shorter."""

    def __init__(self, context: NodeContext, state: NodeState, *, kept_s: float) -> None:
        """`kept_s`: how long copies stay after a return. Blocks."""
        self._state, self._clock, self._kept_s = state, context.clock, kept_s
        self._members, self._spared_until = context.members, 0.0
        kept = state.get(DOCUMENT)
        self._times: dict[str, list[float]] = msgspec.msgpack.decode(kept, type=dict[str, list[float]]) if kept else {}
        self._out = {member.node.digest for member in context.members.layout.members if member.state == "out"}
        context.members.listen(self._changed)

    def _changed(self, known: MembersKnown) -> None:
        back = [each.node for each in known.members if each.node in self._out and each.state == "joined"]
        self._out = {each.node for each in known.members if each.state == "out"}
        if not back:
            return
        for node in back:
            times = self._times.setdefault(node.hex(), [])
            self._times[node.hex()] = [*times, self._clock.wall()][-RETURNS_MAX:]
        kept = msgspec.msgpack.encode(self._times)
        asyncio.get_running_loop().run_in_executor(None, self._state.put, DOCUMENT, kept).add_done_callback(_failed)

    def is_habit(self, node: NodeId) -> bool:
        """Whether this node often goes and comes back."""
        now = self._clock.wall()
        return sum(0 <= now - at < OFTEN_S for at in self._times.get(str(node), ())) >= OFTEN

    def spare_no_more(self) -> None:
        """Somebody needs the room of surplus copies, until a node returns again."""
        self._spared_until = self._clock.wall()

    def spares(self, reports: Callable[[], Mapping[NodeId, NodeReport]]) -> frozenset[NodeId]:
        """The nodes that keep surplus copies for now. Not those that are to be emptied."""
        now = self._clock.wall()
        newest = (times[-1] for times in self._times.values())
        if not any(0 <= now - at < self._kept_s and at > self._spared_until for at in newest):
            return frozenset()
        placed = {member.node for member in self._members.layout.storing()}
        return frozenset(
            node for node, each in reports().items() if node in placed and each.free >= ROOM_PART * each.capacity
        )


def _failed(done: asyncio.Future[None]) -> None:
    error = None if done.cancelled() else done.exception()
    if isinstance(error, DfsError):
        _log.warning("the return of a node is not saved: %s", error)
    elif error is not None:
        raise error
