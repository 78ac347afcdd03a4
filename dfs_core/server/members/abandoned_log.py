"""Let a full node that has survived a forced recovery on another node rejoin, with its identity and its chunks.

The node's log and catalog belong to a generation that the cluster has abandoned. The node stops, moves both aside, and
restarts in the same process. It then fetches the catalog of the new generation, as it does after damage
(`db_repair.py`). The old files are never deleted, because they may list files that no other node knows
(`recovery/abandoned_files.py`).

    log → log.given-up-N.sqlite, catalog → catalog.given-up-N.sqlite, then save the new generation in the member list

The order makes a crash harmless. Until the last step the node still announces the old generation, so it is refused
again and repeats the remaining steps. It never announces the new generation while it has a file of the old one.
"""

from __future__ import annotations

import logging
from contextlib import closing
from itertools import count
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.db.connection import fsync_directory
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import DfsError, StoreError
from dfs_core.limits import MIB
from dfs_core.replication.log.snapshots import INCOMING_NAME, PART_NAME
from dfs_core.server.db_repair import CATALOG_NAME, LOG_NAME, RestartRequired
from dfs_core.server.members.heartbeat import save_members

_log = logging.getLogger(__name__)

GIVEN_UP_CATALOGS = "catalog.given-up-*.sqlite"

_READ_BYTES = 4 * MIB


class LogAbandoned(RestartRequired):
    """Raised to restart a full node that is still a member after a forced recovery on another node."""

    def __init__(self, members: MembersKnown) -> None:
        """`members` is the provisional member list with which the node restarts. It names the new generation."""
        super().__init__(f"a forced recovery has started generation {members.generation} of the log")
        self._members = members

    def prepare(self, data_dir: Path) -> None:
        """Move the log and the catalog aside, and save the provisional member list. Raises StoreError on failure."""
        _log.warning("%s. This node moves its log and catalog aside, keeps its chunks, and rejoins", self)
        log, catalog = data_dir / LOG_NAME, data_dir / CATALOG_NAME
        if log.exists() and catalog.exists():
            try:  # the end of the log may contain acknowledged files
                with closing(Applier(catalog)) as applier, closing(LogStore(log)) as entries:
                    apply_whole_log(entries, applier)
            except DfsError as error:
                _log.warning("the catalog that is moved aside lacks the last entries of the log: %s", error)
        with translate_os_errors(data_dir):
            for name in (INCOMING_NAME, PART_NAME):  # a catalog snapshot of the old generation
                (data_dir / name).unlink(missing_ok=True)
            number = free_number(data_dir)
            for path in (log, catalog):
                move_aside(path, number)
        fsync_directory(data_dir)
        save_members(data_dir, self._members)


def apply_whole_log(log: LogStore, applier: Applier) -> None:
    """Durably apply every entry of `log`, whether it is committed or not. Raises StoreError if entries are missing."""
    while applier.applied_index < log.last_index:
        entries = log.read(applier.applied_index + 1, log.last_index, _READ_BYTES)
        if not entries:
            raise StoreError(f"the log no longer contains entry {applier.applied_index + 1}, which the catalog needs")
        applier.apply(entries)
    applier.make_durable()


def given_up_path(path: Path, number: int) -> Path:
    """Return the name that the log or catalog at `path` gets when it is moved aside."""
    return path.with_suffix(f".given-up-{number}.sqlite")


def free_number(data_dir: Path) -> int:
    """Return the lowest number that no log or catalog that was moved aside has."""
    return next(number for number in count(1) if not any(data_dir.glob(f"*.given-up-{number}.sqlite*")))


def move_aside(path: Path, number: int) -> None:
    """Rename a closed database and its write-ahead log, if they exist. Raises OSError on failure."""
    for suffix in ("", "-wal", "-shm"):  # the database goes first, because SQLite deletes a WAL that has none
        if (file := Path(f"{path}{suffix}")).exists():
            file.rename(f"{given_up_path(path, number)}{suffix}")
