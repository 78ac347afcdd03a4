"""The list of all clusters."""

from dfs_tui.app.clusters_dialog import cluster_cells
from dfs_tui.cluster import events
from dfs_tui.cluster.state import KnownCluster, reduce
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import IDS, healthy, report


def shown(status):
    return {name: text_of(cell) for name, cell in cluster_cells(KnownCluster("nas", status), ASCII).items()}


def test_the_cluster_on_screen_is_not_healthy_when_no_node_answers():
    view = healthy()
    assert shown(view.status_or_error)["nodes"] == "3/3"
    for name in IDS:
        view = reduce(view, events.LinkLost(name, "connection reset", 12.0), 8.0)
    assert shown(view.status_or_error)["health"] == "o no answer"
    assert shown(view.status_or_error)[">nodes"] == "connection reset"


def test_removed_nodes_do_not_count():
    status = report("n1", n3="down")
    peers = [replace(peer, member_state="removed") if peer.liveness == "down" else peer for peer in status.peers]
    assert shown(replace(status, peers=peers))["nodes"] == "2/2"
