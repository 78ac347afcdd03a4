"""Catalog snapshots: the whole catalog at one log index, in one file, to be sent to another node.

A snapshot is a SQLite file with the catalog's schema. It contains all tables, the log position (index,
term) and the digest. It does not contain what a node stores for itself: identity, queues, fences and the log.

Writing one does not block the applier or readers. Installing copies its pages into the open catalog in one transaction,
so there is no intermediate state after a crash. A snapshot that does not match its digest is refused before anything is
changed.

The last part of this module restarts a lost cluster from a snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from dfs_core.catalog import log, schema
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.schema import Rows, check_rows, open_catalog
from dfs_core.catalog.untrusted_snapshot import add_checksums
from dfs_core.db.connection import (
    Connection,
    copy_content,
    open_writable,
    snapshot,
    sync_folder,
    transaction,
    translated,
)
from dfs_core.encoding.commands import BeginGeneration
from dfs_core.errors import IntegrityError, StoreError
from dfs_core.model.raft_types import Configuration, HardState, LogEntry, SnapshotPlace


@dataclass(frozen=True, slots=True)
class SnapshotFacts:
    """A snapshot's log position, digest and size."""

    index: int
    term: int
    digest: bytes  # equals `Applier.digest` of every node that has applied the log up to `index`
    size_bytes: int  # of the file


def write_snapshot(catalog: Path, target: Path) -> SnapshotFacts:
    """Write a snapshot of `catalog`, which may be in use, to `target`. On disk when this returns.

    An existing `target` is replaced. A crash may leave a partial file, so use a temporary name. StoreFull, StoreError:
    nothing is left.
    """
    target.unlink(missing_ok=True)
    try:
        copy_content(catalog, target)
        sync_folder(target.parent)
    except BaseException:
        target.unlink(missing_ok=True)
        raise
    return snapshot_facts(target)


def snapshot_facts(path: Path) -> SnapshotFacts:
    """Read a snapshot's position and digest, without checking its rows. StoreError: it is no snapshot."""
    with closing(open_catalog(path)) as connection:
        return _facts(connection, path)


def check_snapshot(path: Path) -> SnapshotFacts:
    """As `snapshot_facts`, after checking all rows. The file gets checksums if it has none.

    StoreError: it is damaged or does not match its digest.
    """
    try:
        add_checksums(path)
    except IntegrityError as error:
        raise StoreError(f"{path.name}: {error}") from error
    with closing(open_catalog(path)) as connection, translated(path), snapshot(connection):
        facts = _facts(connection, path)
        check_rows(connection, path.name)
    return facts


def snapshot_place(path: Path) -> SnapshotPlace:
    """A snapshot's log position and configuration, for the Raft core. StoreError."""
    with closing(open_catalog(path)) as connection, translated(path):
        facts = _facts(connection, path)
        voting = connection.execute("SELECT configuration, log_index FROM voting").fetchone()
    configuration, since = (Configuration.decode(voting[0]), voting[1]) if voting else (Configuration(), 0)
    return SnapshotPlace(facts.index, facts.term, configuration, since)


def install_snapshot(source: Path, catalog: Path) -> SnapshotFacts:
    """Replace the catalog of a node that is not running by the snapshot `source`, or create it.

    Atomic, and on disk when this returns. StoreError: the snapshot is damaged or older than the catalog; nothing was
    changed.
    """
    facts = check_snapshot(source)
    with closing(Applier(catalog)) as applier:
        applier.install(source)
    return facts


def _facts(connection: Connection, path: Path) -> SnapshotFacts:
    with translated(path):
        index, term, digest = connection.execute("SELECT log_index, term, digest FROM applied").fetchone()
    return SnapshotFacts(index, term, digest, path.stat().st_size)


# -- Restarting a lost cluster
#
# The log entries after the snapshot are lost, but surviving vaults may know of their effects: later member lists and
# verdicts. The new log therefore starts far above every index that a survivor can have seen, so that no index has two
# meanings.
#
# Clients remember numbers of versions and take equal ones for equal contents, so these jump, too. Counters note which
# ones were lost (`schema.LOST_BEFORE`). A part of the jump is random, because somebody may restore the same state twice
# without any node that knows of the first time. Programs read JSON numbers up to 2^53 exactly: 900,000 jumps.
GAP = 10**9  # more entries than a log can get in a day
VERSIONS_GAP = 10 * GAP


def first_free_index(seen: int) -> int:
    """The log index for the restored catalog: the next multiple of GAP above `seen`."""
    return (seen // GAP + 1) * GAP


def first_free_version(newest: int, begins: BeginGeneration) -> int:
    """The first version number of a generation, above `newest` and all that earlier generations gave out."""
    jumps = max(begins.number, newest // VERSIONS_GAP + 1)
    return jumps * VERSIONS_GAP + int.from_bytes(begins.generation_id) % (VERSIONS_GAP - GAP)


def move_catalog(
    catalog: Path, index: int, founder: bytes, begins: BeginGeneration, *, is_chosen: bool = False
) -> None:
    """Prepare a catalog that is not in use for a log that `begins` after `index`, with `founder` as only voter.

    `is_chosen`: the owner has given up later states. StoreError.
    A snapshot of this catalog never lists the lost nodes as voters.
    """
    with (
        closing(
            open_writable(
                catalog,
                marker=schema.MARKER,
                schema_version=schema.SCHEMA_VERSION,
                schema=schema.SCHEMA,
                synced=True,
                page_bytes=schema.PAGE_BYTES,
                newest_version=schema.NEWEST_VERSION,
            )
        ) as connection,
        translated(catalog),
        transaction(connection),
    ):
        rows = Rows(connection)
        rows.put(schema.VOTING, (1, Configuration.of([founder]).encode(), index))
        newest = rows.counter("version")
        first = first_free_version(newest, begins)
        rows.set_counter(f"{schema.GIVEN_UP_BEFORE if is_chosen else schema.LOST_BEFORE}{first}", newest + 1)
        rows.set_counter("version", first - 1)
        before = begins.number - 1
        if before and rows.get(schema.GENERATION, before) is None:  # the restored state is older
            rows.insert(schema.GENERATION, (before, bytes(16), 1, index))
        rows.finish(index, rows.applied_term)


def begin_log(path: Path, *, index: int, term: int, founder: bytes, entries: Sequence[LogEntry]) -> None:
    """Create a log that starts after `index` and `term`, with `founder` as only voter, and write `entries` to it.

    `entries` have a later term, in which the founder has voted for itself. StoreError: there is a log already.
    """
    configuration = Configuration.of([founder])
    with (
        closing(
            open_writable(path, marker=log.MARKER, schema_version=log.SCHEMA_VERSION, schema=log.SCHEMA, synced=True)
        ) as connection,
        translated(path),
        transaction(connection),
    ):
        connection.execute(
            "UPDATE cut SET first_index = ?, before_term = ?, configuration = ?",
            (index + 1, term, configuration.encode()),
        )
    with closing(LogStore(path)) as store:
        store.save(HardState(entries[-1].term, founder), entries)
