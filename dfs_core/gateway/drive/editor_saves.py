"""Keep a document's history when an editor saves by renaming.

Word, vim and others rename the document to a backup, put the new content in its place, and delete the backup. The
history follows the rename, and would expire with the deleted backup. So that deletion is replaced by two conditional
steps: the new content is copied onto the backup, and the backup is moved onto the document. The document has the new
content at every moment, and gets its history, mode and privacy back.
"""

from __future__ import annotations

import secrets
import time
from contextlib import suppress

from dfs_core.client import FileVersion, KeyEntry, NotEnoughCopies, NotFound, Refused, StoreFull, VersionChanged
from dfs_core.gateway.drive.files import Files, is_file
from dfs_core.gateway.drive.paths import parent_of
from dfs_core.gateway.drive.permissions import is_allowed

SAVE_S = 60.0  # the longest time from the rename to the deletion
_ROWS = 4  # an editor may set the date of the backup after the rename
_OVERTAKEN_OR_FULL = (NotFound, Refused, VersionChanged, NotEnoughCopies, StoreFull)


async def merge_backup(files: Files, backup: KeyEntry) -> bool:
    """Merge `backup` into its document, and return True. Returns False if it is an ordinary file to delete.

    The caller has authorized the deletion of `backup`.
    """
    client, permissions = files.client, files.permissions
    document = await files.file(origin) if (origin := await _origin(files, backup)) else None
    if document is None or document.entry is None:
        return False
    saved, key, version = document.entry, backup.key, backup.version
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


async def _return_mode(files: Files, saved: KeyEntry, mode: int) -> None:
    if mode and not saved.mode and await is_allowed(files.permissions.require_copy(saved, saved.key)):
        with suppress(*_OVERTAKEN_OR_FULL):
            await files.client.compose(
                saved.key,
                FileVersion(saved.key, saved.version),
                mode=mode,
                mtime_ns=saved.mtime_ns,
                attributes=saved.attributes,
                expects=saved.version,
            )


async def _origin(files: Files, backup: KeyEntry) -> str:
    """Return the name from which `backup` has just been renamed, within its folder or into a subfolder, or ""."""
    since_ms = (time.time() - SAVE_S) * 1000
    if not is_file(backup) or backup.stored_ms < since_ms:
        return ""
    folder = parent_of(backup.key)
    for row in (await files.client.page_history(backup.key, limit=_ROWS, hashes=True, follow=True)).entries:
        if row.key != backup.key or row.hash != backup.hash or row.stored_ms < since_ms:
            break
        if row.renamed_from:
            return row.renamed_from if parent_of(row.renamed_from) in (folder, parent_of(folder)) else ""
    return ""
