"""Applies committed log entries to the catalog. Every full node gets the same rows from the same entries.

An entry contains one Batch: the elapsed log time, then commands in order. A command whose id was applied or voided
before returns its first outcome again. Otherwise it is executed, or refused with a reason and without any change, and
its outcome is stored. A command that is proposed twice, by a client that retries or by two leaders, is thus applied
once.

**Determinism.** The outcome depends only on the rows and on the entry's index and log time: no clock, no randomness, no
hash order, no floats, no locale, and nothing that differs between releases of Python or SQLite. docs/catalog.md lists
the rules. How entries are grouped into transactions does not matter either.

**Crashes.** A run of entries is one transaction, which includes the log position (index, term) and the digest.
`synchronous=NORMAL` is enough: the entries are in the log, so after a power cut this node applies the last ones again.

**Failures.** An entry that cannot be decoded, a command that this release does not know, and every unexpected exception
raise CatalogHalted, and nothing of the run is applied. Skipping the entry would make this node's catalog differ for
ever. After StoreFull, the same run can be applied again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from dfs_core.catalog import apply_cluster, apply_files, apply_gc, apply_object_lock, content_index, folder_copies
from dfs_core.catalog import apply_cluster as apply_objects
from dfs_core.catalog import apply_cluster as apply_recovery
from dfs_core.catalog.apply_context import VOID, Applied, Outcomes, Step
from dfs_core.catalog.schema import (
    CHECKPOINT_PAGES,
    CLUSTER,
    FOLDER_INDEX,
    MARKER,
    NEWEST_VERSION,
    PAGE_BYTES,
    SCHEMA,
    SCHEMA_VERSION,
    VOTING,
    References,
    Rows,
    open_catalog,
)
from dfs_core.db.connection import open_writable, replace_content, sync_committed, transaction, translated
from dfs_core.encoding.commands import (
    Abandon,
    Admit,
    AnyCommand,
    BeginGeneration,
    Commit,
    Condemn,
    ConfirmSheet,
    DropSnapshot,
    EndVersion,
    Expire,
    Forget,
    Found,
    GrantAccess,
    KeepSnapshot,
    LiftHold,
    LockVersion,
    MarkRemoved,
    Outcome,
    PlaceOnVaults,
    RaiseLevel,
    Recount,
    Refer,
    Remove,
    RevokeAccess,
    SecretEpoch,
    SetCopies,
    SetMember,
    SetPresence,
    SetSetting,
    Settle,
    Tick,
    decode_batch,
    decode_command,
)
from dfs_core.errors import CatalogHalted, ChunksCondemned, Refused, RemoteProtocolError, StoreError, StoreFull
from dfs_core.limits import MIB
from dfs_core.model.ids import BUCKET_COUNT
from dfs_core.model.raft_types import COMMAND, CONFIGURATION, NOOP, Configuration, LogEntry, SnapshotPlace

__all__ = ["Applied", "Applier"]

ELAPSED_MS_MAX = 60_000
CONDEMNED_REASONS = ("condemned", "stale")
COMPARED_EVERY = 1024  # entries
SHORT_BYTES = 64 * 1024  # of entries that are applied within some milliseconds
DIGESTS_KEPT = 256
CACHE_BYTES = 8 * MIB  # SQLite's page cache; eight times as much saves no time that can be measured

_CARRY_OUT: dict[type[Any], Callable[[Step, Any], Outcome]] = {
    Found: apply_cluster.found,
    Admit: apply_cluster.admit,
    SetMember: apply_cluster.set_member,
    SetSetting: apply_cluster.set_setting,
    Refer: apply_files.refer,
    Abandon: apply_files.abandon,
    Commit: apply_files.commit,
    Remove: apply_files.remove,
    Expire: apply_files.expire,
    Condemn: apply_gc.condemn,
    Forget: apply_gc.forget,
    SecretEpoch: apply_recovery.secret_epoch,
    ConfirmSheet: apply_recovery.confirm_sheet,
    KeepSnapshot: apply_recovery.keep_snapshot,
    DropSnapshot: apply_recovery.drop_snapshot,
    BeginGeneration: apply_gc.begin_generation,
    LiftHold: apply_gc.lift_hold,
    RaiseLevel: apply_cluster.raise_level,
    PlaceOnVaults: apply_cluster.place_on_vaults,
    SetPresence: apply_cluster.set_presence,
    GrantAccess: apply_objects.grant_access,
    RevokeAccess: apply_objects.revoke_access,
    EndVersion: apply_objects.end_one_version,
    MarkRemoved: apply_object_lock.mark_removed,
    LockVersion: apply_object_lock.lock_version,
    SetCopies: folder_copies.set_copies,
    Recount: folder_copies.recount,
}


class Applier:
    """The only writer of a node's catalog. All methods block; call them from any thread, one at a time.

    `applied_index`, `applied_term`, `condemned_at` (index of the newest verdict), `horizon` (verdicts up to this index
    are forgotten), `chooses_copies` (whether any folder has a number of copies of its own) and `digest` describe the
    last committed run and may be read from any thread.
    """

    def __init__(self, path: Path | str) -> None:
        """Open the catalog at `path`, or create it. StoreError: it cannot be used."""
        self._path = Path(path)
        self._applying, self._telling = threading.Lock(), threading.Lock()
        self._touched: set[int] = set()
        self._digests: dict[int, bytes] = {}
        self._wal_pages = 0
        self._results: list[Applied] = []  # not returned yet
        self.last_compared = (0, b"")  # the digest at the last regular index
        self._connection = open_writable(
            self._path,
            marker=MARKER,
            schema_version=SCHEMA_VERSION,
            schema=SCHEMA,
            synced=False,
            page_bytes=PAGE_BYTES,
            newest_version=NEWEST_VERSION,
        )
        with translated(self._path):
            self._connection.execute(f"PRAGMA cache_size = -{CACHE_BYTES // 1024}")
            self._connection.set_wal_hook(self._committed)  # instead of SQLite's own, which would checkpoint at once
            self._connection.execute(f"PRAGMA journal_size_limit = {CHECKPOINT_PAGES * PAGE_BYTES}")
        self._begin_anew()
        self.durable_index = self.applied_index  # opening has synced what was there

    def _begin_anew(self) -> None:
        """Load the state from the file, after opening it and after a rollback."""
        with translated(self._path):
            self._connection.execute(FOLDER_INDEX)
            content_index.prepare(self._connection)
            self._rows = Rows(self._connection)
            self._references = References(self._rows)
            self._outcomes = Outcomes(self._rows)
            self._newest = content_index.Newest(self._rows)
        self._founded = False  # not looked for yet; a cluster that was founded stays so
        self._tell()

    def _tell(self) -> None:
        # Before `applied_index`: a reader that sees the new index must also see its verdicts.
        self.condemned_at, self.horizon = self._rows.counter("condemned_at"), self._rows.counter("horizon")
        self.chooses_copies = self._rows.counter("folder_copies") + self._rows.counter("chunk_copies") > 0
        self.applied_index, self.applied_term = self._rows.applied_index, self._rows.applied_term
        self.digest = self._rows.digest
        self._digests[self.applied_index] = self.digest
        while len(self._digests) > DIGESTS_KEPT:
            del self._digests[next(iter(self._digests))]
        if not self.applied_index % COMPARED_EVERY:
            self.last_compared = (self.applied_index, self.digest)
        with self._telling:
            self._touched |= self._references.touched
            self._references.touched.clear()

    def digest_at(self, index: int) -> bytes | None:
        """The digest after entry `index`, if this node has stopped there lately."""
        compared, digest = self.last_compared
        return digest if compared == index and digest else self._digests.get(index)

    def take_touched(self) -> set[int]:
        """The buckets whose references changed since the last call, or since the start.

        Changes by an earlier start are not included, so the caller begins with all buckets.
        """
        with self._telling:
            touched, self._touched = self._touched, set()
        return touched

    def _committed(self, _: object, __: str, pages: int) -> int:
        self._wal_pages = pages
        return 0

    def is_short(self, entries: Sequence[LogEntry]) -> bool:
        """Whether applying these takes a moment only, and waits neither for the disk nor for another thread."""
        return (
            self._wal_pages < CHECKPOINT_PAGES
            and not self._applying.locked()
            and sum(entry.size_bytes for entry in entries) <= SHORT_BYTES
        )

    def _checkpoint(self) -> None:
        """Copy the write-ahead log to the file, and sync both, if it has grown long."""
        if self._wal_pages >= CHECKPOINT_PAGES:
            with suppress(StoreFull), translated(self._path):
                self._connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
            self._wal_pages = 0  # with a reader in the way, the next commit tells

    def apply(self, entries: Sequence[LogEntry]) -> list[Applied]:
        """Apply committed entries.

        Entries up to `applied_index` are skipped; the others must follow it without a gap. Returns the commands of the
        new entries with their outcomes, in order. CatalogHalted: stop the node (see the module docstring). StoreFull,
        FileDamaged, StoreError: the file could not be written.

        A transaction ends where all nodes compare their digests. If a later one raises, the results of the earlier ones
        are returned by the next call.
        """
        while entries:
            count = COMPARED_EVERY - (entries[0].index - 1) % COMPARED_EVERY
            run, entries = (entries, ()) if len(entries) <= count else (entries[:count], entries[count:])
            self._results += self._apply_run(run)
        results, self._results = self._results, []
        return results

    def _apply_run(self, entries: Sequence[LogEntry]) -> list[Applied]:
        results: list[Applied] = []
        with self._applying:
            self._checkpoint()
            self._apply_in_run(entries, results)
        self._tell()
        return results

    def _apply_in_run(self, entries: Sequence[LogEntry], results: list[Applied]) -> None:
        with self._run():
            index, term = self.applied_index, self.applied_term
            for entry in entries:
                if entry.index <= index:
                    self._check_known(entry)
                    continue
                if entry.index != index + 1:
                    raise ValueError(f"entry {entry.index} does not follow {index}")
                index, term = entry.index, entry.term
                self._apply_entry(entry, results)
            if index != self.applied_index:
                self._references.flush()
                self._rows.finish(index, term)
                self._newest.add_if_many()

    @contextmanager
    def _run(self) -> Iterator[None]:
        try:
            with translated(self._path), transaction(self._connection):
                yield
        except BaseException:
            self._begin_anew()
            raise

    def _check_known(self, entry: LogEntry) -> None:
        if entry.index == self.applied_index and entry.term != self.applied_term:
            raise CatalogHalted(
                entry.index, f"it was applied with term {self.applied_term} and comes again with term {entry.term}"
            )

    def _apply_entry(self, entry: LogEntry, results: list[Applied]) -> None:
        if entry.kind == NOOP:
            return
        if entry.kind == CONFIGURATION:  # stored so that a snapshot contains the voters
            self._rows.put(VOTING, (1, entry.data, entry.index))
            return
        if entry.kind != COMMAND:
            raise CatalogHalted(entry.index, f"entries of kind {entry.kind} are not known")
        try:
            batch = decode_batch(entry.data)
            commands = [decode_command(data) for data in batch.commands]
        except RemoteProtocolError as error:
            raise CatalogHalted(entry.index, str(error)) from error
        log_ms = self._rows.count("log_ms", min(max(batch.elapsed_ms, 0), ELAPSED_MS_MAX))
        for command in commands:
            step = Step(self._rows, self._references, self._outcomes, entry.index, log_ms)
            outcome = self._outcomes.find(command.id)
            if outcome is None:
                outcome = self._carry_out(step, command)
                if self._is_remembered(command, outcome):
                    self._outcomes.add(command.id, outcome, log_ms)
            results.append(Applied(entry.index, command.id, outcome, tuple(step.changes)))
        self._outcomes.forget(log_ms)

    @staticmethod
    def _is_remembered(command: AnyCommand, outcome: Outcome) -> bool:
        """Whether the outcome needs a row.

        A successful commit does not: `Outcomes.find` reads the version that it made. Nor does a commit or refer that
        was refused because of condemned chunks: the same command is proposed again after the holders were asked again.
        """
        if isinstance(command, Commit) and not outcome.reason:
            return command.id != command.version_id
        return not (isinstance(command, Commit | Refer) and outcome.reason in CONDEMNED_REASONS)

    def _carry_out(self, step: Step, command: AnyCommand) -> Outcome:
        if isinstance(command, Tick):
            return step.applied()
        if isinstance(command, Settle):
            return self._settle(step, command)
        writes = self._rows.writes
        try:
            if not self._founded and not isinstance(command, Found):
                self._founded = self._rows.get(CLUSTER, 1) is not None
                if not self._founded:
                    raise Refused("unfounded", "this log has not founded a cluster yet")
            return _CARRY_OUT[type(command)](step, command)
        except Refused as refused:
            assert self._rows.writes == writes and not step.changes, "a refused command has changed something"
            addresses = refused.addresses if isinstance(refused, ChunksCondemned) else []
            return Outcome(refused.reason, str(refused), 0, step.index, bytes.fromhex("".join(addresses)))

    def _settle(self, step: Step, command: Settle) -> Outcome:
        """The outcome of the target command. If it has none, it is voided and can never be applied."""
        outcome = self._outcomes.find(command.target)
        if outcome is None:
            outcome = Outcome(reason=VOID, text="the command was not applied and never will be", revision=step.index)
            if command.target != command.id:
                self._outcomes.add(command.target, outcome, step.log_ms)
        return outcome

    def make_durable(self) -> int:
        """Sync the applied state to disk, and return its log index. Does not wait for readers."""
        with self._applying:
            index = self.applied_index
        sync_committed(self._path)  # entries are applied meanwhile
        self.durable_index = max(self.durable_index, index)
        return index

    def install(self, snapshot: Path) -> None:
        """Replace the catalog by `snapshot`, which `catalog.snapshot` has checked. On disk when this returns.

        One transaction: readers, and the next start after a crash, see either the old catalog or the new one.
        StoreError: the snapshot is not newer than the catalog, which stays as it is, or cannot be read.
        """
        with closing(open_catalog(snapshot)) as source, translated(snapshot):
            (index,) = source.execute("SELECT log_index FROM applied").fetchone()
        with self._applying:
            if index <= self.applied_index:
                raise StoreError(f"{snapshot.name} ends at {index}, and {self.applied_index} is applied here")
            replace_content(self._connection, snapshot)
            self._begin_anew()
            with self._telling:
                self._touched = set(range(BUCKET_COUNT))
            # Not a checkpoint, which would wait for readers: the caller may compact the log next.
            sync_committed(self._path)
            self.durable_index = self.applied_index

    def configuration(self) -> tuple[int, Configuration]:
        """The newest applied configuration and the index of its entry; an empty one and 0 if there is none."""
        with self._applying, translated(self._path):
            row = self._rows.get(VOTING, 1)
        return (row[2], Configuration.decode(row[1])) if row else (0, Configuration())

    def place(self) -> SnapshotPlace:
        """The last applied entry, and the configuration there. Before the first change, only the founder votes."""
        since, configuration = self.configuration()
        with self._applying, translated(self._path):
            cluster = self._rows.get(CLUSTER, 1)
        if not since and cluster is not None:
            configuration = Configuration.of([cluster[2]])
        return SnapshotPlace(self.applied_index, self.applied_term, configuration, since)

    def close(self) -> None:
        """Close the file after the current run. Idempotent."""
        with self._applying, translated(self._path):
            self._connection.close()
