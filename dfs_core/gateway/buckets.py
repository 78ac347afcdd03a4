"""Buckets: the folders at the top of the store, and their versioning in S3.

The store keeps versions of every key; S3 shows them once versioning is enabled (`model/s3_versioning.py`). The entry of
the bucket's folder says whether it is.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from dfs_core.client import Client, KeyEntry, KeyNotFound, VersionChanged
from dfs_core.gateway.acls import EVERYONE, PUBLIC_READ, PUBLIC_WRITE
from dfs_core.gateway.cors import read_cors
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.key_mapping import FOLDER_PART, can_be_bucket, check_new_bucket
from dfs_core.gateway.lifecycle_config import check_lifecycle
from dfs_core.gateway.metadata import check_offered
from dfs_core.gateway.operations import ABSENT, SETTABLE
from dfs_core.gateway.request import S3Request, S3Response, from_any_node, page_of
from dfs_core.gateway.s3_xml import Element, Value, read, rewritten, written
from dfs_core.gateway.tags import read_tags
from dfs_core.model.s3_versioning import CREATED, DOCUMENT, SPANS, STATUS, has_id, spans_of

OWNER: dict[str, Value] = {"ID": "dfs", "DisplayName": "dfs"}
NULL = "null"
KNOWN_FOR_S = 1.0
_KNOWN_MAX = 1000
DOCUMENT_BYTES_MAX = 6 * 1024  # all attributes of a version have at most 16 KiB
_FOLDER_MODE = 0o755
_ENFORCED = "BucketOwnerEnforced"
_OWNERSHIPS = (_ENFORCED, "BucketOwnerPreferred", "ObjectWriter")  # the last two are the same, with one owner
_MISSING = {  # what a bucket does not have: the answer to a question for it
    "cors": "NoSuchCORSConfiguration",
    "lifecycle": "NoSuchLifecycleConfiguration",
    "object-lock": "ObjectLockConfigurationNotFoundError",
    "ownershipControls": "OwnershipControlsNotFoundError",
    "policy": "NoSuchBucketPolicy",
    "publicAccessBlock": "NoSuchPublicAccessBlockConfiguration",
    "replication": "ReplicationConfigurationNotFoundError",
    "tagging": "NoSuchTagSet",
    "website": "NoSuchWebsiteConfiguration",
}


class Bucket(NamedTuple):
    """`spans`: the numbers between which versions got an id of their own.

    `log_began_ms`: the date at log time 0, in milliseconds since 1970, by the clock that set the documents. This clock
    was right, since the endpoint refuses requests that are signed at another time. 0: unknown.
    """

    name: str
    created_ms: int
    status: str = ""  # "", "Enabled" or "Suspended"
    spans: tuple[tuple[int, int], ...] = ()
    entry: int = 0  # the version of its folder's entry
    documents: Mapping[str, str] = {}
    log_began_ms: int = 0

    @property
    def defaults(self) -> dict[str, str]:
        """Attributes that new objects get unless the client names others."""
        return {"x-amz-server-side-encryption": "AES256"} if "encryption" in self.documents else {}

    @property
    def without_acls(self) -> bool:
        """Whether its object ownership says that ACLs can neither be set nor count."""
        return _ENFORCED in self.documents.get("ownershipControls", "")

    def blocks(self, what: str) -> bool:
        """Whether the bucket's public access block says so, such as `BlockPublicAcls`, or its object ownership does."""
        if what == "IgnorePublicAcls" and self.without_acls:
            return True
        text = self.documents.get("publicAccessBlock", "")
        return bool(text) and read(text.encode(), "PublicAccessBlockConfiguration").get(what).lower() == "true"

    def has_id(self, version: int) -> bool:
        return has_id(self.spans, version)

    def id_of(self, version: int) -> str:
        return str(version) if self.has_id(version) else NULL

    def id_header(self, version: int) -> dict[str, str]:
        """The header for a version that is read. A bucket that never had versioning sends none."""
        return {"x-amz-version-id": self.id_of(version)} if self.status else {}

    def new_id_header(self, version: int) -> dict[str, str]:
        """The header for a version that was made."""
        return {"x-amz-version-id": str(version)} if self.has_id(version) else {}


def _read_bucket(name: str, entry: KeyEntry) -> Bucket:
    spans = spans_of(entry.attributes, entry.version)
    created = int(entry.attributes.get(CREATED, entry.stored_ms))
    documents = {
        name.removeprefix(DOCUMENT): text for name, text in entry.attributes.items() if name.startswith(DOCUMENT)
    }
    log_began_ms = entry.stored_ms - entry.log_ms if entry.log_ms >= 0 else 0
    return Bucket(name, created, entry.attributes.get(STATUS, ""), spans, entry.version, documents, log_began_ms)


class Buckets:
    """All buckets of the store."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known: dict[str, tuple[float, Bucket]] = {}
        self._asking: dict[str, asyncio.Task[Bucket | None]] = {}

    async def get(self, name: str, *, anew: bool = False) -> Bucket:
        """One bucket, as it was within the last second, or as it is now. S3Error: there is none."""
        at, bucket = self._known.get(name, (-KNOWN_FOR_S, None))
        if bucket is not None and time.monotonic() - at < KNOWN_FOR_S and not anew:
            return bucket
        if anew or name not in self._asking:  # requests that come meanwhile share the question
            self._asking[name] = asyncio.ensure_future(self._ask(name))
        found = await asyncio.shield(self._asking[name])
        if found is None:
            raise S3Error("NoSuchBucket", "The specified bucket does not exist", {"BucketName": name})
        return found

    async def _ask(self, name: str) -> Bucket | None:
        began, found = time.monotonic(), None
        try:
            found = await from_any_node(lambda: self._look(name))
        finally:
            if self._asking.get(name) is asyncio.current_task():  # otherwise the bucket was changed since
                del self._asking[name]
                if len(self._known) >= _KNOWN_MAX:
                    self._known.clear()
                if found is not None:
                    self._known[name] = (began, found)
        return found

    def _forget(self, name: str) -> None:
        """The bucket was changed."""
        self._known.pop(name, None)
        self._asking.pop(name, None)

    async def _look(self, name: str) -> Bucket | None:
        if not can_be_bucket(name):
            return None
        try:
            entry = (await self._client.stat(f"{name}/{FOLDER_PART}", holders=False)).entry
        except KeyNotFound:
            page = await page_of(self._client, f"{name}/", limit=1)
            return Bucket(name, page.entries[0].stored_ms) if page.entries else None
        if CREATED not in entry.attributes:  # the shell has changed the folder's permissions since
            for older in (await self._client.page_history(entry.key, entry.version, hashes=True)).entries:
                if older.removed:
                    break
                if CREATED in older.attributes:
                    return _read_bucket(name, older)._replace(entry=entry.version)
        return _read_bucket(name, entry)

    async def list_all(self, request: S3Request) -> S3Response:
        """GET /"""
        prefix, most = request.query.get("prefix", ""), request.number("max-buckets", 1000, 1000)
        if "/" in prefix:  # folders in a bucket are none
            return S3Response.document("ListAllMyBucketsResult", {"Owner": OWNER, "Buckets": "", "Prefix": prefix})
        after = request.query.get("continuation-token", "")
        names: list[str] = []
        while len(names) <= most:
            page = await page_of(self._client, prefix, "/", after=after, limit=most + 1)
            names += [folder[:-1] for folder in page.folders if request.access.bucket in ("", folder[:-1])]
            after = page.after
            if not after:
                break
        more, names = len(names) > most, names[:most]
        found = [bucket for bucket in await asyncio.gather(*map(self._look, names)) if bucket is not None]
        listed: Value = [{"Name": bucket.name, "CreationDate": timestamp(bucket.created_ms)} for bucket in found]
        value: dict[str, Value] = {"Owner": OWNER, "Buckets": {"Bucket": listed}}
        if more and names:
            value["ContinuationToken"] = f"{names[-1]}/"
        if prefix:
            value["Prefix"] = prefix
        return S3Response.document("ListAllMyBucketsResult", value)

    async def create(self, request: S3Request) -> S3Response:
        """PUT /bucket. As in S3's first region, creating one's own bucket again changes nothing.

        S3Error: it is there, and has other tags or another object ownership than asked for.
        """
        name = request.bucket
        check_offered(request.headers)
        documents = {}
        if request.body.size:
            documents = _tags_of_new(await request.document("CreateBucketConfiguration"))
        if owns := request.headers.get("x-amz-object-ownership", ""):
            _check_ownership(owns)
            if owns == _ENFORCED and request.headers.get("x-amz-acl") in (PUBLIC_READ, PUBLIC_WRITE):
                raise acl_against_ownership()
            documents["ownershipControls"] = written("OwnershipControls", {"Rule": {"ObjectOwnership": owns}}).decode()
        found = await self._look(name)
        if found is None:
            check_new_bucket(name)
            attributes = {f"{DOCUMENT}{what}": text for what, text in documents.items()}
            try:
                await self._write(name, {CREATED: str(time.time_ns() // 1_000_000), **attributes}, expects=0)
            except S3Error as error:  # somebody else has created it meanwhile, and may have set it up
                if error.code != "OperationAborted":
                    raise
                found = await self._look(name)
        if found is not None:
            _check_same(found, documents)
        return S3Response(headers={"location": f"/{name}"})

    async def _write(self, name: str, attributes: dict[str, str], expects: int = -1) -> None:
        try:
            await self._client.store(
                f"{name}/{FOLDER_PART}", b"", mode=_FOLDER_MODE, attributes=attributes, expects=expects
            )
        except VersionChanged:
            raise S3Error("OperationAborted", "Somebody else is changing this bucket; try again") from None
        finally:
            self._forget(name)

    async def change(
        self,
        name: str,
        *,
        status: str = "",
        documents: Mapping[str, str] | None = None,
        missing: Mapping[str, str] | None = None,
    ) -> None:
        """Set the versioning status of a bucket, or documents. An empty one is removed.

        `missing`: documents that are set only if the bucket has none of this kind.
        """
        bucket = await self._look(name)
        if bucket is None:
            raise S3Error("NoSuchBucket", "The specified bucket does not exist", {"BucketName": name})
        attributes = {CREATED: str(bucket.created_ms)}
        if status or bucket.status:
            attributes |= {STATUS: status or bucket.status, SPANS: _closed(bucket.spans)}
        kept = {**(missing or {}), **bucket.documents, **(documents or {})}
        attributes |= {f"{DOCUMENT}{what}": text for what, text in kept.items() if text}
        await self._write(name, attributes, bucket.entry)

    async def head(self, request: S3Request) -> S3Response:
        await self.get(request.bucket)
        return S3Response(headers={"x-amz-bucket-region": "us-east-1"})

    async def delete(self, request: S3Request) -> S3Response:
        """DELETE /bucket. S3Error: something is in it, older versions included where they show."""
        bucket = await self.get(request.bucket)
        prefix = f"{bucket.name}/"
        page = await page_of(self._client, prefix, limit=2)
        left = [entry.key for entry in page.entries if entry.key != prefix + FOLDER_PART]
        if not left and bucket.spans:
            left = await self._removed_versions(bucket)
        if left:
            raise S3Error("BucketNotEmpty", "The bucket you tried to delete is not empty", {"BucketName": bucket.name})
        if bucket.entry:
            await self._client.remove(prefix + FOLDER_PART)
        self._forget(bucket.name)
        return S3Response(204)

    async def _removed_versions(self, bucket: Bucket) -> list[str]:
        """The first key that is removed and has versions with ids."""
        after = ""
        while True:
            page = await page_of(self._client, f"{bucket.name}/", after=after, removed=True)
            for entry in page.entries:
                if bucket.has_id(entry.version):
                    return [entry.key]
            if not page.after:
                return []
            after = page.after

    # -- what is set for a bucket

    async def configuration(self, request: S3Request, what: str) -> S3Response:
        """GET /bucket?what"""
        bucket = await self.get(request.bucket)
        if what == "versioning":
            return S3Response.document("VersioningConfiguration", {"Status": bucket.status} if bucket.status else {})
        if what == "location":
            return S3Response.document("LocationConstraint", {})
        if what in bucket.documents:
            return S3Response(headers={"content-type": "application/xml"}, body=bucket.documents[what].encode())
        if what == "encryption":  # as it always is
            rule: Value = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
            return S3Response.document("ServerSideEncryptionConfiguration", {"Rule": rule})
        raise S3Error(_MISSING[what], f"The bucket has no {what} configuration", {"BucketName": bucket.name})

    async def set_versioning(self, request: S3Request) -> S3Response:
        """PUT /bucket?versioning"""
        bucket = await self.get(request.bucket)
        wanted = await request.document("VersioningConfiguration")
        status = wanted.get("Status")
        if status not in ("Enabled", "Suspended"):
            raise S3Error("MalformedXML", "The versioning status must be Enabled or Suspended")
        if wanted.get("MfaDelete", "Disabled") != "Disabled":
            raise not_offered("MFA delete")
        if others := {each.name for each in wanted.inner if each.text != "false"} - {"Status", "MfaDelete"}:
            raise not_offered(f"Versioning with {', '.join(sorted(others))}")  # MinIO excludes folders
        if status == "Suspended" and "object-lock" in bucket.documents:
            raise S3Error("InvalidBucketState", "An Object Lock configuration is present on this bucket")
        if status != bucket.status:
            await self.change(bucket.name, status=status)
        return S3Response()

    async def set_document(
        self, request: S3Request, what: str, check_now: Callable[[str, str], Awaitable[None]] | None = None
    ) -> S3Response:
        """PUT /bucket?what, for what is kept as it was sent. `check_now` refuses what the bucket cannot have now."""
        name, check = _DOCUMENTS[what]
        data = await request.body.whole(DOCUMENT_BYTES_MAX)
        document = read(data, name)
        check(document)
        await self.get(request.bucket)
        text = rewritten(document)
        if check_now is not None:
            await check_now(request.bucket, text)
        await self.change(request.bucket, documents={what: text})
        return S3Response(204 if what == "tagging" else 200)

    async def delete_document(self, request: S3Request, what: str) -> S3Response:
        """DELETE /bucket?what"""
        if what in (await self.get(request.bucket)).documents:
            await self.change(request.bucket, documents={what: ""})
        return S3Response(204)


def _closed(spans: tuple[tuple[int, int], ...]) -> str:
    """The spans as text; the open one ends with the version that is about to be written. Adjacent ones become one."""
    merged: list[tuple[int, int]] = []
    for first, last in spans:
        begins = merged.pop()[0] if merged and merged[-1][1] == first else first
        merged.append((begins, last))
    return " ".join(f"{first}-{'' if last == 2**63 else last}" for first, last in merged)


def _check_encryption(document: Element) -> None:
    for rule in document.all("Rule"):
        for each in rule.all("ApplyServerSideEncryptionByDefault"):
            if each.get("SSEAlgorithm") != "AES256":
                raise not_offered(f"Encryption with {each.get('SSEAlgorithm')}")


def _tags_of_new(configuration: Element) -> dict[str, str]:
    """The document for the tags that a new bucket gets. S3Error: it is to be something else than a bucket with tags."""
    if others := {each.name for each in configuration.inner} - {"LocationConstraint", "Tags"}:
        raise not_offered(f"A bucket with {', '.join(sorted(others))}")
    found = [tag for each in configuration.all("Tags") for tag in each.inner]
    if not found:
        return {}
    tags: list[Value] = [{"Key": tag.get("Key"), "Value": tag.get("Value")} for tag in found]
    text = written("Tagging", {"TagSet": {"Tag": tags}})
    read_tags(read(text, "Tagging"))
    return {"tagging": text.decode()}


def _check_same(bucket: Bucket, documents: Mapping[str, str]) -> None:
    """S3Error: a bucket that is there has other documents of these kinds. One without them is taken as it is: programs
    that create their bucket at each start must go on.
    """
    asked = {what: text for what, text in documents.items() if what in bucket.documents}
    wanted = bucket._replace(documents={**bucket.documents, **asked})
    if wanted.without_acls != bucket.without_acls or _tags(wanted) != _tags(bucket):
        raise S3Error(
            "BucketAlreadyOwnedByYou",
            "The bucket is there already, with other tags or another object ownership. Set them by themselves",
            {"BucketName": bucket.name},
        )


def _tags(bucket: Bucket) -> dict[str, str]:
    text = bucket.documents.get("tagging", "")
    return read_tags(read(text.encode(), "Tagging")) if text else {}


def acl_against_ownership() -> S3Error:
    return S3Error("InvalidBucketAclWithObjectOwnership", f"Bucket cannot have ACLs set with {_ENFORCED}")


def _check_ownership(wanted: str) -> None:
    if wanted not in _OWNERSHIPS:
        raise S3Error("InvalidArgument", f"Object ownership is one of {', '.join(_OWNERSHIPS)}")


def _check_controls(document: Element) -> None:
    rules = document.all("Rule")
    if len(rules) != 1:
        raise S3Error("MalformedXML", "Ownership controls have one rule")
    _check_ownership(rules[0].get("ObjectOwnership"))


def _check_block(document: Element) -> None:
    if any(each.text.lower() not in ("true", "false") for each in document.inner):
        raise S3Error("MalformedXML", "What a public access block says is true or false")


# what: the name of its document, and a function that refuses one that could not be carried out
_DOCUMENTS: dict[str, tuple[str, Callable[[Element], object]]] = {
    "cors": ("CORSConfiguration", read_cors),
    "lifecycle": ("LifecycleConfiguration", check_lifecycle),
    "encryption": ("ServerSideEncryptionConfiguration", _check_encryption),
    "ownershipControls": ("OwnershipControls", _check_controls),
    "publicAccessBlock": ("PublicAccessBlockConfiguration", _check_block),
    "tagging": ("Tagging", read_tags),
}
assert set(_DOCUMENTS) == set(SETTABLE)
READABLE = ("location", "object-lock", "versioning", *ABSENT, *SETTABLE)  # what `Buckets.configuration` knows


def acl_document(everyone: Iterable[str]) -> S3Response:
    """What is named is allowed to everyone, READ and WRITE or nothing, and everything to the owner."""
    kind = '<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="'
    grants = [
        f'{kind}Group"><URI>{EVERYONE}</URI></Grantee><Permission>{each}</Permission></Grant>' for each in everyone
    ]
    grants.append(
        f'{kind}CanonicalUser"><ID>dfs</ID><DisplayName>dfs</DisplayName></Grantee>'
        "<Permission>FULL_CONTROL</Permission></Grant>"
    )
    answer = S3Response.document("AccessControlPolicy", {"Owner": OWNER, "AccessControlList": ""})
    answer.body = answer.body.replace(b"<AccessControlList>", f"<AccessControlList>{''.join(grants)}".encode())
    return answer


def timestamp(milliseconds: int) -> str:
    """A time as the documents of S3 have it: whole seconds, since clients compare it with the header Last-Modified."""
    return _timestamp(milliseconds // 1000)


@lru_cache(maxsize=1024)  # objects of a listing were often stored together
def _timestamp(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(seconds))
