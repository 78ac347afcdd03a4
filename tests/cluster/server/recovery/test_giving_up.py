"""`lost --give-up-all` gives up exactly the files that no machine can have, however many they are."""

import re
from datetime import UTC, datetime, timedelta
from random import Random

import pytest

from dfs_core.client.operations import lost_files
from dfs_core.client.operations.lost_files import give_up_lost_files, survey_lost_files
from dfs_core.model.ids import Address
from dfs_core.replication.workers import audit
from dfs_core.util.format import format_wall
from tests.cluster.problems.cluster_setup import lose_voter_and_force, start_again
from tests.cluster.problems.machine_rows import add_disk
from tests.support.virtual_time import advance_until
from tests.world import World


@pytest.fixture
async def world(tmp_path):
    async with World.running(tmp_path) as made:
        made.resume("audit")
        yield made


def content(name: str) -> bytes:
    return Random(name).randbytes(5000)


async def store_lost(world: World, *keys: str) -> None:
    """Store a version of each key, and delete its chunk on all nodes."""
    lost_before = (await world.client.health()).report.lost_chunks
    for key in keys:
        await world.client.store(key, content(f"lost {key}"))
        (chunk,) = (await world.client.stat(key, chunk_list=True)).chunks
        for node in world.nodes.values():
            await node.chunk_service.store.delete(Address.parse(chunk.address))
    await advance_until(world.client.health, lambda health: health.report.lost_chunks == lost_before + len(keys))


async def files_of(world: World) -> dict[str, bytes]:
    return {entry.key: await world.client.retrieve(entry.key) async for entry in world.client.keys("")}


async def test_each_lost_file_gets_its_newest_intact_version_or_is_removed(world, monkeypatch):
    monkeypatch.setattr(audit, "ITEMS_MAX", 2)  # the leader knows fewer lost chunks than there are
    monkeypatch.setattr(lost_files, "BATCH_VERSIONS", 3)
    client = world.client
    settings = (await client.settings()).settings
    await client.store("docs/edited", b"oldest")
    for key in ("docs/edited", "docs/old name", "intact"):
        await client.store(key, content(key))
    await store_lost(world, "docs/edited", "docs/old name", "docs/only", "photos/a", "replaced", "top")
    await client.move("docs/old name", "docs/renamed")
    await client.store("replaced", b"new")

    code, output = await world.run("lost", "--give-up-all")

    assert code == 0, output
    assert "5 files (3 in docs/, 1 in photos/, 1 elsewhere)" in output
    assert "docs/edited, docs/only, docs/renamed, photos/a, top." in output
    assert "First sync every computer" in output
    assert "3 files removed, 2 set back to an earlier version; 7 lost versions deleted" in output
    earlier = {"docs/edited": content("docs/edited"), "docs/renamed": content("docs/old name")}
    assert await files_of(world) == earlier | {"intact": content("intact"), "replaced": b"new"}
    assert (await client.settings()).settings == settings
    await advance_until(client.health, lambda health: not health.report.lost_chunks)
    assert await world.run("lost", "--give-up-all") == (0, "no file is lost\n")


async def test_no_file_is_set_back_past_a_removal_or_to_a_version_from_another_folder(world):
    client = world.client
    earlier = {
        "shared/deleted": "shared/deleted",
        "shared/moved": "private/moved",
        "shared/returned": "shared/returned",
    }
    for key in (*earlier.values(), "shared/saved"):
        await client.store(key, content(key))
    await client.remove("shared/deleted")
    await client.move("shared/returned", "private/returned")
    await client.store("private/saved", b"draft")
    await store_lost(world, "shared/deleted", "private/moved", "private/returned", "private/saved")
    for name in ("moved", "returned", "saved"):
        await client.move(f"private/{name}", f"shared/{name}")
    (removal,) = [row async for row in client.history("shared/deleted") if row.removed]
    await client.change_setting("removed_ms", removed_ms := 400 * 86_400_000)

    code, output = await world.run("lost", "--give-up-all")

    assert code == 0, output
    assert await files_of(world) == {"shared/saved": content("shared/saved")}
    assert "shared/saved: set back to its version of" in output
    assert f"shared/deleted: removed. Until {format_wall(removal.stored_ms + removed_ms)}" in output
    assert "from private/moved: dfs-core restore" in output
    for command in re.findall("dfs-core (restore .*)", output):
        assert (await world.run(*command.split()))[0] == 0
    assert (await files_of(world)).items() > {(key, content(name)) for key, name in earlier.items()}


async def test_a_file_stays_that_was_repaired_replaced_or_lost_during_the_question(world):
    await store_lost(world, "repaired", "replaced", "shown")
    lost = await survey_lost_files(world.client)
    await world.client.store("replaced", b"new")
    await store_lost(world, "not shown")
    await world.client.store("copy", content("lost repaired"))
    outcome = await give_up_lost_files(world.client, lost)
    assert (outcome.removed, outcome.deleted, outcome.left) == (1, 2, 1)
    assert [entry.key async for entry in world.client.keys("")] == ["copy", "not shown", "repaired", "replaced"]


async def test_a_locked_version_is_reported_and_keeps_no_other_file_from_being_given_up(world):
    await store_lost(world, "locked", "other")
    version = (await world.client.stat("locked")).entry.version
    await world.client.lock("locked", version, "compliance", datetime.now(UTC) + timedelta(days=1))
    code, output = await world.run("lost", "--give-up-all")
    assert code == 1 and "1 lost version deleted" in output and "locked: a locked version" in output, output


async def test_nothing_is_given_up_that_an_offline_node_may_have(world):
    vault = await world.join("vault")
    await store_lost(world, "file")
    lost = await survey_lost_files(world.client)
    await world.end(vault)
    assert (lost.files, (await give_up_lost_files(world.client, lost)).left) == (1, 1)
    code, output = await world.run("lost", "--give-up-all", "--yes")
    assert code == 1 and "an offline node or a missing disk may have" in output
    assert (await world.client.stat("file")).entry.size


async def test_nothing_is_given_up_that_a_missing_disk_may_have(world):
    disk = await add_disk(world)
    keys = [f"file {number}" for number in range(20)]
    for key in keys:
        await world.client.store(key, content(key))
    await world.stop(world.node)
    disk.rename(world.place / "unmounted")
    world.client = await world.client_of(await start_again(world, world.node))
    await advance_until(world.client.health, lambda health: health.report.lost_chunks)
    code, output = await world.run("lost", "--give-up-all", "--yes")
    assert code == 1 and "an offline node or a missing disk may have" in output
    assert {entry.key async for entry in world.client.keys("")} == set(keys)


@pytest.mark.parametrize("option", ["--give-up", "--give-up-all"])
async def test_the_pause_of_a_recovery_is_named_before_any_question(world, option):
    gone = await lose_voter_and_force(world)
    await world.client.change_setting("copies", 1)
    await world.run("remove", str(gone.node_id), "--force")
    await store_lost(world, "file")
    code, output = await world.run("lost", option)
    assert code == 10 and "'dfs-core recovery lift'" in output and "[y/N]" not in output, output
    assert (await world.client.stat("file")).entry.size
