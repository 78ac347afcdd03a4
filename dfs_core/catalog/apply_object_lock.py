"""Apply commands that the S3 gateway needs: Object Lock, and tombstones for keys that do not exist.

Locks expire by *log time*, a clock that advances with the log and stands still while the cluster is off. A wrong or
adjusted wall clock therefore cannot shorten a lock. A locked version is kept even if its key is removed and its history
would otherwise have expired.
"""

from __future__ import annotations

from dfs_core.catalog.apply_context import INTEGER_MAX, ApplyContext, require, require_level, require_valid
from dfs_core.catalog.apply_files import COMPLIANCE, GOVERNANCE, add_tombstone, commit, current_of
from dfs_core.catalog.schema import LOCKED, VERSION
from dfs_core.encoding.commands import CommitLocked, LockVersion, MarkRemoved, Outcome
from dfs_core.errors import Refused
from dfs_core.model.copies.layout import LEVEL_LOCKED_COMMITS, LEVEL_OBJECT_LOCK
from dfs_core.model.ids import check_key

UNCHANGED = "-"
FOR_MS_MAX = 1000 * 366 * 86_400_000
_REMOVED = VERSION.names.index("removed")


def mark_removed(context: ApplyContext, command: MarkRemoved) -> Outcome:
    """Add a tombstone (an S3 delete marker), even if the key does not exist or is already removed."""
    require_level(context, LEVEL_OBJECT_LOCK)
    require_valid(lambda: check_key(command.key))
    require(0 <= command.wall_ms <= INTEGER_MAX, "malformed command: a timestamp must not be negative")
    require(
        -1 <= command.expects <= INTEGER_MAX,
        "malformed command: the expected version number must be -1 (any) or higher",
    )
    current = current_of(context, command.key)
    number = current[0] if current is not None else 0
    if command.expects >= 0 and command.expects != number:
        raise Refused(
            "changed", f"the key was changed in the meantime: its current version is {number}, not {command.expects}"
        )
    return context.applied(add_tombstone(context, command.key, current, command.wall_ms, command.author or b""))


def lock_version(context: ApplyContext, command: LockVersion) -> Outcome:
    """Set or change the Object Lock of a version. Raises Refused("locked") if that would weaken an active lock."""
    require_level(context, LEVEL_OBJECT_LOCK)
    require_valid(lambda: check_key(command.key))
    require(0 < command.number <= INTEGER_MAX, "a version number must be at least 1")
    _check_retention(command.mode, command.until_ms, command.for_ms)
    require(command.hold in (-1, 0, 1), "a legal hold must be 0 (off), 1 (on) or -1 (unchanged)")
    version = context.rows.get(VERSION, command.key, command.number)
    if version is None or version[_REMOVED]:
        raise Refused("missing", f"version {command.number} of '{command.key}' does not exist or is a delete marker")
    before = context.rows.get(LOCKED, command.number)
    _, mode, until_ms, ends_ms, hold = before or (command.number, "", 0, 0, 0)
    if command.mode != UNCHANGED:
        shorter = command.mode != mode or command.until_ms < until_ms
        if ends_ms > context.log_ms and shorter and not (mode == GOVERNANCE and command.bypass):
            raise Refused("locked", f"this version is locked in {mode} mode; the lock can only be extended")
        new_ends_ms = context.log_ms + command.for_ms if command.mode else 0
        ends_ms = new_ends_ms if shorter else max(ends_ms, new_ends_ms)
        mode, until_ms = command.mode, command.until_ms if command.mode else 0
    hold = hold if command.hold < 0 else command.hold
    if before is None:
        context.rows.insert(LOCKED, (command.number, mode, until_ms, ends_ms, hold))
        context.rows.count("locked", 1)
    else:
        context.rows.replace(LOCKED, before, (command.number, mode, until_ms, ends_ms, hold))
    return context.applied()


def commit_locked(context: ApplyContext, command: CommitLocked) -> Outcome:
    """Create a version together with its Object Lock."""
    require_level(context, LEVEL_LOCKED_COMMITS)
    mode, until_ms, for_ms = command.lock_mode, command.until_ms, max(command.until_ms - command.wall_ms, 0)
    _check_retention(mode, until_ms, for_ms)  # before the commit, since a refused command must change nothing
    outcome = commit(context, command)
    hold = int(command.hold)
    lock_version(context, LockVersion(command.id, command.key, outcome.version, mode, until_ms, for_ms, hold))
    return outcome


def _check_retention(mode: str, until_ms: int, for_ms: int) -> None:
    require(mode in ("", GOVERNANCE, COMPLIANCE, UNCHANGED), "the Object Lock mode must be governance or compliance")
    require(0 <= until_ms <= INTEGER_MAX and 0 <= for_ms <= FOR_MS_MAX, "an Object Lock must end within 1000 years")
