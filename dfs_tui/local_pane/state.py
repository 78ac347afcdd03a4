"""The state of the local pane: the open directory, and how its files compare with those in the cluster."""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Sequence
from enum import Flag, auto

from dfs_core.client.filename_key_mapping import file_name, key_part
from dfs_core.natural_order import sorted_naturally
from dfs_tui.files.folder_listing import PARENT, folders_first
from dfs_tui.files.state import KeyIndex, leaf_of, parent_of

SORTS = ("key", "size", "age")


class LocalListing:
    """The listing of one local directory, held in a `KeyIndex` so that it is sorted and filtered like keys.

    Names are encoded as in keys, and those of directories end in a slash. `error` is set if the last reload failed, in
    which case the listing may be out of date.
    """

    def __init__(self) -> None:
        self.path = ""  # "" until the first directory has been read
        self.index = KeyIndex()
        self.error = ""
        self._rows: Sequence[str] = ()
        self._cached_visible: Sequence[str] | None = None

    @property
    def rows(self) -> Sequence[str]:
        """The row ids to display, in order, starting with ".." unless this is the root or a filter is active."""
        index = self.index
        if self._cached_visible is not index.visible:  # `visible` is replaced by a new object after each change
            self._cached_visible = index.visible
            above = self.path not in ("", "/") and not index.filter
            shown = index.visible
            if index.order.column == "key":
                shown = folders_first(sorted_naturally(shown, reverse=index.order.reverse))
            self._rows = [PARENT, *shown] if above else shown
        return self._rows

    def path_of(self, row: str) -> str:
        """Return the local path of the file or directory in `row`."""
        return posixpath.join(self.path, file_name(row.rstrip("/")))


class CompareResult(Flag):
    """Flags for the result of comparing a local file with the cluster's version.

    The result for a folder combines the flags of all its files.
    """

    SAME = auto()
    NEWER = auto()  # the local file has the later mtime
    OLDER = auto()
    OTHER = auto()  # the contents differ, but the mtimes do not show which is newer
    HERE = auto()  # exists only locally
    THERE = auto()


class Comparison:
    """The results of comparing the local directory `path` with the cluster folder `key`, which ends in a slash."""

    def __init__(self, path: str, key: str) -> None:
        self.path, self.key = path, key
        self.counts: Counter[CompareResult] = Counter()  # number of files per result
        self.failed = 0
        self.at_s = 0.0  # when the comparison finished; 0 while it is running
        self._results: dict[str, CompareResult] = {}  # by path relative to the two compared folders

    def record(self, key: str, like: CompareResult) -> None:
        """Record the result for the file `key`, and add it to the flags of all folders above the file."""
        name = key[len(self.key) :]
        self._results[name] = like
        self.counts[like] += 1
        while name:
            name = name.rstrip("/").rpartition("/")[0]
            name += "/" if name else ""
            before = self._results.get(name)
            if before is not None and like in before:
                return  # all folders above this one have the flag too
            self._results[name] = like if before is None else before | like

    def in_cluster(self, row: str) -> CompareResult | None:
        """Return the result for a key or folder in the cluster, or None if it has not been compared."""
        return self._results.get(row[len(self.key) :]) if row.startswith(self.key) else None

    def on_machine(self, folder: str, row: str) -> CompareResult | None:
        """Return the result for the entry `row` of the local directory `folder`, or None if it has not been
        compared.
        """
        if (name := self.name_of(folder)) is not None:
            return self._results.get(name + row)
        return self._results.get("") if posixpath.join(folder, file_name(row.rstrip("/"))) == self.path else None

    def name_of(self, folder: str) -> str | None:
        """Return the path of the local directory `folder` relative to the compared directory, with a trailing slash.

        Returns "" for the compared directory itself, and None for a directory outside it.
        """
        if folder == self.path:
            return ""
        above = self.path.rstrip("/")
        parts = folder[len(above) + 1 :].split("/") if folder.startswith(f"{above}/") else []
        return "".join(f"{key_part(part)}/" for part in parts) or None

    # -- the counterpart of a folder; the parents of the compared folders also match if those have the same name

    @property
    def _have_same_name(self) -> bool:
        return key_part(posixpath.basename(self.path)) == leaf_of(self.key)

    def key_for(self, folder: str) -> str | None:
        """Return the cluster folder that corresponds to the local directory `folder`, or None if there is none."""
        if (name := self.name_of(folder)) is not None:
            return self.key + name
        return parent_of(self.key) if self._have_same_name and folder == posixpath.dirname(self.path) else None

    def path_for(self, folder: str) -> str | None:
        """Return the local directory that corresponds to the cluster folder `folder`, or None if there is none."""
        if folder.startswith(self.key):
            return posixpath.join(self.path, *map(file_name, folder[len(self.key) :].split("/")[:-1]))
        return posixpath.dirname(self.path) if self._have_same_name and folder == parent_of(self.key) else None
