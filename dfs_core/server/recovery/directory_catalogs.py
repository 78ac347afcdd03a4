"""Read the catalogs in a full node's data directory without changing it, for `recovery files`.

Besides its current catalog, a directory keeps every catalog that a forced recovery or `recovery rejoin` has replaced.
These may list files that the cluster no longer knows.
"""

from __future__ import annotations

import re
import tempfile
from contextlib import closing, suppress
from pathlib import Path

from dfs_core.autolock.disk_key import key_for, using_key
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.given_up import GIVEN_UP_CATALOGS
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.untrusted_snapshot import check_untrusted, copy_database, delete_catalog
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.db.connection import copy_content
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import DfsError
from dfs_core.limits import MIB
from dfs_core.machine.rejection_mark import REJOINING_NAME
from dfs_core.server.databases.db_repair import CATALOG_NAME
from dfs_core.server.recovery.locked_directories import file_trees, key_from_sheet
from dfs_core.server.recovery.rejoin import FORMER_PREFIX, former_directories
from dfs_core.store.data_dir import LOCK_NAME

_READ_BYTES = 4 * MIB


def catalogs_in(data_dir: Path) -> list[Path]:
    """Return the catalogs in `data_dir`, in the order in which they were in use."""
    found, trees = [], file_trees(data_dir)
    for place in (*former_directories(data_dir), data_dir / REJOINING_NAME, data_dir):
        inner = place.relative_to(data_dir)
        given_up = {path.name for tree in trees for path in presence.matching(tree / inner, GIVEN_UP_CATALOGS)}
        for name in (*sorted(given_up, key=lambda name: (len(name), name)), CATALOG_NAME):
            if any(presence.is_file(tree / inner / name) for tree in trees):
                found.append(place / name)
    return found


def data_dir_of(catalog: Path) -> Path:
    """Return the data directory that contains a catalog, which may be among the files of a former member."""
    place = catalog.absolute().parent
    is_former = place.name == REJOINING_NAME or re.fullmatch(rf"{FORMER_PREFIX}\d+", place.name)
    return place.parent if is_former and not presence.exists(place / LOCK_NAME) else place


def copy_catalog(source: Path, target: Path, sheet: RecoverySheet) -> int:
    """Copy the catalog `source` to `target`, and apply the rest of its log. Does blocking I/O.

    Returns the time in milliseconds at which its newest version was stored, or 0 if it has none. Raises a DfsError if
    the catalog is damaged or cannot be copied, or if it is locked and `sheet` does not open it.
    """
    disk_key = key_from_sheet(data_dir_of(source), sheet)
    with translate_os_errors(source):
        log = _valid_file(source.with_name(source.name.replace("catalog", "log")))
        source = _valid_file(source)
    if disk_key == key_for(target):
        _copy_with_log(source, log, target)
    else:  # the copied bytes are readable only with the key of their origin
        with (
            translate_os_errors(target),
            tempfile.TemporaryDirectory(dir=target.parent) as name,
            using_key(Path(name), disk_key),
        ):
            _copy_with_log(source, log, Path(name, target.name))
            copy_content(Path(name, target.name), target)
    with closing(CatalogReader(target)) as reader:
        return reader.newest_stored_ms()


def _valid_file(path: Path) -> Path:
    """Return the converted copy of a database if an interrupted conversion has left one, and otherwise `path`."""
    data_dir = data_dir_of(path)
    copies = (tree / path.absolute().relative_to(data_dir) for tree in file_trees(data_dir)[:-1])
    return next(filter(presence.is_file, copies), path)


def _copy_with_log(source: Path, source_log: Path, target: Path) -> None:
    with translate_os_errors(source):
        copy_database(source, target)
    check_untrusted(target)
    log = target.with_name(f"{target.stem}-log.sqlite")
    with suppress(DfsError, OSError):  # without its log, the catalog only lacks the changes of the last moments
        copy_database(source_log, log)
        _apply_rest(log, target)
    delete_catalog(log)


def _apply_rest(log_path: Path, catalog: Path) -> None:
    """Apply the entries that the catalog lacks. A log does not record which are committed, so all are applied."""
    with closing(Applier(catalog)) as applier, closing(LogStore(log_path)) as log:
        applied = applier.applied_index
        last_index = log.load(applied=applied).last_index
        term = log.read(applied, applied, _READ_BYTES)[0].term if applied >= log.first_index else log.before_term
        while applier.applied_index < last_index and term == applier.applied_term:  # else the log is of another history
            applier.apply(log.read(applier.applied_index + 1, last_index, _READ_BYTES))
            term = applier.applied_term
        applier.make_durable()
