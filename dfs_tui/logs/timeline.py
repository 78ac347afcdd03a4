"""The incident timeline: what happened from the time a node became unreachable until the cluster was healthy again.

Incidents are derived by comparing successive cluster views, so nodes need no extra reporting for them. Incidents from
before the dashboard was opened are reconstructed from the events that a node has recorded. An incident begins when a
node is no longer up or the cluster is no longer healthy, and ends when everything is healthy again. The times of its
steps are shown relative to its beginning.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from dfs_core.client import NodeStatus
from dfs_core.natural_order import sorted_naturally
from dfs_core.released_texts import LoggedEvent, decode_event
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ClusterView, Connection, node_names
from dfs_tui.logs.state import LogLine
from dfs_tui.nodes.state import NodeRow, NodeState, count_writable, is_creating_nodes, node_rows
from dfs_tui.repair.render import readability
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

SETTLED_S = 3.0  # a count is reported once it has been stable for this long


@dataclass(slots=True)
class _CountsWhileOffline:
    """The last chunk counts taken while a node was unreachable. They are used to estimate how many copies return with
    it.

    `under` is the number of under-replicated chunks, `chunks` the total, and `held` the number on each other node.
    """

    under: int
    chunks: int
    held: dict[str, int]
    made: int = 0  # copies that the other nodes have received since then

    def update(self, held: Mapping[str, int]) -> None:
        for node, count in held.items():
            self.made += max(count - self.held.get(node, count), 0)
            self.held[node] = count


@dataclass(slots=True)
class IncidentTotals:
    """The statistics of one incident (an outage and its repair), for its summary.

    `recovered` counts the chunks that needed no repair because a node came back with its copy. It is an estimate: the
    drop in under-replicated chunks since a node returned, minus the copies that other nodes received and the chunks
    that were deleted. Copies of newly uploaded files are subtracted too, so the estimate may be too low.
    """

    worst_under: int = 0
    worst_bytes: int = 0  # the peak size of all missing copies, counting at least one per chunk
    unreadable: int = 0  # the peak number of unreadable chunks
    blind: bool = False  # whether there was a period in which no node reported
    slowest: str = ""  # the last node that still had copies to fetch
    recovered: int = 0
    repair_seen: bool = False  # whether a report has listed copies to make
    _away: dict[str, _CountsWhileOffline] = field(default_factory=dict)  # by node id
    _back: _CountsWhileOffline | None = None
    _back_name: str = ""
    _back_recovered: int = 0
    _recovered_since: float = 0.0
    _recovered_reported: bool = True

    def observe(self, report: NodeStatus, held: Mapping[str, int], away: Iterable[str], now: float) -> None:
        """Update the totals from the newest report.

        `held` is the number of chunks on each node that is up, and `away` lists the unreachable nodes, both by node id.
        """
        self.worst_under = max(self.worst_under, report.under_chunks)
        # Nodes count the copies left to make only periodically, so use the size of the missing ones as a lower bound.
        self.worst_bytes = max(self.worst_bytes, report.repair.left_bytes, report.under_bytes)
        self.unreadable = max(self.unreadable, report.absent_chunks + report.lost_chunks)
        self.repair_seen |= bool(report.repair.left)
        chunks = sum(report.copies_found)
        for node in away:
            self._away[node] = _CountsWhileOffline(report.under_chunks, chunks, dict(held))
        if self._back is None:
            return
        self._back.update(held)
        gone = max(self._back.chunks - chunks, 0)
        found = max(self._back.under - report.under_chunks - gone - self._back.made, 0)
        if found != self._back_recovered:
            self.recovered += found - self._back_recovered
            self._back_recovered, self._recovered_since, self._recovered_reported = found, now, False

    def returned(self, node: str, name: str, now: float) -> bool:
        """Record that a node is up, and start counting the copies that it brings back.

        Returns False if the node was not unreachable during this incident, as with a new node.
        """
        self._back = self._away.pop(node, None)
        if self._back is not None:
            self._back.held.pop(node, None)
        self._back_name, self._back_recovered, self._recovered_since, self._recovered_reported = name, 0, now, True
        return self._back is not None

    def note_slowest(self, waiting: Sequence[tuple[int, str]]) -> None:
        """Record the node with the longest repair queue as the slowest. `waiting` holds (queue length, node name)
        pairs.
        """
        longest = max(waiting, default=(0, ""))
        if longest[0] > 0:
            self.slowest = longest[1]

    def take_recovered_message(self, now: float, *, over: bool = False) -> str:
        """Return a message about the chunks that needed no repair because a node came back, or "" if none is due.

        Each count is reported only once: when it has not changed for `SETTLED_S`, or when the incident is `over`.
        """
        if (
            self._recovered_reported
            or not self._back_recovered
            or (now - self._recovered_since < SETTLED_S and not over)
        ):
            return ""
        self._recovered_reported = True
        return f"{self._share(self._back_recovered)} needed no repair: {self._back_name} still has its copies"

    def _share(self, chunks: int) -> str:
        return fmt.percent(chunks, self.worst_under, ended=chunks >= self.worst_under)

    def summary(self, took_s: float) -> str:
        """Return a one-line summary of the incident, which lasted `took_s` seconds."""
        if not self.worst_under:  # or they were never counted, which takes a majority and a few seconds
            return f"healthy again after {fmt.duration(took_s)}"
        readable = "no unreadable file was seen" if self.blind else "all files stayed readable"
        if self.unreadable:
            readable = "some files could not be read"
        if not self.repair_seen and not self._away:  # the copies were only out of reach, and their nodes are back
            return f"healthy again after {fmt.duration(took_s)}: {readable}; copies were only out of reach"
        parts = [f"{fmt.size(self.worst_bytes)} affected" if self.worst_bytes else "copies were missing"]
        parts += [f"{self._share(self.recovered)} needed no repair"] if self.recovered else []
        parts += [f"slowest {self.slowest}"] if self.slowest else []
        return f"repaired in {fmt.duration(took_s)}: {readable}; {', '.join(parts)}"


INCIDENTS_MAX = 20
LEAD_S = 120.0  # include lost connections from up to this long before the cluster's health changed
_SIGNS: dict[Level, tuple[str, Tone]] = {
    Level.INFO: ("done", "good"), Level.WARNING: ("attention", "warn"), Level.ERROR: ("down", "bad")
}  # fmt: skip
STEPS_MAX = 200
_EXITED = frozenset((NodeState.KILLED, NodeState.FAILED, NodeState.STOPPED))
_AWAY = _EXITED | {NodeState.SUSPECT, NodeState.DOWN}
_FIRST_STEP_TEXTS: dict[NodeState, tuple[str, Tone]] = {
    NodeState.KILLED: ("was killed (SIGKILL) by you", "bad"),
    NodeState.FAILED: ("exited unexpectedly", "bad"),
    NodeState.STOPPED: ("was stopped by you", "warn"),
    NodeState.SUSPECT: ("is not responding", "warn"),
    NodeState.DOWN: ("is down", "bad"),
}


class IncidentStep(msgspec.Struct, frozen=True):
    """One event in an incident's timeline. `at` is monotonic time, and `wall_s` is wall-clock time."""

    id: str
    at: float
    wall_s: float
    sign: str  # the name of a glyph
    tone: Tone
    text: str


@dataclass(slots=True)
class Incident:
    """One period in which a node was unreachable or the cluster was unhealthy, with its steps.

    `repaired_at` is 0 while the incident is open. Once it has ended, `outcome` holds its summary.
    """

    title: str
    begun_at: float
    wall_s: float
    steps: list[IncidentStep] = field(default_factory=list)
    repaired_at: float = 0.0
    outcome: str = ""
    totals: IncidentTotals = field(default_factory=IncidentTotals)
    changed_at: float = 0.0  # when a node last became unreachable or came back
    unhealthy_seen: bool = False  # whether a health check has found a problem since the last node became unreachable
    reported: set[str] = field(default_factory=set)
    is_recalled: bool = False  # whether its steps are events from before the dashboard was opened

    @property
    def open(self) -> bool:
        return not self.repaired_at


class Timeline:
    """Detects incidents and records their steps. Call `observe` with every new view. `incidents` is oldest first."""

    def __init__(self) -> None:
        self.incidents: list[Incident] = []
        self._states: dict[str, NodeState] = {}
        self._ids = map("{:06}".format, itertools.count(1))  # ids for steps
        self._ended: list[Incident] = []
        self._past: list[tuple[Noted, LoggedEvent]] = []  # recorded events since the cluster was last healthy
        self._history_node = ""  # the one node whose recorded events are used
        self._now = self._wall_s = 0.0  # the time of the view being processed

    def load_history(self, notes: Iterable[Noted], opened_s: float) -> None:
        """Reconstruct the incidents from before the dashboard was opened, using the events that a node has recorded.

        `opened_s` is the time at which the dashboard was opened.
        """
        for note in notes:
            matched = decode_event(note.text) if 0 < note.wall_s < opened_s and note.node else None
            if matched is None or (self._history_node and note.node != self._history_node):
                continue
            self._history_node = note.node
            self._past.append((note, matched))
            if matched.state == "HEALTHY":
                self._recall_incident(opened_s)
                self._past = []

    def _recall_incident(self, opened_s: float) -> None:
        first_s = next(note.wall_s for note, matched in self._past if matched.state) - LEAD_S
        past = [*itertools.dropwhile(lambda each: each[1].is_back or each[0].wall_s < first_s, self._past)]
        begun_s, repaired_s = past[0][0].wall_s, past[-1][0].wall_s
        title = next((matched.lost for _, matched in past if matched.lost), "the cluster")
        incident = Incident(title, begun_s - opened_s, begun_s, repaired_at=repaired_s - opened_s, is_recalled=True)
        incident.steps = [
            IncidentStep(next(self._ids), note.wall_s - opened_s, note.wall_s, *_SIGNS[note.level], note.text)
            for note, _ in past
        ]
        self.incidents = sorted([*self.incidents, incident], key=lambda each: each.wall_s)[-INCIDENTS_MAX:]

    @property
    def current(self) -> Incident | None:
        """The open incident, if there is one."""
        return self.incidents[-1] if self.incidents and self.incidents[-1].open else None

    def take_ended(self) -> list[Incident]:
        """Return the incidents that have ended since the last call."""
        taken, self._ended = self._ended, []
        return taken

    def observe(self, view: ClusterView, now: float, wall_s: float) -> None:
        """Compare `view` with the previous one, and open, extend or close an incident accordingly."""
        self._now, self._wall_s = now, wall_s
        rows = node_rows(view)
        if view.connection is Connection.LIVE and (self.current is not None or not is_creating_nodes(view)):
            self._watch_nodes(view, rows)
            self._watch_health(view, rows)
        elif self.current is not None:
            self.current.totals.blind = True
        self._states = {row.id: row.state for row in rows}

    # -- nodes

    def _watch_nodes(self, view: ClusterView, rows: Sequence[NodeRow]) -> None:
        for row in rows:
            was = self._states.get(row.id)
            if row.state is was or was is None:
                continue
            is_explained = row.state in _EXITED and was not in _EXITED  # the connection can end before the exit is seen
            if row.state in _AWAY and (was not in _AWAY or (is_explained and self.current is not None)):
                if self.current is None:
                    self._begin(row.name)
                text, tone = _FIRST_STEP_TEXTS[row.state]
                sign = "stopped" if row.state is NodeState.STOPPED else "down" if tone == "bad" else "suspect"
                self._add_step(sign, tone, f"{row.name} {text}")
                if was not in _AWAY:
                    self._reset_node(row.node)
            elif row.state is NodeState.UP and self.current is not None:
                back = self.current.totals.returned(row.node, row.name, self._now)
                status = "is up again: its copies are available" if back else "is up and accepts copies"
                self._add_step("up", "good", f"{row.name} {status}")
                self.current.changed_at = self._now
        if self.current is not None:
            for row in rows:
                self._watch_peer_reports(view, rows, row)

    def _watch_peer_reports(self, view: ClusterView, rows: Sequence[NodeRow], row: NodeRow) -> None:
        """Add timeline steps for what other nodes report about the node `row`.

        They may suspect that it has failed, see it as down, or have marked it out so that its copies are rebuilt
        elsewhere.
        """
        names, others = node_names(view), [live.report for live in view.live if live.report.node != row.node]
        seen = [(each.node, p.liveness, p.member_state) for each in others for p in each.peers if p.node == row.node]
        suspecting = sorted_naturally(
            names.get(node, fmt.short_id(node)) for node, liveness, _ in seen if liveness == "suspect"
        )
        if suspecting:
            text = f"{fmt.names_or_count(suspecting, 'nodes')} cannot reach {row.name}"
            self._add_step("suspect", "warn", text, once=f"suspect {row.node}")
        down = sum(liveness == "down" for _, liveness, _ in seen)
        if down and 2 * down > len(seen):
            text = f"{down} of {len(seen)} nodes see {row.name} as down"
            self._add_step("down", "bad", text, once=f"down {row.node}")
        if any(state == "out" for _, _, state in seen):
            newest = view.freshest
            free = newest is None or count_writable(rows) >= newest.report.copies
            goes_on = (
                "its copies are rebuilt elsewhere" if free else "no node can take its copies; start it or add a node"
            )
            self._add_step("attention", "warn", f"{row.name} is out: {goes_on}", once=f"out {row.node}")

    def _reset_node(self, node: str) -> None:
        """Forget what the open incident has reported about `node`, which has just become unreachable.

        If the node fails a second time in one incident, that failure then appears in the timeline too.
        """
        if self.current is not None:
            self.current.changed_at, self.current.unhealthy_seen = self._now, False
            self.current.reported -= {f"suspect {node}", f"down {node}", f"out {node}"}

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
        totals = incident.totals
        held = {row.node: row.chunks for row in rows if row.state is NodeState.UP and row.chunks >= 0}
        totals.observe(report, held, [row.node for row in rows if row.state in _AWAY], self._now)
        if report.under_chunks:
            self._add_step("attention", "warn", "copies are missing", once="under")
        if report.lost_chunks or report.absent_chunks:
            self._add_step("down", "bad", readability(report), once=readability(report))
        if report.repair.left and report.repair.rate > 0:
            self._add_step("repair", "accent", "repair started", once="repair")
        if report.repair.left:
            names, others = node_names(view), [received.report for received in view.reports.values()]
            totals.note_slowest(
                [(each.resync_length, names.get(each.node, fmt.short_id(each.node))) for each in others]
            )
        away = any(row.state in _AWAY or row.state is NodeState.STARTING for row in rows)
        noticed = incident.unhealthy_seen or any(tag.startswith("out ") for tag in incident.reported)
        over = not bad and fresh and (noticed or not away)
        if free := totals.take_recovered_message(self._now, over=over):
            self._add_step("done", "good", free)
        if over:
            incident.outcome = incident.totals.summary(self._now - incident.begun_at)
            self._add_step("done", "good", incident.outcome)
            incident.repaired_at = self._now
            self._ended.append(incident)

    # -- steps

    def _begin(self, title: str) -> Incident:
        incident = Incident(title, self._now, self._wall_s)
        self.incidents.append(incident)
        del self.incidents[:-INCIDENTS_MAX]
        return incident

    def _add_step(self, sign: str, tone: Tone, text: str, *, once: str = "") -> None:
        """Add a step to the open incident, if there is one. Of the steps with the same `once` tag, only the first is
        added.
        """
        incident = self.current
        if incident is None or (once and once in incident.reported):
            return
        if once:
            incident.reported.add(once)
        incident.steps.append(IncidentStep(next(self._ids), self._now, self._wall_s, sign, tone, text))
        if len(incident.steps) > STEPS_MAX:  # the first step and the latest ones matter most
            omitted = replace(incident.steps[1], sign="dot", tone="dim", text="earlier steps are not kept")
            incident.steps[1:3] = [omitted]

    def rows(self) -> Iterator[tuple[Incident, IncidentStep]]:
        """Yield every step with its incident: the newest incident first, and its steps in chronological order."""
        for incident in reversed(self.incidents):
            for step in incident.steps:
                yield incident, step


TIMELINE_COLUMNS = (Column("at", "AFTER", 12, align="right"), Column("text", "WHAT HAPPENED", 20, flex=1))
TIMELINE_LONG_COLUMNS = (
    Column("time", "TIME", 8),
    TIMELINE_COLUMNS[0],
    Column("text", "WHAT HAPPENED", 50, flex=1),  # it already names the node, so it takes priority over the title
    Column("incident", "INCIDENT", 12, priority=1),
)


def incident_step_cells(incident: Incident, step: IncidentStep, glyphs: Glyphs) -> Row:
    """Return the cells of a step in a list of incidents."""
    text: Cell = ((f"{getattr(glyphs, step.sign)} ", step.tone), (fmt.printable(step.text), step.tone))
    return {
        "time": cell(fmt.clock(step.wall_s), "dim"),
        "at": cell(f"+{fmt.duration(step.at - incident.begun_at)}", "dim"),
        "text": text,
        "incident": cell(fmt.printable(incident.title), "dim"),
    }


def step_line(incident: Incident, step: IncidentStep) -> LogLine:
    """Return the line of an incident's step in the log."""
    level = next((level for level, (_, tone) in _SIGNS.items() if tone == step.tone), Level.INFO)
    is_repeated = incident.is_recalled or step.text == incident.outcome
    return LogLine(
        f"i{step.id}", step.wall_s, level, "", step.text, kind="incident", source=step.id, is_repeated=is_repeated
    )
