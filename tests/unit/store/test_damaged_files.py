"""A damaged file loses only its own chunks: the node still starts, and reads, counts and deletes all others."""

import contextlib
import errno
import logging
import math
import os

import pytest

from dfs_core.encoding.marker_format import Marker
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError
from dfs_core.model.ids import Address, ClusterId, NodeId
from dfs_core.store.data_dir import DataDir
from dfs_core.store.durable_io import Disk
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, DeletionHoldIndex
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.vault_reader import open_vault_reader
from tests.support.clock import ManualClock
from tests.support.damaged_files import UNREADABLE, away, damage, failing_reads
from tests.support.odd_files import KINDS, make_odd
from tests.support.virtual_time import advance_until

from .failing_disks import file_of

CHUNKS = {Address.of(chunk): chunk for chunk in (b"tea" * 4, b"milk" * 4, b"honey" * 4)}
TEA, MILK, HONEY = CHUNKS
FILES = -1  # every chunk is a file


async def filled(folder, *, packed_bytes=FILES, disk=None):
    store = await FileChunkStore.open(folder, packed_bytes=packed_bytes, disk=disk)
    for address, chunk in CHUNKS.items():
        await store.put(address, chunk)
    return store


def packs_in(folder):
    return [path for path in (folder / "packs").iterdir() if len(path.name) == 16]


class StickyDisk(Disk):
    """One file cannot be deleted."""

    def __init__(self, number: int) -> None:
        self.path, self._number, self.refusals = "", number, 0

    def unlink(self, path: str) -> None:
        if path == self.path:
            self.refusals += 1
            raise OSError(self._number, os.strerror(self._number))
        super().unlink(path)


@pytest.mark.parametrize("number", [UNREADABLE, errno.EBADMSG, errno.EIO])
@pytest.mark.parametrize("clean", [True, False])
async def test_after_a_power_cut_only_the_damaged_chunk_is_missing_and_can_be_stored_again(
    tmp_path, monkeypatch, caplog, number, clean
):
    store = await filled(tmp_path)
    if clean:
        await store.close()
    with monkeypatch.context() as power_cut:
        damage(power_cut, file_of(tmp_path, TEA), number=number)
        store = await FileChunkStore.open(tmp_path, packed_bytes=FILES)
        assert await store.which(list(CHUNKS)) == [False, True, True]
        assert {address for address, _ in await store.list(None, 10)} == {MILK, HONEY}
        assert [await store.get(address) for address in (MILK, HONEY)] == [CHUNKS[MILK], CHUNKS[HONEY]]
        with pytest.raises(ChunkNotFound):
            await store.get(TEA)
        assert str(file_of(tmp_path, TEA)) in caplog.text, "the log names the file"
        assert await store.put(TEA, CHUNKS[TEA]) is True, "the copy that repair brings"
        assert await store.put(TEA, CHUNKS[TEA]) is False
        assert await store.get(TEA) == CHUNKS[TEA]
        await store.recount()
        await store.close()
    store = await FileChunkStore.open(tmp_path)  # after a check of the file system
    assert [address for address, _ in await store.list(None, 10)] == sorted(CHUNKS)
    assert await store.delete_many([TEA]) == [True]
    assert await store.which([TEA]) == [False]
    await store.close()


@pytest.mark.parametrize("packed_bytes", [FILES, 100])
async def test_another_users_file_stays_and_its_chunks_are_stored_again(tmp_path, monkeypatch, packed_bytes):
    store = await filled(tmp_path, packed_bytes=packed_bytes)
    await store.close()
    path = file_of(tmp_path, TEA) if packed_bytes == FILES else packs_in(tmp_path)[0]
    content, opened = path.read_bytes(), os.open

    def refused(file, *arguments, **options):
        if str(file) == str(path):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
        return opened(file, *arguments, **options)

    store = await FileChunkStore.open(tmp_path, packed_bytes=packed_bytes)
    with monkeypatch.context() as closed:
        closed.setattr(os, "open", refused)
        with pytest.raises(ChunkCorrupt):
            await store.get(TEA)
        for _ in range(2):
            assert await store.quarantine(TEA) is (_ == 0)
            assert await store.which([TEA]) == [False]
        assert await store.put(TEA, CHUNKS[TEA]) is True
        assert await store.put(TEA, CHUNKS[TEA]) is False
        assert await store.get(TEA) == CHUNKS[TEA]
        assert path.read_bytes() == content
        await store.close()
    store = await FileChunkStore.open(tmp_path)  # its owner has given access
    assert [await store.get(address) for address in CHUNKS] == list(CHUNKS.values())
    assert await store.delete(TEA)
    assert await store.which([TEA]) == [False]
    await store.close()


@pytest.mark.parametrize("kind", KINDS)
async def test_a_partition_that_is_no_longer_a_directory_loses_only_its_own_chunks(tmp_path, kind):
    await (await filled(tmp_path)).close()
    bucket = file_of(tmp_path, TEA).parent
    bucket.rename(tmp_path / "aside")
    make_odd(bucket, kind)
    store = await FileChunkStore.open(tmp_path, packed_bytes=FILES)
    assert await store.which(list(CHUNKS)) == [False, True, True]
    assert await store.put(TEA, CHUNKS[TEA])
    assert await store.get(TEA) == CHUNKS[TEA]
    await store.close()


async def test_a_damaged_partition_loses_only_its_own_chunks(tmp_path, monkeypatch):
    await filled(tmp_path)
    damage(monkeypatch, file_of(tmp_path, TEA).parent, file_of(tmp_path, TEA))
    store = await FileChunkStore.open(tmp_path, packed_bytes=FILES)
    assert {address for address, _ in await store.list(None, 10)} == {MILK, HONEY}
    assert (await store.usage()).chunks == 2
    await store.close()


@pytest.mark.parametrize("number", [errno.EPERM, errno.EIO])
async def test_an_undeletable_file_does_not_block_other_deletions(tmp_path, number):
    disk = StickyDisk(number)
    store = await filled(tmp_path, disk=disk)
    disk.path = str(file_of(tmp_path, TEA))
    assert await store.delete_many(list(CHUNKS)) == [False, True, True]
    assert await store.which(list(CHUNKS)) == [True, False, False], "the cluster finds it and condemns it again"
    assert (await store.usage()).chunks == 1
    await store.close()


async def test_an_undeletable_file_does_not_stop_a_vault_from_freeing_other_chunks(tmp_path):
    disk, clock = StickyDisk(errno.EPERM), ManualClock()
    index = DeletionHoldIndex(tmp_path / HELD_NAME)
    index.set_hold(10.0)
    vault = DeletionHoldStore(await filled(tmp_path, disk=disk), index, clock)
    disk.path = str(file_of(tmp_path, TEA))
    await vault.delete_many(list(CHUNKS))
    clock.advance(11)
    await vault.free()
    assert [file_of(tmp_path, address).exists() for address in CHUNKS] == [True, False, False]
    await vault.close()


@pytest.mark.parametrize("number", [UNREADABLE, errno.EIO])
async def test_chunks_of_a_damaged_pack_are_replaced_and_a_check_of_the_file_system_brings_them_back(
    tmp_path, monkeypatch, number
):
    await (await filled(tmp_path, packed_bytes=100)).close()
    with monkeypatch.context() as power_cut:
        store = await FileChunkStore.open(tmp_path)
        damage(power_cut, *packs_in(tmp_path), number=number)
        with pytest.raises(ChunkCorrupt):
            await store.get(TEA)
        assert [await store.quarantine(address) for address in CHUNKS] == [True, True, True]
        assert await store.put(TEA, CHUNKS[TEA]) is True
        assert await store.get(TEA) == CHUNKS[TEA]
    await store.compact()  # the file system may be whole again before the node stops
    await store.close()
    store = await FileChunkStore.open(tmp_path)
    await store.compact()
    assert [await store.get(address) for address in CHUNKS] == list(CHUNKS.values())
    await store.close()


@pytest.mark.parametrize(("packed_bytes", "after"), [(FILES, 0), (FILES, 5), (100, 0), (100, 60)])
@pytest.mark.parametrize("then", ["read", "wait", "restart"])
async def test_an_unreadable_copy_is_missing_until_it_is_read_replaced_or_deleted(tmp_path, packed_bytes, after, then):
    store = await filled(tmp_path, packed_bytes=packed_bytes)
    with failing_reads(tmp_path, after=after):
        with pytest.raises(ChunkCorrupt, match="Input/output error"):
            await store.get(TEA)
        assert [await store.quarantine(address) for address in CHUNKS] == [True] * 3
        assert await store.which([*CHUNKS]) == [False] * 3
        assert await store.put(MILK, CHUNKS[MILK])
        await store.delete(HONEY)
        await store.reclaim()
        assert not await store.take_loss()
    if then == "read":
        assert await store.get(TEA) == CHUNKS[TEA]
    if then == "restart":
        await store.close()
        store = await FileChunkStore.open(tmp_path)
    else:
        await advance_until(store.usage, lambda usage: usage.checks_due)
        assert await store.take_loss()
    assert await store.which([*CHUNKS]) == [True, True, False]
    assert (await store.usage()).chunks == 2
    assert [await store.get(TEA), await store.get(MILK)] == [CHUNKS[TEA], CHUNKS[MILK]]
    assert not [*(tmp_path / "quarantine").iterdir()]
    await store.close()


@pytest.mark.parametrize("after", [0, 100])
async def test_read_errors_during_a_start_cost_no_chunk(tmp_path, after):
    with DataDir.create(tmp_path) as folder:
        folder.commit(Marker(ClusterId(b"c" * 16), NodeId(b"n" * 32), "full", 1 << 40))
    await (await filled(tmp_path, packed_bytes=100)).close()
    with failing_reads(tmp_path, after=after):
        store = await FileChunkStore.open(tmp_path)
        await store.reclaim()
        with pytest.raises(StoreError, match="cannot be read"):
            await store.remaining()
    assert await store.take_loss()
    assert [await store.get(address) for address in CHUNKS] == list(CHUNKS.values())
    await store.close()


@pytest.mark.parametrize("fault", ["damaged", "deleted"])
async def test_a_loss_that_compaction_finds_is_reported(tmp_path, fault):
    store = await filled(tmp_path, packed_bytes=100)
    (pack,) = packs_in(tmp_path)
    await store.delete(TEA)
    pack.write_bytes(pack.read_bytes().replace(b"milk", b"silk"))
    if fault == "deleted":
        pack.unlink()
    await store.reclaim()
    assert not await store.has(MILK)
    assert (await store.usage()).checks_due
    assert [await store.take_loss(), await store.take_loss()] == [True, False]
    await store.close()


@pytest.mark.parametrize("damaged", [0, 1])
async def test_of_two_copies_in_packs_the_intact_one_is_kept(tmp_path, damaged):
    for name in ("one", "other"):
        (tmp_path / name).mkdir()
        await (await filled(tmp_path / name, packed_bytes=100)).close()
    for path in (tmp_path / "other" / "packs").iterdir():
        if path.name != "deleted":
            path.rename(tmp_path / "one" / "packs" / path.name)
    pack = sorted(packs_in(tmp_path / "one"))[damaged]
    pack.write_bytes(pack.read_bytes().replace(CHUNKS[TEA], bytes(len(CHUNKS[TEA]))))
    store = await FileChunkStore.open(tmp_path / "one")
    assert (await store.usage()).chunks == 3
    assert [await store.get(address) for address in CHUNKS] == list(CHUNKS.values())
    await store.close()


@pytest.mark.parametrize("calls", [1, math.inf])
async def test_an_offline_disk_is_an_error_and_not_missing_chunks(tmp_path, monkeypatch, calls):
    store = await filled(tmp_path)
    for ask in (
        lambda: store.has(TEA),
        lambda: store.list(None, 10),
        lambda: store.get(TEA),
        lambda: store.delete(TEA),
    ):
        with monkeypatch.context() as hiccup:
            away(hiccup, tmp_path, tmp_path / "chunks", calls=calls)
            with pytest.raises((StoreError, ChunkCorrupt)):
                await ask()
    assert await store.which(list(CHUNKS)) == [True, True, True]
    await store.close()


@pytest.mark.parametrize("packed_bytes", [FILES, 100])
@pytest.mark.parametrize("calls", [1, math.inf])
async def test_a_disk_that_was_offline_has_all_its_chunks(tmp_path, monkeypatch, packed_bytes, calls):
    store = await filled(tmp_path, packed_bytes=packed_bytes)
    for change in (lambda: store.quarantine(TEA), store.recount):
        with monkeypatch.context() as hiccup:
            away(hiccup, tmp_path, tmp_path / "chunks", tmp_path / "packs", calls=calls)
            with contextlib.suppress(StoreError):
                assert not await change()
        assert [await store.get(address) for address in CHUNKS] == list(CHUNKS.values())
        assert (await store.usage()).chunks == 3
    await store.close()


async def test_a_forbidden_chunks_directory_is_an_error_and_not_damaged_chunks(tmp_path, monkeypatch, caplog):
    store = await filled(tmp_path)
    with monkeypatch.context() as forbidden, contextlib.ExitStack() as stack:
        stack.callback((tmp_path / "chunks").chmod, 0o700)
        (tmp_path / "chunks").chmod(0)
        if os.geteuid() == 0:  # root ignores the mode
            away(forbidden, tmp_path / "chunks", number=errno.EACCES)
        for ask in (
            lambda: store.has(TEA),
            lambda: store.get(TEA),
            lambda: store.put(TEA, CHUNKS[TEA]),
            lambda: store.quarantine(TEA),
            lambda: store.delete(TEA),
            lambda: store.list_bucket(TEA.partition, None, 10),
            lambda: store.lacking([]),  # precedes every probe
            store.recount,
        ):
            with pytest.raises(StoreError, match="chunks: Permission denied"):
                await ask()
    assert "damaged" not in caplog.text
    assert await store.which(list(CHUNKS)) == [True, True, True]
    assert (await store.usage()).chunks == 3
    await store.close()


async def test_a_compaction_failure_is_logged_once(tmp_path, caplog):
    disk = StickyDisk(errno.ENOSPC)
    store = await filled(tmp_path, packed_bytes=100, disk=disk)
    disk.path = str(packs_in(tmp_path)[0])
    await store.delete_many(list(CHUNKS))
    await advance_until(lambda: disk.refusals >= 3)
    await store.close()
    assert len([each for each in caplog.records if each.levelno >= logging.WARNING]) == 1


async def test_an_undeletable_pack_does_not_block_compaction_of_others(tmp_path, monkeypatch):
    monkeypatch.setattr(FileChunkStore, "compact_soon", lambda store: None)
    for address, chunk in CHUNKS.items():  # in a pack each
        store = await FileChunkStore.open(tmp_path)
        await store.put(address, chunk)
        await store.close()
    disk = StickyDisk(errno.EPERM)
    store = await FileChunkStore.open(tmp_path, disk=disk)
    disk.path = str(packs_in(tmp_path)[0])
    await store.delete_many(list(CHUNKS))
    await store.compact()
    assert [str(path) for path in packs_in(tmp_path)] == [disk.path]
    await store.close()


@pytest.mark.parametrize("what", ["a pack", "the list of deletions", "an unfinished file"])
async def test_a_node_starts_with_a_damaged_file_beside_its_chunks(tmp_path, monkeypatch, what):
    monkeypatch.setattr(FileChunkStore, "compact_soon", lambda store: None)
    with DataDir.create(tmp_path) as folder:
        folder.commit(Marker(ClusterId(b"c" * 16), NodeId(b"n" * 32), "full", 1 << 40))
    for address in (TEA, HONEY):  # in a pack each
        store = await FileChunkStore.open(tmp_path)
        await store.put_many([(address, CHUNKS[address]), (MILK, CHUNKS[MILK])])
        await store.delete(MILK)
        await store.close()
    (tmp_path / "tmp" / f"{TEA}.7").write_bytes(b"te")
    files = {"a pack": packs_in(tmp_path)[0], "the list of deletions": tmp_path / "packs" / "deleted"}
    damage(monkeypatch, files.get(what, tmp_path / "tmp" / f"{TEA}.7"))
    with DataDir.open(tmp_path):
        store = await FileChunkStore.open(tmp_path)
        assert sum(await store.which([TEA, HONEY])) == (1 if what == "a pack" else 2)
        await store.put(MILK, CHUNKS[MILK])
        assert await store.delete_many([MILK]) == [True]
        assert await store.which([MILK]) == [False]
        await store.close()


async def test_the_vault_reader_reads_a_damaged_vault(tmp_path, monkeypatch):
    root = b"dfsN1" + b"the root of a catalog snapshot"
    store = await filled(tmp_path)
    await store.put(Address.of(root), root)
    await store.close()
    damage(monkeypatch, file_of(tmp_path, TEA))
    past = open_vault_reader(tmp_path)
    assert past.which(list(CHUNKS)) == [False, True, True]
    assert past.get(MILK) == CHUNKS[MILK]
    with pytest.raises(ChunkCorrupt):
        past.get(TEA)
    assert [each.address for each in past.arrivals()] == [Address.of(root)]
