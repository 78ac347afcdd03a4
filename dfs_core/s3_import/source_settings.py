"""Read the settings of a source bucket, convert them to what the S3 gateway supports, and name the rest."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.client import Client
from dfs_core.gateway.s3.acls import EVERYONE, acl_of
from dfs_core.gateway.s3.buckets import Bucket
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.lifecycle_config import check_lifecycle
from dfs_core.gateway.s3.s3_xml import Element, element_to_xml
from dfs_core.s3_import import policies
from dfs_core.s3_import.source import Response, SourceBucket
from dfs_core.util.format import counted, format_size

VERSIONING, OBJECT_LOCK, CORS, LIFECYCLE = "versioning", "object-lock", "cors", "lifecycle"
OWNERSHIP, BLOCK, ACL, POLICY = "ownershipControls", "publicAccessBlock", "acl", "policy"
SUSPENDED = "Suspended"
_ROOTS = {
    VERSIONING: "VersioningConfiguration",
    OBJECT_LOCK: "ObjectLockConfiguration",
    "tagging": "Tagging",
    "encryption": "ServerSideEncryptionConfiguration",
    CORS: "CORSConfiguration",
    LIFECYCLE: "LifecycleConfiguration",
    OWNERSHIP: "OwnershipControls",
    BLOCK: "PublicAccessBlockConfiguration",
    ACL: "AccessControlPolicy",
}
LABELS = {
    VERSIONING: "versioning",
    OBJECT_LOCK: "object lock",
    "tagging": "bucket tags",
    "encryption": "encryption",
    CORS: "CORS rules",
    LIFECYCLE: "lifecycle rules",
    OWNERSHIP: "object ownership",
    BLOCK: "public access block",
    ACL: "bucket ACL",
    POLICY: "policy",
}
_UNSUPPORTED = {  # subresource: its XML root element, its name in messages, and advice
    "notification": ("NotificationConfiguration", "notifications", "see 'dfs-core serve s3 --events'"),
    "replication": ("ReplicationConfiguration", "replication rules", "dfs replicates files itself"),
    "website": ("WebsiteConfiguration", "website", "dfs does not host websites"),
}
CORS_ANY_ORIGIN = (
    "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedHeader>*</AllowedHeader>"
    + "".join(f"<AllowedMethod>{method}</AllowedMethod>" for method in ("GET", "HEAD", "PUT", "POST", "DELETE"))
    + "<ExposeHeader>ETag</ExposeHeader></CORSRule></CORSConfiguration>"
)


@dataclass
class SourceSettings:
    """The settings of a source bucket.

    `values` has each setting by its subresource: a status, a canned ACL or a document, or "" if it is not set. A
    setting in `denied` could not be read, and has no value. `notes` name what cannot be imported. `object_acls` says
    that objects may have ACLs that are in force and can be imported.
    """

    values: dict[str, str] = field(default_factory=dict)
    denied: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    policy_opens_objects: bool = False
    lost_deny: bool = False  # the policy denies something in a way that dfs cannot express
    object_acls: bool = False
    is_minio: bool = False


class ConvertedSetting(NamedTuple):
    """A setting as the S3 gateway supports it, or "" if nothing is to be set. `notes` name the parts left out."""

    document: str = ""
    notes: tuple[str, ...] = ()


async def read_settings(client: Client, source: SourceBucket, bucket: str) -> SourceSettings:
    """Read the settings of `source` for the local bucket `bucket`. Raises DfsError if an answer is not definite."""
    found = SourceSettings()
    responses = {what: await source.setting(what) for what in LABELS}
    found.denied = [what for what, response in responses.items() if response.status == 403]
    for what in _ROOTS:
        if what not in found.denied:
            found.values[what], notes = await _convert(source, what, responses[what])
            found.notes += notes
    controls = Bucket(bucket, 0, documents=found.values)
    is_minio = found.is_minio = any(each.headers.get("server", "").lower() == "minio" for each in responses.values())
    if responses[POLICY].status == 200:
        body = responses[POLICY].body
        names = [key.name for key in await client.list_access() if not key.public] if b"user/" in body else []
        blocked = controls.blocks("BlockPublicPolicy") or controls.blocks("RestrictPublicBuckets")
        policy = policies.convert(body, source.name, bucket, names, blocked=blocked, is_minio=is_minio)
        found.values[POLICY], notes, found.lost_deny = policy
        found.policy_opens_objects = policies.may_open_objects(body)
        found.notes += notes
    elif POLICY not in found.denied:
        found.values[POLICY] = ""
    _limit_acls(found, controls, supported=responses[ACL].status in (200, 403) and not is_minio)
    found.notes += await _unsupported(source, is_minio=is_minio)
    return found


async def _convert(source: SourceBucket, what: str, response: Response) -> ConvertedSetting:
    document = response.document(response.root) if response.status == 200 else None
    if document is None or not document.children:
        any_origin = what == CORS and await source.service.allows_any_origin(source.name)
        return ConvertedSetting(CORS_ANY_ORIGIN if any_origin else "")
    if what != ACL:
        return _READERS.get(what, _unchanged)(document)
    grants = foreign_grants(document, source.service.key_id)
    acl = acl_of(grant for grant in grants if grant[0] == EVERYONE)
    notes = () if acl_of(grants) else ("bucket ACL: grants other than READ, or READ and WRITE, for everyone",)
    return ConvertedSetting("" if acl == "private" else acl, notes)


def _limit_acls(found: SourceSettings, controls: Bucket, *, supported: bool) -> None:
    """Leave out public ACLs if they have no effect at the source, or would have more effect here."""
    why = ""
    if found.lost_deny:
        why = "without the policy's Deny, they would allow more than at the source"
    elif controls.blocks("IgnorePublicAcls") or controls.blocks("BlockPublicAcls"):
        why = "the source blocks them"
    found.object_acls = supported and not why
    may_be_in_force = supported and not controls.blocks("IgnorePublicAcls")
    if why and (found.values.get(ACL) or may_be_in_force):
        found.notes.append(f"public ACLs of the bucket and its objects: {why}")
    if why and ACL in found.values:
        found.values[ACL] = ""
    if found.values.get(ACL) and found.policy_opens_objects:
        found.notes.append("read access to objects through the bucket ACL, if any: the policy hides what it opens")


async def _unsupported(source: SourceBucket, *, is_minio: bool) -> list[str]:
    """Name the bucket's features that dfs does not have."""
    notes = []
    for what, (root, name, instead) in _UNSUPPORTED.items():
        response = await source.setting(what)
        if response.status == 403:
            notes.append(f"{name}, if there are any (the access key may not read them): {instead}")
        elif response.status == 200 and response.root == root and (parts := response.document(root).children):
            notes.append(f"{counted(len(parts), 'setting')} for {name}: {instead}")
    if is_minio and (quota := await source.quota_bytes()):
        notes.append(f"a quota of {format_size(quota)}: dfs has no bucket quotas")
    return notes


def foreign_grants(acl: Element, key_id: str) -> set[tuple[str, str]]:
    """Return the (grantee, permission) pairs of an ACL document, apart from those of the owner.

    `key_id` is the access key used for the import, which Garage reports as the owner.
    """
    owner = next((each.get("ID") for each in acl.all("Owner")), "")
    grants = [grant for each in acl.all("AccessControlList") for grant in each.all("Grant")]
    given = [((grant.all("Grantee") or [Element("")])[0], grant.get("Permission")) for grant in grants]
    pairs = {(who.get("URI") or who.get("ID") or who.get("EmailAddress"), may) for who, may in given}
    return {(who, may) for who, may in pairs if who not in ("", owner, key_id)}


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


_READERS: dict[str, Callable[[Element], ConvertedSetting]] = {
    VERSIONING: _versioning,
    LIFECYCLE: _lifecycle,
    OWNERSHIP: _ownership,
    "encryption": _encryption,
}
