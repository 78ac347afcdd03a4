"""Keep the list of the jobs that the user starts in the dashboard, and take each job from its start to its end.

A *job* is all that the user has asked for at once. Its `OwnJob` (see there) has the id of its *row* in the list of
transfers, and its *record*: a file from which a later dashboard can continue the job. The `bridge` connects this module
with the cluster (`source.call`), the screen (`receive`), the log (`note`) and the undo stack (`steps`).

`upload.py` and `download.py` do a job's work inside `track`, which shows the row, writes the record, and ends the job
with an event. The record is deleted once the job is done or cancelled. A job that continues repeats its request: it
looks for its files again, and transfers what is missing. An upload that is interrupted first *settles*: it asks the
cluster which of the files in flight were stored, so that its count and its undo are exact.

Each file in flight holds a *slot*, and all jobs share the slots. A failed file does not stop the others, but an error
that affects all of them (no majority, no free space) does.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import NoMajority, OutcomeUnknown
from dfs_core.client.progress.job_progress import RUNNING, Job
from dfs_core.client.progress.jobs import RunningJob
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Direction, Level, TransferState
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.undo import UndoStep
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.download import DownloadRunner
from dfs_tui.transfers.job_records import JobRecord, JobRecords, RecordedJob
from dfs_tui.transfers.own_job import OwnJob
from dfs_tui.transfers.progress import SOURCE, with_hint
from dfs_tui.transfers.state import DownloadRequest, UploadRequest, failure_text
from dfs_tui.transfers.upload import UploadRunner
from dfs_tui.transfers.upload_preview import Preview
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge

ClientWork = Callable[["Client"], Awaitable[None]]
LARGE_CONCURRENCY = 4  # concurrent large files across all transfers; more would only slow each one down
SMALL_CONCURRENCY = 32  # small files are limited by disk and consensus latency, not bandwidth, and overlap well
SMALL_BYTES = 1 << 20
SETTLE_S = 60.0  # for the outcome of the files that are in flight when an upload is interrupted
QUIT_SETTLE_S = 10.0  # the same when the dashboard quits; the next one asks for the rest
STOP_S = 2.0  # for cancelled jobs to record their outcome


class OwnTransfers:
    """Runs and controls the uploads and downloads that this dashboard has started for one cluster."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._serial = 0  # the number in the id of the newest row
        self._any_ended = asyncio.Event()  # set whenever a job ends
        self.in_browser = False  # downloads are sent on to a browser, so their local paths are not shown
        self._large_slots = asyncio.Semaphore(LARGE_CONCURRENCY)
        self._small_slots = asyncio.Semaphore(SMALL_CONCURRENCY)
        self.jobs: dict[str, OwnJob] = {}  # those that are not done, by row
        self.records: JobRecords | None = None
        self._withdrawals: set[asyncio.Task[str | None]] = set()  # keeps the tasks of `_withdraw` alive

    @property
    def running(self) -> list[OwnJob]:
        """The jobs that have not ended, including those not yet in the view model."""
        return [own_job for own_job in self.jobs.values() if own_job.is_running]

    @property
    def ended(self) -> list[OwnJob]:
        """The jobs that have ended without being done, and can be continued."""
        return [own_job for own_job in self.jobs.values() if not own_job.is_running]

    @property
    def wait_note(self) -> str:
        """The reason why a job is not yet shown as cancelled or paused, or "" if none is waiting."""
        for own_job in self.running:
            is_pausing = own_job.gate.paused and own_job.job.state != TransferState.PAUSED
            if own_job.history.in_flight and (own_job.is_cancelled or is_pausing):
                action = "Cancelling" if own_job.is_cancelled else "Pausing"
                return f"{action} as soon as the files in flight are counted"
        return ""

    async def finish(self) -> bool:
        """Resume the paused jobs, wait until all have ended, and return whether none of them has failed."""
        awaited: dict[str, OwnJob] = {}
        for own_job in self.running:
            if own_job.gate.paused:
                self.toggle_pause(own_job.row)
        while running := self.running:
            awaited |= {own_job.row: own_job for own_job in running}
            self._any_ended.clear()
            await self._any_ended.wait()
        return not any(own_job.job.state == TransferState.FAILED for own_job in awaited.values())

    async def close(self) -> None:
        """Stop the running jobs, and leave all records to the next dashboard."""
        tasks = [own_job.task for own_job in self.jobs.values() if own_job.task is not None]
        for task in tasks:
            if not task.cancelling():  # a second cancellation would interrupt `_count_in_flight`
                task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=QUIT_SETTLE_S)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=STOP_S)
        for own_job in self.jobs.values():
            if own_job.record is not None:
                own_job.record.close()

    # -- starting jobs

    async def preview(self, preview: Preview) -> Preview:
        """Run `preview` and return it. Raises SourceError."""
        await self.bridge.source.call(preview.run, wait_s=None)
        return preview

    async def store(self, request: UploadRequest, name: str = "") -> bool:
        """Upload the files, and return whether all were stored. `name` is the job's row, if it has one already."""
        return await UploadRunner(self, request, name).run(pushes_undo=True)

    async def retrieve(self, request: DownloadRequest, *, is_temporary: bool = False) -> str:
        """Download a version of a key, or a folder, like `retrieve_all`."""
        return (await self.retrieve_all([request], is_temporary=is_temporary))[0]

    async def retrieve_all(
        self, requests: Sequence[DownloadRequest], row: str = "", *, is_temporary: bool = False
    ) -> list[str]:
        """Download the requests, and return the local path of each. `row` is the job's row, if it has one."""
        return await DownloadRunner(self, requests, row, is_temporary=is_temporary).run()

    # -- controlling running transfers

    @asynccontextmanager
    async def hold_slot(self, job: RunningJob, size_bytes: int) -> AsyncIterator[None]:
        """Wait until another file of this size may be in flight, and keep its place during the block."""
        slots = self._small_slots if size_bytes < SMALL_BYTES else self._large_slots
        async with slots:
            job.moved(0)  # marks the transfer as active instead of queued
            yield

    def _running_in(self, row: str) -> OwnJob | None:
        own_job = self.jobs.get(row)
        return own_job if own_job is not None and own_job.is_running else None

    def cancel(self, row: str) -> bool:
        """Cancel the job in `row`. Returns False if it has ended or was not started by this dashboard."""
        own_job = self.jobs.get(row)
        if own_job is None or own_job.task is None:
            return False
        if not own_job.is_cancelled:
            own_job.is_cancelled = True
            own_job.delete_record()  # at once, because the dashboard may be killed while the job settles
            # Until the job has pushed its step, z would undo the one before.
            busy = self.bridge.steps.running(
                f"{own_job.job.name} is still being cancelled; press {KEY_OF['undo']} when that is done."
            )
            own_job.until_end.enter_context(busy)
            own_job.task.cancel()
        return True

    def toggle_pause(self, row: str) -> bool | None:
        """Pause the job in `row`, or resume it if it is paused. Return whether it is now paused.

        Returns None if it has ended or was not started by this dashboard.
        """
        own_job = self._running_in(row)
        if own_job is None:
            return None
        gate = own_job.gate
        if gate.paused:
            gate.resume()
        else:
            gate.pause()
        must_settle = gate.paused and own_job.history.in_flight
        if not must_settle:  # otherwise `run_attempts` shows the pause, once the count is final
            self.show_pause(own_job)
        return gate.paused

    def show_pause(self, own_job: OwnJob) -> None:
        """Show a job as paused or as active, according to its gate."""
        own_job.job.state = TransferState.PAUSED if own_job.gate.paused else TransferState.ACTIVE
        self.bridge.receive(events.TransferHeld(own_job.row, own_job.gate.paused))

    async def run_attempts(
        self, own_job: OwnJob, run: ClientWork, settle: ClientWork, on_pause: Callable[[], None], wait_s: float | None
    ) -> None:
        """Call `run`, and call it again after each pause. Each call is an *attempt*, which `wait_s` limits.

        Whenever an attempt ends, `settle` is called if files are in flight.
        """

        async def enter_pause() -> None:
            await self._count_in_flight(own_job, settle)
            on_pause()
            self.show_pause(own_job)

        try:
            run_attempt = partial(self.bridge.source.call, run, wait_s=wait_s)
            await own_job.gate.run_unpaused(run_attempt, enter_pause)
            await self._count_in_flight(own_job, settle)
        except asyncio.CancelledError:
            await self._count_in_flight(own_job, settle)
            raise
        except SourceError as error:
            can_cluster_answer = not isinstance(error.__cause__, NoMajority | OutcomeUnknown)
            if can_cluster_answer:
                await self._count_in_flight(own_job, settle)
            raise

    async def _count_in_flight(self, own_job: OwnJob, settle: ClientWork) -> None:
        """Call `settle` if files are in flight, so that the job's count and its undo include them. Log a failure."""
        if not own_job.history.in_flight:
            return
        try:
            await self.bridge.source.call(settle, wait_s=SETTLE_S)
        except SourceError as error:
            files = fmt.plural(len(own_job.history.in_flight), "more file")
            self.bridge.note(Level.WARNING, f"Up to {files} of {own_job.job.name} may have been stored: {error}")

    # -- the life of a job

    @asynccontextmanager
    async def track(self, own_job: OwnJob) -> AsyncIterator[None]:
        """Show and record a job while the block runs it, and end the job afterwards.

        The block may set the outcome itself with `job.end`. Otherwise an exception fails or cancels the job.
        Raises CancelledError, without running the block, if a job is running in the same row already.
        """
        job = own_job.job
        if self._running_in(own_job.row) is not None:  # the user has pressed R (retry) twice
            raise asyncio.CancelledError  # ends the second task without a message
        self._begin(own_job)
        try:
            if self.records is not None and not own_job.is_temporary:
                own_job.record = self.records.create(job.id)
                own_job.save_state(advice=own_job.advice)
                await asyncio.to_thread(own_job.save_work)
            yield
        except asyncio.CancelledError as error:
            if own_job.is_cancelled:
                job.end(error)
            else:  # the dashboard is quitting
                job.stop()
            raise
        except BaseException as error:
            job.end(error)
            raise
        else:
            if not job.has_ended:
                job.end()
        finally:
            self._end(own_job)

    def _begin(self, own_job: OwnJob) -> None:
        """List a job as running in the current task, and let its row follow its progress."""
        job = own_job.job
        own_job.start_listing_finished_files()
        self._replace_unfinished(own_job)
        own_job.row = own_job.row or self.new_id()
        own_job.task = asyncio.current_task()
        self.jobs[own_job.row] = own_job
        self.show(own_job)
        job.on_progress = lambda: self.bridge.receive(
            events.TransferAdvanced(own_job.row, job.bytes_done, job.files_done, job.bytes_complete, job.current)
        )

    def _replace_unfinished(self, own_job: OwnJob) -> None:
        """Let a new job take the place of the unfinished one that has its row, or else of one whose work it does."""
        covered = (each for each in self.ended if each.is_covered_by(own_job))
        unfinished = self.jobs.get(own_job.row) or next(covered, None)
        if unfinished is not None:
            own_job.take_over(unfinished)
            unfinished.delete_record()

    def show(self, own_job: OwnJob) -> None:
        """Give a job a row with its present counts."""
        snapshot = own_job.state
        queued = events.TransferQueued(
            id=own_job.row,
            direction=Direction(snapshot.direction),
            name=snapshot.name,
            size_bytes=snapshot.size,
            files=snapshot.files,
            keys=own_job.keys,
            place=snapshot.place,
            job=snapshot,
        )
        self.bridge.receive(queued)

    def _end(self, own_job: OwnJob) -> None:
        """Forget a job that is done, or record any other so that it can be continued. Then show its outcome."""
        own_job.task = None
        snapshot = own_job.job.snapshot(problems_max=None)
        self._any_ended.set()
        own_job.until_end.close()
        if snapshot.state == TransferState.DONE:
            self._drop(own_job)
        else:
            own_job.save_state(done=own_job.job.done)
        self._show_outcome(own_job, snapshot)

    def _show_outcome(self, own_job: OwnJob, snapshot: Job) -> None:
        state = _outcome_state(snapshot, own_job.keys)
        is_settled = not own_job.history.in_flight
        text = own_job.text or with_hint(failure_text(snapshot, is_settled=is_settled), own_job.hint)
        self.bridge.receive(events.TransferEnded(own_job.row, state, text, path=own_job.path, job=snapshot))

    def _drop(self, own_job: OwnJob) -> None:
        del self.jobs[own_job.row]
        own_job.delete_record()

    def adopt(self, found: Iterable[tuple[JobRecord, RecordedJob]]) -> list[OwnJob]:
        """Give each unfinished job of an earlier dashboard a row, in which it has ended, and return these jobs."""
        adopted = []
        for record, recorded in found:
            own_job = OwnJob(self.new_id(), RunningJob(), work=recorded.work, advice=recorded.advice, record=record)
            own_job.recorded_snapshot = recorded.job
            own_job.job.done = recorded.done
            own_job.history = recorded.history
            self.jobs[own_job.row] = own_job
            self.show(own_job)
            if recorded.job.state == TransferState.DONE:
                self._drop(own_job)
            else:
                own_job.save_state()
            self._show_outcome(own_job, recorded.job)
            adopted.append(own_job)
        return adopted

    def forget(self, rows: Iterable[str]) -> None:
        """Give up those of the jobs in `rows` that have ended, and remove their rows."""
        ended = [own_job for row in rows if (own_job := self.jobs.get(row)) is not None and not own_job.is_running]
        for own_job in ended:
            self._drop(own_job)
        if ended:
            self.bridge.receive(events.FinishedCleared(tuple(own_job.row for own_job in ended)))
            self._withdraw([own_job.state.id for own_job in ended])

    def _withdraw(self, job_ids: Sequence[str]) -> None:
        """Tell the node to forget the jobs too, or it would list them for the next dashboard."""

        async def report_as_refused(client: Client) -> None:  # a node forgets a job that is reported in this state
            for job_id in job_ids:
                job = RunningJob()  # a stand-in, of which only the id and the state matter
                job.id = job_id
                job.refuse()
                client.jobs.add(job, SOURCE)

        withdrawal = asyncio.create_task(self.bridge.result_or_error(self.bridge.source.call(report_as_refused)))
        self._withdrawals.add(withdrawal)
        withdrawal.add_done_callback(self._withdrawals.discard)

    def _forget_undone(self, row: str, job_id: str) -> None:
        """Remove the row of an upload that the user has undone, unless the upload is running again."""
        if row in self.jobs:
            self.forget([row])
        else:  # it is done
            self.bridge.receive(events.FinishedCleared((row,)))
            self._withdraw([job_id])

    def keep_undo(self, own_job: OwnJob, step: UndoStep) -> None:
        """Put `step` on the undo stack. Undoing it also removes the job's row."""
        own_job.undo = step._replace(on_undone=partial(self._forget_undone, own_job.row, own_job.state.id))
        self.bridge.steps.push(own_job.undo)

    def new_id(self) -> str:
        """Return the id for a new row."""
        self._serial += 1
        return f"own/{self._serial:06}"


def _outcome_state(snapshot: Job, keys: frozenset[str]) -> TransferState:
    """Return the state that the row of an ended job shows. `keys` are the job's files and folders."""
    if snapshot.state in RUNNING:  # it was interrupted before it could record an outcome
        return TransferState.STOPPED
    is_file_download = snapshot.direction == Direction.RETRIEVE and snapshot.name in keys
    has_kept_local_file = is_file_download and snapshot.files == snapshot.files_unchanged == 1
    has_skipped_all = snapshot.files_skipped > 0 and snapshot.files == 0
    if snapshot.state == TransferState.DONE and (has_kept_local_file or has_skipped_all):
        return TransferState.SKIPPED
    return TransferState(snapshot.state)
