"""Chunks stored as one file each: damage, full disks and counting. See also `tests/unit/store`."""

import asyncio
import errno
import os
import shutil
import stat
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import MIB, SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.durable_io import Disk
from dfs_core.store.local import chunk_files as files_module
from dfs_core.store.local.chunk_files import ChunkFiles, Count
from dfs_core.store.local.local_backend import FileChunkStore
from tests.support.crash_disk import RecordingDisk
from tests.support.odd_files import KINDS, make_odd
from tests.unit.store.failing_disks import FailingDisk, file_of

TEA, MILK = Address.of(b"tea"), Address.of(b"milk")


class SlowDisk(Disk):
    """Syncs of files wait until told."""

    def __init__(self) -> None:
        self.waiting = threading.Semaphore(0)
        self.go_on = threading.Event()

    def fsync(self, file: int) -> None:
        self.waiting.release()
        assert self.go_on.wait(30)
        super().fsync(file)


@pytest.mark.real_time  # blocks threads
async def test_a_slow_disk_blocks_neither_the_loop_nor_other_reads(tmp_path):
    disk = SlowDisk()
    disk.go_on.set()
    store = await FileChunkStore.open(tmp_path, disk=disk)
    await store.put(MILK, b"milk")
    disk.go_on.clear()
    async with asyncio.TaskGroup() as group:
        put = group.create_task(store.put(TEA, b"tea"))
        assert await store.get(MILK) == b"milk"
        assert not put.done()
        disk.go_on.set()
    assert put.result() is True
    await store.close()


@pytest.mark.real_time  # blocks threads
async def test_puts_of_different_chunks_sync_concurrently(tmp_path):
    disk = SlowDisk()
    store = await FileChunkStore.open(tmp_path, disk=disk, packed_bytes=-1)
    async with asyncio.TaskGroup() as group:
        for chunk in (b"tea", b"milk"):
            group.create_task(store.put(Address.of(chunk), chunk))
        for _ in range(2):
            assert await asyncio.to_thread(disk.waiting.acquire, timeout=30)
        disk.go_on.set()
    assert await store.which([TEA, MILK]) == [True, True]
    await store.close()


def opened(folder: Path, *, disk: Disk | None = None, capacity_bytes: int | None = None) -> ChunkFiles:
    files = ChunkFiles(folder, capacity_bytes=capacity_bytes, durability="durable", disk=disk or Disk())
    files.open()
    return files


@pytest.fixture
def files(tmp_path):
    files = opened(tmp_path)
    yield files
    assert list((tmp_path / "tmp").iterdir()) == [], "no call leaves a temporary file"


def test_a_chunk_is_a_file_named_by_its_address_in_its_partition(files, tmp_path):
    files.put(TEA, b"tea", True)
    path = file_of(tmp_path, TEA)
    assert path.read_bytes() == b"tea"
    assert int(path.parent.name, 16) == TEA.partition
    assert stat.S_IMODE(path.stat().st_mode) == 0o600, "others may not read it"
    assert {stat.S_IMODE(folder.stat().st_mode) for folder in (path.parent, path.parent.parent)} == {0o700}


def test_foreign_files_in_the_chunk_folder_are_ignored(files, tmp_path):
    files.put(TEA, b"tea", True)
    bucket = file_of(tmp_path, TEA).parent
    (bucket / ".DS_Store").write_bytes(b"x")
    (bucket / str(TEA).upper()).write_bytes(b"x")
    (bucket / f"{str(TEA)[:-1]}").write_bytes(b"x")
    (bucket / f"000{str(TEA)[3:]}").write_bytes(b"x")
    other = tmp_path / "chunks" / "000"
    other.mkdir()
    (other / str(TEA)).write_bytes(b"tea, copied to where it does not belong")
    (tmp_path / "chunks" / "README").write_bytes(b"x")
    (tmp_path / "chunks" / "fff").write_bytes(b"a file where a bucket belongs")
    assert files.page(None, 10) == [(TEA, 3)]
    assert opened(tmp_path).usage().chunks == 1


def flip(path: Path, index: int) -> None:
    data = bytearray(path.read_bytes())
    data[index] ^= 1
    path.write_bytes(data)


def swap(tea: Path, milk: Path) -> None:
    aside = tea.with_name("aside")
    tea.rename(aside)
    milk.rename(tea)
    aside.rename(milk)


DAMAGES = {
    "first byte flipped": lambda tea, _: flip(tea, 0),
    "last byte flipped": lambda tea, _: flip(tea, -1),
    "cut by one byte": lambda tea, _: os.truncate(tea, 2),
    "empty": lambda tea, _: os.truncate(tea, 0),
    "one byte too many": lambda tea, _: os.truncate(tea, 4),
    "all zeros": lambda tea, _: tea.write_bytes(bytes(3)),
    "larger than any chunk": lambda tea, _: os.truncate(tea, SEALED_BYTES_MAX + 1),
    "swapped with another": swap,
    **{kind: lambda tea, _, kind=kind: make_odd(tea, kind) for kind in KINDS},
}


@pytest.fixture
def damaged(files: ChunkFiles, tmp_path: Path, request: pytest.FixtureRequest) -> ChunkFiles:
    files.put(TEA, b"tea", True)
    files.put(MILK, b"milk", True)
    DAMAGES[request.param](file_of(tmp_path, TEA), file_of(tmp_path, MILK))
    return files


@pytest.mark.parametrize("damaged", DAMAGES, indirect=True)
def test_a_damaged_chunk_is_never_returned_and_a_new_put_replaces_it(damaged, tmp_path):
    with pytest.raises(ChunkCorrupt, match=str(TEA)):
        damaged.get(TEA, True)
    assert damaged.put(TEA, b"tea", True) is True
    assert damaged.get(TEA, True) == b"tea"
    assert os.path.lexists(tmp_path / "quarantine" / str(TEA)), "the damaged bytes are kept"


@pytest.mark.parametrize("damaged", DAMAGES, indirect=True)
def test_a_damaged_chunk_can_be_quarantined(damaged, tmp_path):
    assert damaged.examine(TEA) is False
    assert damaged.which([TEA]) == [False]
    assert os.path.lexists(tmp_path / "quarantine" / str(TEA))
    with pytest.raises(ChunkNotFound):
        damaged.get(TEA, True)


@pytest.mark.parametrize("damaged", ["empty", "larger than any chunk", *KINDS], indirect=True)
def test_a_listing_includes_entries_that_cannot_be_valid_chunks(damaged):
    sizes = dict(damaged.page(None, 10))
    assert sizes[TEA] == 0 or sizes[TEA] > SEALED_BYTES_MAX


def test_a_chunk_that_cannot_be_opened_stays_in_place(files, tmp_path, monkeypatch):
    files.put(TEA, b"tea", True)
    opened = os.open

    def refused(path, *arguments, **options):
        if str(path) == str(file_of(tmp_path, TEA)):
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)
        return opened(path, *arguments, **options)

    monkeypatch.setattr(os, "open", refused)
    assert files.examine(TEA) is False
    assert file_of(tmp_path, TEA).read_bytes() == b"tea"


def test_every_damaged_copy_is_kept(files, tmp_path):
    for mud in (b"mud", b"clay", b"dirt"):
        files.put(TEA, mud, False)
        files.examine(TEA)
    assert sorted(path.read_bytes() for path in (tmp_path / "quarantine").iterdir()) == [b"clay", b"dirt", b"mud"]


@pytest.mark.parametrize(
    "kind", ["make_folder", "create", "write", "sync", "rename", "sync_folder", "sync_folder in chunks"]
)
@pytest.mark.parametrize(
    ("number", "error"),
    [(errno.ENOSPC, StoreFull), (errno.EDQUOT, StoreFull), (errno.EROFS, StoreError), (errno.EIO, StoreError)],
)
def test_a_failed_put_leaves_no_file_and_later_puts_succeed(tmp_path, kind, number, error):
    disk = FailingDisk(number, kind, armed=False)
    files = opened(tmp_path, disk=disk)
    disk.armed = True
    with pytest.raises(StoreError, match=os.strerror(number)) as raised:
        files.put(TEA, b"tea", True)
    assert type(raised.value) is error
    assert files.which([TEA]) == [False]
    assert files.page(None, 10) == []
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []
    assert (files.usage().chunks, files.usage().stored_bytes) == (0, 0)
    disk.armed = False
    assert files.put(TEA, b"tea", True) is True


def test_a_damaged_copy_is_kept_if_there_is_no_space_for_a_new_one(tmp_path):
    disk = FailingDisk(errno.ENOSPC, "write", armed=False)
    files = opened(tmp_path, disk=disk)
    files.put(TEA, b"mud", False)
    disk.armed = True
    with pytest.raises(StoreFull):
        files.put(TEA, b"tea", True)
    assert files.get(TEA, False) == b"mud"


def space(free_bytes: int, inodes: int = 1000) -> SimpleNamespace:
    return SimpleNamespace(f_frsize=1, f_blocks=1000 * MIB, f_bavail=free_bytes, f_files=1000, f_favail=inodes)


def filled_to(monkeypatch: pytest.MonkeyPatch, free_bytes: int, *, inodes: int = 1000) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: space(free_bytes, inodes))


def test_a_disk_at_its_reserve_refuses_chunks_and_still_deletes(files, monkeypatch):
    files.put(MILK, b"milk", True)
    filled_to(monkeypatch, 64 * MIB + 2)
    with pytest.raises(StoreFull, match="free up space or add a node"):
        files.put(TEA, b"tea", True)
    assert files.usage().free_bytes == 2
    assert files.put(MILK, b"milk", True) is False, "what is here needs no room"
    assert files.delete(MILK) is True
    filled_to(monkeypatch, 64 * MIB + 3)
    assert files.put(TEA, b"tea", True) is True


def test_a_disk_below_its_reserve_or_with_few_inodes_is_full(files, monkeypatch):
    filled_to(monkeypatch, 100 * MIB, inodes=10)
    assert files.usage().free_bytes == 36 * MIB
    for free_bytes, inodes in ((100 * MIB, 9), (5, 10)):
        filled_to(monkeypatch, free_bytes, inodes=inodes)
        assert files.usage().free_bytes == 0


class CountingDisk(Disk):
    """Knows at once what was written to it, as `statvfs` does."""

    def __init__(self) -> None:
        self.written: list[int] = []

    def write(self, file, *parts):
        data = b"".join(parts)
        super().write(file, data)
        self.written.append(len(data))

    def fsync(self, file: int) -> None:
        time.sleep(0.001)
        super().fsync(file)


@pytest.mark.parametrize("limit", ["capacity", "disk"])
def test_concurrent_puts_use_exactly_the_space_that_is_free(tmp_path, monkeypatch, limit):
    disk = CountingDisk()
    files = opened(tmp_path, disk=disk, capacity_bytes=11 if limit == "capacity" else None)
    if limit == "disk":
        monkeypatch.setattr(os, "statvfs", lambda _: space(64 * MIB + 11 - sum(disk.written)))
    chunks = [b"%03d" % number for number in range(20)]

    def put(chunk: bytes) -> bool:
        try:
            return files.put(Address.of(chunk), chunk, True)
        except StoreFull:
            return False

    with ThreadPoolExecutor(8) as threads:
        assert sum(threads.map(put, chunks)) == 3
    assert (files.usage().stored_bytes, files.usage().free_bytes) == (9, 2)


def test_chunks_on_an_unmounted_disk_are_an_error_and_not_missing(files, tmp_path):
    files.put(TEA, b"tea", True)
    (tmp_path / "chunks").rename(tmp_path / "away")
    calls = [
        lambda: files.get(TEA, True),
        lambda: files.which([TEA]),
        lambda: files.delete(TEA),
        lambda: files.put(MILK, b"milk", True),
        lambda: files.page(None, 1),
        files.usage,
    ]
    for call in calls:
        with pytest.raises(StoreError, match="mounted"):
            call()
    assert not (tmp_path / "chunks").exists(), "nothing is made on the disk beneath"
    (tmp_path / "away").rename(tmp_path / "chunks")


class PausingDisk(Disk):
    """Stops in the sync of a bucket's folder until told to go on."""

    def __init__(self) -> None:
        self.reached, self.go_on = threading.Event(), threading.Event()

    def fsync_directory(self, path: str) -> None:
        if Path(path).parent.name == "chunks":
            self.reached.set()
            assert self.go_on.wait(30)
        super().fsync_directory(path)


def test_a_chunk_counts_as_held_only_once_its_name_is_durable(tmp_path):
    disk = PausingDisk()
    files = opened(tmp_path, disk=disk)
    with ThreadPoolExecutor(2) as threads:
        first = threads.submit(files.put, TEA, b"tea", True)
        assert disk.reached.wait(30)
        second = threads.submit(files.put, TEA, b"tea", True)
        assert files.get(TEA, True) == b"tea", "it can be read"
        assert files.which([TEA]) == [False], "it is not answered for"
        assert files.page(None, 10) == []
        assert not second.done(), "the second put may not say 'it was here' either"
        disk.go_on.set()
        assert (first.result(30), second.result(30)) == (True, False)
    assert files.which([TEA]) == [True]


def test_a_clean_close_keeps_the_count_and_a_crash_counts_again(tmp_path):
    files = opened(tmp_path)
    files.put(TEA, b"tea", True)
    files.close()
    assert (tmp_path / "chunks.count").exists()
    again = opened(tmp_path)
    assert not (tmp_path / "chunks.count").exists(), "taken away before anything changes"
    again.put(MILK, b"milk", True)
    after_crash = opened(tmp_path)
    for store in (again, after_crash):
        assert (store.usage().chunks, store.usage().stored_bytes) == (2, 7)


def test_a_relaxed_store_is_counted_and_synced_at_the_next_start(tmp_path):
    files = ChunkFiles(tmp_path, capacity_bytes=None, durability="relaxed", disk=Disk())
    files.open()
    files.put(TEA, b"tea", True)
    files.close()
    disk = RecordingDisk()
    assert opened(tmp_path, disk=disk).usage().chunks == 1
    assert [step.path for step in disk.steps if step.kind == "sync_below"] == [str(tmp_path / "chunks")]


def test_a_closed_store_refuses_changes(files):
    files.put(TEA, b"tea", True)
    files.close()
    files.close()
    with pytest.raises(ValueError, match="closed"):
        files.put(MILK, b"milk", True)
    with pytest.raises(ValueError, match="closed"):
        files.delete(TEA)


def test_files_deleted_by_others_are_subtracted_from_the_count(files, tmp_path):
    files.put(TEA, b"tea", True)
    files.put(MILK, b"milk", True)
    file_of(tmp_path, TEA).unlink()
    with pytest.raises(ChunkNotFound):
        files.get(TEA, True)
    assert files.usage().chunks == 2
    files.recount()
    usage = files.usage()
    assert (usage.chunks, usage.stored_bytes) == (1, 4)


PINNED = b'dfsC1\n{"chunks": 3, "bytes": 4096}\n'  # a document at rest: changing this needs a new format


def test_the_count_file_has_the_documented_format():
    assert files_module.encode_count(Count(3, 4096)) == PINNED
    assert files_module.decode_count(PINNED) == Count(3, 4096)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"dfsC2\n{}",
        b"dfsC1\n",
        b"dfsC1\n{",
        b"dfsC1\n[]",
        b'dfsC1\n{"chunks": 3}',
        b'dfsC1\n{"chunks": "3", "bytes": 1}',
        b'dfsC1\n{"chunks": -1, "bytes": 1}',
        b'dfsC1\n{"chunks": 1.5, "bytes": 1}',
        b'dfsC1\n{"chunks": true, "bytes": 1}',
        b"dfsC1\n\xff",
    ],
)
def test_an_invalid_count_file_is_ignored_and_deleted(tmp_path, data):
    (tmp_path / "chunks.count").write_bytes(data)
    assert files_module.take_count(str(tmp_path), Disk()) is None
    assert not (tmp_path / "chunks.count").exists()


@pytest.mark.real_time  # blocks threads
@pytest.mark.parametrize("fails", [False, True])
async def test_a_caller_cancelled_repeatedly_waits_for_its_thread(caplog, fails):
    started, go_on = asyncio.Event(), threading.Event()
    ended: list[bool] = []
    loop = asyncio.get_running_loop()

    def work() -> None:
        loop.call_soon_threadsafe(started.set)
        assert go_on.wait(30)
        ended.append(True)
        if fails:
            raise OSError("late")

    caller = asyncio.ensure_future(finish_in_thread(work))
    await started.wait()
    for _ in range(3):
        caller.cancel()
        await asyncio.sleep(0)
        assert not caller.done()
    go_on.set()
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert ended == [True]
    del caller
    assert caplog.records == [], "no error counts as unhandled"


@pytest.mark.parametrize("written_first", [True, False])
def test_a_vanished_partition_is_reported_once_and_created_again_durably(tmp_path, monkeypatch, written_first):
    disk, synced = Disk(), []
    files = ChunkFiles(tmp_path, capacity_bytes=None, durability="durable", disk=disk)
    files.open()
    files.put(TEA, b"tea", True)
    assert not files.take_loss()
    shutil.rmtree(file_of(tmp_path, TEA).parent)
    monkeypatch.setattr(disk, "fsync_directory", synced.append)
    if not written_first:
        files.recount()  # by the scrub, which tells nobody
        assert files.take_loss()
    assert files.put(TEA, b"tea", True)
    assert synced == [str(tmp_path / "chunks"), str(file_of(tmp_path, TEA).parent)]
    assert [files.take_loss(), files.take_loss()] == [written_first, False]


def test_no_partition_is_created_in_an_empty_directory_beneath_an_unmounted_disk(files, tmp_path, monkeypatch):
    files.put(TEA, b"tea", True)
    shutil.rmtree(file_of(tmp_path, TEA).parent)
    real = os.stat

    def on_another_device(path, **options):
        mode, inode, device, *rest = real(path, **options)
        return os.stat_result((mode, inode, device + 1, *rest))

    with monkeypatch.context() as unmounted:
        unmounted.setattr(os, "stat", on_another_device)
        for call in (lambda: files.put(TEA, b"tea", True), files.take_loss):
            with pytest.raises(StoreError, match="mounted"):
                call()
    assert not any((tmp_path / "chunks").iterdir())
