"""The loop that syncs a folder after each change, shared by `sync --watch` and the sync service.

It compares the whole folder at the start and at long intervals, retries files that failed, and compares more often
while a question to the user is open. An error that affects the whole folder ends it, and cancels all transfers.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NoReturn, Protocol

from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.tree import Problem
from dfs_core.errors import NotEnoughCopies, Unconfirmed
from dfs_core.sync.pending_changes import COMPARE_ALL_S, PendingChanges
from dfs_core.sync.scheduler import Scheduler
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_jobs import SyncJobs
from dfs_core.sync.tree_diff import is_at_or_below

FULL_COMPARISON_FACTOR = 5000  # the interval between full comparisons is at least this many times their duration
FULL_COMPARISON_S_MAX = 86400.0  # but at most this, since the first comparison may have read every file
FILE_RETRY_S = (60.0, 300.0, 900.0, 3600.0)  # retry delays for individual files that failed
ROOM_RETRY_S = 30.0  # the same for a file that did not fit; a user who has freed space expects it to follow
QUESTION_RECHECK_S = 30.0  # the minimum interval between full comparisons while a question is open and files change
QUESTION_RECHECK_FACTOR = 20


class LoopOwner(Protocol):
    """The callbacks through which a command or the sync service takes part in a `SyncLoop`."""

    def run_begins(self, *, whole: bool) -> bool:
        """Set the options of the next run, and return whether they contain an answer of the user."""

    async def run_ended(self, question: Unconfirmed | None, *, whole: bool) -> bool:
        """Report the results of a run, and return whether a question to the user is open."""

    def transfers_changed(self) -> None:
        """Report that a transfer beside the runs has moved data or has ended, or that a change was skipped."""


class SyncLoop:
    """Runs a `Synchroniser` for the keys that `changes` collects."""

    def __init__(self, sync: Synchroniser, changes: PendingChanges, owner: LoopOwner) -> None:
        self._sync, self._changes, self._owner = sync, changes, owner
        self.scheduler = Scheduler(sync.client, changes, sync.transfer, changes.debounce_s)
        self.jobs = SyncJobs(sync, self.scheduler)
        self.scheduler.on_progress, changes.on_skip = self._transfers_changed, owner.transfers_changed
        self.failed: dict[str, Problem] = {}  # the files that could not be synced, by key
        self._retries = 0
        self._retry_timer: asyncio.TimerHandle | None = None
        self.has_run = False  # a run has ended
        self.is_running = False  # true from the start of a run until its owner has reported its results

    @property
    def is_idle(self) -> bool:
        """Whether no change is waiting for a run or has been delayed by the scheduler."""
        return self.scheduler.is_idle and not self._changes.has_changes

    async def run(self) -> NoReturn:
        """Sync until cancelled, or until an error affects the whole folder."""
        try:
            with self._attached(), self.jobs.attached():
                await self._run()
        finally:
            await self.scheduler.close()
            if self._retry_timer is not None:
                self._retry_timer.cancel()

    @contextlib.contextmanager
    def _attached(self) -> Iterator[None]:
        self._sync.scheduler, self._sync.on_failure = self.scheduler, self._record_failure
        try:
            yield
        finally:
            self._sync.scheduler, self._sync.on_failure = None, lambda problem: None

    async def _run(self) -> NoReturn:
        sync, changes, now = self._sync, self._changes, asyncio.get_running_loop().time
        keys: set[str] = set()
        due = full_s = 0.0
        while True:
            has_question = await self._run_once(keys)
            changes.comparison_done(sync.took_s, whole=not keys and not self.scheduler.has_transfers)
            if not keys:
                full_s = sync.took_s
                due = now() + min(max(COMPARE_ALL_S, FULL_COMPARISON_FACTOR * full_s), FULL_COMPARISON_S_MAX)
            elif has_question:  # the user may have brought the files back
                due = min(due, now() + max(QUESTION_RECHECK_S, QUESTION_RECHECK_FACTOR * full_s))
            keys = await changes.next(max(0.0, due - now()))
            if now() >= due:  # full comparisons must also happen in a folder that changes constantly
                keys = set()

    async def _run_once(self, keys: Collection[str]) -> bool:
        """Sync `keys`, or the whole folder if there are none. Return whether a question to the user is open."""
        self.scheduler.may_delay = not self._owner.run_begins(whole=not keys)
        self.failed = {key: one for key, one in self.failed.items() if keys and not is_at_or_below(key, keys)}
        self._changes.has_skipped &= bool(keys)
        self.is_running, self._sync.comparison, question = True, None, None
        self.jobs.pass_begins()
        try:
            await self._sync.run(keys, self._changes.changed_keys)
        except Unconfirmed as error:
            question = error
        self.jobs.pass_ended()
        if not self.failed and self.scheduler.is_idle:
            self._retries = 0
        has_question = await self._owner.run_ended(question, whole=not keys)
        self.is_running, self.has_run = False, True
        return has_question

    def _transfers_changed(self) -> None:
        self.jobs.transfers_changed()
        self._owner.transfers_changed()

    def _record_failure(self, problem: Problem) -> None:
        """Schedule a retry of a file that failed, since causes such as a full disk or a lock are often temporary."""
        if isinstance(problem.error, Unconfirmed):
            return
        self.failed.setdefault(problem.key or self._key(problem.name), problem)
        delay_s = FILE_RETRY_S[min(self._retries, len(FILE_RETRY_S) - 1)]
        loop = asyncio.get_running_loop()
        due_s = loop.time() + (ROOM_RETRY_S if isinstance(problem.error, NotEnoughCopies) else delay_s)
        if self._retry_timer is not None:
            if self._retry_timer.when() <= due_s:
                return
            self._retry_timer.cancel()
        self._retry_timer = loop.call_at(due_s, self._retry)

    def _retry(self) -> None:
        self._retry_timer = None
        self._retries += bool(self.failed)
        for key in self.failed:
            self._changes.add(key)

    def _key(self, name: str) -> str:
        """Return the key of the file `name`, which may be a local path or already a key (see `Problem.name`)."""
        path, root = Path(name), self._sync.root
        if not path.is_relative_to(root.path):
            return name
        return "/".join((root.key, *map(key_part, path.relative_to(root.path).parts)))
