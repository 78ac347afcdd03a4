"""Run the dashboard's jobs. Every job ends with an event, and is recorded unless it is done or cancelled.

The number of files in flight is limited across all jobs. A failed file does not stop the others, but an error that
affects all of them (no majority, no free space) does. A job that continues repeats its request: it looks for its files
again, and transfers what is missing.
"""

from __future__ import annotations

import asyncio
import posixpath
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from msgspec.structs import replace

from dfs_core.client import IfExists, NoMajority, OutcomeUnknown, Place
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.progress.job_progress import RUNNING, job_name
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
from dfs_tui.transfers.state import DownloadRequest, PendingUpload, RequestedUpload, failure_text
from dfs_tui.transfers.upload_history import UploadHistory
from dfs_tui.transfers.upload_plan import Conflict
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
    path: str
    is_skipped: bool = False
    replaces: bool = False


class OwnTransfers:
    """Runs and controls the uploads and downloads that this dashboard has started for one cluster."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._serial = 0
        self._ended = asyncio.Event()
        self.in_browser = False  # downloads are sent on to a browser, so their local paths are not shown
        self._large = asyncio.Semaphore(LARGE_CONCURRENCY)
        self._small = asyncio.Semaphore(SMALL_CONCURRENCY)
        self.jobs: dict[str, OwnJob] = {}  # those that are not done, by row
        self.records: JobRecords | None = None
        self._withdrawals: set[asyncio.Task[str | None]] = set()

    @property
    def running(self) -> list[OwnJob]:
        """The jobs that have not ended, including those not yet in the view model."""
        return [own for own in self.jobs.values() if own.task is not None]

    @property
    def wait_note(self) -> str:
        """The reason why a job is not yet shown as cancelled or paused, or "" if none is waiting."""
        for own in self.running:
            is_pausing = own.gate.paused and own.job.state != TransferState.PAUSED
            if own.history.in_flight and (own.is_cancelled or is_pausing):
                return f"{'Cancelling' if own.is_cancelled else 'Pausing'} as soon as the files in flight are counted"
        return ""

    async def finish(self) -> bool:
        """Resume the paused jobs, wait until all have ended, and return whether none of them has failed."""
        awaited: dict[str, OwnJob] = {}
        for own in self.running:
            if own.gate.paused:
                self.toggle_pause(own.row)
        while running := self.running:
            awaited |= {own.row: own for own in running}
            self._ended.clear()
            await self._ended.wait()
        return not any(own.job.state == TransferState.FAILED for own in awaited.values())

    async def close(self) -> None:
        """Stop the running jobs, and leave all records to the next dashboard."""
        tasks = [own.task for own in self.running if own.task is not None]
        for task in tasks:
            if not task.cancelling():  # a second cancellation would interrupt `_settle`
                task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=QUIT_SETTLE_S)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=STOP_S)
        for own in self.jobs.values():
            if own.record is not None:
                own.record.close()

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

    def _slot(self, size_bytes: int) -> asyncio.Semaphore:
        return self._small if size_bytes < SMALL_BYTES else self._large

    def _running_in(self, row: str) -> OwnJob | None:
        own = self.jobs.get(row)
        return own if own is not None and own.task is not None else None

    def cancel(self, name: str) -> bool:
        """Cancel the transfer `name`. Returns False if it has ended or was not started by this dashboard."""
        own = self.jobs.get(name)
        if own is None or own.task is None:
            return False
        if not own.is_cancelled:
            own.is_cancelled = True
            own.delete_record()  # at once, because the dashboard may be killed while the job settles
            # Until the job has pushed its step, z would undo the one before.
            busy = self.bridge.steps.running(f"{own.job.name} is still being cancelled; press z when that is done.")
            own.until_end.enter_context(busy)
            own.task.cancel()
        return True

    def toggle_pause(self, name: str) -> bool | None:
        """Pause the transfer `name`, or resume it if it is paused. Return whether it is now paused.

        Returns None if it has ended or was not started by this dashboard.
        """
        if (own := self._running_in(name)) is None:
            return None
        gate = own.gate
        if gate.paused:
            gate.resume()
        else:
            gate.pause()
        if not (gate.paused and own.history.in_flight):  # such an upload shows the pause when its count is final
            self._show_pause(own)
        return gate.paused

    def _show_pause(self, own: OwnJob) -> None:
        own.job.state = TransferState.PAUSED if own.gate.paused else TransferState.ACTIVE
        self.bridge.receive(events.TransferHeld(own.row, own.gate.paused))

    # -- the life of a job

    @asynccontextmanager
    async def track(self, own: OwnJob) -> AsyncIterator[None]:
        """Show and record `own` while the block runs it. Its outcome is that of the block, unless the block ends it.

        The job takes the place of an unfinished one that has its row, or whose work it does.
        """
        job, task = own.job, asyncio.current_task()
        job.done = {}
        covered = (each for each in self.jobs.values() if each.task is None and each.is_covered_by(own))
        if (before := self.jobs.get(own.row) or next(covered, None)) is not None:
            if before.task is not None:  # R was pressed twice
                raise asyncio.CancelledError
            own.take_over(before)
            before.delete_record()
        own.row, own.task = own.row or self.new_id(), task
        self.jobs[own.row] = own
        self.show(own)
        job.on_progress = lambda: self.bridge.receive(
            events.TransferAdvanced(own.row, job.bytes_done, job.files_done, job.bytes_complete, job.current)
        )
        try:
            if self.records is not None and not own.is_temporary:
                own.record = self.records.create(job.id)
                own.save(job=own.state, advice=own.advice)
                await asyncio.to_thread(own.save_work)
            yield
        except asyncio.CancelledError as error:
            if own.is_cancelled:
                job.end(error)
            else:
                job.stop()
            raise
        except BaseException as error:
            job.end(error)
            raise
        else:
            if not job.has_ended:
                job.end()
        finally:
            self._end(own)

    def show(self, own: OwnJob) -> None:
        """Give `own` a row with its present counts."""
        job = own.state
        way = Direction(job.direction)
        self.bridge.receive(
            events.TransferQueued(own.row, way, job.name, job.size, job.files, own.keys, job.place, job)
        )

    def _end(self, own: OwnJob) -> None:
        own.task, job = None, own.earlier or own.job.snapshot(None)
        self._ended.set()
        own.until_end.close()
        state = TransferState.STOPPED if job.state in RUNNING else TransferState(job.state)
        if state is TransferState.DONE:
            self._drop(own)
            if job.files == job.files_unchanged == 1 and job.direction == Direction.RETRIEVE and job.name in own.keys:
                state = TransferState.SKIPPED
            if job.files_skipped and not job.files:
                state = TransferState.SKIPPED
        else:
            own.save(job=own.state, **({} if own.earlier else {"done": own.job.done}))
        text = own.text or with_hint(failure_text(job, is_settled=not own.history.in_flight), own.hint)
        self.bridge.receive(events.TransferEnded(own.row, state, text, path=own.path, job=job))

    def _drop(self, own: OwnJob) -> None:
        del self.jobs[own.row]
        own.delete_record()

    def adopt(self, found: Iterable[tuple[JobRecord, RecordedJob]]) -> list[OwnJob]:
        """List the unfinished jobs of earlier dashboards, and return them."""
        adopted = []
        for record, (job, work, advice, done, history) in found:
            own = OwnJob(self.new_id(), RunningJob(), work=work, advice=advice, earlier=job, record=record)
            own.job.done = done
            own.history = history
            self.jobs[own.row] = own
            self.show(own)
            self._end(own)
            adopted.append(own)
        return adopted

    def forget(self, rows: Iterable[str]) -> None:
        """Give up those of the jobs in `rows` that have ended, and remove their rows."""
        ended = [own for row in rows if (own := self.jobs.get(row)) is not None and own.task is None]
        for own in ended:
            self._drop(own)
        if ended:
            self.bridge.receive(events.FinishedCleared(tuple(own.row for own in ended)))
            self._withdraw([own.state.id for own in ended])

    def _withdraw(self, job_ids: Sequence[str]) -> None:
        """Tell the node to forget the jobs too, or it would list them for the next dashboard."""

        async def refuse(client: Client) -> None:
            for job_id in job_ids:
                job = RunningJob()
                job.id = job_id
                job.refuse()
                client.jobs.add(job, SOURCE)

        withdrawal = asyncio.create_task(self.bridge.result_or_error(self.bridge.source.call(refuse)))
        self._withdrawals.add(withdrawal)
        withdrawal.add_done_callback(self._withdrawals.discard)

    def _forget_undone(self, row: str, job_id: str) -> None:
        """Remove the row of an upload that the user has undone, unless the upload is running again."""
        if row in self.jobs:
            self.forget([row])
        else:  # it is done
            self.bridge.receive(events.FinishedCleared((row,)))
            self._withdraw([job_id])

    def _keep_undo(self, own: OwnJob, step: Step) -> None:
        own.undo = step._replace(on_undone=partial(self._forget_undone, own.row, own.state.id))
        self.bridge.steps.push(own.undo)

    def new_id(self) -> str:
        self._serial += 1
        return f"own/{self._serial:06}"

    # -- uploads

    async def preview(self, preview: Preview) -> Preview:
        """Run `preview` and return it. Raises SourceError."""
        await self.bridge.source.call(preview.run, wait_s=None)
        return preview

    async def wait_for_scan(
        self, pending: RequestedUpload | PendingUpload, name: str, amend: Callable[[RequestedUpload], RequestedUpload]
    ) -> RequestedUpload | None:
        """Show `pending` as the queued transfer `name` until its directories are read, and return its request.

        `amend` adds to a request what the dialog does not know. Returns None, after reporting the reason, if the upload
        cannot start.
        """
        if isinstance(pending, RequestedUpload):
            return amend(pending)
        choices = pending.choices and amend(pending.choices)
        own = OwnJob(name, RunningJob("store", pending.name), advice="It had not begun: drop it again, or press s.")
        own.is_temporary = choices is None or choices.is_temporary
        self.bridge.note(Level.INFO, f"{pending.name} will be stored as soon as it has been read")
        reading = asyncio.ensure_future(pending.request)
        try:
            async with self.track(own):
                if choices is not None:
                    await self._make_continuable(own, choices)
                request = await own.gate.run_unpaused(lambda: asyncio.wait_for(shield(reading), None))
                if isinstance(request, str):
                    own.hint = "Press R to retry" if own.work else ""
                    own.job.end(request)
        finally:
            reading.cancel()
        if isinstance(request, str):
            self.bridge.note(Level.ERROR, f"{pending.name} was not stored: {request}")
            return None
        plan = request.plan  # the dialog would have shown its totals and the skipped files
        totals = f"{fmt.plural(plan.file_count, 'file')}, {fmt.size(plan.size_bytes)}"
        exist = f"; {fmt.count(plan.existing)} already in the cluster" if plan.existing else ""
        self.bridge.note(Level.INFO, f"Storing {plan.name}: {totals}{exist}")
        if skipped := plan.skipped:
            more = f" and {fmt.count(len(skipped) - 1)} more" if len(skipped) > 1 else ""
            self.bridge.note(Level.WARNING, f"Not stored: {fmt.tilde(skipped[0].path)} ({skipped[0].why}){more}")
        return amend(request)

    async def _make_continuable(self, own: OwnJob, choices: RequestedUpload) -> None:
        """Give a job its work before its files are counted, since continuing counts them anyway."""
        preview = Preview(choices.plan, choices.excluded)
        with suppress(SourceError):  # the scan reports a hanging disk, as it does invalid choices
            if await preview.begin():
                plan = preview.plan(self.bridge.keys.entries)
                own.work = replace(choices, plan=plan)
                own.history = self._new_history(plan.keys)
                await asyncio.to_thread(own.save_work)

    def _new_history(self, keys: frozenset[str]) -> UploadHistory:
        """Return the history of an upload to the files and folders `keys` that starts now."""
        history = UploadHistory(time.time_ns() // 1_000_000, existing={})
        listed = self.bridge.keys
        below = (key for top in keys if top.endswith("/") for key in listed.below(top))
        history.note_listed(chain(below, (key for key in keys if key in listed.entries)))
        return history

    async def store(self, request: RequestedUpload, made: dict[str, int] | None = None, name: str = "") -> bool:
        """Upload all files of the request's plan, and return whether all of them were stored.

        If `made` is given, it is filled with the new version number of each key, and the caller makes them undoable.
        `name` is the row of the job, if it already has one. If that job is unfinished, it continues.
        """
        plan = request.plan
        job = RunningJob("store", plan.name, fmt.tilde(request.origin))
        own = OwnJob(name, job, plan.keys, request, is_temporary=request.is_temporary)
        tracker = self._upload_tracker(own, request)
        if made is not None:
            tracker.made = made
        with self.bridge.track_action(store_line(request), plan.name, store_again(request)) as action:
            async with self.bridge.noting_paused_links(action), self.track(own):
                try:
                    fatal_error = await self._upload(own, tracker)
                finally:
                    undo_hint = self._push_undo(own, tracker) if made is None and tracker.made else ""
                own.hint = own.hint or tracker.hint
                job.end(fatal_error)
            self._report_upload(own, tracker, action, undo_hint)
        return job.state == TransferState.DONE and not tracker.left_alone

    def _upload_tracker(self, own: OwnJob, request: RequestedUpload) -> UploadTracker:
        """Return the tracker for a new upload, or for the continuation of the one in the row of `own`."""

        @asynccontextmanager
        async def turn(size_bytes: int) -> AsyncIterator[None]:
            async with self._slot(size_bytes):
                tracker.moved(0)  # marks the transfer as active instead of queued
                yield

        before = self.jobs.get(own.row)
        own.history = before.history if before else self._new_history(own.keys)
        tracker = UploadTracker(request, own, turn, node_names(self.bridge.view))
        if before is not None:
            self._push_recorded_undo(before)
            tracker.over = dict(own.history.existing or {})
            own.job.set_total(before.state.size, before.state.files)
            tracker.plan_again = partial(self._plan_again, own, tracker)
        return tracker

    def _push_recorded_undo(self, own: OwnJob) -> None:
        """Make undoable what an earlier dashboard has stored, so that the undo of the continued job covers all."""
        stored = own.history.own_versions
        if own.earlier and stored and own.history.existing is not None:
            self._keep_undo(own, upload_step(own.earlier.name, stored, own.history.existing))

    async def _upload(self, own: OwnJob, tracker: UploadTracker) -> str | None:
        """Run the attempts of an upload, and return the error that has ended it early, if any."""

        def on_pause() -> None:
            tracker.plan_again = partial(self._plan_again, own, tracker)

        try:
            await self.run_and_settle(own, tracker.run, tracker.settle, on_pause, wait_s=None)
        except SourceError as error:
            own.hint = hint_for(error.__cause__, UPLOAD_ADVICE)
            return str(error)
        finally:
            tracker.end()
        return None

    async def run_and_settle(
        self,
        own: OwnJob,
        attempt: ClientWork,
        settle: ClientWork,
        on_pause: Callable[[], None],
        *,
        wait_s: float | None,
    ) -> None:
        """Run `attempt`, again after each pause. However it ends, `settle` then counts the uploads in flight."""

        async def paused() -> None:
            await self._settle(own, settle)
            on_pause()
            self._show_pause(own)

        try:
            await own.gate.run_unpaused(lambda: self.bridge.source.call(attempt, wait_s=wait_s), paused)
            await self._settle(own, settle)
        except asyncio.CancelledError:
            await self._settle(own, settle)
            raise
        except SourceError as error:
            if not isinstance(error.__cause__, NoMajority | OutcomeUnknown):  # no node could answer now
                await self._settle(own, settle)
            raise

    async def _settle(self, own: OwnJob, settle: ClientWork) -> None:
        """Wait for the outcome of the files in flight, so that the job's count and its undo include them."""
        if not own.history.in_flight:
            return
        try:
            await self.bridge.source.call(settle, wait_s=SETTLE_S)
        except SourceError as error:
            files = fmt.plural(len(own.history.in_flight), "more file")
            self.bridge.note(Level.WARNING, f"Up to {files} of {own.job.name} may have been stored: {error}")

    async def _plan_again(self, own: OwnJob, tracker: UploadTracker) -> None:
        """Count the files of an upload again, and let `tracker` follow the result. Raises SourceError."""
        request = tracker.request
        preview = await self.preview(Preview(request.plan, request.excluded, own.job.done or ()))
        has_lost_all = not preview.listed_count and own.job.files > 0  # as with a memory card that is not mounted
        if has_lost_all or not preview.roots:
            raise SourceError(f"no file was found at {fmt.tilde(request.plan.roots[0])}")
        plan = preview.plan()
        # A root that has gone since the start fails the job.
        tracker.follow(replace(plan, skipped=tuple(one for one in plan.skipped if one.path not in request.plan.roots)))
        own.keys |= plan.keys
        self.show(own)

    def _push_undo(self, own: OwnJob, tracker: UploadTracker) -> str:
        """Make the versions that an upload has created undoable, and return the end of a message that says so."""
        step = self.bridge.steps.joined(own.undo, upload_step(own.job.name, tracker.made, tracker.over))
        what = "it"
        if own.is_continued and (files := sum(not is_folder_key(key) for key in step.keys)) < own.job.files_done:
            step = step._replace(description=f"upload of {fmt.plural(files, 'file')} of {own.job.name}")
            what = f"the {step.description}"
        self._keep_undo(own, step)
        return f"; z undoes {what}"

    def _report_upload(self, own: OwnJob, tracker: UploadTracker, action: RunningAction, undo_hint: str) -> None:
        job = own.job
        for text in dict.fromkeys(tracker.notes):  # each attempt repeats them
            self.bridge.note(Level.INFO if isinstance(text, Routine) else Level.WARNING, text)
        for key, why in islice(tracker.failures.items(), FAILURES_LOGGED_MAX):
            self.bridge.note(Level.ERROR, f"{key} was not stored: {with_hint(why, tracker.hint)}")
        if job.state == TransferState.FAILED:
            action.failed = True
            why = failure_text(job.snapshot(None), is_settled=not own.history.in_flight)
            action.outcome = with_hint(why, own.hint)
            is_reported = job.files_failed == len(tracker.failures) == 1
            if job.error or not is_reported:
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
        name: str = "",
        *,
        is_temporary: bool = False,
        on_written: Callable[[str], Awaitable[None]] | None = None,
    ) -> list[str]:
        """Download `requests` as one job, and return the local path of each. `name` is its row, if it has one.

        If a download is skipped because the file exists, its path is that file's. If it fails, the error is reported
        and its path is "".
        """
        job = RunningJob("retrieve", job_name([request.key for request in requests]))
        now_ns = time.time_ns()
        work = [await self._with_path(replace(each, begun_ns=each.begun_ns or now_ns), job) for each in requests]
        if job.files_failed == len(work):
            return [""] * len(work)
        paths = [request.path for request in work if request.path]
        job.place = self._shown(paths[0] if len(work) == 1 else posixpath.commonpath(paths))
        job.set_total(sum(request.size_bytes for request in work), sum(len(each.keys) or 1 for each in work))
        keys = frozenset(key for request in work for key in request.keys or (request.key,))
        own = OwnJob(name, job, keys, work, is_temporary=is_temporary)
        pathless = {problem.name for problem in job.problems}

        async def one(index: int, request: DownloadRequest) -> str:
            if request.is_done:
                first, *others = request.keys or (request.key,)
                job.moved(request.size_bytes)
                for key, size in (*((key, 0) for key in others), (first, request.size_bytes)):
                    job.file_done(key, size)
                return request.path
            if request.key in pathless or not (path := await self._retrieve(own, request)):
                return ""
            work[index] = replace(request, is_done=True)
            own.save(download=work[index], index=index)
            if on_written is not None:
                await on_written(path)
            return path

        async with self.track(own):
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(one(*each)) for each in enumerate(work)]
            if len(work) == 1 and (written := tasks[0].result()):
                own.path, job.place = written, self._shown(written)
            job.end(job.error or None)
        return [task.result() for task in tasks]

    async def continued_path(self, request: DownloadRequest) -> str:
        """Return the directory of an unfinished download of the same folder to the same place, or ""."""
        earlier = [
            each.path
            for own in self.jobs.values()
            if own.task is None and isinstance(own.work, list)
            for each in own.work
            if (each.key, each.at_s, each.if_exists, each.is_done)
            == (request.key, request.at_s, IfExists.NUMBER, False)
        ]
        if not earlier or not request.is_folder or request.if_exists is not IfExists.NUMBER:
            return ""
        place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
        # With a number, `free` is in the directory where the user wants the folder, even if a file has its name.
        free = Path((await local_fs.find_target(place, leaf, IfExists.NUMBER, folder=True))[0])
        for path in earlier:
            if Path(path).parent == free.parent and free.name.startswith(leaf) and await local_fs.is_directory(path):
                return path
        return ""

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
            with self._download_action(request):
                raise
            return request
        # The job may continue in another working directory.
        base = f"{Path(path).parents[place[len(request.base) :].count('/')]}/" if request.base else ""
        return replace(request, path=path, base=base)

    def _download_action(self, request: DownloadRequest) -> AbstractContextManager[RunningAction]:
        error_prefix = f"{request.key} {'was not fully retrieved' if request.is_folder else 'was not retrieved'}"
        return self.bridge.track_action(retrieve_line(request), error_prefix, retrieve_again(request))

    async def _retrieve(self, own: OwnJob, request: DownloadRequest) -> str:
        with self._download_action(request) as action:
            try:
                written = await (self._write_folder if request.is_folder else self._write_file)(own, request)
            except SourceError as error:
                hint = hint_for(error.__cause__, DOWNLOAD_ADVICE)
                own.hint = own.hint or hint
                raise SourceError(with_hint(str(error), hint)) from error
            path = written.path
            action.outcome = shown = self._shown(path)
            action.message = f"Retrieved {request.key} to {shown}{', replacing the existing file' * written.replaces}"
            if written.is_skipped:
                action.message, action.outcome = f"Skipped {request.key}: {shown} exists", "skipped"
            elif self.in_browser:
                action.message = f"Your browser is downloading {request.key}"
            return path
        return ""

    def _shown(self, path: str) -> str:
        return "your browser" if self.in_browser else fmt.tilde(path)

    async def _in_turn(self, own: OwnJob, size_bytes: int, use: Callable[[Client], Awaitable[R]]) -> R:
        async def attempt() -> R:
            async with self._slot(size_bytes):
                own.job.moved(0)  # marks the transfer as active instead of queued
                return await self.bridge.source.call(use, wait_s=None)

        async def on_pause() -> None:
            self.show(own)  # with the batch that was still being written
            self._show_pause(own)

        return await own.gate.run_unpaused(attempt, on_pause)

    async def _write_file(self, own: OwnJob, request: DownloadRequest) -> _Written:
        job, key, path, if_exists = own.job, request.key, request.path, request.if_exists
        progress = job.file_progress()

        async def download(client: Client) -> Retrieved:
            from dfs_core.client.transfers.download_target import replacing_unless  # imported here for a faster start

            client.jobs.add(job, SOURCE)
            job.started(key)
            place = Place(Path(path), if_exists)
            if if_exists is IfExists.REPLACE:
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
            done = await self._in_turn(own, request.size_bytes, download)
        except SourceError as error:
            job.file_failed(key, str(error))
            raise
        progress(request.size_bytes)
        job.file_done(key, request.size_bytes, unchanged=done.skipped)
        # `done.path` has symlinks resolved
        return _Written(str(done.path) if if_exists is IfExists.NUMBER else path, done.skipped, replaces)

    async def _write_folder(self, own: OwnJob, request: DownloadRequest) -> _Written:
        tracker = FolderDownloadTracker(request, own.job, node_names(self.bridge.view), is_new=not own.is_continued)
        try:
            await self._in_turn(own, request.size_bytes, tracker.run)
        except SourceError as error:
            own.job.error = str(error)
            raise
        finally:
            failed = tracker.end()
        for text in tracker.notes:
            self.bridge.note(Level.INFO, text)
        for key, why in islice(failed.items(), FAILURES_LOGGED_MAX):
            self.bridge.note(Level.ERROR, f"{key} was not retrieved: {why}")
        for key, why in failed.items():
            every = fmt.plural(len(tracker.written) + len(failed), "file")
            raise SourceError(
                f"{len(tracker.written):,} of {every} were retrieved. {key}: {why}"
            ) from tracker.failures[key]
        return _Written(request.path)


def store_line(request: RequestedUpload) -> str:
    """Return the `dfs-core put` command line that is equivalent to `request`, for the activity log.

    If no command has the user's choices, the line is a comment, which is harmless in a shell.
    """
    plan = request.plan
    key, path = plan.single_key, fmt.quote_path(fmt.tilde(request.origin))
    if key and request.origin:
        return f"dfs-core put {path} --key {shell_word(key)}"
    if plan.conflict is not Conflict.SAME or plan.keeps_existing or plan.left_out:
        return f"# upload of {fmt.printable(plan.name)}, with choices that no command has"
    if not request.origin:
        path = " ".join(fmt.quote_path(fmt.tilde(root)) for root in plan.roots)
    is_one_path = request.origin or len(plan.roots) == 1  # else `put` may take the last for the destination
    folder = request.folder.strip("/") or ("" if is_one_path else "/")
    prefix = f" --prefix {shell_word(folder)}" if folder else ""
    excluded = "".join(f" --exclude {shell_word(pattern)}" for pattern in request.excluded.patterns)
    return f"dfs-core put -r {path}{prefix}{excluded}{' --exclude-caches' * request.excluded.caches}"


def store_again(request: RequestedUpload) -> str:
    """Return the dashboard command that reopens the upload dialog with the same path and destination folder.

    If the upload came from several paths, return instructions for the user instead.
    """
    if not request.origin:
        return "To repeat this upload of several paths, drop them again or press s."
    folder = request.folder.strip("/")
    if key := request.plan.single_key:
        folder = key.rpartition("/")[0]
    options = [word for pattern in request.excluded.patterns for word in ("--exclude", pattern)]
    options += ["--exclude-caches"] * request.excluded.caches + (["as", f"{folder}/"] if folder else [])
    return f":{shell_line(['put', fmt.tilde(request.origin), *options])}"


def retrieve_again(request: DownloadRequest) -> str:
    """Return the dashboard command that repeats a download, or instructions if it was of an older version.

    For a folder, or a download that overwrites a file, the command omits the destination, so that the dialog asks for
    it.
    """
    if request.version:
        return "To retrieve this older version again, press H on the file in Files (4), then r."
    place = f" --if-exists {request.if_exists} to {shell_word(request.place)}"
    asks = request.is_folder or request.if_exists is IfExists.REPLACE
    return f":get {shell_word(request.key)}{'' if asks else place}"


def retrieve_line(request: DownloadRequest) -> str:
    """Return the `dfs-core get` command line that is equivalent to `request`, for the activity log."""
    if request.is_folder:
        place = request.place + (request.leaf if request.place.endswith("/") else "")
        choices = {IfExists.SKIP: " --if-exists skip", IfExists.REPLACE: " --if-exists replace"}
        choice, at = choices.get(request.if_exists, ""), f" --at '{fmt.exact_time(request.at_s)}'" * bool(request.at_s)
        return f"dfs-core get -r {operands(request.key, options=f'-o {fmt.quote_path(place)}{choice}{at}')}"
    version = f" --version {request.version}" if request.version else ""
    choice = "replace" if request.if_exists is IfExists.REPLACE else request.if_exists
    options = f"-o {fmt.quote_path(request.place)}{version} --if-exists {choice}"
    return f"dfs-core get {operands(request.key, options=options)}"
