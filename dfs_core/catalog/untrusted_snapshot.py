"""Validate and inspect catalog snapshots that an attacker may have written.

A SQLite file can contain triggers, views and expressions that run when it is queried, and page links that form cycles.
`check_untrusted` therefore accepts only the exact definitions that dfs creates, and a valid page
structure. An attacker may still have falsified the rows, but that only changes which files the catalog lists.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

import apsw

from dfs_core.autolock.disk_key import key_for
from dfs_core.catalog import content_token_index, head_migration, size_index
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.schema import ADDED_TABLES, FOLDER_INDEX, GIVEN_UP_BEFORE, IS_FOLDER, SCHEMA, open_catalog
from dfs_core.db import page_checksums
from dfs_core.db.connection import SqliteConnection, attach, copy_content, translate_errors
from dfs_core.db.portable import portable_path
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import IntegrityError
from dfs_core.model.history.file_version import VersionsLost
from dfs_core.model.ids import UPLOADS

_LEGACY_INDEX = "CREATE INDEX version_by_content ON version (content_token, number) WHERE removed = 0"
_IS_FILE = f"NOT {IS_FOLDER} AND substr(key, 1, {len(UPLOADS)}) <> '{UPLOADS}'"


class Totals(NamedTuple):
    """The number and total size of the current files in a catalog."""

    files: int
    bytes: int


class Difference(NamedTuple):
    """The numbers of files that were added, changed and removed between two catalogs."""

    added: int
    changed: int
    removed: int


class LostKey(NamedTuple):
    """A file's current version in one catalog, which another never had."""

    key: str
    number: int
    is_stored_again: bool  # with the same content token


def adopt_snapshot(path: Path) -> None:
    """Turn the snapshot that was received as `portable_path(path)` into the catalog file `path`. Does blocking I/O.

    Raises IntegrityError if it has a schema that dfs does not create, and StoreError if it is unusable.
    """
    received = portable_path(path)
    with translate_os_errors(path):
        if not key_for(path):
            received.replace(path)
            return
        try:
            _check_statements(received)  # copying will execute them
            copy_content(received, path)
        finally:
            received.unlink()


def check_untrusted(path: Path) -> None:
    """Validate an untrusted catalog file, and prepare it for `CatalogReader`. Does blocking I/O.

    Raises IntegrityError if it is damaged or has a schema that dfs does not create.
    """
    _check_statements(path)
    add_checksums(path)
    with _opened(path) as connection:
        (result,) = connection.execute("PRAGMA quick_check(1)").fetchone()
        if result != "ok":
            raise IntegrityError(f"the catalog snapshot is damaged: {result}")
    Applier(path).close()  # adds the indexes that older releases did not create


def add_checksums(path: Path) -> None:
    """Add page checksums to a catalog that an older release wrote without them. Does blocking I/O.

    The new checksums prove nothing about the content, which the caller must verify separately. Raises IntegrityError if
    the file has a schema that dfs does not create, and StoreError if it is unusable.
    """
    with translate_errors(path), translate_os_errors(path):
        if not page_checksums.MISSING and not key_for(path) and not page_checksums.has_valid_first_page(path):
            _check_statements(path)  # rewriting the file will execute them
            page_checksums.rewrite(path)


def _check_statements(path: Path) -> None:
    with translate_errors(path), closing(page_checksums.connect(path, mode="ro", checked=False)) as connection:
        for (statement,) in connection.execute("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL"):
            if statement not in _known_statements():
                raise IntegrityError(
                    f"the snapshot's SQL schema contains something that dfs never creates: {str(statement)[:80]!r}"
                )


@cache
def _known_statements() -> frozenset[str]:
    """Return the SQL text, as stored in `sqlite_schema`, of everything that any release of dfs creates."""
    with closing(apsw.Connection(":memory:")) as connection:
        added = (table for tables in ADDED_TABLES.values() for table in tables)
        for statement in (*SCHEMA, *(each for table in added for each in (table.create, *table.indexes))):
            connection.execute(statement)
        connection.execute(_LEGACY_INDEX)
        older = {sql for (sql,) in connection.execute("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL")}
        connection.execute(FOLDER_INDEX)
        content_token_index.prepare(connection)
        size_index.prepare(connection)
        newer = {sql for (sql,) in connection.execute("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL")}
        return head_migration.STATEMENTS | older | newer


def totals(path: Path) -> Totals:
    """Count the current files and their size by scanning the rows. Blocks for about a second per million files."""
    with _opened(path) as connection:
        query = f"SELECT count(*), total(size) FROM current JOIN version USING (key, number) WHERE {_IS_FILE}"
        files, size = connection.execute(query).fetchone()
    return Totals(files, int(size))


def difference(before: Path, after: Path) -> Difference:
    """Count the files that were added, changed and removed between two catalogs. Scans both; does blocking I/O."""
    with _opened(after) as connection:
        attach(connection, before, "earlier")
        common, same = connection.execute(
            "SELECT count(*), total(now.number = earlier.number) FROM main.current AS now"
            f" JOIN earlier.current AS earlier USING (key) WHERE {_IS_FILE}"
        ).fetchone()
        files, earlier_files = (
            connection.execute(f"SELECT count(*) FROM {which}.current WHERE {_IS_FILE}").fetchone()[0]
            for which in ("main", "earlier")
        )
    return Difference(files - common, common - int(same), earlier_files - common)


def newest_file_index(path: Path) -> int:
    """Return the log index at which the newest current file was stored, or 0 if there is none. Does blocking I/O."""
    with _opened(path) as connection:
        query = f"SELECT coalesce(max(log_index), 0) FROM current JOIN version USING (key, number) WHERE {_IS_FILE}"
        return int(connection.execute(query).fetchone()[0])


def changed_keys(before: Path, after: Path) -> Iterator[str]:
    """Yield the keys of the files in `before` whose version is not current in `after`, in order. Does blocking I/O."""
    with _opened(before) as connection:
        attach(connection, after, "later")
        rows = connection.execute(
            f"SELECT key FROM main.current JOIN main.version AS old USING (key, number) WHERE {_IS_FILE} AND NOT EXISTS"
            " (SELECT 1 FROM later.current AS now JOIN later.version AS new USING (key, number)"
            " WHERE now.key = old.key AND new.version_id = old.version_id) ORDER BY key"
        )
        with closing(rows):
            yield from (key for (key,) in rows)


def lost_keys(abandoned: Path, current: Path, skipped: Sequence[VersionsLost]) -> list[LostKey]:
    """Return the files in the catalog `abandoned` that `current` never had. Does blocking I/O.

    `skipped` are the numbers that `current` has lost since. Other versions below the last of these ranges are common to
    both, so one that `current` lacks was deleted on purpose. After a rollback, the common part ends earlier, at the
    first number that the catalogs use for different versions. If `current` has skipped no numbers, the first one that
    it has not used yet applies.
    """
    first_lost = max((each.first for each in skipped), default=None)
    with _opened(abandoned) as connection:
        attach(connection, current, "later")
        if first_lost is None:
            query = "SELECT coalesce(max(value), 0) + 1 FROM later.counter WHERE name = 'version'"
            (first_lost,) = connection.execute(query).fetchone()
        # No index begins with `number`, so a join would compare each version with all others. Grouping sorts once,
        # and with autolock in memory, so the rows that both catalogs have are left out.
        (diverged,) = connection.execute(
            "SELECT coalesce(min(number), ?1) FROM (SELECT number FROM"
            f" (SELECT number, version_id, 0 AS is_later FROM {_versions_only_in('main', 'later')}"
            f" UNION ALL SELECT number, version_id, 1 FROM {_versions_only_in('later', 'main')})"
            " GROUP BY number HAVING min(is_later) <> max(is_later) AND min(version_id) <> max(version_id))",
            (first_lost,),
        ).fetchone()
        common_end = min(first_lost, diverged)
        rows = connection.execute(
            "SELECT key, number, EXISTS (SELECT 1 FROM later.version AS new WHERE new.key = old.key"
            " AND new.number >= ?1 AND NOT new.removed AND length(new.content_token)"
            " AND new.content_token = old.content_token)"
            f" FROM main.current JOIN main.version AS old USING (key, number) WHERE {_IS_FILE}"
            " AND number >= ?1"
            " AND NOT EXISTS (SELECT 1 FROM later.version WHERE version_id = old.version_id AND removed = 0)",
            (min([common_end, *(each.first for each in skipped)]),),
        )
        return [
            LostKey(key, number, bool(is_stored_again))
            for key, number, is_stored_again in rows
            if number >= common_end or any(each.first <= number <= each.last for each in skipped)
        ]


def _versions_only_in(one: str, other: str) -> str:
    """Return the SQL for the versions below the number ?1 that the schema `one` has and `other` lacks."""
    return (
        f"{one}.version AS own WHERE number < ?1 AND NOT EXISTS (SELECT 1 FROM {other}.version"
        " WHERE key = own.key AND number = own.number AND version_id = own.version_id)"
    )


def has_given_up(path: Path, other: Path) -> bool:
    """Return whether the catalog `other` has changes that were deliberately discarded from the catalog at `path`.

    That happens when the cluster's owner restores an older snapshot on purpose. Does blocking I/O.
    """
    with _opened(other) as connection:
        (newest,) = connection.execute("SELECT coalesce(max(value), 0) FROM counter WHERE name = 'version'").fetchone()
    query = (
        "SELECT 1 FROM counter WHERE name GLOB ?1 || '*' AND value <= ?2"
        " AND ?2 < CAST(substr(name, length(?1) + 1) AS INTEGER)"
    )
    with _opened(path) as connection:
        return connection.execute(query, (GIVEN_UP_BEFORE, newest)).fetchone() is not None


def copy_database(source: Path, target: Path) -> None:
    """Copy the bytes of a database and of its write-ahead log. Both paths must have the same disk key, or none."""
    shutil.copyfile(source, target)
    with suppress(FileNotFoundError):
        shutil.copyfile(f"{source}-wal", f"{target}-wal")


def delete_catalog(path: Path) -> None:
    """Delete a catalog that is not in use, together with its write-ahead log."""
    for suffix in ("", "-wal", "-shm"):
        path.with_name(path.name + suffix).unlink(missing_ok=True)


@contextmanager
def _opened(path: Path) -> Iterator[SqliteConnection]:
    with closing(open_catalog(path)) as connection, translate_errors(path):
        connection.execute("PRAGMA trusted_schema = OFF")
        connection.execute("PRAGMA cell_size_check = ON")
        yield connection
