"""Show the uploads of each pass of a continuously synced folder as one job, and its downloads as another.

A job counts all its files from the start, and lasts until the transfers that its pass has left to the scheduler have
ended. Several may therefore run at once. A file that a later pass plans again stays in its first job.
"""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.progress.jobs import RunningJob, sync_job
from dfs_core.client.tree import Problem
from dfs_core.errors import Unconfirmed
from dfs_core.sync.observe.new_files import NewFiles
from dfs_core.sync.plan.steps import Step, transfer_size
from dfs_core.sync.scheduler import Scheduler
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_reports import SyncOutcome
from dfs_core.sync.transfer_queue import Batch

SOURCE = "synced folder"


def job_of_sync(sync: Synchroniser) -> RunningJob:
    """Return the job of a single run of `sync`, whose direction follows its transfers."""
    job = sync_job(sync.options.policy.direction.value, f"{sync.root.key}/", sync.root.path)
    sync.on_direction = job.turn
    return job


class _Share(NamedTuple):
    """The bytes that a file has in the total of a job, or that a batch has moved for it."""

    job: RunningJob
    size: int


class SyncJobs:
    """A stand-in for the watcher of `sync`, which counts the reports that it passes on."""

    def __init__(self, sync: Synchroniser, scheduler: Scheduler) -> None:
        self._sync, self._scheduler, self.watcher = sync, scheduler, sync.watcher
        self._of_run: dict[str, RunningJob] | None = None  # by direction; None between two runs
        self._direction = ""  # of the transfers that the run carries out itself
        self._shown: set[RunningJob] = set()
        self._in_run: dict[str, _Share] = {}  # by key: the files that are neither done nor have failed
        self._later: dict[str, _Share] = {}  # the same for those that the scheduler has
        self._batches: dict[Batch, _Share] = {}  # those in flight

    @property
    def partial_bytes(self) -> int:
        """The number of bytes that have been transferred of the files that are not done yet."""
        return sum(max(job.bytes_done - job.bytes_complete, 0) for job in self._shown)

    @contextmanager
    def attached(self) -> Iterator[None]:
        """Count the reports during the block. Its error or cancellation is the outcome of the jobs that are left."""
        sync = self._sync
        sync.client.jobs.introduce(SOURCE, has_jobs=True)
        sync.watcher, sync.on_transfers, sync.on_direction = self, self._planned, self._turn
        try:
            yield
        except BaseException as error:
            for job in self._shown:
                job.end(error)
            raise
        finally:
            sync.watcher = self.watcher
            sync.on_transfers, sync.on_direction = lambda *_: None, lambda _: None

    def pass_begins(self) -> None:
        self._of_run, self._direction = {}, ""

    def pass_ended(self) -> None:
        self._of_run = None
        self._in_run.clear()
        self._end_finished()

    def transfers_changed(self) -> None:
        batches: dict[Batch, _Share] = {}
        for batch in self._scheduler.batches():
            key, counted = batch.steps[0].pair.key, self._batches.get(batch)
            share = counted or next((self._later[one] for one in batch.keys if one in self._later), None)
            if share is None:
                continue
            if key in self._later:
                share.job.started(key)
            share.job.moved(batch.moved_bytes - (counted.size if counted else 0))
            batches[batch] = _Share(share.job, batch.moved_bytes)
        has_ended, self._batches = not self._batches.keys() <= batches.keys() or not batches, batches
        if has_ended:
            self._end_finished()

    def _planned(self, in_pass: Sequence[Step], later: Sequence[Step], new_files: NewFiles) -> None:
        for steps, shares in ((in_pass, self._in_run), (later, self._later)):
            for step in steps:
                key, direction, size = step.pair.key, step.action.value, transfer_size(step)
                earlier = self._take(key)
                if earlier is not None:
                    earlier.job.add_to_total(-earlier.size, -1)
                # The bytes that the run moves itself count in its own job.
                stays = earlier is not None and shares is self._later and earlier.job.direction == direction
                job = earlier.job if earlier is not None and stays else self._job(direction)
                job.add_to_total(size, 1)
                shares[key] = _Share(job, size)
        for direction, files in (("retrieve", new_files.stored), ("store", new_files.local)):
            if files:
                self._job(direction).add_to_total(files.total_bytes, len(files))
        for job in (self._of_run or {}).values():
            if job not in self._shown:
                self._shown.add(job)
                self._sync.client.jobs.add(job, SOURCE)

    def _job(self, direction: str) -> RunningJob:
        assert self._of_run is not None
        if direction not in self._of_run:
            root = self._sync.root
            self._of_run[direction] = RunningJob(direction, f"{root.key}/", root.path, syncs=True)
        return self._of_run[direction]

    def _turn(self, direction: str) -> None:
        self._direction = direction

    def _take(self, key: str) -> _Share | None:
        return self._in_run.pop(key, None) or self._later.pop(key, None)

    def _job_of(self, key: str, direction: str) -> RunningJob | None:
        """Return the job of a file that has ended. The files of `NewFiles` are known only by their direction."""
        share = self._take(key)
        return share.job if share is not None else (self._of_run or {}).get(direction)

    def _end_finished(self) -> None:
        if self._scheduler.error is not None:  # it ends the loop, and with that all jobs
            return
        dropped = []  # the files that have changed, or are gone
        if self._of_run is None:  # during a run, the queue lacks the files that are being compared or planned
            for key in self._later.keys() - {step.pair.key for step in self._scheduler.transfers()}:
                dropped.append(self._later.pop(key))
                dropped[-1].job.stopped(key)
        shares = (*self._in_run.values(), *self._later.values(), *self._batches.values())
        finished = self._shown - {*(self._of_run or {}).values(), *(share.job for share in shares)}
        self._shown -= finished
        for job, size in dropped:
            if job not in finished:
                job.add_to_total(-size, -1)
        cancelled = {share.job for share in dropped}
        for job in finished:
            job.end(CancelledError() if job in cancelled or not job.files else None)

    # -- the methods of a `SyncWatcher`

    def begins(self, total: int, files: int) -> None:
        self.watcher.begins(total, files)

    def moved(self, count: int) -> None:
        if job := (self._of_run or {}).get(self._direction):
            job.moved(count)
        self.watcher.moved(count)

    def synced(self, done: SyncOutcome, sent: int) -> None:
        is_transfer = done.act in ("store", "retrieve") and not is_folder_key(done.key)
        if is_transfer and (job := self._job_of(done.key, done.act)):
            job.file_done(done.key, done.size)
        self.watcher.synced(done, sent)

    def failed(self, problem: Problem) -> None:
        job = self._job_of(problem.key or problem.name, self._direction)
        if job is not None and not isinstance(problem.error, Unconfirmed):
            job.file_failed(problem.name, problem.error, problem.key)
        self.watcher.failed(problem)

    def noted(self, path: str, text: str) -> None:
        self.watcher.noted(path, text)
