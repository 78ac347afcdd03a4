"""Keep the list of the newest keys current, without searching a million keys again for each file that is stored."""

from __future__ import annotations

from bisect import insort

from dfs_tui.files.key_index import KeyEntryTable
from dfs_tui.files.key_row import KeyRow


class NewestKeys:
    """A cache of the keys of `table` that were stored last. The table's owner must report every change."""

    def __init__(self, table: KeyEntryTable) -> None:
        self._table = table
        self._count = 0  # the length of the cached list if the table has enough keys; 0 if nothing is cached
        self._ranks: list[tuple[int, int, str]] = []  # ascending

    def get(self, count: int) -> list[str]:
        """Return the `count` keys that were stored last, newest first."""
        if count != self._count:
            self._count, self._ranks = count, self._table.newest(count)[::-1]
        return [key for *_, key in reversed(self._ranks)]

    def note_stored(self, entry: KeyRow) -> None:
        """Take note of a key that was added or replaced."""
        rank = entry.stored_ms, entry.version, entry.key
        others = [each for each in self._ranks if each[2] != entry.key]
        if len(others) < len(self._ranks) and rank < self._ranks[0]:
            self.forget()  # a key that is not in the list may take its place
        elif self._count:
            insort(others, rank)
            self._ranks = others[-self._count :]

    def forget(self) -> None:
        """Take note of any other change to the keys."""
        self._count, self._ranks = 0, []
