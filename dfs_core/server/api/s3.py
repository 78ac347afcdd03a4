"""Handlers for the requests that S3 needs beyond plain files and keys.

They compose a file from parts, create delete markers, lock and permanently delete versions, and manage access keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dfs_core.crypto.access_keys import (
    ID_RANDOM_BYTES,
    access_key_id,
    check_imported,
    open_secret,
    seal_secret,
    secret_access_key,
)
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import (
    AccessEntry,
    AccessKey,
    AccessListed,
    CreateAccess,
    DeleteAccess,
    FindAccess,
    FindLock,
    ForgetVersion,
    ListAccess,
    LockFound,
    LockKeyVersion,
    MarkKeyRemoved,
)
from dfs_core.encoding.commands import EndVersion, GrantAccess, MarkRemoved, RevokeAccess
from dfs_core.encoding.control_messages import ComposeFile
from dfs_core.errors import InvalidInput, KeyNotFound, NotAllowed, Refused, VersionNotFound
from dfs_core.limits import PARTS_MAX
from dfs_core.model.file_version import stored_mode
from dfs_core.model.ids import VersionId, check_key
from dfs_core.model.layout import LEVEL_IMPORTED_SECRETS, LEVEL_OBJECT_LOCK, LEVEL_PERMISSIONS, LEVEL_S3
from dfs_core.model.manifest import attributes_of
from dfs_core.replication.files.version_operations import FileCopier
from dfs_core.replication.files.writer import FileWriter, UploadRequest
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.api.key_operations import Lookup, catch_up_or_fail
from dfs_core.server.api.object_lock import ObjectLockApi
from dfs_core.transport.exchange import Exchange

ADVICE = "'dfs-core access list' lists the access keys"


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
        levels: FeatureLevels,
        object_lock: ObjectLockApi,
    ) -> None:
        self._catalog, self._clock, self._object_lock = context.catalog, context.clock, object_lock
        self._lookup, self._copier, self._writer = lookup, copier, writer
        self._transfers, self._levels = transfers, levels

    @answers(ComposeFile)
    async def _compose_file(self, exchange: Exchange, request: ComposeFile) -> None:
        if not 0 < len(request.parts) <= PARTS_MAX:
            raise InvalidInput(f"a multipart upload must have 1 to {PARTS_MAX} parts")
        attributes = attributes_of(request.attributes)
        key, version_id = check_key(request.key), VersionId(request.id)
        if attributes or len(request.parts) > 1:
            await self._levels.require(LEVEL_S3)
        sources = await self._lookup.find_all([(part.key, part.version) for part in request.parts])
        store = UploadRequest(
            key=key,
            version_id=version_id,
            size=sum(source.head.size for source in sources),
            mtime_ns=request.mtime_ns,
            mode=stored_mode(request.mode),
            expects=request.expects,
            attributes=lambda: attributes,
            content_hash=request.hash,
        )
        cancelled = f"assembling {key!r} from its parts was cancelled; nothing was stored"
        is_copy = len(request.parts) == 1  # a plain copy moves no data, so it is not listed as a transfer
        running = self._transfers.running("store", key, store.size, exchange, cancelled, listed=not is_copy)
        async with running as transfer:
            composed = await self._copier.compose(store, sources, transfer.moved)
        await exchange.respond(composed)

    @answers(MarkKeyRemoved)
    async def _mark_removed(self, exchange: Exchange, request: MarkKeyRemoved) -> None:
        await self._levels.require(LEVEL_OBJECT_LOCK)
        wall_ms = int(self._clock.wall() * 1000)
        await self._writer.propose(
            MarkRemoved(self._writer.command_id(), check_key(request.key), wall_ms, request.expects)
        )

    @answers(FindLock)
    async def _find_lock(self, exchange: Exchange, request: FindLock) -> None:
        await exchange.respond(LockFound(*await asyncio.to_thread(self._catalog.lock, request.version)))

    @answers(LockKeyVersion)
    async def _lock_version(self, exchange: Exchange, request: LockKeyVersion) -> None:
        await self._object_lock.lock(request)

    @answers(ForgetVersion)
    async def _forget_version(self, exchange: Exchange, request: ForgetVersion) -> None:
        await self._levels.require(LEVEL_S3)
        command = EndVersion(self._writer.command_id(), check_key(request.key), request.version, request.bypass)
        try:
            await self._writer.propose(command)
        except Refused as error:
            if error.reason == "missing":
                raise VersionNotFound(request.key, request.version) from error
            raise


class AccessApi:
    """Handles requests to create, list, revoke and look up S3 access keys."""

    def __init__(
        self, context: FullContext, *, writer: FileWriter, secrets: Callable[[], ClusterSecrets], levels: FeatureLevels
    ) -> None:
        self._consensus, self._catalog, self._cluster = context.consensus, context.catalog, context.cluster
        self._clock, self._events = context.clock, context.events
        self._writer, self._secrets, self._levels = writer, secrets, levels

    @answers(CreateAccess)
    async def _create(self, exchange: Exchange, request: CreateAccess) -> None:
        if request.prefix and not request.bucket:
            raise InvalidInput("an access key with a prefix also needs a bucket: add --bucket")
        secrets, given, sealed = self._secrets(), request.access_key_id, b""
        if given or request.secret_access_key:
            check_imported(given, request.secret_access_key)
            sealed = seal_secret(
                request.secret_access_key,
                key_id=given,
                secrets=secrets,
                epoch=secrets.current,
                cluster_id=self._cluster,
            )
        limited = request.can or request.prefix
        await self._levels.require(LEVEL_IMPORTED_SECRETS if given else LEVEL_PERMISSIONS if limited else LEVEL_S3)
        command = GrantAccess(
            id=self._writer.command_id(),
            access_key_id=given or access_key_id(self._writer.command_id()[:ID_RANDOM_BYTES], request.public),
            name=request.name,
            read_only=request.read_only,
            bucket=request.bucket,
            epoch=secrets.current,
            wall_ms=int(self._clock.wall() * 1000),
            can=request.can,
            prefix=request.prefix,
            made_by=exchange.link.peer.digest if exchange.link.peer else b"",
            sealed=sealed,
        )
        await self._writer.propose(command)
        self._events.record("info", f"access key {command.access_key_id} was created for {command.name!r}")
        derived = secret_access_key(command.access_key_id, secrets=secrets, epoch=command.epoch)
        await exchange.respond(
            AccessKey(
                command.name,
                command.access_key_id,
                request.secret_access_key or derived,
                command.read_only,
                command.bucket,
                command.can,
                command.prefix,
            )
        )

    @answers(ListAccess)
    async def _list(self, exchange: Exchange, request: ListAccess) -> None:
        stale = not await self._consensus.catch_up()
        keys = await asyncio.to_thread(self._catalog.access_keys)
        entries = [
            AccessEntry(
                key.name,
                key.access_key_id,
                key.read_only,
                key.bucket,
                key.stored_ms,
                key.can,
                key.prefix,
                key.made_by.hex(),
            )
            for key in keys
        ]
        await exchange.respond(AccessListed(entries, stale))

    @answers(DeleteAccess)
    async def _delete(self, exchange: Exchange, request: DeleteAccess) -> None:
        await catch_up_or_fail(self._consensus)
        keys = await asyncio.to_thread(self._catalog.access_keys)
        found = [key for key in keys if key.access_key_id == request.key] or [
            key for key in keys if key.name == request.key
        ]
        if not found:
            raise KeyNotFound(request.key, ADVICE, noun="access key")
        await self._writer.propose(RevokeAccess(self._writer.command_id(), found[0].access_key_id))
        self._events.record("info", f"access key {found[0].access_key_id} of {found[0].name!r} was revoked")

    @answers(FindAccess)
    async def _find(self, exchange: Exchange, request: FindAccess) -> None:
        """Respond with an access key's secret and permissions, so that the S3 gateway can verify signatures.

        Every S3 request needs this, so it must be fast. It reads the local catalog, and catches up with the log only if
        the access key is not found there.
        """
        found = await asyncio.to_thread(self._catalog.access_keys, request.access_key_id or "-")
        if not found:
            await self._consensus.catch_up()
            found = await asyncio.to_thread(self._catalog.access_keys, request.access_key_id or "-")
        if not found:
            raise KeyNotFound(request.access_key_id, ADVICE, noun="access key")
        (key,) = found
        if (key.can or key.prefix) and not request.limits:
            raise NotAllowed(
                "this S3 gateway is too old to enforce the access key's permissions: restart 'dfs-core serve'"
            )
        if key.sealed:
            secret = open_secret(
                key.sealed, key_id=key.access_key_id, secrets=self._secrets(), cluster_id=self._cluster
            )
        else:
            secret = secret_access_key(key.access_key_id, secrets=self._secrets(), epoch=key.epoch)
        await exchange.respond(
            AccessKey(key.name, key.access_key_id, secret, key.read_only, key.bucket, key.can, key.prefix)
        )
