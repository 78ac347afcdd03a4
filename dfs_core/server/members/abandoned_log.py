"""Let a full node that has survived a forced recovery on another node rejoin, with its identity and its chunks.

The node's log and catalog belong to a generation that the cluster has abandoned. Each step ends with a restart in the
same process:

    1. save the old member list, then a provisional one that names the new generation
    2. without opening the old catalog, fetch the new one, as after damage (`db_repair.py`)
    3. log → log.given-up-N.sqlite, catalog → catalog.given-up-N.sqlite, forget the old member list, install the catalog

If no node can supply the catalog in step 2, the node goes back to its old member list. It can then serve reads again,
and `force-quorum` can run on it. This is safe, because it has neither voted nor acknowledged anything in the new
generation. After a crash, the saved lists show which step to repeat. The node never announces the new generation while
it uses a file of the old one.

The old files are never deleted, because they may list files that no other node knows (`recovery/abandoned_files.py`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection
from contextlib import closing
from pathlib import Path

import msgspec

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.given_up import free_number, given_up_path
from dfs_core.catalog.log import LogStore
from dfs_core.db.connection import fsync_directory
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import DfsError, StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.replication.log.snapshots import INCOMING_NAME, PART_NAME
from dfs_core.server.databases.db_repair import (
    CATALOG_NAME,
    LOG_NAME,
    RETRY_S,
    STATE_NAME,
    CatalogRenewal,
    RestartRequired,
)
from dfs_core.server.members.heartbeat import load_members, save_members
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

_log = logging.getLogger(__name__)

DOCUMENT = "rejoin"  # in state.sqlite
SOURCE_WAIT_S = 10.0  # how long a node waits for one that can supply the new catalog
_READ_BYTES = 4 * MIB


class _Rejoin(msgspec.Struct, frozen=True):
    """A rejoin that is in progress or was postponed."""

    former: MembersKnown  # the member list that belongs to this node's log
    generation: int  # the one that the node tried to join


def _saved_rejoin(state: NodeState) -> SavedDocument[_Rejoin]:
    return SavedDocument(state, DOCUMENT, _Rejoin)


def _former_members(state: NodeState) -> MembersKnown | None:
    """Return the member list from before the rejoin that is in progress, or None if this node is not rejoining."""
    rejoin = _saved_rejoin(state).load()
    return rejoin.former if rejoin and load_members(state).generation > rejoin.former.generation else None


def is_rejoining(state: NodeState) -> bool:
    """Return whether this node has begun to join the new log of a forced recovery, but lacks its catalog so far.

    Does blocking I/O.
    """
    return _former_members(state) is not None


def newest_generation(state: NodeState) -> int:
    """Return the highest log generation (count of forced recoveries) that this node has joined or tried to join.

    Does blocking I/O.
    """
    rejoin = _saved_rejoin(state).load()
    return max(load_members(state).generation, rejoin.generation if rejoin else 0)


def forget_rejoin(state: NodeState) -> None:
    """Delete the record of a pending rejoin, because this node no longer uses the abandoned log. Does blocking I/O."""
    _saved_rejoin(state).clear()


def _delete_download(data_dir: Path) -> None:
    with translate_os_errors(data_dir):
        for name in (INCOMING_NAME, PART_NAME):
            (data_dir / name).unlink(missing_ok=True)
    fsync_directory(data_dir)


class LogAbandoned(RestartRequired):
    """Raised to restart a full node that is still a member after a forced recovery on another node."""

    def __init__(self, members: MembersKnown) -> None:
        """`members` is the provisional member list with which the node restarts. It names the new generation."""
        super().__init__(f"a forced recovery has started generation {members.generation} of the log")
        self._members = members

    def prepare(self, data_dir: Path) -> None:
        """Save the old and the provisional member list. Raises StoreError on failure."""
        _log.warning("%s. This node fetches the new catalog, keeps its chunks, and rejoins", self)
        _delete_download(data_dir)  # a catalog snapshot of the old generation
        with closing(NodeState(data_dir / STATE_NAME)) as state:
            rejoin = _Rejoin(_former_members(state) or load_members(state), self._members.generation)
            _saved_rejoin(state).save(rejoin)
        save_members(data_dir, self._members)


class RejoinPostponed(RestartRequired):
    """Raised to restart a rejoining node with its old log, because no node can supply the new catalog."""

    def prepare(self, data_dir: Path) -> None:
        """Put the old member list back. Raises StoreError on failure."""
        _log.warning("%s. This node uses its old catalog again until one can be reached", self)
        _delete_download(data_dir)
        with closing(NodeState(data_dir / STATE_NAME)) as state:
            former = _former_members(state)
        if former is not None:
            save_members(data_dir, former)


class RejoinRenewal(CatalogRenewal):
    """Fetches the catalog of the new generation for a node that still has its old one."""

    async def run(self) -> None:
        """Try to fetch the catalog. Raises RestartRequired once that has succeeded or must be postponed."""
        async with asyncio.TaskGroup() as group:
            group.create_task(super().run())
            group.create_task(self._postpone_without_source())

    async def _postpone_without_source(self) -> None:
        context = self._context
        seen_at = context.clock.now()
        while context.clock.now() - seen_at < SOURCE_WAIT_S:
            await context.clock.sleep(RETRY_S)
            with_log = {node for node, report in context.reports.items() if report.log_term}
            if any(context.members.layout.has_role(node, "full") for node in with_log & context.peers.alive()):
                seen_at = context.clock.now()
        raise RejoinPostponed("no node that has the catalog of the new generation can be reached")


def record_start(data_dir: Path, starts: StartCounter, full_nodes: Collection[NodeId]) -> None:
    """Record this start of the node in its old log, while it is rejoining after a forced recovery.

    If the node later falls back to that log, a missing start would make it look restored from a backup. Does blocking
    I/O. Raises StoreError on failure.
    """
    if not presence.exists(data_dir / LOG_NAME):
        starts.begin()
        return
    with closing(LogStore(data_dir / LOG_NAME)) as log:
        starts.check(log, full_nodes)
        starts.begin(log)


def finish_rejoin(data_dir: Path, state: NodeState) -> None:
    """Move the old log and catalog aside if the new catalog has been fetched. Call it at startup.

    Does blocking I/O. Raises StoreError on failure.
    """
    if not is_rejoining(state) or not presence.exists(data_dir / INCOMING_NAME):
        return
    log, catalog = data_dir / LOG_NAME, data_dir / CATALOG_NAME
    if presence.exists(log) and presence.exists(catalog):
        try:  # the end of the log may contain acknowledged files
            with closing(Applier(catalog)) as applier, closing(LogStore(log)) as entries:
                apply_whole_log(entries, applier)
        except DfsError as error:
            _log.warning("the catalog that is moved aside lacks the last entries of the log: %s", error)
    with translate_os_errors(data_dir):
        number = free_number(data_dir)
        for path in (log, catalog):
            move_aside(path, number)
    fsync_directory(data_dir)
    forget_rejoin(state)


def apply_whole_log(log: LogStore, applier: Applier) -> None:
    """Durably apply every entry of `log`, whether it is committed or not. Raises StoreError if entries are missing."""
    while applier.applied_index < log.last_index:
        entries = log.read(applier.applied_index + 1, log.last_index, _READ_BYTES)
        if not entries:
            raise StoreError(f"the log no longer contains entry {applier.applied_index + 1}, which the catalog needs")
        applier.apply(entries)
    applier.make_durable()


def move_aside(path: Path, number: int) -> None:
    """Rename a closed database and its write-ahead log, if they exist. Raises OSError on failure."""
    for suffix in ("", "-wal", "-shm"):  # the database goes first, because SQLite deletes a WAL that has none
        if presence.exists(file := Path(f"{path}{suffix}")):
            file.rename(f"{given_up_path(path, number)}{suffix}")
