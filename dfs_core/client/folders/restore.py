"""Restore many removed files concurrently (`dfs-core restore -r`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Protocol

from dfs_core.client.client import Client
from dfs_core.client.folders.common import OF_ONE_FILE, in_flight, pages
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.limits import DECISIONS_IN_FLIGHT


class RestoreWatcher(Protocol):
    """Callbacks that receive the results of `restore_all`. They run in the event loop and must not block."""

    def restored(self, outcome: FileStored) -> None: ...
    def failed(self, problem: Problem) -> None: ...


async def removed_below(client: Client, prefix: str) -> AsyncIterator[KeyEntry]:
    """Yield the tombstone of each removed key below the folder `prefix` whose history the cluster still keeps."""
    async for page in pages(client, f"{prefix}/", removed=True):
        for entry in page.entries:
            if entry.removed:  # older nodes ignore `removed` and list the current keys
                yield entry


async def restore_all(
    tombstones: AsyncIterator[KeyEntry], watcher: RestoreWatcher, restore: Callable[[str], Awaitable[FileStored]]
) -> None:
    """Call `restore` for the key of each tombstone, several at a time, and report each result to `watcher`."""

    async def restore_one(entry: KeyEntry) -> None:
        try:
            watcher.restored(await restore(entry.key))
        except OF_ONE_FILE as error:
            watcher.failed(Problem(entry.key, error))

    await in_flight(tombstones, restore_one, DECISIONS_IN_FLIGHT)
