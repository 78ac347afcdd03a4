"""Measure how many files both sides of a sync have in common, so that the guard can spot a mass deletion."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from dfs_core.client.filename_key_mapping import folders_above, is_folder_key
from dfs_core.client.folders.merge_join import Pair

MASS_DELETION_MIN = 10  # removing fewer files is an ordinary deletion, unless no file is left
_GONE_FRACTION = 0.75


class Overlap:
    """Statistics on how much the two sides of a sync have in common.

    They record which directories exist on each side, and how many entries of each directory exist on both sides.
    """

    def __init__(self) -> None:
        self.files = 0  # files that exist on both sides
        self._folders: tuple[set[str], set[str]] = set(), set()  # directories on disk, and in the cluster
        self._common: Counter[str] = Counter()  # per directory: direct children that both sides have

    def add(self, pair: Pair) -> None:
        """Add one compared file or folder entry to the statistics."""
        key, found, entry = pair
        folder = key.rpartition("/")[0]
        is_common = found is not None and entry is not None and not is_folder_key(key)
        self.files += is_common
        if is_common and folder in self._common:  # fast path for nearly all files
            self._common[folder] += 1
            return
        for side, there in zip(self._folders, (found, entry), strict=True):
            above = folder if there is not None else ""
            while above and above not in side:
                side.add(above)
                above = above.rpartition("/")[0]
        for above in folders_above(key) if is_common else ():
            self._common[above] += 1
            if self._common[above] > 1:
                return

    def has_common_files_below(self, folder: str) -> bool:
        """Return whether any file below the key prefix `folder` exists on both sides."""
        return folder in self._common

    def has_keys_below(self, folder: str) -> bool:
        """Return whether the cluster has any key below the key prefix `folder`."""
        return folder in self._folders[1]

    def stored_folders(self) -> Collection[str]:
        """Return all key prefixes below which the cluster has at least one key."""
        return self._folders[1]

    def hardly_any_left(self, gone: Collection[str], *, on_disk: bool, spoiled: Collection[str] = ()) -> bool:
        """Return whether the keys in `gone` are nearly everything that one side had.

        That suggests a missing disk or a wrong key prefix. `on_disk` says which side lacks these keys: the local
        directory (True) or the cluster (False). The files in `spoiled` exist on both sides, but count as gone too.
        """
        if self.files <= len(spoiled):
            return True
        lost = len(gone) + len(spoiled)
        if lost < MASS_DELETION_MIN or lost <= _GONE_FRACTION * (len(gone) + self.files):
            return False
        folders = self._folders[0 if on_disk else 1]
        deletions = Counter(_highest_gone(key, folders) for key in gone)
        left = sum(self._common[folder] for folder in {above for key in deletions for above in folders_above(key)})
        # A deleted directory counts as one deletion, unless nothing is left next to it. An emptied parent looks like a
        # missing disk, so then every file counts.
        count = sum(1 if key.rpartition("/")[0] in self._common else files for key, files in deletions.items())
        return count + len(spoiled) > _GONE_FRACTION * (count + max(left, len(spoiled)))


def _highest_gone(key: str, folders: Collection[str]) -> str:
    """Return the topmost deleted folder that contains `key`, or `key` itself if there is none.

    `folders` are the folders that still exist.
    """
    return next((above for above in reversed([key, *folders_above(key)]) if above not in folders), key)
