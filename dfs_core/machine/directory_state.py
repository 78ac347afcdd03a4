"""The states of this machine's node, and which of them the files of its data directory show.

The advice of commands (`paths.py`) and the state of the machine (`local/machine_state.py`) both start from here. This
module has few imports, since every command loads it.
"""

from __future__ import annotations

import os
from enum import StrEnum
from pathlib import Path

from dfs_core.machine.node_record import RecordedNode
from dfs_core.machine.rejection_mark import why_rejected

MARKER_NAME = "marker"  # marks a node's data directory (`store.data_dir`)
UNFINISHED_NAME = "unfinished"
_REMAINS = ("chunks", "identity")


class State(StrEnum):
    """The state of a machine's node."""

    NO_NODE = "no node"
    UNFINISHED = "unfinished"  # `init`, `join` or `recovery restore` has not completed
    STOPPED = "stopped"
    LOCKED = "locked"  # it waits for its key
    REMOVED = "removed"  # the cluster has rejected it permanently
    MISSING = "missing"  # it has existed, but its directory or its marker is gone
    RUNNING = "running"


def state_on_disk(data_dir: Path, record: RecordedNode | None) -> State | None:
    """Return the state of the node in `data_dir`, assuming that it does not run. `record` is the one that names it.

    Returns None if this user cannot look into the directory.
    """
    try:
        (data_dir / MARKER_NAME).stat()
    except PermissionError:
        return None
    except (FileNotFoundError, NotADirectoryError):
        if os.path.lexists(data_dir / UNFINISHED_NAME):
            return State.UNFINISHED
        has_existed = (record is not None and not record.prepared) or has_remains(data_dir)
        return State.MISSING if has_existed else State.NO_NODE
    except OSError:  # its disk fails
        return State.MISSING
    return State.REMOVED if why_rejected(data_dir) else State.STOPPED


def has_remains(data_dir: Path) -> bool:
    """Return whether `data_dir` has directories of a node, which may hold the last copies of files."""
    return any(os.path.lexists(data_dir / name) for name in _REMAINS)
