"""The worker that keeps one folder in sync until it is cancelled, and reports the folder's status.

Expected errors never stop it: a lost node, a missing disk or a failed file is reported and retried. Where the `sync`
command would prompt for confirmation, the worker writes the question into the folder's state file. It continues to sync
all other files while it waits for the answer.
"""

from __future__ import annotations

import asyncio
import os
import platform
import sys
from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from dfs_core.client import confined_disk as disk
from dfs_core.client.client import Client
from dfs_core.client.excludes import Excluded
from dfs_core.client.filename_key_mapping import is_below, is_folder_key, key_part, original_name
from dfs_core.client.folders.comparison_policy import Direction, sync_policy
from dfs_core.client.folders.delete_confirmation import DeleteConfirmation
from dfs_core.client.folders.plan import ComparisonSummary, Step, SyncAction, SyncOptions
from dfs_core.client.folders.sync import Synchroniser
from dfs_core.client.folders.sync_pass_state import SyncOutcome
from dfs_core.client.folders.watch import COMPARE_ALL_S, PendingChanges, watch_changes
from dfs_core.client.gateway_sync_registration import FolderAnnouncement
from dfs_core.client.read_confirmation import unconfirmed_error
from dfs_core.client.sync_service.config import FolderRequest, SyncedFolder, now_ms
from dfs_core.client.sync_service.connections import Connections
from dfs_core.client.sync_service.state import LISTED_MAX, FolderState, PendingFile, Question, RecentAction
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
from dfs_core.util.format import shell_word

UNAVAILABLE_RETRY_S = (1.0, 2.0, 5.0, 10.0, 30.0)  # retry delays while a node, a majority or a disk is unavailable
ERROR_RETRY_S = (1.0, 30.0, 60.0, 300.0, 900.0)  # retry delays after any other error
FILE_RETRY_S = (60.0, 300.0, 900.0, 3600.0)  # retry delays for individual files that failed
FULL_COMPARISON_FACTOR = 5000  # the interval between full comparisons is at least this many times their duration
FULL_COMPARISON_S_MAX = (
    86400.0  # but at most this, since the first comparison may have read every file and taken very long
)
QUESTION_RECHECK_FACTOR, QUESTION_RECHECK_S = (
    20,
    30.0,
)  # factor and minimum interval while a question is open and files change
# Errors that occur while nodes restart or elect a leader.
_TRANSIENT_ERRORS = (NodeNotRunning, NoMajority, NotEnoughCopies, OutcomeUnknown, PeerError)
_RECENT_MAX = 20
_PENDING_ACTIONS = (SyncAction.STORE, SyncAction.RETRIEVE, SyncAction.REMOVE, SyncAction.DELETE, SyncAction.CONFLICT)


class FolderWorker:
    """Keeps one folder in sync and tracks its status. It is also the `SyncWatcher` of its own sync runs."""

    def __init__(
        self,
        folder: SyncedFolder,
        state: FolderState,
        connections: Connections,
        on_state_change: Callable[[], None],
        log: Callable[[str], None],
    ) -> None:
        """`on_state_change` is called whenever the result of `current_state` changes. `log` receives log lines."""
        self.state = state  # without the pending files; see `current_state`
        self._folder, self._connections, self._on_state_change, self._log = folder, connections, on_state_change, log
        self._confirmation = DeleteConfirmation(folder.wish.about)
        self._changes: PendingChanges | None = None
        self._woken = asyncio.Event()
        self._failures = self._failed_runs = 0
        self._retry_at = 0.0  # when failed files are retried; 0 if no retry is scheduled
        self._root = folder.key  # the key prefix as spelled in the cluster
        self._root_paths = {""}  # the paths with which `noted` refers to the whole folder
        self._bytes_left = 0  # bytes still to be uploaded or downloaded
        self._pending: dict[str, PendingFile] = {}  # by key
        self._unconfirmed: list[Unconfirmed] = []  # confirmations that the current run needs
        self._conflict_copies: set[str] = set()  # paths of conflict copies that this run made, downloaded or renamed
        self._failed: dict[str, str] = {}  # error texts of files that could not be synced, by key
        # The number of files that this run transfers, and the resulting change in the number of files.
        self._transfer_count = self._file_count_change = 0
        self._full_comparison_s = 0.0  # duration of the last full comparison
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
                await self._watch_and_sync()
            except (DfsError, OSError) as error:
                self._set(state="trouble", problem=str(error))
                if isinstance(error, _TRANSIENT_ERRORS):
                    pauses = UNAVAILABLE_RETRY_S
            else:  # the directory is missing
                pauses = UNAVAILABLE_RETRY_S[-1:]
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
        if not await asyncio.to_thread(is_folder, path) and not await self._recreate_if_requested(path):
            return
        connection = await self._connections.get(self._folder.reach)
        await self._check_cluster(connection.client)
        sync = await asyncio.to_thread(Synchroniser, connection.client, path, self._folder.key, self._options(), self)
        self._root_paths = {"", self._folder.path, await asyncio.to_thread(os.path.realpath, path)}
        self._set(notes=())
        sync.on_plan = partial(self._on_plan, sync)
        watched_folder = WatchedFolder(self._folder.path, sync.root.key, self._folder.direction, now_ms())
        self._registration = FolderAnnouncement(connection.client, watched_folder)
        registration_task = asyncio.create_task(self._registration.run())
        try:
            async with watch_changes(sync, connection.changes) as self._changes:
                self._changes.on_change = self._on_change
                await self._sync_changes(sync, self._changes)
        finally:
            self._changes = self._registration = None
            registration_task.cancel()
            await asyncio.gather(registration_task, return_exceptions=True)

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

    async def _sync_changes(self, sync: Synchroniser, changes: PendingChanges) -> NoReturn:
        loop = asyncio.get_running_loop()
        keys: set[str] = set()
        due = 0.0
        while True:
            request = self._pending_request() if not keys else FolderRequest()
            sync.options = self._options(request)
            await self._run(sync, keys, changes.changed_keys)
            self._failures = 0
            changes.comparison_done(sync.took_s, whole=not keys)
            if not keys:
                self._full_comparison_s = sync.took_s
                due = loop.time() + min(
                    max(COMPARE_ALL_S, FULL_COMPARISON_FACTOR * self._full_comparison_s), FULL_COMPARISON_S_MAX
                )
                if request.at_ms:
                    self._set(wish_ms=request.at_ms)
            elif self.state.questions:  # the user may have brought the files back
                due = min(due, loop.time() + max(QUESTION_RECHECK_S, QUESTION_RECHECK_FACTOR * self._full_comparison_s))
            retry_timer = self._schedule_retry(changes)
            try:
                keys = await changes.next(max(0.0, due - loop.time()))
            finally:
                if retry_timer is not None:
                    retry_timer.cancel()
            if loop.time() >= due:  # full comparisons must also happen in a folder that changes constantly
                keys = set()

    def _on_change(self) -> None:
        """Switch the status from "same" (in sync) to "working" as soon as a change is noticed."""
        if self.state.state == "same":
            self._set(state="working")

    def _pending_request(self) -> FolderRequest:
        """Return the user's latest request, or an empty request if that one has been carried out already."""
        request = self._folder.wish
        return request if request.at_ms > self.state.wish_ms else FolderRequest()

    def _options(self, request: FolderRequest | None = None) -> SyncOptions:
        folder = self._folder
        delete, direction, confirmed = folder.delete, Direction(folder.direction), 0
        if request is not None and request.act == "keep":  # each side gets the files that only the other one has
            delete, confirmed = False, 0 if request.about else sys.maxsize
            direction = direction if direction is Direction.DOWN else Direction.BOTH
        policy = sync_policy(
            direction, delete=delete, keep_links=folder.links == "keep", outside_links=folder.outside_links
        )._replace(shared_only=True)
        return SyncOptions(
            policy,
            Excluded(folder.excludes, folder.exclude_caches, folder.includes),
            confirmed=confirmed,
            confirmation=self._confirmation
            if request is not None and request.act != "run"
            else DeleteConfirmation(),  # "run" confirms nothing
            brings_back=request is not None and request.act == "keep",
        )

    async def _run(self, sync: Synchroniser, keys: Collection[str], named: Collection[str] | None) -> None:
        """Sync `keys` (the whole folder if empty) once, and update the folder's state with the results."""
        self._unconfirmed.clear()
        self._conflict_copies.clear()
        self._transfer_count = self._file_count_change = 0
        self._failed = {key: text for key, text in self._failed.items() if keys and not _is_among(key, keys)}
        sync.comparison = None
        try:
            await sync.run(keys, named)
        except Unconfirmed as error:
            self._unconfirmed.append(error)
        comparison = sync.comparison or ComparisonSummary(0, False, [])  # nothing was compared if a disk is missing
        questions = {one.path: _question(one) for one in self._unconfirmed}
        conflicts = self._conflict_copies.union(comparison.conflicts)
        if sync.comparison is not None and not keys:
            self._set(compared_ms=now_ms(), files=comparison.same + self._transfer_count, excluded=comparison.excluded)
        else:
            conflicts.update(self.state.conflicts)
            self._set(files=self.state.files + self._file_count_change)
        if keys:
            questions = {one.path: one for one in self.state.questions} | questions
        self._pending = {key: one for key, one in self._pending.items() if key in self._failed}
        self._bytes_left = sum(one.size for one in self._pending.values())
        for one in questions.values():
            if one not in self.state.questions:
                self._log(f"{one.path}: {one.text}")
        self._set(
            state="waits" if questions else "working" if self._changes and self._changes.has_changes else "same",
            run_ms=now_ms(),
            conflicts=await asyncio.to_thread(_existing_conflict_copies, self._folder.path, conflicts),
            questions=tuple(questions.values()),
            problem="",
            problems=tuple(self._failed.values())[:LISTED_MAX],
        )

    def _schedule_retry(self, changes: PendingChanges) -> asyncio.TimerHandle | None:
        """Schedule a retry of the files that failed, since causes such as a full disk or a lock are often temporary.

        Returns the timer, or None if no file failed.
        """
        loop = asyncio.get_running_loop()
        if not self._failed:
            self._failed_runs, self._retry_at = 0, 0.0
            return None
        self._retry_at = self._retry_at or loop.time() + FILE_RETRY_S[min(self._failed_runs, len(FILE_RETRY_S) - 1)]
        failed = tuple(self._failed)

        def add() -> None:
            self._failed_runs += 1
            self._retry_at = 0.0
            for key in failed:
                changes.add(key)

        return loop.call_at(self._retry_at, add)

    # -- callbacks of a sync run

    def _on_plan(self, sync: Synchroniser, steps: Sequence[Step]) -> None:
        self._root = sync.root.key
        self._pending = {
            step.pair.key: PendingFile(step.action, self._name(step.pair.key), step.size)
            for step in steps
            if step.action in _PENDING_ACTIONS and not step.is_folder
        }
        files = [step for step in steps if not step.is_folder]
        self._transfer_count = sum(
            step.action in (SyncAction.STORE, SyncAction.RETRIEVE, SyncAction.CONFLICT) for step in files
        )
        self._file_count_change += sum(
            step.action in (SyncAction.STORE, SyncAction.RETRIEVE) and None in step.pair for step in files
        )
        self._file_count_change -= sum(step.action in (SyncAction.REMOVE, SyncAction.DELETE) for step in files)
        if self._pending:
            self._set(state="working", problem="")

    def synced(self, done: SyncOutcome, sent: int) -> None:
        if is_folder_key(done.key):
            return
        for key in (done.key, done.other):
            self._pending.pop(key, None)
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
            return
        key = problem.key or self._key(problem.name)
        if key not in self._failed:
            self._failed[key] = str(problem.error) if isinstance(problem.error, FileUnusable) else problem.text

    def noted(self, path: str, text: str) -> None:
        if text in self.state.notes:
            return
        self._log(text)
        if path in self._root_paths:
            self._set(notes=(text, *self.state.notes))

    def begins(self, total: int) -> None:
        self._bytes_left = total

    def moved(self, count: int) -> None:
        self._bytes_left -= count
        self._on_state_change()

    # -- state

    def _set(self, **changes: Any) -> None:
        if changes.get("state", self.state.state) != self.state.state:
            changes["since_ms"] = now_ms()
        state = msgspec.structs.replace(self.state, **changes)
        if state != self.state:
            self.state = state
            self._on_state_change()
            if self._registration is not None:
                texts = [state.problem, *(f"{one.path}: {one.text}" for one in state.questions), *state.problems]
                waits_on = platform.node().partition(".")[0] if state.questions else ""
                self._registration.update(problem=next(filter(None, texts), ""), waits_on=waits_on)

    def current_state(self) -> FolderState:
        """Return the folder's state, including the files and bytes that are still pending."""
        return msgspec.structs.replace(
            self.state,
            pending_files=len(self._pending),
            pending_bytes=max(0, self._bytes_left),
            pending=tuple(islice(self._pending.values(), LISTED_MAX)),
        )

    def _name(self, key: str) -> str:
        """Return the path of `key` relative to the synced folder."""
        return key.removeprefix(f"{self._root}/")

    def _key(self, name: str) -> str:
        """Return the key of the file `name`, which may be a local path or already a key (see `Problem.name`)."""
        path = Path(name)
        if not path.is_relative_to(self._folder.path):
            return name
        return "/".join((self._root, *map(key_part, path.relative_to(self._folder.path).parts)))


def _question(error: Unconfirmed) -> Question:
    return Question(error.path, error.fact, error.wish, error.count, error.about)


def _existing_conflict_copies(folder: str, paths: Collection[str]) -> tuple[str, ...]:
    """Return those of `paths` that are conflict copies and still exist, sorted. Does blocking I/O.

    Copies on an unmounted disk are dropped; a later comparison finds them again.
    """
    with disk.confined_to(folder):
        return tuple(path for path in sorted(paths) if original_name(Path(path).name) and disk.lexists(path))


def _is_among(key: str, keys: Collection[str]) -> bool:
    return any(key == one or is_below(key, one) for one in keys)
