"""Concurrent copies, moves and restores share a request, and follow the same rules as single ones."""

import asyncio
import os
from contextlib import nullcontext
from unittest.mock import patch

import msgspec
import pytest

from dfs_core.client import (
    FileStored,
    InvalidInput,
    KeyNotFound,
    NotFound,
    PeerUnreachable,
    QuotaExceeded,
    Refused,
    VersionChanged,
    repeated_requests,
)
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.encoding.control_messages import CopyKey, GetHistory
from dfs_core.encoding.folder_move_messages import CopyKeys, KeysCopied
from dfs_core.server.log_replica import LogReplica
from dfs_core.sync.comparison_policy import Direction
from tests.support.moved_files import folders_of, start_moves, store_numbered
from tests.support.virtual_time import advance_until, settle
from tests.unit.cli.moments import now
from tests.unit.sync.test_folder_sync import synchronise_key


def sent_alone(world):
    return sorted(request.source.removeprefix(world.key()) for request in world.asked(CopyKey))


async def move_all(world, *pairs, **options):
    moves = (world.client.move(world.key(source), world.key(target), **options) for source, target in pairs)
    return await asyncio.gather(*moves, return_exceptions=True)


@pytest.mark.parametrize("command", ["mv", "cp"])
async def test_a_command_needs_one_request_for_the_files_of_a_folder(world, command):
    contents = await store_numbered(world.client, world.key("a"), 12)
    assert (await world.run(command, "-r", world.key("a"), world.key("new/b")))[0] == 0
    assert (len(world.asked(CopyKeys)), sent_alone(world)) == (1, [])
    assert {*(await folders_of(world.client, contents, world.key("new/"))).values()} == {"b"}
    assert len(await world.names("a/")) == (12 if command == "cp" else 0)
    history = [entry.key async for entry in world.client.history(world.key("new/b/001"))]
    assert (world.key("a/001") in history) == (command == "mv")


async def test_a_sync_needs_one_request_for_a_renamed_directory(world, folder):
    (folder / "a").mkdir()
    for name in "123":
        (folder / "a" / name).write_text(name)
    await synchronise_key(world.client, folder, Direction.BOTH, world.folder, delete=True)
    (folder / "a").rename(folder / "b")
    await synchronise_key(world.client, folder, Direction.BOTH, world.folder, delete=True)
    assert (len(world.asked(CopyKeys)), sent_alone(world)) == (1, [])
    assert await world.names() == ["b/1", "b/2", "b/3"]


async def restore_all(world, *names):
    restores = (world.client.restore(world.key(name)) for name in names)
    return await asyncio.gather(*restores, return_exceptions=True)


@pytest.mark.parametrize("has_time", [False, True])
async def test_a_restore_needs_one_request_for_the_files_of_a_folder(world, has_time):
    await world.put("a/1", "a/2", "a/ä", data=b"draft")
    await world.put("a/1", "a/2", "a/ä", data=(content := os.urandom(5000)))
    options = ["--at", (await now()).isoformat()] if has_time else []
    await world.client.remove(world.key("a"), prefix=True)
    assert (await world.run("restore", "-r", world.key("a"), *options))[0] == 0
    assert (len(world.asked(CopyKeys)), sent_alone(world), world.asked(GetHistory)) == (1, [], [])
    assert [await world.client.retrieve(world.key(f"a/{name}")) for name in "12ä"] == [content] * 3


async def test_each_restore_gets_the_result_of_a_single_request(world):
    await world.put("deleted", "exists", "renamed", "marked twice", "forgotten")
    await world.client.move(world.key("renamed"), world.key("new name"))
    forgotten = (await world.client.stat(world.key("forgotten"))).entry
    await world.client.remove([world.key(name) for name in ("deleted", "marked twice", "forgotten")])
    await world.client.mark_removed(world.key("marked twice"))
    await world.client.forget(forgotten.key, forgotten.version)
    world.requests.clear()
    results = await restore_all(world, "deleted", "exists", "renamed", "marked twice", "forgotten", "missing")
    assert [*map(type, results)] == [FileStored, InvalidInput, FileStored, FileStored, NotFound, KeyNotFound]
    assert sent_alone(world) == ["marked twice", "renamed"]


async def test_a_restore_does_not_undo_a_version_that_is_stored_before_its_commit(world):
    await world.put("a", "b")
    await world.client.remove([world.key("a"), world.key("b")])
    consensus = world.node.full.consensus
    propose_all = consensus.propose_all

    async def store_first(commands):
        consensus.propose_all = propose_all
        await world.put("a", data=b"newer")
        return await propose_all(commands)

    consensus.propose_all = store_first
    assert [*map(type, await restore_all(world, "a", "b"))] == [InvalidInput, FileStored]
    assert await world.client.retrieve(world.key("a")) == b"newer"


async def test_files_are_restored_alone_if_an_older_node_leaves_them_out(world):
    await world.put("a", "b")
    await world.client.remove([world.key("a"), world.key("b")])
    world.answers[CopyKeys] = KeysCopied([None, None])
    await restore_all(world, "a", "b")
    assert sent_alone(world) == await world.names() == ["a", "b"]


async def test_a_result_equals_that_of_a_single_request(world):
    await world.put("a", "b", "c", data=os.urandom(5000))
    (alone,) = await move_all(world, ("a", "x"))
    together, _ = await move_all(world, ("b", "x"), ("c", "y"))
    assert sent_alone(world) == ["a"]
    assert together == msgspec.structs.replace(alone, version=together.version)
    assert (await world.client.stat(world.key("x"))).entry.version == together.version


async def test_each_file_gets_its_own_error(world):
    await world.put("a", "b", "c", "d", "taken")
    pairs = (("a", "x"), ("missing", "y"), ("b", "taken"), ("c/", "z"), ("d", "first"), ("d", "second"))
    results = await move_all(world, *pairs, expects=0)
    assert [*map(type, results)] == [FileStored, KeyNotFound, VersionChanged, InvalidInput, FileStored, KeyNotFound]
    assert await world.names() == ["b", "c", "first", "taken", "x"]


async def test_a_version_that_is_no_longer_current_is_copied_but_not_moved(world):
    old = await world.client.store(world.key("a"), b"old")
    await world.put("a")
    moving = world.client.move(old.key, world.key("moved"), old.version)
    copying = world.client.copy(old.key, world.key("copied"), old.version)
    refusal, _ = await asyncio.gather(moving, copying, return_exceptions=True)
    assert isinstance(refusal, Refused)
    assert await world.names() == ["a", "copied"]
    assert await world.client.retrieve(world.key("copied")) == b"old"


async def test_a_quota_admits_the_files_that_fit(world):
    await world.put("a/1", "a/2", "a/3", data=bytes(10))
    await world.client.set_quota(world.key("b"), 25)
    results = await move_all(world, *((f"a/{name}", f"b/{name}") for name in "123"))
    assert sum(isinstance(each, QuotaExceeded) for each in results) == 1
    assert (len(await world.names("a/")), len(await world.names("b/"))) == (1, 2)
    await world.client.set_quota(world.key("b"), None)


async def test_a_link_does_not_show_the_file_that_takes_its_name(world):
    await world.put("a/shared")
    await world.put("b/private", "b/other", data=b"secret")
    link = (await world.client.share_path(world.key("a/"), 3600)).link
    await move_all(world, ("a/shared", "c/shared"), ("b/other", "c/other"))
    await move_all(world, ("b/private", "a/private"), ("c/other", "a/other"))
    assert sent_alone(world) == []
    assert (await world.client.find_link(link.id)).link.paused


async def test_special_files_are_sent_alone(own_world):
    world = own_world
    await world.put("a/own", "a/plain", "a/raised", data=os.urandom(5000))
    await world.put(FOLDER_PART, data=b"")
    await world.client.set_copies(world.key("a"), 1)
    await world.client.set_copies(world.key("b"), 1)
    await world.client.set_copies(world.key("a/own"), 2)
    entry = world.client.copy(world.key(FOLDER_PART), f"other/{FOLDER_PART}")  # which has the settings of a bucket
    moves = [world.client.move(world.key(f"a/{name}"), world.key(f"b/{name}")) for name in ("own", "plain")]
    await asyncio.gather(entry, *moves, world.client.move(world.key("a/raised"), world.key("c/raised")))
    assert sent_alone(world) == ["a/own", "a/raised", FOLDER_PART]
    assert (await world.client.copies(world.key("b/own"), sizes=False)).folders[0].copies == 2


async def test_a_node_without_room_for_its_log_leaves_each_file_to_the_leader(own_world):
    world = own_world
    await world.put("a/1", "a/2")
    with patch.object(LogReplica, "is_stalled", return_value=False) as is_stalled:
        client = await world.client_of(await world.join("full"))
    await client.stat(world.key("a/2"))
    is_stalled.return_value = True
    await asyncio.gather(*start_moves(client, "12", world.key("a"), world.key("b")))
    assert (sent_alone(world), await world.names()) == (["a/1", "a/2"], ["b/1", "b/2"])


@pytest.mark.parametrize("cancelled", [1, 4])
async def test_a_cancelled_call_leaves_the_others_alone_and_the_last_one_cancels_the_batch(world, cancelled):
    contents = await store_numbered(world.client, world.key("a"), 4)
    held = world.hold(CopyKeys)
    moves = start_moves(world.client, contents, world.key("a"), world.key("b"))
    await advance_until(lambda: world.asked(CopyKeys))
    for move in moves[:cancelled]:
        move.cancel()
    await settle()
    held.set()
    await asyncio.gather(*moves[cancelled:])
    await world.put("last/one")  # which the log has after the batch
    await world.client.remove(world.key("last/one"))
    folders = await folders_of(world.client, contents, world.key())
    assert [*map(folders.get, contents)] == ["a" if cancelled == 4 else "b"] * 4


@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize("moment", ["before", "during", "after"])
async def test_after_a_broken_connection_each_caller_knows_the_one_name_of_its_file(world, moment, is_repeated):
    contents = await store_numbered(world.client, world.key("a"), 4)
    consensus = world.node.full.consensus
    propose_all = consensus.propose_all

    async def commit_half(commands):
        consensus.propose_all = propose_all
        await propose_all(commands[:2])
        world.link.drop("dropped by the test")
        await asyncio.Event().wait()

    if moment == "before":
        world.answers[CopyKeys] = world.lose_link
    elif moment == "during":
        consensus.propose_all = commit_half
    else:
        world.changes[KeysCopied] = world.lose_link
    with repeated_requests() if is_repeated else nullcontext():
        moves = start_moves(world.client, contents, world.key("a"), world.key("b"))
    results = await asyncio.gather(*moves, return_exceptions=True)
    moved = 4 if is_repeated else {"before": 0, "during": 2, "after": 4}[moment]
    assert [*map(type, results)] == [FileStored] * moved + [PeerUnreachable] * (4 - moved)
    folders = await folders_of(world.client, contents, world.key())
    assert [*map(folders.get, contents)] == ["b"] * moved + ["a"] * (4 - moved)
    for stored in results[:moved]:
        assert [entry.version async for entry in world.client.history(stored.key, follow=False)] == [stored.version]
