"""The fill of a vault: its order, its speed, its progress, and what a fire in the middle of it leaves."""

import re
from random import Random

import pytest

from dfs_core.limits import KIB, MIB
from dfs_core.model.ids import Address
from tests.soak.simulation.scenarios import run_scenario
from tests.support.memory_network import Downlink
from tests.support.virtual_time import advance, advance_until
from tests.world import World

PHOTO_BYTES = 20_000
PHOTOS = {f"photos/{number}": Random(number).randbytes(PHOTO_BYTES) for number in range(60)}


async def store_photos(world: World) -> set[Address]:
    """Store the photos and take a snapshot. Return the chunks of the snapshot."""
    for key, content in PHOTOS.items():
        await world.client.store(key, content)
    await world.node.full.recovery.snapshot_worker.take()
    catalog = world.node.full.catalog
    return {Address(address) for address, _ in catalog.chunks_of(catalog.snapshots()[-1].snapshot_id)}


async def test_a_fire_during_the_fill_leaves_the_files_that_have_arrived_and_the_names_of_the_others(tmp_path):
    async with World.running(tmp_path) as world:
        await store_photos(world)
        await world.client.change_setting("repair_bytes_s", 32 * KIB)
        vault = await world.join(name="attic")
        world.resume("snapshot")
        await advance_until(world.node.full.catalog.snapshots, lambda kept: len(kept) == 2, within_s=10)
        world.resume("resync")
        lacking = world.chunks[world.node.node_id].chunks.keys(), world.chunks[vault.node_id].chunks.keys()
        await advance_until(lambda: len(lacking[0] - lacking[1]) <= len(PHOTOS) // 2)

        (fill,) = (await world.client.status()).vaults.fills.values()
        assert fill.done_bytes + fill.left_bytes == world.node.full.catalog.counts().chunk_bytes
        assert fill.eta_s == pytest.approx(fill.left_bytes / (32 * KIB), rel=0.5)
        assert re.search(r"attic has \d\d% of its data, .* left, done in \d+ s", (await world.run("status"))[1])

        await world.stop(world.node)
        await advance(1)
        missing = len(lacking[0] - lacking[1])
        (sheet := tmp_path / "sheet").write_text(world.founded.recovery_sheet)
        source = (str(sheet), "--from", str(vault.ready_line["listen"]))
        to = ("--to", str(tmp_path / "back"))
        code, said = await world.run("recovery", "files", *source, *to, folder="new")
        back = {f"photos/{path.name}": path.read_bytes() for path in (tmp_path / "back/photos").iterdir()}
        assert code and back.items() <= PHOTOS.items() and 0 < missing == len(PHOTOS) - len(back)
        assert set(re.findall(r"photos/\d+", said)) == PHOTOS.keys() - back.keys()

        _, said = await world.run("recovery", "restore", *source, "--yes", "--listen", "127.0.0.1:0", folder="new")
        assert set(re.findall(r"photos/\d+", said)) == PHOTOS.keys() - back.keys()
        assert f"in all, {missing} file" in said
        restored = await world.start("new")
        await restored.full.recovery.introducer.step()
        await advance_until(restored.full.context.peers.alive)
        assert {key: await restored.retrieve(key) for key in back} == back
        await advance_until(lambda: world.run("status", node=restored), lambda ran: "LOST" in ran[1], pause_s=2)
        _, said = await world.run("recovery", "missing", node=restored)
        assert "'dfs-core lost' names them" in said and "nothing is missing" not in said


async def test_a_vault_that_is_behind_gets_the_catalog_first_and_nothing_while_rebalance_is_paused(tmp_path):
    async with World.running(tmp_path) as world:
        world.resume("resync", "rebalance")
        await world.client.change_setting("copies", 2)
        await world.join("full")
        vault = await world.join()
        await world.run("workers", "pause", "rebalance", node=vault)
        await world.client.change_setting("out_ms", 1000)
        await world.end(vault)
        await advance_until(lambda: vault.node_id not in world.node.full.context.members.layout.storing_nodes)
        of_snapshot = await store_photos(world)

        arrived = world.chunks[vault.node_id].chunks
        vault = await world.start(world.folders[vault.node_id])
        await advance_until(world.client.status, lambda status: status.vaults.fills)
        await advance(10)
        assert not arrived

        await world.run("workers", "resume", "rebalance", node=vault)
        await advance_until(lambda: len(arrived) == len(PHOTOS) + len(of_snapshot))
        assert set(list(arrived)[: len(of_snapshot)]) == of_snapshot


async def test_a_snapshot_overtakes_the_files_that_a_vault_has_queued(tmp_path):
    async with World.running(tmp_path) as world:
        of_snapshot = await store_photos(world)
        of_files = world.chunks[world.node.node_id].chunks.keys() - of_snapshot
        vault = await world.join()
        await vault.chunk_service.repair_requests.accept_missing(sorted(of_files), [1] * len(of_files))
        await advance_until(world.client.status, lambda status: status.vaults.fills)
        await advance(2)
        world.resume("resync")
        arrived = await advance_until(lambda: world.chunks[vault.node_id].chunks, lambda it: of_files <= it.keys())
        assert set(list(arrived)[: len(of_snapshot)]) == of_snapshot


@pytest.mark.parametrize("chunk_bytes", [MIB // 2, 4 * MIB])
def test_a_distant_vault_keeps_its_link_busy_and_an_upload_does_not_wait_for_it(tmp_path, chunk_bytes):
    """The link has 40 Mbit/s and 40 ms, in virtual time."""
    link_bytes_s, film_bytes, upload_bytes = 5_000_000, 56 * MIB, 4 * MIB

    async def scenario(cluster):
        home, network, now = cluster.nodes[0], cluster.network, cluster.loop.time
        await cluster.ask(home, home.ready.store("film", cluster.random.randbytes(film_bytes)))
        newcomer = cluster.invite(home, "vault")
        far = newcomer.identity.node_id
        link = network.downlinks[far] = Downlink(link_bytes_s)
        for node in cluster.nodes:
            network.slow_down(far, node.node_id, 0.04)
        await cluster.admit(newcomer)
        vault = cluster.nodes[-1]
        vault.store.slow_s = chunk_bytes / (40 * MIB)

        await cluster.until(lambda: len(vault.stored) * chunk_bytes >= 4 * MIB, "the fill has begun", 60)
        began, before = now(), link.carried_bytes(now())
        await cluster.until(lambda: len(vault.stored) * chunk_bytes >= film_bytes - 12 * MIB, "most has arrived", 60)
        carried = link.carried_bytes(now()) - before
        assert carried > 0.92 * link_bytes_s * (now() - began)

        began = now()
        await cluster.ask(home, home.ready.store("photo", cluster.random.randbytes(upload_bytes)))
        assert now() - began < upload_bytes / link_bytes_s / 4
        await cluster.until(lambda: len(vault.stored) * chunk_bytes >= film_bytes + upload_bytes, "all has arrived", 60)
        assert link.carried_bytes(now()) < 1.02 * (film_bytes + upload_bytes), "nothing is sent twice"

    run_scenario(1, tmp_path, scenario, chunk_bytes=chunk_bytes)
