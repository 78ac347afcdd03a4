"""Transfers: progress, rates, rows and details."""

import pytest

from dfs_core.client import Transfer as NodeTransfer
from dfs_core.encoding.job_messages import Job
from dfs_tui.cluster.events import (
    JobReported,
    TransferAdvanced,
    TransferEnded,
    TransferHeld,
    TransferQueued,
)
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.transfers import state
from dfs_tui.transfers.render import time_left
from dfs_tui.transfers.state import (
    ENDED_MAX,
    TransferRow,
    Transfers,
    in_order,
    summarise,
)
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import replace, transfer_of
from tests.unit.tui.worlds import transfers_of

QUEUED = TransferQueued("own/1", Direction.STORE, "photos/", 1000, 2, frozenset(("photos/a", "photos/b")), "/pics")


def own(now: float = 0.0) -> Transfers:
    return state.apply_event({}, QUEUED, now)


def told(state: TransferState = TransferState.ACTIVE, key: str = "x", done: int = 10) -> NodeTransfer:
    return transfer_of("t1", Direction.STORE, key, state, done, 100, elapsed_s=2.0, copies={"a": 1})


def one(book: Transfers) -> TransferRow:
    (transfer,) = book.values()
    return transfer


def test_events_about_ended_or_unknown_transfers_change_nothing():
    ended = state.apply_event(own(), TransferEnded("own/1", TransferState.FAILED, "disk full"), 9.0)
    for book, name in ((ended, "own/1"), (ended, "?"), ({}, "?")):
        assert state.apply_event(book, TransferAdvanced(name, 5, 0), 10.0) == book
        assert state.apply_event(book, TransferEnded(name, TransferState.DONE), 10.0) == book


def test_a_report_about_an_own_transfer_adds_durable_bytes_but_no_row():
    book = state.apply_report(own(), told(key="photos/b"), 1.0)
    assert one(book).node_progress.chunks_by_node == {"a": 1}
    assert (one(book).node_progress.durable_bytes, one(book).durable_bytes) == (10, 0), "no more is safe than has left"
    book = state.apply_event(book, TransferAdvanced("own/1", 400, 1, stored_bytes=300), 2.0)
    assert one(book).durable_bytes == 300
    assert one(book).own


def test_a_request_belongs_to_an_own_transfer_by_its_direction_and_its_key_or_folder():
    assert state.row_of_request(own(), told(key="photos/"), 1.0)
    assert state.row_of_request(of_two_folders(), told(key="/"), 1.0)
    for other in (told(key="photos/older/"), told(key="/"), replace(told(key="photos/a"), direction="retrieve")):
        assert not state.row_of_request(own(), other, 1.0)
    mine = state.apply_event(of_two_folders(), TransferEnded("own/1", TransferState.DONE), 9.0)
    assert state.row_of_request(mine, told(TransferState.DONE, "/", 100), 60.0), "copies are made afterwards"
    assert not state.row_of_request(mine, told(key="/"), 60.0), "another program stores under the same name"


def of_two_folders() -> Transfers:
    return state.apply_event({}, replace(QUEUED, keys=frozenset(("photos/a", "notes/b"))), 0.0)


def test_the_job_of_another_program_has_one_row_through_any_node():
    job = Job("j", "store", "photos/", files=8000, size=8000, files_done=1248, bytes_done=1248, serial=1)
    book = transfers_of(JobReported("n1", job))
    for key in ("photos/", "photos/a"):
        book = state.apply_report(book, replace(told(TransferState.DONE, key), job="j", source="a"), 1.0)
    stopped = JobReported("n1", replace(job, state="stopped"))
    book = transfers_of(stopped, before=book)
    assert (one(book).state, one(book).files_done, one(book).files) == (TransferState.STOPPED, 1248, 8000)
    assert one(transfers_of(JobReported("n1", replace(job, id="repeated", serial=2)), before=book)).job.id == "repeated"
    book = transfers_of(JobReported("n2", replace(job, serial=2)), stopped, before=book)
    assert one(state.stop_lost_transfers(book, "n1", 2.0)).state is TransferState.ACTIVE


def test_all_transfers_together_take_at_least_as_long_as_the_slowest():
    book: Transfers = {}
    for name, done in (("own/1", 900), ("own/2", 100)):
        book = transfers_of(
            TransferQueued(name, Direction.STORE, "a", 1000, 1), TransferAdvanced(name, 0, 0), before=book
        )
        book = transfers_of(TransferAdvanced(name, done, 0), before=book, now=4.0)
    assert summarise(book.values(), 4.0).remaining_s == book["own/2"].job_progress.remaining_s(4.0) == 36


def test_the_number_of_ended_transfers_is_limited():
    book: Transfers = {}
    for number in range(ENDED_MAX + 5):
        name = f"own/{number}"
        book = state.apply_event(book, TransferQueued(name, Direction.STORE, "k", 1, 1), number)
        book = state.apply_event(book, TransferEnded(name, TransferState.DONE), float(number))
    assert len(book) == ENDED_MAX
    assert "own/4" not in book
    assert "own/5" in book


def book_of_all_states() -> Transfers:
    book: Transfers = {}
    for number in range(4):
        book = state.apply_event(book, TransferQueued(f"own/{number}", Direction.STORE, "k", 1000, 1), float(number))
    book = state.apply_event(book, TransferAdvanced("own/2", 0, 0), 4.0)
    book = state.apply_event(book, TransferAdvanced("own/2", 500, 0), 5.0)
    book = state.apply_event(book, TransferEnded("own/0", TransferState.FAILED, "no"), 6.0)
    return state.apply_event(book, TransferEnded("own/1", TransferState.DONE), 7.0)


def test_running_transfers_come_first():
    book = book_of_all_states()
    assert [t.id for t in in_order(book.values())] == ["own/2", "own/3", "own/1", "own/0"]


def test_the_summary_adds_up_running_transfers():
    summary = summarise(book_of_all_states().values(), 6.0)
    assert (summary.active, summary.queued, summary.failed, summary.under_way) == (1, 1, 1, 2)
    assert summary.left_bytes == 1500
    assert summary.share == 0.25
    assert summary.store_rate == pytest.approx(500)
    assert summary.remaining_s == pytest.approx(3.0)
    nothing = summarise([], 0.0)
    assert (nothing.under_way, nothing.share, nothing.remaining_s) == (0, None, None)


def test_a_lost_link_stops_only_the_transfers_reported_by_its_node():
    book = transfers_of(*(JobReported(link, Job(link, "store", "a")) for link in ("n1", "n2")), before=own())
    book = state.stop_lost_transfers(book, "n1", 2.0)
    assert {name: t.ended for name, t in book.items()} == {"own/1": False, "job/n1": True, "job/n2": False}


def test_the_mean_rate_of_a_paused_transfer_counts_from_its_continuation():
    book = transfers_of(TransferQueued("own/1", Direction.STORE, "a", 1000, 1), TransferAdvanced("own/1", 0, 0))
    for now, event in (
        (5.0, TransferAdvanced("own/1", 600, 0)),
        (5.0, TransferHeld("own/1", True)),
        (50.0, TransferHeld("own/1", False)),
        (60.0, TransferAdvanced("own/1", 600, 0)),
        (64.0, TransferEnded("own/1", TransferState.DONE)),
    ):
        book = state.apply_event(book, event, now)
    assert book["own/1"].mean_per_s == 100


def test_an_upload_in_batches_has_a_rate_and_does_not_stall_between_them():
    queued = TransferQueued("own/1", Direction.STORE, "photos/", 10**6, 1000)
    transfers = transfers_of(queued, TransferAdvanced("own/1", 0, 0, 0, ""))
    assert one(transfers).work_rate.stalled_s(5.0) is None
    batch = [TransferAdvanced("own/1", 1000 * files, files, 1000 * files, "") for files in range(61)]
    transfers = transfers_of(*batch, before=transfers, now=6.0)
    assert summarise(transfers.values(), 11.0).store_rate == pytest.approx(10_000)
    assert one(transfers).work_rate.stalled_s(26.0) == 20.0


def test_a_refused_command_loses_its_row():
    job = Job("1", "retrieve", "missing")
    book = transfers_of(JobReported("n1", job))
    assert book and not transfers_of(JobReported("n1", Job("1", "retrieve", "missing", state="refused")), before=book)


def test_time_left_is_filled_once_a_transfer_has_run_for_two_seconds():
    def left(book, now):
        return text_of(time_left(one(book), now, ASCII))

    running = Job("j", "store", "film", files=1, size=1000, bytes_done=200, elapsed_s=2.0)
    assert left(transfers_of(JobReported("n1", running), now=50.0), 50.0) == "8.0 s", "it began before the dashboard"
    book = transfers_of(replace(QUEUED, files=1), TransferAdvanced("own/1", 0, 0))
    book = state.apply_event(book, TransferAdvanced("own/1", 200, 0), 1.0)
    assert (left(book, 1.9), left(book, 2.0)) == ("", "4.0 s")
    repeated = state.apply_event(book, TransferAdvanced("own/1", 0, 0), 2.5)
    assert left(repeated, 2.5) == ASCII.dash, "a new attempt has no estimate yet"
