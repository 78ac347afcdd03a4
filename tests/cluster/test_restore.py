"""What a cluster has after `recovery restore`. No file is read before the deletion holds end, since a read repairs."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address
from tests.simulation.cluster import SimNode, run_simulated
from tests.simulation.contents import text
from tests.simulation.recovery_cluster import RecoveryCluster
from tests.simulation.simulation import sheet_of, snapshot_catalog, storing_vaults

from .test_disaster import store

HOLD_S = 40.0
FIRST = text(Random("first"), 3 * CHUNK_BYTES_MIN)
FILES = {"edited": FIRST[:100] + b"new" + FIRST[103:], "plain": Random("plain").randbytes(5 * CHUNK_BYTES_MIN)}


def simulated(folder: Path, scenario: Callable[[RecoveryCluster], Awaitable[None]], *, vaults: int = 1) -> None:
    async def work() -> None:
        settings = {"grace_ms": 0, "compress": 1}
        cluster = RecoveryCluster(1, folder, nodes=1, vaults=vaults, copies=2, settings=settings, hold=f"{HOLD_S:g}s")
        await cluster.found()
        try:
            with cluster.sheet_connections():
                await scenario(cluster)
            cluster.check_failures()
        finally:
            await cluster.close()

    run_simulated(1, work)


def needed_chunks(node: SimNode, keys: list[str]) -> set[bytes]:
    catalog = node.ready.full.catalog
    return {address for key in keys for address, _ in catalog.chunks_of(catalog.current(key).version_id)}


def stored_on(nodes: list[SimNode]) -> set[bytes]:
    return {address.digest for node in nodes for address in node.stored}


async def purge_and_lose_the_full_node(cluster: RecoveryCluster, keys: list[str]) -> int:
    """Purge `keys` once the vaults have them, and kill the full node. Return a time before the purge."""
    first, needed = cluster.nodes[0], needed_chunks(cluster.nodes[0], keys)
    await snapshot_catalog(cluster)
    vaults = storing_vaults(cluster)
    await cluster.until(lambda: needed <= stored_on(vaults), "the vaults have everything", 60.0)
    await asyncio.sleep(5.0)
    before_ms = int(first.clock.wall() * 1000)
    await cluster.command(first, lambda client: client.remove(keys, purge=True))
    await cluster.command(first, lambda client: client.collect())
    await cluster.until(lambda: needed.isdisjoint(stored_on(vaults)), "only the holds have the files", 60.0)
    await cluster.kill(first, silently=False)
    return before_ms


@pytest.mark.parametrize("vault_count", [1, 2])
def test_purged_files_that_were_restored_outlast_the_deletion_hold(tmp_path, vault_count):
    async def scenario(cluster: RecoveryCluster) -> None:
        first, *vaults = cluster.nodes
        await store(cluster, {"edited": FIRST})
        bases = needed_chunks(first, ["edited"])
        await store(cluster, FILES)
        sheet, needed = sheet_of(cluster), needed_chunks(first, list(FILES))
        assert bases < needed, "the edit is a delta"
        new = await cluster.restore(sheet, vaults, at_ms=await purge_and_lose_the_full_node(cluster, list(FILES)))
        await cluster.start(new)
        await asyncio.sleep(HOLD_S + 15.0)
        assert needed <= stored_on([new]) & stored_on(vaults)
        for key, content in FILES.items():
            assert await cluster.ask(new, new.ready.retrieve(key)) == content

    simulated(tmp_path, scenario, vaults=vault_count)


def test_a_full_vault_takes_its_held_chunks_back_although_others_do_not_fit(tmp_path):
    async def scenario(cluster: RecoveryCluster) -> None:
        first, vault = cluster.nodes
        await store(cluster, {"held": FILES["plain"], "gone": Random("gone").randbytes(40 * CHUNK_BYTES_MIN)})
        sheet, held, gone = sheet_of(cluster), needed_chunks(first, ["held"]), needed_chunks(first, ["gone"])
        before_ms = await purge_and_lose_the_full_node(cluster, ["held", "gone"])
        new = await cluster.restore(sheet, [vault], at_ms=before_ms)
        for address in gone:
            del vault.store.chunks[Address(address)]
        for node in (vault, new):
            node.store.set_capacity(0)
        await cluster.start(new)
        await cluster.until(lambda: held <= stored_on([vault]), "the vault has taken the chunks back", HOLD_S / 2)

    simulated(tmp_path, scenario)
