"""The catalog's record of the checkpoint of a sync base (`catalog/apply_sync_checkpoints.py`)."""

from __future__ import annotations

from typing import NamedTuple

LASTING_AFTER_MS = 3_600_000  # of log time; a one-off container has ended by then


class CheckpointRow(NamedTuple):
    """A row of the table `sync_checkpoint`."""

    base: bytes
    version: int
    member: bytes  # the operator or node whose machine has the sync base; empty if that is not known
    created_ms: int  # in log time
    is_lasting: int
    log_index: int  # of the last use that the log has recorded

    def would_last(self, log_ms: int) -> bool:
        """Return whether a use of the checkpoint at the log time `log_ms` makes it a lasting one."""
        return log_ms - self.created_ms >= LASTING_AFTER_MS
