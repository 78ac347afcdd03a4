"""Remove a key only if no other client has stored a newer version of it."""

from __future__ import annotations

import contextlib
import secrets
from typing import TYPE_CHECKING

from dfs_core.client.connections.connection import with_reconnect
from dfs_core.errors import DfsError, NotFound, Refused, VersionChanged
from dfs_core.model.ids import UPLOADS

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client

_TOO_OLD = ("level", "version")
_NOT_CURRENT = ("changed", "moved", "source")


class Remover:
    """Removes a key with a tombstone, like `Client.remove`, but only if a given version is still the current one."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._can_mark_removed = (
            True  # False once the node refuses: a member runs an older dfs, or has not been reached yet
        )

    async def remove(self, key: str, version: int) -> None:
        """Remove `key`. Raises VersionChanged if `version` is no longer its current version."""
        if self._can_mark_removed:
            try:
                await self._mark_removed(key, version)
                return
            except Refused as error:
                if error.reason not in _TOO_OLD:
                    raise
                self._can_mark_removed = False
        # Older nodes have a conditional move but no conditional remove, so move the version to a hidden key first.
        hidden = f"{UPLOADS}sync~{secrets.token_hex(16)}/removed"
        try:
            await self._client.move(key, hidden, version)
        except (NotFound, Refused) as error:
            if isinstance(error, Refused) and error.reason not in _NOT_CURRENT:
                raise
            raise VersionChanged(f"version {version} of {key!r} is no longer the current one") from error
        with contextlib.suppress(DfsError):  # a leftover hidden key is purged after a week
            await self._client.remove(hidden, purge=True)

    async def _mark_removed(self, key: str, version: int) -> None:
        """Add the tombstone. Its condition makes a repetition safe, but also fails if the lost request has added it."""
        attempts = 0

        async def attempt() -> None:
            nonlocal attempts
            attempts += 1
            await self._client.mark_removed(key, version)

        try:
            await with_reconnect(attempt)
        except VersionChanged:
            if attempts == 1 or not (await self._client.page_history(key, limit=1)).entries[0].removed:
                raise
