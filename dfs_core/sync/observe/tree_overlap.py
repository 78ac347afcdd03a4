"""Measure how many files both sides of a sync have in common, so that the guard can spot a mass deletion."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable

from dfs_core.client.filename_key_mapping import folders_above, is_folder_key
from dfs_core.sync.merge_join import Pair

MASS_DELETION_MIN = 10  # removing fewer files is an ordinary deletion, unless no file is left
_GONE_FRACTION = 0.75


def is_hidden(key: str, top: str) -> bool:
    """Return whether a name on the way from the folder `top` to its file `key` begins with a dot."""
    return key.find("/.", len(top)) >= 0


class Overlap:
    """Statistics on how much the two sides of a sync have in common.

    They record which directories exist on each side, and which of them have files on both sides.
    """

    def __init__(self, top: str) -> None:
        self._top = top  # the key prefix of the synced folder
        self.has_visible_local_file = self.has_visible_stored_file = False  # see `is_hidden`
        self.files = 0  # files that exist on both sides
        self._folders: tuple[set[str], set[str]] = set(), set()  # directories on disk, and in the cluster
        self._common: set[str] = set()  # directories below which both sides have a file
        self._visibly_common: set[str] = set()  # those in which the way to such a file begins without a dot

    def add(self, pair: Pair) -> None:
        """Add one compared file or folder entry to the statistics."""
        key, found, entry = pair
        folder = key.rpartition("/")[0]
        is_common = found is not None and entry is not None and not is_folder_key(key)
        self.files += is_common
        is_known = self.has_visible_local_file and self.has_visible_stored_file
        if not is_known and not is_folder_key(key) and not is_hidden(key, self._top):
            self.has_visible_local_file |= found is not None
            self.has_visible_stored_file |= entry is not None
        if is_common and folder in self._visibly_common:  # fast path for nearly all files
            return
        for side, there in zip(self._folders, (found, entry), strict=True):
            above = folder if there is not None else ""
            while above and above not in side:
                side.add(above)
                above = above.rpartition("/")[0]
        for above in folders_above(key) if is_common else ():
            self._common.add(above)
            if not key.startswith(f"{above}/."):
                self._visibly_common.add(above)

    def has_common_files_below(self, folder: str) -> bool:
        """Return whether any file below the key prefix `folder` exists on both sides."""
        return folder in self._common

    def has_keys_below(self, folder: str) -> bool:
        """Return whether the cluster has any key below the key prefix `folder`."""
        return folder in self._folders[1]

    def has_directory(self, folder: str) -> bool:
        """Return whether the comparison has found a local directory for the key prefix `folder`."""
        return folder in self._folders[0]

    def stored_folders(self) -> Collection[str]:
        """Return all key prefixes below which the cluster has at least one key."""
        return self._folders[1]

    def folders(self) -> set[str]:
        """Return the key prefixes of the directories of both sides."""
        return self._folders[0] | self._folders[1]

    def hardly_any_left(self, gone: Collection[str], *, on_disk: bool, spoiled: int, renamed: int) -> bool:
        """Return whether the keys in `gone` are nearly everything that one side had, and more than one project.

        `on_disk` says which side lacks these keys: the local directory (True) or the cluster (False). `spoiled` files
        exist on both sides, but count as gone too. `renamed` files count as left.
        """
        lost, left = len(gone) + spoiled, self.files + renamed - spoiled
        if left <= 0:
            return True
        if lost <= _GONE_FRACTION * (lost + left):
            return False
        return lost - self._largest_project(gone, self._folders[0 if on_disk else 1]) >= MASS_DELETION_MIN

    def only_hidden_left(self, gone: Collection[str], added: Iterable[str]) -> bool:
        """Return whether the folder looks as after `rm -rf *`, which spares most files of some homes."""
        hidden = f"{self._top}/."
        if self._top in self._visibly_common or not all(key.startswith(hidden) for key in added):
            return False
        return sum(not key.startswith(hidden) for key in gone) >= MASS_DELETION_MIN

    def _largest_project(self, gone: Collection[str], folders: Collection[str]) -> int:
        """Return the most files that went with one directory beside which something is left. `folders` still exist.

        Hidden names do not count as left, because `rm -rf *` spares them and every new account has some.
        """
        sizes = Counter(filter(None, (_highest_gone(key, folders) for key in gone)))
        return max((size for key, size in sizes.items() if key.rpartition("/")[0] in self._visibly_common), default=0)


def _highest_gone(key: str, folders: Collection[str]) -> str:
    """Return the topmost deleted folder that contains `key`, or "" if there is none.

    `folders` are the folders that still exist.
    """
    return next((above for above in reversed([*folders_above(key)]) if above not in folders), "")
