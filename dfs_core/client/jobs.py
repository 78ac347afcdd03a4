"""Count the files and bytes of a job, decide its outcome, and estimate its remaining time.

The program that runs a job counts in a `RunningJob`. Its snapshots (`Job`) go to the progress bar, and through the node
to dashboards (`job_reporter.py`). Both display them with `JobProgress`, so they show the same figures.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.job_messages import PROBLEMS_MAX, RUNNING, Job, JobProblem
from dfs_core.util.format import format_size
from dfs_core.util.rate_estimator import Rate, work, work_rate


class RunningJob:
    """The counters of a job; see `Job` for their meaning. Counting is cheap, because it happens for every file."""

    def __init__(self, direction: str = "", name: str = "", place: str = "", *, syncs: bool = False) -> None:
        self.id = os.urandom(8).hex()
        self.direction, self.name, self.place, self.syncs = direction, name, place, syncs
        self.state, self.error = "active", ""
        self.files = self.size = -1
        self.files_done = self.files_unchanged = self.files_failed = self.files_skipped = 0
        self.bytes_done = self.bytes_complete = 0
        self.problems: list[JobProblem] = []
        self.is_shown = asyncio.Event()  # set once somebody can see the job, so that counting its total is worthwhile
        self.on_progress: Callable[[], None] = lambda: None
        self.on_end: Callable[[], None] = lambda: None
        self._moved = 0  # falls behind `bytes_done` if bytes are sent again
        self._in_progress: dict[str, None] = {}
        self._last = ""
        self._began = time.monotonic()

    @property
    def has_ended(self) -> bool:
        return self.state not in RUNNING

    @property
    def current(self) -> str:
        """The file that has been in progress longest, or else the last: those of a batch are known when done."""
        return next(iter(self._in_progress), self._last)

    def set_total(self, size: int, files: int) -> None:
        self.size, self.files = size, files

    def add_to_total(self, size: int, files: int) -> None:
        self.set_total(max(self.size, 0) + size, max(self.files, 0) + files)

    def started(self, key: str) -> None:
        self._in_progress[key] = None

    def stopped(self, key: str) -> None:
        """End the attempt to transfer `key`, without counting it."""
        self._in_progress.pop(key, None)

    def moved(self, count: int) -> None:
        """Count `count` more bytes that were transferred, or did not have to be."""
        self._moved += count
        self.bytes_done = max(self.bytes_done, self._moved)
        self.on_progress()

    def file_progress(self) -> Callable[[int], None]:
        """Return a callback that takes the position in one file."""
        before = 0

        def advance(position: int) -> None:
            nonlocal before
            count, before = position - before, position
            self.moved(count)

        return advance

    def file_done(self, key: str, size: int, *, unchanged: bool = False) -> None:
        self.files_done += 1
        self.files_unchanged += unchanged
        self.bytes_complete += size
        self._finish(key)

    def file_failed(self, name: str, why: str, key: str = "") -> None:
        """Count a failed file. `name` is its path or key; give `key` too if it is a path."""
        self.files_failed += 1
        self.problems.append(JobProblem(name, why))
        self._finish(key or name)

    def file_skipped(self, name: str, why: str) -> None:
        self.files_skipped += 1
        self.problems.append(JobProblem(name, why, skipped=True))

    def _finish(self, key: str) -> None:
        self.stopped(key)
        self._last = key
        self.on_progress()

    def end(self, error: BaseException | str | None = None) -> None:
        """Decide the outcome. Without an `error`, the job must have reached all its files."""
        if error is None:
            reached = self.files_done + self.files_failed
            if self.size < 0 or self.files != reached:  # they were not counted, or have changed since
                self.set_total(self.bytes_complete, reached)
            self.state = "failed" if self.files_failed else "done"
            self.bytes_done = self.bytes_complete
        elif isinstance(error, Exception | str):
            self.state, self.error = "failed", str(error)
        else:
            self.state = "cancelled"
        self.on_end()

    def snapshot(self, problems_max: int | None = PROBLEMS_MAX) -> Job:
        return Job(
            id=self.id,
            direction=self.direction,
            name=_encodable(self.name),
            place=_encodable(self.place),
            syncs=self.syncs,
            state=self.state,
            files=self.files if self.files < 0 else max(self.files, self.files_done + self.files_failed),
            size=self.size,
            files_done=self.files_done,
            files_unchanged=self.files_unchanged,
            files_failed=self.files_failed,
            files_skipped=self.files_skipped,
            bytes_done=self.bytes_done,
            bytes_complete=self.bytes_complete,
            current=_encodable(self.current),
            error=_encodable(self.error),
            problems=[
                JobProblem(_encodable(one.name), _encodable(one.why), one.skipped)
                for one in self.problems[:problems_max]
            ],
            elapsed_s=time.monotonic() - self._began,
            serial=time.time_ns() // 1000,
        )


def _encodable(text: str) -> str:
    """Return `text` with escapes for the bytes of a file name that are not UTF-8."""
    return text.encode(errors="backslashreplace").decode()


def job_name(names: Sequence[str]) -> str:
    """Return one name for several keys or paths, as in "a/, b and 3 more"."""
    return ", ".join(names[:2]) + (f" and {len(names) - 2:,} more" if len(names) > 2 else "")


def has_many_files(job: Job) -> bool:
    return (job.files_done + job.files_failed if job.files < 0 else job.files) > 1


def amount_text(job: Job) -> str:
    """Return how much of a job is done, as in "12 of 80 files", or for one file "1.00 MiB / 4.00 MiB"."""
    if has_many_files(job):
        return f"{job.files_done:,} files" if job.files < 0 else f"{job.files_done:,} of {job.files:,} files"
    return f"{format_size(job.bytes_done)} / {'?' if job.size < 0 else format_size(job.size)}"


class JobProgress(msgspec.Struct, frozen=True):
    """The latest snapshot of a job, with the rates that follow from the earlier ones. Times are monotonic."""

    job: Job
    byte_rate: Rate
    file_rate: Rate

    @classmethod
    def begin(cls, job: Job, now: float) -> JobProgress:
        """Start measuring at `now`."""
        return cls(job, Rate.begin(now, job.bytes_done), Rate.begin(now, job.files_done + job.files_failed))

    def observe(self, job: Job, now: float) -> JobProgress:
        files = job.files_done + job.files_failed
        return JobProgress(job, self.byte_rate.observe(now, job.bytes_done), self.file_rate.observe(now, files))

    def changed(self, **fields: object) -> JobProgress:
        """Return the progress with other values for fields of the job that are not measured."""
        return replace(self, job=replace(self.job, **fields))

    @property
    def work(self) -> int:
        """The work of the whole job, which counts files as well as bytes, or -1 if the size is unknown."""
        job = self.job
        return work(job.size, job.files) if job.files > 1 and job.size >= 0 else job.size

    @property
    def done(self) -> Rate:
        """The work that is done, and its rate."""
        return work_rate(self.byte_rate, self.file_rate, many=True) if has_many_files(self.job) else self.byte_rate

    @property
    def is_confirming(self) -> bool:
        """Whether everything has been transferred, and only the outcome is missing."""
        return self.done.total >= self.work > 0

    def remaining_s(self, now: float) -> float | None:
        """Return the estimated seconds until the job ends, or None if there is no estimate."""
        return self.done.remaining_s(self.work, now)
