"""Fixtures for a few in-process Raft nodes, with real logs and catalogs on disk and messages delivered directly."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.clock import Clock, SystemClock
from dfs_core.encoding.commands import FoundCluster, encode_batch, encode_command
from dfs_core.encoding.message_base import Message
from dfs_core.encoding.peer_messages import (
    AskTerm,
    FetchSnapshot,
    MemberRecord,
    Propose,
    ReadIndex,
    TermTold,
)
from dfs_core.errors import DfsError, PeerUnreachable
from dfs_core.model.consensus.raft_types import COMMAND, Configuration, HardState, LogEntry, RaftMessage, RaftSettings
from dfs_core.model.content import manifest
from dfs_core.model.ids import NodeId
from dfs_core.problems.too_old import Absence
from dfs_core.replication.files import writer
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.snapshots import SnapshotFetcher, SnapshotSource, finish_incoming

from .chunk_world import node_id
from .file_world import Files

_CLOCK = SystemClock()
QUICK = RaftSettings(election_timeout_s_min=0.1, election_timeout_s_max=0.2, heartbeat_s=0.03)


def record(number: int, role: str = "full", state: str = "joined") -> MemberRecord:
    return MemberRecord(node_id(number).digest, b"cert%d" % number, role, "", 1 << 40, state, [])


class DirectPeers:
    """Peers of one seat: what is sent arrives at once, unless the two are cut apart."""

    def __init__(self, me: NodeId, seats: dict[NodeId, Seat]) -> None:
        self.me, self._seats = me, seats
        self.cut: set[NodeId] = set()
        self.pages: list[FetchSnapshot] = []  # that were asked for
        self.answer: DfsError | None = None  # what every peer answers, whatever it is asked

    def _reaches(self, node: NodeId) -> bool:
        return node in self._seats and node not in self.cut and self.me not in self._seats[node].peers.cut

    def alive(self) -> frozenset[NodeId]:
        return frozenset(node for node in self._seats if node != self.me and self._reaches(node))

    def silences(self) -> dict[NodeId, float]:
        return {}

    def absence(self, nodes):
        return Absence([node.short for node in nodes])

    def without_address(self, node: NodeId, why: str) -> str:
        return why

    def why_down(self, node: NodeId) -> str:
        return "" if self._reaches(node) else "cut off by the test"

    def is_linked(self, node: NodeId) -> bool:
        return self._reaches(node)

    def slow_s(self, node: NodeId) -> float:
        return 0.0

    def distance_s(self, node: NodeId) -> float:
        return 0.0

    async def call(self, node: NodeId, request: Message, *, timeout_s: float) -> Message:
        if self.answer is not None and self._reaches(node):
            raise self.answer  # at once: if a deadline passed during a call, its outcome would be open
        await asyncio.sleep(0)
        if not self._reaches(node):
            raise PeerUnreachable(str(node), "cut off by the test")
        seat = self._seats[node].consensus
        if isinstance(request, Propose):
            return seat.accept(request, self.me)
        if isinstance(request, AskTerm):
            return TermTold(seat.reported_term)
        assert isinstance(request, ReadIndex)
        async with asyncio.timeout(timeout_s):
            return await seat.answer_read_index(self.me, request.term)

    async def fetch_bytes(self, node, request, *, size_max, timeout_s):
        await asyncio.sleep(0)
        if not self._reaches(node):
            raise PeerUnreachable(str(node), "cut off by the test")
        assert isinstance(request, FetchSnapshot)
        self.pages.append(request)
        page, data = await self._seats[node].source.page(request)
        assert page.size <= size_max
        return page, bytearray(data)

    def notify(self, node: NodeId, message: RaftMessage) -> bool:
        if not self._reaches(node):
            return False
        asyncio.get_running_loop().call_soon(self._seats[node].consensus.receive, self.me, message)
        return True


@dataclass
class Seat:
    """One node's part of the log."""

    consensus: Consensus
    catalog: CatalogReader
    peers: DirectPeers
    log: LogStore
    applier: Applier
    source: SnapshotSource
    fetcher: SnapshotFetcher


PAGE = 8


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Manifests have a page for each `PAGE` chunks, so that small files have several."""
    for module in (manifest, writer):
        monkeypatch.setattr(module, "PAGE_CHUNKS_MAX", PAGE)


@pytest.fixture
async def seats(tmp_path: Path) -> AsyncIterator[list[Seat]]:
    """Three voters that have just been started."""
    async with AsyncExitStack() as stack:
        yield await open_seats(tmp_path, 3, stack)


@pytest.fixture
async def files(tmp_path: Path) -> AsyncIterator[Files]:
    """Three nodes' chunks, and a log and a catalog over them."""
    made = Files(tmp_path)
    await made.found()
    yield made
    await made.close()
    assert made.writer.window.used == made.reader.memory.held.used == 0, "what took memory gives it back"


async def open_seats(folder: Path, count: int, stack: AsyncExitStack, clock: Clock = _CLOCK) -> list[Seat]:
    """`count` voters over logs and catalogs in `folder`; founded if they are new, else as they were left."""
    numbers = range(1, count + 1)
    configuration = Configuration.of([node_id(number).digest for number in numbers])
    found = FoundCluster(b"f" * 16, b"c" * 16, record(1), 3, 1 << 20)
    entry = LogEntry(1, 1, COMMAND, encode_batch(0, [encode_command(found)]))
    seats: dict[NodeId, Seat] = {}
    for number in numbers:
        home = folder / str(number)
        home.mkdir(exist_ok=True)
        log = LogStore(home / "log.sqlite")
        stack.callback(log.close)
        applier = Applier(home / "catalog.sqlite")
        stack.callback(applier.close)
        finish_incoming(home, log, applier)
        if log.load(applier.applied_index).last_index == 0:
            log.found(configuration)
            log.save(HardState(1, None), [entry])
        catalog = CatalogReader(home / "catalog.sqlite")
        stack.callback(catalog.close)
        peers = DirectPeers(node_id(number), seats)
        fetcher = SnapshotFetcher(
            data_dir=home, log=log, applier=applier, peers=peers, clock=clock, installed=lambda: None
        )
        consensus = Consensus(
            node=node_id(number),
            log=log,
            applier=applier,
            peers=peers,
            clock=clock,
            random=Random(number),
            settings=QUICK,
            applied=lambda results: None,
            snapshots=fetcher,
        )
        source = SnapshotSource(home / "catalog.sqlite", home, clock)
        stack.push_async_callback(source.close)
        seats[node_id(number)] = Seat(consensus, catalog, peers, log, applier, source, fetcher)
    tasks = [asyncio.create_task(seat.consensus.run()) for seat in seats.values()]
    tasks += [asyncio.create_task(seat.fetcher.run(seat.consensus.offer_snapshot)) for seat in seats.values()]

    async def stop() -> None:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    stack.push_async_callback(stop)
    return list(seats.values())
