"""Makes the databases of a node again after damage. A repair is a start.

Whoever meets damage raises FileDamaged. The node then closes, `set_aside` moves the file to quarantine/, and the node
starts again in the same process. Every start makes what is missing:

    state.sqlite     by `NodeState` from its copy; peers and audits tell the rest
    objects.sqlite   from a list of the chunks in object storage
    held.sqlite      empty: what the vault holds counts as stored again
    catalog.sqlite   from the log, if that has all entries; else from a snapshot of another full node, or without one
                     from the newest one that was stored as chunks (`CatalogRenewal`)
    log.sqlite       begins after the catalog's last entry. The node may have acknowledged entries that are lost now;
                     `model.raft` says what it must not do until it has them again. A node that votes alone takes over
                     what can still be read in the damaged log

So a repair can be interrupted anywhere, and a deleted file is the same case as a damaged one.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine
from contextlib import closing
from pathlib import Path
from typing import Any

from dfs_core.advice import BEGIN_ANEW, FORCE_AGAIN, advised
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.log_salvage import readable_entries
from dfs_core.catalog.snapshot import SnapshotFacts
from dfs_core.clock import Clock
from dfs_core.db.connection import met_damaged
from dfs_core.errors import DfsError, FileDamaged, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.raft_types import (
    CONFIGURATION,
    TERM_JUMP_MAX,
    TERMS_SKIPPED,
    Configuration,
    LogEntry,
    SnapshotPlace,
    SnapshotWanted,
)
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.log.snapshots import INCOMING_NAME, SnapshotTransfer, finish_incoming, install_incoming
from dfs_core.replication.log.start_counter import StartCounter
from dfs_core.server.config import OBJECTS_NAME
from dfs_core.store.deletion_hold_index import HELD_NAME

_log = logging.getLogger(__name__)

LOG_NAME, CATALOG_NAME, STATE_NAME = "log.sqlite", "catalog.sqlite", "state.sqlite"
NEXT_NAME = "log.next.sqlite"  # of an unfinished `recovery force-quorum`
_MADE_AGAIN = (STATE_NAME, LOG_NAME, CATALOG_NAME, OBJECTS_NAME, HELD_NAME)
LOOK_S, RETRY_S = 0.5, 1.0
REPAIRS_MAX, WITHIN_S = 5, 3600.0


class CatalogWanted(Exception):
    """The catalog must come from another full node. It must contain entry `index`, which is of `entry_term`."""

    def __init__(self, index: int, term: int, entry_term: int = 0) -> None:
        """`term`: the newest that this node's log knows."""
        super().__init__(index)
        self.index, self.term, self.entry_term = index, term, entry_term


class StartAgain(Exception):
    """What was missing is here: the node can start as usual."""


def cause_of(error: BaseException) -> FileDamaged | StartAgain | None:
    """Why the node must start again, if `error` says so; it may be a group."""
    if isinstance(error, FileDamaged | StartAgain):
        return error
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(cause_of, error.exceptions)), None)
    return None


class Repairs:
    """Counts the repairs of a process, so that a failing disk does not keep it busy for ever."""

    def __init__(self, folder: Path, now: Callable[[], float] = time.monotonic) -> None:
        self._folder, self._now = folder, now
        self._made_at: list[float] = []

    def prepare(self, cause: FileDamaged | StartAgain) -> None:
        """Let the next start make the damaged file again. Blocks; the node must be closed.

        Raises `cause` if this cannot help: it is another file, or there were too many repairs within an hour.
        """
        if isinstance(cause, StartAgain):
            return
        path = Path(cause.path)
        now = self._now()
        self._made_at = [at for at in self._made_at if now - at < WITHIN_S]
        if path.parent != self._folder or path.name not in (*_MADE_AGAIN, INCOMING_NAME):
            raise cause
        if len(self._made_at) >= REPAIRS_MAX:
            fact = f"{cause}. This is repair {REPAIRS_MAX + 1} within an hour, so the disk is failing. Replace it"
            raise StoreError(advised(fact, BEGIN_ANEW())) from cause
        self._made_at.append(now)
        _log.warning("%s. The node moves it to quarantine/ and starts again with a new one", cause)
        set_aside(path)
        if path.name == INCOMING_NAME:  # it was checked before, so the catalog that it was to replace may be damaged
            set_aside(self._folder / CATALOG_NAME)


def set_aside(path: Path) -> None:
    """Move a database and what belongs to it to quarantine/."""
    aside = path.parent / "quarantine"
    aside.mkdir(mode=0o700, exist_ok=True)
    now = time.time_ns()
    for file in sorted(path.parent.glob(f"{path.name}*")):  # the database first: SQLite deletes a log without one
        file.replace(aside / f"{file.name}.{now:x}")
    met_damaged.pop(str(path), None)


async def watch(folder: Path, clock: Clock) -> None:
    """Wait until any part of this node has found one of its databases damaged, and raise its FileDamaged."""
    paths = [str(folder / name) for name in _MADE_AGAIN]
    while True:
        for path in paths:
            if path in met_damaged:
                raise met_damaged[path]
        await clock.sleep(LOOK_S)


def open_log_and_catalog(
    folder: Path, full_nodes: Collection[NodeId], starts: StartCounter
) -> tuple[LogStore, Applier]:
    """Open both, and make what is missing. `full_nodes`: all that may be voters.

    CatalogWanted: only another node has the catalog. FileDamaged, StoreError.
    """
    if (folder / NEXT_NAME).exists():  # the catalog may belong to the next log already
        raise StoreError(advised("a forced recovery was interrupted here", FORCE_AGAIN()))
    applier = Applier(folder / CATALOG_NAME)
    log: LogStore | None = None
    try:
        if is_new := not (folder / LOG_NAME).exists():
            install_incoming(folder, applier)
            if not applier.applied_index:
                starts.begin()
                raise CatalogWanted(1, 0)
            _begin_log(folder / LOG_NAME, applier, full_nodes)
        log = LogStore(folder / LOG_NAME)
        if not is_new:
            starts.check(log, full_nodes)
        starts.begin(log)
        finish_incoming(folder, log, applier)
        if applier.applied_index < log.first_index - 1:
            raise CatalogWanted(log.first_index - 1, log.term, log.before_term)
    except BaseException:
        applier.close()
        if log is not None:
            log.close()
        raise
    return log, applier


def _begin_log(path: Path, applier: Applier, full_nodes: Collection[NodeId]) -> None:
    place = applier.place()
    voters = {*place.configuration.voters, *(node.digest for node in full_nodes)}
    entries = _left_of(path, place) if len(voters) == 1 else []
    for number, entry in enumerate(entries):
        added = set(Configuration.decode(entry.data).voters) - voters if entry.kind == CONFIGURATION else set()
        if added:  # from here on, others have the entries, too
            voters |= added
            entries = entries[:number]
            break
    with closing(LogStore(path)) as log:
        used = log.lost_term if log.lost_term < place.term + TERM_JUMP_MAX // 2 else 0  # else it was damaged, too
        log.begin_after_loss(place, max(place.term, used) + TERMS_SKIPPED, voters, entries)
    _log.warning("the log begins after entry %d", place.index)
    if len(voters) > 1:
        _log.warning("this node does not vote until it has caught up")
    else:
        _log.warning("%d later entries could be read in the damaged log, and no others", len(entries))


def _left_of(path: Path, place: SnapshotPlace) -> list[LogEntry]:
    """The entries after `place` that the damaged logs in quarantine/ still have."""
    found: list[LogEntry] = []
    for log in (path.parent / "quarantine").glob(f"{path.name}.*"):
        try:
            more = readable_entries(log, log.with_name(f"{path.name}-wal{log.suffix}"), place.index, place.term)
        except OSError as error:
            _log.warning("%s cannot be read: %s", log, error)
            continue
        found = max(found, more, key=lambda entries: (entries[-1].term, entries[-1].index) if entries else (0, 0))
    return found


class CatalogRenewal:
    """Fetches the catalog of a full node that has none. Meanwhile the node has no log and answers as a vault does."""

    def __init__(
        self,
        context: NodeContext,
        folder: Path,
        wanted: CatalogWanted,
        rescue: Callable[[Path], Awaitable[SnapshotFacts]],
    ) -> None:
        """`rescue(path)` writes the newest snapshot among the chunks to a new file. DfsError."""
        self._context, self._folder, self._wanted, self._rescue = context, folder, wanted, rescue
        self._transfer = SnapshotTransfer(folder, context.peers)
        self._failure = "no other full node can be reached"
        self.awaited = wanted.index
        self.term, self.last_index = wanted.term, 0  # as of a log

    def is_whole(self) -> bool:
        """As `LogStore.is_whole`."""
        return False

    def alarms(self) -> list[str]:
        """What this node waits for."""
        return [
            f"this node gets its catalog from another full node and answers no questions about files: {self._failure}"
        ]

    async def run(self) -> None:
        """Raises StartAgain once the catalog is here."""
        index, term = self._wanted.index, self._wanted.entry_term
        while True:
            members = self._context.members.layout.members
            others = [each.node for each in members if each.holds_secrets and each.node != self._context.node]
            alive = self._context.peers.alive()
            for node in sorted(alive.intersection(others)):
                await self._try(node.short, self._transfer.fetch(SnapshotWanted(node.digest, index, term)))
            if alive.issuperset(others):  # all lack what this node has cut off its log
                await self._try("the stored chunks", self._from_chunks())
            await self._context.clock.sleep(RETRY_S)

    async def _try(self, source: str, fetching: Coroutine[Any, Any, object]) -> None:
        try:
            await fetching
        except DfsError as error:
            self._failure = f"{source}: {error}"
            _log.warning("the catalog did not come from %s: %s", source, error)
        else:
            raise StartAgain(f"the catalog has come from {source}")

    async def _from_chunks(self) -> None:
        path = self._folder / "tmp/rescued.sqlite"
        facts = await self._rescue(path)
        if facts.index < self._wanted.index:
            raise StoreError(
                f"the newest snapshot ends at log entry {facts.index}, and the log begins after {self._wanted.index}:"
                " 'dfs-core recovery restore' brings back what the snapshot has"
            )
        await asyncio.to_thread(path.replace, self._folder / INCOMING_NAME)
