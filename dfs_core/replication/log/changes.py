"""Find out from the log whether the cluster has changed since a catalog snapshot."""

from __future__ import annotations

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.encoding.commands import (
    AdvanceCheckpoints,
    Condemn,
    DropSnapshot,
    Forget,
    KeepSnapshot,
    RaiseLevel,
    RecordReceipt,
    Refer,
    Settle,
    Tick,
    decode_batch,
    decode_command,
)
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry

# A restored cluster does not miss these. Several of them follow every snapshot. A checkpoint matters only once
# one of its versions is deleted, which is a change.
_BOOKKEEPING = (
    Tick,
    Settle,
    Refer,
    Condemn,
    Forget,
    KeepSnapshot,
    DropSnapshot,
    RecordReceipt,
    RaiseLevel,
    AdvanceCheckpoints,
)


class LogChanges:
    """Searches the applied entries for changes. While it is asked about the same index, it reads each entry once."""

    def __init__(self, log: LogStore, applier: Applier) -> None:
        self._log, self._applier = log, applier
        self._searched = (0, 0, False)  # after which index, up to which, and with which result

    def exist_after(self, index: int) -> bool:
        """Return whether anything has changed after log entry `index`, or the log no longer says. Does blocking I/O."""
        start, end, found = self._searched
        if start != index:
            end, found = index, False
        while not found and end < (applied := self._applier.applied_index):
            entries = self._log.read(end + 1, applied, MIB)
            if not entries:
                return end + 1 < self._log.first_index  # otherwise the entry is still being written
            end, found = entries[-1].index, any(map(_is_change, entries))
            self._searched = index, end, found
        return found


def _is_change(entry: LogEntry) -> bool:
    commands = decode_batch(entry.data).commands if entry.kind == COMMAND else ()
    return not all(isinstance(decode_command(each), _BOOKKEEPING) for each in commands)
