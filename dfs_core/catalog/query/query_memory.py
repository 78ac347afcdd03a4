"""Keep what one query has worked out for the following ones, as long as the rows behind it have not changed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from dfs_core.catalog.running_sum import Landmark, has_landmark, landmark
from dfs_core.db.connection import SqliteConnection

T = TypeVar("T")


class QueryMemory(Generic[T]):
    """A value that the queries of all threads share."""

    def __init__(self) -> None:
        self._kept: tuple[tuple[int, ...], Landmark, T] | None = None

    def of(self, connection: SqliteConnection, state: tuple[int, ...], create: Callable[[], T]) -> T:
        """Return the value for the caller's transaction. It is replaced whenever the counts in `state` change."""
        kept = self._kept
        if kept is not None and kept[0] == state and has_landmark(connection, kept[1]):
            return kept[2]
        value = create()
        if (newest := landmark(connection)) is not None:
            self._kept = (state, newest, value)
        return value
