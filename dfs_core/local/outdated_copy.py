"""Recognise an outdated copy of a node's data directory before a service starts it.

The cluster rejects such a copy permanently, and a node without peers would silently lack its newest files.
"""

from __future__ import annotations

from pathlib import Path

from dfs_core.catalog.log_end_marker import read_end_marker
from dfs_core.errors import StoreError
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.store.data_dir import marker_of
from dfs_core.store.node_state import saved_incarnation

_LOG_END_NAME = "log.end"


def is_outdated_copy(copy: Path, current: Path, *, current_runs: bool) -> bool:
    """Return whether both directories hold the same node, and the node has run in `current` since `copy` was made.

    Returns False if that cannot be determined, or if the cluster has rejected `current`. Changes no file.
    """
    try:
        if copy.samefile(current) or marker_of(copy).node != marker_of(current).node or why_rejected(current):
            return False
    except (OSError, StoreError):
        return False
    ours, theirs = _incarnation(copy), _incarnation(current)
    if ours != theirs:
        return ours < theirs
    return current_runs or read_end_marker(copy / _LOG_END_NAME).is_behind(read_end_marker(current / _LOG_END_NAME))


def _incarnation(data_dir: Path) -> int:
    """Return the node's count of starts. Either file may be damaged, and a vault may have no log."""
    return max(saved_incarnation(data_dir), read_end_marker(data_dir / _LOG_END_NAME).start)
