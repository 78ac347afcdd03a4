"""A test fixture for repair: nodes with the real request handlers and workers, connected by in-memory links."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from unittest.mock import AsyncMock

from dfs_core.encoding.message_base import Message
from dfs_core.encoding.peer_messages import AskChunks, CheckChunk, ChunksHeld, OfferAnswered, OfferChunks
from dfs_core.encoding.space_messages import AskRelied, ReliedTold
from dfs_core.errors import DfsError, PeerRefused
from dfs_core.limits import ASK_CHUNKS_MAX, GIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.member import Member
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.inventory_checksums import Inventory
from dfs_core.replication.chunks.local_copies import reread
from dfs_core.replication.chunks.missing_copies import ReportingStore
from dfs_core.replication.chunks.pins import approve_locally
from dfs_core.replication.chunks.verify import AddressLocks
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.replication.workers.repair_queue import PendingCopies
from dfs_core.replication.workers.repair_requests import RepairRequests
from dfs_core.replication.workers.resync import ChunkMover, Rebalance, Resync, SurplusCopies
from dfs_core.server.dispatch import handlers_of
from dfs_core.server.peer_api import CopiesApi, addresses_in
from dfs_core.store.base import ChunkStore
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.util.bandwidth import Bandwidth
from tests.support.clock import ManualClock
from tests.support.context import context

from ...server.exchanges import FakeExchange
from ..chunk_world import Peers, make_fence


class RepairNode:
    """One node: its store, its member list, and what it does about copies."""

    def __init__(self, cluster: Cluster, node: NodeId) -> None:
        self.node, self._cluster = node, cluster
        self.store = cluster.stores[node] = MemoryChunkStore()
        self.members = MemberList(known_members(1, cluster.layout.copies, cluster.layout.members))
        self.referenced, self.behind = True, False
        self.owed_to: list[tuple[Address, NodeId]] = []
        self.damaged: list[Address] = []
        self.reporting = ReportingStore(self.store, Inventory(b"n" * 16))
        self.reporting.on_damaged = lambda address, _: self.damaged.append(address)
        self.fenced: list[int] = []
        self.newest = 0
        self.limit = 0  # of bytes moved in a second
        self.lengths: list[int] = []  # of the queue, after each change
        self.restored: list[Address] = []
        self.owed = PendingCopies(context(node=node, clock=cluster.clock), self.lengths.append)
        self.peers = Neighbours(cluster, node)
        locks = AddressLocks()
        self.chunks = ChunkManager(
            context(node=node, peers=self.peers, members=self.members),
            store=self.store,
            fence=make_fence(self.store)[0],
            on_damaged=lambda node, address, text: None,
            on_missing=self.owed.add,
        )
        self.surplus = SurplusCopies(
            context(node=node, peers=self.peers, members=self.members, clock=cluster.clock),
            store=self.store,
            locks=locks,
            newest=lambda: self.newest,
            report_missing=self._owe,
            referenced=self._referenced,
            chunks=self.chunks,
        )
        self.mover = self.mover_over(self.store)
        own = context(node=node, peers=self.peers, members=self.members, clock=cluster.clock)
        self.requests = RepairRequests(own, store=self.store, pending=self.owed, release=self.surplus.release)
        self.resync = Resync(own, pending=self.owed, requests=self.requests, mover=self.mover)
        self.rebalance = Rebalance(
            own, pending=self.owed, requests=self.requests, mover=self.mover, surplus=self.surplus
        )
        self.api = CopiesApi(
            context(node=node, members=self.members),
            store=self.reporting,
            inventory=Inventory(b"n" * 16),
            locks=locks,
            requests=self.requests,
            fence=self._fence,
            hurry=AsyncMock(),
        )

    def mover_over(self, store: ChunkStore) -> ChunkMover:
        return ChunkMover(
            context(node=self.node, peers=self.peers, members=self.members),
            store=store,
            chunks=self.chunks,
            bandwidth=Bandwidth(self._cluster.clock, lambda: self.limit),
            restored=lambda address, size: self.restored.append(address),
            referenced=self._referenced,
        )

    async def answer(self, request: Message) -> Message:
        if isinstance(request, AskRelied):  # as the node answers it that deletes chunks of failed stores
            return ReliedTold(bytes(await approve_locally(self.chunks, request)))
        exchange = FakeExchange(request)
        await handlers_of(self.api)[type(request)](exchange)
        return exchange.answer

    def _owe(self, address: Address, holder: NodeId, copies: int) -> None:
        self.owed_to.append((address, holder))
        self.owed.add(address, holder, copies)

    async def _referenced(self, addresses: Sequence[Address]) -> list[bool]:
        return [self.referenced] * len(addresses)

    async def _fence(self, as_of: int) -> None:
        self.fenced.append(as_of)
        if self.behind:
            raise PeerRefused(str(self.node), "busy", "there are condemnations to carry out first")


class Neighbours(Peers):
    """Peers, as one node of the cluster has them."""

    def __init__(self, cluster: Cluster, node: NodeId) -> None:
        super().__init__(node, cluster.stores, cluster.down, cluster.failing)
        self._cluster = cluster

    async def call(self, node: NodeId, request: Message, *, timeout_s: float) -> Message:
        return await self._cluster.ask(self.me, node, request)


class Cluster:
    """Some nodes at one layout, until a test lets some of them read further than others."""

    def __init__(self, *, nodes: int, copies: int) -> None:
        ids = [NodeId(bytes([number]) * 32) for number in range(1, nodes + 1)]
        members = tuple(Member(node, b"", "full", "", 100 * GIB, "joined", (), 0) for node in ids)
        self.clock = ManualClock()
        self.layout = Layout(1, members, copies)
        self.down: set[NodeId] = set()
        self.stores: dict[NodeId, MemoryChunkStore] = {}
        self.failing: dict[NodeId, DfsError] = {}
        self.asked: list[tuple[NodeId, Message]] = []
        self.before_answer: Callable[[], None] = lambda: None
        self.after_answer: Callable[[], Awaitable[None]] = nothing_happens
        self.nodes = {node: RepairNode(self, node) for node in ids}

    def placed(self, address: Address) -> list[RepairNode]:
        return [self.nodes[node] for node in holders(address.digest, self.layout)]

    def misplaced(self, address: Address) -> RepairNode:
        """The first node that the chunk is not placed on."""
        placed = holders(address.digest, self.layout)
        return next(node for name, node in sorted(self.nodes.items()) if name not in placed)

    async def ask(self, asker: NodeId, node: NodeId, request: Message) -> Message:
        self.asked.append((node, request))
        self.nodes[asker].peers.reach(node)
        asked = self.nodes[node]
        await asyncio.sleep(0)
        if isinstance(request, AskChunks):
            return ChunksHeld(bytes(await asked.store.which(addresses_in(request.addresses, ASK_CHUNKS_MAX))))
        if isinstance(request, OfferChunks):
            offered = addresses_in(request.addresses, ASK_CHUNKS_MAX)
            return OfferAnswered(bytes(await asked.store.which(offered)))
        if isinstance(request, CheckChunk):
            return await reread(asked.reporting, Address(request.address))
        self.before_answer()
        answer = await asked.answer(request)
        await self.after_answer()
        return answer

    def change_layout(self, *, only: Sequence[RepairNode] | None = None) -> None:
        """The next revision, the same members otherwise; `only` these have read it."""
        self._publish(Layout(self.layout.revision + 1, self.layout.members, self.layout.copies), only)

    def change(self, node: RepairNode, **values: object) -> None:
        """The log says that this member is different, for example `state="out"`."""
        members = (replace(each, **values) if each.node == node.node else each for each in self.layout.members)
        self._publish(Layout(self.layout.revision + 1, tuple(members), self.layout.copies), None)

    def _publish(self, layout: Layout, only: Sequence[RepairNode] | None) -> None:
        self.layout = layout
        for node in self.nodes.values() if only is None else only:
            node.members.offer(known_members(layout.revision, layout.copies, layout.members))

    async def close(self) -> None:
        for node in self.nodes.values():
            await node.chunks.close()


async def nothing_happens() -> None:
    """What happens between an answer and its arrival, unless a test has other plans."""
