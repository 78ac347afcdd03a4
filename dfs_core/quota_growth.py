"""The rule of folder quotas: a change is refused if it makes a folder grow, and leaves it larger than its quota.

Every enclosing quota applies. The use of a folder is the size of its current files.
"""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.errors import QuotaExceeded
from dfs_core.model.quotas import Quota, Quotas, enclosing, is_same_folder
from dfs_core.problems.advice import explained
from dfs_core.util.format import format_size


class Growth:
    """The bytes that some changes would add to each folder with a quota."""

    def __init__(self, quotas: Quotas) -> None:
        self._quotas = quotas
        self.by_folder: dict[str, int] = {}

    def add(self, key: str, size: int, moved_from: str = "") -> None:
        """Count `size` more bytes at `key`, except in the folders that have them already in the file `moved_from`."""
        quotas = self._quotas
        sources = enclosing(quotas, moved_from) if moved_from else None
        for folder in enclosing(quotas, key):
            if not (sources and any(is_same_folder(quotas, folder, source) for source in sources)):
                self.by_folder[folder] = self.by_folder.get(folder, 0) + size

    def refusal(self, earlier: Mapping[str, int] | None = None) -> QuotaExceeded | None:
        """Return the error for the first folder without room, or None. `earlier` is the growth by preceding changes."""
        for folder, size in self.by_folder.items():
            quota = self._quotas[folder]
            used = quota.used_bytes + (earlier.get(folder, 0) if earlier else 0)
            if size > 0 and used + size > quota.quota_bytes:
                return quota_error(folder, quota, size)
        return None


def quota_error(folder: str, quota: Quota, added_bytes: int) -> QuotaExceeded:
    """Return the refusal of `added_bytes`. Its public text reveals neither the folder nor a size."""
    text = explained(
        f"the folder {folder!r} uses {format_size(quota.used_bytes)} of its quota of {format_size(quota.quota_bytes)},"
        f" and has no room for {format_size(added_bytes)} more",
        "delete files there, or raise the quota with 'dfs-core quota'",
        public_problem="the quota of an enclosing folder has no room for this",
    )
    return QuotaExceeded(folder, quota.quota_bytes, quota.used_bytes, text)
