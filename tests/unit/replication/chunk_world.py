"""In-memory chunk stores of three nodes, accessed from the first node. Individual nodes can be made to fail."""

import asyncio
from collections.abc import AsyncGenerator, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from itertools import accumulate
from typing import Any

from dfs_core.catalog.query import DeletionRecord
from dfs_core.clock import SystemClock
from dfs_core.encoding.message_base import Done, Message
from dfs_core.encoding.peer_messages import (
    AskChunks,
    CheckChunk,
    ChunkChecked,
    ChunkFollows,
    ChunksFollow,
    ChunksHeld,
    FetchChunk,
    FetchChunks,
    StoreChunk,
    StoreChunks,
    Stored,
)
from dfs_core.errors import DfsError, PeerUnreachable
from dfs_core.limits import ASK_CHUNKS_MAX, GIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems.too_old import Absence
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.gc_fence import GcFence
from dfs_core.replication.chunks.local_copies import reread, which_intact
from dfs_core.server.peer_api import addresses_in
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.util.changes import Changes
from tests.support.context import context


def node_id(number: int) -> NodeId:
    return NodeId(bytes([number]) * 32)


async def cancel(*tasks: asyncio.Task[Any]) -> None:
    """Cancel background tasks and wait for them to end."""
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


@asynccontextmanager
async def beside(work: Coroutine[Any, Any, None]) -> AsyncGenerator[None]:
    """Run `work` in the background for the duration of the block."""
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        await cancel(task)


class ToldVerdicts:
    """A source of deletion records that the test controls."""

    def __init__(self) -> None:
        self.read_to = self.newest = self.horizon = 0
        self.verdicts: dict[int, tuple[bytes, ...]] = {}
        self.failure: DfsError | None = None

    def condemn(self, index: int, *addresses: Address) -> None:
        self.verdicts[index] = tuple(address.digest for address in addresses)
        self.newest = self.read_to = index

    async def next_record(self, after: int) -> DeletionRecord:
        if self.failure is not None:
            raise self.failure
        following = [index for index in sorted(self.verdicts) if index > after]
        return DeletionRecord(following[0], self.verdicts[following[0]]) if following else DeletionRecord(after, ())

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        found = {digest: index for index, named in sorted(self.verdicts.items()) for digest in named}
        return {address.digest: found[address.digest] for address in addresses if address.digest in found}


class KeptInMemory(dict[str, bytes]):
    """The part of a node's state that a fence needs."""

    def put(self, name: str, value: bytes) -> None:
        self[name] = value

    async def put_using_reserve(self, name: str, value: bytes) -> None:
        self.put(name, value)


def make_fence(store, kept=None, *, slowest=lambda: 0) -> tuple[GcFence, ToldVerdicts]:
    source = ToldVerdicts()
    source.changes = Changes()
    fence = GcFence(
        store=store,
        state=KeptInMemory() if kept is None else kept,
        clock=SystemClock(),
        source=source,
        slowest=slowest,
        on_advanced=lambda index, chunks: None,
        changes=source.changes,
    )
    return fence, source


class Peers:
    """Fake peers that serve requests from the other nodes' chunk stores, with configurable failures."""

    def __init__(self, me, stores, down, failing):
        self.me, self.stores, self.down, self.failing = me, stores, down, failing
        self.lost: set[NodeId] = set()  # the down nodes that disconnected only a moment ago
        self.answering: dict[NodeId, bytes] = {}  # bytes a node hands out instead of its copy
        self.distances: dict[NodeId, float] = {}
        self.slow: set[NodeId] = set()  # chunks reach them, and come from them, once `going_on` is set
        self.going_on = asyncio.Event()
        self.messages: list[tuple[NodeId, Message]] = []  # with chunks, or for them
        self.sent: list[tuple[NodeId, Address]] = []
        self.checks: list[tuple[NodeId, Address]] = []
        self.asked_as_of: list[int] = []

    def alive(self) -> frozenset[NodeId]:
        return frozenset(self.stores) - self.down - {self.me}

    def returning(self) -> frozenset[NodeId]:
        return frozenset(self.lost & self.down)

    def absence(self, nodes):
        return Absence([node.short for node in nodes])

    def without_address(self, node: NodeId, why: str) -> str:
        return why

    def why_down(self, node: NodeId) -> str:
        return "switched off"

    def is_linked(self, node: NodeId) -> bool:
        return True

    def prepare(self, nodes: Iterable[NodeId]) -> None:
        pass

    def distance_s(self, node: NodeId) -> float:
        return self.distances.get(node, 0.0)

    def is_on_this_machine(self, node: NodeId) -> bool:
        return True

    def reach(self, node: NodeId) -> MemoryChunkStore:
        if node in self.down:
            raise PeerUnreachable(str(node), "switched off")
        if node in self.failing:
            raise self.failing[node]
        return self.stores[node]

    async def call(self, node: NodeId, request: Message, *, timeout_s: float) -> Message:
        store = self.reach(node)
        if isinstance(request, CheckChunk):
            self.checks.append((node, Address(request.address)))
            if node in self.answering:
                return ChunkChecked(held=False, damaged=True)
            return await reread(store, Address(request.address))
        assert isinstance(request, AskChunks)
        self.asked_as_of.append(request.as_of)
        raw = request.addresses
        addresses = [Address(raw[at : at + 32]) for at in range(0, len(raw), 32)]
        held = which_intact(store, addresses) if request.verify else store.which(addresses)
        return ChunksHeld(bytes(await held))

    async def send_bytes(self, node, request, data, *, timeout_s):
        self.messages.append((node, request))
        if node in self.slow:
            await self.going_on.wait()
        store = self.reach(node)
        if isinstance(request, StoreChunks):
            ends = accumulate(request.sizes)
            parts = [data[end - size : end] for size, end in zip(request.sizes, ends, strict=True)]
            addresses = addresses_in(request.addresses, ASK_CHUNKS_MAX)
            self.sent += [(node, address) for address in addresses]
            await store.put_many(list(zip(addresses, parts, strict=True)))
            return Done()
        assert isinstance(request, StoreChunk)
        self.sent.append((node, Address(request.address)))
        new = await store.put(Address(request.address), data)
        return Stored(had=not new)

    async def fetch_bytes(self, node, request, *, size_max, timeout_s):
        self.messages.append((node, request))
        if node in self.slow:
            await self.going_on.wait()
        store = self.reach(node)
        if isinstance(request, FetchChunks):
            addresses = addresses_in(request.addresses, ASK_CHUNKS_MAX)
            held = await store.which(addresses)
            found = [b""] * len(addresses)
            for at, (address, has) in enumerate(zip(addresses, held, strict=True)):
                data = (self.answering.get(node) or await store.get(address)) if has else b""
                if sum(map(len, found)) + len(data) <= request.size_max:
                    found[at] = data
            return ChunksFollow([len(data) for data in found], sum(map(len, found))), bytearray(b"".join(found))
        assert isinstance(request, FetchChunk)
        data = self.answering.get(node) or await store.get(Address(request.address))
        return ChunkFollows(len(data)), bytearray(data)


class World(Peers):
    """The nodes' chunk stores, a record of the requests they received, and the injected failures."""

    def __init__(self, nodes: int = 3, copies: int = 3) -> None:
        stores = {node_id(number): MemoryChunkStore() for number in range(1, nodes + 1)}
        super().__init__(node_id(1), stores, set(), {})
        self.damaged: list[tuple[NodeId, Address]] = []
        self.missed: list[tuple[Address, NodeId]] = []
        self.fence, self.source = make_fence(self.stores[self.me])
        self.layout = Layout(
            1, tuple(Member(node, b"", "full", "", 100 * GIB, "joined", (), 0) for node in self.stores), copies
        )
        self.chunks = ChunkManager(
            context(node=self.me, peers=self, members=self),
            store=self.stores[self.me],
            fence=self.fence,
            on_damaged=lambda node, address, text: self.damaged.append((node, address)),
            on_missing=lambda address, node: self.missed.append((address, node)),
        )
