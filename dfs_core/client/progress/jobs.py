"""Count the files and bytes of a job, and decide its outcome.

A *job* is a set of transfers that the user has asked for at once, such as one command. The program that runs it keeps a
`RunningJob`. For each file, it calls `started`, `moved`, and then `file_done` or `file_failed`. Finally it calls `end`.
The job's snapshots (`Job`) go to the progress bar, and through the node to dashboards (`job_reporter.py`). Both display
them with `job_progress.py`, so their figures agree.

An interrupted job can be continued by a new attempt, whose progress must not fall back to zero. The files that the
earlier attempt finished are therefore *carried* over: each counts as done until the new attempt reaches it again.

Bytes are counted in four ways:

- `bytes_complete` is the size of the files that are done.
- `_bytes_moved` adds up all calls of `moved`, so it includes the files in progress. It drops when a transfer restarts.
- `bytes_done`, which is displayed, rises with `_bytes_moved`. After a restart it waits, so the bar does not run back.
- `_earlier_bytes_done` is where an earlier attempt left `bytes_done`. Until the end, `bytes_done` is never less.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping

from dfs_core.client.progress.error_text import plain_message
from dfs_core.encoding.job_messages import PROBLEMS_MAX, REFUSED, RUNNING, Job, JobProblem

BOTH = "both"


class RunningJob:
    """The counters of a job; see `Job` for their meaning. Counting is cheap, because it happens for every file."""

    def __init__(self, direction: str = "", name: str = "", place: str = "", *, syncs: bool = False) -> None:
        self.id = os.urandom(8).hex()
        self.direction = direction  # "store" or "retrieve"; see also `sync_job`
        self.name = name  # the key or folder in the cluster
        self.place = place  # the local path
        self.syncs = syncs  # the job belongs to a sync
        self.state = "active"
        self.error = ""
        self.is_command = False  # the job is a command line, which the user can repeat to continue the job
        self.files = self.size = -1  # the totals, or -1 until they have been counted
        self.files_done = self.files_unchanged = self.files_failed = self.files_skipped = self.folders_failed = 0
        self.bytes_done = self.bytes_complete = self._bytes_moved = self._earlier_bytes_done = 0
        self.problems: list[JobProblem] = []
        self.is_shown = asyncio.Event()  # set once somebody can see the job, so that counting its total is worthwhile
        self.on_progress: Callable[[], None] = lambda: None
        self.on_end: Callable[[], None] = lambda: None
        # The size of each finished file, by key. Only a job that can be continued needs it: None until `continue_from`.
        self.done: dict[str, int] | None = None
        self.carried: set[str] = set()  # the keys in `done` that this attempt has not reached yet
        self._in_progress: dict[str, None] = {}  # a set of keys, in the order in which they were started
        self._last_key = ""
        self._directions: set[str] = set()  # those of `turn`
        self._began = time.monotonic()

    @property
    def has_ended(self) -> bool:
        return self.state not in RUNNING

    @property
    def current(self) -> str:
        """The key of the file that has been in progress longest, or else of the file that was finished last."""
        return next(iter(self._in_progress), self._last_key)

    def set_total(self, size: int, files: int) -> None:
        self.size = size
        self.files = files

    def add_to_total(self, size: int, files: int) -> None:
        self.set_total(max(self.size, 0) + size, max(self.files, 0) + files)

    def turn(self, direction: str) -> None:
        """Note that the following transfers of a sync have this direction."""
        self.direction = direction
        self._directions.add(direction)

    def continue_from(self, done: Mapping[str, int], bytes_done: int = 0) -> None:
        """Begin with the counts of an earlier attempt. `done` has the sizes of its finished files by key."""
        self.done = dict(done)
        self.carried = set(done)
        self.files_done = len(done)
        self._bytes_moved = self.bytes_complete = sum(done.values())
        self.bytes_done = self._earlier_bytes_done = max(bytes_done, self._bytes_moved)

    def carry(self, key: str) -> None:
        """Carry over a file that an earlier attempt stored but did not count. Its bytes count once it is reached."""
        if self.done is not None and key not in self.done:
            self.done[key] = 0
            self.carried.add(key)
            self.files_done += 1

    def _drop_carried(self, key: str) -> None:
        """Take a carried file out of the counts, so that it is not counted twice."""
        if self.done is not None and key in self.carried:
            self.carried.remove(key)
            size = self.done.pop(key)
            self.files_done -= 1
            self.bytes_complete -= size
            self._bytes_moved -= size
            self.bytes_done = max(self._earlier_bytes_done, self._bytes_moved)

    def started(self, key: str) -> None:
        self._in_progress[key] = None

    def stopped(self, key: str) -> None:
        """Note that the file `key` is no longer in progress, without counting it. The job goes on; compare `stop`."""
        self._in_progress.pop(key, None)

    def moved(self, count: int) -> None:
        """Count `count` more bytes that were transferred, or did not have to be."""
        self._bytes_moved += count
        self.bytes_done = max(self.bytes_done, self._bytes_moved)
        self.on_progress()

    def file_progress(self) -> Callable[[int], None]:
        """Return the progress callback for one file. It takes the number of bytes transferred so far."""
        previous_position = 0

        def advance(position: int) -> None:
            nonlocal previous_position
            count = position - previous_position
            previous_position = position
            self.moved(count)

        return advance

    def file_done(self, key: str, size: int, *, unchanged: bool = False) -> None:
        self._drop_carried(key)
        if self.done is not None:
            self.done[key] = size
        self.files_done += 1
        if unchanged:
            self.files_unchanged += 1
        self.bytes_complete += size
        self._finish(key)

    def file_failed(self, name: str, why: Exception | str, key: str = "") -> None:
        """Count a failed file. `name` is its path or key; if `name` is a path, give `key` too."""
        self._drop_carried(key or name)
        self.files_failed += 1
        self.problems.append(JobProblem(name, plain_message(why)))
        self._finish(key or name)

    def folder_failed(self, path: str, why: str) -> None:
        """Count a directory that could not be read. Its files are unknown and not counted, but the job will fail.

        `why` must name the directory.
        """
        self.folders_failed += 1
        self.problems.append(JobProblem(path, why))
        self.error = self.error or why

    def file_skipped(self, name: str, why: str) -> None:
        self._drop_carried(name)
        self.files_skipped += 1
        self.problems.append(JobProblem(name, why, skipped=True))

    def clear_problems(self) -> None:
        """Forget what has failed or was skipped, because the job tries it again."""
        self.files_failed = self.files_skipped = self.folders_failed = 0
        self.problems = []
        self.error = ""

    def _finish(self, key: str) -> None:
        self.stopped(key)
        self._last_key = key
        self.on_progress()

    def end(self, error: BaseException | str | None = None) -> None:
        """Decide the outcome. Without an `error`, the job must have reached all its files."""
        if len(self._directions) > 1:
            self.direction = BOTH
        if error is None:
            self._complete()
        elif isinstance(error, BrokenPipeError):  # the reader of the output wants no more, as `head` does
            self.state = "cancelled"
        elif isinstance(error, Exception | str):
            self.error = plain_message(error)
            self.state = "failed"
        else:  # CancelledError or KeyboardInterrupt
            self.state = "cancelled"
        self.on_end()

    def _complete(self) -> None:
        """Set the final counts and the state of a job that has reached all its files."""
        for key in list(self.carried):  # this attempt has not met these files, so they are no longer part of the job
            self._drop_carried(key)
        if self.folders_failed:
            self.error = f"{unread_text(self.folders_failed)}: {self.error}"
        files_reached = self.files_done + self.files_failed
        if self.size < 0 or self.files != files_reached:  # the totals were never counted, or are out of date
            self.set_total(self.bytes_complete, files_reached)
        self.state = "failed" if self.files_failed or self.folders_failed else "done"
        self.bytes_done = self.bytes_complete

    def stop(self) -> None:
        """End the whole job because its program ends, although nobody has cancelled the job."""
        self.state = "stopped"
        self.on_end()

    def refuse(self) -> None:
        """End a job that was a mistake from the start, so that nothing of it is left to continue."""
        self.state = REFUSED
        self.on_end()

    def snapshot(self, problems_max: int | None = PROBLEMS_MAX) -> Job:
        """Return the current counts as a message, with the first `problems_max` problems, or with all for None."""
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
                JobProblem(_encodable(problem.name), _encodable(problem.why), problem.skipped)
                for problem in self.problems[:problems_max]
            ],
            elapsed_s=time.monotonic() - self._began,
            is_command=self.is_command,
            serial=time.time_ns() // 1000,  # in µs; tells the receiver which of two snapshots is newer
        )


def sync_job(way: str, name: str, place: str) -> RunningJob:
    """Return the job of one run of a sync that goes "up", "down" or "both" ways.

    A two-way sync has the direction of its running transfers (`RunningJob.turn`). It has BOTH before the first
    transfer, and at its end if it has both uploaded and downloaded.
    """
    return RunningJob({"up": "store", "down": "retrieve"}.get(way, BOTH), name, place, syncs=True)


def unread_text(folders: int) -> str:
    return f"{folders:,} {'directory' if folders == 1 else 'directories'} could not be read"


def _encodable(text: str) -> str:
    """Return `text` with escapes for the bytes of a file name that are not UTF-8."""
    return text.encode(errors="backslashreplace").decode()
