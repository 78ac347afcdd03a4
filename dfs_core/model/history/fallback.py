"""Which earlier versions may take the place of a version that is lost, when it is given up and in a recovery.

Other people may read the file's folder, or have a link to the file. A version from another folder, or one that was
deleted or taken out of the folder, was not meant for them.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Protocol

from dfs_core.model.ids import to_nfc


class Standing(Enum):
    """How an earlier version relates to the file's present key."""

    IN_PLACE = auto()  # it may take the place of the lost version
    ELSEWHERE = auto()  # it was stored in another folder, from which the file has moved
    REMOVED = auto()  # it was deleted since, or is from this folder and has left it; also a tombstone


class Row(Protocol):
    """A version or tombstone in a history that follows renames."""

    @property
    def key(self) -> str: ...
    @property
    def removed(self) -> bool: ...
    @property
    def renamed_from(self) -> str: ...


class Fallback:
    """Judges the history of the file at `key`. A move can join two histories, so each name has its own state."""

    def __init__(self, key: str) -> None:
        self._key, self._folder = key, _folder_of(key)
        self._later = {key: Standing.IN_PLACE}  # by name: the worst that has happened to its older rows since

    def standing(self, row: Row) -> Standing:
        """Return the standing of `row`. Call this for every row of the history, newest first."""
        later = self._later.get(row.key, self._later[self._key])  # the row of its move may have expired
        is_in_folder = _folder_of(row.key) == self._folder
        if row.removed or later is Standing.REMOVED:
            later = Standing.REMOVED
        elif not is_in_folder:
            later = Standing.ELSEWHERE
        self._later[row.key] = later
        if row.renamed_from:
            self._later[row.renamed_from] = later
        return Standing.REMOVED if is_in_folder and later is Standing.ELSEWHERE else later


def _folder_of(key: str) -> str:
    return to_nfc(key.rpartition("/")[0])
