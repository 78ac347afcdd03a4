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

# The settings, by their S3 subresource.
VERSIONING = "versioning"
OBJECT_LOCK = "object-lock"
CORS = "cors"
LIFECYCLE = "lifecycle"
OWNERSHIP = "ownershipControls"
BLOCK = "publicAccessBlock"
ACL = "acl"
POLICY = "policy"

SUSPENDED = "Suspended"
_XML_SETTINGS = (VERSIONING, OBJECT_LOCK, "tagging", "encryption", CORS, LIFECYCLE, OWNERSHIP, BLOCK, ACL)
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
    denied: dict[str, str] = field(default_factory=dict)  # with the source's reason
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
    responses = {what: await source.setting(what) for what in LABELS}
    settings = SourceSettings()
    settings.denied = {what: response.error_message for what, response in responses.items() if response.status == 403}
    settings.is_minio = any(response.headers.get("server", "").lower() == "minio" for response in responses.values())
    for what in _XML_SETTINGS:
        if what not in settings.denied:
            converted = await _convert(source, what, responses[what])
            settings.values[what] = converted.document
            settings.notes += converted.notes

    source_bucket = Bucket(bucket, 0, documents=settings.values)  # only to interpret its public access block
    if responses[POLICY].status == 200:
        body = responses[POLICY].body
        key_names = await _key_names(client) if b"user/" in body else []  # only a policy that names users needs them
        blocked = source_bucket.blocks("BlockPublicPolicy") or source_bucket.blocks("RestrictPublicBuckets")
        policy = policies.convert(body, source.name, bucket, key_names, blocked=blocked, is_minio=settings.is_minio)
        settings.values[POLICY] = policy.text
        settings.notes += policy.notes
        settings.lost_deny = policy.lost_deny
        settings.policy_opens_objects = policies.may_open_objects(body)
    elif POLICY not in settings.denied:
        settings.values[POLICY] = ""

    has_acls = responses[ACL].status in (200, 403) and not settings.is_minio
    _limit_acls(settings, source_bucket, supported=has_acls)
    settings.notes += await _unsupported(source, is_minio=settings.is_minio)
    return settings


async def _key_names(client: Client) -> list[str]:
    return [key.name for key in await client.list_access() if not key.public]


async def _convert(source: SourceBucket, what: str, response: Response) -> ConvertedSetting:
    document = response.document(response.root) if response.status == 200 else None
    if document is None or not document.children:  # it is not set
        if what == CORS and await source.service.allows_any_origin(source.name):
            return ConvertedSetting(CORS_ANY_ORIGIN)
        return ConvertedSetting()
    if what == ACL:
        return _acl(document, source.service.key_id)
    convert = _CONVERTERS.get(what, _unchanged)
    return convert(document)


def _limit_acls(settings: SourceSettings, source_bucket: Bucket, *, supported: bool) -> None:
    """Leave out public ACLs if they have no effect at the source, or would have more effect here.

    `supported` says that the source has ACLs at all.
    """
    has_public_acl = bool(settings.values.get(ACL))
    obstacle = _acl_obstacle(settings, source_bucket)
    if not obstacle:
        settings.object_acls = supported
        if has_public_acl and settings.policy_opens_objects:
            note = "read access to objects through the bucket ACL, if any: the policy hides what it opens"
            settings.notes.append(note)
        return
    may_have_object_acls = supported and not source_bucket.blocks("IgnorePublicAcls")
    if has_public_acl or may_have_object_acls:
        settings.notes.append(f"public ACLs of the bucket and its objects: {obstacle}")
    if ACL in settings.values:
        settings.values[ACL] = ""


def _acl_obstacle(settings: SourceSettings, source_bucket: Bucket) -> str:
    """Return why public ACLs must not be imported, or "" if they may be."""
    if settings.lost_deny:
        return "without the policy's Deny, they would allow more than at the source"
    if source_bucket.blocks("IgnorePublicAcls") or source_bucket.blocks("BlockPublicAcls"):
        return "the source blocks them"
    return ""


async def _unsupported(source: SourceBucket, *, is_minio: bool) -> list[str]:
    """Name the bucket's features that dfs does not have."""
    notes = []
    for what, (root, name, instead) in _UNSUPPORTED.items():
        response = await source.setting(what)
        if response.status == 403:
            notes.append(f"{name}, if there are any (the access key may not read them): {instead}")
        elif response.status == 200 and response.root == root:
            parts = response.document(root).children
            if parts:
                notes.append(f"{counted(len(parts), 'setting')} for {name}: {instead}")
    quota = await source.quota_bytes() if is_minio else 0
    if quota:
        notes.append(f"a quota of {format_size(quota)}: dfs has no bucket quotas")
    return notes


def foreign_grants(acl: Element, key_id: str) -> set[tuple[str, str]]:
    """Return the (grantee, permission) pairs of an ACL document, apart from those of the owner.

    `key_id` is the access key used for the import, which Garage reports as the owner.
    """
    owners = acl.all("Owner")
    owner_id = owners[0].get("ID") if owners else ""
    pairs = set()
    for grant_list in acl.all("AccessControlList"):
        for grant in grant_list.all("Grant"):
            grantee = _grantee_of(grant)
            if grantee not in ("", owner_id, key_id):
                pairs.add((grantee, grant.get("Permission")))
    return pairs


def _grantee_of(grant: Element) -> str:
    grantees = grant.all("Grantee")
    if not grantees:
        return ""
    return grantees[0].get("URI") or grantees[0].get("ID") or grantees[0].get("EmailAddress")


def _acl(document: Element, key_id: str) -> ConvertedSetting:
    """Convert a bucket's ACL to the canned ACL that has its grants to everyone."""
    grants = foreign_grants(document, key_id)
    canned_acl = acl_of((grantee, permission) for grantee, permission in grants if grantee == EVERYONE)
    value = "" if canned_acl == "private" else canned_acl
    if acl_of(grants):  # a canned ACL expresses all grants
        return ConvertedSetting(value)
    return ConvertedSetting(value, ("bucket ACL: grants other than READ, or READ and WRITE, for everyone",))


def _unchanged(document: Element) -> ConvertedSetting:
    return ConvertedSetting(element_to_xml(document))


def _versioning(document: Element) -> ConvertedSetting:
    notes = tuple(
        f"versioning: {option.name} (in dfs, versioning applies to the whole bucket)"
        for option in document.children
        if option.name not in ("Status", "MfaDelete") and option.text != "false"
    )
    return ConvertedSetting(document.get("Status"), notes)


def _lifecycle(document: Element) -> ConvertedSetting:
    """Convert a lifecycle configuration, keeping the rules that the gateway supports and noting the others."""
    supported = Element(document.name)
    notes = []
    for rule in document.all("Rule"):
        original_children = rule.children
        with_one_rule = Element(document.name)
        with_one_rule.children = [rule]
        try:
            check_lifecycle(with_one_rule)
        except S3Error as error:
            notes.append(f"lifecycle rule {rule.get('ID')!r}: {error}")
            continue
        rule.children = original_children  # drop the id that the check adds to a rule without one
        supported.children.append(rule)
    return ConvertedSetting(element_to_xml(supported) if supported.children else "", tuple(notes))


def _ownership(document: Element) -> ConvertedSetting:
    is_set = any(rule.get("ObjectOwnership") for rule in document.all("Rule"))
    return ConvertedSetting(element_to_xml(document) if is_set else "")


def _encryption(document: Element) -> ConvertedSetting:
    text = element_to_xml(document)
    if "aws:kms" in text:
        return ConvertedSetting(
            notes=("encryption with KMS keys: dfs encrypts everything with the cluster's own secrets",)
        )
    return ConvertedSetting(text)


_CONVERTERS: dict[str, Callable[[Element], ConvertedSetting]] = {
    VERSIONING: _versioning,
    LIFECYCLE: _lifecycle,
    OWNERSHIP: _ownership,
    "encryption": _encryption,
}
