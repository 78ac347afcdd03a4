"""Read and change the settings of the local bucket of an import.

Each setting is applied through the gateway operation that an S3 client would call, so it is validated in the same way.
The bucket records which values were imported, so that a later import can tell them from local changes.

While versions are being added, an import *pauses* the settings that would act on a half-written history. The bucket
keeps their real values in other documents, so that the next import can restore them after an interruption.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from blake3 import blake3

from dfs_core.client import Client, KeyEntry, VersionChanged, VersionLock
from dfs_core.gateway.s3.acls import PUBLIC_READ, PUBLIC_WRITE
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.buckets import CACHE_TTL_S, FROM_MINIO, Bucket
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import FOLDER_PART
from dfs_core.gateway.s3.object_lock import requested_lock
from dfs_core.gateway.s3.operation_table import BUCKET
from dfs_core.gateway.s3.public_access import PublicAccess
from dfs_core.gateway.s3.request import GrantedAccess, S3Request, S3Response
from dfs_core.gateway.s3.s3_xml import to_xml
from dfs_core.model.s3.imported_keys import NO_KEYS, ImportedKeys
from dfs_core.model.s3.object_acl import ACL_PERMISSION
from dfs_core.model.s3.s3_versioning import CREATED, ENABLED, Spans
from dfs_core.s3_import.source_settings import ACL, BLOCK, LABELS, LIFECYCLE, POLICY, SUSPENDED, VERSIONING

_RECORD = "imported"  # a bucket document: for each setting, the hashes of its source value and its local value
_NEXT = "-next"  # suffix of a setting in that record: the value that an import is about to set
_PAUSED = "paused-"  # prefix of the documents with the real values of paused settings
_UNSET = "-"
_WHILE_PAUSED = {
    VERSIONING: ENABLED,  # so that each imported version gets its own id
    LIFECYCLE: "",
    BLOCK: to_xml("PublicAccessBlockConfiguration", {"IgnorePublicAcls": True, "RestrictPublicBuckets": True}).decode(),
}


class LocalSettings(NamedTuple):
    """The settings of a local bucket, in the form of `SourceSettings.values`. `public` has its kinds of permission."""

    exists: bool = False
    values: Mapping[str, str] = dict.fromkeys(LABELS, "")
    record: Mapping[str, tuple[str, str]] = {}
    paused: tuple[str, ...] = ()
    spans: Spans = ()
    public: frozenset[str] = frozenset()
    imported_keys: ImportedKeys = NO_KEYS

    def equals(self, what: str, wanted: str) -> bool:
        """Return whether a setting has the value `wanted`, possibly in the form in which the gateway stores it."""
        here = self.values[what]
        return here == wanted or self.record.get(what) == (digest(wanted), digest(here))

    def is_changed(self, what: str) -> bool:
        """Return whether a setting has a value other than the one that an import left."""
        here = digest(self.values[what])
        return here != self.record.get(what, ("", digest("")))[1] and self.record.get(what + _NEXT) != (here, here)


class LocalBucket:
    def __init__(self, client: Client, name: str, *, managed: bool) -> None:
        """`managed` says that the import takes over the bucket's settings. Otherwise it never changes them."""
        self._client, self.name, self._managed = client, name, managed
        self._gateway = S3Dispatcher(client)
        self._buckets = self._gateway.buckets
        self._public = PublicAccess(client, self._buckets)
        self._pausing = asyncio.Lock()
        self._considered: set[str] = set()  # the settings that `pause` has handled
        self.paused: set[str] = set()  # the settings that were last known to be paused

    # -- reading

    async def read(self) -> LocalSettings:
        bucket = await self._buckets.find(self.name, refresh=True)
        if bucket is None:
            return LocalSettings()
        paused, public = _paused(bucket), await self._public.permission_kinds(self.name)
        self.paused.update(paused)
        values = {what: _stored(bucket, what) for what in LABELS} | paused
        values[ACL] = PUBLIC_WRITE if "WRITES" in public else PUBLIC_READ if "ACL" in public else ""
        try:
            values[POLICY] = (await self._public.get_policy(self._request("GET"))).body.decode()
        except S3Error as error:
            if error.code != "NoSuchBucketPolicy":
                raise
            values[POLICY] = ""
        return LocalSettings(True, values, _record(bucket), tuple(paused), bucket.spans, public, bucket.imported_keys)

    async def was_imported(self) -> bool:
        """Return whether an import has set any of the bucket's settings."""
        bucket = await self._buckets.find(self.name)
        return bucket is not None and _RECORD in bucket.documents

    async def has_public_acl(self, entry: KeyEntry) -> bool:
        """Return whether a version has a public ACL that has not been revoked."""
        return (await self._public.object_acl(await self._buckets.get(self.name), entry)).startswith(PUBLIC_READ)

    async def default_lock(self) -> VersionLock | None:
        bucket = await self._buckets.find(self.name)
        return requested_lock({}, bucket) if bucket else None

    # -- changing

    async def create(self, created_ms: int, keys: ImportedKeys) -> None:
        """Create the bucket with the source's creation time, and admit the imported access keys `keys` to it.

        This bypasses the gateway's name check, since old buckets may have names that S3 no longer allows for new ones.
        """
        attributes = {CREATED: str(created_ms or time.time_ns() // 1_000_000)}
        if await self._buckets.find(self.name, refresh=True) is None:  # a long comparison may have come before
            attributes |= keys.attributes(self.name)
        with suppress(VersionChanged):  # another client created it first
            await self._client.store(f"{self.name}/{FOLDER_PART}", b"", mode=0o755, attributes=attributes, expects=0)

    async def set(self, what: str, value: str, *, final: bool = True) -> None:
        """Set one setting, and record its value as imported. Raises S3Error or DfsError if that is refused.

        `final` says that the source has this value, so that it is recognised even if the record is never written.
        """
        if not final:
            await self._update_record({what + _NEXT: (digest(value), digest(value))})
        bucket = await self._buckets.get(self.name, refresh=True)
        if what in _paused(bucket):
            await self._buckets.change(self.name, documents={_PAUSED + what: value or _UNSET})
        elif what == VERSIONING:
            await self._run("PUT", what, to_xml("VersioningConfiguration", {"Status": value}).decode())
        elif what == ACL:
            await self._run("PUT", what, headers={"x-amz-acl": value or "private"})
        else:
            await self._run("PUT" if value else "DELETE", what, value)
        await self.record({what: value})

    async def record(self, wanted: Mapping[str, str]) -> None:
        """Record that the present values of these settings are the import of the source's values `wanted`."""
        here = (await self.read()).values
        await self._update_record({what: (digest(value), digest(here[what])) for what, value in wanted.items()})

    async def _update_record(self, changes: Mapping[str, tuple[str, str]]) -> None:
        before = _record(await self._buckets.get(self.name, refresh=True))
        after = {what: pair for what, pair in before.items() if what.removesuffix(_NEXT) not in changes} | {**changes}
        if after != before:
            text = " ".join(":".join((what, *hashes)) for what, hashes in after.items())
            await self._buckets.change(self.name, documents={_RECORD: text})

    async def ignore_acl_headers(self) -> bool:
        """Keep uploads private whatever ACL they ask for, as MinIO does. Returns whether that is a change."""
        if FROM_MINIO in (await self._buckets.get(self.name, refresh=True)).documents:
            return False
        await self._buckets.change(self.name, documents={FROM_MINIO: "yes"})
        return (await self._buckets.get(self.name)).ignores_acl_headers

    async def allow_public_objects(self) -> str:
        """Let objects of the bucket have public ACLs, and return the id of that permission."""
        return (await self._public.allow_object(self._request("PUT"), outlasts_acl=True)).headers[ACL_PERMISSION]

    async def revoke_public_access(self) -> None:
        await self._public.revoke_all(self.name)

    # -- pausing

    async def pause(self, *, versioning: bool, public: bool, lifecycle: bool) -> None:
        """Enable versioning, block public access and disable lifecycle rules, each on request and until `resume`."""
        asked = {what for what, wanted in ((VERSIONING, versioning), (BLOCK, public), (LIFECYCLE, lifecycle)) if wanted}
        if not self._managed or asked <= self._considered:
            return
        async with self._pausing:
            if not (asked := asked - self._considered):
                return
            here = await self.read()
            # A public object ACL opens only versions that are public at the source.
            needed = asked - set(here.paused) - ({BLOCK} if here.public <= {"OBJECTS"} else set())
            if needed := {what for what in needed if here.values[what] != _WHILE_PAUSED[what]}:
                saved = {_PAUSED + what: here.values[what] or _UNSET for what in needed}
                self.paused |= needed
                await self._write({what: _WHILE_PAUSED[what] for what in needed}, saved)
                if BLOCK in needed:
                    await settle()
            self._considered |= asked

    async def resume(self) -> None:
        """Restore the paused settings, unless a user has changed them in the meantime."""
        bucket = await self._buckets.get(self.name, refresh=True)
        if saved := [name for name in bucket.documents if name.startswith(_PAUSED)]:
            await self._write(_paused(bucket), dict.fromkeys(saved, ""))
        self._considered.clear()
        self.paused.clear()

    async def _write(self, values: Mapping[str, str], documents: Mapping[str, str]) -> None:
        others = {what: value for what, value in values.items() if what != VERSIONING}
        status = (values[VERSIONING] or SUSPENDED) if VERSIONING in values else ""
        await self._buckets.change(self.name, status=status, documents={**others, **documents})

    # -- gateway operations

    def _request(self, method: str, what: str = "", body: str = "", headers: Mapping[str, str] = {}) -> S3Request:
        data = body.encode()
        sent = Body(_Content(data), {"content-length": str(len(data))})
        return S3Request(method, self.name, "", {what: ""} if what else {}, headers, GrantedAccess(), sent)

    async def _run(self, method: str, what: str, body: str = "", headers: Mapping[str, str] = {}) -> S3Response:
        return await self._gateway.operations[BUCKET, method, what](self._request(method, what, body, headers))


class _Content:
    def __init__(self, data: bytes) -> None:
        self._data = data

    async def readany(self) -> bytes:
        data, self._data = self._data, b""
        return data


async def settle() -> None:
    """Wait until every gateway has dropped its cached copy of a bucket's settings."""
    await asyncio.sleep(CACHE_TTL_S)


def digest(text: str) -> str:
    return blake3(text.encode()).hexdigest()[:12]


def _stored(bucket: Bucket, what: str) -> str:
    return bucket.status if what == VERSIONING else bucket.documents.get(what, "")


def _paused(bucket: Bucket) -> dict[str, str]:
    """Return the real values of the settings that are paused."""
    saved = {what: bucket.documents.get(_PAUSED + what) for what in _WHILE_PAUSED}
    return {
        what: "" if value == _UNSET else value
        for what, value in saved.items()
        if value is not None and _stored(bucket, what) == _WHILE_PAUSED[what]
    }


def _record(bucket: Bucket) -> dict[str, tuple[str, str]]:
    parts = [one.split(":") for one in bucket.documents.get(_RECORD, "").split()]
    return {what: (source_hash, here) for what, source_hash, here in parts}
