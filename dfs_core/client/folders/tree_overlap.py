"""What both sides of a comparison have in common: whether hardly anything is left of a folder."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from dfs_core.client.filenames import folders_above, is_folder_key
from dfs_core.client.folders.scan import Pair

GONE_MIN = 10  # fewer files are an ordinary deletion, unless none is left
_SHARE = 0.75


class Overlap:
    """What a comparison has found: the folders of each side, and how much in them both sides have."""

    def __init__(self) -> None:
        self.files = 0  # on both sides
        self._folders: tuple[set[str], set[str]] = set(), set()  # on disk, and in the store
        self._common: Counter[str] = Counter()  # files and folders directly in each folder

    def add(self, pair: Pair) -> None:
        """Count one file, key, or entry of a folder."""
        key, found, entry = pair
        folder = key.rpartition("/")[0]
        is_common = found is not None and entry is not None and not is_folder_key(key)
        self.files += is_common
        if is_common and folder in self._common:  # as nearly all are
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

    def has_files_below(self, folder: str) -> bool:
        """Whether both sides have any file in common in this key folder."""
        return folder in self._common

    def are_stored_below(self, folder: str) -> bool:
        """Whether the store has anything in this key folder."""
        return folder in self._folders[1]

    def stored_folders(self) -> Collection[str]:
        """All key folders that have anything."""
        return self._folders[1]

    def are_few(self, gone: Collection[str], *, on_disk: bool) -> bool:
        """Whether nearly nothing is left beside these keys, which one side has no more: the disk, or the store."""
        if not self.files:
            return True
        if len(gone) < GONE_MIN or len(gone) <= _SHARE * (len(gone) + self.files):
            return False
        folders = self._folders[0 if on_disk else 1]
        deletions = Counter(_highest_gone(key, folders) for key in gone)
        left = sum(self._common[folder] for folder in {above for key in deletions for above in folders_above(key)})
        # Everything in a folder that is still there, but empty, looks like a missing disk, not like deleted folders.
        count = sum(1 if key.rpartition("/")[0] in self._common else files for key, files in deletions.items())
        return count > _SHARE * (count + left)


def _highest_gone(key: str, folders: Collection[str]) -> str:
    """The highest folder that is gone together with a file, or the file itself."""
    return next((above for above in reversed([key, *folders_above(key)]) if above not in folders), key)
