"""Chunks in packs: damage to any byte, full and failing disks, compaction, and downgrading."""

import errno
import os
import random
import shutil
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from dfs_core.encoding.marker_format import Marker
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import KIB, MIB, PACKED_BYTES_MAX
from dfs_core.model.ids import Address, ClusterId, NodeId
from dfs_core.store import directory_usage
from dfs_core.store.data_dir import DataDir
from dfs_core.store.durable_io import Disk
from dfs_core.store.local import pack_deletions, pack_index_cache, packs
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.local.pack_format import RECORD_BYTES
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.crash_disk import RecordingDisk
from tests.support.damaged_files import damage
from tests.support.odd_files import KINDS, lengthen, make_odd
from tests.support.virtual_time import advance_until
from tests.unit.store.failing_disks import FailingDisk

CHUNKS = {Address.of(chunk): chunk for chunk in (b"tea" * 4, b"milk" * 4, b"honey" * 4, b"sugar" * 4)}
TEA, MILK, HONEY, SUGAR = CHUNKS


@pytest.fixture(autouse=True)
def not_in_the_background(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FileChunkStore, "compact_soon", lambda store: None)


def files_in(folder, ending):
    return sorted(path for path in folder.glob("packs/*") if path.suffix == ending and path.name != "deleted")


async def filled(folder):
    store = await FileChunkStore.open(folder)
    await store.put_many(list(CHUNKS.items()))
    return store


async def intact(folder):
    """The chunks that a start finds and can read."""
    store = await FileChunkStore.open(folder)
    found = set()
    for address, chunk in CHUNKS.items():
        try:
            assert await store.get(address) == chunk
            found.add(address)
        except (ChunkNotFound, ChunkCorrupt):
            continue
    await store.close()
    return found


async def test_many_chunks_are_stored_and_deleted_with_one_sync_each(tmp_path):
    disk = RecordingDisk()
    store = await FileChunkStore.open(tmp_path, disk=disk)
    await store.put(TEA, CHUNKS[TEA])  # creates the pack and the list of deletions
    disk.steps.clear()
    chunks = {Address.of(chunk): chunk for chunk in (b"%d" % number for number in range(200))}
    assert await store.put_many(list(chunks.items())) == [True] * 200
    assert [step.kind for step in disk.steps].count("sync") == 1
    disk.steps.clear()
    assert await store.delete_many(list(chunks)) == [True] * 200
    assert [step.kind for step in disk.steps].count("sync") == 1
    await store.close()


@pytest.mark.slow
@pytest.mark.parametrize("with_index", [True, False])
async def test_a_damaged_byte_loses_at_most_its_own_chunk(tmp_path, with_index):
    (tmp_path / "sound").mkdir()
    await (await filled(tmp_path / "sound")).close()
    (pack,) = files_in(tmp_path / "sound", "")
    data, ends = pack.read_bytes(), []
    for chunk in CHUNKS.values():
        ends.append((ends[-1] if ends else 0) + RECORD_BYTES + len(chunk))
    assert len(data) == ends[-1]
    for at in range(0, len(data), 3):
        folder = tmp_path / str(at)
        shutil.copytree(tmp_path / "sound", folder)
        files_in(folder, "")[0].write_bytes(data[:at] + bytes([data[at] ^ 0x10]) + data[at + 1 :])
        if not with_index:
            files_in(folder, ".index")[0].unlink()
        damaged = list(CHUNKS)[next(number for number, end in enumerate(ends) if at < end)]
        assert await intact(folder) >= CHUNKS.keys() - {damaged}, f"byte {at}"
        shutil.rmtree(folder)


async def test_a_damaged_or_truncated_index_is_rebuilt(tmp_path):
    await (await filled(tmp_path)).close()
    (index,) = files_in(tmp_path, ".index")
    data = index.read_bytes()
    for at in range(0, len(data), 7):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]):
            index.write_bytes(damaged)
            assert await intact(tmp_path) == CHUNKS.keys()
            assert index.read_bytes() == data


@pytest.mark.parametrize(("ending", "bit"), [("", 12), ("", 31), ("", 32), ("", 40), (".index", 12), (".index", 40)])
async def test_packs_with_a_wrong_size_lose_nothing(tmp_path, monkeypatch, ending, bit):
    monkeypatch.setattr(packs, "PACK_BYTES", 1 << 20)  # as much of a longer index is read
    for address, chunk in CHUNKS.items():  # in a pack each
        store = await FileChunkStore.open(tmp_path)
        await store.put(address, chunk)
        await store.close()
    sizes = {path: path.stat().st_size for path in files_in(tmp_path, ending)}
    for path in sizes:
        lengthen(path, 1 << bit)
    assert packs.open_packs_read_only(tmp_path).totals.chunks == 4
    assert await intact(tmp_path) == CHUNKS.keys()
    assert {path: path.stat().st_size for path in sizes} == sizes
    lengthen(files_in(tmp_path, "")[0])
    files_in(tmp_path, ".index")[0].unlink()
    assert await intact(tmp_path) == CHUNKS.keys(), "nor does one without an index"


@pytest.mark.parametrize("kind", KINDS)
async def test_a_pack_that_is_no_longer_a_regular_file_loses_only_its_own_chunks(tmp_path, kind):
    for group in ((TEA, MILK), (HONEY, SUGAR)):
        store = await FileChunkStore.open(tmp_path)
        await store.put_many([(address, CHUNKS[address]) for address in group])
        await store.close()
    make_odd(files_in(tmp_path, "")[0], kind)
    assert await intact(tmp_path) in ({TEA, MILK}, {HONEY, SUGAR})
    store = await filled(tmp_path)  # as repair does
    assert [await store.get(address) for address in CHUNKS] == list(CHUNKS.values())
    await store.close()


async def test_a_list_of_deletions_with_a_corrupt_size_is_still_read_and_extended(tmp_path):
    store = await filled(tmp_path)
    await store.delete(TEA)
    await store.close()
    lengthen(tmp_path / "packs" / "deleted")
    store = await FileChunkStore.open(tmp_path)
    assert await store.which(list(CHUNKS)) == [False, True, True, True]
    await store.delete(MILK)
    await store.close()
    assert await intact(tmp_path) == {HONEY, SUGAR}


async def test_damage_to_the_list_of_deletions_loses_no_chunk(tmp_path):
    store = await filled(tmp_path)
    await store.delete_many([TEA, MILK])
    await store.close()
    deletions = tmp_path / "packs" / "deleted"
    data = deletions.read_bytes()
    assert await intact(tmp_path) == {HONEY, SUGAR}
    for at in range(60):
        deletions.write_bytes(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :])
        assert await intact(tmp_path) >= {HONEY, SUGAR}
    deletions.unlink()
    assert await intact(tmp_path) == CHUNKS.keys(), "they are deleted again by the cluster"


class BadSector:
    """A block of a file that cannot be read: reading ends before it, and fails in it."""

    def __init__(self, path, at):
        self._file, self._at, self._pread = path.stat().st_ino, at, os.pread

    def pread(self, file: int, size: int, at: int) -> bytes:
        if os.fstat(file).st_ino == self._file and at < self._at + 4096 and at + size > self._at:
            if at >= self._at:
                raise OSError(errno.EIO, "a bad sector")
            size = self._at - at
        return self._pread(file, size, at)


async def test_a_bad_sector_in_the_list_of_deletions_stops_neither_a_node_nor_a_reader(tmp_path, monkeypatch):
    store = await filled(tmp_path)
    await store.delete_many([TEA, MILK])
    await store.close()
    monkeypatch.setattr(os, "pread", BadSector(tmp_path / "packs" / "deleted", 0).pread)
    assert packs.open_packs_read_only(tmp_path).totals.chunks == 4
    store = await FileChunkStore.open(tmp_path)
    assert await store.which(list(CHUNKS)) == [True] * 4, "they are deleted again by the cluster"
    assert await store.delete_many([TEA, MILK]) == [True, True]
    await store.close()


async def test_a_bad_sector_in_a_pack_hides_no_chunk_behind_it(tmp_path, monkeypatch):
    store = await FileChunkStore.open(tmp_path)
    chunks = {Address.of(chunk): chunk for chunk in (b"%4d" % number * 1006 for number in range(5))}
    await store.put_many(list(chunks.items()))
    await store.close()
    files_in(tmp_path, ".index")[0].unlink()
    assert 4096 - RECORD_BYTES < RECORD_BYTES + 4024 < 4096, "the second record begins before the bad sector"
    monkeypatch.setattr(os, "pread", BadSector(files_in(tmp_path, "")[0], 4096).pread)
    store = await FileChunkStore.open(tmp_path)
    assert await store.which(list(chunks)) == [True, False, False, True, True]
    await store.close()


async def test_a_damaged_chunk_is_kept_in_quarantine_and_replaced(tmp_path):
    store = await filled(tmp_path)
    chunk = chunks_on_disk(tmp_path)[str(TEA)]
    chunk.write_bytes(b"mud" * 4)
    with pytest.raises(ChunkCorrupt):
        await store.get(TEA)
    assert await store.put(TEA, CHUNKS[TEA]) is True
    assert await store.get(TEA) == CHUNKS[TEA]
    assert (tmp_path / "quarantine" / str(TEA)).read_bytes() == b"mud" * 4
    await store.close()
    assert await intact(tmp_path) == CHUNKS.keys()


async def test_a_damaged_chunk_does_not_count_even_if_the_disk_is_too_full_to_quarantine_it(tmp_path):
    disk = FailingDisk(errno.ENOSPC, "create", "write", armed=False)
    store = await FileChunkStore.open(tmp_path, disk=disk)
    await store.put(TEA, CHUNKS[TEA])
    chunks_on_disk(tmp_path)[str(TEA)].write_bytes(b"mud" * 4)
    disk.armed = True
    assert await store.quarantine(TEA)
    assert not await store.has(TEA)
    disk.armed = False
    assert await store.put(TEA, CHUNKS[TEA]) is True
    assert await store.get(TEA) == CHUNKS[TEA]
    await store.close()


async def test_packs_deleted_by_another_program_are_missing_and_a_missing_folder_is_an_error(tmp_path):
    store = await filled(tmp_path)
    files_in(tmp_path, "")[0].unlink()
    with pytest.raises(ChunkNotFound):
        await store.get(TEA)
    assert await store.which(list(CHUNKS)) == [False] * 4
    assert (await store.usage()).chunks == 0
    await store.close()
    shutil.rmtree(tmp_path / "packs")
    store = await filled(tmp_path)
    (tmp_path / "packs").rename(tmp_path / "elsewhere")
    for ask in (store.get(TEA), store.which([TEA]), store.recount()):
        with pytest.raises(StoreError, match="mounted"):
            await ask
    (tmp_path / "elsewhere").rename(tmp_path / "packs")
    assert await store.get(TEA) == CHUNKS[TEA]
    await store.close()


async def test_a_full_disk_refuses_new_chunks_loses_none_and_deletes(tmp_path):
    disk = FailingDisk(errno.ENOSPC, "create", "write", armed=False)
    store = await FileChunkStore.open(tmp_path, disk=disk)
    await store.put_many([(address, CHUNKS[address]) for address in (TEA, MILK, HONEY)])
    await store.delete(HONEY)
    disk.armed = True
    with pytest.raises(StoreFull):
        await store.put(SUGAR, CHUNKS[SUGAR])
    assert await store.which(list(CHUNKS)) == [True, True, False, False]
    assert await store.delete_many([MILK, TEA]) == [True, True]
    await store.compact()
    assert files_in(tmp_path, "") == [], "the space is free"
    disk.armed = False
    await store.put(SUGAR, CHUNKS[SUGAR])
    await store.close()
    assert await intact(tmp_path) == {SUGAR}


@pytest.mark.parametrize("size", [8, PACKED_BYTES_MAX + 1])
async def test_a_full_chunk_store_reclaims_the_space_of_deleted_chunks(tmp_path, monkeypatch, size):
    monkeypatch.setattr(packs, "PACK_BYTES", 1)
    store = await filled(tmp_path)  # a full pack
    await store.delete(TEA)
    garbage = files_in(tmp_path, "")
    monkeypatch.undo()  # from here on, compaction begins by itself
    store.set_capacity(0)
    with pytest.raises(StoreFull):
        await store.put(Address.of(bytes(size)), bytes(size))
    await advance_until(lambda: not garbage[0].exists())
    assert await store.which(list(CHUNKS)) == [False, True, True, True]
    await store.close()


async def test_a_few_deleted_chunks_are_reclaimed_once_space_is_low(tmp_path, monkeypatch):
    monkeypatch.setattr(packs, "PACK_BYTES", 4 * MIB)
    contents = [os.urandom(256 * KIB) for _ in range(128)]
    addresses = [*map(Address.of, contents)]
    store = await FileChunkStore.open(tmp_path)
    for at in range(0, 128, 16):
        await store.put_many([*zip(addresses[at : at + 16], contents[at : at + 16], strict=True)])

    def on_disk() -> int:
        with suppress(FileNotFoundError):  # a pack may go meanwhile
            return sum(path.stat().st_size for path in files_in(tmp_path, ""))
        return on_disk()

    await store.delete_many(addresses[::8])
    await store.compact()
    assert on_disk() > 32 * MIB, "there is plenty of room"
    store.set_capacity((await store.usage()).stored_bytes + 12 * MIB)
    monkeypatch.undo()  # from here on, compaction begins by itself
    await store.usage()  # as each heartbeat does
    await advance_until(lambda: on_disk() < 31 * MIB)
    assert await store.which(addresses) == [at % 8 > 0 for at in range(128)]
    await store.close()


class NearlyFullDisk(Disk):
    """Has no room for a file larger than `free_bytes`."""

    free_bytes = 1 << 30

    def write(self, file, *parts):
        data = b"".join(parts)
        if len(data) > self.free_bytes:
            raise OSError(errno.ENOSPC, "as the test wants it")
        super().write(file, data)


async def test_the_list_of_deletions_needs_only_the_space_of_packs_that_are_there(tmp_path, monkeypatch):
    monkeypatch.setattr(pack_deletions, "PREALLOCATED_SLOTS", 4)
    for _ in range(4):  # each start begins a new pack, which is then emptied
        store = await filled(tmp_path)
        await store.delete_many(list(CHUNKS))
        await store.close()
        store = await FileChunkStore.open(tmp_path)
        await store.compact()
        await store.close()
    assert (tmp_path / "packs" / "deleted").stat().st_size <= 2 * 4 * 20
    disk = NearlyFullDisk()
    store = await FileChunkStore.open(tmp_path, disk=disk)
    await store.put_many(list(CHUNKS.items()))
    disk.free_bytes = 2 * 20
    assert await store.delete_many([TEA, MILK]) == [True, True]
    disk.free_bytes = 4 * 20
    assert await store.delete_many([HONEY, SUGAR]) == [True, True]
    await store.close()
    assert await intact(tmp_path) == set()


async def test_after_a_failed_sync_nothing_is_added_to_that_pack(tmp_path):
    disk = FailingDisk(errno.EIO, "sync", armed=False)
    store = await FileChunkStore.open(tmp_path, disk=disk)
    await store.put(TEA, CHUNKS[TEA])
    (first,) = files_in(tmp_path, "")
    size = first.stat().st_size
    disk.armed = True
    with pytest.raises(StoreError):
        await store.put(MILK, CHUNKS[MILK])
    assert await store.which([TEA, MILK]) == [True, False]
    disk.armed = False
    assert await store.put(MILK, CHUNKS[MILK]) is True
    assert first.stat().st_size == size
    assert len(files_in(tmp_path, "")) == 2
    await store.close()
    assert await intact(tmp_path) == {TEA, MILK}


async def test_compaction_resumes_after_running_out_of_file_descriptors(tmp_path, monkeypatch):
    await (await filled(tmp_path)).close()
    store = await FileChunkStore.open(tmp_path)
    await store.delete_many([TEA, MILK])
    with monkeypatch.context() as short, pytest.raises(StoreError, match="ulimit"):
        damage(short, files_in(tmp_path, "")[0], number=errno.EMFILE)
        await store.compact()
    await store.compact()
    (pack,) = files_in(tmp_path, "")
    assert pack.stat().st_size == sum(RECORD_BYTES + len(CHUNKS[address]) for address in (HONEY, SUGAR))
    await store.close()


@pytest.fixture
def small_packs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packs, "PACK_BYTES", 2000)
    monkeypatch.setattr(packs, "MOVED_BYTES", 300)
    monkeypatch.setattr(packs, "LONG_STEP_CHUNKS", 2)
    monkeypatch.setattr(pack_deletions, "PREALLOCATED_SLOTS", 8)


@pytest.mark.slow
@pytest.mark.usefixtures("small_packs")
@pytest.mark.parametrize("seed", range(4))
async def test_after_any_sequence_exactly_the_undeleted_chunks_are_stored(tmp_path, seed):
    """Random changes, with clean and sudden ends of the process in between, and chunks on both sides of the limit."""
    dice = random.Random(seed)
    made = [dice.randbytes(dice.choice([0, 1, 50, 199, 200, 201, 400])) for _ in range(150)]
    known = {Address.of(chunk): chunk for chunk in made}
    held: dict[Address, bytes] = {}
    store = await FileChunkStore.open(tmp_path, packed_bytes=200, durability="relaxed")
    for _ in range(120):
        some = dice.sample(list(known), dice.randrange(1, 20))
        match dice.choice(["put", "put", "delete", "delete", "compact", "stop", "kill", "damage"]):
            case "put":
                assert await store.put_many([(each, known[each]) for each in some]) == [
                    each not in held for each in some
                ]
                held |= {each: known[each] for each in some}
            case "delete":
                assert await store.delete_many(some) == [each in held for each in some]
                for each in some:
                    held.pop(each, None)
            case "compact":
                await store.compact()
                size = sum(path.stat().st_size for path in files_in(tmp_path, ""))
                assert size <= 1.4 * sum(len(chunk) + RECORD_BYTES for chunk in held.values()) + 2000
            case "stop":
                await store.close()
                store = await FileChunkStore.open(tmp_path, packed_bytes=200, durability="relaxed")
            case "kill":
                store = await FileChunkStore.open(tmp_path, packed_bytes=dice.choice([200, -1]), durability="relaxed")
            case "damage" if held:
                victim = dice.choice(list(held))
                if held[victim]:
                    chunks_on_disk(tmp_path)[str(victim)].write_bytes(bytes(len(held[victim])))
                    assert await store.quarantine(victim) is any(held[victim])
                    if any(held[victim]):
                        del held[victim]
        assert await store.list(None, 1000) == sorted((each, len(chunk)) for each, chunk in held.items())
        usage = await store.usage()
        assert (usage.chunks, usage.stored_bytes) == (len(held), sum(map(len, held.values())))
    for address, chunk in held.items():
        assert await store.get(address) == chunk
    assert set(chunks_on_disk(tmp_path)) == {str(address) for address in held}
    await store.close()


@pytest.mark.usefixtures("small_packs")
async def test_readers_find_chunks_while_they_are_moved(tmp_path):
    chunks = {Address.of(chunk): chunk for chunk in (b"%d" % number * 30 for number in range(100))}
    store = await FileChunkStore.open(tmp_path)
    await store.put_many(list(chunks.items()))
    await store.delete_many(list(chunks)[::2])
    kept = list(chunks)[1::2]
    while await store.compact_step():
        for address in kept[::7]:
            assert await store.get(address) == chunks[address]
        assert await store.get_many(kept) == [chunks[address] for address in kept]
    await store.close()


async def test_get_many_reads_no_more_bytes_than_its_limit(tmp_path):
    chunks = {Address.of(chunk): chunk for chunk in (b"a" * 30, b"b" * 50, b"c" * 20)}
    store = await FileChunkStore.open(tmp_path)
    await store.put_many(list(chunks.items()))
    assert await store.get_many([*chunks, *chunks], 59) == [b"a" * 30, None, b"c" * 20, None, None, None]
    await store.close()


async def test_get_many_reads_small_chunk_files_up_to_the_first_large_one(tmp_path):
    chunks = [b"a" * 30, b"b" * 50, bytes(PACKED_BYTES_MAX + 1), b"c" * 20]
    addresses = [Address.of(chunk) for chunk in chunks]
    store = await FileChunkStore.open(tmp_path, packed_bytes=-1)
    await store.put_many(list(zip(addresses, chunks, strict=True)))
    assert await store.get_many([Address.of(b"absent"), *addresses]) == [None, *chunks[:2], None, None]
    assert await store.get_many(addresses, 79) == [chunks[0], None, None, None]
    await store.close()


@pytest.fixture
def node_folder(tmp_path):
    with DataDir.create(tmp_path / "node") as folder:
        folder.commit(Marker(ClusterId(b"c" * 16), NodeId(b"n" * 32), "full", 1 << 30))
    yield tmp_path / "node"


def format_of(folder):
    with DataDir.open(folder) as opened:
        return opened.marker.format


async def test_a_start_reads_the_indexes_of_many_packs_from_one_file_that_may_be_damaged(tmp_path, monkeypatch):
    monkeypatch.setattr(pack_index_cache, "PACKS_MIN", 1)
    monkeypatch.setattr(packs, "read_or_empty", lambda path, most: opened.append(path) or Path(path).read_bytes())
    for chunk in CHUNKS.items():  # each start begins a pack
        opened, store = [], await FileChunkStore.open(tmp_path)
        await store.put_many([chunk])
        await store.close()
    cache = tmp_path / "packs/indexes"
    whole = cache.read_bytes()
    flipped = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in range(0, len(whole), 11)]
    for content in (whole, b"", whole[:-1], whole * 3, *flipped):
        cache.write_bytes(content)
        assert await intact(tmp_path) == set(CHUNKS)
        opened = []
        assert await intact(tmp_path) == set(CHUNKS)
        assert opened == []
        assert cache.stat().st_size < 2 * len(whole)


async def test_compaction_needs_few_flushes_if_there_is_plenty_of_space(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((4096, 4096, *[1 << 24] * 6, 0, 255)))  # 64 GiB
    monkeypatch.setattr(packs, "MOVED_BYTES", 100)
    disk = Mock(wraps=Disk())
    store = await FileChunkStore.open(tmp_path, disk=disk)
    chunks = {Address.of(data): data for data in (b"%100d" % number for number in range(200))}
    await store.put_many(list(chunks.items()))
    disk.reset_mock()
    await store.delete_many(list(chunks)[::2])
    await store.reclaim()
    await store.compact()
    assert (await store.usage()).dead_bytes == 0
    assert disk.fsync.call_count + disk.fsync_directory.call_count <= 8
    await store.close()


def test_the_space_beside_many_packs_is_measured_from_a_sample(tmp_path, monkeypatch):
    def measured():
        walk = directory_usage.DirectoryWalk(tmp_path)
        while walk.step():
            pass
        return walk.used

    (tmp_path / "packs").mkdir()
    for name in ("deleted", *(f"{number:016x}{ending}" for number in range(10) for ending in ("", ".index"))):
        (tmp_path / "packs" / name).write_bytes(b"x")
    exact = measured()
    monkeypatch.setattr(directory_usage, "SAMPLED_PACKS", 4)
    (tmp_path / "packs" / f"{9:016x}.index").write_bytes(bytes(MIB))  # is not examined
    assert measured() == pytest.approx(exact, abs=10)
