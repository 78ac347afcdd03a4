"""A row of the stat cache is trusted only if it proves that the file is unchanged."""

import os
import sqlite3
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from dfs_core.client.folders.change_detection import SETTLE_S
from dfs_core.client.folders.state.stat_cache import StatCache
from dfs_core.disk import mounts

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
