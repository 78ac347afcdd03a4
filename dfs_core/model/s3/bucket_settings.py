"""The settings of an S3 bucket: versioning, lock, expiry, policy, public access and admitted keys.

They are stored as attributes of the bucket's folder entry, where nodes and gateways of all releases read them. The
newest version of the entry that has the attribute CREATED holds them. A later version without it only changes the
folder's mode, so a file operation leaves the settings alone if its version has none of these attributes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from dfs_core.model.ids import FOLDER_PART, is_hidden
from dfs_core.model.s3.imported_keys import IMPORTED_KEYS
from dfs_core.model.s3.s3_versioning import CREATED, DOCUMENT, SPANS, STATUS, format_spans, spans_of
from dfs_core.model.s3.stored_policy import POLICY_RULES, SIMPLE_POLICY, policy_of, stored_policy, without_public_grants

PUBLIC_MARKER = "public"  # a document: the bucket's public permissions are valid while it holds the bucket's name
FORMER_NAMES = "former-names"  # a document: a JSON list of `FormerName`, oldest first
_NO_BUCKET = "/"


class FormerName(NamedTuple):
    """A name that a bucket had before a rename. The versions up to the number `until` under that name belong to it.

    `until` is 0 if the bucket had no versioning.
    """

    name: str
    until: int


def bucket_of_entry(key: str) -> str:
    """Return the bucket whose folder entry is `key`, or "" for any other key."""
    bucket, _, rest = key.partition("/")
    return bucket if rest == FOLDER_PART and not is_hidden(key) else ""


def is_setting(name: str) -> bool:
    """Return whether the attribute `name` belongs to a bucket's settings."""
    return name in (CREATED, STATUS, SPANS, IMPORTED_KEYS) or name.startswith(DOCUMENT)


def settings_in(attributes: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in attributes.items() if is_setting(name)}


def has_configuration(attributes: Iterable[str]) -> bool:
    """Return whether these attribute names include a rule, such as versioning, that ends if the bucket is removed."""
    return any(
        is_setting(name) and name not in (CREATED, IMPORTED_KEYS, DOCUMENT + FORMER_NAMES) for name in attributes
    )


def former_names(settings: Mapping[str, str]) -> list[FormerName]:
    try:
        return msgspec.json.decode(settings.get(DOCUMENT + FORMER_NAMES, "[]"), type=list[FormerName])
    except msgspec.DecodeError:
        return []


def carried_over(
    settings: Mapping[str, str], entry: int, bucket: str, renamed: FormerName | None = None
) -> dict[str, str]:
    """Return the settings in version `entry` of a folder entry as `bucket` has them after a rename or an undelete.

    Public access and the admission of imported keys were granted to a name, and end permanently. With a rename, so do
    the policy's other Allow statements.
    """
    ended = (IMPORTED_KEYS, DOCUMENT + SIMPLE_POLICY)
    found = {name: text for name, text in settings_in(settings).items() if name not in ended}
    old_name = renamed.name if renamed else bucket
    policy = without_public_grants(policy_of(old_name, found.pop(DOCUMENT + POLICY_RULES, "")))
    if policy := policy_of(bucket, stored_policy(old_name, policy)):
        found[DOCUMENT + POLICY_RULES] = stored_policy(bucket, policy)
    if DOCUMENT + PUBLIC_MARKER in found:
        found[DOCUMENT + PUBLIC_MARKER] = _NO_BUCKET
    if STATUS in found:
        found[SPANS] = format_spans(spans_of(settings, entry))
    if renamed is not None:
        names = [*(each for each in former_names(settings) if each.until), renamed]
        found[DOCUMENT + FORMER_NAMES] = msgspec.json.encode(names).decode()
    return found
