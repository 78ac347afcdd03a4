"""What a cluster has after `recovery restore`. No file is read before the deletion holds end, since a read repairs."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from dfs_core.catalog import snapshot as catalog_snapshot
from dfs_core.catalog.apply_rollback import VERSIONS_GAP
from dfs_core.client import Client
from dfs_core.client.api.shared_certificates import shared_certificates
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address
from dfs_core.server.recovery.vault_comparison import VaultComparison
from tests.soak.simulation.cluster import SimNode, run_simulated
from tests.soak.simulation.contents import text
from tests.soak.simulation.recovery_cluster import RecoveryCluster
from tests.soak.simulation.simulation import sheet_of, snapshot_catalog, storing_vaults

from .test_disaster import store

HOLD_S = 40.0
FIRST = text(Random("first"), 3 * CHUNK_BYTES_MIN)
FILES = {"edited": FIRST[:100] + b"new" + FIRST[103:], "plain": Random("plain").randbytes(5 * CHUNK_BYTES_MIN)}


def simulated(
    folder: Path, scenario: Callable[[RecoveryCluster], Awaitable[None]], *, nodes=1, vaults=1, copies=2, hold_s=HOLD_S
) -> None:
    async def work() -> None:
        settings = {"grace_ms": 0, "compress": 1}
        options = {"nodes": nodes, "vaults": vaults, "copies": copies}
        cluster = RecoveryCluster(1, folder, settings=settings, hold=f"{hold_s:g}s", **options)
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
        await asyncio.sleep(10.0)  # a chunk serves as a base only once its copies are in their places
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


def content(name: str) -> bytes:
    return Random(name).randbytes(5_000)


async def store_all(cluster: RecoveryCluster, *names: str) -> None:
    """Store the content of each of `names` under its first word."""
    await store(cluster, {name.split()[0]: content(name) for name in names})


async def lose_full_nodes_while_the_vault_lags(cluster: RecoveryCluster, change: Callable[[Client], Awaitable]) -> None:
    """Make a `change` while the last vault is off, and let it receive the next snapshot but no older chunks."""
    vault = cluster.nodes[-1]
    await snapshot_catalog(cluster)
    await asyncio.sleep(5.0)
    for worker in ("resync", "rebalance"):
        for node in cluster.nodes:
            await cluster.ask(node, node.ready.chunk_service.worker_pool.set(worker, "pause"))
    await cluster.stop(vault)
    await cluster.command(cluster.nodes[0], change)
    await cluster.start(vault)
    await cluster.until(lambda: len(vault.ready.context.peers.alive()) == len(cluster.nodes) - 1, "it is back", 20.0)
    await store_all(cluster, "arrived 2", "added 2")
    await snapshot_catalog(cluster)
    await asyncio.sleep(2.0)
    for node in cluster.full_nodes:
        await cluster.kill(node, silently=False)


def test_a_restore_has_the_newest_intact_version_of_each_file_and_names_the_earlier_ones(tmp_path):
    earlier = {"replaced": "replaced 1", "purged": "purged 1", "removed": "removed 1", "new name": "renamed 1"}
    earlier |= {"saved": "saved 1", "thinned": "thinned 1"}

    async def change(client: Client) -> None:
        await client.remove("purged", purge=True)
        await client.remove(["removed", "deleted"])
        for name in ("replaced 2", "replaced 3", "purged 2", "removed 2", "renamed 2", "temporary 2", "thinned 2"):
            await client.store(name.split()[0], content(name))
        await client.store("new", content("new 2"))
        await client.move("renamed", "new name")
        await client.move("temporary", "saved")
        _, thinned, _ = [each.version async for each in client.history("thinned")]
        await client.forget("thinned", thinned)

    async def scenario(cluster: RecoveryCluster) -> None:
        await store_all(cluster, "thinned 0")
        await store_all(cluster, *earlier.values(), "arrived 1", "deleted 1", "kept 1")
        sheet, vault = sheet_of(cluster), cluster.nodes[-1]
        await lose_full_nodes_while_the_vault_lags(cluster, change)
        new = await cluster.restore(sheet, [vault])
        assert {each.key for each in cluster.restored.earlier} == earlier.keys()
        assert [each.key for each in cluster.restored.lost_files if each.current] == ["new"]
        await cluster.start(new)
        await asyncio.sleep(15.0)
        wanted = earlier | {"arrived": "arrived 2", "added": "added 2", "kept": "kept 1"}
        assert new.ready.full.catalog.names("", "", 100) == sorted(wanted)
        for key, name in wanted.items():
            assert await cluster.ask(new, new.ready.retrieve(key)) == content(name), key
        assert cluster.restored.keys == len(wanted)
        assert new.ready.health.state != "LOST"
        await cluster.kill(new, silently=False)
        await cluster.restore(sheet, [vault], at_ms=cluster.restored.restore_point_ms)
        assert (cluster.restored.keys, cluster.restored.earlier, cluster.restored.lost_files) == (9, (), ())

    simulated(tmp_path, scenario, nodes=2, copies=3)


def test_a_restore_point_is_restored_although_its_pointer_never_reached_the_vault(tmp_path, monkeypatch):
    async def scenario(cluster: RecoveryCluster) -> None:
        first, vault = cluster.nodes
        await store_all(cluster, "old 1")
        await snapshot_catalog(cluster)
        monkeypatch.setattr(vault.ready.pointers, "add", lambda _: None)
        await store_all(cluster, "new 1")
        await cluster.command(first, lambda client: client.take_snapshot())
        sheet, number = sheet_of(cluster), first.ready.full.catalog.snapshots()[-1].number
        points = vault.ready.hold.points
        await cluster.until(lambda: number in [each.number for each in points.receipts], "it is complete", 20.0)
        await cluster.kill(first, silently=False)
        await cluster.restore(sheet, [vault])
        assert (cluster.restored.number, cluster.restored.keys) == (number, 2)

    simulated(tmp_path, scenario)


def test_a_vault_that_has_missed_many_rotations_follows_the_restored_cluster(tmp_path):
    async def scenario(cluster: RecoveryCluster) -> None:
        first, vault = cluster.nodes
        await store_all(cluster, "file 1")
        await snapshot_catalog(cluster)
        await cluster.until(lambda: bool(vault.ready.hold.points.receipts), "it has a restore point", 20.0)
        await cluster.stop(vault)
        for _ in range(5):
            await cluster.command(first, lambda client: client.rotate_secret())
        sheet = sheet_of(cluster)
        await cluster.kill(first, silently=False)
        await cluster.start(vault)
        new = await cluster.restore(sheet, [vault])
        await cluster.start(new)
        await cluster.until(lambda: bool(new.ready.context.peers.alive()), "the vault follows", 30.0)
        assert await cluster.ask(new, new.ready.retrieve("file")) == content("file 1")

    simulated(tmp_path, scenario)


def test_no_version_is_given_up_if_its_chunks_belong_on_a_vault_that_is_off(tmp_path):
    async def scenario(cluster: RecoveryCluster) -> None:
        first, *vaults = cluster.nodes
        await snapshot_catalog(cluster)  # from now on, each chunk goes to one of the vaults
        await store(cluster, {"file": b"small"})
        await store(cluster, {"file": FILES["plain"] + FIRST})
        await snapshot_catalog(cluster)
        await asyncio.sleep(5.0)
        sheet, snapshot = sheet_of(cluster), first.ready.full.catalog.snapshots()[-1]
        for address, _ in first.ready.full.catalog.chunks_of(snapshot.snapshot_id):
            vaults[0].store.chunks[Address(address)] = first.store.chunks[Address(address)]
        for node in (first, vaults[1]):
            await cluster.kill(node, silently=False)
        new = await cluster.restore(sheet, vaults)
        assert ([each.key for each in cluster.restored.lost_files], cluster.restored.earlier) == (["file"], ())
        for node in (new, vaults[1]):
            await cluster.start(node)
        await cluster.until(lambda: len(new.ready.context.peers.alive()) == 2, "the vaults follow", 60.0)
        assert await cluster.ask(new, new.ready.retrieve("file")) == FILES["plain"] + FIRST

    simulated(tmp_path, scenario, vaults=2)


@pytest.mark.parametrize("later_snapshots", [0, 30])
def test_a_vault_that_rejoins_from_a_rival_restore_has_its_files_named(tmp_path, monkeypatch, later_snapshots):
    async def scenario(cluster: RecoveryCluster) -> None:
        _, one, other = cluster.nodes
        await store_all(cluster, "old")
        await snapshot_catalog(cluster)
        await asyncio.sleep(5.0)
        sheet = sheet_of(cluster)

        async def restore_from(vault: SimNode, first_version: int) -> SimNode:
            for node in cluster.nodes:
                await cluster.kill(node, silently=False)
            await cluster.start(vault)
            monkeypatch.setattr(catalog_snapshot, "first_free_version", lambda *_: first_version)
            await cluster.start(node := await cluster.restore(sheet, [vault]))
            await asyncio.sleep(8.0)
            return node

        async def missing() -> list[tuple[str, str]]:
            await asyncio.sleep(5.0)
            found = await cluster.command(new, lambda client: client.missing_files())
            return [(each.key, each.state) for each in found.files]

        rival = await restore_from(one, VERSIONS_GAP + 2000)  # by chance, its numbers may be the higher ones
        for draft in range(30):  # its log becomes the longer one
            await cluster.ask(rival, rival.ready.store("new", b"draft %d" % draft))
        await cluster.command(rival, lambda client: client.take_snapshot())
        new = await restore_from(other, VERSIONS_GAP + 1000)
        with monkeypatch.context() as delayed:
            delayed.setattr(VaultComparison, "unchecked", lambda _: {})
            former = str(one.node_id)
            await cluster.rejoin(one, new)
            if later_snapshots:  # afterwards, the catalog drops its older snapshots, which the vault still has
                await cluster.command(new, lambda client: client.lift_hold())
                await cluster.command(new, lambda client: client.remove_member(former, force=True))
            for number in range(later_snapshots):
                await cluster.ask(new, new.ready.store("other", b"%d" % number))
                await cluster.command(new, lambda client: client.take_snapshot())
                await asyncio.sleep(1.0)
        comparison = new.ready.full.recovery.vault_comparison
        await cluster.until(lambda: one.node_id not in comparison.unchecked(), "the vault is compared", 60.0)
        assert await missing() == [("new", "recoverable")]
        await cluster.ask(new, new.ready.store("new", b"draft 29"))
        assert await missing() == []

    simulated(tmp_path, scenario, vaults=2, copies=3, hold_s=3600)  # the later snapshots outlast the usual hold


def test_a_restore_has_the_newest_authority_of_the_shared_address(tmp_path):
    async def scenario(cluster: RecoveryCluster) -> None:
        first, vault = cluster.nodes
        await cluster.command(first, lambda client: client.set_shared_address("192.0.2.100"))
        await snapshot_catalog(cluster)
        await cluster.command(first, lambda client: client.replace_shared_authority())
        before, sheet = await cluster.command(first, shared_certificates), sheet_of(cluster)
        await asyncio.sleep(20.0)  # less than the time between two regular snapshots
        await cluster.kill(first, silently=False)
        new = await cluster.restore(sheet, [vault])
        await cluster.start(new)
        assert (await cluster.command(new, shared_certificates)).certificates == before.certificates

    simulated(tmp_path, scenario)


def test_a_forced_quorum_keeps_the_authority_of_the_shared_address(tmp_path):
    async def scenario(cluster: RecoveryCluster) -> None:
        left, *dead = cluster.nodes
        await cluster.command(left, lambda client: client.set_shared_address("192.0.2.100"))
        before = await cluster.command(left, shared_certificates)
        for node in cluster.nodes:
            await cluster.kill(node, silently=False)
        await cluster.force_quorum(left, dead)
        await cluster.start(left)
        assert await cluster.command(left, shared_certificates) == before

    simulated(tmp_path, scenario, nodes=3, vaults=0)
