"""The quotas of folders, and which of them apply to a key. `quota_growth.py` decides whether a change fits."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import NamedTuple

NEARLY_FULL_PERCENT = 90
QUOTA_BYTES_MAX = 2**62


class Quota(NamedTuple):
    """The quota of a folder. While the folder is being renamed, `moved_from` is its old name, which has one too."""

    quota_bytes: int
    used_bytes: int
    moved_from: str = ""

    @property
    def room_bytes(self) -> int:
        return max(0, self.quota_bytes - self.used_bytes)

    @property
    def is_nearly_full(self) -> bool:
        return 100 * self.used_bytes >= NEARLY_FULL_PERCENT * self.quota_bytes


class RecentSizes(NamedTuple):
    """The size of a name, and the largest that it has had lately. Both are 0 for a new name.

    If its file has just been renamed, as by an editor that saves, `backup` is the new key.
    """

    current: int = 0
    largest: int = 0
    backup: str = ""
    backup_bytes: int = 0


Quotas = Mapping[str, Quota]  # by folder


def enclosing(folders: Container[str], key: str) -> list[str]:
    """Return those of `folders` that contain `key`, innermost first."""
    found = []
    while key := key.rpartition("/")[0]:
        if key in folders:
            found.append(key)
    return found


def at_or_below(quotas: Quotas, folder: str) -> list[str]:
    """Return the folders with a quota that a move of `folder` would rename."""
    return [path for path in quotas if f"{path}/".startswith(f"{folder}/")]


def is_same_folder(quotas: Quotas, one: str, other: str) -> bool:
    """Return whether two folders with a quota are the same, or the two names of an unfinished rename."""
    return one in (other, quotas[other].moved_from) or quotas[one].moved_from == other
