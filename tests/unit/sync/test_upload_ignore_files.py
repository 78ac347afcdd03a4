"""`put -r` trusts no ignore file that changes during its walk. `test_entrances.py` has the wait before the walk."""

import pytest

from dfs_core.encoding.admin_messages import GetHealth
from tests.unit.client.conftest import fill, store_all, write


@pytest.mark.parametrize("save", [lambda path: write(path, ""), lambda path: path.unlink()], ids=["empties", "renames"])
async def test_a_save_during_the_upload_holds_up_only_its_directory(world, folder, save):
    fill(folder, "a", "d/e/private", "d/public")
    write(folder / "d/.dfsignore", "private\n")
    await store_all(world, folder)
    fill(folder, "new", "d/new")

    async def begin_to_save():
        save(folder / "d/.dfsignore")

    world.meanwhile[GetHealth] = begin_to_save  # the last request before the walk
    watcher = await store_all(world, folder)
    assert ["is still being changed" in problem.text for problem in watcher.problems] == [True]
    assert await world.names() == ["k/a", "k/d/.dfsignore", "k/d/public", "k/new"]
