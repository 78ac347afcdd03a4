"""Takes over the databases of a node that was run by an older release.

Releases without checksums can use a file that has them: after an upgrade that was taken back, or with a snapshot of a
newer node. They leave old checksums in the pages that they change, which would look like damage. So the files are
checked in other ways, and all their checksums are written anew; without room for that, this start does not compare
them. Files without checksums get them when they are opened.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from dfs_core.catalog.schema import check_rows, open_catalog
from dfs_core.db import page_checksums
from dfs_core.db.connection import damaged, renew_sums, translated
from dfs_core.disk.errors import our_errors
from dfs_core.errors import StoreError
from dfs_core.replication.log.start_counter import END_NAME
from dfs_core.server.config import OBJECTS_NAME
from dfs_core.store.node_state import was_used_by_older_release


def adopt_databases(folder: Path) -> None:
    """Prepare the databases of a folder that no process uses, since an older release may have changed them.

    FileDamaged, StoreError. An interruption is no harm: the next start does everything again, until it has a number.
    """
    log, catalog, state = folder / "log.sqlite", folder / "catalog.sqlite", folder / "state.sqlite"
    files = (log, catalog, folder / OBJECTS_NAME, state)
    page_checksums.unchecked.difference_update(path.absolute() for path in files)
    if not state.exists() or not state.stat().st_size or not was_used_by_older_release(state):
        return
    for end in (log.with_suffix(".end"), folder / END_NAME):  # an older release does not write them
        end.unlink(missing_ok=True)
    for path in files:
        if not path.exists():
            continue
        with translated(path), our_errors(path):
            has_sums = not page_checksums.MISSING and page_checksums.has_sums(path)
            renewed = has_sums and renew_sums(path)
            if has_sums and not renewed:
                page_checksums.unchecked.add(path.absolute())
            _drop_seals(path)
        if renewed and path == catalog:
            _check_catalog(path)


def _drop_seals(path: Path) -> None:
    """Forget the hashes of the content, which an older release has changed without them."""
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
        raise damaged(path, str(error)) from error
    finally:
        connection.close()
