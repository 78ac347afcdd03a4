"""The sync base, from which a sync learns which side has changed a file.

`SyncBase` records the state after the last `sync`, like git's merge base: which files both sides had, their content
hashes, and their attributes on each side. There is one such database per pair of local directory and key prefix, and
changes are written in one transaction. Only `sync` marks a file as one that both sides have, which allows its removal;
other transfers add rows without that mark (`transfer_base`). A file without a row counts as new on both sides, so a
missing row never causes a removal. It does bring a deleted file back. A two-way sync therefore stops while its base
cannot be used, as on a full disk, and results that could not be saved wait in memory.
"""

from __future__ import annotations

import contextlib
import os
import stat
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from blake3 import blake3

from dfs_core.client.tree import SYNC_BASE_NAME
from dfs_core.disk import presence
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.sync_checkpoint_messages import BASE_ID_BYTES
from dfs_core.errors import FileUnusable
from dfs_core.model.history.file_version import VersionsLost
from dfs_core.problems.advice import WRITABLE, explained, with_advice
from dfs_core.sync.change_detection import UNKNOWN_NS
from dfs_core.sync.state.state_file import StateFile, default_path, remove_database
from dfs_core.sync.state.sync_base_rows import (
    NEVER_SHARED_NS,
    BegunChange,
    ChangeKind,
    ExcludedPath,
    GuardRecord,
    JournalOwner,
    SyncBaseEntry,
)

_FOLDER = "sync"
_GONE_PATHS_MAX = 5000
_REMOVALS_MAX = 100_000
_UNUSED_MARK = "unused"  # a file next to a sync base that only transfers have written (see `transfer_base`)
# A stored base may have rows that an older release has changed in one table only. Releases before 0.9.0 did not update
# `stored`, so a row of it counts only if its version is that of the row in `agreed`. 0.9.0 did not update
# `sent_hashes`, so an upload counts only if it also has a row in `sent`. Releases before 0.15.0 did not update
# `inodes`, so a row of it counts only if it has the ctime of the row in `agreed`.
_SYNC_BASE_SCHEMA = """
CREATE TABLE IF NOT EXISTS stored (
    key BLOB PRIMARY KEY, number INTEGER, hash TEXT, stored_mtime_ns INTEGER, stored_mode INTEGER
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS inodes (key BLOB PRIMARY KEY, inode_ctime_ns INTEGER, inode INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS directories (key BLOB PRIMARY KEY, identity TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS reverted (key BLOB PRIMARY KEY, noticed_s INTEGER, held INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS journals (
    key BLOB PRIMARY KEY, journal TEXT, inode TEXT, stamp TEXT, hash TEXT
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS excluded (
    key BLOB UNIQUE, inode INTEGER, parent INTEGER, sample BLOB, size INTEGER, mtime_ns INTEGER, is_gone INTEGER
);
CREATE TABLE IF NOT EXISTS origins (key BLOB PRIMARY KEY, origin BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS removed (digest BLOB UNIQUE, version INTEGER, size INTEGER, mtime_ns INTEGER);
CREATE TABLE IF NOT EXISTS returned (key BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS first_sync (is_unfinished INTEGER PRIMARY KEY);
CREATE TABLE IF NOT EXISTS first_removals (are_pending INTEGER PRIMARY KEY);
CREATE TABLE IF NOT EXISTS identity (id BLOB);
CREATE TABLE IF NOT EXISTS mounts (path BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sent (key BLOB PRIMARY KEY, size INTEGER, mtime_ns INTEGER, mode INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sent_hashes (key BLOB PRIMARY KEY, hash TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS uploads_start (number INTEGER);
CREATE TABLE IF NOT EXISTS begun (
    key BLOB PRIMARY KEY, kind INTEGER, path BLOB, version INTEGER, size INTEGER, hash TEXT, stored_mtime_ns INTEGER,
    stored_mode INTEGER, recorded_mode INTEGER, shared INTEGER
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS agreed (
    key BLOB PRIMARY KEY, version INTEGER, size INTEGER, mtime_ns INTEGER, ctime_ns INTEGER, mode INTEGER
) WITHOUT ROWID
"""
_ROWS = """
SELECT key, abs(version), size, mtime_ns, ctime_ns, mode, version > 0, ifnull(hash, ''), ifnull(stored_mtime_ns, 0),
    CASE number WHEN abs(version) THEN stored_mode ELSE -1 END, TRUE,
    CASE inode_ctime_ns WHEN ctime_ns THEN inode ELSE 0 END
FROM agreed LEFT JOIN stored USING (key) LEFT JOIN inodes USING (key)
"""
# Without inode numbers, files with the same size and times may have changed places unnoticed. They are read again.
_DISTRUST_LOOKALIKES = f"""
UPDATE agreed SET ctime_ns = {UNKNOWN_NS} WHERE (size, mtime_ns, ctime_ns) IN (
    SELECT size, mtime_ns, ctime_ns FROM agreed WHERE size AND ctime_ns > 0 GROUP BY 1, 2, 3 HAVING count(*) > 1
)
"""
_ADD_INODES = "INSERT OR REPLACE INTO inodes VALUES (?)"
_ADD_AGREED = f"""
INSERT INTO agreed VALUES (?) ON CONFLICT (key) DO UPDATE
SET version = CASE WHEN version > 0 THEN -excluded.version ELSE excluded.version END, size = excluded.size,
    mtime_ns = excluded.mtime_ns, ctime_ns = excluded.ctime_ns, mode = excluded.mode
WHERE abs(version) < -excluded.version OR ctime_ns = {NEVER_SHARED_NS}
"""
_ADD_STORED = """
INSERT INTO stored VALUES (?) ON CONFLICT (key) DO UPDATE
SET number = excluded.number, hash = excluded.hash, stored_mtime_ns = excluded.stored_mtime_ns,
    stored_mode = excluded.stored_mode
WHERE number < excluded.number OR number = excluded.number AND stored_mode < 0
"""
_BELOW_UNORDERED = "WHERE key = ? OR key > ? AND key < ?"
_BELOW = f"{_BELOW_UNORDERED} ORDER BY key"  # reads all these rows before it returns the first
# By database and key, the entries that `SyncBase.write` could not save, or None for a deleted entry. They belong to the
# process, because a sync starts afresh after an error.
_unsaved: dict[Path | None, dict[str, SyncBaseEntry | None]] = {}
_unsaved_lock = threading.Lock()


class SyncBase:
    """The "sync base": a database of the files that a local directory and its key prefix had at the last sync.

    Methods do blocking I/O and never raise database errors: an unusable database behaves as empty.
    """

    def __init__(
        self,
        cluster: str,
        folder: Path,
        key: str,
        *,
        lost: Sequence[VersionsLost] = (),
        path: Path | None = None,
        for_transfer: bool = False,
    ) -> None:
        """Open the sync base for the directory `folder` and the key prefix `key` of `cluster`.

        `lost` are the ranges of versions that the cluster lost in recoveries (`NodeStatus.versions_lost`). `path`
        overrides the default location of the database. Unless `for_transfer` is set, the base counts as used by a sync.
        """
        self.cluster, self.lost = cluster, lost
        self._path = path or _sync_base_path(cluster, folder, key)
        self.is_unused = self._path is not None and _update_unused_mark(self._path, for_transfer=for_transfer)
        self._state_file = StateFile(self._path, _SYNC_BASE_SCHEMA)
        self._is_reported = False
        self.was_synced = bool(self.mounts())  # before this run; no dry run and no other transfer records mounts
        if self._has_rows("agreed") and not self._has_rows("inodes"):
            self._state_file.write((_DISTRUST_LOOKALIKES, [()]))
        if self._path in _unsaved:
            self.write({})

    def _has_rows(self, source: str) -> bool:
        return bool(list(self._state_file.read(f"SELECT 1 FROM {source} LIMIT 1")))

    @property
    def failure(self) -> str:
        """Why the database cannot be used although it exists, or ""."""
        return self._state_file.error_text if self._state_file.is_blocked else ""

    def check_usable(self, folder: str) -> None:
        """Raise FileUnusable for the synced directory `folder` if the database exists but has failed."""
        if self.failure:
            self._is_reported = True
            text = f"is not synced, because dfs cannot read or save the sync state: {self.failure}"
            raise FileUnusable(folder, explained(text, WRITABLE()))

    def below(self, key: str) -> SyncBaseCursor:
        """Return a cursor over the entries of `key` and all keys below it.

        Do not write to the database until the cursor has been read to the end.
        """
        return SyncBaseCursor(self._state_file.read(f"{_ROWS} {_BELOW}", *_range(key)), self.lost)

    def has(self, key: str, *, or_below: bool = False) -> bool:
        """Return whether there is an entry for `key`, or with `or_below` for `key` or any key below it."""
        where, arguments = (_BELOW_UNORDERED, _range(key)) if or_below else ("WHERE key = ?", (key.encode(),))
        return bool(list(self._state_file.read(f"SELECT 1 FROM agreed {where} LIMIT 1", *arguments)))

    def has_files_below(self, folder: str) -> bool:
        """Return whether any file below the key prefix `folder` was on this disk at an earlier sync."""
        query = "SELECT 1 FROM agreed WHERE key > ? AND key < ? AND version AND mode & ? != ? LIMIT 1"
        return bool(list(self._state_file.read(query, *_range(folder)[1:], 0o170000, stat.S_IFDIR)))

    def begin_changes(self, changes: Mapping[str, BegunChange]) -> None:
        """Record changes that are about to be made. `write` and `end_changes` clear the records."""
        rows = ((key.encode(), int(one.kind), os.fsencode(one.path), *one[2:]) for key, one in changes.items())
        self._state_file.write(("INSERT OR REPLACE INTO begun VALUES (?)", rows))

    def begun_changes(self) -> dict[str, BegunChange]:
        """Return by key the changes whose outcome was never recorded."""
        return {
            key.decode(): BegunChange(ChangeKind(kind), os.fsdecode(path), *others)
            for key, kind, path, *others in self._state_file.read("SELECT * FROM begun")
        }

    def end_changes(self, keys: Iterable[str]) -> None:
        self._state_file.write((_delete_from("begun"), ((key.encode(),) for key in keys)))

    def uploads_start(self) -> int:
        """Return a version number that precedes those of the last `record_uploads`, or 0 if none is known."""
        return sum(number for (number,) in self._state_file.read("SELECT number FROM uploads_start"))

    def record_uploads(self, entries: Mapping[str, SyncBaseEntry], start: int) -> None:
        """Record the uploads that are about to be committed. `write` clears each record once the outcome is known.

        If an upload succeeds but its response is lost, the next run uses the record to recognise the new version as its
        own, even if the local file has changed again. `start` is for `uploads_start`.
        """
        sent = ((key.encode(), row.size, row.mtime_ns, row.mode) for key, row in entries.items())
        hashes = ((key.encode(), row.hash) for key, row in entries.items())
        self._state_file.write(
            ("INSERT OR REPLACE INTO sent VALUES (?)", sent),
            ("INSERT OR REPLACE INTO sent_hashes VALUES (?)", hashes),
            ("INSERT OR REPLACE INTO uploads_start (rowid, number) VALUES (1, ?)", [(start,)]),
        )

    def begin_uploads(self, keys: Iterable[str]) -> None:
        """Record that a backup is about to store `keys`, so that they count as its own even if it is killed.

        Unlike `record_uploads`, this needs no hashes. `write` clears these records too.
        """
        self._state_file.write(("INSERT OR IGNORE INTO sent VALUES (?)", ((key.encode(), -1, 0, 0) for key in keys)))

    def begun_uploads(self) -> set[str]:
        """Return the keys that this directory may have stored since their entries were last written."""
        return {key.decode() for (key,) in self._state_file.read("SELECT key FROM sent")}

    def record_own_versions(self, entries: Mapping[str, SyncBaseEntry]) -> None:
        """Record versions of this directory that have no entry: a backup removes them, or another command stored them.

        Only the most recent are kept, and no names.
        """
        rows = ((_digest(key), row.version, row.size, row.last_stored_mtime_ns) for key, row in entries.items())
        self._state_file.write(
            ("INSERT OR REPLACE INTO removed VALUES (?)", rows),
            ("DELETE FROM removed WHERE rowid <= (SELECT max(rowid) FROM removed) - ?", [(_REMOVALS_MAX,)]),
        )

    def is_own_version(self, entry: KeyEntry) -> bool:
        """Return whether `entry` is one of `record_own_versions`, or a copy that `restore` has brought back."""
        query = "SELECT 1 FROM removed WHERE digest = ? AND (version >= ? OR size = ? AND mtime_ns = ?)"
        return bool(list(self._state_file.read(query, _digest(entry.key), entry.version, entry.size, entry.mtime_ns)))

    def pending_uploads(self, key: str) -> dict[str, SyncBaseEntry]:
        """Return the uploads at or below `key` whose outcome was never recorded. Their entries have version 0."""
        query = f"SELECT key, size, mtime_ns, mode, hash FROM sent JOIN sent_hashes USING (key) {_BELOW}"
        return {
            name.decode(): SyncBaseEntry(0, size, mtime, UNKNOWN_NS, mode, shared=True, hash=content)
            for name, size, mtime, mode, content in self._state_file.read(query, *_range(key))
        }

    def write(self, entries: Mapping[str, SyncBaseEntry], deleted_keys: Iterable[str] = ()) -> None:
        """Save `entries` and delete the entries of `deleted_keys`, in one transaction.

        Any records of begun changes for these keys are cleared. If the database fails, the changes are saved when
        this process next opens it.
        """
        with _unsaved_lock:
            changes = _unsaved.pop(self._path, {}) | dict.fromkeys(deleted_keys) | dict(entries)
            saved = {key: row for key, row in changes.items() if row is not None}
            self._write(saved, changes.keys() - saved.keys())
            if changes and self._state_file.is_blocked:
                _unsaved[self._path] = changes

    def _write(self, entries: Mapping[str, SyncBaseEntry], deleted_keys: Iterable[str]) -> None:
        gone = [(key.encode(),) for key in deleted_keys]
        settled = [*gone, *((key.encode(),) for key in entries)]
        self._state_file.write(
            *((_delete_from(table), settled) for table in ("sent", "sent_hashes", "begun")),
            *((_delete_from(table), gone) for table in ("agreed", "stored", "inodes")),
            (_ADD_INODES, _inode_rows(entries)),
            ("INSERT OR REPLACE INTO stored VALUES (?)", _stored_rows(entries)),
            (
                "INSERT OR REPLACE INTO agreed VALUES (?)",
                (
                    (key.encode(), row.version if row.shared else -abs(row.version), *row[1:5])
                    for key, row in entries.items()
                ),
            ),
        )

    def add(self, entries: Mapping[str, SyncBaseEntry]) -> None:
        """Save those of `entries` that are new or have a later version. No file becomes or stops being shared."""
        agreed = ((key.encode(), -row.version, *row[1:5]) for key, row in entries.items())
        self._state_file.write(
            (_ADD_AGREED, agreed), (_ADD_STORED, _stored_rows(entries)), (_ADD_INODES, _inode_rows(entries))
        )

    def renew(self, entries: Mapping[str, SyncBaseEntry]) -> None:
        """Save the local attributes of files that still have their recorded version, unless a sync has shared them."""
        update = "UPDATE agreed SET (size, mtime_ns, ctime_ns, mode) = (?, ?, ?, ?) WHERE key = ? AND version = ?"
        agreed = ((*row[1:5], key.encode(), -row.version) for key, row in entries.items())
        self._state_file.write((update, agreed), (_ADD_INODES, _inode_rows(entries)))

    def versions(self, keys: Collection[str]) -> dict[str, int]:
        """Return the recorded version numbers of `keys`.

        An entry that only records a question about the removal of a file does not count.
        """
        query = f"SELECT key, abs(version) FROM agreed WHERE key BETWEEN ? AND ? AND ctime_ns != {NEVER_SHARED_NS}"
        rows = self._state_file.read(query, min(keys).encode(), max(keys).encode()) if keys else ()
        wanted = {key.encode(): key for key in keys}  # most of the folder may lie between two of them
        return {wanted[key]: version for key, version in rows if key in wanted}

    def entries(self, keys: Collection[str]) -> dict[str, SyncBaseEntry]:
        """Return the entries of a few hundred `keys` at most."""
        query = f"{_ROWS} WHERE key IN ({', '.join('?' * len(keys))})"
        return SyncBaseCursor(self._state_file.read(query, *map(str.encode, keys)), self.lost).finish()

    def copied_keys(self, keys: Collection[str]) -> set[str]:
        """Return those of `keys` that have one of the `versions`."""
        return set(self.versions(keys))

    def newest_version(self) -> int:
        """Return the highest recorded version number, or 0."""
        return sum(version or 0 for (version,) in self._state_file.read("SELECT max(abs(version)) FROM agreed"))

    def has_shared_files(self) -> bool:
        """Return whether a two-way sync or a synced folder has recorded a file that both sides have."""
        return self._has_rows("agreed WHERE version > 0")

    def base_id(self) -> bytes:
        """Return the random id under which a node keeps this base's checkpoint, or b"" if the database is unusable."""
        if not list(self._state_file.read("SELECT id FROM identity")):
            add = "INSERT INTO identity SELECT ? WHERE NOT EXISTS (SELECT 1 FROM identity)"
            self._state_file.write((add, [(os.urandom(BASE_ID_BYTES),)]))
        return b"".join(one for (one,) in self._state_file.read("SELECT id FROM identity"))

    def entries_after(self, number: int) -> Iterator[tuple[str, SyncBaseEntry]]:
        """Yield in key order the entries with a version above `number`, except those that are known to be lost."""
        rows = self._state_file.read(f"{_ROWS} WHERE abs(version) > ? ORDER BY key", number)
        yield from ((key, row) for key, row in SyncBaseCursor(rows, self.lost) if row.version > 0)

    def forget_versions(self, versions: Mapping[str, int]) -> None:
        """Clear these versions, which the cluster may have lost, so that their files count as new and are kept."""
        rows = ((key.encode(), version) for key, version in versions.items())
        self._state_file.write(("UPDATE agreed SET version = 0 WHERE key = ? AND abs(version) = ?", rows))

    def guard_records(self) -> dict[str, GuardRecord]:
        """Return the records of `plan.guard`, by key."""
        return {key.decode(): GuardRecord(*record) for key, *record in self._state_file.read("SELECT * FROM reverted")}

    def write_guard_records(self, records: Mapping[str, GuardRecord]) -> None:
        """Replace all records of `plan.guard`."""
        rows = ((key.encode(), *record) for key, record in records.items())
        self._state_file.write(("DELETE FROM reverted", [()]), ("INSERT INTO reverted VALUES (?, ?, ?)", rows))

    def is_first_sync(self) -> bool:
        """Return whether no sync has used this base, or the removals of the first one are still pending."""
        return not self._has_rows("mounts") or self._has_rows("first_removals")

    def begin_first_removals(self) -> None:
        """Let `is_first_sync` hold until `end_first_removals`, whatever is recorded in between."""
        self._state_file.write(("INSERT OR IGNORE INTO first_removals VALUES (TRUE)", [()]))

    def end_first_removals(self) -> None:
        if self._has_rows("first_removals"):
            self._state_file.write(("DELETE FROM first_removals", [()]))

    def is_new_to_two_way_sync(self) -> bool:
        """Return whether no two-way sync has been finished with this base before this run."""
        if not self.was_synced or self._has_rows("first_sync"):
            return True
        return not self.has_shared_files() and self._has_rows("agreed WHERE version < 0")

    def begin_first_two_way_sync(self) -> None:
        """Keep the base new until `end_first_two_way_sync`, since a kill would leave synced files without an entry."""
        self._state_file.write(("INSERT OR IGNORE INTO first_sync VALUES (TRUE)", [()]))

    def end_first_two_way_sync(self) -> None:
        if self._has_rows("first_sync"):
            self._state_file.write(("DELETE FROM first_sync", [()]))

    def returned_keys(self) -> set[str]:
        """Return the keys that `plan.returned_files` holds."""
        return {key.decode() for (key,) in self._state_file.read("SELECT key FROM returned")}

    def write_returned_keys(self, keys: set[str]) -> None:
        """Replace all `returned_keys`."""
        if keys != self.returned_keys():
            rows = ((key.encode(),) for key in keys)
            self._state_file.write(("DELETE FROM returned", [()]), ("INSERT INTO returned VALUES (?)", rows))

    def journal_owner(self, key: str) -> JournalOwner | None:
        """Return the record of the journal of the database `key`, if there is one."""
        rows = list(self._state_file.read("SELECT * FROM journals WHERE key = ?", key.encode()))
        return JournalOwner(*rows[0][1:]) if rows else None

    def write_journal_owner(self, key: str, owner: JournalOwner | None) -> None:
        """Replace or delete the record of the journal of the database `key`."""
        self._state_file.write(
            ("DELETE FROM journals WHERE key = ?", [(key.encode(),)]),
            ("INSERT INTO journals VALUES (?, ?, ?, ?, ?)", [(key.encode(), *owner)] if owner else []),
        )

    def excluded_paths(self, key: str) -> dict[str, ExcludedPath]:
        """Return the records of what is or was excluded at or below `key`."""
        rows = self._state_file.read(f"SELECT * FROM excluded {_BELOW}", *_range(key))
        return {row[0].decode(): ExcludedPath(*row[1:]) for row in rows}

    def write_excluded_paths(self, records: Mapping[str, ExcludedPath], deleted_keys: Iterable[str]) -> None:
        """Save and delete such records. Of the paths that are gone, only the most recent ones are kept."""
        oldest = "SELECT rowid FROM excluded WHERE is_gone ORDER BY rowid DESC LIMIT -1 OFFSET ?"
        rows = ((key.encode(), *record) for key, record in records.items())
        self._state_file.write(
            ("INSERT OR REPLACE INTO excluded VALUES (?, ?, ?, ?, ?, ?, ?)", rows),
            ("DELETE FROM excluded WHERE key = ?", ((key.encode(),) for key in deleted_keys)),
            (f"DELETE FROM excluded WHERE rowid IN ({oldest})", [(_GONE_PATHS_MAX,)]),
        )

    def directory_identities(self, key: str) -> dict[str, str]:
        """Return the records of `observe.directory_identities` at or below `key`."""
        rows = self._state_file.read(f"SELECT * FROM directories {_BELOW}", *_range(key))
        return {name.decode(): identity for name, identity in rows}

    def write_directory_identities(
        self, identities: Mapping[str, str], deleted_keys: Collection[str], *, replace: bool
    ) -> None:
        """Delete such records, and then add others. Without `replace`, an existing record stays."""
        if identities or deleted_keys:
            rows = ((key.encode(), identity) for key, identity in identities.items())
            self._state_file.write(
                ("DELETE FROM directories WHERE key = ?", ((key.encode(),) for key in deleted_keys)),
                (f"INSERT OR {'REPLACE' if replace else 'IGNORE'} INTO directories VALUES (?)", rows),
            )

    def origins(self) -> dict[str, str]:
        """Return for each renamed directory without a kept copy the key under which a pattern names it."""
        return {key.decode(): origin.decode() for key, origin in self._state_file.read("SELECT * FROM origins")}

    def write_origins(self, origins: Mapping[str, str]) -> None:
        """Replace all `origins`."""
        rows = ((key.encode(), origin.encode()) for key, origin in origins.items())
        self._state_file.write(("DELETE FROM origins", [()]), ("INSERT INTO origins VALUES (?, ?)", rows))

    def sizes(self, smallest: int) -> list[int]:
        """Return the sizes of at least `smallest` that entries have, in ascending order."""
        query = "SELECT DISTINCT size FROM agreed WHERE size >= ? ORDER BY size"
        return [size for (size,) in self._state_file.read(query, smallest)]

    def with_sizes(self, sizes: Collection[int]) -> dict[str, SyncBaseEntry]:
        """Return the entries that have one of `sizes`."""
        rows = self._state_file.read(f"{_ROWS} WHERE size BETWEEN ? AND ?", min(sizes), max(sizes)) if sizes else ()
        return SyncBaseCursor((row for row in rows if row[2] in sizes), self.lost).finish()

    def with_key_part(self, text: str) -> dict[str, SyncBaseEntry]:
        """Return the entries whose keys contain `text`."""
        return SyncBaseCursor(self._state_file.read(f"{_ROWS} WHERE instr(key, ?)", text.encode()), self.lost).finish()

    def keys_with_hash(self, prefix: str, content: str) -> list[str]:
        """Return the keys that begin with `prefix` and had the hash `content` at the last sync."""
        query, start = "SELECT key FROM stored WHERE key >= ? AND key < ? AND hash = ?", prefix.encode()
        return [key.decode() for (key,) in self._state_file.read(query, start, start + b"\xff", content)]

    def copy_to(self, other: SyncBase) -> None:
        """Replace the content of `other` by that of this sync base."""
        self._state_file.copy_to(other._state_file)

    def rename_keys(self, old: str, new: str) -> None:
        """Move all records from the key prefix `old` to `new`. Neither may be inside the other."""
        columns = (
            "SELECT tables.name, columns.name FROM sqlite_master AS tables, pragma_table_info(tables.name) AS columns"
            " WHERE tables.type = 'table' AND (columns.name GLOB '*key' OR columns.name = 'origin')"
        )
        change = "UPDATE {0} SET {1} = CAST(?1 || substr({1}, ?2) AS BLOB) WHERE {1} = ?3 OR {1} > ?4 AND {1} < ?5"
        values = [(new.encode(), len(old.encode()) + 1, *_range(old))]
        self._state_file.write(*[(change.format(*names), values) for names in self._state_file.read(columns)])

    def clear_shared(self) -> None:
        """Forget which files both sides had, and clear the recorded mounts and the begun changes.

        This is done when a folder is added to the synced folders. A file that disappeared from one side while the
        folder was not being synced is then copied back, instead of being removed on the other side.
        """
        deletions = (f"DELETE FROM {table}" for table in ("mounts", "sent", "begun"))
        changes = "UPDATE agreed SET version = -abs(version)", *deletions
        self._state_file.write(*((change, [()]) for change in changes))

    def mounts(self) -> set[Path]:
        """Return the mount points that the synced directory spanned at the last run."""
        return {Path(os.fsdecode(path)) for (path,) in self._state_file.read("SELECT path FROM mounts")}

    def write_mounts(self, mounts: Collection[Path]) -> None:
        """Replace the recorded mount points of the synced directory."""
        if set(mounts) != self.mounts():
            self._state_file.write(
                ("DELETE FROM mounts", [()]),
                ("INSERT INTO mounts VALUES (?)", [(os.fsencode(path),) for path in mounts]),
            )

    def entry_count(self) -> int:
        """Return the number of entries, including those of directories and empty files."""
        return sum(count for (count,) in self._state_file.read("SELECT count(*) FROM agreed"))

    def file_count(self, *, with_empty: bool = False, with_git: bool = True) -> int:
        """Return the number of files in the sync base, by default only of those that are not empty."""
        query = "SELECT count(*) FROM agreed WHERE (size OR ? AND mode & ? != ?) AND (? OR NOT instr(key, '/.git/'))"
        return sum(count for (count,) in self._state_file.read(query, with_empty, 0o170000, stat.S_IFDIR, with_git))

    def has_more_visible_files(self, folder: str, count: int) -> bool:
        """Return whether more than `count` files have no name below the key prefix `folder` that begins with a dot."""
        visible = "mode & ? != ? AND NOT instr(substr(key, ?), CAST('/.' AS BLOB))"
        query = f"SELECT 1 FROM agreed WHERE {visible} LIMIT 1 OFFSET ?"
        return bool(list(self._state_file.read(query, 0o170000, stat.S_IFDIR, len(folder.encode()) + 1, count)))

    def close(self) -> str:
        """Close the database. Return a warning for the user if it could not be used, otherwise "". Idempotent."""
        self._state_file.close()
        if not self._state_file.error_text or self._is_reported:
            return ""
        warning = "files deleted on one side will come back, because dfs cannot save the sync state"
        return with_advice(f"{warning}: {self._state_file.error_text}", WRITABLE())


class SyncBaseCursor:
    """A forward-only cursor over the entries of a sync base, in key order."""

    def __init__(self, rows: Iterator[tuple[Any, ...]], lost: Sequence[VersionsLost]) -> None:
        self._rows, self._lost = rows, lost
        self._next: tuple[str, SyncBaseEntry] | None = None
        self._skipped: dict[str, SyncBaseEntry] = {}  # rows that were skipped because `at` was not called for them
        self._advance()

    def __iter__(self) -> Iterator[tuple[str, SyncBaseEntry]]:
        """Yield the remaining keys with their entries. Unlike `finish`, this keeps none in memory."""
        while self._next is not None:
            yield self._next
            self._advance()

    def _advance(self) -> None:
        row = next(self._rows, None)
        if row is None:
            self._next = None
            return
        entry = SyncBaseEntry._make(row[1:] if row[9] >= 0 else (*row[1:7], "", 0, -1, *row[10:]))
        for numbers in self._lost:
            if numbers.first <= entry.version <= numbers.last:
                entry = entry.after_rollback(numbers)
                break
        self._next = row[0].decode(), entry

    def at(self, key: str) -> SyncBaseEntry | None:
        """Return the entry of `key`, or None if there is none. Keys must be requested in ascending order."""
        while self._next is not None and self._next[0] < key:
            self._skipped[self._next[0]] = self._next[1]
            self._advance()
        if self._next is None or self._next[0] != key:
            return None
        found = self._next[1]
        self._advance()
        return found

    def finish(self) -> dict[str, SyncBaseEntry]:
        """Read to the end, and return the entries that were never requested with `at`.

        Their files are gone on both sides, or were not compared.
        """
        self._skipped.update(self)
        return self._skipped


def _update_unused_mark(path: Path, *, for_transfer: bool) -> bool:
    """Create, renew or remove the _UNUSED_MARK of the sync base at `path`, and return whether it has one now."""
    mark = path.with_name(_UNUSED_MARK)
    with contextlib.suppress(OSError):
        if not for_transfer:
            mark.unlink()
        elif presence.exists(mark) or not presence.exists(path):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            mark.touch()
            return True
    return False


def delete_unused_bases(*, keep: int) -> None:
    """Delete the sync bases that no sync has used, except the `keep` most recently written ones."""
    bases = default_path(_FOLDER)
    with contextlib.suppress(OSError):  # another transfer is doing the same
        marks = sorted(bases.glob(f"*/{_UNUSED_MARK}") if bases else (), key=lambda mark: mark.stat().st_mtime_ns)
        for mark in marks[:-keep]:
            mark.unlink()  # fails if a sync has begun to use the base
            remove_database(mark.with_name(SYNC_BASE_NAME))
            mark.parent.rmdir()


def _delete_from(table: str) -> str:
    return f"DELETE FROM {table} WHERE key IN (VALUES (?))"


def _stored_rows(entries: Mapping[str, SyncBaseEntry]) -> Iterator[tuple[object, ...]]:
    return ((key.encode(), abs(row.version), *row[6:9]) for key, row in entries.items())


def _inode_rows(entries: Mapping[str, SyncBaseEntry]) -> Iterator[tuple[object, ...]]:
    return ((key.encode(), row.ctime_ns, row.inode) for key, row in entries.items() if row.inode)


def _digest(key: str) -> bytes:
    return blake3(key.encode()).digest(16)


def _range(key: str) -> tuple[bytes, bytes, bytes]:
    """Return the query parameters for _BELOW, which select `key` and all keys below it."""
    name = key.encode()
    return name, name + b"/", name + b"0"


def has_sync_base(cluster: str, folder: Path, key: str) -> bool:
    """Return whether this directory and key prefix have a sync base, without creating one. Does blocking I/O."""
    return (path := _sync_base_path(cluster, folder, key)) is not None and presence.exists(path)


def common_prefixes() -> Iterator[str]:
    """Yield the text with which all keys of a sync base begin, for each base that a sync has used. Does blocking I/O.

    A base is named only by a hash, so the folders in that text are the candidates for `has_sync_base`.
    """
    ends = "SELECT key, (SELECT max(key) FROM agreed) FROM agreed ORDER BY key LIMIT 1"
    bases = default_path(_FOLDER)
    with contextlib.suppress(OSError):  # a sync cannot read them either
        for path in presence.matching(bases, f"*/{SYNC_BASE_NAME}") if bases else ():
            if not presence.exists(path.with_name(_UNUSED_MARK)):
                with contextlib.closing(StateFile(path, schema="")) as state_file:
                    rows = [(first.decode(), last.decode()) for first, last in state_file.read(ends)]
                yield from map(os.path.commonprefix, rows)


def _sync_base_path(cluster: str, folder: Path, key: str) -> Path | None:
    named = b"\0".join((cluster.encode(), os.fsencode(os.path.realpath(folder)), key.encode()))
    return default_path(_FOLDER, blake3(named).hexdigest()[:32], SYNC_BASE_NAME)
