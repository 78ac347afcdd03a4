"""Catalog snapshots: the whole catalog at one log index, in a single file that can be sent to another node.

A snapshot is a SQLite file with the catalog's schema. It contains all tables, the log position (index, term) and the
digest (a hash of all rows). It does not contain a node's local state: its identity, queues, log, and progress in
garbage collection.

Writing a snapshot blocks neither the applier nor readers. Installing one copies its pages into the open catalog in one
transaction, so a crash leaves no intermediate state. A snapshot that does not match its digest is rejected before
anything is changed.

The last part of this module restarts a lost cluster from a snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from dfs_core.autolock.disk_key import key_for
from dfs_core.autolock.encrypted_file import content_size
from dfs_core.catalog import schema
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_cluster import keep_snapshot
from dfs_core.catalog.apply_context import ApplyContext, Outcomes
from dfs_core.catalog.apply_rollback import first_version_after_gap, skip_versions
from dfs_core.catalog.folder_queries import count_upload_parts
from dfs_core.catalog.log import LogStore, open_log_for_writing
from dfs_core.catalog.query import count_deleted_versions, counter
from dfs_core.catalog.running_sum import RunningSum
from dfs_core.catalog.schema import References, Rows, check_rows, open_catalog, open_catalog_for_writing
from dfs_core.catalog.untrusted_snapshot import add_checksums
from dfs_core.db import portable
from dfs_core.db.connection import (
    SqliteConnection,
    copy_content,
    fsync_directory,
    snapshot,
    transaction,
    translate_errors,
)
from dfs_core.db.page_usage import page_usage
from dfs_core.db.rewrite import Rewrite
from dfs_core.encoding.commands import BeginGeneration, KeepSnapshot
from dfs_core.errors import IntegrityError, StoreError, StoreFull
from dfs_core.model.consensus.raft_types import Configuration, HardState, LogEntry, SnapshotPlace


@dataclass(frozen=True, slots=True)
class SnapshotInfo:
    """The log position, digest and file size of a catalog snapshot."""

    index: int
    term: int
    digest: bytes  # equals `Applier.digest` of every node that has applied the log up to `index`
    size_bytes: int  # of the file


@dataclass(frozen=True, slots=True)
class CatalogState(SnapshotInfo):
    """The state of a catalog at one log index. `size_bytes` is about the size that a snapshot of it would have."""

    log_ms: int
    deleted: int  # `CatalogReader.deleted_versions`
    files: int


def catalog_state(path: Path, folder_entries: RunningSum) -> CatalogState:
    """Read the state of a catalog, which may be in use. Raises StoreError if it cannot be read.

    `folder_entries` is the running count of a `CatalogReader`, which saves reading them all for each snapshot.
    """
    with closing(open_catalog(path)) as connection, translate_errors(path), snapshot(connection):
        return read_state(connection, path, folder_entries)


def read_state(connection: SqliteConnection, path: Path, folder_entries: RunningSum) -> CatalogState:
    """Return the state of the catalog at `path` within the caller's transaction."""
    info = _read_info(connection, path)
    size_bytes = page_usage(connection, path).used_bytes
    log_ms, deleted = counter(connection, "log_ms"), count_deleted_versions(connection)
    upload_parts, _ = count_upload_parts(connection)
    files = counter(connection, "keys") - folder_entries.of(connection, deleted) - upload_parts
    return CatalogState(info.index, info.term, info.digest, size_bytes, log_ms, deleted, files)


def write_snapshot(catalog: Path, target: Path) -> SnapshotInfo:
    """Durably write a snapshot of `catalog`, which may be in use, to `target`.

    To send the snapshot, give `target` a name from `portable_path`.

    An existing `target` is replaced. A crash may leave a partial file, so use a temporary name. Raises StoreFull if the
    disk is full and StoreError on other failures; `target` is then removed.
    """
    target.unlink(missing_ok=True)
    try:
        copy_content(catalog, target)
        fsync_directory(target.parent)
    except BaseException:
        target.unlink(missing_ok=True)
        raise
    return snapshot_info(target)


def snapshot_info(path: Path) -> SnapshotInfo:
    """Read a snapshot's position and digest without verifying its rows. Raises StoreError if it is not a snapshot."""
    with closing(open_catalog(path)) as connection:
        return _read_info(connection, path)


def check_snapshot(path: Path) -> SnapshotInfo:
    """Verify all rows of a snapshot, and return its position and digest. Adds page checksums if the file has none.

    Raises StoreError if it is damaged or does not match its digest.
    """
    try:
        add_checksums(path)
    except IntegrityError as error:
        raise StoreError(f"{path.name}: {error}") from error
    with closing(open_catalog(path)) as connection, translate_errors(path), snapshot(connection):
        info = _read_info(connection, path)
        check_rows(connection, path.name)
    return info


def snapshot_place(path: Path) -> SnapshotPlace:
    """Return a snapshot's log position and Raft configuration. Raises StoreError if it cannot be read."""
    with closing(open_catalog(path)) as connection, translate_errors(path):
        info = _read_info(connection, path)
        voting = connection.execute("SELECT configuration, log_index FROM voting").fetchone()
    configuration, since = (Configuration.decode(voting[0]), voting[1]) if voting else (Configuration(), 0)
    return SnapshotPlace(info.index, info.term, configuration, since)


def install_snapshot(source: Path, catalog: Path) -> SnapshotInfo:
    """Atomically and durably replace or create the catalog of a stopped node from the snapshot `source`.

    Raises StoreError, without changing anything, if the snapshot is damaged or not newer than the catalog.
    """
    info = check_snapshot(source)
    with closing(Applier(catalog)) as applier:
        applier.install(source)
    return info


def erase_deleted_rows(catalog: Path) -> None:
    """Erase what purged files have left in a catalog that was installed from a stored snapshot, and is not in use.

    The log segments of a snapshot replay purges, which only delete rows, even if the cluster has erased them since. If
    the disk has no room for a copy of the catalog, the work is left to the node's next erasure. Raises StoreError if
    the catalog cannot be written.
    """
    with closing(Applier(catalog)) as applier, suppress(StoreFull):
        applier.forget_refused_keys(applier.applied_index)
        with closing(Rewrite(applier.unused_space)) as rewrite:
            rewrite.advance()


def _read_info(connection: SqliteConnection, path: Path) -> SnapshotInfo:
    with translate_errors(path):
        index, term, digest = connection.execute("SELECT log_index, term, digest FROM applied").fetchone()
    size_bytes = content_size(path) if path.suffix == portable.SUFFIX and key_for(path) else path.stat().st_size
    return SnapshotInfo(index, term, digest, size_bytes)


# -- Restarting a lost cluster
#
# The log entries after the snapshot are lost, but surviving vaults may have seen their effects: later member lists and
# deletion records. The new log therefore starts far above every index that a survivor can have seen, so that no index
# has two meanings.
# Version numbers jump too (`apply_rollback`).
GAP = 10**9  # more entries than a log can receive in a day


def first_free_index(seen: int) -> int:
    """Return the log index at which a restored cluster continues, so that no index of the lost log is reused.

    It is the next multiple of GAP above `seen`, the highest index known from the lost log.
    """
    return (seen // GAP + 1) * GAP


def first_free_version(newest: int, begins: BeginGeneration) -> int:
    """Return the first version number to use after a recovery.

    It is above `newest`, and above all numbers that were used after earlier recoveries, so that none is used twice.
    """
    return first_version_after_gap(newest, begins.generation_id, begins.number)


def keep_restored_snapshot(catalog: Path, command: KeepSnapshot) -> None:
    """Register the snapshot from which `catalog`, which must not be in use, was restored.

    A snapshot cannot list itself, so its chunks would be garbage, although a full vault cannot store another one. It
    is registered as of the lost log: as an entry of the new log, it would count as taken after the restore. Raises
    Refused if the snapshot does not fit the catalog, and StoreError if the catalog cannot be written.
    """
    with (
        closing(open_catalog_for_writing(catalog, durable=True)) as connection,
        translate_errors(catalog),
        transaction(connection),
    ):
        rows = Rows(connection)
        # Another snapshot may have been registered while this one was being stored.
        rows.set_counter("snapshot", max(rows.counter("snapshot"), command.number - 1))
        context = ApplyContext(rows, References(rows), Outcomes(rows), command.taken_at + 1, rows.counter("log_ms"))
        keep_snapshot(context, command)
        context.references.flush()
        rows.finish(command.taken_at, rows.applied_term)


def move_catalog(
    catalog: Path, index: int, founder: bytes, begins: BeginGeneration, *, is_chosen: bool = False
) -> None:
    """Prepare a restored catalog, which must not be in use, for a new log that starts after `index`.

    `begins` is the command that records the recovery. `founder` becomes the only voter, so that a snapshot of this
    catalog never lists the lost nodes as voters. `is_chosen` means that the cluster's owner deliberately restored an
    older snapshot than the newest. Raises StoreError if the catalog cannot be written.
    """
    with (
        closing(open_catalog_for_writing(catalog, durable=True)) as connection,
        translate_errors(catalog),
        transaction(connection),
    ):
        rows = Rows(connection)
        rows.put(schema.VOTING, (1, Configuration.of([founder]).encode(), index))
        first = first_free_version(rows.counter("version"), begins)
        skip_versions(rows, first, schema.GIVEN_UP_BEFORE if is_chosen else schema.LOST_BEFORE)
        before = begins.number - 1
        if before and rows.get(schema.GENERATION, before) is None:  # the snapshot predates that generation
            rows.insert(schema.GENERATION, (before, bytes(16), 1, index))
        rows.finish(index, rows.applied_term)


def begin_log(path: Path, *, index: int, term: int, founder: bytes, entries: Sequence[LogEntry]) -> None:
    """Create a log that starts after `index` and `term`, with `founder` as the only voter, and write `entries` to it.

    `entries` must have a later term, in which `founder` is recorded as having voted for itself. Raises StoreError if
    the log cannot be created.
    """
    configuration = Configuration.of([founder])
    with closing(open_log_for_writing(path)) as connection, translate_errors(path), transaction(connection):
        connection.execute(
            "UPDATE cut SET first_index = ?, before_term = ?, configuration = ?",
            (index + 1, term, configuration.encode()),
        )
    with closing(LogStore(path)) as store:
        store.save(HardState(entries[-1].term, founder), entries)
