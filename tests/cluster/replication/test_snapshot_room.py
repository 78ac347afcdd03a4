"""A cluster that users have filled goes on storing catalog snapshots."""

import os
from contextlib import suppress

from dfs_core.client import MemberChange
from dfs_core.errors import NotEnoughCopies
from dfs_core.limits import KIB, MIB
from tests.support.virtual_time import advance, advance_until
from tests.world import World

CAPACITY = 40 * MIB
SNAPSHOTS = 30  # more than fit into the room that is kept for them


async def fill(client, size):
    with suppress(NotEnoughCopies):
        while True:
            await client.store(f"phone/{os.urandom(8).hex()}", os.urandom(size))
            await advance(1)


async def test_snapshots_are_stored_again_and_again_while_uploads_take_all_free_space(own_world: World):
    await own_world.stop(own_world.node)
    own_world.on_disk.add("n1")
    node = await own_world.start("n1")
    client = await own_world.client_of(node)
    await client.change_setting("chunk_bytes", MIB)
    await client.change_setting("compress", 0)  # so that each snapshot is whole
    await client.change_layout(MemberChange(str(node.node_id), capacity=CAPACITY))
    await advance_until(client.status, lambda status: status.room.free_bytes <= CAPACITY)
    await fill(client, 4 * MIB)
    await fill(client, 512 * KIB)
    for _ in range(SNAPSHOTS):
        await fill(client, 64 * KIB)
        await client.take_snapshot()
    assert node.full.context.catalog.snapshots()[-1].number >= SNAPSHOTS
    assert (await client.status()).peers[0].full
