"""A cluster that loses a node or copies repairs itself without any command."""

from functools import partial
from pathlib import Path
from random import Random

import pytest

from dfs_core.encoding.commands import SetSetting
from dfs_core.errors import ChunkNotFound, NotEnoughCopies
from dfs_core.model.copies.placement import holders
from tests.ablations import raises_unless, with_and_without_rule
from tests.cluster.replication.workers.gc_scenarios import RaceSteps
from tests.soak.simulation.cluster import SimChunkStore, SimCluster
from tests.soak.simulation.scenarios import run_scenario
from tests.support.real_disks import in_simulation

FILES = {f"file {number}": Random(number).randbytes(500_000) for number in range(6)}  # eight chunks each

OUT_MS = 15_000


@pytest.fixture(params=["in memory", pytest.param("three disks", marks=pytest.mark.model)])
def simulated(tmp_path, request):
    """A function that runs a scenario on a cluster that has FILES. The parameter is the first node's storage."""
    with in_simulation(Random(7)):
        yield partial(run_with_files, tmp_path, three_disks=request.param == "three disks")


def run_with_files(tmp_path, work, *, three_disks=False, nodes=4, vaults=0):
    async def main(cluster: SimCluster) -> None:
        if three_disks:
            await cluster.use_real_disks(cluster.nodes[0], several=True)
        await cluster.pause_worker("snapshot")  # snapshot chunks would distort the counts
        first = cluster.nodes[0]
        change = SetSetting(cluster.random.randbytes(16), "out_ms", OUT_MS)
        await cluster.ask(first, first.ready.full.consensus.propose(change))
        for key, content in FILES.items():
            await cluster.ask(first, first.ready.store(key, content))
        await work(cluster)

    run_scenario(7, tmp_path, main, nodes=nodes, vaults=vaults)


def all_are(cluster: SimCluster, state: str) -> bool:
    """Return whether every running node shows the health `state`, based on the same report."""
    seen = [node.ready.health for node in cluster.nodes if node.running]
    return all(each.state == state for each in seen) and len({each.report.number for each in seen}) == 1


def all_chunks_placed(cluster: SimCluster) -> bool:
    """Return whether at least three nodes store chunks, and every chunk is on all holders that the layout names."""
    running = [node for node in cluster.nodes if node.running]
    layout = running[0].ready.full.catalog.layout()
    stores = {node.node_id: node.store.chunks for node in running}
    chunks = {address for node in cluster.nodes for address in node.store.chunks}
    return len(layout.storing()) >= 3 and all(
        holder in stores and address in stores[holder]
        for address in chunks
        for holder in holders(address.digest, layout)
    )


def test_lost_copies_are_replaced_and_are_surplus_when_the_node_returns_and_every_node_reports_it(simulated):
    """A vault has no log to compare with the newest deletion record, so it must not be required to have read it."""

    async def work(cluster: SimCluster) -> None:
        await cluster.until(
            lambda: all_are(cluster, "HEALTHY") and cluster.nodes[1].ready.health.report.copies_found == [0, 0, 0, 48],
            "the cluster is healthy and everything stored is counted",
            60.0,
        )
        lost = cluster.nodes[1]
        await cluster.kill(lost, silently=True)
        await cluster.until(lambda: all_are(cluster, "DEGRADED"), "the loss is noticed", 60.0)
        await cluster.until(lambda: cluster.nodes[0].ready.health.report.under_chunks > 0, "it is counted", 30.0)
        await cluster.until(
            lambda: all_are(cluster, "HEALTHY") and all_chunks_placed(cluster), "copies are replaced", 120.0
        )
        for node in cluster.nodes:
            if node is not lost:
                report = node.ready.health.report
                assert (report.under_chunks, report.repair.left, report.chunks) == (0, 0, 6 * 8)
        await cluster.start(lost)
        await cluster.until(
            lambda: sum(len(node.store.chunks) for node in cluster.nodes) == 3 * 6 * 8 and all_chunks_placed(cluster),
            "surplus copies are deleted",
            60.0,
        )

    simulated(work, nodes=3, vaults=1)


def test_a_second_node_lost_during_repair_costs_no_file_and_both_return(simulated):
    async def work(cluster: SimCluster) -> None:
        first, _, second, third = cluster.nodes
        full = first.ready.full

        async def repair_with(bytes_s: int) -> None:
            change = SetSetting(cluster.random.randbytes(16), "repair_bytes_s", bytes_s)
            await cluster.ask(first, full.consensus.propose(change))

        await cluster.until(lambda: all_are(cluster, "HEALTHY"), "the cluster is healthy", 60.0)
        await repair_with(50_000)
        await cluster.kill(third, silently=True)
        await cluster.until(
            lambda: 0 < first.ready.health.report.repair.left < first.ready.health.report.repair.total,
            "some copies are replaced",
            120.0,
        )
        await cluster.kill(second, silently=True)
        await repair_with(0)
        await cluster.until(
            lambda: first.ready.health.report.copies_found[:2] == [0, 0] and not first.ready.health.report.repair.left,
            "every chunk has two copies",
            120.0,
        )
        for key, content in FILES.items():
            assert await cluster.ask(first, first.ready.retrieve(key)) == content
        for node in (second, third):
            await cluster.start(node)
        await cluster.until(
            lambda: all_are(cluster, "HEALTHY") and all_chunks_placed(cluster), "all is as before", 120.0
        )

    simulated(work)


FILE_CONTENT = Random(3).randbytes(200_000)


def store_where_others_are_full_and_lose_the_disk(folder: Path, *, copies: int) -> bytes:
    """Store a file while the other nodes' disks are full, lose the first node's disk, and return the download.

    `copies` is the write quorum, or 0 for the default.
    """

    async def work(cluster: SimCluster) -> bytes:
        first, *others = cluster.nodes
        for node in others:
            node.store.set_capacity(0)
        await RaceSteps(cluster).store(first, "key", FILE_CONTENT, min_copies=copies)
        await cluster.kill(first, silently=True)
        first.lose_disk()
        await cluster.start(first)
        return await cluster.ask(first, first.ready.retrieve("key"))

    return run_scenario(1, folder, work)


def test_an_upload_acknowledged_with_one_copy_is_lost_with_one_disk(tmp_path):
    with pytest.raises(NotEnoughCopies):
        store_where_others_are_full_and_lose_the_disk(tmp_path / "with the rule", copies=0)
    with pytest.raises(ChunkNotFound):  # the upload was acknowledged, but no node has its chunks
        store_where_others_are_full_and_lose_the_disk(tmp_path / "without the rule", copies=1)


def store_with_slow_disks_and_lose_the_power_and_one_disk(folder: Path) -> bytes:
    """Store a file, cut the power of all nodes, lose the first node's disk, and return the download.

    The other two nodes take 30 s to fsync a chunk.
    """

    async def work(cluster: SimCluster) -> bytes:
        first, *others = cluster.nodes
        for node in others:
            node.store.slow_s = 30
        await cluster.ask(first, first.ready.store("key", FILE_CONTENT))
        for node in cluster.nodes:
            await cluster.kill(node, silently=True)
            node.store.slow_s = 0
        first.lose_disk()
        for node in cluster.nodes:
            await cluster.start(node)
        return await cluster.ask(first, first.ready.retrieve("key"))

    return run_scenario(1, folder, work)


@with_and_without_rule
def test_an_upload_that_counts_copies_before_fsync_is_lost_with_the_power_and_one_disk(tmp_path, monkeypatch, has_rule):
    put = SimChunkStore.put

    async def return_before_fsync(store: SimChunkStore, *chunk, **options) -> bool:
        return bool(store.slow_s) or await put(store, *chunk, **options)

    if not has_rule:
        monkeypatch.setattr(SimChunkStore, "put", return_before_fsync)
    with raises_unless(has_rule, ChunkNotFound):
        assert store_with_slow_disks_and_lose_the_power_and_one_disk(tmp_path) == FILE_CONTENT
