"""Three machines in different homes, with 40 ms and 20 Mbit/s between them: how long stores and retrieves take.

    python -m bench.homes

Whole nodes in virtual time (`tests.simulation.cluster`), so the result does not depend on this machine: only round
trips and the lines' rates count. Beside each row stands what the line needs for one copy. Each home has a line of this
rate in each direction, which all of its connections share in the order in which they send.
"""

from __future__ import annotations

import asyncio
import logging
import os
import tempfile
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from pathlib import Path

from dfs_core.client.folders.common import BATCH_FILES, BATCHES_IN_FLIGHT
from dfs_core.encoding.control_messages import FileStored
from dfs_core.limits import BATCH_BYTES_MAX, CHUNK_BYTES_DEFAULT
from dfs_core.model.ids import NodeId, VersionId
from dfs_core.replication.files.batch_reader import read_batch
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.writer import BytesSource, UploadRequest
from tests.simulation.cluster import SimCluster, SimNode, run_simulated
from tests.support.memory_network import Pipe

BYTES_S = 2_500_000
ONE_WAY_S = 0.02
PACKET_BYTES = 16_384  # on the way together
SETTLING_S = 30.0


class _Direction:
    """One direction of a line. Packets that reach it early may pass before others that were sent first."""

    def __init__(self) -> None:
        self._busy = deque[tuple[float, float]]()  # periods, by time

    def passes_at(self, now: float, takes_s: float, clock: float) -> float:
        """When something is through that comes `now`, which may be later than the time of the `clock`."""
        while self._busy and self._busy[0][1] < clock:
            self._busy.popleft()
        at = 0
        for at, (begins, ends) in enumerate([*self._busy, (inf, inf)]):  # noqa: B007 - used below
            if now + takes_s <= begins:
                break
            now = max(now, ends)
        self._busy.insert(at, (now, now + takes_s))
        return now + takes_s


class Lines:
    """The lines of all homes. `homes`: in which one a node is; without an entry, it has a home of its own."""

    def __init__(self) -> None:
        self.homes: dict[NodeId, str] = {}
        self._directions: dict[tuple[str, str], _Direction] = defaultdict(_Direction)
        self.sent: dict[str, int] = defaultdict(int)

    def arrives_at(self, source: NodeId, target: NodeId, size: int, now: float) -> float:
        """When bytes that are sent now are there."""
        here, there = (self.homes.get(node, str(node)) for node in (source, target))
        if here == there:
            return now + 0.0002
        self.sent[here] += size
        clock = now
        for line in ((here, "up"), (there, "down")):
            now = self._directions[line].passes_at(now, size / BYTES_S, clock)
        return now + ONE_WAY_S


def lay(lines: Lines) -> None:
    """Let all bytes between nodes pass these lines."""

    def send(self: Pipe, data: bytes) -> None:
        for start in range(0, len(data) or 1, PACKET_BYTES):
            part = data[start : start + PACKET_BYTES]
            arrives = lines.arrives_at(self.source, self.target, len(part), self._loop.time())
            self._latest = max(self._latest, arrives)
            self._flying.append((self._latest, part))
        self._flying_bytes += len(data)
        self.look()

    Pipe._send = send  # type: ignore[method-assign]


class Homes:
    """A cluster of three nodes, and what is measured on it."""

    def __init__(self, cluster: SimCluster, lines: Lines) -> None:
        self._cluster, self._lines, self._ids = cluster, lines, 0
        self._stored: dict[str, list[tuple[str, int]]] = defaultdict(list)  # by folder: keys and versions

    async def timed(self, what: str, size: int, work: Callable[[], Awaitable[object]]) -> None:
        """Print the time, then wait until nothing moves any more."""
        loop, sent = self._cluster.loop, self._lines.sent
        home = str(self._cluster.nodes[0].node_id)
        began, up, moved = loop.time(), sent[home], sum(sent.values())
        await work()
        took, up = loop.time() - began, sent[home] - up
        end = loop.time() + SETTLING_S
        await self._cluster.until(lambda: loop.time() >= end, "time passes", 2 * SETTLING_S)
        line_s, ratios = size / BYTES_S, (took * BYTES_S / size, up / size, (sum(sent.values()) - moved) / size)
        print(f"{what:<42} {line_s:>8.2f} {took:>8.2f} {' '.join(f'{each:>8.2f}' for each in ratios)}", flush=True)

    def _request(self, key: str, size: int, min_copies: int = 0) -> UploadRequest:
        self._ids += 1
        return UploadRequest(key, VersionId(self._ids.to_bytes(16, "big")), size, 1, 0o644, min_copies)

    async def store(self, place: SimNode, folder: str, count: int, size: int) -> None:
        """As `store -r`."""
        slots = asyncio.Semaphore(BATCHES_IN_FLIGHT)
        writer = place.ready.full.writer

        async def store(names: Sequence[int]) -> None:
            async with slots:
                contents = [memoryview(bytearray(os.urandom(size))) for _ in names]
                requests = [self._request(f"{folder}/{name:06}", size) for name in names]
                files = [NewFile(*each, lambda *_: None) for each in zip(requests, contents, strict=True)]
                for stored in await self._cluster.ask(place, write_batch(writer, files)):
                    assert isinstance(stored, FileStored), stored
                    self._stored[folder].append((stored.key, stored.version))

        at_once = min(BATCH_FILES, BATCH_BYTES_MAX // size)
        await asyncio.gather(*(store(range(at, min(at + at_once, count))) for at in range(0, count, at_once)))

    async def store_one(self, place: SimNode, key: str, size: int, min_copies: int = 0) -> None:
        """As `store`."""
        source = BytesSource(os.urandom(size))
        request = self._request(key, size, min_copies)
        await self._cluster.ask(place, place.ready.full.writer.store(request, source, lambda *_: None))

    async def retrieve(self, place: SimNode, folder: str, size: int) -> None:
        """As `retrieve -r`."""
        slots = asyncio.Semaphore(BATCHES_IN_FLIGHT)

        async def get(files: Sequence[tuple[str, int]]) -> None:
            async with read_batch(place.ready.full.reader, files, BATCH_BYTES_MAX) as found:
                assert all(found)

        async def retrieve(files: Sequence[tuple[str, int]]) -> None:
            async with slots:
                await self._cluster.ask(place, get(files))

        at_once, files = min(BATCH_FILES, BATCH_BYTES_MAX // size), self._stored[folder]
        await asyncio.gather(*(retrieve(files[at : at + at_once]) for at in range(0, len(files), at_once)))


async def measure(folder: Path) -> None:
    lines = Lines()
    cluster = SimCluster(1, folder, nodes=3, chunk_bytes=CHUNK_BYTES_DEFAULT)
    await cluster.found()
    lay(lines)
    homes, (here, there, _) = Homes(cluster, lines), cluster.nodes
    end = cluster.loop.time() + SETTLING_S
    await cluster.until(lambda: cluster.loop.time() >= end, "time passes", 2 * SETTLING_S)
    rows: list[tuple[str, int, Callable[[], Awaitable[object]]]] = [
        ("store 500 files of 10 KB", 5_000_000, lambda: homes.store(here, "a", 500, 10_000)),
        ("store 2,000 files of 1 KB", 2_000_000, lambda: homes.store(here, "b", 2000, 1000)),
        ("store 20 MB", 20_000_000, lambda: homes.store_one(here, "c", 20_000_000)),
        ("the same with --min-copies 1", 20_000_000, lambda: homes.store_one(here, "d", 20_000_000, 1)),
        ("retrieve 500 files of 10 KB, copies there", 5_000_000, lambda: homes.retrieve(there, "a", 10_000)),
    ]
    for row in rows:
        await homes.timed(*row)
    there.store.chunks.clear()
    await homes.timed("the same, no copies there", 5_000_000, lambda: homes.retrieve(there, "a", 10_000))
    await cluster.close()


def main() -> None:
    """`python -m bench.homes`"""
    logging.disable()
    print(f"{'':<42} {'line, s':>8} {'dfs, s':>8} {'ratio':>8} {'sent up':>8} {'by all':>8}")
    with tempfile.TemporaryDirectory(prefix="dfs-homes-") as folder:
        run_simulated(1, lambda: measure(Path(folder)), shuffled=False)


if __name__ == "__main__":
    main()
