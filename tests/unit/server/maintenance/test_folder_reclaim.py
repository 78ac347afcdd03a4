"""`free` names the folders that hold history, and frees one of them alone."""

import os

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.model.space import folder_history
from tests.world import CHUNK

HISTORY = ["removed", "versions"]


async def removed(client, key, content=b"x"):
    stored = await client.store(key, content)
    await client.remove(key)
    return stored.version


def chunks_by_folder(found):
    return {each.folder: sum(each.sizes.values()) // CHUNK for each in found.folders}


async def test_a_folder_is_listed_with_the_space_that_freeing_it_alone_gains(own_world):
    own_world.resume("collect")
    client = own_world.client
    shared = os.urandom(CHUNK)
    await removed(client, "home/one/camera/a", shared + os.urandom(4 * CHUNK))
    await removed(client, "home/one2/a", shared + os.urandom(2 * CHUNK))
    await removed(client, "notes/2026/tiny")
    assert chunks_by_folder(await client.space()) == {"home": 7, "home/one": 4, "home/one2": 2, "notes/2026": 0}
    assert "run: dfs-core free removed --folder home/one\n" in (await own_world.run("free"))[1]

    found = await client.space(folder="home/one/")
    assert chunks_by_folder(found) == {"home/one/camera": 4}
    assert [(each.count, each.disk_bytes // CHUNK) for each in found.kinds] == [(1, 4), (0, 0)]
    await own_world.run("free", "all", "--folder", "home/one")
    assert chunks_by_folder(await client.space()) == {"home/one2": 3, "notes/2026": 0}


async def test_freeing_a_folder_spares_other_folders_locks_and_later_changes(own_world):
    client = own_world.client
    kept = {key: await removed(client, key) for key in ("home/one", "home/one2/a", "home/one.txt", "home/one/held")}
    await client.lock("home/one/held", kept["home/one/held"], hold=1)
    for source, target in (("family/in", "home/one/in"), ("home/one/out", "family/out")):
        kept[source] = (await client.store(source, b"x")).version
        await client.move(source, target)
        await client.remove(target)
    await removed(client, "home/one/gone")
    await client.store("home/one/edited", b"old")
    await client.store("home/one/edited", b"new")
    found = await client.space(folder="home/one")
    assert found.moved_in == 1
    kept["home/one/later"] = await removed(client, "home/one/later")

    await client.free(HISTORY, folder="home/one", as_of=found.as_of)
    for key, version in kept.items():
        assert await client.retrieve(key, version=version) == b"x"
    assert [each.key async for each in client.keys("")] == ["home/one/edited"]
    assert [each.count for each in (await client.space(folder="home/one")).kinds] == [1, 0]


@pytest.mark.parametrize(("kind", "folder"), [("removed", ""), ("removed", "/"), ("removed", "a/.."), ("copies", "a")])
async def test_a_request_that_would_reach_beyond_a_folder_is_refused(world, kind, folder):
    with pytest.raises(InvalidInput):
        await world.client.free(kind, folder=folder)


def test_among_too_many_folders_the_small_ones_count_for_their_parent(monkeypatch):
    monkeypatch.setattr(folder_history, "SUMS_MAX", 8)
    sums = folder_history.FolderSums()
    for number in range(100):
        sums.add(f"cache/{number}", "removed", 1)
        sums.add("home/one", "removed", 5)
    largest = [*sums.largest("").items()]
    assert largest[:2] == [("home/one", {"removed": 500}), ("cache", {"removed": 100})]
    assert len(largest) <= 8
