"""The fields of the cluster's status that a limited operator gets. All others keep their defaults, or are empty.

No text about a problem is among them, since it may name any file.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.control_messages import NodeStatus, PeerStatus, UnfinishedMove
from dfs_core.model.members.folder_limit import OTHER_FOLDER, FolderLimit

Struct = TypeVar("Struct", bound=msgspec.Struct)

_NODE = ("node", "cluster", "name", "version", "state", "role", "listen", "advertise", "up_s", "shared_address")
_LOG = ("leader", "term", "commit_index", "applied_index", "voters", "versions_lost")
_HEALTH = ("health", "health_age_s", "copies", "wanted_copies", "durable_copies", "most_copies")
_COUNTS = ("copies_found", "under_chunks", "under_bytes", "absent_chunks", "lost_chunks")
_TOTALS = ("keys", "versions", "logical_bytes", "chunks", "bytes", "capacity", "free", "room", "data")
_TRAFFIC = ("stored_bytes", "served_bytes")
# A client fails over to other nodes, and makes links to their drives.
_PEER = ("node", "name", "role", "version", "addresses", "gateways", "drives", "address_state", "voter", "leader")
_PEER_STATE = ("member_state", "liveness", "seen_s", "rtt_ms", "up_s", "applied", "joining", "too_old", "storage")
_PEER_TOTALS = ("chunks", "bytes", "capacity", "free", "full", "load")
_REPORT = ("state", "term", "number", "chunks", "bytes", "uncounted_buckets", "most_copies")


def narrowed_status(status: NodeStatus, limit: FolderLimit) -> NodeStatus:
    moves = (move for move in status.unfinished_moves if limit.overlaps(move.source) or limit.overlaps(move.target))
    return replace(
        _with_only(status, (*_NODE, *_LOG, *_HEALTH, *_COUNTS, *_TOTALS, *_TRAFFIC)),
        peers=[narrowed_peer(peer) for peer in status.peers],
        unfinished_moves=[_narrowed_move(move, limit) for move in moves],
        limited_to=limit.folders,
    )


def narrowed_peer(peer: PeerStatus) -> PeerStatus:
    return _with_only(peer, (*_PEER, *_PEER_STATE, *_PEER_TOTALS))


def narrowed_health(health: HealthFound) -> HealthFound:
    return HealthFound(_with_only(health.report, (*_REPORT, *_COUNTS)), health.state, [], health.age_s)


def _narrowed_move(move: UnfinishedMove, limit: FolderLimit) -> UnfinishedMove:
    """Hide the other end of a move. A sync must know of the move itself, or it would delete the files that left."""
    source, target = (each if limit.overlaps(each) else OTHER_FOLDER for each in (move.source, move.target))
    return replace(move, source=source, target=target)


def _with_only(struct: Struct, names: Collection[str]) -> Struct:
    kind = type(struct)
    required = kind.__struct_fields__[: len(kind.__struct_fields__) - len(kind.__struct_defaults__)]
    empty = {name: type(getattr(struct, name))() for name in required}
    return kind(**empty | {name: getattr(struct, name) for name in names})
