"""Upload the files that `put -r` or a sync has chosen: small ones in batches, large ones a few at a time.

`FolderUploader.run` drops the files that are known to be unchanged, and groups the small ones. `_store_batch` sends a
group in one request. `_store` sends a single file, and takes over each file that a batch could not send. A directory is
stored as a *folder entry*: an empty file that has the attributes of the directory.

An error that affects one file is reported to the watcher, and the other files continue. `watcher.moved` advances the
progress by a number of bytes, whether they were sent or skipped.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.exclusions.ineffective_patterns import ineffective_lines
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.upload_sources import FileSource, open_file_blocking, open_found_blocking
from dfs_core.client.routine_notes import Routine
from dfs_core.client.transfers.rate_limit import batch_bytes_max
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.client.tree import FOLDER_MODE, Problem, is_folder, needs_entry
from dfs_core.client.units.sqlite.sources import needs_no_snapshot, open_or_snapshot_blocking
from dfs_core.encoding.control_messages import FileStored, KeyEntry, SmallFile
from dfs_core.errors import (
    DfsError,
    FileChanged,
    FileUnusable,
    IntegrityError,
    NotEnoughCopies,
)
from dfs_core.sync.batch_listing_and_hashing import (
    BATCH_FILES,
    BATCHES_IN_FLIGHT,
    FIRST_BATCH_FILES,
    LARGE_BYTES,
    LARGE_IN_FLIGHT,
    ProgressDelta,
    has_stored_content,
    transfer_batches,
)
from dfs_core.sync.change_detection import ContentMatch
from dfs_core.sync.comparison_policy import FolderPolicy, VanishedPolicy
from dfs_core.sync.room_refusals import RoomRefusals
from dfs_core.sync.transfer_order import LargeFileTurns
from dfs_core.sync.watchers import FullStoreWatcher

if TYPE_CHECKING:
    from dfs_core.sync.state.stat_cache import StatCache


# Takes the size of a file or batch, and returns a context manager that waits until it is this upload's turn.
# The caller can use it to let other uploads go first.
Turn = Callable[[int], contextlib.AbstractAsyncContextManager[None]]


def no_turn(_: int) -> contextlib.AbstractAsyncContextManager[None]:
    return contextlib.nullcontext()


class UploadCandidate(NamedTuple):
    """A local file that may need uploading, its stored version, and how certain it is that the two match.

    `mode` is the mode to store, or None for the file's own mode. `opener` opens a file that needs special treatment,
    such as a database. `attributes` are stored with the new version.
    """

    found: Found
    entry: KeyEntry | None
    content_match: ContentMatch = ContentMatch.NO
    mode: int | None = None
    opener: Callable[[Found], FileSource] | None = None
    attributes: dict[str, str] | None = None


class SentFile(NamedTuple):
    """A local file whose upload may be committed next, with the size, mtime and hash of the version that it creates."""

    found: Found
    size: int
    mtime_ns: int
    hash: str


_ReadFile = tuple[UploadCandidate, FileSource]  # a small file whose source has its whole content in memory


class FolderUploader:
    """Uploads files concurrently. Small files, symlinks and folder entries go in batches."""

    def __init__(
        self,
        client: Client,
        watcher: FullStoreWatcher,
        policy: FolderPolicy,
        *,
        min_copies: int = 0,
        turn: Turn = no_turn,
        stat_cache: StatCache | None = None,
        on_vanished: Callable[[str], None] = lambda path: None,
        before_commit: Callable[[Sequence[SentFile]], None] | None = None,
        refusals: RoomRefusals | None = None,
    ) -> None:
        """`stat_cache` records each file that was uploaded or found unchanged by reading it.

        `on_vanished` is called with the path of each file that was deleted or renamed before it could be uploaded.
        `before_commit` is called in a worker thread with files that have been read, before the node can commit them.
        `refusals` collects the files for which the cluster has no room. Without it, the first such file ends the run.
        """
        self._client = client
        self._watcher = watcher
        self._policy = policy
        self._min_copies = min_copies
        self._turn = turn
        self._stat_cache = stat_cache
        self._on_vanished = on_vanished
        self._before_commit = before_commit
        self._refusals = refusals
        self._batch_slots = asyncio.Semaphore(BATCHES_IN_FLIGHT)
        self._large_file_slots = asyncio.Semaphore(LARGE_IN_FLIGHT)
        self._large_files = LargeFileTurns()

    async def run(self, files: AsyncIterator[UploadCandidate]) -> None:
        """Upload the files that differ from their stored versions, and report each file to the watcher.

        Raises errors that affect all files, such as NoMajority.
        """
        changed_files = self._without_unchanged(files)
        batches = transfer_batches(changed_files, self._can_batch, _content_size, first=FIRST_BATCH_FILES)
        if self._min_copies:  # a batch request cannot specify `min_copies`, so the node must form the batches
            await run_concurrently(batches, self._store_each)
        else:
            await run_concurrently(batches, self._store_batch)

    async def _without_unchanged(self, files: AsyncIterator[UploadCandidate]) -> AsyncIterator[UploadCandidate]:
        async for candidate in files:
            if candidate.content_match is ContentMatch.SURE and candidate.entry is not None:
                self._skip_unchanged(candidate.found, candidate.entry)
            else:
                yield candidate

    def _can_batch(self, candidate: UploadCandidate) -> bool:
        """Return whether the file can be uploaded in a batch.

        The file must be small, and likely to fit. If it may be unchanged, the hash of its stored version must be known.
        """
        entry = candidate.entry
        return (
            candidate.opener is None
            and candidate.attributes is None
            and not self._predicted_refusal(candidate)
            and not self._may_exceed_quota(candidate)
            and _content_size(candidate) <= batch_bytes_max()
            and (candidate.content_match is ContentMatch.NO or (entry is not None and bool(entry.hash)))
        )

    def _expected_version(self, entry: KeyEntry | None) -> int:
        """Return the version that the upload expects to replace: 0 for a new key, or -1 for an unconditional upload."""
        if not self._policy.conditional_writes:
            return -1
        return 0 if entry is None else entry.version

    def _skip_unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._watcher.moved(found.facts.st_size)
        self._watcher.unchanged(found, entry)

    async def _store(self, candidate: UploadCandidate) -> None:
        """Upload one file, unless reading it shows that it is unchanged."""
        found = candidate.found
        entry = candidate.entry
        may_be_unchanged = candidate.content_match is ContentMatch.LIKELY
        slot = self._large_file_slots if found.facts.st_size > LARGE_BYTES else contextlib.nullcontext()
        try:
            async with self._turn(found.facts.st_size), slot:
                if is_folder_key(found.key):
                    await self._store_folder(candidate)
                elif may_be_unchanged and entry is not None and await self._has_stored_content(found, entry):
                    self._skip_unchanged(found, entry)
                elif refusal := self._predicted_refusal(candidate):
                    self._watcher.failed(Problem(found.path, refusal, found.key))
                else:
                    if self._may_exceed_quota(candidate):  # ask the node first, so that the file is not read in vain
                        await self._client.check_quota(found.key, _content_size(candidate))
                    async with self._large_files.turn(found.facts.st_size, self._watcher.moved) as moved:
                        await self._store_file(candidate, moved)
        except NotEnoughCopies as error:
            if self._refusals is None or not error.lacks_room:
                raise
            refusal = self._refusals.add(error, _content_size(candidate), is_new=entry is None)
            self._watcher.failed(Problem(found.path, refusal, found.key))
        except PER_FILE_ERRORS as error:
            ignores_deleted_files = self._policy.vanished is VanishedPolicy.IGNORE
            may_be_deleted = isinstance(error, FileUnusable)
            if ignores_deleted_files and may_be_deleted and await asyncio.to_thread(_was_deleted, found):
                self._watcher.moved(found.facts.st_size)  # count the file as done
                self._on_vanished(found.path)
            else:
                self._watcher.failed(Problem(found.path, error, found.key))

    def _predicted_refusal(self, candidate: UploadCandidate) -> NotEnoughCopies | None:
        """Return an error if the file is not worth trying, because the cluster had no room for several smaller ones."""
        if self._refusals is None or self._refusals.first is None:
            return None
        return self._refusals.foreseen(_content_size(candidate), is_new=candidate.entry is None)

    def _may_exceed_quota(self, candidate: UploadCandidate) -> bool:
        """Return whether the file is new, and larger than the rest of a quota that has refused an earlier file."""
        if self._refusals is None or not self._refusals.quotas or candidate.entry is not None:
            return False
        return self._refusals.exceeds_quota(candidate.found.key, _content_size(candidate))

    async def _store_each(self, batch: Sequence[UploadCandidate]) -> None:
        """Upload small files concurrently, one request each. They arrive together, so the node can batch them."""
        async with self._batch_slots if len(batch) > 1 else contextlib.nullcontext():
            await run_concurrently(as_async(batch), self._store, BATCH_FILES)

    async def _store_batch(self, batch: Sequence[UploadCandidate]) -> None:
        """Upload small files in one request. Files that grew or changed while being read are uploaded separately."""
        if len(batch) == 1:
            await self._store(batch[0])
            return
        async with self._turn(sum(map(_content_size, batch))), self._batch_slots:
            opened = await asyncio.to_thread(self._read_batch, batch)
            changed: list[_ReadFile] = []
            for candidate, source in opened:
                if source is None:
                    continue
                if (
                    candidate.content_match is ContentMatch.LIKELY
                    and candidate.entry is not None
                    and source.content_hash() == candidate.entry.hash
                ):
                    self._remember(candidate.found, candidate.entry.version, source)
                    self._skip_unchanged(candidate.found, candidate.entry)
                else:
                    changed.append((candidate, source))
            outcomes = await self._send_batch(changed) if changed else []
        if outcomes is None:  # the batch was refused as a whole
            smallest_first = sorted((candidate for candidate, _ in changed), key=_content_size)
            await run_concurrently(as_async(smallest_first), self._store)
        else:
            await self._report_batch(changed, outcomes)
        for candidate, source in opened:
            if source is None:  # the file could not be read as part of the batch
                await self._store(candidate)

    def _read_batch(self, batch: Sequence[UploadCandidate]) -> list[tuple[UploadCandidate, FileSource | None]]:
        """Read a batch like `_read_small_files`, and pass its files to `before_commit`. Does blocking I/O."""
        opened = _read_small_files(batch)
        if self._before_commit is not None:
            sent_files = [
                SentFile(candidate.found, source.size, source.mtime_ns, source.content_hash())
                for candidate, source in opened
                if source is not None and not is_folder_key(candidate.found.key)
            ]
            self._before_commit(sent_files)
        return opened

    def _open(self, found: Found, opener: Callable[[Found], FileSource]) -> FileSource:
        """Open a file, which is passed to `before_commit` once it has been read. Does blocking I/O."""
        source = opener(found)
        if (before_commit := self._before_commit) is not None:

            def on_hash(content_hash: str) -> None:
                before_commit([SentFile(found, source.size, source.mtime_ns, content_hash)])

            source.when_hashed(on_hash)
        return source

    async def _send_batch(self, batch: Sequence[_ReadFile]) -> Sequence[FileStored | DfsError] | None:
        """Send the files in one request. Return the outcome of each, or None if some may pass alone."""
        files = [
            SmallFile(
                candidate.found.key,
                new_upload_id(),
                source.mtime_ns,
                source.mode,
                source.first_block,
                self._expected_version(candidate.entry),
            )
            for candidate, source in batch
        ]
        try:
            return await self._client.store_files(files)
        except NotEnoughCopies as error:
            if not error.lacks_room:
                raise
            return None
        except IntegrityError:  # the settings of one file's bucket are damaged
            return None

    async def _report_batch(self, batch: Sequence[_ReadFile], outcomes: Sequence[FileStored | DfsError]) -> None:
        await asyncio.to_thread(self._remember_batch, batch, outcomes)
        for (candidate, source), outcome in zip(batch, outcomes, strict=True):
            if isinstance(outcome, DfsError):
                self._watcher.failed(Problem(candidate.found.path, outcome, candidate.found.key))
            elif is_folder_key(candidate.found.key):
                self._watcher.stored_folder(candidate.found, outcome)
            else:
                self._watcher.moved(source.size)
                await self._report_file(candidate, outcome)

    def _remember_batch(self, batch: Sequence[_ReadFile], outcomes: Sequence[FileStored | DfsError]) -> None:
        for (candidate, source), outcome in zip(batch, outcomes, strict=True):
            if isinstance(outcome, FileStored) and not is_folder_key(candidate.found.key):
                self._remember(candidate.found, outcome.version, source)

    async def _store_folder(self, candidate: UploadCandidate) -> None:
        """Upload the folder entry of a directory with a request of its own, unless the directory needs no entry."""
        if (source := await asyncio.to_thread(_folder_entry, candidate)) is None:
            return
        found = candidate.found
        expects = self._expected_version(candidate.entry)
        outcome = await self._client.store(found.key, b"", mode=source.mode, mtime_ns=source.mtime_ns, expects=expects)
        self._watcher.stored_folder(found, outcome)

    async def _has_stored_content(self, found: Found, entry: KeyEntry) -> bool:
        """Read a local file and return whether it has the content of the stored version `entry`."""
        try:
            return await has_stored_content(self._client, found, entry, self._stat_cache)
        except FileChanged:  # the upload will report this, unless the file has stopped changing by then
            return False

    async def _store_file(self, candidate: UploadCandidate, moved: Callable[[int], None]) -> None:
        """Upload one file, and retry after errors that may pass. `moved` gets the progress.

        A file that changes while being read gets one more try.
        """
        found = candidate.found
        may_read_again = True
        has_started = False
        while True:
            progress = ProgressDelta(moved)
            try:
                source = await asyncio.to_thread(self._open, found, candidate.opener or open_or_snapshot_blocking)
                # The start is reported after the opening, because no report would follow for a file that has vanished.
                if not has_started:
                    has_started = True
                    self._watcher.started(found.key)
                if candidate.mode is not None:
                    source.mode = candidate.mode
                outcome = await self._client.store_source(
                    source,
                    found.key,
                    min_copies=self._min_copies,
                    progress=progress,
                    expects=self._expected_version(candidate.entry),
                    attributes=candidate.attributes,
                )
                break
            except FileChanged:
                if not may_read_again:
                    raise
                may_read_again = False
                self._watcher.noted(found.path, Routine(f"{found.path}: changed while it was read; reading it again"))
            progress.reset()  # the next attempt counts its bytes from zero
        if source.grown:
            text = f"{found.path}: grew while it was read; only its first {source.size:,} bytes were stored"
            self._watcher.noted(found.path, Routine(text))
        self._remember(found, outcome.version, source)
        await self._report_file(candidate, outcome)

    async def _report_file(self, candidate: UploadCandidate, outcome: FileStored) -> None:
        found = candidate.found
        if candidate.entry is not None:
            self._watcher.replaced(found, candidate.entry)
        self._watcher.stored(found, outcome)
        if is_ignore_file(found.key):  # warn about patterns in a .dfsignore file that have no effect
            for warning in await asyncio.to_thread(ineffective_lines, found.path):
                self._watcher.noted(found.path, warning)

    def _remember(self, found: Found, version: int, source: FileSource) -> None:
        """Record in the stat cache that the file equals `version`, so that the next run need not read the file.

        A file that a program has `touched` (modified) during the upload is not recorded, since it may differ by now.
        """
        if self._stat_cache is not None and not source.touched:
            self._stat_cache.remember(found.key, version, source.file_stat, source.began_ns)


def _content_size(candidate: UploadCandidate) -> int:
    return 0 if is_folder_key(candidate.found.key) else candidate.found.facts.st_size


def _folder_entry(candidate: UploadCandidate) -> FileSource | None:
    """Return the folder entry of a directory: the empty file that represents it in the cluster. Does blocking I/O.

    Returns None if the directory has no entry and needs none, because it has files and the usual permissions.
    """
    found = candidate.found
    source = FileSource(found.path, descriptor=-1, file_stat=found.facts, first_block=b"", began_ns=0)
    source.mode = candidate.mode or source.mode
    is_implied = candidate.entry is None and stat.S_IMODE(source.mode) == FOLDER_MODE and not needs_entry(found)
    return None if is_implied else source


@disk.batch()  # keeps the files' directory open from one file to the next
def _read_small_files(batch: Sequence[UploadCandidate]) -> list[tuple[UploadCandidate, FileSource | None]]:
    """Read small files completely into memory, up to the size limit of one batch in total. Does blocking I/O.

    The result has None for each file that is too large, unreadable or changing; it must be uploaded separately. A
    directory that gets no folder entry is left out.
    """
    opened: list[tuple[UploadCandidate, FileSource | None]] = []
    bytes_left = batch_bytes_max()
    for candidate in batch:
        if is_folder_key(candidate.found.key):
            if (folder_entry := _folder_entry(candidate)) is not None:
                opened.append((candidate, folder_entry))
            continue
        source = _read_small_file(candidate.found, bytes_left)
        if source is not None:
            if candidate.mode is not None:
                source.mode = candidate.mode
            bytes_left -= source.size
        opened.append((candidate, source))
    return opened


def _read_small_file(found: Found, size_max: int) -> FileSource | None:
    """Read a file or symlink into memory, or return None if it must be uploaded separately. Does blocking I/O."""
    with contextlib.suppress(FileUnusable, FileChanged):
        if stat.S_ISLNK(found.facts.st_mode):
            link = open_found_blocking(found)
            return link if link.size <= size_max else None
        source = open_file_blocking(found.path, found.facts)
        try:
            if source.size <= size_max and needs_no_snapshot(source):
                source.read_whole()
                return None if source.grown else source
        finally:
            source.release()
    return None


def _was_deleted(found: Found) -> bool:
    """Return whether the file was deleted, as opposed to missing because its disk was unmounted. Does blocking I/O."""
    path = Path(found.path)
    return disk.is_absent(path) and device_of(path.parent) == found.facts.st_dev


def device_of(folder: Path) -> int:
    """Return the device number of a directory, or of its nearest ancestor that still exists. Does blocking I/O."""
    with disk.unconfined():  # the root may be gone too
        while not is_folder(folder):
            folder = folder.parent
        return disk.lstat(folder, follow=True).st_dev
