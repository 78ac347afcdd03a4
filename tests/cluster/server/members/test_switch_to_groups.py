"""`dfs-core layout groups` in a cluster that an older release created. tests/released runs it after a real upgrade."""

import json
from random import Random

import pytest_asyncio

from dfs_core.client import MemberChange
from dfs_core.limits import KIB
from dfs_core.model.copies.placement import holders
from tests.support.virtual_time import advance, advance_until

FILES = {str(number): Random(number).randbytes(60 * KIB) for number in range(200)}


@pytest_asyncio.fixture(loop_scope="module")
async def older(own_world):
    await own_world.found_again(placement_groups=False)
    for _ in range(4):
        await own_world.join("full")
    await own_world.client.change_setting("copies", 2)
    for key, content in FILES.items():
        await own_world.client.store(key, content)
    own_world.resume("resync", "rebalance")
    await advance_until(lambda: is_in_place(own_world))
    return own_world


def copies(world):
    return {(node, address) for node, store in world.chunks.items() for address in store.chunks}


def is_in_place(world):
    layout, found = world.node.full.catalog.layout(), copies(world)
    return found == {(node, address) for _, address in found for node in holders(address.digest, layout)}


async def test_nothing_changes_without_confirmation_and_then_the_announced_copies_move(older):
    before = copies(older)
    _, output = await older.run("layout", "groups", given="yes\n")  # not a terminal
    assert "cannot be undone" in output and "do not fit" not in output
    announced = json.loads((await older.run("layout", "groups", "--json"))[1])["moved_chunks"]
    assert f"{announced} copies of chunks" in output
    await advance(3)
    assert copies(older) == before and not (await older.client.layout()).placement_groups

    assert "switched to placement groups" in (await older.run("layout", "groups"))[1]
    await advance_until(lambda: is_in_place(older))
    assert len(copies(older) - before) == announced > 0
    assert await older.run("layout", "groups") == (0, "this cluster uses placement groups already\n")


async def test_a_move_that_does_not_fit_at_once_is_announced_and_proceeds_as_old_copies_go(older):
    shares = (await older.client.preview_layout([], placement_groups=True)).nodes
    capacity = int(1.12 * max(max(share.before, share.after) for share in shares))
    await older.client.change_layout([MemberChange(str(node), capacity=capacity) for node in older.nodes])
    await advance(3)
    code, output = await older.run("layout", "groups")
    assert code == 0 and "the new copies do not fit beside the old ones" in output
    await advance_until(lambda: is_in_place(older))
    assert {key: await older.client.retrieve(key) for key in FILES} == FILES
