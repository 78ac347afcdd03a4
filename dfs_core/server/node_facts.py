"""The records in which the parts of a node return their changing facts, for its report and its status.

Each fact has one owner, which keeps it and returns it when asked. No part writes a fact into another one. A field
without a comment is explained in `NodeReport` or `NodeStatus`. The defaults are those of a node without that part.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from dfs_core.encoding.control_messages import Load, RunningDrive, WatchedFolder
from dfs_core.encoding.peer_messages import Met, OperatorSeen
from dfs_core.model.autolock_report import AutolockSetup, UnlockRefusal
from dfs_core.model.ids import NodeId
from dfs_core.replication.snapshot_pointers import SavedPointers


class ProcessFacts(msgspec.Struct, frozen=True):
    """The facts of `Node`: its life cycle, and what it observes on its machine."""

    state: str
    ready_at: float  # by the node's clock
    listen: str
    control: str
    load: Load
    address_state: str
    follows_log: bool


class ChunkFacts(msgspec.Struct, frozen=True):
    """The facts of `ChunkService`."""

    stored_bytes: int
    served_bytes: int
    damaged: int
    resync_length: int
    fence: int
    disk_losses: int
    crowded: bool


class ClientFacts(msgspec.Struct, frozen=True):
    """The facts of `ClientRegistry`."""

    gateways: list[str]
    drives: list[RunningDrive]
    folders: list[WatchedFolder]
    waiting: list[str]


class HoldFacts(msgspec.Struct, frozen=True):
    """The facts of `VaultHold`."""

    hold_s: float = -1.0  # the length of the deletion hold, or -1 if there is none
    past_ms: int = 0
    restore_points: int = 0


class LogFacts(msgspec.Struct, frozen=True):
    """The facts of a node's copy of the Raft log: of `LogReplica`, `WitnessRole` or `CatalogRenewal`."""

    voters: Sequence[bytes] = ()
    awaited: Sequence[NodeId] = ()
    log_room: int = -1
    leader: NodeId | None = None
    term: int = 0
    log_term: int = 0
    commit_index: int = 0
    applied_index: int | None = None  # None without a catalog
    awaited_index: int = 0  # on a node that has lost its catalog, the log index that a new one must reach


class AutolockFacts(msgspec.Struct, frozen=True):
    """The facts of `Keeper` and of the data directory's key slots."""

    setup: AutolockSetup | None
    unlock_refusals: list[UnlockRefusal]


class NodeFacts(msgspec.Struct, frozen=True):
    """The records of the parts that any node can have. `status/full_node_facts.py` has those of a full node."""

    process: ProcessFacts
    chunks: ChunkFacts
    clients: ClientFacts
    hold: HoldFacts
    log: LogFacts
    autolock: AutolockFacts
    pointers: SavedPointers
    operators: list[OperatorSeen]
    met: list[Met]
