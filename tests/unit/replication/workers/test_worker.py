"""Background workers: pace, pause, errors and reports."""

import asyncio
import datetime
from unittest.mock import Mock

import pytest

from dfs_core.errors import InvalidInput, NoMajority, StoreFull
from dfs_core.replication.workers.worker import (
    ERROR_BACKOFF_S_MAX,
    PACE_DEFAULT,
    PACE_MAX,
    REST_S_MAX,
    Hours,
    WorkerPool,
    WorkerRunner,
    WorkerStats,
)
from tests.support.clock import ManualClock
from tests.support.context import Heard, context
from tests.support.virtual_time import advance_until, settle

from ..chunk_world import KeptInMemory, cancel


async def pass_time(clock, seconds):
    """And let every worker go as far as it can."""
    clock.advance(seconds)
    await settle()


class Diligent:
    """Does what is in `work`: a number of seconds that a step takes, or an error it raises. Waits when it is empty."""

    def __init__(self, clock, name="diligent"):
        self.name = name
        self.stats = WorkerStats()
        self.work: list[float | Exception] = []
        self.stepped = 0
        self._wake, self._clock = asyncio.Event(), clock

    def give(self, *work):
        self.work += work
        self._wake.set()

    async def step(self):
        self._wake.clear()
        self.stepped += 1
        if not self.work:
            return False
        next_one = self.work[0]
        if isinstance(next_one, Exception):
            self.work.pop(0)
            raise next_one
        if next_one:
            await self._clock.sleep(next_one)
        self.work.pop(0)
        self.stats.done += 1
        return True

    async def wait(self):
        await self._wake.wait()


class Bench:
    """A worker, what runs it, and its time."""

    def __init__(self):
        self.clock = ManualClock()
        self.worker = Diligent(self.clock)
        self.runner = WorkerRunner(self.worker, self.clock, pace=2.0)
        self.running = asyncio.create_task(self.runner.run())

    @property
    def state(self):
        return self.runner.status().state


@pytest.fixture
async def bench():
    made = Bench()
    await settle()
    yield made
    await cancel(made.running)


async def test_a_worker_sleeps_after_a_step_in_proportion_to_its_pace_up_to_a_limit(bench):
    bench.worker.give(3.0, 10_000.0, 1.0)
    await bench.clock.sleeping()
    assert bench.state == "busy"
    await pass_time(bench.clock, 3.0)
    assert (bench.state, bench.worker.stats.done) == ("resting", 1)
    await pass_time(bench.clock, 5.9)
    assert (bench.state, bench.worker.stepped) == ("resting", 2)
    await pass_time(bench.clock, 0.1)
    assert (bench.state, bench.worker.stepped) == ("busy", 3)
    await pass_time(bench.clock, 10_000.0)
    assert bench.state == "resting"
    await pass_time(bench.clock, REST_S_MAX)
    assert bench.state == "busy"


@pytest.mark.parametrize(
    ("is_late", "pace", "state"),
    [(False, PACE_DEFAULT, "resting"), (True, PACE_DEFAULT, "busy"), (True, 2.0, "resting")],
)
async def test_a_late_worker_sleeps_only_if_its_pace_was_raised(bench, is_late, pace, state):
    bench.runner.set_pace(pace)
    bench.worker.stats.is_late = is_late
    bench.worker.give(3.0, 3.0)
    await settle()
    await pass_time(bench.clock, 3.0)
    assert (bench.state, bench.worker.stats.done) == (state, 1)


async def test_a_worker_with_pace_zero_never_sleeps_but_lets_others_run(bench):
    bench.runner.set_pace(0.0)
    bench.worker.give(*[0.0] * 5)
    await settle()
    assert (bench.worker.stats.done, bench.state) == (5, "idle")


@pytest.mark.parametrize("pace", [-0.1, PACE_MAX + 1, float("nan"), float("inf")])
async def test_an_invalid_pace_is_refused(bench, pace):
    with pytest.raises(ValueError, match="pace"):
        bench.runner.set_pace(pace)
    assert bench.runner.pace == 2.0


async def test_a_paused_worker_finishes_its_step_and_starts_no_other(bench):
    bench.worker.give(3.0, 3.0)
    await bench.clock.sleeping()
    bench.runner.pause()
    assert (bench.state, bench.runner.status().paused) == ("busy", True)
    await pass_time(bench.clock, 3.0)
    assert (bench.state, bench.worker.stats.done) == ("paused", 1)
    await pass_time(bench.clock, 1000.0)
    assert bench.worker.stats.done == 1
    bench.runner.resume()
    await bench.clock.sleeping()
    assert bench.state == "busy"
    await pass_time(bench.clock, 3.0)
    assert bench.state == "resting"
    bench.runner.pause()
    await settle()
    assert bench.state == "paused"


async def test_run_now_ends_the_sleep_of_a_worker_but_not_its_pause(bench):
    bench.worker.give(3.0)
    await bench.clock.sleeping()
    await pass_time(bench.clock, 3.0)
    bench.worker.give(1.0, 1.0)
    bench.runner.run_now()
    await settle()
    assert bench.state == "busy"
    bench.runner.run_now()  # during a step: it does not rest after that
    await pass_time(bench.clock, 1.0)
    assert bench.state == "busy"
    bench.runner.pause()
    await pass_time(bench.clock, 1.0)
    stepped = bench.worker.stepped
    bench.runner.run_now()
    await settle()
    assert (bench.state, bench.worker.stepped) == ("paused", stepped)


async def test_a_worker_with_hours_works_only_then_unless_a_run_is_requested(bench):
    bench.clock.set_wall(datetime.datetime(2026, 12, 22, 12, 0).timestamp())
    bench.runner.set_hours(Hours.parse("22-6"))
    bench.runner.set_pace(0.0)
    bench.worker.give(0.0)
    await settle()
    assert bench.worker.stats.done == 0
    bench.runner.run_now()
    await settle()
    assert bench.worker.stats.done == 1
    bench.worker.give(0.0)
    for _ in range(9):
        await pass_time(bench.clock, 3600)
    assert bench.worker.stats.done == 1, "it is 21 h"
    await pass_time(bench.clock, 3601)
    assert bench.worker.stats.done == 2


@pytest.mark.parametrize("text", ["", "6", "6-6", "24-6", "1-25", "a-b", "1-6-7", "-1-6"])
def test_malformed_hours_are_refused(text):
    with pytest.raises(InvalidInput):
        Hours.parse(text)


async def test_an_expected_error_is_shown_and_retried_with_growing_pauses_until_a_success(bench):
    assert (bench.runner.status().last_error, bench.runner.status().last_error_s) == ("", -1.0)
    bench.worker.give(StoreFull("no room"), *[NoMajority([])] * 9)
    await settle()
    assert bench.state == "resting"
    assert "no room" in bench.runner.status().last_error
    waited = []
    while bench.worker.work:
        before, started = len(bench.worker.work), bench.clock.now()
        while len(bench.worker.work) == before:
            await pass_time(bench.clock, 0.5)
        waited.append(bench.clock.now() - started)
    assert waited == [1.0, 2.0, 4.0, 8.0, 16.0, *[ERROR_BACKOFF_S_MAX] * 4]
    await pass_time(bench.clock, ERROR_BACKOFF_S_MAX)
    status = bench.runner.status()
    assert (status.state, status.last_error_s) == ("idle", ERROR_BACKOFF_S_MAX), "the last error stays to be seen"
    bench.worker.give(StoreFull("no room"))
    await settle()
    await pass_time(bench.clock, 1.0)
    assert bench.state == "idle"


class CrewBench:
    """Two workers under one crew."""

    def __init__(self):
        self.state, self.clock = KeptInMemory(), ManualClock()
        self.events = Heard()
        self.first, self.second = Diligent(self.clock, "first"), Diligent(self.clock, "second")
        self.crew = WorkerPool(context(clock=self.clock, events=self.events), self.state)
        self.crew.add(self.first)
        self.crew.add(self.second, pace=7.0)
        self.running = asyncio.create_task(self.crew.run())


@pytest.fixture
async def crew():
    made = CrewBench()
    await settle()
    assert made.crew.status("second").state == "idle"
    yield made
    await cancel(made.running)


async def test_a_pause_applies_even_if_it_cannot_be_saved(crew, monkeypatch):
    monkeypatch.setattr(crew.state, "put", Mock(side_effect=StoreFull("no room")))
    with pytest.raises(StoreFull):
        await crew.crew.set("first", "pause")
    await settle()
    assert crew.crew.status("first").state == "paused"


async def test_a_command_just_after_the_start_changes_the_saved_settings(crew):
    await crew.crew.set("first", "pause")
    restarted = WorkerPool(context(clock=crew.clock, events=crew.events), crew.state)
    restarted.add(Diligent(crew.clock, "first"))
    await restarted.set("first", "pace", 3.0)
    assert restarted.problems(), "it is still paused"


async def test_changes_are_published_once_and_bursts_together(crew):
    await pass_time(crew.clock, 1.0)
    crew.events.events.clear()
    crew.first.give(*[0.0] * 50)
    await advance_until(lambda: crew.first.stats.done == 50)
    await settle()
    await pass_time(crew.clock, 1.0)
    assert [(event.worker.name, event.worker.done) for event in crew.events.events] == [("first", 50)]
    await pass_time(crew.clock, 1.0)
    assert len(crew.events.events) == 1, "nothing changed since"


@pytest.mark.parametrize("error", [RuntimeError("a bug"), TimeoutError("not ours")])
async def test_an_unexpected_exception_in_one_worker_ends_all(crew, error):
    crew.first.give(error)
    with pytest.raises(ExceptionGroup) as raised:
        await crew.running
    assert raised.value.subgroup(type(error))
    assert [one.state for one in crew.crew.listing()] == ["stopped", "stopped"]
