"""SQLite databases in synced folders, written by real processes: no committed row is lost, and each copy opens."""

import contextlib
import os
import shutil
import sqlite3
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from dfs_core.client import IfExists, Root, store_roots
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.local_files.sqlite_files import JOURNAL_MAGIC
from dfs_core.errors import FileUnusable, Unconfirmed
from dfs_core.sync.check import check_folder
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.service.conflicts import resolve_conflict
from dfs_core.sync.service.status_text import database_advice
from dfs_core.sync.service.worker import existing_conflict_copies
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance_until
from tests.unit.client.conftest import Watcher, fill, on_disk, retrieve_all, store_all, store_singly, write

PROGRAM = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=0, uri=True)
for line in sys.stdin:
    database.execute(line).fetchall()
    print(flush=True)
database.close()
"""
# With a cache of one page, the transaction reaches the disk before its commit.
UNFINISHED = ("PRAGMA cache_size = 1", "BEGIN", "DELETE FROM n", *["INSERT INTO n VALUES (zeroblob(9000))"] * 9)
both_modes = pytest.mark.parametrize("mode", ["wal", "delete"])


class Program:
    """A process that keeps a database open. It fails if it ever has to wait for a lock."""

    def __init__(self, path: Path, mode: str) -> None:
        command = [sys.executable, "-IS", "-c", PROGRAM, path]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.run("PRAGMA synchronous = OFF", f"PRAGMA journal_mode = {mode}", "CREATE TABLE IF NOT EXISTS n (row)")

    def run(self, *statements):
        for statement in statements:
            print(statement, file=self._process.stdin, flush=True)
            assert self._process.stdout.readline()
        return self

    def add(self, row):
        return self.run(f"INSERT INTO n VALUES ('{row}')")

    def close(self):
        if self._process.returncode is None:
            self._process.communicate()

    def crash(self):
        self._process.kill()
        self.close()


@pytest.fixture
def start():
    """`start(folder, mode)` runs a program on the folder's database "db"."""
    with contextlib.ExitStack() as stack:

        def start(folder, mode="wal"):
            program = Program(folder / "db", mode)
            stack.callback(program.close)
            return program

        yield start


@pytest.fixture
def a(tmp_path):
    fill(tmp_path / "a", "other")
    return tmp_path / "a"


@pytest.fixture
def b(tmp_path):
    return tmp_path / "b"


@pytest.fixture
def sync(world):
    """`await sync(a, b)` syncs these folders in turn, and returns the results of the last one."""

    async def sync(*folders, direction=Direction.BOTH, on_plan=lambda steps: None, only=(), **options):
        for folder in folders:
            chosen = SyncOptions(sync_policy(direction, delete=True), merges=True, **options)
            one = Synchroniser(world.client, folder, world.key("k"), chosen, Watcher())
            one.on_plan = on_plan
            await one.run([world.key(f"k/{name}") for name in only])
        return one.watcher

    return sync


def rows(path):
    with contextlib.closing(sqlite3.connect(path)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return "".join(row for (row,) in database.execute("SELECT row FROM n"))


def databases(folder):
    """The rows of each file except "other", so that a journal makes this fail."""
    return sorted(rows(folder / name) for name in on_disk(folder) if name != "other")


@both_modes
async def test_an_open_database_arrives_as_one_file_with_its_committed_rows(sync, start, a, b, mode):
    program = start(a, mode).add(1)
    await sync(a, b)
    assert databases(b) == ["1"]
    program.add(2).run(*UNFINISHED)
    before = on_disk(a)
    await sync(a, only=["db-wal" if mode == "wal" else "db-journal"])
    await sync(b)
    assert (databases(b), on_disk(a)) == (["12"], before)
    for folder in (b, a):
        again = await sync(folder)
        assert (again.acts, again.problems) == ([], [])
    program.run("ROLLBACK").add(3).close()
    await sync(a, b)
    assert databases(a) == databases(b) == ["123"]


@pytest.mark.parametrize("mode", ["delete", "truncate", "persist", "wal"])
async def test_a_database_in_exclusive_locking_mode_is_stored_with_its_committed_rows(sync, start, a, b, mode):
    start(a, mode).add(1).close()
    program = start(a, mode).run("PRAGMA locking_mode = EXCLUSIVE", "BEGIN EXCLUSIVE", "COMMIT")
    os.utime(a / "db", (1e9, 1e9))  # it was last written long before this program started
    await sync(a, b)
    assert databases(b) == ["1"]
    program.add(2).run("PRAGMA wal_checkpoint(TRUNCATE)")
    await sync(a, b)
    assert databases(b) == ["12"]
    program.add(3).run(*UNFINISHED)
    await sync(a, b)
    assert databases(b) == ["123"]


@pytest.mark.needs("linux")
@pytest.mark.parametrize("earlier_mode", ["delete", "truncate"])
async def test_a_transaction_without_a_journal_on_disk_is_never_stored(world, sync, start, a, b, earlier_mode):
    start(a, earlier_mode).add(1).close()
    start(a, "memory").run(*UNFINISHED)
    for upload in (await store_all(world, a), await sync(a)):
        assert ["keeps no journal on disk" in problem.text for problem in upload.problems] == [True]
    await sync(b)
    assert databases(b) == []


@both_modes
@pytest.mark.parametrize("edits", [False, True])
async def test_an_open_database_is_not_replaced_until_it_is_closed(sync, start, a, b, mode, edits):
    program = start(a, mode).add(1)
    await sync(a, b)
    start(b, mode).add("b").close()
    waiting = await sync(b, a)
    assert (waiting.acts, ["is open in" in one.text for one in waiting.problems]) == ([], [True])
    if edits:
        program.add("a")
        assert (await sync(a)).acts == []
    program.close()
    await sync(a, b)
    assert databases(a) == databases(b) == (["1a", "1b"] if edits else ["1b"])


@both_modes
@pytest.mark.parametrize("edits", [False, True])
async def test_an_open_database_is_not_deleted_until_it_is_closed(sync, start, a, b, mode, edits):
    program = start(a, mode).add(1)
    await sync(a, b)
    (b / "db").unlink()
    assert (await sync(b, a)).acts == []
    if edits:
        program.add(2)
    program.crash()
    await sync(a, b)
    assert databases(b) == (["12"] if edits else [])
    assert edits or databases(a) == []


@pytest.mark.parametrize("change", ["edit", "delete", "conflict"])
async def test_a_database_that_is_opened_during_the_sync_stays(sync, start, a, b, change):
    start(a).add(1).close()
    await sync(a, b)
    (b / "db").unlink() if change == "delete" else start(b).add("b").close()
    if change == "conflict":
        start(a).add("a").close()
    await sync(b)
    assert (await sync(a, on_plan=lambda steps: start(a))).acts == []


async def test_the_sync_service_continues_when_a_reader_closes_the_database(world, sync, start, a, b):
    """Closing a file that was only read causes no event."""
    start(a).add(1).close()
    await sync(a, b)
    start(b).add("b").close()
    await sync(b)
    machine = Machine(world, a.with_name("machine"))
    machine.add(a)
    with (a / "db").open("rb") as file:
        reader = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[file.fileno()])  # noqa: ASYNC220
    with reader:
        async with machine.running(lambda state: state.problems) as state:
            assert "open in cat" in state.problems[0]
            reader.communicate()
            await advance_until(machine.state, lambda state: state.recent and not state.problems)
    assert databases(a) == ["1b"]


async def test_locks_reveal_a_program_that_cannot_be_inspected(sync, start, a, b, monkeypatch):
    monkeypatch.setattr("dfs_core.client.local_files.open_files.PROC", str(b))
    start(a).add(1)
    await sync(a, b)
    (b / "db").unlink()
    assert ["another program" in one.text for one in (await sync(b, a)).problems] == [True]


@both_modes
@pytest.mark.parametrize("edits", [False, True])
async def test_the_journal_of_a_crashed_program_stays_with_its_rows(sync, start, a, b, mode, edits):
    program = start(a, mode).add(1)
    await sync(a, b)
    start(b, mode).add("b").close()
    (program.add("a") if edits else program).run(*UNFINISHED).crash()
    before = on_disk(a)
    await sync(b)
    await sync(a, dry_run=True)
    assert on_disk(a) == before
    await sync(a, b)
    assert databases(a) == databases(b) == (["1a", "1b"] if edits else ["1b"])


@pytest.mark.parametrize("named", ["", "-wal"])
@pytest.mark.parametrize("name", ["db", "e\u0301"])
async def test_an_event_for_any_file_of_a_database_uploads_its_rows(world, sync, start, a, b, name, named):
    """The stored name may be spelled differently."""
    start(a).add(1).close()
    await sync(a, b)
    start(a).add(2).crash()
    if name != "db":
        await world.client.move(world.key("k/db"), world.key("k/\u00e9"))
        for suffix in ("", "-wal", "-shm"):
            (a / f"db{suffix}").rename(a / f"{name}{suffix}")
    await sync(a, only=[name + named])
    await sync(b)
    assert "12" in databases(b)
    assert not [one async for one in world.client.keys(world.key("k/")) if one.key.endswith(("-wal", "\u0301"))]


async def test_a_renamed_database_keeps_the_rows_in_its_journal(sync, start, a, b):
    start(a).add(1).close()
    await sync(a, b)
    start(a).add(2).crash()
    for suffix in ("", "-wal", "-shm"):
        (a / f"db{suffix}").rename(a / f"new{suffix}")
    await sync(a, b)
    assert databases(b) == ["12"]


@both_modes
async def test_stored_journals_are_applied_and_go_with_the_next_upload(world, sync, start, a, b, mode):
    start(a, mode).add(1).run(*UNFINISHED).crash()
    await store_singly(world, a)
    await sync(b)
    assert databases(b) == ["1"]
    assert [(await sync(folder)).acts for folder in (b, a, b)] == [[], [], []]
    start(b, mode).add(2).close()
    await sync(b, a)
    assert databases(a) == ["12"]
    assert [one.key async for one in world.client.keys(world.key("k/db"))] == [world.key("k/db")]


async def test_the_removal_of_a_stored_journal_commits_its_transaction(world, sync, start, a, b):
    program = start(a, "delete").add(1).run(*UNFINISHED)
    journal = (a / "db-journal").read_bytes()
    program.run("DELETE FROM n", "INSERT INTO n VALUES ('2')", "COMMIT").close()
    await world.client.store(world.key("k/db-journal"), journal)
    await world.client.store(world.key("k/db"), (a / "db").read_bytes(), mtime_ns=1)  # during the commit
    await sync(b)
    assert databases(b) == ["1"]
    await world.client.remove(world.key("k/db-journal"))
    await sync(b)
    assert databases(b) == ["2"]


async def test_a_journal_makes_sync_delete_no_other_file(sync, start, a, tmp_path):
    """SQLite deletes the super-journal that a journal names."""
    outside = write(tmp_path / "outside-mj123456789", b"text")
    start(a, "delete").add(1).run(*UNFINISHED).crash()
    name = bytes(outside)
    with (a / "db-journal").open("ab") as journal:
        journal.write(bytes(4) + name + len(name).to_bytes(4) + sum(name).to_bytes(4) + JOURNAL_MAGIC)
    assert (len((await sync(a)).problems), outside.exists()) == (1, True)


async def test_a_journal_without_its_database_does_not_damage_one_that_arrives(sync, start, a, b):
    start(a).add("a").close()
    await sync(b, a)
    b.mkdir(exist_ok=True)
    start(b).add("b").crash()
    (b / "db").unlink()
    await sync(b)
    assert rows(b / "db") == "a"


async def test_journals_are_excluded_with_their_database_and_namesakes_are_ordinary(sync, start, a, b):
    start(a).add(1)
    fill(a, "travel", "travel-journal", "lonely-wal")
    await sync(a, excluded=Excluded(("db",)))
    await sync(b)
    assert sorted(on_disk(b)) == ["lonely-wal", "other", "travel", "travel-journal"]


async def test_an_excluded_journal_stays_with_its_open_database_when_the_directory_is_renamed(sync, start, a, b):
    fill(a, "old/1", "old/2")
    program = start(a / "old").add(1)
    await sync(a, b, excluded=Excluded(("db-*",)))
    (b / "old").rename(b / "new")
    await sync(b, a, excluded=Excluded(("db-*",)))
    program.add(2).crash()
    assert (rows(a / "old/db"), rows(a / "new/db")) == ("12", "1")


async def test_one_way_syncs_treat_a_database_as_a_unit(sync, start, a, b):
    start(a).add(1)
    await sync(a, direction=Direction.UP)
    await sync(b, direction=Direction.DOWN)
    start(b).add("b").crash()
    await sync(b, direction=Direction.DOWN)
    assert databases(b) == ["1", "1b"]


@pytest.mark.parametrize("is_open", [False, True])
async def test_a_restored_database_with_a_journal_gets_its_newer_rows_back(sync, start, a, b, is_open):
    fill(a, "x", "y", "z")
    program = start(a).add(1)
    await sync(a)
    shutil.copytree(a, b)
    program.add(2).close()
    for name in "xyz":
        write(a / name, "newer")
    await sync(a)
    shutil.copytree(b, a, dirs_exist_ok=True)
    if is_open:
        program = start(a)
        assert ["is open in" in one.text for one in (await sync(a, brings_back=True)).problems] == [True]
        program.crash()
        with pytest.raises(Unconfirmed, match=r"1 file \(db\) went back"):
            await sync(a)
    assert (await sync(a, brings_back=True)).problems == []
    assert (await sync(a, only=["x"])).acts == []
    assert ((a / "x").read_text(), rows(a / "db")) == ("newer", "12")


@pytest.fixture
def conflict(sync, start, a, b):
    """`await conflict(mode)` leaves b with row "b" and a journal, and returns its program and the copy with row "a"."""

    async def conflict(mode="wal"):
        start(a, mode).add(1).close()
        await sync(a, b)
        start(a, mode).add("a").close()
        program = start(b, mode).add("b").run(*UNFINISHED)
        await sync(b, a, b)
        return program, next(b.glob("db.conflict-*"))

    return conflict


@both_modes
@pytest.mark.parametrize(("kept", "expected"), [("copy", ["1ac"]), ("current", ["1b"]), ("both", ["1ac", "1b"])])
async def test_resolving_a_conflict_keeps_each_database_with_its_journal(sync, conflict, a, b, mode, kept, expected):
    program, copy = await conflict(mode)
    other = Program(copy, mode).add("c").run(*UNFINISHED)
    for one, choice in ((other, kept), (program, "copy")):
        before = on_disk(b)
        try:
            with pytest.raises(FileUnusable, match="is open in"):
                resolve_conflict(copy, choice)
            assert on_disk(b) == before
        finally:
            one.crash()
    resolve_conflict(copy, kept)
    assert not list(b.glob("db.*"))
    await sync(b, a)
    assert databases(a) == expected


@both_modes
async def test_the_journals_of_a_conflict_copy_are_no_conflicts(conflict, b, mode):
    program, copy = await conflict(mode)
    program.crash()
    Program(copy, mode).add("c").run(*UNFINISHED).crash()
    journals, before = list(b.glob(f"{copy.name}-*")), on_disk(b)
    assert journals
    for journal in journals:
        for kept in ("copy", "current", "both"):
            with pytest.raises(FileUnusable, match="belongs to a database"):
                resolve_conflict(journal, kept)
    assert on_disk(b) == before
    write(text := copy.with_name(f"{copy.name}.travel-journal"), "no database")
    assert existing_conflict_copies(str(b), [str(path) for path in b.iterdir()]) == (str(copy), str(text))
    copy.unlink()
    assert existing_conflict_copies(str(b), [str(path) for path in journals]) == ()


@both_modes
@pytest.mark.parametrize("how", ["rename", "overwrite", "backup", "unseen"])
async def test_a_journal_is_not_applied_to_a_file_that_replaced_its_database(sync, start, conflict, a, b, mode, how):
    program, copy = await conflict(mode)
    if how == "unseen":
        program.close()
        program = start(b, mode).add("c").run(*UNFINISHED)
    program.crash()
    assert ("db-wal" if mode == "wal" else "db-journal") in database_advice(copy)
    if how == "backup":
        Program(copy, mode).add("c").close()
    while how == "unseen" and copy.stat().st_ctime_ns <= max(one.stat().st_ctime_ns for one in b.glob("db-*")):
        copy.touch()  # file times are coarse
    shutil.copyfile(copy, b / "db") if how == "overwrite" else copy.replace(b / "db")
    copy.unlink(missing_ok=True)
    assert [(await sync(folder)).problems for folder in (b, b, a)] == [[], [], []]
    assert databases(a) == [rows(b / "db")] == ["1ac" if how == "backup" else "1a"]
    assert len(list(b.glob("db.orphaned-*"))) == 1


async def test_a_database_that_is_replaced_under_its_program_waits(sync, conflict, a, b):
    program, copy = await conflict()
    copy.replace(b / "db")
    assert ["until you close" in one.text for one in (await sync(b)).problems] == [True]
    program.crash()
    await sync(b, a)
    assert databases(a) == ["1a"]


async def test_a_checkpoint_does_not_separate_a_database_from_its_journal(sync, start, a, b):
    program = start(a).add(1)
    await sync(a)
    program.add(2).run("PRAGMA wal_checkpoint").crash()
    await sync(a, b)
    assert (databases(b), (a / "db-wal").exists()) == (["12"], True)


async def test_a_damaged_database_does_not_replace_the_stored_one(sync, start, a, b):
    start(a).add(1).close()
    await sync(a)
    (a / "db").write_bytes((a / "db").read_bytes()[:4096] + b"x" * 4096)
    for dry_run in (True, False):
        assert ["is damaged" in one.text for one in (await sync(a, dry_run=dry_run)).problems] == [True]
    await sync(b)
    assert databases(b) == ["1"]


async def test_an_orphaned_journal_is_reported_and_not_uploaded(sync, start, a, b):
    start(a).add(1).close()
    start(a).add(2).crash()
    await sync(a)
    (a / "db").rename(a / "new")
    for _ in range(2):
        assert ["is orphaned" in one.text for one in (await sync(a)).problems] == [True]
    (a / "db-wal").rename(a / "new-wal")
    done = await sync(a)
    assert (done.problems, done.notes) == ([], [f"skipped {a}/db-shm: an SQLite journal without its database"])
    await sync(b)
    assert databases(b) == ["12"]


async def test_the_rows_of_a_stored_journal_stay_until_the_upload_happens(world, sync, start, a, b, tmp_path):
    start(a).add(1).crash()
    await store_singly(world, a)
    await sync(b)
    start(b).add(2).close()
    await sync(b, on_plan=list.clear)  # as if the scheduler had delayed the upload
    await sync(tmp_path / "c")
    assert databases(tmp_path / "c") == ["1"]
    await sync(b, a)
    assert databases(a) == ["12"]


async def test_a_file_that_replaces_the_directory_of_an_open_database_is_no_conflict(a, b, sync, start):
    fill(a, "d/note")
    start(a / "d").add("1").close()
    await sync(a, b)
    program = start(b / "d")
    shutil.rmtree(a / "d")
    write(a / "d", "file")
    assert len((await sync(a, b)).problems) == 1
    program.close()
    await sync(b, only=["d/db"])
    assert on_disk(b) == {"d": b"file", "other": b"other"}
    assert (await sync(a)).acts == []


async def test_an_index_that_only_its_program_can_check_is_no_damage(sync, a):
    """SQLite checks such an index from 3.44 on."""
    for _ in range(2):
        with contextlib.closing(sqlite3.connect(a / "db", isolation_level=None)) as database:
            database.create_function("pack", 1, lambda value: value)
            database.execute("CREATE VIRTUAL TABLE IF NOT EXISTS n USING fts4(row, compress=pack, uncompress=pack)")
            database.execute("INSERT INTO n VALUES ('text')")
        assert "store db" in (await sync(a)).acts


# -- store and retrieve


@both_modes
async def test_store_uploads_a_snapshot_and_removes_stored_journals(world, start, a, b, mode):
    program = start(a, mode).add(1).run(*UNFINISHED)
    await store_singly(world, a)
    await store_all(world, a)
    assert [one.key async for one in world.client.keys(world.key("k/db"))] == [world.key("k/db")]
    assert (await store_all(world, a)).done == []
    await check_folder(world.client, Root(str(a), world.key("k"), folder=True), checked := Mock())
    assert [call[0] for call in checked.method_calls] == ["same", "same"]
    await retrieve_all(world, b)
    assert databases(b) == ["1"]
    program.run("ROLLBACK").add(2)
    await store_all(world, a)
    await retrieve_all(world, b, IfExists.REPLACE)
    assert databases(b) == ["12"]


@pytest.mark.parametrize("is_closed", [False, True])
async def test_a_stored_journal_is_applied_unless_it_is_left_over(world, sync, start, a, b, is_closed):
    program = start(a).add(1)
    await store_singly(world, a)
    if is_closed:
        program.add(2).close()
        os.utime(a / "db", (time.time() + 1,) * 2)  # file times are coarse
        await store_singly(world, a)
    assert not (await retrieve_all(world, b)).problems
    assert databases(b) == ["12" if is_closed else "1"]
    assert all(one.skipped for one in (await retrieve_all(world, a)).came)
    await sync(b.with_name("c"))
    assert databases(b.with_name("c")) == databases(b)


async def test_a_single_database_travels_with_its_rows_and_replaces_a_journal(world, start, a):
    program = start(a).add(1)
    await world.client.store_path(a / "db", world.key("one"))
    await store_roots(world.client, Root(str(a / "db"), world.key("two"), folder=False), Watcher())
    with pytest.raises(FileUnusable, match="is open in"):
        await world.client.retrieve_path(world.key("one"), a / "db")
    assert not list(a.glob(".*.dfs-partial"))
    for key in ("one", "two"):
        program.run("DELETE FROM n").crash()
        await world.client.retrieve_path(world.key(key), a / "db")
        assert databases(a) == ["1"]
        program = start(a)


async def test_retrieve_replaces_a_database_that_is_only_read(world, start, a):
    start(a, "delete").add(1).close()
    await world.client.store_path(a / "db", world.key("one"))
    start(a, "delete").add(2).close()
    start(a.parent).run(f"ATTACH 'file:{a}/db?mode=ro' AS other", "SELECT * FROM other.n")
    await world.client.retrieve_path(world.key("one"), a / "db")
    assert databases(a) == ["1"]


@both_modes
async def test_the_copy_of_a_symlink_to_a_database_is_not_torn(sync, start, a, b, mode):
    program = start(a.parent, mode).add(1).run(*UNFINISHED)
    (a / "link").symlink_to("../db")
    await sync(a, b, a, b)
    assert databases(b) == ["1"]
    program.run("ROLLBACK").add(2).close()
    await sync(a, b)
    assert databases(b) == ["12"]
    assert (a / "link").is_symlink()


async def test_the_copy_of_a_symlink_is_reported_if_it_lacks_a_journal(world, start, a):
    program = start(a.parent).add(1)
    (a / "link").symlink_to("../db")
    assert "may lack the newest commits" in (await store_all(world, a)).notes[0]
    program.close()
    assert "may lack the newest commits" not in (await store_all(world, a)).notes[0]
