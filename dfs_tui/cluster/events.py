"""All events that can change what the dashboard shows.

Most come from the *source*, the dashboard's connection to a cluster. `Bridge` applies each event to the state that it
concerns: cluster, transfers, keys, activity or log. Recordings contain the names of these classes and their fields, so
the names must not change. A `link` field holds the name of the dashboard's connection to one node.
"""

from __future__ import annotations

import msgspec

from dfs_core.client import AccessEntry, FreeableFound, KeyEntry, LinkEntry, NodeStatus, OperatorStatus, WorkerStatus
from dfs_core.client import Transfer as NodeTransfer
from dfs_core.client.progress.job_progress import Job
from dfs_core.util.traffic_meter import ClientTraffic
from dfs_tui.cluster.shared_value_types import Direction, DrainReport, Level, LocalNode, Scope, TransferState


class SourceOpened(msgspec.Struct, frozen=True):
    """The dashboard has identified the cluster to show and is starting to watch it."""

    label: str
    can_run_nodes: bool  # the dashboard can start, stop, kill and add nodes
    attached: str = ""  # address, socket or directory of the cluster; empty for the local cluster
    is_here: bool = False  # the attached node runs on this machine


class SourceFailed(msgspec.Struct, frozen=True):
    """The dashboard cannot watch the cluster and has given up. `text` is the error message, with advice for the
    user.
    """

    text: str


class LocalNodesListed(msgspec.Struct, frozen=True):
    """The current list of the local cluster's nodes, with the state of each node's process."""

    nodes: tuple[LocalNode, ...]


class LinkOpened(msgspec.Struct, frozen=True):
    """A node has answered on a new control connection. Its status report follows."""

    link: str


class LinkLost(msgspec.Struct, frozen=True):
    """A control connection to a node was lost or could not be opened.

    `retry_at` is the monotonic time of the next attempt, or negative if none is planned. `denied` is true if the node
    is reachable but refuses this dashboard.
    """

    link: str
    reason: str
    retry_at: float
    denied: bool = False
    is_system_node: bool = False  # it is the node of this machine that refuses the user
    advised: bool = False  # `reason` ends with advice
    locked: bool = False  # the node waits for its key
    too_old: bool = False  # the node is too old for this dashboard, or the other way round


class LinkDropped(msgspec.Struct, frozen=True):
    """A connection is no longer needed, because its node was stopped on purpose or removed."""

    link: str


class NodeReported(msgspec.Struct, frozen=True):
    """A node reported its own status and the status of its peers."""

    link: str
    report: NodeStatus
    traffic: dict[str, ClientTraffic] = {}  # by node id


class WorkersReported(msgspec.Struct, frozen=True):
    """A node reported the status of some of its background workers. Workers that are not listed are unchanged."""

    link: str
    workers: tuple[WorkerStatus, ...]


class DrainsReported(msgspec.Struct, frozen=True):
    """The progress of every node that is being drained."""

    drains: tuple[DrainReport, ...]


class RepairLimitAsked(msgspec.Struct, frozen=True):
    """The user requested a repair rate limit in bytes per second.

    A limit of -1 withdraws the request, for example because setting it failed.
    """

    bytes_s: int


class AccessListed(msgspec.Struct, frozen=True):
    """The cluster's access keys and links were listed. `keys` is an error message if the listing failed."""

    keys: tuple[AccessEntry, ...] | str
    links: tuple[LinkEntry, ...] = ()  # without their secrets


class SpaceMeasured(msgspec.Struct, frozen=True):
    """The space of the nodes was measured at the time `wall_s`. `found` is an error message if that failed."""

    found: FreeableFound | str
    wall_s: float


class NewestChangesListed(msgspec.Struct, frozen=True):
    """The newest changes of all files, newest first, or the reason why they could not be listed."""

    changes: tuple[KeyEntry, ...] | str


class OperatorsListed(msgspec.Struct, frozen=True):
    """The cluster's operators were listed. Each entry identifies the inviter by name."""

    operators: tuple[OperatorStatus, ...]


class OperatorNamed(msgspec.Struct, frozen=True):
    """The dashboard has connected as the operator `name`."""

    name: str


class CopiesChosen(msgspec.Struct, frozen=True):
    """The folders and keys that override the cluster's number of copies, with the number set for each."""

    numbers: dict[str, int]


class TransferReported(msgspec.Struct, frozen=True):
    """A node reported one of its transfers."""

    link: str
    transfer: NodeTransfer


class JobReported(msgspec.Struct, frozen=True):
    """A node reported a job that goes through it, or through `job.node`."""

    link: str
    job: Job


class TransferQueued(msgspec.Struct, frozen=True):
    """The user started a transfer, which is now queued."""

    id: str
    direction: Direction
    name: str  # the key, or the common prefix of several
    size_bytes: int
    files: int
    keys: frozenset[str] = frozenset()  # node reports about these keys belong to this transfer
    place: str = ""  # the local source or destination path
    job: Job | None = None  # missing from older recordings


class TransferAdvanced(msgspec.Struct, frozen=True):
    """The progress of a transfer so far. `stored_bytes` is the total size of the files that are completely stored."""

    id: str
    done_bytes: int
    files_done: int
    stored_bytes: int = 0
    current: str = ""  # the key of a file that is being transferred


class TransferEnded(msgspec.Struct, frozen=True):
    """A transfer has ended. `text` is the error, if any. `place` is the path of a downloaded file, formatted for
    display.
    """

    id: str
    state: TransferState
    text: str = ""
    place: str = ""
    path: str = ""  # the written path in full, for programs
    job: Job | None = None  # with all its problems


class TransferHeld(msgspec.Struct, frozen=True):
    """A transfer was paused or resumed."""

    id: str
    paused: bool


class FinishedCleared(msgspec.Struct, frozen=True):
    """The user cleared finished transfers from the list: those in `rows`, or by default all."""

    rows: tuple[str, ...] = ()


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
    | NewestChangesListed
    | OperatorsListed
    | OperatorNamed
    | SpaceMeasured
    | CopiesChosen
)
TransferEvent = (
    TransferReported | JobReported | TransferQueued | TransferAdvanced | TransferEnded | TransferHeld | FinishedCleared
)


class KeysRestarted(msgspec.Struct, frozen=True):
    """The listing of keys has restarted from the beginning."""


class KeysListed(msgspec.Struct, frozen=True):
    """One page of the key listing. `complete` is true on the last page.

    It follows the previous page, or the key `after` if the keys up to there were listed ahead.
    """

    entries: tuple[KeyEntry, ...]
    complete: bool
    after: str = ""


class FolderListed(msgspec.Struct, frozen=True):
    """One page of `scope`, ahead of the key listing.

    It has all that follows the key or subfolder `after`, up to `last`. These are "" on the first and the last page.
    """

    scope: Scope
    entries: tuple[KeyEntry, ...]
    subfolders: tuple[str, ...] = ()
    after: str = ""
    last: str = ""


class NewestListed(msgspec.Struct, frozen=True):
    """The files that were stored last, ahead of the key listing, so that Home has their copies."""

    entries: tuple[KeyEntry, ...]


class KeyStored(msgspec.Struct, frozen=True):
    """A key has a new current version."""

    entry: KeyEntry


class KeyRemoved(msgspec.Struct, frozen=True):
    """A key was removed. `version` is the version number of its tombstone, or 0 if unknown."""

    key: str
    version: int = 0


class CopiesCounted(msgspec.Struct, frozen=True):
    """A node has counted the copies of these versions. The event never adds a key to the list."""

    entries: tuple[KeyEntry, ...]


class CopiesReset(msgspec.Struct, frozen=True):
    """All earlier counts of copies are out of date.

    A file that is stored in the catalog has `inline` copies, or an unknown number if that is -1. If `usual` is set, the
    leader has found that every other file has its target number: `usual`, or an override in `chosen`. Otherwise their
    numbers are unknown.
    """

    inline: int
    usual: int = 0
    chosen: dict[str, int] = {}


class Noted(msgspec.Struct, frozen=True):
    """A line for the log. `node` is empty if it comes from the dashboard itself. A `wall_s` of 0 means now.

    `news` is the wording for Home's Events if that is not `text`, or "" if the line is only for the log. The result of
    an action that nodes may report too has the Unix time `began_s` of the action's start, and in `stops` the name
    of a node that it has taken offline.
    """

    level: Level
    text: str
    node: str = ""
    wall_s: float = 0.0
    news: str | None = None
    began_s: float = 0.0
    stops: str = ""


class ActivityBegun(msgspec.Struct, frozen=True):
    """A user action has started. `line` is the equivalent command, which the log shows.

    `again` is the dashboard command (starting with a colon) that repeats the action. If there is no such command, it
    tells the user how to repeat the action by hand.
    """

    id: str
    line: str
    again: str = ""


class ActivityAdvanced(msgspec.Struct, frozen=True):
    """A progress update for a running user action."""

    id: str
    text: str


class ActivityEnded(msgspec.Struct, frozen=True):
    """A user action has ended with the given outcome."""

    id: str
    outcome: str
    failed: bool = False


KeyEvent = (
    KeysRestarted | KeysListed | FolderListed | NewestListed | KeyStored | KeyRemoved | CopiesCounted | CopiesReset
)
ActivityEvent = ActivityBegun | ActivityAdvanced | ActivityEnded
SourceEvent = ClusterEvent | TransferEvent | KeyEvent | ActivityEvent | Noted
