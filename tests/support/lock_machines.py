"""Put the nodes of a `World` under the cluster lock one by one, without the log entries of `dfs-core lock`."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from msgspec.structs import replace

from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock
from dfs_core.encoding.message_base import Message
from dfs_core.model.cluster_lock_offer import LockReadiness
from dfs_core.server.creation import cluster_join
from dfs_core.server.creation.locked_creation import lock_readiness
from dfs_core.server.startup import open_data_dir
from dfs_core.transport.link import connect_local
from tests.support.autolock_machines import Machines
from tests.support.virtual_time import advance_until
from tests.world import World

EPOCH, SECRET = 2, b"the secret of the proved sheet.."
NEW_NODE = "--capacity", "1G", "--listen", "127.0.0.1:0"  # the options of `join`


class LockMachines(Machines):
    """Nodes on machines of their own, with fixed ports. They are not encrypted until `lock`."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        world.restarts = True
        self.listen_at("n1", str(world.node.ready_line["listen"]))

    async def add(self, role: str = "full", machine: str = "", **options) -> None:
        await self.join(role, machine, autolock=False, **options)
        nodes = self.world.nodes
        await advance_until(lambda: all(len(each.context.peers.alive()) == len(nodes) - 1 for each in nodes.values()))

    async def call(self, name: str, request: Message):
        link = await connect_local(str(self.node(name).ready_line["control"]))
        try:
            return await link.call(request, timeout_s=60)
        finally:
            await link.close()

    async def convert(self, name: str, request: Message) -> None:
        """Repeat a request that restarts the node until it is done."""
        node = self.node(name)
        if not (await self.call(name, request)).is_done:
            await advance_until(lambda: self.world.nodes.get(node.node_id, node) is not node)
            assert (await self.call(name, request)).is_done

    async def lock(self, *names: str) -> None:
        for name in names:
            await self.convert(name, ConvertToLock(os.urandom(16), EPOCH, SECRET))


@contextmanager
def outside_the_network() -> Iterator[None]:
    """Let the nodes that join or start in the block be real other machines whose connections come through loopback.

    They are then behind a tunnel, for a first node that does not pretend to have its own machine either.
    """

    def readiness(kernel: str) -> LockReadiness:
        return replace(lock_readiness(f"far from {kernel}"), is_test_machine=False)

    with (
        patch.object(open_data_dir, "lock_readiness", readiness),
        patch.object(cluster_join, "lock_readiness", readiness),
    ):
        yield
