"""Hold the steps of files that are leaving a synced folder in the cluster, until the folder is quiet.

A folder that is moved one file after the other looks like a series of deletions at first. Only its end shows whether it
was a rename (`rename_search`). Meanwhile the other files are synced, until most of the folder has left.

The held files are released in a pass that compares them all, so that the guard judges the series as one deletion. A
series always ends, because only the files that the folder had at its beginning prolong it.
"""

from __future__ import annotations

import asyncio
from array import array
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial

from dfs_core.client.api.client import Client
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_folder_key
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.pending_changes import PendingChanges
from dfs_core.sync.plan.guard_rules import Deletions, mass_deletion
from dfs_core.sync.plan.losses import net_deletions, new_files
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction, holding
from dfs_core.sync.service.rename_search import QUIET_S
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import UNCONFIRMED_NS
from dfs_core.sync.tree_diff import is_at_or_below


@dataclass
class _Series:
    """Departures of files that follow each other within QUIET_S."""

    staying: Sequence[int]  # the hashes of the names that the folder has had in each listing since the series began
    files_before: int
    files_left: int  # the last count of the folder's files, less the departures since then
    quiet_at_s: float  # by the event loop's clock
    keys: set[str] = field(default_factory=set)  # the pass that ends the series must compare these
    uploads: set[str] = field(default_factory=set)  # the new files of this machine, which `files_left` does not count
    is_over: bool = False

    @property
    def has_taken_most(self) -> bool:
        return 2 * self.files_left < self.files_before


class LeavingFiles:
    """Follows the synced files that the key prefix `key` has lost. A pass calls the methods in the order given here."""

    def __init__(self, client: Client, key: str, changes: PendingChanges) -> None:
        self._client, self._key, self._changes = client, key, changes
        self._now = asyncio.get_running_loop().time
        self._series: _Series | None = None
        self._released: set[str] = set()  # keys that have waited, and whose files are still here

    @property
    def is_waiting(self) -> bool:
        return self._series is not None

    def add(self, seen: Observation, lost: set[str]) -> list[str]:
        """Record the synced keys that a comparison has not found in the cluster. Return those that have not waited."""
        compared = set(seen.compared_keys)

        def still_lost(keys: set[str]) -> set[str]:
            return {key for key in keys if key in lost or not is_at_or_below(key, compared)}

        self._released = still_lost(self._released)
        unreleased = sorted(lost - self._released)
        if series := self._series:
            new = [key for key in unreleased if key not in series.keys]
            series.keys = still_lost(series.keys).union(new)
            series.files_left -= _count_files(new)
            if not series.keys:
                self._series = None
        return unreleased

    async def begin(self, keys: Collection[str]) -> None:
        """Begin a series with the departure of `keys`."""
        present = array("q", await self._name_hashes())
        quiet_at_s = self._now() + (QUIET_S if present else 0.0)
        self._series = _Series(present, len(present) + _count_files(keys), len(present), quiet_at_s, set(keys))

    async def settle(self, seen: Observation, *, is_moving: bool, may_hold: bool) -> bool:
        """Return whether the folder is quiet. First wait for that, if it `is_moving` or most of its files have left.

        Without `may_hold`, the series ends in any case.
        """
        series = self._series
        if series is None:
            return True
        if not series.is_over and (series.has_taken_most or self._now() >= series.quiet_at_s):
            await self._list_again(series)
        compared = set(seen.compared_keys)
        is_all_compared = all(is_at_or_below(key, compared) for key in series.keys)
        if not series.is_over and (is_moving or series.has_taken_most):
            while (wait_s := series.quiet_at_s - self._now()) > 0:
                await asyncio.sleep(wait_s)
                await self._list_again(series)
            series.is_over, is_all_compared = True, False
            series.keys.add(seen.root.key)  # this comparison has missed the files that left meanwhile
        is_quiet = series.is_over or self._now() >= series.quiet_at_s
        if (is_quiet and is_all_compared) or not may_hold:
            self._released |= series.keys
            self._series = None
        else:
            for key in series.keys:
                self._changes.add_at(key, series.quiet_at_s)
        return is_quiet

    def mark_if_emptied(self, root: str, sync_base: SyncBase) -> None:
        """Make the guard ask if only the files that this machine has stored meanwhile are left. Does blocking I/O.

        Beside these files, the loss of all others could look like a small deletion.
        """
        series = self._series
        if series is None or series.files_left or not series.uploads:
            return
        files = ((key, row) for key, row in sync_base.below(root) if row.shared and not is_folder_key(key))
        gone = {key: row._replace(ctime_ns=UNCONFIRMED_NS) for key, row in files if key not in series.uploads}
        if mass_deletion(Deletions(gone, counted=gone, hardly_any_left=True)):
            sync_base.write(gone)

    def held(self, steps: list[Step]) -> list[Step]:
        """Return the steps of a plan, with those held that must wait until the series has ended.

        A file that is renamed within the folder, or that is in the way of a download, has not left.
        """
        if self._series is None:
            return steps
        keys = self._series.keys
        self._series.uploads.update(step.pair.key for step in new_files(steps, SyncAction.STORE) if step.base is None)
        deletions = net_deletions(steps)
        others = (step for step in steps if step.action in (SyncAction.STORE, SyncAction.KEEP))
        waiting = [step for step in (*deletions, *others) if step.pair.key in keys]
        held = {step.pair.key for step in waiting}
        # A repository is valid only as a whole.
        repositories = {step.repository for step in waiting if step.repository}
        held.update(step.pair.key for step in steps if step.repository in repositories)
        deleted_folders = {step.pair.key for step in steps if step.is_folder and step.action is SyncAction.DELETE}
        if deleted_folders:
            staying = held.union(keys.difference(step.pair.key for step in steps))
            held |= deleted_folders & {folder_key(above) for key in staying for above in folders_above(key)}
        return holding(steps, held, HoldReason.LEAVING)

    async def _list_again(self, series: _Series) -> None:
        """Prolong `series` if more files have left. The passes do not see those that this machine excludes."""
        present = await self._name_hashes() - set(map(hash, series.uploads))
        staying = array("q", filter(present.__contains__, series.staying))
        if not present:
            series.quiet_at_s = self._now()
        elif len(staying) < len(series.staying):
            series.quiet_at_s = self._now() + QUIET_S
        series.staying, series.files_left = staying, len(present)

    async def _name_hashes(self) -> set[int]:
        """Return the hashes of the names of the folder's files, which take less memory than the names."""
        listing = pages_after(partial(self._client.page_names, f"{self._key}/"))
        return {hash(name) async for page in listing for name in page.names}


def _count_files(keys: Collection[str]) -> int:
    return sum(not is_folder_key(key) for key in keys)
