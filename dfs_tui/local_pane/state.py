"""What is known of a folder of this machine, and how its files compare with those of the store."""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Sequence
from enum import Flag, auto

from dfs_core.client.filenames import file_name, key_part
from dfs_tui.files.folders import PARENT, folders_first
from dfs_tui.files.state import KeyIndex, leaf_of, parent_of

SORTS = ("key", "size", "age")


class MachineFolder:
    """The files and folders in one folder, as an index like that of the store's keys.

    Their names are written as in keys, and those of folders end with a slash. `trouble`: why the folder could not be
    read again, so that the list may be out of date.
    """

    def __init__(self) -> None:
        self.path = ""  # empty: none was read yet
        self.index = KeyIndex()
        self.trouble = ""
        self._rows: Sequence[str] = ()
        self._made_for: Sequence[str] | None = None

    @property
    def rows(self) -> Sequence[str]:
        """What the table shows."""
        index = self.index
        if self._made_for is not index.visible:  # which is another one after each change
            self._made_for = index.visible
            above = self.path not in ("", "/") and not index.filter
            shown = folders_first(index.visible) if index.order.column == "key" else index.visible
            self._rows = [PARENT, *shown] if above else shown
        return self._rows

    def path_of(self, row: str) -> str:
        """The path of a file or folder in the list."""
        return posixpath.join(self.path, file_name(row.rstrip("/")))


class Like(Flag):
    """How a file of this machine compares with the one in the store. A folder has what its files have."""

    SAME = auto()
    NEWER = auto()  # the file on this machine has the later date
    OLDER = auto()
    OTHER = auto()  # another content, and no date says which is newer
    HERE = auto()  # only on this machine
    THERE = auto()


class Comparison:
    """The comparison of a folder of this machine with one of the store (with a slash at the end)."""

    def __init__(self, path: str, key: str) -> None:
        self.path, self.key = path, key
        self.counts: Counter[Like] = Counter()  # of files
        self.failed = 0
        self.at_s = 0.0  # when it was complete; 0: it still runs
        self._found: dict[str, Like] = {}  # by the name below both folders

    def note(self, key: str, like: Like) -> None:
        """A file was compared."""
        name = key[len(self.key) :]
        self._found[name] = like
        self.counts[like] += 1
        while name:
            name = name.rstrip("/").rpartition("/")[0]
            name += "/" if name else ""
            before = self._found.get(name)
            if before is not None and like in before:
                return  # so do all folders above
            self._found[name] = like if before is None else before | like

    def in_store(self, row: str) -> Like | None:
        """Of a key, or of a key folder."""
        return self._found.get(row[len(self.key) :]) if row.startswith(self.key) else None

    def on_machine(self, folder: str, row: str) -> Like | None:
        """Of a row of a folder on this machine."""
        if (name := self.name_of(folder)) is not None:
            return self._found.get(name + row)
        return self._found.get("") if posixpath.join(folder, file_name(row.rstrip("/"))) == self.path else None

    def name_of(self, folder: str) -> str | None:
        """The name of a folder of this machine below both compared ones: empty, or with a slash at its end."""
        if folder == self.path:
            return ""
        above = self.path.rstrip("/")
        parts = folder[len(above) + 1 :].split("/") if folder.startswith(f"{above}/") else []
        return "".join(f"{key_part(part)}/" for part in parts) or None

    # -- the folder on the other side, in both compared ones, or with them if they have one name

    @property
    def _have_one_name(self) -> bool:
        return key_part(posixpath.basename(self.path)) == leaf_of(self.key)

    def key_for(self, folder: str) -> str | None:
        """The folder of the store that belongs to one of this machine."""
        if (name := self.name_of(folder)) is not None:
            return self.key + name
        return parent_of(self.key) if self._have_one_name and folder == posixpath.dirname(self.path) else None

    def path_for(self, folder: str) -> str | None:
        """The folder of this machine that belongs to one of the store."""
        if folder.startswith(self.key):
            return posixpath.join(self.path, *map(file_name, folder[len(self.key) :].split("/")[:-1]))
        return posixpath.dirname(self.path) if self._have_one_name and folder == parent_of(self.key) else None
