"""Carries out requests, whatever brought them: finds out what each is about, then who may do that, then does it."""

from __future__ import annotations

import dataclasses
from functools import partial

from dfs_core.client import Client
from dfs_core.gateway.acls import PUBLIC_READ, PUBLIC_WRITE, with_acl
from dfs_core.gateway.authorization import Rights
from dfs_core.gateway.bucket_stubs import BucketStubs
from dfs_core.gateway.buckets import READABLE, Buckets
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.lifecycle import Lifecycle
from dfs_core.gateway.listing import Listings
from dfs_core.gateway.multipart import Uploads
from dfs_core.gateway.object_lock import enables_locks
from dfs_core.gateway.objects import Objects
from dfs_core.gateway.operations import ACTIONS, BUCKET, OBJECT, SETTABLE
from dfs_core.gateway.public_access import Public
from dfs_core.gateway.request import Operation, S3Request, S3Response, access_denied
from dfs_core.gateway.request_scope import begin, reach_of, reached

_OF_MINIO = ("x-minio-force-delete", "x-minio-extract")  # delete all that is below; read files within a zip file
_METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE")


class Service:
    """The operations of the endpoint."""

    def __init__(self, client: Client) -> None:
        buckets = self.buckets = Buckets(client)
        self.lifecycle = Lifecycle(client, buckets, Listings(client, buckets))
        own = reached(client)
        self._listings = Listings(own, buckets)
        self._objects = Objects(own, buckets, self._listings)
        self._uploads = Uploads(own, buckets, self._objects)
        self._public = Public(client, buckets)
        self._rights = Rights(buckets, self._public, self._objects.find, self._uploads.asked)
        self.operations = {  # each needs the right that `ACTIONS` names
            **{(BUCKET, *each): operation for each, operation in self._of_buckets().items()},
            **{(OBJECT, *each): operation for each, operation in self._of_objects().items()},
        }

    def _of_buckets(self) -> dict[tuple[str, str], Operation]:
        buckets, public = self.buckets, self._public
        return {
            ("PUT", ""): self._create_bucket,
            ("HEAD", ""): buckets.head,
            ("DELETE", ""): self._delete_bucket,
            ("GET", ""): self._listings.objects,
            ("GET", "versions"): self._listings.versions,
            ("GET", "uploads"): self._uploads.list_all,
            ("POST", "delete"): self._objects.delete_many,
            ("GET", "acl"): public.get_acl,
            ("PUT", "acl"): self._set_acl,
            ("GET", "policy"): public.get_policy,
            ("PUT", "policy"): public.set_policy,
            ("DELETE", "policy"): public.delete_policy,
            ("GET", "policyStatus"): public.policy_status,
            ("PUT", "object-lock"): self._objects.locks.configure,
            ("PUT", "versioning"): buckets.set_versioning,
            **{("GET", what): partial(buckets.configuration, what=what) for what in READABLE},
            **{("PUT", what): partial(buckets.set_document, what=what) for what in SETTABLE},
            ("PUT", "ownershipControls"): partial(
                buckets.set_document, what="ownershipControls", check_now=public.check_ownership
            ),
            **{("DELETE", what): partial(buckets.delete_document, what=what) for what in SETTABLE},
            **BucketStubs(buckets).operations(),
        }

    def _of_objects(self) -> dict[tuple[str, str], Operation]:
        objects, uploads = self._objects, self._uploads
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

    async def carry_out(self, request: S3Request) -> S3Response:
        """S3Error: the request may not do this, or nobody can."""
        what, method = request.what, request.method
        if wanted := [name for name in _OF_MINIO if request.headers.get(name, "").lower() == "true"]:
            raise not_offered(wanted[0])
        if not request.bucket:
            if request.anyone is not None:
                raise access_denied()
            if method != "GET" or what:
                raise not_offered(f"{method} /{what and '?' + what}")
            return await self.buckets.list_all(request)
        kind = OBJECT if request.key else BUCKET
        operation = self.operations.get((kind, method, what))
        if operation is None or (kind, method, what) not in ACTIONS:
            if not request.may_itself(what):
                raise access_denied()
            if method not in _METHODS:
                raise S3Error("MethodNotAllowed", "The specified method is not allowed against this resource")
            raise not_offered(f"{method} {kind}{what and '?' + what}")
        begin(reach_of(request))
        if (headers := with_acl(request.headers)) is not request.headers:
            request = dataclasses.replace(request, headers=headers)
        return await operation(await self._rights.permitted(request, what))

    # -- operations that also change what everyone may do

    async def _create_bucket(self, request: S3Request) -> S3Response:
        """PUT /bucket"""
        answer = await self.buckets.create(request)
        if _is_public(request):
            await self._public.set_acl(request, request.headers["x-amz-acl"])
        if enables_locks(request):
            await self._objects.locks.enable(request.bucket)
        return answer

    async def _delete_bucket(self, request: S3Request) -> S3Response:
        """DELETE /bucket"""
        answer = await self.buckets.delete(request)
        await self._public.forget(request.bucket)
        return answer

    async def _put(self, request: S3Request) -> S3Response:
        """PUT /bucket/key"""
        if _is_public(request):
            await self._public.allow_object(request)
        return await (self._objects.put if request.source is None else self._objects.copy)(request)

    async def _begin_upload(self, request: S3Request) -> S3Response:
        """POST /bucket/key?uploads"""
        if _is_public(request):
            await self._public.allow_object(request)
        return await self._uploads.create(request)

    async def _set_acl(self, request: S3Request) -> S3Response:
        """PUT /bucket?acl and /bucket/key?acl"""
        acl = await self._public.wanted_acl(request)
        if not request.key:
            return await self._public.set_acl(request, acl)
        if acl != "private":
            await self._public.allow_object(request)
        return await self._objects.set_acl(request, acl)


def _is_public(request: S3Request) -> bool:
    return request.headers.get("x-amz-acl") in (PUBLIC_READ, PUBLIC_WRITE)
