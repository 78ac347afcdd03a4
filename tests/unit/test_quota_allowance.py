"""What a quota admits beyond its limit so that saving, undoing and pruning work, and where that ends."""

from contextlib import suppress

import pytest

from dfs_core import quota_growth
from dfs_core.client import QuotaExceeded
from dfs_core.limits import KIB
from dfs_core.server.space import quota_ceilings, quota_check
from tests.support.drive import visiting
from tests.support.virtual_time import advance, settle
from tests.world import own_world, world, world_of_file

__all__ = ["own_world", "world", "world_of_file"]
pytestmark = pytest.mark.asyncio(loop_scope="module")

HASH = "0f" * 32


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    """Scale the margins from MiB to 10 bytes, and ten minutes to five seconds."""
    monkeypatch.setattr(quota_growth, "EDIT_MARGIN_BYTES", 10)
    monkeypatch.setattr(quota_growth, "MARGINS_BYTES", 160)
    for module in (quota_check, quota_ceilings):
        monkeypatch.setattr(module, "RECENT_S", 5.0)


async def fits(world, name, size):
    with suppress(QuotaExceeded):
        await world.put(name, data=bytes(size))
        return True
    return False


async def used(world):
    return sum(each.bytes for each in (await world.client.folder_totals(world.folder)).totals)


async def folder_with(world, quota, **sizes):
    for name, size in sizes.items():
        await world.put(name, data=bytes(size))
    await world.client.set_quota(world.folder, quota)
    await advance(6)  # the size counts from when a name lost it, not from when it got it


@pytest.mark.parametrize(("quota", "margin"), [(3000, 10), (1, 0)], ids=["at the quota", "far above"])
@pytest.mark.parametrize("way", ["removed", "emptied", "renamed", "renamed and emptied", "emptied and renamed"])
async def test_a_name_gets_back_its_size_and_near_the_quota_a_margin(world, way, quota, margin):
    await folder_with(world, quota, doc=1000, other=2000)
    name = "doc"
    for step in way.split(" and "):
        if step == "removed":
            await world.client.remove(world.key("doc"))
        elif step == "emptied":
            await world.put("doc", data=b"")
        else:
            await world.client.move(world.key("doc"), world.key("doc~"))
    if way == "emptied and renamed":
        name = "doc~"
    assert not await fits(world, name, 1001 + margin)
    assert await fits(world, name, 1000 + margin)


async def test_a_size_is_forgotten_after_ten_minutes_and_a_new_name_has_no_margin(world):
    await folder_with(world, 1, doc=100, empty=0, other=1)
    await world.client.remove(world.key("doc"))
    await advance(6)
    assert [await fits(world, name, 1) for name in ("doc", "empty", "new")] == [False] * 3


@pytest.mark.parametrize("removes_first", [False, True])
async def test_all_margins_together_are_limited(world, removes_first):
    await folder_with(world, 1000, doc=1000)
    for size in range(1010, 1300, 10):
        if removes_first:
            await world.client.remove(world.key("doc"))
        if not await fits(world, "doc", size):
            break
    assert size == 1170


@pytest.mark.parametrize("name", ["sedAb3xYz", "lu4711.tmp", "~$letter.docx", ".~lock.a.odt#", ".goutputstream-A1B2C3"])
async def test_the_temporary_file_of_an_editor_counts_as_a_margin(world, name):
    await folder_with(world, 100, doc=100)
    assert not await fits(world, name, 161)
    assert await fits(world, name, 160)


async def test_restic_can_lock_and_prune_in_a_folder_far_above_its_quota_but_not_back_up(world):
    await folder_with(world, 1, pack=5000)
    assert not await fits(world, f"data/0f/{HASH}", 150)
    assert not await fits(world, f"locks/{HASH}", KIB + 1)
    assert await fits(world, f"index/{HASH}", 5160)
    assert not await fits(world, f"index/{0:064}", 1)
    assert await fits(world, f"locks/{HASH}", KIB)


@pytest.mark.parametrize("way", ["renaming", "undoing"])
async def test_repeating_the_allowance_ends_at_twice_the_quota_even_after_a_restart(own_world, way):
    world = own_world
    await folder_with(world, 1000, doc=500)
    for number in range(6):
        if way == "renaming":
            await world.client.move(world.key("doc"), world.key(str(number)))
            if not await fits(world, "doc", 500):
                await world.client.move(world.key(str(number)), world.key("doc"))
        else:
            names = await world.names()
            for name in names:
                await world.client.remove(world.key(name))
            for name in (str(number), *names):
                await fits(world, name, 500)
        if number == 3:
            await settle()
            async with world.stopped():
                pass
            world.client = await world.client_of(world.node)
    assert await used(world) == 2000


async def test_a_folder_far_above_its_quota_can_be_undeleted_until_it_has_stayed_below(world):
    await folder_with(world, 100, a=1000, b=1000)
    assert (await world.run("rm", "-r", "--yes", world.folder))[0] == 0
    assert (await world.run("restore", "-r", world.folder))[0] == 0
    assert await used(world) == 2000
    assert (await world.run("rm", "-r", "--yes", world.folder))[0] == 0
    await advance(6)
    for number in range(5):
        if await fits(world, "doc", 100):
            await world.client.move(world.key("doc"), world.key(str(number)))
    assert await used(world) == 300


async def test_no_client_refuses_beforehand_what_the_node_admits(world, tmp_path):
    await world.put("in/d/a", "in/d/b", "in/other", "out/a", data=bytes(100))
    await world.client.set_quota(world.key("in"), 1)
    assert (await world.run("mv", "-r", world.key("in/d"), world.key("moved")))[0] == 0
    assert (await world.run("mv", "-r", world.key("moved"), world.key("in/d")))[0] == 0
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access(world.folder.replace(" ", "-"), all_buckets=True))
        assert await dav.status("MOVE", world.key("out"), to=world.key("in/d")) == 204
    for name in "0123456789b":
        (tmp_path / name).write_bytes(bytes(100))
    assert (await world.run("put", "-r", str(tmp_path), "--key", world.key("in/d")))[0] == 6
    assert await world.names("in/d/") == ["in/d/a", "in/d/b"]
