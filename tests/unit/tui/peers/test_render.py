"""Connections between nodes: rows, details, confirmation texts, and the reachability matrix."""

from dfs_tui.cluster import events
from dfs_tui.cluster.state import reduce
from dfs_tui.peers.render import TREND_WIDTH, ban_lines, disconnect_lines, peer_cells, reachability_lines
from dfs_tui.peers.state import peer_links, reachability_of
from dfs_tui.widgets.cells import ASCII, UNICODE, Row, text_of
from tests.unit.tui.values import peer_of, replace, status_of
from tests.unit.tui.worlds import N1, N2, healthy, report, view_of


def said(row: Row, column: str) -> str:
    return text_of(row.get(column, ()))


def test_a_stopped_node_has_no_links_and_a_lost_one_has_stale_ones():
    view = reduce(healthy(), events.LinkDropped("n1"), 1.0)
    assert {link.seen_by for link in peer_links(view)} == {"n2", "n3"}
    view = reduce(view, events.LinkLost("n2", "gone", 9.0), 8.0)
    assert {link.stale for link in peer_links(view) if link.seen_by == "n2"} == {True}


def test_a_relayed_link_names_its_relay_instead_of_an_address():
    relayed = peer_of(node=N2, liveness="up", address="192.168.1.5:7420", via="5" * 64)
    rented = peer_of(node="5" * 64, liveness="up", name="rented")
    told = status_of(node=N1, name="n1", peers=(relayed, rented))
    link = next(link for link in peer_links(view_of(events.NodeReported("node", told))) if link.nodes == (N1, N2))
    assert said(peer_cells(link, ASCII), "address") == "through rented"


def test_recent_round_trip_times_are_drawn_beside_the_latest():
    link = peer_links(healthy())[0]
    drawn = said(peer_cells(link, UNICODE, [10.0, 20.0, 40.0]), "trend")
    assert drawn == "▃▅█".rjust(TREND_WIDTH)
    assert len(said(peer_cells(link, UNICODE, [1.0] * 100), "trend")) == TREND_WIDTH
    assert set(said(peer_cells(link, UNICODE, [0.0, 1.0, 0.0]), "trend").strip()) == {"▁"}, "nobody feels this"
    assert said(peer_cells(link, UNICODE, [1.0]), "trend") == "", "one alone says nothing of how it goes"
    assert link.nodes == (N1, N2)


def said_link_actions(seen_by: str, name: str, leader: str) -> str:
    view = healthy()
    for node in ("n1", "n2", "n3"):
        view = reduce(view, events.NodeReported(node, replace(report(node), leader=leader)), 1.0)
    link = next(link for link in peer_links(view) if (link.seen_by, link.name) == (seen_by, name))
    return " ".join(line if isinstance(line, str) else text_of(line) for line in ban_lines(view, [link]))


def test_a_ban_explains_its_effects_and_that_only_the_leader_sends_the_log():
    told = said_link_actions("n2", "n3", N1)
    assert "n2 and n3 will see each other as down" in told
    assert "is marked out and its copies are rebuilt" in told
    assert "is the leader" not in told
    assert "n1 is the leader: n3 will miss all changes" in said_link_actions("n1", "n3", N1)
    assert "n2 is the leader: n1 will miss all changes" in said_link_actions("n1", "n2", N2)


def test_a_question_about_links_names_each_and_says_that_closed_ones_are_opened_again():
    view = healthy()
    links = peer_links(view)
    (line,) = disconnect_lines(links[:1])
    assert "n1 drops its connection to n2" in str(line)
    assert "reconnect immediately" in str(line)
    for lines in (disconnect_lines(links), ban_lines(view, links)):
        told = " ".join(line if isinstance(line, str) else text_of(line) for line in lines)
        assert all(f"{link.seen_by}>{link.name}" in told for link in links)
    assert "One of these nodes is the leader" in told
    aside = [link for link in links if N1 not in link.nodes]
    assert "is the leader" not in str(ban_lines(view, aside))


def test_a_network_split_is_shown_as_groups():
    view = healthy()
    for name, other in (("n1", {"n3": "down"}), ("n2", {"n3": "down"}), ("n3", {"n1": "down", "n2": "down"})):
        view = reduce(view, events.NodeReported(name, report(name, **other)), 0.0)
    reach = reachability_of(view)
    assert reach.groups() == [("n1", "n2"), ("n3",)]
    assert "n1, n2 | n3" in text_of(reachability_lines(reach, ASCII, (80, 20))[0])


def test_the_matrix_is_left_out_unless_it_fits():
    reach = reachability_of(healthy())
    assert len(reachability_lines(reach, ASCII, (16, 5))) == 5
    assert len(reachability_lines(reach, ASCII, (15, 5))) == 1
    assert len(reachability_lines(reach, ASCII, (16, 4))) == 1


def test_a_one_way_connection_is_named():
    view = reduce(healthy(), events.NodeReported("n1", report("n1", n2="down")), 0.0)
    said = [text_of(line) for line in reachability_lines(reachability_of(view), ASCII, (80, 20))]
    assert any("n2 reaches n1, but not the other way round" in line for line in said)


def test_a_connection_that_is_broken_in_both_directions_is_named():
    view = healthy()
    for name, other in (("n2", {"n3": "down"}), ("n3", {"n2": "down"})):
        view = reduce(view, events.NodeReported(name, report(name, **other)), 0.0)
    assert text_of(reachability_lines(reachability_of(view), ASCII, (80, 20))[0]) == "! n2 and n3 are not connected"
