"""Which folders a running listing has completed, so that nothing takes a part of a folder for all of it.

The listing passes the keys in order. Folders that the screen or an action needs are listed ahead of it, with or without
the content of their subfolders. From then on, the events about changes keep such a folder current.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator

from dfs_tui.cluster.events import FolderListed
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.files.key_index import end_of

_ABOVE_ALL_KEYS = chr(sys.maxunicode) * 2048  # no key is that long


def _following(row: str) -> str:
    """Return the first name that sorts after the file `row`, or after all keys below it if it is a folder."""
    return end_of(row) if row.endswith("/") else f"{row}\0"


class ListingProgress:
    """The progress of one listing. A folder is a path with a trailing slash, or "" for the top level."""

    def __init__(self) -> None:
        self.last_key = ""  # the listing has passed all keys up to this one
        self._ahead: set[Scope] = set()  # the scopes that were completed ahead of it
        self._subfolders: dict[str, dict[str, None]] = {}  # by folder: those that its pages have named, in order

    def gaps(self, page: FolderListed) -> Iterator[tuple[str, str]]:
        """Yield the start and the exclusive end of each range of names for which `page` has all keys.

        These are the gaps between its subfolders. What the listing has passed is left out, because events may have made
        it newer than the page.
        """
        folder = page.scope.folder
        starts = [_following(page.after) if page.after else folder, *map(end_of, page.subfolders)]
        ends = [*page.subfolders, _following(page.last or folder) if page.last or folder else _ABOVE_ALL_KEYS]
        for start, end in zip(starts, ends, strict=True):
            if (first := max(start, _following(self.last_key))) < end:
                yield first, end

    def add(self, page: FolderListed) -> None:
        """Record a page that was listed ahead. The pages of a folder must arrive in order."""
        folder = page.scope.folder
        if page.subfolders:
            self._subfolders.setdefault(folder, {}).update(dict.fromkeys(page.subfolders))
        if not page.last:
            self._ahead.add(Scope(folder, is_recursive=page.scope.is_recursive or folder not in self._subfolders))

    def has(self, scope: Scope) -> bool:
        """Return whether all of `scope` is listed."""
        folder = scope.folder
        if folder and self.last_key >= end_of(folder):
            return True
        if scope in self._ahead:
            return True
        enclosing = ["", *(folder[: at + 1] for at, character in enumerate(folder) if character == "/")]
        return any(Scope(each, is_recursive=True) in self._ahead for each in enclosing)

    def named_in(self, folder: str) -> Collection[str]:
        """Return the subfolders of `folder` that a node has named, whether or not their content is listed."""
        return self._subfolders.get(folder, ())
