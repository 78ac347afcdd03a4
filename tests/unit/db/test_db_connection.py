"""dfs databases are recognised, other files are rejected, and all SQLite errors are translated."""

import errno
import re
import sqlite3
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from dfs_core.db.connection import fsync_directory, open_readonly, open_writable, transaction, translate_errors
from dfs_core.disk import fsync
from dfs_core.errors import DfsError, FileDamaged, StoreError, StoreFull
from tests.support.autolock import also_with_encrypted_databases

SCHEMA = ("CREATE TABLE tea (leaf INTEGER PRIMARY KEY) STRICT",)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "strange ?#% name.sqlite"


def make(path, marker=7, version=1, schema=SCHEMA):
    return open_writable(path, marker=marker, schema_version=version, schema=schema, durable=True)


def test_a_database_is_created_once_and_opened_again(path):
    connection = make(path)
    connection.execute("INSERT INTO tea VALUES (1)")
    connection.close()
    again = make(path)
    assert again.execute("SELECT leaf FROM tea").fetchall() == [(1,)]
    again.close()


@also_with_encrypted_databases
def test_a_file_that_lacks_its_end_is_damaged(path):
    make(path).close()
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size - 100)
    with pytest.raises(FileDamaged, match="the end of the file is missing"):
        make(path)


@also_with_encrypted_databases
def test_a_format_that_sqlite_never_had_is_damage(path):
    with pytest.raises(FileDamaged), translate_errors(path):
        raise apsw.SQLError("unsupported file format")


def test_a_newer_schema_is_refused_and_unchanged(path):
    make(path, version=9).close()
    before = path.read_bytes()
    for open_it in (lambda: make(path), lambda: open_readonly(path, marker=7, schema_version=1)):
        with pytest.raises(StoreError, match=r"newer dfs \(schema 9; this dfs supports up to 1\): upgrade"):
            open_it()
    assert path.read_bytes() == before


@pytest.mark.parametrize(("other", "words"), [({"version": 2}, "schema 1"), ({"marker": 8}, "not the expected kind")])
def test_an_older_schema_without_an_upgrade_and_a_file_of_another_kind_are_refused(path, other, words):
    make(path).close()
    with pytest.raises(StoreError, match=words):
        make(path, **other)


def test_a_foreign_database_and_a_non_database_file_are_refused_and_unchanged(path):
    with closing(sqlite3.connect(path)) as other:
        other.execute("CREATE TABLE theirs (x)")
    letter = b"hello, I am a letter" * 100
    for content, kind, words in (
        (path.read_bytes(), StoreError, "not the expected kind"),
        (letter, FileDamaged, "not a database"),
    ):
        path.write_bytes(content)
        with pytest.raises(kind, match=words):
            make(path)
        assert path.read_bytes() == content


def test_a_missing_directory_or_a_missing_file_to_read_is_a_store_error(path):
    with pytest.raises(StoreError):
        make(path / "in no folder")
    with pytest.raises(StoreError):
        open_readonly(path, marker=7, schema_version=1)
    assert not path.exists()


def test_a_reader_cannot_write(path):
    make(path).close()
    connection = open_readonly(path, marker=7, schema_version=1)
    with pytest.raises(StoreError), translate_errors(path):
        connection.execute("INSERT INTO tea VALUES (1)")
    connection.close()


def test_a_schema_is_created_completely_or_not_at_all(path):
    with pytest.raises(StoreError):
        make(path, schema=(*SCHEMA, "CREATE TABLE broken"))
    connection = make(path)
    assert connection.execute("SELECT count(*) FROM tea").fetchone() == (0,)
    connection.close()


def test_a_transaction_that_raises_changes_nothing(path):
    connection = make(path)
    with pytest.raises(KeyError), transaction(connection):
        connection.execute("INSERT INTO tea VALUES (1)")
        raise KeyError
    assert connection.execute("SELECT count(*) FROM tea").fetchone() == (0,)
    connection.close()


@also_with_encrypted_databases
def test_a_large_transaction_writes_nothing_before_it_commits(path):
    connection = make(path, schema=("CREATE TABLE tea (leaf INTEGER PRIMARY KEY, taste BLOB) STRICT",))
    log = path.with_name(f"{path.name}-wal")
    size = log.stat().st_size
    with transaction(connection):
        connection.executemany("INSERT INTO tea VALUES (?, zeroblob(1000000))", ((leaf,) for leaf in range(9)))
        assert log.stat().st_size == size
    assert log.stat().st_size > size
    connection.close()


def test_sqlite_errors_become_store_errors(path):
    connection = make(path)
    connection.execute("PRAGMA max_page_count = 4")
    with pytest.raises(StoreFull), translate_errors(path), transaction(connection):
        connection.executemany("INSERT INTO tea VALUES (?)", [(leaf,) for leaf in range(10_000)])
    with pytest.raises(StoreError) as raised, translate_errors(path):
        connection.execute("SELECT nonsense")
    assert isinstance(raised.value, DfsError) and not isinstance(raised.value, StoreFull)
    connection.close()


QUOTA = OSError(errno.EDQUOT, "Disk quota exceeded")
FULL = OSError(errno.ENOSPC, "No space left on device")
BROKEN = OSError(errno.EIO, "Input/output error")


@pytest.mark.parametrize(
    ("code", "when_written", "kind"),
    [
        (apsw.SQLITE_FULL, None, StoreFull),
        (apsw.SQLITE_IOERR_SHMSIZE, None, StoreFull),  # no room for the index of the log
        (apsw.SQLITE_IOERR_WRITE, QUOTA, StoreFull),
        (apsw.SQLITE_IOERR_FSYNC, FULL, StoreFull),
        (apsw.SQLITE_CANTOPEN, FULL, StoreFull),
        (apsw.SQLITE_IOERR_WRITE, None, StoreError),
        (apsw.SQLITE_IOERR_WRITE, BROKEN, StoreError),
        (apsw.SQLITE_IOERR_READ, FULL, FileDamaged),  # a full disk can be read
    ],
)
@also_with_encrypted_databases
def test_a_full_disk_is_distinguished_from_a_broken_one(path, monkeypatch, code, when_written, kind):
    """SQLite keeps the system's error to itself, so a little is written to see what the system says."""

    def write(**_):
        raise when_written

    if when_written:
        monkeypatch.setattr(tempfile, "TemporaryFile", write)
    error = apsw.IOError("disk I/O error")
    error.extendedresult = code
    with pytest.raises(StoreError) as raised, translate_errors(path):
        raise error
    assert type(raised.value) is kind
    assert list(path.parent.iterdir()) == []


@also_with_encrypted_databases
def test_an_fsync_without_space_is_reported_as_a_full_disk(path, monkeypatch):
    def sync(_):
        raise QUOTA

    monkeypatch.setattr(fsync, "fsync_path", sync)
    with pytest.raises(StoreFull):
        fsync_directory(path.parent)


def test_on_macos_commits_flush_the_cache_of_the_drive(path, monkeypatch):
    """The pragmas hold everywhere and do something only there."""
    monkeypatch.setattr(fsync, "USES_FULLFSYNC", True)
    for synced in (True, False):
        connection = open_writable(path, marker=7, schema_version=1, schema=SCHEMA, durable=synced)
        assert connection.execute("PRAGMA fullfsync").fetchone() == (1,)
        assert connection.execute("PRAGMA checkpoint_fullfsync").fetchone() == (1,)
        connection.close()


def test_an_apsw_older_than_the_project_requires_is_named_before_a_file_is_created(path, monkeypatch):
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    (wanted,) = [each for each in project["dependencies"] if each.startswith("apsw-sqlite3mc")]
    oldest, faulty = re.findall(r"[>!]=([\d.]+)", wanted)
    monkeypatch.setattr(apsw, "apsw_version", lambda: faulty)
    with pytest.raises(StoreError, match="outdated data"):
        make(path)
    monkeypatch.setattr(apsw, "apsw_version", lambda: "3.51.3.0")
    with pytest.raises(StoreError, match=f"apsw 3.51.3.0 in .* is too old: dfs needs {oldest} or newer"):
        make(path)
    assert not path.exists()
    monkeypatch.setattr(apsw, "apsw_version", lambda: f"{oldest}.0.0")
    make(path).close()


def test_a_query_that_is_left_early_does_not_keep_its_connection_in_the_past(path):
    """Some release of apsw has leaked the cursor of such a query."""
    with closing(make(path)) as connection:
        for _ in connection.execute("SELECT 1 FROM sqlite_schema UNION ALL SELECT 2"):
            connection.execute("SELECT 1").fetchone()
            break
        assert connection.txn_state() == apsw.SQLITE_TXN_NONE
