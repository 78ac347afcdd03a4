"""Remove a key only if no other client has stored a newer version of it, and find out what became of a removal."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.client.connections.connection import naming_unanswered, with_reconnect
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.connections.read_scope import confirmed_if
from dfs_core.errors import DfsError, KeyNotFound, VersionChanged
from dfs_core.problems.advice import Explanation

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


async def remove_if_current(client: Client, key: str, version: int) -> None:
    """Remove `key` with a tombstone. Raises VersionChanged if `version` is no longer its current version.

    The condition makes a repetition safe, but also fails if the lost request has added the tombstone.
    """
    attempts = 0

    async def attempt() -> None:
        nonlocal attempts
        attempts += 1
        await client.mark_removed(key, version)

    try:
        with naming_unanswered([key]):
            await with_reconnect(attempt)
    except VersionChanged:
        if attempts == 1 or await removal_obstacle(client, key, version):
            raise


async def removal_obstacle(client: Client, key: str, version: int, *, purge: bool = False) -> DfsError | None:
    """Return the error that says why `version` of `key` was not removed or purged, or None if it was.

    That a key has another version, or none, proves nothing: another client may have edited or renamed the file before
    the removal, or stored a new one after it. Only the history tells these apart.
    """
    with confirmed_if(True):
        rows = [row async for row in history_rows(client, key, first=version, latest_keys=True)]
    if purge:
        rows = rows if any(row.version == version for row in rows) else []
    elif any(row.removed and not row.renamed_to for row in rows):
        return None
    if not rows:
        return None
    result = f"in the meantime, and was not {'purged' if purge else 'removed'}"
    if new_key := rows[-1].renamed_to:
        return KeyNotFound(key).reword(Explanation(f"{key!r} was renamed to {new_key!r} {result}"))
    return VersionChanged(f"{key!r} was changed {result}")
