"""The display of repair progress, the repair limit and under-replicated keys."""

import pytest

from dfs_core.client import Repair
from dfs_tui.cluster.events import KeyStored, LocalNodesListed, NodeReported, SourceOpened
from dfs_tui.cluster.shared_value_types import ProcessState
from dfs_tui.cluster.state import reduce
from dfs_tui.files.folder_rows import RowTotals
from dfs_tui.repair.render import (
    UnderReplicatedKeys,
    limit_line,
    next_limit,
    outlook,
    repair_summary,
    surplus_lines,
    under_replicated_cells,
)
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import entry_of, replace
from tests.unit.tui.worlds import WALL_S, healthy, index_of, local, picture_of, report, view_of

SHORT = replace(
    report("n1"), copies_found=(1, 0, 30, 60, 9), under_chunks=31, repair=Repair(100, 31, 31 << 20, 1 << 20, 31.0)
)


def test_surplus_copies_are_shown_with_the_reason_and_the_advice():
    kept = replace(SHORT, surplus_copies=9, surplus_wait="they are kept until noon, in case n3 leaves → free them")
    lines = ["9 surplus copies", "they are kept until noon,", "in case n3 leaves", "→ free them"]
    assert [text_of(line) for line in surplus_lines(kept)] == lines
    assert surplus_lines(SHORT) == []


def test_the_short_form_names_missing_copies_even_before_repair_starts():
    assert "31 chunks under-replicated" in text_of(repair_summary(SHORT, ASCII))
    busy = replace(SHORT, under_chunks=187_243, repair=Repair(187_243, 99_000, 128 << 30, 3 << 30, 200.0))
    assert len(text_of(repair_summary(busy, ASCII))) < 80
    blocked = replace(SHORT, repair=Repair(100, 31, 31 << 20, waits_for=["n3"]))
    assert text_of(repair_summary(blocked, ASCII)).endswith("31.0 MiB, waiting for space on n3")
    assert text_of(repair_summary(replace(busy, under_chunks=0), ASCII)).startswith(f"{ASCII.repair} moving copies")
    waiting = replace(SHORT, repair=Repair())
    assert text_of(repair_summary(waiting, ASCII)) == "! 31 chunks under-replicated"
    assert repair_summary(report("n1"), ASCII) == ()


MIB = 1 << 20


@pytest.mark.parametrize(
    ("limit", "step", "rate", "then"),
    [
        (80 * MIB, -1, 0, 64 * MIB),
        (64 * MIB, -1, 0, 32 * MIB),
        (80 * MIB, 1, 0, 128 * MIB),
        (1024 * MIB, 1, 0, 0),
        (0, 1, 0, 0),
        (0, -1, 50.0 * MIB, 32 * MIB),
        (0, -1, 0, 1024 * MIB),
        (0, -1, 1000.0, MIB),
        (MIB, -1, 0, MIB),
        (1000, -1, 0, 1000),
        (1000, 1, 0, MIB),
    ],
)
def test_the_repair_limit_changes_by_powers_of_two(limit, step, rate, then):
    assert next_limit(limit, step, rate) == then


def test_the_repair_limit_names_no_shortcut_where_none_works():
    assert [text_of(line) for line in limit_line(0, changeable=False)] == ["repair speed unlimited"]
    assert limit_line(-1, changeable=True) == []


def test_without_a_majority_the_advice_names_a_node_that_votes():
    gone = LocalNodesListed((local("n1", ProcessState.KILLED), local("n2", ProcessState.KILLED), local("n3")))
    alone = report("n3", leader="", n1="down", n2="down")
    first, *voters = alone.peers
    alone = replace(alone, peers=[replace(first, voter=False), *voters], voters=[peer.node for peer in voters])
    view = view_of(SourceOpened("local", can_run_nodes=True), gone, NodeReported("n3", alone))
    assert [*map(text_of, outlook(picture_of(view)))] == ["To store files again: start n2"]


def test_too_few_nodes_for_the_copies_are_named_instead_of_the_limit():
    gone = LocalNodesListed((local("n1"), local("n2"), local("n3", ProcessState.KILLED)))
    short = replace(report("n1", n3="down"), under_chunks=7)
    view = reduce(reduce(healthy(), gone, 1.0), NodeReported("n1", short), 1.0)

    def said(**changes: object) -> str:
        return "".join(map(text_of, outlook(replace(picture_of(view), nodes_to_start=["n3"], **changes))))

    assert said() == "Too few nodes for more copies: S starts n3, A adds one"
    assert said(working_key=lambda _: "") == "Too few nodes for more copies: start n3 or add one"
    leaderless = view
    for name in ("n1", "n2", "n3"):
        leaderless = reduce(leaderless, NodeReported(name, replace(short, leader="")), 2.0)
    assert said(view=leaderless) == "To store files again: S starts n3"
    enough = NodeReported("n1", replace(short, copies=2, repair=Repair(7, 7, 7 << 20, 1e6, 7.0), repair_limit=1 << 20))
    assert said(view=reduce(view, enough, 2.0)) == "repair speed up to 1.00 MiB/s per node  :repair 80M limits it"
    assert outlook(picture_of(healthy())) == [], "there is nothing to limit"


def test_a_locked_node_gets_no_advice_to_start_it():
    locked = LocalNodesListed((local("n1"), local("n2"), local("n3", ProcessState.LOCKED)))
    short = replace(report("n1", n3="down"), under_chunks=7)
    view = reduce(reduce(healthy(), locked, 1.0), NodeReported("n1", short), 1.0)
    assert outlook(picture_of(view)) == []


def test_keys_with_the_fewest_copies_come_first_and_uncounted_ones_are_omitted():
    index = index_of(*(entry_of(name, 1, 5, 0.0, copies) for name, copies in zip("abcd", (2, 1, 3, -1), strict=True)))
    weakest, picture = UnderReplicatedKeys(), picture_of(healthy(), index)
    assert weakest.rows(picture) == ["b", "a"]
    assert weakest.summary(picture) == "at least 2 files"
    index.apply([KeyStored(entry_of(name, 1, 5, 0.0, 3)) for name in "bd"], WALL_S)
    assert (weakest.rows(picture), weakest.summary(picture)) == (["a"], "1 file")
    index.apply([KeyStored(entry_of(f"many/{number}", 1, 5, 0.0, 2)) for number in range(1000)], WALL_S)
    assert (len(weakest.rows(picture)), weakest.summary(picture)) == (200, "1,001 files, 200 shown")


def test_a_file_in_the_catalog_needs_no_copy_on_a_vault():
    status = report("n1")
    vault = replace(status.peers[1], node="4" * 64, role="vault")
    view = reduce(healthy(), NodeReported("n1", replace(status, copies=4, peers=[*status.peers, vault])), 1.0)
    small = {key: replace(entry_of(key, 1, 5, 0.0, 3), chunks=0) for key in ("a/small", "b/small")}
    large = entry_of("b/large", 1, 5, 0.0, 3)
    weakest, picture = UnderReplicatedKeys(), picture_of(view, index_of(small["a/small"], large, small["b/small"]))
    assert (weakest.rows(picture), weakest.summary(picture)) == (["b/large"], "1 file")
    assert [picture.wanted.of_file(each) for each in (small["a/small"], large)] == [3, 4]
    totals = RowTotals(picture.keys.entries, picture.wanted)
    assert [(totals[row].copies, totals[row].wanted) for row in ("a/", "b/")] == [(3, 3), (3, 4)]


def test_a_row_shows_its_copies():
    assert text_of(under_replicated_cells(entry_of("\x1b", 1, 5, 0.0, 1), 3, ASCII)["said"]) == "1 of 3"
    assert text_of(under_replicated_cells(entry_of("\x1b", 1, 5, 0.0, 1), 3, ASCII)["key"]) == "\\x1b"
