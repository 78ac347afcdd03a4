"""Describe the versions of the source's objects, and find out what keeps them from being imported exactly."""

from __future__ import annotations

import re
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from enum import Enum

from blake3 import blake3

from dfs_core.errors import DfsError
from dfs_core.gateway.s3.acls import EVERYONE, PUBLIC_READ
from dfs_core.gateway.s3.metadata import ARCHIVES, imported_attributes
from dfs_core.gateway.s3.object_lock import imported_lock
from dfs_core.gateway.s3.tags import TAGGING, tags_of
from dfs_core.s3_import.description import PRIVATE, Lock, SourceVersion, Version
from dfs_core.s3_import.source import ObjectGone, Response, SourceBucket, SourceObject
from dfs_core.s3_import.source_settings import foreign_grants

ARCHIVED = "archived at the source; restore them first"
_CUSTOMER_KEY = "encrypted with a key that only their client has (SSE-C); upload them again with that client"
_KMS = "encryption with a KMS key (dfs encrypts everything with the cluster's own secrets)"
_PARTS = "the boundaries of the uploaded parts (requests with partNumber see one part)"
_GRANTS = "ACL grants to individual users"
_SSE_C_ERROR = re.compile(r"server.side.encryption|\bSSE\b|is encrypted", re.IGNORECASE)
_MULTIPART_ETAG = re.compile(r'-(?!1"?$)\d+"?$')


class ObjectAcls(Enum):
    """How the ACLs of the source's objects are determined."""

    IGNORED = "the source has none, or they are not carried over"
    UNKNOWN = "a bucket setting on which they depend cannot be read"
    READ = "each object's ACL is requested"
    PROBED = "in addition, an anonymous request shows whether the public bucket ACL opens the object"


class SourceDescriber:
    def __init__(self, source: SourceBucket, acls: ObjectAcls, *, public_bucket_acl: bool) -> None:
        """`public_bucket_acl` says that the bucket has a public ACL on either side.

        At Amazon such an ACL only allows listing. In dfs it also opens each object that is not marked as private.
        """
        self._source, self._acls = source, acls
        self.not_public = PRIVATE if public_bucket_acl else ""

    async def describe(self, found: SourceObject) -> SourceVersion:
        """Describe a listed version. Raises ObjectGone if the source does not have it."""
        identity = Version(found.version_id, found.removed, found.size, found.etag, found.modified_ms)
        if found.removed:
            return SourceVersion(identity, found)
        response = await self._source.head(found)
        if obstacle := _obstacle(found, response):
            return SourceVersion(identity, found, obstacle)
        headers = _headers(response)
        tags = await self._source.tags(found, headers)
        acl, has_grants = await self._acl(found)
        described = identity._replace(
            metadata=imported_attributes(headers),
            tags=None if tags is None else tags_of({TAGGING: tags}),
            acl=acl,
            lock=lock_of(headers),
        )
        losses = {
            _KMS: headers.get("x-amz-server-side-encryption", "").startswith("aws:kms"),
            _PARTS: _MULTIPART_ETAG.search(found.etag) is not None,
            _GRANTS: has_grants,
        }
        lost = tuple(loss for loss, applies in losses.items() if applies)
        etag, date = headers.get("etag", ""), headers.get("last-modified", "")
        return SourceVersion(described, found, losses=lost, served_etag=etag, served_date=date)

    async def overwritten(self, version: SourceVersion) -> SourceVersion | None:
        """Describe the object that has replaced `version` since it was described. Returns None if none has."""
        headers = _headers(await self._source.head(version.listed))
        if headers.get("etag", "") == version.served_etag:
            return None
        try:
            modified_ms = round(parsedate_to_datetime(headers["last-modified"]).timestamp() * 1000)
            size, etag = int(headers["content-length"]), headers["etag"]
        except (KeyError, ValueError, OverflowError):
            raise DfsError("it changed at the source during the import") from None
        return await self.describe(version.listed._replace(size=size, etag=etag, modified_ms=modified_ms))

    async def with_hash(self, version: SourceVersion) -> SourceVersion:
        """Download a version to add the hash of its content."""
        content, hasher = await self._source.content(version.listed), blake3()
        async for block in content.blocks:
            hasher.update(block)
        return version._replace(described=version.described._replace(hash=hasher.hexdigest()))

    async def _acl(self, found: SourceObject) -> tuple[str | None, bool]:
        """Return a version's ACL as `Version` has it, and whether it also has grants that dfs cannot express."""
        if self._acls is ObjectAcls.IGNORED:
            return self.not_public, False
        if self._acls is ObjectAcls.UNKNOWN or (response := await self._source.acl(found)).status == 403:
            return None, False
        if response.status != 200:
            return self.not_public, False
        grants = foreign_grants(response.document("AccessControlPolicy"), self._source.service.key_id)
        has_others = any(grantee != EVERYONE for grantee, _ in grants)
        if grants & {(EVERYONE, "READ"), (EVERYONE, "FULL_CONTROL")}:
            return PUBLIC_READ, has_others
        is_current = found.is_latest or not found.version_id
        is_open = self._acls is ObjectAcls.PROBED and is_current and await self._source.is_public(found.key)
        return "" if is_open else self.not_public, has_others


def lock_of(headers: Mapping[str, str]) -> Lock:
    """Return the lock in the response headers of a source object."""
    lock = imported_lock(headers)
    return Lock(lock.mode, lock.until_ms, lock.hold)


def _headers(response: Response) -> Mapping[str, str]:
    if response.status != 200:
        raise (ObjectGone if response.status == 404 else DfsError)(response.error_message)
    return response.headers


def _obstacle(found: SourceObject, response: Response) -> str:
    """Return why the source cannot send this version, given its response to a HEAD request, or "" if it can."""
    if response.status == 400 and _SSE_C_ERROR.search(response.error_message):
        return _CUSTOMER_KEY
    if response.status != 200:
        return ARCHIVED if response.code == "InvalidObjectState" else ""
    headers = response.headers
    archived = found.storage_class in ARCHIVES or "x-amz-archive-status" in headers
    return ARCHIVED if archived and 'ongoing-request="false"' not in headers.get("x-amz-restore", "") else ""
