"""Build the rows of the node table by merging the nodes' status reports with the state of local node processes.

There are three sources for a node:

- A *local* node is a process that this dashboard runs itself, and so knows the state of (`LocalNode`).
- A node to which the dashboard has a connection, called a *link*, sends its own report (`ReceivedReport`).
- Each report has an entry for every member, the reporting node included (`PeerStatus`, here called `peer`).
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from dfs_core.client import DiskReport, Load, NodeStatus, PeerStatus, RunningDrive
from dfs_core.natural_order import natural_key
from dfs_core.problems.text_parsers import without_subject
from dfs_tui.cluster.shared_value_types import NOT_RUNNING, LocalNode, NewNode, ProcessState, address_of, with_defaults
from dfs_tui.cluster.state import ClusterView, ConnectionState, Link, ReceivedReport
from dfs_tui.cluster.trends import CounterId
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt

HEALTH_LAG_S = 10.0  # how long the leader may take to notice that a node is lost or back, and to report it


class NodeState(StrEnum):
    """A node's state as shown in the node table."""

    UP = "up"
    STARTING = "starting"
    JOINING = "joining"
    STOPPING = "stopping"
    SUSPECT = "suspect"
    DOWN = "down"
    STOPPED = "stopped"
    KILLED = "killed"
    FAILED = "failed"
    DRAINING = "draining"
    OUT = "out"
    LOCKED = "locked"
    TOO_OLD = "too old"
    UNKNOWN = "unknown"
    UNMADE = "not made"


class NodeRow(msgspec.Struct, frozen=True):
    """One row of the node table. `id` is stable for the node's lifetime: the name of a local node, or else the node
    id. A number is -1 if it is not known.
    """

    id: str
    name: str
    state: NodeState
    node: str = ""  # the node id; empty until a local node has been created
    address: str = ""
    role: str = ""
    leader: bool = False
    voter: bool = False
    local: bool = False
    is_own: bool = False  # see `ClusterView.own_node`
    chunks: int = -1
    size_bytes: int = -1
    capacity_bytes: int = 0
    free_bytes: int = -1
    full: bool = False  # it has no room left; unrelated to the role "full"
    storage_failed: bool = False
    disks: tuple[DiskReport, ...] = ()  # empty if it uses only its data directory
    peers_up: int = -1
    peers: int = -1
    rtt_ms: float = -1.0
    up_s: float = 0.0
    pid: int = 0
    version: str = ""
    autolock: str = ""  # "on" or "off"; empty if it is not known, and for a vault, which has no keys to lock
    is_cluster_lock: bool = False
    gateways: tuple[str, ...] = ()
    drives: tuple[RunningDrive, ...] = ()
    load: Load = msgspec.field(default_factory=Load)
    note: str = ""
    is_draining: bool = False  # also while it is offline
    safe: bool = False  # it is fully drained and safe to remove
    stale: bool = False  # the dashboard has lost the cluster, so the row shows what it last knew
    wish: NewNode | None = None  # the requested settings, if creating the node failed
    failure: str = ""  # why the process of a local node has failed
    is_refused: bool = False  # it is locked, and its keepers have the key but hold it back

    @property
    def creation_failed(self) -> bool:
        """Whether the row stands for a local node that could not be created. The user can retry or discard it."""
        return self.wish is not None

    @property
    def has_ended(self) -> bool:
        """Whether its process does not run. Starting does not help a node that is locked or too old."""
        return self.state in GONE and self.state not in (NodeState.LOCKED, NodeState.TOO_OLD)

    @property
    def duty(self) -> str:
        """The special role of the node: "leader", "witness" or "vault". Empty for an ordinary full node."""
        if self.role == "vault":
            return "witness" if self.voter else "vault"
        return "leader" if self.leader else ""

    @property
    def has_just_started(self) -> bool:
        """Whether the node has been up for so short a time that the leader's report may not include it yet."""
        return self.state in RESPONDING and 0 < self.up_s < HEALTH_LAG_S

    @property
    def needs_attention(self) -> bool:
        """Whether the node is absent, is leaving, or cannot take new copies on all of its disks."""
        has_bad_disk = self.storage_failed or any(disk.is_lost for disk in self.disks)
        return has_bad_disk or self.full or self.state not in (NodeState.UP, NodeState.STARTING, NodeState.STOPPING)


_PROCESS_STATES = {
    ProcessState.STARTING: NodeState.STARTING,
    ProcessState.LOCKED: NodeState.LOCKED,
    ProcessState.STOPPING: NodeState.STOPPING,
    ProcessState.STOPPED: NodeState.STOPPED,
    ProcessState.KILLED: NodeState.KILLED,
    ProcessState.FAILED: NodeState.FAILED,
    ProcessState.REJECTED: NodeState.DOWN,
}
_LIVENESS = {
    "self": NodeState.UP,
    "up": NodeState.UP,
    "suspect": NodeState.SUSPECT,
    "down": NodeState.DOWN,
}
# Nodes in these states should be responding, but are not.
UNRESPONSIVE = frozenset((NodeState.SUSPECT, NodeState.DOWN, NodeState.FAILED, NodeState.UNKNOWN))
GONE = frozenset(
    (
        NodeState.DOWN,
        NodeState.STOPPED,
        NodeState.KILLED,
        NodeState.FAILED,
        NodeState.OUT,
        NodeState.LOCKED,
        NodeState.TOO_OLD,
    )
)
RESPONDING = (NodeState.UP, NodeState.DRAINING)
# Nodes share a disk if the cluster's total is below this part of their sum. The two are measured a moment apart.
_SHARED_BELOW = 0.95
_cache: tuple[ClusterView | None, list[NodeRow]] = (None, [])  # one redraw needs the same rows seven times


def node_rows(view: ClusterView) -> list[NodeRow]:
    """Return a row for each node, in the natural order of their names. Removed members are left out."""
    global _cache
    cached_view, rows = _cache
    if cached_view is not view:
        rows = _rows_of(view)
        _cache = view, rows
    return list(rows)


def attention_first(rows: Iterable[NodeRow]) -> list[NodeRow]:
    """Return `rows` with the nodes that need attention first, and otherwise in the same order."""
    return sorted(rows, key=lambda row: not row.needs_attention)


def _rows_of(view: ClusterView) -> list[NodeRow]:
    peers = _peer_reports(view)
    rows = [
        _local_row(view, local, peers.get(local.node)) for local in view.local.values() if not _is_removed(view, local)
    ]
    local_ids = {local.node for local in view.local.values() if local.node}
    link_by_node = {received.report.node: link for link, received in view.reports.items()}
    for node, peer in peers.items():
        if node in local_ids or peer.member_state == "removed" or _is_being_created(view, peer):
            continue
        rows.append(_other_row(view, peer, link_by_node.get(node)))
    rows.sort(key=lambda row: natural_key(row.name))

    leader = view.leader
    is_stale = view.connection in (ConnectionState.LOST, ConnectionState.FAILED)

    def is_leader(row: NodeRow) -> bool:
        return bool(leader) and row.node == leader and row.state in RESPONDING

    return [replace(row, leader=is_leader(row), stale=is_stale) for row in rows]


def count_writable(rows: Iterable[NodeRow]) -> int:
    """Return how many of these nodes can accept new copies now."""
    return sum(row.state is NodeState.UP and row.capacity_bytes > 0 and not row.storage_failed for row in rows)


def full_node_besides(view: ClusterView, node: str) -> str:
    """Return the name of a responding full node whose id is not `node`, or else words that stand for one."""
    rows = (row for row in node_rows(view) if row.role == "full" and row.state in RESPONDING and row.node != node)
    return next((row.name for row in rows), "another full node")


def shared_disk_note(view: ClusterView) -> str:
    """Return a note if the free space of the nodes does not add up because they share a disk, and otherwise "".

    Nodes do not report their disks to clients, but the total of the cluster counts each disk once.
    """
    if (report := view.reference) is None:
        return ""
    storing = [peer for peer in report.peers if peer.role == "full" and peer.member_state == "joined"]
    summed = sum(peer.bytes + peer.free for peer in storing if peer.capacity > 0 and peer.free >= 0)
    if 0 < report.room.offered_bytes < summed * _SHARED_BELOW:
        return "nodes share a disk's free space"
    return ""


def row_id(view: ClusterView, node: str) -> str:
    """Return the row id for `node`, which is a node id, a node name, or the name of the dashboard's link to the
    node.
    """
    received = view.reports.get(node)
    if received is None:
        received = next((other for other in view.reports.values() if other.report.name == node), None)
    member = received.report.node if received is not None else node
    return next((name for name, local in view.local.items() if local.node == member), member)


def _is_removed(view: ClusterView, local: LocalNode) -> bool:
    """Return whether the stopped node `local` is no longer a member, according to the reports of the running nodes."""
    if local.state not in NOT_RUNNING or not local.node or not view.live:
        return False
    peers = [peer for live in view.live for peer in live.report.peers]
    # A node that no report lists at all counts as removed too.
    return bool(peers) and all(peer.member_state == "removed" for peer in peers if peer.node == local.node)


def _is_being_created(view: ClusterView, report: PeerStatus) -> bool:
    """Return whether the member in `report` appears to be a local node that is still being created.

    Such a node already has a row under its name, and must not get a second one. A member matches if it has a loopback
    address and no node has reached it yet. On a busy machine, other nodes may mark it down before it has started, so it
    also matches if its address belongs to a local node that has no id yet.
    """
    if not is_creating_nodes(view):
        return False
    address = address_of(report)
    never_seen = report.liveness == "unknown" and address.startswith("127.0.0.1:")
    return never_seen or address in {local.listen for local in view.local.values() if not local.node}


def is_creating_nodes(view: ClusterView) -> bool:
    """Return whether any local node is still being created, that is, has no node id yet and has not failed."""
    return any(not local.node and local.wish is None for local in view.local.values())


def _peer_reports(view: ClusterView) -> dict[str, PeerStatus]:
    """Return the most recent status of each member, by node id, merged from the reports of all linked nodes."""
    statuses: dict[str, PeerStatus] = {}
    # A removed node has lost its link, so its last report is ignored, unless there are no others.
    links = [link for link in view.reports if link in view.links] or view.reports
    # Later reports overwrite earlier ones, so the newest report of a connected node comes last.
    for link in sorted(links, key=lambda link: (view.is_up(link), view.reports[link].at)):
        report = view.reports[link].report
        for peer in report.peers:
            previous = statuses.get(peer.node)
            has_numbers = bool(peer.version)  # a node that has just started has none for an unreachable peer
            if previous is None or has_numbers:
                statuses[peer.node] = peer
            else:
                statuses[peer.node] = replace(peer, chunks=previous.chunks, bytes=previous.bytes, free=previous.free)
        if report.node not in statuses:
            statuses[report.node] = with_defaults(
                PeerStatus, node=report.node, liveness="self", addresses=[report.listen]
            )
    return statuses


def _local_row(view: ClusterView, local: LocalNode, peer: PeerStatus | None) -> NodeRow:
    received = view.reports.get(local.name)
    link = view.links.get(local.name)
    if local.state is ProcessState.RUNNING:
        state, note = _running_state(link, received)
        if peer is not None and peer.member_state == "draining" and state is not NodeState.TOO_OLD:
            state = NodeState.DRAINING
    elif local.wish is not None:
        state, note = NodeState.UNMADE, f"{KEY_OF['add']} edits it: {local.error}"  # the row's end may be cut off
    else:
        state, note = _PROCESS_STATES[local.state], local.error
    row = NodeRow(
        id=local.name,
        failure=local.error,
        name=local.name,
        state=state,
        node=local.node,
        address=local.listen,
        local=True,
        pid=local.pid,
        note=note,
        wish=local.wish,
    )
    current = received if state in RESPONDING else None
    return _with_details(view, row, current=current, last=received, peer=peer)


def _running_state(link: Link | None, received: ReceivedReport | None) -> tuple[NodeState, str]:
    """Return the state and the note of a local node whose process runs."""
    if link is None:
        return NodeState.STARTING, "listening"
    if link.too_old:
        return NodeState.TOO_OLD, link.reason
    if not link.up:
        if received is None:  # it has never responded
            return NodeState.STARTING, link.reason
        return NodeState.SUSPECT, f"no response: {link.reason}"
    if received is None or received.report.state == "starting":
        return NodeState.STARTING, "listening"
    if received.report.state == "stopping":
        return NodeState.STOPPING, ""
    return NodeState.UP, ""


def _other_row(view: ClusterView, peer: PeerStatus, link_name: str | None) -> NodeRow:
    """Return the row of a member that is not a local node. `link_name` is that of its own report, if there is one."""
    state, note = _other_state(view, peer, link_name)
    if not note and state in (NodeState.SUSPECT, NodeState.DOWN) and peer.seen_s >= 0:
        note = f"last seen {fmt.duration(peer.seen_s)} ago"
    row = NodeRow(
        id=peer.node,
        name=peer.name or fmt.short_id(peer.node),
        state=state,
        node=peer.node,
        is_own=peer.node == view.own_node,
        address=address_of(peer),
        note=note,
    )
    if link_name is None:
        return _with_details(view, row, current=None, last=None, peer=peer)
    received = view.reports[link_name]
    report = received.report
    row = replace(row, name=report.name or row.name, address=row.address or report.listen, pid=report.pid)
    return _with_details(view, row, current=received, last=received, peer=peer)


def _other_state(view: ClusterView, peer: PeerStatus, link_name: str | None) -> tuple[NodeState, str]:
    """Return the state and the note of a member that is not a local node."""
    if link_name is not None and not view.is_up(link_name) and peer.liveness == "self":
        # The newest status is the node's own, and the node no longer responds.
        link = view.links.get(link_name)
        return NodeState.UNKNOWN, link.reason if link is not None else ""
    if peer.too_old:
        return NodeState.TOO_OLD, peer.error
    if peer.joining:
        return NodeState.JOINING, "has not connected yet"
    state = _LIVENESS.get(peer.liveness, NodeState.UNKNOWN)
    if peer.member_state == "out":
        state = NodeState.OUT
    elif peer.member_state == "draining" and state is NodeState.UP:
        state = NodeState.DRAINING
    return state, without_subject(peer.error, f"{address_of(peer)}: ")  # the row shows the address before the note


def _with_details(
    view: ClusterView,
    row: NodeRow,
    *,
    current: ReceivedReport | None,
    last: ReceivedReport | None,
    peer: PeerStatus | None,
) -> NodeRow:
    """Return the node's `row` with its problems and statistics filled in.

    The statistics come from the first of these that exists: the node's `current` report, its entry `peer` in the
    newest report that lists it, or its `last` report, however old that is.
    """
    status = _own_status(current.report) if current is not None else peer
    row = _with_problems(view, row, status, peer)
    if current is not None:
        row = _with_peer_counts(_with_statistics(row, current.report), current.report)
    elif peer is not None:
        row = _with_statistics(row, peer)
    elif last is not None:
        row = replace(_with_statistics(row, last.report), up_s=0.0)
    else:
        return row
    if peer is not None:
        row = _with_peer_status(row, peer)
    return replace(
        row,
        role=last.report.role if last is not None else row.role,
        full=status is not None and status.full,
        autolock="on" if row.state is NodeState.LOCKED else _autolock_of(status),
        is_cluster_lock=bool(status and status.autolock and status.autolock.is_cluster_lock),
    )


def _own_status(report: NodeStatus) -> PeerStatus | None:
    """Return the entry that a node has for itself among its peers."""
    return next((peer for peer in report.peers if peer.liveness == "self"), None)


def _with_problems(view: ClusterView, row: NodeRow, status: PeerStatus | None, peer: PeerStatus | None) -> NodeRow:
    """Return `row` with its lock, its disks and the progress of its drain.

    `status` is the node's entry in its own report if that is current, and otherwise `peer`.
    """
    may_be_locked = row.state is NodeState.LOCKED or not row.local  # the process of a local node shows whether it is
    if may_be_locked and peer is not None and peer.locked is not None:
        row = replace(row, state=NodeState.LOCKED, note=peer.locked.text, is_refused=True)
    if status is not None and status.storage == "failed":
        row = replace(row, storage_failed=True, note=f"storage failed: {status.storage_reason}")
    if status is not None and status.disks:
        lost_disks = [f"disk {disk.state}: {disk.path}" for disk in status.disks if disk.is_lost]
        row = replace(row, disks=tuple(status.disks), note=row.note or ", ".join(lost_disks))
    drain = view.drains.get(row.node)
    if drain is not None and row.state is NodeState.DRAINING:
        row = replace(row, note=row.note or drain.text, safe=drain.safe)
    return row


def _with_statistics(row: NodeRow, source: NodeStatus | PeerStatus) -> NodeRow:
    return replace(
        row,
        chunks=source.chunks,
        size_bytes=source.bytes,
        capacity_bytes=source.capacity,
        free_bytes=source.free,
        up_s=source.up_s,
        version=source.version,
    )


def _with_peer_counts(row: NodeRow, report: NodeStatus) -> NodeRow:
    others = [peer for peer in report.peers if peer.liveness != "self" and peer.member_state != "removed"]
    return replace(row, peers=len(others), peers_up=sum(peer.liveness == "up" for peer in others))


def _with_peer_status(row: NodeRow, peer: PeerStatus) -> NodeRow:
    is_draining = peer.member_state == "draining"
    row = replace(row, role=peer.role, voter=peer.voter, is_draining=is_draining, rtt_ms=peer.rtt_ms)
    if row.state in GONE:  # it serves nothing, and its load is outdated
        return row
    return replace(row, gateways=tuple(peer.gateways), drives=tuple(peer.drives), load=peer.load)


def _autolock_of(peer: PeerStatus | None) -> str:
    if peer is None or peer.autolock is None or peer.role != "full":
        return ""
    return "on" if peer.autolock.on else "off"


NAME_MAX = 20  # maximum width of a name in a table; longer names are clipped


def node_counts(view: ClusterView) -> dict[CounterId, int]:
    """Return the chunk count of each responding node, for the arrows that show whether it rose or fell.

    Nodes that do not respond are left out. Their count comes from a peer and may differ from their own, which would
    look like a change.
    """
    rows = node_rows(view)
    return {
        ("node", row.id): row.chunks for row in rows if row.state in RESPONDING and row.chunks >= 0 and not row.stale
    }
