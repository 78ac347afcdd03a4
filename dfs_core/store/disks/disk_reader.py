"""Read the chunks on one disk without its chunk store. Nothing is written, locked or kept open."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from os.path import lexists
from pathlib import Path

from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import read_small
from dfs_core.disk.io_error_classification import is_damage, skip_damaged_file, translate_os_errors
from dfs_core.errors import ChunkCorrupt, ChunkNotFound
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import CHUNK_GLOB, PARTITION_GLOB, check_content
from dfs_core.store.hold.deletion_hold_index import SnapshotRoot
from dfs_core.store.local.packs import open_packs_read_only

SNAPSHOT_COPY_NAME = "snapshot-copy"  # see `snapshot_copies.py`
_READ_ATTEMPTS = 3
_SCAN_PAGE_CHUNKS = 256


class DiskReader:
    """Reads the chunk files and packs in one directory."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir, self._chunks = data_dir, data_dir / "chunks"
        with translate_os_errors(data_dir):
            self._chunks.stat()
            self._packs = open_packs_read_only(data_dir)

    def _is_packed(self, address: Address) -> bool:
        if (
            not self._packs.location_of(address) and self._packs.has_changed_on_disk()
        ):  # a running vault has moved chunks
            self._packs = open_packs_read_only(self._data_dir)
        return self._packs.location_of(address) is not None

    def _read_packed(self, address: Address) -> bytes | None:
        """Read a chunk from its pack, retrying if it fails verification. Returns None if it is not in a pack."""
        data = None
        for _ in range(_READ_ATTEMPTS):
            if not self._is_packed(address):
                return None
            with suppress(FileNotFoundError):
                data = self._packs.read(address)
            if data is not None and Address.of(data) == address:
                break
            self._packs = open_packs_read_only(self._data_dir)  # damaged, or a running vault has just moved it
        return data

    def _path(self, address: Address) -> Path:
        text = str(address)
        return self._chunks / text[:3] / text

    def get(self, address: Address) -> bytes:
        path = self._path(address)
        with translate_os_errors(path):
            try:
                data = read_small(path, SEALED_BYTES_MAX + 1)
            except OSError as error:
                if not isinstance(error, FileNotFoundError) and not is_damage(error):
                    raise
                packed = self._read_packed(address)
                if packed is None:
                    missing = isinstance(error, FileNotFoundError)
                    raise (ChunkNotFound if missing else ChunkCorrupt)(str(address), str(self._data_dir)) from None
                data = packed
        check_content(address, data, str(self._data_dir))
        return data

    def has(self, address: Address) -> bool:
        with translate_os_errors(self._chunks):
            return lexists(self._path(address)) or self._is_packed(address)

    def scan_for_roots(self, root: Callable[[Address, int, float], SnapshotRoot]) -> Iterator[SnapshotRoot | None]:
        """Yield the result of `root` for each root chunk, given its address, size and mtime."""
        with translate_os_errors(self._chunks):
            directories = sorted(each for each in self._chunks.iterdir() if fnmatchcase(each.name, PARTITION_GLOB))
            if presence.is_dir(self._data_dir / SNAPSHOT_COPY_NAME):
                directories.append(self._data_dir / SNAPSHOT_COPY_NAME)
            for directory in directories:
                for path in presence.matching(directory, CHUNK_GLOB):
                    if info := _stat_if_root(path):
                        yield root(Address.parse(path.name), info.st_size, info.st_mtime)
                yield None
            after = b""
            while page := self._packs.in_order(after, _SCAN_PAGE_CHUNKS):
                after = page[-1][0]
                for _, address, size_bytes in page:
                    location = self._packs.location_of(address)
                    if location and self._start_of(address) == ROOT_MARKER:
                        yield root(
                            address, size_bytes, Path(location[0]).stat().st_mtime
                        )  # the pack may have grown since
                yield None

    def _start_of(self, address: Address) -> bytes | None:
        """Return the first bytes of a chunk in a pack, or None if they cannot be read."""
        try:
            return self._packs.read(address, 0, len(ROOT_MARKER))
        except OSError as error:
            skip_damaged_file(self._path(address), error)
            return None


def read_snapshot_copy(directory: Path, address: Address) -> bytes | None:
    """Return the copy of a snapshot's chunk in a disk's `directory`, or None if there is no intact one."""
    with suppress(OSError):
        data = read_small(directory / SNAPSHOT_COPY_NAME / str(address), SEALED_BYTES_MAX + 1)
        if Address.of(data) == address:
            return data
    return None


def _stat_if_root(path: Path) -> os.stat_result | None:
    """Stat a chunk file if it is the root of a snapshot. Returns None if it is another chunk or is damaged."""
    try:
        return path.stat() if read_small(path, len(ROOT_MARKER)) == ROOT_MARKER else None
    except OSError as error:
        skip_damaged_file(path, error)
        return None
