"""Queries for the cluster's secrets, its catalog snapshots, and the changes since a snapshot."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from dfs_core.catalog.query.counters import count_deleted_versions, counter
from dfs_core.catalog.query.totals import TotalQueries
from dfs_core.catalog.query.version_rows import NUMBER_MAX
from dfs_core.catalog.schema import (
    END_OF_INVITATIONS,
    LIFTED,
    PAUSED_AGAIN,
    SNAPSHOT_SKIP_LIMIT,
)
from dfs_core.catalog.snapshot_chunks import SnapshotChunks, SnapshotUses, chunks_between
from dfs_core.model.copies.layout import LEVEL_RECEIPTS
from dfs_core.model.ids import NodeId, split_addresses
from dfs_core.model.receipt import Receipt
from dfs_core.model.snapshot_note import SnapshotNote


@dataclass(frozen=True, slots=True)
class SecretEpochRecord:
    """The catalog's record of one cluster secret. Each rotation creates a secret with the next number, its epoch.

    `authority` is the certificate with which the owner of the secret's recovery sheet (its paper backup) authenticates.
    `confirmed` is set once that sheet was printed.
    """

    number: int
    hash: bytes
    authority: bytes
    confirmed: bool
    started_at: int  # log index


@dataclass(frozen=True, slots=True)
class GenerationRecord:
    """A generation of the log. Each forced recovery starts a new one, and `number` is 0 if there was none.

    While `held` is set, garbage collection is paused and nothing is deleted.
    """

    number: int = 0
    generation_id: bytes = b""
    held: bool = False
    is_rolled_back: bool = False  # the pause began because log entries were lost (`SkipNumbers`), not with a recovery


@dataclass(frozen=True, slots=True)
class KeptSnapshot:
    """A catalog snapshot stored as chunks. `root` is the address of the chunk that lists the others."""

    number: int
    taken_at: int  # log index
    epoch: int
    snapshot_id: bytes
    root: bytes
    root_bytes: int
    size: int  # before encryption
    log_index: int  # of the entry that added it
    log_ms: int  # log time of that entry


class RecoveryQueries(TotalQueries):
    """The queries of `CatalogReader` that prepare for a recovery."""

    def __init__(self, path: Path | str) -> None:
        self._snapshot_uses = SnapshotUses()
        super().__init__(path)

    def secret_epochs(self) -> list[SecretEpochRecord]:
        """Return the records of all cluster secrets (one per epoch), oldest first. The last one is current."""
        with self._borrowed() as connection:
            rows = connection.execute("SELECT * FROM secret_epoch ORDER BY number").fetchall()
        return [
            SecretEpochRecord(number, hash_, authority, confirmed == 1, started_at)
            for number, hash_, authority, confirmed, started_at in rows
        ]

    def last_end_of_invitations(self) -> int:
        """Return the log index at which all open invitations last became invalid, or 0 if they never did.

        That happens when the cluster's secret is rotated, and when a theft is reported.
        """
        query = (
            "SELECT coalesce(max(log_index), 0) FROM (SELECT log_index FROM secret_epoch WHERE number > 1"
            " UNION ALL SELECT log_index FROM spent WHERE substr(secret_hash, 1, length(?1)) = ?1)"
        )
        with self._borrowed() as connection:
            return int(connection.execute(query, (END_OF_INVITATIONS,)).fetchone()[0])

    def is_spent(self, secret_hash: bytes) -> bool:
        """Return whether a node has joined with the invitation that has this hash."""
        query = "SELECT 1 FROM spent WHERE secret_hash = ?"
        with self._borrowed() as connection:
            return connection.execute(query, (secret_hash,)).fetchone() is not None

    def generation(self, at: int = NUMBER_MAX) -> GenerationRecord:
        """Return the log's generation at log index `at`. Each forced recovery starts a new generation."""
        query = "SELECT number, generation_id, lifted FROM generation WHERE log_index <= ? ORDER BY number DESC"
        with self._borrowed() as connection:
            row = connection.execute(query, (at,)).fetchone()
        if row is None:
            return GenerationRecord()
        number, generation_id, gc_state = row
        return GenerationRecord(number, generation_id, held=gc_state != LIFTED, is_rolled_back=gc_state == PAUSED_AGAIN)

    def snapshots(self) -> list[KeptSnapshot]:
        """Return the retained catalog snapshots, oldest first."""
        with self._borrowed() as connection:
            return [KeptSnapshot(*row) for row in connection.execute("SELECT * FROM snapshot ORDER BY number")]

    def snapshot_note(self, snapshot: KeptSnapshot) -> SnapshotNote | None:
        """Return the note of a catalog snapshot. Returns None if an older release took it, or if it was dropped."""
        query = "SELECT sealed FROM page WHERE version_id = ? ORDER BY number DESC LIMIT 1"
        with self._borrowed() as connection:
            row = connection.execute(query, (snapshot.snapshot_id,)).fetchone()
        return SnapshotNote.decode(row[0]) if row else None

    def snapshot_chunks(
        self, snapshot: KeptSnapshot, note: SnapshotNote, first: bytes, last: bytes
    ) -> SnapshotChunks | None:
        """Return the chunks from address `first` to `last` that a snapshot needs, or None if it was dropped."""
        with self._borrowed() as connection:
            if not connection.execute("SELECT 1 FROM snapshot WHERE root = ?", (snapshot.root,)).fetchall():
                return None
            # If versions were deleted since the snapshot, it also needs chunks that are no longer referenced.
            has_deletions = count_deleted_versions(connection) != note.deleted
            since_ms = note.log_ms if has_deletions else None
            of_others = self._snapshot_uses.without(connection, snapshot.number)
            addresses = chunks_between(connection, of_others, first, last, since_ms)
        return SnapshotChunks(addresses, has_deletions)

    def receipts(self) -> dict[NodeId, Receipt]:
        """Return each vault's receipt, with which it has confirmed that it stores a catalog snapshot."""
        with self._borrowed() as connection:
            if counter(connection, "level") < LEVEL_RECEIPTS:
                return {}
            rows = connection.execute("SELECT * FROM receipt ORDER BY vault").fetchall()
        return {
            NodeId(vault): Receipt(root, number, at, taken_ms, revision, split_addresses(ids), chunks, ms, intact == 1)
            for vault, root, number, at, taken_ms, revision, ids, chunks, ms, intact in rows
        }

    def next_snapshot_number(self, used: int = 0) -> int:
        """Return the number for the next catalog snapshot.

        Snapshots are numbered consecutively. If the log has lost entries, some node may know a higher number, `used`.
        The result then follows `used`, but skips no further than the limit that `SkipNumbers` set after the loss.
        """
        with self._borrowed() as connection:
            next_in_log = counter(connection, "snapshot") + 1
            skip_limit = counter(connection, SNAPSHOT_SKIP_LIMIT)  # 0 if no entries were ever lost
        return max(next_in_log, min(used + 1, skip_limit))

    def newest_version(self, at: int = NUMBER_MAX) -> int:
        """Return the number of the newest existing version or tombstone as of log index `at`, or 0 if there is none.

        If the results for two indexes are equal, nothing was stored or removed in between.
        """
        query = "SELECT number FROM version WHERE log_index <= ? ORDER BY log_index DESC, number DESC LIMIT 1"
        with self._borrowed() as connection:
            row = connection.execute(query, (at,)).fetchone()
        return row[0] if row else 0

    def stored_since(self, at: int) -> int:
        """Return how many versions and tombstones were created after log index `at`.

        This counts version numbers, leaving out those that were skipped when the cluster was restored from a snapshot.
        """
        newest = self.newest_version()
        before = self.newest_version(at)
        gaps = (lost for lost in self.counts().lost if before < lost.first and lost.last < newest)
        return newest - before - sum(gap.last + 1 - gap.first for gap in gaps)

    def deleted_versions(self) -> int:
        """Return how many versions and tombstones have ever been purged or have expired."""
        with self._borrowed() as connection:
            return count_deleted_versions(connection)

    def deleted_since(self, snapshot: KeptSnapshot) -> int:
        """Return how many versions and tombstones were purged or have expired since `snapshot`, or 0 if unknown."""
        note = self.snapshot_note(snapshot)
        return max(0, self.deleted_versions() - note.deleted) if note else 0

    def newest_stored_ms(self) -> int:
        """Return the wall clock time at which the newest version was stored, or 0 if there is none.

        The time is by the clock of the node that stored it. Scans all versions.
        """
        with self._borrowed() as connection:
            (newest,) = connection.execute("SELECT max(stored_ms) FROM version").fetchone()
        return newest or 0
