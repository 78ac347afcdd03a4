"""Catalogs that an attacker may have written: snapshots that are read without trusting who made them.

A SQLite file can contain triggers, views and expressions that run when it is queried, and pages that lead a reader in
circles. `check_foreign` therefore accepts only the tables and indexes that dfs creates, word for word, and sound pages.
The rows may still lie, but then they only name other files.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple

import apsw

from dfs_core.catalog import content_index
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.schema import ADDED_TABLES, FOLDER_INDEX, GIVEN_UP_BEFORE, IS_FOLDER, SCHEMA, open_catalog
from dfs_core.db import page_checksums
from dfs_core.db.connection import Connection, translated
from dfs_core.disk.errors import our_errors
from dfs_core.errors import IntegrityError
from dfs_core.model.ids import UPLOADS

_OF_OLDER_PROGRAMS = "CREATE INDEX version_by_content ON version (content_token, number) WHERE removed = 0"
_IS_FILE = f"NOT {IS_FOLDER} AND substr(key, 1, {len(UPLOADS)}) <> '{UPLOADS}'"


class Totals(NamedTuple):
    """The number and size of the current files in a catalog."""

    files: int
    bytes: int


class Difference(NamedTuple):
    """How many files a later catalog has more, has in another version, and lacks."""

    added: int
    changed: int
    removed: int


def check_foreign(path: Path) -> None:
    """Check a catalog, and prepare it for `CatalogReader`. Blocks. IntegrityError: dfs did not write it like this."""
    _check_statements(path)
    add_checksums(path)
    with _opened(path) as connection:
        (sound,) = connection.execute("PRAGMA quick_check(1)").fetchone()
        if sound != "ok":
            raise IntegrityError(f"it is damaged: {sound}")
    Applier(path).close()  # adds the indexes that older programs did not create


def add_checksums(path: Path) -> None:
    """Give a catalog checksums that a node of an older release has written, which makes none. Blocks.

    Its content must be proven in another way. IntegrityError: dfs did not write it like this. StoreError.
    """
    with translated(path), our_errors(path):
        if not page_checksums.MISSING and not page_checksums.were_written(path):
            _check_statements(path)  # they will be run
            page_checksums.renew(path)


def _check_statements(path: Path) -> None:
    with translated(path), closing(page_checksums.connect(path, mode="ro", checked=False)) as connection:
        for (statement,) in connection.execute("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL"):
            if statement not in _known_statements():
                raise IntegrityError(f"it contains something that dfs never creates: {str(statement)[:80]!r}")


@cache
def _known_statements() -> frozenset[str]:
    """What `sqlite_schema` says of every table and index that a released dfs has created."""
    with closing(apsw.Connection(":memory:")) as connection:
        for statement in (*SCHEMA, *(table.create for tables in ADDED_TABLES.values() for table in tables)):
            connection.execute(statement)
        connection.execute(_OF_OLDER_PROGRAMS)
        older = {sql for (sql,) in connection.execute("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL")}
        connection.execute(FOLDER_INDEX)
        content_index.prepare(connection)
        return frozenset(
            older | {sql for (sql,) in connection.execute("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL")}
        )


def totals(path: Path) -> Totals:
    """Count the files row by row. Blocks: a second or so for a million."""
    with _opened(path) as connection:
        question = f"SELECT count(*), total(size) FROM current JOIN version USING (key, number) WHERE {_IS_FILE}"
        files, size = connection.execute(question).fetchone()
    return Totals(files, int(size))


def difference(before: Path, after: Path) -> Difference:
    """Compare the versions of all files in two catalogs. Blocks, as `totals`."""
    with _opened(after) as connection:
        connection.execute("ATTACH ? AS earlier", (f"{before.absolute().as_uri()}?mode=ro",))
        common, same = connection.execute(
            "SELECT count(*), total(now.number = earlier.number) FROM main.current AS now"
            f" JOIN earlier.current AS earlier USING (key) WHERE {_IS_FILE}"
        ).fetchone()
        files, earlier_files = (
            connection.execute(f"SELECT count(*) FROM {which}.current WHERE {_IS_FILE}").fetchone()[0]
            for which in ("main", "earlier")
        )
    return Difference(files - common, common - int(same), earlier_files - common)


def has_given_up(path: Path, other: Path) -> bool:
    """Whether the owner has chosen an older state than that in `other`, and later came to that in `path`. Blocks."""
    with _opened(other) as connection:
        (newest,) = connection.execute("SELECT coalesce(max(value), 0) FROM counter WHERE name = 'version'").fetchone()
    question = (
        "SELECT 1 FROM counter WHERE name GLOB ?1 || '*' AND value <= ?2"
        " AND ?2 < CAST(substr(name, length(?1) + 1) AS INTEGER)"
    )
    with _opened(path) as connection:
        return connection.execute(question, (GIVEN_UP_BEFORE, newest)).fetchone() is not None


def delete_catalog(path: Path) -> None:
    """Delete a catalog that nobody uses, with its write-ahead log."""
    for suffix in ("", "-wal", "-shm"):
        path.with_name(path.name + suffix).unlink(missing_ok=True)


@contextmanager
def _opened(path: Path) -> Iterator[Connection]:
    with closing(open_catalog(path)) as connection, translated(path):
        connection.execute("PRAGMA trusted_schema = OFF")
        connection.execute("PRAGMA cell_size_check = ON")
        yield connection
