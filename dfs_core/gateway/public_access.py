"""What anyone may read without an access key.

Each permission is an entry among the access keys, whose id begins with PUBLIC and which nobody can sign with. So
`dfs-core access list` and the dashboard show what is public, and `dfs-core access revoke` ends it.

They count only while the entry of the bucket's folder says so. So they end with the folder, however it is removed, and
a later one of the same name is not public.

| kind | made by | allows |
|---|---|---|
| READ | a policy with s3:GetObject | objects of the bucket that begin with a prefix |
| LIST | a policy with s3:ListBucket | the bucket's listing |
| ACL | the ACL public-read of a bucket | its listing, and its objects except those with the ACL private |
| OBJECTS | the first object with the ACL public-read | such objects of the bucket |
| WRITES | the ACL public-read-write of a bucket | storing and deleting its objects, if ACL is there, too |
| RULES | any other policy that allows everyone to read | what it says (`policy`) |
| CHANGES | one that allows everyone to write | what it says |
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

from dfs_core.client import Client, InvalidInput, NotFound, Refused
from dfs_core.gateway.acls import ACLS, HARMLESS, PUBLIC_READ, PUBLIC_WRITE, acl_of
from dfs_core.gateway.buckets import DOCUMENT_BYTES_MAX, Bucket, Buckets, acl_against_ownership, acl_document
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.key_mapping import begins
from dfs_core.gateway.policy import ARN, Policy, read_policy, several
from dfs_core.gateway.request import Granted, S3Request, S3Response, access_denied, subresources
from dfs_core.gateway.s3_xml import Element

_ID = re.compile(r"PUBLIC-([A-Z]+)-.*")
KNOWN_FOR_S = 0.5
_NAME_BYTES_MAX = 64
_POLICY_BYTES_MAX = 20 * 1024
_POLICY_KEPT_BYTES_MAX = 2048  # a longer one is returned in other words: all documents of a bucket share 16 KiB
_NOTE = "public"  # a document of the bucket: its name, if permissions count. After `mv`, it is that of another bucket
_POLICY = "policy"  # another one: the policy as it was sent
_RULES = "rules"  # BUCKET/POLICY, if it says more than that everyone may read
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
_READS, _LISTS = {"getobject"}, {"listbucket", "getbucketlocation"}
_WRITES = {"putobject", "putobjecttagging", "deleteobject", "deleteobjecttagging", "abortmultipartupload"}
_WRITES |= {"restoreobject"}  # which changes nothing here

# The operations besides plain ones that an ACL or a plain policy allows without an access key.
_READING, _WRITING, _DELETING = {"location"}, {"uploadId", "uploads"}, {"delete"}
_LOCKING = ("x-amz-object-lock-", "x-amz-bypass-governance-retention")


class Permission(NamedTuple):
    kind: str
    bucket: str
    prefix: str
    id: str = ""


def rules_of(bucket: Bucket) -> Policy | None:
    """The policy that requests are judged by; None: everyone's permissions say it all."""
    text = bucket.documents.get(_RULES, "")
    return _rules(text, bucket.name) if text else None


@lru_cache(maxsize=256)
def _rules(text: str, bucket: str) -> Policy:
    made_for, _, document = text.partition("/")
    policy = read_policy(document.encode(), made_for)
    if made_for == bucket:
        return policy
    return policy._replace(statements=tuple(each for each in policy.statements if not each.allows))


class Public:
    """The permissions of everyone."""

    def __init__(self, client: Client, buckets: Buckets) -> None:
        self._client, self._buckets = client, buckets
        self._known: tuple[float, list[Permission]] = (-KNOWN_FOR_S, [])

    async def _all(self, *, anew: bool = False) -> list[Permission]:
        at, known = self._known
        now = time.monotonic()
        if anew or now - at >= KNOWN_FOR_S:
            keys = await self._client.list_access()
            found = ((_ID.fullmatch(key.access_key_id), key) for key in keys)
            known = [Permission(id_[1], key.bucket, key.prefix, key.access_key_id) for id_, key in found if id_]
            self._known = now, known
        return known

    async def _of(self, bucket: str, *kinds: str) -> list[Permission]:
        """The permissions for a bucket. S3Error: there is no such bucket."""
        if (await self._buckets.get(bucket)).documents.get(_NOTE) != bucket:
            return []
        found = [each for each in await self._all() if each.bucket == bucket]
        if "ACL" not in {each.kind for each in found}:  # releases before 0.5.0 end only this one
            found = [each for each in found if each.kind != "WRITES"]
        return [each for each in found if not kinds or each.kind in kinds]

    async def has_rules(self, bucket: str) -> bool:
        """Whether what the bucket's policy allows everyone counts: it was not revoked or blocked."""
        found = await self._of(bucket, "RULES", "CHANGES")
        return bool(found) and not (await self._buckets.get(bucket)).blocks("RestrictPublicBuckets")

    async def as_anyone(self, request: S3Request) -> S3Request:
        """The request with the rights that everyone has. S3Error: this needs an access key."""
        bucket, key = request.bucket, request.key
        try:
            found = await self._of(bucket)
        except S3Error:
            if request.user:  # a key for another bucket learns nothing of this one
                raise access_denied() from None
            raise
        kinds = frozenset(each.kind for each in found if begins(key, each.prefix)) - {"RULES", "CHANGES"}
        if kinds:
            blocks = (await self._buckets.get(bucket)).blocks
            kinds -= {"ACL", "OBJECTS", "WRITES"} if blocks("IgnorePublicAcls") else set()
            kinds -= {"READ", "LIST"} if blocks("RestrictPublicBuckets") else set()
        if request.method in ("GET", "HEAD"):
            allowed, asked = (kinds - {"WRITES"} if key else kinds & {"LIST", "ACL"}), _READING
        else:
            allowed, asked = kinds & {"WRITES"}, _WRITING if key else _DELETING
            if any(name.startswith(_LOCKING) for name in request.headers) or (
                not key and "delete" not in request.query
            ):
                raise access_denied()
        if not allowed or subresources(request.query) - asked:
            raise access_denied()
        return dataclasses.replace(
            request, access=Granted(request.access.name), anyone=allowed, deletes=lambda _, version: not version
        )

    # -- ACL

    async def set_acl(self, request: S3Request, acl: str) -> S3Response:
        """Make the bucket's objects readable, or also writable, for everyone, or no longer."""
        kinds = {PUBLIC_READ: ["ACL"], PUBLIC_WRITE: ["ACL", "WRITES"]}.get(acl, [])
        if kinds:
            await self._check_block(request.bucket, "BlockPublicAcls")
        await self._replace(request.bucket, ("ACL", "WRITES"), [Permission(kind, request.bucket, "") for kind in kinds])
        return S3Response()

    async def check_ownership(self, bucket: str, controls: str) -> None:
        """S3Error: with this object ownership, the ACL of the bucket would be ignored, and count again after it."""
        if Bucket(bucket, 0, documents={"ownershipControls": controls}).without_acls:
            await self._buckets.get(bucket, anew=True)
            await self._all(anew=True)
            if await self._of(bucket, "ACL", "WRITES"):
                raise acl_against_ownership()

    async def get_acl(self, request: S3Request) -> S3Response:
        """GET /bucket?acl"""
        kinds = {each.kind for each in await self._of(request.bucket, "ACL", "WRITES")}
        return acl_document([name for kind, name in (("ACL", "READ"), ("WRITES", "WRITE")) if kind in kinds])

    async def allow_object(self, request: S3Request) -> None:
        """An object is about to get the ACL public-read."""
        if request.access.can or request.access.prefix:
            raise access_denied()
        await self._check_block(request.bucket, "BlockPublicAcls")
        if not await self._of(request.bucket, "OBJECTS", "ACL"):
            await self._replace(request.bucket, (), [Permission("OBJECTS", request.bucket, "")])

    async def _check_block(self, bucket: str, what: str) -> None:
        """S3Error: the bucket's public access block or its object ownership forbids this."""
        found = await self._buckets.get(bucket, anew=True)
        if found.without_acls and what == "BlockPublicAcls":
            raise S3Error("AccessControlListNotSupported", "The bucket does not allow ACLs")
        if found.blocks(what):
            raise S3Error("AccessDenied", f"Access Denied by the bucket's public access block ({what})")

    async def wanted_acl(self, request: S3Request) -> str:
        """What PUT ?acl asks for: one of `ACLS`. S3Error: something else."""
        if "x-amz-acl" in request.headers:
            acl = request.headers["x-amz-acl"]
            if acl not in HARMLESS:
                raise not_offered(f"x-amz-acl: {acl}")
            return acl if acl in ACLS else "private"
        if any(name.startswith("x-amz-grant-") for name in request.headers):
            raise not_offered("A grant in a header")
        document = await request.document("AccessControlPolicy")
        grants = [grant for each in document.all("AccessControlList") for grant in each.all("Grant")]
        acl = acl_of(map(_grant_of, grants))
        if not acl:
            raise not_offered("A grant for anybody but the owner (FULL_CONTROL) and everyone (READ, or READ and WRITE)")
        return acl

    # -- policies

    async def set_policy(self, request: S3Request) -> S3Response:
        """PUT /bucket?policy"""
        data, bucket = await request.body.whole(_POLICY_BYTES_MAX), request.bucket
        policy = read_policy(data, bucket)
        plain, allowed = _plain(policy), policy.everyone_may()
        if refused := {each for each in allowed - _WRITES if not each.startswith(("get", "list"))}:
            raise not_offered(f"A policy that allows everyone (and not access keys that it names) s3:{min(refused)}")
        wanted = plain or []
        if plain is None and allowed:
            wanted = [Permission("CHANGES" if allowed & _WRITES else "RULES", bucket, "")]
        if policy.is_public:
            await self._check_block(bucket, "BlockPublicPolicy")
        if plain is None:
            await self._check_names(policy)
            if len(data) > DOCUMENT_BYTES_MAX:
                raise S3Error("MalformedPolicy", f"A policy has at most {DOCUMENT_BYTES_MAX} bytes")
            await self._buckets.change(bucket, documents={_POLICY: "", _RULES: f"{bucket}/{data.decode()}"})
        else:
            await self._keep_policy(bucket, data if len(data) <= _POLICY_KEPT_BYTES_MAX else b"")
        await self._replace(bucket, _BY_POLICY, wanted)
        return S3Response(204)

    async def _check_names(self, policy: Policy) -> None:
        """S3Error: the policy names an access key that is not there, which would be a mistake."""
        if unknown := policy.names - {key.name for key in await self._client.list_access() if not key.public}:
            raise S3Error("MalformedPolicy", f"Invalid principal in policy: no access key is named {min(unknown)!r}")

    async def get_policy(self, request: S3Request) -> S3Response:
        """GET /bucket?policy. As it was sent, since programs compare it, unless a part of it was revoked."""
        known = await self._buckets.get(request.bucket)
        bucket = known.name
        found = await self._of(bucket, *_BY_POLICY)
        sent = known.documents.get(_POLICY, "").encode()
        if rules := rules_of(known):
            sent = known.documents[_RULES].partition("/")[2].encode()
            if found or not rules.everyone_may():
                return S3Response(headers={"content-type": "application/json"}, body=sent)
            statements = [each for each in several(json.loads(sent)["Statement"]) if each["Effect"] == "Deny"]
        elif not found:
            statements = []
        elif sent and {each[:3] for each in _plain(read_policy(sent, bucket)) or ()} == {each[:3] for each in found}:
            return S3Response(headers={"content-type": "application/json"}, body=sent)
        else:
            statements = [
                {
                    "Effect": "Allow",
                    "Principal": {"AWS": ["*"]},
                    "Action": ["s3:GetObject"] if each.kind == "READ" else ["s3:GetBucketLocation", "s3:ListBucket"],
                    "Resource": [f"{ARN}{bucket}" + (f"/{each.prefix}*" if each.kind == "READ" else "")],
                }
                for each in found
            ]
        if not statements:
            raise S3Error("NoSuchBucketPolicy", "The bucket policy does not exist", {"BucketName": bucket})
        body = json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()
        return S3Response(headers={"content-type": "application/json"}, body=body)

    async def policy_status(self, request: S3Request) -> S3Response:
        """GET /bucket?policyStatus"""
        bucket = await self._buckets.get(request.bucket)
        kinds, rules = {each.kind for each in await self._of(bucket.name)}, rules_of(bucket)
        if rules is not None and not rules.is_public:
            kinds -= {"RULES", "CHANGES"}
        return S3Response.document("PolicyStatus", {"IsPublic": bool(kinds)})

    async def delete_policy(self, request: S3Request) -> S3Response:
        """DELETE /bucket?policy"""
        await self._replace(request.bucket, _BY_POLICY, [])
        await self._keep_policy(request.bucket, b"")
        return S3Response(204)

    async def _keep_policy(self, bucket: str, data: bytes) -> None:
        """Remember the text of a plain policy, in the place of one with rules.

        If only the text cannot be kept, `get_policy` writes one from the permissions, which are what counts.
        """
        text = data.decode(errors="ignore")
        if text.encode() != data:
            text = ""
        documents = (await self._buckets.get(bucket, anew=True)).documents
        if text == documents.get(_POLICY, "") and _RULES not in documents:
            return
        try:
            await self._buckets.change(bucket, documents={_POLICY: text, _RULES: ""})
        except S3Error as error:
            if _RULES in documents or error.code != "OperationAborted":  # another setting changes at this moment
                raise
        except InvalidInput:  # the bucket's other documents leave too little space
            if _RULES in documents:
                await self._buckets.change(bucket, documents={_POLICY: "", _RULES: ""})

    async def forget(self, bucket: str) -> None:
        """The bucket is gone, so the list of access keys need not show its permissions any more."""
        await self._revoke(each for each in await self._all(anew=True) if each.bucket == bucket)

    async def _replace(self, bucket: str, kinds: tuple[str, ...], wanted: list[Permission]) -> None:
        known = [each for each in await self._all(anew=True) if each.bucket == bucket]
        found = await self._buckets.get(bucket, anew=True)  # after the list, which so has only older permissions
        if found.documents.get(_NOTE) != bucket:
            await self._revoke(known)  # those of an earlier folder of this name
            known = []
            if wanted:
                await self._note(bucket)
        there = {each[:3] for each in known}
        try:
            for each in wanted:
                if each[:3] not in there:
                    await self._allow(each)
            asked = {each[:3] for each in wanted}
            await self._revoke(each for each in known if each.kind in kinds and each[:3] not in asked)
        finally:
            self._known = (-KNOWN_FOR_S, [])

    async def _note(self, bucket: str) -> None:
        try:
            await self._buckets.change(bucket, documents={_NOTE: bucket})
        except S3Error as error:  # several objects become public at once: one of them notes it
            changed = error.code == "OperationAborted"
            if not changed or (await self._buckets.get(bucket, anew=True)).documents.get(_NOTE) != bucket:
                raise

    async def _revoke(self, permissions: Iterable[Permission]) -> None:
        for each in permissions:
            try:
                await self._client.revoke_access(each.id)
            except NotFound:
                continue  # somebody else was faster

    async def _allow(self, wanted: Permission) -> None:
        name = _NAMES[wanted.kind].format(f"{wanted.bucket}/{wanted.prefix}" if wanted.prefix else wanted.bucket)
        if len(name.encode()) > _NAME_BYTES_MAX:
            digest = blake3(name.encode()).hexdigest()[:8]
            name = f"{name.encode()[: _NAME_BYTES_MAX - 9].decode(errors='ignore')}~{digest}"
        try:
            made = await self._client.create_access(
                name,
                read_only=wanted.kind not in ("WRITES", "CHANGES"),
                bucket=wanted.bucket,
                prefix=wanted.prefix,
                public=wanted.kind,
            )
        except Refused as error:
            if error.reason != "taken":
                raise
            if wanted[:3] in {each[:3] for each in await self._all(anew=True)}:
                return  # somebody else was faster
            raise S3Error("InvalidRequest", f"{error}; revoke it, or give it another name") from None
        if not _ID.fullmatch(made.access_key_id):
            await self._client.revoke_access(made.access_key_id)
            raise not_offered("Public reading by nodes of an older dfs")


def _grant_of(grant: Element) -> tuple[str, str]:
    grantees = grant.all("Grantee")
    who = (grantees[0].get("URI") or grantees[0].get("ID")) if grantees else ""
    return who, grant.get("Permission")


def _plain(policy: Policy) -> list[Permission] | None:
    """What a policy allows everyone, if this is reading without conditions and all that it says."""
    found = []
    for each in policy.statements:
        actions = set(each.actions)
        if not each.allows or not each.everyone or each.names or each.conditions or actions - _READS - _LISTS:
            return None
        for resource in each.resources:
            _, slash, pattern = resource.partition("/")
            if "?" in resource or "*" in resource.removesuffix("*") or resource.endswith("*") != bool(slash):
                return None
            if slash and actions & _READS:
                found.append(Permission("READ", policy.bucket, pattern[:-1]))
            elif not slash and actions & _LISTS:
                found.append(Permission("LIST", policy.bucket, ""))
    return list(dict.fromkeys(found))
