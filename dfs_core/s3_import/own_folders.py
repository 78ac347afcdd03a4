"""Keep the users of MinIO out of the files that MinIO never had.

A policy such as MinIO's `readwrite` covers all buckets, and so would also cover every folder that the cluster had
before. A new access key is admitted to such a folder only with a confirmation (`model/s3/imported_keys.py`). Files that
were imported under another name count as the cluster's own, because the policies were written for their old names.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from dfs_core.client import Client, DfsError, InvalidInput, KeyEntry, KeyPolicy, KeyStatement
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.s3.buckets import FROM_MINIO, Bucket, Buckets
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import object_key
from dfs_core.gateway.s3.key_policy import KNOWN_ACTIONS, LIST_BUCKETS
from dfs_core.gateway.s3.policy import wildcard_match
from dfs_core.gateway.s3.request import page_of
from dfs_core.model.s3.imported_keys import ImportedKeys
from dfs_core.model.s3.s3_versioning import visible
from dfs_core.s3_import.local_bucket import settle
from dfs_core.s3_import.local_description import read_history
from dfs_core.s3_import.provenance import NOT_MINIO, has_source_name
from dfs_core.util.format import shell_line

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


class FolderReach(NamedTuple):
    """The new keys whose policies cover a top-level folder, by name.

    The keys in `own` would reach a file that MinIO did not have there. Those in `imported` need the folder for objects
    from MinIO, and reach nothing else in it. Those in `denied` need it too, but `access deny` keeps them out.
    """

    bucket: Bucket
    own: set[str]
    imported: set[str]
    denied: set[str]


async def reached_folders(client: Client, keys: Mapping[str, Policies]) -> list[FolderReach]:
    found, buckets = [], Buckets(client)
    async for folder in top_level_folders(client):
        candidates = {name: policies for name, policies in keys.items() if reaches(policies, folder)}
        if candidates and (bucket := await buckets.find(folder)):
            found.append(await _reach_in(client, bucket, candidates))
    return found


async def _reach_in(client: Client, bucket: Bucket, keys: Mapping[str, Policies]) -> FolderReach:
    folder, is_open = bucket.name, bucket.imported_keys.all_but
    is_from_minio = FROM_MINIO in bucket.documents
    may_have_imports = is_from_minio or is_open  # an import of a prefix does not set the document
    found: set[str] = set()
    has_files = has_imports = False
    async for page in _readable_versions(client, bucket):
        entries = [
            entry
            for entry in page
            if NOT_MINIO in entry.attributes or not (may_have_imports and has_source_name(entry))
        ]
        own = [to_nfc(object_key(entry.key)) for entry in entries]
        found |= {name for name in keys.keys() - found if any(_reaches_file(keys[name], folder, one) for one in own)}
        has_files |= bool(page)
        has_imports |= len(entries) < len(page)
        if len(found) == len(keys):
            break
    if not has_files and not (is_from_minio and is_open):
        found = set(keys)
    needing, admitted = keys.keys() - found if has_imports else set(), bucket.imported_keys
    denied = {name for name in needing if admitted.has_denials and not admitted.includes(name)}
    return FolderReach(bucket, found, needing - denied, denied)


async def _readable_versions(client: Client, bucket: Bucket) -> AsyncIterator[list[KeyEntry]]:
    """Yield the versions that an S3 client can read, in batches. With versioning, that includes older ones."""
    for removed in (False, True) if bucket.spans else (False,):
        after = ""
        while True:
            page = await client.page_keys(f"{bucket.name}/", after, removed=removed, hashes=True)
            yield [] if removed else page.entries
            for entry in page.entries if bucket.spans else ():
                yield await _versions_of(client, bucket, entry.key)
            if not (after := page.after):
                break


async def _versions_of(client: Client, bucket: Bucket, key: str) -> list[KeyEntry]:
    entries = await read_history(client, key)
    shown = visible(bucket.spans, [(each.version, each.removed) for each in entries])
    return [each for each in entries if each.version in shown and not each.removed]


async def admit(client: Client, folders: Sequence[FolderReach], *, confirmed: bool) -> None:
    """Record in each folder which new keys may use it. This must precede the creation of the keys."""
    buckets, has_changed = Buckets(client), False
    for bucket, own, imported, _ in folders:
        allow, deny = (imported | own, set[str]()) if confirmed else (imported, own)
        change = partial(ImportedKeys.changed, allow=allow, deny=deny)
        if change(bucket.imported_keys) != bucket.imported_keys:
            await change_admitted(buckets, bucket.name, change)
            has_changed = True
    if has_changed:
        await settle()


async def change_admitted(buckets: Buckets, folder: str, change: Callable[[ImportedKeys], ImportedKeys]) -> None:
    """Change which keys a folder admits. Raises DfsError if their names do not fit, or the folder changes meanwhile."""
    try:
        await buckets.change(folder, imported_keys=change)
    except (S3Error, InvalidInput) as error:
        raise DfsError(f"cannot record which imported access keys may use {folder}/: {error}") from None


def allow_command(folder: str, keys: Sequence[str]) -> str:
    """Return the quoted command that admits imported access keys to a folder."""
    separator = ["--"] * any(each.startswith("-") for each in (folder, *keys))
    return f"'{shell_line(['dfs-core', 'access', 'allow', *separator, folder, *keys])}'"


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
