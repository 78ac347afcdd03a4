"""Simulate uploads and downloads between three sites, with round trips of 40 ms and uplinks of 20 Mbit/s.

    python -m bench.homes

Complete nodes run in virtual time (`tests.simulation.cluster`), so the result depends only on round trips and
bandwidth, not on this machine. Each site has this bandwidth in each direction, and its connections share it in the
order in which they send.

The columns are the time that the uplink needs for one copy of the data, the time that dfs needs, the ratio of the two,
and the bytes sent by the first site and by all sites, as multiples of the size of the data.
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

from dfs_core.client.folders.batch_listing_and_hashing import BATCH_FILES, BATCHES_IN_FLIGHT
from dfs_core.client.folders.retrieve import BATCHES_FETCHED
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
PACKET_BYTES = 16_384  # writes are split into packets of this size
SETTLING_S = 30.0


class _Direction:
    """One direction of a site's uplink. A packet can overtake one that was sent before it but reaches the uplink
    later.
    """

    def __init__(self) -> None:
        self._busy = deque[tuple[float, float]]()  # busy periods (start, end), in order

    def passes_at(self, now: float, takes_s: float, clock: float) -> float:
        """Reserve the first gap of `takes_s` seconds from `now` on, and return the time at which it ends.

        `now` is when the packet reaches the uplink. It may be later than `clock`, the current time.
        """
        while self._busy and self._busy[0][1] < clock:
            self._busy.popleft()
        at = 0
        for at, (begins, ends) in enumerate([*self._busy, (inf, inf)]):  # noqa: B007 - used below
            if now + takes_s <= begins:
                break
            now = max(now, ends)
        self._busy.insert(at, (now, now + takes_s))
        return now + takes_s


class Uplinks:
    """The uplinks of all sites. `sites` maps nodes to their sites; a node without an entry is alone at its site."""

    def __init__(self) -> None:
        self.sites: dict[NodeId, str] = {}
        self._directions: dict[tuple[str, str], _Direction] = defaultdict(_Direction)
        self.sent: dict[str, int] = defaultdict(int)

    def arrives_at(self, source: NodeId, target: NodeId, size: int, now: float) -> float:
        """Return the time at which `size` bytes that `source` sends at `now` arrive at `target`."""
        here, there = (self.sites.get(node, str(node)) for node in (source, target))
        if here == there:
            return now + 0.0002
        self.sent[here] += size
        clock = now
        for line in ((here, "up"), (there, "down")):
            now = self._directions[line].passes_at(now, size / BYTES_S, clock)
        return now + ONE_WAY_S


def install(uplinks: Uplinks) -> None:
    """Patch the simulated network so that all traffic between nodes passes through `uplinks`."""

    def send(self: Pipe, data: bytes) -> None:
        for start in range(0, len(data) or 1, PACKET_BYTES):
            part = data[start : start + PACKET_BYTES]
            arrives = uplinks.arrives_at(self.source, self.target, len(part), self._loop.time())
            self._latest = max(self._latest, arrives)
            self._flying.append((self._latest, part))
        self._flying_bytes += len(data)
        self.look()

    Pipe._send = send  # type: ignore[method-assign]


class Workloads:
    """The workloads to measure on a simulated cluster of three nodes."""

    def __init__(self, cluster: SimCluster, uplinks: Uplinks) -> None:
        self._cluster, self._uplinks, self._ids = cluster, uplinks, 0
        self._stored: dict[str, list[tuple[str, int]]] = defaultdict(list)  # by folder: keys and versions

    async def timed(self, what: str, size: int, work: Callable[[], Awaitable[object]]) -> None:
        """Run `work`, let background traffic settle, and print one row of results. `size` is the payload in bytes."""
        loop, sent = self._cluster.loop, self._uplinks.sent
        site = str(self._cluster.nodes[0].node_id)
        began, up, moved = loop.time(), sent[site], sum(sent.values())
        await work()
        took, up = loop.time() - began, sent[site] - up
        end = loop.time() + SETTLING_S
        await self._cluster.until(lambda: loop.time() >= end, "time passes", 2 * SETTLING_S)
        line_s, ratios = size / BYTES_S, (took * BYTES_S / size, up / size, (sum(sent.values()) - moved) / size)
        print(f"{what:<42} {line_s:>8.2f} {took:>8.2f} {' '.join(f'{each:>8.2f}' for each in ratios)}", flush=True)

    def _request(self, key: str, size: int, min_copies: int = 0) -> UploadRequest:
        self._ids += 1
        return UploadRequest(key, VersionId(self._ids.to_bytes(16, "big")), size, 1, 0o644, min_copies)

    async def store(self, node: SimNode, folder: str, count: int, size: int) -> None:
        """Upload `count` files of `size` bytes in batches, as `dfs-core store -r` does."""
        slots = asyncio.Semaphore(BATCHES_IN_FLIGHT)
        writer = node.ready.full.writer

        async def store(names: Sequence[int]) -> None:
            async with slots:
                contents = [memoryview(bytearray(os.urandom(size))) for _ in names]
                requests = [self._request(f"{folder}/{name:06}", size) for name in names]
                files = [NewFile(*each, lambda *_: None) for each in zip(requests, contents, strict=True)]
                for stored in await self._cluster.ask(node, write_batch(writer, files)):
                    assert isinstance(stored, FileStored), stored
                    self._stored[folder].append((stored.key, stored.version))

        batch_size = min(BATCH_FILES, BATCH_BYTES_MAX // size)
        await asyncio.gather(*(store(range(at, min(at + batch_size, count))) for at in range(0, count, batch_size)))

    async def store_one(self, node: SimNode, key: str, size: int, min_copies: int = 0) -> None:
        """Upload one file, as `dfs-core store` does."""
        source = BytesSource(os.urandom(size))
        request = self._request(key, size, min_copies)
        await self._cluster.ask(node, node.ready.full.writer.store(request, source, lambda *_: None))

    async def retrieve(self, node: SimNode, folder: str, size: int) -> None:
        """Download the files of `folder` in batches, as `dfs-core retrieve -r` does."""
        slots = asyncio.Semaphore(BATCHES_FETCHED)

        async def get(files: Sequence[tuple[str, int]]) -> None:
            async with read_batch(node.ready.full.reader, files, BATCH_BYTES_MAX) as found:
                assert all(found)

        async def retrieve(files: Sequence[tuple[str, int]]) -> None:
            async with slots:
                await self._cluster.ask(node, get(files))

        batch_size, files = min(BATCH_FILES, BATCH_BYTES_MAX // size), self._stored[folder]
        await asyncio.gather(*(retrieve(files[at : at + batch_size]) for at in range(0, len(files), batch_size)))


async def measure(folder: Path) -> None:
    uplinks = Uplinks()
    cluster = SimCluster(1, folder, nodes=3, chunk_bytes=CHUNK_BYTES_DEFAULT)
    await cluster.found()
    install(uplinks)
    workloads, (here, there, _) = Workloads(cluster, uplinks), cluster.nodes
    end = cluster.loop.time() + SETTLING_S
    await cluster.until(lambda: cluster.loop.time() >= end, "time passes", 2 * SETTLING_S)
    rows: list[tuple[str, int, Callable[[], Awaitable[object]]]] = [
        ("upload 500 files of 10 KB", 5_000_000, lambda: workloads.store(here, "a", 500, 10_000)),
        ("upload 2,000 files of 1 KB", 2_000_000, lambda: workloads.store(here, "b", 2000, 1000)),
        ("upload 20 MB", 20_000_000, lambda: workloads.store_one(here, "c", 20_000_000)),
        ("the same with --min-copies 1", 20_000_000, lambda: workloads.store_one(here, "d", 20_000_000, 1)),
        ("download 500 files of 10 KB, local copies", 5_000_000, lambda: workloads.retrieve(there, "a", 10_000)),
    ]
    for row in rows:
        await workloads.timed(*row)
    there.store.chunks.clear()
    await workloads.timed("the same, no local copies", 5_000_000, lambda: workloads.retrieve(there, "a", 10_000))
    await cluster.close()


def main() -> None:
    logging.disable()
    print(f"{'':<42} {'link, s':>8} {'dfs, s':>8} {'ratio':>8} {'sent':>8} {'by all':>8}")
    with tempfile.TemporaryDirectory(prefix="dfs-homes-") as folder:
        run_simulated(1, lambda: measure(Path(folder)), shuffled=False)


if __name__ == "__main__":
    main()
