"""Clients' uploads and downloads, the tracking of transfers, and their events."""

import asyncio
import os
from contextlib import nullcontext
from functools import partial
from unittest.mock import AsyncMock

import msgspec
import pytest
from blake3 import blake3

from dfs_core.client import Client
from dfs_core.client.transfers.batch import IN_REQUEST_BYTES_MAX
from dfs_core.encoding.control_messages import (
    EventsDropped,
    FileVersion,
    RetrieveFiles,
    SettleStore,
    SmallFile,
    StoreFile,
    StoreFiles,
)
from dfs_core.encoding.frame import parse_header
from dfs_core.errors import Cancelled, FileChanged, FileUnusable, InvalidInput, KeyNotFound, PeerUnreachable
from dfs_core.limits import BATCH_BYTES_MAX, COPIES_MAX, FILE_BYTES_MAX, INLINE_BYTES_MAX, MIB
from dfs_core.model.ids import NodeId
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.files import batch_writer
from dfs_core.server.api.file_transfers import ENDED_KEPT, REPORT_INTERVAL_S, Transfers
from tests.support.full_paths import open_paths
from tests.support.virtual_time import advance_until
from tests.world import CHUNK


def small(world, name, content=b"tea", **changed):
    return msgspec.structs.replace(SmallFile(world.key(name), os.urandom(16), 5, 0o600, content), **changed)


async def transfers_of(world):
    """Return the transfers of this test as the node lists them, active ones first."""
    return [one for one in (await world.client.status()).transfers if one.key.startswith(world.key())]


async def under_way(world):
    return (await advance_until(partial(transfers_of, world), lambda found: found and found[0].state == "active"))[0]


async def stream(data):
    yield data


async def endless():
    while True:
        yield b"x" * CHUNK
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("size", [0, 10, CHUNK, 3 * CHUNK + 1])
async def test_what_is_stored_and_retrieved_is_shown_and_counted(world, size):
    client, key, data = world.client, world.key("a"), os.urandom(size)
    before = await client.status()
    stored = await client.store_stream(stream(data), key, mtime_ns=5)
    assert (stored.size, stored.hash) == (size, blake3(data).hexdigest())
    async with client.retrieve_stream(key) as file:
        assert b"".join([bytes(block) async for block in file]) == data
        assert (file.start, file.length, file.entry.hash, file.entry.mtime_ns) == (0, size, stored.hash, 5)
    after = await client.status()
    assert (after.stored_bytes - before.stored_bytes, after.served_bytes - before.served_bytes) == (size, size)
    shown = await transfers_of(world)
    found = [(one.direction, one.state, one.bytes_done, one.bytes_total) for one in shown]
    assert found == [("retrieve", "done", size, size), ("store", "done", size, size)]
    assert shown[1].copies == ({str(world.node.node_id): -(-size // CHUNK)} if size >= CHUNK else {})


async def test_a_mode_keeps_its_type_bits_only_if_permissions_alone_would_mislead(world):
    kept = {mode: mode for mode in (0, 0o100000, 0o120777, 0o040700)}
    kept |= {0o100644: 0o644, 0o104755: 0o4755, 0o010644: 0o644, 1 << 40: 0}
    for mode in kept:
        await world.client.store(world.key(f"{mode:o}"), b"", mode=mode)
    found = {mode: (await world.client.stat(world.key(f"{mode:o}"))).entry.mode for mode in kept}
    assert found == kept


async def test_files_in_one_request_succeed_or_fail_separately(world):
    files = [
        small(world, "1"),
        small(world, "2", key="a//b"),
        small(world, "3", bytes(5000), mode=0),
        small(world, "4", id=b"short"),
        small(world, "5", b""),
        small(world, "5", expects=0),
    ]
    stored, _ = await world.ask(StoreFiles(files))
    assert [outcome.code for outcome in stored.outcomes] == ["", "invalid", "", "invalid", "", "changed"]
    assert await world.names() == ["1", "3", "5"]
    assert await world.client.retrieve(world.key("1")) == b"tea"
    again, _ = await world.ask(StoreFiles(files[:1]))
    assert again.outcomes == stored.outcomes[:1], "it is not stored twice"
    large = await world.client.store(world.key("6"), bytes(CHUNK))
    first, last = stored.outcomes[0].version, stored.outcomes[4].version
    wanted = [("1", first), ("5", last), ("6", large.version), ("1", last), ("none", 1)]
    reply, _ = await world.ask(RetrieveFiles([FileVersion(world.key(name), version) for name, version in wanted]))
    assert [(one.known, one.content) for one in reply.contents] == [(True, b"tea"), (True, b"")] + 3 * [(False, b"")]


async def test_contents_may_follow_their_descriptions(world):
    contents = [b"", b"tea", os.urandom(5000), os.urandom(2 * CHUNK + 1)]
    files = [small(world, f"{number}", b"") for number in range(len(contents))]
    sizes = [len(content) for content in contents]
    before = await world.client.status()
    stored, _ = await world.ask(StoreFiles(files, sizes), b"".join(contents))
    assert [outcome.hash for outcome in stored.outcomes] == [blake3(content).hexdigest() for content in contents]
    after = await world.client.status()
    assert after.stored_bytes - before.stored_bytes == sum(sizes)
    assert after.served_bytes == before.served_bytes
    versions = [FileVersion(file.key, outcome.version) for file, outcome in zip(files, stored.outcomes, strict=True)]
    reply, content = await world.ask(RetrieveFiles([*versions, FileVersion("none", 1)], sum(sizes)))
    assert (reply.sizes, content) == ([*sizes, 0], b"".join(contents))
    assert [one.known for one in reply.contents] == [True] * 4 + [False]


async def test_invalid_requests_start_no_transfer(world):
    two, key, id_ = [small(world, "1"), small(world, "2")], world.key("a"), b"i" * 16
    requests = [
        *(StoreFiles(two, sizes) for sizes in ([1], [1, -1], [1, BATCH_BYTES_MAX])),
        RetrieveFiles([FileVersion(key, 1)], BATCH_BYTES_MAX + 1),
        StoreFile("../key", id_, 1, 0, 0),
        StoreFile(key, b"short", 1, 0, 0),
        StoreFile(key, id_, -2, 0, 0),
        StoreFile(key, id_, FILE_BYTES_MAX + 1, 0, 0),
        StoreFile(key, id_, 1, 0, 0, min_copies=-1),
        StoreFile(key, id_, 1, 0, 0, min_copies=COPIES_MAX + 1),
        SettleStore(b"short"),
    ]
    for request in requests:
        with pytest.raises(InvalidInput):
            await world.ask(request, b"xy")
    assert (await world.names(), await transfers_of(world)) == ([], [])


async def test_other_bytes_than_announced_store_nothing(world):
    with pytest.raises(FileChanged):
        await world.ask(StoreFiles([small(world, "1"), small(world, "2")], [3, 3]), b"teapo")
    for size, announced in ((3, 2), (3, 4), (3 * CHUNK, 2 * CHUNK), (3 * CHUNK, 3 * CHUNK + 1)):
        with pytest.raises(FileChanged):
            await world.ask(StoreFile(world.key("a"), os.urandom(16), announced, 0, 0), bytes(size))
        assert (await transfers_of(world))[0].state == "failed"
    assert await world.names() == []


async def test_a_transfer_of_many_files_is_named_after_their_folder(world):
    for names, folder in {
        ("a/b",): "a/b",
        ("a/b", "a/c"): "a/",
        ("a/bc/d", "a/be/f"): "a/",
        ("a", "b"): "",
        ("a/b", "a/b/c"): "a/",
    }.items():
        await world.ask(StoreFiles([small(world, name) for name in names]))
        assert (await transfers_of(world))[0].key == world.key(folder)


async def test_small_range_reads_and_metadata_lookups_are_not_listed_as_transfers(world):
    client, key, data = world.client, world.key("a"), os.urandom(2 * CHUNK)
    stored = await client.store(key, data)
    for start, end in ((5, 10), (CHUNK - 1, CHUNK + 1), (7, 7), (0, 0)):
        async with client.retrieve_stream(key, start=start, end=end) as file:
            assert b"".join([bytes(block) async for block in file]) == data[start:end]
            assert (file.start, file.length, file.entry.hash) == (start, end - start, stored.hash)
    with pytest.raises(KeyNotFound):
        await client.retrieve(world.key("none"))
    with pytest.raises(InvalidInput):
        await client.retrieve(key, start=len(data) + 1)
    assert [transfer.direction for transfer in await transfers_of(world)] == ["store"]


@pytest.mark.parametrize("client_gone", [True, False])
async def test_a_cancelled_transfer_ends_immediately_and_a_connected_client_is_notified(world, client_gone):
    client, key = world.client, world.key("a")

    async def retrieve():
        async with client.retrieve_stream(key) as file:
            await file.read_into(memoryview(bytearray(1)))
            await under_way(world)
            if not client_gone:
                await client.cancel_transfer((await under_way(world)).id)
                assert [block async for block in file]

    storing = asyncio.create_task(client.store_stream(endless(), key))
    transfer = await under_way(world)
    if client_gone:
        storing.cancel()
    else:
        await client.cancel_transfer(transfer.id)
    await asyncio.wait({storing}, timeout=10)
    assert storing.cancelled() is client_gone
    if not client_gone:
        with pytest.raises(Cancelled, match="was cancelled; nothing was stored"):
            await storing
    assert await world.names() == []
    await client.store(key, bytes(9 * MIB))  # more than fits into the buffers of a link
    with nullcontext() if client_gone else pytest.raises(Cancelled):
        await retrieve()
    ended = await advance_until(partial(transfers_of, world), lambda found: all(one.state != "active" for one in found))
    states = [(one.direction, one.state, one.error) for one in ended]
    assert states == [("retrieve", "cancelled", ""), ("store", "done", ""), ("store", "cancelled", "")]


async def test_open_files_passed_to_the_node_are_not_sent_over_the_link_and_keep_their_holes(world, tmp_path):
    data = os.urandom(MIB) + bytes(4 * MIB) + b"more"
    await world.client.peers()
    before = world.link.sent_bytes + world.link.received_bytes
    (tmp_path / "in").write_bytes(data)
    stored = await world.client.store_path(tmp_path / "in", world.key("k"))
    assert (stored.size, stored.hash) == (len(data), blake3(data).hexdigest())
    seen = []
    done = await world.client.retrieve_path(world.key("k"), tmp_path / "out", progress=seen.append)
    assert (tmp_path / "out").read_bytes() == data
    assert (tmp_path / "out").stat().st_blocks * 512 < 2 * MIB
    assert done.length == seen[-1] == len(data)
    part = await world.client.retrieve_path(world.key("k"), tmp_path / "part", start=5)
    assert (tmp_path / "part").read_bytes() == data[5:]
    assert part.length == len(data) - 5
    assert world.link.sent_bytes + world.link.received_bytes - before < 10_000


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "in"
    path.write_bytes(os.urandom(6 * MIB))
    return path


def opened(folder):
    """The files of `folder` that this process, both client and node, has open."""
    return [path for path in open_paths() if path.startswith(f"{folder}/")]


async def test_a_file_that_changes_during_the_upload_fails_and_one_that_grows_keeps_its_first_size(world, file):
    def rewrite(done):
        with file.open("r+b") as changing:
            changing.write(os.urandom(100))

    def append(done):
        with file.open("ab") as growing:
            growing.write(b"another line")

    with pytest.raises(FileChanged):
        await world.client.store_path(file, world.key("k"), progress=rewrite)
    assert await world.names() == []
    before = file.read_bytes()
    assert (await world.client.store_path(file, world.key("k"), progress=append)).size == len(before)
    assert await world.client.retrieve(world.key("k")) == before


async def test_a_cancelled_transfer_of_a_passed_file_leaves_nothing(world, file, tmp_path):
    async def cancelled(call):
        world.is_stuck = True
        running = asyncio.create_task(call)
        await world.client.cancel_transfer((await under_way(world)).id)
        with pytest.raises(Cancelled):
            await running
        world.is_stuck = False

    key = world.key("k")
    await cancelled(world.client.store_path(file, key))
    assert await world.names() == []
    await world.client.store_path(file, key)
    await cancelled(world.client.retrieve_path(key, tmp_path / "out"))
    assert not (tmp_path / "out").exists()
    await advance_until(lambda: opened(tmp_path) == [])


async def test_a_client_that_disconnects_leaves_no_file_open(world, file, tmp_path):
    def lose(done):
        world.link.drop("the test cuts it")

    key, world.is_stuck = world.key("k"), True
    with pytest.raises(PeerUnreachable, match="was not stored"):
        await world.client.store_path(file, key, progress=lose)
    await advance_until(lambda: opened(tmp_path) == [])
    world.is_stuck = False
    await world.client.store_path(file, key)
    world.is_stuck = True
    with pytest.raises(PeerUnreachable):
        await world.client.retrieve_path(key, tmp_path / "out", progress=lose)
    await advance_until(lambda: opened(tmp_path) == [])
    world.is_stuck = False
    done = await world.client.retrieve_path(key, tmp_path / "out")
    assert done.resumed >= 4 * MIB
    assert (tmp_path / "out").read_bytes() == file.read_bytes()


async def test_a_disk_error_names_the_clients_file(world, file, monkeypatch):
    read = os.preadv

    def fail(descriptor, buffers, at):
        if at >= 4 * MIB:
            raise OSError(5, "Input/output error")
        return read(descriptor, buffers, at)

    monkeypatch.setattr(os, "preadv", fail)
    with pytest.raises(FileUnusable, match=f"{file}: Input/output error") as caught:
        await world.client.store_path(file, world.key("k"))
    assert caught.value.path == str(file)
    assert await world.names() == []


ONE, TWO = NodeId(b"\x01" * 32), NodeId(b"\x02" * 32)


@pytest.fixture
def bus(clock):
    return EventBus(clock)


@pytest.fixture
def transfers(clock, bus):
    return Transfers(clock, bus)


async def told(bus, watcher):
    """All unread events of the watcher."""
    last = EventsDropped(0)
    bus.publish(last)
    found = []
    while (event := await watcher.next()) is not last:
        found.append(event.transfer)
    return found


async def test_a_transfer_is_reported_at_its_ends_and_at_most_four_times_a_second(bus, transfers, clock):
    watcher = bus.subscribe()
    transfer = transfers.begin("store", "key", 1000)
    for _ in range(100):
        clock.advance(REPORT_INTERVAL_S / 10)
        transfer.advance(10)
    transfer.end("done")
    began, *progress, ended = await told(bus, watcher)
    assert (began.state, began.bytes_done, began.bytes_total) == ("active", 0, 1000)
    assert 8 <= len(progress) <= 11
    assert [one.bytes_done for one in progress] == sorted(one.bytes_done for one in progress)
    assert progress[-1].rate == pytest.approx(400, rel=0.1)
    assert (ended.id, ended.state, ended.bytes_done) == (began.id, "done", 1000)


async def test_copies_are_counted_for_their_holders_also_after_the_end(bus, transfers, clock):
    watcher = bus.subscribe()
    transfer = transfers.begin("store", "key", 10)
    transfer.advance(5, frozenset({ONE, TWO}))
    transfer.advance(5, frozenset({ONE}))
    transfer.end("done")
    assert (await told(bus, watcher))[-1].copies == {str(ONE): 2, str(TWO): 1}
    clock.advance(2 * REPORT_INTERVAL_S)
    transfer.advance(0, frozenset({TWO}), 5)
    transfer.advance(0, frozenset({TWO}), 5)  # the last one, which is told without delay
    later = (await told(bus, watcher))[-1]
    assert (later.state, later.bytes_done, later.bytes_copied) == ("done", 10, 10)
    assert later.copies == {str(ONE): 2, str(TWO): 3}
    assert transfers.listing() == [later], "the sender of the request gets the same answer"


async def test_ended_transfers_have_their_mean_rate_their_size_or_their_reason_and_are_forgotten(transfers, clock):
    stream = transfers.begin("store", "key", -1)
    assert stream.describe().bytes_total == -1
    clock.advance(2)
    stream.advance(8)
    stream.end("done")
    transfers.begin("store", "key", 1).end("failed", "no majority")
    clock.advance(100)
    failed, done = transfers.listing()
    assert (done.bytes_total, done.rate, done.elapsed_s) == (8, 4.0, 2.0)
    assert (failed.state, failed.error) == ("failed", "no majority")
    running = transfers.begin("store", "first", 1)
    for number in range(ENDED_KEPT + 5):
        transfers.begin("retrieve", f"ended {number}", 1).end("done")
    first, *ended = transfers.listing()
    assert (first.id, ended[0].key, len(ended)) == (running.describe().id, f"ended {ENDED_KEPT + 4}", ENDED_KEPT)
    assert not transfers.cancel(ended[0].id) and not transfers.cancel("nonsense")


@pytest.mark.slow
async def test_small_files_that_a_program_stores_at_the_same_time_are_batched(world, monkeypatch):
    """Covers sizes from just above the limit for inline files up to the limit for batched requests."""
    together = AsyncMock(side_effect=batch_writer.write_batch)
    monkeypatch.setattr(batch_writer, "write_batch", together)
    for size in (INLINE_BYTES_MAX + 1, IN_REQUEST_BYTES_MAX):
        contents = {world.key(f"{size}/{number}"): os.urandom(size) for number in range(40)}
        await asyncio.gather(*(world.client.store(key, data) for key, data in contents.items()))
        assert {key: await world.client.retrieve(key) for key in contents} == contents
    groups = [len(call.args[1]) for call in together.call_args_list]
    assert sum(groups) == 80 and len(groups) < 40


@pytest.mark.parametrize("announced", [MIB, MIB // 4], ids=["current client", "0.13.0"])
async def test_a_local_client_gets_frames_as_large_as_it_takes(own_world, monkeypatch, announced):
    sizes = []

    def parse_and_record(*place):
        header = parse_header(*place)
        sizes.append(header.size)
        return header

    data = os.urandom(2 * MIB)
    await own_world.use_large_chunks()
    await own_world.client.store("a", data)
    monkeypatch.setattr("dfs_core.transport.link.LOCAL_FRAME_BYTES_MAX", announced)
    monkeypatch.setattr("dfs_core.transport.streams.parse_header", parse_and_record)
    async with await Client.connect(own_world.control) as client:
        assert await client.retrieve("a") == data
    assert max(sizes) == announced
