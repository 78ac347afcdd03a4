"""The worker that keeps one folder in sync until it is cancelled, and reports the folder's status.

Expected errors never stop it: a lost node, a missing disk or a failed file is reported and retried. Where the `sync`
command would prompt for confirmation, the worker writes the question into the folder's state file. It continues to sync
all other files while it waits for the answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.api.gateway_sync_registration import FolderAnnouncement
from dfs_core.client.connections.read_confirmation import unconfirmed_error
from dfs_core.client.exclusions.excludes import is_ignore_file, is_kept_copy
from dfs_core.client.filename_key_mapping import is_folder_key, original_name
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.sqlite_files import database_key
from dfs_core.client.transfers.rate_limit import limited_rate
from dfs_core.client.tree import Problem, is_folder
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.errors import (
    ConfigError,
    DfsError,
    FileUnusable,
    NodeNotRunning,
    NoMajority,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerError,
    Unconfirmed,
)
from dfs_core.problems import macos_privacy
from dfs_core.problems.advice import Explanation
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.pending_changes import PendingChanges
from dfs_core.sync.plan.steps import Step
from dfs_core.sync.service.config import FolderRequest, SyncedFolder, now_ms
from dfs_core.sync.service.conflicts import is_side_file
from dfs_core.sync.service.connections import Connections
from dfs_core.sync.service.file_tally import FileTally
from dfs_core.sync.service.folder_options import options_of
from dfs_core.sync.service.leaving_files import LeavingFiles
from dfs_core.sync.service.pass_results import (
    DIRECTORY_MISSING,
    RENAMED,
    SUCCESS,
    PassResult,
    result_of_error,
    result_of_pass,
)
from dfs_core.sync.service.renamed_folder import FolderRenamed, MoveUnfinished, RenameGuard
from dfs_core.sync.service.reporter import host_name
from dfs_core.sync.service.state import LISTED_MAX, FolderState, Question, RecentAction
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_loop import SyncLoop
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.sync_reports import SyncOutcome
from dfs_core.sync.watch import watch_changes
from dfs_core.util.format import shell_word

UNAVAILABLE_RETRY_S = (1.0, 2.0, 5.0, 10.0, 30.0)  # retry delays while a node, a majority or a disk is unavailable
ERROR_RETRY_S = (1.0, 30.0, 60.0, 300.0, 900.0)  # retry delays after any other error
RENAME_RECHECK_S = 60.0
LEADER_CHECK_S = 30.0  # a node that has lost its majority sends no events, and no sign that it misses any
# Errors that occur while nodes restart or elect a leader, or while the folder is being moved.
_TRANSIENT_ERRORS = (NodeNotRunning, NoMajority, NotEnoughCopies, OutcomeUnknown, PeerError, MoveUnfinished)
_RECENT_MAX = 20


class FolderWorker:
    """Keeps one folder in sync and tracks its status. It is the `SyncWatcher` and `LoopOwner` of its sync."""

    def __init__(
        self,
        folder: SyncedFolder,
        state: FolderState,
        connections: Connections,
        on_state_change: Callable[[], None],
        on_result: Callable[[PassResult], None],
        log: Callable[[str], None],
    ) -> None:
        """`on_state_change` is called whenever the result of `current_state` changes. `log` receives log lines."""
        self.state = state  # without the figures of `FileTally`; see `current_state`
        self._folder, self._connections, self._on_state_change, self._log = folder, connections, on_state_change, log
        self._on_result = on_result
        self._confirmation = DeleteConfirmation(folder.wish.about)
        self._changes: PendingChanges | None = None
        self._sync: Synchroniser | None = None
        self._loop: SyncLoop | None = None
        self._request = FolderRequest()  # the request that the current run carries out
        self._woken = asyncio.Event()
        self._failures = 0
        self._root = folder.key  # the key prefix as spelled in the cluster
        self._root_paths = {""}  # the paths with which `noted` refers to the whole folder
        self._tally = FileTally(state.files)
        self._unconfirmed: list[Unconfirmed] = []  # confirmations that the current run needs
        self._ignore_file_notes: dict[str, set[str]] = {}  # by path; they end with the next version of the file
        self._exclusion_notes: Collection[str] = ()  # the notes that come from `Synchroniser.exclusions`
        self._conflict_copies: set[str] = set()  # paths of conflict copies that this run made, downloaded or renamed
        self._registration: FolderAnnouncement | None = None

    def submit_request(self, folder: SyncedFolder) -> None:
        """Accept the user's new request, which is in `folder.wish`, and start a comparison of the whole folder."""
        self._folder, self._confirmation = folder, DeleteConfirmation(folder.wish.about)
        self._woken.set()
        if self._changes is not None:
            self._changes.add_all()

    async def run(self) -> NoReturn:
        """Keep the folder in sync until cancelled. Retries after DfsError and OSError; other exceptions are raised."""
        before: Sequence[float] = ()
        while True:
            self._woken.clear()
            pauses: Sequence[float] = ERROR_RETRY_S
            try:
                with limited_rate(self._folder.limit_rate):
                    await self._watch_and_sync()
            except FolderRenamed as renamed:
                self._ask_about_rename(renamed.question)
                pauses = UNAVAILABLE_RETRY_S
            except (DfsError, OSError) as error:
                why = error.explanation if isinstance(error, DfsError) else Explanation(str(error))
                self._set(state="trouble", problem=str(why), cause=why.problem, advice=why.advice)
                self._on_result(result_of_error(error, self._folder.path))
                if isinstance(error, _TRANSIENT_ERRORS):
                    pauses = UNAVAILABLE_RETRY_S
            else:  # the directory is missing
                pauses = UNAVAILABLE_RETRY_S
            if pauses is not before:  # a different kind of failure: restart the backoff
                self._failures, before = 0, pauses
            pause_s = pauses[min(self._failures, len(pauses) - 1)]
            self._failures += 1
            try:
                async with asyncio.timeout(pause_s):
                    await self._woken.wait()
            except TimeoutError:
                pass

    # -- comparing

    async def _watch_and_sync(self) -> None:
        """Connect to the node, then watch and sync the folder until an error is raised.

        Returns normally only if the local directory is missing.
        """
        path = Path(self._folder.path)
        if macos_privacy.applies():
            await asyncio.to_thread(_check_privacy_settings, path)
        if not await asyncio.to_thread(is_folder, path) and not await self._recreate_if_requested(path):
            return
        connection = await self._connections.get(self._folder)
        await self._check_cluster(connection.client)
        sync = await asyncio.to_thread(Synchroniser, connection.client, path, self._folder.key, self._options(), self)
        self._root_paths = {"", self._folder.path, await asyncio.to_thread(os.path.realpath, path)}
        self._set(notes=(), kept_copies={})
        renames = RenameGuard(sync, self._folder)
        await self._wait_while_renamed(renames, connection.client)
        sync.on_plan, sync.on_batch = partial(self._on_plan, sync), self._tally.batch_begins
        watched_folder = WatchedFolder(self._folder.path, sync.root.key, self._folder.direction, now_ms())
        self._registration = FolderAnnouncement(connection.client, watched_folder)
        tasks = [asyncio.create_task(self._registration.run())]
        try:
            async with watch_changes(sync, connection.changes) as self._changes:
                tasks.append(asyncio.create_task(self._check_leader(connection.client, self._changes)))
                leaving = LeavingFiles(connection.client, self._folder.key, self._changes)
                sync.before_plan, sync.after_plan = partial(renames.check_pass, leaving), leaving.held
                self._sync, self._loop = sync, SyncLoop(sync, self._changes, self)
                self._changes.on_change = self._on_change
                await self._loop.run()
        finally:
            self._changes = self._sync = self._loop = self._registration = None
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _ask_about_rename(self, question: Question) -> None:
        if question not in self.state.questions:
            self._log(question.text)
        self._tally = FileTally(self.current_state().files)  # the earlier plans were for the old name
        self._set(state="waits", questions=(question,), problem="", problems=(), failed_files=0)
        self._on_result(RENAMED)

    async def _wait_while_renamed(self, renames: RenameGuard, client: Client) -> None:
        """Keep an open question about a rename up to date, without reading the directory, until it no longer holds."""
        while any(question.renamed_to for question in self.state.questions):
            self._woken.clear()
            cluster = (await client.status()).cluster
            sync_base = await asyncio.to_thread(SyncBase, cluster, Path(self._folder.path), self._folder.key)
            with contextlib.closing(sync_base):
                question = await renames.question(sync_base)
            if question is None:
                self._set(state="starting", questions=())
                return
            self._ask_about_rename(question)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RENAME_RECHECK_S):
                    await self._woken.wait()

    async def _check_leader(self, client: Client, changes: PendingChanges) -> NoReturn:
        """Start a comparison if the node is gone or has no leader, so that the folder no longer counts as in sync."""
        while True:
            await asyncio.sleep(LEADER_CHECK_S)
            with contextlib.suppress(DfsError):
                if self.state.state != "same":
                    continue
                if not (await client.page_keys(self._root, limit=1)).stale:
                    if self.state.state == "same":  # a folder without changes needs no pass to be up to date
                        self._on_result(SUCCESS)
                    continue
            changes.add_all()

    async def _recreate_if_requested(self, path: Path) -> bool:
        """Recreate the missing local directory if the user has asked for it, and return whether it was created.

        If the user has not, record a question in the folder's state that asks what to do.
        """
        if self._pending_request().act == "keep":
            await asyncio.to_thread(path.mkdir, parents=True, exist_ok=True)
            return True
        text = (
            "is missing: connect its disk, or bring the folder back with all its files from the cluster. If you have"
            f" moved it, run 'dfs-core folder move {shell_word(self._folder.key)} NEW_PATH'"
        )
        question = Question(self._folder.path, text)
        self._set(state="waits", questions=(question,), problem="")
        self._on_result(DIRECTORY_MISSING)
        return False

    async def _check_cluster(self, client: Client) -> None:
        """Check that the folder can be synced with the node's cluster now.

        Raises ConfigError if the folder was added for a different cluster. Raises NoMajority if the sync uploads and
        there is no leader, since a comparison would be wasted.
        """
        status = await client.status()
        found = status.cluster
        if self._folder.cluster and found != self._folder.cluster:
            raise ConfigError(
                f"this folder belongs to cluster {self._folder.cluster[:8]}, but this machine now uses cluster"
                f" {found[:8]}: to sync it with the new cluster, remove it from the synced folders and add it again"
            )
        if not status.leader and self._folder.direction != "down":
            raise unconfirmed_error(status)

    def _on_change(self) -> None:
        """Switch the status from "same" (in sync) to "working" as soon as a change is noticed."""
        if self.state.state == "same":
            self._set(state="working")

    def _pending_request(self) -> FolderRequest:
        """Return the user's latest request, or an empty request if that one has been carried out already."""
        request = self._folder.wish
        return request if request.at_ms > self.state.wish_ms else FolderRequest()

    def _options(self, request: FolderRequest | None = None) -> SyncOptions:
        folder, confirmed = self._folder, 0
        is_about_returned = any(question.returned for question in self.state.questions)
        if request is not None and request.act == "keep" and not is_about_returned:
            # Each side gets the files that only the other one has.
            direction = "down" if folder.direction == "down" else "both"
            folder = msgspec.structs.replace(folder, delete=False, direction=direction)
            confirmed = 0 if request.about else sys.maxsize
        return options_of(folder)._replace(
            confirmed=confirmed,
            confirmation=self._confirmation
            if request is not None and request.act != "run"
            else DeleteConfirmation(),  # "run" confirms nothing
            brings_back=request is not None and request.act == "keep",
            merges=folder.may_merge or bool(self.state.files),  # it was synced before, even if its base is lost
        )

    # -- callbacks of the sync loop

    def run_begins(self, *, whole: bool) -> bool:
        assert self._sync is not None
        self._request = self._pending_request() if whole else FolderRequest()
        self._sync.options = self._options(self._request)
        self._unconfirmed.clear()
        self._forget_finished()
        self._tally.comparison_begins()
        return bool(self._request.at_ms) and self._request.act != "run"

    async def run_ended(self, question: Unconfirmed | None, *, whole: bool) -> bool:
        assert self._sync is not None and self._loop is not None
        comparison = self._sync.comparison  # None if a question has blocked the whole folder
        questions = {one.path: _question(one) for one in (*self._unconfirmed, *filter(None, [question]))}
        if not whole:
            questions = {one.path: one for one in self.state.questions} | questions
        for one in questions.values():
            if one not in self.state.questions:
                self._log(f"{one.path}: {one.text}")
        conflicts = set(comparison.conflicts if comparison is not None else ())
        if comparison is not None and whole:
            self._set(compared_ms=now_ms(), excluded=comparison.excluded)
        else:
            conflicts.update(self.state.conflicts)
        conflicts, self._conflict_copies = conflicts | self._conflict_copies, set()
        existing = await asyncio.to_thread(existing_conflict_copies, self._folder.path, conflicts)
        if not self._loop.scheduler.has_transfers:  # otherwise the error of a transfer may come back
            self._failures = 0
        self._show_exclusions(self._sync.exclusions)
        wish_ms = self._request.at_ms or self.state.wish_ms
        self._report(tuple(questions.values()), existing, run_ms=now_ms(), problem="", wish_ms=wish_ms)
        return bool(questions)

    def _show_exclusions(self, exclusions: Mapping[str, str]) -> None:
        self._set(kept_copies={path: note for path, note in exclusions.items() if is_kept_copy(path)})
        notes = tuple(exclusions.values())
        replaced = {*self._exclusion_notes, *notes}
        self._exclusion_notes = notes
        if replaced:
            self._set(notes=(*(note for note in self.state.notes if note not in replaced), *notes))

    def transfers_changed(self) -> None:
        if self._loop is not None and not self._loop.is_running:
            self._report(self.state.questions, self.state.conflicts)
        self._on_state_change()

    def _report(self, questions: tuple[Question, ...], conflicts: Collection[str], **changes: Any) -> None:
        """Update the folder's state while no run is in progress. This is the only way to the status "same"."""
        assert self._loop is not None and self._changes is not None and self._sync is not None
        loop = self._loop
        new_copies = {path for path in self._conflict_copies if not database_key(path)}  # a journal is no conflict
        self._set(
            state="waits" if questions else "working" if not loop.is_idle else "trouble" if loop.failed else "same",
            questions=questions,
            conflicts=tuple(sorted(new_copies.union(conflicts))),
            problems=tuple(map(_problem_text, islice(loop.failed.values(), LISTED_MAX))),
            failed_files=len(loop.failed),
            left_out=tuple(islice(self._sync.left_out.values(), LISTED_MAX)),
            left_out_files=len(self._sync.left_out),
            unwatched=max(self._changes.unwatched, int(self._changes.has_skipped)),
            **changes,
        )
        result = result_of_pass(questions, loop.failed.values())
        if result != SUCCESS or not loop.scheduler.has_transfers:  # otherwise the error of a transfer may come back
            self._on_result(result)

    # -- callbacks of a sync run

    def _on_plan(self, sync: Synchroniser, steps: Sequence[Step]) -> None:
        self._root = sync.root.key
        self._tally.planned(sync.planned, steps)
        if self._tally.has_work:
            self._set(state="working", problem="")
        self._on_state_change()

    def synced(self, done: SyncOutcome, sent: int) -> None:
        if outdated := self._ignore_file_notes.pop(done.path, None):
            self._set(notes=tuple(note for note in self.state.notes if note not in outdated))
        if is_folder_key(done.key):
            return
        self._tally.done(done)
        self._conflict_copies.update(path for path in (done.path, done.other) if original_name(Path(path).name))
        name = self._name(done.key)
        if done.act == "conflict":
            self._log(f"{done.path}: conflicts with the stored version; the local file was renamed to {done.other}")
        recent = (RecentAction(now_ms(), done.act, name), *self.state.recent)[:_RECENT_MAX]
        self._set(recent=recent)
        if self._registration is not None:
            self._registration.update(changed=done.key, changed_ms=now_ms())

    def failed(self, problem: Problem) -> None:
        if isinstance(problem.error, Unconfirmed):
            self._unconfirmed.append(problem.error)

    def noted(self, path: str, text: str) -> None:
        if text in self.state.notes:
            return
        self._log(text)
        if is_ignore_file(path):
            self._ignore_file_notes.setdefault(path, set()).add(text)
        if path in self._root_paths or is_ignore_file(path):
            self._set(notes=(str(text), *self.state.notes))  # msgspec encodes no subclass of str

    def begins(self, total: int, files: int) -> None:
        """Do nothing. The files and bytes that are left are known from the plan."""

    def moved(self, count: int) -> None:
        self._on_state_change()

    # -- state

    def _set(self, **changes: Any) -> None:
        if changes.get("state", self.state.state) != self.state.state:
            changes["since_ms"] = now_ms()
        if "problem" in changes:
            changes = {"cause": "", "advice": "", **changes}
        state = msgspec.structs.replace(self.state, **changes)
        if state != self.state:
            self.state = state
            self._on_state_change()
            if self._registration is not None:
                texts = [state.problem, *(f"{one.path}: {one.text}" for one in state.questions), *state.problems]
                waits_on = host_name() if state.questions else ""
                self._registration.update(problem=next(filter(None, texts), ""), waits_on=waits_on)

    def current_state(self) -> FolderState:
        """Return the folder's state, including the files and bytes that are still pending."""
        loop = self._loop
        if loop is not None and not loop.is_running:
            self._forget_finished()
        return self._tally.applied_to(self.state, loop.jobs.partial_bytes if loop is not None else 0)

    def _forget_finished(self) -> None:
        """Keep only the pending files that have failed or are still to come. No run may be in progress."""
        assert self._loop is not None
        scheduler = self._loop.scheduler
        if scheduler.error is None and self._loop.has_run:  # after an error, the queue is empty but not done
            self._tally.keep_only({*self._loop.failed, *(step.pair.key for step in scheduler.pending())})

    def _name(self, key: str) -> str:
        """Return the path of `key` relative to the synced folder."""
        return key.removeprefix(f"{self._root}/")


def _check_privacy_settings(folder: Path) -> None:
    """Raise FileUnusable if macOS denies access to `folder`, which might otherwise seem missing. Does blocking I/O."""
    try:
        with disk.confined_to(folder):
            any(disk.entries(folder))
    except OSError as error:
        if macos_privacy.disk_advice(error):
            raise FileUnusable(str(folder), macos_privacy.file_error_text(error)) from error


def _problem_text(problem: Problem) -> str:
    return str(problem.error) if isinstance(problem.error, FileUnusable) else problem.text


def _question(error: Unconfirmed) -> Question:
    return Question(
        error.path,
        error.fact,
        error.wish,
        error.count,
        error.about,
        error.went_back,
        error.deletes,
        error.returned,
        error.unmounted,
        merges=error.merges,
    )


def existing_conflict_copies(folder: str, paths: Collection[str]) -> tuple[str, ...]:
    """Return those of `paths` that are conflict copies and still exist, sorted. Does blocking I/O.

    Copies on an unmounted disk are dropped; a later comparison finds them again.
    """
    with disk.confined_to(folder):
        existing = (path for path in sorted(paths) if original_name(Path(path).name) and disk.lexists(path))
        return tuple(path for path in existing if not is_side_file(Path(path)))
