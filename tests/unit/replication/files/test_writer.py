"""Storing a file: chunks, copies, manifest and commit."""

import asyncio
import gc
import os

import pytest

from dfs_core.errors import DfsError, FileChanged, NotEnoughCopies, Refused
from dfs_core.limits import CHUNK_BYTES_MIN, FILE_BYTES_MAX, INLINE_BYTES_MAX, MIB
from dfs_core.model.ids import VersionId
from dfs_core.replication.chunks.transfer_limits import Budget, WindowSizes
from dfs_core.replication.files.writer import BytesSource, WriteRequest, check_size
from tests.support.virtual_time import advance_until
from tests.unit.replication.chunk_world import cancel, node_id
from tests.unit.replication.conftest import PAGE

CHUNK = CHUNK_BYTES_MIN
OTHERS = {node_id(2), node_id(3)}
SMALL = WindowSizes(upload=4 * CHUNK)  # chunks are sent one by one


@pytest.mark.slow
@pytest.mark.parametrize(
    "size", [0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, CHUNK - 1, CHUNK, CHUNK + 1, 5 * CHUNK, 5 * CHUNK + 77]
)
@pytest.mark.parametrize("announced", [True, False])
async def test_a_stored_file_can_be_retrieved(files, size, announced):
    data = os.urandom(size)
    stored = await files.store("key", data, size=size if announced else -1)
    assert stored.size == size
    assert await files.retrieve("key") == data


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "size", "chunks"),
    [(4 * MIB, 4 * MIB + 1, 1), (4 * MIB, 8 * MIB, 1), (4 * MIB, 8 * MIB + 1, 3), (2 * MIB, 4 * MIB, 2)],
)
async def test_a_file_that_one_chunk_can_hold_is_split_only_by_a_smaller_setting(files, setting, size, chunks):
    files.writer.chunk_bytes = lambda: setting
    data = os.urandom(size)
    stored = await files.store("key", data)
    assert stored.chunks == chunks
    assert await files.retrieve("key", size - 9) == data[-9:]


@pytest.mark.parametrize("size", [0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, 3 * CHUNK])
async def test_files_of_every_size_get_the_requested_copies(files, size):
    data = os.urandom(size)
    stored = await files.store("key", data, min_copies=3)
    assert stored.copies == 3 or not size
    files.world.down.add(node_id(3))
    with pytest.raises(NotEnoughCopies) as caught:
        await files.store("other", data, min_copies=3)
    assert (caught.value.needed, caught.value.reached) == (3, 2)
    assert len(files.log.commands) == 1


@pytest.mark.usefixtures("small_pages")
async def test_an_upload_that_fails_after_its_first_page_names_itself_to_the_collector(files):
    class EndsAfterTheFirstPage(BytesSource):
        async def read_into(self, buffer):
            count = await super().read_into(buffer)
            if count < len(buffer):
                await advance_until(files.refers)
            return count

    source = EndsAfterTheFirstPage(os.urandom(CHUNK) * (2 * PAGE + 2) + b"x")
    with pytest.raises(FileChanged):
        await files.upload(source, FILE_BYTES_MAX)
    (upload,) = files.catalog.uploads()
    assert files.leftovers.failed.call_args.args[2].digest == upload.version_id


@pytest.mark.slow
async def test_a_failed_upload_leaves_no_unhandled_exception(files):
    lost = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: lost.append(context))
    with pytest.raises(DfsError):
        await files.store("key", os.urandom(3 * CHUNK), min_copies=9)
    await files.writer.close()
    gc.collect()
    assert lost == []


def test_a_stream_is_checked_against_its_announced_length():
    def check(announced, came):
        check_size(WriteRequest("key", VersionId(bytes(16)), announced, 1, 0o644), came)

    for announced, came in ((5, 5), (-1, 5), (-1, FILE_BYTES_MAX)):
        check(announced, came)
    for announced, came in ((5, 4), (5, 6), (0, 1), (-1, FILE_BYTES_MAX + 1)):
        with pytest.raises(FileChanged):
            check(announced, came)


async def test_bytes_in_flight_are_limited_when_holders_are_slow(files, monkeypatch):
    files.writer.window_sizes = SMALL
    files.world.slow = OTHERS
    taken = []
    take = Budget.acquire

    async def noted(budget, count):
        await take(budget, count)
        taken.append(files.writer.window.used)

    monkeypatch.setattr(Budget, "acquire", noted)
    storing = asyncio.create_task(files.upload(BytesSource(os.urandom(20 * CHUNK))))
    await advance_until(lambda: bool(files.world.messages and files.writer.window.used))
    files.world.going_on.set()
    await storing
    assert 0 < max(taken) <= SMALL.upload


async def test_concurrent_uploads_that_fill_the_window_do_not_deadlock(files):
    """Regression (simulation seed 1236): each upload held unsent chunks while it waited for more memory."""
    files.writer.window = Budget(4 * CHUNK_BYTES_MIN + 1024)
    contents = {f"file {number}": os.urandom(6 * CHUNK_BYTES_MIN) for number in range(4)}
    async with asyncio.timeout(30):
        await asyncio.gather(*(files.store(key, content) for key, content in contents.items()))
    for key, content in contents.items():
        assert await files.retrieve(key) == content
    assert files.writer.window.used == 0


async def test_a_buffer_is_not_reused_while_it_is_being_sent_to_a_slow_holder(files):
    """The other holders are a write quorum, so further files are stored while the slow one is still receiving."""
    files.world.slow = {node_id(3)}
    async with asyncio.timeout(20):
        for number in range(5):
            await files.store(f"{number}", os.urandom(2 * CHUNK))
    files.world.going_on.set()
    await files.settle()
    assert len(files.world.stores[node_id(3)].chunks) == 10


async def test_a_cancelled_upload_releases_its_window_and_creates_no_key(files):
    files.world.slow = OTHERS
    storing = asyncio.create_task(files.store("key", os.urandom(20 * CHUNK)))
    await advance_until(lambda: bool(files.world.messages))
    await cancel(storing)
    assert storing.cancelled()
    assert files.writer.window.used == 0
    assert files.catalog.list() == []


async def test_equal_chunks_are_sent_once_and_not_again_with_another_file(files):
    data = b"x" * 30 * CHUNK
    first = await files.store("a", data)
    assert (first.chunks, first.new_chunks) == (30, 1)
    assert len(files.world.sent) == 2, "once to each of the others"
    assert files.world.asked_as_of == [], "what is new here is new to the other nodes, too"
    files.world.sent.clear()
    again = await files.store("b", data)
    assert (again.chunks, again.new_chunks, again.sent_bytes) == (30, 0, 0)
    assert files.world.sent == []
    assert await files.retrieve("b") == data


async def test_a_repeated_upload_sends_only_the_missing_chunks(files):
    files.writer.window_sizes = SMALL
    data = os.urandom(20 * CHUNK)
    with pytest.raises(FileChanged):
        await files.upload(BytesSource(data[: 12 * CHUNK + 1]), len(data))
    held = {node: set(store.chunks) for node, store in files.world.stores.items()}
    assert any(held.values())
    files.world.sent.clear()
    await files.store("key", data)
    assert not [(node, address) for node, address in files.world.sent if address in held[node]]
    assert await files.retrieve("key") == data


def copies_told(files):
    """Return how many chunks each node received, according to the upload's progress reports."""
    copies = [node for _, holders, _ in files.told for node in holders]
    return {copies.count(node_id(number)) for number in (1, 2, 3)}


@pytest.mark.parametrize("windows", [WindowSizes(), SMALL])
async def test_bytes_count_as_fully_copied_after_the_last_copy(files, windows):
    files.writer.window_sizes = windows
    data = os.urandom(2 * CHUNK) + b"\0" * (2 * CHUNK)  # two of the chunks are the same
    await files.store("key", data)
    await files.settle()
    assert sum(everywhere for _, _, everywhere in files.told) == len(data)
    assert copies_told(files) == {4}


async def test_bytes_do_not_count_as_fully_copied_while_a_node_is_unreachable(files):
    files.world.down = {node_id(3)}
    await files.store("key", os.urandom(CHUNK))
    await files.settle()
    assert sum(safe for safe, _, _ in files.told) == CHUNK
    assert not any(everywhere for _, _, everywhere in files.told)


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize(("chunks", "refers"), [(1, 0), (PAGE, 0), (PAGE + 1, 1)])
async def test_full_pages_are_proposed_early_and_the_last_one_with_the_commit(files, chunks, refers):
    data, start = b"x" * ((chunks - 1) * CHUNK) + os.urandom(CHUNK), max(0, chunks - 2) * CHUNK
    stored = await files.store("key", data)
    assert stored.chunks == chunks
    assert await files.retrieve("key", start) == data[start:]
    assert len(files.refers()) == refers
    commit = files.log.commands[-1]
    assert [page.number for page in commit.pages] == [refers + 1]
    pages = [command.page for command in files.refers()] + commit.pages
    assert sum(len(page.addresses) for page in pages) == chunks * 32


async def test_too_few_copies_fail_the_upload_before_the_stream_ends(files):
    files.world.down = set(OTHERS)

    class Endless:
        async def read_into(self, buffer):
            await asyncio.sleep(0)
            buffer[:8] = os.urandom(8)
            return len(buffer)

    async with asyncio.timeout(20):
        with pytest.raises(NotEnoughCopies):
            await files.upload(Endless())
    assert files.log.commands == []


@pytest.mark.usefixtures("small_pages")
async def test_a_refused_page_fails_the_upload(files):
    files.log.failure = Refused("condemned", "a chunk was condemned meanwhile")
    with pytest.raises(Refused):
        await files.store("key", b"x" * ((PAGE + 2) * CHUNK))
    assert files.catalog.list() == []
