"""Locks of versions, and removals of keys that do not exist. Both are needed by object storage.

A lock ends by log time, so no clock that is wrong or set back shortens it; while the cluster is off, it stands still. A
locked version is also kept when its key is removed and its history would have expired.
"""

from __future__ import annotations

from dfs_core.catalog.apply_context import INTEGER_MAX, Step, require, require_level, require_valid
from dfs_core.catalog.apply_files import COMPLIANCE, GOVERNANCE, add_tombstone, current_of
from dfs_core.catalog.schema import LOCKED, VERSION
from dfs_core.encoding.commands import LockVersion, MarkRemoved, Outcome
from dfs_core.errors import Refused
from dfs_core.model.ids import check_key
from dfs_core.model.layout import LOCKS_VERSIONS

UNCHANGED = "-"
FOR_MS_MAX = 1000 * 366 * 86_400_000
_REMOVED = VERSION.names.index("removed")


def mark_removed(step: Step, command: MarkRemoved) -> Outcome:
    """Add a tombstone, whatever the key's state is."""
    require_level(step, LOCKS_VERSIONS)
    require_valid(lambda: check_key(command.key))
    require(0 <= command.wall_ms <= INTEGER_MAX, "a time is not negative")
    require(-1 <= command.expects <= INTEGER_MAX, "an expected version is -1 or more")
    current = current_of(step, command.key)
    number = current[0] if current is not None else 0
    if command.expects >= 0 and command.expects != number:
        raise Refused("changed", f"the key's current version is {number}, not {command.expects}")
    return step.applied(add_tombstone(step, command.key, current, command.wall_ms))


def lock_version(step: Step, command: LockVersion) -> Outcome:
    """Lock a version or change its lock. Refused("locked"): this would shorten a lock that holds."""
    require_level(step, LOCKS_VERSIONS)
    require_valid(lambda: check_key(command.key))
    require(0 < command.number <= INTEGER_MAX, "a version number is 1 or more")
    require(command.mode in ("", GOVERNANCE, COMPLIANCE, UNCHANGED), "a lock is in governance or compliance mode")
    require(0 <= command.until_ms <= INTEGER_MAX and 0 <= command.for_ms <= FOR_MS_MAX, "a lock ends within 1000 years")
    require(command.hold in (-1, 0, 1), "a hold is 0 or 1")
    version = step.rows.get(VERSION, command.key, command.number)
    if version is None or version[_REMOVED]:
        raise Refused("missing", f"'{command.key}' has no version {command.number} with a content")
    before = step.rows.get(LOCKED, command.number)
    _, mode, until_ms, ends_ms, hold = before or (command.number, "", 0, 0, 0)
    if command.mode != UNCHANGED:
        shorter = command.mode != mode or command.until_ms < until_ms
        if ends_ms > step.log_ms and shorter and not (mode == GOVERNANCE and command.bypass):
            raise Refused("locked", f"this version is locked in {mode} mode; the lock can only be made longer")
        new_ends_ms = step.log_ms + command.for_ms if command.mode else 0
        ends_ms = new_ends_ms if shorter else max(ends_ms, new_ends_ms)
        mode, until_ms = command.mode, command.until_ms if command.mode else 0
    hold = hold if command.hold < 0 else command.hold
    if before is None:
        step.rows.insert(LOCKED, (command.number, mode, until_ms, ends_ms, hold))
        step.rows.count("locked", 1)
    else:
        step.rows.replace(LOCKED, before, (command.number, mode, until_ms, ends_ms, hold))
    return step.applied()
