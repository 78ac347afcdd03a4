"""Select the deleted files of a folder that may come back (`dfs-core restore -r`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, run_concurrently
from dfs_core.client.connections.connection import reconnecting
from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.filename_key_mapping import folders_above, is_folder_key
from dfs_core.client.operations.journal_files import main_file_of
from dfs_core.client.operations.repository_files import repositories_of
from dfs_core.client.operations.warning_types import LeftOut
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


class RestoreWatcher(Protocol):
    """Callbacks that receive the results of `restore_all`. They run in the event loop and must not block."""

    def restored(self, outcome: FileStored) -> None: ...
    def failed(self, problem: Problem) -> None: ...


async def removed_below(client: Client, prefix: str, *, renamed: bool = False) -> AsyncIterator[KeyEntry]:
    """Yield the tombstone of each removed key below the folder `prefix`, unless its history has expired.

    The old names of renamed files are included only if `renamed` is set.
    """
    async for page in pages(client, f"{prefix}/", removed=True):
        for entry in page.entries:
            if renamed or not entry.renamed_to:
                yield entry


class DeletedSelection(NamedTuple):
    """The tombstones whose keys the restore of a folder brings back, and the keys that it leaves out.

    The keys in `last` must be restored after the other `entries`.
    """

    entries: list[KeyEntry]
    left_out: list[LeftOut]
    last: set[str]


async def select_deleted(client: Client, tombstones: Sequence[KeyEntry]) -> DeletedSelection:
    """Decide which of `tombstones` to restore. Call this before any is restored, since that changes the decision."""
    repositories = await repositories_of(client, [entry.key for entry in tombstones if not entry.renamed_to])
    plan = DeletedSelection([], [], {one.marker for one in repositories.values()})
    for entry in tombstones:
        repository = repositories.get(entry.key)
        if entry.renamed_to:
            left_out = LeftOut(entry.key, "renamed", entry.renamed_to)
        elif main_file := await main_file_of(client, entry):
            left_out = LeftOut(entry.key, "journal", main_file)
        elif repository and not repository.had(entry.key, entry.stored_ms):
            left_out = LeftOut(entry.key, "repository", repository.folder)
        else:
            plan.entries.append(entry)
            continue
        if not is_folder_key(entry.key):
            plan.left_out.append(left_out)
    return _without_renamed_folders(plan)


def _without_renamed_folders(plan: DeletedSelection) -> DeletedSelection:
    """Drop the folder entries that would bring back a renamed folder as an empty one.

    A synced folder that is renamed on disk moves its files, but removes its folder entries.
    """
    emptied = {folder for one in plan.left_out if one.reason == "renamed" for folder in folders_above(one.key)}
    emptied -= {folder for one in plan.entries if not is_folder_key(one.key) for folder in folders_above(one.key)}
    kept = [one for one in plan.entries if not (is_folder_key(one.key) and one.key.rpartition("/")[0] in emptied)]
    return plan._replace(entries=kept)


@reconnecting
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
