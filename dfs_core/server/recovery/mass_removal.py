"""Find the snapshot from before a mass removal, which a restore prefers to the newest one.

A mass removal means that more than a tenth of the files were removed, and none added or changed. The vaults keep
pointers only to the newest snapshots, and an attacker could push out the good ones by taking many more. All snapshots
on the vaults are therefore considered, whatever their size.

A comparison may cost the download of a whole catalog, so a snapshot is skipped if its root states too few files for a
mass removal. A false number gains an attacker nothing: the roots from before the attack are genuine, the files of the
installed catalog are counted, and a snapshot is chosen only after a comparison of its rows.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from dfs_core.catalog.untrusted_snapshot import Difference, Totals, difference, has_given_up, newest_file_index, totals
from dfs_core.errors import DfsError
from dfs_core.model.ids import Address
from dfs_core.server.recovery.vault_snapshots import (
    SnapshotComparison,
    VaultSnapshot,
    VaultSnapshots,
    overview_indexes,
)


class MassRemoval(NamedTuple):
    """The result of the search. The default means that there was no mass removal."""

    before: VaultSnapshot | None = None  # the last snapshot before it
    files: int = 0  # that were removed since
    unchecked: str = ""  # if none was found: why there may have been one


async def find_mass_removal(
    snapshots: VaultSnapshots, root: Address, catalog: Path, progress: Callable[[int, int], None]
) -> MassRemoval:
    """Search before the snapshot with this `root`, which is installed as `catalog`.

    `progress(done, snapshots)` is called before each comparison of the first round.
    """
    roots = [state.root for state in snapshots.snapshots]
    if root not in roots:
        return MassRemoval(unchecked="the earlier snapshots could not be listed")
    # A snapshot from before the newest file lacks that file, so it differs by more than a removal.
    stored_at = await asyncio.to_thread(newest_file_index, catalog)
    candidates = [state for state in snapshots.snapshots[: roots.index(root)] if state.taken_at >= stored_at]
    search = _Search(snapshots, catalog, await asyncio.to_thread(totals, catalog))
    chosen, most, low = overview_indexes(len(candidates)), 0, 0
    for done, at in enumerate(chosen):
        progress(done, len(chosen))
        most, low = max((most, low), (await search.removed_since(candidates[at]), at))
    if not most:
        return MassRemoval(unchecked=search.failure)
    high = next((at for at in chosen if at > low), len(candidates))
    while high - low > 1:
        middle = (low + high) // 2
        removed = await search.removed_since(candidates[middle])
        if removed >= most:
            low, most = middle, removed
        else:
            high = middle
    return MassRemoval(candidates[low], most)


class _Search:
    """Compares earlier snapshots with the installed catalog, and remembers the last failure."""

    def __init__(self, snapshots: VaultSnapshots, catalog: Path, left: Totals) -> None:
        self._snapshots, self._catalog, self._left = snapshots, catalog, left
        self.failure = str(snapshots.fetch_error or "")

    async def removed_since(self, state: VaultSnapshot) -> int:
        """Return the number of files removed since `state` if that is a mass removal, and otherwise 0."""
        if state.claimed_files and not self._is_mass_removal(state, state.claimed_files - self._left.files):
            return 0
        try:
            return await asyncio.to_thread(self._count, state, await self._snapshots.catalog(state))
        except DfsError as error:
            self.failure = f"{state}: {error}"
            return 0

    def _count(self, state: VaultSnapshot, earlier: Path) -> int:
        since = difference(earlier, self._catalog)
        if since.added or since.changed or not since.removed or has_given_up(self._catalog, earlier):
            return 0
        return since.removed if self._is_mass_removal(state, since.removed) else 0

    def _is_mass_removal(self, state: VaultSnapshot, removed: int) -> bool:
        return SnapshotComparison(state, self._left, Difference(added=0, changed=0, removed=removed)).is_mass_change
