"""All nodes of a cluster, from what each of them reports."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from dfs_core.client import Load, PeerStatus
from dfs_tui.cluster.state import ClusterView, Connection, Link, Reported
from dfs_tui.cluster.trends import Counted
from dfs_tui.cluster.types import LocalNode, NewNode, ProcessState, address_of, filled
from dfs_tui.widgets import format as fmt


class NodeState(StrEnum):
    """The state of a node in the table."""

    UP = "up"
    STARTING = "starting"
    STOPPING = "stopping"
    SUSPECT = "suspect"
    DOWN = "down"
    STOPPED = "stopped"
    KILLED = "killed"
    FAILED = "failed"
    DRAINING = "draining"
    OUT = "out"
    UNKNOWN = "unknown"
    UNMADE = "not made"


class NodeRow(msgspec.Struct, frozen=True):
    """One row. `id` does not change while a node lives: the name of a local node, else the node id."""

    id: str
    name: str
    state: NodeState
    node: str = ""
    address: str = ""
    role: str = ""
    leader: bool = False
    local: bool = False
    chunks: int = -1
    size_bytes: int = -1
    capacity_bytes: int = 0
    free_bytes: int = -1
    peers_up: int = -1
    peers: int = -1
    rtt_ms: float = -1.0
    up_s: float = 0.0
    pid: int = 0
    version: str = ""
    gateways: tuple[str, ...] = ()
    load: Load = msgspec.field(default_factory=Load)
    note: str = ""
    safe: bool = False  # it is drained and may be removed
    stale: bool = False
    wish: NewNode | None = None  # the values of a node that could not be created


EDITS = "a edits it: "  # before the reason why a node was not created, because the end may be cut off
_PROCESS_STATES = {
    ProcessState.STARTING: NodeState.STARTING,
    ProcessState.STOPPING: NodeState.STOPPING,
    ProcessState.STOPPED: NodeState.STOPPED,
    ProcessState.KILLED: NodeState.KILLED,
    ProcessState.FAILED: NodeState.FAILED,
}
_LIVENESS = {
    "self": NodeState.UP,
    "up": NodeState.UP,
    "suspect": NodeState.SUSPECT,
    "down": NodeState.DOWN,
}
SILENT = frozenset((NodeState.SUSPECT, NodeState.DOWN, NodeState.FAILED, NodeState.UNKNOWN))  # should answer and do not
GONE = frozenset((NodeState.DOWN, NodeState.STOPPED, NodeState.KILLED, NodeState.FAILED, NodeState.OUT))
_ANSWERS = (NodeState.UP, NodeState.DRAINING)
_last: tuple[ClusterView | None, list[NodeRow]] = (None, [])  # one drawing asks seven times for the same rows


def node_rows(view: ClusterView) -> list[NodeRow]:
    """Local nodes by name, then the others by name, without removed members."""
    global _last
    if _last[0] is not view:
        _last = view, _rows_of(view)
    return [*_last[1]]


def _rows_of(view: ClusterView) -> list[NodeRow]:
    seen = _peer_reports(view)
    names = {local.node: name for name, local in view.local.items() if local.node}
    here = sorted(view.local.values(), key=lambda local: (len(local.name), local.name))  # n2 before n10
    rows = [_local_row(view, local, seen.get(local.node)) for local in here]
    others = {
        node: report
        for node, report in seen.items()
        if node not in names and report.member_state != "removed" and not _is_being_made(view, report)
    }
    own = {found.report.node: (link, found) for link, found in view.reports.items()}
    rows += sorted(
        (_other_row(view, report, own.get(node)) for node, report in others.items()), key=lambda row: row.name
    )
    leader, stale = view.leader, view.connection in (Connection.LOST, Connection.FAILED)
    return [replace(row, leader=row.node == leader != "" and row.state in _ANSWERS, stale=stale) for row in rows]


def takers(rows: Iterable[NodeRow]) -> int:
    """How many of these nodes can take copies now."""
    return sum(row.state is NodeState.UP and row.capacity_bytes > 0 for row in rows)


def row_id(view: ClusterView, node: str) -> str:
    """The id of the row of a node that is given by its id, its name, or the name of the dashboard's link to it."""
    reports = view.reports
    told = reports.get(node) or next((each for each in reports.values() if each.report.name == node), None)
    member = told.report.node if told is not None else node
    return next((name for name, local in view.local.items() if local.node == member), member)


def _is_being_made(view: ClusterView, report: PeerStatus) -> bool:
    """A member that nobody has heard, on this machine, while nodes are being created: it has a row under its name
    already. On a busy machine, the others count it as down before it has started.
    """
    if not making(view):
        return False
    address = address_of(report)
    unheard = report.liveness == "unknown" and address.startswith("127.0.0.1:")
    return unheard or address in {local.listen for local in view.local.values() if not local.node}


def making(view: ClusterView) -> bool:
    """Are there local nodes without a known identity?"""
    return any(not local.node and local.wish is None for local in view.local.values())


def _peer_reports(view: ClusterView) -> dict[str, PeerStatus]:
    """The newest report about each member, by node id."""
    found: dict[str, PeerStatus] = {}
    links = [link for link in view.reports if link in view.links] or view.reports  # a removed node does not count
    for link in sorted(links, key=lambda link: (view.is_up(link), view.reports[link].at)):
        report = view.reports[link].report
        for peer in report.peers:
            was = found.get(peer.node)
            if was is None or peer.version:
                found[peer.node] = peer
            else:  # a node that has just started knows nothing of one that is away
                found[peer.node] = replace(peer, chunks=was.chunks, bytes=was.bytes, free=was.free)
        if report.node not in found:
            found[report.node] = filled(PeerStatus, node=report.node, liveness="self", addresses=[report.listen])
    return found


def _local_row(view: ClusterView, local: LocalNode, peer: PeerStatus | None) -> NodeRow:
    told = view.reports.get(local.name)
    link = view.links.get(local.name)
    if local.state is ProcessState.RUNNING:
        state, note = _running_state(link, told)
        if peer is not None and peer.member_state == "draining":
            state = NodeState.DRAINING
    elif local.wish is not None:
        state, note = NodeState.UNMADE, f"{EDITS}{local.error}"
    else:
        state, note = _PROCESS_STATES[local.state], local.error
    row = NodeRow(
        id=local.name,
        name=local.name,
        state=state,
        node=local.node,
        address=local.listen,
        local=True,
        pid=local.pid,
        note=note,
        wish=local.wish,
    )
    return _completed(view, row, told if state in _ANSWERS else None, told, peer)


def _running_state(link: Link | None, told: Reported | None) -> tuple[NodeState, str]:
    if link is None:
        return NodeState.STARTING, "listening"
    if not link.up:
        return (NodeState.STARTING, link.reason) if told is None else (NodeState.SUSPECT, f"no answer: {link.reason}")
    if told is None or told.report.state == "starting":
        return NodeState.STARTING, "listening"
    return (NodeState.STOPPING, "") if told.report.state == "stopping" else (NodeState.UP, "")


def _other_row(view: ClusterView, peer: PeerStatus, own: tuple[str, Reported] | None) -> NodeRow:
    state = _LIVENESS.get(peer.liveness, NodeState.UNKNOWN)
    if peer.member_state == "out":
        state = NodeState.OUT
    elif peer.member_state == "draining" and state is NodeState.UP:
        state = NodeState.DRAINING
    note = peer.error
    told = own[1] if own is not None else None
    if own is not None and not view.is_up(own[0]) and peer.liveness == "self":
        link = view.links.get(own[0])
        state, note = NodeState.UNKNOWN, link.reason if link is not None else ""
    name = (told.report.name if told is not None else "") or peer.name or fmt.short_id(peer.node)
    if not note and state in (NodeState.SUSPECT, NodeState.DOWN) and peer.seen_s >= 0:
        note = f"last heard {fmt.duration(peer.seen_s)} ago"
    row = NodeRow(
        id=peer.node,
        name=name,
        state=state,
        node=peer.node,
        address=address_of(peer),
        pid=told.report.pid if told is not None else 0,
        note=note,
    )
    return _completed(view, row, told, told, peer)


def _completed(
    view: ClusterView, row: NodeRow, live: Reported | None, told: Reported | None, peer: PeerStatus | None
) -> NodeRow:
    """The row with its numbers: from the node itself, else from a peer, else from the node's last report."""
    drain = view.drains.get(row.node) if row.state is NodeState.DRAINING else None
    if drain is not None:
        row = replace(row, note=row.note or drain.text, safe=drain.safe)
    source = live.report if live is not None else peer or (told.report if told is not None else None)
    if source is None:
        return row
    others = [p for p in live.report.peers if p.liveness != "self" and p.member_state != "removed"] if live else None
    return replace(
        row,
        role=told.report.role if told is not None else peer.role if peer is not None else "",
        chunks=source.chunks,
        size_bytes=source.bytes,
        capacity_bytes=source.capacity,
        free_bytes=source.free,
        up_s=source.up_s if live is not None or peer is not None else 0.0,
        version=source.version,
        peers=len(others) if others is not None else -1,
        peers_up=sum(p.liveness == "up" for p in others) if others is not None else -1,
        rtt_ms=peer.rtt_ms if peer is not None else -1.0,
        gateways=tuple(peer.gateways) if peer is not None else (),
        load=peer.load if peer is not None and row.state not in GONE else row.load,
    )


NAME_MAX = 20  # cells for a name in a table; longer ones are cut off


def node_counts(view: ClusterView) -> dict[Counted, int]:
    """Chunks of the nodes that answer. For other nodes, peers report a different count, which is not a change."""
    rows = node_rows(view)
    return {("node", row.id): row.chunks for row in rows if row.state in _ANSWERS and row.chunks >= 0 and not row.stale}
