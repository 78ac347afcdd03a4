"""Record the state of the cluster lock, with the owner's proof of a recovery sheet (`server/cluster_lock/`).

While a cluster is being locked, some nodes open only with the proved sheet. Until the locking ends, the log therefore
accepts neither another sheet nor a rotation, which would give the number of that sheet's new secret to another one.
"""

from __future__ import annotations

from dfs_core.catalog.apply_cluster import HASH_BYTES, add_epoch, confirm_sheet, newest_epoch, set_level
from dfs_core.catalog.apply_context import INTEGER_MAX, ApplyContext, RecoveryChanged, require, require_level
from dfs_core.catalog.schema import CLUSTER_LOCK, SECRET_EPOCH
from dfs_core.encoding.commands import ConfirmSheet, Outcome, SecretEpoch, SetClusterLock
from dfs_core.errors import Refused
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.copies.layout import LEVEL_CLUSTER_LOCK


def set_cluster_lock(context: ApplyContext, command: SetClusterLock) -> Outcome:
    """Begin, finish or end the lock, or record a later proof."""
    require(0 <= command.wall_ms <= INTEGER_MAX, "malformed command: a timestamp must not be negative")
    require(0 <= command.epoch <= INTEGER_MAX, "malformed command: an epoch must not be negative")
    before = _current(context)
    if command.state == "locking":
        _begin(context, command, before)
    elif command.state == "locked" and before.state == "locking":
        _finish(context, command, before)
    elif command.state == "locked":
        _prove(context, command, before)
    else:
        require(command.state in ("none", "declined"), "malformed command: unknown state of the cluster lock")
        require_level(context, LEVEL_CLUSTER_LOCK)
    context.rows.put(CLUSTER_LOCK, (1, command.state, command.epoch, command.hash, command.wall_ms))
    context.changes.append(RecoveryChanged())
    return context.applied()


def rotate_unless_locking(context: ApplyContext, command: SecretEpoch) -> Outcome:
    """Begin the next epoch. Raises Refused("locking") if its number belongs to the sheet of an unfinished locking."""
    if _current(context).state == "locking":
        raise Refused("locking", "the secret was not rotated, because the cluster is being locked")
    return add_epoch(context, command)


def _current(context: ApplyContext) -> ClusterLock:
    has_table = context.rows.counter("level") >= LEVEL_CLUSTER_LOCK
    row = context.rows.get(CLUSTER_LOCK, 1) if has_table else None
    return ClusterLock(*row[1:]) if row else ClusterLock()


def _begin(context: ApplyContext, command: SetClusterLock, before: ClusterLock) -> None:
    require(len(command.hash) == HASH_BYTES, f"malformed command: a secret's hash must be {HASH_BYTES} bytes")
    if before.state == "locking":
        _require_same_sheet(command, before)
    _require_newest(command.epoch, newest_epoch(context) + 1)
    _require_same_members(context, command)
    if context.rows.counter("level") < LEVEL_CLUSTER_LOCK:
        set_level(context, LEVEL_CLUSTER_LOCK)


def _finish(context: ApplyContext, command: SetClusterLock, before: ClusterLock) -> None:
    _require_same_sheet(command, before)
    _require_same_members(context, command)  # a node that has just joined would save the secret in the clear
    add_epoch(context, SecretEpoch(command.id, command.epoch, command.hash, command.authority))
    confirm_sheet(context, ConfirmSheet(command.id, command.epoch))


def _prove(context: ApplyContext, command: SetClusterLock, before: ClusterLock) -> None:
    if before.state != "locked":
        raise Refused("unlocked", "the cluster is not locked")
    _require_newest(command.epoch, newest_epoch(context))
    epoch = context.rows.get(SECRET_EPOCH, command.epoch)
    if epoch is None or epoch[SECRET_EPOCH.names.index("hash")] != command.hash:
        raise Refused("sheet", "this sheet lacks the current cluster secret")
    confirm_sheet(context, ConfirmSheet(command.id, command.epoch))


def _require_same_sheet(command: SetClusterLock, before: ClusterLock) -> None:
    if (command.epoch, command.hash) != (before.epoch, before.hash):
        raise Refused("sheet", "the cluster is being locked with another sheet")


def _require_newest(epoch: int, expected: int) -> None:
    if epoch != expected:
        raise Refused("sheet", "the cluster secret was rotated in the meantime, so this sheet is out of date")


def _require_same_members(context: ApplyContext, command: SetClusterLock) -> None:
    if command.revision != context.rows.counter("layout"):
        raise Refused("state", "the member list has changed in the meantime: try again")
