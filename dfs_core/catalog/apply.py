"""The Raft state machine: apply committed log entries to the catalog, with the same result on every full node.

An entry contains one Batch: a list of commands, and an increment of *log time* (a clock that advances only with the
log). A new command is either executed, or refused without any change. Its *outcome*, whose `reason` is empty unless it
was refused, is stored under its id. If that id already has an outcome, the outcome is returned and nothing is executed.
A command that is proposed twice, by a retrying client or by two leaders, is therefore applied only once.

`Applier.apply` splits the entries into transactions, `_apply_entry` decodes each entry, and `_execute` calls the
function that `_HANDLERS` names for each command.

**Determinism.** An outcome depends only on the rows and on the entry's index and log time: no clock, no randomness, no
hash order, no floats, no locale, and nothing that differs between releases of Python or SQLite. An outcome must not
depend on how entries are grouped into transactions either. docs/internals/catalog.md lists the rules.

**Crashes.** A *run* of consecutive entries is applied in one transaction, which also updates the log position (index,
term) and the *digest* (a hash of all rows, which nodes compare). `synchronous=NORMAL` is enough: the entries are
durable in the log, so after a power cut the node applies the last ones again.

**Failures.** An entry that cannot be decoded, a command that this release does not know, and any unexpected exception
raise CatalogHalted, and the whole run is rolled back. Skipping the entry would make this node's catalog diverge
permanently. After StoreFull, the same run can be applied again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import apsw

from dfs_core.catalog import (
    apply_authors,
    apply_cluster,
    apply_cluster_lock,
    apply_files,
    apply_folder_moves,
    apply_gc,
    apply_links,
    apply_object_lock,
    apply_quotas,
    apply_rollback,
    apply_shared_address,
    apply_sync_checkpoints,
    content_token_index,
    folder_target_copies,
    head_migration,
    size_index,
)
from dfs_core.catalog.apply_context import VOID, ApplyContext, ApplyResult, Change, KeyChanged, Outcomes
from dfs_core.catalog.query import count_deleted_versions, counter
from dfs_core.catalog.reference_changes import ReferenceJournal
from dfs_core.catalog.schema import (
    CHECKPOINT_PAGES,
    CLUSTER,
    FOLDER_INDEX,
    PAGE_BYTES,
    SHORT_CHECKPOINT_PAGES,
    VOTING,
    References,
    Rows,
    open_catalog,
    open_catalog_for_writing,
)
from dfs_core.db.connection import (
    checkpoint,
    fsync_committed,
    replace_content,
    transaction,
    translate_errors,
)
from dfs_core.db.page_usage import PageUsage, page_usage
from dfs_core.db.unused_space import UnusedSpace
from dfs_core.db.writer import ReconnectingWriter
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.commands import (
    Abandon,
    Admit,
    AdvanceCheckpoints,
    AnyCommand,
    BeginGeneration,
    BeginMove,
    Commit,
    CommitLocked,
    Condemn,
    ConfirmSheet,
    DropSnapshot,
    EndMove,
    EndVersion,
    Expire,
    ExpireJudged,
    Forget,
    FoundCluster,
    GrantAccess,
    GrantFolders,
    KeepSnapshot,
    LiftHold,
    LockVersion,
    MarkRemoved,
    NameAuthor,
    Outcome,
    PauseLink,
    PlaceGroups,
    PlaceOnVaults,
    PurgePlanned,
    RaiseLevel,
    RecordReceipt,
    Recount,
    Refer,
    Remove,
    ReviseMembers,
    RevokeAccess,
    SecretEpoch,
    SetClusterLock,
    SetCopies,
    SetMember,
    SetPresence,
    SetQuota,
    SetSetting,
    SetSharedAddress,
    Settle,
    SkipNumbers,
    Tick,
    TrackLink,
    WatchHistory,
    decode_batch,
    decode_command,
)
from dfs_core.errors import CatalogHalted, ChunksCondemned, Refused, RemoteProtocolError, StoreError, StoreFull
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import COMMAND, CONFIGURATION, NOOP, Configuration, LogEntry, SnapshotPlace
from dfs_core.model.copies.layout import LEVEL_HEAD_ROWID, LEVEL_INDEXES
from dfs_core.model.ids import PARTITION_COUNT, is_hidden
from dfs_core.model.space.quotas import Quotas

__all__ = ["Applier", "ApplyResult", "LogMoment"]

ELAPSED_MS_MAX = 60_000  # the most that one entry can advance log time
CONDEMNED_REASONS = ("condemned", "stale")  # of refusals because garbage collection may have deleted a chunk
_NOT_FOUND_REASONS = ("missing", "source")  # of refusals because the key, or the source of a copy or move, is gone
COMPARED_EVERY = 1024  # nodes compare their digests at multiples of this log index
SHORT_BYTES = 64 * 1024  # entries up to this total size are applied within a few milliseconds
DIGESTS_KEPT = 256  # `digest_at` knows the digests after this many transactions
CACHE_BYTES = 8 * MIB  # SQLite's page cache; eight times as much is not measurably faster
_ONLY_ROW = 1  # the primary key in a table that has a single row
# The commands that may read a large folder, or delete thousands of versions. `is_short` searches the encoded entries
# for these names, and a false match only means that a thread applies the entries.
_SLOW_TAGS = (b"set_quota", b"track_link", b"expire_judged")

# The text of a refusal may contain a key. `forget_refused_keys` replaces it with one of these, chosen by the reason.
_TEXTS_WITHOUT_KEY = {
    "missing": "it does not exist",
    "locked": "the version is locked",
    "changed": "the key was changed in the meantime",
    "source": "the source version does not exist any more",
    "moved": "the source was changed or removed in the meantime",
}

_HANDLERS: dict[type[Any], Callable[[ApplyContext, Any], Outcome]] = {
    FoundCluster: apply_cluster.create_cluster,
    Admit: apply_cluster.admit,
    SetMember: apply_cluster.set_member,
    SetSetting: apply_cluster.set_setting,
    Refer: apply_files.refer,
    Abandon: apply_files.abandon,
    Commit: apply_files.commit,
    CommitLocked: apply_object_lock.commit_locked,
    Remove: apply_files.remove,
    PurgePlanned: apply_files.purge_planned,
    Expire: apply_files.expire,
    WatchHistory: apply_files.watch_history,
    ExpireJudged: apply_files.expire_judged,
    Condemn: apply_gc.condemn,
    Forget: apply_gc.forget,
    SecretEpoch: apply_cluster_lock.rotate_unless_locking,
    SetClusterLock: apply_cluster_lock.set_cluster_lock,
    ConfirmSheet: apply_cluster.confirm_sheet,
    KeepSnapshot: apply_cluster.keep_snapshot,
    DropSnapshot: apply_cluster.drop_snapshot,
    RecordReceipt: apply_cluster.record_receipt,
    BeginGeneration: apply_gc.begin_generation,
    LiftHold: apply_gc.lift_hold,
    RaiseLevel: apply_cluster.raise_level,
    PlaceOnVaults: apply_cluster.place_on_vaults,
    PlaceGroups: apply_cluster.place_groups,
    SetPresence: apply_cluster.set_presence,
    GrantFolders: apply_cluster.grant_folders,
    GrantAccess: apply_cluster.grant_access,
    RevokeAccess: apply_cluster.revoke_access,
    EndVersion: apply_cluster.end_one_version,
    MarkRemoved: apply_object_lock.mark_removed,
    NameAuthor: apply_authors.name_author,
    LockVersion: apply_object_lock.lock_version,
    SetCopies: folder_target_copies.set_copies,
    Recount: folder_target_copies.recount,
    SkipNumbers: apply_rollback.skip_numbers,
    ReviseMembers: apply_rollback.revise_members,
    BeginMove: apply_folder_moves.begin_move,
    EndMove: apply_folder_moves.end_move,
    SetQuota: apply_quotas.set_quota,
    TrackLink: apply_links.track_link,
    PauseLink: apply_links.pause_link,
    SetSharedAddress: apply_shared_address.set_shared_address,
    AdvanceCheckpoints: apply_sync_checkpoints.advance_checkpoints,
}


class LogMoment(NamedTuple):
    """The index and the log time of an entry. The default precedes all entries."""

    entry: int = 0
    log_ms: int = 0


def _is_purge(command: AnyCommand, outcome: Outcome) -> bool:
    """Return whether a command has permanently deleted versions of a file at a user's request."""
    if isinstance(command, PurgePlanned | EndVersion) or (isinstance(command, Remove) and command.purge):
        return not outcome.reason and not is_hidden(command.key)
    return False


def _is_new_current(change: Change) -> bool:
    return isinstance(change, KeyChanged) and not change.removed


class Applier:
    """Applies log entries to a node's catalog, and is its only writer.

    All methods do blocking I/O. They may be called from any thread, but only one at a time.

    These attributes describe the last committed transaction and may be read from any thread:

    - `applied_index`, `applied_term`: the last applied entry.
    - `digest`: the hash of all rows.
    - `condemned_at`: the log index of the newest deletion record (a row that lets nodes delete a chunk).
    - `horizon`: the log index up to which deletion records have been dropped.
    - `level`: the cluster's feature level.
    - `chooses_copies`: whether any folder has its own number of copies.
    - `quotas`: the quota and the use of each folder that has one.
    - `author_names`: the name of each author, by its id.
    - `deleted_versions`: how many versions and tombstones have ever been purged or have expired.

    These attributes name the newest log entry of a kind since the catalog was opened, and are set before the commit:

    - `last_purge`: an entry that has purged a file. The node must erase that file's name from its own files, up to this
      entry. The end of an installed snapshot counts if it may hide a purge.
    - `last_miss`: an entry that was refused because its file does not exist. It may repeat the name of a purged file.
    - `last_revert`: the index of an entry that has made an earlier version current again. Entries that were applied
      before the catalog was opened, or that came in a snapshot, count too, because their effects are unknown.
    """

    def __init__(self, path: Path | str) -> None:
        """Open or create the catalog at `path`. Raises StoreError if it is unusable."""
        self._path = Path(path)
        self._write_lock = threading.Lock()  # guards the connection
        self._touched_lock = threading.Lock()
        self._touched: set[int] = set()  # the partitions for `take_touched`
        self.reference_journal = ReferenceJournal()
        self._digests: dict[int, bytes] = {}  # by log index, oldest first
        self._wal_pages = 0  # the size of SQLite's write-ahead log
        self.last_purge = LogMoment()
        self.last_miss = LogMoment()
        self.keeps_wal_short = False  # set while the disk is nearly full
        self._results: list[ApplyResult] = []  # of committed transactions, until `apply` returns them
        self.last_compared = (0, b"")  # the newest (index, digest) at a multiple of COMPARED_EVERY
        connection = open_catalog_for_writing(self._path, durable=False)
        self._connection = ReconnectingWriter(connection, self._path, durable=False, configure=self._configure)
        self.unused_space = UnusedSpace(self._connection, self._write_lock)
        self._reload()
        self.durable_index = self.applied_index  # opening the file has fsynced its content
        self.last_revert = self.applied_index
        self.reference_journal.skip_to(self.applied_index)

    def _configure(self, connection: apsw.Connection) -> None:
        connection.pragma("cache_size", -CACHE_BYTES // 1024)  # a negative size is in KiB
        connection.set_wal_hook(self._on_wal_commit)  # replaces SQLite's automatic checkpoints
        connection.pragma("journal_size_limit", CHECKPOINT_PAGES * PAGE_BYTES)

    def _reload(self) -> None:
        """Load the in-memory state from the database, after opening it and after a rollback."""
        with translate_errors(self._path):
            self._connection.execute(FOLDER_INDEX)
            content_token_index.prepare(self._connection)
            self._rows = Rows(self._connection)
            self._sizes = self._open_sizes()
            self._references = References(self._rows, self.reference_journal)
            self._outcomes = Outcomes(self._rows)
            self._unindexed = content_token_index.UnindexedVersions(self._rows)
            self.deleted_versions = count_deleted_versions(self._connection)
        # These two cache facts that stay true once they are true. False means that they must be checked again.
        self._has_migrated = False
        self._cluster_exists = False
        self._publish_state()

    def _open_sizes(self) -> size_index.SizeIndex | None:
        if self._rows.counter("level") < LEVEL_INDEXES:
            return None
        size_index.prepare(self._connection)
        return size_index.SizeIndex(self._rows)

    def _publish_state(self) -> None:
        """Copy the committed state to the attributes that other threads read."""
        # Set these before `applied_index`: a reader that sees the new index must also see its deletion records.
        self.condemned_at = self._rows.counter("condemned_at")
        self.horizon = self._rows.counter("horizon")
        self.level = self._rows.counter("level")
        self.chooses_copies = self._rows.counter("folder_copies") + self._rows.counter("chunk_copies") > 0
        self.quotas: Quotas = self._rows.quotas.copy()
        self.author_names = self._rows.author_names
        self.applied_index = self._rows.applied_index
        self.applied_term = self._rows.applied_term
        self.digest = self._rows.digest
        self._digests[self.applied_index] = self.digest
        while len(self._digests) > DIGESTS_KEPT:
            oldest_index = next(iter(self._digests))
            del self._digests[oldest_index]
        if self.applied_index % COMPARED_EVERY == 0:
            self.last_compared = (self.applied_index, self.digest)
        with self._touched_lock:
            self._touched |= self._references.touched
            self._references.touched.clear()

    @property
    def log_ms(self) -> int:
        """The log time of the newest applied entry."""
        return self._rows.counter("log_ms")

    @property
    def collected_ms(self) -> int:
        """The log time that garbage collection has reached.

        A chunk that lost its last reference after this time has not been marked for deletion. The value advances
        before the transaction commits, so it is never older than the rows that a reader has seen.
        """
        return self._references.collected_ms

    def digest_at(self, index: int) -> bytes | None:
        """Return the catalog's digest as of log entry `index`.

        Returns None unless a recent transaction ended at exactly that entry.
        """
        compared_index, digest = self.last_compared
        if compared_index == index and digest:
            return digest
        return self._digests.get(index)

    def take_touched(self) -> set[int]:
        """Return the partitions whose chunk references changed since the last call, or since the catalog was opened.

        Changes made before a restart are not included, so the caller must begin with all partitions.
        """
        with self._touched_lock:
            touched = self._touched
            self._touched = set()
        return touched

    def wait_for_transaction(self) -> None:
        """Wait until any transaction in progress has ended, and `reference_journal` has its changes of references."""
        with self._write_lock:
            pass

    def _on_wal_commit(self, _connection: object, _database: str, pages: int) -> int:
        self._wal_pages = pages
        return apsw.SQLITE_OK

    def is_short(self, entries: Sequence[LogEntry]) -> bool:
        """Return whether applying `entries` will be quick.

        It is quick if they are small, no other thread is applying entries, no checkpoint is due, and the index of
        sizes (`size_index.py`) is up to date.
        """
        return (
            not self._is_checkpoint_due
            and not self._write_lock.locked()
            and not (self._sizes and self._sizes.is_behind)
            and sum(entry.size_bytes for entry in entries) <= SHORT_BYTES
            and not any(tag in entry.data for entry in entries for tag in _SLOW_TAGS)
        )

    @property
    def _is_checkpoint_due(self) -> bool:
        return self._wal_pages >= (SHORT_CHECKPOINT_PAGES if self.keeps_wal_short else CHECKPOINT_PAGES)

    def checkpoint(self) -> None:
        """Copy the write-ahead log into the database file, as far as readers and the free disk space allow."""
        with self._write_lock:
            self._checkpoint()

    def _checkpoint(self) -> None:
        if not self.unused_space.is_rewriting:
            checkpoint(self._connection, self._path)
        self._wal_pages = 0  # if a reader blocked the checkpoint, the next commit reports the real size

    @property
    def is_migrating(self) -> bool:
        """Whether `migrate_some` may have work to do. Does no I/O."""
        return not self._has_migrated and self._rows.counter("level") >= LEVEL_HEAD_ROWID

    def migrate_some(self) -> None:
        """Move some rows to the new layout of the table `head` (`head_migration.py`).

        Raises StoreError, and changes nothing, if the catalog cannot be written.
        """
        with self._write_lock, translate_errors(self._path):
            if not self.is_migrating:  # the caller may have seen the level of a transaction that was rolled back
                return
            if not head_migration.is_running(self._connection):
                self._has_migrated = True
                return
            if self._is_checkpoint_due:
                self._checkpoint()
            with transaction(self._connection):
                head_migration.step(self._connection)

    def forget_refused_keys(self, index: int) -> None:
        """Remove the keys from the texts of the refusals up to log entry `index`. The digest omits these texts."""
        with self._write_lock, translate_errors(self._path), transaction(self._connection):
            for reason, text in _TEXTS_WITHOUT_KEY.items():
                self._connection.execute(
                    "UPDATE outcome SET text = ? WHERE reason = ? AND revision <= ?", (text, reason, index)
                )

    def page_usage(self) -> PageUsage:
        """Return how the catalog uses its pages."""
        with self._write_lock, translate_errors(self._path), translate_os_errors(self._path):
            return page_usage(self._connection, self._path)

    def apply(self, entries: Sequence[LogEntry]) -> list[ApplyResult]:
        """Apply committed entries, and return their commands with the outcomes, in order.

        Entries up to `applied_index` are skipped; the others must follow it without a gap. Raises CatalogHalted if an
        entry cannot be applied; the node must then stop. Raises StoreFull, FileDamaged or StoreError if the file cannot
        be written.

        A transaction always ends at an index where nodes compare their digests, so one call may use several. If a later
        transaction raises, the results of the earlier ones are returned by the next call.
        """
        while entries:
            # The run ends at the next multiple of COMPARED_EVERY, or with the last entry.
            run_length = COMPARED_EVERY - (entries[0].index - 1) % COMPARED_EVERY
            self._apply_even_if_disk_full(entries[:run_length])
            entries = entries[run_length:]
        results = self._results
        self._results = []
        return results

    def _apply_even_if_disk_full(self, entries: Sequence[LogEntry]) -> None:
        """Apply `entries`. If the disk is full, apply them one by one, each reusing the write-ahead log's space."""
        try:
            self._results += self._apply_run(entries)
        except StoreFull:
            for entry in entries:
                with self._write_lock:
                    self.unused_space.restart_wal()
                self._results += self._apply_run([entry])

    def _apply_run(self, entries: Sequence[LogEntry]) -> list[ApplyResult]:
        """Apply `entries` in one transaction, and then publish the new state."""
        results: list[ApplyResult] = []
        with self._write_lock:
            if self._is_checkpoint_due:
                self._checkpoint()
            self.reference_journal.begin(self._connection)
            self._commit_run(entries, results)
            self.reference_journal.commit(self._rows.applied_index)
        self._publish_state()
        return results

    def _commit_run(self, entries: Sequence[LogEntry], results: list[ApplyResult]) -> None:
        """Execute and commit the transaction of a run, and append the outcomes to `results`."""
        with self._transaction():
            index = self.applied_index
            term = self.applied_term
            deleted = self.deleted_versions
            unused_before = self._unused_numbers()
            for entry in entries:
                if entry.index <= index:
                    self._check_same_term(entry)
                    continue
                if entry.index != index + 1:
                    raise ValueError(f"internal error: log entry {entry.index} does not follow entry {index}")
                index = entry.index
                term = entry.term
                self._apply_entry(entry, results)
            if index != self.applied_index:
                self._finish_run(index, term)
            if self._unused_numbers() != unused_before:  # otherwise nothing was deleted, and the query can be saved
                deleted = count_deleted_versions(self._connection)
        self.deleted_versions = deleted

    def _finish_run(self, index: int, term: int) -> None:
        """Write the changes that the run has collected in memory, and the position of its last entry."""
        self._references.flush()
        self._rows.finish(index, term)
        self._sizes = self._sizes or self._open_sizes()  # the run may have raised the feature level
        if self._sizes:
            self._sizes.finish()
        self._unindexed.index_if_batch_full()

    def _unused_numbers(self) -> int:
        """Return how many version numbers were skipped, or belong to deleted versions."""
        newest_number = self._rows.counter("version")
        retained_rows = self._rows.counter("versions")
        return newest_number - retained_rows

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Run the block in a transaction. A rollback also discards the changes of the in-memory state."""
        try:
            with translate_errors(self._path), transaction(self._connection):
                yield
        except BaseException:
            self._reload()
            raise

    def _check_same_term(self, entry: LogEntry) -> None:
        """Raise CatalogHalted if `entry` repeats the last applied entry, but with another term."""
        if entry.index == self.applied_index and entry.term != self.applied_term:
            raise CatalogHalted(
                entry.index,
                f"it was applied with term {self.applied_term}, but was received again with term {entry.term}",
            )

    def _apply_entry(self, entry: LogEntry, results: list[ApplyResult]) -> None:
        if entry.kind == NOOP:
            return
        if entry.kind == CONFIGURATION:  # stored so that a snapshot contains the voters
            self._rows.put(VOTING, (_ONLY_ROW, entry.data, entry.index))
            return
        if entry.kind != COMMAND:
            raise CatalogHalted(entry.index, f"unknown entry kind {entry.kind}")
        try:
            batch = decode_batch(entry.data)
            commands = [decode_command(data) for data in batch.commands]
        except RemoteProtocolError as error:
            raise CatalogHalted(entry.index, str(error)) from error
        elapsed_ms = min(max(batch.elapsed_ms, 0), ELAPSED_MS_MAX)
        log_ms = self._rows.count("log_ms", elapsed_ms)  # adds to the counter, and returns its new value
        for command in commands:
            context = ApplyContext(self._rows, self._references, self._outcomes, entry.index, log_ms, [], self._sizes)
            outcome = self._outcomes.find(command.id)
            if outcome is None:
                outcome = self._execute(context, command)
                if self._needs_outcome_row(command, outcome):
                    self._outcomes.add(command.id, outcome, log_ms)
            self._note_purge_miss_or_revert(context, command, outcome)
            results.append(ApplyResult(entry.index, command.id, outcome, tuple(context.changes)))
        self._outcomes.delete_expired(log_ms)

    def _note_purge_miss_or_revert(self, context: ApplyContext, command: AnyCommand, outcome: Outcome) -> None:
        if _is_purge(command, outcome):
            self.last_purge = LogMoment(context.index, context.log_ms)
        elif outcome.reason in _NOT_FOUND_REASONS:
            self.last_miss = LogMoment(context.index, context.log_ms)
        if isinstance(command, EndVersion) and any(map(_is_new_current, context.changes)):
            self.last_revert = context.index

    @staticmethod
    def _needs_outcome_row(command: AnyCommand, outcome: Outcome) -> bool:
        """Return whether a command's outcome must be stored in the `outcome` table."""
        if isinstance(command, Commit) and not outcome.reason:
            # A commit usually has the id of its version. `Outcomes.find` then derives the outcome from that version.
            return command.id != command.version_id
        if isinstance(command, AdvanceCheckpoints):  # it is frequent, and repeating it does no harm
            return False
        # If chunks may have been garbage-collected, the uploader checks them and retries with the same id. A stored
        # refusal would make that retry fail.
        will_be_retried = isinstance(command, Commit | Refer) and outcome.reason in CONDEMNED_REASONS
        return not will_be_retried

    def _execute(self, context: ApplyContext, command: AnyCommand) -> Outcome:
        """Execute a new command, and turn a refusal into its outcome."""
        if isinstance(command, Tick):
            return context.applied()
        if isinstance(command, Settle):
            return self._settle(context, command)
        writes_before = self._rows.writes
        try:
            if not self._cluster_exists and not isinstance(command, FoundCluster):
                self._cluster_exists = self._rows.get(CLUSTER, _ONLY_ROW) is not None
                if not self._cluster_exists:
                    raise Refused("unfounded", "the cluster has not been created yet")
            return _HANDLERS[type(command)](context, command)
        except Refused as refused:
            assert self._rows.writes == writes_before and not context.changes, (
                "internal error: a refused command changed the catalog"
            )
            hex_addresses = refused.addresses if isinstance(refused, ChunksCondemned) else []
            addresses = bytes.fromhex("".join(hex_addresses))
            return Outcome(refused.reason, str(refused), revision=context.index, addresses=addresses)

    def _settle(self, context: ApplyContext, command: Settle) -> Outcome:
        """Return the outcome of the command whose id is `command.target`.

        If that command has not been applied, it is marked as void, so that it never will be.
        """
        outcome = self._outcomes.find(command.target)
        if outcome is None:
            outcome = Outcome(reason=VOID, text="the command was not applied and never will be", revision=context.index)
            if command.target != command.id:  # the caller stores the outcome under `command.id`, and only once
                self._outcomes.add(command.target, outcome, context.log_ms)
        return outcome

    def make_durable(self) -> int:
        """Fsync the applied state, and return the log index up to which it is durable. Does not wait for readers."""
        with self._write_lock:
            index = self.applied_index
        fsync_committed(self._path)  # without the lock, so that applying can continue
        self.durable_index = max(self.durable_index, index)
        return index

    def install(self, snapshot: Path) -> None:
        """Durably replace the catalog with `snapshot`, which must have passed `check_snapshot`.

        This is one transaction: readers, and the next start after a crash, see either the old catalog or the new one.
        Raises StoreError, leaving the catalog unchanged, if the snapshot is unreadable or not newer than the catalog.
        """
        with closing(open_catalog(snapshot)) as source, translate_errors(snapshot):
            (index,) = source.execute("SELECT log_index FROM applied").fetchone()
            deleted = count_deleted_versions(source)
            log_ms = counter(source, "log_ms")
        with self._write_lock:
            if index <= self.applied_index:
                raise StoreError(
                    f"cannot install the snapshot {snapshot.name}: it ends at log entry {index}, but the catalog has"
                    f" already applied entry {self.applied_index}"
                )
            if deleted != self.deleted_versions:  # the snapshot does not say whether versions expired or were purged
                self.last_purge = LogMoment(index, log_ms)
            self.last_revert = index
            replace_content(self._connection.connected(), snapshot)
            self._reload()
            self.reference_journal.skip_to(self.applied_index)
            with self._touched_lock:
                self._touched = set(range(PARTITION_COUNT))
            # Fsync now, since the caller may compact the log next. A checkpoint would have to wait for readers.
            fsync_committed(self._path)
            self.durable_index = self.applied_index

    def configuration(self) -> tuple[int, Configuration]:
        """Return the log index and content of the newest applied Raft configuration, or 0 and an empty one."""
        with self._write_lock, translate_errors(self._path):
            row = self._rows.get(VOTING, _ONLY_ROW)
        if row is None:
            return 0, Configuration()
        _, encoded, log_index = row
        return log_index, Configuration.decode(encoded)

    def place(self) -> SnapshotPlace:
        """Return the index and term of the last applied entry, with the Raft configuration in force there.

        Until the configuration first changes, the node that created the cluster is the only voter.
        """
        configuration_index, configuration = self.configuration()
        with self._write_lock, translate_errors(self._path):
            cluster = self._rows.get(CLUSTER, _ONLY_ROW)
        if not configuration_index and cluster is not None:
            _, _, founder, _ = cluster
            configuration = Configuration.of([founder])
        return SnapshotPlace(self.applied_index, self.applied_term, configuration, configuration_index)

    def close(self) -> None:
        """Wait for the current transaction, then close the file. Idempotent."""
        with self._write_lock, translate_errors(self._path):
            self._connection.close()
