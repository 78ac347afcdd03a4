"""Cases that the model test (tests/sync_model) has found, each in its smallest form."""

import contextlib
import sqlite3
from functools import partial
from unittest.mock import patch

import pytest

from dfs_core.client.local_writer import substitute_name
from dfs_core.errors import FileUnusable

from .conftest import fill, on_disk, write
from .test_folder_sync import BOTH, in_store, put, synchronise
from .test_three_way_sync import both, other  # noqa: F401 - a fixture


@contextlib.contextmanager
def full_after_opening():
    """Let SQLite open its files, and then fail to change their rows."""

    class Full(sqlite3.Connection):
        def executemany(self, *_):
            raise sqlite3.OperationalError("database or disk is full")

    with patch.object(sqlite3, "connect", partial(sqlite3.connect, factory=Full)):
        yield


async def test_a_sync_that_cannot_open_its_base_brings_no_deleted_file_back(world, folder):
    fill(folder, "deleted here", "deleted there", "other", "more")
    await both(world, folder)
    (folder / "deleted here").unlink()
    await world.client.remove(world.key("k/deleted there"))
    full = sqlite3.OperationalError("disk I/O error")
    with patch.object(sqlite3, "connect", side_effect=full), pytest.raises(FileUnusable, match="sync state"):
        await synchronise(world, folder, BOTH, delete=True)
    await both(world, folder)
    assert on_disk(folder) == await in_store(world) == {"other": b"other", "more": b"more"}


async def test_results_that_a_full_disk_refused_are_saved_later(world, folder):
    fill(folder, "other", "more")
    await both(world, folder)
    await put(world, "last", b"it fills the disk")
    with full_after_opening():
        await synchronise(world, folder, BOTH, delete=True)
    assert "last" in on_disk(folder)
    await world.client.remove(world.key("k/last"))
    assert await both(world, folder) == ["delete last"]


async def test_a_file_takes_the_name_of_a_directory_whose_content_was_moved(world, folder, other):  # noqa: F811
    fill(folder, "d/a", "other")
    await both(world, folder, other)
    (folder / "d/a").rename(folder / "a")
    (folder / "d").rmdir()
    write(folder / "d", "file")
    await both(world, folder, other, folder)
    assert on_disk(folder) == on_disk(other) == {"a": b"d/a", "d": b"file", "other": b"other"}


async def test_a_file_and_a_folder_with_one_name_keep_their_keys(world, folder):
    await put(world, "d", b"file")
    await both(world, folder)
    for name in ("d/a", "d/b"):
        await put(world, name, name.encode())
        await both(world, folder)
    assert await in_store(world) == {"d": b"file", "d/a": b"d/a", "d/b": b"d/b"}
    assert on_disk(folder) == {substitute_name("d"): b"file", "d/a": b"d/a", "d/b": b"d/b"}
