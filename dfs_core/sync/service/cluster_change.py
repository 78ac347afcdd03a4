"""Continue a synced folder with another cluster, such as the real one that follows the practice cluster.

The folder keeps its options, and starts again without a sync base. Its first sync therefore takes no file for deleted,
on either side. The earlier cluster keeps its files.
"""

from __future__ import annotations

import secrets
from contextlib import closing
from pathlib import Path

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.connections.connection import with_reconnect
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.sync.name_mapping import find_folder
from dfs_core.sync.service.add import CheckedFolder, describe_first_sync, with_first_comparison
from dfs_core.sync.service.config import FolderRequest, NodeTarget, SyncedFolder, edit_folders, find, now_ms
from dfs_core.sync.state.sync_base import SyncBase


async def examine_for_cluster(client: Client, folder: SyncedFolder, reach: NodeTarget) -> CheckedFolder:
    """Return `folder` as a folder of the cluster at `reach`, with a warning if that has other files under its key.

    Confirming the warning also answers the question about a merge.
    """
    with confirmed_reads():  # a node that has just joined may not know the folder yet
        key, is_stored = await find_folder(client, folder.key)
    cluster = (await with_reconnect(client.status)).cluster
    changed = msgspec.structs.replace(
        folder, id=secrets.token_hex(4), key=key, cluster=cluster, reach=reach, added_ms=now_ms(), wish=FolderRequest()
    )
    changed = msgspec.structs.replace(changed, may_merge=False)  # that answer was about the other cluster
    checked = await with_first_comparison(client, changed, is_stored=is_stored)
    if checked.merge or (is_stored and folder.direction == "down"):
        return checked.with_merge_confirmed()._replace(warning=describe_first_sync(changed))
    return checked


def change_cluster(folder: SyncedFolder, config_dir: Path | None = None) -> None:
    """Put a result of `examine_for_cluster` in the place of the folder with its path. Does blocking I/O.

    Raises NotFound if that folder was removed in the meantime.
    """
    with edit_folders(config_dir) as folders:
        index = find(folders, folder.path)
        with closing(SyncBase(folder.cluster, Path(folder.path), folder.key)) as sync_base:
            sync_base.clear_shared()  # of an earlier time with this cluster
        folders[index] = folder
