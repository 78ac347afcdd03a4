"""Build the first log entry of a leader whose cluster may have lost acknowledged entries.

`model.consensus.raft` decides when that is the case. The entry holds the command `SkipNumbers`, which keeps the version
numbers of the lost entries from being used again.
"""

from __future__ import annotations

import logging

from dfs_core.encoding.commands import SkipNumbers, encode_batch, encode_command
from dfs_core.replication.log.node_context import NodeContext

_log = logging.getLogger(__name__)


class NumberSkip:
    """Builds the `SkipNumbers` entry."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context

    def entry(self) -> bytes:
        """Return the data of a log entry with the command `SkipNumbers`."""
        context = self._context
        others = [each for each in context.members.layout.members if each.is_node and each.node != context.node]
        fact = "acknowledged changes may be missing, because the log was copied, restored from a backup or damaged"
        _log.warning("%s. Version numbers jump, so that 'dfs-core sync' stores the missing files again", fact)
        command = SkipNumbers(context.token(16), pause_gc=bool(others))
        return encode_batch(0, [encode_command(command)])
