"""Measure a folder and its subfolders on many levels in one pass.

Measuring one level at a time reads each file once for every folder above it.
"""

from __future__ import annotations

from bisect import bisect_right
from contextlib import closing
from dataclasses import dataclass

from dfs_core.catalog import size_index
from dfs_core.catalog.listing import key_range, select_versions
from dfs_core.catalog.physical_size import READ_MAX
from dfs_core.catalog.schema import IS_FOLDER
from dfs_core.db.connection import SqliteConnection
from dfs_core.encoding.commands import ManifestPage
from dfs_core.encoding.space_messages import MeasuredFolder
from dfs_core.model.ids import UPLOADS, split_addresses

_PAGES = "SELECT number, addresses, chunk_bytes, tail_bytes, sealed FROM page WHERE version_id = ?"


@dataclass(slots=True)
class _Folder:
    path: str
    position: int  # in the result
    files: int = 0
    bytes: int = 0
    physical_bytes: int = 0


class _Tree:
    """Adds up files that come in the order of their keys. A folder adds its totals to its parent's when it ends."""

    def __init__(self, prefix: str, depth: int) -> None:
        self._depth = depth
        self._open = [_Folder(prefix, 0)]  # the folders above the last key, outermost first
        self._opened = 1
        self._measured: dict[int, MeasuredFolder] = {}
        self._last_users: dict[bytes, int] = {}  # by chunk: the position of a folder

    def add_key(self, key: str, files: int, size: int, inline_bytes: int) -> None:
        while not key.startswith(self._open[-1].path):
            self._close()
        while len(self._open) <= self._depth and (slash := key.find("/", len(self._open[-1].path))) >= 0:
            self._open.append(_Folder(key[: slash + 1], self._opened))
            self._opened += 1
        folder = self._open[-1]
        folder.files += files
        folder.bytes += size
        folder.physical_bytes += inline_bytes

    def add_chunk(self, address: bytes, size: int) -> None:
        """Add a chunk of the last key. The folders that also contain its previous use have counted it already."""
        self._open[-1].physical_bytes += size
        if (last_user := self._last_users.get(address)) is not None:
            common = bisect_right(self._open, last_user, key=lambda folder: folder.position) - 1
            self._open[common].physical_bytes -= size
        self._last_users[address] = self._open[-1].position

    def finish(self) -> list[MeasuredFolder]:
        while self._open:
            self._close()
        return [self._measured[position] for position in range(self._opened)]

    def _close(self) -> None:
        folder, name = self._open.pop(), ""
        if self._open:
            parent = self._open[-1]
            parent.files += folder.files
            parent.bytes += folder.bytes
            parent.physical_bytes += folder.physical_bytes
            name = folder.path.removeprefix(parent.path)
        self._measured[folder.position] = MeasuredFolder(
            len(self._open), name, folder.files, folder.bytes, folder.physical_bytes
        )


def measure(connection: SqliteConnection, prefix: str, depth: int, at_ms: int) -> list[MeasuredFolder]:
    """Return the folder `prefix` and those up to `depth` levels below it, each before its subfolders.

    Returns an empty list if the folder has more keys and chunks than READ_MAX.
    """
    tally = None if at_ms else size_index.subfolders(connection, prefix)
    if tally is not None and sum(one.keys + one.chunks for one in tally.totals.values()) > READ_MAX:
        return []
    where, values = key_range(prefix, "")
    select = select_versions(f"key, NOT {IS_FOLDER}, size, chunks, version_id", at_ms=at_ms)
    tree, work = _Tree(prefix, depth), 0
    with closing(connection.execute(f"{select}{where} ORDER BY key", values)) as rows:
        for key, is_file, size, chunks, version_id in rows:
            work += 1 + chunks
            if work > READ_MAX:
                return []
            if not prefix and key.startswith(UPLOADS):
                continue
            tree.add_key(key, is_file, size, 0 if chunks else size)
            for columns in connection.execute(_PAGES, (version_id,)) if chunks else ():
                page = ManifestPage(*columns)
                for address, stored in zip(split_addresses(page.addresses), page.sizes(), strict=False):
                    tree.add_chunk(address, stored)
    return tree.finish()
