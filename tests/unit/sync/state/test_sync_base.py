"""The sync base (the last common state of a directory and its keys), on a disk that may lose or damage it."""

import contextlib
import sqlite3
import threading
import time
from pathlib import Path

import pytest

from dfs_core.model.history.file_version import VersionsLost
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

ROW = SyncBaseEntry(7, 5, 1, 2, 0o100644, shared=True, inode=9)


def filled(path: Path, *keys: str) -> SyncBase:
    agreement = SyncBase("cluster", path, "k", path=path / "agreed.sqlite")
    agreement.write(dict.fromkeys(keys, ROW))
    return agreement


def test_rows_are_read_in_order_and_skipped_ones_are_returned(tmp_path):
    agreement = filled(tmp_path, "k/a", "k/b/c", "k/b.txt", "k/é", "kk")
    rows = agreement.below("k")
    assert [rows.at(key) for key in ("k/a", "k/b", "k/b/c", "k/z")] == [ROW, None, ROW, None]
    assert list(rows.finish()) == ["k/b.txt", "k/é"]
    part = agreement.below("k/b")
    assert list(part.finish()) == ["k/b/c"], "only this key and what is below it"
    rows = {"k/a": ROW._replace(version=8), "k/b/c": ROW._replace(shared=False)}
    agreement.write(rows, ["k/b.txt"])
    agreement.close()
    again = filled(tmp_path)
    assert {key: again.below(key).at(key) for key in rows} == rows
    assert again.below("k/b.txt").at("k/b.txt") is None


def test_versions_lost_in_a_recovery_do_not_count_as_removed(tmp_path):
    filled(tmp_path, "k/a", "k/b").write({"k/b": ROW._replace(version=4), "k/c": ROW._replace(version=9)})
    lost = [VersionsLost(5, 8, 4)]
    for _ in range(2):  # they may be written back
        agreement = SyncBase("cluster", tmp_path, "k", lost=lost, path=tmp_path / "agreed.sqlite")
        found = agreement.below("k").finish()
        assert [row.shared for row in found.values()] == [False, True, True]
        agreement.write(found)
        agreement.close()


@pytest.mark.parametrize("damage", [b"", b"nothing like a database" * 500])
def test_a_damaged_file_counts_as_empty_and_is_replaced(tmp_path, damage):
    filled(tmp_path, "k/a").close()
    for path in tmp_path.iterdir():
        path.write_bytes(damage)
    agreement = filled(tmp_path)
    assert agreement.below("k").at("k/a") is None
    agreement.write({"k/b": ROW})
    assert agreement.below("k").at("k/b") == ROW


def test_a_file_of_release_0_2_0_is_used(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "agreed.sqlite")) as old, old:
        old.execute(
            "CREATE TABLE agreed (key BLOB PRIMARY KEY, version INTEGER, size INTEGER, mtime_ns INTEGER,"
            " ctime_ns INTEGER, mode INTEGER) WITHOUT ROWID"
        )
        old.execute("INSERT INTO agreed VALUES (?, ?, ?, ?, ?, ?)", (b"k/a", *ROW[:5]))
    agreement = filled(tmp_path, "k/b")
    assert [agreement.below(key).at(key) for key in ("k/a", "k/b")] == [ROW._replace(inode=0), ROW]
    assert agreement.mounts() == set()
    agreement.write_mounts({Path("/"), tmp_path})
    assert agreement.mounts() == {Path("/"), tmp_path}


def test_each_pair_of_folder_and_key_has_a_file_of_its_own(tmp_path, own_record):
    for cluster, folder, key in (("1", "a", "k"), ("2", "a", "k"), ("1", "b", "k"), ("1", "a", "l")):
        SyncBase(cluster, tmp_path / folder, key).close()
    (tmp_path / "link").symlink_to(tmp_path / "a")
    SyncBase("1", tmp_path / "link", "k").close()
    found = list(own_record.parent.rglob("agreed.sqlite"))
    assert len(found) == 4
    assert {path.parent.stat().st_mode & 0o077 for path in found} == {0}


def test_the_database_can_be_closed_while_a_thread_of_a_cancelled_run_still_reads_it(tmp_path):
    """SQLite ended the process in most of these cases."""
    filled(tmp_path, *(f"k/{number}" for number in range(10_000))).close()
    for wait_ms in range(12):
        agreement = filled(tmp_path)
        reading = threading.Thread(target=lambda one=agreement: one.below("k").finish())
        reading.start()
        time.sleep(wait_ms / 1000)
        agreement.close()
        reading.join()
    assert len(filled(tmp_path).below("k").finish()) == 10_000
