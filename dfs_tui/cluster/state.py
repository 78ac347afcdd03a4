"""The dashboard's state of the whole cluster, and `reduce`, which applies events to it.

`ClusterView` is immutable: the same events in the same order give the same view. Status reports are stored by the name
of the connection (*link*) that delivered them, with their arrival time. After a connection is lost, the screen shows
its last report and the age of that report.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import cached_property

import msgspec
from msgspec.structs import replace

from dfs_core.client import AccessEntry, KeyEntry, LinkEntry, NodeStatus, OperatorStatus, WorkerStatus
from dfs_core.problems.suggestion_kinds import NO_CLUSTER_LOCK
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import NOT_RUNNING, DrainReport, LocalNode, ProcessState
from dfs_tui.widgets import format as fmt

SETTLED_S = 2.0  # seconds of draining before a remaining time is shown
OVERDUE_S = 2.8  # a node that has been silent for this long may be frozen, although its connection is still open
SAFE = "empty: safe to remove"


class Drain(msgspec.Struct, frozen=True):
    """The progress of a draining node: how many chunks are left now, and how many were at the start. Times are
    monotonic.

    While the other nodes are `copying`, the only estimate is the leader's, in `Repair`. Deleting the node's own copies
    has another speed, so the start is the moment at which the copying ended.
    """

    left: int
    at: float
    began_left: int
    began_at: float
    blocked: bool = False
    copying: bool = False
    unmoved: str = ""  # as in DrainReport

    @property
    def safe(self) -> bool:
        """True if the other nodes have all of this node's chunks, so that it can be removed."""
        return self.left == 0 and not self.unmoved

    @property
    def text(self) -> str:
        """The progress for display: the current step and, once the rate is known, the estimated time."""
        if self.left < 0:
            return "counting what is left"
        if self.safe:
            return SAFE
        if self.unmoved:
            return "some files cannot be moved"
        if self.blocked:
            return "too few nodes to take its files"
        if self.copying:
            return "copying its files to the others"
        done, took_s = self.began_left - self.left, self.at - self.began_at
        if done <= 0 or took_s < SETTLED_S:
            return "emptying it"
        return f"emptying it: {fmt.percent(done, self.began_left)}, {fmt.age(self.left * took_s / done)} to go"


def drains_after(
    before: Mapping[str, Drain], reports: Sequence[DrainReport], now: float, *, copying: bool = False
) -> dict[str, Drain]:
    """Return the progress of each draining node, by node id, after applying `reports` to the state `before`."""
    found: dict[str, Drain] = {}
    for each in reports:
        known = before.get(each.node)
        if known is None or known.began_left <= each.left or known.copying or copying:  # restart the estimate
            found[each.node] = Drain(each.left, now, each.left, now, each.blocked, copying, each.unmoved)
        else:
            found[each.node] = replace(known, left=each.left, at=now, blocked=each.blocked, unmoved=each.unmoved)
    return found


class Link(msgspec.Struct, frozen=True):
    """The state of the dashboard's control connection to one node.

    `retry_at` is a monotonic time, or negative if no retry is planned. `tries` counts consecutive failures.
    """

    up: bool
    reason: str = ""
    retry_at: float = 0.0
    tries: int = 0
    denied: bool = False  # the node is reachable but refuses this dashboard
    is_system_node: bool = False  # this and the following are as in `LinkLost`
    advised: bool = False
    too_old: bool = False

    @property
    def needs_certificate(self) -> bool:
        """Whether an operator certificate is the remedy. A refusal by the system node names a sudo command instead."""
        return self.denied and not self.is_system_node


class ReceivedReport(msgspec.Struct, frozen=True):
    """A node's status report and its monotonic arrival time."""

    report: NodeStatus
    at: float


REQUESTED_LIMIT_S = 5.0  # how long a requested repair limit is shown without confirmation from a node


class RequestedLimit(msgspec.Struct, frozen=True):
    """The repair rate limit that the user requested in this dashboard (-1 if none), and the time of the request."""

    bytes_s: int = -1
    at: float = 0.0


class ConnectionState(StrEnum):
    """The overall state of the dashboard's connection to the cluster, which shows how current its data is."""

    OPENING = "opening"  # nothing has arrived yet
    LIVE = "live"
    LOST = "lost"  # no node responds; any data is stale
    STOPPED = "stopped"  # all local nodes are stopped, so no response is expected
    LOCKED = "locked"  # the nodes of this machine wait for their keys
    FAILED = "failed"  # the source has given up


class ClusterView(msgspec.Struct, frozen=True, dict=True):
    """An immutable snapshot of what the dashboard knows about the cluster and its nodes."""

    label: str = ""
    opened: bool = False
    can_run_nodes: bool = False
    attached: str = ""
    is_here: bool = False  # the attached node runs on this machine
    operator_name: str = ""  # of this machine, if the dashboard connects as an operator
    failure: str = ""
    locked: str = ""  # why the attached node waits for its key; empty if it does not
    local: Mapping[str, LocalNode] = {}  # by name
    links: Mapping[str, Link] = {}
    reports: Mapping[str, ReceivedReport] = {}  # by link
    workers: Mapping[str, Mapping[str, WorkerStatus]] = {}  # by link and name
    drains: Mapping[str, Drain] = {}  # by node id
    requested_limit: RequestedLimit = RequestedLimit()
    access: tuple[AccessEntry, ...] | str | None = None  # S3 access keys, or an error message
    shared_links: tuple[LinkEntry, ...] = ()
    newest_changes: tuple[KeyEntry, ...] | str | None = None  # or an error message
    operators: tuple[OperatorStatus, ...] = ()
    space: events.SpaceMeasured | None = None
    copies_chosen: Mapping[str, int] = {}  # number of copies by folder or key, where it overrides the setting

    @property
    def live(self) -> list[ReceivedReport]:
        """The latest status report of each open connection."""
        return [found for name, found in self.reports.items() if self.is_up(name)]

    @cached_property
    def reference_link(self) -> str:
        """The connection whose reports are the source of all cluster-wide figures, or "" if there are no reports.

        It is the leader's if possible. The newest report would not do: a vault knows no files, a node that has just
        joined knows only some, and a node that is cut off knows an earlier state.
        """
        newest_at = max((found.at for found in self.live), default=0.0)

        def rank(link: str) -> tuple[float, ...]:
            report, at = self.reports[link].report, self.reports[link].at
            if not self.is_up(link) or at < newest_at - OVERDUE_S:
                return self.is_up(link), False, report.role != "vault", at
            leads = report.leader == report.node
            return True, True, report.role != "vault", bool(report.leader), report.term, leads, report.applied_index, at

        return max(self.reports, key=rank, default="")

    @property
    def freshest(self) -> ReceivedReport | None:
        """The report that knows the cluster's state best: that of `reference_link`. It is old if no node responds."""
        return self.reports.get(self.reference_link)

    @property
    def reference(self) -> NodeStatus | None:
        """The status in `freshest`. Its `keys` and `logical_bytes` are the cluster's totals."""
        return found.report if (found := self.freshest) is not None else None

    @property
    def own_node(self) -> str:
        """The id of this machine's node. Empty for an operator, and for a local cluster, whose nodes are all here."""
        return self.reference.node if self.is_here and self.reference is not None else ""

    @property
    def is_lock_due(self) -> bool:
        """Whether the cluster is offered the cluster lock, and its owner has neither taken nor declined it."""
        if self.reference is None or self.reference.cluster_lock.is_on:
            return False
        return any(each.kind == NO_CLUSTER_LOCK.name for each in self.reference.problems)

    @property
    def is_of_vault(self) -> bool:
        """Whether the dashboard hears only from a vault."""
        return self.reference is not None and self.reference.role == "vault"

    @property
    def leader(self) -> str:
        """The leader's id according to `reference`. Empty if there is no leader or no node responds."""
        report = self.reference
        return report.leader if report is not None and self.connection is ConnectionState.LIVE else ""

    @property
    def can_store(self) -> bool:
        """True if any connected node knows a leader, which uploads need.

        All reports are checked, because `reference` may come from a node that has not learned of the leader yet.
        """
        return any(found.report.leader for found in self.live)

    @property
    def repair_limit(self) -> int:
        """The repair rate limit per node in bytes per second, or -1 if unknown.

        A limit that the user has just requested takes precedence over the reported one.
        """
        report = self.reference
        reported = report.repair_bytes_s if report is not None else -1
        return self.requested_limit.bytes_s if self.requested_limit.bytes_s >= 0 else reported

    @property
    def connection(self) -> ConnectionState:
        if self.locked:
            return ConnectionState.LOCKED
        if self.live:
            return ConnectionState.LIVE
        if {node.state for node in self.local.values()} - NOT_RUNNING == {ProcessState.LOCKED}:
            return ConnectionState.LOCKED
        if self.failure:
            return ConnectionState.FAILED
        if self.local and all(node.state in NOT_RUNNING for node in self.local.values()):
            return ConnectionState.STOPPED
        lost = self.links and not any(link.up for link in self.links.values())
        return ConnectionState.LOST if self.reports or lost else ConnectionState.OPENING

    @property
    def status_or_error(self) -> NodeStatus | str | None:
        """The newest status report, an error message if no node responds, or None while the cluster is being opened."""
        newest, link = self.freshest, self.next_try()
        match self.connection:
            case ConnectionState.LIVE:
                return newest.report if newest is not None else None
            case ConnectionState.OPENING:
                return None
            case ConnectionState.STOPPED:
                return "all its nodes are stopped"
            case ConnectionState.LOCKED:
                return "this machine is locked"
        return self.failure or (link.reason if link is not None else "no node answers")

    def age_s(self, now: float) -> float:
        """Return the age of the newest status report in seconds, or 0 if there is none."""
        newest = self.freshest
        return 0.0 if newest is None else max(now - newest.at, 0.0)

    def next_try(self) -> Link | None:
        """Return the lost connection with the earliest retry time, or None if no connection is lost."""
        lost = [link for link in self.links.values() if not link.up]
        return min(lost, key=lambda link: link.retry_at, default=None)

    def is_up(self, name: str) -> bool:
        """Return whether the connection `name` exists and is open."""
        link = self.links.get(name)
        return link is not None and link.up


def reduce(view: ClusterView, event: events.ClusterEvent, now: float) -> ClusterView:
    """Return the view that results from applying `event` at the monotonic time `now`. `view` is not modified."""
    match event:
        case events.SourceOpened():
            return replace(
                view,
                label=event.label,
                opened=True,
                can_run_nodes=event.can_run_nodes,
                attached=event.attached,
                is_here=event.is_here,
                failure="",
            )
        case events.SourceFailed():
            return replace(view, failure=event.text)
        case events.LocalNodesListed():
            return replace(view, local={node.name: node for node in event.nodes}, failure="")
        case events.LinkOpened(link=name):
            return replace(view, links={**view.links, name: Link(up=True)}, failure="")
        case events.LinkLost(link=name):
            before = view.links.get(name)
            lost = before if before is not None and not before.up else Link(up=False)
            tries = lost.tries + (event.retry_at >= 0)
            lost = replace(lost, reason=event.reason, retry_at=event.retry_at, tries=tries, denied=event.denied)
            lost = replace(lost, is_system_node=event.is_system_node, advised=event.advised, too_old=event.too_old)
            return replace(view, links={**view.links, name: lost}, locked=event.reason if event.locked else "")
        case events.LinkDropped(link=name):
            removed = bool(view.local) and name not in view.local  # unlike a stopped node, it loses its last report
            return replace(
                view,
                links={other: link for other, link in view.links.items() if other != name},
                reports={other: entry for other, entry in view.reports.items() if other != name or not removed},
            )
        case events.NodeReported(link=name):
            requested = view.requested_limit
            confirmed_or_expired = (
                event.report.repair_bytes_s == requested.bytes_s or now - requested.at > REQUESTED_LIMIT_S
            )
            return replace(
                view,
                locked="",
                requested_limit=RequestedLimit() if confirmed_or_expired else requested,
                links=view.links if view.is_up(name) else {**view.links, name: Link(up=True)},
                reports={**view.reports, name: ReceivedReport(event.report, now)},
            )
        case events.WorkersReported():
            known = {**view.workers.get(event.link, {}), **{worker.name: worker for worker in event.workers}}
            return replace(view, workers={**view.workers, event.link: known})
        case events.DrainsReported():
            copying = view.reference is not None and view.reference.repair.left > 0
            return replace(view, drains=drains_after(view.drains, event.drains, now, copying=copying))
        case events.RepairLimitAsked():
            return replace(view, requested_limit=RequestedLimit(event.bytes_s, now))
        case events.AccessListed():
            return replace(view, access=event.keys, shared_links=event.links)
        case events.SpaceMeasured():
            return replace(view, space=event)
        case events.NewestChangesListed():
            return replace(view, newest_changes=event.changes)
        case events.OperatorsListed():
            return replace(view, operators=event.operators)
        case events.OperatorNamed():
            return replace(view, operator_name=event.name)
        case events.CopiesChosen():
            return replace(view, copies_chosen=event.numbers)


class KnownCluster(msgspec.Struct, frozen=True):
    """An entry in the list of clusters.

    `status` is the latest report from one of its nodes, an error message if none responds, or None before the first
    poll.
    """

    label: str
    status: NodeStatus | str | None = None
    shown: bool = False  # this is the cluster that the other views show


def node_names(view: ClusterView) -> dict[str, str]:
    """Return the names of all known nodes by node id."""
    names = {peer.node: peer.name for entry in view.reports.values() for peer in entry.report.peers if peer.name}
    names |= {entry.report.node: entry.report.name for entry in view.reports.values() if entry.report.name}
    names |= {local.node: local.name for local in view.local.values() if local.node}
    return names
