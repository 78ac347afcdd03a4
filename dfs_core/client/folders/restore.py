"""Restore many removed files concurrently (`dfs-core restore -r`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple, Protocol

from dfs_core.client.client import Client
from dfs_core.client.folders.batch_listing_and_hashing import PER_FILE_ERRORS, pages, run_concurrently
from dfs_core.client.folders.journal_files import main_file_of
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.limits import METADATA_OPS_IN_FLIGHT


class RestoreWatcher(Protocol):
    """Callbacks that receive the results of `restore_all`. They run in the event loop and must not block."""

    def restored(self, outcome: FileStored) -> None: ...
    def failed(self, problem: Problem) -> None: ...


async def removed_below(client: Client, prefix: str) -> AsyncIterator[KeyEntry]:
    """Yield the tombstone of each removed key below the folder `prefix`, unless its history has expired."""
    async for page in pages(client, f"{prefix}/", removed=True):
        for entry in page.entries:
            if entry.removed:  # older nodes ignore `removed` and list the current keys
                yield entry


class LeftOut(NamedTuple):
    """A removed key that the restore of its folder skips. It can still be restored by its name.

    The `reason` "journal" means a journal or lock file, and `related` is then the key of its main file.
    """

    key: str
    reason: str
    related: str


class RestorePlan(NamedTuple):
    """The tombstones whose keys the restore of a folder brings back, and the keys that it leaves out."""

    entries: list[KeyEntry]
    left_out: list[LeftOut]


async def plan_restore(client: Client, tombstones: AsyncIterator[KeyEntry]) -> RestorePlan:
    """Decide which of `tombstones` to restore. Call this before any is restored, since that changes the decision."""
    plan = RestorePlan([], [])
    async for entry in tombstones:
        if main_file := await main_file_of(client, entry):
            plan.left_out.append(LeftOut(entry.key, "journal", main_file))
        else:
            plan.entries.append(entry)
    return plan


async def restore_all(
    tombstones: AsyncIterator[KeyEntry], watcher: RestoreWatcher, restore: Callable[[str], Awaitable[FileStored]]
) -> None:
    """Call `restore` for the key of each tombstone, several at a time, and report each result to `watcher`."""

    async def restore_one(entry: KeyEntry) -> None:
        try:
            watcher.restored(await restore(entry.key))
        except PER_FILE_ERRORS as error:
            watcher.failed(Problem(entry.key, error))

    await run_concurrently(tombstones, restore_one, METADATA_OPS_IN_FLIGHT)
