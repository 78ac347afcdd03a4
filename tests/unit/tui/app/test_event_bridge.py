"""The bridge between a source and the screen."""

import asyncio
from unittest import mock

import pytest

from dfs_tui.app.event_bridge import SAMPLE_S, SAMPLES, Bridge
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Direction, Level, TransferState
from dfs_tui.cluster.source import SourceError
from dfs_tui.transfers.actions import dropped_paths
from dfs_tui.transfers.own_job import FAILURES_LOGGED_MAX
from dfs_tui.transfers.state import UploadRequest
from dfs_tui.transfers.tasks import LARGE_CONCURRENCY, SMALL_BYTES, SMALL_CONCURRENCY
from dfs_tui.transfers.upload_plan import PlannedUpload
from dfs_tui.widgets.cells import ASCII
from tests.support.virtual_time import settle
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.worlds import HandClock, notes


class Scripted(GeneratedSource):
    """A source whose stores and retrieves do what the test says."""

    def __init__(self):
        super().__init__(GeneratedCluster(seed=1, keys_wanted=1, busy=False), HandClock())
        self.under_way = self.most = 0
        self.stored = []
        self.refuses = lambda key: False
        self.goes_on = asyncio.Event()
        self.goes_on.set()

    async def store_one(self, item, moved):
        self.under_way += 1
        self.most = max(self.most, self.under_way)
        try:
            moved(item.size_bytes // 2)
            await asyncio.sleep(0)
            await self.goes_on.wait()
            if self.refuses(item.key):
                raise SourceError("unreadable")
            self.stored.append(item.key)
        finally:
            self.under_way -= 1


@pytest.fixture
def source():
    return Scripted()


@pytest.fixture
def bridge(source):
    return Bridge(source, HandClock())


@pytest.fixture
def upload(tmp_path):
    def request(count, size_bytes=10, name="d"):
        (tmp_path / name).mkdir(exist_ok=True)
        for number in range(count):
            (tmp_path / name / f"f{number}").write_bytes(bytes(size_bytes))
        path, key = str(tmp_path / name), f"{name}/"
        return UploadRequest(PlannedUpload((path,), "", key, frozenset({key}), count, count * size_bytes), path)

    return request


def transfer(bridge):
    bridge.pump()
    (found,) = bridge.transfers.values()
    return found


def test_only_messages_of_the_dashboard_reach_the_message_line(bridge):
    bridge.receive(events.Noted(Level.INFO, "of a node", "n1"))
    bridge.note(Level.WARNING, "of the dashboard")
    bridge.pump()
    assert [note.text for note in bridge.take_notices()] == ["of the dashboard"]
    assert bridge.take_notices() == []


def test_idle_periods_leave_no_gap_in_the_graph(source):
    clock = HandClock()
    bridge = Bridge(source, clock)
    bridge.pump()
    for pause_s in (1.25, 0.75, 3.0):
        clock.time += pause_s
        bridge.pump()
    assert len(bridge.view_model(ASCII).samples) == 1 + 5.0 / SAMPLE_S
    clock.time += 1e6
    bridge.pump()
    assert len(bridge.view_model(ASCII).samples) == SAMPLES


async def test_a_folder_is_stored_with_limited_concurrency_and_counted(bridge, source, upload):
    await bridge.own_transfers.store(upload(50))
    done = transfer(bridge)
    assert sorted(source.stored) == sorted(f"d/f{number}" for number in range(50))
    assert source.most == SMALL_CONCURRENCY
    assert (done.state, done.files_done, done.done_bytes) == (TransferState.DONE, 50, 500)
    assert notes(bridge) == ["Stored d/ (50 files); z undoes it"]


async def test_all_transfers_share_a_limited_concurrency(bridge, source, upload):
    await asyncio.gather(*(bridge.own_transfers.store(upload(5, SMALL_BYTES, name)) for name in "abcd"))
    assert source.most == LARGE_CONCURRENCY
    assert len(source.stored) == 20


async def test_a_failed_file_is_named_and_the_others_are_stored(bridge, source, upload):
    source.refuses = lambda key: key == "d/f1"
    await bridge.own_transfers.store(upload(3))
    failed = transfer(bridge)
    assert (failed.state, failed.files_done, failed.done_bytes) == (TransferState.FAILED, 2, 20)
    assert failed.text == "1 of 3 files were not stored: unreadable"
    assert "d/f1 was not stored: unreadable" in notes(bridge)
    before = len(notes(bridge))
    source.refuses = lambda key: True
    await bridge.own_transfers.store(upload(100))
    assert len(notes(bridge)) == before + FAILURES_LOGGED_MAX + 1, "many failures are summarised"


async def test_an_error_that_concerns_every_file_ends_the_upload(bridge, source, upload):
    source.call = mock.AsyncMock(side_effect=SourceError("no majority"))
    assert not await bridge.own_transfers.store(upload(200))
    assert notes(bridge) == ["d/: 200 of 200 files were not stored: no majority"]
    assert transfer(bridge).text == "200 of 200 files were not stored: no majority"


async def test_a_cancelled_upload_reports_the_stored_files(bridge, source, upload):
    source.goes_on.clear()
    task = asyncio.create_task(bridge.own_transfers.store(upload(3)))
    await settle()
    name = transfer(bridge).id
    assert bridge.own_transfers.cancel(name)
    await asyncio.gather(task, return_exceptions=True)
    assert transfer(bridge).state is TransferState.CANCELLED
    assert transfer(bridge).files_done == 0
    assert not bridge.own_transfers.cancel(name)
    assert source.under_way == 0


async def test_a_drop_from_a_disk_that_hangs_is_reported(bridge, monkeypatch):
    hangs = mock.AsyncMock(side_effect=SourceError("the disk did not answer"))
    monkeypatch.setattr("dfs_tui.cluster.local_fs.with_deadline", hangs)
    assert await dropped_paths(bridge, "/x") == ()
    assert notes(bridge) == ["the disk did not answer"]


def test_a_rate_uses_the_time_of_the_events_and_not_of_the_drawing(source):
    clock = HandClock()
    bridge = Bridge(source, clock)
    bridge.receive(events.TransferQueued("own/1", Direction.STORE, "a", 1000, 1))
    for step in range(5):
        bridge.receive(events.TransferAdvanced("own/1", step * 100, 0))
        clock.time += 0.1
    assert transfer(bridge).rate.per_s == pytest.approx(1000)
