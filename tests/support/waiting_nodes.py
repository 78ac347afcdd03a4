"""Reboot a node of a `World` that has autolock, so that it waits for its key."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

from dfs_core.autolock import disk_key
from dfs_core.autolock.slots import read_slots
from dfs_core.server.autolock import keeper
from dfs_core.server.autolock.locked_node import wait_until_unlocked
from dfs_core.server.config import NodeConfig
from tests.support.virtual_time import advance_until

PASSPHRASE = "a marked passphrase"


async def join_with_autolock(world):
    """Add a full node with autolock and `PASSPHRASE`, and wait until the first node is its keeper."""
    node = await world.join("full", passphrase=PASSPHRASE)
    await advance_until(lambda: any(slot.is_rehearsed for slot in read_slots(node.data_dir).keepers))
    return node


async def switch_off(world, node):
    """Stop a node, and let its machine forget the key."""
    await world.end(node)
    disk_key.forget(node.data_dir, read_slots(node.data_dir).key_id)


@asynccontextmanager
async def waiting_elsewhere(node):
    """Start a node that was switched off as if in another network. Yields a task that ends when it is unlocked."""
    stop = asyncio.Event()
    with patch.object(keeper, "network_of", return_value="198.51.100.0/24"):
        waiting = asyncio.create_task(wait_until_unlocked(NodeConfig.load(node.data_dir), stop))
        try:
            yield waiting
        finally:
            stop.set()
            await waiting
