"""A node that is still catching up never calls an intact file damaged."""

import os
from unittest.mock import AsyncMock, patch

import pytest

from dfs_core.errors import ChunkNotFound, PeerError, StoreError, VersionNotFound
from dfs_core.server.recovery.secret_rotation import Rotation
from tests.support.virtual_time import advance_until
from tests.world import CHUNK

BEHIND = "until it has caught up"


async def test_a_read_fetches_the_secret_of_a_missed_rotation(own_world):
    world = own_world
    await world.end(await world.join("full"))
    await world.client.rotate_secret()
    await world.put("new", data=b"content")
    with patch.object(Rotation, "run", AsyncMock()):  # the read comes before the node's own attempt
        second = await world.start("n2")
    await advance_until(lambda: second.full.replica.keyring.missing_epochs)
    client = await world.client_of(second)
    with patch.object(second.full.replica.keyring, "save", side_effect=StoreError("the disk is busy")):
        with pytest.raises(PeerError, match=BEHIND):
            await client.retrieve(world.key("new"))
        with pytest.raises(PeerError, match=BEHIND):
            await client.find(world.key("new"))
    assert await client.retrieve(world.key("new")) == b"content"


async def test_only_a_confirmed_read_finds_that_chunks_are_lost(own_world):
    world = own_world
    key = world.key("file")
    await world.put("file", data=os.urandom(CHUNK))
    world.chunks[world.node.node_id].chunks.clear()  # as after a newer version that this node has not heard of
    with world.without_leader():
        for read in (world.client.retrieve, world.client.verify):
            with pytest.raises(PeerError, match=BEHIND):
                await read(key)
    with pytest.raises(ChunkNotFound):
        await world.client.retrieve(key)
    assert (await world.client.verify(key)).lost


async def test_a_version_that_is_deleted_during_its_read_is_not_found(own_world):
    world = own_world
    await world.put("file", data=os.urandom(CHUNK))
    reader = world.node.full.reader
    opened = await reader.find(world.key("file"), 0, stale=False)
    await world.client.remove(world.key("file"), purge=True)
    with pytest.raises(VersionNotFound):
        await anext(reader.stream(opened, 0, None))
