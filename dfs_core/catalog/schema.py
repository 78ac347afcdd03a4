"""The catalog's tables, and the classes that write their rows while log entries are applied.

These classes also maintain the *digest*, a hash of all rows that nodes compare to verify that their catalogs agree.

All logical tables are STRICT (values have the column's type) and WITHOUT ROWID (there is no hidden row number, and text
and blobs sort by their bytes), and no column is NULL. Two catalogs with the same content are therefore equal row by
row. Only `head` later gets a rowid, which is its primary key (`head_migration.py`). Secondary indexes are not part of
the content. docs/internals/catalog.md describes each table.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import msgspec
from blake3 import blake3

from dfs_core.catalog.move_shortcuts import MoveShortcuts
from dfs_core.db.connection import SqliteConnection, batched_in_clauses, open_readonly, open_writable
from dfs_core.errors import StoreError
from dfs_core.model.copies.layout import (
    FEATURE_LEVEL,
    LEVEL_AUTHORS,
    LEVEL_CLUSTER_LOCK,
    LEVEL_FOLDER_COPIES,
    LEVEL_IMPORTED_SECRETS,
    LEVEL_INTERMITTENT_NODES,
    LEVEL_LINK_STATES,
    LEVEL_MOVES,
    LEVEL_OBJECT_LOCK,
    LEVEL_PERMISSIONS,
    LEVEL_QUOTAS,
    LEVEL_RECEIPTS,
    LEVEL_S3,
    LEVEL_SHARED_ADDRESS,
    LEVEL_SYNC_CHECKPOINTS,
)
from dfs_core.model.ids import FOLDER_PART, UPLOADS, partition_of
from dfs_core.model.space.quotas import Quota

MARKER = int.from_bytes(b"dfsC", "big")

SCHEMA_VERSION = 1  # of a new catalog; each feature level adds one

NEWEST_VERSION = SCHEMA_VERSION + FEATURE_LEVEL  # the newest schema version that this release can read

PAGE_BYTES = 1024  # small, since most writes change one row in a random page

CHECKPOINT_PAGES = 64 * 1024  # 64 MiB of write-ahead log, so that pages which change often are copied back only once
SHORT_CHECKPOINT_PAGES = 1024  # the same on a nearly full disk


def open_catalog(path: Path) -> SqliteConnection:
    """Open an existing catalog read-only. Raises StoreError if the file is not a catalog, or is from a newer dfs."""
    return open_readonly(path, marker=MARKER, schema_version=SCHEMA_VERSION, newest_version=NEWEST_VERSION)


def open_catalog_for_writing(path: Path, *, durable: bool) -> SqliteConnection:
    """Open or create a catalog with `open_writable`, which describes `durable` and the errors."""
    return open_writable(
        path,
        marker=MARKER,
        schema_version=SCHEMA_VERSION,
        schema=SCHEMA,
        durable=durable,
        page_bytes=PAGE_BYTES,
        newest_version=NEWEST_VERSION,
        shrinkable=True,
    )


@dataclass(frozen=True)
class Table:
    """The definition of a logical table of the catalog. The first `key` columns are its primary key.

    The last `wording` columns hold messages for users. These may differ between releases, so the digest omits them.
    `indexes` are the statements that create SQL indexes together with a table that a feature level adds.
    """

    name: str
    key: int
    columns: tuple[tuple[str, str], ...]
    wording: int = 0
    indexes: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        """The column names, in order."""
        return tuple(name for name, _ in self.columns)

    @property
    def create(self) -> str:
        """The CREATE TABLE statement."""
        columns = ", ".join(f"{name} {kind} NOT NULL" for name, kind in self.columns)
        key = ", ".join(self.names[: self.key])
        return f"CREATE TABLE {self.name} ({columns}, PRIMARY KEY ({key})) STRICT, WITHOUT ROWID"


def _table(name: str, key: int, columns: str, wording: int = 0, indexes: tuple[str, ...] = ()) -> Table:
    pairs = [column.split() for column in columns.split(",")]
    return Table(name, key, tuple((column, kind) for column, kind in pairs), wording, indexes)


CLUSTER = _table("cluster", 1, "one INTEGER, cluster BLOB, founder BLOB, log_index INTEGER")

# Only the settings that were changed have a row. All others have their default.
SETTING = _table("setting", 1, "name TEXT, value INTEGER")

# `addresses` has the member's network addresses, separated by spaces.
MEMBER = _table(
    "member",
    1,
    "node BLOB, certificate BLOB, role TEXT, zone TEXT, capacity INTEGER, state TEXT, addresses TEXT,"
    " joined_at INTEGER",
)

SPENT = _table("spent", 1, "secret_hash BLOB, node BLOB, log_index INTEGER")
END_OF_INVITATIONS = b"end of all invitations "  # the start of a `secret_hash` that records the report of a theft

CURRENT = _table("current", 1, "key TEXT, number INTEGER")

VERSION = _table(
    "version",
    2,
    "key TEXT, number INTEGER, version_id BLOB, size INTEGER, mtime_ns INTEGER, mode INTEGER, stored_ms INTEGER,"
    " chunks INTEGER, removed INTEGER, page_count INTEGER, content_token BLOB, stored_by BLOB, log_index INTEGER,"
    " log_ms INTEGER",
)

MOVE = _table(
    "move",
    2,
    "key TEXT, number INTEGER, source INTEGER, target TEXT, arrival INTEGER, start INTEGER",
    indexes=(
        "CREATE INDEX move_by_target ON move (target, arrival)",
        "CREATE INDEX version_removed ON version (number) WHERE removed = 1",
    ),
)

HEAD = _table("head", 1, "number INTEGER, sealed BLOB")

PAGE = _table(
    "page",
    2,
    "version_id BLOB, number INTEGER, addresses BLOB, chunk_bytes INTEGER, tail_bytes INTEGER, sealed BLOB",
)

UPLOAD = _table("upload", 1, "version_id BLOB, pages INTEGER, chunks INTEGER, started_ms INTEGER, touched_ms INTEGER")

REFERENCE = _table("reference", 1, "address BLOB, count INTEGER, bytes INTEGER, unreferenced_ms INTEGER")

CONDEMNED = _table("condemned", 1, "address BLOB, log_index INTEGER, bytes INTEGER")

OUTCOME = _table(
    "outcome",
    1,
    "ordinal INTEGER, command BLOB, reason TEXT, version INTEGER, revision INTEGER, log_ms INTEGER, text TEXT",
    wording=1,
)

SECRET_EPOCH = _table(
    "secret_epoch", 1, "number INTEGER, hash BLOB, authority BLOB, confirmed INTEGER, log_index INTEGER"
)

SNAPSHOT = _table(
    "snapshot",
    1,
    "number INTEGER, taken_at INTEGER, epoch INTEGER, snapshot_id BLOB, root BLOB, root_bytes INTEGER, size INTEGER,"
    " log_index INTEGER, log_ms INTEGER",
)

GENERATION = _table("generation", 1, "number INTEGER, generation_id BLOB, lifted INTEGER, log_index INTEGER")
# The values of `lifted`: garbage collection is paused since the generation began, runs, or is paused by `SkipNumbers`.
PAUSED, LIFTED, PAUSED_AGAIN = 0, 1, 2

COUNTER = _table("counter", 1, "name TEXT, value INTEGER")

ACCESS = _table(
    "access",
    1,
    "access_key_id TEXT, name TEXT, read_only INTEGER, bucket TEXT, epoch INTEGER, stored_ms INTEGER",
)

# `subject` is the id of a member or an access key, and `made_by` is the member that created it.
GRANT = _table("granted", 1, "subject BLOB, can TEXT, prefix TEXT, made_by BLOB")

PRESENCE = _table("presence", 1, "node BLOB, away_ms INTEGER, witness INTEGER")

# The lock ends at the log time `ends_ms`. `until_ms` is the same moment by the proposer's clock, for display.
LOCKED = _table("locked", 1, "number INTEGER, mode TEXT, until_ms INTEGER, ends_ms INTEGER, hold INTEGER")

FOLDER_COPIES = _table("folder_copies", 1, "path TEXT, copies INTEGER")

PAGE_COPIES = _table("page_copies", 2, "version_id BLOB, number INTEGER, copies INTEGER")

CHUNK_COPIES = _table("chunk_copies", 2, "address BLOB, copies INTEGER, count INTEGER")

RECOUNT = _table("recount", 1, "path TEXT, key TEXT, number INTEGER, page INTEGER")

FOLDER_MOVE = _table("folder_move", 2, "source TEXT, target TEXT, started_by BLOB, started_ms INTEGER")

QUOTA = _table("quota", 1, "path TEXT, quota_bytes INTEGER, used_bytes INTEGER, moved_from TEXT")

LINK_STATE = _table(
    "link_state",
    1,
    "id TEXT, path TEXT, since INTEGER, until INTEGER, paused_log_ms INTEGER, paused_wall_ms INTEGER,"
    " had_other INTEGER",
    indexes=("CREATE INDEX link_state_by_path ON link_state (path)",),
)

SHARED_ADDRESS = _table(
    "shared_address", 1, "one INTEGER, address TEXT, name TEXT, authorities BLOB, log_index INTEGER"
)

CLUSTER_LOCK = _table("cluster_lock", 1, "one INTEGER, state TEXT, epoch INTEGER, hash BLOB, proved_ms INTEGER")

# The names for the ids in `version.stored_by`.
AUTHOR = _table("author", 1, "id BLOB, name TEXT")

SYNC_CHECKPOINT = _table(
    "sync_checkpoint",
    1,
    "base BLOB, version INTEGER, member BLOB, created_ms INTEGER, is_lasting INTEGER, log_index INTEGER",
    indexes=("CREATE INDEX sync_checkpoint_by_use ON sync_checkpoint (member, is_lasting, log_index)",),
)

GIVEN_SECRET = _table("given_secret", 1, "access_key_id TEXT, sealed BLOB")

# One row for each vault that has issued a receipt. Removing the vault deletes its row.
RECEIPT = _table(
    "receipt",
    1,
    "vault BLOB, root BLOB, number INTEGER, taken_at INTEGER, taken_ms INTEGER, revision INTEGER, vaults BLOB,"
    " chunks INTEGER, completed_ms INTEGER, is_intact INTEGER",
)

# The table has no row until the voters first change.
VOTING = _table("voting", 1, "one INTEGER, configuration BLOB, log_index INTEGER")


TABLES = (
    CLUSTER,
    SETTING,
    MEMBER,
    SPENT,
    CURRENT,
    VERSION,
    HEAD,
    PAGE,
    UPLOAD,
    REFERENCE,
    CONDEMNED,
    OUTCOME,
    SECRET_EPOCH,
    SNAPSHOT,
    GENERATION,
    COUNTER,
    VOTING,
)

# Tables by the feature level that creates them. A catalog below that level does not have them.
ADDED_TABLES = {
    LEVEL_S3: (ACCESS,),
    LEVEL_PERMISSIONS: (GRANT,),
    LEVEL_INTERMITTENT_NODES: (PRESENCE,),
    LEVEL_OBJECT_LOCK: (LOCKED,),
    LEVEL_FOLDER_COPIES: (FOLDER_COPIES, PAGE_COPIES, CHUNK_COPIES, RECOUNT),
    LEVEL_IMPORTED_SECRETS: (GIVEN_SECRET,),
    LEVEL_MOVES: (MOVE, FOLDER_MOVE),
    LEVEL_RECEIPTS: (RECEIPT,),
    LEVEL_QUOTAS: (QUOTA,),
    LEVEL_LINK_STATES: (LINK_STATE,),
    LEVEL_SHARED_ADDRESS: (SHARED_ADDRESS,),
    LEVEL_CLUSTER_LOCK: (CLUSTER_LOCK,),
    LEVEL_AUTHORS: (AUTHOR,),
    LEVEL_SYNC_CHECKPOINTS: (SYNC_CHECKPOINT,),
}

EVERY_TABLE = (*TABLES, *(table for tables in ADDED_TABLES.values() for table in tables))


SCHEMA = (
    *(table.create for table in TABLES),
    "CREATE UNIQUE INDEX version_by_id ON version (version_id) WHERE removed = 0",
    "CREATE UNIQUE INDEX outcome_by_command ON outcome (command)",
    "CREATE INDEX condemned_by_index ON condemned (log_index)",
    "CREATE INDEX reference_unreferenced ON reference (unreferenced_ms) WHERE count = 0",
    # Not a logical row: the applied log position and the digest of the logical rows.
    "CREATE TABLE applied (one INTEGER PRIMARY KEY CHECK (one = 1), log_index INTEGER NOT NULL,"
    " term INTEGER NOT NULL, digest BLOB NOT NULL) STRICT",
    "INSERT INTO applied VALUES (1, 0, 0, zeroblob(32))",
)

# The SQL condition for folder entries, which are not files. The partial index contains only these, so that counting
# them reads no other keys. Catalogs of older releases lack the index, so it is created when the catalog is opened.
# The condition must not compare `key` itself with a constant: SQLite would then recompile every query by key for each
# new value.
IS_FOLDER = f"substr('/' || key, -{len(FOLDER_PART) + 1}) = '/{FOLDER_PART}'"
FOLDER_INDEX = f"CREATE INDEX IF NOT EXISTS current_folder ON current (key) WHERE {IS_FOLDER}"
# The SQL condition for the keys that users see as files.
IS_FILE = f"NOT {IS_FOLDER} AND substr(key, 1, {len(UPLOADS)}) != '{UPLOADS}'"

# Selects the columns of `version` and the head, which is NULL for a tombstone. See `head_migration.py` before joining.
SELECT_WITH_HEAD = (
    f"SELECT {', '.join(f'version.{name}' for name in VERSION.names)},"
    " (SELECT sealed FROM head WHERE head.number = version.number) FROM version"
)


# A counter named by one of these prefixes and a number N marks a gap in the version numbers, from its value up to but
# excluding N. An earlier generation of the log assigned those numbers, and they were either lost with it or discarded
# when the owner chose to restore an older snapshot.
LOST_BEFORE, GIVEN_UP_BEFORE = "lost before ", "given up before "
# The same for further gaps that a restore has left. Only comparisons of catalogs read these; clients are not told.
DROPPED_BEFORE = "dropped before "
# The counter with the highest snapshot number that need not follow the previous one. Only `SkipNumbers` sets it.
SNAPSHOT_SKIP_LIMIT = "snapshot skip limit"


Row = tuple[Any, ...]

_INSERT = {
    table.name: f"INSERT INTO {table.name} VALUES ({', '.join('?' * len(table.columns))})" for table in EVERY_TABLE
}

_WHERE = {table.name: " AND ".join(f"{name} = ?" for name in table.names[: table.key]) for table in EVERY_TABLE}

_DELETE = {table.name: f"DELETE FROM {table.name} WHERE {_WHERE[table.name]}" for table in EVERY_TABLE}

_SELECT = {table.name: f"SELECT * FROM {table.name} WHERE {_WHERE[table.name]}" for table in EVERY_TABLE}

_UPDATE = {
    table.name: f"UPDATE {table.name} SET {', '.join(f'{name} = ?' for name in table.names[table.key :])}"
    f" WHERE {_WHERE[table.name]}"
    for table in EVERY_TABLE
}


class Rows:
    """Reads and writes catalog rows within the caller's transaction, keeping the digest up to date.

    It covers all tables except `reference`, which `References` writes. After a rollback, create a new instance.

    Counters and quotas are kept in memory and written once per transaction. A counter of zero has no row, so that the
    rows depend only on the applied entries.
    """

    def __init__(self, connection: SqliteConnection) -> None:
        self._connection = connection
        self.execute, self.executemany = connection.execute, connection.executemany
        index, term, digest = connection.execute("SELECT log_index, term, digest FROM applied").fetchone()
        self.applied_index: int = index
        self.applied_term: int = term
        self.writes = 0
        self.move_shortcuts = MoveShortcuts()
        self._digest = int.from_bytes(digest, "big")
        self._written: dict[str, int] = dict(connection.execute("SELECT name, value FROM counter"))
        self._counters = dict(self._written)
        quotas = connection.execute("SELECT * FROM quota") if self.counter("level") >= LEVEL_QUOTAS else ()
        self.quotas = {path: Quota(*values) for path, *values in quotas}
        self._written_quotas: dict[str, Quota | None] = {}  # of the folders that this transaction has changed
        authors = connection.execute("SELECT * FROM author") if self.counter("level") >= LEVEL_AUTHORS else ()
        self.author_names: Mapping[bytes, str] = dict(authors)

    @property
    def digest(self) -> bytes:
        """The digest of all logical rows. Changes to counters are included only after `finish`."""
        return to_bytes(self._digest)

    def get(self, table: Table, *key: Any) -> Row | None:
        """Return the row with this primary key, or None."""
        row: Row | None = self.execute(_SELECT[table.name], key).fetchone()
        return row

    def insert(self, table: Table, row: Row) -> None:
        """Insert a row whose primary key does not exist yet."""
        self.execute(_INSERT[table.name], row)
        self.digest_changed(row_digest(table, row))

    def delete(self, table: Table, row: Row) -> None:
        """Delete an existing row. `row` must have all its columns, since the digest depends on them."""
        self.execute(_DELETE[table.name], row[: table.key])
        self.digest_changed(-row_digest(table, row))

    def replace(self, table: Table, old: Row, new: Row) -> None:
        """Replace the existing row `old` with `new`, which must have the same primary key."""
        self.execute(_UPDATE[table.name], (*new[table.key :], *new[: table.key]))
        self.digest_changed(row_digest(table, new) - row_digest(table, old))

    def put(self, table: Table, row: Row) -> None:
        """Insert a row, or replace the row with the same primary key."""
        old = self.get(table, *row[: table.key])
        if old is None:
            self.insert(table, row)
        else:
            self.replace(table, old, row)

    def digest_changed(self, by: int, *, writes: int = 1) -> None:
        """Add `by` to the catalog's digest, and `writes` to the count of writes.

        `References` calls this, because it writes its rows without going through this class.
        """
        self._digest += by  # `digest` takes the remainder
        self.writes += writes

    def counter(self, name: str) -> int:
        """Return the value of a counter, or 0 if it is not set."""
        return self._counters.get(name, 0)

    def count(self, name: str, by: int) -> int:
        """Add `by` to a counter and return the new value."""
        value = self._counters[name] = self._counters.get(name, 0) + by
        return value

    def set_counter(self, name: str, value: int) -> None:
        self._counters[name] = value

    def set_quota(self, path: str, quota: Quota | None) -> None:
        """Replace the quota of a folder, or remove it."""
        self._written_quotas.setdefault(path, self.quotas.pop(path, None))
        if quota is not None:
            self.quotas[path] = quota

    def name_authors(self, names: Mapping[bytes, str]) -> None:
        """Set the names of these authors. `author_names` is replaced, because other threads read the previous one."""
        for row in names.items():
            self.put(AUTHOR, row)
        self.author_names = {**self.author_names, **names}

    def _write_quotas(self) -> None:
        while self._written_quotas:
            path, before = self._written_quotas.popitem()
            after = self.quotas.get(path)
            if before and after:
                self.replace(QUOTA, (path, *before), (path, *after))
            elif after:
                self.insert(QUOTA, (path, *after))
            elif before:
                self.delete(QUOTA, (path, *before))

    def finish(self, index: int, term: int) -> None:
        """Write the counters, the quotas, the digest and the log position. Call this last in the transaction."""
        self._write_quotas()
        for name, value in self._counters.items():
            before = self._written.get(name, 0)
            if value == before:
                continue
            if before == 0:
                self.insert(COUNTER, (name, value))
            elif value == 0:
                self.delete(COUNTER, (name, before))
            else:
                self.replace(COUNTER, (name, before), (name, value))
            self._written[name] = value
        self.execute("UPDATE applied SET log_index = ?, term = ?, digest = ?", (index, term, self.digest))
        self.applied_index, self.applied_term = index, term


# -- References
#
# Chunk addresses are random, so each changed row is on a different database page. Changes are therefore buffered in
# memory and written in address order at the end of the transaction, or when the buffer is full.
PENDING_MAX = 65_536  # rows buffered before they are written, about 20 MB

_DELETE_REFERENCE = f"DELETE FROM {REFERENCE.name} WHERE address = ?"

_PUT_REFERENCE = f"INSERT OR REPLACE INTO {REFERENCE.name} VALUES (?, ?, ?, ?)"

ReferenceRow = tuple[int, int, int]  # count, bytes, unreferenced_ms


class ReferenceObserver(Protocol):
    """A receiver of the changes to the references (`reference_changes.py`).

    `has_overrides` is whether the table `chunk_copies` has rows.
    """

    def loaded(self, addresses: Collection[bytes], has_overrides: bool) -> None: ...
    def flushed(
        self, before: Mapping[bytes, ReferenceRow | None], after: Mapping[bytes, ReferenceRow], has_overrides: bool
    ) -> None: ...


class References:
    """The reference counts of chunks, updated within the caller's transaction. Call `flush` before the commit.

    A chunk that loses its last reference keeps its row until garbage collection marks it for deletion. The row then has
    a count of zero, and records when the last reference was lost.
    """

    def __init__(self, rows: Rows, observer: ReferenceObserver | None = None) -> None:
        self._rows, self._observer = rows, observer
        self._stored: dict[bytes, ReferenceRow | None] = {}
        self._now: dict[bytes, ReferenceRow] = {}
        self.touched: set[int] = set()  # partitions whose references may have changed
        self.collected_ms = rows.counter("log_ms")  # see `Applier.collected_ms`

    def add(self, addresses: Sequence[bytes], sizes_bytes: Iterable[int]) -> None:
        """Add one reference to each chunk. An address that occurs twice gets two."""
        self._load(addresses)
        now = self._now
        fresh = fresh_bytes = back = back_bytes = 0
        for address, size_bytes in zip(addresses, sizes_bytes, strict=True):
            row = now.get(address)
            if row is None:
                now[address] = (1, size_bytes, 0)
                fresh, fresh_bytes = fresh + 1, fresh_bytes + size_bytes
            else:
                count, known_bytes, _ = row
                now[address] = (count + 1, known_bytes, 0)
                if count == 0:
                    back, back_bytes = back + 1, back_bytes + known_bytes
        self._count(fresh + back, fresh_bytes + back_bytes, -back, -back_bytes)

    def drop(self, addresses: Sequence[bytes], log_ms: int) -> list[bytes]:
        """Remove one reference from each chunk. Return the chunks that lost their last reference."""
        self._load(addresses)
        now = self._now
        unreferenced: list[bytes] = []
        gone_bytes = 0
        for address in addresses:
            count, size_bytes, _ = now[address]
            now[address] = (count - 1, size_bytes, log_ms if count == 1 else 0)
            if count == 1:
                unreferenced.append(address)
                gone_bytes += size_bytes
        self._count(-len(unreferenced), -gone_bytes, len(unreferenced), gone_bytes)
        return unreferenced

    def changing_copies(self, addresses: Sequence[bytes]) -> None:
        """Announce that the rows of these chunks in the table `chunk_copies` are about to change."""
        self._load(addresses)

    def any_unreferenced(self, addresses: Sequence[bytes]) -> bool:
        """Return whether one of these chunks has lost its last reference, and has not been condemned since."""
        self._load(addresses)
        return any(row is not None and row[0] == 0 for row in map(self._now.get, addresses))

    def remove_unreferenced(self, addresses: Sequence[bytes]) -> dict[bytes, int | None]:
        """Delete the rows of these chunks, skipping chunks that are still referenced.

        Returns the size of each unreferenced chunk by address. The size is None for a chunk that had no row.
        """
        self._load(addresses)
        now = self._now
        taken: dict[bytes, int | None] = {}
        known = known_bytes = 0
        for address in addresses:
            row = now.get(address)
            if row is None:
                taken[address] = None
            elif row[0] == 0:
                taken[address] = row[1]
                del now[address]
                self.collected_ms = max(self.collected_ms, row[2])
                known, known_bytes = known + 1, known_bytes + row[1]
        if known:
            self._count(0, 0, -known, -known_bytes)
        return taken

    def _count(self, chunks: int, chunk_bytes: int, unreferenced: int, unreferenced_bytes: int) -> None:
        self._rows.writes += 1
        self._rows.count("chunks", chunks)
        self._rows.count("chunk_bytes", chunk_bytes)
        self._rows.count("unreferenced", unreferenced)
        self._rows.count("unreferenced_bytes", unreferenced_bytes)

    def _load(self, addresses: Sequence[bytes]) -> None:
        """Load the rows of these addresses into the buffer, flushing it first if it would grow too large."""
        if len(self._stored) + len(addresses) > PENDING_MAX:
            self.flush()
        stored = self._stored
        unknown = {address for address in addresses if address not in stored}
        stored.update(dict.fromkeys(unknown))
        if self._observer is not None:
            self._observer.loaded(unknown, self._rows.counter(CHUNK_COPIES.name) > 0)
        for among, batch in batched_in_clauses(unknown):
            found = self._rows.execute(f"SELECT * FROM {REFERENCE.name} WHERE address {among}", batch)
            for address, count, size_bytes, unreferenced_ms in found:
                stored[address] = self._now[address] = (count, size_bytes, unreferenced_ms)

    def flush(self) -> None:
        """Write all buffered changes to the database and empty the buffer."""
        changed: list[tuple[bytes, int, int, int]] = []
        deleted: list[tuple[bytes]] = []
        by = 0
        for address in sorted(self._stored):
            before, after = self._stored[address], self._now.get(address)
            if before == after:
                continue
            if before is not None:
                by -= reference_digest(address, *before)
            if after is not None:
                changed.append((address, *after))
                by += reference_digest(address, *after)
            else:
                deleted.append((address,))
        self.touched.update(partition_of(address) for address in self._stored)
        if changed or deleted:
            self._rows.executemany(_PUT_REFERENCE, changed)
            self._rows.executemany(_DELETE_REFERENCE, deleted)
            self._rows.digest_changed(by, writes=0)  # counted already; a command that only reads may cause the flush
        if self._observer is not None:
            self._observer.flushed(self._stored, self._now, self._rows.counter(CHUNK_COPIES.name) > 0)
        self._stored.clear()
        self._now.clear()


# -- The digest
#
# The digest is the sum, modulo 2^256, of one number for each logical row. It does not depend on the order of rows, so
# it is updated by adding and subtracting. Nodes that applied the same entries have equal digests.
#
#     most rows       BLAKE3-256 of msgpack([table, column, …]), as a big-endian number
#     reference rows  address × (count · 2^128 + bytes · 2^64 + unreferenced_ms): addresses are BLAKE3 digests already,
#                     and hashing every change to so many rows would take most of the time
#
# The digest detects bugs and disk damage. It does not protect against an attacker who can choose the rows.
MODULUS = 2**256

_encode = msgspec.msgpack.Encoder().encode


def row_digest(table: Table, row: tuple[Any, ...]) -> int:
    """Return the number that a row contributes to the catalog's digest."""
    if table is REFERENCE:
        return reference_digest(*row)
    hashed = row[: len(row) - table.wording]
    return int.from_bytes(blake3(_encode((table.name, *hashed))).digest(), "big")


def reference_digest(address: bytes, count: int, size_bytes: int, unreferenced_ms: int) -> int:
    """Return the number that a row of the table `reference` contributes to the catalog's digest."""
    return int.from_bytes(address, "big") * (count << 128 | size_bytes << 64 | unreferenced_ms)


def to_bytes(digest: int) -> bytes:
    """Return the digest as 32 big-endian bytes."""
    return (digest % MODULUS).to_bytes(32, "big")


def logical_rows(connection: SqliteConnection) -> Iterator[tuple[Table, tuple[Any, ...]]]:
    """Yield (table, row) for all logical rows of the catalog, ordered by table and primary key."""
    existing = {
        name for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type IN ('table', 'view')")
    }
    for table in EVERY_TABLE:
        if table.name not in existing:  # it belongs to a higher feature level
            continue
        key = ", ".join(table.names[: table.key])
        for row in connection.execute(f"SELECT {', '.join(table.names)} FROM {table.name} ORDER BY {key}"):
            yield table, row


def recompute(connection: SqliteConnection) -> bytes:
    """Compute the catalog's digest from scratch by reading all rows."""
    return to_bytes(sum(row_digest(table, row) for table, row in logical_rows(connection)))


def check_rows(connection: SqliteConnection, name: str) -> None:
    """Verify all pages and rows of a catalog. Raises StoreError if it is damaged or does not match its digest."""
    (result,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    if result != "ok":
        raise StoreError(f"{name} is damaged: {result}")
    (digest,) = connection.execute("SELECT digest FROM applied").fetchone()
    if recompute(connection) != digest:
        raise StoreError(f"{name} is damaged: its content does not match its digest")
