"""The one place that admits a new version: its copies, its reserved space, its quota, its lock, and what it inherits.

`FileWriter` calls `admit` for every upload, batch, copy, move and composition just before it builds the commit. No
handler can leave it out, and a long upload gets the rules that apply at its end.

- A request names its lock, or gets the bucket's default retention. The lock is part of the commit.
- A private file stays private unless the request names an ACL, also after a removal and as a conflict copy.
- A file keeps its mode unless the request has one.
- `BucketSettings` decides the attributes of a folder entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from stat import S_IFDIR, S_IFLNK, S_IFMT

from dfs_core.encoding.admin_messages import LockKeyVersion
from dfs_core.encoding.control_messages import NODE_LOCKS_PROTOCOL, VersionLock
from dfs_core.errors import IntegrityError
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.model.conflict_mark import original_name
from dfs_core.model.content.manifest import attributes_of
from dfs_core.model.copies.layout import LEVEL_LOCKED_COMMITS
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
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.object_lock import ObjectLockApi
from dfs_core.server.space.quota_check import Arrival, QuotaCheck, QuotaLimitedSource
from dfs_core.server.space.reservations import SpaceReservations
from dfs_core.server.space.reserved_source import ReservedSource
from dfs_core.store.blocking_io import InlineRunner
from dfs_core.transport.exchange import Exchange

_DAY_MS = 86_400_000
_HISTORY_PAGE = 16
_INLINE_FILES_MAX = 16  # a larger batch is admitted in a thread
_GATEWAY_ATTRIBUTES = ("etag", "x-amz-checksum-", "x-amz-tagging", "dfs-")


class VersionAdmission:
    def __init__(
        self,
        context: FullContext,
        *,
        reader: FileReader,
        writer: FileWriter,
        levels: FeatureLevels,
        reservations: SpaceReservations,
        settings: BucketSettings,
        quotas: QuotaCheck,
        recording_refusal: Callable[[Sequence[str]], AbstractAsyncContextManager[None]],
        object_lock: ObjectLockApi,
        check_restore: Callable[[], Awaitable[None]],
    ) -> None:
        """`check_restore()` raises NotEnoughCopies in a restore that its vault has refused."""
        self._check_restore = check_restore
        self._log, self._catalog, self._clock = context.consensus, context.catalog, context.clock
        self._reader, self._writer, self._levels, self._reservations = reader, writer, levels, reservations
        self._settings, self._object_lock, self._inline = settings, object_lock, InlineRunner()
        self._quotas = quotas
        self._recording_refusal = recording_refusal

    @asynccontextmanager
    async def reserve(self, request: WriteRequest, source: ByteSource) -> AsyncIterator[ReservedSource]:
        """Wrap the `source` of an upload so that space for all its copies is reserved before it is read.

        Raises QuotaExceeded if its announced size does not fit.
        """
        await self._check_restore()
        async with self._recording_refusal([request.key]):
            if self._quotas.applies_to(request.key):
                if request.size < 0:
                    source = QuotaLimitedSource(self._quotas, request.key, source)
                else:
                    await self._quotas.check_file(request.key, request.size)
            copies = await self._writer.chunks.target_copies.for_keys([request.key])
            quorum = self._writer.write_quorum(request, copies)
            with self._reservations.for_upload(source, request, quorum, copies) as one:
                yield one

    @asynccontextmanager
    async def reserve_batch(self, keys: Sequence[str], contents: Sequence[memoryview]) -> AsyncIterator[None]:
        """Reserve space for all copies of a batch of small files. Raises NotEnoughCopies if they do not fit."""
        await self._check_restore()
        async with self._recording_refusal(keys):
            for key, content in zip(keys, contents, strict=True) if self._quotas.quotas() else ():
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
        for lock in (each.lock for each in requests if each.lock):
            self._object_lock.check_date(lock.until_ms)
        admitted = await self._decide(requests)
        if not self._quotas.quotas():
            yield admitted
            return
        # A move counts too, because rclone first deletes the file that it replaces.
        not_restored = [each.key for each in admitted if each.source is None or each.source.key != each.key]
        async with self._recording_refusal(not_restored):
            held = await self._quotas.hold(
                [Arrival(each.key, each.size, each.moved_from) for each in admitted if not _is_stand_in(each)]
            )
        try:
            yield admitted
        finally:
            self._quotas.release(held)

    async def _decide(self, requests: Sequence[WriteRequest]) -> Sequence[WriteRequest]:
        for_settings = any(
            bucket_of_entry(each.key) and (each.source or CREATED in dict(each.attributes())) for each in requests
        )
        if for_settings:
            await catch_up_or_fail(self._log)
        run = asyncio.to_thread if for_settings or len(requests) > _INLINE_FILES_MAX else self._inline.run
        admitted: Sequence[WriteRequest] = await run(self._admit_all, requests)
        if any(each.lock for each in admitted):
            await self._levels.raise_if_supported(LEVEL_LOCKED_COMMITS)
            if not self._levels.has_reached(LEVEL_LOCKED_COMMITS):
                return [*map(self._locked_after_commit, admitted)]
        return admitted

    def _locked_after_commit(self, request: WriteRequest) -> WriteRequest:
        """Return the request for a cluster with a node before 0.10.0, whose commits cannot have a lock."""
        if request.lock is None:
            return request
        return replace(request, lock=None, committed=partial(self._lock, request.key, request.lock))

    async def _lock(self, key: str, lock: VersionLock, number: int) -> None:
        await self._object_lock.lock(LockKeyVersion(key, number, lock.mode, lock.until_ms, int(lock.hold)))

    def _admit_all(self, requests: Sequence[WriteRequest]) -> list[WriteRequest]:
        buckets, newest = StoredBuckets(self._reader), self._catalog.newest_two([each.key for each in requests])
        return [self._admit(request, rows, buckets) for request, rows in zip(requests, newest, strict=True)]

    def _admit(self, request: WriteRequest, newest: Sequence[Version], buckets: StoredBuckets) -> WriteRequest:
        """Decide one version. `newest` has the last two rows of its key. Does blocking I/O."""
        key, source = request.key, request.source
        if is_hidden(key):  # such as a part of a multipart upload, which is not a file
            return request
        predecessor, is_folder = self._predecessor(key, newest), key.endswith(f"/{FOLDER_PART}")
        if not (predecessor or source or is_folder or request.attributes()):  # most files: nothing to inherit
            lock = self._lock_for(request, (), buckets)
            return request if lock == request.lock else replace(request, lock=lock)
        current = newest[0] if newest and not newest[0].removed else None
        given = {name: text for name, text in request.attributes() if name != STANDS_FOR}
        last = self._attributes_of(predecessor)
        if source is None:
            found = attributes_of_upload(given, last)
        else:
            found = attributes_of_copy(given, last, same_file=bool(current) and source.key == key)
        if is_folder:
            found = self._settings.entry_attributes(key, found, source)
        if original := _original_of(request, buckets):
            found[STANDS_FOR] = str(original)
        lock = None if original else self._lock_for(request, given, buckets)
        attributes, mode = attributes_of(found), _mode_for(request, current, is_folder=is_folder)
        return replace(request, attributes=lambda: attributes, mode=mode, lock=lock)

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
        with suppress(IntegrityError):  # it must be possible to replace a damaged version
            return dict(self._reader.head_of(version).attributes) if version else {}
        return {}

    def _lock_for(self, request: WriteRequest, names: Iterable[str], buckets: StoredBuckets) -> VersionLock | None:
        """Return the lock of a new version whose attributes have these names, or None if it gets none."""
        lock, (bucket, _, rest) = request.lock or VersionLock(), request.key.partition("/")
        # An older gateway sets the lock itself after the commit, and could not replace a default with a shorter one.
        is_deferred = request.is_from_older_client and any(name.startswith(_GATEWAY_ATTRIBUTES) for name in names)
        if not lock.mode and rest not in ("", FOLDER_PART) and not (is_deferred and request.source is None):
            settings = buckets.settings(bucket)
            if settings.is_damaged:
                raise IntegrityError(
                    f"the Object Lock settings of bucket {bucket!r} are damaged (file version {settings.entry})"
                )
            if rule := default_lock(settings.attributes):
                return VersionLock(rule.mode, int(self._clock.wall() * 1000) + rule.days * _DAY_MS, lock.hold)
        if lock.mode in ("", NO_RETENTION):
            return VersionLock(hold=True) if lock.hold else None
        return lock


def is_older_client(exchange: Exchange) -> bool:
    """Return whether the sender may be a gateway that locks its uploads after their commit."""
    return exchange.link.hello.protocol_max < NODE_LOCKS_PROTOCOL


def _is_stand_in(request: WriteRequest) -> bool:
    """Return whether an admitted copy completes the deletion of a newer version, which no quota may refuse."""
    return request.source is not None and not request.moved_from and STANDS_FOR in dict(request.attributes())


def _original_of(request: WriteRequest, buckets: StoredBuckets) -> int:
    """Return the number of the version for which the new one is the stand-in in a renamed bucket, or 0."""
    if request.source is None or not buckets.settings(request.key.partition("/")[0]).former_names:
        return 0
    history = buckets.history(request.key)
    if history.has_own_rows or history.with_stand_ins(request.source.number)[:1] != history.rows[:1]:
        return 0
    return history.rows[0].number if history.rows else 0


def _mode_for(request: WriteRequest, current: Version | None, *, is_folder: bool) -> int:
    if current is None:
        return request.mode
    if is_folder and request.source is not None and request.source.key != request.key:
        return current.mode  # merging a folder into another must not open the files that were there
    is_other_kind = not is_folder and S_IFMT(current.mode) in (S_IFLNK, S_IFDIR)
    return request.mode or (0 if is_other_kind else current.mode)
