"""Let an upload of many files go on after the cluster has refused some of them for lack of room.

A refusal takes seconds, because the leader first waits for space that is being freed. A full cluster would thus keep a
backup busy for hours, so a file is no longer tried once several others of at most its size were refused. After a
refusal by a quota, the node is queried before a new file that exceeds the rest of that quota is read.
"""

from __future__ import annotations

import bisect

from dfs_core.errors import NotEnoughCopies, QuotaExceeded
from dfs_core.model.space.quotas import Quota, enclosing
from dfs_core.problems.advice import FOLLOW_HEALTH, explained
from dfs_core.util.format import format_size

REFUSALS_MAX = 10  # more than one, since a file of the same size fits if the cluster has its content already


class RoomRefusals:
    """The refusals of one run. New files count apart from changed ones, which need room only for their changes."""

    def __init__(self) -> None:
        self.first: NotEnoughCopies | None = None
        self._smallest: dict[bool, list[int]] = {True: [], False: []}
        self._of_cluster: NotEnoughCopies | None = None
        self.quotas: dict[str, Quota] = {}  # those that have refused a file, by folder

    def add(self, error: NotEnoughCopies, size: int, *, is_new: bool) -> NotEnoughCopies:
        """Note a refusal, and return the error to report for its file."""
        self.first = self.first or error
        if isinstance(error, QuotaExceeded):
            self.quotas[error.folder] = Quota(error.quota_bytes, error.used_bytes)
            return error
        self._of_cluster = error
        bisect.insort(self._smallest[is_new], size)
        del self._smallest[is_new][REFUSALS_MAX:]
        return _error_of_file(error, size)

    def exceeds_quota(self, key: str, size: int) -> bool:
        """Return whether a new file exceeds a quota that has refused another. The node may still admit it."""
        return any(size > self.quotas[folder].room_bytes for folder in enclosing(self.quotas, key))

    def foreseen(self, size: int, *, is_new: bool) -> NotEnoughCopies | None:
        """Return the error for a file that is not worth trying, or None."""
        sizes = self._smallest[is_new]
        if self._of_cluster and len(sizes) == REFUSALS_MAX and size >= sizes[-1]:
            return _error_of_file(self._of_cluster, size)
        return None

    def raise_first(self) -> None:
        if self.first is not None:
            raise self.first


def _error_of_file(refusal: NotEnoughCopies, size: int) -> NotEnoughCopies:
    """Return the short error for one of possibly many files."""
    error = NotEnoughCopies(refusal.needed, refusal.reached, refusal.failures, refusal.nodes)
    if node := error.only_full_node:
        return error.reword(explained(f"node {node} has no room for its {format_size(size)}", FOLLOW_HEALTH()))
    return error.reword(explained(f"the cluster has no room for its {format_size(size)}", "see 'dfs-core free'"))
