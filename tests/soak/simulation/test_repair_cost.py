"""The leader's work for a repair and a join does not grow with the number of nodes. Counted in virtual time."""

import itertools

import pytest

from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.commands import Commit, ManifestPage, SetSetting
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address
from dfs_core.replication.workers import audit
from tests.soak.simulation.cluster import SimCluster
from tests.soak.simulation.scenarios import run_scenario

PARTITIONS = 16  # only these have chunks, so that each has work for many nodes, as in a large cluster
CHUNKS_PER_NODE = 128
CHUNK_BYTES = 64
PAGE_CHUNKS = 256


async def fill(cluster: SimCluster) -> list[Address]:
    """Put chunks on their holders and commit files that consist of them. An upload cannot choose its partitions."""
    first, noise = cluster.nodes[0], cluster.random.randbytes
    contents = (number.to_bytes(CHUNK_BYTES, "big") for number in itertools.count())
    wanted = ((address, data) for data in contents if (address := Address.of(data)).partition < PARTITIONS)
    chunks = dict(itertools.islice(wanted, CHUNKS_PER_NODE * len(cluster.nodes)))
    layout = first.ready.full.catalog.layout()
    placed = {address: holders(address.digest, layout) for address in chunks}
    for node in cluster.nodes:
        own = [(address, data) for address, data in chunks.items() if node.node_id in placed[address]]
        await cluster.ask(node, node.ready.chunk_service.store.put_many(own))
    addresses = list(chunks)
    for at in range(0, len(addresses), PAGE_CHUNKS):
        part, upload = addresses[at : at + PAGE_CHUNKS], new_upload_id()
        digests = b"".join(address.digest for address in part)
        page = ManifestPage(1, digests, CHUNK_BYTES, CHUNK_BYTES, noise(60 + 36 * len(part)))
        as_of = first.ready.full.applier.applied_index
        commit = Commit(
            upload, upload, f"file {at}", 5000, 1, 0o644, noise(32), noise(150), [page], 1, as_of, bytes(32), 1
        )
        await cluster.ask(first, first.ready.full.consensus.propose(commit))
    return addresses


@pytest.mark.model
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("nodes", "groups"), [(16, False), (50, True)])
def test_the_leader_compares_each_chunk_at_most_three_times_in_a_repair_or_a_join(tmp_path, monkeypatch, nodes, groups):
    compared = []

    def counted(expected, *arguments, real=audit.audit_partition, **options):
        compared.append(len(expected.chunks))
        return real(expected, *arguments, **options)

    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        await cluster.pause_worker("snapshot")
        chunks = await fill(cluster)

        async def change(setting: str, value: int) -> None:
            command = SetSetting(cluster.random.randbytes(16), setting, value)
            await cluster.ask(first, first.ready.full.consensus.propose(command))

        def is_settled(storing: int) -> bool:
            health, running = first.ready.health, [node for node in cluster.nodes if node.running]
            if health.state != "HEALTHY" or health.report.copies_found != [0, 0, 0, len(chunks)]:
                return False
            held = [len(node.store.chunks) for node in running]
            return (
                len(first.ready.full.catalog.layout().storing()) == storing
                and all(held)
                and sum(held) == 3 * len(chunks)
            )

        async def comparisons_until_settled(storing: int) -> float:
            await cluster.until(lambda: is_settled(storing), "each chunk has exactly three copies", 300.0)
            times = sum(compared) / len(chunks)
            compared.clear()
            return times

        await comparisons_until_settled(nodes)
        await change("repair_bytes_s", 8 * CHUNK_BYTES)  # so that the nodes work in a partition at different times
        await change("out_ms", 5000)
        await cluster.kill(cluster.nodes[-1], silently=True)
        repair = await comparisons_until_settled(nodes - 1)
        await change("repair_bytes_s", 128 * CHUNK_BYTES)
        await cluster.join()
        join = await comparisons_until_settled(nodes)
        print(f"each chunk was compared {repair:.2f} times in the repair and {join:.2f} times in the join")
        assert 0 < repair <= 3 and 0 < join <= 3

    monkeypatch.setattr(audit, "audit_partition", counted)
    run_scenario(4, tmp_path, work, nodes=nodes, placement_groups=groups)
