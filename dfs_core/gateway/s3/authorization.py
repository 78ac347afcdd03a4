"""Authorize each S3 request before it is executed.

A request is allowed if the permissions of its access key, the bucket policy or the bucket's public access allow it. An
explicit Deny in the bucket policy overrides all three. An access key with policies of its own (`key_policy.py`) never
gets more than these allow, and only in the buckets that admit it (`model/s3/imported_keys.py`).
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime
from functools import partial

from dfs_core.client import KeyEntry
from dfs_core.gateway.s3 import key_policy
from dfs_core.gateway.s3.buckets import Bucket, Buckets
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import CopySource, copy_source
from dfs_core.gateway.s3.object_lock import enables_locks
from dfs_core.gateway.s3.operation_table import ACTIONS, BUCKET, OBJECT
from dfs_core.gateway.s3.policy import EXISTING_TAG, REQUEST_TAG, VERSIONED, Policy
from dfs_core.gateway.s3.public_access import PublicAccess, bucket_policy
from dfs_core.gateway.s3.request import GrantedAccess, S3Request, access_denied, prefixes_in
from dfs_core.gateway.s3.tags import tags_of

_HEADER_ACTIONS = {  # (action, request header) -> the additional action that the header requires
    ("putobject", "x-amz-acl"): "putobjectacl",
    ("putobject", "x-amz-tagging"): "putobjecttagging",
    ("putobject", "x-amz-object-lock-mode"): "putobjectretention",
    ("putobject", "x-amz-object-lock-legal-hold"): "putobjectlegalhold",
    ("createbucket", "x-amz-acl"): "putbucketacl",
    ("createbucket", "x-amz-bucket-object-lock-enabled"): "putbucketobjectlockconfiguration",
}


def actions_of(request: S3Request, subresource: str, version_id: str = "") -> list[str]:
    """Return the policy actions, such as "putobject", that a request needs permission for. The main action is first."""
    action = ACTIONS[OBJECT if request.key else BUCKET, request.method, subresource]
    more = []
    if subresource != "uploadId":
        more = [other for (of, header), other in _HEADER_ACTIONS.items() if of == action and header in request.headers]
    if request.headers.get("x-amz-bypass-governance-retention", "").lower() == "true":
        more.append("bypassgovernanceretention")
    return [VERSIONED.get(action, action) if version_id else action, *more]


class Authorizer:
    """Authorizes S3 requests against the access key's permissions, the bucket policy and public access."""

    def __init__(
        self,
        buckets: Buckets,
        public_access: PublicAccess,
        find: Callable[[Bucket, str, str], Awaitable[KeyEntry]],
        initial_headers: Callable[[S3Request], Awaitable[Mapping[str, str]]],
    ) -> None:
        """Create an authorizer with two lookup functions.

        `find` returns the object version for a bucket, a key and a version id. `initial_headers` takes a request that
        is part of a multipart upload, and returns the headers with which that upload was created.
        """
        self._buckets, self._public_access, self._find, self._initial_headers = (
            buckets,
            public_access,
            find,
            initial_headers,
        )

    async def authorize(self, request: S3Request, subresource: str) -> S3Request:
        """Authorize a request, and return it with the permissions under which it must be executed.

        Raises S3Error if access is denied.
        """
        if request.access.can == "policy":
            return await self._authorize_with_key_policy(request, subresource)
        key_allows = request.key_allows(subresource) or _is_plain_create_bucket(request, subresource)
        if subresource == "policy" and dataclasses.replace(request, method="PUT").key_allows(subresource):
            return request  # ignore the policy, or a faulty policy could never be removed
        policy = await self._policy(request.bucket)
        if policy is not None:
            allowed = await self._apply_policy(request, subresource, policy, key_allows=key_allows)
        else:
            allowed = request if key_allows else await self._as_anyone(request)
        if source := request.source:  # a copy reads only the source, so the version restriction is the source's
            allowed = dataclasses.replace(allowed, allowed_versions=await self._check_source(request, source))
        return allowed

    def visible_buckets(self, request: S3Request) -> Callable[[str], Awaitable[bool]]:
        """Return the test for the buckets that ListBuckets shows. Raises S3Error if the access key may not list any."""
        access = request.access
        if access.can == "policy" and not key_policy.may_list_buckets(request):
            raise access_denied()
        if access.can == "write-only" and not access.bucket:
            raise access_denied()

        async def is_shown(name: str) -> bool:
            if access.can != "policy":
                return bool(prefixes_in(access, name))
            return key_policy.shows_bucket(request, name) and _admits(await self._buckets.find(name), request)

        return is_shown

    async def _check_admitted(self, request: S3Request, subresource: str) -> None:
        """Raise S3Error unless the request's bucket, and that of a copy's source, admit its imported access key.

        A missing bucket is reported here, because a private folder may have its name when the operation looks again.
        """
        creates_bucket = (request.method, request.key, subresource) == ("PUT", "", "")
        if creates_bucket and await self._buckets.find(request.bucket, refresh=True) is None:
            return
        for name in (request.bucket, *([source.bucket] if (source := request.source) else [])):
            if not _admits(await self._buckets.get(name), request):
                raise access_denied()

    async def _authorize_with_key_policy(self, request: S3Request, subresource: str) -> S3Request:
        """Apply the access key's own policies, and then the bucket policy, which can only deny more."""
        deletes_many = subresource == "delete" and not request.key
        if not deletes_many and not key_policy.allows_request(request, subresource):
            raise access_denied()
        if (source := request.source) and not key_policy.allows_request(_reading(request, source), ""):
            raise access_denied()
        await self._check_admitted(request, subresource)
        allowed = await self.authorize(
            dataclasses.replace(request, access=GrantedAccess(request.access.name)), subresource
        )
        if not deletes_many:
            return allowed
        by_bucket = allowed.delete_check or allowed.may_delete

        def may_delete(key: str, version_id: str) -> bool:
            return key_policy.allows_request(_deleting(request, key, version_id), "") and by_bucket(key, version_id)

        return dataclasses.replace(allowed, delete_check=may_delete)

    async def _policy(self, name: str) -> Policy | None:
        """Return the bucket's policy, or None if there is no policy to evaluate.

        Raises S3Error if a newer release set a policy that this release cannot enforce.
        """
        try:
            bucket = await self._buckets.get(name)
        except S3Error:  # the bucket does not exist; the operation itself will report that
            return None
        return bucket_policy(bucket)

    async def _apply_policy(
        self, request: S3Request, subresource: str, policy: Policy, *, key_allows: bool
    ) -> S3Request:
        if subresource == "delete" and not request.key:
            return await self._with_delete_check(request, policy)
        actions = actions_of(request, subresource, request.query.get("versionId", ""))
        headers = request.headers
        if subresource == "uploadId" and policy.tests_key(request.user, actions[0], "s3:"):
            headers = {**headers, **await self._initial_headers(request)}
        version_id = request.query.get("versionId", "")
        allowed, versions = await self._evaluate(
            request, policy, actions, (request.bucket, request.key, version_id), headers
        )
        if allowed is False:
            raise access_denied()
        if key_allows:
            return dataclasses.replace(request, allowed_versions=versions) if versions else request
        if allowed:
            return dataclasses.replace(
                request, access=GrantedAccess(request.access.name), public_kinds=None, allowed_versions=versions
            )
        return await self._as_anyone(request)

    async def _as_anyone(self, request: S3Request) -> S3Request:
        """Authorize a request that its access key does not allow by the bucket's public access."""
        try:
            return await self._public_access.authorize_anonymous(request)
        except S3Error as error:
            if error.code != "AccessDenied":
                raise
            if request.method == "HEAD" and request.names_own_folder:  # rclone tests this first, and ends at a 403
                raise S3Error("NoSuchKey", "The specified key does not exist") from None
            raise request.denial(request.key) from None

    async def _evaluate(
        self,
        request: S3Request,
        policy: Policy,
        actions: Iterable[str],
        target: tuple[str, str, str],
        headers: Mapping[str, str],
    ) -> tuple[bool | None, frozenset[int]]:
        """Evaluate `policy` for `actions` on `target`, which is (bucket, key, version id).

        Returns a decision and a set of versions. The decision is True if all actions are allowed, False if any is
        denied, and None otherwise. If the policy tests the object's tags, the set holds the version whose tags were
        read (0 if there was no object). The decision is valid only for that version, because another may have different
        tags.
        """
        bucket, key, version_id = target
        tags: Mapping[str, str] = {}
        versions: frozenset[int] = frozenset()
        if request.object_tags is not None:
            tags = request.object_tags
        elif any(policy.tests_key(request.user, action, EXISTING_TAG) for action in actions):
            try:
                entry = await self._find(await self._buckets.get(bucket), key, version_id)
            except S3Error:
                versions = frozenset((0,))
            else:
                tags, versions = tags_of(entry.attributes), frozenset((entry.version,))
        public = await self._public_access.policy_grants_active(bucket)
        value_of = partial(_condition_value, request, headers, tags)
        return _combine(policy.evaluate(request.user, each, key, value_of, public=public) for each in actions), versions

    async def _with_delete_check(self, request: S3Request, policy: Policy) -> S3Request:
        """Return a DeleteObjects request with a callback that authorizes each key separately.

        The keys are in the request body, which has not been read yet.
        """
        public = await self._public_access.policy_grants_active(request.bucket)
        value_of = partial(_condition_value, request, request.headers, {})
        try:
            as_anyone = (await self._public_access.authorize_anonymous(request)).delete_check
        except S3Error:
            as_anyone = None

        def may_delete(key: str, version_id: str) -> bool:
            one = _deleting(request, key, version_id)
            actions = actions_of(one, "", version_id)
            allowed = _combine(policy.evaluate(request.user, each, key, value_of, public=public) for each in actions)
            if allowed is None:
                return one.key_allows("") or (as_anyone is not None and as_anyone(key, version_id))
            return allowed

        return dataclasses.replace(request, delete_check=may_delete)

    async def _check_source(self, request: S3Request, source: CopySource) -> frozenset[int]:
        """Check that the requester may read the source of a copy. Raises S3Error if access is denied.

        If the bucket policy tested the source's tags, returns a set with the number of the version that was tested.
        Otherwise returns an empty set.
        """
        bucket, key, version_id = source
        reading = _reading(request, source)
        key_allows, policy = reading.key_allows(""), await self._policy(bucket)
        versions: frozenset[int] = frozenset()
        allowed = None
        if policy is not None:
            actions = actions_of(reading, "", version_id)[:1]
            allowed, versions = await self._evaluate(
                reading, policy, actions, (bucket, key, version_id), request.headers
            )
        if allowed is False:
            raise access_denied()
        if (
            not key_allows
            and allowed is None
            and "READ" not in ((await self._public_access.authorize_anonymous(reading)).public_kinds or ())
        ):
            raise access_denied()
        return versions


def _admits(bucket: Bucket | None, request: S3Request) -> bool:
    return bucket is not None and bucket.imported_keys.includes(request.access.name)


def _reading(request: S3Request, source: CopySource) -> S3Request:
    """Return the GetObject request that a copy implies."""
    query = {"versionId": source.version_id} if source.version_id else {}
    return dataclasses.replace(request, method="GET", bucket=source.bucket, key=source.key, query=query)


def _deleting(request: S3Request, key: str, version_id: str) -> S3Request:
    """Return the DeleteObject request for one entry of a DeleteObjects request."""
    return dataclasses.replace(request, method="DELETE", key=key, query={"versionId": version_id})


def _is_plain_create_bucket(request: S3Request, subresource: str) -> bool:
    """Return whether this is a CreateBucket that cannot change an existing bucket, by a key that may write into it.

    rclone sends it before an upload, so keys with a prefix or without deletions must be able to send it.
    If the bucket does not exist, `S3Request.check_new_bucket` decides.
    """
    return (
        (request.method, request.key, subresource) == ("PUT", "", "")
        and request.headers.get("x-amz-acl", "private") in ("", "private")
        and not enables_locks(request)
        and not request.access.read_only
        and dataclasses.replace(request, method="HEAD").key_allows("")
    )


def _combine(decisions: Iterable[bool | None]) -> bool | None:
    found = set(decisions)
    return False if False in found else None if None in found else True


def _condition_value(request: S3Request, headers: Mapping[str, str], tags: Mapping[str, str], name: str) -> str | None:
    """Return the request's value for the policy condition key `name`, or None if it has no value.

    `tags` are the tags of the existing object.
    """
    kind, slash, tag = name.partition("/")
    if kind + slash == EXISTING_TAG:
        return tags.get(tag)
    if kind + slash == REQUEST_TAG:
        return tags_of(headers).get(tag)
    if name == "s3:x-amz-copy-source":
        return "/".join(copy_source(headers[name[3:]])[:2]) if name[3:] in headers else None
    if name.startswith("s3:x-amz-"):
        return headers.get(name[3:])
    if name in _QUERY_DEFAULTS:  # a listing that omits one of these parameters gets its default
        return request.query.get(name[3:]) or _QUERY_DEFAULTS[name]
    if name == "aws:currenttime":
        return datetime.now(UTC).isoformat()
    if name == "aws:principaltype":
        return "User" if request.user else "Anonymous"
    if name == "aws:securetransport":
        return str(request.peer.secure).lower()
    if name == "aws:sourceip":
        return request.peer.ip
    return headers.get({"aws:referer": "referer", "aws:useragent": "user-agent"}[name])


_QUERY_DEFAULTS = {"s3:prefix": "", "s3:delimiter": "", "s3:max-keys": "1000"}
