"""The one place that admits a new version: its copies, its reserved space, its quota, its lock, and what it inherits.

`FileWriter` calls `admit` for every upload, batch, copy, move and composition just before it builds the commit. No
handler can leave it out, and a long upload gets the rules that apply at its end.

- A request names its lock, or gets the bucket's default retention. The lock is part of the commit.
- A private file stays private unless the request names an ACL, also after a removal and as a conflict copy.
- A file keeps its mode unless the request has one.
- `BucketSettings` decides the attributes of a folder entry.

A *stand-in* is a copy that represents, under a bucket's new name, a version from before the bucket was renamed
(`replication/files/stored_buckets.py`). It gets no lock of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import replace
from stat import S_IFDIR, S_IFLNK, S_IFMT

from dfs_core.encoding.control_messages import VersionLock
from dfs_core.errors import IntegrityError
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.model.conflict_mark import original_name
from dfs_core.model.content.manifest import attributes_of
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import FOLDER_PART, is_hidden
from dfs_core.model.s3.bucket_settings import bucket_of_entry
from dfs_core.model.s3.default_retention import NO_RETENTION, default_lock
from dfs_core.model.s3.object_acl import attributes_of_copy, attributes_of_upload
from dfs_core.model.s3.s3_versioning import CREATED, STANDS_FOR
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.stored_buckets import StoredBuckets
from dfs_core.replication.files.writer import FileWriter, WriteRequest
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.object_lock import ObjectLockApi
from dfs_core.server.space.quota_check import Arrival, QuotaCheck, QuotaLimitedSource
from dfs_core.server.space.reservations import SpaceReservations
from dfs_core.server.space.reserved_source import ReservedSource
from dfs_core.store.blocking_io import InlineRunner

_DAY_MS = 86_400_000
_HISTORY_PAGE = 16
_INLINE_FILES_MAX = 16  # a larger batch is admitted in a thread


class VersionAdmission:
    def __init__(
        self,
        context: FullContext,
        *,
        reader: FileReader,
        writer: FileWriter,
        reservations: SpaceReservations,
        settings: BucketSettings,
        quotas: QuotaCheck,
        recording_refusal: Callable[[Sequence[str]], AbstractAsyncContextManager[None]],
        object_lock: ObjectLockApi,
        check_restore: Callable[[], Awaitable[None]],
    ) -> None:
        """`check_restore()` raises NotEnoughCopies in a restore that its vault has refused."""
        self._log = context.consensus
        self._catalog = context.catalog
        self._clock = context.clock
        self._reader = reader
        self._writer = writer
        self._reservations = reservations
        self._settings = settings
        self._quotas = quotas
        self._recording_refusal = recording_refusal
        self._object_lock = object_lock
        self._check_restore = check_restore
        self._inline = InlineRunner()

    @asynccontextmanager
    async def reserve(self, request: WriteRequest, source: ByteSource) -> AsyncIterator[ReservedSource]:
        """Wrap the `source` of an upload so that space for all its copies is reserved before it is read.

        Raises QuotaExceeded if its announced size does not fit.
        """
        await self._check_restore()
        async with self._recording_refusal([request.key]):
            if self._quotas.applies_to(request.key):
                if request.size < 0:  # the size is unknown
                    source = QuotaLimitedSource(self._quotas, request.key, source)
                else:
                    await self._quotas.check_file(request.key, request.size)
            copies = await self._writer.chunks.target_copies.for_keys([request.key])
            quorum = self._writer.write_quorum(request, copies)
            with self._reservations.for_upload(source, request, quorum, copies) as reserved_source:
                yield reserved_source

    @asynccontextmanager
    async def reserve_batch(self, keys: Sequence[str], contents: Sequence[memoryview]) -> AsyncIterator[None]:
        """Reserve space for all copies of a batch of small files. Raises NotEnoughCopies if they do not fit."""
        await self._check_restore()
        async with self._recording_refusal(keys):
            if self._quotas.quotas():
                for key, content in zip(keys, contents, strict=True):
                    await self._quotas.history.check(key, len(content))
            chunks = [content for content in contents if len(content) > INLINE_BYTES_MAX]
            copies = await self._writer.chunks.target_copies.for_keys(keys) if chunks else 0
            async with self._reservations.for_batch(chunks, self._writer.write_quorum(copies=copies), copies):
                yield

    @asynccontextmanager
    async def admit(self, requests: Sequence[WriteRequest]) -> AsyncIterator[Sequence[WriteRequest]]:
        """Yield `requests` with their final attributes, modes and locks, to a block that commits them.

        Raises QuotaExceeded unless they fit together. Raises IntegrityError if the settings of a bucket are damaged,
        so that its default retention is unknown.
        """
        await self._check_restore()
        for request in requests:
            if request.lock:
                self._object_lock.check_date(request.lock.until_ms)
        admitted = await self._decide(requests)
        if not self._quotas.quotas():
            yield admitted
            return
        # A refusal is recorded for a move too, because rclone first deletes the file that it replaces.
        not_restored = [request.key for request in admitted if not _is_restore(request)]
        async with self._recording_refusal(not_restored):
            counted = (request for request in admitted if not _is_stand_in(request))
            arrivals = [Arrival(request.key, request.size, request.moved_from) for request in counted]
            held_room = await self._quotas.hold(arrivals)
        try:
            yield admitted
        finally:
            self._quotas.release(held_room)

    async def _decide(self, requests: Sequence[WriteRequest]) -> Sequence[WriteRequest]:
        """Return `requests` with their final attributes, modes and locks."""
        may_change_settings = any(map(_may_change_settings, requests))
        if may_change_settings:
            await catch_up_or_fail(self._log)
        if may_change_settings or len(requests) > _INLINE_FILES_MAX:
            admitted = await asyncio.to_thread(self._admit_all, requests)
        else:
            admitted = await self._inline.run(self._admit_all, requests)
        return admitted

    def _admit_all(self, requests: Sequence[WriteRequest]) -> list[WriteRequest]:
        buckets = StoredBuckets(self._reader)
        newest = self._catalog.newest_two([request.key for request in requests])
        return [self._admit(request, rows, buckets) for request, rows in zip(requests, newest, strict=True)]

    def _admit(self, request: WriteRequest, newest: Sequence[Version], buckets: StoredBuckets) -> WriteRequest:
        """Decide one version. `newest` has the last two rows of its key. Does blocking I/O."""
        key = request.key
        if is_hidden(key):  # such as a part of a multipart upload, which is not a file
            return request
        predecessor = self._predecessor(key, newest)
        is_folder = key.endswith(f"/{FOLDER_PART}")
        if not (predecessor or request.source or is_folder or request.attributes()):  # most files: nothing to inherit
            lock = self._lock_for(request, buckets)
            return request if lock == request.lock else replace(request, lock=lock)

        current = newest[0] if newest and not newest[0].removed else None
        requested = {name: text for name, text in request.attributes() if name != STANDS_FOR}
        inherited = self._attributes_of(predecessor)
        if request.source is None:
            attributes = attributes_of_upload(requested, inherited)
        else:
            attributes = attributes_of_copy(requested, inherited, same_file=bool(current) and _is_restore(request))
        if is_folder:
            attributes = self._settings.entry_attributes(key, attributes, request.source)
        if original := _original_of(request, buckets):
            attributes[STANDS_FOR] = str(original)
            lock = None
        else:
            lock = self._lock_for(request, buckets)
        final_attributes = attributes_of(attributes)
        mode = _mode_for(request, current, is_folder=is_folder)
        return replace(request, attributes=lambda: final_attributes, mode=mode, lock=lock)

    def _predecessor(self, key: str, rows: Sequence[Version]) -> Version | None:
        """Return the last version of `key`, given its newest `rows`. A new conflict copy has the original's."""
        folder, slash, name = key.rpartition("/")
        if not rows and (original := original_name(name)):
            key = folder + slash + original
            (rows,) = self._catalog.newest_two([key])
        while rows and all(row.removed for row in rows):  # S3 adds a delete marker even to a removed key
            rows = self._catalog.history(key, _HISTORY_PAGE, rows[-1].number, heads=True)
        return next((row for row in rows if not row.removed), None)

    def _attributes_of(self, version: Version | None) -> dict[str, str]:
        if version is None:
            return {}
        try:
            return dict(self._reader.head_of(version).attributes)
        except IntegrityError:  # it must be possible to replace a damaged version
            return {}

    def _lock_for(self, request: WriteRequest, buckets: StoredBuckets) -> VersionLock | None:
        """Return the lock of a new version, or None if it gets none."""
        lock = request.lock or VersionLock()
        bucket, _, object_name = request.key.partition("/")
        is_object = object_name not in ("", FOLDER_PART)
        if not lock.mode and is_object:
            settings = buckets.settings(bucket)
            if settings.is_damaged:
                raise IntegrityError(
                    f"the Object Lock settings of bucket {bucket!r} are damaged (file version {settings.entry})"
                )
            if rule := default_lock(settings.attributes):
                until_ms = int(self._clock.wall() * 1000) + rule.days * _DAY_MS
                return VersionLock(rule.mode, until_ms, lock.hold)
        if lock.mode in ("", NO_RETENTION):
            return VersionLock(hold=True) if lock.hold else None
        return lock


def _is_restore(request: WriteRequest) -> bool:
    """Return whether the request copies a version of its own key."""
    return request.source is not None and request.source.key == request.key


def _may_change_settings(request: WriteRequest) -> bool:
    """Return whether the request writes a bucket's folder entry as a copy, or with settings of its own."""
    if not bucket_of_entry(request.key):
        return False
    return request.source is not None or CREATED in dict(request.attributes())


def _is_stand_in(request: WriteRequest) -> bool:
    """Return whether an admitted copy completes the deletion of a newer version, which no quota may refuse."""
    return request.source is not None and not request.moved_from and STANDS_FOR in dict(request.attributes())


def _original_of(request: WriteRequest, buckets: StoredBuckets) -> int:
    """Return the number of the version for which the new one is the stand-in in a renamed bucket, or 0."""
    bucket = request.key.partition("/")[0]
    if request.source is None or not buckets.settings(bucket).former_names:
        return 0
    history = buckets.history(request.key)
    newest = history.newest
    if history.has_own_rows or newest is None:
        return 0
    source_and_stand_ins = history.with_stand_ins(request.source.number)
    if source_and_stand_ins and source_and_stand_ins[0].number == newest.number:
        return newest.number
    return 0  # a copy of any other version is a new version


def _mode_for(request: WriteRequest, current: Version | None, *, is_folder: bool) -> int:
    """Return the mode of the new version, which replaces `current`. A mode of 0 means that there is none."""
    if current is None:
        return request.mode
    if is_folder and request.source is not None and not _is_restore(request):
        return current.mode  # merging a folder into another must not open the files that were there
    if request.mode:
        return request.mode
    if not is_folder and S_IFMT(current.mode) in (S_IFLNK, S_IFDIR):
        return 0  # a file must not inherit the type of the link or directory that it replaces
    return current.mode
