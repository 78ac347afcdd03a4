"""An in-process cluster for recovery tests: a full node that can be destroyed, and a vault. Both hold all chunks."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Self
from unittest.mock import patch

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.model.ids import Address
from dfs_core.server import Node
from dfs_core.server.recovery.restore import restore
from tests.support.virtual_time import advance_until
from tests.world import World


class LostCluster:
    """`async with LostCluster(folder) as cluster:` creates a cluster, stores one file and takes a snapshot.

    Missing copies are repaired. The other workers that add or delete chunks are paused until `resume`.
    """

    full: Node
    vault: Node

    def __init__(self, folder: Path, *, three_disks: bool = False) -> None:
        """With `three_disks`, the vault has real ones."""
        self._three_disks = three_disks
        self.folder, self.place = folder, folder / "n1"  # the parent of all data directories; the full node's one
        self.data = b"what must come back " * 5_000
        self._stack, self._restored = AsyncExitStack(), 0

    async def __aenter__(self) -> Self:
        self.world = await self._stack.enter_async_context(World.running(self.folder))
        self.world.resume("resync", "rebalance")
        if self._three_disks:
            self.world.three_disks.add("n2")
        self.sheet = RecoverySheet.parse(self.world.founded.recovery_sheet)
        self.full, self.vault = self.world.node, await self.world.join()
        self.vault_chunks = self.world.chunks[self.vault.node_id].chunks  # a test may damage or lose some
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

    @property
    def chunks_of_full(self) -> dict[Address, bytes]:
        return self.world.chunks[self.full.node_id].chunks

    def pause(self, *names: str) -> None:
        """Pause these workers on all present and future nodes."""
        self.world.pause(*names)

    def resume(self, *names: str) -> None:
        """Run these workers on all present and future nodes."""
        self.world.resume(*names)

    async def take_snapshot(self) -> None:
        """Take a snapshot and wait until the vault has everything needed for a restore."""
        parts, chunks = self.full.full.recovery, self.chunks_of_full
        await parts.snapshot_worker.take()
        newest = self.full.full.catalog.snapshots()[-1].number
        await advance_until(lambda: parts.sharing.newest_snapshot_on(self.vault.node_id) >= newest)
        await advance_until(lambda: chunks.keys() <= self.vault_chunks.keys())
        await advance_until(lambda: [each.number for each in self.vault.hold.points.receipts] == [newest])

    def fill_vault(self) -> None:
        """Make the vault refuse all further chunks. Uploads go on with one copy, as if there were more full nodes."""
        self._stack.enter_context(patch.object(self.full.full.writer, "write_quorum", return_value=1))
        self.world.chunks[self.vault.node_id].set_capacity(1)

    def write_vault_chunks(self) -> None:
        """Copy the vault's chunks from memory into its data directory, for commands that read it without the node."""
        for address, data in self.vault_chunks.items():
            path = self.vault.data_dir / "chunks" / str(address)[:3] / str(address)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)

    async def run(self, *arguments: str) -> tuple[int, str]:
        """Run a command on the full node's machine, and return its exit code and output."""
        return await self.world.run(*arguments, node=self.full)

    async def run_on_vault(self, *arguments: str) -> tuple[int, str]:
        """Run a command on the vault's machine, and return its exit code and output."""
        return await self.world.run(*arguments, node=self.vault)

    async def come_back(self, *, at_ms: int | None = None) -> None:
        """Destroy the full node and restore a new one from the newest snapshot, or the newest one up to `at_ms`.

        The restored node becomes `full`, and can be destroyed in turn.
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
        await advance_until(lambda: bool(self.full.full.context.peers.alive()))

    async def lose_full_node(self) -> None:
        await self.world.stop(self.full)
        await asyncio.to_thread(shutil.rmtree, self.place)

    async def add_vault(self) -> Node:
        """Add another vault, and wait until it has all chunks."""
        vault = await self.world.join()
        chunks = self.world.chunks
        await advance_until(lambda: chunks[self.full.node_id].chunks.keys() <= chunks[vault.node_id].chunks.keys())
        return vault

    async def stop(self, node: Node) -> None:
        """Stop a node and keep its data directory."""
        await self.world.stop(node)

    async def start(self, name: str) -> Node:
        """Start the node whose data directory is called `name`. It runs until the cluster's block ends."""
        return await self.world.start(name)
