"""The commands that a user runs once on a folder: `store -r`, `retrieve -r`, and `sync` in each of its modes."""

import sys
from pathlib import Path

from dfs_core.client import Client, IfExists, Root, retrieve_folder, store_roots
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.unit.client.conftest import Watcher

BATCH_FILES = 2  # so that a few new files take the path of many
TWO_WAY = ("sync both", "sync both --delete")
UPLOADS = ("store", "store", "sync up", "sync up --delete", *TWO_WAY)
DOWNLOADS = ("retrieve --replace", "retrieve --replace", "sync down", "sync down --delete", *TWO_WAY)


async def run_command(client: Client, command: str, folder: Path, key: str, *, outside_links: bool = False) -> Watcher:
    watcher, (name, *words) = Watcher(), command.split()
    if name == "store":
        await store_roots(client, Root(str(folder), key, folder=True), watcher, keep_links=True)
    elif name == "retrieve":
        options = {"keep_same": True, "leave_base": True, "outside_links": outside_links}
        await retrieve_folder(
            client, key, folder, watcher, if_exists=IfExists.REPLACE if words else IfExists.FAIL, **options
        )
    else:
        policy = sync_policy(
            Direction(words[0]), delete="--delete" in words, keep_links=True, outside_links=outside_links
        )
        options = SyncOptions(policy, confirmed=sys.maxsize if "--yes" in words else 0, merges=True)
        await Synchroniser(client, folder, key, options, watcher).run()
    return watcher
