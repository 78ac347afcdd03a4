"""Find out which of the changes that an interrupted pass had begun were made, and record those in the sync base.

Otherwise a file that the pass wrote would look new, and a file that it took away would look deleted by a user. A record
of a change proves nothing by itself: only the disk or the cluster shows whether the change was made. In doubt a file
loses its entry, so that it is copied again and never removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Callable, Collection, Mapping
from functools import cache
from pathlib import Path

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Root
from dfs_core.errors import InvalidInput
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.change_detection import UNKNOWN_NS
from dfs_core.sync.content_comparison import hash_files
from dfs_core.sync.observe.directory_modes import created_directories
from dfs_core.sync.plan.missing_disks import unmounted
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import BegunChange, ChangeKind, SyncBaseEntry

Changes = Mapping[str, BegunChange]  # by key


async def settle_local_changes(
    sync_base: SyncBase, root: Root, busy: Callable[[], Collection[str]], *, may_write: bool
) -> None:
    """Settle the changes on the disk. `busy` returns the keys whose transfers are still running.

    Without `may_write`, only the sync base is changed.
    """
    changes = await asyncio.to_thread(_on_present_disks, sync_base, root)
    running = set(busy())
    directories = {key: one for key, one in changes.items() if one.kind is ChangeKind.DIRECTORY}
    files = {key: one for key, one in changes.items() if key not in directories and key not in running}
    if files:
        absent, written = await asyncio.to_thread(_examine, root, files)
        unreadable: list[str] = []
        hashes = await hash_files(written, lambda problem: unreadable.append(problem.key))
        done = [found for found in written if hashes.get(found.path) == files[found.key].hash]
        await asyncio.to_thread(_record, sync_base, root, files, done, absent)
        await asyncio.to_thread(sync_base.end_changes, files.keys() - unreadable)
    if directories and not running and may_write:
        await asyncio.to_thread(_remove_empty, sync_base, root, directories)


def _on_present_disks(sync_base: SyncBase, root: Root) -> Changes:
    """Return the local changes, except those on a disk that is not mounted now. Does blocking I/O."""
    changes = {key: one for key, one in sync_base.begun_changes().items() if one.kind is not ChangeKind.REMOVAL}
    if not changes or not disk.is_dir(root.path):
        return {}
    folder = Path(root.path).resolve()
    missing = unmounted(sync_base.mounts(), folder)
    return {key: one for key, one in changes.items() if not any(map((folder / one.path).is_relative_to, missing))}


@disk.batch()
def _examine(root: Root, changes: Changes) -> tuple[list[str], list[Found]]:
    """Return the keys whose files are absent, and the files that have the size of their download. Blocks."""
    top = Path(root.path)
    names_in = cache(lambda folder: frozenset(disk.listdir(folder)))

    def has_name(path: Path) -> bool:  # a disk that ignores case also finds a file under its former name
        while path != top and path.name in names_in(path.parent):
            path = path.parent
        return path == top

    absent, written = [], []
    for key, change in changes.items():
        path = Path(root.path, change.path)
        try:
            facts = disk.lstat(path)
            if change.kind is ChangeKind.DELETION and not has_name(path):
                absent.append(key)
        except (OSError, InvalidInput):
            absent.append(key)
            continue
        has_type = stat.S_ISLNK if stat.S_ISLNK(change.stored_mode) else stat.S_ISREG
        if change.kind is ChangeKind.DOWNLOAD and facts.st_size == change.size and has_type(facts.st_mode):
            written.append(Found(str(path), key, facts))
    return absent, written


def _record(sync_base: SyncBase, root: Root, changes: Changes, done: Collection[Found], absent: list[str]) -> None:
    rows = created_directories(sync_base, root.key, ((found.key, Path(found.path)) for found in done))
    for found in done:
        change = changes[found.key]
        rows[found.key] = SyncBaseEntry.of(found.key, change.version, found.facts)._replace(
            ctime_ns=UNKNOWN_NS,
            mode=change.recorded_mode or found.facts.st_mode,
            shared=change.shared,
            hash=change.hash,
            stored_mtime_ns=change.stored_mtime_ns,
            stored_mode=change.stored_mode,
        )
    sync_base.write(rows, absent)


def _remove_empty(sync_base: SyncBase, root: Root, directories: Changes) -> None:
    """Remove the directories that the pass has left empty, which would be stored as new ones. Does blocking I/O."""
    gone = []
    for key, change in sorted(directories.items(), key=lambda item: item[1].path, reverse=True):
        path = Path(root.path, change.path)
        with contextlib.suppress(OSError, InvalidInput):  # it is not empty
            if not disk.is_absent(path):
                disk.rmdir(path)
            gone.append(key)
    sync_base.write({}, gone)
    sync_base.write_directory_identities({}, gone, replace=False)
    sync_base.end_changes(directories)


async def settle_stored_changes(
    client: Client, sync_base: SyncBase, root: Root, busy: Callable[[], Collection[str]]
) -> None:
    """Settle the removals of keys, and the uploads whose keys were removed afterwards.

    The comparison itself recognises an upload that is still current (`observe.base_correction`), even one that the node
    commits only later. An upload that was purged has left no trace, so its file is kept.
    """

    def read() -> tuple[Changes, dict[str, SyncBaseEntry], int]:
        removals = {key: one for key, one in sync_base.begun_changes().items() if one.kind is ChangeKind.REMOVAL}
        start = sync_base.uploads_start()
        return removals, sync_base.pending_uploads(root.key) if start else {}, start

    removals, uploads, start = await asyncio.to_thread(read)
    keys = (removals.keys() | uploads.keys()).difference(busy())
    rows: dict[str, SyncBaseEntry] = {}
    removed: list[str] = []

    async def look_up(key: str) -> None:
        first = removals[key].version if key in removals else start + 1
        history = [row async for row in history_rows(client, key, first=first, hashes=True)]
        if key in removals:
            if not history or any(row.removed for row in history):
                removed.append(key)
        elif history and history[0].removed:
            outcomes = (uploads[key].resolve_upload(None, row) for row in history if not row.removed)
            if outcome := next(filter(None, outcomes), None):
                rows[key] = outcome

    if keys:
        await run_concurrently(as_async(sorted(keys)), look_up, METADATA_OPS_IN_FLIGHT)
        await asyncio.to_thread(sync_base.write, rows, removed)
        await asyncio.to_thread(sync_base.end_changes, removals)
