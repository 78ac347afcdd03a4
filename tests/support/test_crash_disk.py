"""The crash model: data is durable after an fsync, and only then."""

from pathlib import Path

import apsw
import pytest

from dfs_core.autolock.disk_key import using_key
from dfs_core.db import page_checksums
from tests.support.crash_disk import Step, Tree, on_disk, power_cuts, recorded_sqlite, states_after


@pytest.fixture
def root(tmp_path: Path) -> Path:
    folder = tmp_path / "disk"
    folder.mkdir()
    return folder


A, ROOT, F = "/r/a", "/r", "/r/f"
NEW = [Step("create", A), Step("write", A, data=b"tea!")]
LATER = [Step("write", A, data=b"MI", at=1), Step("write", A, data=b"!!"), Step("truncate", A, at=5)]
RENAME = Step("rename", f"{F}/b", A)
FOLDER = [Step("make_folder", F), Step("create", f"{F}/a"), Step("sync_folder", F)]
TEA: Tree = {A: b"tea"}
BOTH: Tree = {F: None, A: b"tea"}


@pytest.mark.parametrize(
    ("start", "steps", "left"),
    [
        ({}, NEW, [{A: b""}, {A: b"te"}, {A: b"te\0\0"}, {A: bytes(4)}, {A: b"tea!"}, {}]),
        ({}, [*NEW, Step("sync", A)], [{A: b"tea!"}, {}]),  # its name may be lost
        ({}, [*NEW, Step("sync", A), Step("sync_folder", ROOT)], [{A: b"tea!"}]),
        ({A: b"coffee"}, LATER, [{A: data} for data in (b"coffee", b"cMIfee", b"c\0\0fe", b"coffe", b"cMIfe")]),
        ({A: b"coffee"}, [*LATER, Step("sync", A)], [{A: b"cMIfe"}]),
        (TEA, [Step("unlink", A)], [{}, TEA]),
        (TEA, [Step("unlink", A), Step("sync_folder", ROOT)], [{}]),
        # Only the target directory's fsync makes a rename durable.
        (BOTH, [RENAME, Step("sync_folder", ROOT)], [{F: None, f"{F}/b": b"tea"}, BOTH]),
        (BOTH, [RENAME, Step("sync_folder", F)], [{F: None, f"{F}/b": b"tea"}]),
        ({}, FOLDER, [{F: None, f"{F}/a": b""}, {}]),  # files in a lost directory are lost
        ({}, [*FOLDER[:2], Step("sync_below", ROOT)], [{F: None, f"{F}/a": b""}]),
    ],
)
def test_only_flushed_data_is_certain_to_survive_a_crash(start, steps, left):
    assert list(states_after(Path(ROOT), start, steps)) == left


# SQLite: the recorded steps reproduce the disk, and include an fsync wherever SQLite guarantees one.


def connect(root: Path, synchronous: str) -> apsw.Connection:
    connection = apsw.Connection(str(root / "a.sqlite"))
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute(f"PRAGMA synchronous = {synchronous}")
    return connection


def test_steps_of_a_random_run_reproduce_the_disk(root):
    steps: list[Step] = []
    with recorded_sqlite(steps):
        connection = connect(root, "FULL")
        connection.execute("CREATE TABLE tea (leaf)")
        connection.execute("INSERT INTO tea VALUES (zeroblob(20000))")
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        connection.execute("INSERT INTO tea VALUES (zeroblob(20000))")
        running = on_disk(root)
    assert running in list(states_after(root, {}, steps))
    assert {"create", "write", "truncate", "sync", "sync_folder", "unlink"} == {step.kind for step in steps}
    count = len(steps)
    connection.close()
    assert len(steps) == count, "nothing is recorded after the block"


@pytest.mark.parametrize(("synchronous", "kept"), [("FULL", {1}), ("NORMAL", {0, 1})])
def test_a_power_cut_loses_commits_that_were_not_flushed(root, tmp_path, synchronous, kept):
    connection = connect(root, synchronous)
    connection.execute("CREATE TABLE tea (leaf)")
    connection.close()
    start, steps = on_disk(root), list[Step]()
    with recorded_sqlite(steps):
        connection = connect(root, synchronous)
        connection.execute("INSERT INTO tea VALUES (1)")
    found = set()
    for folder in power_cuts(root, start, steps, tmp_path):
        after = apsw.Connection(str(folder / "a.sqlite"))
        found.add(after.execute("SELECT count(*) FROM tea").fetchone()[0])
        after.close()
    assert found == kept
    connection.close()


def test_an_encrypted_database_is_recorded_as_it_is_on_the_disk(root):
    (root / "a.sqlite").touch()
    start, steps = on_disk(root), list[Step]()
    with using_key(root, bytes(32)), recorded_sqlite(steps):
        connection = page_checksums.connect(root / "a.sqlite", mode="rw")
        connection.execute("PRAGMA journal_mode = WAL").fetchall()
        connection.execute("CREATE TABLE tea (leaf); INSERT INTO tea VALUES ('darjeeling')")
    assert on_disk(root) in list(states_after(root, start, steps))
    assert {"write", "sync"} <= {step.kind for step in steps}
    assert not any(b"darjeeling" in step.data for step in steps)
    connection.close()
