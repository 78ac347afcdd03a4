"""Unpack several catalog snapshots, and fetch the parts that they share only once.

Most snapshots are a large base and a few segments of the log (`snapshot_content.py`). A temporary directory keeps:

- the chunks of the last `BASES_KEPT` bases and of their segments, encrypted as they are on the vaults;
- the *stem*: the validated catalog of the last base, with the segments that the last snapshot shares with later ones.
  A snapshot that begins with the same parts is a copy of the stem with the remaining segments applied.

Parts are the same only if their whole descriptions are. Anyone with the secrets can forge a hash or a log index, so
these alone would let a forged snapshot change the content of another.

Neither may make a recovery fail for lack of space, so both are deleted if the disk is short.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

from blake3 import blake3
from msgspec import msgpack

from dfs_core.catalog.untrusted_snapshot import check_untrusted, copy_database, delete_catalog
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import StoreFull
from dfs_core.model.ids import Address, ClusterId
from dfs_core.replication.snapshot_content import (
    FORMAT_SEGMENT,
    Fetch,
    RootChunk,
    apply_segments,
    unpack_file,
    unpack_snapshot,
)
from dfs_core.util.shield import finish_future

BASES_KEPT = 2  # the search for a mass change goes back and forth between two
SPARE_BYTES = 1 << 28  # disk space that must stay free after unpacking a catalog
_COPIES = 3  # of a catalog while it is unpacked: the chunks, the stem and the result

DownloadProgress = Callable[[int, int], None]  # gets the bytes of a snapshot that are here, and all its bytes


def no_progress(done: int, total: int) -> None:
    """Ignore a report of progress."""


class SnapshotUnpacker:
    """Unpacks snapshots, one at a time. `async with` deletes the files that it keeps in a new directory in `parent`.

    With autolock, the catalogs must be unpacked to paths that have the same disk key as `parent`.
    """

    def __init__(self, cluster: ClusterId, parent: Path, progress: DownloadProgress = no_progress) -> None:
        self._cluster, self._parent, self._progress = cluster, parent, progress
        self._directory: Path | None = None
        self._bases: list[Path] = []  # the directories with their chunks; the last one was used last
        self._stem_parts: list[RootChunk] = []

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._directory:
            await finish_future(asyncio.to_thread(self._clear))

    async def unpack(self, root: RootChunk, fetch: Fetch, path: Path) -> None:
        """Do what `unpack_snapshot` does."""
        if root.format == FORMAT_SEGMENT:
            await self.unpack_validated(root, fetch, path)
            return
        chunks = await asyncio.to_thread(self._prepare, root)
        await unpack_file(root, _Download(root, fetch, chunks, self._progress).fetch, path, cluster=self._cluster)

    async def unpack_validated(self, root: RootChunk, fetch: Fetch, path: Path) -> None:
        """Do what `unpack_snapshot` and then `check_untrusted` do."""
        chunks = await asyncio.to_thread(self._prepare, root)
        download = _Download(root, fetch, chunks, self._progress)
        is_segment = root.format == FORMAT_SEGMENT
        if chunks is None:
            await unpack_snapshot(root, download.fetch, path, cluster=self._cluster)
            if not is_segment:
                await asyncio.to_thread(check_untrusted, path)
            return
        shared = [root.base, *root.segments] if root.base and is_segment else [root]
        await self._grow_stem(shared, download)
        await finish_future(asyncio.to_thread(self._copy_stem, path))
        if is_segment:
            await apply_segments([root], download.fetch, path, cluster=self._cluster, result=root)

    def make_room(self, size: int) -> int:
        """Delete the kept files if `size` bytes do not fit otherwise. Return the bytes that fit. Does blocking I/O."""
        if self._free_bytes() < size:
            self._clear()
        return self._free_bytes()

    def check_room(self, root: RootChunk) -> None:
        """Raise StoreFull unless the snapshot fits, so that a forged root cannot fill the disk. Does blocking I/O."""
        size = _unpacked_size(root)
        free = self.make_room(size)
        if size > free:
            raise StoreFull(
                f"unpacking the list of files needs {size:,} bytes in {self._parent.parent}, but only"
                f" {max(0, free):,} are available: set TMPDIR to a directory on a larger disk"
            )

    def _free_bytes(self) -> int:
        return shutil.disk_usage(self._parent).free - SPARE_BYTES

    def _prepare(self, root: RootChunk) -> Path | None:
        """Return the directory for the chunks of `root`, or None if the disk is too short to keep anything."""
        base, size = root.base or root, _unpacked_size(root)
        is_in_stem = self._stem_parts[:1] == [base]
        with translate_os_errors(self._parent):
            self.make_room(size if is_in_stem else _COPIES * size)
            if not self._directory and self._free_bytes() < _COPIES * size:
                return None
            self._directory = self._directory or Path(tempfile.mkdtemp(prefix="bases-", dir=self._parent))
            chunks = self._directory / blake3(msgpack.encode(base)).hexdigest(16)
            self._bases = [*(each for each in self._bases if each != chunks), chunks]
            while len(self._bases) > BASES_KEPT:
                shutil.rmtree(self._bases.pop(0))
            chunks.mkdir(exist_ok=True)
        return chunks

    @property
    def _stem(self) -> Path:
        assert self._directory is not None
        return self._directory / "stem.sqlite"

    async def _grow_stem(self, parts: list[RootChunk], download: _Download) -> None:
        """Make the stem the catalog of `parts`: a whole snapshot, and segments. After a failure, there is no stem."""
        present, self._stem_parts = self._stem_parts, []
        if present and present == parts[: len(present)]:
            download.skip(present)
        else:
            present = parts[:1]
            await unpack_file(parts[0], download.fetch, self._stem, cluster=self._cluster)
            await asyncio.to_thread(check_untrusted, self._stem)
        if missing := parts[len(present) :]:
            await apply_segments(missing, download.fetch, self._stem, cluster=self._cluster)
        self._stem_parts = parts

    def _copy_stem(self, path: Path) -> None:
        with translate_os_errors(path):
            delete_catalog(path)
            copy_database(self._stem, path)

    def _clear(self) -> None:
        if self._directory:
            shutil.rmtree(self._directory, ignore_errors=True)
        self._directory, self._bases, self._stem_parts = None, [], []


class _Download:
    """Fetches the chunks of one snapshot, unless they are in `directory`, and reports the progress."""

    def __init__(self, root: RootChunk, fetch: Fetch, directory: Path | None, progress: DownloadProgress) -> None:
        self._fetch, self._directory, self._progress = fetch, directory, progress
        parts = [root.base, *root.segments, root] if root.base else [root]
        self._awaited = {ref.address: ref.length for part in parts for _, ref in part.chunks()}
        self._done, self._total = 0, sum(self._awaited.values())

    def skip(self, parts: Sequence[RootChunk]) -> None:
        """Count the chunks of `parts` as present."""
        self._done += sum(self._awaited.pop(ref.address, 0) for part in parts for _, ref in part.chunks())

    async def fetch(self, address: Address) -> bytes | bytearray:
        self._done += self._awaited.pop(address.digest, 0)
        if self._directory and (kept := await asyncio.to_thread(_read_chunk, self._directory, address)):
            return kept
        sealed = await self._fetch(address)
        if self._directory:
            await finish_future(asyncio.to_thread(_keep_chunk, self._directory, address, sealed))
        self._progress(self._done, self._total)
        return sealed


def _read_chunk(directory: Path, address: Address) -> bytes | None:
    with suppress(OSError):
        sealed = read_whole(directory / str(address))
        if Address.of(sealed) == address:
            return sealed
    return None


def _keep_chunk(directory: Path, address: Address, sealed: bytes | bytearray) -> None:
    with suppress(OSError):  # it can be fetched again
        (directory / str(address)).write_bytes(sealed)


def _unpacked_size(root: RootChunk) -> int:
    if root.base and root.format == FORMAT_SEGMENT:
        return max(root.size, root.base.size + sum(each.stored_bytes() for each in (*root.segments, root)))
    return root.size
