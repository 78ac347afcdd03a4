"""Record which chunks in packs are deleted. All packs share the file `packs/deleted`, so one fsync covers many chunks.

Each deleted chunk takes one slot (field sizes in bytes):

    slot = pack id 8 | offset of the chunk u32 | 0 u32 | check u32

The slots are preallocated, so deleting works on a full disk. When they are used up, the file is rewritten without the
slots of packs that no longer exist. If a slot is damaged, its chunk reappears, and the cluster deletes it again.
"""

from __future__ import annotations

import contextlib
import os
import struct
import zlib
from collections.abc import Collection, Iterable

from dfs_core.disk.damage_tolerant_open import data_end, open_file
from dfs_core.disk.io_error_classification import NO_ROOM, skip_damaged_file
from dfs_core.limits import CONDEMN_CHUNKS_MAX
from dfs_core.store.data_dir import DELETIONS_NAME
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.pack_format import read_readable

PackOffset = tuple[bytes, int]  # a pack's id, and the offset of the chunk

_SLOT = struct.Struct(">8sII")
_CHECK = struct.Struct(">I")
_SLOT_BYTES = _SLOT.size + _CHECK.size
PREALLOCATED_SLOTS = 3 * CONDEMN_CHUNKS_MAX  # the minimum number of slots in a new file


class PackDeletions:
    """The file `packs/deleted`, which records the deleted chunks of all packs.

    All methods do blocking I/O and may raise OSError. Not thread-safe.
    """

    def __init__(self, directory: str, temporary: str, disk: Disk, *, durable: bool) -> None:
        """`directory` contains the packs. `temporary` is the directory for temporary files."""
        self._directory, self._path, self._temporary = (
            directory,
            f"{directory}/{DELETIONS_NAME}",
            f"{temporary}/{DELETIONS_NAME}",
        )
        self._disk, self._durable = disk, durable
        self._slots: dict[bytes, bytearray] = {}  # by pack
        self._file = -1
        self._end = self._size = 0

    def open(self, packs: Collection[bytes], *, read_only: bool = False) -> None:
        """Load the file, if it exists. Ignores slots that are damaged or unreadable, or whose pack is not in
        `packs`.
        """
        try:
            file = open_file(self._path)
        except FileNotFoundError:
            return
        except OSError as error:
            skip_damaged_file(self._path, error)
            return
        errors: list[OSError] = []
        try:
            size = os.fstat(file).st_size
            if size > PREALLOCATED_SLOTS * _SLOT_BYTES and size > 2 * (end := data_end(file, 0)):
                size = end  # the file's size was corrupt
                if not read_only:
                    self._disk.truncate(self._path, size)
            data = read_readable(file, size, 0, errors.append)
        finally:
            os.close(file)
        used, gone = len(data.rstrip(b"\0")), False
        for at in range(0, used, _SLOT_BYTES):
            slot = data[at : at + _SLOT_BYTES]
            if slot[_SLOT.size :] == _CHECK.pack(zlib.crc32(slot[: _SLOT.size])):
                if slot[:8] in packs:
                    self._slots.setdefault(slot[:8], bytearray()).extend(slot)
                else:
                    gone = True
        self._end = -(-used // _SLOT_BYTES) * _SLOT_BYTES
        self._size = len(data)
        if not read_only:
            if gone:  # the process may have died before it fsynced the removal of those packs
                self._disk.fsync_directory(self._directory)
            # Otherwise `prepare` writes a new file: an unread slot could later delete the copy that is kept now.
            if not errors:
                self._file = self._disk.reopen(self._path)

    def close(self) -> None:
        if self._file >= 0:
            os.close(self._file)
            self._file = -1

    def deleted_offsets(self, pack: bytes) -> set[int]:
        """Return the offsets of the deleted chunks in a pack."""
        return {at for _, at, _, _ in struct.iter_unpack(">8sIII", self._slots.get(pack, b""))}

    def prepare(self, count: int) -> None:
        """Make sure that the file has `count` free slots. On error, nothing is changed."""
        if self._file < 0 or self._end + count * _SLOT_BYTES > self._size:
            self._rewrite(count)

    def add(self, locations: Iterable[PackOffset]) -> None:
        """Durably record these chunks as deleted. Call `prepare` first. On error, any subset may be recorded."""
        added = bytearray()
        for pack, at in locations:
            slot = _SLOT.pack(pack, at, 0)
            slot += _CHECK.pack(zlib.crc32(slot))
            self._slots.setdefault(pack, bytearray()).extend(slot)
            added += slot
        try:
            self._disk.write_at(self._file, added, self._end)
            if self._durable:
                self._disk.fsync(self._file)
        except BaseException:  # a failed fsync is never retried: the next `prepare` writes all slots to a new file
            self.close()
            raise
        self._end += len(added)

    def forget(self, pack: bytes) -> None:
        """Drop the slots of a pack. Call this only after the pack has been durably deleted."""
        self._slots.pop(pack, None)

    def _rewrite(self, more: int) -> None:
        used = b"".join(self._slots.values())
        least = len(used) + more * _SLOT_BYTES
        size = max(PREALLOCATED_SLOTS * _SLOT_BYTES, 2 * least)
        with contextlib.suppress(FileNotFoundError):
            self._disk.unlink(self._temporary)
        try:
            self._disk.write_new(self._temporary, used.ljust(size, b"\0"))
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            size = least
            self._disk.write_new(self._temporary, used.ljust(size, b"\0"))
        path = self._path
        try:
            self._disk.rename(self._temporary, path)
        except OSError as error:
            skip_damaged_file(path, error)
            # Use the temporary file until the next start. Then the chunks reappear, and the cluster deletes them again.
            path = self._temporary
        self._disk.fsync_directory(self._directory)
        self.close()
        self._file = self._disk.reopen(path)
        self._end, self._size = len(used), size
