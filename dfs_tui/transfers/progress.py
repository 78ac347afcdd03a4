"""Track the progress of one upload or folder download from the client's callbacks, and add advice to its errors.

A job consists of *attempts*: a pause, a lost connection, an election or the end of the dashboard ends one, and the
next goes through all files again. The job calls its tracker's `run` once or more, and then its `end`. During `run`,
the client calls the tracker as its `StoreWatcher` or `RetrieveWatcher`.

Each file counts once, however many attempts meet it. The files that earlier attempts have finished are *carried*: they
count as done from the start (`continue_from`). When the new attempt meets such a file, `file_done` replaces the carried
count with the new one. So an upload that was paused at 2 of 3 files stays at 2 while it compares those two again.

The job's progress in bytes is the size of the files that are done, plus the tracker's `_partial_bytes`. `moved` adds to
the partial bytes. A finished file takes its size out of them, and a new attempt discards the rest.

A file is *in flight* from when it is sent until its outcome is known. To *settle* it is to ask the cluster for that
outcome. The job's *record* is the file from which a later dashboard continues the job (`job_records.py`).
"""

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
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.plan_choices import PlanChoices
from dfs_tui.transfers.upload_history import NOT_OWN
from dfs_tui.transfers.upload_plan import local_roots, placed, reason_of
from dfs_tui.transfers.vanished_files import VanishedFiles
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client, FileStored, Found, KeyEntry, Problem, Retrieved, Root, StoreSettled
    from dfs_core.client.progress.jobs import RunningJob
    from dfs_core.sync.folder_uploader import Turn
    from dfs_tui.transfers.own_job import OwnJob
    from dfs_tui.transfers.state import DownloadRequest, UploadRequest
    from dfs_tui.transfers.upload_plan import PlannedUpload

SOURCE = "dashboard"  # the program's name in the reports of its jobs, which other dashboards show
Advice = Sequence[tuple[type[DfsError] | tuple[type[DfsError], ...], str]]  # kinds of errors, each with a template
ELECTIONS_MAX = 3  # how often an upload continues after an election has interrupted it
CHANGED_BY_OTHERS = "changed in the cluster in the meantime"
# A hint is also in the message line of other views, so it says where its key works.
RETRY_HINT = "{retry} in Transfers ({view_transfers}) retries"
UPLOAD_ADVICE: Advice = (
    (FileUnusable, f"The file was not stored; once the cause is fixed, {RETRY_HINT}"),
    ((NotEnoughCopies, NoMajority, StoreFull, PeerError), f"{RETRY_HINT}, and sends only what is missing"),
    (OutcomeUnknown, f"Check in Files ({{view_keys}}) whether the file was stored; if not, {RETRY_HINT}"),
)
DOWNLOAD_ADVICE: Advice = (
    (KeyNotFound, "The file has been removed. Nothing was written"),
    (VersionNotFound, "Nothing was written; {history} on the file in Files ({view_keys}) lists its versions"),
    (
        (ChunkCorrupt, ChunkNotFound),
        f"Nothing was written; once the missing nodes run, {RETRY_HINT}. "
        "{history} in Files ({view_keys}) lists older versions",
    ),
    (IntegrityError, f"The download was discarded; {RETRY_HINT}"),
    (FileThere, "Your file is kept; to replace it, retrieve it again ({retrieve}) with overwrite"),
    (FileUnusable, f"Nothing was written; choose another destination ({{retrieve}}), or fix the cause: {RETRY_HINT}"),
    (
        NoMajority,
        'Only overwriting needs a majority: retrieve again ({retrieve}) with "number", or "skip" for the missing files',
    ),
    (PeerError, f"Downloaded data is kept; once the missing nodes run, {RETRY_HINT}"),
)


def hint_for(error: object, advice: Advice) -> str:
    return next((text.format_map(KEY_OF) for kinds, text in advice if isinstance(error, kinds)), "")


def with_hint(text: str, hint: str) -> str:
    """Return the error message `text`, followed by `hint`."""
    text = text.rstrip(".")
    return f"{text}. {hint}" if text and hint else text


class UploadTracker:
    """Runs one upload of a set of files and tracks its progress across pauses and reconnects.

    Every attempt after the first leaves alone the keys that others have changed since the job began. The entries for
    empty directories and directory permissions are uploaded too, but not counted.
    """

    def __init__(self, request: UploadRequest, own: OwnJob, turn: Turn, names: Mapping[str, str]) -> None:
        """`turn` limits how many files are sent at once. `names` maps node ids to names, for error messages."""
        self.request = request
        self.recount: Callable[[], Awaitable[None]] | None = None  # if set, the next attempt calls it first
        self.choices = PlanChoices(request, own.history, turn)  # decides which files are stored, and under which keys
        self.notes: list[str] = []  # for the log
        self.failures: dict[str, str] = {}  # error messages by key
        self.hint = ""  # what the user can do about the first failure
        self.left_alone: set[str] = set()  # keys that were skipped because others have changed them
        self.new_versions: dict[str, int] = {}  # the versions that this upload has created, by key
        self.replaced_versions: dict[str, int] = {}  # the versions that those keys had before
        self._node_names = names
        self._own_job = own
        self._job = own.job
        self._history = own.history
        self._unsaved: set[str] = set()  # keys whose outcome is not in the job's record yet
        self._unread_folders: dict[str, str] = {}  # error messages by path
        self._outcome_unknown = False  # of a file in the current attempt
        self._partial_bytes = 0  # bytes that the current attempt has sent of files that are not done yet
        self.set_plan(request.plan)

    def set_plan(self, plan: PlannedUpload) -> None:
        """Take the totals of `plan`, and count the paths that it skips."""
        self._skipped = {one.path: one.why for one in plan.skipped if not one.unread}
        self._vanished = VanishedFiles(plan)
        self._job.set_total(plan.size_bytes, plan.file_count)
        self._job.clear_problems()
        for path, why in self._skipped.items():
            self._job.file_skipped(fmt.tilde(path), why)

    async def begin(self) -> list[Root]:
        """Reset the counters for a new attempt, and return its roots. Raises SourceError if it cannot begin."""
        if self.recount is not None:
            self.choices.is_repeated = True
            await self.recount()
            self.recount = None
        self.failures.clear()
        self.left_alone.clear()
        self._unread_folders.clear()
        self._uncount_partial_bytes()
        job = self._job
        plan = self.request.plan
        if self.choices.is_repeated:  # an attempt has gone before, so carry the files that it has finished
            job.continue_from(job.done or {}, job.bytes_done)
            job.files_unchanged = 0
        roots, problems = await with_deadline(DISK_TIMEOUT_S, lambda: local_roots(plan.roots))
        for problem in problems:
            if not self._count_if_stored_earlier(problem.name):
                self.failed(problem)
        is_single_file = len(plan.roots) == 1 and not any(root.folder for root in roots)
        return placed(roots, plan.typed, is_single=is_single_file)

    def _uncount_partial_bytes(self) -> None:
        """Take the bytes of unfinished files out of the job's progress, because they will be counted again."""
        self.moved(-self._partial_bytes)

    def _count_if_stored_earlier(self, path: str) -> bool:
        """Count the chosen `path`, which is gone, as done if an earlier attempt has stored it. Return whether so."""
        from dfs_core.client import Root  # imported here for a faster start

        plan = self.request.plan
        job = self._job
        root = Root(path, key_part(Path(path).name), folder=False)
        usual_key = placed([root], plan.typed, is_single=len(plan.roots) == 1)[0].key
        key = next((one.key for one in plan.renamed if one.path == path), usual_key)
        if job.done is None or key not in job.done:
            return False
        self.moved(job.done[key])
        self._count_done(key, job.done[key])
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
                continue  # under the new leader
            if not self._outcome_unknown:  # otherwise the next attempt settles the file that `failed` has noted
                return

    async def _attempt(self, client: Client) -> None:
        from dfs_core.sync.store import store_chosen  # imported here for a faster start

        await self.settle(client)
        roots = await self.begin()
        if not self.choices.is_repeated:
            await self._history.begin(client)
            self._own_job.save(history=self._history)
        elif roots:
            keys = [root.key for root in roots] + [file.key for file in self.request.plan.renamed]
            prefix = os.path.commonprefix(keys)  # noqa: RUF071 - these are keys, not paths
            with confirmed_reads():  # a stale listing could miss a deletion, and the file would be stored again
                await self._history.note_removals(client, prefix)
        try:
            with track_uploads(self._save):
                await store_chosen(client, roots, self, self.choices, excluded=self.request.excluded)
        finally:
            self.choices.is_repeated = True
        for problem in await asyncio.to_thread(self._vanished.below, roots):
            self.failed(problem)

    async def settle(self, client: Client) -> None:
        """Count the files in flight that the cluster has stored."""
        self._uncount_partial_bytes()
        await self._history.settle(client, self._on_settled)
        self._save(sent={})

    def _on_settled(self, key: str, outcome: StoreSettled) -> None:
        self._note_outcome(key)
        if not outcome.stored:
            return
        pending = self.choices.pending.get(key)
        self._note_version(key, outcome.version)
        if is_folder_key(key):
            return
        if pending is None:  # the file was sent before this tracker existed, so its size is not known here
            self._job.carry(key)  # with 0 bytes, until this attempt meets it
            return
        self.failures.pop(key, None)
        self.moved(pending.size_bytes)
        self._count_done(key, pending.size_bytes)

    def _note_outcome(self, key: str) -> None:
        """Note that `key` is no longer in flight."""
        self._history.in_flight.pop(key, None)
        self._unsaved.add(key)

    def _note_version(self, key: str, version: int) -> None:
        """Note that the job has stored `key` as `version`, and which version an undo must bring back."""
        pending = self.choices.pending.pop(key, None)
        if pending is not None and pending.replaces_version and key not in self.new_versions:
            self.replaced_versions[key] = pending.replaces_version
        self.new_versions[key] = version
        self._history.versions[key] = version
        self._note_outcome(key)

    def _save(self, sent: dict[str, bytes]) -> None:
        """Add the outcomes so far to the job's record. `sent` has the ids of the uploads that start next, by key.

        The client calls this before it sends files, so that a later dashboard can settle them after a crash.
        """
        all_versions = self._history.versions
        versions = {key: all_versions[key] for key in self._unsaved if key in all_versions}
        to_replace = {key: self.choices.version_to_replace(key) for key in sent}
        to_restore_on_undo = self._history.note_replaced(to_replace)  # without new keys and the job's own versions
        self._own_job.save(versions=versions, settled=self._unsaved, sent=sent, existing=to_restore_on_undo)
        self._unsaved.clear()
        self._history.in_flight |= sent

    def _count_done(self, key: str, size_bytes: int, *, is_unchanged: bool = False) -> None:
        """Count a file as done. Its bytes must have been reported to `moved`."""
        job = self._job
        is_counted_by_this_attempt = key in (job.done or ()) and key not in job.carried
        if is_counted_by_this_attempt:  # the client goes through a directory twice if a file has vanished from it
            self.moved(-size_bytes)
            return
        self._partial_bytes -= size_bytes
        job.file_done(key, size_bytes, unchanged=is_unchanged)

    def end(self) -> None:
        """Save the last outcomes, and add the problems of the last attempt to the job."""
        self._save(sent={})
        for key in sorted(self.left_alone):
            self._job.file_skipped(key, CHANGED_BY_OTHERS)
        for path, why in self._unread_folders.items():
            self._job.folder_failed(fmt.tilde(path), f"{fmt.tilde(path)}: {why}")
        for key, why in self.failures.items():
            self._job.file_failed(key, why)

    # -- the client's callbacks (`StoreWatcher`)

    def noted(self, _path: str, text: str) -> None:
        self.notes.append(text)

    def started(self, key: str) -> None:
        self._job.started(key)

    def moved(self, count: int) -> None:
        """Record that `count` more bytes were sent or did not need to be sent, and report the progress."""
        self._partial_bytes += count
        self._job.moved(count)

    def stored(self, found: Found, outcome: FileStored) -> None:
        """Record that a file was stored as a new version of its key."""
        self._vanished.reached(found.path)
        self._note_version(found.key, outcome.version)
        self._count_done(found.key, found.facts.st_size)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._note_version(found.key, outcome.version)

    def unchanged(self, found: Found, _: KeyEntry) -> None:
        """Count a file as done because its key already had the same content."""
        key = found.key
        self._vanished.reached(found.path)
        self.choices.pending.pop(key, None)
        if not self._history.has_existed(key):  # neither there at the start nor stored by the job, so somebody else's
            self._history.versions[key] = NOT_OWN  # in place of a version number
            self._note_outcome(key)
        self._count_done(key, found.facts.st_size, is_unchanged=key not in self.new_versions)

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
        if not self.failures:
            self.hint = hint_for(problem.error, UPLOAD_ADVICE)
        self.failures[problem.key or problem.name] = with_names(plain_message(problem.error), self._node_names)


class FolderDownloadTracker:
    """Runs the download of one folder and tracks its progress across pauses and reconnects."""

    def __init__(self, request: DownloadRequest, job: RunningJob, names: Mapping[str, str], *, is_new: bool) -> None:
        """`is_new` says that the job is not being continued."""
        self.request = request
        self.written: set[str] = set()  # the keys that are done
        self.notes: list[str] = []  # for the log
        self.failures: dict[str, DfsError] = {}  # of the last attempt, by key
        self._job = job
        self._node_names = names
        self._is_new = is_new
        self._partial_bytes = 0  # bytes that the current attempt has received of files that are not done yet

    async def run(self, client: Client) -> None:
        """Download everything below the folder, including permissions and empty directories."""
        from dfs_core.client import retrieve_folder

        request = self.request
        client.jobs.add(self._job, SOURCE)
        self.moved(-self._partial_bytes)  # this attempt counts those bytes again
        self.failures.clear()
        # With NUMBER, the download has a new directory such as "photos (2)". The user may have changed its files
        # before the job continues, so a file that differs is an error.
        if_exists = IfExists.FAIL if request.if_exists is IfExists.NUMBER else request.if_exists
        at = datetime.fromtimestamp(request.at_s, UTC) if request.at_s else None
        is_first_attempt = self._is_new
        self._is_new = False

        def protects(facts: os.stat_result) -> bool:
            """Return whether a local file must not be overwritten, because it has changed since the job began."""
            has_new_ctime = request.has_changed(facts)
            if is_first_attempt:
                # Replacing a file changes the ctime of its other hard links, which must not fail an undisturbed
                # download. The mtime must therefore be new as well.
                return has_new_ctime and facts.st_mtime_ns > request.begun_ns
            return has_new_ctime

        await retrieve_folder(
            client,
            request.key.rstrip("/"),
            request.path,
            self,
            if_exists=if_exists,
            keep_same=True,
            at=at,
            leave_base=True,  # record the state of the files, so that a later sync knows which side has changed
            protects=protects,
        )
        # A file that an earlier attempt has written may have got a new version in the cluster since. That does not
        # concern a download of a past state (`at`), nor one that must keep all existing files.
        if at is not None or request.if_exists not in (IfExists.NUMBER, IfExists.REPLACE):
            return
        for key, error in list(self.failures.items()):
            if isinstance(error, FileThere):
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

    def end(self) -> dict[str, str]:
        """Add the failures of the last attempt to the job, and return their messages by key."""
        texts = {key: with_names(plain_message(error), self._node_names) for key, error in self.failures.items()}
        for key, why in texts.items():
            self._job.file_failed(key, why)
        return texts

    # -- the client's callbacks (`RetrieveWatcher`)

    def noted(self, _path: str, text: str) -> None:
        self.notes.append(text)

    def started(self, key: str) -> None:
        self._job.started(key)

    def retrieved(self, outcome: Retrieved) -> None:
        """Count a file that has been downloaded, or skipped because it already exists."""
        entry = outcome.entry
        if entry.key not in self.written:
            self.written.add(entry.key)
            self.moved(entry.size if outcome.skipped else 0)  # the client has reported no bytes of a skipped file
            self._partial_bytes -= entry.size
            self._job.file_done(entry.key, entry.size, unchanged=outcome.skipped)

    def failed(self, problem: Problem) -> None:
        self._job.stopped(problem.name)
        self.failures[problem.name] = problem.error

    def moved(self, count: int) -> None:
        self._partial_bytes += count
        self._job.moved(count)
