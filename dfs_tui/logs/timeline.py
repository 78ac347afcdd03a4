"""Incidents: what happened since a node went away, from suspected to healthy again.

Derived from successive views, so nodes need not report anything twice; those before the dashboard was opened from what
a node has recorded. An incident begins when a node is no longer up or the cluster no longer healthy, and ends when
everything is healthy again. The times of its steps are relative to its beginning.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from dfs_core.client import NodeStatus
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.state import ClusterView, Connection, node_names
from dfs_tui.cluster.types import Level
from dfs_tui.nodes.state import NodeRow, NodeState, making, node_rows, takers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

SETTLED_S = 3.0  # seconds without a change before a number is reported


@dataclass(slots=True)
class _NodeAway:
    """The last counts before a node came back: missing copies, all chunks, and the chunks of every other node."""

    under: int
    chunks: int
    held: dict[str, int]
    made: int = 0  # copies that the other nodes received since

    def take(self, held: Mapping[str, int]) -> None:
        for node, count in held.items():
            self.made += max(count - self.held.get(node, count), 0)
            self.held[node] = count


@dataclass(slots=True)
class IncidentTotals:
    """Adds up one incident. `free` counts the chunks that healed for free, over all nodes that came back.

    A chunk heals for free if a node brings its copy back, so that nobody has to make one. The number is computed from
    reports: the decrease of missing copies since the node came back, minus copies that other nodes received and chunks
    that were deleted. Copies of new files count as made, so the result may be too small.
    """

    worst_under: int = 0
    worst_bytes: int = 0  # the largest size of all missing copies, with at least one for each chunk
    unreadable: int = 0  # the largest number at one time
    blind: bool = False  # for a while no node reported anything
    slowest: str = ""  # the last node with copies to fetch
    free: int = 0
    _away: dict[str, _NodeAway] = field(default_factory=dict)  # by node id
    _back: _NodeAway | None = None
    _back_name: str = ""
    _back_free: int = 0
    _free_since: float = 0.0
    _free_said: bool = True

    def observe(self, report: NodeStatus, held: Mapping[str, int], away: Iterable[str], now: float) -> None:
        """Take in the newest report, the chunks of each node that is up, and the nodes that are away."""
        self.worst_under = max(self.worst_under, report.under_chunks)
        # Nodes count the remaining copies only now and then, so there are at least as many as missing ones.
        self.worst_bytes = max(self.worst_bytes, report.repair.left_bytes, report.under_bytes)
        self.unreadable = max(self.unreadable, report.absent_chunks + report.lost_chunks)
        chunks = sum(report.copies_found)
        for node in away:
            self._away[node] = _NodeAway(report.under_chunks, chunks, dict(held))
        if self._back is None:
            return
        self._back.take(held)
        gone = max(self._back.chunks - chunks, 0)
        found = max(self._back.under - report.under_chunks - gone - self._back.made, 0)
        if found != self._back_free:
            self.free += found - self._back_free
            self._back_free, self._free_since, self._free_said = found, now, False

    def returned(self, node: str, name: str, now: float) -> bool:
        """A node came back, and its copies count at once. False: it is new."""
        self._back = self._away.pop(node, None)
        if self._back is not None:
            self._back.held.pop(node, None)
        self._back_name, self._back_free, self._free_since, self._free_said = name, 0, now, True
        return self._back is not None

    def bringing(self, waiting: Sequence[tuple[int, str]]) -> None:
        """What each node still has to fetch, by its name."""
        longest = max(waiting, default=(0, ""))
        if longest[0] > 0:
            self.slowest = longest[1]

    def take_free(self, now: float, *, over: bool = False) -> str:
        """A text about chunks that healed for free since a node came back, once, when the count has settled or all is
        over.
        """
        if self._free_said or not self._back_free or (now - self._free_since < SETTLED_S and not over):
            return ""
        self._free_said = True
        return f"{fmt.plural(self._back_free, 'chunk')} healed for free: {self._back_name} still has them"

    def summary(self, took_s: float) -> str:
        """The incident in one line."""
        if not self.worst_under:  # or nobody has counted: that needs a majority, and some seconds
            return f"healthy again after {fmt.duration(took_s)}"
        seen = "0 seen unreadable" if self.blind else "0 unreadable at any time"
        said = [f"{fmt.count(self.unreadable)} unreadable at worst" if self.unreadable else seen]
        said += [fmt.plural(self.worst_under, "chunk")]
        said += [fmt.size(self.worst_bytes)] if self.worst_bytes else []
        said += [f"{fmt.count(self.free)} for free"] if self.free else []
        said += [f"slowest {self.slowest}"] if self.slowest else []
        return f"healed in {fmt.duration(took_s)}: {', '.join(said)}"


INCIDENTS_MAX = 20
LEAD_S = 120.0  # a node is lost before the state of the cluster changes
_TOLD = re.compile(r"(?P<back>connected to )|lost the link to (?P<lost>[^:]+)|the cluster is (?P<state>[A-Z]+)")
_SIGNS: dict[Level, tuple[str, Tone]] = {
    Level.INFO: ("done", "good"), Level.WARNING: ("attention", "warn"), Level.ERROR: ("down", "bad")
}  # fmt: skip
MOMENTS_MAX = 200
_AWAY = frozenset((NodeState.KILLED, NodeState.FAILED, NodeState.STOPPED, NodeState.SUSPECT, NodeState.DOWN))
_FIRST_WORDS: dict[NodeState, tuple[str, Tone]] = {
    NodeState.KILLED: ("was killed (SIGKILL) by you", "bad"),
    NodeState.FAILED: ("ended by itself", "bad"),
    NodeState.STOPPED: ("was stopped by you", "warn"),
    NodeState.SUSPECT: ("does not answer", "warn"),
    NodeState.DOWN: ("is down", "bad"),
}


class IncidentStep(msgspec.Struct, frozen=True):
    """A step of an incident. `at` is monotonic."""

    id: str
    at: float
    wall_s: float
    sign: str  # the name of a glyph
    tone: Tone
    text: str


@dataclass(slots=True)
class Incident:
    """`healed_at` is 0 while the incident is open; afterwards, `outcome` is its summary."""

    title: str
    begun_at: float
    wall_s: float
    moments: list[IncidentStep] = field(default_factory=list)
    healed_at: float = 0.0
    outcome: str = ""
    reckoning: IncidentTotals = field(default_factory=IncidentTotals)
    changed_at: float = 0.0  # when a node last went away or came back
    unhealthy_seen: bool = False  # the health count was bad since a node went away
    said: set[str] = field(default_factory=set)

    @property
    def open(self) -> bool:
        return not self.healed_at


class Timeline:
    """Call `observe` with every new view. Incidents are sorted by time, oldest first."""

    def __init__(self) -> None:
        self.incidents: list[Incident] = []
        self._states: dict[str, NodeState] = {}
        self._ids = map("{:06}".format, itertools.count(1))  # of steps
        self._over: list[Incident] = []
        self._past: list[tuple[Noted, re.Match[str]]] = []  # since the cluster was healthy
        self._teller = ""  # the node whose past is taken
        self._now = self._wall_s = 0.0  # of the view that is taken in

    def recall(self, notes: Iterable[Noted], opened_s: float) -> None:
        """Take in what a node recorded before the dashboard was opened, at `opened_s` since 1970."""
        for note in notes:
            told = _TOLD.match(note.text) if 0 < note.wall_s < opened_s and note.node else None
            if told is None or (self._teller and note.node != self._teller):
                continue
            self._teller = note.node
            self._past.append((note, told))
            if told["state"] == "HEALTHY":
                self._recall_incident(opened_s)
                self._past = []

    def _recall_incident(self, opened_s: float) -> None:
        first_s = next(note.wall_s for note, told in self._past if told["state"]) - LEAD_S
        past = [*itertools.dropwhile(lambda each: each[1]["back"] or each[0].wall_s < first_s, self._past)]
        begun_s, healed_s = past[0][0].wall_s, past[-1][0].wall_s
        title = next((told["lost"] for _, told in past if told["lost"]), "the cluster")
        incident = Incident(title, begun_s - opened_s, begun_s, healed_at=healed_s - opened_s)
        incident.moments = [
            IncidentStep(next(self._ids), note.wall_s - opened_s, note.wall_s, *_SIGNS[note.level], note.text)
            for note, _ in past
        ]
        self.incidents = sorted([*self.incidents, incident], key=lambda each: each.wall_s)[-INCIDENTS_MAX:]

    @property
    def current(self) -> Incident | None:
        """The open incident, if there is one."""
        return self.incidents[-1] if self.incidents and self.incidents[-1].open else None

    def take_ended(self) -> list[Incident]:
        """The incidents that ended since the last call."""
        taken, self._over = self._over, []
        return taken

    def observe(self, view: ClusterView, now: float, wall_s: float) -> None:
        """Take in a view."""
        self._now, self._wall_s = now, wall_s
        rows = node_rows(view)
        if view.connection is Connection.LIVE and (self.current is not None or not making(view)):
            self._watch_nodes(view, rows)
            self._watch_health(view, rows)
        elif self.current is not None:
            self.current.reckoning.blind = True
        self._states = {row.id: row.state for row in rows}

    # -- nodes

    def _watch_nodes(self, view: ClusterView, rows: Sequence[NodeRow]) -> None:
        for row in rows:
            was = self._states.get(row.id)
            if row.state is was or was is None:
                continue
            if row.state in _AWAY and was not in _AWAY:
                if self.current is None:
                    self._begin(row.name)
                text, tone = _FIRST_WORDS[row.state]
                sign = "stopped" if row.state is NodeState.STOPPED else "down" if tone == "bad" else "suspect"
                self._say(sign, tone, f"{row.name} {text}")
                self._forget(row.node)
            elif row.state is NodeState.UP and self.current is not None:
                back = self.current.reckoning.returned(row.node, row.name, self._now)
                said = "is up again: its chunks count at once" if back else "is up, and takes copies"
                self._say("up", "good", f"{row.name} {said}")
                self.current.changed_at = self._now
        if self.current is not None:
            for row in rows:
                self._watch_opinion(view, rows, row)

    def _watch_opinion(self, view: ClusterView, rows: Sequence[NodeRow], row: NodeRow) -> None:
        """What the other nodes report about a node."""
        names, others = node_names(view), [told.report for told in view.live if told.report.node != row.node]
        told = [(each.node, p.liveness, p.member_state) for each in others for p in each.peers if p.node == row.node]
        doubts = sorted(names.get(node, fmt.short_id(node)) for node, liveness, _ in told if liveness == "suspect")
        if doubts:
            text = f"{row.name} is suspected by {fmt.listed(doubts, 'nodes')}"
            self._say("suspect", "warn", text, once=f"suspect {row.node}")
        down = sum(liveness == "down" for _, liveness, _ in told)
        if down and 2 * down > len(told):
            text = f"{row.name} is down for {down} of {len(told)} nodes"
            self._say("down", "bad", text, once=f"down {row.node}")
        if any(state == "out" for _, _, state in told):
            newest = view.freshest
            free = newest is None or takers(rows) >= newest.report.copies
            goes_on = "its copies are made elsewhere" if free else "no node is free for its copies; start it or add one"
            self._say("attention", "warn", f"{row.name} is out: {goes_on}", once=f"out {row.node}")

    def _forget(self, node: str) -> None:
        """Allow the messages about this node again, and start its counts again, because it went away."""
        if self.current is not None:
            self.current.changed_at, self.current.unhealthy_seen = self._now, False
            self.current.said -= {f"suspect {node}", f"down {node}", f"out {node}"}

    # -- health

    def _watch_health(self, view: ClusterView, rows: Sequence[NodeRow]) -> None:
        newest = view.freshest
        if newest is None:
            return
        report = newest.report
        bad = bool(report.under_chunks) or report.health not in ("HEALTHY", "")
        incident = self.current
        if incident is None:
            if not (bad and report.under_chunks):
                return
            incident = self._begin("the cluster")
        counted_at = newest.at - max(report.health_age_s, 0.0)
        fresh = counted_at >= incident.changed_at
        incident.unhealthy_seen |= bad and fresh
        reckoning = incident.reckoning
        held = {row.node: row.chunks for row in rows if row.state is NodeState.UP and row.chunks >= 0}
        reckoning.observe(report, held, [row.node for row in rows if row.state in _AWAY], self._now)
        if report.under_chunks:
            self._say("attention", "warn", _short_text(report), once="under")
        if report.lost_chunks:
            self._say("down", "bad", f"{fmt.plural(report.lost_chunks, 'chunk')} lost", once="lost")
        if report.repair.left and report.repair.rate > 0:
            left = fmt.plural(report.repair.left, "copy")
            size = fmt.size(report.repair.left_bytes)
            self._say("repair", "accent", f"healing begins: {left} to make ({size})", once="repair")
        if report.repair.left:
            names, others = node_names(view), [told.report for told in view.reports.values()]
            reckoning.bringing([(each.resync_length, names.get(each.node, fmt.short_id(each.node))) for each in others])
        away = any(row.state in _AWAY or row.state is NodeState.STARTING for row in rows)
        noticed = incident.unhealthy_seen or any(said.startswith("out ") for said in incident.said)
        over = not bad and fresh and (noticed or not away)
        if free := reckoning.take_free(self._now, over=over):
            self._say("done", "good", free)
        if over:
            incident.outcome = incident.reckoning.summary(self._now - incident.begun_at)
            self._say("done", "good", incident.outcome)
            incident.healed_at = self._now
            self._over.append(incident)

    # -- steps

    def _begin(self, title: str) -> Incident:
        incident = Incident(title, self._now, self._wall_s)
        self.incidents.append(incident)
        del self.incidents[:-INCIDENTS_MAX]
        return incident

    def _say(self, sign: str, tone: Tone, text: str, *, once: str = "") -> None:
        """Add a step to the open incident. `once`: what it is about, if that is said only once."""
        incident = self.current
        if incident is None or (once and once in incident.said) or len(incident.moments) >= MOMENTS_MAX:
            return
        if once:
            incident.said.add(once)
        incident.moments.append(IncidentStep(next(self._ids), self._now, self._wall_s, sign, tone, text))

    def rows(self) -> Iterator[tuple[Incident, IncidentStep]]:
        """All steps of all incidents, newest incident first, the steps of each in order."""
        for incident in reversed(self.incidents):
            for moment in incident.moments:
                yield incident, moment


def _short_text(report: NodeStatus) -> str:
    chunks = fmt.plural(report.under_chunks, "chunk")
    readable = "all still readable"
    if report.lost_chunks or report.absent_chunks:
        readable = f"{fmt.count(report.lost_chunks + report.absent_chunks)} of them cannot be read now"
    return f"{chunks} with fewer than {report.copies} copies, {readable}"


TIMELINE_COLUMNS = (Column("at", "AFTER", 12, align="right"), Column("text", "WHAT HAPPENED", 20, flex=1))
TIMELINE_LONG_COLUMNS = (
    Column("time", "TIME", 8),
    TIMELINE_COLUMNS[0],
    Column("text", "WHAT HAPPENED", 50, flex=1),  # it names the node, so it needs more space than the title
    Column("incident", "INCIDENT", 12, priority=1),
)


def incident_step_cells(incident: Incident, moment: IncidentStep, glyphs: Glyphs) -> Row:
    """One row."""
    text: Cell = ((f"{getattr(glyphs, moment.sign)} ", moment.tone), (fmt.printable(moment.text), moment.tone))
    return {
        "time": cell(fmt.clock(moment.wall_s), "dim"),
        "at": cell(f"+{fmt.duration(moment.at - incident.begun_at)}", "dim"),
        "text": text,
        "incident": cell(fmt.printable(incident.title), "dim"),
    }


def timeline_empty(*, changeable: bool = True) -> list[Cell]:
    """Shown while there are no incidents."""
    said: list[Cell] = [
        cell("No node has gone away since the dashboard was opened.", ""),
        (),
        (("When one does, what follows is listed here: suspected, down, healing, healthy again. ", "dim"),),
    ]
    return [*said, (("K", "accent"), (" on a local node shows it.", "dim"))] if changeable else said
