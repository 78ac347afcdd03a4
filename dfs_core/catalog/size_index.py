"""Keep the totals of each folder's current files, so that `du` and `status` need not read every version.

The keys that have old versions or a tombstone are listed too, for `free`.

As in the content index, new versions are counted in batches, and a query adds those that are not counted yet. A catalog
that has no totals is counted in the same way, one batch with each transaction; until then, queries read the versions.

The tables exist from `LEVEL_INDEXES` on, and are not part of the catalog's logical content. Only the applier maintains
them, so they are valid only while `size_upto` has the catalog's digest.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

from dfs_core.catalog.listing import key_range
from dfs_core.catalog.schema import IS_FOLDER, VERSION, Row, Rows
from dfs_core.db.connection import SqliteConnection, transaction
from dfs_core.encoding.commands import ManifestPage
from dfs_core.limits import MIB
from dfs_core.model.ids import split_addresses

BATCH_MIN, BATCH_MAX = 1024, 16_384  # versions
SAMPLED_BELOW = 4  # a chunk is in the sample if the first byte of its address is lower: one of 64
LARGE_BYTES = 256 * MIB  # clients ask for the size of a larger file before they hash it
ADDRESS_START_BYTES = 8  # enough to tell chunks apart

_NUMBER, _SIZE, _PAGE_COUNT = map(VERSION.names.index, ("number", "size", "page_count"))
_TABLES = {
    "size_upto": "one INTEGER PRIMARY KEY CHECK (one = 1), digest BLOB, log_index INTEGER, number INTEGER,"
    " inline_bytes INTEGER",
    "folder_size": "key TEXT PRIMARY KEY, keys INTEGER, files INTEGER, bytes INTEGER, chunks INTEGER,"
    " chunk_bytes INTEGER, inline_bytes INTEGER",
    "folder_chunk": "key TEXT, start BLOB, bytes INTEGER, uses INTEGER, PRIMARY KEY (key, start, bytes)",
    "large_size": "size INTEGER PRIMARY KEY",
    "key_with_history": "key TEXT PRIMARY KEY",
}
_HAS_HISTORY = (
    "(removed OR EXISTS (SELECT 1 FROM version AS older WHERE key = version.key AND number < version.number))"
)
_NEW_HISTORY = f"SELECT key FROM version INDEXED BY version_by_entry WHERE {_HAS_HISTORY} AND log_index > ?"
_FILES = (
    f"SELECT key, NOT {IS_FOLDER}, size, page.number, addresses, chunk_bytes, tail_bytes, page.sealed"
    " FROM version {index} CROSS JOIN current USING (key, number)"
    " LEFT JOIN page ON page_count > 0 AND page.version_id = version.version_id WHERE "
)
_ONE_FILE = _FILES.format(index="") + "key = ? AND version.number = ?"
_FILES_AFTER = _FILES.format(index="INDEXED BY version_by_entry") + "log_index > ?"
_INLINE_AFTER = "SELECT coalesce(sum(size), 0) FROM version WHERE page_count = 0 AND log_index > ?"


@dataclass(slots=True)
class SizeTotals:
    """The totals of some current versions. A chunk counts once for each manifest page that lists it."""

    keys: int = 0  # files and folder entries
    files: int = 0
    bytes: int = 0
    chunks: int = 0
    chunk_bytes: int = 0
    inline_bytes: int = 0  # the content of files without chunks

    @property
    def values(self) -> tuple[int, ...]:
        """The fields, in the order of the columns of `folder_size`."""
        return self.keys, self.files, self.bytes, self.chunks, self.chunk_bytes, self.inline_bytes

    def add(self, keys: int, files: int, size: int, chunks: int, chunk_bytes: int, inline_bytes: int) -> None:
        """Add the `values` of other totals."""
        self.keys += keys
        self.files += files
        self.bytes += size
        self.chunks += chunks
        self.chunk_bytes += chunk_bytes
        self.inline_bytes += inline_bytes


class Tally:
    """Totals by folder, and how often each folder uses each sampled chunk."""

    def __init__(self) -> None:
        self.totals: defaultdict[str, SizeTotals] = defaultdict(SizeTotals)
        self.sample: Counter[tuple[str, bytes, int]] = Counter()  # by folder, start of the address, and size

    def count(self, pages: Iterable[tuple[Any, ...]], sign: int = 1) -> None:
        """Add the rows of a `_FILES` query to the folders that directly contain them, or subtract them."""
        for key, is_file, size, number, addresses, chunk_bytes, tail_bytes, sealed in pages:
            folder = key[: key.rfind("/") + 1]
            totals = self.totals[folder]
            if number is None or number == 1:
                totals.add(sign, sign * is_file, sign * size, 0, 0, 0 if number else sign * size)
            if number is not None:
                sizes = ManifestPage(number, addresses, chunk_bytes, tail_bytes, sealed).sizes()
                chunks = dict(zip(split_addresses(addresses), sizes, strict=False))
                totals.add(0, 0, 0, sign * len(chunks), sign * sum(chunks.values()), 0)
                for address, stored in chunks.items():
                    if address[0] < SAMPLED_BELOW:
                        self.sample[folder, address[:ADDRESS_START_BYTES], stored] += sign


def prepare(connection: SqliteConnection) -> None:
    """Create the tables, or empty them if the catalog was changed without them, as a recovery does."""
    if _counted_upto(connection) is None:
        with nullcontext() if connection.in_transaction else transaction(connection):
            for name, columns in _TABLES.items():
                connection.execute(f"DROP TABLE IF EXISTS {name}")
                connection.execute(f"CREATE TABLE {name} ({columns}) STRICT, WITHOUT ROWID")
            connection.execute("INSERT INTO size_upto SELECT 1, digest, 0, 0, 0 FROM applied")


def is_behind(connection: SqliteConnection) -> bool:
    """Return whether more than a small batch of versions is not counted."""
    counted = _counted_upto(connection)
    newest = connection.execute("SELECT coalesce(max(value), 0) FROM counter WHERE name = 'version'").fetchall()[0][0]
    return counted is None or newest - counted[1] > BATCH_MIN


def _counted_upto(connection: SqliteConnection) -> tuple[int, int, int] | None:
    """Return the log index and version number up to which the tables are valid, and the inline bytes up to there."""
    if not connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'size_upto'").fetchall():
        return None
    query = "SELECT size_upto.log_index, number, inline_bytes FROM size_upto JOIN applied USING (digest)"
    found: list[tuple[int, int, int]] = connection.execute(query).fetchall()
    return found[0] if found else None


class SizeIndex:
    """Updates the tables within the caller's transaction. After a rollback, create a new instance."""

    def __init__(self, rows: Rows) -> None:
        self._rows, self._changes = rows, Tally()
        self._shortened: set[str] = set()  # keys that have lost a version
        query = "SELECT log_index, number, inline_bytes FROM size_upto"
        self._index, self._number, self._inline_bytes = rows.execute(query).fetchone()

    @property
    def is_behind(self) -> bool:
        """Whether the next transaction has to count a batch of older versions."""
        return bool(self._rows.counter("version") - self._number > BATCH_MIN)

    def count_current(self, key: str, number: int, sign: int) -> None:
        """Add (1) a version that has become current, or subtract (-1) one that is about to be replaced."""
        if number <= self._number:
            self._changes.count(self._rows.execute(_ONE_FILE, (key, number)), sign)

    def remove(self, version: Row) -> None:
        """Subtract a version that is about to be deleted."""
        self.count_current(version[0], version[_NUMBER], -1)
        self._shortened.add(version[0])
        if version[_NUMBER] <= self._number and not version[_PAGE_COUNT]:
            self._inline_bytes -= version[_SIZE]

    def finish(self) -> None:
        """Write the changes. Call this after `Rows.finish`."""
        if self.is_behind:
            self._count_batch()
        changes, rows = self._changes, self._rows
        if self._shortened:
            remains = f"SELECT 1 FROM version WHERE key = ?1 AND {_HAS_HISTORY}"
            rows.executemany(
                f"DELETE FROM key_with_history WHERE key = ?1 AND NOT EXISTS ({remains})",
                [(key,) for key in sorted(self._shortened)],
            )
            self._shortened.clear()
        if changes.totals:
            self._changes = Tally()
            sums = ", ".join(f"{name} = {name} + excluded.{name}" for name in SizeTotals.__slots__)
            rows.executemany(
                f"INSERT INTO folder_size VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET {sums}",
                [(folder, *totals.values) for folder, totals in changes.totals.items()],
            )
            shrunk = [(folder,) for folder, totals in changes.totals.items() if totals.keys <= 0]
            rows.executemany("DELETE FROM folder_size WHERE key = ? AND keys = 0", shrunk)
            rows.executemany(
                "INSERT INTO folder_chunk VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET uses = uses + excluded.uses",
                [(*chunk, uses) for chunk, uses in changes.sample.items() if uses],
            )
            rows.executemany(
                "DELETE FROM folder_chunk WHERE key = ? AND start = ? AND bytes = ? AND uses = 0",
                [chunk for chunk, uses in changes.sample.items() if uses < 0],
            )
        rows.execute(
            "UPDATE size_upto SET digest = ?, log_index = ?, number = ?, inline_bytes = ?",
            (rows.digest, self._index, self._number, self._inline_bytes),
        )

    def _count_batch(self) -> None:
        rows = self._rows
        last = rows.execute(
            "SELECT log_index, max(number) FROM version WHERE log_index ="
            " (SELECT log_index FROM version WHERE log_index > ? ORDER BY log_index LIMIT 1 OFFSET ?)",
            (self._index, BATCH_MAX),
        ).fetchone()
        index, number = last if last[0] else (rows.applied_index, rows.counter("version"))
        span = (self._index, index)
        self._changes.count(rows.execute(f"{_FILES_AFTER} AND log_index <= ?", span))
        self._inline_bytes += rows.execute(f"{_INLINE_AFTER} AND log_index <= ?", span).fetchone()[0]
        large = f"SELECT size FROM version WHERE size >= {LARGE_BYTES} AND log_index > ? AND log_index <= ?"
        rows.execute(f"INSERT OR IGNORE INTO large_size {large}", span)
        rows.execute(f"INSERT OR IGNORE INTO key_with_history {_NEW_HISTORY} AND log_index <= ?", span)
        self._index, self._number = index, number


def inline_bytes(connection: SqliteConnection) -> int:
    """Return the size of all retained versions whose content is in the catalog."""
    index, _, counted = _counted_upto(connection) or (0, 0, 0)
    return int(counted + connection.execute(_INLINE_AFTER, (index,)).fetchall()[0][0])


def may_have_size(connection: SqliteConnection, size: int) -> bool:
    """Return whether a version has `size` bytes. From `LARGE_BYTES` on, this is quick, and deleted versions count."""
    counted = _counted_upto(connection) if size >= LARGE_BYTES else None
    if counted and connection.execute("SELECT 1 FROM large_size WHERE size = ?", (size,)).fetchall():
        return True
    query = "SELECT 1 FROM version WHERE size = ? AND log_index > ? LIMIT 1"
    return bool(connection.execute(query, (size, counted[0] if counted else 0)).fetchall())


def keys_with_history(connection: SqliteConnection, after: str, limit: int) -> list[str] | None:
    """Return the next keys after `after` that have an old version or a tombstone, or that a file was moved to.

    Returns None if they are not known yet.
    """
    counted = _counted_upto(connection)
    if counted is None or is_behind(connection):
        return None
    keys = {key for (key,) in connection.execute(f"{_NEW_HISTORY} AND key > ?", (counted[0], after))}
    for table, column in (("key_with_history", "key"), ("move", "target")):
        query = f"SELECT DISTINCT {column} FROM {table} WHERE {column} > ? ORDER BY 1 LIMIT ?"
        keys.update(key for (key,) in connection.execute(query, (after, limit)))
    return sorted(keys)[:limit]


def count_folders(connection: SqliteConnection, prefix: str, depth: int) -> int:
    """Return how many folders up to `depth` levels below `prefix` have counted keys. Needs valid tables."""
    where, values = key_range(prefix, "")
    query = f"SELECT count(*) FROM folder_size WHERE {where} AND length(key) - length(replace(key, '/', '')) - ? <= ?"
    return int(connection.execute(query, (*values, prefix.count("/"), depth)).fetchall()[0][0])


def subfolders(connection: SqliteConnection, prefix: str, *, sampled: bool = False) -> Tally | None:
    """Return the tally of each folder directly in `prefix`, with its subfolders, or None if it is not known yet.

    Files directly in `prefix` are counted under the name `prefix`. The sample is read only if `sampled` is set.
    """
    counted = _counted_upto(connection)
    if counted is None or is_behind(connection) or prefix[-1:] not in ("", "/"):
        return None
    where, values = key_range(prefix, "") if prefix else ("true", ())  # the top folder has the empty key
    recent, found = Tally(), Tally()
    recent.count(connection.execute(f"{_FILES_AFTER} AND {where}", (counted[0], *values)))
    subfolder = f"substr(key, 1, {len(prefix)} + instr(substr(key, {len(prefix) + 1}), '/'))"

    def subfolder_of(folder: str) -> str:
        return folder[: folder.find("/", len(prefix)) + 1] or prefix

    sums = ", ".join(f"sum({name})" for name in SizeTotals.__slots__)
    for folder, *totals in connection.execute(
        f"SELECT {subfolder}, {sums} FROM folder_size WHERE {where} GROUP BY 1", values
    ):
        found.totals[folder].add(*totals)
    for folder, added in recent.totals.items():
        found.totals[subfolder_of(folder)].add(*added.values)
    if sampled:
        query = f"SELECT {subfolder}, start, bytes, uses FROM folder_chunk WHERE {where}"
        for folder, start, size, uses in connection.execute(query, values):
            found.sample[folder, start, size] += uses
        for (folder, start, size), uses in recent.sample.items():
            found.sample[subfolder_of(folder), start, size] += uses
    return found
