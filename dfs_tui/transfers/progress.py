"""Track the progress of one upload or folder download from the client's callbacks, and add advice to its errors."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import (
    ChunkCorrupt,
    ChunkNotFound,
    DfsError,
    FileThere,
    FileUnusable,
    IfExists,
    IntegrityError,
    KeyNotFound,
    NoMajority,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerError,
    StoreFull,
    VersionChanged,
    VersionNotFound,
)
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_folder_key, key_part
from dfs_core.client.progress.error_text import plain_message
from dfs_core.client.transfers.upload_scope import track_uploads
from dfs_tui.cluster.local_fs import DISK_TIMEOUT_S, with_deadline
from dfs_tui.cluster.source import with_names
from dfs_tui.transfers.plan_choices import PlanChoices
from dfs_tui.transfers.upload_history import NOT_OWN
from dfs_tui.transfers.upload_plan import local_roots, placed, reason_of
from dfs_tui.transfers.vanished_files import VanishedFiles
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client, FileStored, Found, KeyEntry, Problem, Retrieved, Root, StoreSettled
    from dfs_core.client.folders.folder_uploader import Turn
    from dfs_core.client.progress.jobs import RunningJob
    from dfs_tui.transfers.own_job import OwnJob
    from dfs_tui.transfers.state import DownloadRequest, RequestedUpload
    from dfs_tui.transfers.upload_plan import Plan

SOURCE = "dashboard"  # as other dashboards name this one
Advice = Sequence[tuple[type[DfsError] | tuple[type[DfsError], ...], str]]
ELECTIONS_MAX = 3  # how often an upload continues after an election has interrupted it
CHANGED_BY_OTHERS = "changed in the cluster in the meantime"
_RETRY_HINT = "R retries and sends only what is missing"
UPLOAD_ADVICE: Advice = (
    (FileUnusable, "The file was not stored; fix the cause, then press R to retry"),
    ((NotEnoughCopies, NoMajority, StoreFull, PeerError), _RETRY_HINT),
    (OutcomeUnknown, "Check in Files (4) whether the file was stored before you retry with R"),
)
DOWNLOAD_ADVICE: Advice = (
    (KeyNotFound, "The file has been removed. Nothing was written"),
    (VersionNotFound, "Nothing was written; H on the file lists its versions"),
    (
        (ChunkCorrupt, ChunkNotFound),
        "Nothing was written; start the missing nodes and retry (R), or get an older version (H)",
    ),
    (IntegrityError, "The download was discarded; press R to retry"),
    (FileThere, "Your file is kept; to replace it, retrieve it again (r) with overwrite"),
    (FileUnusable, "Nothing was written; fix the cause and retry (R), or choose another destination (r)"),
    (
        NoMajority,
        'Only overwriting needs a majority: retrieve again (r) with "number", or "skip" for the missing files',
    ),
    (PeerError, "Downloaded data is kept; start the missing nodes, then press R to resume"),
)


def hint_for(error: object, advice: Advice) -> str:
    return next((text for kinds, text in advice if isinstance(error, kinds)), "")


def with_hint(text: str, hint: str) -> str:
    """Return the error message `text`, followed by `hint`."""
    text = text.rstrip(".")
    return f"{text}. {hint}" if text and hint else text


class UploadTracker:
    """Runs one upload of a set of files and tracks its progress across pauses and reconnects.

    Every attempt after the first leaves alone the keys that others have changed since the job began. The entries for
    empty directories and directory permissions are uploaded too, but not counted.
    """

    def __init__(self, request: RequestedUpload, own: OwnJob, turn: Turn, names: Mapping[str, str]) -> None:
        """`names` maps node ids to names, for error messages."""
        self.request = request
        self.plan_again: Callable[[], Awaitable[None]] | None = None  # if set, the next attempt begins with it
        self.choices = PlanChoices(request, own.history, turn)
        self.notes: list[str] = []  # for the log
        self.failures: dict[str, str] = {}  # error messages by key
        self.hint = ""  # what the user can do about the first of them
        self.left_alone: set[str] = set()  # keys that were skipped because others have changed them
        self.made: dict[str, int] = {}  # the versions that this upload has created, by key
        self.over: dict[str, int] = {}  # the versions that they replace
        self._names = names
        self._own = own
        self._job = own.job
        self._history = own.history
        self._unsaved: set[str] = set()  # keys whose outcome is not in the job's record yet
        self._unread_folders: dict[str, str] = {}  # error messages by path
        self._outcome_unknown = False  # of a file in the current attempt
        self._moved = 0  # bytes of the current attempt that belong to no finished file
        self.follow(request.plan)

    def follow(self, plan: Plan) -> None:
        """Take the totals of `plan`, and count the paths that it skips."""
        self._skipped = {one.path: one.why for one in plan.skipped if not one.unread}
        self._vanished = VanishedFiles(plan)
        self._job.set_total(plan.size_bytes, plan.file_count)
        self._job.clear_problems()
        for path, why in self._skipped.items():
            self._job.file_skipped(fmt.tilde(path), why)

    async def begin(self) -> list[Root]:
        """Reset the counters for a new attempt, and return its roots. Raises SourceError if it cannot begin."""
        if self.plan_again is not None:
            self.choices.is_repeated = True
            await self.plan_again()
            self.plan_again = None
        self.failures.clear()
        self.left_alone.clear()
        self._unread_folders.clear()
        self.moved(-self._moved)
        job, plan = self._job, self.request.plan
        if self.choices.is_repeated:  # the walk meets all files again
            job.continue_from(job.done or {}, job.bytes_done)
            job.files_unchanged = 0
        roots, problems = await with_deadline(DISK_TIMEOUT_S, lambda: local_roots(plan.roots))
        for problem in problems:
            if not self._keep_done(problem.name):
                self.failed(problem)
        return placed(roots, plan.typed, is_single=len(plan.roots) == 1 and not any(root.folder for root in roots))

    def _keep_done(self, path: str) -> bool:
        """Count the root `path`, which is gone, if it is a file that the job has stored. Return whether it is."""
        from dfs_core.client import Root  # imported here for a faster start

        plan, job = self.request.plan, self._job
        root = Root(path, key_part(Path(path).name), folder=False)
        usual_key = placed([root], plan.typed, is_single=len(plan.roots) == 1)[0].key
        key = next((one.key for one in plan.renamed if one.path == path), usual_key)
        if job.done is None or key not in job.done:
            return False
        self.moved(job.done[key])
        self._count(key, job.done[key])
        return True

    async def run(self, client: Client) -> None:
        """Upload the files that are missing.

        A file counts as stored once it is durable on enough nodes. If the task is cancelled, call `settle` for the
        files in flight. An error that affects one file is recorded in `failures`; one that affects all remaining files
        is raised. On a slow machine an election can outlast a commit's timeout, so the upload then continues under the
        new leader.
        """
        client.jobs.add(self._job, SOURCE)
        for retries_left in reversed(range(ELECTIONS_MAX + 1)):
            self._outcome_unknown = False
            try:
                await self._attempt(client)
            except (NoMajority, OutcomeUnknown):
                if not retries_left or not (await client.status()).leader:
                    raise
            else:
                if not self._outcome_unknown:
                    break

    async def _attempt(self, client: Client) -> None:
        from dfs_core.client.folders.store import store_chosen  # imported here for a faster start

        await self.settle(client)
        roots = await self.begin()
        if not self.choices.is_repeated:
            await self._history.begin(client)
            self._own.save(history=self._history)
        elif roots:
            keys = [root.key for root in roots] + [file.key for file in self.request.plan.renamed]
            with confirmed_reads():
                await self._history.note_removals(client, os.path.commonprefix(keys))  # noqa: RUF071 - of keys
        try:
            with track_uploads(self._save):
                await store_chosen(client, roots, self, self.choices, excluded=self.request.excluded)
        finally:
            self.choices.is_repeated = True
        for problem in await asyncio.to_thread(self._vanished.below, roots):
            self.failed(problem)

    async def settle(self, client: Client) -> None:
        """Count the files in flight that the cluster has stored."""
        self.moved(-self._moved)
        await self._history.settle(client, self._settled)
        self._save({})

    def _settled(self, key: str, outcome: StoreSettled) -> None:
        self._note_outcome(key)
        if not outcome.stored:
            return
        pending = self.choices.pending.get(key)
        self._note_version(key, outcome.version)
        if pending is not None and not is_folder_key(key):  # a file of an earlier run is compared first
            self.failures.pop(key, None)
            self.moved(pending.size_bytes)
            self._count(key, pending.size_bytes)
        elif not is_folder_key(key):
            self._job.carry(key)

    def _note_outcome(self, key: str) -> None:
        self._history.in_flight.pop(key, None)
        self._unsaved.add(key)

    def _note_version(self, key: str, version: int) -> None:
        pending = self.choices.pending.pop(key, None)
        if pending is not None and pending.over and key not in self.made:
            self.over[key] = pending.over
        self.made[key] = self._history.versions[key] = version
        self._note_outcome(key)

    def _save(self, sent: dict[str, bytes]) -> None:
        """Add the outcomes so far to the job's record, and the ids of the uploads that are `sent` next."""
        known = self._history.versions
        versions = {key: known[key] for key in self._unsaved if key in known}
        existing = self._history.note_replaced({key: self.choices.replaced_by(key) for key in sent})
        self._own.save(versions=versions, settled=self._unsaved, sent=sent, existing=existing)
        self._unsaved.clear()
        self._history.in_flight |= sent

    def noted(self, _path: str, text: str) -> None:
        self.notes.append(text)

    def started(self, key: str) -> None:
        self._job.started(key)

    def moved(self, count: int) -> None:
        """Record that `count` more bytes were sent or did not need to be sent, and report the progress."""
        self._moved += count
        self._job.moved(count)

    def stored(self, found: Found, outcome: FileStored) -> None:
        """Record that a file was stored as a new version of its key."""
        self._vanished.reached(found.path)
        self._note_version(found.key, outcome.version)
        self._count(found.key, found.facts.st_size)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._note_version(found.key, outcome.version)

    def _count(self, key: str, size_bytes: int, *, is_unchanged: bool = False) -> None:
        job = self._job
        if key in (job.done or ()) and key not in job.carried:  # a second pass over its directory has met it again
            self.moved(-size_bytes)
            return
        self._moved -= size_bytes
        job.file_done(key, size_bytes, unchanged=is_unchanged)

    def unchanged(self, found: Found, _: KeyEntry) -> None:
        """Count a file as done because its key already had the same content."""
        key = found.key
        self._vanished.reached(found.path)
        self.choices.pending.pop(key, None)
        if not self._history.has_existed(key):
            self._history.versions[key] = NOT_OWN
            self._note_outcome(key)
        self._count(key, found.facts.st_size, is_unchanged=key not in self.made)

    def failed(self, problem: Problem) -> None:
        """Record the error of a file that could not be stored. The upload of the other files continues."""
        from dfs_core.client.tree import UnreadFolder  # imported here for a faster start

        self._vanished.reached(problem.name)
        if problem.name in self._skipped:
            return
        if isinstance(problem, UnreadFolder):
            self._unread_folders[problem.name] = reason_of(problem)
            return
        self._job.stopped(problem.key)
        if isinstance(problem.error, OutcomeUnknown):
            self._outcome_unknown = True
        else:
            self._note_outcome(problem.key)
        if isinstance(problem.error, VersionChanged):
            if not is_folder_key(problem.key):
                self.left_alone.add(problem.key)
            return
        self.hint = self.hint if self.failures else hint_for(problem.error, UPLOAD_ADVICE)
        self.failures[problem.key or problem.name] = with_names(plain_message(problem.error), self._names)

    def end(self) -> None:
        """Count the problems of the last attempt."""
        self._save({})
        for key in sorted(self.left_alone):
            self._job.file_skipped(key, CHANGED_BY_OTHERS)
        for path, why in self._unread_folders.items():
            self._job.folder_failed(fmt.tilde(path), f"{fmt.tilde(path)}: {why}")
        for key, why in self.failures.items():
            self._job.file_failed(key, why)


class FolderDownloadTracker:
    """Runs the download of one folder and tracks its progress across pauses and reconnects."""

    def __init__(self, request: DownloadRequest, job: RunningJob, names: Mapping[str, str], *, is_new: bool) -> None:
        """`is_new` says that the job is not being continued."""
        self.request, self._is_new = request, is_new
        self.written: set[str] = set()
        self.notes: list[str] = []  # for the log
        self.failures: dict[str, DfsError] = {}  # of the last attempt, by key
        self._job, self._names = job, names
        self._moved = 0  # as in UploadTracker

    async def run(self, client: Client) -> None:
        """Download everything below the folder, including permissions and empty directories."""
        from dfs_core.client import retrieve_folder

        request = self.request
        client.jobs.add(self._job, SOURCE)
        self.moved(-self._moved)
        self.failures.clear()
        # A numbered directory was empty at first, but the user may have changed its files before the job continues.
        if_exists = IfExists.FAIL if request.if_exists is IfExists.NUMBER else request.if_exists
        at = datetime.fromtimestamp(request.at_s, UTC) if request.at_s else None
        is_first, self._is_new = self._is_new, False

        def protects(facts: os.stat_result) -> bool:
            # Replacing a file changes the ctime of its other hard links, which must not fail an undisturbed download.
            return request.has_changed(facts) and (not is_first or facts.st_mtime_ns > request.begun_ns)

        await retrieve_folder(
            client,
            request.key.rstrip("/"),
            request.path,
            self,
            if_exists=if_exists,
            keep_same=True,
            at=at,
            leave_base=True,
            protects=protects,
        )
        for key, error in [*self.failures.items()] if request.if_exists in (IfExists.NUMBER, IfExists.REPLACE) else ():
            if isinstance(error, FileThere) and at is None:
                with suppress(DfsError, OSError):  # the first error stays
                    await self._replace_older_version(client, key, error.path)

    async def _replace_older_version(self, client: Client, key: str, path: str) -> None:
        """Download `key` again if `path` has one of its older versions, which an earlier attempt has written."""
        from dfs_core.client.local_files.upload_sources import hash_file

        facts = await asyncio.to_thread(os.lstat, path)
        versions = (await client.page_history(key, hashes=True)).entries
        if await hash_file(path) in {version.hash for version in versions}:
            self.retrieved(await client.retrieve_path(key, path, follow=False, replaces=facts))
            del self.failures[key]

    def noted(self, _path: str, text: str) -> None:
        self.notes.append(text)

    def started(self, key: str) -> None:
        self._job.started(key)

    def retrieved(self, outcome: Retrieved) -> None:
        """Count a file that has been downloaded, or skipped because it already exists."""
        entry = outcome.entry
        if entry.key not in self.written:
            self.written.add(entry.key)
            self.moved(entry.size if outcome.skipped else 0)
            self._moved -= entry.size
            self._job.file_done(entry.key, entry.size, unchanged=outcome.skipped)

    def failed(self, problem: Problem) -> None:
        self._job.stopped(problem.name)
        self.failures[problem.name] = problem.error

    def moved(self, count: int) -> None:
        self._moved += count
        self._job.moved(count)

    def end(self) -> dict[str, str]:
        """Count the failures of the last attempt, and return their messages by key."""
        texts = {key: with_names(plain_message(error), self._names) for key, error in self.failures.items()}
        for key, why in texts.items():
            self._job.file_failed(key, why)
        return texts
