"""Measure how a SQLite database uses its pages, which the size of its file does not show."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from dfs_core.db.connection import SqliteConnection


class PageUsage(NamedTuple):
    """The sizes of a database's pages, by their use."""

    used_bytes: int
    unused_bytes: int  # empty pages, which new rows fill before the file grows
    uncopied_bytes: int  # new pages in the write-ahead log, by which the next checkpoint grows the file


def page_usage(connection: SqliteConnection, path: Path) -> PageUsage:
    """Return the page usage of the database at `path`, which `connection` has open. Does blocking I/O."""
    page_bytes, pages, unused = (
        connection.execute(f"PRAGMA {name}").fetchall()[0][0] for name in ("page_size", "page_count", "freelist_count")
    )
    uncopied_bytes = max(0, pages * page_bytes - path.stat().st_size)
    return PageUsage((pages - unused) * page_bytes, unused * page_bytes, uncopied_bytes)
