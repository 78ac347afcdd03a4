"""Small chunks, many in one file (`pack_format`), so that one sync makes many of them durable.

Chunks are appended to the current pack, which is synced once for all that are stored together; only then are they in
the index (`PackIndex`), and can be read. A full pack gets an index file and never grows again. Each start begins a new
pack.

Deleting writes slots (`PackDeletions`) and leaves the pack as it is. `compact` then gives the space back: it moves the
last chunks of a pack to the current one and cuts the pack off before them, until nothing is left. So it needs little
free space at a time, however large the pack.

Content is not verified here, except that of records that a crash may have left incomplete.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import shutil
import struct
import sys
import threading
from bisect import bisect_right
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk.errors import content_of, is_damage, pass_over
from dfs_core.disk.fsync import drop_cached
from dfs_core.disk.safe_open import data_end, open_file, size_of_file
from dfs_core.limits import MIB, SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer, Count
from dfs_core.store.data_dir import PACKED, PACKS_NAME, raise_format
from dfs_core.store.durable_io import Disk
from dfs_core.store.pack_deletions import PackDeletions
from dfs_core.store.pack_format import (
    BLOCK_BYTES,
    ENTRY,
    ID_BYTES,
    RECORD_BYTES,
    PackRecord,
    decode_index,
    encode_index,
    encode_records,
    read_readable,
    read_records,
)
from dfs_core.store.pack_index import PackIndex

PACK_BYTES = 64 * MIB  # then a new one begins
MOVED_BYTES = 2 * MIB  # by one step of `compact`
_CACHED_MAX = MIB // 2  # smaller chunks stay in memory: somebody may read many of them soon, each with a seek
_GARBAGE = 0.25  # a pack with a larger share of deleted bytes is compacted …
_GARBAGE_SHORT = 0.05  # … when space is short, with this share …
_SMALL_MAX = 16  # … and so are small ones, if there are more
_NAME = re.compile(rf"[0-9a-f]{{{2 * ID_BYTES}}}")
_INDEX = ".index"


class _Record(NamedTuple):
    """A chunk in a pack; `at` is its offset."""

    digest: bytes
    at: int
    size: int


@dataclass(slots=True, eq=False)
class _Pack:
    number: int  # in the index
    id: bytes
    path: str
    size: int = 0
    held: int = 0  # bytes of the records whose chunks are not deleted
    damaged: bool = False  # a chunk could not be moved; the pack stays until the scrub has found it
    closed: bool = False  # it cannot be opened; the pack stays until the next start


class Packs:
    """The packs of one store. All methods block, raise OSError, and may run in many threads at once.

    The caller never adds an address that is here, and changes an address in one thread at a time.
    """

    def __init__(self, folder: str, disk: Disk, *, durable: bool, only_reads: bool = False) -> None:
        """`folder`: that of the store. `only_reads`: nothing is changed, and a node may use the folder."""
        self._folder, self._tmp, self._only_reads = f"{folder}/{PACKS_NAME}", f"{folder}/tmp", only_reads
        self._disk, self._durable = disk, durable
        self.pack_bytes = PACK_BYTES
        self._writing = threading.Lock()  # held while files change; guards the next six
        self._deletions = PackDeletions(self._folder, self._tmp, disk, durable=durable)
        self._current: _Pack | None = None
        self._file = -1  # the current pack
        self._synced = 0  # how much of it is on disk
        self._entries = bytearray()  # of its index
        self._moving: tuple[_Pack, list[_Record]] | None = None  # the pack that is compacted, and what it still holds
        self._looking = threading.Lock()  # held for moments; guards all below
        self._index = PackIndex()
        self._packs: dict[int, _Pack] = {}
        self._next = 0
        self._held = Count(0, 0)
        self._in_order: tuple[_Pack | None, int, list[_Record]] = None, 0, []  # where `in_order` is: pack, size, chunks

    @property
    def held(self) -> Count:
        """The number of chunks, and their size."""
        return self._held

    @property
    def wasted_bytes(self) -> int:
        """The size of the deleted chunks whose space is not given back yet."""
        with self._looking:
            return sum(pack.size - pack.held for pack in self._packs.values())

    # -- opening and closing

    def open(self) -> None:
        """Read which chunks there are. They are durable once this returns."""
        try:
            names = sorted(filter(_NAME.fullmatch, os.listdir(self._folder)))
        except FileNotFoundError:
            return
        self._deletions.open({bytes.fromhex(name) for name in names}, only_reads=self._only_reads)
        for name in names:
            try:
                self._open_pack(name)
            except OSError as error:
                if self._only_reads:
                    pass_over(f"{self._folder}/{name}", error)
                else:
                    self._disk.pass_over(f"{self._folder}/{name}", error, temporary=self._tmp)
        while again := list(self._index.twice()):  # they were being moved, or replaced while their pack was closed
            for digest in again:
                self._prefer_intact(digest)
            if self._only_reads:
                for digest in again:
                    self._index.remove(digest)
            else:
                self._drop(again)

    def _prefer_intact(self, digest: bytes) -> None:
        """Let the place of a chunk that is dropped next be another one, if this one is intact."""
        place = self._index.find(digest)
        if place and _read_intact(self._packs[place.pack].path, place.size, place.at, digest) is not None:
            self._index.remove(digest)
            self._index.add_all(ENTRY.pack(digest, place.at, place.size), place.pack)  # behind the others

    def _open_pack(self, name: str) -> None:
        path = f"{self._folder}/{name}"
        pack = _Pack(self._next, bytes.fromhex(name), path, size_of_file(path))
        if not pack.size and not self._only_reads:
            self._disk.unlink(path)
            return
        end, entries = self._read_index(pack)
        if end < pack.size:
            self._correct_size(pack, end)
        if end < pack.size:
            if not self._only_reads:
                self._sync(pack)  # the process may have ended before that
            entries += self._read_pack(pack, end)
            if not self._only_reads:
                self._write_index(pack, entries)
        deleted = self._deletions.of(pack.id)
        if deleted or end > pack.size:  # it was cut off
            there = (entry for entry in ENTRY.iter_unpack(entries) if entry[1] + entry[2] <= pack.size)
            entries = b"".join(ENTRY.pack(*entry) for entry in there if entry[1] not in deleted)
        self._next += 1
        self._packs[pack.number] = pack
        self._index.add_all(entries, pack.number)
        self._count(pack, len(entries) // ENTRY.size, sum(size for _, _, size in ENTRY.iter_unpack(entries)))

    def _correct_size(self, pack: _Pack, end: int) -> None:
        """Cut off the hole with which a pack ends if its size is wrong. It has data up to `end`."""
        file = open_file(pack.path)
        try:
            size = data_end(file, end)
            if end and size - end < BLOCK_BYTES and not any(read_readable(file, size - end, end)):
                size = end  # the rest of the last block
        finally:
            os.close(file)
        if size < pack.size and not self._only_reads:
            self._disk.truncate(pack.path, size)
        pack.size = size

    def _read_index(self, pack: _Pack) -> tuple[int, bytes]:
        """The size of the pack that its index covers, and the entries."""
        try:
            return decode_index(content_of(pack.path + _INDEX, PACK_BYTES)) or (0, b"")
        except OSError:  # missing or unreadable
            return 0, b""

    def _read_pack(self, pack: _Pack, start: int) -> bytes:
        """The entries of the records from `start`, without those that a crash left incomplete."""
        file = open_file(pack.path)
        try:
            found = list(read_records(file, pack.id, start, pack.size))
            synced = max((record.synced for record in found), default=0)
            return b"".join(
                ENTRY.pack(record.digest, record.at, record.size)
                for record in found
                if record.at < synced or _is_complete(file, record)
            )
        finally:
            os.close(file)

    def _write_index(self, pack: _Pack, entries: Buffer) -> None:
        """Write the index of a pack that is on disk and will not grow. Without it, the next start reads the pack."""
        temporary = f"{self._tmp}/{pack.id.hex()}{_INDEX}"
        with contextlib.suppress(OSError):
            self._disk.write_new(temporary, encode_index(pack.size, entries), sync=False)
            if os.path.isdir(pack.path + _INDEX):  # damage has made it, and no file can replace it
                self._disk.rename(pack.path + _INDEX, f"{self._tmp}/{secrets.token_hex(8)}")
            self._disk.rename(temporary, pack.path + _INDEX)

    def close(self) -> None:
        """Close the files."""
        with self._writing:
            self._finish()
            self._deletions.close()

    # -- storing

    def add(self, chunks: Sequence[tuple[Address, Buffer]]) -> None:
        """Store chunks durably. After an error, none of them is here."""
        with self._writing:
            self._append(chunks)

    def _append(self, chunks: Sequence[tuple[Address, Buffer]], moved_from: _Pack | None = None) -> None:
        if self._current and not os.fstat(self._file).st_nlink:  # another program has deleted it
            self._forget_missing()
        pack = self._current or self._begin()
        records, entries = encode_records(pack.id, pack.size, self._synced, chunks)
        synced = self._durable or moved_from is not None  # the old copies are removed next, however old they are
        try:
            self._disk.write(self._file, records)
            if synced:
                self._disk.sync(self._file)
                if len(records) > len(chunks) * _CACHED_MAX:
                    drop_cached(self._file, pack.size, len(records))  # as `Disk.write_new` does with files
            if synced and not self._durable:  # `_begin` did not
                self._disk.sync_folder(self._folder)
        except BaseException:
            with contextlib.suppress(OSError):  # otherwise the next start finds some of them
                self._disk.truncate(pack.path, pack.size)
            self._finish(failed=True)
            raise
        self._entries += entries
        with self._looking:
            pack.size += len(records)
            if moved_from:
                for address, data in chunks:
                    self._index.remove(address.digest)
                    self._count(moved_from, -1, -len(data))
            self._index.add_all(entries, pack.number)
            self._count(pack, len(chunks), len(records) - len(chunks) * RECORD_BYTES)
        if synced:
            self._synced = pack.size
        if pack.size >= self.pack_bytes:
            self._finish()

    def _begin(self) -> _Pack:
        os.stat(self._folder if self._packs else self._tmp)  # an unmounted disk looks like an empty folder
        if not os.path.isdir(self._folder):
            raise_format(Path(self._folder).parent, PACKED, self._disk)  # older programs would miss these chunks
            self._disk.ensure_folder(self._folder)
        identity = secrets.token_bytes(ID_BYTES)
        pack = _Pack(self._next, identity, f"{self._folder}/{identity.hex()}")
        self._file = self._disk.create(pack.path)
        self._current, self._synced, self._entries = pack, 0, bytearray()
        with self._looking:
            self._next += 1
            self._packs[pack.number] = pack
        if self._durable:
            try:
                self._disk.sync_folder(self._folder)
            except BaseException:
                self._finish(failed=True)
                raise
        return pack

    def _finish(self, *, failed: bool = False) -> None:
        """End the current pack. After a failed sync nothing may be added: the kernel may have dropped data."""
        pack, self._current = self._current, None
        if pack is None:
            return
        try:
            if not pack.size:
                self._remove(pack)
            elif not failed:
                if self._synced < pack.size:
                    self._disk.sync(self._file)
                self._write_index(pack, self._entries)
        finally:
            os.close(self._file)

    def _count(self, pack: _Pack, chunks: int, size_bytes: int) -> None:
        """Add to the counts."""
        pack.held += size_bytes + chunks * RECORD_BYTES
        self._held = Count(self._held.chunks + chunks, self._held.stored_bytes + size_bytes)

    # -- reading

    def size_of(self, address: Address) -> int | None:
        """The size of a chunk. None: it is not here."""
        place = self.place_of(address)
        return None if place is None else place[2]

    def place_of(self, address: Address) -> tuple[str, int, int] | None:
        """The path of the pack, the offset of the chunk and its size. None: it is not here."""
        with self._looking:
            place = self._index.find(address.digest)
            return None if place is None else (self._packs[place.pack].path, place.at, place.size)

    def read(self, address: Address, start: int = 0, length: int = SEALED_BYTES_MAX) -> bytes | None:
        """The content, which is too short if the pack is damaged. None: it is not here."""
        before = None
        while (place := self.place_of(address)) is not None:
            path, at, size = place
            wanted = max(0, min(length, size - start))
            try:
                data = _read(path, wanted, at + start)
            except FileNotFoundError:
                if place == before:
                    raise
            else:
                if len(data) == wanted or place == before:
                    return data
            before = place  # look again: it may have moved meanwhile
        return None

    def read_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        """As `ChunkStore.get_many`."""
        found: list[bytes | None] = [None] * len(addresses)
        by_pack: dict[str, list[tuple[int, int, int]]] = {}
        for number, address in enumerate(addresses):
            if (place := self.place_of(address)) and place[2] <= size_max:
                size_max -= place[2]
                by_pack.setdefault(place[0], []).append((*place[1:], number))
        for path, wanted in by_pack.items():
            with contextlib.suppress(OSError):
                file = open_file(path)
                try:
                    for at, size, number in sorted(wanted):
                        data = os.pread(file, size, at)
                        found[number] = data if len(data) == size else None
                finally:
                    os.close(file)
        return found

    def salvage(self, address: Address) -> bytes:
        """The content of a damaged chunk, with zeros for what cannot be read. OSError: its pack cannot be opened."""
        place = self.place_of(address)
        if place is None:
            return b""
        path, at, size = place
        file = open_file(path)
        try:
            return read_readable(file, size, at)
        finally:
            os.close(file)

    def page(self, after: Address | None, limit: int, end: int) -> list[tuple[Address, int]]:
        """As `PackIndex.page`."""
        with self._looking:
            return self._index.page(after.digest if after else b"", limit, end)

    def in_order(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        """As `ChunkStore.list_packed`. A position is the pack's id and the offset of the chunk."""
        first, at = after[:ID_BYTES], int.from_bytes(after[ID_BYTES:], "big")
        while True:
            with self._looking:
                packs = [pack for pack in self._packs.values() if pack.id >= first]
            if not packs:
                return []
            pack = min(packs, key=lambda pack: pack.id)
            if self._in_order[:2] != (pack, pack.size):
                self._in_order = pack, pack.size, self._records_of(pack)
            records = self._in_order[2]
            start = bisect_right(records, at, key=lambda record: record.at)
            if page := records[start : start + limit]:
                return [(pack.id + struct.pack(">I", each.at), Address(each.digest), each.size) for each in page]
            first, at = pack.id + b"\0", 0  # the next pack

    # -- deleting

    def delete(self, addresses: Sequence[Address]) -> list[bool]:
        """Delete chunks durably. Returns which were here. After an error, any of them may be deleted."""
        with self._writing:
            with self._looking:
                here = {address.digest for address in addresses if self._index.find(address.digest)}
            self._drop(here)
        were_here = []
        for address in addresses:  # one that occurs twice is deleted once
            were_here.append(address.digest in here)
            here.discard(address.digest)
        return were_here

    def forget(self, address: Address, error: OSError) -> None:
        """Forget a chunk because opening its pack gives this error, which is raised if it concerns the whole disk.

        The next start finds the chunk if the file system was repaired.
        """
        if found := self.place_of(address):
            self._disk.pass_over(found[0], error, temporary=self._tmp)
        with self._writing:
            with self._looking:
                place = self._index.remove(address.digest)
                if place is None:
                    return
                pack = self._packs[place.pack]
                self._count(pack, -1, -place.size)
                pack.closed = True
            if pack is self._current:
                self._finish(failed=True)
            if self._moving and self._moving[0] is pack:
                self._moving = None

    def _drop(self, digests: Collection[bytes]) -> None:
        """Delete a place of each of these chunks."""
        if not digests:
            return
        self._deletions.prepare(len(digests))
        places: list[tuple[bytes, int]] = []
        with self._looking:
            for place in filter(None, map(self._index.remove, digests)):
                pack = self._packs[place.pack]
                self._count(pack, -1, -place.size)
                pack.damaged = False  # perhaps this was the reason
                places.append((pack.id, place.at))
        self._deletions.add(places)

    def are_others(self) -> bool:
        """Whether there are other packs in the folder than `open` found."""
        known = {os.path.basename(pack.path) for pack in self._packs.values()}
        return os.path.isdir(self._folder) and known != set(filter(_NAME.fullmatch, os.listdir(self._folder)))

    def check_mounted(self) -> None:
        """FileNotFoundError: the folder is gone, which says nothing about the chunks."""
        os.stat(self._folder)

    def look_for_files(self) -> None:
        """Forget the chunks of packs that another program has deleted. FileNotFoundError: there is no folder."""
        if not self._packs:
            return
        self.check_mounted()
        with self._writing:
            self._forget_missing()

    def _forget_missing(self) -> None:
        for pack in [pack for pack in list(self._packs.values()) if _is_gone(pack.path)]:
            if pack is self._current:
                os.close(self._file)
                self._current = None
            if self._moving and self._moving[0] is pack:
                self._moving = None
            with self._looking:
                del self._packs[pack.number]
                for digest, _, size in self._index.of(pack.number):
                    self._index.remove(digest)
                    self._count(pack, -1, -size)

    def give_back(self, keep: Callable[[Address, bytes], None], synced: Callable[[], None]) -> None:
        """Give each chunk to `keep`, and delete each pack after `synced`. At the end there is no folder.

        After an error, the rest is still here.
        """
        if not os.path.isdir(self._folder):
            return
        with self._writing:
            self._finish()
            for pack in list(self._packs.values()):
                records = self._records_of(pack)
                for digest, _, _ in records:
                    keep(Address(digest), self.salvage(Address(digest)))
                synced()
                with self._looking:
                    for digest, _, size in records:
                        self._index.remove(digest)
                        self._count(pack, -1, -size)
                self._remove(pack)
            self._deletions.close()
            shutil.rmtree(self._folder)
            self._disk.sync_folder(os.path.dirname(self._folder))

    # -- giving space back

    def compact(self, *, short: bool = False) -> bool:
        """Do one step, which moves MOVED_BYTES and at most one chunk more. False: there is nothing to do.

        `short`: space is short, so that smaller gains count, too.
        """
        with self._writing:
            if self._moving is None:
                pack = self._next_to_compact(_GARBAGE_SHORT if short else _GARBAGE)
                if pack is None:
                    return False
                if pack is self._current:
                    self._finish()
                self._moving = pack, self._records_of(pack)
            elif not self._move(*self._moving):
                self._moving = None
                return True
            pack, records = self._moving
            try:
                if records:
                    self._cut(pack, records[-1].at + records[-1].size)
                else:
                    self._moving = None
                    self._remove(pack)
            except OSError as error:
                pass_over(pack.path, error, deleting=True)
                self._moving, pack.damaged = None, True  # the others still give their space back
        return True

    def _next_to_compact(self, share: float) -> _Pack | None:
        """The pack with the largest share of deleted bytes, if that is more than `share`; or a small pack of many."""
        with self._looking:
            packs = [pack for pack in self._packs.values() if pack.size and not pack.damaged and not pack.closed]
        if not packs:
            return None
        worst = max(packs, key=self._garbage)
        if self._garbage(worst) > share:
            return worst
        small = [pack for pack in packs if pack.size < self.pack_bytes // 4 and pack is not self._current]
        return min(small, key=lambda pack: pack.size) if len(small) > _SMALL_MAX else None

    def _garbage(self, pack: _Pack) -> float:
        whole = (
            self.pack_bytes if pack is self._current and pack.held else pack.size
        )  # the current one is still to grow
        return (pack.size - pack.held) / whole

    def _records_of(self, pack: _Pack) -> list[_Record]:
        """The chunks of a pack, in the order of their places."""
        entries = bytes(self._entries) if pack is self._current else self._read_index(pack)[1]
        with self._looking:
            records = [
                _Record(digest, at, size)
                for digest, at, size in ENTRY.iter_unpack(entries)
                if self._index.find(digest) == (at, size, pack.number)
            ]
            if sum(record.size + RECORD_BYTES for record in records) != pack.held:  # the file is damaged
                records = sorted((_Record(*entry) for entry in self._index.of(pack.number)), key=lambda each: each.at)
        return records

    def _move(self, pack: _Pack, records: list[_Record]) -> bool:
        """Move the last records to the current pack. False: one is damaged. Then, and after an OSError, they stay."""
        moved: list[tuple[Address, Buffer]] = []
        left, size_bytes = len(records), 0
        while left and size_bytes < MOVED_BYTES:
            left -= 1
            digest, at, size = records[left]
            with self._looking:
                if self._index.find(digest) != (at, size, pack.number):  # deleted meanwhile
                    continue
            data = _read_intact(pack.path, size, at, digest)
            if data is None:
                pack.damaged = True
                return False
            moved.append((Address(digest), data))
            size_bytes += size
        if moved:
            self._append(moved[::-1], moved_from=pack)
        del records[left:]
        return True

    def _cut(self, pack: _Pack, size: int) -> None:
        """Cut the pack off, durably: otherwise a chunk that was moved and deleted could appear again."""
        if size < pack.size:
            self._disk.truncate(pack.path, size)
            pack.size = size
            if self._durable:
                self._sync(pack)

    def _remove(self, pack: _Pack) -> None:
        """Delete the files of a pack that holds nothing, durably, for the same reason."""
        with contextlib.suppress(FileNotFoundError):
            self._disk.unlink(pack.path + _INDEX)
        self._disk.unlink(pack.path)
        if self._durable:
            self._disk.sync_folder(self._folder)
        with self._looking:
            del self._packs[pack.number]
        self._deletions.forget(pack.id)

    def _sync(self, pack: _Pack) -> None:
        file = self._disk.reopen(pack.path)
        try:
            self._disk.sync(file)
        finally:
            os.close(file)


def look_into(folder: Path) -> Packs:
    """The packs of a node's folder, for reading only. The node may run: what it has deleted or moved later is missing.

    Raises OSError.
    """
    while True:
        packs = Packs(str(folder), Disk(), durable=False, only_reads=True)
        try:
            packs.open()
        except FileNotFoundError:  # a pack was deleted just now
            continue
        return packs


def _is_complete(file: int, record: PackRecord) -> bool:
    return blake3(read_readable(file, record.size, record.at)).digest() == record.digest


def _read(path: str, size: int, at: int) -> bytes:
    file = open_file(path)
    try:
        return os.pread(file, size, at)
    finally:
        os.close(file)


def _read_intact(path: str, size: int, at: int, digest: bytes) -> bytes | None:
    """The content of a chunk. None: it is damaged or gone."""
    try:
        data = _read(path, size, at)
    except OSError as error:
        if not is_damage(error) and not isinstance(error, FileNotFoundError):
            raise  # too many open files, for example: the next attempt may succeed
        return None
    return data if blake3(data).digest() == digest else None


def _is_gone(path: str) -> bool:
    """Whether there is no such file. One that cannot be looked at is not gone."""
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False
