"""Keep a document's history when an editor saves it, and its content when the save fails.

Word, vim and others rename the document to a backup, put the new content in its place, and delete the backup. The
history follows the rename, and would expire with the deleted backup. So that deletion is replaced by two conditional
steps: the new content is copied onto the backup, and the backup is moved onto the document. The document has the new
content at every moment, and gets its history, mode and privacy back.

A mount uploads seconds after the editor has finished, and some clients empty or delete a file before they upload it. So
the name can be without content when the upload fails, or when the lock of a client that has left times out. The last
content then returns.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from dfs_core.client import (
    DfsError,
    FileVersion,
    KeyEntry,
    NotEnoughCopies,
    NotFound,
    Refused,
    StoreFull,
    VersionChanged,
)
from dfs_core.client.operations.journal_files import is_journal
from dfs_core.gateway.drive.files import Files, Item, is_file
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.paths import name_of, parent_of
from dfs_core.gateway.drive.permissions import is_allowed
from dfs_core.gateway.s3.errors import S3Error

SAVE_S = 60.0  # the longest time from the rename to the deletion
_ROWS = 4  # an editor may set the date of the backup after the rename
_SAVE_ROWS = 8  # a rename, an empty file, its date and the merge of a backup each add one
_METADATA = "._"  # Finder stores such a file between emptying a document and uploading it
_OVERTAKEN_OR_FULL = (NotFound, Refused, VersionChanged, NotEnoughCopies, StoreFull)


async def merge_backup(files: Files, backup: KeyEntry, awaits_content: Callable[[str], Awaitable[bool]]) -> bool:
    """Merge `backup` into its document, and return True. Returns False if it is an ordinary file to delete.

    The caller has authorized the deletion of `backup`. `awaits_content(path)` returns whether the sender has begun to
    save `path`, without an upload that succeeded.
    """
    client, permissions = files.client, files.permissions
    if not (origin := await _origin(files, backup)):
        return False
    document = await files.file(origin)
    saved = document.entry if document else None
    if not (saved and saved.size) and await awaits_content(origin):
        return await _move_back(files, backup, origin, saved.version if saved else 0)
    if saved is None:
        return False
    key, version = backup.key, backup.version
    if (await files.buckets.get(key.partition("/")[0])).status:  # S3 versioning keeps the versions by name
        await _return_mode(files, saved, backup.mode)
        return False
    # Other keys may be able to read a subfolder, so the new content must not pass through it.
    beside = key if parent_of(key) == parent_of(origin) else f"{origin}.{secrets.token_hex(8)}"
    if not (
        await is_allowed(permissions.require_copy(saved, beside))
        and await is_allowed(permissions.require_copy(backup, origin))
        and await permissions.may("DELETE", beside)
    ):
        return False
    try:
        if beside != key:
            version = (await client.move(key, beside, version, expects=0)).version
            key = beside
        version = (await client.copy(saved.key, key, saved.version, expects=version)).version
        await client.move(key, saved.key, version, expects=saved.version)
    except _OVERTAKEN_OR_FULL:
        if version == backup.version:
            return False
        await client.remove(key)
    return True


class Save(NamedTuple):
    """A save, as the upload or the lock that begins its next step has found it."""

    document: str
    found: KeyEntry | None
    began_s: float
    has_deleted: bool  # the sender has just deleted the document


async def save_of(files: Files, path: str, item: Item | None, has_deleted: Callable[[str], bool]) -> Save:
    """Return the save that a request for `path` is part of. `item` is what the request has found there."""
    if (name := name_of(path)).startswith(_METADATA) and name != _METADATA:
        path = f"{parent_of(path)}/{name.removeprefix(_METADATA)}"
        item = await files.file(path) if await files.permissions.may("PUT", path) else None
    found = item.entry if item and not item.is_unfilled else None
    return Save(path, found, time.time(), has_deleted(path))


async def return_last_content(files: Files, save: Save) -> None:
    """Restore the content that a failed save took from its document. If that fails too, it stays in the history.

    A journal or a lock file never returns, because an old journal can destroy a newer database.
    """
    path = save.document
    if (save.found and save.found.size) or is_journal(path):
        return
    with suppress(DfsError, S3Error):
        rows = (await files.client.page_history(path, limit=_SAVE_ROWS, follow=True, latest_keys=True)).entries
        if not rows or _was_changed(save, rows):
            return
        current = None if rows[0].removed else rows[0]
        for row in rows:
            if is_file(row) and row.size:
                if await History(files).may_see(row) and await files.permissions.may("PUT", path):
                    await files.client.copy(path, path, row.version, expects=current.version if current else 0)
                return
            if row.stored_ms < (save.began_s - SAVE_S) * 1000 or not await _is_step_of_save(files, row, save):
                return


def _was_changed(save: Save, rows: list[KeyEntry]) -> bool:
    """Return whether the document is no longer as the save has found it. An empty file may have got another date."""
    if save.found is None:
        return not rows[0].removed or rows[0].stored_ms > save.began_s * 1000
    return any(row.removed or row.size for row in rows if row.version > save.found.version)


async def _is_step_of_save(files: Files, row: KeyEntry, save: Save) -> bool:
    """Return whether a row of a history is an empty file, the sender's deletion, or the rename to a backup.

    A renamed file is a backup if it has been deleted since, or if its name extends that of the document.
    """
    if not row.removed:
        return is_file(row)
    if not row.renamed_to:
        return save.has_deleted
    if not _may_be_backup(row.renamed_to, row.key):
        return False
    return row.renamed_to.startswith(row.key) or not await files.entries_of([row.renamed_to])


async def _move_back(files: Files, backup: KeyEntry, origin: str, expects: int) -> bool:
    """Rename the backup to its document. If the cluster has no room for that, the error keeps the backup."""
    if not await is_allowed(files.permissions.require_copy(backup, origin)):
        return False
    try:
        moved = await files.client.move(backup.key, origin, backup.version, expects=expects)
    except VersionChanged:
        return False
    # davfs2 discards its upload if the file is newer than its LOCK, as it is with a date in the future.
    if backup.mtime_ns > (renamed_ns := (backup.stored_ms + 1) * 10**6):
        await _amend(files, replace(backup, key=origin, version=moved.version, mtime_ns=renamed_ns))
    return True


async def _return_mode(files: Files, saved: KeyEntry, mode: int) -> None:
    if mode and not saved.mode and await is_allowed(files.permissions.require_copy(saved, saved.key)):
        await _amend(files, replace(saved, mode=mode))


async def _amend(files: Files, entry: KeyEntry) -> None:
    """Give the current version, which has the number in `entry`, the mode and the date of `entry`."""
    with suppress(*_OVERTAKEN_OR_FULL):
        await files.client.compose(
            entry.key,
            FileVersion(entry.key, entry.version),
            mode=entry.mode,
            mtime_ns=entry.mtime_ns,
            attributes=entry.attributes,
            expects=entry.version,
        )


async def _origin(files: Files, backup: KeyEntry) -> str:
    """Return the name from which `backup` has just been renamed, within its folder or into a subfolder, or ""."""
    since_ms = (time.time() - SAVE_S) * 1000
    if not is_file(backup) or backup.stored_ms < since_ms:
        return ""
    for row in (await files.client.page_history(backup.key, limit=_ROWS, hashes=True, follow=True)).entries:
        if row.key != backup.key or row.hash != backup.hash or row.stored_ms < since_ms:
            break
        if row.renamed_from:
            return row.renamed_from if _may_be_backup(backup.key, row.renamed_from) else ""
    return ""


def _may_be_backup(key: str, document: str) -> bool:
    folder = parent_of(key)
    return parent_of(document) in (folder, parent_of(folder))
