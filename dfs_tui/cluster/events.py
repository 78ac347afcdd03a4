"""All events that can change the screen. The bridge applies each to what it is about: cluster, transfers, keys, log."""

from __future__ import annotations

import msgspec

from dfs_core.client import AccessEntry, KeyEntry, NodeStatus, OperatorStatus, WorkerStatus
from dfs_core.client import Transfer as NodeTransfer
from dfs_tui.cluster.types import Direction, DrainReport, Level, LocalNode, TransferState


class SourceOpened(msgspec.Struct, frozen=True):
    """The source knows its cluster."""

    label: str
    can_run_nodes: bool  # nodes can be started, stopped, killed and added here
    attached: str = ""  # the address, socket or folder of the cluster; empty: the dashboard's own


class SourceFailed(msgspec.Struct, frozen=True):
    """The source cannot continue. `text` says what to do."""

    text: str


class LocalNodesListed(msgspec.Struct, frozen=True):
    """All nodes of the local cluster with the states of their processes."""

    nodes: tuple[LocalNode, ...]


class LinkOpened(msgspec.Struct, frozen=True):
    """A control connection was opened. A report follows."""

    link: str


class LinkLost(msgspec.Struct, frozen=True):
    """A control connection ended or failed. `retry_at` (monotonic) is the next try; negative: there is none.

    `denied`: a node answers there, but refuses this dashboard.
    """

    link: str
    reason: str
    retry_at: float
    denied: bool = False


class LinkDropped(msgspec.Struct, frozen=True):
    """A link is no longer needed: its node was stopped on purpose or removed."""

    link: str


class NodeReported(msgspec.Struct, frozen=True):
    """A node reported its state and that of its peers."""

    link: str
    report: NodeStatus


class WorkersReported(msgspec.Struct, frozen=True):
    """A node reported some of its background workers. The others have not changed."""

    link: str
    workers: tuple[WorkerStatus, ...]


class DrainsReported(msgspec.Struct, frozen=True):
    """All draining nodes."""

    drains: tuple[DrainReport, ...]


class RepairLimitAsked(msgspec.Struct, frozen=True):
    """The user set the repair limit in bytes a second; -1: it failed or is over."""

    bytes_s: int


class AccessListed(msgspec.Struct, frozen=True):
    """All access keys of the cluster, or why they are not known."""

    keys: tuple[AccessEntry, ...] | str


class OperatorsListed(msgspec.Struct, frozen=True):
    """All operators of the cluster, with names for who invited them."""

    operators: tuple[OperatorStatus, ...]


class CopiesChosen(msgspec.Struct, frozen=True):
    """The folders, or single keys, that have a number of copies of their own."""

    numbers: dict[str, int]


class TransferReported(msgspec.Struct, frozen=True):
    """A node reported one of its transfers."""

    link: str
    transfer: NodeTransfer


class TransferQueued(msgspec.Struct, frozen=True):
    """The user asked for a transfer."""

    id: str
    direction: Direction
    name: str  # the key, or the common prefix of several
    size_bytes: int
    files: int
    keys: frozenset[str] = frozenset()  # keys in the reports of nodes that belong to this transfer
    place: str = ""  # the local source or target


class TransferAdvanced(msgspec.Struct, frozen=True):
    """Bytes and files transferred so far. `stored_bytes`: size of the files that are stored completely."""

    id: str
    done_bytes: int
    files_done: int
    stored_bytes: int = 0


class TransferEnded(msgspec.Struct, frozen=True):
    """A transfer is over. `text`: the error. `place`: the written path, for people."""

    id: str
    state: TransferState
    text: str = ""
    place: str = ""
    path: str = ""  # the written path in full, for programs


class TransferHeld(msgspec.Struct, frozen=True):
    """A transfer was paused or continued."""

    id: str
    paused: bool


class TransferPrioritised(msgspec.Struct, frozen=True):
    """The priority of a transfer changed. Higher ones go first; 0 is the default."""

    id: str
    priority: int


class FinishedCleared(msgspec.Struct, frozen=True):
    """The user cleared the transfers that are over."""


ClusterEvent = (
    SourceOpened
    | SourceFailed
    | LocalNodesListed
    | LinkOpened
    | LinkLost
    | LinkDropped
    | NodeReported
    | WorkersReported
    | DrainsReported
    | RepairLimitAsked
    | AccessListed
    | OperatorsListed
    | CopiesChosen
)
TransferEvent = (
    TransferReported
    | TransferQueued
    | TransferAdvanced
    | TransferEnded
    | TransferHeld
    | TransferPrioritised
    | FinishedCleared
)


class KeysRestarted(msgspec.Struct, frozen=True):
    """The list of keys is read again from the beginning."""


class KeysListed(msgspec.Struct, frozen=True):
    """A part of the list of keys; `complete` with the last one."""

    entries: tuple[KeyEntry, ...]
    complete: bool


class KeyStored(msgspec.Struct, frozen=True):
    """A key has a new current version."""

    entry: KeyEntry


class KeyRemoved(msgspec.Struct, frozen=True):
    """A key was removed. `version` is the tombstone's; 0: not known."""

    key: str
    version: int = 0


class Noted(msgspec.Struct, frozen=True):
    """A line for the log. An empty `node` is the dashboard itself. `wall_s` 0 means now."""

    level: Level
    text: str
    node: str = ""
    wall_s: float = 0.0


class ActivityBegun(msgspec.Struct, frozen=True):
    """An action of the user began. `line` is the equivalent command.

    `again`: the dashboard's own command for it, after a colon, or a text that says what to do instead.
    """

    id: str
    line: str
    again: str = ""


class ActivityAdvanced(msgspec.Struct, frozen=True):
    """How far an action is."""

    id: str
    text: str


class ActivityEnded(msgspec.Struct, frozen=True):
    """The result of an action."""

    id: str
    outcome: str
    failed: bool = False


KeyEvent = KeysRestarted | KeysListed | KeyStored | KeyRemoved
ActivityEvent = ActivityBegun | ActivityAdvanced | ActivityEnded
SourceEvent = ClusterEvent | TransferEvent | KeyEvent | ActivityEvent | Noted
