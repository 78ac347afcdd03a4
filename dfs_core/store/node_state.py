"""A node's local state in state.sqlite: small documents, count of starts, invitations, and peer addresses.

**Invitations** (one-time tokens for joining) expire by the inviting node's running time, not by the wall clock, since
setting a clock back would make an expired invitation valid again. While invitations are open, the node records the
elapsed time (`add_running_time`), at first every `UPTIME_SAVE_PERIOD_S` and later less often. Each start adds one such
period, so that invitations expire even on a node that is killed repeatedly. While the node is down, its invitations
cannot be used. Each restart may shorten an invitation by one period; a kill may extend it by an eighth of the running
time.

**Damage.** The number of times that the node has started (its *incarnation*), open invitations, and all documents
except those in `_WITHOUT_BACKUP` are also written to a small backup file, `state.copy`. If state.sqlite is lost or
rolled back, they are restored from that file. `replication.log.rollback_detection` detects the case that both files
were rolled back.
"""

from __future__ import annotations

import logging
import threading
from contextlib import closing, suppress
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.autolock.encrypted_file import from_stored, to_stored
from dfs_core.db import page_checksums
from dfs_core.db.connection import open_readonly, record_damage, translate_errors
from dfs_core.disk import fsync
from dfs_core.disk.damage_tolerant_open import read_small
from dfs_core.disk.file_replacement import Flush, replace_file
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import InvalidInput, NodeLocked, StoreError, StoreFull
from dfs_core.limits import (
    INVITATIONS_OPEN_MAX,
    MIB,
    UPTIME_SAVE_PERIOD_S,
)
from dfs_core.model.ids import NodeId
from dfs_core.store.thread_safe_db import SharedDatabase

_log = logging.getLogger(__name__)

COPY_NAME = "state.copy"
_BACKUP_BYTES_MAX = 64 * MIB  # the member list and the shared records are the largest parts
_CHECK_BYTES = 16


class _Backup(msgspec.Struct):
    """The content of `state.copy`. In the file, it follows a prefix of its BLAKE3 hash."""

    boot: int = 0
    documents: dict[str, bytes] = {}
    up_s: float = 0.0
    invitations: list[tuple[bytes, str, float]] = []  # hash of the secret, role, running time at which it expires
    has_settings: bool = False  # up to dfs 0.15.0, it lacked the receivers of alerts and the shared records


def _read_backup(path: Path) -> _Backup | None:
    try:
        data = from_stored(path, read_small(path, _BACKUP_BYTES_MAX))
        backup = msgspec.msgpack.decode(data[_CHECK_BYTES:], type=_Backup)
    except (OSError, msgspec.DecodeError):
        return None
    return backup if data[:_CHECK_BYTES] == blake3(data[_CHECK_BYTES:]).digest(_CHECK_BYTES) else None


def _backup_in(data_dir: Path) -> _Backup:
    try:
        return _read_backup(data_dir / COPY_NAME) or _Backup()
    except (NodeLocked, StoreError):  # the file is encrypted, and the key is missing
        return _Backup()


def saved_incarnation(data_dir: Path) -> int:
    """Return how often the node in `data_dir` has started, or 0 if unknown. The node may be running."""
    return _backup_in(data_dir).boot


def saved_document(data_dir: Path, name: str) -> bytes | None:
    """Return a document that has a backup, or None if it is unknown. Changes nothing, and the node may be running."""
    return _backup_in(data_dir).documents.get(name)


_STARTED = "started"  # the document that holds the last incarnation of a release that writes page checksums

# A new document has a backup unless it is added here. Never add one that holds something that the owner has set.
_WITHOUT_BACKUP = {
    # The progress of work that starts again.
    *("scrub", "expiry", "leftovers", "drill", "lost files", "sync checkpoints", "alerts owed"),
    # What the node observes again, or learns from the others.
    *("names", "levels", "operators", "incarnations", "rejected peers", "differing catalogs", "returns"),
    *("returns_ended", "gateways", "known gateways"),
    # Without it, the node assumes that all deleted files were purged. It changes with every deletion.
    "erasure",
    # These describe the database itself.
    *("start", _STARTED),
}


def was_used_by_older_release(path: Path) -> bool:
    """Return whether the node was last started by an older release, which does not maintain page checksums.

    `path` is the node's state.sqlite. The result stays True until a start has brought all checksums up to date.
    """
    query = "SELECT boot > ifnull((SELECT CAST(value AS INTEGER) FROM kept WHERE name = ?), 0) FROM life"
    with translate_errors(path), closing(page_checksums.connect(path, mode="ro", checked=False)) as connection:
        return bool(connection.execute(query, (_STARTED,)).get)


def peek_document(data_dir: Path, name: str) -> bytes | None:
    """Return a document without a backup, or None if it cannot be read. It is not verified. Changes nothing."""
    try:
        path = data_dir / "state.sqlite"
        with (
            closing(open_readonly(path, marker=MARKER, schema_version=SCHEMA_VERSION)) as connection,
            translate_errors(path),
        ):
            row = connection.execute("SELECT value FROM kept WHERE name = ?", (name,)).fetchone()
    except StoreError:
        return None
    return bytes(row[0]) if row else None


class NodeState:
    """A node's local, unreplicated state, stored in state.sqlite.

    All methods do blocking I/O and may be called from any thread. Changes are durable when the call returns. They raise
    StoreFull, without changing anything, if the disk is full, and StoreError if the file is unusable.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the file.

        Raises FileDamaged if it is damaged, and StoreError if it is not a state file, is from a newer dfs, or is
        unusable.
        """
        self.file = StateFile(path)
        self._backup_lock, self._backup_path = threading.Lock(), path.with_name(COPY_NAME)
        with self.file.reading() as connection:
            (starts,) = connection.execute("SELECT boot FROM life").fetchone()
        self._backup = self._restore_from_backup()
        self.is_blank = not starts and not self._backup.has_settings  # any settings of earlier starts are gone

    def close(self) -> None:
        """Close the file. Idempotent."""
        self.file.close()

    def check(self) -> None:
        """Read and verify all pages. Raises FileDamaged if one is damaged, and StoreError if the file is unusable."""
        self.file.check()

    # -- small documents

    def get(self, name: str) -> bytes | None:
        """Return the document with this name, or None. Raises FileDamaged if it does not match its hash."""
        with self.file.reading() as connection:
            row = connection.execute(
                "SELECT value, hash FROM kept LEFT JOIN seal USING (name) WHERE name = ?", (name,)
            ).fetchone()
        if row is None:
            return None
        value, seal = row
        if seal is not None and seal != _hash(value):  # older releases write no hash
            raise record_damage(self.file.path, f"the stored value {name!r} does not match its checksum")
        return bytes(value)

    def put(self, name: str, value: bytes) -> None:
        """Create or replace the document with this name."""
        with self.file.writing() as connection:
            connection.execute("INSERT OR REPLACE INTO kept VALUES (?, ?)", (name, value))
            connection.execute("INSERT OR REPLACE INTO seal VALUES (?, ?)", (name, _hash(value)))
        if name not in _WITHOUT_BACKUP:
            with self._backup_lock:
                self._backup.documents[name] = value
                self._write_backup()

    def delete(self, name: str) -> None:
        """Delete the document with this name, which must be one without a backup."""
        assert name in _WITHOUT_BACKUP, "the backup would bring it back"
        with self.file.writing() as connection:
            connection.execute("DELETE FROM kept WHERE name = ?", (name,))
            connection.execute("DELETE FROM seal WHERE name = ?", (name,))

    async def put_using_reserve(self, name: str, value: bytes) -> None:
        """Run `put` in a thread, for a document that deletions wait for. On a full disk it may use the reserve file."""
        await self.file.write_using_reserve(self.put, name, value)

    def _restore_from_backup(self) -> _Backup:
        """Restore whatever is missing or outdated in the database from the backup file `state.copy`.

        Returns the content of that file, or an empty backup if the file is missing or damaged.
        """
        backup = _read_backup(self._backup_path)
        if backup is None:
            return _Backup()
        with self.file.writing() as connection:
            (boot,) = connection.execute("SELECT boot FROM life").fetchone()
            here = {name for (name,) in connection.execute("SELECT name FROM kept").fetchall()}
            lost = [item for item in backup.documents.items() if boot < backup.boot or item[0] not in here]
            connection.executemany("INSERT OR REPLACE INTO kept VALUES (?, ?)", lost)
            seals = [(name, _hash(value)) for name, value in lost if name != _STARTED]
            connection.executemany("INSERT OR REPLACE INTO seal VALUES (?, ?)", seals)
            connection.executemany("INSERT OR IGNORE INTO invitation VALUES (?, ?, ?)", backup.invitations)
            connection.execute("UPDATE life SET boot = max(boot, ?), up_s = max(up_s, ?)", (backup.boot, backup.up_s))
        return backup

    def _back_up_invitations(self) -> None:
        """Write the open invitations to the backup file `state.copy`.

        The node's total running time is saved with them, because their expiry is measured in running time.
        """
        with self._backup_lock:
            with self.file.reading() as connection:
                (self._backup.up_s,) = connection.execute("SELECT up_s FROM life").fetchone()
                self._backup.invitations = connection.execute("SELECT * FROM invitation").fetchall()
            self._write_backup()

    def _write_backup(self) -> None:
        data = msgspec.msgpack.encode(self._backup)
        data = to_stored(self._backup_path, blake3(data).digest(_CHECK_BYTES) + data)
        try:
            self._replace_backup(data)
        except StoreFull:
            if not self._overwrite_backup(data):
                raise

    def _overwrite_backup(self, data: bytes) -> bool:
        """Write the backup in place, so that a node can start on a full disk. Returns False if it needs more blocks.

        A power cut may tear the file. Its hash then fails, and the database, which was written first, counts alone.
        """
        with suppress(OSError), self._backup_path.open("r+b") as file:
            if len(data) <= self._backup_path.stat().st_blocks * 512:
                file.write(data)
                file.truncate()
                fsync.fsync_file(file.fileno())
                return True
        return False

    def _replace_backup(self, data: bytes) -> None:
        with translate_os_errors(self._backup_path):
            replace_file(self._backup_path, data, Flush.CONTENT_AND_NAME, mode=0o600)

    # -- incarnation and running time

    def next_boot(self, after: int = 0, *, may_be_older: bool = False) -> int:
        """Increment and return the node's start counter (incarnation). No number is reused, even after a power cut.

        `after` is the highest start number recorded in the node's other files. If it is higher than the one stored
        here, this file and `state.copy` were restored from a backup. In that case, or if `may_be_older` is set, two
        documents are cleared, because outdated values would do harm:

        - `fence`, the progress of garbage collection. The node would repeat old deletions, even of chunks that have
          since been stored again.
        - `witness`, the state of a voting vault. With an outdated log generation, the vault would restart its log.
        """
        with self.file.writing() as connection:
            if may_be_older or connection.execute("SELECT 1 FROM life WHERE boot < ?", (after,)).fetchone():
                outdated = ("fence", "witness")
                connection.executemany("UPDATE kept SET value = x'' WHERE name = ?", [(name,) for name in outdated])
                connection.executemany("DELETE FROM seal WHERE name = ?", [(name,) for name in outdated])
            connection.execute(
                "UPDATE life SET boot = max(boot, ?) + 1, up_s = up_s + ?", (after, UPTIME_SAVE_PERIOD_S)
            )
            (boot,) = connection.execute("SELECT boot FROM life").fetchone()
            connection.executemany(
                "INSERT OR REPLACE INTO kept VALUES (?, ?)", [(_STARTED, b"%d" % boot)] * self._checksums_are_current()
            )
            names = [name for (name,) in connection.execute("SELECT name FROM kept").fetchall()]
        # This raises if a document is damaged.
        documents = {name: self.get(name) or b"" for name in names if name not in _WITHOUT_BACKUP}
        with self._backup_lock:
            started = {_STARTED: b"%d" % boot} if self._checksums_are_current() else {}
            self._backup = _Backup(int(boot), documents | started, has_settings=True)
        with suppress(StoreFull):  # the node must start, to make space; its other files record the incarnation too
            self._back_up_invitations()
        return int(boot)

    def _checksums_are_current(self) -> bool:
        """Return whether all databases next to this one have up-to-date page checksums.

        If not, the next start must still see that an older release ran here, so that it rewrites the checksums.
        """
        return all(path.parent != self.file.path.absolute().parent for path in page_checksums.unchecked)

    def add_running_time(self, elapsed_s: float) -> None:
        """Add `elapsed_s`, measured by the monotonic clock, to the running time, and delete expired invitations."""
        if not elapsed_s >= 0:
            raise ValueError(f"internal error: the node's elapsed running time must not be negative, got {elapsed_s}")
        with self.file.writing() as connection:
            connection.execute("UPDATE life SET up_s = up_s + ?", (elapsed_s,))
            connection.execute("DELETE FROM invitation WHERE expires_at_up_s <= (SELECT up_s FROM life)")
        if self._backup.invitations:
            with suppress(StoreFull):  # the time itself is saved, and the next call tries again
                self._back_up_invitations()

    # -- invitations

    def issue_invitation(
        self, secret_hash: bytes, role: str, expires_s: float, elapsed_s: float = UPTIME_SAVE_PERIOD_S
    ) -> None:
        """Add an invitation that expires after `expires_s` seconds of running time.

        `elapsed_s` is the time since the last `add_running_time`; the default makes the invitation last slightly
        longer. Raises InvalidInput if `INVITATIONS_OPEN_MAX` invitations are already open.
        """
        with self.file.writing() as connection:
            connection.execute("DELETE FROM invitation WHERE expires_at_up_s <= (SELECT up_s FROM life)")
            (open_now,) = connection.execute("SELECT COUNT(*) FROM invitation").fetchone()
            if open_now >= INVITATIONS_OPEN_MAX:
                raise InvalidInput(f"{open_now} invitations are open, which is the maximum; wait until some expire")
            connection.execute(
                "INSERT INTO invitation SELECT ?, ?, up_s + ? FROM life", (secret_hash, role, elapsed_s + expires_s)
            )
        self._back_up_invitations()

    def invitation_role(self, secret_hash: bytes, elapsed_s: float = 0.0) -> str | None:
        """Return the role that an invitation grants, or None if it is unknown or expired.

        `elapsed_s` is the time since the last `add_running_time`. Whether the invitation was already used is decided by
        the replicated log, not here.
        """
        with self.file.reading() as connection:
            row = connection.execute(
                "SELECT role FROM invitation, life WHERE secret_hash = ? AND expires_at_up_s > up_s + ?",
                (secret_hash, elapsed_s),
            ).fetchone()
        return None if row is None else str(row[0])

    def invitations(self) -> frozenset[bytes]:
        """Return the secret hashes of all invitations that were still valid at the last `add_running_time`."""
        with self.file.reading() as connection:
            return frozenset(bytes(each) for (each,) in connection.execute("SELECT secret_hash FROM invitation"))

    # -- addresses

    def address_records(self) -> list[bytes]:
        """Return the newest signed address record of each node, ordered by node id."""
        with self.file.reading() as connection:
            rows = connection.execute("SELECT record FROM address_record ORDER BY node").fetchall()
        return [bytes(record) for (record,) in rows]

    def save_address_record(self, node: NodeId, record: bytes, sequence: int) -> None:
        """Save a node's address record, unless one with the same or a higher `sequence` (0 … 2^64 - 1) is stored."""
        with self.file.writing() as connection:
            connection.execute(
                "INSERT INTO address_record VALUES (?, ?, ?) ON CONFLICT (node) DO UPDATE"
                " SET sequence = excluded.sequence, record = excluded.record WHERE excluded.sequence > sequence",
                (node.digest, sequence.to_bytes(8, "big"), record),
            )


# -- The file
#
#     kept             small named documents
#     seal             the hash of each document, since page checksums do not detect a page that was rolled back
#     life             one row: the incarnation and the total running time
#     invitation       this node's open invitations, by hash
#     address_record   the newest signed addresses of each node
#     md5              the MD5s that rclone has asked for; `server/md5s/table.py` creates it
#     resync           unused; releases up to 0.10 need it for their queue of missing copies
#
# Every change is one fsynced transaction (WAL, `synchronous=FULL`). One connection is enough: every transaction is
# short.
MARKER = int.from_bytes(b"dfsN", "big")
SCHEMA_VERSION = 1
_SEAL = "CREATE TABLE IF NOT EXISTS seal (name TEXT PRIMARY KEY, hash BLOB NOT NULL) STRICT, WITHOUT ROWID"
_SCHEMA = (
    "CREATE TABLE kept (name TEXT PRIMARY KEY, value BLOB NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE TABLE life (one INTEGER PRIMARY KEY CHECK (one = 1), boot INTEGER NOT NULL, up_s REAL NOT NULL) STRICT",
    "INSERT INTO life VALUES (1, 0, 0.0)",
    "CREATE TABLE invitation (secret_hash BLOB PRIMARY KEY, role TEXT NOT NULL, expires_at_up_s REAL NOT NULL)"
    " STRICT, WITHOUT ROWID",
    # A sequence is an unsigned 64-bit number, but SQLite's integers are signed: eight big-endian bytes sort alike.
    "CREATE TABLE address_record (node BLOB PRIMARY KEY, sequence BLOB NOT NULL, record BLOB NOT NULL)"
    " STRICT, WITHOUT ROWID",
    "CREATE TABLE resync (address BLOB NOT NULL, holder BLOB NOT NULL, added_at REAL NOT NULL, tried_at REAL NOT NULL,"
    " due_at REAL NOT NULL, attempts INTEGER NOT NULL, error TEXT NOT NULL, copies INTEGER NOT NULL,"
    " PRIMARY KEY (address, holder)) STRICT, WITHOUT ROWID",
    "CREATE INDEX resync_due ON resync (copies, due_at)",
    "CREATE INDEX resync_added ON resync (copies, added_at)",
    "CREATE INDEX resync_tried ON resync (tried_at)",
)


def _hash(document: bytes) -> bytes:
    return blake3(document).digest(16)


_WAL_PAGES = 256  # a write-ahead log never shrinks, and SQLite's default would take 4 MiB from the space for chunks


class StateFile(SharedDatabase):
    """The connection to state.sqlite."""

    def __init__(self, path: Path) -> None:
        """Open or create the file. Raises FileDamaged if it is damaged, and StoreError if it is otherwise unusable."""
        super().__init__(path, marker=MARKER, schema_version=SCHEMA_VERSION, schema=_SCHEMA)
        with self.writing() as connection:
            connection.execute(_SEAL)  # files of older releases lack it
            connection.execute(f"PRAGMA wal_autocheckpoint = {_WAL_PAGES}").fetchall()
