"""A folder is moved as one operation, and keeps its numbers of copies: in `mv`, the dashboard and synced folders."""

import asyncio
import json
import re
import shutil
from random import Random

import pytest

from dfs_core.client import FileVersion, MemberChange, NotEnoughCopies, PeerUnreachable, Refused
from dfs_core.encoding.control_messages import CopyKey
from dfs_core.encoding.folder_move_messages import CopyKeys, EndFolderMove
from dfs_core.limits import MIB
from dfs_core.model.ids import FOLDER_PART
from dfs_core.sync.comparison_policy import Direction
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import KeysListed
from tests.support.virtual_time import advance_until
from tests.unit.cli.moments import now
from tests.unit.client.conftest import write
from tests.unit.sync.test_folder_sync import synchronise_key
from tests.unit.tui.worlds import HandClock, RealSource, notes
from tests.world import CHUNK


async def numbers(world):
    """Return the numbers of copies that this test has set, by name."""
    listed = (await world.client.copies(sizes=False)).folders
    return {one.path.removeprefix(world.key()): one.copies for one in listed if one.path.startswith(world.key())}


async def set_numbers(world, chosen):
    for name, copies in chosen.items():
        await world.client.set_copies(world.key(name), copies)


async def unfinished(world):
    return [move for move in (await world.client.status()).unfinished_moves if move.source.startswith(world.key())]


async def test_numbers_are_set_at_the_target_before_the_first_file_and_removed_after_the_last(at, world):
    await world.put("a/x", "a/sub/y", "a/z", "ab/x")
    await set_numbers(world, {"a": 4, "a/sub": 1, "a/z": 2, "ab": 5})
    during = {}

    async def look():
        during.update(await numbers(world))

    world.meanwhile[CopyKey] = look
    ended = await at("mv", "-r", world.key("a"), world.key("b"))
    assert (ended.code, ended.err) == (0, "")
    assert during.items() >= {"a": 4, "b": 4, "b/sub": 1, "b/z": 2}.items()
    assert await numbers(world) == {"ab": 5, "b": 4, "b/sub": 1, "b/z": 2}
    assert (await at("mv", world.key("b/z"), world.key("z"))).err == ""
    assert await numbers(world) == {"ab": 5, "b": 4, "b/sub": 1, "z": 2}


async def test_deleted_files_under_the_old_name_do_not_lose_copies(at, world):
    deleted = ("a/gone", "a/few/gone", "a/own", "a/many/gone")
    await world.put("a/x", "a/renamed/y", *deleted)
    await set_numbers(world, {"a": 4, "a/few": 1, "a/own": 5, "a/many": 5, "a/renamed": 5})
    await world.client.remove([world.key(name) for name in deleted])
    assert (await at("mv", "-r", world.key("a"), world.key("b"))).code == 0
    left = {name: copies for name, copies in (await numbers(world)).items() if name.startswith("a")}
    assert left == {"a": 4, "a/own": 5, "a/many": 5}


@pytest.mark.parametrize(
    ("command", "old", "new", "said"),
    [
        ("mv", 4, 2, "a target of 2 copies instead of 4 → to keep 4"),
        ("mv", 1, 2, "a target of 2 copies instead of 1; copies beyond the write quorum are pending"),
        ("cp", 1, 2, "are pending"),
        ("cp", 4, 2, ""),
    ],
)
async def test_a_folder_with_files_keeps_its_number_and_the_change_is_reported(command, old, new, said, at, world):
    await world.put("a/x", "a/y", "a/z", "b/kept")
    await set_numbers(world, {"a": old, "b": new})
    for words in ((world.key("a/z"), world.key("b/")), ("-r", world.key("a"), world.key("b"))):
        ended = await at(command, *words)
        assert ended.code == 0 and said in ended.err and bool(said) == ("target of" in ended.err)
    assert (await numbers(world))["b"] == new


async def test_a_running_move_is_listed_as_running_and_an_interrupted_one_is_finished_by_repeating_it(at, world):
    await world.put("a/1", "a/2", "a/3")
    command = ("mv", "-r", world.key("a"), world.key("into/"))
    world.answers[CopyKey] = lambda request: fail() if request.source.endswith("2") else None
    held = world.hold(CopyKey)
    moving = asyncio.create_task(at(*command))
    await advance_until(world.client.status, lambda status: any(move.running for move in status.unfinished_moves))
    held.set()
    ended = await moving
    assert ended.code and not ended.out and "is not complete, after 2 of 3 files → finish it with" in ended.err
    await advance_until(world.client.status, lambda status: not any(move.running for move in status.unfinished_moves))
    assert re.search(r"was interrupted \(since .+\) → finish it with 'dfs-core mv -r ", (await at("status")).out)
    (listed,) = json.loads((await at("status", "--json")).out)["unfinished_moves"]
    assert (listed["source"], listed["target"], listed["running"]) == (world.key("a"), world.key("into/a"), False)

    world.calm()
    world.refuse(EndFolderMove, PeerUnreachable("n2", "it has gone"))  # now it is interrupted after the last file
    assert (await at(*command)).code and await unfinished(world)
    world.calm()
    assert (await at(*command)).code == 0
    assert (await world.names(), await unfinished(world)) == (["into/a/1", "into/a/2", "into/a/3"], [])


async def test_finishing_a_move_overwrites_only_files_from_before_it_began(at, world):
    await world.put("a/1", "a/2", "a/3", "b/1")
    began = (await now()).isoformat()
    a, b = world.key("a"), world.key("b")
    await world.client.prepare_folder_copy(a, b, move=True, record=True)
    await world.client.store(f"{b}/2", b"newer")
    ended = await at("mv", "-r", a, b)
    assert f"overwrote {b}/1\n" in ended.err
    for each in (ended, await at("mv", "-r", a, b)):
        assert each.code and not each.out and f"{a}/2: not moved, because {b}/2 was stored after" in each.err
    assert await world.client.retrieve(f"{b}/2") == b"newer"
    assert "(replaced an existing file of " in (await at("diff", b, "--from", began)).out
    await world.client.remove([f"{a}/2"])
    assert (await at("mv", "-r", a, b)).code == 0 and not await unfinished(world)


async def test_a_refused_move_that_moved_nothing_leaves_no_record(at, world):
    await world.put("a/1")
    world.answers[CopyKey] = lambda _: fail()
    ended = await at("mv", "-r", world.key("a"), world.key("b"))
    assert ended.code and "--give-up" not in ended.err and not await unfinished(world)
    world.calm()
    bridge = Bridge(RealSource(world.client), HandClock())
    await bridge.files.move_or_copy({world.key("b"): (world.key("a/"), [world.key("a/1")])}, moves=True)
    assert (await at("rm", "--purge", world.key("b/1"))).code == 0
    await bridge.steps.undo()
    assert "was not undone" in notes(bridge)[-1] and not await unfinished(world)


def fail():
    raise Refused("locked", "refused by the test")


async def test_a_move_is_not_successful_if_a_file_has_arrived_in_the_old_folder(at, world):
    await world.put("a/1")
    await set_numbers(world, {"a": 4})
    world.meanwhile[CopyKey] = lambda: world.put("a/late")
    ended = await at("mv", "-r", world.key("a"), world.key("b"))
    assert ended.code and not ended.out and "a/late' is still in the old folder" in ended.err
    await advance_until(world.client.status, lambda status: not any(move.running for move in status.unfinished_moves))
    assert (await at("mv", "-r", "--give-up", world.key("a"), world.key("b"))).code == 0
    assert (await numbers(world), await unfinished(world)) == ({"a": 4, "b": 4}, [])
    assert (await at("mv", "-r", "--give-up", world.key("a"), world.key("b"))).code == 3


async def test_the_dashboard_moves_numbers_with_a_folder_and_back_with_its_undo(world):
    await world.put("a/x", "few/y")
    await set_numbers(world, {"a": 4, "few": 1})
    bridge = Bridge(RealSource(world.client), HandClock())
    await bridge.files.move_or_copy({world.key("b"): (world.key("a/"), [world.key("a/x")])}, moves=True)
    for name, then in (("b", bridge.steps.undo), ("a", bridge.steps.redo), ("b", bridge.steps.undo)):
        assert (await numbers(world), await world.names()) == ({name: 4, "few": 1}, [f"{name}/x", "few/y"])
        await then()
    assert not await unfinished(world)
    bridge.keys.apply([KeysListed(tuple((await world.client.page_keys(world.key())).entries), complete=True)], 0)
    await bridge.files.move_or_copy({world.key("few"): (world.key("a/"), [world.key("a/x")])}, moves=True)
    assert "a target of 1 copy instead of 4" in notes(bridge)[-1]
    await bridge.steps.undo()
    assert (await numbers(world), await world.names()) == ({"a": 4, "few": 1}, ["a/x", "few/y"])


async def test_a_directory_that_is_renamed_in_a_synced_folder_keeps_its_number(world, tmp_path):
    folder = tmp_path / "synced"

    async def sync():
        return await synchronise_key(world.client, folder, Direction.BOTH, world.key("k"), delete=True)

    for name in ("taxes/2024/a", "taxes/b", "taxes/c", "edited/d", "films/cover", "other"):
        write(folder / name, name)
    write(folder / "taxes/empty", "")
    (folder / "taxes/2024/later").mkdir()
    await set_numbers(world, {"k/taxes": 4, "k/taxes/2024": 5, "k/edited": 4, "k/films": 1})
    await sync()
    (folder / "taxes").rename(folder / "tax")
    (folder / "edited").rename(folder / "new")
    write(folder / "new/d", "another content")
    shutil.rmtree(folder / "films")
    write(folder / "photos/cover", "only the name is the same")
    world.requests.clear()
    assert not (await sync()).notes
    with_deleted_files = {"k/edited": 4, "k/films": 1}
    assert await numbers(world) == {"k/tax": 4, "k/tax/2024": 5, "k/new": 4} | with_deleted_files
    requests = [*world.asked(CopyKey), *(each for batch in world.asked(CopyKeys) for each in batch.copies)]
    moved = {request.source.removeprefix(world.key("k/taxes/")) for request in requests if request.move}
    assert moved >= {"2024/a", "b", "empty", "2024/later/‛folder"}, "nothing of the folder counts as deleted"
    assert not (await sync()).acts
    (folder / "tax/b").rename(folder / "b")
    (note,) = (await sync()).notes
    assert "k/b now has a target of 3 copies instead of 4" in note


async def test_a_copy_into_a_folder_with_more_copies_is_as_durable_as_an_upload_or_is_refused(own_world, own_at):
    """Takes seconds: it starts three nodes, and the leader waits for free space before it refuses."""
    world, client = own_world, own_world.client
    others = [await world.join(), await world.join()]
    await client.set_copies("one", 1)
    for node in world.nodes.values():
        await (await world.client_of(node)).set_worker("resync", "pause")

    async def store(key):
        return await client.store(key, Random(key).randbytes(3 * CHUNK))

    async def copies(key):
        return (await client.stat(key)).entry.copies

    stored = [await store(f"one/{name}") for name in "abc"]
    assert await copies("one/a") == 1
    assert (await client.move("one/a", "a")).copies == 2 <= await copies("a")
    await client.compose("b", FileVersion("one/b", stored[1].version))  # as S3's CopyObject
    assert await copies("b") >= 2

    await client.store("one/large", Random(1).randbytes(3 * MIB))
    for node in world.nodes.values():
        await client.change_layout(MemberChange(str(node.node_id), capacity=2 * MIB))
    await advance_until(client.status, lambda status: status.room.free_bytes < MIB)
    ended = await own_at("cp", "-r", "one", "three")
    assert ended.code and "three/ needs 3 copies, and the additional" in ended.err
    assert not (await client.page_keys("three/")).entries

    for node in others:
        await world.end(node)
    with pytest.raises(NotEnoughCopies):
        await client.move("one/c", "c")
    await client.move("one/c", "one/d")  # a rename within the folder needs no other node


async def test_restoring_an_earlier_time_moves_numbers_back_and_names_those_that_it_lowers(at, world):
    await world.put("wed/a", "wed/sub/b", "plain/c", "safe/d")
    chosen = {"wed": 3, "wed/sub": 4, "safe": 5}
    await world.client.set_copies(world.folder, 1)
    for name, copies in chosen.items():
        await world.client.set_copies(world.key(name), copies)
    command = ("restore", "-r", world.folder, "--at", (await now()).isoformat(), "--delete")
    await at("mv", "-r", world.key("wed"), world.key("wedding"))
    await at("mv", world.key("plain/c"), world.key("safe/c"))
    await world.put("new")
    planned, ended = await at(*command, "--dry-run"), await at(*command)
    assert await numbers(world) == chosen
    assert f"{world.key('new')} would be removed" in planned.err and "1 newer key would be removed" in planned.err
    assert ended.out.endswith("renamed 3 of them back\nremoved 1 newer key\n")
    for said, verb in ((planned.err, "would have"), (ended.err, "now has")):
        assert f"{world.key('plain/c')} {verb} a target of 1 copy instead of 5 → " in said
        assert said.count("a target of") == 1


async def test_finishing_a_move_names_a_source_that_was_stored_again(at, world):
    a, b = world.key("a"), world.key("b")
    await world.put("a/1")
    await world.client.prepare_folder_copy(a, b, move=True, record=True)
    await world.client.move(f"{a}/1", f"{b}/1")
    await world.put("a/1")
    ended = await at("mv", "-r", a, b)
    assert ended.code and f"{a}/1 was not moved: it is a new file, stored after" in ended.err
    await at("mv", "-r", a, b, "--give-up")


async def test_a_folder_with_one_copy_is_reported_only_while_it_has_files(world):
    await world.put("films/a", f"empty/{FOLDER_PART}", "empty0", "file")
    for name in ("films", "empty", "file"):
        await world.client.set_copies(world.key(name), 1)
    listed = world.node.full.context.catalog.copies_in_use()
    assert [path for path in listed if path.startswith(world.key())] == [world.key("file"), world.key("films")]
