"""Evaluate the policies of an access key that was imported from MinIO with its user's permissions.

Such a key must never be allowed a request that MinIO denied. Actions, resources and conditions therefore have the
meaning that they have in MinIO (`minio_rules.py`), and the stricter one where releases of MinIO differ or MinIO lacks
the operation.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable
from datetime import UTC, datetime

from dfs_core.client import KeyStatement
from dfs_core.gateway.s3.minio_rules import HEADER_KEYS, checks_of, denied_with
from dfs_core.gateway.s3.object_lock import enables_locks
from dfs_core.gateway.s3.operation_table import ACTIONS, BUCKET, OBJECT
from dfs_core.gateway.s3.policy import VERSIONED, Statement, read_conditions, wildcard_match
from dfs_core.gateway.s3.request import S3Request

CONDITION_KEYS = frozenset(
    (
        "aws:currenttime",
        "aws:referer",
        "aws:securetransport",
        "aws:sourceip",
        "aws:useragent",
        "s3:delimiter",
        "s3:prefix",
    )
)
LIST_BUCKETS = "listallmybuckets"
KNOWN_ACTIONS = frozenset(
    (*ACTIONS.values(), *VERSIONED.values(), LIST_BUCKETS, "bypassgovernanceretention"),
)
_UPLOAD_HEADERS = {  # header of an upload -> the action that it also needs
    "x-amz-object-lock-mode": "putobjectretention",
    "x-amz-object-lock-legal-hold": "putobjectlegalhold",
}


def allows_request(request: S3Request, subresource: str) -> bool:
    """Return whether the key's policies allow a request, apart from the source of a copy."""
    action = ACTIONS[OBJECT if request.key else BUCKET, request.method, subresource]
    if request.query.get("versionId"):
        action = VERSIONED.get(action, action)
    checks = checks_of(action)
    if any(_is_denied(request, each) for each in denied_with(action)):
        return False
    if checks.instead and allows(request, checks.instead, request.bucket, request.key):
        return True
    needed = list(checks.strictest)
    if action == "putobject":
        needed += [other for header, other in _UPLOAD_HEADERS.items() if header in request.headers]
    if request.tests_object:
        needed.append("getobject")
    if action == "createbucket" and enables_locks(request):
        needed += ["putbucketobjectlockconfiguration", "putbucketversioning"]
    if request.headers.get("x-amz-bypass-governance-retention", "").lower() == "true":
        needed.append("bypassgovernanceretention")
    return all(allows(request, each, request.bucket, request.key) for each in needed) and all(
        allows(request, each, request.bucket) for each in checks.on_bucket
    )


def may_list_buckets(request: S3Request) -> bool:
    """Return whether ListBuckets is allowed, which it is if the key may see all buckets or the policy names one."""
    patterns = {one for policy in request.access.policies for each in policy for one in each.resources}
    return any(shows_bucket(request, pattern.partition("/")[0]) for pattern in patterns)


def shows_bucket(request: S3Request, bucket: str) -> bool:
    """Return whether the key's policies let ListBuckets include `bucket`.

    As in MinIO, a key that may list all buckets also sees those that its own policies deny.
    """
    return allows(request, LIST_BUCKETS, "") or any(
        allows(request, action, bucket) for action in ("listbucket", "getbucketlocation")
    )


def allows(request: S3Request, action: str, bucket: str, key: str = "") -> bool:
    """Return whether each policy of the key allows `action` on a bucket or object, and none denies it."""
    policies = request.access.policies
    return bool(policies) and all(_effects(request, policy, action, bucket, key) == {True} for policy in policies)


def _is_denied(request: S3Request, action: str) -> bool:
    policies = request.access.policies
    return any(False in _effects(request, policy, action, request.bucket, request.key) for policy in policies)


def _effects(request: S3Request, policy: Iterable[KeyStatement], action: str, bucket: str, key: str) -> set[bool]:
    return {
        each.allows
        for each in map(_parsed, policy)
        if each.has_action(action)
        and any(_covers(pattern, bucket, key, each.allows) for pattern in each.resources)
        and all(one.holds(_value(request, one.name)) for one in each.conditions)
    }


def _parsed(stored: KeyStatement) -> Statement:
    conditions = tuple(read_conditions(stored.conditions, set()))
    return Statement(stored.allows, True, frozenset(), stored.actions, stored.resources, conditions)


def _covers(pattern: str, bucket: str, key: str, allows: bool) -> bool:
    """Return whether a resource pattern covers an object, or the bucket itself, which MinIO spells "BUCKET/"."""
    path = f"{bucket}/{key}"
    if wildcard_match(pattern, path) or (not key and pattern == bucket):
        return True
    return not allows and wildcard_match(pattern, posixpath.normpath(path))


def _value(request: S3Request, name: str) -> str | None:
    if name.startswith("s3:"):
        return request.query.get(name[3:])
    if name == "aws:currenttime":
        return datetime.now(UTC).isoformat()
    if name == "aws:securetransport":
        return str(request.peer.secure).lower()
    if name == "aws:sourceip":
        return request.peer.ip
    return request.headers.get(HEADER_KEYS[name], "")
