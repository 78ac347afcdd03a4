"""Measure a folder and its subfolders on many levels in one pass.

Measuring one level at a time reads each file once for every folder above it, and takes a request for each folder.
"""

from __future__ import annotations

from bisect import bisect_right
from contextlib import closing
from dataclasses import dataclass

from dfs_core.catalog import size_index
from dfs_core.catalog.listing import key_range, select_versions
from dfs_core.catalog.physical_size import READ_MAX, TRACKED_CHUNKS_MAX
from dfs_core.catalog.schema import IS_FOLDER
from dfs_core.catalog.size_index import ADDRESS_START_BYTES, SAMPLED_BELOW
from dfs_core.db.connection import SqliteConnection
from dfs_core.encoding.commands import ManifestPage
from dfs_core.encoding.space_messages import MeasuredFolder
from dfs_core.model.ids import UPLOADS, split_addresses

RECENT_CHUNKS = TRACKED_CHUNKS_MAX // 2  # the physical size of a folder with more chunks may be an estimate
_REQUEST_COST = 200  # the request for one folder takes as long as reading this many keys and chunks
_PAGES = "SELECT number, addresses, chunk_bytes, tail_bytes, sealed FROM page WHERE version_id = ?"


@dataclass(slots=True)
class _Folder:
    path: str
    position: int  # in the result
    files: int = 0
    bytes: int = 0
    inline_bytes: int = 0
    chunk_bytes: int = 0  # without the repetitions that were recognised
    sampled_bytes: int = 0  # the part of `chunk_bytes` that is in the sample
    missed_bytes: int = 0  # the part of `sampled_bytes` that repeats a chunk after more than RECENT_CHUNKS others

    def add(self, subfolder: _Folder) -> None:
        self.files += subfolder.files
        self.bytes += subfolder.bytes
        self.inline_bytes += subfolder.inline_bytes
        self.chunk_bytes += subfolder.chunk_bytes
        self.sampled_bytes += subfolder.sampled_bytes
        self.missed_bytes += subfolder.missed_bytes

    @property
    def physical_bytes(self) -> int:
        """The physical size, assuming that as many repetitions were missed in all chunks as in the sampled ones."""
        missed = self.chunk_bytes * self.missed_bytes // self.sampled_bytes if self.missed_bytes else 0
        return self.inline_bytes + self.chunk_bytes - missed


class _Tree:
    """Adds up files that come in the order of their keys. A folder adds its totals to its parent's when it ends."""

    def __init__(self, prefix: str, depth: int) -> None:
        self._depth = depth
        self._open = [_Folder(prefix, 0)]  # the folders above the last key, outermost first
        self.folder_count = 1
        self._measured: dict[int, MeasuredFolder] = {}
        # By chunk: the position of the folder that used it last. `_older` is the previous generation of `_recent`.
        self._recent: dict[bytes, int] = {}
        self._older: dict[bytes, int] = {}
        self._sample: dict[bytes, int] = {}

    def add_key(self, key: str, files: int, size: int, inline_bytes: int) -> None:
        while not key.startswith(self._open[-1].path):
            self._close()
        while len(self._open) <= self._depth and (slash := key.find("/", len(self._open[-1].path))) >= 0:
            self._open.append(_Folder(key[: slash + 1], self.folder_count))
            self.folder_count += 1
        folder = self._open[-1]
        folder.files += files
        folder.bytes += size
        folder.inline_bytes += inline_bytes

    def add_chunk(self, address: bytes, size: int) -> None:
        """Add a chunk of the last key. The folders that also contain its previous use have counted it already."""
        chunk, folder = address[:ADDRESS_START_BYTES], self._open[-1]
        sampled_size = size if address[0] < SAMPLED_BELOW else 0
        folder.chunk_bytes += size
        folder.sampled_bytes += sampled_size
        if (last_user := self._recent.get(chunk, self._older.get(chunk))) is not None:
            common = self._innermost_around(last_user)
            common.chunk_bytes -= size
            common.sampled_bytes -= sampled_size
        elif chunk in self._sample:
            self._innermost_around(self._sample[chunk]).missed_bytes += size
        if sampled_size:
            self._sample[chunk] = folder.position
        self._recent[chunk] = folder.position
        if len(self._recent) >= RECENT_CHUNKS:
            self._older, self._recent = self._recent, {}

    def finish(self) -> list[MeasuredFolder]:
        while self._open:
            self._close()
        return [self._measured[position] for position in range(self.folder_count)]

    def _innermost_around(self, position: int) -> _Folder:
        """Return the innermost open folder that is, or contains, the folder at `position`."""
        return self._open[bisect_right(self._open, position, key=lambda folder: folder.position) - 1]

    def _close(self) -> None:
        folder, name = self._open.pop(), ""
        if self._open:
            parent = self._open[-1]
            parent.add(folder)
            name = folder.path.removeprefix(parent.path)
        self._measured[folder.position] = MeasuredFolder(
            len(self._open), name, folder.files, folder.bytes, folder.physical_bytes
        )


def measure(
    connection: SqliteConnection, prefix: str, depth: int, at_ms: int, folders_max: int
) -> list[MeasuredFolder]:
    """Return the folder `prefix` and those up to `depth` levels below it, each before its subfolders.

    Returns an empty list if these are more than `folders_max`, or if estimating one level at a time is cheaper. That
    needs the size index, which has only the present.
    """
    tally = None if at_ms else size_index.subfolders(connection, prefix)
    if tally is not None:
        folders = size_index.count_folders(connection, prefix, depth)
        cost = sum(one.keys + one.chunks for one in tally.totals.values())
        if folders > folders_max or cost > READ_MAX + folders * _REQUEST_COST:
            return []
    where, values = key_range(prefix, "")
    select = select_versions(f"key, NOT {IS_FOLDER}, size, chunks, version_id", at_ms=at_ms)
    tree = _Tree(prefix, depth)
    with closing(connection.execute(f"{select}{where} ORDER BY key", values)) as rows:
        for key, is_file, size, chunks, version_id in rows:
            if not prefix and key.startswith(UPLOADS):
                continue
            tree.add_key(key, is_file, size, 0 if chunks else size)
            if tree.folder_count > folders_max:
                return []
            for columns in connection.execute(_PAGES, (version_id,)) if chunks else ():
                page = ManifestPage(*columns)
                for address, stored in zip(split_addresses(page.addresses), page.sizes(), strict=False):
                    tree.add_chunk(address, stored)
    return tree.finish()
