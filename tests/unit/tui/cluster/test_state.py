"""Events change the view of the cluster."""

import functools

import pytest

from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Direction, ProcessState, TransferState
from dfs_tui.cluster.state import ConnectionState, reduce
from dfs_tui.transfers.state import UploadProgress
from tests.unit.tui.values import replace, transfer_of
from tests.unit.tui.worlds import IDS, healthy, local, report, view_of


def lose(view, *names, now=10.0, reason="connection reset"):
    for name in names:
        view = reduce(view, events.LinkLost(name, reason, now + 1.0), now)
    return view


def test_a_lost_cluster_keeps_its_last_data_with_its_age():
    view = lose(healthy(now=5.0), *IDS)
    assert view.connection is ConnectionState.LOST
    assert view.freshest is not None
    assert view.age_s(19.0) == 14.0


def test_connection_attempts_are_counted_until_one_succeeds():
    view = lose(healthy(), "n1", now=10.0)
    view = lose(view, "n1", now=11.0)
    assert view.links["n1"].tries == 2
    view = reduce(view, events.LinkOpened("n1"), 12.0)
    assert (view.links["n1"].up, view.links["n1"].tries) == (True, 0)


def test_the_earliest_next_attempt_is_shown():
    view = reduce(healthy(), events.LinkLost("n1", "a", 30.0), 10.0)
    view = reduce(view, events.LinkLost("n2", "b", 20.0), 10.0)
    assert view.next_try() == view.links["n2"]
    assert healthy().next_try() is None


def test_the_newest_report_comes_from_an_open_link():
    view = lose(healthy(), "n1")
    view = reduce(view, events.NodeReported("n2", report("n2")), 11.0)
    view = reduce(view, events.NodeReported("n1", report("n1")), 12.0)
    view = lose(view, "n1", now=13.0)
    assert view.freshest.report.name == "n2"


def test_a_cluster_whose_nodes_are_all_stopped_is_stopped_and_not_lost():
    view = reduce(healthy(), events.LocalNodesListed(tuple(local(n, ProcessState.STOPPED) for n in IDS)), 1.0)
    for name in IDS:
        view = reduce(view, events.LinkDropped(name), 1.0)
    assert view.connection is ConnectionState.STOPPED
    assert view.reports


def test_a_source_that_gave_up_shows_its_reason_until_it_works():
    view = view_of(events.SourceOpened("local", can_run_nodes=True), events.SourceFailed("port 3000 is in use"))
    assert (view.connection, view.failure) == (ConnectionState.FAILED, "port 3000 is in use")
    assert reduce(view, events.LinkOpened("n1"), 1.0).failure == ""


def test_a_requested_limit_is_shown_until_a_node_reports_one():
    told = replace(report("n1"), repair_limit=0)
    view = view_of(events.NodeReported("n1", told))
    assert view.repair_limit == 0
    view = reduce(view, events.RepairLimitAsked(64), 1.0)
    assert view.repair_limit == 64
    view = reduce(view, events.NodeReported("n1", told), 2.0)
    assert view.repair_limit == 64, "this was said before the log had it"
    taken = reduce(view, events.NodeReported("n1", replace(told, repair_limit=64)), 3.0)
    assert taken.repair_limit == 64
    assert reduce(taken, events.NodeReported("n1", replace(told, repair_limit=32)), 4.0).repair_limit == 32
    assert reduce(view, events.NodeReported("n1", told), 9.0).repair_limit == 0
    assert reduce(view, events.RepairLimitAsked(-1), 2.0).repair_limit == 0


def told(key, safe, everywhere, state=TransferState.ACTIVE):
    return transfer_of("t", Direction.STORE, key, state, safe, 100, copies={"a": safe}, copied_bytes=everywhere)


DONE = told("a", 100, 90, TransferState.DONE)


@pytest.mark.parametrize(
    ("reports", "safe_and_copied"),
    [
        ([told("a", 10, 0), told("b", 5, 5), told("a", 30, 20)], (35, 25)),
        ([told("a", 10, 0), DONE, DONE, told("b", 1, 0)], (101, 90)),
        ([told("a", 50, 40), told("a", 50, 40, TransferState.FAILED)], (0, 0)),
    ],
    ids=["running", "finished", "failed"],
)
def test_a_file_counts_with_its_last_reported_bytes_unless_it_failed(reports, safe_and_copied):
    heard = functools.reduce(UploadProgress.with_report, reports, UploadProgress())
    assert (heard.durable_bytes, heard.copied_bytes) == safe_and_copied


def test_the_holders_of_the_last_file_are_shown():
    assert UploadProgress().with_report(told("a", 7, 0)).chunks_by_node == {"a": 7}
