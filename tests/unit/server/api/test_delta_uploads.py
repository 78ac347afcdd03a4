"""A node's answer to a delta stream that contradicts its request."""

import pytest

from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import FileVersion
from dfs_core.encoding.delta_messages import StoreDelta
from dfs_core.errors import FileChanged, KeyNotFound
from dfs_core.model.content.block_matching import Copy
from dfs_core.transport.delta_stream import END, encode
from dfs_core.transport.link import connect_local


@pytest.mark.parametrize("announced_size", [0, 99])
async def test_a_file_that_is_longer_than_announced_is_not_stored(world, announced_size):
    key = world.key("a")
    stored = await world.client.store(world.key("base"), bytes(100))
    request = StoreDelta(key, new_upload_id(), announced_size, 0, 0o644, base=FileVersion(stored.key, stored.version))
    (segment,) = encode([Copy(0, 100)])
    link = await connect_local(world.control)
    try:
        exchange = await link.open(request, timeout_s=30)
        await exchange.send(segment.head + END)
        with pytest.raises(FileChanged, match="more bytes than it had announced"):
            await exchange.reply(timeout_s=30)
    finally:
        await link.close()
    with pytest.raises(KeyNotFound):
        await world.client.stat(key)
