"""Choose which holders of an upload get a chunk from each other, so that it leaves each network port once.

The uploading node sends a chunk to one holder. When that holder has confirmed its copy, the node requests the next one
to copy the chunk from there (`CopyChunks`, served by `chain_holder.py`), and so on. Each holder thus confirms its own
copy to the uploading node, which keeps the chunk until then and sends it directly if a step fails.
"""

from __future__ import annotations

import math
import sys
from contextlib import AbstractAsyncContextManager, nullcontext

from dfs_core.limits import KIB, SEALED_BYTES_DEFAULT
from dfs_core.model.ids import NodeId
from dfs_core.model.members.round_trips import FAR_S
from dfs_core.replication.chunks.transfer_limits import PeerShares
from dfs_core.replication.log.node_context import NodeContext

CHAIN_BYTES_MIN = 256 * KIB  # sending less than this twice takes no longer than a further step
# In flight to one nearby holder that starts chains. More connections would share a full port so unevenly that some
# chunks take many times as long as others, and their holders seem to hang.
FIRST_STEP_BYTES = 2 * SEALED_BYTES_DEFAULT
AVOID_S_MIN = 1.0  # a step between two holders is not used for this long after a failure; doubles with each further one
AVOID_S_MAX = 60.0


def step_timeout_s(source_took_s: float) -> float:
    """Return how long a holder may fetch chunks from another, which needed `source_took_s` to get and store them."""
    return 1.0 + 2 * source_took_s


class ChainRoutes:
    """Knows the distance of each holder from this node, and the steps that a chain may take."""

    def __init__(self, context: NodeContext, *, always: bool) -> None:
        """With `always`, even small batches and nodes on this machine use chains."""
        self._context = context
        self._always = always
        self._avoided_until: dict[tuple[NodeId, NodeId], float] = {}
        self._avoided_s: dict[tuple[NodeId, NodeId], float] = {}
        self._first_steps = PeerShares(sys.maxsize, FIRST_STEP_BYTES)

    def is_worthwhile(self, size_bytes: int) -> bool:
        """Return whether a batch of this size should travel in a chain."""
        return self._always or size_bytes >= CHAIN_BYTES_MIN

    def first_step(self, node: NodeId, size_bytes: int) -> AbstractAsyncContextManager[None]:
        """Return a context in which this many bytes may be sent to `node`, as the start of a chain."""
        return nullcontext() if self.distance(node) else self._first_steps.reserve(node, size_bytes)

    def distance(self, node: NodeId) -> int:
        """Return the latency class of `node`: 0 for this node or a nearby one, plus 1 for each doubling."""
        if node == self._context.node:
            return 0
        return int(self._context.peers.distance_s(node) / FAR_S).bit_length()

    def can_follow(self, node: NodeId) -> bool:
        """Return whether `node` can copy chunks from another holder, and this would relieve this node's port."""
        return self.is_remote(node) and self._context.peers.is_linked(node)

    def allows(self, source: NodeId, node: NodeId) -> bool:
        """Return whether `node` may get chunks from `source`. A chain never connects near and distant nodes."""
        return (
            self.can_follow(node)
            and self.is_remote(source)
            and self._context.peers.is_linked(source)
            and self.distance(source) == self.distance(node)
            and self._context.clock.now() >= self._avoided_until.get((source, node), 0.0)
        )

    def avoid(self, source: NodeId, node: NodeId) -> None:
        """Record that `node` could not get chunks from `source`."""
        step = source, node
        now = self._context.clock.now()
        in_use_s = now - self._avoided_until.get(step, -math.inf)
        if in_use_s < 0:  # concurrent failures count as one
            return
        pause_s = AVOID_S_MIN if in_use_s > AVOID_S_MAX else min(2 * self._avoided_s[step], AVOID_S_MAX)
        self._avoided_s[step] = pause_s
        self._avoided_until[step] = now + pause_s

    def is_remote(self, node: NodeId) -> bool:
        """Return whether data for `node` passes this node's port."""
        if node == self._context.node:
            return False
        return self._always or not self._context.peers.is_on_this_machine(node)
