"""After a lost connection, the client repeats what is safe to repeat, if its caller wants that."""

import asyncio

import pytest

from dfs_core.client import (
    FileVersion,
    PeerUnreachable,
    SmallFile,
    removed_below,
    repeated_requests,
    restore_all,
    transfer_folder,
)
from dfs_core.client.connections import connection
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.admin_messages import VerifyKey
from dfs_core.encoding.batch_lookup_messages import FindFiles
from dfs_core.encoding.control_messages import (
    ChangeSetting,
    ComposeFile,
    CopyKey,
    FileStored,
    GetHistory,
    GetStatus,
    ListKeys,
    ListPeers,
    RemoveKeys,
    RetrieveFile,
    RetrieveFiles,
    StatKey,
)
from dfs_core.encoding.folder_move_messages import EndFolderMove, PrepareFolderCopy
from dfs_core.encoding.link_messages import ListLinks
from tests.support.virtual_time import advance, settle


async def _streamed(client, entry):
    async with client.retrieve_stream(entry.key) as file:
        return file.entry


READS = [
    (StatKey, lambda client, entry: client.stat(entry.key)),
    (FindFiles, lambda client, entry: client.find(entry.key)),
    (FindFiles, lambda client, entry: client.find_files([entry.key])),
    (RetrieveFile, lambda client, entry: client.retrieve(entry.key)),
    (RetrieveFile, _streamed),
    (RetrieveFiles, lambda client, entry: client.retrieve_files([entry])),
    (VerifyKey, lambda client, entry: client.verify(entry.key)),
    (ListLinks, lambda client, _: client.list_links()),
]


async def versions_of(world, name):
    return [entry async for entry in world.client.history(world.key(name), follow=False)]


@pytest.mark.parametrize(("kind", "read"), READS)
async def test_a_read_is_repeated_only_on_request(world, kind, read):
    await world.put("a")
    entry, _ = await world.client.find(world.key("a"))
    expected = await read(world.client, entry)
    world.answers[kind] = world.lose_link
    with pytest.raises(PeerUnreachable):
        await read(world.client, entry)
    world.answers[kind] = world.lose_link
    with repeated_requests():
        assert await read(world.client, entry) == expected


@pytest.mark.parametrize("retries", [0, 1, 3])
async def test_the_retries_of_nested_calls_do_not_multiply(world, monkeypatch, retries):
    monkeypatch.setattr(connection, "RECONNECT_DELAYS_S", (0.0,) * 6)
    world.answers[RetrieveFile] = lambda _: world.link.drop("the node is gone")
    with repeated_requests(retries), pytest.raises(PeerUnreachable):
        await world.client.retrieve(world.key("a"))
    assert len(world.asked(RetrieveFile)) == 1 + retries


async def test_a_write_whose_outcome_is_unknown_is_not_repeated(world):
    world.answers[RemoveKeys] = world.answers[ChangeSetting] = world.lose_link
    with repeated_requests():
        with pytest.raises(PeerUnreachable):
            await world.client.remove(world.key("a"))
        with pytest.raises(PeerUnreachable):
            await world.client.change_setting("history_versions", 7)


@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_composed_version_is_made_exactly_once(world, is_applied):
    stored = await world.client.store(world.key("a"), b"x")
    if is_applied:
        world.changes[FileStored] = world.lose_link
    else:
        world.answers[ComposeFile] = world.lose_link
    with repeated_requests():
        made = await world.client.compose(world.key("b"), FileVersion(stored.key, stored.version))
    assert not world.answers and not world.changes
    assert [entry.version for entry in await versions_of(world, "b")] == [made.version]


async def test_a_bare_move_says_that_the_file_was_not_moved(world):
    await world.put("a")
    world.answers[CopyKey] = world.lose_link
    with pytest.raises(PeerUnreachable, match="was not moved; try again"):
        await world.client.move(world.key("a"), world.key("b"))


@pytest.mark.parametrize("kind", [PrepareFolderCopy, CopyKey, EndFolderMove])
async def test_the_transfer_of_a_folder_needs_no_block(world, kind):
    await world.put("a/1")
    world.answers[kind] = world.lose_link
    async with transfer_folder(world.client, world.key("a"), world.key("b"), move=True):
        await world.client.move(world.key("a/1"), world.key("b/1"))
    assert not world.answers
    assert await world.names() == ["b/1"]


@pytest.mark.parametrize("kind", [ListKeys, GetHistory, CopyKey])
async def test_the_restore_of_a_folder_needs_no_block(world, kind):
    class Watcher:
        def restored(self, outcome): ...

    await world.put("a/1")
    await world.client.remove(world.key("a/1"))
    world.answers[kind] = world.lose_link
    await restore_all(removed_below(world.client, world.key("a")), Watcher(), world.client.restore)
    assert not world.answers
    assert await world.names() == ["a/1"]


@pytest.mark.parametrize(("command", "code"), [("peers", 0), ("status", 9), ("doctor", 9)])
async def test_commands_repeat_a_read_unless_they_report_on_the_node(world, command, code):
    world.answers[ListPeers if command == "peers" else GetStatus] = world.lose_link
    assert (await world.run(command))[0] == code
    assert not world.answers


LONG = b"tea" * 30_000  # too long to travel with its request
UPLOADS = {
    "short data": lambda client, path: client.store("k", b"tea"),
    "long data": lambda client, path: client.store("k", LONG),
    "file": lambda client, path: client.store_path(path, "k"),
    "batch": lambda client, path: client.store_files([SmallFile("k", new_upload_id(), 0, 0, b"tea")]),
}


@pytest.mark.slow
async def test_uploads_that_begin_during_a_restart_wait_for_the_node(own_world, tmp_path):
    client = own_world.client
    (path := tmp_path / "file").write_bytes(LONG)
    await client.store_path(path, "intact")
    async with own_world.stopped():
        await settle()
        with repeated_requests():
            uploads = asyncio.gather(client.mend("intact", path), *(each(client, path) for each in UPLOADS.values()))
        await advance(5)
    await uploads
    assert len([version async for version in client.history("k")]) == len(UPLOADS)
