"""The rule of folder quotas: a change is refused if it makes a folder grow, and leaves it larger than its quota.

Every enclosing quota applies. The use of a folder is the size of its current files. Saving, undoing and pruning need
room although the folder does not grow in the end, so the *allowance* admits these beyond the quota:

- A name gets back a size that it had in the last `RECENT_S`.
- It may exceed that size by `EDIT_MARGIN_BYTES`, and an editor may create its temporary files, until the folder is
  `MARGINS_BYTES` above its quota.
- restic may write the new index that precedes the deletions of a prune.

Deleting, refilling and undoing could be repeated without end, so the allowance stops at the folder's *ceiling*.
Only restic's lock files are always admitted, because it can neither read nor delete without one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping

from dfs_core.errors import QuotaExceeded
from dfs_core.limits import KIB, MIB
from dfs_core.model.space.quotas import Quota, Quotas, RecentSizes, enclosing, is_same_folder
from dfs_core.model.space.working_files import is_editors_file, is_restic_index, is_restic_lock
from dfs_core.problems.advice import explained
from dfs_core.util.format import command_line, format_size, suggest

RECENT_S = 600.0
EDIT_MARGIN_BYTES = MIB
MARGINS_BYTES = 16 * MIB
LOCK_BYTES_MAX = KIB  # restic writes about 150 bytes
INDEX_BYTES_MAX = 16 * MIB

DELETE_IN_FOLDER = "delete files there (in a backup repository, only with its own program)"

Ceiling = Callable[[str, Quota], int]


def ceiling_bytes(base_bytes: int) -> int:
    """Return the ceiling of a folder whose quota, or whose larger use when the quota was set, is `base_bytes`."""
    return 2 * base_bytes + MARGINS_BYTES


class Growth:
    """The bytes that some changes would add to each folder with a quota."""

    def __init__(self, quotas: Quotas, ceiling: Ceiling | None = None) -> None:
        """Only a node knows the `ceiling` of a folder; a client predicts without it."""
        self._quotas = quotas
        self._ceiling = ceiling
        self.by_folder: dict[str, int] = {}
        # The parts of `by_folder` that the allowance covers:
        self._regained: Counter[str] = Counter()
        self._margins: Counter[str] = Counter()
        self._locks: Counter[str] = Counter()
        self._backups: Counter[str] = Counter()  # bytes in use that editors are about to delete

    def add(self, key: str, size: int, moved_from: str = "") -> None:
        """Count `size` more bytes at `key`, except in the folders that have them already in the file `moved_from`."""
        for folder in self._entered(key, moved_from):
            self._count(folder, size)

    def add_version(self, key: str, size: int, recent: RecentSizes, moved_from: str = "") -> None:
        """Count a new version of `key` in place of its current one, with the allowance."""
        self.add(key, -recent.current)
        for folder in self._entered(key, moved_from):
            self._count(folder, size)
            if size <= recent.current:
                continue
            margin = max(0, size - recent.largest)
            if size <= LOCK_BYTES_MAX and is_restic_lock(key):
                self._locks[folder] += size - recent.current
            elif size <= INDEX_BYTES_MAX and is_restic_index(key):
                self._regained[folder] += size - recent.current
            elif (recent.largest and margin <= EDIT_MARGIN_BYTES) or is_editors_file(key):
                self._regained[folder] += size - margin - recent.current
                self._margins[folder] += margin
                if recent.backup.startswith(f"{folder}/"):
                    self._backups[folder] += min(recent.backup_bytes, recent.largest)

    def refusal(self, earlier: Mapping[str, int] | None = None) -> QuotaExceeded | None:
        """Return the error for the first folder without room, or None. `earlier` is the growth by preceding changes."""
        for folder, size in self.by_folder.items():
            quota = self._quotas[folder]
            used = quota.used_bytes + (earlier.get(folder, 0) if earlier else 0)
            if size > 0 and used + size > quota.quota_bytes and not self._is_allowed(folder, used + size):
                return quota_error(folder, quota, size)
        return None

    def _is_allowed(self, folder: str, used_after: int) -> bool:
        """Return whether the allowance lets `folder` grow to `used_after`, which is above its quota."""
        quota = self._quotas[folder]
        locks = self._locks[folder]
        covered = self._regained[folder] + self._margins[folder] + locks
        if self.by_folder[folder] > covered:  # the rest would fit only if it happened to come first
            return False
        if self._margins[folder] and used_after - self._backups[folder] > quota.quota_bytes + MARGINS_BYTES:
            return False
        return locks == covered or self._ceiling is None or used_after <= self._ceiling(folder, quota)

    def _entered(self, key: str, moved_from: str) -> Iterator[str]:
        quotas = self._quotas
        sources = enclosing(quotas, moved_from) if moved_from else None
        for folder in enclosing(quotas, key):
            if not (sources and any(is_same_folder(quotas, folder, source) for source in sources)):
                yield folder

    def _count(self, folder: str, size: int) -> None:
        self.by_folder[folder] = self.by_folder.get(folder, 0) + size


def raising_step(folder: str) -> str:
    return suggest(command_line(["quota"], folder, "SIZE"), "raises the quota")


def quota_error(folder: str, quota: Quota, added_bytes: int) -> QuotaExceeded:
    """Return the refusal of `added_bytes`. Its public text reveals neither the folder nor a size."""
    text = explained(
        f"the folder {folder!r} uses {format_size(quota.used_bytes)} of its quota of {format_size(quota.quota_bytes)},"
        f" and has no room for {format_size(added_bytes)} more",
        f"raise the quota with 'dfs-core quota', or {DELETE_IN_FOLDER}",
        public_problem="the quota of an enclosing folder has no room for this",
    )
    return QuotaExceeded(folder, quota.quota_bytes, quota.used_bytes, text)
