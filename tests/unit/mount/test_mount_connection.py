"""The deadline of the mount's requests."""

import asyncio
from unittest.mock import patch

from dfs_core.client import Client
from dfs_core.mount.connection import PATIENCE_S, ReconnectingClient
from dfs_core.replication.log.consensus import Consensus
from tests.support.virtual_time import advance


async def test_a_request_outlasts_a_slow_election(own_world):
    await own_world.put("a")
    connection = ReconnectingClient(lambda: Client.connect(own_world.control))
    await connection.open()
    async with asyncio.TaskGroup() as group:
        watching = group.create_task(connection.watch())
        with patch.object(Consensus, "leader", None), patch.object(Consensus, "leads", False):
            reading = group.create_task(connection.call(lambda client: client.stat(own_world.key("a"))))
            await advance(2 * PATIENCE_S)
        assert not (await reading).stale
        watching.cancel()
    await connection.close()
