"""Nodes that have joined together know each other at their first start."""

import asyncio

from dfs_core.local.member_lists import share_newest_members
from dfs_core.server.creation.cluster_join import join
from tests.support.virtual_time import advance_until


async def test_an_earlier_node_accepts_a_later_one_without_hearing_from_the_cluster(own_world):
    world = own_world
    folders = [world.place / name for name in ("n2", "n3")]
    for folder in folders:
        await asyncio.to_thread(join, await world.node.invite("full", 600.0), folder, listen="127.0.0.1:0")
    share_newest_members([*folders, world.place / "missing"])
    await world.stop(world.node)
    earlier, later = await world.start("n2"), await world.start("n3")
    later.full.context.peers.set_addresses(earlier.node_id, [str(earlier.ready_line["listen"])])
    await advance_until(lambda: later.node_id in earlier.full.context.peers.alive())
