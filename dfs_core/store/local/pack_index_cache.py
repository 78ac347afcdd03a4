"""Keep a copy of all index files of packs in one file, so that a start needs no seek for each pack.

The file is a sequence of records: a pack's id, a length, and an index file of that length with its own checksum. It is
never fsynced. Whatever is missing or damaged is read from the pack's own index file, and appended again.
"""

from __future__ import annotations

import contextlib
import os
import struct
from collections.abc import Collection
from pathlib import Path

from dfs_core.disk.damage_tolerant_open import open_file
from dfs_core.store.local.pack_format import ID_BYTES

PACKS_MIN = 64  # fewer index files are read in a second
_HEADER = struct.Struct(f">{ID_BYTES}sI")
_APPEND = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK


class PackIndexCache:
    """The file `packs/indexes`. Methods do blocking I/O, one at a time, and ignore all errors."""

    def __init__(self, directory: str, index_bytes_max: int) -> None:
        self._path, self._index_bytes_max = f"{directory}/indexes", index_bytes_max
        self._file = -1
        self._places: dict[bytes, tuple[int, int]] = {}  # the length and offset of each index
        self._is_replaced = False

    def load(self, packs: Collection[bytes]) -> None:
        """Find the indexes of these packs. If the file is damaged or mostly outdated, a new one is begun."""
        at, size = 0, -1
        with contextlib.suppress(OSError, struct.error):
            self._file = open_file(self._path)
            size = os.fstat(self._file).st_size
            while at < size:
                pack, length = _HEADER.unpack(os.pread(self._file, _HEADER.size, at))
                at += _HEADER.size
                # Reading all of it in order brings it into the page cache at the disk's full speed.
                if not 0 < length <= self._index_bytes_max or len(os.pread(self._file, length, at)) < length:
                    size = -1
                elif pack in packs:
                    self._places[pack] = (length, at)
                at += length
        self._is_replaced = at != size or 2 * sum(length for length, _ in self._places.values()) < size
        if self._is_replaced:
            with contextlib.suppress(OSError):
                Path(self._path).unlink()

    def take(self, pack: bytes, packs: int) -> bytes:
        """Return the cached index file of one of `packs` packs, or nothing."""
        index = b""
        with contextlib.suppress(OSError, KeyError):
            index = os.pread(self._file, *self._places.pop(pack))
        if index and self._is_replaced:
            self.add(pack, index, packs)
        return index

    def end_loading(self) -> None:
        """Release what `load` has opened."""
        file, self._file, self._places = self._file, -1, {}
        if file >= 0:
            os.close(file)

    def add(self, pack: bytes, index: bytes, packs: int) -> None:
        """Append the index file of one of `packs` packs, unless they are few."""
        if packs >= PACKS_MIN:
            with contextlib.suppress(OSError), os.fdopen(os.open(self._path, _APPEND, 0o600), "wb") as file:
                file.write(_HEADER.pack(pack, len(index)) + index)
