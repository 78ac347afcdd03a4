"""Run one upload job (see `tasks.py`): wait until its directories are *scanned*, store its files, keep an undo."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.client.routine_notes import Routine
from dfs_core.util.format import shell_line, shell_word
from dfs_core.util.shield import shield
from dfs_tui.cluster.shared_value_types import Level, TransferState
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import node_names
from dfs_tui.files.undo import upload_step
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.own_job import FAILURES_LOGGED_MAX, OwnJob
from dfs_tui.transfers.progress import CHANGED_BY_OTHERS, RETRY_HINT, UPLOAD_ADVICE, UploadTracker, hint_for, with_hint
from dfs_tui.transfers.state import PendingUpload, UploadRequest, failure_text
from dfs_tui.transfers.upload_history import UploadHistory
from dfs_tui.transfers.upload_plan import Conflict, PlannedUpload
from dfs_tui.transfers.upload_preview import Preview
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge, RunningAction
    from dfs_tui.transfers.tasks import OwnTransfers

Amend = Callable[[UploadRequest], UploadRequest]  # adds to a request what the dialog does not know


class UploadRunner:
    """One run of an upload job. If `row` has an unfinished job, this run continues that job."""

    def __init__(self, transfers: OwnTransfers, request: UploadRequest, row: str) -> None:
        self._transfers = transfers
        self._bridge = transfers.bridge
        job = RunningJob("store", request.plan.name, fmt.tilde(request.origin))
        own_job = OwnJob(row, job, keys=request.plan.keys, work=request, is_temporary=request.is_temporary)
        unfinished = transfers.jobs.get(row)
        own_job.history = unfinished.history if unfinished else _new_history(self._bridge, own_job.keys)
        self._own_job = own_job
        self.tracker = UploadTracker(request, own_job, partial(transfers.hold_slot, job), node_names(self._bridge.view))
        if unfinished is not None:
            self._push_recorded_undo(unfinished)
            self.tracker.replaced_versions = dict(own_job.history.existing or {})
            job.set_total(unfinished.state.size, unfinished.state.files)
            self._schedule_recount()

    async def run(self, *, pushes_undo: bool) -> bool:
        """Upload the plan's files, and return whether all were stored. `pushes_undo` puts them on the undo stack."""
        own_job, tracker = self._own_job, self.tracker
        request = tracker.request
        fatal_error = None
        line, again = store_line(request), store_again(request)
        with self._bridge.track_action(line, request.plan.name, again, is_transfer=True) as action:
            async with self._bridge.noting_paused_links(action), self._transfers.track(own_job):
                try:
                    await self._store_files()
                except SourceError as error:
                    own_job.hint = hint_for(error.__cause__, UPLOAD_ADVICE)
                    fatal_error = str(error)
                finally:  # the files of a cancelled upload can be undone too
                    if pushes_undo and tracker.new_versions:
                        what_is_undone = self._push_undo()
                        action.advice = f"{KEY_OF['undo']} undoes {what_is_undone}"
                own_job.hint = own_job.hint or tracker.hint
                own_job.job.end(fatal_error)
            self._report(action)
        return own_job.job.state == TransferState.DONE and not tracker.left_alone

    async def _store_files(self) -> None:
        """Run the attempts. Raises SourceError if an error that affects all files ends the upload early."""
        run, settle = self.tracker.run, self.tracker.settle
        on_pause = self._schedule_recount  # the files may change during the pause
        try:
            await self._transfers.run_attempts(self._own_job, run, settle, on_pause, wait_s=None)
        finally:
            self.tracker.end()

    def _schedule_recount(self) -> None:
        """Make the next attempt begin with `_recount`."""
        self.tracker.recount = self._recount

    async def _recount(self) -> None:
        """Count the files again, and give the tracker the new plan. Raises SourceError."""
        own_job, request = self._own_job, self.tracker.request
        preview = await self._transfers.preview(Preview(request.plan, request.excluded, own_job.job.done or ()))
        has_lost_all = not preview.listed_count and own_job.job.files > 0  # as with a memory card that is not mounted
        if has_lost_all or not preview.roots:
            raise SourceError(f"no file was found at {fmt.tilde(request.plan.roots[0])}")
        plan = preview.plan()
        # A chosen path that has gone since the start must fail the job, so it does not count as skipped.
        skipped = tuple(one for one in plan.skipped if one.path not in request.plan.roots)
        self.tracker.set_plan(replace(plan, skipped=skipped))
        own_job.keys |= plan.keys
        self._transfers.show(own_job)

    def _push_recorded_undo(self, unfinished: OwnJob) -> None:
        """Make undoable what an earlier dashboard has stored, so that the undo of the continued job covers all."""
        stored = unfinished.history.own_versions
        replaced = unfinished.history.existing
        if unfinished.recorded_snapshot and stored and replaced is not None:
            self._transfers.keep_undo(unfinished, upload_step(unfinished.recorded_snapshot.name, stored, replaced))

    def _push_undo(self) -> str:
        """Make the versions that the upload has created undoable, and return words for what an undo takes back."""
        own_job, job, tracker = self._own_job, self._own_job.job, self.tracker
        step = upload_step(job.name, tracker.new_versions, tracker.replaced_versions)
        step = self._bridge.steps.joined(own_job.undo, step)  # with the step of an earlier attempt
        what = "it"
        if own_job.is_continued:  # the files of an earlier attempt may no longer be undoable
            undoable_files = sum(1 for key in step.keys if not is_folder_key(key))
            if undoable_files < job.files_done:
                step = step._replace(description=f"upload of {fmt.plural(undoable_files, 'file')} of {job.name}")
                what = f"the {step.description}"
        self._transfers.keep_undo(own_job, step)
        return what

    def _report(self, action: RunningAction) -> None:
        """Log the notes and failures of the upload, and put its outcome into `action`."""
        own_job, job, tracker = self._own_job, self._own_job.job, self.tracker
        for text in dict.fromkeys(tracker.notes):  # without the duplicates from repeated attempts
            self._bridge.note(Level.INFO if isinstance(text, Routine) else Level.WARNING, text)
        for key, why in islice(tracker.failures.items(), FAILURES_LOGGED_MAX):
            self._bridge.note(Level.ERROR, f"{key} was not stored: {with_hint(why, tracker.hint)}")
        if job.state == TransferState.FAILED:
            action.failed = True
            why = failure_text(job.snapshot(problems_max=None), is_settled=not own_job.history.in_flight)
            action.outcome = with_hint(why, own_job.hint)
            is_only_failure_logged = job.files_failed == len(tracker.failures) == 1
            if job.error or not is_only_failure_logged:
                self._bridge.note(Level.ERROR, f"{job.name}: {action.outcome}")
            return
        action.outcome = fmt.plural(job.files, "file")
        count = sum(own_job.history.has_stored(key) and not is_folder_key(key) for key in tracker.replaced_versions)
        replaced = f"; {fmt.plural(count, 'file')} replaced" if count else ""
        if tracker.left_alone:
            action.level = Level.WARNING
            skipped = f"{fmt.count(len(tracker.left_alone))} skipped: {CHANGED_BY_OTHERS}"
            action.message = f"{job.name}: {action.outcome} stored, {skipped}{replaced}"
            return
        files = f" ({action.outcome})" if job.files > 1 else ""
        same = f"; {fmt.count(job.files_unchanged)} already had the same content" if job.files_unchanged else ""
        action.message = f"Stored {job.name}{files}{replaced}{same}"


def _new_history(bridge: Bridge, keys: frozenset[str]) -> UploadHistory:
    """Return the history of an upload to the files and folders `keys` that starts now."""
    history = UploadHistory(begun_ms=time.time_ns() // 1_000_000, existing={})
    keys_in_folders = (key for folder in keys if folder.endswith("/") for key in bridge.keys.below(folder))
    existing_keys = (key for key in keys if key in bridge.keys.entries)
    history.note_listed(chain(keys_in_folders, existing_keys))
    return history


async def wait_for_scan(
    transfers: OwnTransfers, pending: UploadRequest | PendingUpload, row: str, amend: Amend
) -> UploadRequest | None:
    """Show `pending` as a queued job in `row` until it is scanned. Return its request, or None if the scan fails."""
    if isinstance(pending, UploadRequest):
        return amend(pending)
    if pending.unscanned is not None:
        pending = replace(pending, unscanned=amend(pending.unscanned))
    transfers.bridge.announce(f"{pending.name} will be stored as soon as it has been read")
    request = await _track_scan(transfers, pending, row)
    if request is None:
        return None
    _log_plan(transfers.bridge, request.plan)
    return amend(request)


async def _track_scan(transfers: OwnTransfers, pending: PendingUpload, row: str) -> UploadRequest | None:
    """Run the scan of `pending` as a job, and return the request. If the scan fails, report why and return None."""
    own_job = OwnJob(
        row, RunningJob("store", pending.name), advice=f"It had not begun: drop it again, or press {KEY_OF['store']}."
    )
    own_job.is_temporary = pending.unscanned is None or pending.unscanned.is_temporary  # None: the practice pictures
    scan = asyncio.ensure_future(pending.request)

    async def scan_result() -> UploadRequest | str:
        return await shield(scan)  # a pause cancels this wait, but the scan goes on

    try:
        async with transfers.track(own_job):
            if pending.unscanned is not None:
                await _make_continuable(transfers.bridge, own_job, pending.unscanned)
            result = await own_job.gate.run_unpaused(scan_result)
            if isinstance(result, UploadRequest):
                return result
            why_not = result
            own_job.hint = RETRY_HINT.format_map(KEY_OF) if own_job.work else ""
            own_job.job.end(why_not)
    finally:
        scan.cancel()
    transfers.bridge.note(Level.ERROR, f"{pending.name} was not stored: {why_not}")
    return None


async def _make_continuable(bridge: Bridge, own_job: OwnJob, unscanned: UploadRequest) -> None:
    """Record the request before the scan ends. That suffices, since a job that continues scans again."""
    preview = Preview(unscanned.plan, unscanned.excluded)
    with suppress(SourceError):  # the scan reports a hanging disk, as it does an invalid request
        if await preview.begin():
            plan = preview.plan(bridge.keys.entries)
            own_job.work = replace(unscanned, plan=plan)
            own_job.history = _new_history(bridge, plan.keys)
            await asyncio.to_thread(own_job.save_work)


def _log_plan(bridge: Bridge, plan: PlannedUpload) -> None:
    """Log the totals and the skipped files, which the dialog was closed too early to show."""
    totals = f"{fmt.plural(plan.file_count, 'file')}, {fmt.size(plan.size_bytes)}"
    existing = f"; {fmt.count(plan.existing)} already in the cluster" if plan.existing else ""
    bridge.announce(f"Storing {plan.name}: {totals}{existing}")
    if plan.skipped:
        first, *others = plan.skipped
        more = f" and {fmt.count(len(others))} more" if others else ""
        bridge.note(Level.WARNING, f"Not stored: {fmt.tilde(first.path)} ({first.why}){more}")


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
        return f"To repeat this upload of several paths, drop them again or press {KEY_OF['store']}."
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
