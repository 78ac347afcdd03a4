"""Show each pass of a continuously synced folder as a job, if it transfers any file.

A job lasts until the transfers that its pass has left to the scheduler have ended, so several may run at once.
"""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Iterator
from contextlib import contextmanager

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.plan.steps import transfer_size
from dfs_core.client.folders.scheduler import Scheduler
from dfs_core.client.folders.sync import Synchroniser
from dfs_core.client.folders.sync_reports import SyncOutcome
from dfs_core.client.folders.transfer_queue import Batch
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.client.tree import Problem
from dfs_core.errors import Unconfirmed

SOURCE = "synced folder"


def job_of_sync(sync: Synchroniser) -> RunningJob:
    direction = "retrieve" if sync.options.policy.direction is Direction.DOWN else "store"
    return RunningJob(direction, f"{sync.root.key}/", sync.root.path, syncs=True)


class SyncJobs:
    """A stand-in for the watcher of `sync`, which counts the reports that it passes on."""

    def __init__(self, sync: Synchroniser, scheduler: Scheduler) -> None:
        self._sync, self._scheduler, self.watcher = sync, scheduler, sync.watcher
        self._current: RunningJob | None = None
        self._shown: set[RunningJob] = set()
        self._later: dict[str, RunningJob] = {}  # by the key of a transfer that the scheduler has
        self._unreported: dict[str, RunningJob] = {}  # those of `_later` that are neither done nor have failed
        self._counted: dict[Batch, int] = {}  # the bytes of each batch in flight

    @contextmanager
    def attached(self) -> Iterator[None]:
        """Count the reports during the block. Its error or cancellation is the outcome of the jobs that are left."""
        self._sync.client.jobs.introduce(SOURCE, has_jobs=True)
        self._sync.watcher = self
        try:
            yield
        except BaseException as error:
            for job in self._shown:
                job.end(error)
            raise
        finally:
            self._sync.watcher = self.watcher

    def pass_begins(self) -> None:
        self._current = job_of_sync(self._sync)

    def pass_ended(self) -> None:
        assert self._current is not None
        for step in self._scheduler.transfers():
            if step.pair.key not in self._later:
                self._later[step.pair.key] = self._unreported[step.pair.key] = self._current
                self._add(transfer_size(step), 1)
        self._current = None
        self._end_finished()

    def transfers_changed(self) -> None:
        batches = {batch: batch.moved_bytes for batch in self._scheduler.batches()}
        for batch, moved in batches.items():
            if (job := self._later.get(key := batch.steps[0].pair.key)) is not None:
                job.started(key)
                job.moved(moved - self._counted.get(batch, 0))
        has_ended, self._counted = not self._counted.keys() <= batches.keys() or not batches, batches
        if has_ended:
            self._end_finished()

    def _end_finished(self) -> None:
        if self._scheduler.error is not None:  # it ends the loop, and with that all jobs
            return
        keys = {step.pair.key for step in self._scheduler.transfers()}
        self._later = {key: job for key, job in self._later.items() if key in keys}
        for job in self._shown - {self._current, *self._later.values()}:
            self._shown.remove(job)
            dropped = [key for key, own in self._unreported.items() if own is job]  # they have changed, or are gone
            for key in dropped:
                del self._unreported[key]
            job.end(CancelledError() if dropped else None)

    def _add(self, size: int, files: int) -> None:
        if (job := self._current) is not None and files:
            job.add_to_total(size, files)
            if job not in self._shown:
                self._shown.add(job)
                self._sync.client.jobs.add(job, SOURCE)

    # -- the methods of a `SyncWatcher`

    def begins(self, total: int, files: int) -> None:
        self._add(total, files)
        self.watcher.begins(total, files)

    def moved(self, count: int) -> None:
        if self._current is not None:
            self._current.moved(count)
        self.watcher.moved(count)

    def synced(self, done: SyncOutcome, sent: int) -> None:
        job = self._unreported.pop(done.key, None) or self._current
        if job is not None and done.act in ("store", "retrieve") and not is_folder_key(done.key):
            job.file_done(done.key, done.size)
        self.watcher.synced(done, sent)

    def failed(self, problem: Problem) -> None:
        job = self._unreported.pop(problem.key or problem.name, None) or self._current
        if job is not None and not isinstance(problem.error, Unconfirmed):
            job.file_failed(problem.name, problem.error, problem.key)
        self.watcher.failed(problem)

    def noted(self, path: str, text: str) -> None:
        self.watcher.noted(path, text)
