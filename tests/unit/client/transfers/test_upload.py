"""Uploads: sources of data, acknowledged files, and the outcome after a lost connection."""

import asyncio
import os
from pathlib import Path

import pytest

from dfs_core.client import (
    Client,
    FileChanged,
    FileStored,
    FileUnusable,
    KeyDetail,
    NodeNotRunning,
    NotEnoughCopies,
    SmallFile,
    repeated_requests,
)
from dfs_core.client.connections import connection
from dfs_core.client.local_files.upload_sources import open_file, open_found
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.client.tree import Walked, stat_path
from dfs_core.encoding.control_messages import FilesStored, SettleStore, StatKey, StoreFile, StoreFiles
from dfs_core.errors import FileDamaged, NoMajority, OutcomeUnknown, PeerUnreachable, StoreFull
from dfs_core.limits import CLIENT_BLOCK_BYTES, MIB
from dfs_core.model.ids import VersionId
from tests.support.full_paths import open_paths
from tests.support.virtual_time import advance_until
from tests.unit.client.conftest import both_ways, names


async def test_a_stream_that_fails_stores_nothing_and_raises_its_own_error(client):
    async def stream():
        yield b"x" * MIB
        yield b"y" * MIB
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await client.store_stream(stream(), "k")
    assert await names(client) == []
    assert await client.peers(), "the link goes on"


@pytest.mark.parametrize(("faults", "kind"), [("answers", StoreFiles), ("changes", FilesStored)])
async def test_small_files_are_stored_once_even_if_the_link_is_lost(client, world, faults, kind):
    files = [SmallFile(f"k{number}", os.urandom(16), 5, 0o600, b"%d" % number) for number in range(20)]
    getattr(world, faults)[kind] = world.lose_link
    stored = await client.store_files(files)
    for text, one in zip(map(str, range(20)), stored, strict=True):
        assert (one.key, one.size, one.sent_bytes) == (f"k{text}", len(text), len(text))
        assert [entry.version async for entry in client.history(one.key)] == [one.version]


@both_ways
async def test_a_file_replaced_during_the_upload_is_stored_in_its_old_version(client, tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"o" * (4 * MIB))
    (tmp_path / "new").write_bytes(b"new")

    def meddle(sent: int) -> None:
        if (tmp_path / "new").exists():
            (tmp_path / "new").replace(path)

    await client.store_path(path, "k", progress=meddle)
    assert await client.retrieve("k") == b"o" * (4 * MIB)


LONG = b"tea" * 30_000  # shorter contents travel with the request, which is repeated (`test_batch`)


async def test_a_link_lost_between_commit_and_reply_is_settled_as_stored(client, world):
    """Even if the next node ends, too."""
    world.changes |= {FileStored: world.lose_link, KeyDetail: world.lose_link}
    outcome = await client.store("k", LONG)
    assert len(world.asked(StatKey)) == 2
    assert (outcome.version, outcome.size) == ((await client.stat("k")).entry.version, len(LONG))
    (asked,) = world.asked(StoreFile)
    assert {request.id for request in world.asked(SettleStore)} == {asked.id}


async def test_a_link_lost_before_the_commit_is_settled_as_never_stored(client, world):
    world.answers[StoreFile] = world.lose_link
    with pytest.raises(PeerUnreachable, match="was not stored; store it again"):
        await client.store("k", LONG)
    assert await names(client) == []
    assert [request.id for request in world.asked(SettleStore)] == [request.id for request in world.asked(StoreFile)]


async def test_settling_is_repeated_without_a_majority_and_while_the_node_repairs_itself(client, world):
    errors = [FileDamaged("/node/catalog.sqlite", "a checksum is wrong"), NoMajority(["ab" * 32])]

    def fail(_):
        if len(errors) == 1:
            del world.answers[SettleStore]
        raise errors.pop()

    world.changes[FileStored], world.answers[SettleStore] = world.lose_link, fail
    assert (await client.store("k", LONG)).size == len(LONG)
    assert len(world.asked(SettleStore)) == 3


async def test_a_node_that_does_not_return_leaves_the_outcome_unknown(client, world):
    world.changes[FileStored] = world.lose_link
    world.refuse(SettleStore, NoMajority([]))
    with pytest.raises(OutcomeUnknown) as caught:
        await client.store("k", LONG)
    assert caught.value.command == world.asked(StoreFile)[0].id.hex()


@pytest.mark.parametrize("error", [StoreFull("no room"), NotEnoughCopies(2, 1, {"ab" * 32: "down"}), NoMajority([])])
async def test_a_refusal_during_the_upload_stops_sending(client, world, error):
    world.refuse(StoreFile, error)
    blocks = 0

    async def endless():
        nonlocal blocks
        while True:
            blocks += 1
            yield b"x" * MIB
            await asyncio.sleep(0)

    with pytest.raises(type(error)):
        await client.store_stream(endless(), "k")
    assert blocks < 50


async def test_special_files_are_refused_with_a_reason(client, world, tmp_path):
    os.mkfifo(tmp_path / "fifo")
    for name, why in (("fifo", "not a regular file"), ("", "-r"), ("missing", "No such file")):
        with pytest.raises(FileUnusable, match=why):
            await client.store_path(tmp_path / name, "k")
    assert world.requests == []


@both_ways
async def test_no_descriptor_is_left_open(client, world, tmp_path):
    path = tmp_path / "file"
    path.write_bytes(bytes(3 * MIB))
    world.refuse(StoreFile, StoreFull("no room"))
    for _ in range(5):
        with pytest.raises(StoreFull):
            await client.store_path(path, "k")
    await advance_until(lambda: str(path) not in open_paths())


async def test_a_small_file_is_checked_and_closed_when_it_is_opened(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"tea")
    source = await open_file(path)
    path.write_bytes(b"something longer")
    assert [block async for block in source.blocks()] == [b"tea"]


@pytest.mark.real_time
async def test_closing_during_a_read_is_safe(tmp_path):
    (tmp_path / "file").write_bytes(bytes(8 * CLIENT_BLOCK_BYTES))
    for _ in range(20):
        source = await open_file(tmp_path / "file")
        blocks = source.blocks()
        await anext(blocks)
        following = asyncio.ensure_future(anext(blocks))
        await asyncio.sleep(0)
        following.cancel()
        await source.close()


@pytest.mark.parametrize(
    "path",  # a size of 0, and of 4,096
    [path for path in map(Path, ("/proc/self/status", "/sys/kernel/uevent_seqnum")) if path.exists()],
    ids=str,
)
async def test_a_file_whose_size_is_not_its_length_is_read_to_its_end(path):
    source = await open_file(path)
    content = b"".join([block async for block in source.blocks()])
    assert source.size == len(content) > 0
    assert content[:5] == b"Name:" or int(content) > 0


async def test_a_stored_link_contains_its_target(tmp_path):
    (tmp_path / "link").symlink_to("some/where else")
    source = await open_found(stat_path(str(tmp_path / "link"), "key", Walked(keep_links=True)))
    assert [block async for block in source.blocks()] == [b"some/where else"]
    assert (source.size, source.mode) == (15, 0o120777)


@pytest.mark.parametrize("size", [5, 3 * CLIENT_BLOCK_BYTES])
@pytest.mark.parametrize(
    ("change", "outcome"),
    [
        ("nothing", "as it was"),
        ("touched", "as it was"),
        ("appended to", "grown"),
        ("rewritten, its date set back", "changed"),
        ("rewritten and appended to", "changed"),
        ("cut off", "changed"),
    ],
)
async def test_a_change_during_reading_is_accepted_or_requires_reading_again(
    tmp_path, monkeypatch, size, change, outcome
):
    path = tmp_path / "file"
    path.write_bytes(b"a" * size)
    before = path.stat()

    def meddle():
        with path.open("r+b") as file:
            if change.startswith("rewritten"):
                file.write(b"b")
            if change.endswith("appended to"):
                file.seek(0, os.SEEK_END)
                file.write(b"more")
            if change == "cut off":
                file.truncate(size - 1)
        if change != "nothing":
            os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    read = os.read

    def read_and_meddle(descriptor, count):
        block = read(descriptor, count)
        meddle()
        return block

    monkeypatch.setattr(os, "read", read_and_meddle)
    try:
        source = await open_file(path)
        blocks = [block async for block in source.blocks()]
    except FileChanged:
        assert outcome == "changed"
    else:
        assert outcome == ("grown" if source.grown else "as it was")
        assert source.touched == (change != "nothing")
        assert b"".join(blocks) == b"a" * size
        assert max(map(len, blocks)) <= CLIENT_BLOCK_BYTES
        await source.close()
        await source.close()


async def test_an_insertion_in_the_unread_part_is_not_taken_for_growth(tmp_path):
    """The file would be stored without its end. It ends with zeros, like a tar archive."""
    path, start, rest = tmp_path / "file", bytes(2 * CLIENT_BLOCK_BYTES), b"last member" + bytes(10_240)
    path.write_bytes(start + rest)
    source = await open_file(path)
    path.write_bytes(start + b"inserted" + rest)
    with pytest.raises(FileChanged):
        _ = [block async for block in source.blocks()]
    await source.close()


def test_upload_ids_are_unique_and_sort_by_time(monkeypatch):
    found = []
    for now in (0.0, 1.5, 1e9, 2e9, 2e9):
        monkeypatch.setattr("time.time", lambda now=now: now)
        found.append(new_upload_id())
    assert found[:4] == sorted(found[:4])
    assert (len(set(found)), {len(store_id) for store_id in found}) == (5, {VersionId.size})


@pytest.mark.parametrize("client", [False], ids=["sent"], indirect=True)
async def test_an_upload_that_cannot_reconnect_reports_that_the_file_was_not_stored(
    client, world, tmp_path, monkeypatch
):
    monkeypatch.setattr(connection, "RECONNECT_DELAYS_S", (0.0,) * 6)
    path, socket = tmp_path / "file", tmp_path / "s"
    path.write_bytes(bytes(32 * MIB))  # more than is sent ahead, so the outcome is certain without asking the node
    socket.symlink_to(world.control)

    def end_node(request):
        socket.unlink()
        return world.lose_link(request)

    async with Client.connect(socket, timeout_s=0.2) as stranded:
        world.answers[StoreFile] = end_node
        with repeated_requests(), pytest.raises(PeerUnreachable, match="was not stored") as raised:
            await stranded.store_path(path, "k")
    assert isinstance(raised.value.__cause__, NodeNotRunning)
