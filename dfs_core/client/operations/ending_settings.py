"""Find the settings of an S3 bucket that a removal or a move ends. The node decides; this only predicts it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.warning_types import DenialLeft, SettingsEnd
from dfs_core.errors import KeyNotFound
from dfs_core.model.ids import FOLDER_PART
from dfs_core.model.s3.bucket_settings import PUBLIC_MARKER, former_names, settings_in
from dfs_core.model.s3.default_retention import OBJECT_LOCK
from dfs_core.model.s3.imported_keys import admitted_keys
from dfs_core.model.s3.s3_versioning import CREATED, DOCUMENT, STATUS
from dfs_core.model.s3.stored_policy import (
    POLICY_RULES,
    allows_access_keys,
    denied_resources,
    policy_of,
    wildcard_match,
)

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.admin_messages import AccessEntry

_HISTORY_PAGE = 16
_LABELS = {STATUS: "versioning", DOCUMENT + OBJECT_LOCK: "object lock", DOCUMENT + "lifecycle": "expiry rules"}


async def ending_settings(client: Client, folder: str, *, is_renamed: bool = False) -> list[SettingsEnd]:
    """Return the warning about the settings that end when `folder` ends or is renamed, or [] if there are none."""
    if not (settings := await settings_of_bucket(client, folder)):
        return []
    ending = [label for name, label in _LABELS.items() if name in settings and not is_renamed]
    policy = policy_of(folder, settings.get(DOCUMENT + POLICY_RULES, ""))
    if policy and not is_renamed:
        ending.append("policy")
    elif allows_access_keys(policy):
        ending.append("the policy's Allow statements")
    ending += _ending_access(folder, settings, await client.list_access())
    return [SettingsEnd(folder, ending)] if ending else []


async def denials_left(client: Client, moved: Mapping[str, str]) -> list[DenialLeft]:
    """Return the warnings about files that were moved out from under a Deny. `moved` maps old keys to new ones."""
    files = {old: new for old, new in moved.items() if "/" in old and not is_folder_key(old)}
    warnings = []
    for bucket in sorted({old.partition("/")[0] for old in files}):
        settings = await settings_of_bucket(client, bucket)
        policy = policy_of(bucket, settings.get(DOCUMENT + POLICY_RULES, ""))
        exposed = {
            new
            for patterns in denied_resources(policy)
            for old, new in files.items()
            if _covers(bucket, patterns, old) and not _covers(bucket, patterns, new)
        }
        if exposed:
            warnings.append(DenialLeft(bucket, sorted(exposed)))
    return warnings


def _covers(bucket: str, patterns: Sequence[str], key: str) -> bool:
    return key.startswith(f"{bucket}/") and any(wildcard_match(pattern, key) for pattern in patterns)


async def was_renamed(client: Client, source: str, target: str) -> bool:
    """Return whether `target` is the bucket that was last called `source`."""
    return [each.name for each in former_names(await settings_of_bucket(client, target))[-1:]] == [source]


def _ending_access(bucket: str, settings: Mapping[str, str], keys: Sequence[AccessEntry]) -> list[str]:
    admitted, is_marked = admitted_keys(bucket, settings), settings.get(DOCUMENT + PUBLIC_MARKER) == bucket
    found = {
        "public access": is_marked and any(key.public and key.bucket == bucket for key in keys),
        "access for imported keys": any(key.policies and admitted.includes(key.name) for key in keys),
    }
    return [label for label, ends in found.items() if ends]


async def settings_of_bucket(client: Client, folder: str) -> dict[str, str]:
    """Return the settings of the bucket `folder`, or {} if it is none."""
    if "/" in folder:
        return {}
    fetch = partial(client.page_history, f"{folder}/{FOLDER_PART}", limit=_HISTORY_PAGE, hashes=True)
    with suppress(KeyNotFound):
        async for page in pages_before(fetch):
            for entry in page.entries:
                if entry.removed or CREATED in entry.attributes:
                    return settings_in(entry.attributes)
    return {}
