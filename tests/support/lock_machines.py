"""Put the nodes of a `World` under the cluster lock one by one, without the log entries of `dfs-core lock`."""

import os

from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock
from dfs_core.encoding.message_base import Message
from dfs_core.transport.link import connect_local
from tests.support.autolock_machines import Machines
from tests.support.virtual_time import advance_until
from tests.world import World

EPOCH, SECRET = 2, b"the secret of the proved sheet.."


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
