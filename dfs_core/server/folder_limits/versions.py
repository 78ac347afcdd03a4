"""Decide which versions a limited operator may read. The rule is that of the drive (`gateway/drive/history.py`).

A version must have been stored in the operator's folders, so a file that moves there brings no private drafts along.
Its file's latest name must be there too, so a file that is taken out leaves nothing readable behind.
"""

from __future__ import annotations

from collections.abc import Iterable

from dfs_core.catalog.query import VERSION_MAX, CatalogReader
from dfs_core.model.history.version_note import is_note
from dfs_core.model.ids import normal_forms
from dfs_core.model.members.folder_limit import FolderLimit

_PAGE_ROWS = 256


class ReadableVersions:
    """The versions that one operator may read. All methods do blocking I/O."""

    def __init__(self, catalog: CatalogReader, limit: FolderLimit) -> None:
        self._catalog, self._limit = catalog, limit

    def among(self, rows: Iterable[tuple[str, int]]) -> set[int]:
        """Return the numbers of the readable ones among `rows`, which are the keys and numbers of stored versions."""
        inside = [(key, number) for key, number in rows if self._limit.contains(key)]
        latest_keys = self._catalog.latest_keys(inside)
        return {number for (_, number), key in zip(inside, latest_keys, strict=True) if self._limit.contains(key)}

    def includes(self, key: str, number: int) -> bool:
        """Return whether the version exists and is readable. As in a request, it may be from before a rename."""
        if not 0 < number <= VERSION_MAX:
            return False
        for spelling in normal_forms(key):
            if version := self._catalog.version_of_file(spelling, number):
                return is_note(version.key) or bool(self.among([(version.key, number)]))
        return False

    def start_of_listing(self, prefix: str, after: str, at_ms: int) -> str:
        """Return the key, from `after` on, after which a listing of the time `at_ms` has its first readable version."""
        while page := self._catalog.list(prefix, after, _PAGE_ROWS, at_ms=at_ms):
            readable = self.among((version.key, version.number) for version in page)
            for version in page:
                if version.number in readable:
                    return after
                after = version.key
        return after
