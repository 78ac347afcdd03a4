"""Dispatch S3 requests, independently of HTTP.

For each request, find the operation and the keys that it may touch, authorize it, and then execute it.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable
from functools import partial

from dfs_core.client import Client, QuotaExceeded
from dfs_core.client.connections.acting_key import act_for
from dfs_core.gateway.s3.acls import PUBLIC_READ, PUBLIC_WRITE, as_private, asks_for_grants, with_acl
from dfs_core.gateway.s3.authorization import Authorizer
from dfs_core.gateway.s3.bucket_stubs import BucketStubs
from dfs_core.gateway.s3.buckets import NULL, READABLE, Buckets
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.gateway.s3.key_mapping import SIGNER, TOP_LEVEL, object_key
from dfs_core.gateway.s3.lifecycle import Lifecycle
from dfs_core.gateway.s3.listing import Listings
from dfs_core.gateway.s3.multipart import MultipartUploads
from dfs_core.gateway.s3.null_markers import NullMarkers
from dfs_core.gateway.s3.object_lock import LOCK_ENABLED, enables_locks
from dfs_core.gateway.s3.objects import Objects
from dfs_core.gateway.s3.operation_table import ACTIONS, BUCKET, OBJECT, SETTABLE
from dfs_core.gateway.s3.public_access import PublicAccess
from dfs_core.gateway.s3.quotas import EarlyQuotaCheck, disclose
from dfs_core.gateway.s3.request import Operation, S3Request, S3Response, access_denied
from dfs_core.gateway.s3.request_object_scope import Scope, scope_of, scoped_client, set_scope

_MINIO_HEADERS = ("x-minio-force-delete", "x-minio-extract")  # MinIO: recursive delete; read inside zip files
_FROM_CACHE = ("", "delete", "location", "uploads", "versions")  # subresources that may use a cached bucket
_METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE")


class S3Dispatcher:
    """Routes each S3 request to the handler of its operation, after authorizing it."""

    def __init__(self, client: Client, *, sends_md5s: bool = False) -> None:
        """Only with `sends_md5s` does rclone get the MD5s that ETags lack. Over WebDAV, it would not use them."""
        buckets = self.buckets = Buckets(client)
        self.lifecycle = Lifecycle(client, buckets, Listings(client, buckets))
        scoped = scoped_client(client)
        self._listings = Listings(scoped, buckets)
        self._public_access = PublicAccess(client, buckets)
        self.objects = Objects(
            scoped,
            buckets,
            self._listings,
            self._public_access,
            NullMarkers(client),
            EarlyQuotaCheck(client),
            sends_md5s,
        )
        self.uploads = MultipartUploads(scoped, buckets, self.objects)
        self._authorizer = Authorizer(buckets, self._public_access, self.objects.find, self.uploads.initial_headers)
        self.operations = {  # each requires the policy action listed in `ACTIONS`
            **{(BUCKET, *each): operation for each, operation in self._bucket_operations().items()},
            **{(OBJECT, *each): operation for each, operation in self._object_operations().items()},
        }

    def _bucket_operations(self) -> dict[tuple[str, str], Operation]:
        buckets, public = self.buckets, self._public_access
        return {
            ("PUT", ""): self._create_bucket,
            ("HEAD", ""): buckets.head,
            ("DELETE", ""): self._delete_bucket,
            ("GET", ""): self._listings.objects,
            ("GET", "versions"): self._listings.versions,
            ("GET", "uploads"): self.uploads.list_all,
            ("POST", "delete"): self.objects.delete_many,
            ("GET", "acl"): public.get_acl,
            ("PUT", "acl"): self._set_acl,
            ("GET", "policy"): public.get_policy,
            ("PUT", "policy"): public.set_policy,
            ("DELETE", "policy"): public.delete_policy,
            ("GET", "policyStatus"): public.policy_status,
            ("PUT", "object-lock"): self.objects.locks.configure,
            ("PUT", "versioning"): buckets.set_versioning,
            **{
                ("GET", subresource): partial(buckets.configuration, subresource=subresource)
                for subresource in READABLE
            },
            **{
                ("PUT", subresource): partial(buckets.set_document, subresource=subresource) for subresource in SETTABLE
            },
            ("PUT", "ownershipControls"): partial(
                buckets.set_document, subresource="ownershipControls", check_now=public.check_ownership
            ),
            **{
                ("DELETE", subresource): partial(buckets.delete_document, subresource=subresource)
                for subresource in SETTABLE
            },
            **BucketStubs(buckets).operations(),
        }

    def _object_operations(self) -> dict[tuple[str, str], Operation]:
        objects, uploads = self.objects, self.uploads
        return {
            ("GET", ""): objects.get,
            ("HEAD", ""): objects.get,
            ("PUT", ""): self._put,
            ("DELETE", ""): objects.delete,
            ("GET", "attributes"): objects.attributes,
            ("POST", "uploads"): self._begin_upload,
            ("PUT", "uploadId"): uploads.put_part,
            ("POST", "uploadId"): uploads.complete,
            ("DELETE", "uploadId"): uploads.abort,
            ("GET", "uploadId"): uploads.list_parts,
            ("POST", "restore"): objects.restore,
            ("GET", "acl"): objects.get_acl,
            ("PUT", "acl"): self._set_acl,
            ("GET", "tagging"): objects.get_tagging,
            ("PUT", "tagging"): objects.set_tagging,
            ("DELETE", "tagging"): objects.set_tagging,
            ("GET", "retention"): objects.locks.get_retention,
            ("PUT", "retention"): objects.locks.put_retention,
            ("GET", "legal-hold"): objects.locks.get_hold,
            ("PUT", "legal-hold"): objects.locks.put_hold,
        }

    async def execute(self, request: S3Request) -> S3Response:
        """Authorize and execute a request. Raises S3Error if it is denied, is not supported, or fails."""
        act_for(request.access.name)
        subresource, method = request.subresource, request.method
        if unsupported := [name for name in _MINIO_HEADERS if request.headers.get(name, "").lower() == "true"]:
            raise not_implemented(unsupported[0])
        if not request.bucket:
            if request.public_kinds is not None:
                raise access_denied()
            if method != "GET" or subresource:
                raise not_implemented(f"{method} /{subresource and '?' + subresource}")
            return await self.buckets.list_all(request, self.visible_buckets(request))
        if request.bucket == TOP_LEVEL:
            return await self._get_top_level(request)
        kind = OBJECT if request.key else BUCKET
        operation = self.operations.get((kind, method, subresource))
        if operation is None or (kind, method, subresource) not in ACTIONS:
            if not request.key_allows(subresource):
                raise access_denied()
            if method not in _METHODS:
                raise S3Error("MethodNotAllowed", "The specified method is not allowed against this resource")
            raise not_implemented(f"{method} {kind}{subresource and '?' + subresource}")
        if kind == BUCKET and (method == "HEAD" or subresource not in _FROM_CACHE):
            self.buckets.invalidate(request.bucket)  # the bucket itself is the subject, so its state must be current
        scope = scope_of(request)
        scope.is_taken_away = partial(self._is_taken_away, request)
        set_scope(scope)
        if subresource != "acl" and asks_for_grants(request.headers) and await self._ignores_acl_headers(request):
            request = dataclasses.replace(request, headers=as_private(request.headers))
        if (headers := with_acl(request.headers)) is not request.headers:
            request = dataclasses.replace(request, headers=headers)
        response = await self._disclosing(request, operation(await self._authorizer.authorize(request, subresource)))
        if response.later is not None:
            response.later = self._disclosing(request, response.later)
        return response

    async def _disclosing(self, request: S3Request, work: Awaitable[S3Response]) -> S3Response:
        try:
            return await work
        except QuotaExceeded as error:
            await disclose(error, partial(self._may_list, request))
            raise

    async def _may_list(self, request: S3Request, folder: str) -> bool:
        """Return whether the access key of `request` may list all of a folder in the request's bucket."""
        query = {"prefix": object_key(f"{folder}/")}
        listing = dataclasses.replace(request, method="GET", key="", query=query)
        try:
            return (await self._authorizer.authorize(listing, "")).public_kinds is None
        except S3Error:
            return False

    async def authorize(self, request: S3Request) -> S3Request:
        """Authorize a request of the drive, and limit `objects` and `uploads` to its keys in the current task.

        Returns the request with the permissions under which it must be executed. Raises S3Error if it is denied.
        """
        set_scope(scope_of(request))
        return await self._authorizer.authorize(request, request.subresource)

    async def _is_taken_away(self, request: S3Request, old_key: str, latest_key: str) -> bool:
        """Return whether the sender of `request` may read a moved file under its old name, but not under its latest."""
        if await self._may_read(request, latest_key.partition("/")[0], object_key(latest_key)):
            return False
        if request.key and request.method != "DELETE":  # the old version's own tags or ACL may allow this request
            return True
        return await self._may_read(request, request.bucket, object_key(old_key))

    async def _may_read(self, request: S3Request, bucket: str, key: str) -> bool:
        """Return whether the sender of `request` may read an object or its versions."""
        for query in ({}, {"versionId": NULL}):
            reading = dataclasses.replace(request, method="GET", bucket=bucket, key=key, query=query)
            try:
                allowed = await asyncio.create_task(self.authorize(reading))  # the caller's task keeps its scope
            except S3Error as error:
                if error.status not in (403, 404):
                    raise
                continue
            if allowed.public_kinds is None or "READ" in allowed.public_kinds:
                return True
        return False

    def visible_buckets(self, request: S3Request) -> Callable[[str], Awaitable[bool]]:
        """Return the test for the buckets that ListBuckets shows. Raises S3Error if the access key may not list any."""
        return self._authorizer.visible_buckets(request)

    async def _ignores_acl_headers(self, request: S3Request) -> bool:
        """Return whether the access key or the bucket came from MinIO.

        MinIO ignores these headers, so a program may always have sent public-read for files that must stay private.
        """
        if request.access.can == "policy":
            return True
        bucket = await self.buckets.find(request.bucket)
        return bucket is not None and bucket.ignores_acl_headers

    async def _get_top_level(self, request: S3Request) -> S3Response:
        """Serve the shared URL of a file that is in no folder, and therefore in no bucket.

        Only the access key that signs shared URLs may read such a file.
        """
        if request.user != SIGNER:
            raise access_denied()
        authorize_top_level(request)
        return await self.objects.get_top_level(request)

    # -- operations that can also change public access

    async def _create_bucket(self, request: S3Request) -> S3Response:
        """Handle CreateBucket (PUT /bucket), including a public ACL and Object Lock if they are requested.

        An existing bucket keeps its ACL: rclone sends this request before an upload, with the ACL meant for the file.
        """
        is_new = await self.buckets.create(request, LOCK_ENABLED if enables_locks(request) else "")
        if is_new and _is_public(request):
            await self._public_access.set_acl(request, request.headers["x-amz-acl"])
        return S3Response(headers={"location": f"/{request.bucket}"})

    async def _delete_bucket(self, request: S3Request) -> S3Response:
        """Handle DeleteBucket (DELETE /bucket), and revoke the bucket's public permissions."""
        response = await self.buckets.delete(request)
        await self._public_access.revoke_all(request.bucket)
        return response

    async def _put(self, request: S3Request) -> S3Response:
        """Handle PutObject and CopyObject (PUT /bucket/key)."""
        if _is_public(request):
            request = await self._public_access.allow_object(request)
        return await (self.objects.put if request.source is None else self.objects.copy)(request)

    async def _begin_upload(self, request: S3Request) -> S3Response:
        """Handle CreateMultipartUpload (POST /bucket/key?uploads)."""
        if _is_public(request):
            request = await self._public_access.allow_object(request)
        return await self.uploads.create(request)

    async def _set_acl(self, request: S3Request) -> S3Response:
        """Handle PutBucketAcl (PUT /bucket?acl) and PutObjectAcl (PUT /bucket/key?acl)."""
        acl = await self._public_access.requested_acl(request)
        if not request.key:
            return await self._public_access.set_acl(request, acl)
        if acl != "private":
            request = await self._public_access.allow_object(request)
        return await self.objects.set_acl(request, acl)


def _is_public(request: S3Request) -> bool:
    return request.headers.get("x-amz-acl") in (PUBLIC_READ, PUBLIC_WRITE)


def authorize_top_level(request: S3Request) -> None:
    """Let the current task read the current version of a file that is in no bucket. Raises S3Error for anything else.

    A key with a slash is refused, because it would bypass the policy of its bucket.
    """
    is_plain_read = request.method in ("GET", "HEAD") and not request.subresource
    is_top_level = bool(request.key) and "/" not in request.key and "versionId" not in request.query
    if not (is_plain_read and is_top_level and request.key_allows("")):
        raise access_denied()
    set_scope(Scope(reads=[request.key]))
