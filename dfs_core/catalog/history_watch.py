"""Notice when the history of one file changes in a way that may make the retention policy keep more of it.

Judging a long history takes seconds, so the leader does that once, outside the log, and deletes the result in many log
entries (`replication/workers/expiry_plan.py`). The *watch* lets each entry prove at a small cost that the judgement
still holds. It ends when another command deletes a row of the file, or moves the file away. New rows do not end it.

The catalog watches one file at a time, and identifies it by a row number, so that no counter holds a purged name.
"""

from __future__ import annotations

from dfs_core.catalog.moves import Moves
from dfs_core.catalog.schema import VERSION, Rows

WATCHED_ROW = "watched_row"  # the number of a row under the file's key, or 0 if no file is watched
WATCH_NUMBER = "watch"  # grows whenever a watch begins


def begin(rows: Rows, key: str) -> None:
    """Watch the file at `key` from its present state on."""
    (newest,) = rows.execute("SELECT coalesce(max(number), 0) FROM version WHERE key = ?", (key,)).fetchone()
    rows.set_counter(WATCHED_ROW, newest)
    rows.count(WATCH_NUMBER, 1)


def is_watched(rows: Rows, key: str) -> bool:
    number = rows.counter(WATCHED_ROW)
    return number > 0 and rows.get(VERSION, key, number) is not None


def end(rows: Rows, key: str) -> None:
    """End the watch if it is that of the file at `key`."""
    if is_watched(rows, key):
        rows.set_counter(WATCHED_ROW, 0)


def end_before_deletion(rows: Rows, key: str, number: int) -> None:
    """End the watch if the deletion of row `number` of `key` may change the watched file."""
    end(rows, key)
    if rows.counter(WATCHED_ROW):
        end(rows, Moves.applying(rows).current_key(key, number))
