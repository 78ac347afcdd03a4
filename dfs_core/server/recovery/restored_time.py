"""Remember from what time the state of a restored cluster is. Nothing can show what is missing after that time."""

from __future__ import annotations

from dfs_core.server.records.record_store import RecordStore, Topic, add_while_stopped
from dfs_core.store.node_state import NodeState

_TOPIC = "restored"  # saved, and sent to other nodes


def save_restored_time(state: NodeState, generation: int, wall_ms: int) -> None:
    """Save the time of the snapshot with which a restore begins `generation` of the log. Does blocking I/O."""
    add_while_stopped(state, _TOPIC, {str(generation): wall_ms})


def restored_time_ms(records: RecordStore, generation: int) -> int:
    """Return the time that was saved for `generation`, or 0 if no restore began it."""
    return Topic(records, _TOPIC, int).all().get(str(generation), 0)
