"""Decide which of the unfinished folder moves in the catalog are still running, for a node's status.

A client keeps a request open on its node while it moves a folder (`AnnounceFolderMove`), and each node reports these
moves to its peers. A move that no reachable node reports was interrupted.
"""

from __future__ import annotations

from collections.abc import Collection

from blake3 import blake3

from dfs_core.catalog.query import RecordedMove
from dfs_core.model.ids import NodeId

MOVES_MAX = 32  # in a node's status, and in its report
REPORT_LAG_MS = 3000  # after this long, the report of the client's node includes a new move


def move_id(source: str, target: str) -> str:
    """Return the short identifier under which nodes report a running move."""
    return blake3(f"{source}\0{target}".encode()).hexdigest(8)


def is_running(move: RecordedMove, reported: Collection[str], here: NodeId, wall_ms: int) -> bool:
    """Return whether a client is still carrying out `move`. `reported` has the ids from all reachable nodes."""
    is_too_new = move.started_by != here and abs(wall_ms - move.started_ms) < REPORT_LAG_MS
    return is_too_new or move_id(move.source, move.target) in reported
