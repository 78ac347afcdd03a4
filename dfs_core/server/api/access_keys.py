"""Handlers for the requests that create, list, revoke and look up S3 access keys."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from msgspec.structs import replace

from dfs_core.catalog.query import AccessKeyRecord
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
    ListAccess,
)
from dfs_core.encoding.commands import GrantAccess, RevokeAccess
from dfs_core.errors import InvalidInput, KeyNotFound
from dfs_core.model.s3.access_key_names import ADVICE, key_to_revoke
from dfs_core.model.s3.access_rules import (
    ADD,
    ALL_RULES_BYTES_MAX,
    OBJECTS,
    POLICY,
    RULES,
    WRITE_ONLY,
    AccessRules,
    BucketScope,
    stored_rules,
)
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.transport.exchange import Exchange

_NO_SUCH_ID = "-"  # replaces an empty id, for which the catalog would return all keys


class AccessApi:
    """Handles requests to create, list, revoke and look up S3 access keys."""

    def __init__(
        self,
        context: FullContext,
        *,
        writer: FileWriter,
        secrets: Callable[[], ClusterSecrets],
        buckets: BucketSettings,
    ) -> None:
        self._consensus = context.consensus
        self._catalog = context.catalog
        self._cluster = context.cluster
        self._clock = context.clock
        self._events = context.events
        self._writer = writer
        self._secrets = secrets
        self._buckets = buckets

    @answers(CreateAccess)
    async def _create(self, exchange: Exchange, request: CreateAccess) -> None:
        rules = _requested_rules(request)
        secrets = self._secrets()
        imported_id = request.access_key_id  # a key from another service comes with its id and its secret
        sealed = b""
        if imported_id or request.secret_access_key:
            check_imported(imported_id, request.secret_access_key)
            sealed = seal_secret(
                request.secret_access_key,
                key_id=imported_id,
                secrets=secrets,
                epoch=secrets.current,
                cluster_id=self._cluster,
            )
        can, bucket, prefix = await self._columns(rules)
        command = GrantAccess(
            id=self._writer.command_id(),
            access_key_id=imported_id or access_key_id(self._writer.command_id()[:ID_RANDOM_BYTES], request.public),
            name=request.name,
            read_only=request.read_only,
            bucket=bucket,
            epoch=secrets.current,
            wall_ms=int(self._clock.wall() * 1000),
            can=can,
            prefix=prefix,
            made_by=exchange.link.peer.digest if exchange.link.peer else b"",
            sealed=sealed,
        )
        await self._writer.propose(command)
        self._events.record("info", f"access key {command.access_key_id} was created for {command.name!r}")
        derived = secret_access_key(command.access_key_id, secrets=secrets, epoch=command.epoch)
        secret = request.secret_access_key or derived
        await exchange.respond(_with_secret(command.name, command.access_key_id, secret, command.read_only, rules))

    async def _columns(self, rules: AccessRules) -> tuple[str, str, str]:
        """Return `can`, `bucket` and `prefix` for the log, and raise the feature level if `rules` need that.

        Rules that these three fields cannot express are encoded as a text, which is stored in `prefix`.
        """
        if not rules.needs_encoding:
            return rules.can, rules.summary.bucket, rules.summary.prefix
        text = rules.encode()
        keys = await asyncio.to_thread(self._catalog.access_keys)
        stored_bytes = sum(len(key.prefix.encode()) for key in keys)
        if stored_bytes + len(text.encode()) > ALL_RULES_BYTES_MAX:
            raise InvalidInput("the permissions of all access keys together are too large: revoke unused keys")
        return RULES, "", text

    @answers(ListAccess)
    async def _list(self, exchange: Exchange, request: ListAccess) -> None:
        stale = not await self._consensus.catch_up()
        keys = await asyncio.to_thread(self._catalog.access_keys)
        entries = [_entry(key) for key in keys]
        if public_buckets := {entry.bucket for entry in entries if entry.public}:
            no_longer_public = await asyncio.to_thread(self._buckets.no_longer_public, public_buckets)
            entries = [replace(entry, ended=entry.public and entry.bucket in no_longer_public) for entry in entries]
        await exchange.respond(AccessListed(entries, stale))

    @answers(DeleteAccess)
    async def _delete(self, exchange: Exchange, request: DeleteAccess) -> None:
        await catch_up_or_fail(self._consensus)
        keys = await asyncio.to_thread(self._catalog.access_keys)
        key = key_to_revoke(keys, request.key, "id" if request.by_id else "")
        await self._writer.propose(RevokeAccess(self._writer.command_id(), key.access_key_id))
        self._events.record("info", f"access key {key.access_key_id} of {key.name!r} was revoked")

    @answers(FindAccess)
    async def _find(self, exchange: Exchange, request: FindAccess) -> None:
        """Respond with an access key's secret and permissions, so that the S3 gateway can verify signatures.

        Every S3 request needs this, so it must be fast. It reads the local catalog, and catches up with the log only if
        the access key is not found there.
        """
        key_id = request.access_key_id or _NO_SUCH_ID
        matches = await asyncio.to_thread(self._catalog.access_keys, key_id)
        if not matches:
            await self._consensus.catch_up()
            matches = await asyncio.to_thread(self._catalog.access_keys, key_id)
        if not matches:
            raise KeyNotFound(request.access_key_id, ADVICE, noun="access key")
        (key,) = matches
        if key.sealed:
            secret = open_secret(
                key.sealed, key_id=key.access_key_id, secrets=self._secrets(), cluster_id=self._cluster
            )
        else:
            secret = secret_access_key(key.access_key_id, secrets=self._secrets(), epoch=key.epoch)
        rules = stored_rules(key.can, key.bucket, key.prefix)
        await exchange.respond(_with_secret(key.name, key.access_key_id, secret, key.read_only, rules))


def _requested_rules(request: CreateAccess) -> AccessRules:
    """Return the permissions that a request asks for. Raises InvalidInput if they contradict each other."""
    if request.prefix and not request.bucket:
        raise InvalidInput("an access key with a prefix also needs a bucket: add --bucket")
    if request.can not in ("", ADD):
        raise InvalidInput("an access key's permission must be 'add' or empty (unrestricted)")
    if request.write_only and request.read_only:
        raise InvalidInput("an access key cannot be both read-only and write-only")
    scopes = list(request.buckets)
    if request.bucket:
        scopes.insert(0, BucketScope(request.bucket, request.prefix))
    buckets = tuple(dict.fromkeys(scopes))
    if request.policies and (buckets or request.can or request.read_only or request.write_only or request.objects_only):
        raise InvalidInput("an access key with policies cannot have other restrictions")
    rules = AccessRules(_requested_permission(request), buckets, request.policies)
    if rules.needs_encoding and request.public:
        raise InvalidInput("public access cannot be write-only or objects-only, or have policies or several buckets")
    if not all(scope.bucket for scope in buckets):
        raise InvalidInput("a bucket name must not be empty")
    return rules


def _requested_permission(request: CreateAccess) -> str:
    """Return the value of `AccessRules.can` that a request asks for."""
    if request.policies:
        return POLICY
    if request.write_only:
        return WRITE_ONLY
    if request.objects_only and not request.can and not request.read_only:
        return OBJECTS
    return request.can


def _with_secret(name: str, key_id: str, secret: str, read_only: bool, rules: AccessRules) -> AccessKey:
    scope = rules.summary
    buckets = _listed_buckets(rules)
    return AccessKey(name, key_id, secret, read_only, scope.bucket, rules.can, scope.prefix, buckets, rules.policies)


def _entry(key: AccessKeyRecord) -> AccessEntry:
    rules = stored_rules(key.can, key.bucket, key.prefix)
    scope = rules.summary
    return AccessEntry(
        key.name,
        key.access_key_id,
        key.read_only,
        scope.bucket,
        key.stored_ms,
        rules.can,
        scope.prefix,
        key.made_by.hex(),
        _listed_buckets(rules),
        rules.policies,
    )


def _listed_buckets(rules: AccessRules) -> tuple[BucketScope, ...]:
    """Return the field `buckets` of a reply. It is empty for a single bucket, which `bucket` and `prefix` describe."""
    return rules.buckets if len(rules.buckets) > 1 else ()
