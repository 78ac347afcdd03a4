"""A repeated `get -r` reads only the files that may have changed, and never trusts size and mtime alone."""

import os
import time
from types import SimpleNamespace

import pytest

from dfs_core.client import FileThere, IfExists, retrieve_folder
from dfs_core.client.transfers import download
from dfs_core.client.transfers.download_target import has_content
from dfs_core.limits import MIB
from dfs_core.sync import unchanged_files
from dfs_core.sync.change_detection import SETTLE_S
from dfs_core.sync.record import base_entries
from tests.unit.client.conftest import Watcher, put_all

pytestmark = pytest.mark.real_time
FILES = {"a": b"one", "b": b"two", "in/c": b"six", "in/caf\xe9": b"ten", "large": b"x" * (5 * MIB + 1)}
LATER = SimpleNamespace(time_ns=lambda: time.time_ns() + SETTLE_S * 10**9)


@pytest.fixture
def read(monkeypatch):
    """The names of the local files that were read."""
    names = []

    def counted(path, entry):
        names.append(path.name)
        return has_content(path, entry)

    monkeypatch.setattr(unchanged_files, "has_content", counted)
    monkeypatch.setattr(download, "has_content", counted)
    return names


async def get(client, folder, if_exists=IfExists.FAIL, watcher=None):
    watcher = watcher or Watcher()
    await retrieve_folder(client, "t", folder, watcher, if_exists=if_exists, keep_same=True, leave_base=True)
    return watcher


async def settled_copy(client, folder, monkeypatch):
    await put_all(client, {f"t/{name}": data for name, data in FILES.items()}, mtime_ns=10**18, mode=0o100644)
    await get(client, folder)
    monkeypatch.setattr(unchanged_files, "time", LATER)
    await get(client, folder)


def edit_secretly(path):
    before = path.stat()
    while path.stat().st_ctime_ns == before.st_ctime_ns:
        path.write_bytes(b"?" * before.st_size)
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


async def test_files_that_have_been_read_are_not_read_again(client, tmp_path, monkeypatch, read):
    await settled_copy(client, tmp_path, monkeypatch)
    read.clear()
    again = await get(client, tmp_path)
    assert [outcome.skipped for outcome in again.came] == [True] * len(FILES)
    assert read == []


@pytest.mark.parametrize("change", ["edited", "swapped", "stored again", "without ctime"])
async def test_equal_size_and_mtime_prove_nothing(client, put, tmp_path, monkeypatch, change):
    await settled_copy(client, tmp_path, monkeypatch)
    wanted = dict(FILES)
    if change == "swapped":
        (tmp_path / "in/c").replace(tmp_path / "a")
    elif change == "stored again":
        wanted["a"] = b"new"
        await put("t/a", b"new", mtime_ns=10**18, mode=0o100644)
    else:
        edit_secretly(tmp_path / "a")
    if change == "without ctime":  # as on FAT, where the record would still match
        monkeypatch.setattr(unchanged_files, "devices_without_ctime", lambda _: {tmp_path.stat().st_dev})
        monkeypatch.setattr(unchanged_files, "recorded_hash", lambda _, row: row.hash)
    refused = await get(client, tmp_path)
    assert [(problem.name, type(problem.error)) for problem in refused.problems] == [("t/a", FileThere)]
    await get(client, tmp_path, IfExists.REPLACE)
    assert {name: (tmp_path / name).read_bytes() for name in FILES} == wanted


async def test_an_edit_before_the_end_of_the_download_is_noticed(client, put, tmp_path, monkeypatch):
    class Editor(Watcher):
        def retrieved(self, outcome):
            began_ns = time.time_ns()
            while outcome.path.stat().st_ctime_ns <= began_ns:
                edit_secretly(outcome.path)

    await put("t/a", b"one", mtime_ns=10**18, mode=0o100644)
    monkeypatch.setattr(base_entries, "time", LATER)  # the other files take that long
    await get(client, tmp_path, watcher=Editor())
    assert [type(problem.error) for problem in (await get(client, tmp_path)).problems] == [FileThere]
