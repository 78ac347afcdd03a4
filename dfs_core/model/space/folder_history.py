"""Add up removed files and old versions by folder, so that a user can free one folder and spare all others.

Data counts for the deepest folder that contains all its uses, because freeing a narrower one would not delete it.
Folders are in Unicode NFC and have no trailing slash; "" is the whole cluster.
"""

from __future__ import annotations

from collections import Counter
from heapq import nsmallest

from dfs_core.model.ids import to_nfc

DEPTH = 2  # levels that are told apart: enough for home/one and home/two
LISTED_MAX = 10
SUMS_MAX = 20_000  # in memory


def is_inside(path: str, folder: str) -> bool:
    """Return whether the key or folder `path` is below `folder`."""
    return not folder or to_nfc(path).startswith(f"{folder}/")


def listed_folder(key: str, top: str) -> str:
    """Return the folder of `key`, cut off `DEPTH` levels below the folder `top`."""
    depth = DEPTH + (len(top.split("/")) if top else 0)
    return "/".join(to_nfc(key).split("/")[:-1][:depth])


def common_folder(one: str, other: str) -> str:
    """Return the deepest folder that is or contains both folders."""
    while one != other and not is_inside(other, one):
        one = _parent(one)
    return one


def _parent(folder: str) -> str:
    return folder.rpartition("/")[0]


class FolderSums:
    """Sizes by folder and kind. Among very many folders, the smallest count only for their parents."""

    def __init__(self) -> None:
        self._sizes = Counter[tuple[str, str]]()

    def add(self, folder: str, kind: str, size: int) -> None:
        if not folder or not size:
            return
        self._sizes[folder, kind] += size
        if len(self._sizes) > SUMS_MAX:
            self._merge_smallest()

    def _merge_smallest(self) -> None:
        while len(self._sizes) > SUMS_MAX // 2:
            for (folder, kind), _ in self._sizes.most_common()[SUMS_MAX // 4 :]:
                size = self._sizes.pop((folder, kind))
                if parent := _parent(folder):
                    self._sizes[parent, kind] += size

    def __add__(self, other: FolderSums) -> FolderSums:
        both = FolderSums()
        both._sizes = self._sizes + other._sizes
        return both

    def largest(self, top: str) -> dict[str, Counter[str]]:
        """Return the sizes by kind of the largest folders below `top`, with their subfolders, the largest first.

        A folder is left out if one subfolder has all of its data.
        """
        sizes: dict[str, Counter[str]] = {}
        for (deepest, kind), size in self._sizes.items():
            folder = deepest
            while len(folder) > len(top):
                sizes.setdefault(folder, Counter())[kind] += size
                folder = _parent(folder)
        repeated = {_parent(folder) for folder in sizes if sizes.get(_parent(folder)) == sizes[folder]}
        listed = nsmallest(LISTED_MAX, sizes.keys() - repeated, key=lambda folder: (-sizes[folder].total(), folder))
        return {folder: sizes[folder] for folder in listed}
