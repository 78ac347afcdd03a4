"""Count the files and bytes of a job, and decide its outcome.

The program that runs a job counts in a `RunningJob`. Its snapshots (`Job`) go to the progress bar, and through the node
to dashboards (`job_reporter.py`). Both display them with `job_progress.py`, so their figures agree.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping

from dfs_core.client.progress.error_text import plain_message
from dfs_core.encoding.job_messages import PROBLEMS_MAX, REFUSED, RUNNING, Job, JobProblem


class RunningJob:
    """The counters of a job; see `Job` for their meaning. Counting is cheap, because it happens for every file."""

    def __init__(self, direction: str = "", name: str = "", place: str = "", *, syncs: bool = False) -> None:
        self.id = os.urandom(8).hex()
        self.direction, self.name, self.place, self.syncs = direction, name, place, syncs
        self.state, self.error, self.is_command = "active", "", False
        self.files = self.size = -1
        self.files_done = self.files_unchanged = self.files_failed = self.files_skipped = self.folders_failed = 0
        self.bytes_done = self.bytes_complete = 0
        self.problems: list[JobProblem] = []
        self.is_shown = asyncio.Event()  # set once somebody can see the job, so that counting its total is worthwhile
        self.on_progress: Callable[[], None] = lambda: None
        self.on_end: Callable[[], None] = lambda: None
        self.done: dict[str, int] | None = None  # the size of each file that is done, if the job can be continued
        self.carried: set[str] = set()  # those of `done` that only an earlier attempt has reached
        self._bytes_before = 0  # `bytes_done` of the earlier attempt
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

    def continue_from(self, done: Mapping[str, int], bytes_done: int = 0) -> None:
        """Begin with the counts of an earlier attempt. Each file of `done` counts until this attempt has reached it."""
        self.done, self.carried, self.files_done = dict(done), set(done), len(done)
        self._moved = self.bytes_complete = sum(done.values())
        self.bytes_done = self._bytes_before = max(bytes_done, self._moved)

    def carry(self, key: str) -> None:
        """Count a file that an earlier attempt has stored without counting it. Its bytes count when it is reached."""
        if self.done is not None and key not in self.done:
            self.done[key] = 0
            self.carried.add(key)
            self.files_done += 1

    def _uncarry(self, key: str) -> None:
        if self.done is not None and key in self.carried:
            self.carried.remove(key)
            size = self.done.pop(key)
            self.files_done -= 1
            self.bytes_complete -= size
            self._moved -= size
            self.bytes_done = max(self._bytes_before, self._moved)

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
        self._uncarry(key)
        if self.done is not None:
            self.done[key] = size
        self.files_done += 1
        self.files_unchanged += unchanged
        self.bytes_complete += size
        self._finish(key)

    def file_failed(self, name: str, why: Exception | str, key: str = "") -> None:
        """Count a failed file. `name` is its path or key; give `key` too if it is a path."""
        self._uncarry(key or name)
        self.files_failed += 1
        self.problems.append(JobProblem(name, plain_message(why)))
        self._finish(key or name)

    def folder_failed(self, path: str, why: str) -> None:
        """Count a directory that could not be read. Its files are in no count, but the job cannot be done.

        `why` must name the directory.
        """
        self.folders_failed += 1
        self.problems.append(JobProblem(path, why))
        self.error = self.error or why

    def file_skipped(self, name: str, why: str) -> None:
        self._uncarry(name)
        self.files_skipped += 1
        self.problems.append(JobProblem(name, why, skipped=True))

    def clear_problems(self) -> None:
        """Forget what has failed or was skipped, because the job tries it again."""
        self.files_failed = self.files_skipped = self.folders_failed = 0
        self.problems = []
        self.error = ""

    def _finish(self, key: str) -> None:
        self.stopped(key)
        self._last = key
        self.on_progress()

    def end(self, error: BaseException | str | None = None) -> None:
        """Decide the outcome. Without an `error`, the job must have reached all its files."""
        if error is None:
            for key in [*self.carried]:  # no longer part of the job
                self._uncarry(key)
            if self.folders_failed:
                self.error = f"{unread_text(self.folders_failed)}: {self.error}"
            reached = self.files_done + self.files_failed
            if self.size < 0 or self.files != reached:  # they were not counted, or have changed since
                self.set_total(self.bytes_complete, reached)
            self.state = "failed" if self.files_failed or self.folders_failed else "done"
            self.bytes_done = self.bytes_complete
        elif isinstance(error, BrokenPipeError):  # the reader of the output wants no more, as `head` does
            self.state = "cancelled"
        elif isinstance(error, Exception | str):
            self.state, self.error = "failed", plain_message(error)
        else:
            self.state = "cancelled"
        self.on_end()

    def stop(self) -> None:
        """End a job that nobody has cancelled, because its program ends."""
        self.state = "stopped"
        self.on_end()

    def refuse(self) -> None:
        """End a job that was a mistake from the start, so that nothing of it is left to continue."""
        self.state = REFUSED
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
            is_command=self.is_command,
            serial=time.time_ns() // 1000,
        )


def unread_text(folders: int) -> str:
    return f"{folders:,} {'directory' if folders == 1 else 'directories'} could not be read"


def _encodable(text: str) -> str:
    """Return `text` with escapes for the bytes of a file name that are not UTF-8."""
    return text.encode(errors="backslashreplace").decode()
