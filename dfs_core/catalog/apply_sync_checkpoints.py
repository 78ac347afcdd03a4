"""Keep the checkpoints of sync bases (`sync/record/sync_checkpoint.py`).

A checkpoint says that this catalog has had every version of its sync base up to that number, apart from those that
`versions_lost` reports. A sync deletes its copy of such a version once the cluster lacks it. Code that drops versions
by accident must therefore report them, or call `lower_checkpoints`.

No sync base announces its end, and each run in a new container has a new one, so the rows are bounded. A row competes
only with those of the same member, and a *lasting* one, which was used again after an hour, only with lasting ones.
"""

from __future__ import annotations

from dfs_core.catalog.apply_context import ApplyContext, require, require_level
from dfs_core.catalog.schema import SYNC_CHECKPOINT, Rows
from dfs_core.encoding.commands import AdvanceCheckpoints, Outcome
from dfs_core.encoding.sync_checkpoint_messages import BASE_ID_BYTES
from dfs_core.model.copies.layout import LEVEL_SYNC_CHECKPOINTS
from dfs_core.model.ids import NodeId
from dfs_core.model.sync_checkpoint import CheckpointRow

CHECKPOINTS_MAX = 16_384  # for each member, of the lasting ones and of the others
_SURPLUS = (
    "SELECT * FROM sync_checkpoint WHERE member = ? AND is_lasting = ?"
    " ORDER BY log_index DESC, base DESC LIMIT -1 OFFSET ?"
)


def advance_checkpoints(context: ApplyContext, command: AdvanceCheckpoints) -> Outcome:
    """Raise the checkpoints, and delete the oldest ones if there are too many. No checkpoint gets a lower number."""
    require_level(context, LEVEL_SYNC_CHECKPOINTS)
    for each in command.checkpoints:
        is_valid = len(each.base) == BASE_ID_BYTES and len(each.member) in (0, NodeId.size) and each.version >= 0
        require(is_valid, "malformed command: a checkpoint has an invalid id or version number")
    rows, grown = context.rows, set[tuple[bytes, int]]()
    for each in command.checkpoints:
        found = rows.get(SYNC_CHECKPOINT, each.base)
        old = CheckpointRow(*found) if found else CheckpointRow(each.base, 0, b"", context.log_ms, 0, 0)
        new = old._replace(version=max(old.version, min(each.version, rows.counter("version"))))
        if each.member or not found:
            is_lasting = int(old.would_last(context.log_ms))
            new = new._replace(member=each.member, is_lasting=is_lasting, log_index=context.index)
        rows.put(SYNC_CHECKPOINT, tuple(new))
        if not found or (old.member, old.is_lasting) != (new.member, new.is_lasting):
            grown.add((new.member, new.is_lasting))
    for member, is_lasting in sorted(grown):
        for row in rows.execute(_SURPLUS, (member, is_lasting, CHECKPOINTS_MAX)).fetchall():
            rows.delete(SYNC_CHECKPOINT, row)
    return context.applied()


def lower_checkpoints(rows: Rows, version: int) -> None:
    """Lower every higher checkpoint to `version`, so that each sync looks its later versions up."""
    if rows.counter("level") >= LEVEL_SYNC_CHECKPOINTS:
        for row in rows.execute("SELECT * FROM sync_checkpoint WHERE version > ?", (version,)).fetchall():
            rows.replace(SYNC_CHECKPOINT, row, tuple(CheckpointRow(*row)._replace(version=version)))
