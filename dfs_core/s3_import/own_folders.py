"""Keep the users of MinIO out of the files that MinIO never had.

A policy such as MinIO's `readwrite` covers all buckets, and so would also cover every folder that the cluster had
before. Without a confirmation, the access key gets a further policy that denies these folders. Files that were
imported under another name count as the cluster's own, because the policies were written for their old names.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from functools import cache

from dfs_core.client import Client, KeyPolicy, KeyStatement
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.key_mapping import object_key
from dfs_core.gateway.key_policy import KNOWN_ACTIONS, LIST_BUCKETS, withheld_folders, withholding
from dfs_core.gateway.policy import wildcard_match
from dfs_core.gateway.request import page_of
from dfs_core.s3_import.local_bucket import LocalBucket
from dfs_core.s3_import.provenance import has_source_name

Policies = tuple[KeyPolicy, ...]
_LIST_ACTIONS = frozenset(("listbucket", "listbucketversions"))
_OBJECT_ACTIONS = frozenset(each for each in KNOWN_ACTIONS if "bucket" not in each and "configuration" not in each)
# A setting such as a policy or a lifecycle rule can expose or delete every object of its bucket.
_SETTING_ACTIONS = frozenset(each for each in KNOWN_ACTIONS - _OBJECT_ACTIONS if each.startswith(("put", "delete")))


async def top_level_folders(client: Client) -> AsyncIterator[str]:
    after = ""
    while True:
        page = await page_of(client, "", "/", after=after)
        for folder in page.folders:
            yield folder[:-1]
        if not (after := page.after):
            return


async def own_folders(client: Client, keys: Mapping[str, Policies]) -> dict[str, list[str]]:
    """Return, by name, the top-level folders in which each of `keys` reaches a file that MinIO did not have there."""
    found: dict[str, list[str]] = {name: [] for name in keys}
    async for folder in top_level_folders(client):
        if candidates := {name: policies for name, policies in keys.items() if reaches(policies, folder)}:
            for name in await _reaching_own_files(client, folder, candidates):
                found[name].append(folder)
    return {name: folders for name, folders in found.items() if folders}


async def _reaching_own_files(client: Client, folder: str, keys: Mapping[str, Policies]) -> set[str]:
    found: set[str] = set()
    after, has_files = "", False
    while True:
        page = await client.page_keys(f"{folder}/", after, hashes=True)
        own = [to_nfc(object_key(entry.key)) for entry in page.entries if not has_source_name(entry)]
        found |= {name for name in keys.keys() - found if any(_reaches_file(keys[name], folder, one) for one in own)}
        has_files |= bool(page.entries)
        if len(found) == len(keys) or not (after := page.after):
            break
    return found if has_files or await LocalBucket(client, folder, managed=False).was_imported() else set(keys)


def reaches(policies: Policies, folder: str) -> bool:
    """Return whether the policies of an access key may allow a request in `folder`, which may be a subfolder.

    A Deny statement counts only if it denies everything in the whole bucket.
    """
    bucket = folder.partition("/")[0]

    def grants(each: KeyStatement) -> bool:
        patterns = [*each.resources, *(f"{bucket}/{prefix}*" for prefix in _bucket_prefixes(each, bucket))]
        return each.allows and each.actions != (LIST_BUCKETS,) and any(_may_cover(one, folder) for one in patterns)

    return all(any(map(grants, policy)) and not any(_closes(each, bucket) for each in policy) for policy in policies)


def _reaches_file(policies: Policies, bucket: str, name: str) -> bool:
    """Return whether the policies may let a key use or list the object `name`. Deny statements are ignored."""

    def grants(each: KeyStatement) -> bool:
        if any(wildcard_match(to_nfc(one), to_nfc(f"{bucket}/{name}")) for one in each.resources) and _has_action(
            each, _OBJECT_ACTIONS
        ):
            return True
        one_level = _required(each, "s3:delimiter") == ("/",) and not _has_action(each, _SETTING_ACTIONS)
        return any(
            wildcard_match(f"{prefix}*", name) and not (one_level and "*" not in prefix and "/" in name[len(prefix) :])
            for prefix in map(to_nfc, _bucket_prefixes(each, bucket))
        )

    return all(any(each.allows and grants(each) for each in policy) for policy in policies)


def _bucket_prefixes(statement: KeyStatement, bucket: str) -> tuple[str, ...]:
    """Return patterns for the prefixes that a statement covers through the bucket's listings or settings."""
    if not any(one == bucket or wildcard_match(to_nfc(one), to_nfc(f"{bucket}/")) for one in statement.resources):
        return ()
    if _has_action(statement, _SETTING_ACTIONS):
        return ("",)
    return _required(statement, "s3:prefix") or ("",) if _has_action(statement, _LIST_ACTIONS) else ()


def _required(statement: KeyStatement, name: str) -> tuple[str, ...]:
    """Return the patterns of which the condition key `name` must match one, or () if there is no such condition."""
    for operator in ("StringEquals", "StringLike"):
        for key, values in statement.conditions.get(operator, {}).items():
            if key.lower() == name:
                return values
    return ()


def _has_action(statement: KeyStatement, actions: frozenset[str]) -> bool:
    return _matches_any(statement.actions, actions)


@cache
def _matches_any(patterns: tuple[str, ...], actions: frozenset[str]) -> bool:
    return any(wildcard_match(pattern, action) for pattern in patterns for action in actions)


def _closes(statement: KeyStatement, bucket: str) -> bool:
    covers = any(one.endswith("*") and wildcard_match(one, f"{bucket}/") for one in statement.resources)
    return covers and not statement.allows and not statement.conditions and "*" in statement.actions


def _may_cover(pattern: str, folder: str) -> bool:
    path = to_nfc(f"{folder}/")
    head, star, _ = to_nfc(pattern).partition("*")
    return pattern == folder or wildcard_match(head[: len(path)] + star, path)


def denying(policies: Policies, folders: Sequence[str]) -> Policies:
    """Return `policies` with a further one that denies everything in `folders`."""
    return (*policies, withholding(folders)) if folders else policies


def denied_folders(policies: Policies, original: Policies) -> list[str]:
    """Return the folders for which `denying` turned `original` into `policies`, or [] if it did not."""
    folders = withheld_folders(policies)
    return folders if denying(original, folders) == policies else []
