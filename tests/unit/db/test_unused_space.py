"""A database returns its unused space to the file system, whichever release created it."""

import threading
from contextlib import closing

import pytest

from dfs_core.db import unused_space
from dfs_core.db.connection import check_pages, open_readonly, open_writable, snapshot
from dfs_core.db.unused_space import WAL_KEPT_BYTES, UnusedSpace
from dfs_core.db.writer import ReconnectingWriter
from dfs_core.limits import MIB
from tests.support.autolock import also_with_encrypted_databases

pytestmark = also_with_encrypted_databases

KIND = {"marker": 1, "schema_version": 1}
ROWS = "SELECT count(*), total(length(content)) FROM file"


def mostly_deleted(path, *, shrinkable):
    """Return a database that has held 6 MB, of which the last tenth is left."""
    schema = ["CREATE TABLE file (number INTEGER PRIMARY KEY, content BLOB)"]
    connection = open_writable(path, **KIND, schema=schema, durable=True, shrinkable=shrinkable)
    connection.execute(
        "WITH n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n WHERE i < 1500)"
        " INSERT INTO file SELECT i, randomblob(4000) FROM n; DELETE FROM file WHERE number <= 1350"
    )
    return connection, UnusedSpace(ReconnectingWriter(connection, path, durable=True), threading.Lock())


def size_of(directory):
    return sum(path.stat().st_size for path in directory.iterdir())


@pytest.mark.parametrize("shrinkable", [True, False])
def test_the_promised_space_is_released_once_readers_allow_it(tmp_path, shrinkable):
    connection, space = mostly_deleted(path := tmp_path / "db", shrinkable=shrinkable)
    with closing(connection), closing(open_readonly(path, **KIND)) as reader:
        with snapshot(reader):
            rows = reader.execute(ROWS).fetchall()
            connection.execute("UPDATE file SET content = randomblob(4000) WHERE number = 1500")
            assert not space.release_some(), "the write-ahead log would grow"
        before, promised = size_of(tmp_path), space.measure().releasable_bytes
        while space.release_some():
            pass
        assert before - size_of(tmp_path) >= 0.99 * promised > 6 * MIB
        assert size_of(tmp_path) < WAL_KEPT_BYTES + MIB and space.measure() == (0, 0)
        assert reader.execute(ROWS).fetchall() == rows
        check_pages(reader, path)
        assert connection.execute("PRAGMA auto_vacuum").fetchall() == [(2,)]


def test_a_large_database_of_an_older_release_is_shrunk_only_at_startup(tmp_path, monkeypatch):
    monkeypatch.setattr(unused_space, "REBUILT_BYTES_MAX", 0)
    connection, space = mostly_deleted(path := tmp_path / "db", shrinkable=False)
    with closing(connection):
        assert not space.release_some()
        assert space.measure().total_bytes > 5 * MIB and not space.measure().releasable_bytes
        space.convert()
        assert path.stat().st_size < MIB and connection.execute(ROWS).fetchall() == [(150, 600_000)]
