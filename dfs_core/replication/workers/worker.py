"""Background workers: their interface, the loop that runs each one, and the pool of all workers of a node.

A worker does a small step of work and returns. After a step that did something, it is throttled: it sleeps `pace` times
as long as the step took, so its share of the machine is limited however slow the machine is. A worker that is late does
not sleep, unless its pace was raised. After a step without work, a worker waits until there may be some.

A DfsError is shown in the worker's status, and the step is retried with exponential backoff. If that lasts, it becomes
a problem, and so does a step that never ends, or an obstacle without any progress (`util/task_record.py`). Any other
exception is a bug and stops the node. A pause takes effect after the current step.
"""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.admin_messages import WorkerReported, WorkerStatus
from dfs_core.errors import DfsError, InvalidInput, NotFound
from dfs_core.problems.advice import Explanation
from dfs_core.problems.problem import Problem
from dfs_core.problems.wordings import paused_worker
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.changes import Watch
from dfs_core.util.rate_estimator import Rate
from dfs_core.util.task_record import TaskRecord

PACE_MAX = 1000.0  # to throttle a worker further, pause it

REST_S_MAX = 60.0  # the longest throttling sleep, even after a step that a slow peer delayed

ERROR_BACKOFF_S_MIN, ERROR_BACKOFF_S_MAX = 1.0, 30.0

OFF_HOURS_POLL_S = 600.0  # recheck the working hours this often, in case the system clock is changed

_WORK = {
    "audit": "count the copies of all files",
    "collect": "free the space of deleted files",
    "drill": "test the restore from the vaults",
    "erase": "erase the traces of purged files",
    "expire": "delete expired versions",
    "rebalance": "move copies between nodes",
    "resync": "make missing copies",
    "scrub": "check the copies for damage",
    "snapshot": "store a catalog snapshot",
}


class Hours(NamedTuple):
    """The hours of the day during which a worker may run, in local time. The range may wrap around, as in 22-6."""

    first: int
    last: int

    @classmethod
    def parse(cls, text: str) -> Hours | None:
        """Parse a range such as `1-6`. Returns None for `any` (the whole day). Raises InvalidInput if it is
        malformed.
        """
        if text == "any":
            return None
        first, _, last = text.partition("-")
        if not (
            first.isdecimal() and last.isdecimal() and int(first) < 24 and int(last) <= 24 and int(first) != int(last)
        ):
            raise InvalidInput(f"a worker's hours must be a range like 1-6 or 22-6, or 'any', not {text[:20]!r}")
        return cls(int(first), int(last))

    def seconds_until_start(self, wall_s: float) -> float:
        """Return the seconds from the Unix time `wall_s` until the worker may next run, or 0 if it may run already."""
        now = datetime.datetime.fromtimestamp(wall_s)
        hour = now.hour + now.minute / 60 + now.second / 3600
        open_for = (self.last - self.first) % 24 or 24
        return 0.0 if (hour - self.first) % 24 < open_for else (self.first - hour) % 24 * 3600

    def __str__(self) -> str:
        return f"{self.first}-{self.last}"


@dataclass(slots=True)
class WorkerStats:
    """The statistics of a worker. Only the worker itself updates them."""

    waiting: int = 0  # work items known to be pending
    oldest_s: float = -1.0  # the age of the oldest pending item; -1 if there is none or it is unknown
    done: int = 0  # items completed since the node started
    done_bytes: int = 0
    detail: str = ""  # text for users: the worker's progress, or what it is waiting for
    obstacle: str = ""  # why due work stays undone although the steps succeed
    is_late: bool = False  # users wait for its results, so it is throttled only if its pace is above the default


class Worker(Protocol):
    """A background task that works in small steps. One `WorkerRunner` calls its methods, never concurrently."""

    @property
    def name(self) -> str:
        """The worker's one-word name, as used by `dfs-core workers`."""
        ...

    @property
    def stats(self) -> WorkerStats:
        """The worker's statistics. It is always the same object, and is up to date after each step."""
        ...

    async def step(self) -> bool:
        """Do a limited amount of work, and return whether there was any.

        Raises DfsError if the work is not possible now; the step is then retried later.
        """
        ...

    async def wait(self) -> None:
        """Wait until there may be work. May be cancelled at any time."""
        ...


class WorkerRunner:
    """Runs one worker in a loop, with throttling, pausing and backoff after errors.

    Call `run` once. The other methods may be called at any time from the same event loop.
    """

    def __init__(self, worker: Worker, clock: Clock, *, pace: float, named: Callable[[str], str] = str) -> None:
        self.worker = worker
        self.task = TaskRecord(worker.name, _WORK.get(worker.name, f"run the worker {worker.name}"))
        self._named = named
        self.pace, self.paused = pace, False
        self.hours: Hours | None = None  # None means the whole day
        self._clock = clock
        self.on_step: Callable[[], None] = lambda: None  # called whenever the status may begin to change
        self._state = "stopped"
        self._waiting: asyncio.Timeout | None = None
        self._wake_requested = self._ignore_hours = False
        self._error, self._failed_at, self._failures = Explanation(), 0.0, 0
        self._rate, self._rate_bytes = Rate(), Rate()

    # -- control

    def pause(self) -> None:
        """Pause the worker after its current step. Idempotent."""
        self.paused = True
        self._interrupt()

    def resume(self) -> None:
        """Resume the worker immediately."""
        self.paused = False
        self._interrupt()

    def set_pace(self, pace: float) -> None:
        """Throttle the worker: after each step, sleep `pace` times as long as the step took.

        Raises ValueError if `pace` is not between 0 and `PACE_MAX`.
        """
        if not 0.0 <= pace <= PACE_MAX:
            raise ValueError(
                f"a worker's pace must be 0 to {PACE_MAX:g} (idle time divided by work time), not {pace:g}"
            )
        self.pace = pace
        self._interrupt()

    def set_hours(self, hours: Hours | None) -> None:
        """Restrict the worker to `hours` of the day, or lift the restriction if None. `run_now` overrides it."""
        self.hours = hours
        self._interrupt()

    def run_now(self) -> None:
        """Start the next step now, even outside the worker's allowed hours of the day. A paused worker stays paused."""
        self._wake_requested = self._ignore_hours = True
        self._interrupt()

    @property
    def is_idle(self) -> bool:
        return self._state == "idle"

    def status(self) -> WorkerStatus:
        """Return the worker's current state, statistics and last error."""
        stats, now = self.worker.stats, self._clock.now()
        self._rate = self._rate.observe(now, stats.done)
        self._rate_bytes = self._rate_bytes.observe(now, stats.done_bytes)
        return WorkerStatus(
            name=self.worker.name,
            state=self._state,
            paused=self.paused,
            pace=self.pace,
            waiting=stats.waiting,
            oldest_s=stats.oldest_s,
            done=stats.done,
            done_bytes=stats.done_bytes,
            rate=self._rate.per_s,
            rate_bytes=self._rate_bytes.per_s,
            last_error=self._named(str(self._error) if self._failures else self._error.problem),
            last_error_s=now - self._failed_at if self._error else -1.0,
            detail=self._named(
                "; ".join(filter(None, (f"runs only in hours {self.hours}" * bool(self.hours), stats.detail)))
            ),
        )

    # -- the loop

    async def run(self) -> None:
        """Run the worker until cancelled. A DfsError is retried; any other exception is a bug and propagates."""
        try:
            while True:
                self.on_step()
                if self.paused:
                    self._state, self._wake_requested = "paused", False
                    self.task.succeeded()
                    self.task.waits("")
                    await self._unless_interrupted(asyncio.Event().wait())
                elif wait_s := self._until_hours_s():
                    self._state = "idle"
                    await self._unless_interrupted(self._clock.sleep(min(wait_s, OFF_HOURS_POLL_S)))
                else:
                    await self._run_step()
        finally:
            self._state = "stopped"

    def _until_hours_s(self) -> float:
        return (
            self.hours.seconds_until_start(self._clock.wall())
            if self.hours is not None and not self._ignore_hours
            else 0.0
        )

    async def _run_step(self) -> None:
        """Run one step, then sleep for throttling or backoff, or wait for more work."""
        self._state, self._wake_requested = "busy", False
        started = self._clock.now()
        done = self.worker.stats.done
        self.task.waits(self.task.obstacle or "its current step does not end")
        try:
            worked = await self.worker.step()
        except DfsError as error:
            self._failed(error)
            self._state = "resting"
            sleep_s = min(ERROR_BACKOFF_S_MIN * 2.0 ** min(self._failures - 1, 16), ERROR_BACKOFF_S_MAX)
            await self._unless_interrupted(self._clock.sleep(sleep_s))
            return
        self._failures = 0
        self.task.succeeded()
        stats = self.worker.stats
        self.task.waits(stats.obstacle if stats.done == done else "")
        if self.paused:
            return
        if worked:
            self._state = "resting"
            pace = 0.0 if stats.is_late and self.pace <= PACE_DEFAULT else self.pace
            sleep_s = min(pace * (self._clock.now() - started), REST_S_MAX)
            await self._unless_interrupted(self._clock.sleep(sleep_s))
        else:
            self._state, self._ignore_hours = "idle", self._wake_requested
            await self._unless_interrupted(self.worker.wait())

    def _failed(self, error: DfsError) -> None:
        self._failures += 1
        self._error = error.explanation
        self._failed_at = self._clock.now()
        self.task.failed(error)
        self.task.waits(self.worker.stats.obstacle)

    async def _unless_interrupted(self, waiting: Awaitable[object]) -> None:
        """Await `waiting`, but return early if the worker is paused, resumed, reconfigured or woken by `run_now`."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._waiting = scope
                if self._wake_requested:
                    self._interrupt()
                await waiting
        except TimeoutError:
            if not scope.expired():
                raise
        finally:
            self._waiting = None

    def _interrupt(self) -> None:
        scope, self._waiting = self._waiting, None
        if scope is not None:
            scope.reschedule(asyncio.get_running_loop().time())


REPORT_INTERVAL_S = 1.0


PACE_DEFAULT = 1.0  # a worker is busy at most half of the time


class WorkerSettings(msgspec.Struct, frozen=True):
    """The settings of one worker, as saved on disk."""

    paused: bool
    pace: float
    hours: str = "any"


class WorkerPool:
    """Runs and controls all background workers of a node.

    Call `add` for each worker, then `run`. Pauses, paces and hours are saved, so they survive restarts.
    """

    def __init__(self, context: NodeContext, state: NodeState) -> None:
        """Create an empty pool of workers, whose settings are saved in `state`.

        Status changes are published on `context.events` as WorkerReported, at most once a second for each worker.
        """
        self._state, self._clock, self._events = state, context.clock, context.events
        self._runners: dict[str, WorkerRunner] = {}
        self._published: dict[str, WorkerStatus] = {}
        self._loaded: set[str] = set()
        self.if_paused_at_start: dict[str, Callable[[], Awaitable[object]]] = {}  # by worker: replaces its first step
        context.tasks.add_source(lambda: (runner.task for runner in self._runners.values()))

    def add(self, worker: Worker, *, pace: float = PACE_DEFAULT) -> None:
        """Add `worker`, with `pace` as its default if none is saved. Raises ValueError if its name is already taken."""
        if worker.name in self._runners:
            raise ValueError(f"internal error: two workers are called {worker.name}")
        self._runners[worker.name] = WorkerRunner(worker, self._clock, pace=pace, named=self._events.name_nodes)

    def listing(self) -> list[WorkerStatus]:
        """Return the status of each worker, in the order in which they were added."""
        return [runner.status() for runner in self._runners.values()]

    def problems(self) -> list[Problem]:
        """Return a problem for each paused worker, because a pause survives restarts and is easily forgotten."""
        return [paused_worker(name) for name, runner in self._runners.items() if runner.paused]

    def status(self, name: str) -> WorkerStatus:
        """Return the status of the worker `name`. Raises NotFound if this node has no such worker."""
        return self._runner(name).status()

    def run_now(self, name: str) -> None:
        """Make the worker `name` start its next step now. Raises NotFound if this node has no such worker."""
        self._runner(name).run_now()

    async def set(self, name: str, action: str, pace: float = 0.0, hours: str = "any") -> WorkerStatus:
        """Apply `action` ("pause", "resume", "pace" or "hours") to the worker `name`, save it, and return the new
        status.

        Raises NotFound or InvalidInput, without changing anything, if the worker or the request is invalid. Raises
        StoreError if the change cannot be saved; it then lasts only until the next restart.
        """
        runner = self._runner(name)
        await self._load_once(name)
        match action:
            case "pause":
                runner.pause()
            case "resume":
                runner.resume()
            case "pace":
                try:
                    runner.set_pace(pace)
                except ValueError as error:
                    raise InvalidInput(str(error)) from error
            case "hours":
                runner.set_hours(Hours.parse(hours))
            case _:
                raise InvalidInput(f"unknown worker action {action[:20]!r}; use pause, resume, pace or hours")
        self._report()
        settings = WorkerSettings(runner.paused, runner.pace, str(runner.hours or "any"))
        await _saved_settings(self._state, name).save_in_thread(settings)
        return runner.status()

    async def run(self) -> None:
        """Run all workers and publish their status changes until cancelled. An unexpected worker exception
        propagates.
        """
        for name, runner in self._runners.items():
            await self._load_once(name)
            if runner.paused and name in self.if_paused_at_start:
                await self.if_paused_at_start[name]()
        watch = Watch(self._clock, REPORT_INTERVAL_S)
        async with asyncio.TaskGroup() as group:
            for name, runner in self._runners.items():
                runner.on_step = watch.check_soon
                group.create_task(runner.run(), name=name)
            group.create_task(self._report_changes(watch), name="worker reports")

    async def _load_once(self, name: str) -> None:
        """Apply the saved settings of a worker. A command can arrive before `run` has done that."""
        if name in self._loaded:
            return
        settings = await asyncio.to_thread(_saved_settings(self._state, name).load)
        if settings is not None and name not in self._loaded:
            runner = self._runners[name]
            runner.paused, runner.pace = settings.paused, settings.pace
            runner.hours = Hours.parse(settings.hours)
        self._loaded.add(name)

    def _runner(self, name: str) -> WorkerRunner:
        runner = self._runners.get(name)
        if runner is None:
            raise NotFound(f"there is no worker {name[:40]!r} on this node; there are {', '.join(self._runners)}")
        return runner

    async def _report_changes(self, watch: Watch) -> None:
        while True:
            self._report()
            if not all(runner.is_idle for runner in self._runners.values()):
                watch.check_soon()
            await watch.wait()

    def _report(self) -> None:
        for name, runner in self._runners.items():
            status = runner.status()
            last = self._published.get(name)
            if last is None or _significant_fields(last) != _significant_fields(status):
                self._published[name] = status
                self._events.publish(WorkerReported(status))


def _significant_fields(status: WorkerStatus) -> tuple[object, ...]:
    """Return the fields of `status` whose changes are published.

    Ages, rates and the alternation between working and throttling are left out, because they change constantly.
    """
    active = "active" if status.state in ("busy", "resting") else status.state
    return (active, status.paused, status.pace, status.waiting, status.done, status.last_error, status.detail)


def _saved_settings(state: NodeState, worker: str) -> SavedDocument[WorkerSettings]:
    return SavedDocument(state, f"worker {worker}", WorkerSettings, refuse_empty=True)
