"""Estimate how long deleting versions takes, so that no log entry holds up the following ones for long.

The unit is the work for one version without chunks, which takes about a tenth of a millisecond.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from dfs_core.catalog.moves import Moves
from dfs_core.db.connection import SqliteConnection, batched_in_clauses
from dfs_core.limits import EARLY_EXPIRE_VERSIONS_MAX, EXPIRE_VERSIONS_MAX
from dfs_core.model.copies.layout import LEVEL_LONG_HISTORIES

ENTRY_COST_MAX = 4096

_COST = "1 + chunks / 8"


def expire_count_max(level: int) -> int:
    """Return how many versions an `Expire` may list. Each such command judges the whole history again."""
    return EXPIRE_VERSIONS_MAX if level >= LEVEL_LONG_HISTORIES else EARLY_EXPIRE_VERSIONS_MAX


def of_versions(connection: SqliteConnection, versions: Iterable[tuple[str, int]]) -> Iterator[int]:
    """Yield the cost of deleting each version or tombstone, given by its key and number."""
    for version in versions:
        rows = connection.execute(f"SELECT {_COST} FROM version WHERE key = ? AND number = ?", version).fetchall()
        yield rows[0][0] if rows else 0


def of_purges(connection: SqliteConnection, keys: Sequence[str]) -> list[int]:
    """Return the cost of purging each of `keys`."""
    moves = Moves.reading(connection)
    costs: dict[str, int] = {}
    for among, batch in batched_in_clauses(keys):
        costs.update(connection.execute(f"SELECT key, sum({_COST}) FROM version WHERE key {among} GROUP BY key", batch))
        renamed = f"SELECT DISTINCT target FROM move WHERE target {among}"
        for (key,) in connection.execute(renamed, batch) if moves.exist else ():
            rows = ((stretch.key, row.number) for stretch in moves.file(key)[1:] for row in stretch.rows)
            costs[key] = costs.get(key, 0) + sum(of_versions(connection, rows))
    return [costs.get(key, 0) for key in keys]


def entries(costs: Iterable[int], count_max: int) -> Iterator[slice]:
    """Divide deletions with these `costs` into log entries, each with at least one and at most `count_max`."""
    start = end = total = 0
    for cost in costs:
        if end > start and (total + cost > ENTRY_COST_MAX or end - start == count_max):
            yield slice(start, end)
            start, total = end, 0
        end, total = end + 1, total + cost
    if end > start:
        yield slice(start, end)
