"""A full node and a vault in this process, with all chunks on both; the full node can be lost."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Self
from unittest.mock import patch

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.server import Node
from dfs_core.server.members import heartbeat
from dfs_core.server.recovery import service
from dfs_core.server.recovery.restore import restore
from tests.world import World, until

OFTEN_S = 0.05  # instead of once a second, so that nodes exchange their states at once


class LostCluster:
    """`async with LostCluster(folder) as cluster:` founds a cluster, stores one file and takes a snapshot."""

    full: Node
    vault: Node

    def __init__(self, folder: Path) -> None:
        self.folder, self.place = folder, folder / "n1"  # of all nodes, of the full one
        self.data = b"what must come back " * 5_000
        self._stack, self._restored = AsyncExitStack(), 0

    async def __aenter__(self) -> Self:
        self._stack.enter_context(patch.object(heartbeat, "PING_INTERVAL_S", OFTEN_S))
        self._stack.enter_context(patch.object(service, "SHARE_PAUSE_S", OFTEN_S))
        self._world = await self._stack.enter_async_context(World.running(self.folder))
        self.sheet = RecoverySheet.parse(self._world.founded.recovery_sheet)
        self.full, self.vault = self._world.node, await self._world.join()
        self.vault_chunks = self._world.chunks[self.vault.node_id].chunks  # a test may damage or lose some
        await self.full.store("file", self.data)
        await self.take_snapshot()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    @property
    def vault_address(self) -> str:
        return str(self.vault.ready_line["listen"])

    @property
    def full_address(self) -> str:
        return str(self.full.ready_line["listen"])

    async def take_snapshot(self) -> None:
        """Return when the vault could restore everything."""
        parts, chunks = self.full.full.recovery, self._world.chunks[self.full.node_id].chunks
        await parts.snapshot_worker.take()
        newest = self.full.full.catalog.snapshots()[-1].number
        await until(lambda: parts.newest_snapshot_on(self.vault.node_id) == newest)
        await until(lambda: chunks.keys() <= self.vault_chunks.keys())

    async def come_back(self, *, at_ms: int | None = None) -> None:
        """Lose the full node and restore another one from the last snapshot, or the last one until a moment. It runs as
        the full node, which can be lost, too.
        """
        await self.lose_full_node()
        self._restored += 1
        self.place = self.folder / f"restored {self._restored}"
        await asyncio.to_thread(
            restore,
            self.sheet,
            self.place,
            [self.vault_address],
            agree=lambda found: True,
            listen="127.0.0.1:0",
            capacity=1 << 32,
            at_ms=at_ms,
        )
        self.full = await self.start(self.place.name)
        await self.full.full.recovery.introducer.step()
        await until(lambda: bool(self.full.full.context.peers.alive()))

    async def lose_full_node(self) -> None:
        await self._world.stop(self.full)
        await asyncio.to_thread(shutil.rmtree, self.place)

    async def start(self, name: str) -> Node:
        """Run another node until the end of the block."""
        return await self._world.start(name)
