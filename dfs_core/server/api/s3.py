"""Handlers for the requests that S3 needs beyond plain files and keys.

They compose a file from parts, create delete markers, and lock and permanently delete versions.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.admin_messages import (
    FindLock,
    ForgetVersion,
    LockFound,
    LockKeyVersion,
    MarkKeyRemoved,
)
from dfs_core.encoding.commands import EndVersion, MarkRemoved
from dfs_core.encoding.control_messages import ComposeFile
from dfs_core.errors import InvalidInput, Refused, VersionNotFound
from dfs_core.limits import PARTS_MAX
from dfs_core.model.content.manifest import attributes_of
from dfs_core.model.history.file_version import stored_mode
from dfs_core.model.ids import VersionId, check_key
from dfs_core.replication.files.version_operations import FileCopier
from dfs_core.replication.files.writer import FileWriter, WriteRequest
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.dispatch import answers
from dfs_core.server.files.bucket_renames import BucketRenames
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.files.object_lock import ObjectLockApi
from dfs_core.server.request_author import author_of
from dfs_core.transport.exchange import Exchange


class S3Api:
    """Handles the S3 gateway's requests to compose files, create delete markers, and lock or delete versions."""

    def __init__(
        self,
        context: FullContext,
        *,
        lookup: Lookup,
        copier: FileCopier,
        writer: FileWriter,
        transfers: Transfers,
        object_lock: ObjectLockApi,
        buckets: BucketSettings,
        renames: BucketRenames,
    ) -> None:
        self._buckets, self._renames = buckets, renames
        self._catalog, self._clock, self._object_lock = context.catalog, context.clock, object_lock
        self._lookup, self._copier, self._writer = lookup, copier, writer
        self._transfers = transfers

    @answers(ComposeFile)
    async def _compose_file(self, exchange: Exchange, request: ComposeFile) -> None:
        if not 0 < len(request.parts) <= PARTS_MAX:
            raise InvalidInput(f"a multipart upload must have 1 to {PARTS_MAX} parts")
        attributes = attributes_of(request.attributes)
        key, version_id = check_key(request.key), VersionId(request.id)
        sources = await self._lookup.find_all([(part.key, part.version) for part in request.parts])
        first = sources[0]
        author = author_of(exchange, request.access_key)
        is_restore = len(sources) == 1 and request.parts[0].key == key and first.head.attributes == attributes
        if is_restore:
            await self._renames.before_restore(key, first.version.number, author)
        store = WriteRequest(
            key=key,
            version_id=version_id,
            size=sum(source.head.size for source in sources),
            mtime_ns=request.mtime_ns,
            mode=stored_mode(request.mode),
            expects=request.expects,
            attributes=lambda: attributes,
            content_hash=request.hash,
            lock=request.lock,
            source=first.version if is_restore else None,
            author=author,
        )
        cancelled = f"assembling {key!r} from its parts was cancelled; nothing was stored"
        is_copy = len(request.parts) == 1  # a plain copy moves no data, so it is not listed as a transfer
        running = self._transfers.running(
            "store", key, store.size, exchange, cancelled, listed=not is_copy, is_traffic=False
        )
        async with running as transfer:
            composed = await self._copier.compose(store, sources, transfer.advance)
        await exchange.respond(composed)

    @answers(MarkKeyRemoved)
    async def _mark_removed(self, exchange: Exchange, request: MarkKeyRemoved) -> None:
        by = self._writer.stored_by(author_of(exchange, request.access_key))
        for key in await self._buckets.removable([check_key(request.key)]):
            wall_ms = int(self._clock.wall() * 1000)
            await self._writer.propose(MarkRemoved(self._writer.command_id(), key, wall_ms, request.expects, by))

    @answers(FindLock)
    async def _find_lock(self, exchange: Exchange, request: FindLock) -> None:
        await exchange.respond(LockFound(*await asyncio.to_thread(self._catalog.lock, request.version)))

    @answers(LockKeyVersion)
    async def _lock_version(self, exchange: Exchange, request: LockKeyVersion) -> None:
        await self._object_lock.lock(request)

    @answers(ForgetVersion)
    async def _forget_version(self, exchange: Exchange, request: ForgetVersion) -> None:
        key, number = check_key(request.key), request.version
        await self._buckets.check_deletion(key, number)
        try:
            if request.in_bucket:
                await self._renames.delete_version(key, number, bypass=request.bypass)
            else:
                await self._writer.propose(EndVersion(self._writer.command_id(), key, number, request.bypass))
        except Refused as error:
            if error.reason == "missing":
                raise VersionNotFound(request.key, request.version) from error
            raise
