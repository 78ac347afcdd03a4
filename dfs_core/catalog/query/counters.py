"""Read the catalog's counters, and the gaps in the version numbers that some of them record."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from dfs_core.catalog.schema import (
    DROPPED_BEFORE,
    GIVEN_UP_BEFORE,
    LOST_BEFORE,
)
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.history.file_version import VersionsLost

# A recovery leaves gaps in the version numbers, and a counter records each: "lost before 500" with the value 120 is the
# gap from 120 to 499. The beginning of the counter's name says what became of the versions in the gap:
# - LOST_BEFORE: they were lost by accident.
# - GIVEN_UP_BEFORE: the owner chose to restore an older snapshot.
# - DROPPED_BEFORE: they were lost too, but the restore left too many gaps to tell clients of them all.
_REPORTED_GAP = re.compile(f"(?P<kind>{LOST_BEFORE}|{GIVEN_UP_BEFORE})(?P<end>[0-9]{{1,18}})")
_ANY_GAP = re.compile(f"(?:{LOST_BEFORE}|{GIVEN_UP_BEFORE}|{DROPPED_BEFORE})(?P<end>[0-9]{{1,18}})")
_LAG_VERSIONS_MAX = 10**6  # no node lags this many versions behind the others
VERSION_MAX = 2**53 - 1  # the largest integer that all JSON parsers read exactly


def counter(connection: SqliteConnection, name: str) -> int:
    """Return the value of a catalog counter, or 0 if it has no row."""
    row = connection.execute("SELECT value FROM counter WHERE name = ?", (name,)).fetchone()
    return int(row[0]) if row else 0


def count_deleted_versions(connection: SqliteConnection) -> int:
    """Return how many versions and tombstones have ever been purged or have expired."""
    counters: dict[str, int] = dict(connection.execute("SELECT name, value FROM counter"))
    newest_number = counters.get("version", 0)
    retained = counters.get("versions", 0)
    skipped = sum(lost.last + 1 - lost.first for lost in lost_versions(counters) if lost.first <= newest_number)
    return newest_number - retained - skipped


def lost_versions(counters: Mapping[str, int]) -> tuple[VersionsLost, ...]:
    """Return the ranges of version numbers that were lost when the cluster was restored from snapshots, in order.

    If there are any, a final range covers all numbers far above the newest version. Suppose that a snapshot is
    restored, a client syncs with that cluster, the cluster is lost again, and the same snapshot is restored once more.
    No counter records the numbers of the first restore, but the client remembers them, and they may be that high.
    """
    ranges = []
    for name, first in counters.items():
        if match := _REPORTED_GAP.fullmatch(name):
            # The surviving versions up to `kept` count as older than the lost ones, unless the owner wanted them back.
            kept = first - 1 if match["kind"] == LOST_BEFORE else 0
            ranges.append(VersionsLost(first, last=int(match["end"]) - 1, kept=kept))
    ranges.sort()
    if ranges:
        far_above_newest = counters.get("version", 0) + _LAG_VERSIONS_MAX
        ranges.append(VersionsLost(far_above_newest, last=VERSION_MAX, kept=ranges[-1].kept))
    return tuple(ranges)


def all_gaps(counters: Iterable[tuple[str, int]]) -> list[VersionsLost]:
    """Return every gap that these (name, value) rows of counters record, including those that are not reported."""
    gaps = []
    for name, first in counters:
        if match := _ANY_GAP.fullmatch(name):
            gaps.append(VersionsLost(first, last=int(match["end"]) - 1, kept=0))
    return gaps
