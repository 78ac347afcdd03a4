"""A simulated cluster on which the recovery commands can run. Any step of them that needs a socket is replaced."""

import asyncio
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.untrusted_snapshot import delete_catalog
from dfs_core.cli.commands import recovery_chunks
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import ChunkNotFound, PeerUnreachable
from dfs_core.model.consensus.raft_types import RaftSettings
from dfs_core.model.ids import NodeId
from dfs_core.replication.files.reader import ChunkSource, FileReader
from dfs_core.server.config import CONFIG_NAME, NodeConfig, render_config
from dfs_core.server.node import Node
from dfs_core.server.recovery import introducer, restore, surviving_nodes, vault_snapshots
from dfs_core.server.recovery.directory_catalogs import catalogs_in, copy_catalog
from dfs_core.server.recovery.vault_snapshots import VaultSnapshots, VaultSources
from dfs_core.store.data_dir import DataDir
from dfs_core.store.offline_chunk_scan import FoundChunk
from dfs_core.transport.listener import LinkCallbacks
from tests.soak.simulation.cluster import CAPACITY_BYTES, SimClock, SimCluster, SimNode, address_of
from tests.soak.simulation.simulation import SurvivingChunks
from tests.support.memory_network import MemoryDoor


class RecoveryCluster(SimCluster):
    """A `SimCluster` that notices rejected nodes, and has the commands that need a client or the recovery sheet."""

    raft = RaftSettings(heartbeat_s=0.375)  # heartbeats would otherwise take a third of the CPU time

    def __init__(self, *arguments, **options) -> None:
        super().__init__(*arguments, **options)
        self.rejected: list[SimNode] = []  # the caller stops them, as their process would exit
        self.restored: restore.SnapshotSummary | None = None  # what the last `restore` showed to the user
        self.owners_clock = SimClock(self.loop)  # of the machine that reads snapshots with the sheet

    async def _serve(self, node: SimNode, instance: Node) -> None:
        async def notice_rejection() -> None:
            await instance.expelled()
            self.rejected.append(node)

        async with asyncio.TaskGroup() as group:
            group.create_task(notice_rejection())
            if instance.has_catalog:
                group.create_task(instance.full.recovery.introducer.run())
            await instance.run()

    @contextmanager
    def sheet_connections(self) -> Iterator[None]:
        """Route the connections that authenticate with the recovery sheet through the simulated network."""

        async def connect(host, port, *, hello, expected, role=None, **_):
            if hello.purpose == "join":
                raise PeerUnreachable(host, "the simulated network has no connections without a certificate")
            callbacks = LinkCallbacks(role, lambda: hello, None, None)
            door = MemoryDoor(self.network, NodeId(hello.node))
            return await door.dial(f"{host}:{port}", callbacks, expected=expected, role=role)

        with ExitStack() as stack:
            stack.enter_context(patch.object(vault_snapshots, "SystemClock", lambda: self.owners_clock))
            for module in (surviving_nodes, introducer):
                stack.enter_context(patch.object(module, "connect_tls", connect))
                stack.enter_context(patch.object(module, "recovery_context", lambda _: None))
            yield

    async def import_chunks(self, source: SimNode, node: SimNode) -> None:
        """Run `recovery import` on `node`, with the chunks of the stopped `source`."""
        chunks = [FoundChunk(address, lambda data=data: data) for address, data in source.store.chunks.items()]
        if chunks:
            counts = recovery_chunks.ImportCounts()
            await self.command(node, lambda client: recovery_chunks.import_batch(client, chunks, counts))

    async def restore(self, sheet: RecoverySheet, vaults: Sequence[SimNode], *, at_ms: int | None = None) -> SimNode:
        """Run the steps of `recovery restore --yes` on a new machine, and return its stopped node."""
        self._last_number += 1
        number, addresses = self._last_number, tuple(address_of(vault.number) for vault in vaults)
        path, settings = self._directory / f"n{number}", {"listen": address_of(number), "bootstrap": addresses}
        with DataDir.create(path) as directory:
            request = restore.RestoreRequest(at_ms, False, lambda *_: None)
            installed = await restore.restore_catalog(sheet, addresses, request, path)
            self.restored = installed.snapshot
            node_id = restore.create_restored_node(
                directory,
                sheet,
                installed,
                NodeConfig.load(path, {"listen": address_of(number)}),
                settings,
                zone="",
                capacity=CAPACITY_BYTES,
                token=self.random.randbytes,
            )
        self.nodes.append(self._new_node(number, path, node_id))
        return self.nodes[-1]

    async def files_in_directory(self, node: SimNode, sheet: RecoverySheet, keys: Sequence[str]) -> dict[str, bytes]:
        """Return those of `keys` that `recovery files` can read from the directory of `node` and the running nodes."""
        chunks = SurvivingChunks([each.store.chunks for each in self.nodes if each.running or each is node])
        found, copy = {}, self._directory / "catalog copy.sqlite"
        for path in catalogs_in(node.data_dir):
            copy_catalog(path, copy, sheet)
            found |= await _read_files(copy, sheet, chunks, keys)
            delete_catalog(copy)
        return found

    async def file_on_vaults(self, vaults: Sequence[SimNode], sheet: RecoverySheet, key: str) -> bytes | None:
        """Return the file `key` from the newest snapshot on `vaults` that lists it, as `recovery files` reads it."""
        async with surviving_nodes.Survivors(sheet) as survivors:
            await survivors.connect_vaults_only([address_of(vault.number) for vault in vaults])
            with TemporaryDirectory(dir=self._directory) as folder:
                snapshots = VaultSnapshots(sheet, VaultSources([survivors]), Path(folder))
                await snapshots.find_snapshots()
                for snapshot in reversed(snapshots.snapshots):
                    if found := await _read_files(await snapshots.catalog(snapshot), sheet, survivors, [key]):
                        return found[key]
        return None

    def renumber(self, nodes: Sequence[SimNode], chosen: SimNode) -> None:
        """Give the stopped `nodes` new addresses, and set `bootstrap` to the new address of `chosen`."""
        for node in nodes:
            self._last_number += 1
            node.number = self._last_number
        for node in nodes:
            settings = {
                "listen": address_of(node.number),
                "bootstrap": (address_of(chosen.number),) * (node is not chosen),
            }
            (node.data_dir / CONFIG_NAME).write_text(render_config(settings))

    def back_up(self, node: SimNode) -> Callable[[], None]:
        """Copy the data directory and the chunks of `node`. Return a function that puts the copy in their place."""
        backup, chunks = self._directory / f"backup {node.number}", dict(node.store.chunks)
        shutil.copytree(node.data_dir, backup)

        def put_back() -> None:
            shutil.rmtree(node.data_dir)
            backup.rename(node.data_dir)
            for address in set(node.store.chunks) - chunks.keys():
                del node.store.chunks[address]
            node.store.chunks.update({key: data for key, data in chunks.items() if key not in node.store.chunks})

        return put_back

    def adopt(self, copies: Sequence[SimNode], offset: int) -> None:
        """Use stopped copies of another cluster's machines instead of calling `found`.

        `offset` keeps the processes and new machines apart from those of all other clusters in the loop.
        """
        self.nodes, self._last_number = list(copies), offset
        for node in copies:
            node.starts = offset

    def copy_machine(self, node: SimNode) -> SimNode:
        """Add a stopped machine with a copy of the data directory and the chunks of `node`."""
        self._last_number += 1
        path = shutil.copytree(node.data_dir, self._directory / f"n{self._last_number}")
        copy = self.clone(node, path, self._last_number)
        copy.store.chunks.update(node.store.chunks)
        return copy


async def _read_files(path: Path, sheet: RecoverySheet, chunks: ChunkSource, keys: Sequence[str]) -> dict[str, bytes]:
    """Return those of `keys` that the catalog at `path` lists and whose chunks all exist."""
    found = {}
    with closing(CatalogReader(path)) as catalog:
        reader = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=chunks, catalog=catalog)
        for version in filter(None, map(catalog.current, keys)):
            with suppress(ChunkNotFound):
                parts = reader.stream(await reader.open(version), 0, None)
                found[version.key] = b"".join([bytes(part) async for part in parts])
    return found
