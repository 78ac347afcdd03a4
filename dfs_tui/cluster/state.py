"""The state of the whole cluster, and `reduce`, which applies events to it.

`ClusterView` is a value: the same events in the same order give the same view. Reports are kept by the *link* that
delivered them, with the time they arrived. After a link is lost, the screen shows its last report with its age.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from dfs_core.client import AccessEntry, NodeStatus, OperatorStatus, WorkerStatus
from dfs_tui.cluster import events
from dfs_tui.cluster.types import RESTING, DrainReport, LocalNode
from dfs_tui.widgets import format as fmt

SETTLED_S = 2.0  # seconds of draining before a remaining time is shown
SAFE = "empty: safe to remove"


class Drain(msgspec.Struct, frozen=True):
    """The progress of a draining node: chunks left now, and at the beginning. Times are monotonic."""

    left: int
    at: float
    began_left: int
    began_at: float

    @property
    def safe(self) -> bool:
        """Do the other nodes have all its chunks?"""
        return self.left == 0

    @property
    def text(self) -> str:
        """The progress as text."""
        if self.left < 0:
            return "counting what is left"
        if self.safe:
            return SAFE
        rate = (self.began_left - self.left) / max(self.at - self.began_at, 1e-9)
        left = f"{fmt.plural(self.left, 'chunk')} left"
        if rate <= 0 or self.at - self.began_at < SETTLED_S:
            return left
        return f"{left}, about {fmt.duration(self.left / rate)} ({rate:.3g}/s)"


def drains_after(before: Mapping[str, Drain], told: Sequence[DrainReport], now: float) -> dict[str, Drain]:
    """The progress of all draining nodes after a report."""
    found: dict[str, Drain] = {}
    for each in told:
        known = before.get(each.node)
        if known is None or known.began_left < each.left:  # there is more to move than before: start again
            found[each.node] = Drain(each.left, now, each.left, now)
        else:
            found[each.node] = replace(known, left=each.left, at=now)
    return found


class Link(msgspec.Struct, frozen=True):
    """A control connection. `lost_at` and `retry_at` (negative: no further try) are monotonic. `tries` counts failures
    in a row.
    """

    up: bool
    reason: str = ""
    lost_at: float = 0.0
    retry_at: float = 0.0
    tries: int = 0
    denied: bool = False  # a node answers and refuses this dashboard


class Reported(msgspec.Struct, frozen=True):
    """A report and when it arrived."""

    report: NodeStatus
    at: float


ASKED_S = 5.0  # how long a limit set here is shown before a node confirms it


class LimitAsked(msgspec.Struct, frozen=True):
    """The repair limit that was set here, and when."""

    bytes_s: int = -1
    at: float = 0.0


class Connection(StrEnum):
    """How current the whole picture is."""

    OPENING = "opening"  # nothing has arrived yet
    LIVE = "live"
    LOST = "lost"  # there is data, but no node answers
    STOPPED = "stopped"  # all local nodes are stopped, so no answer is expected
    FAILED = "failed"  # the source has given up


class ClusterView(msgspec.Struct, frozen=True):
    """What is known of the nodes, and of the cluster as a whole."""

    label: str = ""
    opened: bool = False
    can_run_nodes: bool = False
    attached: str = ""
    failure: str = ""
    local: Mapping[str, LocalNode] = {}  # by name
    links: Mapping[str, Link] = {}
    reports: Mapping[str, Reported] = {}  # by link
    workers: Mapping[str, Mapping[str, WorkerStatus]] = {}  # by link and name
    drains: Mapping[str, Drain] = {}  # by node id
    limit_asked: LimitAsked = LimitAsked()
    access: tuple[AccessEntry, ...] | str | None = None  # access keys; a text says why they are not known
    operators: tuple[OperatorStatus, ...] = ()
    copies_chosen: Mapping[str, int] = {}  # by folder, or by key

    @property
    def live(self) -> list[Reported]:
        """The last reports of the links that are up."""
        return [found for name, found in self.reports.items() if self.is_up(name)]

    @property
    def freshest(self) -> Reported | None:
        """The newest report of a link that is up, else the newest of all."""
        return max(self.live or self.reports.values(), key=lambda found: found.at, default=None)

    @property
    def leader(self) -> str:
        """The leader's id, as the newest report names it. Empty: no node leads, or none answers."""
        newest = self.freshest
        return newest.report.leader if newest is not None and self.connection is Connection.LIVE else ""

    @property
    def can_store(self) -> bool:
        """Does any node know a leader? The newest report alone may come from one that has not heard of it yet."""
        return any(found.report.leader for found in self.live)

    @property
    def repair_limit(self) -> int:
        """The repair limit in bytes a second for each node: as set here a moment ago, else as reported; -1 unknown."""
        newest = self.freshest
        told = newest.report.repair_bytes_s if newest is not None else -1
        return self.limit_asked.bytes_s if self.limit_asked.bytes_s >= 0 else told

    @property
    def connection(self) -> Connection:
        if self.live:
            return Connection.LIVE
        if self.failure:
            return Connection.FAILED
        if self.local and all(node.state in RESTING for node in self.local.values()):
            return Connection.STOPPED
        lost = self.links and not any(link.up for link in self.links.values())
        return Connection.LOST if self.reports or lost else Connection.OPENING

    @property
    def said(self) -> NodeStatus | str | None:
        """What a node says of the cluster now, or why none does; None: it is being opened."""
        newest, link = self.freshest, self.next_try()
        match self.connection:
            case Connection.LIVE:
                return newest.report if newest is not None else None
            case Connection.OPENING:
                return None
            case Connection.STOPPED:
                return "all its nodes are stopped"
        return self.failure or (link.reason if link is not None else "no node answers")

    def age_s(self, now: float) -> float:
        """The age of the newest data; 0 if there is none."""
        newest = self.freshest
        return 0.0 if newest is None else max(now - newest.at, 0.0)

    def next_try(self) -> Link | None:
        """The lost link that is dialled next."""
        lost = [link for link in self.links.values() if not link.up]
        return min(lost, key=lambda link: link.retry_at, default=None)

    def is_up(self, name: str) -> bool:
        """Is there such a link, and does the node answer?"""
        link = self.links.get(name)
        return link is not None and link.up


def reduce(view: ClusterView, event: events.ClusterEvent, now: float) -> ClusterView:
    """The view after `event`. `now` is monotonic. Events about unknown nodes or links change nothing."""
    match event:
        case events.SourceOpened():
            return replace(
                view,
                label=event.label,
                opened=True,
                can_run_nodes=event.can_run_nodes,
                attached=event.attached,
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
            lost = before if before is not None and not before.up else Link(up=False, lost_at=now)
            tries = lost.tries + (event.retry_at >= 0)
            lost = replace(lost, reason=event.reason, retry_at=event.retry_at, tries=tries, denied=event.denied)
            return replace(view, links={**view.links, name: lost})
        case events.LinkDropped(link=name):
            removed = bool(view.local) and name not in view.local  # not only stopped: what it reported is void
            return replace(
                view,
                links={other: link for other, link in view.links.items() if other != name},
                reports={other: said for other, said in view.reports.items() if other != name or not removed},
            )
        case events.NodeReported(link=name):
            asked = view.limit_asked
            settled = event.report.repair_bytes_s == asked.bytes_s or now - asked.at > ASKED_S
            return replace(
                view,
                limit_asked=LimitAsked() if settled else asked,
                links=view.links if view.is_up(name) else {**view.links, name: Link(up=True)},
                reports={**view.reports, name: Reported(event.report, now)},
            )
        case events.WorkersReported():
            known = {**view.workers.get(event.link, {}), **{worker.name: worker for worker in event.workers}}
            return replace(view, workers={**view.workers, event.link: known})
        case events.DrainsReported():
            return replace(view, drains=drains_after(view.drains, event.drains, now))
        case events.RepairLimitAsked():
            return replace(view, limit_asked=LimitAsked(event.bytes_s, now))
        case events.AccessListed():
            return replace(view, access=event.keys)
        case events.OperatorsListed():
            return replace(view, operators=event.operators)
        case events.CopiesChosen():
            return replace(view, copies_chosen=event.numbers)


class KnownCluster(msgspec.Struct, frozen=True):
    """`status` is what a node of it said last, or a text that says why none does; None: it was not asked yet."""

    label: str
    status: NodeStatus | str | None = None
    shown: bool = False  # in the other views


def node_names(view: ClusterView) -> dict[str, str]:
    """The names of the nodes by id."""
    names = {peer.node: peer.name for told in view.reports.values() for peer in told.report.peers if peer.name}
    names |= {told.report.node: told.report.name for told in view.reports.values() if told.report.name}
    names |= {local.node: local.name for local in view.local.values() if local.node}
    return names
