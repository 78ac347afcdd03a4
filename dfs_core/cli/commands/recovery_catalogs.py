"""Find out which catalog of a data directory `recovery files` should suggest.

A directory has one catalog for each forced recovery and each rejoin, besides its current one. Neither the name nor the
age of a catalog shows whether it lists lost files, so each is compared with the later ones and with the cluster.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from dfs_core.cli.commands.recovery_comparison import Comparison
from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.disk import presence
from dfs_core.errors import KeyNotFound
from dfs_core.server.recovery.vault_snapshots import VaultSnapshot, VaultSnapshots
from dfs_core.util.format import counted


@dataclass(frozen=True, slots=True)
class ExaminedCatalog:
    """A catalog of a data directory, with the results of comparing it."""

    state: VaultSnapshot
    is_continued: bool  # a later catalog has had all of its files, so any that the cluster lacks was purged on purpose
    comparison: Comparison | None  # None if no running cluster was reached

    @property
    def lost(self) -> list[KeyEntry]:
        """The files of this catalog that the cluster is known to have lost."""
        if self.is_continued or self.comparison is None:
            return []
        return [entry for entry in self.comparison.missing if not is_folder_key(entry.key)]

    @property
    def undeleted(self) -> int:
        """The number of files that this catalog has removed, and that are back in the cluster."""
        return len(self.comparison.undeleted) if self.comparison else 0

    @property
    def note(self) -> str:
        """The remark for this catalog's line in the table of snapshots."""
        lacking = [counted(n, noun) for n, noun in ((len(self.lost), "file"), (self.undeleted, "removal")) if n]
        return f"the cluster lacks {' and '.join(lacking)}" if lacking else ""


async def examine_catalogs(
    snapshots: VaultSnapshots, compare: Callable[[VaultSnapshot], Awaitable[Comparison | None]]
) -> list[ExaminedCatalog]:
    """Examine the catalogs in `snapshots` in the order of their use. `compare` compares one with the cluster."""
    found: list[ExaminedCatalog] = []
    for state in snapshots.catalogs:
        is_unreachable = found and found[-1].comparison is None  # do not wait for a leader once per catalog
        try:
            comparison = None if is_unreachable else await compare(state)
        except KeyNotFound:  # it lacks a key that the user has selected
            comparison = Comparison()
        found.append(ExaminedCatalog(state, await snapshots.is_continued(state), comparison))
    return found


def best_catalog(catalogs: Sequence[ExaminedCatalog]) -> VaultSnapshot:
    """Return the catalog with the newest lost file, or else the one that is most likely to list lost files."""

    def rank(each: ExaminedCatalog) -> tuple[int, ...]:
        newest_lost = max((entry.log_ms for entry in each.lost), default=-1)
        return newest_lost, bool(each.undeleted), not each.is_continued, _is_replaced(Path(each.state.source))

    return max(reversed(catalogs), key=rank).state


def warning_about(catalogs: Sequence[ExaminedCatalog]) -> str:
    """Return a warning if the best catalog may not be the only one with lost files, or else ""."""
    if sum(bool(each.lost) for each in catalogs) > 1:
        return "the cluster lacks files of several catalogs: repeat the next step for each of these lines"
    if sum(each.comparison is None and not each.is_continued for each in catalogs) > 1:
        return (
            "no running cluster was reached, so it is unknown which catalog has files that it lacks. To find out, add"
            " --from with the address of a running node"
        )
    return ""


def _is_replaced(catalog: Path) -> bool:
    """Return whether `catalog` was set aside by a forced recovery or by `recovery rejoin`."""
    return "given-up" in catalog.name or not presence.exists(catalog.parent / "chunks")
