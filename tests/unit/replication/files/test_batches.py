"""Batch uploads and downloads: few messages, and the same guarantees for each file as on its own."""

import asyncio
import os
from collections import Counter
from collections.abc import Collection
from itertools import accumulate

import pytest

from dfs_core.encoding.commands import Commit
from dfs_core.encoding.control_messages import FileStored
from dfs_core.encoding.peer_messages import FetchChunks, StoreChunks
from dfs_core.errors import DfsError, NoMajority, NotEnoughCopies, StoreFull, VersionChanged
from dfs_core.limits import BATCH_BYTES_MAX, CHUNK_BYTES_MIN, INLINE_BYTES_MAX, TAIL_BYTES_MIN
from dfs_core.model.ids import NodeId, VersionId
from dfs_core.replication.files.batch_reader import read_batch
from dfs_core.replication.files.batch_writer import NewFile, UploadBatcher, write_batch
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from tests.support.virtual_time import advance, advance_until
from tests.unit.replication.chunk_world import World, cancel, node_id
from tests.unit.replication.chunks.test_chunk_transfer import Meddler
from tests.unit.replication.file_world import Files

SIZES = [0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, 10_000, CHUNK_BYTES_MIN, CHUNK_BYTES_MIN + 1, 200_000]
OTHERS = {node_id(2), node_id(3)}


def contents():
    return {f"t/{size}": os.urandom(size) for size in SIZES}


async def store(files, wanted, *, expects=-1, progress=lambda *_: None):
    """The contents follow each other in one buffer, as a client sends them."""
    ends = accumulate(map(len, wanted.values()))
    buffer = memoryview(bytearray(b"".join(wanted.values())))
    new = [
        NewFile(
            WriteRequest(key, VersionId(os.urandom(16)), len(data), 5, 0o600, expects=expects),
            buffer[end - len(data) :],
            progress,
        )
        for (key, data), end in zip(wanted.items(), ends, strict=True)
    ]
    return await write_batch(files.writer, new)


def stored(results):
    assert all(isinstance(result, FileStored) for result in results), results
    return [result for result in results if isinstance(result, FileStored)]


async def retrieve(files, size_max=BATCH_BYTES_MAX):
    versions = files.catalog.list()
    named = [(version.key, version.number) for version in versions]
    async with read_batch(files.reader, named, size_max) as found:
        return {
            version.key: b"".join(one.content) if one is not None else None
            for version, one in zip(versions, found, strict=True)
        }


async def test_files_of_every_size_are_stored_with_one_message_to_each_holder(files):
    wanted, told = contents(), list[tuple[int, Collection[NodeId], int]]()
    results = stored(await store(files, wanted, progress=lambda *moved: told.append(moved)))
    assert [result.chunks for result in results] == [0, 0, 0, 1, 1, 1, 2, 4]
    assert await retrieve(files) == wanted
    for key, data in wanted.items():
        assert await files.retrieve(key) == data
    await files.settle()
    assert {(node, type(message)) for node, message in files.world.messages} == {(node, StoreChunks) for node in OTHERS}
    assert len(files.world.messages) == 2
    assert [len(store.chunks) for store in files.world.stores.values()] == [9, 9, 9]

    size = sum(map(len, wanted.values()))
    assert [sum(moved[at] for moved in told) for at in (0, 2)] == [size, size], "durable, and fully replicated"
    copies = [node for _, holders, _ in told for node in holders]
    assert [copies.count(node) for node in files.world.stores] == [9, 9, 9]


async def test_every_chunk_has_enough_copies_before_a_version_is_proposed(files):
    held: list[int] = []
    propose = files.log.propose

    async def look(command):
        if isinstance(command, Commit) and command.page_count:
            held.append(sum(len(store.chunks) for store in files.world.stores.values()))
        return await propose(command)

    files.log.propose = look
    await store(files, contents())
    assert len(held) == 5 and min(held) >= 2 * 9


async def test_files_that_differ_in_zeros_at_their_ends_share_a_chunk_and_keep_their_lengths(files):
    wanted = {f"{zeros}": b"x" * (INLINE_BYTES_MAX + 1) + bytes(zeros) for zeros in (0, 1, 2)}
    await store(files, wanted)
    assert len(files.world.stores[files.world.me].chunks) == 1
    assert await retrieve(files) == wanted


async def test_a_full_holder_is_replaced(tmp_path):
    files = Files(tmp_path, World(nodes=5))
    await files.found()
    files.world.failing = {node_id(2): StoreFull("no room")}
    wanted = contents()
    stored(await store(files, wanted))
    await files.settle()
    copies = Counter(address for store in files.world.stores.values() for address in store.chunks)
    assert list(copies.values()) == [3] * 9
    assert not files.world.stores[node_id(2)].chunks
    assert await retrieve(files) == wanted
    await files.close()


async def test_with_too_few_holders_only_files_without_chunks_are_listed(files):
    files.world.down = set(OTHERS)
    with pytest.raises(NotEnoughCopies) as caught:
        await store(files, {key: data for key, data in contents().items() if len(data) > INLINE_BYTES_MAX})
    assert set(caught.value.failures) == {str(node) for node in OTHERS}
    tiny, other = await store(files, {"tiny": b"x", "other": os.urandom(10_000)})
    assert isinstance(tiny, FileStored) and isinstance(other, NotEnoughCopies)
    assert [version.key for version in files.catalog.list()] == ["tiny"]


def leave_room_for_small_chunks(files):
    """Limit the capacity of the two other nodes so that only small chunks fit."""
    for node in OTHERS:
        files.world.stores[node].set_capacity(60_000)


async def test_a_file_that_does_not_fit_anywhere_does_not_keep_the_others_from_being_stored(files):
    leave_room_for_small_chunks(files)
    results = dict(zip(SIZES, await store(files, contents()), strict=True))
    assert {size for size, result in results.items() if isinstance(result, NotEnoughCopies)} == set(SIZES[5:])
    assert [version.size for version in files.catalog.list()] == sorted(SIZES[:5], key=str)


async def test_a_file_whose_chunks_are_sent_again_does_not_fail_with_the_error_of_another(files):
    leave_room_for_small_chunks(files)
    Meddler(files, Commit, lambda: [1, 2, 3])
    large, small = await store(files, {"large": os.urandom(CHUNK_BYTES_MIN), "small": os.urandom(10_000)})
    assert isinstance(large, NotEnoughCopies) and isinstance(small, FileStored)


@pytest.mark.parametrize("gone", [[], [2], [1, 2, 3]])
async def test_condemned_chunks_are_sent_again(files, gone):
    """This works even if no copy is left, since the batch still has the chunks in memory."""
    wanted = contents()
    Meddler(files, Commit, lambda: gone)
    stored(await store(files, wanted))
    await files.settle()
    assert await retrieve(files) == wanted
    assert [len(store.chunks) for store in files.world.stores.values()] == [9, 9, 9]


async def test_condemned_chunks_of_the_only_file_of_a_batch_are_sent_again(files):
    """They fill the batch's buffer, which is then sent as it is, and has them in reverse order."""
    wanted = {"key": os.urandom(3 * CHUNK_BYTES_MIN)}
    Meddler(files, Commit, lambda: [1, 2, 3])
    stored(await store(files, wanted))
    assert await retrieve(files) == wanted


async def test_a_refused_file_does_not_keep_the_others_from_being_stored(files):
    await store(files, {"t/10000": b"old"})
    results = await store(files, contents(), expects=0)
    assert [key for key, result in zip(contents(), results, strict=True) if isinstance(result, DfsError)] == ["t/10000"]
    assert await files.retrieve("t/10000") == b"old"


async def test_without_a_majority_the_batch_fails_and_releases_its_memory(files):
    files.log.failure = NoMajority(["02"])
    with pytest.raises(NoMajority):
        await store(files, contents())


async def stored_elsewhere(files):
    """This node has no chunk of these files."""
    wanted = contents()
    await store(files, wanted)
    await files.settle()
    files.world.stores[files.world.me].chunks.clear()
    return wanted


async def test_chunks_are_transferred_in_batches(files):
    wanted = await stored_elsewhere(files)
    assert await retrieve(files) == wanted
    assert {type(message) for _, message in files.world.messages} == {StoreChunks, FetchChunks}
    assert len(files.world.messages) <= 4


async def test_damaged_copies_are_replaced_by_others_and_reported(files):
    wanted = await stored_elsewhere(files)
    files.world.answering = {node_id(2): b"x" * (TAIL_BYTES_MIN + 16)}
    assert await retrieve(files) == wanted
    assert {node for node, _ in files.world.damaged} <= {node_id(2)}


async def test_unavailable_files_are_left_to_a_single_download(files):
    wanted = await stored_elsewhere(files)
    files.world.down = set(OTHERS)
    small = {key: data for key, data in wanted.items() if len(data) <= INLINE_BYTES_MAX}
    assert await retrieve(files) == dict.fromkeys(wanted) | small


async def test_a_batch_does_not_exceed_the_requested_size(files):
    wanted = {f"{number}": os.urandom(10_000) for number in range(5)}
    await store(files, wanted)
    found = await retrieve(files, 35_000)
    assert [data is not None for data in found.values()] == [True, True, True, False, False]


@pytest.fixture
def collector(files):
    return UploadBatcher(files.writer)


async def collect(collector, key, data, **changed):
    request = WriteRequest(key, VersionId(os.urandom(16)), len(data), 5, 0o600, **changed)
    return await collector.store(request, BytesSource(data), lambda *_: None)


async def test_single_uploads_with_the_same_number_of_copies_are_batched_whatever_their_size(files, collector):
    wanted = {f"{number}": os.urandom(100 * number) for number in range(1, 61)}
    files.log.entries = 0
    stores = (collect(collector, key, data, min_copies=3 if int(key) % 2 else 2) for key, data in wanted.items())
    results = await asyncio.gather(*stores)
    assert [result.key for result in results] == list(wanted)
    assert [result.copies for result in results if int(result.key) % 2] == [3] * 30
    assert files.log.entries == 20 + 4, "the inline files, two that started immediately, and one batch of each kind"
    await files.settle()
    assert len(files.world.messages) <= 4 * 2, "each batch in one message to each of the others"
    assert await retrieve(files) == wanted


async def test_each_batched_upload_has_its_own_result(files, collector):
    data = os.urandom(9000)
    results = await asyncio.gather(
        *(collect(collector, "key", data, expects=0) for _ in range(3)),
        collect(collector, "other", data, attributes=lambda: (("colour", "red"),)),
        return_exceptions=True,
    )
    assert sum(isinstance(result, VersionChanged) for result in results) == 2
    assert (await files.reader.find("other", 0, stale=False)).head.attributes == (("colour", "red"),)


async def test_an_error_of_the_whole_batch_reaches_every_upload(files, collector):
    files.world.down = set(OTHERS)
    stores = (collect(collector, f"{number}", os.urandom(5000)) for number in range(9))
    results = await asyncio.gather(*stores, return_exceptions=True)
    assert {type(result) for result in results} == {NotEnoughCopies}
    files.world.down = set()
    await collect(collector, "key", b"x" * 5000)


async def test_cancelled_uploads_are_not_committed_later_and_do_not_disturb_the_others(files, collector):
    """A cancelled upload's attributes are no longer available, as when its client has disconnected."""
    described = {key: (("colour", key),) for key in "abcd"}

    async def upload(key):
        try:
            return await collect(collector, key, os.urandom(5000), attributes=lambda: described[key])
        finally:
            del described[key]

    files.world.slow = OTHERS
    storing = [asyncio.create_task(upload(key)) for key in "abcd"]  # two start immediately, and two wait
    await advance(0.01)
    for cancelled in (storing[0], storing[2]):
        await cancel(cancelled)
    await advance_until(lambda: len(files.log.commands) == 2)
    files.world.going_on.set()
    results = await asyncio.gather(*storing, return_exceptions=True)
    assert [isinstance(result, FileStored) for result in results] == [False, True, False, True]
    await files.settle()
    assert [version.key for version in files.catalog.list()] == ["b", "d"]


async def test_an_upload_that_is_retried_after_a_lost_connection_succeeds(files, collector):
    data = os.urandom(5000)
    files.world.slow = OTHERS
    request = WriteRequest("key", VersionId(os.urandom(16)), len(data), 5, 0o600)
    file = NewFile(request, memoryview(data), lambda *_: None)
    first = asyncio.create_task(collector.store_from_memory(file))
    await advance(0.01)
    await cancel(first)
    files.world.going_on.set()
    assert (await collector.store_from_memory(file)).version
    await files.settle()
    assert await files.retrieve("key") == data
