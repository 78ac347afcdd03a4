"""Uploads and downloads go on while the disk of one holder hangs or is slow, before that node counts as failed."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import pytest

from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import VersionId
from dfs_core.replication.chunks.transfer_limits import WindowSizes
from dfs_core.replication.files.batch_reader import read_batch
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from dfs_core.util.shield import finish_future
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario

CHUNKS = 40
CONTENT = Random(5).randbytes(CHUNKS * CHUNK_BYTES_MIN)
WINDOW_CHUNKS = 6
WINDOW_BYTES = WINDOW_CHUNKS * (CHUNK_BYTES_MIN + 16)
WRITES, READS = ("put",), ("get", "get_many", "which", "has")
BEFORE_TIMEOUTS_S = 25  # no request times out and no node counts as failed this early
both_ways = pytest.mark.parametrize("chains", [False, True], ids=["direct", "chain"])


def simulated(tmp_path, work, **options):
    async def main(cluster: SimCluster) -> None:
        for worker in ("snapshot", "resync", "rebalance"):  # they would add chunks
            await cluster.pause_worker(worker)
        await work(cluster)

    windows = WindowSizes(upload=WINDOW_BYTES, uploads=2 * WINDOW_BYTES)
    run_scenario(1, tmp_path, main, windows=windows, **options)


@contextmanager
def hanging(node: SimNode, methods) -> Iterator[list[str]]:
    """Make these calls of the node's chunk store hang during the block, even if cancelled. Yields the calls made."""
    recovered, calls = asyncio.get_running_loop().create_future(), []

    def hang(name, method):
        async def call(*arguments, **options):
            calls.append(name)
            await finish_future(recovered)
            return await method(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in methods:
            patch.setattr(node.store, name, hang(name, getattr(node.store, name)))
        try:
            yield calls
        finally:
            recovered.set_result(None)


def request_for(cluster, key, content, min_copies=0):
    return WriteRequest(key, VersionId(cluster.random.randbytes(16)), len(content), 0, 0o644, min_copies)


async def store(cluster, key, content=CONTENT, min_copies=0):
    first = cluster.nodes[0]
    request = request_for(cluster, key, content, min_copies)
    return await cluster.ask(first, first.ready.full.writer.store(request, BytesSource(content), lambda *_: None))


async def store_batch(cluster, contents):
    first = cluster.nodes[0]
    files = [
        NewFile(request_for(cluster, key, content), memoryview(bytearray(content)), lambda *_: None)
        for key, content in contents.items()
    ]
    return await cluster.ask(first, write_batch(first.ready.full.writer, files))


def small_files(seed):
    return {f"{seed}/{number}": Random(f"{seed}/{number}").randbytes(30_000) for number in range(8)}


def copy_counts(cluster, key):
    catalog = cluster.nodes[0].ready.full.catalog
    held = [{address.digest for address in node.store.chunks} for node in cluster.nodes]
    return {sum(digest in each for each in held) for digest, _ in catalog.chunks_of(catalog.current(key).version_id)}


def fewest_copies(cluster, key):
    return min(copy_counts(cluster, key))


@pytest.mark.parametrize("sick", [0, 2], ids=["own disk", "peer"])
@pytest.mark.parametrize(("copies", "methods"), [(3, WRITES), (3, WRITES + READS), (2, WRITES + READS)])
@both_ways
def test_uploads_pass_a_hanging_disk_in_bounded_memory_and_report_only_real_copies(
    tmp_path, sick, copies, methods, chains
):
    async def work(cluster: SimCluster) -> None:
        with hanging(cluster.nodes[sick], methods) as calls:
            async with asyncio.timeout(BEFORE_TIMEOUTS_S):
                results = [await store(cluster, "large"), await store(cluster, "large", b"edit" + CONTENT[4:])]
                for seed in range(4):
                    results += await store_batch(cluster, small_files(seed))
            assert all(fewest_copies(cluster, each.key) >= each.copies == 2 for each in results)
            assert sum(name.startswith("put") for name in calls) <= 2 * WINDOW_CHUNKS

    simulated(tmp_path, work, always_chains=chains, copies=copies)


def test_an_upload_that_needs_a_hanging_disk_waits_for_it(tmp_path):
    async def work(cluster: SimCluster) -> None:
        with hanging(cluster.nodes[2], WRITES):
            await store(cluster, "two copies")
            upload = asyncio.ensure_future(store(cluster, "three copies", CONTENT[1:], min_copies=3))
            await asyncio.sleep(10)
            assert not upload.done()
        assert (await upload).copies == fewest_copies(cluster, "three copies") == 3

    simulated(tmp_path, work)


def test_the_copies_on_a_disk_that_takes_seconds_are_counted(tmp_path):
    async def work(cluster: SimCluster) -> None:
        await store(cluster, "file", min_copies=3)
        asking, _, slow = cluster.nodes
        addresses, holder = list(slow.store.chunks), slow.ready.node_id
        with hanging(slow, READS):
            query = asyncio.ensure_future(asking.ready.chunk_service.chunks.held_by(addresses, [holder], 0))
            await asyncio.sleep(10)
        assert await query == {holder: set(addresses)}

    simulated(tmp_path, work)


def test_a_cancelled_upload_does_not_keep_its_memory_while_the_own_disk_hangs(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        with hanging(first, WRITES) as calls:
            request = request_for(cluster, "key", CONTENT, min_copies=3)
            upload = asyncio.ensure_future(
                first.ready.full.writer.store(request, BytesSource(CONTENT), lambda *_: None)
            )
            await cluster.until(lambda: bool(calls), "a write hangs", 5)
            upload.cancel()
            await cluster.until(upload.done, "the upload ends", BEFORE_TIMEOUTS_S)
            assert first.ready.full.writer.window.used == 0

    simulated(tmp_path, work)


@pytest.mark.parametrize("sick", [0, 2], ids=["own disk", "peer"])
@both_ways
def test_a_slow_holder_falls_behind_and_is_repaired_later(tmp_path, sick, chains):
    async def work(cluster: SimCluster) -> None:
        slow = cluster.nodes[sick]
        slow.store.slow_s = 0.5
        await store(cluster, "large")
        assert len(slow.store.chunks) < CHUNKS / 2
        for node in cluster.nodes:
            await cluster.ask(node, node.ready.chunk_service.worker_pool.set("resync", "resume"))
        await cluster.until(lambda: fewest_copies(cluster, "large") == 3, "all copies are made", 60.0)

    simulated(tmp_path, work, always_chains=chains)


@pytest.mark.parametrize("delays", [(0.20, 0.21, 0.24), (0, 2, 2.2), (6, 6.2, 6.4, 6.6)], ids=str)
@both_ways
def test_holders_that_are_slow_alike_all_get_their_copies_and_no_others_do(tmp_path, delays, chains):
    async def work(cluster: SimCluster) -> None:
        for node, delay in zip(cluster.nodes, delays, strict=True):
            node.store.slow_s = delay
        await store(cluster, "large", CONTENT[: 20 * CHUNK_BYTES_MIN])
        await cluster.until(lambda: fewest_copies(cluster, "large") == 3, "all copies are flushed", 120.0)
        assert copy_counts(cluster, "large") == {3}

    simulated(tmp_path, work, always_chains=chains, nodes=len(delays))


@pytest.mark.parametrize(("nodes", "sick"), [(3, [0]), (3, [0, 1]), (4, [1])], ids=["own disk", "two disks", "peer"])
@pytest.mark.parametrize("batch", [False, True], ids=["stream", "batch"])
def test_a_download_passes_hanging_disks(tmp_path, nodes, sick, batch):
    async def read_all(reader, keys):
        async with read_batch(
            reader, [(key, reader.catalog.current(key).number) for key in keys], len(CONTENT)
        ) as found:
            return [b"".join(each.content) for each in found]

    async def work(cluster: SimCluster) -> None:
        first, files = cluster.nodes[0], small_files(1) | small_files(2) if batch else {"large": CONTENT}
        await store_batch(cluster, files)
        await cluster.until(lambda: all(fewest_copies(cluster, key) == 3 for key in files), "all copies exist", 30.0)
        with hanging(cluster.nodes[sick[0]], READS) as calls, hanging(cluster.nodes[sick[-1]], READS * (len(sick) - 1)):
            async with asyncio.timeout(BEFORE_TIMEOUTS_S):
                if batch:
                    assert await cluster.ask(first, read_all(first.ready.full.reader, files)) == [*files.values()]
                else:
                    assert await cluster.ask(first, first.ready.retrieve("large")) == CONTENT
            assert calls

    simulated(tmp_path, work, nodes=nodes)
