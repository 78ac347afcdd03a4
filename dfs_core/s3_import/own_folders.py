"""Keep the users of MinIO out of the files that MinIO never had.

A policy such as MinIO's `readwrite` covers all buckets, and so would also cover every folder that the cluster had
before. Without a confirmation, the access key gets a further policy that denies these folders.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence

from dfs_core.client import Client, KeyPolicy, KeyStatement
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.key_mapping import IMPORTED
from dfs_core.gateway.key_policy import LIST_BUCKETS
from dfs_core.gateway.policy import wildcard_match
from dfs_core.gateway.request import page_of
from dfs_core.s3_import.local_bucket import LocalBucket

ALLOW_ALL = KeyStatement(True, ("*",), ("*",))
Policies = tuple[KeyPolicy, ...]


async def top_level_folders(client: Client) -> AsyncIterator[str]:
    after = ""
    while True:
        page = await page_of(client, "", "/", after=after)
        for folder in page.folders:
            yield folder[:-1]
        if not (after := page.after):
            return


async def own_folders(client: Client, keys: Sequence[Policies]) -> list[str]:
    """Return the top-level folders that one of `keys` reaches, unless imports have stored all that they contain."""
    return [
        folder
        async for folder in top_level_folders(client)
        if any(reaches(policies, folder) for policies in keys) and not await _is_imported(client, folder)
    ]


async def _is_imported(client: Client, folder: str) -> bool:
    after, has_files = "", False
    while True:
        page = await client.page_keys(f"{folder}/", after, hashes=True)
        if any(IMPORTED not in entry.attributes for entry in page.entries):
            return False
        has_files |= bool(page.entries)
        if not (after := page.after):
            return has_files or await LocalBucket(client, folder, managed=False).was_imported()


def reaches(policies: Policies, folder: str) -> bool:
    """Return whether the policies of an access key may allow a request in `folder`. Deny statements are ignored."""
    return all(
        any(
            each.allows and each.actions != (LIST_BUCKETS,) and any(_may_cover(one, folder) for one in each.resources)
            for each in policy
        )
        for policy in policies
    )


def _may_cover(pattern: str, folder: str) -> bool:
    path = to_nfc(f"{folder}/")
    head, star, _ = to_nfc(pattern).partition("*")
    return pattern == folder or wildcard_match(head[: len(path)] + star, path)


def denying(policies: Policies, folders: Iterable[str]) -> Policies:
    """Return `policies` with a further one that denies everything in `folders`."""
    resources = tuple(f"{folder}/*" for folder in folders)
    return (*policies, (ALLOW_ALL, KeyStatement(False, ("*",), resources))) if resources else policies


def denied_folders(policies: Policies, original: Policies) -> list[str]:
    """Return the folders for which `denying` turned `original` into `policies`, or [] if it did not."""
    last = policies[-1] if policies else ()
    folders = [each.removesuffix("/*") for each in last[-1].resources] if last else []
    return folders if denying(original, folders) == policies else []
