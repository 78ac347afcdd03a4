"""Queries that look up single versions: by key, by number, by content or by size."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Any

from dfs_core.catalog import (
    content_token_index,
    size_index,
)
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.version_rows import (
    as_version,
    last_entry_up_to,
    read_version,
)
from dfs_core.catalog.recent_sizes import recent_sizes
from dfs_core.catalog.schema import SELECT_WITH_HEAD
from dfs_core.db.connection import batched_in_clauses
from dfs_core.model.history.file_version import Version
from dfs_core.model.space.quotas import RecentSizes


class VersionQueries(ConnectionPool):
    """The queries of `CatalogReader` for single versions."""

    def __init__(self, path: Path | str) -> None:
        self._token_search_lock = threading.Lock()
        self._recent_tokens = content_token_index.RecentTokens()
        super().__init__(path)

    def current(self, key: str) -> Version | None:
        """Return the current version of a key with its head (encrypted metadata), or None if the key does not exist."""
        return self._version(f"{SELECT_WITH_HEAD} JOIN current USING (key, number) WHERE key = ?", key)

    def currents(self, keys: Sequence[str]) -> list[Version | None]:
        """Return the current version of each key, including its head, or None for a key that does not exist."""
        version_by_key: dict[str, Version] = {}
        with self._borrowed() as connection:
            for among, batch in batched_in_clauses(keys):
                query = f"{SELECT_WITH_HEAD} JOIN current USING (key, number) WHERE current.key {among}"
                for row in connection.execute(query, batch):
                    version = as_version(row)
                    version_by_key[version.key] = version
        return [version_by_key.get(key) for key in keys]

    def version(self, key: str, number: int) -> Version | None:
        """Return a version or tombstone of a key, including its head, or None if it never existed or was deleted."""
        return self._version(f"{SELECT_WITH_HEAD} WHERE key = ? AND number = ?", key, number)

    def version_after(self, key: str, number: int) -> Version | None:
        """Return the oldest version or tombstone of a key above `number`, including its head, or None."""
        return self._version(f"{SELECT_WITH_HEAD} WHERE key = ? AND number > ? ORDER BY number LIMIT 1", key, number)

    def versions(self, wanted: Iterable[tuple[str, int]]) -> list[Version | None]:
        """Return the version or tombstone for each (key, number) pair, or None where it does not exist."""
        query = f"{SELECT_WITH_HEAD} WHERE key = ? AND number = ?"
        with self._borrowed() as connection:
            rows = [connection.execute(query, one).fetchone() for one in wanted]
        return [as_version(row) if row else None for row in rows]

    def stored_after(self, number: int, limit: int) -> Sequence[Version]:
        """Return up to `limit` versions and tombstones with numbers above `number`, in log order."""
        query = f"{SELECT_WITH_HEAD} WHERE log_index >= ? AND number > ? ORDER BY log_index, number LIMIT ?"
        with self._borrowed() as connection:
            start_index = last_entry_up_to(connection, number)  # it may have stored both `number` and later versions
            rows = connection.execute(query, (start_index, number, limit)).fetchall()
        return [as_version(row) for row in rows]

    def newest(self, key: str) -> Version | None:
        """Return a key's newest version with its head, a tombstone if it was removed, or None if it has no history."""
        return self._version(f"{SELECT_WITH_HEAD} WHERE key = ? ORDER BY number DESC LIMIT 1", key)

    def newest_two(self, keys: Sequence[str]) -> list[list[Version]]:
        """Return the two newest versions or tombstones of each key with their heads, newest first."""
        query = f"{SELECT_WITH_HEAD} WHERE key = ? ORDER BY number DESC LIMIT 2"
        with self._borrowed() as connection:
            keys_with_rows: set[str] = set()  # most keys of an upload are new, and one query rules out many
            for among, batch in batched_in_clauses(keys):
                rows = connection.execute(f"SELECT DISTINCT key FROM version WHERE key {among}", batch)
                keys_with_rows.update(key for (key,) in rows)
            histories: list[list[Version]] = []
            for key in keys:
                if key in keys_with_rows:
                    histories.append([as_version(row) for row in connection.execute(query, (key,))])
                else:
                    histories.append([])
            return histories

    def by_contents(self, tokens: Sequence[bytes]) -> dict[bytes, Version]:
        """Find a version, with its head, for each content token (a keyed hash of a file's content).

        Of several versions with the same content, current ones are preferred, and then the newest one.
        """
        # The lock comes first, so that each search sees a state at least as new as the one before it.
        with self._token_search_lock, self._borrowed() as connection:
            version_by_token = {}
            for token, (key, number) in self._recent_tokens.find(connection, tokens).items():
                if version := read_version(connection, key, number):
                    version_by_token[token] = version
            return version_by_token

    def has_size(self, size: int) -> bool:
        """Return whether a version may have `size` bytes. For large sizes, deleted versions count too."""
        with self._borrowed() as connection:
            return size_index.may_have_size(connection, size)

    def largest_beginning_with(self, addresses: Collection[bytes], above: int) -> int:
        """Return the largest size of a version whose first chunk is one of `addresses`, but at least `above`.

        Scans all versions.
        """
        query = (
            "SELECT coalesce(max(size), ?1) FROM version CROSS JOIN page ON page.version_id = version.version_id"
            f" WHERE size > ?1 AND page.number = 1 AND substr(addresses, 1, 32) IN ({', '.join('?' * len(addresses))})"
        )
        with self._borrowed() as connection:
            return int(connection.execute(query, (above, *addresses)).fetchone()[0])

    def recent_sizes(self, keys: Iterable[str], since_ms: int) -> list[RecentSizes]:
        """Return the sizes that each key has had since the wall time `since_ms`."""
        with self._borrowed() as connection:
            return [recent_sizes(connection, key, since_ms) for key in keys]

    def _version(self, query: str, *values: Any) -> Version | None:
        with self._borrowed() as connection:
            row = connection.execute(query, values).fetchone()
        return as_version(row) if row else None
