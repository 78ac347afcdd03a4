"""A row of the stat cache is trusted only if it proves that the file is unchanged."""

import os
import re
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from blake3 import blake3

from dfs_core.client.local_files.found_files import Found
from dfs_core.disk import mounts
from dfs_core.sync.change_detection import SETTLE_S
from dfs_core.sync.state.stat_cache import StatCache

SECOND_NS = 10**9


@pytest.fixture
def path(tmp_path):
    return tmp_path / "seen.sqlite"


def facts(**changed: int) -> SimpleNamespace:
    """Of a file that was left alone for an hour."""
    an_hour_ago = time.time_ns() - 3600 * SECOND_NS
    usual = {"st_mode": 0o100644, "st_dev": 1, "st_ino": 2, "st_size": 3, "st_mtime_ns": 4, "st_ctime_ns": an_hour_ago}
    return SimpleNamespace(**usual | changed)


def remember(path, file, *, began_ns=None, version=7, key="k", cluster="c"):
    seen = StatCache(cluster, path)
    seen.remember(key, version, file, time.time_ns() if began_ns is None else began_ns)
    seen.close()


def version(path, file, key="k", cluster="c"):
    with closing(StatCache(cluster, path)) as seen:
        found = seen.lookup(key, "/photos/k", file)
        return found.version if found else 0


def test_a_change_of_any_recorded_value_makes_a_file_unknown(path):
    file = facts()
    remember(path, file)
    assert version(path, file) == 7
    for name in ("st_dev", "st_ino", "st_size", "st_mtime_ns", "st_ctime_ns"):
        assert version(path, facts(**vars(file) | {name: getattr(file, name) + 1})) == 0, name
    assert version(path, file, key="other") == version(path, file, cluster="other") == 0


def test_a_file_on_a_disk_that_stores_no_ctime_is_unknown(path, monkeypatch):
    table = path.with_name("mountinfo")
    table.write_text("32 1 8:17 / /media/card rw - exfat /dev/sdb1 rw\n33 1 8:1 / /home rw - ext4 /dev/sda1 rw\n")
    monkeypatch.setattr(mounts, "TABLE", table)
    for device, known in ((os.makedev(8, 17), 0), (os.makedev(8, 1), 7)):
        file = facts(st_dev=device)
        remember(path, file)
        assert version(path, file) == known


@pytest.mark.parametrize(
    ("changed_s", "counts_s"), [(1 - SETTLE_S, 1), (10**6, SETTLE_S)], ids=["just before", "in the future"]
)
def test_a_file_is_recorded_a_while_after_its_last_change(path, changed_s, counts_s):
    now = time.time_ns()
    file = facts(st_ctime_ns=now + changed_s * SECOND_NS)
    for later_s, known in ((0, 0), (counts_s - 1, 0), (counts_s, 7)):
        remember(path, file, began_ns=now + later_s * SECOND_NS)
        assert version(path, file) == known


def test_numbers_beyond_the_range_of_sqlite_are_stored(path):
    file = facts(st_ino=2**64 - 1, st_mtime_ns=910_000_000_000 * SECOND_NS)
    remember(path, file)
    assert version(path, file) == 7


def test_a_partly_damaged_cache_is_ignored_and_replaced(path):
    file = facts()
    remember(path, file)
    database = sqlite3.connect(path)
    (page_bytes,) = database.execute("PRAGMA page_size").fetchone()
    database.close()
    with path.open("r+b") as damaged:
        damaged.seek(page_bytes)
        damaged.write(os.urandom(page_bytes))
    assert version(path, file) == 0
    remember(path, file)
    assert version(path, file) == 7


def test_the_cache_has_no_names(path):
    remember(path, facts(), key="holidays/diary.txt")
    assert not re.search(b"holidays|diary", path.read_bytes())


def write_old_rows(path, file, keys, *, version=7, settled=True):
    """Write rows as release 0.16.0 does."""
    stamp = (file.st_dev, file.st_ino, file.st_size, file.st_mtime_ns, file.st_ctime_ns)
    rows = [(blake3(b"c\0" + key.encode()).digest(16), version, *stamp, time.time_ns(), settled) for key in keys]
    with closing(sqlite3.connect(path)) as database, database:
        database.execute(
            "CREATE TABLE IF NOT EXISTS seen (name BLOB PRIMARY KEY, version INTEGER, device INTEGER, inode INTEGER,"
            " size INTEGER, mtime_ns INTEGER, ctime_ns INTEGER, first_ns INTEGER, settled INTEGER) WITHOUT ROWID"
        )
        database.executemany("INSERT OR REPLACE INTO seen VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)


def old_rows(path):
    with closing(sqlite3.connect(path)) as database:
        return database.execute("SELECT * FROM seen").fetchall()


def test_a_row_of_an_earlier_release_counts_on_the_same_terms_and_stays_for_a_downgrade(path):
    file = facts()
    write_old_rows(path, file, ["a/same", "a/changed"])
    write_old_rows(path, file, ["a/unsettled"], settled=False)
    before = old_rows(path)
    for _ in ("the old rows", "their copies"):
        assert version(path, file, "a/same") == 7
        assert version(path, facts(st_ctime_ns=file.st_ctime_ns + 1), "a/changed") == 0
        assert version(path, file, "a/unsettled") == 0
    assert old_rows(path) == before


@pytest.mark.parametrize(("settled_s", "known"), [(SETTLE_S, 8), (0, 0)])
def test_a_row_of_an_earlier_release_never_outweighs_a_newer_one(path, settled_s, known):
    file = facts()
    write_old_rows(path, file, ["k"])
    remember(path, file, version=8, began_ns=file.st_ctime_ns + settled_s * SECOND_NS)
    assert version(path, file) == known


def bytes_read_and_written():
    return sum(map(int, re.findall(r"[rw]char: (\d+)", Path("/proc/thread-self/io").read_text())))


@pytest.mark.needs("linux")
@pytest.mark.slow
@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_walk_does_not_read_or_write_a_page_for_each_file(path, monkeypatch, is_upgraded):
    def with_small_cache(*arguments, connect=sqlite3.connect, **options):
        database = connect(*arguments, **options)
        database.execute("PRAGMA cache_size = 30")  # pages, so that few files outgrow it
        return database

    monkeypatch.setattr(sqlite3, "connect", with_small_cache)
    file = facts()
    keys = [f"photos/{number // 500:02}/{number // 5:04}/{number}.jpg" for number in range(10_000)]

    def look_up():
        with closing(StatCache("c", path)) as seen:
            for start in range(0, len(keys), 100):
                assert len(seen.lookup_all(Found("/photos", key, file) for key in keys[start : start + 100])) == 100

    def record():
        with closing(StatCache("c", path)) as seen:
            for key in keys:
                seen.remember(key, 7, file, time.time_ns())

    if is_upgraded:
        write_old_rows(path, file, keys)
        look_up()
    for walk in (look_up, record) if is_upgraded else (record, look_up):
        before = bytes_read_and_written()
        walk()
        assert (bytes_read_and_written() - before) / len(keys) < 1000, walk.__name__
