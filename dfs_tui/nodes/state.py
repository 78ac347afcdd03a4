"""Build the rows of the node table by merging the nodes' status reports with the state of local node processes."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from dfs_core.client import DiskReport, Load, PeerStatus, RunningDrive
from dfs_core.natural_order import natural_key
from dfs_core.problems.released_texts import without_subject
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
    UNKNOWN = "unknown"
    UNMADE = "not made"


class NodeRow(msgspec.Struct, frozen=True):
    """One row of the node table. `id` is stable for the node's lifetime: the name of a local node, or else the node
    id.
    """

    id: str
    name: str
    state: NodeState
    node: str = ""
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
    full: bool = False
    storage_failed: bool = False
    disks: tuple[DiskReport, ...] = ()  # empty if it uses only its data directory
    peers_up: int = -1
    peers: int = -1
    rtt_ms: float = -1.0
    up_s: float = 0.0
    pid: int = 0
    version: str = ""
    autolock: str = ""  # "on" or "off"; empty if it is not known, and for a vault, which has no keys to lock
    gateways: tuple[str, ...] = ()
    drives: tuple[RunningDrive, ...] = ()
    load: Load = msgspec.field(default_factory=Load)
    note: str = ""
    is_draining: bool = False  # also while it is offline
    safe: bool = False  # it is fully drained and safe to remove
    stale: bool = False
    wish: NewNode | None = None  # the requested settings, if creating the node failed
    failure: str = ""  # why the process of a local node has failed
    is_refused: bool = False  # it is locked, and its keepers have the key but hold it back

    @property
    def has_ended(self) -> bool:
        """Whether its process does not run. A locked node is as absent as a stopped one, but it runs."""
        return self.state in GONE and self.state is not NodeState.LOCKED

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
    (NodeState.DOWN, NodeState.STOPPED, NodeState.KILLED, NodeState.FAILED, NodeState.OUT, NodeState.LOCKED)
)
_SHARED_BELOW = 0.95  # the total is measured a moment apart from the nodes' own figures
RESPONDING = (NodeState.UP, NodeState.DRAINING)
_last: tuple[ClusterView | None, list[NodeRow]] = (None, [])  # cache: one redraw needs the same rows seven times


def node_rows(view: ClusterView) -> list[NodeRow]:
    """Return a row for each node, in the natural order of their names. Removed members are left out."""
    global _last
    if _last[0] is not view:
        _last = view, _rows_of(view)
    return [*_last[1]]


def attention_first(rows: Iterable[NodeRow]) -> list[NodeRow]:
    """Return `rows` with the nodes that need attention first, and otherwise in the same order."""
    return sorted(rows, key=lambda row: not row.needs_attention)


def _rows_of(view: ClusterView) -> list[NodeRow]:
    seen = _peer_reports(view)
    names = {local.node: name for name, local in view.local.items() if local.node}
    local_nodes = view.local.values()
    rows = [_local_row(view, local, seen.get(local.node)) for local in local_nodes if not _is_removed(view, local)]
    others = {
        node: report
        for node, report in seen.items()
        if node not in names and report.member_state != "removed" and not _is_being_created(view, report)
    }
    own = {found.report.node: (link, found) for link, found in view.reports.items()}
    rows += [_other_row(view, report, own.get(node)) for node, report in others.items()]
    rows.sort(key=lambda row: natural_key(row.name))
    leader, stale = view.leader, view.connection in (ConnectionState.LOST, ConnectionState.FAILED)
    return [replace(row, leader=row.node == leader != "" and row.state in RESPONDING, stale=stale) for row in rows]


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
    return "nodes share a disk's free space" if 0 < report.room.offered_bytes < summed * _SHARED_BELOW else ""


def row_id(view: ClusterView, node: str) -> str:
    """Return the row id for `node`, which is a node id, a node name, or the name of the dashboard's link to the
    node.
    """
    reports = view.reports
    received = reports.get(node) or next((each for each in reports.values() if each.report.name == node), None)
    member = received.report.node if received is not None else node
    return next((name for name, local in view.local.items() if local.node == member), member)


def _is_removed(view: ClusterView, local: LocalNode) -> bool:
    """Return whether the stopped node `local` is no longer a member, according to the reports of the running nodes."""
    if local.state not in NOT_RUNNING or not local.node or not view.live:
        return False
    peers = [peer for live in view.live for peer in live.report.peers]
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
    found: dict[str, PeerStatus] = {}
    links = [link for link in view.reports if link in view.links] or view.reports  # ignore reports of removed nodes
    for link in sorted(links, key=lambda link: (view.is_up(link), view.reports[link].at)):
        report = view.reports[link].report
        for peer in report.peers:
            previous = found.get(peer.node)
            if previous is None or peer.version:
                found[peer.node] = peer
            else:  # a node that has just started has no numbers for an unreachable peer
                found[peer.node] = replace(peer, chunks=previous.chunks, bytes=previous.bytes, free=previous.free)
        if report.node not in found:
            found[report.node] = with_defaults(PeerStatus, node=report.node, liveness="self", addresses=[report.listen])
    return found


def _local_row(view: ClusterView, local: LocalNode, peer: PeerStatus | None) -> NodeRow:
    received = view.reports.get(local.name)
    link = view.links.get(local.name)
    if local.state is ProcessState.RUNNING:
        state, note = _running_state(link, received)
        if peer is not None and peer.member_state == "draining":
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
    return _with_numbers(view, row, received if state in RESPONDING else None, received, peer)


def _running_state(link: Link | None, received: ReceivedReport | None) -> tuple[NodeState, str]:
    if link is None:
        return NodeState.STARTING, "listening"
    if not link.up:
        return (
            (NodeState.STARTING, link.reason)
            if received is None
            else (NodeState.SUSPECT, f"no response: {link.reason}")
        )
    if received is None or received.report.state == "starting":
        return NodeState.STARTING, "listening"
    return (NodeState.STOPPING, "") if received.report.state == "stopping" else (NodeState.UP, "")


def _other_row(view: ClusterView, peer: PeerStatus, own: tuple[str, ReceivedReport] | None) -> NodeRow:
    state = _LIVENESS.get(peer.liveness, NodeState.UNKNOWN)
    if peer.member_state == "out":
        state = NodeState.OUT
    elif peer.member_state == "draining" and state is NodeState.UP:
        state = NodeState.DRAINING
    note = without_subject(peer.error, f"{address_of(peer)}: ")  # the row shows the address before the note
    if peer.joining:
        state = NodeState.JOINING
        note = "has not connected yet"
    received = own[1] if own is not None else None
    if own is not None and not view.is_up(own[0]) and peer.liveness == "self":
        link = view.links.get(own[0])
        state, note = NodeState.UNKNOWN, link.reason if link is not None else ""
    name = (received.report.name if received is not None else "") or peer.name or fmt.short_id(peer.node)
    if not note and state in (NodeState.SUSPECT, NodeState.DOWN) and peer.seen_s >= 0:
        note = f"last seen {fmt.duration(peer.seen_s)} ago"
    row = NodeRow(
        id=peer.node,
        name=name,
        state=state,
        node=peer.node,
        is_own=peer.node == view.own_node,
        address=address_of(peer) or (received.report.listen if received is not None else ""),
        pid=received.report.pid if received is not None else 0,
        note=note,
    )
    return _with_numbers(view, row, received, received, peer)


def _with_numbers(
    view: ClusterView,
    row: NodeRow,
    live: ReceivedReport | None,
    received: ReceivedReport | None,
    peer: PeerStatus | None,
) -> NodeRow:
    """Return the node's `row` with its statistics filled in.

    They come from the first of these that exists: the node's current report (`live`), a peer's report about the node,
    or the node's last report.
    """
    if peer is not None and peer.locked is not None and (row.state is NodeState.LOCKED or not row.local):
        row = replace(row, state=NodeState.LOCKED, note=peer.locked.text, is_refused=True)
    itself = next((p for p in live.report.peers if p.liveness == "self"), None) if live is not None else peer
    if itself is not None and itself.storage == "failed":
        row = replace(row, storage_failed=True, note=f"storage failed: {itself.storage_reason}")
    if itself is not None and itself.disks:
        lost = [f"disk {disk.state}: {disk.path}" for disk in itself.disks if disk.is_lost]
        row = replace(row, disks=tuple(itself.disks), note=row.note or ", ".join(lost))
    drain = view.drains.get(row.node) if row.state is NodeState.DRAINING else None
    if drain is not None:
        row = replace(row, note=row.note or drain.text, safe=drain.safe)
    source = live.report if live is not None else peer or (received.report if received is not None else None)
    if source is None:
        return row
    others = [p for p in live.report.peers if p.liveness != "self" and p.member_state != "removed"] if live else None
    return replace(
        row,
        role=received.report.role if received is not None else peer.role if peer is not None else "",
        voter=peer is not None and peer.voter,
        chunks=source.chunks,
        size_bytes=source.bytes,
        capacity_bytes=source.capacity,
        free_bytes=source.free,
        full=itself is not None and itself.full,
        up_s=source.up_s if live is not None or peer is not None else 0.0,
        version=source.version,
        autolock="on" if row.state is NodeState.LOCKED else _autolock_of(itself),
        is_draining=peer is not None and peer.member_state == "draining",
        peers=len(others) if others is not None else -1,
        peers_up=sum(p.liveness == "up" for p in others) if others is not None else -1,
        rtt_ms=peer.rtt_ms if peer is not None else -1.0,
        gateways=tuple(peer.gateways) if peer is not None and row.state not in GONE else (),
        drives=tuple(peer.drives) if peer is not None and row.state not in GONE else (),
        load=peer.load if peer is not None and row.state not in GONE else row.load,
    )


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
