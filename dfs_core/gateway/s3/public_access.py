"""Public (anonymous) access to buckets and objects, and the ACL and policy operations that grant it.

Each public permission is an entry in the list of access keys. Its id starts with PUBLIC, and it cannot sign requests.
So `dfs-core access list` and the dashboard show what is public, and `dfs-core access revoke` revokes it.

A bucket's permissions are valid only while its folder entry carries a marker. They therefore end when the folder is
deleted by any means, and a later folder with the same name is not public.

| kind | created by | allows |
|---|---|---|
| READ | a policy with s3:GetObject | reading the bucket's objects under a prefix |
| LIST | a policy with s3:ListBucket | listing the bucket |
| ACL | the bucket ACL public-read | listing the bucket, and reading its objects unless their ACL is private |
| OBJECTS | the first object with the ACL public-read | reading the bucket's objects that have this ACL |
| WRITES | the bucket ACL public-read-write | uploading and deleting objects, if the ACL permission exists too |
| RULES | any other policy that allows everyone to read | what the policy allows (`policy.py`) |
| CHANGES | a policy that allows everyone to write | what the policy allows |

An object's public ACL names the permission under which it was set, and ends with it. A later OBJECTS permission
therefore does not publish the object again.

A *simple* policy only allows everyone to read or list, without conditions. READ and LIST permissions represent it
completely, so it is not evaluated for each request.
"""

from __future__ import annotations

import dataclasses
import json
import re
import time
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

from blake3 import blake3

from dfs_core.client import Client, InvalidInput, KeyEntry, NotFound, Refused
from dfs_core.gateway.s3.acls import ACCEPTED_ACLS, ACLS, PUBLIC_READ, PUBLIC_WRITE, acl_of
from dfs_core.gateway.s3.buckets import DOCUMENT_BYTES_MAX, Bucket, Buckets, acl_document, acl_ownership_conflict
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.gateway.s3.key_mapping import has_prefix
from dfs_core.gateway.s3.policy import ARN, Policy, read_policy
from dfs_core.gateway.s3.request import (
    GrantedAccess,
    S3Request,
    S3Response,
    access_denied,
    allows_reading,
    subresources,
)
from dfs_core.gateway.s3.s3_xml import Element
from dfs_core.model.s3.bucket_settings import PUBLIC_MARKER
from dfs_core.model.s3.object_acl import ACL, ACL_PERMISSION, has_public_acl
from dfs_core.model.s3.stored_policy import POLICY_RULES, SIMPLE_POLICY, policy_of, stored_policy, without_public_grants

_ID = re.compile(r"PUBLIC-([A-Z]+)-.*")
CACHE_TTL_S = 0.5
_NAME_BYTES_MAX = 64
_NAME_HASH_DIGITS = 8
_POLICY_BYTES_MAX = 20 * 1024
_POLICY_KEPT_BYTES_MAX = 2048  # a longer simple policy is regenerated on GET: a bucket's documents share 16 KiB
# Bucket document that ends the public ACLs that name no permission, as those of releases before 0.9.0 do.
_OLD_ACLS_ENDED = "old-acls-ended"
_NAMES = {
    "READ": "anyone reads {}",
    "LIST": "anyone lists {}",
    "ACL": "anyone lists and reads {}",
    "OBJECTS": "anyone reads in {}",
    "WRITES": "anyone writes {}",
    "RULES": "anyone reads by the policy of {}",
    "CHANGES": "anyone writes by the policy of {}",
}
_BY_POLICY = ("READ", "LIST", "RULES", "CHANGES")
_KINDS_BY_ACL = {PUBLIC_READ: ["ACL"], PUBLIC_WRITE: ["ACL", "WRITES"]}

_READ_ACTIONS = {"getobject"}
_LIST_ACTIONS = {"listbucket", "getbucketlocation"}
_WRITE_ACTIONS = {"putobject", "putobjecttagging", "deleteobject", "deleteobjecttagging", "abortmultipartupload"}
_WRITE_ACTIONS |= {"restoreobject"}  # a no-op in dfs

# The subresources that an ACL or a simple policy allows anonymously, in addition to requests without one.
_READ_SUBRESOURCES = {"location"}
_WRITE_SUBRESOURCES = {"uploadId", "uploads"}
_DELETE_SUBRESOURCES = {"delete"}
_OBJECT_LOCK_HEADERS = ("x-amz-object-lock-", "x-amz-bypass-governance-retention")


class Permission(NamedTuple):
    """A public permission. `kind` is in the table above. `id` is that of its access key, once it exists."""

    kind: str
    bucket: str
    prefix: str
    id: str = ""

    @property
    def scope(self) -> tuple[str, str, str]:
        """The permission without its id."""
        return self.kind, self.bucket, self.prefix


def bucket_policy(bucket: Bucket) -> Policy | None:
    """Return the policy to evaluate for requests to `bucket`.

    Returns None if the bucket has no policy, or only a simple one that its public permissions represent completely.
    """
    text = bucket.documents.get(POLICY_RULES, "")
    return _rules(text, bucket.name) if text else None


@lru_cache(maxsize=256)
def _rules(text: str, bucket: str) -> Policy | None:
    document = policy_of(bucket, text)  # older releases stored a renamed bucket with its old policy
    return read_policy(document.encode(), bucket) if document else None


class PublicAccess:
    """Manages the permissions of anonymous requests, and handles the bucket ACL and bucket policy operations."""

    def __init__(self, client: Client, buckets: Buckets) -> None:
        self._client = client
        self._buckets = buckets
        self._clear_cache()

    def _clear_cache(self) -> None:
        self._cached: list[Permission] = []
        self._cached_at = -CACHE_TTL_S

    async def _all_permissions(self, *, refresh: bool = False) -> list[Permission]:
        now = time.monotonic()
        if refresh or now - self._cached_at >= CACHE_TTL_S:
            permissions = []
            for key in await self._client.list_access():
                if match := _ID.fullmatch(key.access_key_id):
                    permissions.append(Permission(match[1], key.bucket, key.prefix, key.access_key_id))
            self._cached = permissions
            self._cached_at = now
        return self._cached

    async def _permissions_of(self, bucket: str, *kinds: str) -> list[Permission]:
        """Return a bucket's valid public permissions, limited to `kinds` if any are given.

        Raises S3Error if the bucket does not exist.
        """
        if (await self._buckets.get(bucket)).documents.get(PUBLIC_MARKER) != bucket:
            return []
        permissions = [each for each in await self._all_permissions() if each.bucket == bucket]
        if "ACL" not in {each.kind for each in permissions}:  # releases before 0.5.0 left a WRITES key behind
            permissions = [each for each in permissions if each.kind != "WRITES"]
        return [each for each in permissions if not kinds or each.kind in kinds]

    async def permission_kinds(self, bucket: str) -> frozenset[str]:
        """Return the kinds of a bucket's public permissions, blocked ones included, without using the cache."""
        if PUBLIC_MARKER in (await self._buckets.get(bucket)).documents:
            await self._all_permissions(refresh=True)
        return frozenset(each.kind for each in await self._permissions_of(bucket))

    async def policy_grants_active(self, bucket: str) -> bool:
        """Return whether the bucket policy's grants to everyone are in force, that is, neither revoked nor blocked."""
        permissions = await self._permissions_of(bucket, "RULES", "CHANGES")
        return bool(permissions) and not (await self._buckets.get(bucket)).blocks("RestrictPublicBuckets")

    async def grants_below(self, bucket: str, prefix: str) -> list[str]:
        """Return a phrase for each public permission that is in force for some keys that begin with `prefix`."""
        permissions = await self._permissions_of(bucket)
        settings = await self._buckets.get(bucket)
        is_policy_in_force = await self.policy_grants_active(bucket)
        phrases = []
        for permission in permissions:
            overlaps = has_prefix(prefix, permission.prefix) or has_prefix(permission.prefix, prefix)
            if permission.kind in ("RULES", "CHANGES"):
                is_in_force = is_policy_in_force
            else:
                is_in_force = bool(_kinds_in_force(settings, [permission], permission.prefix))
            if not (overlaps and is_in_force):
                continue
            phrase = _name_of(permission)
            if permission.kind == "OBJECTS":
                phrase += ", where an object has a public ACL"
            phrases.append(phrase)
        return phrases

    async def authorize_anonymous(self, request: S3Request) -> S3Request:
        """Authorize a request as if it were anonymous, using only the bucket's public permissions.

        Returns a copy of the request that is limited to those permissions. Raises S3Error if they do not allow it.
        """
        try:
            permissions = await self._permissions_of(request.bucket)
        except S3Error:
            if request.user:  # do not reveal to a limited access key whether the bucket exists
                raise access_denied() from None
            raise
        kinds = _kinds_in_force(await self._buckets.get(request.bucket), permissions, request.key)
        allowing_kinds = _kinds_that_allow(request, kinds)
        if not allowing_kinds:
            raise access_denied()
        return dataclasses.replace(
            request,
            access=GrantedAccess(request.access.name),
            public_kinds=allowing_kinds,
            delete_check=lambda _, version: not version,  # only a signed request may delete a version by its id
        )

    async def is_readable(self, entry: KeyEntry) -> bool:
        """Return whether an ACL or a simple policy lets everyone read this version."""
        name, _, key = entry.key.partition("/")
        bucket = await self._buckets.get(name)
        kinds = _kinds_in_force(bucket, await self._permissions_of(name), key)
        return allows_reading(kinds, await self.object_acl(bucket, entry))

    # -- ACL

    async def object_acl(self, bucket: Bucket, entry: KeyEntry) -> str:
        """Return the canned ACL of a version. Returns "" if it has none, or a public one that has been revoked."""
        if has_public_acl(entry.attributes):
            valid_ids = {each.id for each in await self._permissions_of(bucket.name, "OBJECTS", "ACL")}
            if valid_ids and _OLD_ACLS_ENDED not in bucket.documents:
                valid_ids.add("")  # an old ACL names no permission
            if entry.attributes.get(ACL_PERMISSION, "") not in valid_ids:
                return ""
        return entry.attributes.get(ACL, "")

    async def set_acl(self, request: S3Request, acl: str) -> S3Response:
        """Handle PutBucketAcl: grant or revoke public read and write access to match the canned ACL `acl`."""
        kinds = _KINDS_BY_ACL.get(acl, [])
        if kinds:
            await self._check_block(request.bucket, "BlockPublicAcls")
        await self._replace(request.bucket, ("ACL", "WRITES"), [Permission(kind, request.bucket, "") for kind in kinds])
        return S3Response()

    async def check_ownership(self, bucket: str, controls: str) -> None:
        """Raise S3Error if the OwnershipControls XML `controls` would disable ACLs while the bucket has a public ACL.

        The ACL would otherwise be ignored at first, and take effect again once the setting is removed.
        """
        if Bucket(bucket, 0, documents={"ownershipControls": controls}).acls_disabled:
            await self._buckets.get(bucket, refresh=True)
            await self._all_permissions(refresh=True)
            if await self._permissions_of(bucket, "ACL", "WRITES"):
                raise acl_ownership_conflict()

    async def get_acl(self, request: S3Request) -> S3Response:
        """Handle GetBucketAcl (GET /bucket?acl)."""
        kinds = {each.kind for each in await self._permissions_of(request.bucket, "ACL", "WRITES")}
        return acl_document([name for kind, name in (("ACL", "READ"), ("WRITES", "WRITE")) if kind in kinds])

    async def allow_object(self, request: S3Request, *, outlasts_acl: bool = False) -> S3Request:
        """Prepare the bucket for an object that is about to get a public ACL, by granting the OBJECTS permission.

        Returns the request with the permission's id in the header ACL_PERMISSION, to be stored with the object. If
        the bucket has a public ACL, that serves as the permission, unless `outlasts_acl` is set.

        Raises S3Error if the access key is restricted within the bucket, or if the bucket blocks public ACLs.
        """
        if request.is_restricted:
            raise request.denial(request.key)
        bucket = request.bucket
        await self._check_block(bucket, "BlockPublicAcls")
        await self._all_permissions(refresh=True)  # a cached permission may have been revoked
        if not await self._permissions_of(bucket, "OBJECTS", "ACL"):
            documents = (await self._buckets.get(bucket)).documents
            if PUBLIC_MARKER in documents and _OLD_ACLS_ENDED not in documents:  # something was public before
                await self._write_marker(bucket, _OLD_ACLS_ENDED)
            await self._replace(bucket, (), [Permission("OBJECTS", bucket, "")])
        elif outlasts_acl:
            await self._replace(bucket, (), [Permission("OBJECTS", bucket, "")])
        permissions = await self._permissions_of(bucket, "OBJECTS") or await self._permissions_of(bucket, "ACL")
        if not permissions:
            raise S3Error("OperationAborted", "The bucket's public access was revoked during the request; try again")
        return dataclasses.replace(request, headers={**request.headers, ACL_PERMISSION: permissions[0].id})

    async def _check_block(self, bucket: str, setting: str) -> None:
        """Raise S3Error if `setting` of the bucket's public access block is on.

        For BlockPublicAcls, also raise if Object Ownership disables ACLs.
        """
        settings = await self._buckets.get(bucket, refresh=True)
        if settings.acls_disabled and setting == "BlockPublicAcls":
            raise S3Error("AccessControlListNotSupported", "The bucket does not allow ACLs")
        if settings.blocks(setting):
            raise S3Error("AccessDenied", f"Access Denied by the bucket's public access block ({setting})")

    async def requested_acl(self, request: S3Request) -> str:
        """Return the canned ACL, one of `ACLS`, that a PUT ?acl request specifies in its headers or body.

        Raises S3Error if the request specifies an ACL that is not supported.
        """
        if "x-amz-acl" in request.headers:
            acl = request.headers["x-amz-acl"]
            if acl not in ACCEPTED_ACLS:
                raise not_implemented(f"x-amz-acl: {acl}")
            return acl if acl in ACLS else "private"
        if any(name.startswith("x-amz-grant-") for name in request.headers):
            raise not_implemented("A grant in a header")
        document = await request.document("AccessControlPolicy")
        grants = [grant for each in document.all("AccessControlList") for grant in each.all("Grant")]
        acl = acl_of(map(_grant_of, grants))
        if not acl:
            raise not_implemented(
                "A grant other than FULL_CONTROL for the bucket's S3 owner and READ, or READ and WRITE, for everyone"
            )
        return acl

    # -- policies

    async def set_policy(self, request: S3Request) -> S3Response:
        """Handle PutBucketPolicy (PUT /bucket?policy)."""
        data = await request.body.read_all(_POLICY_BYTES_MAX)
        bucket = request.bucket
        policy = read_policy(data, bucket)
        check_public_actions(policy)
        if policy.is_public:
            await self._check_block(bucket, "BlockPublicPolicy")
        wanted = _simple_permissions(policy)
        if wanted is None:  # the policy is not simple, so it is stored and evaluated for each request
            wanted = _rule_permissions(policy)
            await self._check_names(policy)
            if len(data) > DOCUMENT_BYTES_MAX:
                raise S3Error("MalformedPolicy", f"A policy must not exceed {DOCUMENT_BYTES_MAX} bytes")
            await self._buckets.change(
                bucket, documents={SIMPLE_POLICY: "", POLICY_RULES: stored_policy(bucket, data.decode())}
            )
        else:
            await self._save_policy_text(bucket, data if len(data) <= _POLICY_KEPT_BYTES_MAX else b"")
        await self._replace(bucket, _BY_POLICY, wanted)
        return S3Response(204)

    async def _check_names(self, policy: Policy) -> None:
        """Raise S3Error if the policy names an access key that does not exist, which is most likely a mistake."""
        if unknown := policy.names - {key.name for key in await self._client.list_access() if not key.public}:
            raise S3Error("MalformedPolicy", f"Invalid principal in policy: no access key is named {min(unknown)!r}")

    async def get_policy(self, request: S3Request) -> S3Response:
        """Handle GetBucketPolicy (GET /bucket?policy).

        Return the policy exactly as it was sent, because programs compare the text. If some of its permissions were
        revoked, or its text was not kept, generate a policy from what remains in force.
        """
        bucket = await self._buckets.get(request.bucket)
        permissions = await self._permissions_of(bucket.name, *_BY_POLICY)
        text = _policy_in_force(bucket, permissions)
        if not text:
            raise S3Error("NoSuchBucketPolicy", "The bucket policy does not exist", {"BucketName": bucket.name})
        return S3Response(headers={"content-type": "application/json"}, body=text.encode())

    async def policy_status(self, request: S3Request) -> S3Response:
        """Handle GetBucketPolicyStatus (GET /bucket?policyStatus)."""
        bucket = await self._buckets.get(request.bucket)
        kinds = {each.kind for each in await self._permissions_of(bucket.name)}
        rules = bucket_policy(bucket)
        if rules is not None and not rules.is_public:
            kinds -= {"RULES", "CHANGES"}
        return S3Response.document("PolicyStatus", {"IsPublic": bool(kinds)})

    async def delete_policy(self, request: S3Request) -> S3Response:
        """Handle DeleteBucketPolicy (DELETE /bucket?policy)."""
        await self._replace(request.bucket, _BY_POLICY, [])
        await self._save_policy_text(request.bucket, b"")
        return S3Response(204)

    async def _save_policy_text(self, bucket: str, data: bytes) -> None:
        """Save the text of a simple policy (one that only lets everyone read or list), replacing any other policy.

        Failing to save the text is not an error. Access is decided by the bucket's public permissions, and `get_policy`
        can generate an equivalent policy from them.
        """
        text = data.decode(errors="ignore")
        if text.encode() != data:
            text = ""
        documents = (await self._buckets.get(bucket, refresh=True)).documents
        if text == documents.get(SIMPLE_POLICY, "") and POLICY_RULES not in documents:
            return
        # The text may be lost, but an earlier policy that is not simple must go: it would still be evaluated.
        try:
            await self._buckets.change(bucket, documents={SIMPLE_POLICY: text, POLICY_RULES: ""})
        except S3Error as error:
            if POLICY_RULES in documents or error.code != "OperationAborted":  # a concurrent configuration change
                raise
        except InvalidInput:  # the bucket's other documents leave too little space
            if POLICY_RULES in documents:
                await self._buckets.change(bucket, documents={SIMPLE_POLICY: "", POLICY_RULES: ""})

    async def revoke_all(self, bucket: str) -> None:
        """Revoke the public permissions of a deleted bucket, so that they no longer appear among the access keys."""
        await self._revoke(each for each in await self._all_permissions(refresh=True) if each.bucket == bucket)

    async def _replace(self, bucket: str, kinds: tuple[str, ...], wanted: list[Permission]) -> None:
        """Grant the permissions `wanted`, and revoke the bucket's other permissions of the kinds `kinds`."""
        existing = [each for each in await self._all_permissions(refresh=True) if each.bucket == bucket]
        settings = await self._buckets.get(bucket, refresh=True)  # read second, so that `existing` is not newer
        if settings.documents.get(PUBLIC_MARKER) != bucket:
            await self._revoke(existing)  # left over from an earlier folder with this name
            existing = []
            if wanted:
                await self._write_marker(bucket)
        existing_scopes = _scopes(existing)
        wanted_scopes = _scopes(wanted)
        try:
            for permission in wanted:
                if permission.scope not in existing_scopes:
                    await self._grant(permission)
            await self._revoke(each for each in existing if each.kind in kinds and each.scope not in wanted_scopes)
        finally:
            self._clear_cache()

    async def _write_marker(self, bucket: str, document: str = PUBLIC_MARKER) -> None:
        """Add a marker to the bucket's folder entry: a document whose text is the bucket's name."""
        try:
            await self._buckets.change(bucket, documents={document: bucket})
        except S3Error as error:  # concurrent requests may race to write the marker; one success is enough
            lost_race = error.code == "OperationAborted"
            if not lost_race or (await self._buckets.get(bucket, refresh=True)).documents.get(document) != bucket:
                raise

    async def _revoke(self, permissions: Iterable[Permission]) -> None:
        for permission in permissions:
            try:
                await self._client.revoke_access(permission.id, by="id")
            except NotFound:
                continue  # another request has already revoked it

    async def _grant(self, wanted: Permission) -> None:
        try:
            await self._client.create_access(
                _shortened(_name_of(wanted)),
                read_only=wanted.kind not in ("WRITES", "CHANGES"),
                bucket=wanted.bucket,
                prefix=wanted.prefix,
                public=wanted.kind,
            )
        except Refused as error:
            if error.reason != "taken":
                raise
            if wanted.scope in _scopes(await self._all_permissions(refresh=True)):
                return  # another request has already created it
            raise S3Error("InvalidRequest", f"{error}; revoke or rename that access key") from None


def check_public_actions(policy: Policy) -> None:
    """Raise S3Error if `policy` allows everyone more than reading, listing, and writing or deleting current objects."""
    other_actions = policy.public_actions() - _WRITE_ACTIONS
    refused = {action for action in other_actions if not action.startswith(("get", "list"))}
    if refused:
        raise not_implemented(f"A policy that allows s3:{min(refused)} to everyone, rather than to named access keys,")


async def public_note(client: Client, entry: KeyEntry) -> str:
    """Return a phrase that tells the user that a version can be read without an access key, or "" if it cannot."""
    public = PublicAccess(client, Buckets(client))
    try:
        if await public.is_readable(entry):
            return "yes: anyone can read it through an S3 gateway"
        by_policy = await public.policy_grants_active(entry.key.partition("/")[0])
    except S3Error:  # the bucket no longer exists
        return ""
    return "if the bucket's policy allows it" if by_policy else ""


def _name_of(permission: Permission) -> str:
    kind, bucket, prefix, _ = permission
    return _NAMES[kind].format(f"{bucket}/{prefix}" if prefix else bucket)


def _shortened(name: str) -> str:
    """Return `name` if an access key can have it, and otherwise its beginning with a hash of the whole."""
    encoded = name.encode()
    if len(encoded) <= _NAME_BYTES_MAX:
        return name
    suffix = f"~{blake3(encoded).hexdigest()[:_NAME_HASH_DIGITS]}"
    return encoded[: _NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix


def _scopes(permissions: Iterable[Permission]) -> set[tuple[str, str, str]]:
    return {permission.scope for permission in permissions}


def _kinds_in_force(bucket: Bucket, permissions: Iterable[Permission], key: str) -> frozenset[str]:
    """Return the kinds of those `permissions` that apply to `key` and that the bucket's settings do not block.

    The kinds RULES and CHANGES are left out, because they take effect only through the bucket policy.
    """
    kinds = frozenset(each.kind for each in permissions if has_prefix(key, each.prefix)) - {"RULES", "CHANGES"}
    if not kinds:
        return kinds
    if bucket.blocks("IgnorePublicAcls"):
        kinds -= {"ACL", "OBJECTS", "WRITES"}
    if bucket.blocks("RestrictPublicBuckets"):
        kinds -= {"READ", "LIST"}
    return kinds


def _kinds_that_allow(request: S3Request, kinds: frozenset[str]) -> frozenset[str]:
    """Return those of the `kinds` of permission that allow an anonymous request. It is denied if there are none."""
    if request.method in ("GET", "HEAD"):
        if subresources(request.query) - _READ_SUBRESOURCES:
            return frozenset()
        if request.key:
            return kinds - {"WRITES"}  # whether they cover this object is decided later, by `allows_reading`
        return kinds & {"LIST", "ACL"}
    if any(name.startswith(_OBJECT_LOCK_HEADERS) for name in request.headers):
        return frozenset()
    if not request.key and "delete" not in request.query:  # it would change the bucket itself
        return frozenset()
    allowed_subresources = _WRITE_SUBRESOURCES if request.key else _DELETE_SUBRESOURCES
    if subresources(request.query) - allowed_subresources:
        return frozenset()
    return kinds & {"WRITES"}


def _grant_of(grant: Element) -> tuple[str, str]:
    grantees = grant.all("Grantee")
    grantee = (grantees[0].get("URI") or grantees[0].get("ID")) if grantees else ""
    return grantee, grant.get("Permission")


def _policy_in_force(bucket: Bucket, permissions: list[Permission]) -> str:
    """Return the text of a bucket's policy, given those of its `permissions` that remain, or "" if it has none."""
    if rules := bucket_policy(bucket):
        text = policy_of(bucket.name, bucket.documents[POLICY_RULES])
        is_revoked = not permissions and bool(rules.public_actions())
        return without_public_grants(text) if is_revoked else text
    if not permissions:
        return ""
    if sent_text := bucket.documents.get(SIMPLE_POLICY, ""):
        sent_permissions = _simple_permissions(read_policy(sent_text.encode(), bucket.name)) or []
        if _scopes(sent_permissions) == _scopes(permissions):
            return sent_text
    statements = [_statement_of(permission) for permission in permissions]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def _statement_of(permission: Permission) -> dict[str, object]:
    """Return the statement of a simple policy that grants a READ or LIST permission."""
    if permission.kind == "READ":
        actions = ["s3:GetObject"]
        resource = f"{ARN}{permission.bucket}/{permission.prefix}*"
    else:
        actions = ["s3:GetBucketLocation", "s3:ListBucket"]
        resource = f"{ARN}{permission.bucket}"
    return {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": [resource]}


def _rule_permissions(policy: Policy) -> list[Permission]:
    """Return the permission that a policy which is not simple needs for its grants to everyone, if it has any."""
    public_actions = policy.public_actions()
    if not public_actions:
        return []
    kind = "CHANGES" if public_actions & _WRITE_ACTIONS else "RULES"
    return [Permission(kind, policy.bucket, "")]


def _simple_permissions(policy: Policy) -> list[Permission] | None:
    """Return the READ and LIST permissions that are equivalent to `policy`.

    Returns None if the policy does anything other than allow everyone to read or list without conditions.
    """
    permissions = []
    for statement in policy.statements:
        actions = set(statement.actions)
        is_plain_grant = statement.allows and statement.everyone and not statement.names and not statement.conditions
        if not is_plain_grant or actions - _READ_ACTIONS - _LIST_ACTIONS:
            return None
        for resource in statement.resources:
            if "?" in resource or "*" in resource.removesuffix("*"):
                return None
            _, slash, pattern = resource.partition("/")
            names_objects = bool(slash)
            if resource.endswith("*") != names_objects:  # it is neither BUCKET nor BUCKET/PREFIX*
                return None
            if names_objects and actions & _READ_ACTIONS:
                permissions.append(Permission("READ", policy.bucket, pattern.removesuffix("*")))
            elif not names_objects and "listbucket" in actions:
                permissions.append(Permission("LIST", policy.bucket, ""))
    if "getbucketlocation" in policy.public_actions() and all(each.kind != "LIST" for each in permissions):
        return None  # only LIST includes the location, and it would also allow the listing
    return list(dict.fromkeys(permissions))
