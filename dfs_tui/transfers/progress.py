"""Track the progress of one upload or folder download from the client's callbacks, and add advice to its errors."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dfs_core.client import (
    ChunkCorrupt,
    ChunkNotFound,
    DfsError,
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
from dfs_tui.cluster.source import with_names

if TYPE_CHECKING:
    from dfs_core.client import Client, FileStored, Found, KeyEntry, Problem, Retrieved
    from dfs_core.client.folders.store import Turn
    from dfs_tui.transfers.state import DownloadRequest
    from dfs_tui.transfers.upload_plan import PlannedFile

# Called with the bytes transferred, the files completed, the bytes of the stored files, and the current key.
ReportProgress = Callable[[int, int, int, str], None]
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
    (FileUnusable, "Nothing was written; fix the cause and retry (R), or choose another destination (r)"),
    ((PeerError, NoMajority), "Downloaded data is kept; start the missing nodes, then press R to resume"),
)


def with_advice(error: object, text: str, advice: Advice) -> str:
    """Return the error message `text`, followed by the first entry of `advice` that matches the type of `error`."""
    hint = next((text for kinds, text in advice if isinstance(error, kinds)), "")
    return f"{text.rstrip('.')}. {hint}" if hint else text.rstrip(".")


class CurrentFile:
    """Chooses the file that a transfer of many files shows as its current one.

    That is the file that has been in progress longest. Small files travel in batches and are reported only when they
    are done, so the last of those is shown if no other file is in progress.
    """

    def __init__(self) -> None:
        self._in_progress: dict[str, None] = {}
        self._last = ""

    @property
    def key(self) -> str:
        return next(iter(self._in_progress), self._last)

    def start(self, key: str) -> None:
        self._in_progress[key] = None

    def finish(self, key: str) -> None:
        self._in_progress.pop(key, None)
        self._last = key


class UploadTracker:
    """Runs one upload of a set of files and tracks its progress across pauses and reconnects.

    `folders` are the entries for empty directories and directory permissions. They are uploaded too, but not counted.
    """

    def __init__(
        self,
        files: Sequence[PlannedFile],
        folders: Sequence[PlannedFile],
        report: ReportProgress,
        turn: Turn,
        names: Mapping[str, str],
        *,
        compare: bool = True,
        roots: Sequence[str] = (),
    ) -> None:
        """Prepare the upload of `files`.

        `names` maps node ids to names, for error messages. If `compare` is set, a file is skipped if its key already
        has the same content. `roots` are the paths that the user chose.
        """
        self._roots = roots
        self.turn, self.compare, self._names = turn, compare, names
        self.files = {file.key: file for file in files}
        self.failures: dict[str, str] = {}  # error messages by key
        self.same: set[str] = set()  # keys that were skipped because they already had the same content
        self.made: dict[str, int] = {}  # the versions that this upload has created, by key
        self._folders = folders
        self._report = report
        self._stored: set[str] = set()
        self._stored_bytes = 0
        self._outcome_unknown = False  # of a file in the current attempt
        self._current = CurrentFile()
        self._moved = self._shown = 0  # bytes resent after a pause are counted again, but `_shown` never decreases

    @property
    def files_done(self) -> int:
        return len(self._stored)

    def remaining(self) -> list[PlannedFile]:
        """Return the files that have not been stored yet."""
        return [file for key, file in self.files.items() if key not in self._stored]

    def begin(self) -> list[tuple[str, str]]:
        """Reset the counters for a new attempt, and return the (path, key) pairs that remain to be uploaded."""
        self.failures.clear()
        self._moved, self._current = self._stored_bytes, CurrentFile()
        return [(file.path, file.key) for file in (*self.remaining(), *self._folders)]

    async def run(self, client: Client) -> None:
        """Upload the remaining files.

        A file counts as stored once it is durable on enough nodes. If the task is cancelled, the other keys are left
        unchanged. An error that affects one file is recorded in `failures`; one that affects all remaining files is
        raised. On a slow machine an election can outlast a commit's timeout, so the upload then continues under the new
        leader.
        """
        from dfs_core.client.folders.file_list_upload import store_named  # imported here for a faster start

        compare = self.compare
        for retries_left in reversed(range(ELECTIONS_MAX + 1)):
            self._outcome_unknown = False
            try:
                await store_named(client, self.begin(), self, compare=compare, turn=self.turn, roots=self._roots)
            except (NoMajority, OutcomeUnknown):
                if not retries_left or not (await client.status()).leader:
                    raise
            else:
                if not self._outcome_unknown:
                    return
            compare = True  # a file whose outcome was unknown may have been stored

    def started(self, key: str) -> None:
        self._current.start(key)

    def moved(self, count: int) -> None:
        """Record that `count` more bytes were sent or did not need to be sent, and report the progress."""
        self._moved += count
        self._shown = max(self._shown, self._moved)
        self._report(self._shown, self.files_done, self._stored_bytes, self._current.key)

    def stored(self, found: Found, outcome: FileStored) -> None:
        """Record that a file was stored as a new version of its key."""
        self.made[found.key] = outcome.version
        self._count(found)

    def _count(self, found: Found) -> None:
        self._stored.add(found.key)
        self._current.finish(found.key)
        self._stored_bytes += self.files[found.key].size_bytes
        self.moved(0)

    def unchanged(self, found: Found, _: KeyEntry) -> None:
        """Count a file as done because its key already had the same content."""
        self.same.add(found.key)
        self._count(found)

    def failed(self, problem: Problem) -> None:
        """Record the error of a file that could not be stored. The upload of the other files continues."""
        self._current.finish(problem.key)
        self._outcome_unknown |= isinstance(problem.error, OutcomeUnknown)
        self.failures[problem.key] = with_advice(
            problem.error, with_names(str(problem.error), self._names), UPLOAD_ADVICE
        )

    def end(self) -> None:
        """Report the final progress, counting only the bytes of files that were stored completely."""
        self._moved = self._shown = self._stored_bytes
        self.moved(0)


class FolderDownloadTracker:
    """Runs the download of one folder and tracks its progress."""

    def __init__(self, request: DownloadRequest, path: str, report: ReportProgress, names: Mapping[str, str]) -> None:
        self.request, self.path = request, path
        self.files = 0
        self.failures: list[tuple[str, str]] = []  # pairs of key and error message
        self._report, self._names = report, names
        self._bytes = 0
        self._current = CurrentFile()

    async def run(self, client: Client) -> None:
        """Download everything below the folder, including permissions and empty directories.

        Existing files with different content are replaced, unless the user chose to skip them.
        """
        from dfs_core.client import retrieve_folder

        request = self.request
        self.files = self._bytes = 0
        self._current = CurrentFile()
        self.failures.clear()
        if_exists = IfExists.SKIP if request.if_exists is IfExists.SKIP else IfExists.REPLACE
        at = datetime.fromtimestamp(request.at_s, UTC) if request.at_s else None
        await retrieve_folder(
            client,
            request.key.rstrip("/"),
            self.path,
            self,
            if_exists=if_exists,
            keep_same=True,
            at=at,
            leave_base=True,
        )

    def started(self, key: str) -> None:
        self._current.start(key)

    def retrieved(self, outcome: Retrieved) -> None:
        """Count a file that has been downloaded, or skipped because it already exists."""
        self.files += 1
        self._current.finish(outcome.entry.key)
        self.moved(outcome.entry.size if outcome.skipped else 0)

    def failed(self, problem: Problem) -> None:
        """Record the error of a file that could not be downloaded."""
        why = with_advice(problem.error, with_names(str(problem.error), self._names), DOWNLOAD_ADVICE)
        self._current.finish(problem.name)
        self.failures.append((problem.name, why))

    def moved(self, count: int) -> None:
        """Record that `count` more bytes have arrived, and report the progress."""
        self._bytes += count
        self._report(self._bytes, self.files, 0, self._current.key)
