"""Find every chunk in a data directory whose node cannot run, for `recovery import`.

No database, marker or list of deletions is used, because any of them may be damaged or outdated. The result therefore
includes chunks that are deleted, held, quarantined or damaged, and may list an address more than once. Nothing is
written or locked, and only the index of one pack is in memory at a time.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import NamedTuple

from dfs_core.disk import presence
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import PARTITION_GLOB
from dfs_core.store.data_dir import PACKS_NAME
from dfs_core.store.disks.disk_list import store_directories
from dfs_core.store.local.pack_format import ENTRY, ID_BYTES, decode_index, read_readable, read_records
from dfs_core.store.local.packs import PACK_BYTES
from dfs_core.store.objects.object_url import ObjectUrl

CHUNK_DIRECTORIES = ("chunks", PACKS_NAME, "quarantine")
_CHUNK_FILE = re.compile(r"([0-9a-f]{64})(\.\w+)?")  # a quarantined file may have a suffix
_PACK_FILE = re.compile(rf"[0-9a-f]{{{2 * ID_BYTES}}}")


class FoundChunk(NamedTuple):
    """Bytes that were stored as the chunk `address`. `read` returns them unverified."""

    address: Address
    read: Callable[[], bytes | None]

    def verified(self) -> bytes | None:
        """Read the chunk. Returns None if it is unreadable or does not match its address.

        Raises StoreError if object storage is unreachable.
        """
        try:
            data = self.read()
        except (OSError, ValueError):
            return None
        return data if data and Address.of(data) == self.address else None


def chunks_in_directory(data_dir: Path, unreadable: Callable[[Path, OSError], None]) -> Iterator[FoundChunk]:
    """Yield the chunks in a data directory and on its added disks, or those on a single disk.

    `unreadable` is called for each disk, directory or pack that has to be skipped.
    """
    for directory in store_directories(data_dir):
        with _skipping_errors(directory, unreadable):
            if not presence.is_dir(directory):
                unreadable(directory.parent, OSError(errno.ENOENT, "the node's disk is not mounted there"))
        for name in (*CHUNK_DIRECTORIES, "chunks/.quarantine"):  # see `linked_directories.py`
            yield from _chunks_below(directory / name, unreadable, depth=int(name == "chunks"))


def chunks_in_object_storage(url: ObjectUrl) -> Iterator[FoundChunk]:
    """Yield the chunks at `url`, whichever node owns them. Raises StoreError if the service is unreachable."""
    url.check_library()
    from dfs_core.store.objects.object_backend import open_client  # needs a library that few nodes have

    objects = open_client(url)
    for prefix in ("chunks", "quarantine"):
        for page in objects.list(prefix):
            for each in page:
                if found := _CHUNK_FILE.fullmatch(each.name.rpartition("/")[2]):
                    yield FoundChunk(Address.parse(found[1]), partial(objects.get, each.name, SEALED_BYTES_MAX))


def _chunks_below(directory: Path, unreadable: Callable[[Path, OSError], None], depth: int) -> Iterator[FoundChunk]:
    with _skipping_errors(directory, unreadable), os.scandir(directory) as entries:
        for entry in entries:
            path = Path(entry.path)
            if found := _CHUNK_FILE.fullmatch(entry.name):
                yield FoundChunk(Address.parse(found[1]), partial(_read, path, SEALED_BYTES_MAX, 0))
            elif _PACK_FILE.fullmatch(entry.name):
                with _skipping_errors(path, unreadable):
                    yield from _chunks_in_pack(path)
            elif depth and fnmatchcase(entry.name, PARTITION_GLOB):
                yield from _chunks_below(path, unreadable, depth - 1)


@contextmanager
def _skipping_errors(path: Path, unreadable: Callable[[Path, OSError], None]) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError:
        pass
    except OSError as error:
        unreadable(path, error)


def _chunks_in_pack(path: Path) -> Iterator[FoundChunk]:
    """Yield the chunks that the pack's records or its index file name. Either of the two may be damaged."""
    with _opened(path) as file:
        records = read_records(file, bytes.fromhex(path.name), 0, os.fstat(file).st_size)
        entries = {(record.digest, record.at, record.size) for record in records}
    with _skipping_errors(path, lambda *_: None):
        _, indexed = decode_index(_read(path.with_suffix(".index"), PACK_BYTES, 0)) or (0, b"")
        entries.update(ENTRY.iter_unpack(indexed))
    for digest, at, size in sorted(entries, key=lambda entry: entry[1]):
        yield FoundChunk(Address(digest), partial(_read, path, min(size, SEALED_BYTES_MAX), at))


def _read(path: Path, size: int, at: int) -> bytes:
    with _opened(path) as file:
        return read_readable(file, min(size, max(0, os.fstat(file).st_size - at)), at)


@contextmanager
def _opened(path: Path) -> Iterator[int]:
    """Open a file for reading. Unlike `damage_tolerant_open.open_file`, this never repairs its permissions."""
    file = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        yield file
    finally:
        os.close(file)
