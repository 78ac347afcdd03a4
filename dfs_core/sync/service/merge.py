"""Find out whether a new two-way folder would merge two sets of files, which the user must confirm.

The name of a folder defaults to that of its directory, so the `~/Documents` of two people would become one folder.
Whoever then deletes the other's files deletes them on the other's disk too.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.connections.read_scope import confirmed_if
from dfs_core.client.filename_key_mapping import is_folder_key, key_part
from dfs_core.client.tree import has_files
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.service.reporter import host_name
from dfs_core.sync.state.sync_base import SyncBase


class Merge(NamedTuple):
    """The question about a merge: its `reason`, its `effect`, and a key to suggest instead."""

    reason: str
    effect: str
    other_key: str


async def find_merge(client: Client, folder: SyncedFolder) -> Merge | None:
    """Return the question to ask before `folder` is added, or None if it needs none."""
    if folder.direction != "both" or not await asyncio.to_thread(has_files, Path(folder.path)):
        return None
    with confirmed_if(True):  # a node that has just joined may not know the folder yet
        if not await _has_unrelated_files(client, folder):
            return None
    effect = "each side gets the other's files"
    if folder.delete:
        effect += ", and a file that is deleted on one machine is deleted on all"
    return Merge(
        f"{folder.path} and {folder.key}/ in the cluster both have files",
        effect,
        f"{folder.key}-{key_part(host_name())}",
    )


async def _has_unrelated_files(client: Client, folder: SyncedFolder) -> bool:
    """Return whether the cluster has files in the folder that no sync base connects with its directory.

    A copy by `put -r`, `get -r` or a one-way `sync` counts only if it left out none of the files of its time. One that
    went into somebody else's folder has a sync base too.
    """
    sync_base = await asyncio.to_thread(SyncBase, folder.cluster, Path(folder.path), folder.key, for_transfer=True)
    with closing(sync_base):
        if await asyncio.to_thread(sync_base.has_shared_files):
            return False
        newest = await asyncio.to_thread(sync_base.newest_version)
        async for page in pages(client, f"{folder.key}/"):
            files = [entry for entry in page.entries if not is_folder_key(entry.key)]
            earlier = {entry.key for entry in files if not newest or entry.version <= newest}
            if earlier - await asyncio.to_thread(sync_base.copied_keys, earlier):
                return True
    return False
