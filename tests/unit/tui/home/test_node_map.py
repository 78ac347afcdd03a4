"""The map of the Home view: where cards and lines go, and what they say about nodes and connections."""

from itertools import combinations, pairwise, product

import pytest
from rich.cells import cell_len

from dfs_tui.cluster import events
from dfs_tui.cluster.state import reduce
from dfs_tui.home.cards import card
from dfs_tui.home.diagram import WireStyle, diagram
from dfs_tui.home.layouts import CARDS_MAX, lay_out
from dfs_tui.home.node_map import connection_count, connection_strip
from dfs_tui.nodes.metrics_history import Traffic
from dfs_tui.nodes.state import NodeRow, NodeState, node_rows
from dfs_tui.peers.pairs import Pairs, PairState
from dfs_tui.widgets.cells import ASCII, UNICODE, text_of
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import IDS, healthy, peers, picture_of, report, view_of


def cells_of(path):
    """Return the cells of a path between its two cards."""
    cells = set()
    for (x, y), (to_x, to_y) in pairwise(path.corners):
        assert x == to_x or y == to_y
        cells.update(product(range(min(x, to_x), max(x, to_x) + 1), range(min(y, to_y), max(y, to_y) + 1)))
    return cells - {path.corners[0], path.corners[-1]}


@pytest.mark.parametrize("count", range(1, CARDS_MAX + 1))
def test_every_pair_has_a_line_of_its_own_at_every_size(count):
    assert bool(lay_out(count, 43, 10)) == (count < CARDS_MAX), "the map of an 80x24 terminal while a node is offline"
    for width, height in product(range(30, 130, 1 if count == CARDS_MAX else 3), (7, 10, 12, 15, 19, 28)):
        if (layout := lay_out(count, width, height)) is None:
            continue
        assert sorted(path[:2] for path in layout.paths) == list(combinations(range(count), 2))
        lines = [cells_of(path) for path in layout.paths]
        assert all(lines)
        assert sum(len(one & other) for one, other in combinations(lines, 2)) == (count == 5)
        corners = [corner for box in layout.boxes for corner in ((box.left, box.top), (box.right, box.bottom))]
        assert all(0 <= x < width and 0 <= y < height for x, y in set(corners).union(*lines))
        assert not any(box.contains(*at) for box in layout.boxes for at in set().union(*lines))
        for path in layout.paths:
            assert layout.boxes[path.start].contains(*path.corners[0])
            assert layout.boxes[path.end].contains(*path.corners[-1])


def two_nodes(wire, frame=0, glyphs=ASCII, name="n1"):
    layout = lay_out(2, 48, 3)
    row = NodeRow("id", name, NodeState.UP, size_bytes=3, free_bytes=1, capacity_bytes=100)
    cards = tuple(card(row, box[2:], glyphs, selected=False, focused=False) for box in layout.boxes)
    return [text_of(line) for line in diagram(layout, cards, (wire,), (48, 3), glyphs, frame)]


def test_each_state_of_a_line_has_its_own_shape_and_arrows_move_with_the_data():
    def line(*how):
        return two_nodes(*how)[1][16:32]

    assert line(WireStyle(PairState.IDLE)) == "-" * 16
    assert line(WireStyle(PairState.BROKEN)) == "...... X ......."
    assert [line(WireStyle(PairState.BUSY), frame) for frame in (0, 1)] == ["=====>=====>====", ">=====>=====>==="]
    assert line(WireStyle(PairState.BUSY, backwards=True), 1) == "===<=====<=====<"


def test_a_card_counts_only_the_space_that_its_disk_has_left_and_keeps_its_shape_with_any_name():
    lines = two_nodes(WireStyle(PairState.IDLE), glyphs=UNICODE, name="写真 e\u0301\x1b[31m and more")
    assert "75%" in lines[1]
    assert [cell_len(line) for line in lines] == [48] * 3
    assert "\x1b" not in lines[0]


def test_a_vault_that_votes_is_called_a_witness():
    seen = [replace(peer, role="vault", voter=at == 1) if at else peer for at, peer in enumerate(peers("n1"))]
    rows = node_rows(view_of(events.NodeReported("n1", replace(report("n1"), peers=seen))))
    assert sorted(row.duty for row in rows) == ["leader", "vault", "witness"]


def states(view, traffic=None, now=1.0):
    rows = sorted(node_rows(view), key=lambda row: row.address)
    pairs = Pairs(view, traffic or Traffic(), now)
    return [pairs.between(one, other) for one, other in combinations(rows, 2)]


def test_one_watched_node_tells_which_connections_between_the_others_are_broken():
    seen = [replace(peer, unheard_by=[IDS["n3"]]) if peer.node == IDS["n2"] else peer for peer in peers("n1")]
    view = view_of(events.NodeReported("n1", replace(report("n1"), peers=seen)))
    assert [pair.state for pair in states(view)] == [PairState.IDLE, PairState.IDLE, PairState.BROKEN]
    view = reduce(view, events.LinkLost("n1", "silent", 9.0), 1.0)
    assert {pair.state for pair in states(view)} == {PairState.UNKNOWN}


def test_a_connection_is_busy_only_while_its_counters_grow():
    view, traffic = healthy(), Traffic()

    def rates(now, received):
        nonlocal view
        seen = [replace(peer, received_bytes=received if peer.node == IDS["n2"] else 0) for peer in peers("n1")]
        view = reduce(view, events.NodeReported("n1", replace(report("n1"), peers=seen)), now)
        traffic.observe(view)
        return [pair.bytes_s for pair in states(view, traffic, now)]

    assert rates(0.0, 5_000_000) == [0, 0, 0]
    assert rates(2.0, 7_000_000) == [-1_000_000, 0, 0]
    assert not any(pair.bytes_s for pair in states(view, traffic, 60.0)), "an old report"
    n1, n2, _ = rows = sorted(node_rows(view), key=lambda row: row.address)
    pairs = Pairs(view, traffic, 2.0)
    assert [text_of(connection_strip(row, rows, pairs, 5, ASCII)) for row in (n1, n2)] == ["  < +", ">   +"]
    assert rates(4.0, 7_004_000) == [0, 0, 0], "heartbeats"


def test_a_symbol_for_several_connections_shows_the_broken_one():
    view = healthy()
    rows = [*node_rows(view) * 33, NodeRow("dead", "dead", NodeState.KILLED)]
    pairs = Pairs(view, picture_of(view).traffic, 1.0)
    assert text_of(connection_strip(rows[0], rows, pairs, 10, ASCII)) == "+++++++++X"


async def test_cards_are_clicked_and_files_are_marked_retrieved_and_opened_on_the_first_screen():
    async with dashboard(size=(80, 24), nodes=3, folders=True) as drive:
        await drive.click("n3")
        assert drive.app.pane.selected_node() == "n3"
        newest = sorted(drive.cluster.keys, key=lambda key: -drive.cluster.keys[key].entry.stored_ms)
        await drive.press("r")
        assert [entry.key for entry in drive.app.lists.selected_newest()] == newest[:1]
        assert len(drive.app.screen_stack) == 2
        await drive.press("escape", "tab", "space", "space", "r")
        assert "Retrieve 2 files" in drive.text
        await drive.press("escape", "a")
        assert len(drive.app.screen_stack) == 1, "a key for nodes does nothing while a file is selected"
        await drive.press("enter")
        await drive.sees(f"History of {newest[2]}")


@pytest.mark.parametrize("view", ["1", "2"])
async def test_a_dead_node_comes_first_and_the_cursor_stays_on_its_node(view):
    async with dashboard(size=(80, 24), nodes=20) as drive:
        await drive.press(view, "j")
        table = drive.app.pane.main_table()
        drive.cluster.kill("n19")
        await drive.sees("killed")
        assert table.ids_on_screen[:4] == ["n19", "n1", "n2", "n3"]
        assert table.cursor_id == "n2"
        await drive.press("G")
        await drive.sees("n19 needs attention")


async def test_a_small_window_always_has_the_nodes_the_files_and_the_transfers():
    async with dashboard(size=(80, 24)) as drive:
        boxes = ("─ Cluster ─", "─ Newest files ─", "─ Transfers ─")
        assert all(box in drive.text for box in boxes)
        assert "n1 started" in drive.text
        drive.cluster.kill("n2")
        await drive.sees("too few copies")
        assert all(box in drive.text for box in boxes)


async def test_after_a_removal_the_cursor_returns_to_this_machine():
    async with dashboard() as drive:
        rows = [NodeRow(name, name, NodeState.UP, is_own=name == "own") for name in ("dead", "other", "own")]
        await drive.press("2")
        table = drive.app.pane.main_table()
        table.set_nodes(rows, lambda _: {}, ())
        table.select("dead")
        table.set_nodes(rows[1:], lambda _: {}, ())
        assert table.cursor_id == "own"


@pytest.mark.parametrize(("width", "size"), [(20, "25.2 MiB"), (16, "25 MiB"), (12, "25M")])
def test_a_narrow_card_shortens_its_figures_and_keeps_its_state_and_uptime(width, size):
    row = NodeRow("id", "n1", NodeState.UP, size_bytes=26_424_115, capacity_bytes=1 << 30, up_s=17 * 60.0)
    _, state, _, uptime, _ = map(text_of, card(row, (width, 5), UNICODE, selected=False, focused=False).lines)
    assert state.strip("│ ").split(maxsplit=2) == ["●", "up", size]
    assert uptime.strip("│ ").endswith(" 17 min")


@pytest.mark.parametrize(("dead", "expected"), [(2, ("2 of 4", "")), (3, ("2 of 5", "bad"))])
def test_a_node_that_reaches_less_than_half_of_the_others_stands_out(dead, expected):
    view = healthy()
    rows = [*node_rows(view), *(NodeRow(f"dead{n}", "dead", NodeState.KILLED) for n in range(dead))]
    assert connection_count(rows[0], rows, Pairs(view, Traffic(), 1.0)) == (expected,)
