"""Let an upload of many files go on after the cluster has refused some of them for lack of room.

A refusal takes seconds, because the leader first waits for space that is being freed. A full cluster would thus keep a
backup busy for hours, so a file is no longer tried once several others of at most its size were refused.
"""

from __future__ import annotations

import bisect

from dfs_core.errors import NotEnoughCopies
from dfs_core.problems.advice import explained
from dfs_core.util.format import format_size

REFUSALS_MAX = 10  # more than one, since a file of the same size fits if the cluster has its content already


class RoomRefusals:
    """The refusals of one run. New files count apart from changed ones, which need room only for their changes."""

    def __init__(self) -> None:
        self.first: NotEnoughCopies | None = None
        self._smallest: dict[bool, list[int]] = {True: [], False: []}

    def add(self, error: NotEnoughCopies, size: int, *, is_new: bool) -> None:
        self.first = self.first or error
        bisect.insort(self._smallest[is_new], size)
        del self._smallest[is_new][REFUSALS_MAX:]

    def is_hopeless(self, size: int, *, is_new: bool) -> bool:
        sizes = self._smallest[is_new]
        return len(sizes) == REFUSALS_MAX and size >= sizes[-1]

    def error_of_file(self, size: int) -> NotEnoughCopies:
        """Return the short error for one of possibly many files. `first` has the details."""
        assert self.first is not None
        error = NotEnoughCopies(self.first.needed, self.first.reached, self.first.failures)
        return error.reword(explained(f"the cluster has no room for its {format_size(size)}", "see 'dfs-core free'"))

    def raise_first(self) -> None:
        if self.first is not None:
            raise self.first
