"""Takes over what is set for a bucket, as far as this endpoint can carry it out, and names the rest.

Each setting goes through the operation of the endpoint that a client would use, so the same rules are refused. The
bucket remembers what was taken over. What somebody changes here afterwards stays, as with objects.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

from blake3 import blake3

from dfs_core.client import Client, DfsError, VersionChanged
from dfs_core.gateway.acls import EVERYONE, acl_of
from dfs_core.gateway.body import Body
from dfs_core.gateway.dispatch import Service
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import FOLDER_PART
from dfs_core.gateway.lifecycle_config import check_lifecycle
from dfs_core.gateway.operations import BUCKET
from dfs_core.gateway.request import Granted, S3Request, S3Response
from dfs_core.gateway.s3_xml import Element, read, rewritten, written
from dfs_core.model.s3_versioning import CREATED
from dfs_core.s3_import.source import Answer, ForeignBucket
from dfs_core.util.format import counted, format_size

VERSIONING, OBJECT_LOCK = "versioning", "object-lock"
_NOTE = "imported"  # a document of the bucket: for each setting the hashes of that there, and of what it became here
_ROOTS = {  # in this order: locks need versioning, and an ACL that the ownership allows
    VERSIONING: "VersioningConfiguration",
    OBJECT_LOCK: "ObjectLockConfiguration",
    "tagging": "Tagging",
    "encryption": "ServerSideEncryptionConfiguration",
    "cors": "CORSConfiguration",
    "lifecycle": "LifecycleConfiguration",
    "ownershipControls": "OwnershipControls",
    "publicAccessBlock": "PublicAccessBlockConfiguration",
    "acl": "AccessControlPolicy",
    "policy": "",
}
_WORDS = {
    VERSIONING: "versioning",
    OBJECT_LOCK: "object lock",
    "tagging": "tags of the bucket",
    "encryption": "encryption",
    "cors": "CORS rules",
    "lifecycle": "lifecycle rules",
    "ownershipControls": "object ownership",
    "publicAccessBlock": "public access block",
    "acl": "ACL of the bucket",
    "policy": "policy",
}
_NOT_HERE = {  # subresource: its document, and what there is instead
    "notification": ("NotificationConfiguration", "notifications", "see 'dfs-core serve s3 --events'"),
    "replication": ("ReplicationConfiguration", "replication rules", "each file has several copies anyway"),
    "website": ("WebsiteConfiguration", "website", "no websites are served here"),
}
_ALL_PAGES = (
    "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedHeader>*</AllowedHeader>"
    + "".join(f"<AllowedMethod>{method}</AllowedMethod>" for method in ("GET", "HEAD", "PUT", "POST", "DELETE"))
    + "<ExposeHeader>ETag</ExposeHeader></CORSRule></CORSConfiguration>"
)


class Wanted(NamedTuple):
    """A setting of the other bucket as this endpoint can have it. `document`: empty for none. `notes`: what is lost."""

    document: str = ""
    notes: tuple[str, ...] = ()


class _Content:
    def __init__(self, data: bytes) -> None:
        self._data = data

    async def readany(self) -> bytes:
        data, self._data = self._data, b""
        return data


class Settings:
    def __init__(self, client: Client, there: ForeignBucket, bucket: str) -> None:
        """`bucket`: the one here."""
        self._client, self._service, self._there, self._bucket = client, Service(client), there, bucket
        self.found: dict[str, Wanted] = {}  # by subresource
        self.notes: list[str] = []  # what cannot come

    async def survey(self) -> None:
        """Ask the other service for everything that is set."""
        for what, root in _ROOTS.items():
            answer = await self._there.setting(what)
            self.found[what] = wanted = await self._read(what, root, answer)
            self.notes += wanted.notes
        for what, (root, name, instead) in _NOT_HERE.items():
            document = _document((await self._there.setting(what)).body, root)
            if document is not None and document.inner:
                self.notes.append(f"{counted(len(document.inner), 'setting')} for {name}: {instead}")
        is_minio = (await self._there.setting("location")).headers.get("server", "").lower() == "minio"
        if is_minio and (quota := await self._there.quota_bytes()):
            self.notes.append(f"a quota of {format_size(quota)}: buckets have none here")

    def locks(self) -> bool:
        """Whether the other bucket has object lock."""
        return bool(self.found[OBJECT_LOCK].document)

    async def _read(self, what: str, root: str, answer: Answer) -> Wanted:
        if answer.status == 403:
            return Wanted(notes=(f"{_WORDS[what]}: the access key may not read this there",))
        if what == "policy":
            return Wanted(self._renamed(_ordered(answer.body)) if answer.status == 200 else "")
        document = _document(answer.body, root) if answer.status == 200 else None
        if document is None or not document.inner:
            if what == "cors" and await self._there.service.takes_all_pages(self._there.name):
                return Wanted(_ALL_PAGES)
            return Wanted()
        if what == "acl":
            acl = _public_acl(document, self._there.service.key_id)
            return Wanted(acl) if acl != "?" else Wanted(notes=("ACL of the bucket: grants to single users",))
        return _READERS.get(what, _as_it_is)(document)

    def _renamed(self, policy: str) -> str:
        """The policy for the bucket here, which may have another name."""
        return re.sub(rf'(arn:aws:s3:::){re.escape(self._there.name)}(?=[/"*?])', rf"\g<1>{self._bucket}", policy)

    # -- here

    async def bring(self, *, replace: bool) -> list[str]:
        """Make the bucket, and set everything. Returns what could not be set, or stays as it was changed here."""
        if await self._ask("HEAD") is None:
            await self._make()
        known = await self._known()
        noted, said = dict(known), list[str]()
        for what, wanted in self.found.items():
            there, before, here = _hash(wanted.document), known.get(what), await self.here(what)
            if before[0] == there if before else not wanted.document:
                continue  # nothing is new there
            if here != wanted.document:
                if _hash(here) != (before[1] if before else _hash("")) and not replace:
                    said.append(f"{_WORDS[what]}: changed here, so this stays; --replace takes over what is set there")
                    continue
                if error := await self._set(what, wanted.document):
                    said.append(f"{_WORDS[what]}: {error}")
                    continue
                if wanted.document == _ALL_PAGES:
                    said.append("web pages of all hosts may use the bucket, as there; 'mc cors' limits this")
            noted[what] = (there, _hash(await self.here(what)))
        if noted != known:
            text = " ".join(":".join((what, *hashes)) for what, hashes in noted.items())
            await self._service.buckets.change(self._bucket, documents={_NOTE: text})
        return said

    async def _make(self) -> None:
        """A new bucket, of the same age. Its name may be one that S3 gives to no new bucket any more."""
        created_ms = await self._there.service.created_ms(self._there.name) or int(time.time() * 1000)
        with suppress(VersionChanged):  # somebody else was faster
            await self._client.store(
                f"{self._bucket}/{FOLDER_PART}", b"", mode=0o755, attributes={CREATED: str(created_ms)}, expects=0
            )

    async def compare(self) -> list[str]:
        """In what both buckets differ."""
        if await self._ask("HEAD") is None:
            return ["there is no such bucket here"]
        known, different = await self._known(), list(self.notes)
        for what, wanted in self.found.items():
            here = await self.here(what)
            taken = known.get(what) == (_hash(wanted.document), _hash(here))  # perhaps in other words
            if here != wanted.document and not taken and not wanted.notes:
                different.append(f"{_WORDS[what]}: another one is set here")
        return different

    @asynccontextmanager
    async def keeping_versions(self) -> AsyncIterator[None]:
        """What is stored within the block gets an id of its own, also if the bucket makes no versions any more."""
        suspended = await self.here(VERSIONING) == "Suspended"
        if suspended:
            await self._set(VERSIONING, "Enabled")
        try:
            yield
        finally:
            if suspended:
                await self._set(VERSIONING, "Suspended")

    async def here(self, what: str) -> str:
        """What is set here now, as text; empty: nothing."""
        if what in ("policy", "acl"):
            answer = await self._ask("GET", what)
            text = answer.body.decode() if answer else ""
            return _public_acl(_document(text.encode(), "AccessControlPolicy")) if what == "acl" else text
        bucket = await self._service.buckets.get(self._bucket, anew=True)
        return bucket.status if what == VERSIONING else bucket.documents.get(what, "")

    async def _known(self) -> dict[str, tuple[str, str]]:
        text = (await self._service.buckets.get(self._bucket, anew=True)).documents.get(_NOTE, "")
        parts = [one.split(":") for one in text.split()]
        return {what: (there, here) for what, there, here in parts}

    async def _set(self, what: str, document: str) -> str:
        """Why it could not be set; empty: it is."""
        if what == VERSIONING:
            body = written("VersioningConfiguration", {"Status": document or "Suspended"}).decode()
            return await self._try("PUT", what, body)
        if what == "acl":
            return await self._try("PUT", what, headers={"x-amz-acl": document or "private"})
        if what == OBJECT_LOCK and not document:
            return "object lock cannot be ended"
        return await (self._try("PUT", what, document) if document else self._try("DELETE", what))

    async def _try(self, method: str, what: str = "", body: str = "", headers: Mapping[str, str] | None = None) -> str:
        try:
            await self._carry_out(method, what, body, headers or {})
        except (S3Error, DfsError) as error:
            return str(error)
        return ""

    async def _ask(self, method: str, what: str = "") -> S3Response | None:
        """None: there is no such thing."""
        try:
            return await self._carry_out(method, what, "", {})
        except S3Error as error:
            if error.status != 404:
                raise
            return None

    async def _carry_out(self, method: str, what: str, body: str, headers: Mapping[str, str]) -> S3Response:
        data = body.encode()
        sent = Body(_Content(data), {"content-length": str(len(data))})
        query = {what: ""} if what else {}
        operation: Callable[[S3Request], Awaitable[S3Response]] = self._service.operations[BUCKET, method, what]
        return await operation(S3Request(method, self._bucket, "", query, headers, Granted(), sent))


def _hash(text: str) -> str:
    return blake3(text.encode()).hexdigest()[:12]


def _ordered(policy: bytes) -> str:
    """A policy, always in the same words: MinIO lists its actions in another order each time. Empty: it is none."""

    def ordered(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: ordered(each) for name, each in value.items()}
        if isinstance(value, list):
            return sorted(value) if all(isinstance(each, str) for each in value) else [*map(ordered, value)]
        return value

    try:
        return json.dumps(ordered(json.loads(policy)), sort_keys=True)
    except ValueError:
        return ""


def _document(body: bytes, root: str) -> Element | None:
    """None: this is another document. Some services send a listing if they do not know a question."""
    try:
        return read(body, root)
    except (S3Error, ValueError):
        return None


def _as_it_is(document: Element) -> Wanted:
    return Wanted(rewritten(document))


def _versioning(document: Element) -> Wanted:
    notes = tuple(
        f"versioning: {each.name} (all folders have versions here)"
        for each in document.inner
        if each.name not in ("Status", "MfaDelete") and each.text != "false"
    )
    return Wanted(document.get("Status"), notes)


def _lifecycle(document: Element) -> Wanted:
    """The rules that can be carried out."""
    kept, notes = Element(document.name), []
    for rule in document.all("Rule"):
        alone, parts = Element(document.name), rule.inner
        alone.inner = [rule]
        try:
            check_lifecycle(alone)
            rule.inner = parts  # without the id that it gets if it has none
            kept.inner.append(rule)
        except S3Error as error:
            notes.append(f"lifecycle rule {rule.get('ID')!r}: {error}")
    return Wanted(rewritten(kept) if kept.inner else "", tuple(notes))


def _ownership(document: Element) -> Wanted:
    named = any(rule.get("ObjectOwnership") for rule in document.all("Rule"))
    return Wanted(rewritten(document) if named else "")


def _encryption(document: Element) -> Wanted:
    text = rewritten(document)
    if "aws:kms" in text:
        return Wanted(notes=("encryption with keys of a KMS: everything is encrypted with the cluster's keys here",))
    return Wanted(text)


def _public_acl(document: Element | None, key_id: str = "") -> str:
    """What everyone may do, as the name of an ACL; empty: nothing. "?": there are other grants.

    `key_id`: an access key that reads this, which Garage calls the owner.
    """
    if document is None:
        return ""
    owner = next((each.get("ID") for each in document.all("Owner")), "")
    grants = [grant for each in document.all("AccessControlList") for grant in each.all("Grant")]
    given = [((grant.all("Grantee") or [Element("")])[0], grant.get("Permission")) for grant in grants]
    others = [(who.get("URI") or who.get("ID"), may) for who, may in given]
    acl = acl_of((who, may) for who, may in others if who not in ("", owner, key_id) or who == EVERYONE)
    return "" if acl == "private" else acl or "?"


_READERS: dict[str, Callable[[Element], Wanted]] = {
    VERSIONING: _versioning,
    "lifecycle": _lifecycle,
    "ownershipControls": _ownership,
    "encryption": _encryption,
}
