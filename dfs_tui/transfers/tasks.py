"""Run the uploads and downloads that the user starts in the dashboard.

A *job* is all that the user has asked for at once. Its `OwnJob` holds the counters (`job`), the request (`work`), the
id of its *row* in the list of transfers, and its *record*: a file from which a later dashboard can continue the job.
A *snapshot* is a frozen copy of the counters. A job that was adopted from an earlier dashboard, and has not run since,
has only the `recorded_snapshot` from its record. `OwnJob.state` is the snapshot of either kind of job.

The `bridge` connects this module with the cluster (`source.call`), the screen (`receive`), the log (`note`) and the
undo stack (`steps`).

`store` and `retrieve_all` each run one job inside `track`, which shows the row, writes the record, and ends the job
with an event. The record is deleted once the job is done or cancelled. A job that continues repeats its request: it
looks for its files again, and transfers what is missing. An upload that is interrupted first *settles*: it asks the
cluster which of the files in flight were stored, so that its count and its undo are exact.

The number of files in flight is limited across all jobs. A failed file does not stop the others, but an error that
affects all of them (no majority, no free space) does.
"""

from __future__ import annotations

import asyncio
import posixpath
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from msgspec.structs import replace

from dfs_core.client import IfExists, NoMajority, OutcomeUnknown, Place
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.progress.job_progress import RUNNING, Job, job_name
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.client.routine_notes import Routine
from dfs_core.util.format import shell_line, shell_word
from dfs_core.util.shield import shield
from dfs_tui.cluster import events, local_fs
from dfs_tui.cluster.shared_value_types import Direction, Level, TransferState
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import node_names
from dfs_tui.files.undo import Step, upload_step
from dfs_tui.transfers import open_with
from dfs_tui.transfers.drop_parser import paths_in
from dfs_tui.transfers.job_records import JobRecord, JobRecords, RecordedJob
from dfs_tui.transfers.own_job import OwnJob
from dfs_tui.transfers.progress import (
    CHANGED_BY_OTHERS,
    DOWNLOAD_ADVICE,
    SOURCE,
    UPLOAD_ADVICE,
    FolderDownloadTracker,
    UploadTracker,
    hint_for,
    with_hint,
)
from dfs_tui.transfers.state import DownloadRequest, PendingUpload, UploadRequest, failure_text
from dfs_tui.transfers.upload_history import UploadHistory
from dfs_tui.transfers.upload_plan import Conflict, Plan
from dfs_tui.transfers.upload_preview import Preview
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.path_completion import user_home
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client, Retrieved
    from dfs_tui.app.event_bridge import Bridge, RunningAction

R = TypeVar("R")
ClientWork = Callable[["Client"], Awaitable[None]]
LARGE_CONCURRENCY = 4  # concurrent large files across all transfers; more would only slow each one down
SMALL_CONCURRENCY = 32  # small files are limited by disk and consensus latency, not bandwidth, and overlap well
SMALL_BYTES = 1 << 20
FAILURES_LOGGED_MAX = 20  # the most failed files to log per transfer
SETTLE_S = 60.0  # for the outcome of the files that are in flight when an upload is interrupted
QUIT_SETTLE_S = 10.0  # the same when the dashboard quits; the next one asks for the rest
STOP_S = 2.0  # for cancelled jobs to record their outcome


class _Written(NamedTuple):
    """The outcome of the download of one file or folder."""

    path: str
    is_skipped: bool = False  # the local file exists and was kept
    replaces: bool = False  # it has overwritten a local file


class OwnTransfers:
    """Runs and controls the uploads and downloads that this dashboard has started for one cluster."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._serial = 0  # the number in the id of the newest row
        self._ended = asyncio.Event()  # set whenever a job ends
        self.in_browser = False  # downloads are sent on to a browser, so their local paths are not shown
        self._large_slots = asyncio.Semaphore(LARGE_CONCURRENCY)
        self._small_slots = asyncio.Semaphore(SMALL_CONCURRENCY)
        self.jobs: dict[str, OwnJob] = {}  # those that are not done, by row
        self.records: JobRecords | None = None
        self._withdrawals: set[asyncio.Task[str | None]] = set()  # keeps the tasks of `_withdraw` alive

    @property
    def running(self) -> list[OwnJob]:
        """The jobs that have not ended, including those not yet in the view model."""
        return [own_job for own_job in self.jobs.values() if own_job.task is not None]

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
            self._ended.clear()
            await self._ended.wait()
        return not any(own_job.job.state == TransferState.FAILED for own_job in awaited.values())

    async def close(self) -> None:
        """Stop the running jobs, and leave all records to the next dashboard."""
        tasks = [own_job.task for own_job in self.running if own_job.task is not None]
        for task in tasks:
            if not task.cancelling():  # a second cancellation would interrupt `_settle`
                task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=QUIT_SETTLE_S)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=STOP_S)
        for own_job in self.jobs.values():
            if own_job.record is not None:
                own_job.record.close()

    # -- local files

    async def open_file(self, path: str) -> None:
        """Open a local file in its default application, and report the result."""
        shown = fmt.tilde(path)
        again = "To open a retrieved file, press enter on it in Transfers (5)."
        with self.bridge.track_action(f"{open_with.program()} {fmt.quote_path(shown)}", "Not opened", again) as action:
            await open_with.open_file(path)
            action.message, action.outcome = f"Opened {shown}", "opened"

    async def dropped_paths(self, text: str) -> Sequence[str]:
        """Return the paths that a dropped or pasted text names. On a disk error, log it and return ()."""
        find = partial(paths_in, text, local_fs.exists, home=user_home())
        try:
            return await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, find)
        except SourceError as error:
            self.bridge.note(Level.ERROR, str(error))
            return ()

    # -- controlling running transfers

    @asynccontextmanager
    async def _hold_slot(self, job: RunningJob, size_bytes: int) -> AsyncIterator[None]:
        """Wait until another file of this size may be in flight, and keep its place during the block."""
        slots = self._small_slots if size_bytes < SMALL_BYTES else self._large_slots
        async with slots:
            job.moved(0)  # marks the transfer as active instead of queued
            yield

    def _running_in(self, row: str) -> OwnJob | None:
        own_job = self.jobs.get(row)
        return own_job if own_job is not None and own_job.task is not None else None

    def cancel(self, row: str) -> bool:
        """Cancel the job in `row`. Returns False if it has ended or was not started by this dashboard."""
        own_job = self.jobs.get(row)
        if own_job is None or own_job.task is None:
            return False
        if not own_job.is_cancelled:
            own_job.is_cancelled = True
            own_job.delete_record()  # at once, because the dashboard may be killed while the job settles
            # Until the job has pushed its step, z would undo the one before.
            busy = self.bridge.steps.running(f"{own_job.job.name} is still being cancelled; press z when that is done.")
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
        if not must_settle:  # otherwise `run_and_settle` shows the pause, once the count is final
            self._show_pause(own_job)
        return gate.paused

    def _show_pause(self, own_job: OwnJob) -> None:
        own_job.job.state = TransferState.PAUSED if own_job.gate.paused else TransferState.ACTIVE
        self.bridge.receive(events.TransferHeld(own_job.row, own_job.gate.paused))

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
                own_job.save(job=own_job.state, advice=own_job.advice)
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
        job.done = {}  # a job lists its finished files only if it has this dictionary; continuing needs them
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
        covered = (each for each in self.jobs.values() if each.task is None and each.is_covered_by(own_job))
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
        self._ended.set()
        own_job.until_end.close()
        if snapshot.state == TransferState.DONE:
            self._drop(own_job)
        else:
            own_job.save(job=own_job.state, done=own_job.job.done)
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
                own_job.save(job=recorded.job)
            self._show_outcome(own_job, recorded.job)
            adopted.append(own_job)
        return adopted

    def forget(self, rows: Iterable[str]) -> None:
        """Give up those of the jobs in `rows` that have ended, and remove their rows."""
        ended = [own_job for row in rows if (own_job := self.jobs.get(row)) is not None and own_job.task is None]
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

    def _keep_undo(self, own_job: OwnJob, step: Step) -> None:
        """Put `step` on the undo stack. Undoing it also removes the job's row."""
        own_job.undo = step._replace(on_undone=partial(self._forget_undone, own_job.row, own_job.state.id))
        self.bridge.steps.push(own_job.undo)

    def new_id(self) -> str:
        """Return the id for a new row."""
        self._serial += 1
        return f"own/{self._serial:06}"

    # -- uploads

    async def preview(self, preview: Preview) -> Preview:
        """Run `preview` and return it. Raises SourceError."""
        await self.bridge.source.call(preview.run, wait_s=None)
        return preview

    async def wait_for_scan(
        self, pending: UploadRequest | PendingUpload, row: str, amend: Callable[[UploadRequest], UploadRequest]
    ) -> UploadRequest | None:
        """Show `pending` as a queued job in `row` until its directories are read, and return its request.

        `amend` adds to a request what the dialog does not know. Returns None, after reporting the reason, if the upload
        cannot start.
        """
        if isinstance(pending, UploadRequest):
            return amend(pending)
        unscanned = None if pending.unscanned is None else amend(pending.unscanned)
        self.bridge.note(Level.INFO, f"{pending.name} will be stored as soon as it has been read")
        request_or_error = await self._track_scan(pending, row, unscanned)
        if isinstance(request_or_error, str):
            self.bridge.note(Level.ERROR, f"{pending.name} was not stored: {request_or_error}")
            return None
        self._log_plan(request_or_error.plan)
        return amend(request_or_error)

    async def _track_scan(self, upload: PendingUpload, row: str, choices: UploadRequest | None) -> UploadRequest | str:
        """Run the scan of `upload` as a job. `choices` is the request so far, or None if the files do not exist yet."""
        own_job = OwnJob(row, RunningJob("store", upload.name), advice="It had not begun: drop it again, or press s.")
        own_job.is_temporary = choices is None or choices.is_temporary
        scan = asyncio.ensure_future(upload.request)

        async def scan_result() -> UploadRequest | str:
            return await shield(scan)  # a pause cancels this wait, but the scan goes on

        try:
            async with self.track(own_job):
                if choices is not None:
                    await self._make_continuable(own_job, choices)
                request_or_error = await own_job.gate.run_unpaused(scan_result)
                if isinstance(request_or_error, str):
                    own_job.hint = "Press R to retry" if own_job.work else ""
                    own_job.job.end(request_or_error)
        finally:
            scan.cancel()
        return request_or_error

    def _log_plan(self, plan: Plan) -> None:
        """Log the totals and the skipped files, which the dialog was closed too early to show."""
        totals = f"{fmt.plural(plan.file_count, 'file')}, {fmt.size(plan.size_bytes)}"
        existing = f"; {fmt.count(plan.existing)} already in the cluster" if plan.existing else ""
        self.bridge.note(Level.INFO, f"Storing {plan.name}: {totals}{existing}")
        if plan.skipped:
            first, *others = plan.skipped
            more = f" and {fmt.count(len(others))} more" if others else ""
            self.bridge.note(Level.WARNING, f"Not stored: {fmt.tilde(first.path)} ({first.why}){more}")

    async def _make_continuable(self, own_job: OwnJob, unscanned: UploadRequest) -> None:
        """Record the user's choices before the scan ends. They suffice, since a job that continues scans again."""
        preview = Preview(unscanned.plan, unscanned.excluded)
        with suppress(SourceError):  # the scan reports a hanging disk, as it does invalid choices
            if await preview.begin():
                plan = preview.plan(self.bridge.keys.entries)
                own_job.work = replace(unscanned, plan=plan)
                own_job.history = self._new_history(plan.keys)
                await asyncio.to_thread(own_job.save_work)

    def _new_history(self, keys: frozenset[str]) -> UploadHistory:
        """Return the history of an upload to the files and folders `keys` that starts now."""
        history = UploadHistory(begun_ms=time.time_ns() // 1_000_000, existing={})
        cluster_keys = self.bridge.keys
        keys_in_folders = (key for folder in keys if folder.endswith("/") for key in cluster_keys.below(folder))
        existing_keys = (key for key in keys if key in cluster_keys.entries)
        history.note_listed(chain(keys_in_folders, existing_keys))
        return history

    async def store(self, request: UploadRequest, new_versions: dict[str, int] | None = None, name: str = "") -> bool:
        """Upload all files of the request's plan, and return whether all of them were stored.

        If `new_versions` is given, it is filled with the new version of each key, and the caller makes them undoable.
        `name` names the job's row, if it already has one. If the job in that row is unfinished, it continues.
        """
        plan = request.plan
        job = RunningJob("store", plan.name, fmt.tilde(request.origin))
        own_job = OwnJob(row=name, job=job, keys=plan.keys, work=request, is_temporary=request.is_temporary)
        tracker = self._upload_tracker(own_job, request)
        if new_versions is not None:
            tracker.new_versions = new_versions
        caller_pushes_undo = new_versions is not None
        undo_hint = ""
        with self.bridge.track_action(store_line(request), plan.name, store_again(request)) as action:
            async with self.bridge.noting_paused_links(action), self.track(own_job):
                try:
                    fatal_error = await self._upload(own_job, tracker)
                finally:  # the files of a cancelled upload can be undone too
                    if tracker.new_versions and not caller_pushes_undo:
                        what_is_undone = self._push_undo(own_job, tracker)
                        undo_hint = f"; z undoes {what_is_undone}"
                own_job.hint = own_job.hint or tracker.hint
                job.end(fatal_error)
            self._report_upload(own_job, tracker, action, undo_hint)
        return job.state == TransferState.DONE and not tracker.left_alone

    def _upload_tracker(self, own_job: OwnJob, request: UploadRequest) -> UploadTracker:
        """Return the tracker for a new upload, or for the continuation of the unfinished one that has the same row."""
        unfinished = self.jobs.get(own_job.row)
        own_job.history = unfinished.history if unfinished else self._new_history(own_job.keys)
        hold_slot = partial(self._hold_slot, own_job.job)
        tracker = UploadTracker(request, own_job, hold_slot, node_names(self.bridge.view))
        if unfinished is not None:
            self._push_recorded_undo(unfinished)
            tracker.replaced_versions = dict(own_job.history.existing or {})
            own_job.job.set_total(unfinished.state.size, unfinished.state.files)
            self._schedule_recount(own_job, tracker)
        return tracker

    def _push_recorded_undo(self, own_job: OwnJob) -> None:
        """Make undoable what an earlier dashboard has stored, so that the undo of the continued job covers all."""
        stored = own_job.history.own_versions
        replaced = own_job.history.existing
        if own_job.recorded_snapshot and stored and replaced is not None:
            self._keep_undo(own_job, upload_step(own_job.recorded_snapshot.name, stored, replaced))

    async def _upload(self, own_job: OwnJob, tracker: UploadTracker) -> str | None:
        """Run the attempts of an upload, and return the error that has ended it early, if any."""
        on_pause = partial(self._schedule_recount, own_job, tracker)  # the files may change during the pause
        try:
            await self.run_and_settle(own_job, tracker.run, tracker.settle, on_pause, wait_s=None)
        except SourceError as error:
            own_job.hint = hint_for(error.__cause__, UPLOAD_ADVICE)
            return str(error)
        finally:
            tracker.end()
        return None

    async def run_and_settle(
        self,
        own_job: OwnJob,
        attempt: ClientWork,
        settle: ClientWork,
        on_pause: Callable[[], None],
        *,
        wait_s: float | None,
    ) -> None:
        """Run `attempt`, and run it again after each pause.

        Whenever an attempt ends, `settle` counts the files that were in flight. `wait_s` limits each attempt.
        """

        async def settle_and_show_pause() -> None:
            await self._settle(own_job, settle)
            on_pause()
            self._show_pause(own_job)

        try:
            run_attempt = partial(self.bridge.source.call, attempt, wait_s=wait_s)
            await own_job.gate.run_unpaused(run_attempt, settle_and_show_pause)
            await self._settle(own_job, settle)
        except asyncio.CancelledError:
            await self._settle(own_job, settle)
            raise
        except SourceError as error:
            can_cluster_answer = not isinstance(error.__cause__, NoMajority | OutcomeUnknown)
            if can_cluster_answer:
                await self._settle(own_job, settle)
            raise

    async def _settle(self, own_job: OwnJob, settle: ClientWork) -> None:
        """Wait for the outcome of the files in flight, so that the job's count and its undo include them."""
        if not own_job.history.in_flight:
            return
        try:
            await self.bridge.source.call(settle, wait_s=SETTLE_S)
        except SourceError as error:
            files = fmt.plural(len(own_job.history.in_flight), "more file")
            self.bridge.note(Level.WARNING, f"Up to {files} of {own_job.job.name} may have been stored: {error}")

    def _schedule_recount(self, own_job: OwnJob, tracker: UploadTracker) -> None:
        """Make the next attempt of an upload begin with `_recount`."""
        tracker.recount = partial(self._recount, own_job, tracker)

    async def _recount(self, own_job: OwnJob, tracker: UploadTracker) -> None:
        """Count the files of an upload again, and give `tracker` the new plan. Raises SourceError."""
        request = tracker.request
        preview = await self.preview(Preview(request.plan, request.excluded, own_job.job.done or ()))
        has_lost_all = not preview.listed_count and own_job.job.files > 0  # as with a memory card that is not mounted
        if has_lost_all or not preview.roots:
            raise SourceError(f"no file was found at {fmt.tilde(request.plan.roots[0])}")
        plan = preview.plan()
        # A chosen path that has gone since the start must fail the job, so it does not count as skipped.
        skipped = tuple(one for one in plan.skipped if one.path not in request.plan.roots)
        tracker.set_plan(replace(plan, skipped=skipped))
        own_job.keys |= plan.keys
        self.show(own_job)

    def _push_undo(self, own_job: OwnJob, tracker: UploadTracker) -> str:
        """Make the versions that an upload has created undoable, and return words for what an undo takes back."""
        job = own_job.job
        step = upload_step(job.name, tracker.new_versions, tracker.replaced_versions)
        step = self.bridge.steps.joined(own_job.undo, step)  # with the step of an earlier attempt
        what = "it"
        if own_job.is_continued:  # the files of an earlier attempt may no longer be undoable
            undoable_files = sum(1 for key in step.keys if not is_folder_key(key))
            if undoable_files < job.files_done:
                step = step._replace(description=f"upload of {fmt.plural(undoable_files, 'file')} of {job.name}")
                what = f"the {step.description}"
        self._keep_undo(own_job, step)
        return what

    def _report_upload(self, own_job: OwnJob, tracker: UploadTracker, action: RunningAction, undo_hint: str) -> None:
        """Log the notes and failures of an upload, and put its outcome into `action`."""
        job = own_job.job
        for text in dict.fromkeys(tracker.notes):  # without the duplicates from repeated attempts
            self.bridge.note(Level.INFO if isinstance(text, Routine) else Level.WARNING, text)
        for key, why in islice(tracker.failures.items(), FAILURES_LOGGED_MAX):
            self.bridge.note(Level.ERROR, f"{key} was not stored: {with_hint(why, tracker.hint)}")
        if job.state == TransferState.FAILED:
            action.failed = True
            why = failure_text(job.snapshot(problems_max=None), is_settled=not own_job.history.in_flight)
            action.outcome = with_hint(why, own_job.hint)
            is_only_failure_logged = job.files_failed == len(tracker.failures) == 1
            if job.error or not is_only_failure_logged:
                self.bridge.note(Level.ERROR, f"{job.name}: {action.outcome}")
            return
        action.outcome = fmt.plural(job.files, "file")
        if tracker.left_alone:
            action.level = Level.WARNING
            skipped = f"{fmt.count(len(tracker.left_alone))} skipped: {CHANGED_BY_OTHERS}"
            action.message = f"{job.name}: {action.outcome} stored, {skipped}{undo_hint}"
            return
        files = f" ({action.outcome})" if job.files > 1 else ""
        same = f"; {fmt.count(job.files_unchanged)} already had the same content" if job.files_unchanged else ""
        action.message = f"Stored {job.name}{files}{same}{undo_hint}"

    # -- downloads

    async def retrieve(self, request: DownloadRequest, *, is_temporary: bool = False) -> str:
        """Download a version of a key, or a folder, like `retrieve_all`."""
        return (await self.retrieve_all([request], is_temporary=is_temporary))[0]

    async def retrieve_all(
        self,
        requests: Sequence[DownloadRequest],
        row: str = "",
        *,
        is_temporary: bool = False,
        on_written: Callable[[str], Awaitable[None]] | None = None,
    ) -> list[str]:
        """Download `requests` as one job, and return the local path of each. `row` is as for `store`.

        If a download is skipped because the file exists, its path is that file's. If it fails, the error is reported
        and its path is "".
        """
        job = RunningJob("retrieve", job_name([request.key for request in requests]))
        now_ns = time.time_ns()
        begun_requests = [replace(request, begun_ns=request.begun_ns or now_ns) for request in requests]
        downloads = [await self._with_path(request, job) for request in begun_requests]
        if job.files_failed == len(downloads):
            return [""] * len(downloads)
        own_job = self._download_job(row, job, downloads, is_temporary=is_temporary)
        keys_without_path = {problem.name for problem in job.problems}

        async def download(index: int, request: DownloadRequest) -> str:
            if request.is_done:
                _count_as_done(job, request)
                return request.path
            if request.key in keys_without_path:
                return ""
            path = await self._retrieve(own_job, request)
            if not path:
                return ""
            downloads[index] = replace(request, is_done=True)  # this list is `own_job.work`, which a retry repeats
            own_job.save(download=downloads[index], index=index)
            if on_written is not None:
                await on_written(path)
            return path

        async with self.track(own_job):
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(download(index, request)) for index, request in enumerate(downloads)]
            if len(tasks) == 1 and (written_path := tasks[0].result()):
                own_job.path = written_path
                job.place = self._shown_path(written_path)
            job.end(job.error or None)
        return [task.result() for task in tasks]

    def _download_job(self, row: str, job: RunningJob, work: list[DownloadRequest], *, is_temporary: bool) -> OwnJob:
        """Give `job` the common local path and the totals of the downloads in `work`, and return its OwnJob."""
        paths = [request.path for request in work if request.path]
        job.place = self._shown_path(paths[0] if len(work) == 1 else posixpath.commonpath(paths))
        file_keys = [key for request in work for key in request.keys or (request.key,)]
        job.set_total(sum(request.size_bytes for request in work), len(file_keys))
        return OwnJob(row, job, keys=frozenset(file_keys), work=work, is_temporary=is_temporary)

    async def continued_path(self, request: DownloadRequest) -> str:
        """Return the directory of an unfinished download of the same folder to the same place, or "".

        With IfExists.NUMBER, the repeated download would otherwise start again in a directory with the next number.
        """
        if not request.is_folder or request.if_exists is not IfExists.NUMBER:
            return ""
        earlier_paths = [
            each.path
            for each in self._unfinished_downloads()
            if each.key == request.key and each.at_s == request.at_s and each.if_exists == IfExists.NUMBER
        ]
        if not earlier_paths:
            return ""
        place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
        # The path of a new download shows in which directory the user wants the folder, even if a file has its name.
        target, _ = await local_fs.find_target(place, leaf, IfExists.NUMBER, folder=True)
        new_path = Path(target)
        if not new_path.name.startswith(leaf):  # not "photos" or "photos (2)": the user has typed another name
            return ""
        for path in earlier_paths:
            if Path(path).parent == new_path.parent and await local_fs.is_directory(path):
                return path
        return ""

    def _unfinished_downloads(self) -> Iterator[DownloadRequest]:
        """Yield the downloads that are not done, of the jobs that are not running."""
        for own_job in self.jobs.values():
            if own_job.task is None and isinstance(own_job.work, list):
                yield from (request for request in own_job.work if not request.is_done)

    async def _with_path(self, request: DownloadRequest, job: RunningJob) -> DownloadRequest:
        """Return `request` with its local path, whose directory then exists. A failure is reported and counted."""
        try:
            if request.path:
                await local_fs.prepare_subdirectories(request.base, posixpath.dirname(request.path))
                return request
            place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
            await local_fs.prepare_subdirectories(request.base, place)
            path = await self.continued_path(request)
            path = path or await local_fs.prepare_target(place, leaf, request.if_exists, folder=request.is_folder)
        except SourceError as error:
            job.file_failed(request.key, str(error))
            with self._download_action(request):  # logs the error like that of a download that fails later
                raise
            return request
        if not request.base:
            return replace(request, path=path)
        # Make `base` absolute too, because the job may continue in another working directory. For example, with the
        # base "out/" and the place "out/a/b/", the path is "/home/me/out/a/b/file", and its `parents[2]` is the base.
        levels_below_base = place[len(request.base) :].count("/")
        return replace(request, path=path, base=f"{Path(path).parents[levels_below_base]}/")

    def _download_action(self, request: DownloadRequest) -> AbstractContextManager[RunningAction]:
        """Return a context that lists a download among the user's actions. It logs and suppresses a SourceError."""
        error_prefix = f"{request.key} {'was not fully retrieved' if request.is_folder else 'was not retrieved'}"
        return self.bridge.track_action(retrieve_line(request), error_prefix, retrieve_again(request))

    async def _retrieve(self, own_job: OwnJob, request: DownloadRequest) -> str:
        """Download one file or folder and report the outcome. Returns its local path, or "" if it has failed."""
        write = self._write_folder if request.is_folder else self._write_file
        with self._download_action(request) as action:
            try:
                written = await write(own_job, request)
            except SourceError as error:
                hint = hint_for(error.__cause__, DOWNLOAD_ADVICE)
                own_job.hint = own_job.hint or hint
                raise SourceError(with_hint(str(error), hint)) from error
            shown = self._shown_path(written.path)
            action.outcome = "skipped" if written.is_skipped else shown
            if written.is_skipped:
                action.message = f"Skipped {request.key}: {shown} exists"
            elif self.in_browser:
                action.message = f"Your browser is downloading {request.key}"
            elif written.replaces:
                action.message = f"Retrieved {request.key} to {shown}, replacing the existing file"
            else:
                action.message = f"Retrieved {request.key} to {shown}"
            return written.path
        return ""  # the context has logged and suppressed a SourceError

    def _shown_path(self, path: str) -> str:
        return "your browser" if self.in_browser else fmt.tilde(path)

    async def _run_in_slot(self, own_job: OwnJob, size_bytes: int, download: Callable[[Client], Awaitable[R]]) -> R:
        """Call `download` as soon as a slot is free, and again after each pause."""

        async def attempt() -> R:
            async with self._hold_slot(own_job.job, size_bytes):
                return await self.bridge.source.call(download, wait_s=None)

        async def on_pause() -> None:
            self.show(own_job)  # the counts now include the files that were still being written
            self._show_pause(own_job)

        return await own_job.gate.run_unpaused(attempt, on_pause)

    async def _write_file(self, own_job: OwnJob, request: DownloadRequest) -> _Written:
        job = own_job.job
        key, path, if_exists = request.key, request.path, request.if_exists
        progress = job.file_progress()

        async def download(client: Client) -> Retrieved:
            from dfs_core.client.transfers.download_target import replacing_unless  # imported here for a faster start

            client.jobs.add(job, SOURCE)
            job.started(key)
            place = Place(Path(path), if_exists)
            if if_exists is IfExists.REPLACE:  # but not a file that has changed since the user agreed
                place = await asyncio.to_thread(replacing_unless, request.has_changed, place.path)
            return await client.retrieve_path(
                key,
                path,
                version=request.version,
                progress=progress,
                if_exists=place.if_exists,
                follow=False,
                replaces=place.replaces,
            )

        try:
            replaces = if_exists is IfExists.REPLACE and bool(await local_fs.existing_paths([path]))
            done = await self._run_in_slot(own_job, request.size_bytes, download)
        except SourceError as error:
            job.file_failed(key, str(error))
            raise
        progress(request.size_bytes)
        job.file_done(key, request.size_bytes, unchanged=done.skipped)
        # `done.path` has its symlinks resolved, so it is shown only if the client may have added a number to the name.
        written_path = str(done.path) if if_exists is IfExists.NUMBER else path
        return _Written(written_path, is_skipped=done.skipped, replaces=replaces)

    async def _write_folder(self, own_job: OwnJob, request: DownloadRequest) -> _Written:
        tracker = FolderDownloadTracker(
            request, own_job.job, node_names(self.bridge.view), is_new=not own_job.is_continued
        )
        try:
            await self._run_in_slot(own_job, request.size_bytes, tracker.run)
        except SourceError as error:
            own_job.job.error = str(error)
            raise
        finally:
            failed = tracker.end()
        for text in tracker.notes:
            self.bridge.note(Level.INFO, text)
        for key, why in islice(failed.items(), FAILURES_LOGGED_MAX):
            self.bridge.note(Level.ERROR, f"{key} was not retrieved: {why}")
        if failed:
            first_key = next(iter(failed))
            all_files = fmt.plural(len(tracker.written) + len(failed), "file")
            message = f"{len(tracker.written):,} of {all_files} were retrieved. {first_key}: {failed[first_key]}"
            raise SourceError(message) from tracker.failures[first_key]
        return _Written(request.path)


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


def _count_as_done(job: RunningJob, request: DownloadRequest) -> None:
    """Count the files of a download that an earlier attempt has completed."""
    first_key, *other_keys = request.keys or (request.key,)
    job.moved(request.size_bytes)
    for key in other_keys:
        job.file_done(key, 0)
    job.file_done(first_key, request.size_bytes)  # only the total size is known, so one file stands for all of it


# -- the commands that the activity log shows


def store_line(request: UploadRequest) -> str:
    """Return the `dfs-core put` command line that is equivalent to `request`, for the activity log.

    If no command has the user's choices, the line is a comment, which is harmless in a shell.
    """
    plan = request.plan
    paths = [request.origin] if request.origin else plan.roots
    quoted_paths = " ".join(fmt.quote_path(fmt.tilde(path)) for path in paths)
    if plan.single_key and request.origin:
        return f"dfs-core put {quoted_paths} --key {shell_word(plan.single_key)}"
    if plan.conflict is not Conflict.SAME or plan.keeps_existing or plan.left_out:
        return f"# upload of {fmt.printable(plan.name)}, with choices that no command has"
    line = f"dfs-core put -r {quoted_paths}"
    folder = request.folder.strip("/")
    if not folder and len(paths) != 1:
        folder = "/"  # without --prefix, `put` may take the last path for the destination
    if folder:
        line += f" --prefix {shell_word(folder)}"
    for pattern in request.excluded.patterns:
        line += f" --exclude {shell_word(pattern)}"
    if request.excluded.caches:
        line += " --exclude-caches"
    return line


def store_again(request: UploadRequest) -> str:
    """Return the dashboard command that reopens the upload dialog with the same path and destination folder.

    If the upload came from several paths, return instructions for the user instead.
    """
    if not request.origin:
        return "To repeat this upload of several paths, drop them again or press s."
    folder = request.folder.strip("/")
    if key := request.plan.single_key:
        folder = key.rpartition("/")[0]
    words = ["put", fmt.tilde(request.origin)]
    for pattern in request.excluded.patterns:
        words += ["--exclude", pattern]
    if request.excluded.caches:
        words.append("--exclude-caches")
    if folder:
        words += ["as", f"{folder}/"]
    return f":{shell_line(words)}"


def retrieve_again(request: DownloadRequest) -> str:
    """Return the dashboard command that repeats a download, or instructions if it was of an older version.

    For a folder, or a download that overwrites a file, the command omits the destination, so that the dialog asks for
    it.
    """
    if request.version:
        return "To retrieve this older version again, press H on the file in Files (4), then r."
    command = f":get {shell_word(request.key)}"
    if request.is_folder or request.if_exists is IfExists.REPLACE:
        return command
    return f"{command} --if-exists {request.if_exists} to {shell_word(request.place)}"


def retrieve_line(request: DownloadRequest) -> str:
    """Return the `dfs-core get` command line that is equivalent to `request`, for the activity log."""
    if request.is_folder:
        place = request.place + (request.leaf if request.place.endswith("/") else "")
        options = f"-o {fmt.quote_path(place)}"
        if request.if_exists is IfExists.SKIP:
            options += " --if-exists skip"
        elif request.if_exists is IfExists.REPLACE:
            options += " --if-exists replace"
        if request.at_s:
            options += f" --at '{fmt.exact_time(request.at_s)}'"
        return f"dfs-core get -r {operands(request.key, options=options)}"
    version = f" --version {request.version}" if request.version else ""
    choice = "replace" if request.if_exists is IfExists.REPLACE else request.if_exists
    options = f"-o {fmt.quote_path(request.place)}{version} --if-exists {choice}"
    return f"dfs-core get {operands(request.key, options=options)}"
