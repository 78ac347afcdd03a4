"""A node's own state in state.sqlite: documents, starts, invitations, addresses of peers, and copies to be made.

**Invitations** expire by the inviter's running time, not by a clock, since a clock that is set back would make an
expired one valid again. While there are any, the node reports the passed time (`pass_time`), at first every
`UPTIME_SAVE_PERIOD_S`, later less often. Each start adds one such period, so that invitations also expire on a node
that is killed again and again. While the node is down, its invitations cannot be used. Each restart may shorten an
invitation by one period; a kill may make it longer by an eighth of the running time.

**Damage.** The start number, open invitations, and documents that no other node could tell again, have a copy in a
small file. A new state takes them from there, and so does an older one that somebody has put back.
`replication.log.starts` notices if both are older.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.db import page_checksums
from dfs_core.db.connection import damaged, translated
from dfs_core.disk import fsync
from dfs_core.disk.errors import our_errors
from dfs_core.disk.safe_open import read_small
from dfs_core.errors import InvalidInput, StoreFull
from dfs_core.limits import (
    COPIES_MAX,
    INVITATIONS_OPEN_MAX,
    MIB,
    RESYNC_BACKOFF_S_MAX,
    RESYNC_BACKOFF_S_MIN,
    UPTIME_SAVE_PERIOD_S,
)
from dfs_core.model.ids import Address, NodeId
from dfs_core.store.shared_db import SharedFile

_log = logging.getLogger(__name__)

COPY_NAME = "state.copy"
_COPY_BYTES_MAX = 64 * MIB  # the member list is the largest part
_CHECK_BYTES = 16


class _Copy(msgspec.Struct):
    """The content of the copy, after the beginning of its BLAKE3 hash."""

    boot: int = 0
    documents: dict[str, bytes] = {}
    up_s: float = 0.0
    invitations: list[tuple[bytes, str, float]] = []  # hash of the secret, role, running time at which it expires


def _is_only_here(document: str) -> bool:
    return document in ("members", "name", "recovery", "fence", "witness") or document.startswith("worker ")


_STARTED = "started"  # the document with the last start of a release that writes checksums


def was_used_by_older_release(path: Path) -> bool:
    """Whether a release that writes no checksums has used this folder since the last start of one that does."""
    question = "SELECT boot > ifnull((SELECT CAST(value AS INTEGER) FROM kept WHERE name = ?), 0) FROM life"
    with translated(path), closing(page_checksums.connect(path, mode="ro", checked=False)) as connection:
        return bool(connection.execute(question, (_STARTED,)).get)


class NodeState:
    """A node's state. All methods block and may be called from any thread. Changes are on disk when the call returns.

    StoreFull: the disk is full and nothing was changed. StoreError: the file cannot be used.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the file. FileDamaged. StoreError: it is another file, from a newer dfs, or cannot be used."""
        self.file = StateFile(path)
        self._copying, self._copy_path = threading.Lock(), path.with_name(COPY_NAME)
        self._copy = self._read_copy()

    def close(self) -> None:
        """Close the file. Idempotent."""
        self.file.close()

    def check(self) -> None:
        """Read all pages. FileDamaged, StoreError."""
        self.file.check()

    # -- small documents

    def get(self, name: str) -> bytes | None:
        """The document with this name, or None."""
        with self.file.reading() as connection:
            row = connection.execute(
                "SELECT value, hash FROM kept LEFT JOIN seal USING (name) WHERE name = ?", (name,)
            ).fetchone()
        if row is None:
            return None
        value, seal = row
        if seal is not None and seal != _hash(value):  # an older release writes none
            raise damaged(self.file.path, f"the document {name!r} is not as it was written")
        return bytes(value)

    def put(self, name: str, value: bytes) -> None:
        """Write the document with this name."""
        with self.file.writing() as connection:
            connection.execute("INSERT OR REPLACE INTO kept VALUES (?, ?)", (name, value))
            connection.execute("INSERT OR REPLACE INTO seal VALUES (?, ?)", (name, _hash(value)))
        if _is_only_here(name):
            with self._copying:
                self._copy.documents[name] = value
                self._write_copy()

    def _read_copy(self) -> _Copy:
        """The copy. What it has replaces that of an older file, and is added to a new one."""
        try:
            data = read_small(self._copy_path, _COPY_BYTES_MAX)
            copy = msgspec.msgpack.decode(data[_CHECK_BYTES:], type=_Copy)
        except (OSError, msgspec.DecodeError):
            return _Copy()
        if data[:_CHECK_BYTES] != blake3(data[_CHECK_BYTES:]).digest(_CHECK_BYTES):
            return _Copy()
        with self.file.writing() as connection:
            (boot,) = connection.execute("SELECT boot FROM life").fetchone()
            here = {name for (name,) in connection.execute("SELECT name FROM kept").fetchall()}
            lost = [item for item in copy.documents.items() if boot < copy.boot or item[0] not in here]
            connection.executemany("INSERT OR REPLACE INTO kept VALUES (?, ?)", lost)
            seals = [(name, _hash(value)) for name, value in lost if name != _STARTED]
            connection.executemany("INSERT OR REPLACE INTO seal VALUES (?, ?)", seals)
            connection.executemany("INSERT OR IGNORE INTO invitation VALUES (?, ?, ?)", copy.invitations)
            connection.execute("UPDATE life SET boot = max(boot, ?), up_s = max(up_s, ?)", (copy.boot, copy.up_s))
        return copy

    def _copy_invitations(self) -> None:
        """Bring the copy up to date with the open invitations, and with the running time by which they expire."""
        with self._copying:
            with self.file.reading() as connection:
                (self._copy.up_s,) = connection.execute("SELECT up_s FROM life").fetchone()
                self._copy.invitations = connection.execute("SELECT * FROM invitation").fetchall()
            self._write_copy()

    def _write_copy(self) -> None:
        data = msgspec.msgpack.encode(self._copy)
        temporary = self._copy_path.with_suffix(".new")
        with our_errors(self._copy_path):
            temporary.touch(mode=0o600)
            with temporary.open("wb") as file:
                file.write(blake3(data).digest(_CHECK_BYTES) + data)
                file.flush()
                fsync.sync_file(file.fileno())
            temporary.replace(self._copy_path)
            fsync.sync_path(self._copy_path.parent)

    # -- starts and time

    def next_boot(self, after: int = 0, *, may_be_older: bool = False) -> int:
        """The number of this start: 1, 2, … No number is used twice, even after a power cut.

        `after`: the last start that another file knows. If it is unknown here, this file and its copy were put back
        from older ones. Then, or if that `may_be`, two documents are forgotten: with an older `fence`, verdicts would
        be carried out again on chunks that were stored again since, and with an older generation, a witness would
        begin its log anew.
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
                "INSERT OR REPLACE INTO kept VALUES (?, ?)", [(_STARTED, b"%d" % boot)] * self._has_new_sums()
            )
            names = [name for (name,) in connection.execute("SELECT name FROM kept").fetchall()]
        documents = {name: self.get(name) or b"" for name in names if _is_only_here(name)}  # raises if one is damaged
        with self._copying:
            self._copy = _Copy(int(boot), documents | ({_STARTED: b"%d" % boot} if self._has_new_sums() else {}))
        self._copy_invitations()
        return int(boot)

    def _has_new_sums(self) -> bool:
        """False: the next start must still see that an older release was here, and write the checksums anew."""
        return all(path.parent != self.file.path.absolute().parent for path in page_checksums.unchecked)

    def pass_time(self, elapsed_s: float) -> None:
        """Add to the node's running time, measured by its monotonic clock. Deletes expired invitations."""
        if not elapsed_s >= 0:
            raise ValueError(f"time does not run backwards: {elapsed_s}")
        with self.file.writing() as connection:
            connection.execute("UPDATE life SET up_s = up_s + ?", (elapsed_s,))
            connection.execute("DELETE FROM invitation WHERE expires_at_up_s <= (SELECT up_s FROM life)")
        if self._copy.invitations:
            with suppress(StoreFull):  # the time itself is saved, and the next call tries again
                self._copy_invitations()

    # -- invitations

    def issue_invitation(
        self, secret_hash: bytes, role: str, expires_s: float, elapsed_s: float = UPTIME_SAVE_PERIOD_S
    ) -> None:
        """Add an invitation that expires after `expires_s` seconds of running time.

        `elapsed_s`: time since the last `pass_time`; the default makes it last slightly longer. InvalidInput: there are
        `INVITATIONS_OPEN_MAX` already.
        """
        with self.file.writing() as connection:
            connection.execute("DELETE FROM invitation WHERE expires_at_up_s <= (SELECT up_s FROM life)")
            (open_now,) = connection.execute("SELECT COUNT(*) FROM invitation").fetchone()
            if open_now >= INVITATIONS_OPEN_MAX:
                raise InvalidInput(f"{open_now} invitations are open, which is the most; wait until some expire")
            connection.execute(
                "INSERT INTO invitation SELECT ?, ?, up_s + ? FROM life", (secret_hash, role, elapsed_s + expires_s)
            )
        self._copy_invitations()

    def invitation_role(self, secret_hash: bytes, elapsed_s: float = 0.0) -> str | None:
        """The role of an invitation; None if it is unknown or expired. `elapsed_s`: time since the last `pass_time`.

        The log decides whether it was used already.
        """
        with self.file.reading() as connection:
            row = connection.execute(
                "SELECT role FROM invitation, life WHERE secret_hash = ? AND expires_at_up_s > up_s + ?",
                (secret_hash, elapsed_s),
            ).fetchone()
        return None if row is None else str(row[0])

    def invitations(self) -> frozenset[bytes]:
        """The hashes of the secrets of all invitations that had not expired at the last `pass_time`."""
        with self.file.reading() as connection:
            return frozenset(bytes(each) for (each,) in connection.execute("SELECT secret_hash FROM invitation"))

    # -- addresses

    def address_records(self) -> list[bytes]:
        """The newest signed record of each node, by node id."""
        with self.file.reading() as connection:
            rows = connection.execute("SELECT record FROM address_record ORDER BY node").fetchall()
        return [bytes(record) for (record,) in rows]

    def keep_address_record(self, node: NodeId, record: bytes, sequence: int) -> None:
        """Store a node's record, unless there is one with the same or a higher sequence (0 … 2^64 - 1)."""
        with self.file.writing() as connection:
            connection.execute(
                "INSERT INTO address_record VALUES (?, ?, ?) ON CONFLICT (node) DO UPDATE"
                " SET sequence = excluded.sequence, record = excluded.record WHERE excluded.sequence > sequence",
                (node.digest, sequence.to_bytes(8, "big"), record),
            )


# -- Copies to be made
#
# An item is a chunk and a holder that should have a copy of it and has not. Items are deleted only by `done`. Which
# items are in progress is known in memory only, so after a crash they are due again. A failed item waits, twice as long
# after each failure, up to `RESYNC_BACKOFF_S_MAX`. Chunks with the fewest copies come first, since they are the most
# likely to be lost.
#
# `now` is in seconds of a clock that continues across restarts, usually the wall clock. If it is set back, `take` moves
# attempts that lie in the future to now, with the rest of their wait.
Item = tuple[Address, NodeId]
COPIES_UNKNOWN = 1  # treated like a chunk with a single copy
_ERROR_CHARACTERS_MAX = 500  # of the last failure's message
_DOUBLINGS_MAX = 32  # 2**32 exceeds every limit


class ResyncQueue:
    """The queue of copies that this node should make. Blocking, threads, durability and errors as for `NodeState`."""

    def __init__(self, state: NodeState) -> None:
        """Use the queue in a node's state. There may be only one: it knows which items are in progress."""
        self._file = state.file
        self._taken: set[Item] = set()
        self._taking = threading.Lock()
        self._counting = threading.Lock()
        self._counted: dict[int, int] | None = None  # items by copies, since counting a long queue is slow

    def add_all(self, items: Sequence[Item], now: float, copies: int = COPIES_UNKNOWN) -> None:
        """Add items that are due at once. `copies`: how many other copies of each chunk are known.

        An item that is queued already keeps its age and backoff; only `copies` is updated.
        """
        moved: Counter[int] = Counter()
        self._counts()
        with self._file.writing() as connection:
            for address, holder in items:
                key = (address.digest, holder.digest)
                row = connection.execute("SELECT copies FROM resync WHERE address = ? AND holder = ?", key).fetchone()
                if row is None:
                    connection.execute(
                        "INSERT INTO resync VALUES (?, ?, ?, ?, ?, 0, '', ?)", (*key, *[now] * 3, copies)
                    )
                else:
                    connection.execute("UPDATE resync SET copies = ? WHERE address = ? AND holder = ?", (copies, *key))
                    moved[row[0]] -= 1
                moved[copies] += 1
        self._count(moved)

    def take(self, now: float, limit: int, least: int = 0, most: int = COPIES_MAX) -> list[Item]:
        """At most `limit` due items of those chunks with the fewest copies, `least` to `most`; the longest due first.

        They are not returned again until `done`, `failed` or `give_back`.
        """
        with self._taking:
            self._handle_clock_set_back(now)
            for copies in self._classes(least, most):
                with self._file.reading() as connection:
                    rows = connection.execute(
                        "SELECT address, holder FROM resync WHERE copies = ? AND due_at <= ?"
                        " ORDER BY due_at, address, holder LIMIT ?",
                        (copies, now, limit + len(self._taken)),
                    ).fetchall()
                due = [(Address(address), NodeId(holder)) for address, holder in rows]
                found = [item for item in due if item not in self._taken][:limit]
                if found:
                    self._taken.update(found)
                    return found
            return []

    def done(self, items: Sequence[Item]) -> None:
        """Delete these items: the holders have their copies or no longer need them. Idempotent."""
        moved: Counter[int] = Counter()
        self._counts()
        with self._file.writing() as connection:
            for address, holder in items:
                key = (address.digest, holder.digest)
                row = connection.execute("SELECT copies FROM resync WHERE address = ? AND holder = ?", key).fetchone()
                if row is not None:
                    connection.execute("DELETE FROM resync WHERE address = ? AND holder = ?", key)
                    moved[row[0]] -= 1
        self._count(moved)
        self.give_back(items)

    def forget(self, addresses: Sequence[Address]) -> None:
        """Delete the items of these chunks, whoever lacks them."""
        with self._file.reading() as connection:
            items = [
                (address, NodeId(holder))
                for address in addresses
                for (holder,) in connection.execute("SELECT holder FROM resync WHERE address = ?", (address.digest,))
            ]
        if items:
            self.done(items)

    def failed(self, address: Address, holder: NodeId, now: float, error: str) -> None:
        """Note a failure: the item waits, twice as long as the last time."""
        key = (address.digest, holder.digest)
        with self._file.writing() as connection:
            row = connection.execute("SELECT attempts FROM resync WHERE address = ? AND holder = ?", key).fetchone()
            if row is not None:
                wait_s = min(RESYNC_BACKOFF_S_MIN * 2 ** min(row[0], _DOUBLINGS_MAX), RESYNC_BACKOFF_S_MAX)
                connection.execute(
                    "UPDATE resync SET attempts = attempts + 1, tried_at = ?, due_at = ?, error = ?"
                    " WHERE address = ? AND holder = ?",
                    (now, now + wait_s, error[:_ERROR_CHARACTERS_MAX], *key),
                )
        self.give_back([(address, holder)])

    def postpone(self, holder: NodeId, now: float, error: str) -> None:
        """This holder is away: `failed` for all its items that are due, in one transaction."""
        wait = (now, RESYNC_BACKOFF_S_MAX, RESYNC_BACKOFF_S_MIN, _DOUBLINGS_MAX)
        values = (now, *wait, error[:_ERROR_CHARACTERS_MAX], now, holder.digest)
        classes = self._classes(0, COPIES_MAX)
        with self._file.writing() as connection:
            connection.executemany(
                "UPDATE resync SET attempts = attempts + 1, tried_at = ?,"
                " due_at = ? + min(?, ? * (1 << min(attempts, ?))), error = ?"
                " WHERE due_at <= ? AND holder = ? AND copies = ?",
                [(*values, copies) for copies in classes],
            )

    def give_back(self, items: Sequence[Item]) -> None:
        """Return items without a result: they stay due. Writes nothing, so it works on a full disk."""
        with self._taking:
            self._taken.difference_update(items)

    def hurry(self, holder: NodeId | None, now: float) -> None:
        """Make all items of this holder (None: all items) due at once, because it or a source is back."""
        with self._file.writing() as connection:
            if holder is None:
                connection.execute("UPDATE resync SET due_at = ? WHERE due_at > ?", (now, now))
            else:
                connection.execute(
                    "UPDATE resync SET due_at = ? WHERE holder = ? AND due_at > ?", (now, holder.digest, now)
                )

    def length(self, least: int = 0, most: int = COPIES_MAX) -> int:
        """The number of items of chunks with `least` to `most` copies, including those in progress."""
        return sum(count for copies, count in self._counts().items() if least <= copies <= most)

    def oldest(self, now: float, least: int = 0, most: int = COPIES_MAX) -> float | None:
        """The age of the oldest of these items in seconds, or None."""
        ages: list[float] = []
        for copies in self._classes(least, most):
            with self._file.reading() as connection:
                (added_at,) = connection.execute(
                    "SELECT MIN(added_at) FROM resync WHERE copies = ?", (copies,)
                ).fetchone()
            if added_at is not None:
                ages.append(max(0.0, now - added_at))
        return max(ages, default=None)

    def _counts(self) -> dict[int, int]:
        with self._counting:
            if self._counted is None:
                with self._file.reading() as connection:
                    self._counted = dict(connection.execute("SELECT copies, COUNT(*) FROM resync GROUP BY copies"))
            return dict(self._counted)

    def _count(self, moved: Mapping[int, int]) -> None:
        """Update the counts."""
        with self._counting:
            assert self._counted is not None, "counted before anything was changed"
            for copies, count in moved.items():
                self._counted[copies] = self._counted.get(copies, 0) + count

    def _classes(self, least: int, most: int) -> list[int]:
        """The numbers of copies that queued chunks have, ascending."""
        return sorted(copies for copies, count in self._counts().items() if count and least <= copies <= most)

    def _handle_clock_set_back(self, now: float) -> None:
        with self._file.reading() as connection:
            ahead = connection.execute("SELECT 1 FROM resync WHERE tried_at > ? LIMIT 1", (now,)).fetchone()
        if ahead is None:
            return
        with self._file.writing() as connection:
            connection.execute(
                "UPDATE resync SET due_at = ? + (due_at - tried_at), tried_at = ? WHERE tried_at > ?", (now, now, now)
            )


# -- The file
#
#     kept             small named documents
#     seal             the hash of each document, since the checksums of pages do not show that an older one came back
#     life             one row: the number of starts and the total running time
#     invitation       this node's open invitations, by hash
#     address_record   the newest signed addresses of each node
#     resync           copies to be made: one row for each chunk and holder
#
# Every change is one synced transaction (WAL, `synchronous=FULL`). One connection is enough: nothing here is large or
# used often.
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


class StateFile(SharedFile):
    """The open file."""

    def __init__(self, path: Path) -> None:
        """As `NodeState`."""
        super().__init__(path, marker=MARKER, schema_version=SCHEMA_VERSION, schema=_SCHEMA)
        with self.writing() as connection:
            connection.execute(_SEAL)  # files of older releases lack it
