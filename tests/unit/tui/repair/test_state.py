"""The table of background workers, and the commands that control them."""

import pytest

from dfs_tui.cluster import events
from dfs_tui.cluster.state import reduce
from dfs_tui.repair.state import (
    WorkerAt,
    WorkerRequest,
    command_line_of,
    pace_items,
    parse_worker_request,
    result_message,
    worker_cells,
    worker_items,
    worker_nodes,
    worker_rows,
    worker_state,
)
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import replace, worker_of
from tests.unit.tui.worlds import healthy

IDLE, BUSY = (worker_of("scrub", "idle", detail="30 days"), worker_of("resync", "busy", waiting=5, rate_bytes=1 << 20))


def test_busy_workers_come_first_and_a_new_report_replaces_only_its_own():
    view = reduce(healthy(), events.WorkersReported("n1", (IDLE, BUSY)), 0.0)
    view = reduce(view, events.WorkersReported("n1", (worker_of("scrub", "busy"),)), 0.0)
    assert list(worker_rows(view)) == ["n1/resync", "n1/scrub"]
    assert worker_rows(view)["n1/scrub"][1].state == "busy"
    assert worker_rows(reduce(view, events.LinkDropped("n1"), 0.0)) == {}


def test_a_row_shows_waiting_work_and_recent_errors():
    row = worker_cells("n1", BUSY, ASCII)
    assert [text_of(row[name]) for name in ("waiting", "rate", "said")] == ["5", "1.00 MiB/s", ""]
    failed = worker_of("scrub", "idle", last_error="disk \x1b[2J", last_error_s=3.0, detail="30 days")
    assert text_of(worker_cells("n1", failed, ASCII)["said"]) == "3.0 s ago: disk \\x1b[2J"
    assert text_of(worker_cells("n1", IDLE, ASCII)["said"]) == "30 days"


def test_a_paused_worker_and_one_about_to_pause_look_different():
    paused = worker_of("scrub", "paused", paused=True, pace=4.0)
    row = worker_cells("n1", paused, ASCII)
    assert [text_of(row[name]) for name in ("state", "pace")] == ["paused", "4"]
    assert worker_state(replace(paused, state="busy")) == "pausing"
    assert worker_state(replace(paused, state="stopped")) == "stopped"
    view = healthy()
    for name in ("n1", "n2"):
        view = reduce(view, events.WorkersReported(name, (paused, BUSY)), 0.0)
    assert worker_nodes(view) == [("n1", "n1"), ("n2", "n2")]


SCRUB = WorkerAt("n3", "n3", "scrub")


@pytest.mark.parametrize(
    ("typed", "wish"),
    [
        ("pause scrub n3", WorkerRequest("pause", "scrub", "n3")),
        ("resume all", WorkerRequest("resume", "all")),
        ("pace scrub 0.5", WorkerRequest("pace", "scrub", "", 0.5)),
        ("pace scrub 4 n3", WorkerRequest("pace", "scrub", "n3", 4.0)),
    ],
)
def test_a_worker_command_round_trips(typed, wish):
    assert parse_worker_request(typed.split()) == wish
    assert command_line_of(wish) == f":workers {typed}"


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("stop scrub", "Unknown worker action 'stop'"),
        ("pause", "Name the worker to pause"),
        ("pace scrub", "0 to 1000"),
        ("pace scrub fast", "0 to 1000"),
        ("pace scrub nan", "0 to 1000"),
        ("pace scrub -1", "0 to 1000"),
        ("pause scrub n1 n2", "Name only one node"),
    ],
)
def test_an_invalid_worker_command_is_explained(typed, said):
    wish = parse_worker_request(typed.split())
    assert said in wish


def test_the_result_names_workers_and_nodes_and_warns_if_repair_is_paused():
    assert result_message(WorkerRequest("pause", "scrub"), [SCRUB]) == "scrub on n3 is paused, even across restarts"
    two = [WorkerAt("n1", "n1", "resync"), WorkerAt("n3", "n3", "scrub")]
    said = result_message(WorkerRequest("pause", "all"), two)
    assert said == "resync and scrub on n1 and n3 are paused, even across restarts; repair needs it"
    assert result_message(WorkerRequest("resume", "all"), two) == "resync and scrub on n1 and n3 have resumed"
    assert "now idles 4 times as long as it works" in result_message(WorkerRequest("pace", "scrub", "", 4.0), [SCRUB])


def test_the_menu_offers_all_nodes_if_there_are_several():
    assert "pause_every" not in {item.id for item in worker_items(SCRUB, nodes=1)}
    many = worker_items(SCRUB, nodes=3)
    assert "pause_every" in {item.id for item in many}
    for items in (many, pace_items()):
        assert len({item.id for item in items}) == len(items)
