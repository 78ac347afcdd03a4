"""The state of an upload's chunks on their way to their holders."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.errors import PeerUnreachable
from dfs_core.model.copies.write_quorum import WriteQuorum
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.lagging_holders import Urgency


@dataclass(slots=True)
class ChunkPlacement:
    """The copies that exist so far of one chunk of an upload. `holders` are the nodes with a durable copy."""

    address: Address
    size: int
    holders: set[NodeId] = field(default_factory=set)
    sent_bytes: int = 0
    as_of: int = 0  # the log index as of which the holders confirmed their copies
    fully_replicated: bool = False  # whether the target number of copies is reached


class OutgoingChunk(NamedTuple):
    """An encrypted chunk to send. `ChunkManager.replicate` resolves `durable` when it reaches its write quorum."""

    address: Address
    data: memoryview | bytes
    durable: asyncio.Future[ChunkPlacement]


class ChunkTransfer:
    """The state of one chunk while it is being sent to its holders."""

    def __init__(self, chunk: OutgoingChunk, quorum: WriteQuorum, as_of: int) -> None:
        self.address, self.data, self.durable = chunk
        self.quorum = quorum
        self.placement = ChunkPlacement(self.address, len(self.data), as_of=as_of)
        self.forwarder: NodeId | None = None  # the holder that forwards the chunk to the remaining holders
        self.queued: list[NodeId] = []  # holders that wait for their turn in the chain
        self.receiving_since: dict[NodeId, float] = {}  # the holders that are getting the chunk, and since when
        self.stored_in_s: dict[NodeId, float] = {}  # response times of the holders that have stored it, in that order
        self.postponed: set[NodeId] = set()  # holders that were not sent the chunk because they are behind

    @property
    def has_quorum(self) -> bool:
        return self.quorum.is_reached

    def urgency(self) -> Urgency:
        """Return how much the chunk needs one more durable copy."""
        if self.has_quorum:
            return Urgency.EXTRA
        return Urgency.REPLACEABLE if self.quorum.has_spare_node else Urgency.REQUIRED

    def replace(self, node: NodeId) -> None:
        """Let the next node take the place of a holder that is behind. Its copy counts if it still arrives."""
        self.quorum.fail(node, PeerUnreachable(str(node), "it has not completed its earlier writes"))
        self.receiving_since.pop(node, None)

    def count_copies(self) -> None:
        """Update the set of durable holders, and resolve the chunk's future once the write quorum is reached."""
        self.placement.holders = set(self.quorum.holding)
        if self.has_quorum and not self.durable.done():
            self.durable.set_result(self.placement)
