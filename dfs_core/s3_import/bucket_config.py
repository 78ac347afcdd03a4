"""Import a bucket's settings as far as the S3 gateway supports them, and report the rest.

Each setting is applied through the same gateway operation that an S3 client would call, so it is validated in the same
way. The bucket records which settings were imported. As with objects, a setting that is changed locally afterwards is
not overwritten by a later import.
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
from dfs_core.gateway.dispatch import S3Dispatcher
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import FOLDER_PART
from dfs_core.gateway.lifecycle_config import check_lifecycle
from dfs_core.gateway.operation_table import BUCKET
from dfs_core.gateway.request import GrantedAccess, S3Request, S3Response
from dfs_core.gateway.s3_xml import Element, element_to_xml, read, to_xml
from dfs_core.model.s3_versioning import CREATED
from dfs_core.s3_import.source import Response, SourceBucket
from dfs_core.util.format import counted, format_size

VERSIONING, OBJECT_LOCK = "versioning", "object-lock"
_IMPORT_RECORD = "imported"  # a bucket document: for each setting, the hashes of its source value and local value
_ROOTS = {  # applied in this order: object lock needs versioning, and an ACL depends on object ownership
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
_LABELS = {
    VERSIONING: "versioning",
    OBJECT_LOCK: "object lock",
    "tagging": "bucket tags",
    "encryption": "encryption",
    "cors": "CORS rules",
    "lifecycle": "lifecycle rules",
    "ownershipControls": "object ownership",
    "publicAccessBlock": "public access block",
    "acl": "bucket ACL",
    "policy": "policy",
}
_UNSUPPORTED = {  # subresource: its XML root element, its name in messages, and advice
    "notification": ("NotificationConfiguration", "notifications", "see 'dfs-core serve s3 --events'"),
    "replication": ("ReplicationConfiguration", "replication rules", "dfs replicates files itself"),
    "website": ("WebsiteConfiguration", "website", "dfs does not host websites"),
}
_CORS_ANY_ORIGIN = (
    "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedHeader>*</AllowedHeader>"
    + "".join(f"<AllowedMethod>{method}</AllowedMethod>" for method in ("GET", "HEAD", "PUT", "POST", "DELETE"))
    + "<ExposeHeader>ETag</ExposeHeader></CORSRule></CORSConfiguration>"
)


class ConvertedSetting(NamedTuple):
    """A setting of the source bucket, converted to what the S3 gateway supports.

    `document` is empty if nothing is to be set. `notes` describe the parts that cannot be imported.
    """

    document: str = ""
    notes: tuple[str, ...] = ()


class _Content:
    def __init__(self, data: bytes) -> None:
        self._data = data

    async def readany(self) -> bytes:
        data, self._data = self._data, b""
        return data


class BucketConfigImporter:
    def __init__(self, client: Client, source: SourceBucket, bucket: str) -> None:
        """Prepare to import the settings of `source` into the local bucket named `bucket`."""
        self._client, self._service, self._source, self._bucket = client, S3Dispatcher(client), source, bucket
        self.source_settings: dict[str, ConvertedSetting] = {}  # by subresource
        self.notes: list[str] = []  # messages about settings that cannot be imported

    async def survey(self) -> None:
        """Read all settings of the source bucket into `source_settings`, and list the unsupported ones in `notes`."""
        for what, root in _ROOTS.items():
            response = await self._source.setting(what)
            self.source_settings[what] = setting = await self._read(what, root, response)
            self.notes += setting.notes
        for what, (root, name, instead) in _UNSUPPORTED.items():
            document = _document((await self._source.setting(what)).body, root)
            if document is not None and document.children:
                self.notes.append(f"{counted(len(document.children), 'setting')} for {name}: {instead}")
        is_minio = (await self._source.setting("location")).headers.get("server", "").lower() == "minio"
        if is_minio and (quota := await self._source.quota_bytes()):
            self.notes.append(f"a quota of {format_size(quota)}: dfs has no bucket quotas")

    def has_object_lock(self) -> bool:
        """Return whether the source bucket has object lock enabled."""
        return bool(self.source_settings[OBJECT_LOCK].document)

    async def _read(self, what: str, root: str, response: Response) -> ConvertedSetting:
        if response.status == 403:
            return ConvertedSetting(
                notes=(f"{_LABELS[what]}: the source's access key is not allowed to read this setting",)
            )
        if what == "policy":
            return ConvertedSetting(
                self._rename_bucket_in(_canonical_policy(response.body)) if response.status == 200 else ""
            )
        document = _document(response.body, root) if response.status == 200 else None
        if document is None or not document.children:
            if what == "cors" and await self._source.service.allows_any_origin(self._source.name):
                return ConvertedSetting(_CORS_ANY_ORIGIN)
            return ConvertedSetting()
        if what == "acl":
            acl = _public_acl(document, self._source.service.key_id)
            return (
                ConvertedSetting(acl)
                if acl != "?"
                else ConvertedSetting(notes=("bucket ACL: it has grants to individual users",))
            )
        return _READERS.get(what, _unchanged)(document)

    def _rename_bucket_in(self, policy: str) -> str:
        """Replace the source bucket's name with the local bucket's name in the ARNs of a policy."""
        return re.sub(rf'(arn:aws:s3:::){re.escape(self._source.name)}(?=[/"*?])', rf"\g<1>{self._bucket}", policy)

    # -- the local bucket

    async def apply(self, *, replace: bool) -> list[str]:
        """Create the local bucket if necessary, and apply the source's settings to it.

        Returns messages for the user, for example about settings that could not be applied or that have local changes.
        """
        if await self._request("HEAD") is None:
            await self._create_bucket()
        known = await self._import_record()
        noted, messages = dict(known), list[str]()
        for what, setting in self.source_settings.items():
            source_hash, before, here = _hash(setting.document), known.get(what), await self.local_setting(what)
            if before[0] == source_hash if before else not setting.document:
                continue  # unchanged at the source
            if here != setting.document:
                if _hash(here) != (before[1] if before else _hash("")) and not replace:
                    messages.append(
                        f"{_LABELS[what]}: changed in the cluster, so not imported; --replace overwrites the change"
                    )
                    continue
                if error := await self._set(what, setting.document):
                    messages.append(f"{_LABELS[what]}: {error}")
                    continue
                if setting.document == _CORS_ANY_ORIGIN:
                    messages.append("CORS allows all origins, as at the source; 'mc cors' can restrict this")
            noted[what] = (source_hash, _hash(await self.local_setting(what)))
        if noted != known:
            text = " ".join(":".join((what, *hashes)) for what, hashes in noted.items())
            await self._service.buckets.change(self._bucket, documents={_IMPORT_RECORD: text})
        return messages

    async def _create_bucket(self) -> None:
        """Create the local bucket with the source's creation time.

        This bypasses the gateway's name check, since old buckets may have names that S3 no longer allows for new ones.
        """
        created_ms = await self._source.service.created_ms(self._source.name) or int(time.time() * 1000)
        with suppress(VersionChanged):  # another client created it first
            await self._client.store(
                f"{self._bucket}/{FOLDER_PART}", b"", mode=0o755, attributes={CREATED: str(created_ms)}, expects=0
            )

    async def compare(self) -> list[str]:
        """Return a message for each setting in which the local bucket differs from the source."""
        if await self._request("HEAD") is None:
            return ["the bucket does not exist in this cluster"]
        known, different = await self._import_record(), list(self.notes)
        for what, setting in self.source_settings.items():
            here = await self.local_setting(what)
            imported = known.get(what) == (_hash(setting.document), _hash(here))  # imported, perhaps in another form
            if here != setting.document and not imported and not setting.notes:
                different.append(f"{_LABELS[what]}: differs from the source")
        return different

    @asynccontextmanager
    async def versioning_enabled(self) -> AsyncIterator[None]:
        """Temporarily enable versioning if it is suspended, so that each imported version gets its own id."""
        suspended = await self.local_setting(VERSIONING) == "Suspended"
        if suspended:
            await self._set(VERSIONING, "Enabled")
        try:
            yield
        finally:
            if suspended:
                await self._set(VERSIONING, "Suspended")

    async def local_setting(self, what: str) -> str:
        """Return the local bucket's current value of the setting `what` as text, or "" if it is not set."""
        if what in ("policy", "acl"):
            response = await self._request("GET", what)
            text = response.body.decode() if response else ""
            return _public_acl(_document(text.encode(), "AccessControlPolicy")) if what == "acl" else text
        bucket = await self._service.buckets.get(self._bucket, refresh=True)
        return bucket.status if what == VERSIONING else bucket.documents.get(what, "")

    async def _import_record(self) -> dict[str, tuple[str, str]]:
        text = (await self._service.buckets.get(self._bucket, refresh=True)).documents.get(_IMPORT_RECORD, "")
        parts = [one.split(":") for one in text.split()]
        return {what: (source_hash, here) for what, source_hash, here in parts}

    async def _set(self, what: str, document: str) -> str:
        """Apply one setting to the local bucket. Return an error message, or "" on success."""
        if what == VERSIONING:
            body = to_xml("VersioningConfiguration", {"Status": document or "Suspended"}).decode()
            return await self._try("PUT", what, body)
        if what == "acl":
            return await self._try("PUT", what, headers={"x-amz-acl": document or "private"})
        if what == OBJECT_LOCK and not document:
            return "object lock cannot be disabled"
        return await (self._try("PUT", what, document) if document else self._try("DELETE", what))

    async def _try(self, method: str, what: str = "", body: str = "", headers: Mapping[str, str] | None = None) -> str:
        try:
            await self._run_operation(method, what, body, headers or {})
        except (S3Error, DfsError) as error:
            return str(error)
        return ""

    async def _request(self, method: str, what: str = "") -> S3Response | None:
        """Run a gateway operation on the local bucket. Returns None if the response is 404 Not Found."""
        try:
            return await self._run_operation(method, what, "", {})
        except S3Error as error:
            if error.status != 404:
                raise
            return None

    async def _run_operation(self, method: str, what: str, body: str, headers: Mapping[str, str]) -> S3Response:
        data = body.encode()
        sent = Body(_Content(data), {"content-length": str(len(data))})
        query = {what: ""} if what else {}
        operation: Callable[[S3Request], Awaitable[S3Response]] = self._service.operations[BUCKET, method, what]
        return await operation(S3Request(method, self._bucket, "", query, headers, GrantedAccess(), sent))


def _hash(text: str) -> str:
    return blake3(text.encode()).hexdigest()[:12]


def _canonical_policy(policy: bytes) -> str:
    """Return a policy in canonical form, or "" if it is not valid JSON.

    This is needed to compare policies, since MinIO lists the actions in a different order each time.
    """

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
    """Parse an XML response. Returns None if it is invalid or its root element is not `root`.

    The root is checked because some services answer a request for an unknown subresource with an object listing.
    """
    try:
        return read(body, root)
    except (S3Error, ValueError):
        return None


def _unchanged(document: Element) -> ConvertedSetting:
    return ConvertedSetting(element_to_xml(document))


def _versioning(document: Element) -> ConvertedSetting:
    notes = tuple(
        f"versioning: {each.name} (in dfs, versioning applies to the whole bucket)"
        for each in document.children
        if each.name not in ("Status", "MfaDelete") and each.text != "false"
    )
    return ConvertedSetting(document.get("Status"), notes)


def _lifecycle(document: Element) -> ConvertedSetting:
    """Convert a lifecycle configuration, keeping the rules that the gateway supports and noting the others."""
    kept, notes = Element(document.name), []
    for rule in document.all("Rule"):
        alone, parts = Element(document.name), rule.children
        alone.children = [rule]
        try:
            check_lifecycle(alone)
            rule.children = parts  # drop the id that the check adds to a rule without one
            kept.children.append(rule)
        except S3Error as error:
            notes.append(f"lifecycle rule {rule.get('ID')!r}: {error}")
    return ConvertedSetting(element_to_xml(kept) if kept.children else "", tuple(notes))


def _ownership(document: Element) -> ConvertedSetting:
    named = any(rule.get("ObjectOwnership") for rule in document.all("Rule"))
    return ConvertedSetting(element_to_xml(document) if named else "")


def _encryption(document: Element) -> ConvertedSetting:
    text = element_to_xml(document)
    if "aws:kms" in text:
        return ConvertedSetting(
            notes=("encryption with KMS keys: dfs encrypts everything with the cluster's own secrets",)
        )
    return ConvertedSetting(text)


def _public_acl(document: Element | None, key_id: str = "") -> str:
    """Return the name of the canned ACL that matches the public grants in an ACL document.

    Returns "" for a private bucket, and "?" if there are grants that no canned ACL expresses. `key_id` is the access
    key used for the import, which Garage reports as the owner.
    """
    if document is None:
        return ""
    owner = next((each.get("ID") for each in document.all("Owner")), "")
    grants = [grant for each in document.all("AccessControlList") for grant in each.all("Grant")]
    given = [((grant.all("Grantee") or [Element("")])[0], grant.get("Permission")) for grant in grants]
    others = [(who.get("URI") or who.get("ID"), may) for who, may in given]
    acl = acl_of((who, may) for who, may in others if who not in ("", owner, key_id) or who == EVERYONE)
    return "" if acl == "private" else acl or "?"


_READERS: dict[str, Callable[[Element], ConvertedSetting]] = {
    VERSIONING: _versioning,
    "lifecycle": _lifecycle,
    "ownershipControls": _ownership,
    "encryption": _encryption,
}
