"""The load graphs of the nodes' machines: what they show, and that they stay still while the load does not change."""

import re

from msgspec.structs import replace

from dfs_core.client import Load
from dfs_tui.nodes.load_graphs import (
    height_for,
    load_lines,
    load_summary,
    machines,
    node_load_lines,
    overload_summary,
)
from dfs_tui.nodes.metrics_history import LoadHistory
from dfs_tui.nodes.state import NodeRow, NodeState
from dfs_tui.widgets.cells import UNICODE, text_of

IDLE = Load(processor=5, memory=30, disk=0)
BUSY = Load(processor=40, memory=30, disk=96, written_bytes_s=80 << 20, received_bytes_s=90 << 20)


def row(name: str, load: Load, state: NodeState = NodeState.UP) -> NodeRow:
    return NodeRow(name, name, state, node=name, load=load)


def drawn(rows: list[NodeRow], history: LoadHistory, now: float, height: int = 12) -> list[str]:
    return [text_of(line).rstrip() for line in load_lines(rows, history, now, 180, height, UNICODE)]


def test_a_graph_moves_only_with_new_samples():
    history = LoadHistory()
    history.record("n1", 0.0, IDLE)
    rows = [row("n1", IDLE)]
    assert drawn(rows, history, 200.0) == drawn(rows, history, 300.0)  # it never changed
    history.record("n1", 300.0, BUSY)
    history.record("n1", 310.0, IDLE)
    assert drawn(rows, history, 320.1) == drawn(rows, history, 321.9) != drawn(rows, history, 322.1)


def test_a_node_that_has_reported_no_load_says_so():
    lines = drawn([row("n1", IDLE), row("old", Load())], LoadHistory(), 10.0)
    assert any(line.startswith("old") and "has just started" in line for line in lines)
    assert "has just started" in load_summary(Load(), UNICODE)
    assert "just started" in text_of(node_load_lines(row("old", Load()), LoadHistory(), 1.0, 40, 9, UNICODE)[0])


def test_overloaded_machines_come_first():
    rows = [row(f"n{number}", IDLE) for number in range(1, 40)] + [row("slow", BUSY), row("off", BUSY, NodeState.DOWN)]
    assert overload_summary(rows) == "slow: disk busy 96 %"
    lines = drawn(rows, LoadHistory(), 10.0, height=6)
    assert len(lines) == 6  # the headings, and five of forty
    assert lines[0].startswith("TOP 5 OF 40 ")
    assert lines[1].startswith("slow")
    assert not overload_summary([row("n1", IDLE)])


def test_nodes_on_one_machine_share_its_graphs_and_have_their_own_numbers():
    rows = []
    for number, where in enumerate(("127.0.0.1:3000", "127.0.0.1:7000", "10.0.0.9:7420", "10.0.0.9:7421"), 1):
        load = replace(BUSY, own_processor=10 * number, own_memory_bytes=number << 26)
        rows.append(replace(row(f"n{number}", load), address=where))
    assert overload_summary(rows[:2]) == "this machine: disk busy 96 %"
    assert [machine.name for machine in machines(rows)] == ["this machine", "n3", "n4"], "two behind one router"
    lines = drawn(rows[:2], LoadHistory(), 10.0)
    processors = [" ".join(line[:30].split()) for line in lines[1:4]]
    assert processors == ["this machine 40 %", "n1 10 %", "n2 20 %"]
    assert "64.0 MiB" in lines[2] and "128 MiB" in lines[3]
    assert "90.0 MiB/s" in lines[1], "the network is the machine's"
    assert not any("/s" in line for line in lines[2:])


def test_an_overloaded_disk_of_one_node_is_shown_although_others_share_its_machine():
    history = LoadHistory()
    calm = replace(BUSY, disk=3, written_bytes_s=0)
    rows = [replace(row(name, load), address="127.0.0.1:1") for name, load in (("n1", calm), ("n2", BUSY))]
    for each in rows:
        history.record(each.node, 0.0, each.load)
    assert overload_summary(rows) == "n2: disk busy 96 %"
    lines = drawn(rows, history, 1.0)
    assert [line.count(" 96 %") for line in lines[1:4]] == [1, 0, 1]
    assert " 3 %" in lines[2]
    alone = drawn([row("n2", BUSY)], history, 1.0, height=len(lines))
    assert lines[1].count("█") == alone[1].count("█"), "the graph is that of the busiest disk"


def test_the_graphs_of_all_machines_line_up_in_time():
    history = LoadHistory()
    history.record("old", 0.0, IDLE)
    history.record("new", 90.0, IDLE)
    for name in ("old", "new"):
        history.record(name, 94.0, BUSY)
        history.record(name, 98.0, IDLE)
    lines = drawn([row("old", IDLE), row("new", IDLE)], history, 100.0, height=5)
    old, new = (next(line for line in lines if line.startswith(name)) for name in ("old", "new"))
    peaks = [[at for at, sign in enumerate(line) if sign in "█▇"] for line in (old, new)]
    assert peaks[0] == peaks[1] != []


def test_a_time_without_reports_stays_blank_in_a_graph():
    history = LoadHistory()
    for at, load in ((0.0, BUSY), (20.0, Load()), (40.0, BUSY)):
        history.record("n1", at, load)
    graph = drawn([row("n1", BUSY)], history, 50.0)[-1]
    processor = graph[27:53]
    assert re.fullmatch("█+.? {5,}.?█+", processor.strip())


def test_a_graph_is_full_as_soon_as_there_is_a_sample():
    history = LoadHistory()
    history.record("n1", 0.0, BUSY)
    graph = drawn([row("n1", BUSY)], history, 1.0)[-1]
    assert graph.count("█") > 90


def test_in_a_narrow_panel_each_graph_has_one_number():
    lines = [text_of(line) for line in load_lines([row("n1", BUSY)], LoadHistory(), 1.0, 106, 2, UNICODE)]
    assert lines[1].replace("▁", "").split() == ["n1", "40", "%", "30", "%", "96", "%", "90.0", "MiB/s"]
    assert max(map(len, lines)) <= 106


def test_the_panel_is_as_high_as_what_it_shows():
    for count in range(1, 30):
        for most in (8, 14, 22):
            rows = [row(f"n{number}", IDLE) for number in range(count)]
            height = height_for(rows, most)
            assert height - 1 <= len(drawn(rows, LoadHistory(), 1.0, height)) <= height <= most
