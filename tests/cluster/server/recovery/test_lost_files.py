"""A recovery names the files that only a vault still lists, until they are back; so does the review of a theft."""

import re
import shlex
import time
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path
from random import Random

import click
import pytest

from dfs_core.catalog import missing_versions
from dfs_core.client.texts.problem_list import problems_of
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.encoding.peer_messages import AskChunks
from dfs_core.errors import PeerUnreachable
from dfs_core.model.ids import Address
from dfs_core.server.recovery import missing_files_api
from dfs_core.server.recovery.vault_comparison import RETRY_S
from dfs_core.store.hold.deletion_hold_index import DeletionHoldIndex
from dfs_core.transport.mesh import Mesh
from tests.cluster.problems.cluster_setup import (
    back_up,
    join_voters,
    rejoin,
    restore_backup,
    start_again,
)
from tests.cluster.problems.machine_setup import configure, succeed
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World


@pytest.fixture
async def world(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with World.running(tmp_path) as made:
        made.resume("resync", "rebalance")
        Path("sheet.txt").write_text(made.founded.recovery_sheet)
        yield made


def content(key: str) -> bytes:
    return Random(key).randbytes(CHUNK)


async def store(world: World, *keys: str, version: str = "") -> None:
    for key in keys:
        await world.node.store(key, content(key + version))


async def with_vault(world: World):
    vault = await world.join("vault")
    configure(vault, "listen", f'"{vault.ready_line["listen"]}"')
    await world.client.change_setting("copies", 3)
    await store(world, "old")
    return vault


async def snapshot(world: World) -> None:
    """Take a snapshot, and wait until it is the vault's restore point."""
    number = max(each.number for each in (await world.client.take_snapshot()).snapshots)
    await advance_until(lambda: number in [each.number for each in world.node.full.catalog.receipts().values()])


def chunks_of(world: World, key: str) -> list[Address]:
    catalog = world.node.full.catalog
    return [Address(address) for address, _ in catalog.chunks_of(catalog.current(key).version_id)]


def destroy(world: World, addresses) -> None:
    for each in world.chunks.values():
        for address in addresses:
            each.chunks.pop(address, None)


@asynccontextmanager
async def forgotten(world: World, other):
    """Let the first node miss what the block does, and force the quorum there without `other`."""
    back_up(world.node)
    yield
    await world.stop(world.node)
    await world.stop(other)
    restore_backup(world.node)
    force = "recovery", "force-quorum", "--destroyed", str(other.node_id), "--last-voter"
    code, output = await world.run(*force)
    assert code == 0 and "these vaults may have newer files" in output.partition("has begun")[0], output
    await restart(world)


async def restart(world: World) -> None:
    if world.node.node_id in world.nodes:
        await world.stop(world.node)
    world.client = await world.client_of(await start_again(world, world.node))


async def missing(world: World) -> dict[str, str]:
    """Return the states of the missing files, once all vaults are checked."""
    found = await advance_until(world.client.missing_files, lambda found: not found.unchecked)
    return {each.key: each.state for each in found.files}


async def kinds(world: World) -> set[str]:
    await advance(3)
    return {each.kind for each in problems_of(await world.client.status())} & {"files_abandoned", "files_incomplete"}


@also_with_encrypted_nodes
async def test_the_files_that_only_a_vault_lists_are_named_and_the_remedy_ends_the_alarm(world):
    (other,) = await join_voters(world, "full")
    vault = await with_vault(world)
    async with forgotten(world, other):
        await store(world, "wedding", "edited", "removed", "purged")
        await snapshot(world)
        await world.client.remove("removed")
        await world.client.remove("purged", purge=True)
        await store(world, "draft")  # it is in no restore point
        await store(world, "draft", "edited", "partial", version="new")
        world.pause()
        destroy(world, [address for key in ("draft", "edited", "partial") for address in chunks_of(world, key)])
        await world.client.take_snapshot()
        await advance(3)
    assert await missing(world) == dict.fromkeys(("draft", "edited", "wedding"), "recoverable") | {"partial": "lost"}
    assert [each.key for each in (await world.client.page_keys()).entries] == ["old"], "nothing is adopted"
    assert (await world.client.status()).abandoned_files == {str(vault.node_id): 3}
    health = " ".join((await world.run("health"))[1].split())
    assert re.search(r"knows 3 files .* Missing: draft, edited, wedding", health) and "Lost: partial" in health, health
    code, output = await world.run("recovery", "lift", given="no terminal")
    assert code == 2 and "knows 3 files" in output

    remedy = re.search(r"'dfs-core (recovery files .*?)'", health)[1]
    remedy = remedy.replace("SHEET", "sheet.txt").replace("NODE", world.node.ready_line["listen"])
    write = (await world.run(*shlex.split(remedy)))[1].splitlines()[-1]
    assert "dfs-core put -r" in (await world.run(*shlex.split(write)[1:]))[1].splitlines()[-1]
    back = {path.name: path.read_bytes() for path in Path("back").iterdir()}
    assert back == {key: content(key) for key in ("draft", "edited", "wedding")}
    await store(world, *back)
    assert await kinds(world) == {"files_incomplete"}
    code, output = await world.run("recovery", "lift", given="no terminal")
    assert code == 2 and "has lost 3 files" in output, output
    await succeed(world, "recovery", "lift", "--yes")
    await restart(world)
    assert await kinds(world) == set()


async def test_a_file_is_recoverable_although_more_than_a_thousand_newer_versions_are_lost(world):
    (other,) = await join_voters(world, "full")
    await with_vault(world)
    async with forgotten(world, other):
        await snapshot(world)
        await store(world, "log")  # it is in no restore point
        for _ in range(3):
            await world.client.store_files([SmallFile("log", new_upload_id(), 0, 0, b"x" * 20_000) for _ in range(340)])
        assert len(world.node.full.catalog.history("log", 2000)) == 1021
        world.pause()
        destroy(world, chunks_of(world, "log"))
        await world.client.take_snapshot()
        await advance(3)
    assert await missing(world) == {"log": "recoverable"}


async def test_the_count_falls_also_after_a_rotation_and_a_returned_file_is_never_counted_again(world):
    (other,) = await join_voters(world, "full")
    await with_vault(world)
    async with forgotten(world, other):
        await store(world, "a", "b", "c")
        await snapshot(world)
    assert [*await missing(world)] == ["a", "b", "c"]
    await store(world, "a")
    await world.client.rotate_secret()
    await store(world, "b")
    await store(world, "c", version="of the same size")
    await advance(3)
    assert [*await missing(world)] == ["c"]
    await world.client.remove(["a", "b"], purge=True)
    await restart(world)
    await rejoin(world, other)  # it knows all three too
    await advance_until(world.client.status, lambda status: len(status.abandoned_files) == 2)
    assert [*await missing(world)] == ["c"]
    await store(world, "c")
    assert await kinds(world) == set()


async def test_a_silent_vault_blocks_nothing_and_is_compared_when_it_answers(world):
    (other,) = await join_voters(world, "full")
    vault = await with_vault(world)
    async with forgotten(world, other):
        await store(world, "late")
        await snapshot(world)
        await world.stop(vault)
        for address in chunks_of(world, "late"):
            world.chunks[world.node.node_id].chunks.pop(address, None)
    assert "is not checked for missing files: it does not respond" in " ".join((await world.run("health"))[1].split())
    code, output = await world.run("recovery", "lift", given="no terminal")
    assert code == 0 and "is not checked" in output, output
    await restart(world)
    vault = await start_again(world, vault)
    assert await missing(world) == {"late": "recoverable"}
    assert world.node.full.recovery.gc_pause.reason
    await world.stop(vault)
    await restart(world)
    assert await kinds(world) == {"files_abandoned"}, "it stays counted while its chunks are out of reach"
    await succeed(world, "recovery", "lift", "--yes")
    await start_again(world, vault)
    await restart(world)
    assert await kinds(world) == set() and not world.node.full.recovery.gc_pause.reason


async def test_a_peer_that_does_not_say_which_chunks_it_has_cannot_keep_files_from_pausing_deletion(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    back_up(world.node)
    await other.store("late", content("late"))
    destroy(world, chunks_of(world, "late"))
    await world.stop(world.node)
    await world.stop(other)
    restore_backup(world.node)
    await succeed(world, "recovery", "force-quorum", "--destroyed", other.node_id, "--last-voter")
    await restart(world)
    await succeed(world, "recovery", "lift", "--yes")
    call = Mesh.call

    async def failing(mesh, node, request, **how):
        if isinstance(request, AskChunks):
            raise PeerUnreachable(node.short, "the link broke")
        return await call(mesh, node, request, **how)

    monkeypatch.setattr(Mesh, "call", failing)
    other = await rejoin(world, other)
    await advance(10)
    assert await kinds(world) == {"files_incomplete"} and world.node.full.recovery.gc_pause.reason
    assert world.node.full.recovery.abandoned_files.alarm.reported() == {other.node_id: 1}, "0.15.0 reads only this"


async def test_the_incomplete_files_that_lift_has_given_up_raise_no_alarm_again(world):
    (other,) = await join_voters(world, "full")
    await with_vault(world)
    async with forgotten(world, other):
        await store(world, "edited")
        await snapshot(world)
        await store(world, "edited", "partial", version="new")
        world.pause()
        destroy(world, [*chunks_of(world, "edited"), *chunks_of(world, "partial")])
        await world.client.take_snapshot()
        await advance(3)
    assert await missing(world) == {"edited": "recoverable", "partial": "lost"}
    await succeed(world, "recovery", "lift", "--yes")
    await world.node.store("elsewhere", content("partialnew"))
    found = [await kinds(world)]
    await restart(world)
    assert [*found, await kinds(world)] == [set(), set()]


async def test_an_unreadable_snapshot_is_not_checked_until_it_has_arrived_and_the_restore_point_still_is(world):
    (other,) = await join_voters(world, "full")
    vault = await with_vault(world)
    async with forgotten(world, other):
        await store(world, "late")
        await snapshot(world)
        world.pause()
        await store(world, "later")
        await world.client.take_snapshot()
        root = world.node.pointers.pointers[-1].root
        root_chunk = world.chunks[vault.node_id].chunks[root]
        destroy(world, [root])
    found = await advance_until(world.client.missing_files, lambda found: "cannot be read" in str(found.unchecked))
    assert [each.key for each in found.files] == ["late"]
    world.chunks[vault.node_id].chunks[root] = root_chunk
    await advance(RETRY_S)
    assert (await missing(world)).keys() == {"late", "later"}


def now() -> str:
    return f"{datetime.fromtimestamp(time.time()):%Y-%m-%d %H:%M:%S}"


async def restore(world: World, vault, *options: str) -> None:
    places = "--from", vault.ready_line["listen"], "--listen", "127.0.0.1:0"
    await succeed(world, "recovery", "restore", "sheet.txt", *places, *options, folder="restored")
    world.node = await world.start("restored")
    world.client = await world.client_of(world.node)
    await advance(5)


@pytest.mark.parametrize("is_chosen", [False, True], ids=["", "unless --at has given them up"])
async def test_a_restore_names_the_newer_files_of_a_vault_that_was_off(world, is_chosen):
    first, second = await with_vault(world), await with_vault(world)
    await snapshot(world)
    await advance(5)
    await world.end(first)
    await store(world, "newer")
    await world.client.take_snapshot()
    await advance(5)
    await world.stop(second)
    await world.stop(world.node)
    await restore(world, await world.start(world.folders[first.node_id]), *["--at", now()] * is_chosen)
    await world.client.take_snapshot()  # the very newest is now its own
    await start_again(world, second)
    assert await missing(world) == ({} if is_chosen else {"newer": "recoverable"})


async def test_all_files_that_a_restore_has_dropped_are_counted_when_a_vault_returns_with_them(world, monkeypatch):
    monkeypatch.setattr(missing_versions, "LOST_RANGES_MAX", 1)
    monkeypatch.setattr(missing_versions, "RANGES_MAX", 3)
    monkeypatch.setattr(missing_versions, "STEP_VERSIONS", 2)
    partial, whole = await with_vault(world), await with_vault(world)
    await snapshot(world)
    world.pause()
    await store(world, *"abcdefgh")
    await advance(3)
    for key in "aceg":
        for address in chunks_of(world, key):
            del world.chunks[partial.node_id].chunks[address]
    await world.client.take_snapshot()
    await advance(5)
    await world.stop(whole)
    await world.stop(world.node)
    await restore(world, partial)
    assert [each.key for each in (await world.client.page_keys()).entries] == [*"bdfh", "old"]
    assert await kinds(world) == set(), "the restore has named them itself"
    await world.client.remove("d", purge=True)
    await start_again(world, whole)
    await advance(3)
    assert await missing(world) == dict.fromkeys("aceg", "recoverable")


async def test_the_files_that_a_restore_has_left_out_are_missing_until_they_are_stored_again_or_given_up(world):
    vault = await with_vault(world)
    await snapshot(world)
    world.pause()
    await store(world, "a", "b", "c")
    await advance(3)
    await world.client.take_snapshot()
    destroy(world, chunks_of(world, "a") + chunks_of(world, "b"))
    await advance(5)
    await world.stop(world.node)
    await restore(world, vault)
    assert await missing(world) == {"a": "lost", "b": "lost"}
    await store(world, "a")
    await advance(3)
    assert await missing(world) == {"b": "lost"}
    _, output = await world.run("recovery", "lift", answers=["no"])
    assert "1 file missing:" in output and "lost: b" in output
    await restart(world)
    await advance(3)
    assert await missing(world) == {}


@pytest.mark.parametrize("years", [0, -1, 1])
async def test_the_review_of_a_theft_asks_when_it_happened_and_names_what_has_changed(world, monkeypatch, years):
    monkeypatch.setattr(missing_files_api, "PAGE_FILES", 2)
    add_root = DeletionHoldIndex.add_root
    monkeypatch.setattr(DeletionHoldIndex, "add_root", lambda *given: add_root(*given[:-1], given[-1] + years * 3e7))
    vault = await with_vault(world)
    await store(world, "removed", "purged", "replaced", "back")
    await snapshot(world)
    await advance(2)
    theft = now()
    await advance(2)
    await world.client.remove(["removed", "back"])
    await world.client.remove("purged", purge=True)
    await store(world, "replaced", "added", version="of the thief")
    await snapshot(world)
    await world.client.report_theft()
    await world.client.rotate_secret()
    await store(world, "back")
    output = (await world.run("recovery", "missing", given="no terminal"))[1]
    assert "not checked" in output and "nothing is missing" not in output
    asked = []
    monkeypatch.setattr(click, "prompt", lambda text, **how: asked.append(text) or how["type"](theft))
    code, output = await world.run("recovery", "missing")
    assert code == 0 and "When did it happen" in asked[0]
    assert re.findall(r"(?m)^(\w+): \1$", output) == ["purged", "removed", "replaced"] and "3 files changed" in output
    assert "are named" not in output, "all pages are printed"
    await succeed(world, *shlex.split(output.splitlines()[-1].replace("SHEET", "sheet.txt"))[1:])
    assert {path.name: path.read_bytes() for path in Path("back").iterdir()} == {"purged": content("purged")}
    for since, is_silent in (("900d", False), (theft, True)):
        if is_silent:
            await world.end(vault)
        output = (await world.run("recovery", "missing", "--since", since))[1]
        assert "is not checked" in output and "nothing is missing" not in output
