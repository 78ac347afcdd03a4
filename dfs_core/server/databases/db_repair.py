"""Rebuild a node's damaged databases. A repair is an ordinary restart with the damaged file out of the way.

Code that detects damage raises FileDamaged. The node then shuts down, `quarantine_database` moves the file to
quarantine/, and the node starts again in the same process. Every start recreates the databases that are missing:

    state.sqlite     `NodeState` restores it from its backup; peers and audits supply the rest
    objects.sqlite   rebuilt by listing the chunks in object storage
    held.sqlite      starts empty, so chunks under the vault's deletion hold count as stored again
    catalog.sqlite   rebuilt from the log if that has all entries; otherwise from a snapshot of another full node, or,
                     failing that, from the newest snapshot that was stored as chunks (`CatalogRenewal`)
    log.sqlite       begins after the catalog's last entry. The node may have acknowledged entries that are now lost;
                     `model.consensus.raft` describes what it must not do until it has them again. A node that is the
                     only voter salvages the entries that are still readable in the damaged log

A repair can therefore be interrupted at any point, and a deleted file is handled like a damaged one.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.log_salvage import readable_entries
from dfs_core.catalog.snapshot import GAP, SnapshotInfo
from dfs_core.clock import Clock
from dfs_core.db.connection import damage_listeners, damaged_files
from dfs_core.disk import presence
from dfs_core.errors import DfsError, FileDamaged, StoreError
from dfs_core.model.consensus.raft_types import (
    CONFIGURATION,
    TERM_JUMP_MAX,
    TERMS_SKIPPED,
    Configuration,
    LogEntry,
    SnapshotPlace,
    SnapshotWanted,
)
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FORCE_AGAIN, REJOIN_AS_NEW_NODE, explained
from dfs_core.problems.node_kinds import CATALOG_MISSING
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.replication.log.snapshots import INCOMING_NAME, SnapshotTransfer, finish_incoming, install_incoming
from dfs_core.server.config import OBJECTS_NAME
from dfs_core.server.node_facts import LogFacts
from dfs_core.store.hold.deletion_hold_index import HELD_NAME

_log = logging.getLogger(__name__)

LOG_NAME, CATALOG_NAME, STATE_NAME = "log.sqlite", "catalog.sqlite", "state.sqlite"
NEXT_LOG_NAME = "log.next.sqlite"  # left by an unfinished `recovery force-quorum`
_REBUILDABLE = (STATE_NAME, LOG_NAME, CATALOG_NAME, OBJECTS_NAME, HELD_NAME)
POLL_INTERVAL_S, RETRY_S = 0.5, 1.0
REPLY_S = 0.25  # lets the request that has hit damage send its error, before the node stops
REPAIRS_MAX, REPAIRS_WINDOW_S = 5, 3600.0


class CatalogMissing(Exception):
    """Raised when this node cannot rebuild its catalog and must fetch it from another full node.

    The fetched catalog must include the log entry `index`, whose term is `entry_term`.
    """

    def __init__(self, index: int, term: int, entry_term: int = 0) -> None:
        """`term` is the newest Raft term in this node's log. `index` and `entry_term` identify the entry that the
        fetched catalog must include.
        """
        super().__init__(index)
        self.index, self.term, self.entry_term = index, term, entry_term


class RestartRequired(Exception):
    """Raised when the missing catalog has been fetched, so that the node restarts normally."""

    def prepare(self, data_dir: Path) -> None:
        """Change the data directory of the stopped node before it restarts. Does nothing, except in a subclass."""


def restart_cause(error: BaseException) -> FileDamaged | RestartRequired | None:
    """Return the error that requires a restart of the node: `error` itself, or one inside it if it is a group.

    Returns None if there is no such error.
    """
    if isinstance(error, FileDamaged | RestartRequired):
        return error
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(restart_cause, error.exceptions)), None)
    return None


class DatabaseRepairs:
    """Prepares database repairs and limits their rate, so that a node with a failing disk does not restart
    endlessly.
    """

    def __init__(self, data_dir: Path, now: Callable[[], float] = time.monotonic) -> None:
        self._data_dir, self._now = data_dir, now
        self._repaired_at: list[float] = []

    def prepare(self, cause: FileDamaged | RestartRequired) -> None:
        """Quarantine the damaged database, so that the next start rebuilds it. Does blocking I/O.

        The node must be stopped. A RestartRequired makes its own preparations instead. Raises `cause` if the damaged
        file cannot be rebuilt by a restart, and StoreError if there were too many repairs within an hour.
        """
        if isinstance(cause, RestartRequired):
            cause.prepare(self._data_dir)
            return
        path = Path(cause.path)
        now = self._now()
        self._repaired_at = [at for at in self._repaired_at if now - at < REPAIRS_WINDOW_S]
        if path.parent != self._data_dir or path.name not in (*_REBUILDABLE, INCOMING_NAME):
            raise cause
        if len(self._repaired_at) >= REPAIRS_MAX:
            problem = (
                f"{cause}. This node's databases were damaged {REPAIRS_MAX + 1} times within an hour, so the disk is"
                " failing. Replace it"
            )
            raise StoreError(explained(problem, REJOIN_AS_NEW_NODE())) from cause
        self._repaired_at.append(now)
        _log.warning("%s. The node moves the file to quarantine/ and restarts with a new one", cause)
        quarantine_database(path)
        # This snapshot was verified earlier, so the damage may be in the catalog that it was to replace.
        if path.name == INCOMING_NAME:
            quarantine_database(self._data_dir / CATALOG_NAME)


def quarantine_database(path: Path) -> None:
    """Move a database and its companion files, such as its WAL, to quarantine/."""
    quarantine = path.parent / "quarantine"
    quarantine.mkdir(mode=0o700, exist_ok=True)
    now = time.time_ns()
    # The database goes first, because SQLite deletes a WAL that has none.
    for file in sorted(presence.matching(path.parent, f"{path.name}*")):
        file.replace(quarantine / f"{file.name}.{now:x}")
    damaged_files.pop(str(path), None)


def quarantined_databases(data_dir: Path) -> list[Path]:
    """Return the files in quarantine/ that may contain the names of files. Does blocking I/O."""
    names = (LOG_NAME, CATALOG_NAME, STATE_NAME, INCOMING_NAME)
    return [path for name in names for path in presence.matching(data_dir / "quarantine", f"{name}*")]


async def watch_for_damage(data_dir: Path, clock: Clock) -> None:
    """Wait until damage is detected in one of this node's databases, then raise the FileDamaged that reported it."""
    paths = [str(data_dir / name) for name in _REBUILDABLE]
    detected = asyncio.Event()
    listener = partial(asyncio.get_running_loop().call_soon_threadsafe, detected.set)
    damage_listeners.append(listener)
    try:
        while True:
            for path in paths:
                if path in damaged_files:
                    raise damaged_files[path]
            await detected.wait()
            detected.clear()
            await clock.sleep(REPLY_S)
    finally:
        damage_listeners.remove(listener)


def open_log_and_catalog(
    data_dir: Path, full_nodes: Collection[NodeId], starts: StartCounter
) -> tuple[LogStore, Applier]:
    """Open the log and the catalog, and recreate either one if it is missing.

    `full_nodes` are all nodes that may be voters. Raises CatalogMissing if the catalog must be fetched from another
    node, FileDamaged if a file is damaged, and StoreError if the disk fails or a forced recovery was interrupted.
    """
    if presence.exists(data_dir / NEXT_LOG_NAME):  # the catalog may already belong to the new log
        raise StoreError(explained("a forced recovery was interrupted on this node", FORCE_AGAIN()))
    applier = Applier(data_dir / CATALOG_NAME)
    log: LogStore | None = None
    try:
        if is_new := not presence.exists(data_dir / LOG_NAME):
            install_incoming(data_dir, applier)
            if not applier.applied_index:
                starts.begin()
                raise CatalogMissing(1, 0)
            _begin_log(data_dir / LOG_NAME, applier, full_nodes)
        log = LogStore(data_dir / LOG_NAME)
        if not is_new:
            starts.check(log, full_nodes)
        starts.begin(log)
        finish_incoming(data_dir, log, applier)
        applier.unused_space.convert()
        log.unused_space.convert()
        if applier.applied_index < log.first_index - 1:
            raise CatalogMissing(log.first_index - 1, log.term, log.before_term)
    except BaseException:
        applier.close()
        if log is not None:
            log.close()
        raise
    return log, applier


def _begin_log(path: Path, applier: Applier, full_nodes: Collection[NodeId]) -> None:
    place = applier.place()
    voters = {*place.configuration.voters, *(node.digest for node in full_nodes)}
    entries = _salvage_entries(path, place) if len(voters) == 1 else []
    for number, entry in enumerate(entries):
        added = set(Configuration.decode(entry.data).voters) - voters if entry.kind == CONFIGURATION else set()
        if added:  # other voters joined here, so they have the later entries too
            voters |= added
            entries = entries[:number]
            break
    with closing(LogStore(path)) as log:
        # A far higher term is itself damaged.
        used = log.lost_term if log.lost_term < place.term + TERM_JUMP_MAX // 2 else 0
        log.begin_after_loss(place, max(place.term, used) + TERMS_SKIPPED, voters, entries)
    _log.warning("the Raft log was recreated and begins after entry %d", place.index)
    if len(voters) > 1:
        _log.warning("this node does not vote until it has caught up with the leader's log")
    else:
        _log.warning(
            "%d entries that the catalog lacked were salvaged from the damaged log; any others are lost", len(entries)
        )


def _salvage_entries(path: Path, place: SnapshotPlace) -> list[LogEntry]:
    """Return the entries after the log position `place` that are still readable in a quarantined, damaged log.

    If several logs are in quarantine, the one with the newest last entry is used.
    """
    found: list[LogEntry] = []
    for log in presence.matching(path.parent / "quarantine", f"{path.name}.*"):
        try:
            more = readable_entries(log, log.with_name(f"{path.name}-wal{log.suffix}"), place.index, place.term)
        except OSError as error:
            _log.warning("%s cannot be read: %s", log, error)
            continue
        found = max(found, more, key=lambda entries: (entries[-1].term, entries[-1].index) if entries else (0, 0))
    return found


class CatalogRenewal:
    """Fetches a catalog for a full node that has lost its own.

    Until that succeeds, the node has no log and handles only the requests that a vault handles.
    """

    def __init__(
        self,
        context: NodeContext,
        data_dir: Path,
        wanted: CatalogMissing,
        rescue: Callable[[Path], Awaitable[SnapshotInfo]],
    ) -> None:
        """`rescue(path)` rebuilds the newest catalog snapshot from the cluster's chunks and writes it to `path`.

        It raises a DfsError if it fails.
        """
        self._context, self._data_dir, self._wanted, self._rescue = context, data_dir, wanted, rescue
        self._transfer = SnapshotTransfer(data_dir, context.peers)
        self._failure = "no other full node can be reached"
        self.awaited = wanted.index
        self.term, self.last_index = wanted.term, 0  # this object stands in for the log in HELLO

    def is_whole(self) -> bool:
        """Return False: the node has no complete log. This object stands in for the log (`LogStore.is_whole`)."""
        return False

    def facts(self) -> LogFacts:
        return LogFacts(awaited_index=self._wanted.index)

    def problems(self) -> list[Problem]:
        """Return the problem that this node is waiting for a catalog, with the reason for the last failure."""
        fact = "this node is fetching its catalog from another full node and cannot serve requests about files"
        return [CATALOG_MISSING(f"{fact}: {self._failure}")]

    async def run(self) -> None:
        """Try to fetch the catalog until that succeeds, then raise RestartRequired."""
        while not self._context.members.revision:  # a provisional member list (`members/abandoned_log.py`)
            await self._context.clock.sleep(POLL_INTERVAL_S)
        while True:
            # A catalog from before the newest forced recovery belongs to a log that was abandoned.
            index = self.awaited = max(self._wanted.index, self._context.members.revision // GAP * GAP)
            term = self._wanted.entry_term if index == self._wanted.index else 0
            members = self._context.members.layout.members
            others = [each.node for each in members if each.holds_secrets and each.node != self._context.node]
            alive = self._context.peers.alive()
            for node in sorted(alive.intersection(others)):
                await self._try(node.short, self._transfer.fetch(SnapshotWanted(node.digest, index, term)))
            if alive.issuperset(others):  # every other full node lacks the entries that this node has compacted
                await self._try("the stored chunks", self._from_chunks())
            await self._context.clock.sleep(RETRY_S)

    async def _try(self, source: str, fetching: Coroutine[Any, Any, object]) -> None:
        try:
            await fetching
        except DfsError as error:
            self._failure = f"{source}: {error}"
            _log.warning("could not fetch the catalog from %s: %s", source, error)
        else:
            raise RestartRequired(f"the catalog was fetched from {source}")

    async def _from_chunks(self) -> None:
        path = self._data_dir / "tmp/rescued.sqlite"
        snapshot = await self._rescue(path)
        if snapshot.index < self.awaited:
            raise StoreError(
                f"the newest snapshot is too old to rebuild the catalog: it ends at log entry {snapshot.index}, but"
                f" the log begins after entry {self.awaited}. 'dfs-core recovery restore' restores the state of"
                " that snapshot"
            )
        await asyncio.to_thread(path.replace, self._data_dir / INCOMING_NAME)
