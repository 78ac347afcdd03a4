"""The incident timeline: what happened from the time a node became unreachable until the cluster was healthy again.

Incidents are derived by comparing successive cluster views, so nodes need no extra reporting for them. Incidents from
before the dashboard was opened are reconstructed from the events that a node has recorded. An incident begins when a
node is no longer up or the cluster is no longer healthy, and ends when everything is healthy again. The times of its
steps are shown relative to its beginning.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from dfs_core.client import NodeStatus
from dfs_core.natural_order import sorted_naturally
from dfs_core.problems.text_parsers import LoggedEvent, decode_event
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ClusterView, ConnectionState, node_names
from dfs_tui.logs.state import LogLine
from dfs_tui.nodes.state import HEALTH_LAG_S, NodeRow, NodeState, count_writable, is_creating_nodes, node_rows
from dfs_tui.repair.render import is_unreadable, readability
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell


@dataclass(slots=True)
class IncidentTotals:
    """The statistics of one incident (an outage and its repair), for its summary."""

    worst_under: int = 0
    worst_bytes: int = 0  # the peak size of all missing copies, counting at least one per chunk
    worst_reading: str = ""  # for the summary, if some data had no copy that counts
    blind: bool = False  # whether there was a period in which no node reported
    repair_seen: bool = False  # whether a report has listed copies to make
    _away: set[str] = field(default_factory=set)  # the ids of the nodes that were unreachable and have not come back

    def observe(self, report: NodeStatus, away: Iterable[str]) -> None:
        """Update the totals from the newest report. `away` are the ids of the unreachable nodes."""
        self.worst_under = max(self.worst_under, report.under_chunks)
        # Nodes count the copies left to make only periodically, so use the size of the missing ones as a lower bound.
        self.worst_bytes = max(self.worst_bytes, report.repair.left_bytes, report.under_bytes)
        if is_unreadable(report):
            self.worst_reading = "some files could not be read"
        elif report.absent_chunks and not self.worst_reading:
            self.worst_reading = "some files had no copy on a working disk"
        self.repair_seen |= bool(report.repair.left)
        self._away.update(away)

    def returned(self, node: str) -> bool:
        """Record that a node is up. Returns False if it was not unreachable during this incident, as with a new one."""
        was_away = node in self._away
        self._away.discard(node)
        return was_away

    def summary(self, took_s: float) -> str:
        """Return a sentence about the end of the incident. Its subject is the cluster: a node may be gone for good."""
        text = f"the cluster is healthy again after {fmt.duration(took_s)}"
        if not self.worst_under:  # or they were never counted, which takes a majority and a few seconds
            return text
        readable = "no unreadable file was seen" if self.blind else "all files stayed readable"
        text += f": {self.worst_reading or readable}"
        if self.worst_bytes and (self.repair_seen or self._away):  # otherwise the copies were only out of reach
            text += f"; {fmt.size(self.worst_bytes)} affected"
        return text


WHOLE_CLUSTER = "the cluster"  # the title of an incident that did not begin with a node
INCIDENTS_MAX = 20
LEAD_S = 120.0  # include lost connections from up to this long before the cluster's health changed
_SIGNS: dict[Level, tuple[str, Tone]] = {
    Level.INFO: ("done", "good"), Level.WARNING: ("attention", "warn"), Level.ERROR: ("down", "bad")
}  # fmt: skip
STEPS_MAX = 200
_EXITED = frozenset((NodeState.KILLED, NodeState.FAILED, NodeState.STOPPED))
_ARRIVING = frozenset((NodeState.JOINING, NodeState.STARTING))
_AWAY = _EXITED | {NodeState.SUSPECT, NodeState.DOWN, NodeState.LOCKED, NodeState.TOO_OLD}
_FIRST_STEP_TEXTS: dict[NodeState, tuple[str, Tone]] = {
    NodeState.KILLED: ("was killed by you", "bad"),
    NodeState.FAILED: ("exited unexpectedly", "bad"),
    NodeState.STOPPED: ("was stopped", "warn"),
    NodeState.SUSPECT: ("is not responding", "warn"),
    NodeState.DOWN: ("is down", "bad"),
    NodeState.LOCKED: ("is locked", "warn"),
    NodeState.TOO_OLD: ("is too old to connect", "bad"),
}


class IncidentStep(msgspec.Struct, frozen=True):
    """One event in an incident's timeline. `at` is monotonic time, and `wall_s` is wall-clock time."""

    id: str
    at: float
    wall_s: float
    sign: str  # the name of a glyph
    tone: Tone
    text: str
    lost_node: str = ""  # the name of the node that has gone offline with this step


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

    def summary(self, took_s: float) -> str:
        """Return the sentence about its end. Nothing has failed if only copies were made, as for a new node."""
        has_lost_node = any(step.lost_node for step in self.steps)
        if self.title == WHOLE_CLUSTER and not has_lost_node and not self.totals.worst_reading:
            return f"all files have their copies after {fmt.duration(took_s)}"
        return self.totals.summary(took_s)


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
        title = next((matched.lost for _, matched in past if matched.lost), WHOLE_CLUSTER)
        incident = Incident(title, begun_s - opened_s, begun_s, repaired_at=repaired_s - opened_s, is_recalled=True)
        lost_nodes: set[str] = set()
        for note, matched in past:
            if matched.is_back:
                lost_nodes.clear()  # the node may fail again
            lost_node = "" if matched.lost in lost_nodes else matched.lost
            lost_nodes.add(matched.lost)
            at = note.wall_s - opened_s
            incident.steps.append(
                IncidentStep(next(self._ids), at, note.wall_s, *_SIGNS[note.level], note.text, lost_node)
            )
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
        if view.connection is ConnectionState.LIVE and (self.current is not None or not is_creating_nodes(view)):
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
            is_explained |= row.state in (NodeState.LOCKED, NodeState.TOO_OLD)
            if row.state in _AWAY and (was not in _AWAY or (is_explained and self.current is not None)):
                if self.current is None:
                    self._begin(row.name)
                text, tone = _FIRST_STEP_TEXTS[row.state]
                sign = "stopped" if row.state is NodeState.STOPPED else "down" if tone == "bad" else "suspect"
                if was not in _AWAY:
                    self._reset_node(row.node)
                once = f"down {row.node}" if row.state is NodeState.DOWN else ""
                lost_node = "" if was in _AWAY or row.state is NodeState.TOO_OLD else row.name
                self._add_step(sign, tone, f"{row.name} {text}", once=once, lost_node=lost_node)
            elif row.state is NodeState.UP and self.current is not None:
                back = self.current.totals.returned(row.node)
                self._add_step("up", "good", f"{row.name} is up again" if back else f"{row.name} is up")
                self.current.changed_at = self._now
        if self.current is not None:
            is_settled = self._now - self.current.changed_at >= HEALTH_LAG_S
            for row in rows:
                # The others take a while to notice that a node is back.
                is_arriving = row.state in _ARRIVING or (row.state is NodeState.UP and not is_settled)
                if not is_arriving and row.state is not NodeState.TOO_OLD:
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
        is_news = row.state not in _EXITED  # an earlier step says how its process ended
        if suspecting and is_news:
            text = f"{fmt.names_or_count(suspecting, 'nodes')} cannot reach {row.name}"
            self._add_step("suspect", "warn", text, once=f"suspect {row.node}")
        down = sum(liveness == "down" for _, liveness, _ in seen)
        if 2 * down > len(seen) and is_news:
            text = f"{row.name} is {'cut off from the others' if row.state is NodeState.UP else 'down'}"
            self._add_step("down", "bad", text, once=f"down {row.node}")
        if any(state == "out" for _, _, state in seen):
            newest = view.freshest
            free = newest is None or count_writable(rows) >= newest.report.copies
            goes_on = (
                "its copies are rebuilt elsewhere" if free else "no node can take its copies; start it or add a node"
            )
            text = f"{row.name} is out: {goes_on}" if row.chunks else f"{row.name} is out: it held no copies"
            self._add_step("attention", "warn", text, once=f"out {row.node}")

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
            incident = self._begin(WHOLE_CLUSTER)
        counted_at = newest.at - max(report.health_age_s, 0.0)
        fresh = counted_at >= incident.changed_at
        incident.unhealthy_seen |= bad and fresh
        totals = incident.totals
        totals.observe(report, [row.node for row in rows if row.state in _AWAY])
        if report.under_chunks:
            self._add_step("attention", "warn", "copies are missing", once="under")
        if report.lost_chunks or report.absent_chunks:
            self._add_step("down", "bad", readability(report), once=readability(report))
        if report.repair.left and report.repair.rate > 0:
            self._add_step("repair", "accent", "repair started", once="repair")
        away = any(row.state in _AWAY or row.state is NodeState.STARTING for row in rows)
        noticed = incident.unhealthy_seen or any(tag.startswith("out ") for tag in incident.reported)
        over = not bad and fresh and (noticed or not away)
        if over:
            incident.outcome = incident.summary(self._now - incident.begun_at)
            self._add_step("done", "good", incident.outcome)
            incident.repaired_at = self._now
            self._ended.append(incident)

    # -- steps

    def _begin(self, title: str) -> Incident:
        incident = Incident(title, self._now, self._wall_s)
        self.incidents.append(incident)
        del self.incidents[:-INCIDENTS_MAX]
        return incident

    def _add_step(self, sign: str, tone: Tone, text: str, *, once: str = "", lost_node: str = "") -> None:
        """Add a step to the open incident, if there is one. Of the steps with the same `once` tag, only the first is
        added.
        """
        incident = self.current
        if incident is None or (once and once in incident.reported):
            return
        if once:
            incident.reported.add(once)
        incident.steps.append(IncidentStep(next(self._ids), self._now, self._wall_s, sign, tone, text, lost_node))
        if len(incident.steps) > STEPS_MAX:  # the first step and the latest ones matter most
            omitted = replace(
                incident.steps[1], sign="dot", tone="dim", text="earlier steps are not kept", lost_node=""
            )
            incident.steps[1:3] = [omitted]

    def rows(self) -> Iterator[tuple[Incident, IncidentStep]]:
        """Yield every step with its incident: the newest incident first, and its steps in chronological order."""
        for incident in reversed(self.incidents):
            for step in incident.steps:
                yield incident, step


SIGN_WIDTH = 2  # of the glyph before the text of a step
TIMELINE_COLUMNS = (Column("at", "AFTER", 12, align="right"), Column("text", "WHAT HAPPENED", 20, flex=1))
TIMELINE_LONG_COLUMNS = (
    Column("time", "TIME", 8),
    TIMELINE_COLUMNS[0],
    Column("text", "WHAT HAPPENED", 50, flex=1),  # it already names the node, so it takes priority over the title
    Column("incident", "INCIDENT", 12, priority=1),
)


def incident_step_cells(incident: Incident, step: IncidentStep, glyphs: Glyphs, piece: str = "") -> Row:
    """Return the cells of a step in a list of incidents. `piece` is the first line of its text, if that is wrapped."""
    text: Cell = ((f"{getattr(glyphs, step.sign)} ", step.tone), (piece or fmt.printable(step.text), step.tone))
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
