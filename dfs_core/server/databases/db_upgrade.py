"""Recompute the page checksums of databases that an older release has written to.

A release without page checksums can use a file that has them, either after a downgrade or through a snapshot from a
newer node. It leaves outdated checksums in the pages that it changes, and these would look like damage. Such files are
therefore validated by other means, and all their checksums are rewritten. If there is not enough disk space for that,
checksums are not verified until the next start. Files that have no checksums get them when they are opened.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from dfs_core.catalog.schema import check_rows, open_catalog
from dfs_core.db import page_checksums
from dfs_core.db.connection import record_damage, rewrite_checksums, translate_errors
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import StoreError
from dfs_core.replication.log.rollback_detection import END_NAME
from dfs_core.server.config import OBJECTS_NAME
from dfs_core.store.node_state import was_used_by_older_release


def upgrade_databases(data_dir: Path) -> None:
    """Rewrite the checksums of the databases in `data_dir` if an older release has used them since the last start.

    No process may be using the directory. An interruption is harmless: the work is repeated at every start until a
    start has been recorded in state.sqlite. Raises FileDamaged if a database is damaged, and StoreError if the disk
    fails.
    """
    log, catalog, state = data_dir / "log.sqlite", data_dir / "catalog.sqlite", data_dir / "state.sqlite"
    files = (log, catalog, data_dir / OBJECTS_NAME, state)
    page_checksums.unchecked.difference_update(path.absolute() for path in files)
    with translate_os_errors(data_dir):
        if not presence.exists(state) or not state.stat().st_size or not was_used_by_older_release(state):
            return
        for end in (log.with_suffix(".end"), data_dir / END_NAME):  # older releases do not update these end markers
            end.unlink(missing_ok=True)
    for path in files:
        if not presence.exists(path):
            continue
        with translate_errors(path), translate_os_errors(path):
            has_checksums = not page_checksums.MISSING and page_checksums.has_checksums(path)
            rewritten = has_checksums and rewrite_checksums(path)
            if has_checksums and not rewritten:
                page_checksums.unchecked.add(path.absolute())
            _drop_seals(path)
        if rewritten and path == catalog:
            _check_catalog(path)


def _drop_seals(path: Path) -> None:
    """Drop the table `seal`, which holds hashes of the database's content.

    An older release does not update these hashes, so they would look like damage.
    """
    with closing(page_checksums.connect(path, mode="ro")) as connection:
        if not connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'seal'").fetchall():
            return
    with closing(page_checksums.connect(path, mode="rw")) as connection:
        connection.execute("DROP TABLE seal")


def _check_catalog(path: Path) -> None:
    connection = open_catalog(path)
    try:
        check_rows(connection, path.name)
    except StoreError as error:
        raise record_damage(path, str(error)) from error
    finally:
        connection.close()
