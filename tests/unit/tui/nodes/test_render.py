"""Rows, details and actions of nodes, and what they would move or risk."""

import pytest

from dfs_core.client import DiskReport, LayoutPreviewed, Load, NodeBytes
from dfs_core.util.rate_estimator import Rate
from dfs_core.util.traffic_meter import ClientTraffic
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import DrainReport, LocalNode, ProcessState
from dfs_tui.cluster.state import SAFE, ClusterView, drains_after, reduce
from dfs_tui.nodes.metrics_history import ROUND_TRIPS_MAX, NodeRates, Traffic
from dfs_tui.nodes.render import (
    NODE_COLUMNS,
    NODE_COLUMNS_WIDE,
    SHARES_MAX,
    consequences,
    fit_names,
    log_line,
    node_cells,
    node_detail,
    preview_lines,
)
from dfs_tui.nodes.state import NodeRow, node_rows, row_id
from dfs_tui.widgets.cells import ASCII, Cell, fit, text_of
from dfs_tui.widgets.filter import parse_rows
from dfs_tui.widgets.table import GUTTER
from tests.unit.tui.values import peer_of, preview_of, replace, status_of
from tests.unit.tui.worlds import IDS, N1, N2, N3, healthy, local, picture_of, report, view_of


def row(view: ClusterView, name: str) -> NodeRow:
    return next(found for found in node_rows(view) if found.name == name)


def test_a_killed_node_keeps_the_numbers_last_reported_by_its_peers():
    busy = tuple(replace(peer, load=Load(processor=50)) for peer in report("n2").peers)
    view = reduce(healthy(), events.NodeReported("n2", replace(report("n2"), peers=busy)), 1.0)
    view = reduce(view, events.LocalNodesListed((local("n1", ProcessState.KILLED), local("n2"), local("n3"))), 1.0)
    assert row(view, "n1").chunks == 10
    assert [row(view, name).load.processor for name in IDS] == [-1, 50, 50]
    for unknown in (0, -1):  # a new node never heard it; as older and newer ones write that
        nothing = {"chunks": unknown, "bytes": unknown, "free": unknown, "version": ""}
        peers = tuple(replace(peer, **nothing) if peer.node == N1 else peer for peer in report("n3").peers)
        told = reduce(view, events.NodeReported("n3", replace(report("n3"), peers=peers)), 9.0)
        assert row(told, "n1").chunks == 10


def test_the_details_show_each_disk_and_the_row_names_a_lost_one():
    disks = [
        DiskReport("/a", "working", "", 1, 1024, 4096, 2048, True, 1024),
        DiskReport("/b", "missing", "not mounted"),
    ]
    peers = tuple(replace(peer, disks=disks) if peer.node == N1 else peer for peer in report("n1").peers)
    view = reduce(healthy(), events.NodeReported("n1", replace(report("n1"), peers=peers)), 1.0)
    assert row(view, "n1").note == "disk missing: /b"
    text = " ".join(" ".join(map(text_of, node_detail(row(view, "n1"), picture_of(view)))).split())
    assert "disk /a leaving 1.00 KiB of 4.00 KiB, 2.00 KiB free, 1.00 KiB to move disk /b missing not mounted" in text


def test_a_node_whose_storage_has_failed_does_not_look_well():
    first, *others = report("n1").peers
    failed = replace(first, storage="failed", storage_reason="read-only")
    view = reduce(healthy(), events.NodeReported("n1", replace(report("n1"), peers=[failed, *others])), 1.0)
    assert row(view, "n1").note == "storage failed: read-only"
    assert text_of(node_cells(row(view, "n1"), ASCII)["state"]) == "! bad disk"


def test_a_removed_node_does_not_come_back_when_all_others_are_stopped():
    view = reduce(healthy(), events.LocalNodesListed((local("n1"), local("n2"))), 1.0)
    view = reduce(view, events.LinkDropped("n3"), 1.0)
    for name, other in (("n1", N2), ("n2", N1)):
        heard = (peer_of(node=other, liveness="alive"),)
        view = reduce(view, events.NodeReported(name, replace(report(name), peers=heard)), 2.0)
    view = reduce(reduce(view, events.LinkDropped("n1"), 3.0), events.LinkDropped("n2"), 3.0)
    assert [found.name for found in node_rows(view)] == ["n1", "n2"]


def test_a_node_that_is_being_created_is_listed_once():
    stranger = peer_of(node="9" * 64, liveness="unknown", address="127.0.0.1:7000", error="Connection refused")
    elsewhere = peer_of(node="8" * 64, liveness="unknown", address="10.0.0.9:7000")
    told = status_of(node=N1, name="n1", peers=(peer_of(node=N1, liveness="self"), stranger, elsewhere))
    made = (local("n1"), LocalNode("n2", "", ProcessState.STARTING, error="joining"))
    view = view_of(events.LocalNodesListed(made), events.LinkOpened("n1"), events.NodeReported("n1", told))
    assert [r.name for r in node_rows(view)] == ["8" * 12, "n1", "n2"]
    down = replace(told, peers=(told.peers[0], replace(stranger, liveness="down"), elsewhere))
    starting = (local("n1"), LocalNode("n2", "", ProcessState.STARTING, listen="127.0.0.1:7000"))
    slow = reduce(view, events.LocalNodesListed(starting), 1.0)
    slow = reduce(slow, events.NodeReported("n1", down), 1.0)
    assert [r.name for r in node_rows(slow)] == ["8" * 12, "n1", "n2"]
    view = reduce(view, events.LocalNodesListed((local("n1"),)), 1.0)
    assert "9" * 12 in [r.name for r in node_rows(view)]


def test_a_row_keeps_its_identity_when_its_node_gets_an_id():
    before = view_of(events.LocalNodesListed((LocalNode("n1", "", ProcessState.STARTING),)))
    assert row(before, "n1").id == row(healthy(), "n1").id == "n1"


def test_the_throughput_of_a_node_is_shown_only_while_it_runs():
    moved = NodeRates(Rate(0, 1, 0, 0, 2048.0), Rate(0, 1, 0, 0, 0.0), 0.72)
    cells = node_cells(row(healthy(), "n1"), ASCII, moved)
    assert [text_of(cells[name]) for name in ("taken", "handed", "rtt")] == ["2.00 KiB/s", "0 B/s", "0.7"]
    killed = reduce(healthy(), events.LocalNodesListed((local("n1", ProcessState.KILLED),)), 1.0)
    cells = node_cells(row(killed, "n1"), ASCII, moved)
    assert [text_of(cells[name]) for name in ("taken", "handed", "rtt")] == ["-", "-", "-"]


def test_the_attached_node_has_an_address_and_the_others_a_round_trip():
    told = report("n1")
    told = replace(told, peers=[replace(told.peers[0], addresses=[]), *told.peers[1:]])
    view = view_of(events.NodeReported("n1", told))
    assert row(view, "n1").address == told.listen
    assert text_of(node_cells(row(view, "2" * 12), ASCII)["rtt"]) == "0.5"


def told(view: ClusterView, now: float, rtt_ms: float = 0.5, stored: int = 0, served: int = 0) -> ClusterView:
    """`view` after n1 has reported at `now`."""
    said = report("n1")
    peers = tuple(replace(peer, rtt_ms=rtt_ms, received_bytes=stored, sent_bytes=served) for peer in said.peers)
    said = replace(said, peers=peers)
    return reduce(view, events.NodeReported("n1", said), now)


def test_each_report_adds_one_round_trip_time_up_to_a_limit_and_a_node_shows_the_mean_from_its_peers():
    traffic, view = Traffic(), told(healthy(), 1.0, 1.5)
    for _ in range(3):
        traffic.observe(view)
    traffic.observe(told(view, 2.0, 2.5))
    assert traffic.rates(N2).rtt_ms == pytest.approx(1.5), "n1 says 2.5, n3 says 0.5"
    assert list(traffic.round_trips(N1, N2)) == [1.5, 2.5]
    assert list(traffic.round_trips(N2, N1)) == [0.5]
    assert list(traffic.round_trips(N1, N1)) == [], "a node is no peer of its own"
    for number in range(ROUND_TRIPS_MAX + 5):
        view = told(view, 3.0 + number, float(number))
        traffic.observe(view)
    assert len(traffic.round_trips(N1, N2)) == ROUND_TRIPS_MAX
    before = list(traffic.round_trips(N1, N3))
    traffic.observe(reduce(view, events.NodeReported("n1", report("n1", n3="down")), 999.0))
    assert list(traffic.round_trips(N1, N3)) == before, "a closed link has none"


def test_throughput_includes_peers_and_clients():
    traffic, view = Traffic(), told(healthy(), 0.0)
    traffic.observe(view)
    for second in range(1, 4):
        view = told(view, float(second), stored=1000 * second, served=500 * second)
        traffic.observe(view, {N1: ClientTraffic(0, 70 * second, 9 * second)})
    moved = traffic.rates(N1)
    assert moved.received.per_s == pytest.approx(3 * 1000 + 70)
    assert moved.sent.per_s == pytest.approx(3 * 500 + 9)
    traffic.observe(told(view, 5.0, stored=10))
    moved = traffic.rates(N1)
    assert moved.received.per_s == 0, "it was started again: it counts from the beginning"
    assert traffic.rates("unknown") is None


FOUND = preview_of(
    moved_chunks=1204,
    moved_bytes=4 << 30,
    usable_before=30 << 30,
    usable_after=20 << 30,
    shares=((N1, 4 << 30, 0), (N2, 1 << 30, 5 << 30), (N3, 7, 7), ("4" * 64, 8, 8)),
)


def shared(shares: tuple[tuple[str, int, int], ...]) -> LayoutPreviewed:
    return replace(FOUND, nodes=[NodeBytes(*share) for share in shares])


def said_draining(lines: list[Cell]) -> list[str]:
    return [text_of(line) for line in lines]


def test_dangerous_effects_of_a_change_are_highlighted():
    lines = preview_lines(replace(FOUND, at_risk_chunks=3, lost_chunks=1, copies_after=2, exact=False), {})
    tones = {text.partition(" ")[0]: tone for line in lines for (text, _), (_, tone) in [line]}
    assert (tones["at"], tones["lost"], tones["copies"]) == ("warn", "bad", "warn")
    assert "about 1 chunk would lose the last copy" in said_draining(lines)[4]


def test_too_few_nodes_for_the_copies_are_named():
    few = said_draining(preview_lines(replace(shared(()), storing_after=2), {}))
    assert "warning  only 2 of 3 copies per chunk possible: add a node first" in few
    assert "at risk  nothing: no file becomes unreadable" in few
    empty = said_draining(preview_lines(replace(shared(()), storing_after=0), {}))
    assert not any("add a node" in line for line in empty)


def test_the_duration_of_a_change_is_shown_only_if_known():
    assert not any("takes" in line for line in said_draining(preview_lines(FOUND, {})))
    known = said_draining(preview_lines(FOUND, {}, recent_bytes_s=1 << 20))
    assert "takes    about 1 h to copy, at the recent 1.00 MiB/s" in known
    many = shared(tuple((f"{number:064x}", 1, 2) for number in range(SHARES_MAX + 3)))
    assert "and 3 more nodes" in said_draining(preview_lines(many, {}))[-1]
    assert said_draining(preview_lines(many, {}, shares_max=0)) == said_draining(preview_lines(many, {}))[:3]


def test_the_progress_of_draining_is_computed_from_successive_reports():
    drains = drains_after({}, [DrainReport(N1, 130)], 0.0, copying=True)
    drains = drains_after(drains, [DrainReport(N1, 110)], 9.0, copying=True)
    assert drains[N1].text == "copying its files to the others", "the repair has the only estimate"
    drains = drains_after(drains, [DrainReport(N1, 100)], 10.0)
    assert drains[N1].text == "emptying it"
    drains = drains_after(drains, [DrainReport(N1, 60)], 14.0)
    assert drains[N1].text == "emptying it: 40%, 6 s to go"
    blocked = drains_after(drains, [DrainReport(N1, 60, blocked=True)], 14.0)
    assert blocked[N1].text == "too few nodes to take its files"
    drains = drains_after(drains, [DrainReport(N1, 120)], 15.0)
    assert drains[N1].text == "emptying it", "more came: it starts again"
    drains = drains_after(drains, [DrainReport(N1, 0), DrainReport(N2, -1)], 20.0)
    assert (drains[N1].text, drains[N1].safe) == (SAFE, True)
    assert (drains[N2].text, drains[N2].safe) == ("counting what is left", False)
    assert drains_after(drains, [], 21.0) == {}


def test_a_log_line_is_coloured_by_its_level_without_control_characters():
    line = log_line("12:00:00 ERROR no \x1b[2J")
    assert line[0][1] == "bad"
    assert text_of(line) == "12:00:00 ERROR no \\x1b[2J"
    assert log_line("plain")[0][1] == ""


def test_losing_last_copies_or_the_majority_is_dangerous():
    told = replace(report("n1", n3="down"), copies_found=(0, 7, 0, 93))
    view = view_of(events.LinkOpened("n1"), events.NodeReported("n1", told))
    found = consequences(view, row(view, "n1"))
    assert found.grave
    assert "Some data has only one copy" in found.lines[1]
    assert "Too few nodes would be left" in found.lines[2]


def test_a_voter_that_is_out_still_counts_towards_the_majority():
    told = report("n1", n3="down")
    told = replace(told, peers=[*told.peers[:2], replace(told.peers[2], member_state="out")])
    view = view_of(events.LinkOpened("n1"), events.NodeReported("n1", told))
    assert "Too few nodes would be left" in consequences(view, row(view, "n1")).lines[-1]


def test_stopping_all_possible_holders_of_a_chunk_is_dangerous():
    told = replace(report("n1"), copies_found=(0, 0, 5, 95))
    view = view_of(events.LinkOpened("n1"), events.NodeReported("n1", told))
    rows = [row(view, "n1"), *node_rows(view)[1:2]]
    found = consequences(view, *rows)
    assert found.grave
    assert f"on {rows[0].name} and {rows[1].name} (8.00 MiB) will be unavailable" in found.lines[0]
    assert "Some data has 2 copies or fewer" in found.lines[1]
    assert "Too few nodes would be left" in found.lines[2]


def test_unknown_effects_are_not_mentioned_and_running_transfers_are_counted():
    view, ended = healthy(), row(healthy(), "n1")
    assert consequences(ClusterView(), ended).lines == ()
    assert len(consequences(view, ended).lines) == 1
    assert "1 transfer in progress: it continues" in consequences(view, ended, moving=1).lines[-1]
    assert "2 transfers in progress: they continue" in consequences(view, ended, moving=2).lines[-1]


def test_an_address_with_a_long_port_fits_at_80_columns():
    columns = fit_names(NODE_COLUMNS_WIDE, [replace(row(healthy(), "n1"), address="192.168.1.23:39717")], 20)
    widths = {placed.column.name: placed.width for placed in fit(columns, 80 - 2 - GUTTER)}  # a frame, the cursor
    assert widths["address"] >= len("192.168.1.23:39717")


def test_nodes_elsewhere_are_shown_by_name_and_found_by_id():
    named = {N1: "attic", N2: "cellar", N3: ""}
    told = report("n1")
    told = replace(told, name="attic", peers=tuple(replace(peer, name=named[peer.node]) for peer in told.peers))
    view = view_of(events.SourceOpened("nas", can_run_nodes=False), events.NodeReported("node", told))
    rows = {row.node: row for row in node_rows(view)}
    assert [rows[node].name for node in (N1, N2, N3)] == ["attic", "cellar", N3[:12]]
    assert {row_id(view, name) for name in ("node", "attic", N1)} == {N1}
    found = parse_rows(N2[:12], NODE_COLUMNS).select(list(rows), lambda node: node_cells(rows[node], ASCII))
    assert found == [N2]


def test_the_address_of_an_unreachable_node_is_shown_once():
    down = {"liveness": "down", "addresses": ["nas:7420"], "error": "nas:7420: Connection refused"}
    told = report("n1")
    told = replace(told, peers=tuple(replace(peer, **down) if peer.node == N2 else peer for peer in told.peers))
    view = view_of(events.SourceOpened("nas", can_run_nodes=False), events.NodeReported("node", told))
    (row,) = (row for row in node_rows(view) if row.node == N2)
    assert text_of(node_cells(row, ASCII)[">address"]) == "nas:7420  Connection refused"


def test_a_rejected_node_shows_its_reason_and_no_advice_to_start_it():
    nodes = (local("n1"), local("n2"), local("n3", ProcessState.REJECTED, "the cluster has rejected it"))
    view = reduce(healthy(), events.LocalNodesListed(nodes), 1.0)
    assert text_of(node_cells(row(view, "n3"), ASCII)[">address"]).endswith("  the cluster has rejected it")
