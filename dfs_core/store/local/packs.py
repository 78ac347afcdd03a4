"""Store many small chunks in one file, a pack (see `pack_format`), so that one fsync makes them all durable.

Chunks are appended to the current pack, which is fsynced once per batch. Only then are they added to the index
(`PackIndex`) and become readable. A full pack gets an index file and never grows again. Each start of the node begins a
new pack.

Deleting a chunk writes a tombstone (`PackDeletions`) and leaves the pack unchanged. `compact` reclaims the space later:
it moves the last chunks of a pack to the current pack and truncates the old one, repeating until nothing is left. It
therefore needs little free space at any time, however large the pack is. If the disk lacks even that, the blocks of
deleted chunks are first released in place.

Reads are not verified here. When a pack is opened, only records that a crash may have left incomplete are verified.

A chunk that cannot be read is *set aside*: it moves from the index to `unreadable`, and its pack is not compacted until
the chunk has been read after all, replaced or deleted. Nor is a pack compacted while it is *incomplete*, which means
that a read error has hidden a part of its list of chunks.

In a pack, each chunk is a *record*: a header of RECORD_BYTES, followed by the chunk's bytes. An index has one *entry*
for each chunk: its digest (the bytes of its address), its offset and its size.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import secrets
import struct
import sys
import threading
from bisect import bisect_right
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import data_end, open_file, read_range, size_of_file
from dfs_core.disk.fsync import drop_cached
from dfs_core.disk.io_error_classification import NO_ROOM, is_damage, read_or_empty, skip_damaged_file
from dfs_core.encoding.marker_format import FORMAT_PACKED
from dfs_core.limits import MIB, SEALED_BYTES_MAX
from dfs_core.model.ids import PARTITION_COUNT, Address, PartitionSum
from dfs_core.store.base import Buffer, Count, Summaries
from dfs_core.store.data_dir import PACKS_NAME, raise_format
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.linked_directories import beside
from dfs_core.store.local.pack_deletions import PackDeletions
from dfs_core.store.local.pack_format import (
    BLOCK_BYTES,
    ENTRY,
    ID_BYTES,
    RECORD_BYTES,
    OnError,
    PackRecord,
    decode_index,
    encode_index,
    encode_records,
    read_readable,
    read_records,
)
from dfs_core.store.local.pack_index import ChunkLocation, PackIndex
from dfs_core.store.local.pack_index_cache import PackIndexCache

PACK_BYTES = 64 * MIB  # a new pack begins at this size
MOVED_BYTES = 2 * MIB  # a compaction step ends once it has moved this much
# Each step costs two fsyncs. With plenty of space, a *long step* therefore goes on until it reaches one of these.
LONG_STEP_BYTES = 16 * MIB
LONG_STEP_CHUNKS = 512
_GARBAGE = 0.25  # a pack is compacted if a larger share of its bytes is deleted
_GARBAGE_LOW_SPACE = 0.05  # the same share while space is low
_SMALL_PACKS_MAX = 16  # if there are more small packs, they are merged
_CACHED_BYTES_MAX = MIB // 2  # smaller chunks stay in the page cache: reading many of them would cost one seek each
_NAME = re.compile(rf"[0-9a-f]{{{2 * ID_BYTES}}}")
_INDEX_SUFFIX = ".index"
_DO_NOT_CACHE = 0  # as a `pack_count`: `PackIndexCache` copies index files only if there are many packs
_PARTITIONS_PER_LOCK = 64  # `summarize` then releases the index, for which the event loop may be waiting


class _Entry(NamedTuple):
    """One index entry, decoded. A plain `entries` in this module is a series of them, encoded with ENTRY."""

    digest: bytes
    offset: int
    size: int


@dataclass(slots=True, eq=False)
class _Pack:
    number: int  # identifies the pack in the `PackIndex`
    id: bytes
    path: str
    size: int = 0
    live_bytes: int = 0  # the size of the records whose chunks are not deleted
    must_compact: bool = False  # however few of its bytes are deleted
    has_holes: bool = False  # the blocks of all its deleted chunks have been released in place
    # Compaction has failed to read a chunk or to shrink the file. It skips the pack until one of its chunks is deleted
    # or returned to use.
    is_stuck: bool = False
    incomplete: bool = False  # it may have chunks that are not known, because of a read error


@dataclass(slots=True)
class _Compaction:
    """The progress of compacting one pack."""

    pack: _Pack
    remaining: list[_Entry]  # the chunks that have yet to be moved, ordered by offset
    step_bytes: int  # a step ends once it has moved this much
    has_reduced_steps: bool = False  # because the disk was full


class _Listing(NamedTuple):
    """The chunks that a pack had when its size was `pack_size`."""

    pack: _Pack | None
    pack_size: int
    live: list[_Entry]


class Packs:
    """All packs of one chunk store.

    Methods do blocking I/O, may raise OSError, and may be called from many threads concurrently. The caller must never
    add an address that is already in a pack, and must change each address from only one thread at a time.
    """

    def __init__(self, data_dir: str, disk: Disk, *, durable: bool, read_only: bool = False) -> None:
        """With `read_only`, nothing is written, so a node may be running in `data_dir` at the same time."""
        self._directory = f"{data_dir}/{PACKS_NAME}"
        self._tmp = f"{data_dir}/tmp"
        self._read_only = read_only
        self._disk = disk
        self._durable = durable
        self.pack_bytes = PACK_BYTES

        self._write_lock = threading.Lock()  # held while files change; guards this group of attributes
        self._index_cache = PackIndexCache(self._directory, PACK_BYTES)
        self._deletions = PackDeletions(self._directory, self._tmp, disk, durable=durable)
        self._current: _Pack | None = None
        self._file = -1  # the descriptor of the current pack
        self._synced_bytes = 0  # how many bytes of the current pack are fsynced
        self._entries = bytearray()  # the index entries of the current pack
        self._compaction: _Compaction | None = None

        self._index_lock = threading.Lock()  # held only briefly; guards this group of attributes
        self._index = PackIndex()
        self._packs: dict[int, _Pack] = {}
        self.unreadable: dict[Address, ChunkLocation] = {}  # the chunks that are set aside
        self._unreadable_partitions: set[int] = set()  # the partitions in which a chunk was ever set aside
        self._suspects: list[Address] = []  # the chunks that compaction could not move
        self.lost_packs = 0  # how many packs another program has deleted
        self._next_number = 0
        self._totals = Count(0, 0)
        self._listing = _Listing(None, 0, [])  # the pack that `in_order` has listed last

    @property
    def totals(self) -> Count:
        """The number and total size of the chunks in packs, excluding deleted ones."""
        return self._totals

    @property
    def wasted_bytes(self) -> int:
        """The space that deleted chunks still occupy, and that compaction could reclaim."""
        with self._index_lock:
            return sum(pack.size - pack.live_bytes for pack in self._packs.values())

    # -- opening and closing

    def open(self) -> None:
        """Load all packs into the index. Their chunks are durable once this returns."""
        try:
            names = sorted(filter(_NAME.fullmatch, os.listdir(self._directory)))
        except FileNotFoundError:
            return
        if not self._read_only:
            self._use_tmp_on_same_disk()
        self._deletions.open({bytes.fromhex(name) for name in names}, read_only=self._read_only)
        if not self._read_only:
            self._index_cache.load({bytes.fromhex(name) for name in names})
        for name in names:
            pack = _Pack(self._next_number, bytes.fromhex(name), f"{self._directory}/{name}")
            self._next_number += 1
            self._packs[pack.number] = pack
            try:
                self._open_pack(pack, pack_count=len(names))
            except OSError as error:
                pack.incomplete = True
                if self._read_only:
                    skip_damaged_file(pack.path, error)
                else:
                    self._disk.skip_damaged_file(pack.path, error, temporary=self._tmp)
        self._index_cache.end_loading()
        self._remove_duplicates()
        if self._packs and not self._read_only:
            self._preallocate_deletions()

    def _use_tmp_on_same_disk(self) -> None:
        """If packs/ is on another disk, keep temporary files there, since a rename works only within a file system."""
        tmp = beside(self._directory, "tmp", self._disk)
        if tmp == self._tmp:
            return
        self._tmp = tmp
        self._deletions = PackDeletions(self._directory, tmp, self._disk, durable=self._durable)
        for name in os.listdir(tmp):  # left by a crash
            with contextlib.suppress(OSError):
                self._disk.unlink(f"{tmp}/{name}")

    def _remove_duplicates(self) -> None:
        """Keep one copy of each chunk that is in several packs.

        Such a chunk was being moved during a crash, or was stored again while its pack was unreadable. Each round
        removes the copy that comes first in the index, so an intact copy is moved to the back, where it survives.
        """
        while duplicates := list(self._index.duplicates()):
            removable = []
            for digest in duplicates:
                first_copy = self._index.find(digest)
                assert first_copy is not None
                try:
                    data = self._read_at(first_copy)
                except OSError:  # it may be the only intact copy, so it is not deleted
                    self.set_aside(Address(digest))
                    continue
                if blake3(data).digest() == digest:
                    self._move_to_back(digest, first_copy)
                removable.append(digest)
            if self._read_only:
                for digest in removable:
                    self._index.remove(digest)
            else:
                self._drop(removable)

    def _move_to_back(self, digest: bytes, first_copy: ChunkLocation) -> None:
        """Put a chunk's first copy behind its other copies in the index."""
        self._index.remove(digest)
        self._index.add_all(ENTRY.pack(digest, first_copy.at, first_copy.size), first_copy.pack)

    def _save_deletions(self) -> None:
        """Make sure that `packs/deleted` exists and has all deletions so far, even those whose write has failed."""
        self._deletions.prepare(0)  # writes a new file in these cases, although no free slot is asked for

    def _preallocate_deletions(self) -> None:
        """Create `packs/deleted` while there is space, because the first deletion may happen on a full disk."""
        with contextlib.suppress(OSError):  # the next deletion tries again
            self._save_deletions()

    def _open_pack(self, pack: _Pack, pack_count: int) -> None:
        pack.size = size_of_file(pack.path)
        if not pack.size and not self._read_only:
            self._disk.unlink(pack.path)
            del self._packs[pack.number]
            return
        self._add_entries(pack, self._load_entries(pack, pack_count))

    def _load_entries(self, pack: _Pack, pack_count: int) -> bytes:
        """Return the index entries of a pack's chunks that are not deleted, and set `pack.incomplete`.

        The entries come from the index file. If that file does not cover the whole pack, the rest is recovered.
        """
        errors: list[OSError] = []
        indexed_bytes, entries = self._read_index(pack, pack_count)
        if indexed_bytes < pack.size:
            entries = self._recover_unindexed(pack, indexed_bytes, entries, errors)
        pack.incomplete = bool(errors)
        deleted_offsets = self._deletions.deleted_offsets(pack.id)
        was_truncated = indexed_bytes > pack.size  # by compaction
        if deleted_offsets or was_truncated:
            entries = b"".join(
                ENTRY.pack(digest, offset, size)
                for digest, offset, size in ENTRY.iter_unpack(entries)
                if offset + size <= pack.size and offset not in deleted_offsets
            )
        return entries

    def _recover_unindexed(self, pack: _Pack, indexed_bytes: int, entries: bytes, errors: list[OSError]) -> bytes:
        """Return `entries` plus those of the chunks after `indexed_bytes`, and repair the pack's index file.

        Read errors are appended to `errors`. The index file is then left as it is, since chunks may be missing.
        """
        self._correct_size(pack, indexed_bytes)
        if pack.size <= indexed_bytes:  # the rest was only a hole
            return entries
        if not self._read_only:
            self._fsync(pack)  # the process may have died before its fsync
        entries += self._scan_pack(pack, indexed_bytes, errors.append)
        if not self._read_only and not errors:
            self._write_index(pack, entries)
        return entries

    def _add_entries(self, pack: _Pack, entries: bytes) -> None:
        self._index.add_all(entries, pack.number)
        size_bytes = sum(size for _, _, size in ENTRY.iter_unpack(entries))
        self._add_to_count(pack, len(entries) // ENTRY.size, size_bytes)

    def _correct_size(self, pack: _Pack, end: int) -> None:
        """Truncate a pack whose file size was enlarged by disk damage, so that it no longer ends in a hole.

        The pack is known to have data at least up to offset `end`.
        """
        file = open_file(pack.path)
        try:
            size = data_end(file, end)
            with contextlib.suppress(OSError):  # what cannot be read may be a chunk
                tail_bytes = size - end
                may_be_padding = end > 0 and tail_bytes < BLOCK_BYTES  # the last block is filled up with zeros
                if may_be_padding and not any(read_range(file, tail_bytes, end)):
                    size = end
        finally:
            os.close(file)
        if size < pack.size and not self._read_only:
            self._disk.truncate(pack.path, size)
        pack.size = size

    def _read_index(self, pack: _Pack, pack_count: int) -> tuple[int, bytes]:
        """Read a pack's index file. Return the pack size that it covers and its entries, or (0, b"") if unusable.

        To speed up the next start, the file is copied into `_index_cache` if `pack_count`, the number of all packs, is
        high. After `open`, callers pass _DO_NOT_CACHE, so that the file is not copied again.
        """
        cached = decode_index(self._index_cache.take(pack.id, pack_count))
        if cached is not None:
            indexed_bytes, _ = cached
            if indexed_bytes >= pack.size:
                return cached
        try:
            encoded = read_or_empty(pack.path + _INDEX_SUFFIX, PACK_BYTES)
        except OSError:  # missing or unreadable
            return 0, b""
        decoded = decode_index(encoded)
        if decoded is None:
            return 0, b""
        if not self._read_only:
            self._index_cache.add(pack.id, encoded, pack_count)
        return decoded

    def _scan_pack(self, pack: _Pack, start: int, on_error: OnError) -> bytes:
        """Scan a pack from offset `start` and return its index entries, omitting records left incomplete by a crash."""
        file = open_file(pack.path)
        try:
            records = list(read_records(file, pack.id, start, pack.size, on_error))
            # Each record says how much of the pack was fsynced before it. Only later records need to be verified.
            synced_bytes = max((record.synced for record in records), default=0)
            return b"".join(
                ENTRY.pack(record.digest, record.at, record.size)
                for record in records
                if record.at < synced_bytes or _is_complete(file, record, on_error)
            )
        finally:
            os.close(file)

    def _write_index(self, pack: _Pack, entries: Buffer) -> None:
        """Write the index file of a finished, fsynced pack. Errors are ignored: the next start then scans the pack."""
        temporary = f"{self._tmp}/{pack.id.hex()}{_INDEX_SUFFIX}"
        path = pack.path + _INDEX_SUFFIX
        index = encode_index(pack.size, entries)
        self._index_cache.add(pack.id, index, len(self._packs))
        with contextlib.suppress(OSError):
            self._disk.write_new(temporary, index, sync=False)
            if os.path.isdir(path):  # disk damage turned it into a directory, which rename cannot replace
                self._disk.rename(path, f"{self._tmp}/{secrets.token_hex(8)}")
            self._disk.rename(temporary, path)

    def close(self) -> None:
        """Finish the current pack and close all files."""
        with self._write_lock:
            try:
                self._finish_pack()
            finally:
                self._deletions.close()

    # -- storing

    def add(self, chunks: Sequence[tuple[Address, Buffer]]) -> None:
        """Append chunks to the current pack durably. On error, none of them is stored."""
        with self._write_lock:
            self._append(chunks)

    def _append(self, chunks: Sequence[tuple[Address, Buffer]], moved_from: _Pack | None = None) -> None:
        """Write and fsync `chunks`, and then add them to the index. Compaction passes the pack that they leave."""
        if self._current and os.fstat(self._file).st_nlink == 0:  # another program has deleted the current pack
            self._forget_missing()
        pack = self._current or self._begin_pack()
        records, entries = encode_records(pack.id, pack.size, self._synced_bytes, chunks)
        # Moved chunks are fsynced even if durability is relaxed, because their old copies are removed next.
        must_sync = self._durable or moved_from is not None
        size = sum(map(len, records))
        are_large = size > len(chunks) * _CACHED_BYTES_MAX  # on average
        self._write_records(pack, records, size, must_sync=must_sync, drop_cache=are_large)
        self._entries += entries
        with self._index_lock:
            pack.size += size
            if moved_from:
                for address, data in chunks:
                    self._remove_from_index(moved_from, address.digest, len(data))
            self._index.add_all(entries, pack.number)
            self._add_to_count(pack, len(chunks), size - len(chunks) * RECORD_BYTES)
        if must_sync:
            self._synced_bytes = pack.size
        if pack.size >= self.pack_bytes:
            self._finish_pack()

    def _write_records(
        self, pack: _Pack, records: Sequence[Buffer], size: int, *, must_sync: bool, drop_cache: bool
    ) -> None:
        """Write `records` to the end of `pack`, the current pack. On error, undo the write and close the pack."""
        try:
            self._disk.write(self._file, *records)
            if must_sync:
                self._disk.fsync(self._file)
                if drop_cache:
                    drop_cached(self._file, pack.size, size)  # as `Disk.write_new` does with files
            if must_sync and not self._durable:  # `_begin_pack` has not made the pack's name durable
                self._disk.fsync_directory(self._directory)
        except BaseException:
            with contextlib.suppress(OSError):  # otherwise the next start would find some of these chunks
                self._disk.truncate(pack.path, pack.size)
            self._finish_pack(failed=True)
            raise

    def _begin_pack(self) -> _Pack:
        # This raises if the disk is unmounted, so that no pack is created in the empty mount point.
        os.stat(self._directory if self._packs else self._tmp)
        if not os.path.isdir(self._directory):
            # Older releases would not find packed chunks, so they must refuse this data directory from now on.
            raise_format(Path(self._directory).parent, FORMAT_PACKED, self._disk)
            self._disk.ensure_directory(self._directory)
        self._preallocate_deletions()
        pack_id = secrets.token_bytes(ID_BYTES)
        pack = _Pack(self._next_number, pack_id, f"{self._directory}/{pack_id.hex()}")
        self._file = self._disk.create(pack.path)
        self._current = pack
        self._synced_bytes = 0
        self._entries = bytearray()
        with self._index_lock:
            self._next_number += 1
            self._packs[pack.number] = pack
        if self._durable:
            try:
                self._disk.fsync_directory(self._directory)
            except BaseException:
                self._finish_pack(failed=True)
                raise
        return pack

    def _finish_pack(self, *, failed: bool = False) -> None:
        """Close the current pack and write its index file.

        After a failed fsync (`failed`), the pack is only closed. It must not grow, since the kernel may have dropped
        data.
        """
        pack = self._current
        self._current = None
        if pack is None:
            return
        try:
            if not pack.size:
                self._remove(pack)
            elif not failed:
                if self._synced_bytes < pack.size:
                    self._disk.fsync(self._file)
                self._write_index(pack, self._entries)
        finally:
            os.close(self._file)

    def _remove_from_index(self, pack: _Pack, digest: bytes, size: int) -> None:
        """Remove a chunk of `pack` from the index and the counts. The caller holds the index lock."""
        self._index.remove(digest)
        self._add_to_count(pack, chunks=-1, size_bytes=-size)

    def _add_to_count(self, pack: _Pack, chunks: int, size_bytes: int) -> None:
        """Add chunks to the pack's live bytes and to the totals. Negative values subtract."""
        pack.live_bytes += size_bytes + chunks * RECORD_BYTES
        self._totals = Count(self._totals.chunks + chunks, self._totals.stored_bytes + size_bytes)

    # -- reading

    def size_of(self, address: Address) -> int | None:
        """Return the size of a chunk, or None if it is not in any pack."""
        with self._index_lock:
            location = self._index.find(address.digest)
        return None if location is None else location.size

    def has_partition(self, partition: int) -> bool:
        """Return whether any chunk of `partition` is in a pack, or may be set aside."""
        with self._index_lock:
            if self.unreadable and partition in self._unreadable_partitions:
                return True
            return self._index.has_partition(partition)

    def location_of(self, address: Address) -> tuple[str, int, int] | None:
        """Return the pack's path and the chunk's offset and size, or None if the chunk is not in any pack."""
        with self._index_lock:
            location = self._index.find(address.digest)
            return None if location is None else (self._packs[location.pack].path, location.at, location.size)

    def read(self, address: Address, start: int = 0, length: int = SEALED_BYTES_MAX) -> bytes | None:
        """Read a chunk, or a range of it, without verifying it. Returns None if it is not in any pack.

        The result may be too short if the pack is damaged.
        """
        # Compaction may move the chunk during the read, so a failure counts only if the location is unchanged.
        previous_location = None
        while (location := self.location_of(address)) is not None:
            path, offset, size = location
            wanted_bytes = max(0, min(length, size - start))
            try:
                data = _read(path, wanted_bytes, offset + start)
            except FileNotFoundError:
                if location == previous_location:
                    raise
            else:
                if len(data) == wanted_bytes or location == previous_location:
                    return data
            previous_location = location
        return None

    def read_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        """Read several chunks without verifying them, up to `size_max` bytes in total. Chunks not read are None."""
        found: list[bytes | None] = [None] * len(addresses)
        for path, reads in self._plan_reads(addresses, size_max).items():
            with contextlib.suppress(OSError):
                file = open_file(path)
                try:
                    for offset, size, position in sorted(reads):
                        data = os.pread(file, size, offset)
                        found[position] = data if len(data) == size else None
                finally:
                    os.close(file)
        return found

    def _plan_reads(self, addresses: Sequence[Address], size_max: int) -> dict[str, list[tuple[int, int, int]]]:
        """Return, by the path of their pack, (offset, size, position in `addresses`) of the chunks that fit."""
        reads_by_path: dict[str, list[tuple[int, int, int]]] = {}
        bytes_left = size_max
        for position, address in enumerate(addresses):
            location = self.location_of(address)
            if location is None:
                continue
            path, offset, size = location
            if size <= bytes_left:
                bytes_left -= size
                reads_by_path.setdefault(path, []).append((offset, size, position))
        return reads_by_path

    def _read_at(self, location: ChunkLocation) -> bytes:
        return _read(self._packs[location.pack].path, location.size, location.at)

    def page(self, after: Address | None, limit: int, end: int) -> list[tuple[Address, int]]:
        """Return (address, size) for up to `limit` chunks following `after`, from the partitions below `end`."""
        with self._index_lock:
            return self._index.page(after.digest if after else b"", limit, end)

    def summarize(self, partitions: range) -> Summaries:
        """Return the checksums of all `partitions`."""
        sums: dict[int, PartitionSum] = {}
        for first in partitions[::_PARTITIONS_PER_LOCK]:
            with self._index_lock:
                sums |= self._index.sums(range(first, min(first + _PARTITIONS_PER_LOCK, partitions.stop)))
        return Summaries(partitions.stop, sums)

    def in_order(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        """Return (position, address, size) for up to `limit` chunks following position `after`, in their order on disk.

        A position is the pack's id followed by the chunk's offset.
        """
        lowest_id = after[:ID_BYTES]
        after_offset = int.from_bytes(after[ID_BYTES:], "big")
        while pack := self._first_pack_from(lowest_id):
            live = self._cached_live_entries(pack)
            if pack.id != lowest_id:  # the position is in an earlier pack, which may be gone or on another disk
                after_offset = 0
            start = bisect_right(live, after_offset, key=lambda entry: entry.offset)
            if page := live[start : start + limit]:
                return [(pack.id + struct.pack(">I", offset), Address(digest), size) for digest, offset, size in page]
            lowest_id = pack.id + b"\0"  # sorts directly after this pack's id
        return []

    def _first_pack_from(self, lowest_id: bytes) -> _Pack | None:
        """Return the pack with the smallest id that is at least `lowest_id`, or None if there is none."""
        with self._index_lock:
            packs = [pack for pack in self._packs.values() if pack.id >= lowest_id]
        return min(packs, key=lambda pack: pack.id, default=None)

    def _cached_live_entries(self, pack: _Pack) -> list[_Entry]:
        """Like `_live_entries`, but reuse the last result while the pack and its size are the same."""
        listing = self._listing
        if listing.pack is not pack or listing.pack_size != pack.size:
            listing = _Listing(pack, pack.size, self._live_entries(pack))
            self._listing = listing
        return listing.live

    # -- chunks that cannot be read

    def set_aside(self, address: Address) -> None:
        """Count a chunk as missing, without deleting it. `return_to_use` or the next start finds it again."""
        with self._write_lock:
            with self._index_lock:
                location = self._index.remove(address.digest)
                if location is None:
                    return
                pack = self._packs[location.pack]
                self._add_to_count(pack, chunks=-1, size_bytes=-location.size)
                self._remember_unreadable(address, location)
            self._stop_compacting(pack)
            if pack is self._current:
                self._finish_pack()

    def _remember_unreadable(self, address: Address, location: ChunkLocation) -> None:
        self._unreadable_partitions.add(address.partition)
        first_location = self.unreadable.setdefault(address, location)
        if first_location != location:
            # Only one copy of a chunk can be set aside. `load_incomplete` finds this second copy again later.
            self._packs[location.pack].incomplete = True

    def return_to_use(self, address: Address) -> None:
        """Return a chunk that was set aside to the index, which must have no other copy of it.

        Raises OSError if it still cannot be read.
        """
        with self._write_lock:
            if location := self.unreadable.get(address):
                self._read_at(location)  # only to see whether reading fails; the caller deals with wrong bytes
                pack = self._packs[location.pack]
                pack.is_stuck = False
                with self._index_lock:
                    self._add_entries(pack, ENTRY.pack(address.digest, location.at, location.size))
                    del self.unreadable[address]

    def delete_set_aside(self, address: Address) -> None:
        """Delete the copy of a chunk that was set aside, if there is one."""
        with self._write_lock:
            if location := self.unreadable.get(address):
                pack = self._packs[location.pack]
                self._deletions.prepare(1)
                with self._index_lock:
                    del self.unreadable[address]
                pack.is_stuck = False
                self._deletions.add([(pack.id, location.at)])

    def incomplete_packs(self) -> list[str]:
        """Return the paths of the packs that may have chunks which are neither in the index nor set aside."""
        with self._index_lock:
            return [pack.path for pack in self._packs.values() if pack.incomplete]

    def all_addresses(self) -> list[Address]:
        """Return all chunks, including those that are set aside. Raises OSError if a pack is incomplete."""
        with self._write_lock:
            if paths := self.incomplete_packs():
                raise OSError(errno.EIO, "it cannot be read", paths[0])
            return [*self.unreadable, *(address for address, _ in self.page(None, sys.maxsize, PARTITION_COUNT))]

    def load_incomplete(self) -> None:
        """Read the incomplete packs again. Newly found chunks are set aside, so that `return_to_use` can add them."""
        with self._write_lock:
            for pack in [pack for pack in self._packs.values() if pack.incomplete]:
                try:
                    pack.size = size_of_file(pack.path)
                    entries = self._load_entries(pack, _DO_NOT_CACHE)
                except OSError:
                    continue
                with self._index_lock:
                    for digest, offset, size in ENTRY.iter_unpack(entries):
                        location = ChunkLocation(offset, size, pack.number)
                        if self._index.find(digest) != location:
                            self._remember_unreadable(Address(digest), location)

    def take_suspects(self) -> list[Address]:
        """Return the chunks that compaction has found damaged or unreadable since the last call."""
        with self._index_lock:
            suspects = self._suspects
            self._suspects = []
        return suspects

    # -- deleting

    def delete(self, addresses: Sequence[Address]) -> list[bool]:
        """Delete chunks durably. Return for each whether it was in a pack. On error, any subset may be deleted."""
        with self._write_lock:
            with self._index_lock:
                digests = {address.digest for address in addresses if self._index.find(address.digest)}
            self._drop(digests)
        were_packed = []
        for address in addresses:  # an address that occurs twice is reported as deleted only once
            were_packed.append(address.digest in digests)
            digests.discard(address.digest)
        return were_packed

    def _drop(self, digests: Collection[bytes]) -> None:
        """Delete the first copy of each of these chunks: remove it from the index and record it in `packs/deleted`."""
        if not digests:
            return
        self._deletions.prepare(len(digests))  # makes room in that file first, since this can fail
        locations: list[tuple[bytes, int]] = []
        with self._index_lock:
            for digest in digests:
                location = self._index.remove(digest)
                if location is None:
                    continue
                pack = self._packs[location.pack]
                self._add_to_count(pack, chunks=-1, size_bytes=-location.size)
                pack.is_stuck = False  # this may have been the damaged chunk
                pack.has_holes = False
                locations.append((pack.id, location.at))
        self._deletions.add(locations)

    def has_changed_on_disk(self) -> bool:
        """Return whether the set of packs on disk differs from the set that `open` found."""
        known = {os.path.basename(pack.path) for pack in self._packs.values()}
        return presence.is_dir(self._directory) and known != set(filter(_NAME.fullmatch, os.listdir(self._directory)))

    def check_mounted(self) -> None:
        """Raise FileNotFoundError if `packs/` is gone: an unmounted disk must not look like missing chunks."""
        os.stat(self._directory)

    def forget_missing_packs(self) -> None:
        """Forget the chunks of packs that another program has deleted. Raises FileNotFoundError if `packs/` is gone."""
        if not self._packs:
            return
        self.check_mounted()
        with self._write_lock:
            self._forget_missing()

    def _forget_missing(self) -> None:
        for pack in [pack for pack in list(self._packs.values()) if _is_gone(pack.path)]:
            if pack is self._current:
                os.close(self._file)
                self._current = None
            self._stop_compacting(pack)
            with self._index_lock:
                del self._packs[pack.number]
                self.lost_packs += 1
                self.unreadable = {
                    address: location for address, location in self.unreadable.items() if location.pack != pack.number
                }
                for digest, _, size in self._index.chunks_in(pack.number):
                    self._remove_from_index(pack, digest, size)

    # -- compaction

    def request_compaction(self) -> None:
        """Make `compact` reclaim all chunks that have been deleted so far, however small their share of a pack is."""
        with self._index_lock:
            for pack in self._packs.values():
                pack.must_compact = pack.size > pack.live_bytes

    def compact(self, *, low_space: bool = False, long_step: bool = False) -> bool:
        """Run one compaction step. Return False if there is nothing to compact.

        The first step chooses a pack, and each further one moves about MOVED_BYTES of its chunks and truncates it.
        If `low_space` is set, packs with a smaller share of deleted bytes are compacted too. `long_step` is for a disk
        with plenty of space.
        """
        with self._write_lock:
            if self._compaction is None:
                pack = self._next_to_compact(_GARBAGE_LOW_SPACE if low_space else _GARBAGE)
                if pack is None:
                    return False
                self._begin_compaction(pack)
            else:
                self._continue_compaction(self._compaction, long_step=long_step)
        return True

    def _begin_compaction(self, pack: _Pack) -> None:
        if pack is self._current:
            self._finish_pack()
        live = self._live_entries(pack)
        self._compaction = _Compaction(pack, remaining=live, step_bytes=MOVED_BYTES)
        self._shrink(pack, live)

    def _continue_compaction(self, compaction: _Compaction, *, long_step: bool) -> None:
        try:
            were_intact = self._move(compaction, long_step=long_step and not compaction.has_reduced_steps)
        except OSError as error:
            if error.errno in NO_ROOM and self._adapt_to_full_disk(compaction):
                return  # the next step tries again
            raise
        if were_intact:
            self._shrink(compaction.pack, compaction.remaining)
        else:
            self._compaction = None  # the pack is stuck

    def _stop_compacting(self, pack: _Pack) -> None:
        if self._compaction is not None and self._compaction.pack is pack:
            self._compaction = None

    def _shrink(self, pack: _Pack, live: Sequence[_Entry]) -> None:
        """Truncate a pack after the last of its `live` chunks, or delete it if there are none."""
        try:
            if live:
                self._truncate(pack, live[-1].offset + live[-1].size)
                return
            self._remove(pack)
        except OSError as error:
            skip_damaged_file(pack.path, error, deleting=True)
            pack.is_stuck = True  # the other packs can still be compacted
        self._stop_compacting(pack)

    def _adapt_to_full_disk(self, compaction: _Compaction) -> bool:
        """Release space without moving a chunk, or else take smaller steps. Return False if neither is possible."""
        wasteful = [pack for pack in self._compactable_packs() if pack.size > pack.live_bytes and not pack.has_holes]
        if wasteful:
            self._release_in_place(max(wasteful, key=lambda pack: pack.size - pack.live_bytes))
            return True
        smaller_step_bytes = compaction.step_bytes // 8
        if smaller_step_bytes == 0:  # a step moves at least one chunk, and even that has failed
            self._compaction = None  # by the next attempt, another pack may be easier to compact
            return False
        compaction.step_bytes = smaller_step_bytes
        compaction.has_reduced_steps = True
        return True

    def _release_in_place(self, pack: _Pack) -> None:
        """Free the disk blocks of a pack's deleted chunks, as far as the file system can do that."""
        if pack is self._current:
            self._finish_pack()
        pack.has_holes = True
        pack.must_compact = True  # the holes count as wasted space until the pack is compacted
        live = self._live_entries(pack)
        self._shrink(pack, live)
        gaps = []
        previous_end = 0
        for entry in live:
            gaps.append((previous_end, entry.offset - RECORD_BYTES))
            previous_end = entry.offset + entry.size
        with contextlib.suppress(OSError):  # not every file system supports holes
            self._save_deletions()  # a chunk whose deletion is not saved would return as zeros after a restart
            self._disk.punch_holes(pack.path, gaps)

    def _compactable_packs(self) -> list[_Pack]:
        """Return the packs that compaction may change: all of their chunks are known and readable."""
        with self._index_lock:
            with_unreadable = {location.pack for location in self.unreadable.values()}
            complete = [pack for pack in self._packs.values() if not pack.incomplete]
        readable = [pack for pack in complete if pack.number not in with_unreadable]
        return [pack for pack in readable if pack.size and not pack.is_stuck]

    def _next_to_compact(self, share: float) -> _Pack | None:
        """Choose the next pack to compact, or return None if there is none.

        A pack is due if it has `must_compact` set or its share of deleted bytes exceeds `share`. The due pack with the
        largest share is chosen. If none is due and there are too many small packs, the smallest is chosen.
        """
        packs = self._compactable_packs()
        if due := [pack for pack in packs if pack.must_compact or self._garbage_share(pack) > share]:
            return max(due, key=self._garbage_share)
        small = [pack for pack in packs if pack.size < self.pack_bytes // 4 and pack is not self._current]
        return min(small, key=lambda pack: pack.size) if len(small) > _SMALL_PACKS_MAX else None

    def _garbage_share(self, pack: _Pack) -> float:
        # The current pack will still grow, so compare with its final size.
        final_size = self.pack_bytes if pack is self._current and pack.live_bytes else pack.size
        return (pack.size - pack.live_bytes) / final_size

    def _live_entries(self, pack: _Pack) -> list[_Entry]:
        """Return the chunks of a pack that are still in the index, ordered by offset."""
        if pack is self._current:
            entries = bytes(self._entries)
        else:
            _, entries = self._read_index(pack, _DO_NOT_CACHE)
        with self._index_lock:
            live = [
                _Entry(digest, offset, size)
                for digest, offset, size in ENTRY.iter_unpack(entries)
                if self._is_indexed_at(digest, pack, offset, size)
            ]
            is_index_file_damaged = sum(entry.size + RECORD_BYTES for entry in live) != pack.live_bytes
            if is_index_file_damaged:
                live = [_Entry(*fields) for fields in self._index.chunks_in(pack.number)]
                live.sort(key=lambda entry: entry.offset)
        return live

    def _is_indexed_at(self, digest: bytes, pack: _Pack, offset: int, size: int) -> bool:
        """Return whether the index still points to this copy of a chunk. The caller holds the index lock."""
        return self._index.find(digest) == (offset, size, pack.number)  # the fields of a `ChunkLocation`

    def _move(self, compaction: _Compaction, *, long_step: bool) -> bool:
        """Move the last chunks of `compaction.remaining` to the current pack, and remove them from that list.

        Returns False if one of them is damaged. In that case, and after an OSError, nothing is moved.
        """
        pack = compaction.pack
        moved: list[tuple[Address, Buffer]] = []
        moved_bytes = 0
        staying_count = len(compaction.remaining)
        while staying_count:
            # After LONG_STEP_CHUNKS chunks, a long step ends as soon as an ordinary step would.
            bytes_max = LONG_STEP_BYTES if long_step and len(moved) < LONG_STEP_CHUNKS else compaction.step_bytes
            if moved_bytes >= bytes_max:
                break
            staying_count -= 1
            digest, offset, size = compaction.remaining[staying_count]
            with self._index_lock:
                if not self._is_indexed_at(digest, pack, offset, size):  # deleted in the meantime
                    continue
            data = _read_intact(pack.path, size, offset, digest)
            if data is None:
                pack.is_stuck = True
                with self._index_lock:
                    self._suspects.append(Address(digest))
                return False
            moved.append((Address(digest), data))
            moved_bytes += size
        if moved:
            self._append(moved[::-1], moved_from=pack)  # in their original order
        del compaction.remaining[staying_count:]
        return True

    def _truncate(self, pack: _Pack, size: int) -> None:
        """Truncate a pack durably. Without the fsync, a chunk that was moved and then deleted could reappear."""
        if size < pack.size:
            self._disk.truncate(pack.path, size)
            pack.size = size
            if self._durable:
                self._fsync(pack)

    def _remove(self, pack: _Pack) -> None:
        """Delete an empty pack and its index file durably, so that chunks that were moved out of it cannot reappear."""
        with contextlib.suppress(FileNotFoundError):
            self._disk.unlink(pack.path + _INDEX_SUFFIX)
        self._disk.unlink(pack.path)
        if self._durable:
            self._disk.fsync_directory(self._directory)
        with self._index_lock:
            del self._packs[pack.number]
        self._deletions.forget(pack.id)

    def _fsync(self, pack: _Pack) -> None:
        file = self._disk.reopen(pack.path)
        try:
            self._disk.fsync(file)
        finally:
            os.close(file)


def open_packs_read_only(data_dir: Path) -> Packs:
    """Open the packs of a data directory read-only. May raise OSError.

    The node may be running. Chunks that it deletes or moves after this call will not be found.
    """
    while True:
        packs = Packs(str(data_dir), Disk(), durable=False, read_only=True)
        try:
            packs.open()
        except FileNotFoundError:  # a pack was deleted just now
            continue
        return packs


def _is_complete(file: int, record: PackRecord, on_error: OnError) -> bool:
    return blake3(read_readable(file, record.size, record.at, on_error)).digest() == record.digest


def _read(path: str, size: int, offset: int) -> bytes:
    file = open_file(path)
    try:
        return read_range(file, size, offset)
    finally:
        os.close(file)


def _read_intact(path: str, size: int, offset: int, digest: bytes) -> bytes | None:
    """Read and verify a chunk from a pack. Returns None if it is damaged or the pack is gone."""
    try:
        data = _read(path, size, offset)
    except OSError as error:
        if not is_damage(error) and not isinstance(error, FileNotFoundError):
            raise  # too many open files, for example: the next attempt may succeed
        return None
    return data if blake3(data).digest() == digest else None


def _is_gone(path: str) -> bool:
    """Return whether the file definitely does not exist. A stat that fails for another reason returns False."""
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False
