"""The client for the source of an import: a service, its buckets, and their objects and settings.

Every method returns a definite answer or raises DfsError. An error is never reported as an absence.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from dfs_core.errors import DfsError
from dfs_core.gateway.s3 import own_cluster
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.tags import read_tags, written_tags
from dfs_core.s3_import.source_connection import Credentials, SourceConnection, new_session
from dfs_core.s3_import.source_downloads import Content, ObjectReader
from dfs_core.s3_import.source_listings import BucketsNotListed, SourceObject, list_buckets, list_objects, list_versions
from dfs_core.s3_import.source_responses import BucketGone, ObjectGone, Response, SourceUnusable

__all__ = [
    "Content",
    "Credentials",
    "ObjectGone",
    "Response",
    "SourceBucket",
    "SourceObject",
    "SourceService",
    "SourceUnusable",
    "open_source",
]

_TAGS_BYTES_MAX = 64 * 1024  # ten tags take less than 10 KiB
_SENDS_TAG_COUNT = ("minio", "seaweedfs")  # these send an object's tag count regardless of permissions
_SETTING_ROOTS = {  # of the settings that an import applies; the others are only reported
    "acl": "AccessControlPolicy",
    "cors": "CORSConfiguration",
    "lifecycle": "LifecycleConfiguration",
    "object-lock": "ObjectLockConfiguration",
    "ownershipControls": "OwnershipControls",
    "publicAccessBlock": "PublicAccessBlockConfiguration",
    "tagging": "Tagging",
    "versioning": "VersioningConfiguration",
}


@asynccontextmanager
async def open_source(endpoint: str, credentials: Credentials, region: str = "") -> AsyncIterator[SourceService]:
    """Open a client for the service at `endpoint`, which is empty for Amazon S3."""
    async with new_session() as http:
        yield SourceService(http, endpoint, credentials, region)


class SourceService(SourceConnection):
    """An S3 service from which buckets are imported."""

    is_minio = is_own_cluster = False  # known after `find_region`

    @property
    def endpoint(self) -> str:
        return self.endpoint_of("")

    async def find_region(self, bucket: str, cluster_mark: str = "") -> None:
        """Discover the region of `bucket`, or of the service if it is "", so that `SourceBucket.url` is final.

        Any request does that. Raises DfsError if the credentials are rejected or the bucket does not exist.
        With `cluster_mark`, the request also asks whether the service is a gateway of the cluster with that mark.
        """
        asking = {own_cluster.ASKS: cluster_mark} if cluster_mark else {}
        response = await self.request("GET", f"/{bucket}", [("max-keys", "1")] if bucket else [], headers=asking)
        self.is_own_cluster = response.headers.get(own_cluster.CONFIRMS) == cluster_mark
        self.is_minio = response.headers.get("server", "").lower() == "minio"

    async def buckets(self) -> dict[str, int]:
        """Return the buckets that the access key may list, with their creation times in Unix milliseconds."""
        return await list_buckets(self)

    async def created_ms(self, bucket: str) -> int:
        """Return the bucket's creation time in Unix milliseconds, or 0 if the service does not list the bucket."""
        try:
            return (await self.buckets()).get(bucket, 0)
        except BucketsNotListed:
            return 0

    async def allows_any_origin(self, bucket: str) -> bool:
        """Return whether the bucket allows CORS requests from any origin, which is the default outside Amazon S3."""
        headers = {"origin": "https://any.example.org", "access-control-request-method": "PUT"}
        response = await self.request("OPTIONS", f"/{bucket}/any", headers=headers)
        return response.headers.get("access-control-allow-origin") in ("*", headers["origin"])


class SourceBucket:
    """A bucket at the source, or the part of it under `prefix`. All keys are relative to the prefix."""

    def __init__(self, service: SourceService, name: str, prefix: str = "") -> None:
        self.service, self.name, self.prefix = service, name, prefix

    @property
    def url(self) -> str:
        """The address of these objects. At Amazon it names the region, which the first request discovers."""
        return f"{self.service.endpoint_of(self.name)}/{self.name}/{self.prefix}"

    # -- listings

    def objects(self) -> AsyncIterator[list[SourceObject]]:
        """Yield all current objects, one page at a time. Raises DfsError if the listing fails."""
        return list_objects(self.service, self.name, self.prefix)

    def versions(self) -> AsyncIterator[list[SourceObject]]:
        """Yield the versions of each key as one list, oldest first. Raises DfsError if the listing fails."""
        return list_versions(self.service, self.name, self.prefix)

    async def is_present(self) -> bool:
        """Return False if the service says that the bucket does not exist."""
        try:
            await self.service.request("GET", f"/{self.name}", [("max-keys", "1")])
        except BucketGone:
            return False
        return True

    async def unfinished_uploads(self) -> list[str] | None:
        """Return the keys of some unfinished multipart uploads, or None if the access key may not list them."""
        if not (keys := await self._uploads("")):
            return keys
        for key in dict.fromkeys(keys):  # without a prefix, MinIO lists the uploads into all its buckets
            if found := await self._uploads(key):
                return found
        return []

    async def _uploads(self, prefix: str) -> list[str] | None:
        query = [("uploads", ""), ("prefix", self.prefix + prefix)]
        response = _definite(await self.service.request("GET", f"/{self.name}", query), "uploads")
        if response.status != 200:
            return None if response.status == 403 else []
        return [each.get("Key").removeprefix(self.prefix) for each in response.document(response.root).all("Upload")]

    # -- objects

    async def head(self, found: SourceObject) -> Response:
        """Return the object's headers with status 200, or the service's refusal. 404 means that it does not exist."""
        return await ObjectReader(self.service, self._path(found), found).head()

    async def exists(self, key: str, version_id: str = "", *, or_marker: bool = False) -> bool:
        """Return whether the object, or its version `version_id`, exists. Raises DfsError if that is not certain.

        With `or_marker`, a delete marker counts too.
        """
        response = await self.head(SourceObject(key, 0, "", 0, version_id=version_id))
        if response.status not in (200, 404):
            raise DfsError(response.error_message)
        return response.status == 200 or (or_marker and response.headers.get("x-amz-delete-marker") == "true")

    async def content(self, found: SourceObject) -> Content:
        """Start downloading an object.

        Raises ObjectGone if it does not exist, and DfsError if it cannot be read or does not have the listed size.
        Iterating over its blocks can raise these too.
        """
        return await ObjectReader(self.service, self._path(found), found).content()

    async def part_sizes(self, found: SourceObject, count: int) -> list[int]:
        """Return the sizes of the `count` parts of a multipart object, or [] if the service does not tell them."""
        return await ObjectReader(self.service, self._path(found), found).part_sizes(count)

    async def acl(self, found: SourceObject) -> Response:
        """Request the ACL of an object. The result has one of the statuses of `setting`."""
        query = [("acl", ""), *([("versionId", found.version_id)] if found.version_id else [])]
        return _definite(await self.service.request("GET", self._path(found), query, _TAGS_BYTES_MAX), "acl")

    async def is_public(self, key: str) -> bool:
        """Return whether the object can be read without an access key. Raises DfsError if the service does not say."""
        found = SourceObject(key, 0, "", 0)
        response = await ObjectReader(self.service.anonymous(), self._path(found), found).head()
        if response.status not in (200, 401, 403, 404):
            raise DfsError(response.error_message)
        return response.status == 200

    def _path(self, found: SourceObject) -> str:
        return f"/{self.name}/{self.prefix}{found.key}"

    async def tags(self, found: SourceObject, headers: Mapping[str, str]) -> str | None:
        """Return an object's tags, encoded as the S3 gateway stores them, or "" if it has none.

        `headers` are the object's response headers. Returns None if the service permanently denies access to the tags.
        Raises DfsError if they cannot be read at the moment.

        A missing `x-amz-tagging-count` header does not prove that there are no tags: Amazon sends it only to access
        keys that may read them (see HeadObject in its API reference). The tags are therefore requested anyway. The
        request names the version, because otherwise SeaweedFS takes seconds for an object that predates the versioning
        of its bucket.
        """
        uncounted = headers.get("x-amz-tagging-count", "0") == "0"
        if uncounted and headers.get("server", "").lower().startswith(_SENDS_TAG_COUNT):
            return ""
        version = found.version_id or headers.get("x-amz-version-id", "")  # MinIO sends no header for the id "null"
        query = [("tagging", ""), *([("versionId", version)] if version else [])]
        response = await self.service.request("GET", self._path(found), query, _TAGS_BYTES_MAX)
        # Some services ignore `?tagging` and send the object itself.
        is_object = response.status == 200 and response.root != "Tagging" and "etag" in response.headers
        if uncounted and (is_object or response.is_absent or response.is_unsupported):
            return ""
        if response.is_denied or response.is_unsupported:
            return None
        try:
            if len(response.body) > _TAGS_BYTES_MAX:
                raise DfsError("the response is too long")
            return written_tags(read_tags(response.document("Tagging"), "object"))
        except (DfsError, S3Error) as error:
            is_gone = response.is_absent and (await self.head(found)).status == 404
            raise (ObjectGone if is_gone else DfsError)(f"its tags cannot be read: {error}") from None

    # -- settings

    async def has_versions(self) -> bool:
        """Return whether versioning is or was enabled. Raises DfsError if the access key may not read that."""
        response = await self.setting("versioning")
        if response.is_denied:
            raise DfsError(f"the bucket's setting 'versioning' cannot be read: {response.error_message}")
        return response.status == 200 and bool(response.document(response.root).get("Status"))

    async def setting(self, what: str) -> Response:
        """Request the bucket subresource `what`, such as "cors". Raises DfsError unless the answer is definite.

        The status of the result is 200 for a well-formed document, 403 if the access key may not read the setting, 404
        if the bucket has none, and 501 if the service does not support it.
        """
        try:
            response = await self.service.request("GET", f"/{self.name}", [(what, "")])
            if what in ("cors", "lifecycle") and response.status == 404 and not response.body:
                await self.setting("location")  # Garage sends no error document; make sure that it was not a proxy
                return response
            return _definite(response, what)
        except SourceUnusable:
            raise
        except DfsError as error:
            raise DfsError(f"the bucket's setting {what!r} cannot be read: {error}") from None

    async def quota_bytes(self) -> int:
        """Return the bucket's MinIO quota in bytes, or 0 if there is none or the access key may not read it."""
        response = await self.service.request("GET", "/minio/admin/v3/get-bucket-quota", [("bucket", self.name)])
        quota = _json_object(response)
        if response.status != 200 and (response.code or (quota and "Code" in quota)):
            return 0
        size = None if quota is None or response.status != 200 else quota.get("quota") or quota.get("size", 0)
        if not isinstance(size, int):
            raise DfsError(f"the bucket's quota cannot be read: {response.error_message}")
        return size


def _definite(response: Response, what: str) -> Response:
    """Check the response to a request for the setting `what`, and give it one of the statuses of `setting`."""
    if response.is_denied:
        return response
    # Some services ignore a subresource that they do not know, and list the bucket.
    if response.is_unsupported or (response.status == 200 and response.root == "ListBucketResult"):
        return Response(501, response.headers)
    if response.is_absent or (response.status == 204 and not response.body):
        return response._replace(status=404)
    if response.status != 200 or response.root.lower() in ("error", "html"):
        raise DfsError(response.error_message)
    if what != "policy":
        response.document(_SETTING_ROOTS.get(what) or response.root or "XML")
    elif _json_object(response) is None:
        raise DfsError("the source sent an incomplete or malformed policy")
    return response


def _json_object(response: Response) -> dict[str, object] | None:
    try:
        parsed = json.loads(response.body)
    except (ValueError, RecursionError):
        return None
    return parsed if isinstance(parsed, dict) else None
