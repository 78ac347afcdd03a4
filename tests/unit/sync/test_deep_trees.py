"""Work on a directory tree reaches the disk a fixed number of times for each level."""

import shutil
import subprocess

import pytest

from dfs_core.client import retrieve_folder
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.unit.client.conftest import Watcher, names, write

pytestmark = pytest.mark.real_time


async def disk_calls(client, top, depth, calls):
    """Return for each job how often it reaches the disk, in a tree with a file on each level."""
    one, other, key = top / "one", top / "other", top.name
    counts = {}

    async def count(job, work):
        before, watcher = len(calls), Watcher()
        await work(watcher)
        assert not watcher.problems
        counts[job] = len(calls) - before

    def sync(folder):
        options = SyncOptions(sync_policy(Direction.BOTH, delete=True))
        return lambda watcher: Synchroniser(client, folder, key, options, watcher).run()

    def get(watcher):
        return retrieve_folder(client, key, top / "copy", watcher, leave_base=True)

    for level in range(depth):
        write(one / "old" / ("a/" * level) / "file", b"%d" % level)
    write(one / "stays", b"")
    other.mkdir()
    await count("upload", sync(one))
    await count("download", sync(other))
    (one / "old").rename(one / "new")
    await count("rename", sync(one))
    await count("following the rename", sync(other))
    assert sorted(path.name for path in other.iterdir()) == ["new", "stays"]
    await count("get -r", get)
    await count("repeated get -r", get)
    shutil.rmtree(top)
    return counts


async def test_ten_times_the_depth_takes_at_most_fifteen_times_the_calls(client, tmp_path, monkeypatch):
    calls, enter = [], disk.located.__enter__
    monkeypatch.setattr(disk.located, "__enter__", lambda self: calls.append(None) or enter(self))
    shallow = await disk_calls(client, tmp_path / "shallow", 6, calls)
    deep = await disk_calls(client, tmp_path / "deep", 60, calls)
    assert {job: (shallow[job], count) for job, count in deep.items() if count > 15 * shallow[job]} == {}


async def test_excluded_files_stay_so_after_a_rename_deeper_than_the_recursion_limit(client, tmp_path):
    options, deep = SyncOptions(sync_policy(Direction.UP, delete=True)), tmp_path / "old"
    write(tmp_path / ".dfsignore", b"old/private\n")
    write(deep / "private/diary")
    try:
        for _ in range(510):
            (deep := deep / "a").mkdir()
        write(deep / "file")
        await Synchroniser(client, tmp_path, "t", options, Watcher()).run()
        (tmp_path / "old").rename(tmp_path / "new")
        await Synchroniser(client, tmp_path, "t", options, Watcher()).run()
        assert [name.replace("a/", "") for name in await names(client)] == ["t/.dfsignore", "t/new/file"]
    finally:
        subprocess.run(["rm", "-rf", tmp_path], check=True)  # noqa: ASYNC221 - Python's own way is too recursive
