"""Build the first log entry of a leader whose cluster may have lost acknowledged entries.

`model.consensus.raft` decides when that is the case. The entry holds the command `SkipNumbers`, which keeps the version
numbers of the lost entries from being used again.
"""

from __future__ import annotations

import logging

from dfs_core.encoding.commands import SkipNumbers, encode_batch, encode_command
from dfs_core.replication.log.node_context import NodeContext

_log = logging.getLogger(__name__)


def number_skip_entry(context: NodeContext) -> bytes:
    """Return the data of a log entry with the command `SkipNumbers`."""
    has_others = any(each.is_node and each.node != context.node for each in context.members.layout.members)
    _log.warning(
        "acknowledged changes may be missing, because the log was copied, restored from a backup or damaged. Version"
        " numbers jump, so that 'dfs-core sync' stores the missing files again"
    )
    return encode_batch(0, [encode_command(SkipNumbers(context.token(16), pause_gc=has_others))])
