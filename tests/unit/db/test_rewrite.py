"""A database is rewritten while it is changed and read, and no crash costs a row."""

import itertools
import shutil
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from dfs_core.db import page_checksums, rewrite
from dfs_core.db.connection import open_readonly, snapshot
from dfs_core.db.rewrite import Rewrite
from dfs_core.errors import Refused, StoreError
from dfs_core.store.thread_safe_db import SharedDatabase
from tests.support.autolock import also_with_encrypted_databases
from tests.support.crash_disk import Step, on_disk, power_cuts, recorded_sqlite
from tests.support.raw_search import files_with

pytestmark = also_with_encrypted_databases

KIND = {"marker": 1, "schema_version": 1}
SCHEMA = [
    "CREATE TABLE file (name TEXT PRIMARY KEY, time REAL NOT NULL, content BLOB NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE UNIQUE INDEX file_by_content ON file (content)",
    "CREATE TABLE entry (number INTEGER PRIMARY KEY)",
]
ROWS = "SELECT * FROM file ORDER BY name; SELECT * FROM entry; PRAGMA integrity_check"
MARK = "TOPSECRET"


def opened(path: Path) -> closing[SharedDatabase]:
    return closing(SharedDatabase(path, **KIND, schema=SCHEMA))


def run(database: SharedDatabase, statement: str, *values: object) -> None:
    with database.writing() as connection:
        connection.execute(statement, values)


def add(database: SharedDatabase, name: str, size: int = 100) -> None:
    run(database, "INSERT INTO file VALUES (?, 1, randomblob(?))", name, size)


def rows(database: SharedDatabase) -> list[object]:
    with database.reading() as connection:
        return connection.execute(ROWS).fetchall()


def test_all_changes_during_a_rewrite_are_kept_and_deleted_rows_are_gone(tmp_path, monkeypatch):
    monkeypatch.setattr(page_checksums, "PROGRESS_STEPS", 20)
    monkeypatch.setattr(rewrite, "STEP_BYTES", 0)
    rng = Random(1)
    states = []

    def change() -> None:
        name, other = map(str, rng.sample(range(60), 2))
        run(database, "INSERT OR REPLACE INTO file VALUES (?, 2, ?)", name, bytes([rng.randrange(90)]) * 3000)
        run(database, "UPDATE file SET time = time + 0.5 WHERE name = ?", other)
        run(database, "DELETE FROM entry")
        run(database, "INSERT INTO entry VALUES (?)", len(states))
        run(database, "SAVEPOINT undone; DELETE FROM file WHERE name < '2'; ROLLBACK TO undone")
        states.append(rows(database))

    with opened(tmp_path / "db") as database:
        for _ in range(30):
            change()
        add(database, MARK * 1000)
        run(database, "DELETE FROM file WHERE name = ?", MARK * 1000)
        with closing(Rewrite(database.unused_space, on_progress=change)) as rewriting:
            assert rewriting.advance()
        assert len(states) > 50
        assert rows(database) == states[-1]
        assert not files_with(tmp_path, [MARK.encode()])
        assert {path.name for path in tmp_path.iterdir()} == {"db", "db-wal", "db-shm"}


def test_the_file_is_replaced_only_when_no_reader_has_it_open(tmp_path):
    with opened(tmp_path / "db") as database, closing(Rewrite(database.unused_space)) as rewriting:
        with closing(open_readonly(database.path, **KIND)) as reader:
            with snapshot(reader):
                reader.execute(ROWS).fetchall()
                add(database, "during a query")
                assert not rewriting.advance()
            add(database, "between queries")
            assert not rewriting.advance()
            add(database, "later")
            expected = reader.execute(ROWS).fetchall()
        assert rewriting.advance()
        assert rows(database) == expected and len(expected) == 4


@pytest.mark.parametrize("change", ["CREATE TABLE more (one PRIMARY KEY)", "PRAGMA user_version = 2", "another writer"])
def test_a_change_that_cannot_be_replayed_ends_the_rewrite(tmp_path, change):
    with opened(tmp_path / "db") as database, closing(Rewrite(database.unused_space)) as rewriting:
        with opened(database.path) as other:
            assert not rewriting.advance()
            if change == "another writer":
                add(other, "unseen")
            else:
                run(database, change)
        with pytest.raises(Refused, match="start again"):
            rewriting.advance()


def test_changes_that_the_disk_has_damaged_never_reach_the_database(tmp_path, monkeypatch):
    write_bytes = Path.write_bytes

    def write_damaged(path: Path, data: bytes) -> None:
        write_bytes(path, data[:-1] + bytes([data[-1] ^ 1]))

    with opened(tmp_path / "db") as database, closing(Rewrite(database.unused_space)) as rewriting:
        with opened(database.path):
            assert not rewriting.advance()
        add(database, "meanwhile")
        expected = rows(database)
        monkeypatch.setattr(Path, "write_bytes", write_damaged)
        with pytest.raises(StoreError, match="was damaged"):
            rewriting.advance()
        assert rows(database) == expected


def test_a_kill_or_a_power_cut_at_any_step_loses_nothing(tmp_path, tmp_path_factory, monkeypatch):
    with opened(tmp_path / "db") as database:
        add(database, "deleted", 5000)
        add(database, "before")
        run(database, "DELETE FROM file WHERE name = 'deleted'")
        acknowledged = {0: rows(database)}  # by the number of steps
    start = on_disk(tmp_path)
    steps = [Step("create", str(tmp_path / "db.new"))]
    replace, checkpoint = Path.replace, rewrite.checkpoint_separately

    def write() -> None:
        add(database, f"step {len(steps)}")
        acknowledged[len(steps)] = rows(database)

    def recorded_replace(source: Path, target: Path) -> None:
        replace(source, target)
        steps.append(Step("rename", str(target), str(source)))

    def checkpoint_and_write(path: Path) -> int:
        pages = checkpoint(path)
        write()  # the last moment before the writer has to wait
        return pages

    monkeypatch.setattr(Path, "replace", recorded_replace)
    monkeypatch.setattr(rewrite, "checkpoint_separately", checkpoint_and_write)
    with recorded_sqlite(steps), opened(tmp_path / "db") as database:
        with closing(Rewrite(database.unused_space)) as rewriting:
            assert rewriting.advance()
        write()
    assert len(acknowledged) == 3
    monkeypatch.setattr("dfs_core.db.connection.written_since_boot", lambda *_: False)
    for end, last in enumerate(steps, 1):
        if ".new" in last.path:  # no start reads these files
            continue
        done = [step for step in steps[:end] if ".new-" not in step.path]
        newest = max(at for at in acknowledged if at <= end)
        allowed = list(itertools.islice((each for at, each in acknowledged.items() if at >= newest), 2))
        for folder in power_cuts(tmp_path, start, done, tmp_path_factory.mktemp("cut")):
            with opened(folder / "db") as found:
                assert rows(found) in allowed
            shutil.rmtree(folder)
