"""Background workers: their interface, the loop that runs one, and the settings of all workers of a node.

A worker does a small step of work and returns. After a step that did something, it rests `pace` times as long as the
step took, so its share of the machine is limited however slow that is. After a step without work, it waits until there
may be some.

A DfsError is shown, and the worker tries again after a delay that doubles with each failure. Any other exception is a
bug and stops the node. A pause takes effect after the current step.
"""

from __future__ import annotations

import asyncio
import datetime
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.admin_messages import WorkerReported, WorkerStatus
from dfs_core.errors import DfsError, InvalidInput, NotFound
from dfs_core.replication.log.context import NodeContext
from dfs_core.store.node_state import NodeState
from dfs_core.util.rate import Rate

_log = logging.getLogger(__name__)


PACE_MAX = 1000.0  # to do even less, pause the worker

REST_S_MAX = 60.0  # also after a step that was delayed by a slow peer

ERROR_REST_S_MIN, ERROR_REST_S_MAX = 1.0, 30.0

CLOSED_LOOK_S = 600.0  # the machine's clock may be set


class Hours(NamedTuple):
    """Hours of the day, by the machine's clock, from `first` to `last`. From 22 to 6 is a night."""

    first: int
    last: int

    @classmethod
    def parse(cls, text: str) -> Hours | None:
        """`1-6`, or `any` for the whole day (None). InvalidInput."""
        if text == "any":
            return None
        first, _, last = text.partition("-")
        if not (
            first.isdecimal() and last.isdecimal() and int(first) < 24 and int(last) <= 24 and int(first) != int(last)
        ):
            raise InvalidInput(f"hours are written like 1-6 or 22-6, or 'any'; not {text[:20]!r}")
        return cls(int(first), int(last))

    def closed_s(self, wall_s: float) -> float:
        """The time until they begin; 0: they have."""
        now = datetime.datetime.fromtimestamp(wall_s)
        hour = now.hour + now.minute / 60 + now.second / 3600
        open_for = (self.last - self.first) % 24 or 24
        return 0.0 if (hour - self.first) % 24 < open_for else (self.first - hour) % 24 * 3600

    def __str__(self) -> str:
        return f"{self.first}-{self.last}"


@dataclass(slots=True)
class WorkerStats:
    """The figures of a worker. Only the worker changes them."""

    waiting: int = 0  # known work items
    oldest_s: float = -1.0  # age of the oldest one; -1: none or unknown
    done: int = 0  # since the start
    done_bytes: int = 0
    detail: str = ""  # for users: its progress, or what it waits for


class Worker(Protocol):
    """A background task. One `Runner` calls it, one call at a time."""

    @property
    def name(self) -> str:
        """One word, which `dfs-core workers` uses."""
        ...

    @property
    def figures(self) -> WorkerStats:
        """Always the same object, up to date after each step."""
        ...

    async def step(self) -> bool:
        """Do a limited amount of work. False: there was none.

        DfsError: it is not possible now, and will be tried again.
        """
        ...

    async def wait(self) -> None:
        """Wait until there may be work. May be cancelled at any time."""
        ...


class Runner:
    """Runs one worker. Call `run` once, and the other methods at any time in the same loop."""

    def __init__(self, worker: Worker, clock: Clock, *, pace: float, named: Callable[[str], str] = str) -> None:
        self.worker = worker
        self._named = named
        self.pace, self.paused = pace, False
        self.hours: Hours | None = None  # None: the whole day
        self._clock = clock
        self._state = "stopped"
        self._waiting: asyncio.Timeout | None = None
        self._hurried = self._asked_for = False
        self._error, self._failed_at, self._failures = "", 0.0, 0
        self._rate, self._rate_bytes = Rate(), Rate()

    # -- control

    def pause(self) -> None:
        """Start no further step. Idempotent."""
        self.paused = True
        self._interrupt()

    def resume(self) -> None:
        """Continue at once."""
        self.paused = False
        self._interrupt()

    def set_pace(self, pace: float) -> None:
        """Rest `pace` times as long as each step takes. ValueError: not 0 … PACE_MAX."""
        if not 0.0 <= pace <= PACE_MAX:
            raise ValueError(f"a pace is 0 to {PACE_MAX:g} (rest divided by work), not {pace:g}")
        self.pace = pace
        self._interrupt()

    def set_hours(self, hours: Hours | None) -> None:
        """Work only at these hours of the day, unless it is asked for."""
        self.hours = hours
        self._interrupt()

    def hurry(self) -> None:
        """Start the next step now, unless the worker is paused."""
        self._hurried = self._asked_for = True
        self._interrupt()

    def status(self) -> WorkerStatus:
        """The current state of the worker."""
        figures, now = self.worker.figures, self._clock.now()
        self._rate = self._rate.observe(now, figures.done)
        self._rate_bytes = self._rate_bytes.observe(now, figures.done_bytes)
        return WorkerStatus(
            name=self.worker.name,
            state=self._state,
            paused=self.paused,
            pace=self.pace,
            waiting=figures.waiting,
            oldest_s=figures.oldest_s,
            done=figures.done,
            done_bytes=figures.done_bytes,
            rate=self._rate.per_s,
            rate_bytes=self._rate_bytes.per_s,
            last_error=self._named(self._error),
            last_error_s=now - self._failed_at if self._error else -1.0,
            detail=self._named("; ".join(filter(None, (f"only at {self.hours} h" * bool(self.hours), figures.detail)))),
        )

    # -- the loop

    async def run(self) -> None:
        """Run the worker for ever. Raises only bugs."""
        try:
            while True:
                if self.paused:
                    self._state, self._hurried = "paused", False
                    await self._unless_interrupted(asyncio.Event().wait())
                elif closed_s := self._closed_s():
                    self._state = "idle"
                    await self._unless_interrupted(self._clock.sleep(min(closed_s, CLOSED_LOOK_S)))
                else:
                    await self._turn()
        finally:
            self._state = "stopped"

    def _closed_s(self) -> float:
        return self.hours.closed_s(self._clock.wall()) if self.hours is not None and not self._asked_for else 0.0

    async def _turn(self) -> None:
        """One step, and the rest or wait after it."""
        self._state, self._hurried = "busy", False
        started = self._clock.now()
        try:
            worked = await self.worker.step()
        except DfsError as error:
            self._failed(str(error))
            self._state = "resting"
            rest_s = min(ERROR_REST_S_MIN * 2.0 ** min(self._failures - 1, 16), ERROR_REST_S_MAX)
            await self._unless_interrupted(self._clock.sleep(rest_s))
            return
        self._failures = 0
        if self.paused:
            return
        if worked:
            self._state = "resting"
            rest_s = min(self.pace * (self._clock.now() - started), REST_S_MAX)
            await self._unless_interrupted(self._clock.sleep(rest_s))
        else:
            self._state, self._asked_for = "idle", self._hurried
            await self._unless_interrupted(self.worker.wait())

    def _failed(self, text: str) -> None:
        self._failures += 1
        again = text == self._error
        self._error, self._failed_at = text, self._clock.now()
        _log.log(logging.DEBUG if again else logging.WARNING, "%s: %s", self.worker.name, text)

    async def _unless_interrupted(self, waiting: Awaitable[object]) -> None:
        """Await `waiting`, which is cancelled by `pause`, `resume`, `set_pace` and `hurry`."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._waiting = scope
                if self._hurried:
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

PACE_DEFAULT = 1.0  # at most half of the time


class WorkerSettings(msgspec.Struct, frozen=True):
    """The stored settings of one worker."""

    paused: bool
    pace: float
    hours: str = "any"


class WorkerPool:
    """All workers of a node. `add` them, then call `run`. Pauses and paces are stored, so they survive restarts."""

    def __init__(self, context: NodeContext, state: NodeState) -> None:
        """Watchers get each change (WorkerReported), at most one a second for each worker."""
        self._state, self._clock, self._events = state, context.clock, context.events
        self._runners: dict[str, Runner] = {}
        self._told: dict[str, WorkerStatus] = {}

    def add(self, worker: Worker, *, pace: float = PACE_DEFAULT) -> None:
        """Add `worker` with this `pace`, unless another one is stored. ValueError: the name exists."""
        if worker.name in self._runners:
            raise ValueError(f"two workers are called {worker.name}")
        self._runners[worker.name] = Runner(worker, self._clock, pace=pace, named=self._events.named)

    def listing(self) -> list[WorkerStatus]:
        """The state of each worker, in the order of `add`."""
        return [runner.status() for runner in self._runners.values()]

    def status(self, name: str) -> WorkerStatus:
        """NotFound: there is no such worker on this node."""
        return self._runner(name).status()

    def hurry(self, name: str) -> None:
        """Let a worker start its next step now. NotFound."""
        self._runner(name).hurry()

    async def set(self, name: str, action: str, pace: float = 0.0, hours: str = "any") -> WorkerStatus:
        """`pause`, `resume`, or set the `pace` or the `hours`, at once and durably.

        NotFound, InvalidInput: nothing was changed. StoreError, StoreFull: it applies only until the next restart.
        """
        runner = self._runner(name)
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
                raise InvalidInput(
                    f"a worker can be told to pause, to resume, its pace or hours, not to {action[:20]!r}"
                )
        self._report()
        kept = msgspec.msgpack.encode(WorkerSettings(runner.paused, runner.pace, str(runner.hours or "any")))
        await asyncio.to_thread(self._state.put, _document(name), kept)
        return runner.status()

    async def run(self) -> None:
        """Run all workers and report changes, for ever. Raises bugs of the workers."""
        for name, runner in self._runners.items():
            kept = await asyncio.to_thread(self._state.get, _document(name))
            if kept is not None:
                settings = msgspec.msgpack.decode(kept, type=WorkerSettings)
                runner.paused, runner.pace = settings.paused, settings.pace
                runner.hours = Hours.parse(settings.hours)
        async with asyncio.TaskGroup() as group:
            for name, runner in self._runners.items():
                group.create_task(runner.run(), name=name)
            group.create_task(self._report_for_ever(), name="worker reports")

    def _runner(self, name: str) -> Runner:
        runner = self._runners.get(name)
        if runner is None:
            raise NotFound(f"there is no worker {name[:40]!r} on this node; there are {', '.join(self._runners)}")
        return runner

    async def _report_for_ever(self) -> None:
        while True:
            self._report()
            await self._clock.sleep(REPORT_INTERVAL_S)

    def _report(self) -> None:
        for name, runner in self._runners.items():
            status = runner.status()
            last = self._told.get(name)
            if last is None or _gist(last) != _gist(status):
                self._told[name] = status
                self._events.publish(WorkerReported(status))


def _gist(status: WorkerStatus) -> tuple[object, ...]:
    """The part of a status whose changes are reported.

    Ages, rates, and the change between working and resting are not.
    """
    active = "active" if status.state in ("busy", "resting") else status.state
    return (active, status.paused, status.pace, status.waiting, status.done, status.last_error, status.detail)


def _document(name: str) -> str:
    return f"worker {name}"
