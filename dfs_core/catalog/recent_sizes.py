"""Find the sizes that a name has had lately, which a quota lets it get back (`quota_growth.py`)."""

from __future__ import annotations

from contextlib import closing

from dfs_core.catalog.moves import NEWEST, Moves
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.space.quotas import RecentSizes

_NAMES_MAX = 16  # earlier names of one file


def recent_sizes(connection: SqliteConnection, key: str, since_ms: int) -> RecentSizes:
    """Return the sizes of `key` since the wall time `since_ms`, and of the files that were renamed to it since."""
    rows = _rows_since(connection, key, since_ms, 0, NEWEST)
    if not rows:
        return RecentSizes()
    moves = Moves.reading(connection)
    largest = max(size for _, size in rows)
    waiting = [move for move in moves.into(key) if move.arrival >= rows[-1][0]]
    for _ in range(_NAMES_MAX):
        if not waiting:
            break
        move = waiting.pop()
        earlier = _rows_since(connection, move.key, since_ms, move.start, move.number + 1)
        largest = max([largest, *(size for _, size in earlier)])
        waiting += moves.into(move.key, move)
    backup, backup_bytes = _backup(connection, moves, key, rows[-1][0])
    return RecentSizes(rows[0][1], largest, backup, backup_bytes)


def _rows_since(
    connection: SqliteConnection, key: str, since_ms: int, after: int, before: int
) -> list[tuple[int, int]]:
    """Return the number and size of each row that was the newest at some time since `since_ms`, newest first."""
    query = (
        "SELECT number, size, stored_ms FROM version WHERE key = ? AND number > ? AND number < ? ORDER BY number DESC"
    )
    rows = []
    with closing(connection.execute(query, (key, after, before))) as cursor:
        for number, size, stored_ms in cursor:
            rows.append((number, size))
            if stored_ms < since_ms:
                break
    return rows


def _backup(connection: SqliteConnection, moves: Moves, key: str, after: int) -> tuple[str, int]:
    """Return the key and size of the last file that left `key` after row `after`, if it still exists."""
    if (move := moves.last_of_key(key)) is not None:
        query = "SELECT size FROM current JOIN version USING (key, number) WHERE key = ?"
        if move.number > after and (found := connection.execute(query, (move.target,)).fetchall()):
            return move.target, found[0][0]
    return "", 0
