"""A chunk leaves each port once, and an upload goes around the holders and links that would hold up its chain."""

import asyncio
from itertools import product
from random import Random

import pytest

from dfs_core.limits import CHUNK_BYTES_MIN, MIB
from dfs_core.model.ids import Address
from dfs_core.model.members.round_trips import HALF_LIFE
from dfs_core.replication.chunks.chain_holder import KeptChunks, with_large_chunks
from dfs_core.store.open import open_store
from tests.cluster.replication.chunks.test_lagging_holders import (
    CONTENT,
    READS,
    WRITES,
    copy_counts,
    hanging,
    simulated,
    store,
)
from tests.soak.simulation.cluster import SimCluster, SimNode

ONCE = pytest.approx(1, abs=0.1)
NEVER = pytest.approx(0, abs=0.1)


def times_sent(senders: list[SimNode], receivers: list[SimNode]) -> float:
    """Return the traffic from `senders` to `receivers`, as a multiple of the file's size."""
    links = (one.ready.context.peers.status(other.node_id) for one, other in product(senders, receivers))
    return sum(link.sent_bytes for link in links) / len(CONTENT)


def add_delay(cluster: SimCluster, these: list[SimNode], those: list[SimNode], seconds: float) -> None:
    for one, other in product(these, those):
        cluster.network.slow_down(one.node_id, other.node_id, seconds)
        cluster.network.slow_down(other.node_id, one.node_id, seconds)


async def store_all_copies(cluster: SimCluster, min_copies: int = 0) -> None:
    await store(cluster, "large", min_copies=min_copies)
    await cluster.until(lambda: copy_counts(cluster, "large") == {cluster.copies}, "all copies exist", 5.0)


@pytest.mark.parametrize("members", [{"nodes": 3}, {"nodes": 5}, {"nodes": 1, "vaults": 2}], ids=str)
def test_a_chunk_leaves_the_uploading_node_once_and_is_passed_on_from_memory(tmp_path, members):
    async def work(cluster: SimCluster) -> None:
        first, *others = cluster.nodes
        await asyncio.sleep(3)  # the newest members connect to each other
        with hanging(others[0], ("get", "get_many")):
            await store_all_copies(cluster)
        assert times_sent([first], others) == ONCE

    simulated(tmp_path, work, always_chains=True, **members)


@pytest.mark.parametrize("fault", ["cut", "slow", "wrong bytes"])
def test_holders_that_cannot_copy_from_each_other_get_their_chunks_directly(tmp_path, monkeypatch, fault):
    async def work(cluster: SimCluster) -> None:
        first, second, third = cluster.nodes
        if fault == "cut":
            cluster.network.part([second.node_id], [third.node_id])
        elif fault == "slow":
            add_delay(cluster, [second], [third], 1.0)
        else:
            monkeypatch.setattr(KeptChunks, "take", lambda _, addresses, size: [bytes(size)])
        await store_all_copies(cluster, min_copies=3)
        assert times_sent([first], [second]) == ONCE
        assert times_sent([first], [third]) == ONCE
        assert all(address.of(data) == address for address, data in third.store.chunks.items())

    simulated(tmp_path, work, always_chains=True)


@pytest.mark.parametrize("sick", [1, 2])
def test_a_single_chunk_does_not_wait_until_a_hanging_holder_falls_behind(tmp_path, sick):
    async def work(cluster: SimCluster) -> None:
        with hanging(cluster.nodes[sick], WRITES + READS):
            stored = await store(cluster, "one", Random(1).randbytes(CHUNK_BYTES_MIN))
            assert stored.copies == 2
            assert not cluster.nodes[0].ready.chunk_service.chunks.lagging.is_behind(cluster.nodes[sick].node_id)

    simulated(tmp_path, work, always_chains=True)


@pytest.mark.parametrize("slow", [1, 2])
def test_single_chunks_do_not_wait_for_the_slower_holder(tmp_path, slow):
    async def work(cluster: SimCluster) -> None:
        cluster.nodes[slow].store.slow_s = 0.08  # too little to count as late or slow
        for seed in range(12):
            await store(cluster, "one", Random(seed).randbytes(CHUNK_BYTES_MIN))
            assert seed == 0 or len(cluster.nodes[3 - slow].store.chunks) == seed + 1
            await asyncio.sleep(2)

    simulated(tmp_path, work, always_chains=True)


@pytest.mark.parametrize("slow", [1, 2])
def test_a_slower_holder_does_not_start_chains_because_no_quorum_waits_for_it(tmp_path, slow):
    async def work(cluster: SimCluster) -> None:
        first, fast = cluster.nodes[0], cluster.nodes[3 - slow]
        fast.store.slow_s, cluster.nodes[slow].store.slow_s = 0.01, 0.09  # too little to count as late or slow
        await store(cluster, "earlier", CONTENT[1 : CHUNK_BYTES_MIN + 1])
        await asyncio.sleep(1)
        before = times_sent([first], [fast])
        await store(cluster, "large")
        assert times_sent([first], [fast]) - before == ONCE

    simulated(tmp_path, work, always_chains=True)


@pytest.mark.parametrize("delay_s", [0.0, 2.0], ids=["prompt", "full port"])
def test_a_holder_fetches_its_missing_copies_from_a_node_that_is_not_uploading(tmp_path, delay_s):
    async def work(cluster: SimCluster) -> None:
        first, second, third = cluster.nodes
        await store_all_copies(cluster)
        before = times_sent([first], [third])
        second.store.slow_s = delay_s
        fetcher = third.ready.chunk_service.chunks.fetcher
        for address in list(third.store.chunks)[:20]:
            await cluster.ask(third, fetcher.fetch(address, remote_only=True))
        assert times_sent([first], [third]) - before == NEVER

    simulated(tmp_path, work, always_chains=True)


@pytest.mark.parametrize(("nodes", "slow_nodes"), [(3, 1), (4, 1), (5, 2)])
def test_slow_holders_get_their_copies_from_the_others_until_they_are_fast_again(tmp_path, nodes, slow_nodes):
    async def work(cluster: SimCluster) -> None:
        first, *others = cluster.nodes
        slow = others[:slow_nodes]
        await asyncio.sleep(3)  # the newest members connect to each other
        for node in slow:
            node.store.slow_s = 0.4
        await store(cluster, "earlier", CONTENT[1:])
        for node in others:
            await cluster.ask(node, node.ready.chunk_service.worker_pool.set("resync", "resume"))
        await asyncio.sleep(60)
        sent_before = times_sent([first], others)
        stored = await store(cluster, "large")
        assert stored.sent_bytes < 2.7 * len(CONTENT), "most chunks leave out a slow holder"
        await cluster.until(lambda: copy_counts(cluster, "large") == {3}, "all copies are forwarded", 20.0)
        assert times_sent([first], others) - sent_before == ONCE

        for node in slow:
            node.store.slow_s = 0.0
        await cluster.pause_worker("resync")
        for seed in range(20):
            await store(cluster, "later", Random(seed).randbytes(4 * CHUNK_BYTES_MIN))
            await asyncio.sleep(2)
        await store(cluster, "later", CONTENT[2:])
        await cluster.until(lambda: copy_counts(cluster, "later") == {3}, "the chains have all holders again", 5.0)

    simulated(tmp_path, work, always_chains=True, nodes=nodes)


async def test_large_chunks_that_have_left_the_memory_are_read_from_the_disk(tmp_path):
    chunks = {Address.of(data): data for data in (bytes(10), bytes(MIB), bytes(2 * MIB))}
    disk = await open_store(tmp_path)
    try:
        await disk.put_many(list(chunks.items()))
        small = [bytes(10), b"", b""]
        assert await with_large_chunks(disk, list(chunks), small, 3 * MIB + 10) == list(chunks.values())
        assert await with_large_chunks(disk, list(chunks), small, 3 * MIB) == [bytes(10), bytes(MIB), b""]
    finally:
        await disk.close()


@pytest.mark.parametrize("silently", [False, True], ids=["crash", "power cut"])
def test_an_upload_passes_a_holder_that_dies_at_any_position(tmp_path, silently):
    async def work(cluster: SimCluster) -> None:
        victim = cluster.nodes[-1]
        for node in cluster.nodes:
            node.store.slow_s = 0.1
        upload = asyncio.ensure_future(store(cluster, "large", min_copies=3))
        await cluster.until(lambda: len(victim.store.chunks) > 8, "chains are under way", 10.0)
        assert not upload.done()
        await cluster.kill(victim, silently=silently)
        assert (await upload).copies == min(copy_counts(cluster, "large")) == 3

    simulated(tmp_path, work, always_chains=True, nodes=4)


@pytest.mark.parametrize("near", [1, 3])
def test_a_chunk_travels_to_a_distant_site_once_and_never_back(tmp_path, near):
    async def work(cluster: SimCluster) -> None:
        here = cluster.nodes[:near]
        there = cluster.nodes[near:]
        add_delay(cluster, here, there, 0.025)
        await asyncio.sleep(3 * HALF_LIFE)  # the nodes measure their distances
        await store_all_copies(cluster, min_copies=cluster.copies)
        assert times_sent(here, there) == ONCE
        assert times_sent(there, here) == NEVER

    simulated(tmp_path, work, always_chains=True, nodes=near + 2, copies=near + 2)


@pytest.mark.parametrize("how", ["sent", "fetched"])
def test_arriving_chunks_do_not_make_peers_seem_distant(tmp_path, how):
    async def work(cluster: SimCluster) -> None:
        first, second = cluster.nodes
        chunks = second.ready.chunk_service.chunks
        await store(cluster, "large")
        await asyncio.sleep(3)  # the nodes measure their distances
        add_delay(cluster, [first], [second], 0.025)
        for seed, address in enumerate(list(first.store.chunks)):
            if how == "sent":
                await store(cluster, "one", Random(seed).randbytes(CHUNK_BYTES_MIN))
            else:
                await cluster.ask(second, chunks.fetcher.fetch(address, remote_only=True))
            await asyncio.sleep(1)
        assert chunks.distance(first.node_id) == 0

    simulated(tmp_path, work, nodes=2, copies=2)


def test_the_queue_of_a_full_port_does_not_end_the_chain(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first, *others = cluster.nodes
        await asyncio.sleep(3)  # the nodes measure their distances
        add_delay(cluster, [first], others, 0.025)
        for seed in range(3 * HALF_LIFE):
            await store(cluster, "one", Random(seed).randbytes(CHUNK_BYTES_MIN))
            await asyncio.sleep(1)
        assert copy_counts(cluster, "one") == {3}  # a distant holder would wait for repair, which is paused

    simulated(tmp_path, work, always_chains=True)
