"""Track the progress of one upload or folder download from the client's callbacks, and add advice to its errors."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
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
    VersionNotFound,
)
from dfs_core.client.confined_disk import is_absent
from dfs_tui.cluster.source import with_names

if TYPE_CHECKING:
    from dfs_core.client import Client, FileStored, Found, KeyEntry, Problem, Retrieved
    from dfs_core.client.excludes import Excluded
    from dfs_core.client.folders.store import Turn
    from dfs_core.client.jobs import RunningJob
    from dfs_tui.transfers.state import DownloadRequest
    from dfs_tui.transfers.upload_plan import PlannedFile

SOURCE = "dashboard"  # as other dashboards name this one
Advice = Sequence[tuple[type[DfsError] | tuple[type[DfsError], ...], str]]
ELECTIONS_MAX = 3  # how often an upload continues after an election has interrupted it
_RETRY_HINT = "R retries and sends only what is missing"
UPLOAD_ADVICE: Advice = (
    (FileUnusable, "The file was not stored; fix the cause, then press R to retry"),
    (NotEnoughCopies, f"Uploaded data is kept; free up space on those nodes or start them (S), then {_RETRY_HINT}"),
    ((NoMajority, StoreFull, PeerError), _RETRY_HINT),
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
    ((PeerError, NoMajority), "Downloaded data is kept; start the missing nodes, then press R to resume"),
)


def hint_for(error: object, advice: Advice) -> str:
    return next((text for kinds, text in advice if isinstance(error, kinds)), "")


def with_hint(text: str, hint: str) -> str:
    return f"{text.rstrip('.')}. {hint}" if text and hint else text.rstrip(".")


class UploadTracker:
    """Runs one upload of a set of files and tracks its progress across pauses and reconnects.

    `folders` are the entries for empty directories and directory permissions. They are uploaded too, but not counted.
    """

    def __init__(
        self,
        files: Sequence[PlannedFile],
        folders: Sequence[PlannedFile],
        job: RunningJob,
        turn: Turn,
        names: Mapping[str, str],
        *,
        compare: bool = True,
        roots: Sequence[str] = (),
        excluded: Excluded | None = None,
    ) -> None:
        """Prepare the upload of `files`.

        `names` maps node ids to names, for error messages. If `compare` is set, a file is skipped if its key already
        has the same content. `roots` are the paths that the user chose, and `excluded` the options of their scan.
        """
        self._roots = roots
        self.turn, self.compare, self._names = turn, compare, names
        self.files = {file.key: file for file in files}
        self.notes: list[str] = []  # for the log
        self.failures: dict[str, str] = {}  # error messages by key
        self.hint = ""  # what the user can do about the first of them
        self.same: set[str] = set()  # keys that were skipped because they already had the same content
        self.made: dict[str, int] = {}  # the versions that this upload has created, by key
        self._folders, self._excluded = folders, excluded
        self._job = job
        self._stored: set[str] = set()
        self._outcome_unknown = False  # of a file in the current attempt
        self._moved = 0  # bytes of the current attempt that belong to no finished file

    def remaining(self) -> list[PlannedFile]:
        """Return the files that have not been stored yet."""
        return [file for key, file in self.files.items() if key not in self._stored]

    def begin(self) -> list[tuple[str, str]]:
        """Reset the counters for a new attempt, and return the (path, key) pairs that remain to be uploaded."""
        self.failures.clear()
        self.moved(-self._moved)
        return [(file.path, file.key) for file in (*self.remaining(), *self._folders)]

    async def run(self, client: Client) -> None:
        """Upload the remaining files.

        A file counts as stored once it is durable on enough nodes. If the task is cancelled, the other keys are left
        unchanged. An error that affects one file is recorded in `failures`; one that affects all remaining files is
        raised. On a slow machine an election can outlast a commit's timeout, so the upload then continues under the new
        leader.
        """
        from dfs_core.client.folders.file_list_upload import store_named  # imported here for a faster start

        client.jobs.add(self._job, SOURCE)
        compare = self.compare
        for retries_left in reversed(range(ELECTIONS_MAX + 1)):
            self._outcome_unknown = False
            try:
                await store_named(
                    client,
                    self.begin(),
                    self,
                    compare=compare,
                    turn=self.turn,
                    roots=self._roots,
                    excluded=self._excluded,
                )
            except (NoMajority, OutcomeUnknown):
                if not retries_left or not (await client.status()).leader:
                    raise
            else:
                if not self._outcome_unknown:
                    break
            compare = True  # a file whose outcome was unknown may have been stored
        await self._count_vanished(client)

    async def _count_vanished(self, client: Client) -> None:
        """Count the files as done that an earlier attempt has stored, and that are now only in the cluster."""
        earlier = [file for file in self.remaining() if file.key in self._job.carried]
        if not earlier:
            return
        gone = await asyncio.to_thread(lambda: {file.key: file for file in earlier if is_absent(file.path)})
        prefix, after = os.path.commonprefix([*gone]), ""  # noqa: RUF071 - keys below a prefix are listed
        while gone:
            page = await client.page_keys(prefix, after)
            for file in filter(None, (gone.pop(entry.key, None) for entry in page.entries)):
                self.failures.pop(file.key, None)
                self.moved(file.size_bytes)
                self._count(file.key)
            if not (after := page.after):
                break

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
        self.made[found.key] = outcome.version
        self._count(found.key)

    def _count(self, key: str) -> None:
        self._stored.add(key)
        size = self.files[key].size_bytes
        self._moved -= size
        self._job.file_done(key, size, unchanged=key in self.same)

    def unchanged(self, found: Found, _: KeyEntry) -> None:
        """Count a file as done because its key already had the same content."""
        self.same.add(found.key)
        self._count(found.key)

    def failed(self, problem: Problem) -> None:
        """Record the error of a file that could not be stored. The upload of the other files continues."""
        self._job.stopped(problem.key)
        self._outcome_unknown |= isinstance(problem.error, OutcomeUnknown)
        self.hint = self.hint if self.failures else hint_for(problem.error, UPLOAD_ADVICE)
        self.failures[problem.key or problem.name] = with_names(str(problem.error), self._names)

    def end(self, *, is_complete: bool) -> None:
        """Count the failures of the last attempt. If it `is_complete`, a file that was not reported has vanished."""
        for file in self.remaining() if is_complete else ():
            if file.key not in self.failures and file.path not in self.failures:
                self.failures[file.key] = f"{file.path} no longer exists"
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
        from dfs_core.client.upload import hash_file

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
        texts = {key: with_names(str(error), self._names) for key, error in self.failures.items()}
        for key, why in texts.items():
            self._job.file_failed(key, why)
        return texts
