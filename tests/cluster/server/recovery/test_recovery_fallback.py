"""What a recovery returns for a file whose newest chunks never reached the vault, after removals and moves."""

import asyncio
import json
import re
import stat
from pathlib import Path

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.model.ids import Address
from dfs_core.reader import read_dfs
from dfs_core.replication.workers import snapshot_base
from tests.cluster.server.recovery.test_lost_files import chunks_of, content, snapshot, store, with_vault, world
from tests.support.virtual_time import advance, advance_until
from tests.unit.reader.stored_cluster import StoredCluster, files_in
from tests.world import World

__all__ = ["world"]

LOST = ["shared/deleted", "shared/moved", "shared/returned", "shared/reused", "shared/short-lived"]


async def burn_while_the_vault_lags(world: World) -> dict[str, bytes]:
    """Stop all nodes when the vault has its last snapshot, but not all chunks. Return the files that are owed."""
    world.on_disk.add("n2")
    client, vault = world.client, await with_vault(world)
    second = await world.join("full")  # so that files can be stored while the vault is off
    await store(world, "shared/deleted", "shared/saved", "shared/replaced", "shared/returned")
    await store(world, "private/moved", "private/replaced", "private/reused")
    await client.remove("shared/deleted")
    await client.move("shared/returned", "private/returned")
    reused = f"private/reused.version-{(await client.stat('private/reused')).entry.version}"
    await snapshot(world)

    world.pause("resync", "rebalance")
    await store(world, "shared/saved", "shared/short-lived", version="deleted")
    await client.remove(["shared/saved", "shared/short-lived"])
    await world.end(vault)
    await store(world, "shared/deleted", "shared/saved", "shared/short-lived", version="missing")
    for name in ("moved", "replaced", "returned", "reused"):
        await store(world, f"private/{name}", version="missing")
        await client.move(f"private/{name}", f"shared/{name}")
    vault = await world.start("n2")
    await advance_until(lambda: vault.node_id in world.node.full.context.peers.alive())
    await store(world, "private/reused", version="another")
    await client.take_snapshot()
    root = Address(world.node.full.catalog.snapshots()[-1].root)
    await advance_until(lambda: vault.chunk_service.store.has(root))
    await advance(2)
    for node in (world.node, second, vault):
        await world.stop(node)
    as_stored = ("old", "shared/saved", "shared/replaced", "private/moved", "private/replaced")
    return {key: content(key) for key in as_stored} | {
        "private/returned": content("shared/returned"),
        "private/reused": content("private/reusedanother"),
        reused: content("private/reused"),
    }


@pytest.mark.slow
async def test_a_restore_undoes_no_old_removal_and_moves_no_content_to_another_folder(world):
    owed = await burn_while_the_vault_lags(world)
    vault = await world.start("n2")
    words = ("recovery", "restore", "sheet.txt", "--from", vault.ready_line["listen"], "--yes", "--json")

    code, output = await world.run(*words, folder="new")

    assert code == 0, output
    result = json.loads(re.search(r"(?m)^\{.*", output)[0])
    node = await world.start("new")
    await node.full.recovery.introducer.step()
    await advance_until(lambda: bool(node.full.context.peers.alive()))
    client = await world.client_of(node)
    assert {entry.key: await client.retrieve(entry.key) async for entry in client.keys("")} == owed
    assert result["keys"] == len(owed)
    assert sorted(re.findall(r"(?m)^dfs-core: lost: ([^,\n]*)$", output)) == LOST
    for key, name in {"deleted": "deleted", "saved": "saveddeleted", "short-lived": "short-liveddeleted"}.items():
        history = [row async for row in client.history(f"shared/{key}") if not row.removed]
        assert content(f"shared/{name}") in [await client.retrieve(row.key, version=row.version) for row in history]


@pytest.mark.slow
async def test_recovery_files_writes_the_same_files_also_for_one_folder(world):
    owed = await burn_while_the_vault_lags(world)
    words = ("recovery", "files", "sheet.txt", "--from", "n2", "--at", "2100-01-01")

    for target, only, others in (("all", (), ()), ("part", ("--only", "shared"), ("old", "private/reused"))):
        code, output = await world.run(*words, "--to", target, *only, folder="new")

        written = {
            str(path.relative_to(target)): path.read_bytes() for path in Path(target).rglob("*") if path.is_file()
        }
        assert written == {key: data for key, data in owed.items() if key not in others}
        assert code != 0 and all(f"{key}:" in output for key in LOST), output
        assert re.search("earlier version: private/moved, .* moved to shared/moved", output)


@pytest.mark.slow
@pytest.mark.parametrize("as_segments", [False, True])
async def test_the_reader_sets_aside_what_was_deleted_or_in_another_folder(world, monkeypatch, capsys, as_segments):
    if as_segments:  # they have commands in place of tombstones
        monkeypatch.setattr(snapshot_base, "WHOLE_BELOW_BYTES", 0)
    await burn_while_the_vault_lags(world)
    in_place = {key: content(key) for key in ("old", "shared/replaced")}
    in_place["private/reused"] = content("private/reusedanother")
    aside = {f"shared/{name}": content(f"private/{name}") for name in ("moved", "replaced", "reused")}
    aside |= {key: content(key) for key in ("shared/deleted", "shared/returned")}
    aside |= {key: content(f"{key}deleted") for key in ("shared/saved", "shared/short-lived")}

    for options in ((), ("--to", "back"), ("--to", "back")):
        assert await asyncio.to_thread(read_dfs.main, ["n2", "--sheet", "sheet.txt", *options]) == 1

        said = capsys.readouterr().err
        assert re.findall(r"(?m)^set aside: (\S+):", said) == sorted(aside)
        assert re.findall(r"(?m)^lost: (\S+):", said) == sorted([*LOST, "shared/saved"])
        assert "--snapshot" not in said
    paths = dict(re.findall(r"(?m)^set aside: (\S+): .* is now .*/back/(dfs-set-aside/.*)", said))
    assert files_in(Path("back")) == in_place | {paths[key]: data for key, data in aside.items()}
    assert stat.S_IMODE(Path("back/dfs-set-aside").stat().st_mode) == 0o700


@pytest.mark.slow
async def test_the_reader_follows_a_rename_in_the_folder_and_keeps_set_aside_versions_apart_from_files(world):
    world.on_disk.add("n2")
    vault = await with_vault(world)
    await store(world, "docs/draft", "deleted", "dfs-set-aside")
    await world.client.remove("deleted")
    await store(world, "docs/draft", "deleted", version="missing")
    await world.client.move("docs/draft", "docs/final")
    await snapshot(world)
    missing = [address.digest.hex() for key in ("docs/final", "deleted") for address in chunks_of(world, key)]
    await world.stop(vault)
    for address in missing:
        StoredCluster(Path("n2"), RecoverySheet.parse(world.founded.recovery_sheet), [], {}).lose(address)

    assert await asyncio.to_thread(read_dfs.main, ["n2", "--sheet", "sheet.txt", "--to", "back"]) == 1

    (aside,) = Path("back").glob("dfs-set-aside_/deleted~*")
    expected = {"docs/final": "docs/draft", "old": "old", "dfs-set-aside": "dfs-set-aside"}
    expected[str(aside.relative_to("back"))] = "deleted"
    assert files_in(Path("back")) == {key: content(source) for key, source in expected.items()}
