"""Switch the machines of a `World` off and on, so that its nodes with autolock need their keepers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from msgspec.structs import replace

from dfs_core.autolock import disk_key
from dfs_core.autolock.slots import KeySlots, read_slots
from dfs_core.client import Client
from dfs_core.errors import NodeLocked, NodeNotRunning
from dfs_core.server import Node, NodeConfig
from dfs_core.server.autolock.locked_node import wait_until_unlocked
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.control_socket import find_control_socket
from tests.support.virtual_time import advance, advance_until
from tests.world import World


class Machines:
    """Nodes on machines of their own. The first one, n1, has no autolock, and only invites the others."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.waiting: dict[str, asyncio.Task[None]] = {}

    def node(self, name: str) -> Node:
        return next(node for node in self.world.nodes.values() if self.world.folders[node.node_id] == name)

    def slots(self, name: str) -> KeySlots:
        return read_slots(self.world.place / name)

    async def join(self, role: str = "full", machine: str = "", **options) -> Node:
        name = f"n{len(self.world.chunks) + 1}"
        self.world.machines[name] = machine or name
        options.setdefault("autolock", role == "full")
        node = await self.world.join(role, name=name, **options)
        self.listen_at(name, str(node.ready_line["listen"]))
        return node

    def listen_at(self, name: str, address: str) -> None:
        self.world.listen_at(name, address)

    async def has_keepers(self, name: str, *keepers: str) -> None:
        wanted = sorted((self.node(each).node_id.digest, True) for each in keepers)
        await advance(3)
        await advance_until(lambda: sorted((s.keeper, s.is_rehearsed) for s in self.slots(name).keepers) == wanted)

    async def switch_off(self, *names: str) -> None:
        for name in names:
            if task := self.waiting.pop(name, None):
                task.cancel()
                await asyncio.wait([task])
            else:
                await self.world.stop(self.node(name))
        for name in names:
            if slots := self.slots(name):
                disk_key.forget(self.world.place / name, slots.key_id)

    def switch_on(self, *names: str) -> None:
        for name in names:
            config = NodeConfig.load(self.world.place / name)
            self.waiting[name] = asyncio.create_task(wait_until_unlocked(config, asyncio.Event()))

    async def returns(self, *names: str) -> None:
        """Start each node as soon as it is unlocked, because the others may need it for that."""
        left = list(names)
        while left:
            name = await advance_until(lambda: next((each for each in left if self.waiting[each].done()), ""))
            left.remove(name)
            await self.waiting.pop(name)
            await self.world.start(name)

    async def stays_locked(self, name: str, **reasons: str) -> None:
        """Wait until each keeper that is named has refused the node with these words."""

        async def has_reasons() -> bool:
            assert not self.waiting[name].done(), "it was unlocked"
            try:
                async with Client.connect(find_control_socket(self.world.place / name)) as client:
                    await client.status()
            except NodeLocked as error:
                return all(words in error.reasons.get(each, "") for each, words in reasons.items())
            except NodeNotRunning:
                return False
            raise AssertionError("a locked node has answered")

        await advance(5)
        await advance_until(has_reasons)

    @asynccontextmanager
    async def elsewhere(self, name: str) -> AsyncIterator[None]:
        """Make the keepers see the requests of a stopped node come from 127.0.9.1, as through the internet."""

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while data := await reader.read(65536):
                writer.write(data)
            writer.close()

        async def forward(address: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            far = await asyncio.open_connection(*address.split(":"), local_addr=("127.0.9.1", 0))
            await asyncio.gather(copy(reader, far[1]), copy(far[0], writer), return_exceptions=True)

        slots = self.slots(name).keepers
        servers = [await asyncio.start_server(partial(forward, slot.addresses[0]), "127.0.0.1", 0) for slot in slots]
        addresses = [f"127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers]
        moved = tuple(replace(slot, addresses=(address,)) for slot, address in zip(slots, addresses, strict=True))
        with DataDir.open(self.world.place / name, even_if_locked=True) as directory:
            directory.update_slots(lambda slots: replace(slots, keepers=moved))
        try:
            yield
        finally:
            for server in servers:
                server.close()
