"""Who may do what: decided for each request before it is carried out.

An access key may do what its own limits allow, what the bucket's policy allows it, and what everyone may do. What a
policy forbids is forbidden to all of them.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime
from functools import partial

from dfs_core.client import KeyEntry
from dfs_core.gateway.buckets import Bucket, Buckets
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import Source, copy_source
from dfs_core.gateway.operations import ACTIONS, BUCKET, OBJECT
from dfs_core.gateway.policy import EXISTING_TAG, REQUEST_TAG, VERSIONED, Policy
from dfs_core.gateway.public_access import Public, rules_of
from dfs_core.gateway.request import Granted, S3Request, access_denied
from dfs_core.gateway.tags import tags_of

_BY_HEADER = {  # an action, a header that goes with it, and what else its sender must be allowed to do
    ("putobject", "x-amz-acl"): "putobjectacl",
    ("putobject", "x-amz-tagging"): "putobjecttagging",
    ("putobject", "x-amz-object-lock-mode"): "putobjectretention",
    ("putobject", "x-amz-object-lock-legal-hold"): "putobjectlegalhold",
    ("createbucket", "x-amz-acl"): "putbucketacl",  # also if the bucket is there already
    ("createbucket", "x-amz-bucket-object-lock-enabled"): "putbucketobjectlockconfiguration",
}


def actions_of(request: S3Request, what: str, version_id: str = "") -> list[str]:
    """The actions that a request needs, as policies name them. `what`: its subresource."""
    action = ACTIONS[OBJECT if request.key else BUCKET, request.method, what]
    more = []
    if what != "uploadId":
        more = [other for (of, header), other in _BY_HEADER.items() if of == action and header in request.headers]
    if request.headers.get("x-amz-bypass-governance-retention", "").lower() == "true":
        more.append("bypassgovernanceretention")
    return [VERSIONED.get(action, action) if version_id else action, *more]


class Rights:
    def __init__(
        self,
        buckets: Buckets,
        public: Public,
        find: Callable[[Bucket, str, str], Awaitable[KeyEntry]],
        asked: Callable[[S3Request], Awaitable[Mapping[str, str]]],
    ) -> None:
        """`find`: the version of a key with an id. `asked`: the headers with which an upload in parts was begun."""
        self._buckets, self._public, self._find, self._asked = buckets, public, find, asked

    async def permitted(self, request: S3Request, what: str) -> S3Request:
        """The request with the rights that it is carried out with. S3Error: it may not. `what`: its subresource."""
        own = request.may_itself(what)
        if what == "policy" and dataclasses.replace(request, method="PUT").may_itself(what):
            return request  # whatever the policy says: otherwise nobody could remove a wrong one
        policy = await self._policy(request.bucket)
        if policy is not None:
            allowed = await self._judged(request, what, policy, own=own)
        else:
            allowed = request if own else await self._public.as_anyone(request)
        if source := request.source:  # it uses no version but the source's
            allowed = dataclasses.replace(allowed, seen=await self._check_source(request, source))
        return allowed

    async def _policy(self, name: str) -> Policy | None:
        """S3Error: a newer release has set it, and this one cannot enforce it."""
        try:
            bucket = await self._buckets.get(name)
        except S3Error:  # there is no such bucket, as the operation will say
            return None
        return rules_of(bucket)

    async def _judged(self, request: S3Request, what: str, policy: Policy, *, own: bool) -> S3Request:
        if what == "delete" and not request.key:
            return await self._each_deletion(request, policy)
        actions = actions_of(request, what, request.query.get("versionId", ""))
        headers = request.headers
        if what == "uploadId" and policy.asks_for(request.user, actions[0], "s3:"):
            headers = {**headers, **await self._asked(request)}
        version_id = request.query.get("versionId", "")
        allowed, seen = await self._allows(request, policy, actions, (request.bucket, request.key, version_id), headers)
        if allowed is False:
            raise access_denied()
        if own:
            return dataclasses.replace(request, seen=seen) if seen else request
        if allowed:
            return dataclasses.replace(request, access=Granted(request.access.name), anyone=None, seen=seen)
        return await self._public.as_anyone(request)

    async def _allows(
        self,
        request: S3Request,
        policy: Policy,
        actions: Iterable[str],
        target: tuple[str, str, str],
        headers: Mapping[str, str],
    ) -> tuple[bool | None, frozenset[int]]:
        """Of a policy about the version `target`: True if it allows all actions, False if it forbids one.

        With it the version whose tags counted: another one could have other tags.
        """
        bucket, key, version_id = target
        tags: Mapping[str, str] = {}
        seen: frozenset[int] = frozenset()
        if any(policy.asks_for(request.user, action, EXISTING_TAG) for action in actions):
            try:
                entry = await self._find(await self._buckets.get(bucket), key, version_id)
            except S3Error:
                seen = frozenset((0,))
            else:
                tags, seen = tags_of(entry.attributes), frozenset((entry.version,))
        public = await self._public.has_rules(bucket)
        fact = partial(_fact, request, headers, tags)
        return _together(policy.judge(request.user, each, key, fact, public=public) for each in actions), seen

    async def _each_deletion(self, request: S3Request, policy: Policy) -> S3Request:
        """The keys are in the body, so each is judged when it is deleted."""
        public = await self._public.has_rules(request.bucket)
        fact = partial(_fact, request, request.headers, {})
        try:
            as_anyone = (await self._public.as_anyone(request)).deletes
        except S3Error:
            as_anyone = None

        def may_delete(key: str, version_id: str) -> bool:
            one = dataclasses.replace(request, method="DELETE", key=key, query={"versionId": version_id})
            actions = actions_of(one, "", version_id)
            allowed = _together(policy.judge(request.user, each, key, fact, public=public) for each in actions)
            if allowed is None:
                return one.may_itself("") or (as_anyone is not None and as_anyone(key, version_id))
            return allowed

        return dataclasses.replace(request, deletes=may_delete)

    async def _check_source(self, request: S3Request, source: Source) -> frozenset[int]:
        """S3Error: whoever copies may not read the source. Returns the versions whose tags counted."""
        bucket, key, version_id = source
        query = {"versionId": version_id} if version_id else {}
        reading = dataclasses.replace(request, method="GET", bucket=bucket, key=key, query=query)
        own, policy = reading.may_itself(""), await self._policy(bucket)
        seen: frozenset[int] = frozenset()
        allowed = None
        if policy is not None:
            actions = actions_of(reading, "", version_id)[:1]
            allowed, seen = await self._allows(reading, policy, actions, (bucket, key, version_id), request.headers)
        if allowed is False:
            raise access_denied()
        if not own and allowed is None and "READ" not in ((await self._public.as_anyone(reading)).anyone or ()):
            raise access_denied()
        return seen


def _together(answers: Iterable[bool | None]) -> bool | None:
    found = set(answers)
    return False if False in found else None if None in found else True


def _fact(request: S3Request, headers: Mapping[str, str], tags: Mapping[str, str], name: str) -> str | None:
    """What a request has of that which a condition asks for; None: nothing. `tags`: of the object."""
    kind, slash, tag = name.partition("/")
    if kind + slash == EXISTING_TAG:
        return tags.get(tag)
    if kind + slash == REQUEST_TAG:
        return tags_of(headers).get(tag)
    if name == "s3:x-amz-copy-source":
        return "/".join(copy_source(headers[name[3:]])[:2]) if name[3:] in headers else None
    if name.startswith("s3:x-amz-"):
        return headers.get(name[3:])
    if name in _IN_QUERY:  # a listing without them is the same as one with these values
        return request.query.get(name[3:]) or _IN_QUERY[name]
    if name == "aws:currenttime":
        return datetime.now(UTC).isoformat()
    if name == "aws:securetransport":
        return str(request.peer.secure).lower()
    if name == "aws:sourceip":
        return request.peer.address.removeprefix("::ffff:") or None  # IPv4, on a socket for both
    return headers.get({"aws:referer": "referer", "aws:useragent": "user-agent"}[name])


_IN_QUERY = {"s3:prefix": "", "s3:delimiter": "", "s3:max-keys": "1000"}
