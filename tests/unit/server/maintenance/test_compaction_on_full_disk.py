"""A node that releases the blocks of deleted chunks in place, because its disk is too full to compact a pack."""

import errno
from random import Random
from unittest.mock import patch

from dfs_core.store.durable_io import Disk
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.virtual_time import advance_until
from tests.world import World


@also_with_encrypted_nodes
async def test_a_chunk_whose_deletion_could_not_be_recorded_does_not_come_back_as_zeros(tmp_path):
    """On a copy-on-write file system, even writing a preallocated slot of `packs/deleted` needs space."""
    purged, kept, no_space = Random(1).randbytes(40_000), Random(2).randbytes(40_000), OSError(errno.ENOSPC, "full")
    async with World.running(tmp_path) as world:
        async with world.stopped():
            world.on_disk.add("n1")
        client = await world.client_of(world.node)
        await client.store("first", kept[::-1])  # so that the header of the next chunk is not in a hole
        await client.store("purged", purged)
        await client.store("kept", kept)
        await client.remove(["purged"], purge=True)
        with (
            patch.object(Disk, "write", side_effect=no_space) as write,
            patch.object(Disk, "write_at", side_effect=no_space),
        ):
            await client.free("deleted")
            await advance_until(client.status, lambda status: not status.pending_free.chunks)
            await advance_until(lambda: write.call_count > 2)  # compaction has released what it could, and tried again
            await world.stop(world.node)
        client = await world.client_of(await world.start("n1"))
        await client.store("again", purged)
        assert (await client.retrieve("again"), await client.retrieve("kept")) == (purged, kept)
