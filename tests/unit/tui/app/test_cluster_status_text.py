"""The cluster's status as text: headline and message line."""

import pytest
from rich.cells import cell_len

from dfs_core.problems.cluster_kinds import UNREACHABLE
from dfs_tui.app.cluster_status_text import (
    NOTICE_EACH_S,
    NOTICE_MIN_S,
    NOTICE_S,
    WAITING_LONG,
    Notices,
    headline,
)
from dfs_tui.app.guide import CLOSING, KILL, RETRIEVE, STORE, Guide, guide_text
from dfs_tui.cluster import events
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Direction, Level, LocalNode, ProcessState, TransferState
from dfs_tui.cluster.state import ClusterView, reduce
from dfs_tui.files.render import keys_empty
from dfs_tui.nodes.render import nodes_empty
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets.cells import text_of
from tests.unit.tui.values import entry_of, replace
from tests.unit.tui.worlds import IDS, WALL_S, healthy, index_of, local, picture_of, report, transfers_of, view_of


def entry(key, copies):
    return entry_of(key, 1, 10, WALL_S, copies)


def said(lines):
    return "\n".join(text_of(line) for line in lines)


@pytest.mark.parametrize(("runs_nodes", "words"), [(True, "Starting the nodes"), (False, "Connecting")])
def test_an_empty_node_list_explains_itself(runs_nodes, words):
    view = view_of(events.SourceOpened("s", can_run_nodes=runs_nodes))
    assert words in said(nodes_empty(picture_of(view)))


def test_an_invalid_comparison_is_explained():
    keys = index_of(entry("a", 3))
    keys.set_filter(filters.parse("a size>big"), WALL_S)
    found = said(keys_empty(picture_of(healthy(), keys)))
    assert "size>big was treated as part of a name.\nFilter conditions look like size>1g" in found


def test_a_search_without_results_says_which_files_it_could_not_check():
    keys = index_of(entry("a", 3), replace(entry("b", -1), chunks=1), loading=True)
    keys.set_filter(filters.parse("copies<3"), WALL_S)
    found = said(keys_empty(picture_of(healthy(), keys)))
    assert "The copies of 1 file have not been counted.\nMore files are still being listed." in found


def said_headline(view, now=1.0, width=120):
    return text_of(headline(picture_of(view, now=now), width))


def test_the_totals_are_those_of_the_leader_and_not_of_the_list_or_of_a_node_that_has_just_joined():
    leader = replace(report("n1"), keys=1_000_000, logical_bytes=6 << 30)
    view = reduce(healthy(), events.NodeReported("n1", leader), 1.0)
    view = reduce(view, events.NodeReported("n3", replace(report("n3"), keys=7)), 2.0)
    assert "files 1,000,000  6.00 GiB" in said_headline(view)


@pytest.mark.parametrize("width", [60, 80, 100, 120, 200])
def test_the_line_is_never_wider_than_the_screen(width):
    view = healthy()
    for name in IDS:
        view = reduce(view, events.LinkLost(name, "x", 9.0), 8.0)
    for case in (healthy(), view, ClusterView(), ClusterView(label="\x1b[31m" * 40), ClusterView(label="写真")):
        line = said_headline(case, width=width)
        assert cell_len(line) <= width
        assert "\x1b" not in line


def test_members_that_are_still_starting_are_not_a_problem():
    view = reduce(healthy(), events.NodeReported("n1", report("n1", health="AT RISK")), 1.0)
    view = reduce(view, events.LocalNodesListed((local("n1"), LocalNode("n2", "", ProcessState.STARTING))), 1.0)
    assert ": STARTING" in said_headline(view)
    away = report("n1", health="AT RISK", problems=[UNREACHABLE("n2 is offline")])
    view = reduce(healthy(), events.NodeReported("n1", away), 1.0)
    view = reduce(view, events.LocalNodesListed((local("n1"), local("n2", ProcessState.STARTING))), 1.0)
    assert ": STARTING" in said_headline(view)


def test_a_lost_cluster_shows_the_age_of_its_data():
    view = healthy()
    for name in IDS:
        for _ in range(3):
            view = reduce(view, events.LinkLost(name, "x", 9.0), 8.0)
    assert "RECONNECTING, try 3  data is 14 s old" in said_headline(view, now=14.0)


STORED, LOST = Noted(Level.INFO, "stored"), Noted(Level.ERROR, "lost")


def test_errors_and_requested_messages_are_shown_immediately_and_for_a_while():
    notices = Notices()
    assert notices.add([STORED], 0.0)
    assert notices.add([LOST], 0.1)
    assert notices.at(0.1) == LOST
    notices.show(STORED, 0.2)
    assert notices.at(0.1 + NOTICE_S) == STORED
    assert notices.at(0.2 + NOTICE_S) is None


def test_simultaneous_messages_are_shown_one_after_the_other():
    notices = Notices()
    notices.add([LOST], 0.0)
    assert not notices.add([Noted(Level.INFO, "let in again"), STORED], 0.1), "an error is shown for a moment"
    notices.add([], NOTICE_MIN_S)
    assert notices.at(NOTICE_MIN_S).text == "let in again"
    assert notices.waiting
    notices.add([], NOTICE_MIN_S + NOTICE_EACH_S - 0.1)
    assert notices.at(NOTICE_MIN_S + NOTICE_EACH_S - 0.1).text == "let in again"
    notices.add([], NOTICE_MIN_S + NOTICE_EACH_S)
    assert notices.at(NOTICE_MIN_S + NOTICE_EACH_S).text == "stored"


def test_messages_that_come_too_fast_are_skipped_instead_of_delayed():
    many = [Noted(Level.INFO, str(number)) for number in range(100)]
    notices = Notices()
    notices.add([LOST], 0.0)
    notices.add(many, 0.1)
    for number, notice in enumerate(many[-WAITING_LONG - 1 :]):
        assert notices.waiting
        notices.add([], now := NOTICE_MIN_S + number * NOTICE_EACH_S)
        assert notices.at(now) == notice
    assert not notices.waiting


def test_starting_and_stopped_nodes_do_not_count_as_silent():
    view = reduce(healthy(), events.LocalNodesListed((local("n1"), local("n2", ProcessState.STARTING))), 0.0)
    assert picture_of(view).note == "1 of 3 nodes still starting"
    listed = (local("n1"), local("n2"), local("n3", ProcessState.STOPPED))
    stopped = reduce(healthy(), events.LocalNodesListed(listed), 0.0)
    assert picture_of(stopped).note == ""


def test_the_guide_steps_fit_a_narrow_screen():
    assert all(len(f" First minute 1/4  {guide_text(step)}") <= 78 for step in range(STORE, CLOSING + 1))


def test_the_guide_waits_for_a_download_while_a_node_is_dead():
    queued = events.TransferQueued("own/1", Direction.RETRIEVE, "a", 1000, 1)
    retrieved = transfers_of(queued, events.TransferEnded("own/1", TransferState.DONE))
    listed = events.LocalNodesListed((local("n1"), local("n2"), local("n3", ProcessState.KILLED)))
    one_dead = picture_of(reduce(healthy(), listed, 0.0), transfers=retrieved)
    guide = Guide(KILL).advance(one_dead, left=False)
    assert guide.advance(one_dead, left=False).step == RETRIEVE, "that download was done before the kill"
    assert guide.advance(picture_of(healthy()), left=False).step == KILL, "the node was started too early"


def test_the_headline_is_not_healthy_until_the_leader_has_accounted_for_a_dead_node():
    listed = (local("n1"), local("n2"), local("n3", ProcessState.KILLED))
    view = reduce(healthy(), events.LocalNodesListed(listed), 0.0)
    assert "CHECKING  nodes 2/3" in text_of(headline(picture_of(view), 80))
    later = report("n1", n3="down")
    later = replace(later, peers=[*later.peers[:2], replace(later.peers[2], member_state="out")])
    view = reduce(view, events.NodeReported("n1", later), 0.0)
    assert "HEALTHY  nodes 2/3" in text_of(headline(picture_of(view), 80))
