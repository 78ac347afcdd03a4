"""Restoring many removed files."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Protocol

from dfs_core.client.client import Client
from dfs_core.client.folders.common import OF_ONE_FILE, in_flight, pages
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.limits import DECISIONS_IN_FLIGHT


class RestoreWatcher(Protocol):
    """Called in the event loop with the results of `restore_all`; must not block."""

    def restored(self, outcome: FileStored) -> None: ...
    def failed(self, problem: Problem) -> None: ...


async def removed_below(client: Client, prefix: str) -> AsyncIterator[KeyEntry]:
    """The tombstones of all removed keys below the key folder `prefix` that are still stored."""
    async for page in pages(client, f"{prefix}/", removed=True):
        for entry in page.entries:
            if entry.removed:  # older nodes ignore `removed` and list the current keys
                yield entry


async def restore_all(
    tombstones: AsyncIterator[KeyEntry], watcher: RestoreWatcher, restore: Callable[[str], Awaitable[FileStored]]
) -> None:
    """Undo these removals, several at once, with `restore`. When this returns, each was reported to `watcher`."""

    async def bring_back(entry: KeyEntry) -> None:
        try:
            watcher.restored(await restore(entry.key))
        except OF_ONE_FILE as error:
            watcher.failed(Problem(entry.key, error))

    await in_flight(tombstones, bring_back, DECISIONS_IN_FLIGHT)
