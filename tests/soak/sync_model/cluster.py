"""The cluster of `events.py`: two full nodes and a vault, and the things that happen to them."""

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterable

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.model.ids import Address
from dfs_core.model.settings import SETTINGS
from dfs_core.server import Node
from dfs_core.server.recovery.restore import restore
from tests.support.virtual_time import advance, advance_until
from tests.world import World

_SHORT_HISTORY = {"history_versions": 1, "history_ms": 0, "removed_ms": 1000}
_POLL_S = 0.25


def address_of(node: Node) -> str:
    return str(node.ready_line["listen"])


class Cluster:
    """Real nodes in a `World`. Each method returns when its event is over, and the cluster has a leader again."""

    vault: Node

    def __init__(self, world: World, stack: contextlib.ExitStack) -> None:
        """`stack` holds the ports of destroyed nodes, which the machines still dial."""
        self.world, self._stack = world, stack
        self.full = [world.node]
        self._is_recovering = False

    async def build(self) -> None:
        self.world.resume("resync", "rebalance")
        self.vault = await self.world.join("vault")
        await self._add_full_node()

    async def _add_full_node(self) -> None:
        self.full.append(await self.world.join("full"))
        await advance_until(lambda: self.full[1].node_id in self.full[0].voters, pause_s=_POLL_S)
        await self._wait_for_leader()

    async def _wait_for_leader(self) -> None:
        for node in self.full:
            await advance_until(node.full.consensus.catch_up, pause_s=_POLL_S)
            await advance_until(lambda node=node: len(node.full.context.peers.alive()) >= 2, pause_s=_POLL_S)

    async def _stop(self, node: Node) -> socket.socket:
        """Stop a node. Return a socket that refuses connections at its port, so that no other program gets that."""
        host, _, port = address_of(node).rpartition(":")
        await self.world.stop(node)
        placeholder = socket.socket()
        placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        placeholder.bind((host, int(port)))
        return placeholder

    async def restart(self, index: int, down_s: float) -> None:
        node = self.full[index]
        name = self.world.folders[node.node_id]
        self.world.listen_at(name, address_of(node))
        with await self._stop(node):
            await asyncio.sleep(down_s)
        self.full[index] = await self.world.start(name)
        self.world.node = self.full[0]
        await self._wait_for_leader()

    async def take_snapshot(self) -> None:
        """Take a snapshot, and wait until the vault has it with all chunks that still exist."""
        world = self.world
        await world.client.take_snapshot()
        await advance(_POLL_S)
        newest, sharing = self.full[0].full.catalog.snapshots()[-1].number, self.full[0].full.recovery.sharing
        await advance_until(lambda: sharing.newest_snapshot_on(self.vault.node_id) >= newest, pause_s=_POLL_S)

    async def restore(self) -> None:
        """Destroy both full nodes, restore one from the vault's newest snapshot, and add another one."""
        world = self.world
        for node in self.full:
            self._stack.enter_context(await self._stop(node))
        name = f"n{len(world.chunks) + 1}"
        await asyncio.to_thread(
            restore,
            RecoverySheet.parse(world.founded.recovery_sheet),
            world.place / name,
            [address_of(self.vault)],
            agree=lambda _: True,
            listen="127.0.0.1:0",
            capacity=1 << 30,
            at_ms=int(time.time() * 1000),  # or it would pass over a snapshot that follows a large removal
        )
        world.node = await world.start(name)
        world.client, self.full, self._is_recovering = await world.client_of(world.node), [world.node], True
        await advance_until(world.node.full.context.peers.alive, pause_s=_POLL_S)
        await self._add_full_node()

    async def expire(self) -> None:
        """Let all replaced and removed versions expire."""
        client = self.world.client
        if self._is_recovering:  # nothing expires until the owner has checked the files
            await client.lift_hold()
            self._is_recovering = False
        for name, value in _SHORT_HISTORY.items():
            await client.change_setting(name, value)
        self.world.resume("expire")
        for _ in range(3):  # ages are measured in log time, which advances only with new entries
            await advance(1.5)
            await client.store("clock", b"tick")
        await advance(1.5)
        self.world.pause("expire")
        for name in _SHORT_HISTORY:
            await client.change_setting(name, SETTINGS[name].default)

    async def lose_chunks(self, versions: Iterable[KeyEntry]) -> None:
        """Delete all copies of the chunks of these versions, and wait until `health` reports the loss."""
        client = self.world.client
        for entry in versions:
            for chunk in (await client.stat(entry.key, entry.version, chunk_list=True)).chunks:
                for store in self.world.chunks.values():
                    store.chunks.pop(Address.parse(chunk.address), None)
            await client.verify(entry.key, entry.version)
        await advance_until(client.health, lambda found: found.report.lost_chunks, pause_s=_POLL_S)
