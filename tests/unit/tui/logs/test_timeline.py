"""Incidents, as derived from successive cluster views."""

import pytest

from dfs_core.client import Repair
from dfs_core.model.audit.health import STATES
from dfs_tui.cluster import events
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level, ProcessState
from dfs_tui.cluster.state import reduce
from dfs_tui.logs.timeline import IncidentTotals, Timeline, incident_step_cells
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import IDS, N3, healthy, local, report


def after(view, now, *happened):
    for event in happened:
        view = reduce(view, event, now)
    return view


def killed(view, now, name="n3"):
    states = {other: ProcessState.KILLED if other == name else ProcessState.RUNNING for other in IDS}
    listed = events.LocalNodesListed(tuple(local(other, state) for other, state in states.items()))
    return after(view, now, listed, events.LinkDropped(name))


def told(now, view, made, other=None):
    other = other or report("n2", n3="down")
    return after(view, now, events.NodeReported("n1", made), events.NodeReported("n2", other))


def of_a_killed_node(now=1.0):
    """The timeline of a healthy cluster in which n3 was killed just now, and its view."""
    timeline, view = Timeline(), killed(healthy(), now)
    timeline.observe(healthy(), 0.0, 0.0)
    timeline.observe(view, now, now)
    assert timeline.current is not None
    return timeline, view


def said(timeline):
    return [text_of(incident_step_cells(incident, moment, ASCII)["text"])[2:] for incident, moment in timeline.rows()]


def out(name):
    """A node's report in which n3 is out."""
    told = report(name, n3="down")
    return replace(told, peers=[replace(peer, member_state="out") if peer.node == N3 else peer for peer in told.peers])


@pytest.mark.parametrize(
    ("copies", "goes_on"),
    [(2, "its copies are rebuilt elsewhere"), (3, "no node can take its copies; start it or add a node")],
)
def test_a_node_that_is_out_is_replaced_only_if_another_one_can_take_its_copies(copies, goes_on):
    timeline, view = of_a_killed_node()
    told_of = [replace(out(name), copies=copies) for name in ("n1", "n2")]
    timeline.observe(told(9.0, view, *told_of), 9.0, 9.0)
    assert f"n3 is out: {goes_on}" in said(timeline)


def test_a_kill_is_named_even_if_the_connection_ends_first():
    timeline = Timeline()
    timeline.observe(healthy(), 0.0, 0.0)
    view = after(healthy(), 1.0, events.LinkLost("n3", "connection lost", 2.0))
    timeline.observe(view, 1.0, 1.0)
    timeline.observe(killed(view, 1.2), 1.2, 1.2)
    assert (said(timeline)[0], said(timeline)[-1]) == ("n3 is not responding", "n3 was killed by you")


def test_an_incident_is_watched_while_a_new_node_joins():
    timeline, view = of_a_killed_node()
    joining = (*view.local.values(), replace(local("n4", ProcessState.STARTING), node=""))
    view = after(view, 2.0, events.LocalNodesListed(joining))
    short = replace(report("n1", n3="down", health="DEGRADED"), under_chunks=7)
    timeline.observe(told(3.0, view, short), 3.0, 3.0)
    timeline.observe(told(9.0, view, report("n1", n3="down")), 9.0, 9.0)
    assert "all files stayed readable" in said(timeline)[-1]


def test_a_node_that_returns_before_copies_are_counted_ends_the_incident():
    timeline, view = of_a_killed_node()
    back = events.LocalNodesListed(tuple(local(name) for name in IDS))
    timeline.observe(after(view, 3.0, back, events.LinkOpened("n3"), events.NodeReported("n3", report("n3"))), 3.0, 3.0)
    assert said(timeline)[-2:] == [
        "n3 is up again",
        "the cluster is healthy again after 2.0 s",
    ]
    assert timeline.current is None


def test_an_older_count_does_not_end_an_incident():
    """A node is killed again while the leader's last count still has it on its way back."""
    timeline, view = of_a_killed_node(10.0)
    old = replace(report("n1", health="DEGRADED", n3="suspect"), health_age_s=0.5)
    for now, health in ((10.1, "DEGRADED"), (10.3, "HEALTHY")):
        timeline.observe(told(now, view, replace(old, health=health)), now, now)
    assert timeline.current is not None
    starting = events.LocalNodesListed((local("n1"), local("n2"), local("n3", ProcessState.STARTING)))
    for now, health in ((10.4, "DEGRADED"), (10.45, "HEALTHY")):
        timeline.observe(told(now, after(view, now, starting), replace(old, health=health)), now, now)
    assert timeline.current is not None, "nor while it starts"
    for now, health in ((12.0, "DEGRADED"), (13.0, "DEGRADED"), (14.0, "HEALTHY")):
        timeline.observe(told(now, view, replace(old, health=health)), now, now)
    assert timeline.current is None


def test_lost_and_unreadable_chunks_are_reported():
    timeline, view = Timeline(), healthy()
    timeline.observe(view, 0.0, 0.0)
    bad = replace(report("n1", health="LOST"), under_chunks=5, lost_chunks=2, absent_chunks=1)
    timeline.observe(told(1.0, view, bad, bad), 1.0, 1.0)
    assert said(timeline) == ["copies are missing", "some files have lost data"]


def test_a_finished_incident_is_summarised_in_one_line():
    totals = IncidentTotals()
    left = replace(report("n1"), under_chunks=718, repair=Repair(718, 718, 3 << 30))
    totals.observe(left, ("c",))
    summary = "the cluster is healthy again after 31 s: all files stayed readable; 3.00 GiB affected"
    assert totals.summary(31.2) == summary
    totals.blind = True
    assert "no unreadable file was seen" in totals.summary(31.2)
    totals.observe(replace(left, absent_chunks=12), ())
    assert "some files could not be read" in totals.summary(31.2)


def test_filling_a_new_node_is_not_called_a_return_to_health():
    timeline = Timeline()
    for now, missing in ((1.0, 5), (35.0, 0)):
        health = "DEGRADED" if missing else "HEALTHY"
        reports = [
            events.NodeReported(name, replace(report(name), under_chunks=missing, health=health)) for name in IDS
        ]
        timeline.observe(after(healthy(), now, *reports), now, now)
    assert [incident.outcome for incident in timeline.take_ended()] == ["all files have their copies after 34 s"]


def test_copies_made_before_the_first_count_have_a_size():
    totals = IncidentTotals()
    short = replace(report("n1"), under_chunks=232, under_bytes=226 << 20)
    totals.observe(short, ("c",))
    totals.observe(replace(short, repair=Repair(66, 66, 64 << 20)), ("c",))
    assert totals.summary(19.0).endswith("; 226 MiB affected")


@pytest.mark.parametrize("state", STATES[1:])
def test_past_incidents_are_reconstructed_from_the_recorded_events_of_a_node(state):
    past = (
        (100.0, Level.WARNING, "lost the link to n1: reset"),  # long before
        (890.0, Level.INFO, "connected to n3 at 127.0.0.1:3003"),
        (900.0, Level.WARNING, "lost the link to n3: reset"),
        (910.0, Level.WARNING, f"the cluster is {state}; 7 chunks lack copies"),
        (930.0, Level.INFO, "connected to n3 at 127.0.0.1:3003"),
        (940.0, Level.INFO, f"the cluster is HEALTHY (before: {state})"),
        (950.0, Level.WARNING, f"the cluster is {state}; this goes on, and the view shows it"),
    )
    timeline = Timeline()
    for node in ("n1", "n2"):  # each tells the same, once
        timeline.load_history([Noted(level, text, node, at) for at, level, text in past], 1000.0)
    (incident,) = timeline.incidents
    assert (incident.title, incident.open, len(incident.steps)) == ("n3", False, 4)
    assert said(timeline)[1].startswith(f"the cluster is {state}")


@pytest.mark.parametrize("is_listed", [False, True], ids=["it knows that it was removed", "it does not know"])
def test_the_exit_of_a_removed_node_is_no_incident(is_listed):
    timeline, nodes = Timeline(), (local("n1"), local("n2"), local("n3", ProcessState.FAILED))
    timeline.observe(healthy(), 0.0, 0.0)
    view = after(healthy(), 1.0, events.LocalNodesListed(nodes[: 2 + is_listed]), events.LinkDropped("n3"))
    reports = [report(name) for name in ("n1", "n2")]
    view = told(2.0, view, *(replace(each, peers=[one for one in each.peers if one.node != N3]) for each in reports))
    timeline.observe(view, 2.0, 2.0)
    assert said(timeline) == []


def test_a_stall_in_which_nothing_was_copied_is_not_called_a_repair():
    totals = IncidentTotals()
    totals.observe(replace(report("n1"), under_chunks=2912, under_bytes=395 << 20), ())
    assert totals.summary(4.0) == "the cluster is healthy again after 4.0 s: all files stayed readable"


@pytest.mark.parametrize("state", [ProcessState.KILLED, ProcessState.STARTING, ProcessState.RUNNING])
def test_the_late_verdict_of_the_others_is_not_told_of_a_node_that_was_killed_or_has_just_started(state):
    timeline, view = of_a_killed_node()
    view = after(view, 2.0, events.LocalNodesListed((local("n1"), local("n2"), local("n3", state))))
    if state is ProcessState.RUNNING:
        view = after(view, 2.0, events.LinkOpened("n3"), events.NodeReported("n3", report("n3")))
    timeline.observe(told(2.0, view, report("n1", n3="down", health="DEGRADED")), 2.0, 2.0)
    assert set(said(timeline)) <= {"n3 was killed by you", "n3 is up again"}
