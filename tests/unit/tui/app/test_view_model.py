"""The view model, and the trends of its counters."""

from dfs_tui.cluster import events
from dfs_tui.cluster.state import ClusterView, reduce
from dfs_tui.cluster.trends import SHOWN_S, CounterTrends, copy_counts
from dfs_tui.nodes.state import node_counts
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import IDS, healthy, picture_of, report


def test_only_chunks_of_reachable_nodes_are_counted():
    assert node_counts(healthy()) == {("node", name): 100 for name in ("n1", "n2", "n3")}
    lost = reduce(healthy(), events.LinkLost("n3", "no word", 9.0), 1.0)
    assert set(node_counts(lost)) == {("node", "n1"), ("node", "n2")}
    for name in ("n1", "n2"):
        lost = reduce(lost, events.LinkLost(name, "no word", 9.0), 1.0)
    assert node_counts(lost) == {}


def test_surplus_copies_count_as_the_target_number():
    told = replace(report("n1"), copies_found=(1, 0, 5, 90, 4))
    view = reduce(healthy(), events.NodeReported("n1", told), 1.0)
    assert copy_counts(view) == {("copies", 0): 1, ("copies", 1): 0, ("copies", 2): 5, ("copies", 3): 94}
    assert copy_counts(ClusterView()) == copy_counts(healthy()) == {}


def test_a_changed_count_briefly_shows_its_direction():
    changes = CounterTrends()
    changes.observe({"a": 3, "b": 3, "c": 3}, 10.0)
    changes.observe({"a": 4, "b": 2, "c": 3}, 11.0)
    assert [changes.direction(name, 11.5) for name in ("a", "b", "c", "unknown")] == [1, -1, 0, 0]
    assert [changes.direction(name, 11.0 + SHOWN_S) for name in ("a", "b")] == [0, 0]
    for now, count in ((20.0, 5), (21.0, 3)):
        changes.observe({"a": count}, now)
    assert changes.direction("a", 21.1) == -1, "the last of two changes counts"


def test_lists_from_the_catalog_are_marked_while_no_node_has_a_leader():
    view = healthy()
    for name in IDS:
        assert picture_of(view).catalog_note == ""
        view = reduce(view, events.NodeReported(name, report(name, leader="")), 1.0)
    assert picture_of(view).catalog_note == "may be out of date"
