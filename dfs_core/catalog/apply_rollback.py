"""Keep the numbers of a catalog unique after the log has lost entries.

Clients remember version numbers and assume that equal numbers mean equal content. After a loss, version numbers
therefore jump, and counters record which ones were lost (`schema.LOST_BEFORE`). Part of the jump is random, because the
same backup may be restored twice with no node that remembers the first time. JSON parsers read numbers up to 2^53
exactly, which leaves enough for 900,000 jumps.
"""

from __future__ import annotations

from dfs_core.catalog.apply_cluster import layout_changed, set_level
from dfs_core.catalog.apply_context import ApplyContext, require_level
from dfs_core.catalog.apply_gc import pause_gc
from dfs_core.catalog.schema import LOST_BEFORE, SNAPSHOT_SKIP_LIMIT, Rows
from dfs_core.encoding.commands import Outcome, ReviseMembers, SkipNumbers
from dfs_core.model.copies.layout import LEVEL_SKIPPED_NUMBERS

VERSIONS_GAP = 10**10
VERSIONS_SKIPPED_MIN = 10**9
_SNAPSHOTS_SKIPPED_MAX = 10**5  # ten weeks of snapshots at the highest rate


def first_version_after_gap(newest: int, random: bytes, jumps_min: int = 0) -> int:
    """Return a random version number above `newest` and above `jumps_min` whole gaps."""
    jumps = max(jumps_min, newest // VERSIONS_GAP + 1)
    return jumps * VERSIONS_GAP + int.from_bytes(random) % (VERSIONS_GAP - VERSIONS_SKIPPED_MIN)


def skip_versions(rows: Rows, first: int, reason: str = LOST_BEFORE) -> None:
    """Make `first` the next version number, and record the skipped ones in a counter that begins with `reason`."""
    rows.set_counter(f"{reason}{first}", rows.counter("version") + 1)
    rows.set_counter("version", first - 1)


def skip_numbers(context: ApplyContext, command: SkipNumbers) -> Outcome:
    """Skip the version numbers that lost log entries may have used, and allow snapshot numbers to skip some too.

    Snapshot numbers skip only those that a node reports as used, because a recovery may have to try them one by one.
    """
    rows = context.rows
    if rows.counter("level") < LEVEL_SKIPPED_NUMBERS:
        set_level(context, LEVEL_SKIPPED_NUMBERS)
    skip_versions(rows, first_version_after_gap(rows.counter("version"), command.id))
    rows.set_counter(SNAPSHOT_SKIP_LIMIT, rows.counter("snapshot") + _SNAPSHOTS_SKIPPED_MAX)
    if command.pause_gc:
        pause_gc(context)
    return context.applied()


def revise_members(context: ApplyContext, command: ReviseMembers) -> Outcome:
    """Make the index of this entry the revision of the member list."""
    require_level(context, LEVEL_SKIPPED_NUMBERS)
    layout_changed(context, b"")
    return context.applied()
