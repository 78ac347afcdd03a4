"""Keep catalogs whose history the cluster has given up, and find the files that only they still list.

Such a catalog stays in the data directory as `catalog.given-up-N.sqlite`, where `recovery files` can read it.
"""

from __future__ import annotations

import logging
from contextlib import closing
from itertools import count
from pathlib import Path

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.catalog.untrusted_snapshot import lost_keys
from dfs_core.db.connection import fsync_directory
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors

_log = logging.getLogger(__name__)

GIVEN_UP_CATALOGS = "catalog.given-up-*.sqlite"


def given_up_path(path: Path, number: int) -> Path:
    """Return the name that the log or catalog at `path` gets when it is moved aside."""
    return path.with_suffix(f".given-up-{number}.sqlite")


def free_number(data_dir: Path) -> int:
    """Return the lowest number that no log or catalog that was moved aside has."""
    return next(number for number in count(1) if not presence.matching(data_dir, f"*.given-up-{number}.sqlite*"))


def files_only_in(old: Path, new: Path) -> set[str]:
    """Return the keys of the files in the catalog `old` that the later catalog `new` never had. Does blocking I/O.

    The result is empty if `new` continues the history of `old`, whatever was deleted since.
    """
    with closing(CatalogReader(old)) as before, closing(CatalogReader(new)) as after:
        known = {each.last for each in before.counts().lost}
        firsts = [each.first for each in after.counts().lost if each.last not in known]
    return lost_keys(old, new, min(firsts, default=None))


def keep_copy(catalog: Path) -> Path:
    """Durably copy `catalog`, which may be in use, to the next free given-up name, and return that path.

    Raises StoreError on failure.
    """
    copy = catalog.parent / "tmp" / catalog.name
    with translate_os_errors(catalog):
        copy.parent.mkdir(exist_ok=True)
        write_snapshot(catalog, copy)
        kept = copy.rename(given_up_path(catalog, free_number(catalog.parent)))
    fsync_directory(catalog.parent)
    return kept


def keep_if_other_history(catalog: Path, snapshot: Path) -> None:
    """Keep a copy of `catalog` if it lists files that `snapshot`, which is about to replace it, never had.

    That happens after a rollback of most voters. Raft cannot notice it once the leader has compacted the entries that
    differ. Raises StoreError on failure.
    """
    if files_only_in(catalog, snapshot):
        _log.warning("this node's catalog lists files that the leader's lacks, so a copy of it is kept")
        keep_copy(catalog)
