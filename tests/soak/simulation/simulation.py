"""The cluster simulation: run clients and random faults from one seed, then check that the cluster recovers fully.

`MemoryBounds` checks how much a node buffers while other nodes are slow, out of space or dead. `restore_from` restores
the files of a cluster that has lost all full nodes, as `recovery restore` does.

The strings that seed the random generators, such as "storm" and "luck", are arbitrary, but changing one changes what
every seed does.

Each node is `server.Node` as in production, with simulated sockets, chunk files, threads and clocks. Three clients
store, copy, remove, list and retrieve files. Meanwhile nodes crash, disks stall, fail, fill up and corrupt data, one
node at a time has a damaged database, the network is partitioned, members join, leave, sleep and return, and vaults
become witnesses and stop being witnesses. Half of the seeds use placement groups, and half of these switch to them
during the faults. The simulation checks that:

- every call returns within 90 virtual seconds, and no node exits by itself;
- a read that is not marked stale shows everything that was acknowledged before it began;
- buffers stay within their limits;
- a running node whose storage has failed is named, hands over its leadership, stops no upload and deletes nothing;
- in every third seed, no write fails and no read is stale while logs stall for 10 s, or while the leader dies and each
  write to a log takes up to 2 s (`slow_disks.py`).

Afterwards the cluster must reach HEALTHY by itself, with equal catalogs, every acknowledged version readable, each
chunk on exactly the nodes that the layout names, and nothing else on any disk. Clusters with vaults then lose all full
nodes and are restored. In odd seeds, one node finally gets real packs on one or three disks, and the last copy of some
chunks. Its reads fail while it scrubs, compacts and restarts, and the cluster must heal again (`read_errors.py`). Last,
a node is drained and removed during slow uploads (`departures.py`).

One seed takes about four seconds of CPU time and always gives the same run. SQLite files keep every committed
transaction in a simulated crash; `tests/unit/db/test_database_crash.py` tests what a power cut does to them.
"""

import asyncio
import gc
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.schema import open_catalog, recompute
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.commands import LiftHold, PlaceGroups, SetSetting
from dfs_core.errors import ChunkNotFound, DfsError, Refused
from dfs_core.limits import (
    ASSUMED_CHUNK_BYTES,
    CHUNK_BASES_MAX,
    CHUNK_BYTES_MIN,
    KIB,
    LOG_KEPT_BYTES,
    SEAL_OVERHEAD_BYTES,
)
from dfs_core.model.copies.placement import holders
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.transfer_limits import WindowSizes
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.server.databases.db_repair import POLL_INTERVAL_S as DAMAGE_POLL_S
from dfs_core.server.recovery.restore import check_file, lost_versions, rescue_catalog
from tests.soak.simulation.clients import (
    DONE,
    OPEN,
    RESPONSE_TIMEOUT_S,
    SIZES,
    VOID,
    Attempt,
    History,
    SimClient,
    read_range,
)
from tests.soak.simulation.cluster import NodeDied, SimCluster, SimNode, has_groups, run_seed
from tests.soak.simulation.departures import Departure
from tests.soak.simulation.faults import FaultInjector
from tests.soak.simulation.read_errors import pass_read_errors
from tests.soak.simulation.slow_disks import SlowDisks
from tests.soak.simulation.storage_failures import StorageFailures, fast_storage_clock, real_storage_clock
from tests.support.real_disks import in_simulation

WITHIN_S = 180.0


class SurvivingChunks:
    """A chunk source that reads directly from the chunk stores of the surviving nodes."""

    def __init__(self, stores: Sequence[Mapping[Address, bytes]]) -> None:
        self._stores = stores

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes:
        for chunks in self._stores:
            if address in chunks and Address.of(chunks[address]) == address:
                return chunks[address]
        raise ChunkNotFound(str(address))

    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]:
        return {each for each in addresses if not any(Address(each) in chunks for chunks in self._stores)}


def storing_vaults(cluster: SimCluster) -> list[SimNode]:
    storing = {each.node for each in cluster.full_nodes[0].ready.full.catalog.layout().storing()}
    return [node for node in cluster.nodes if node.is_vault and node.node_id in storing]


async def snapshot_catalog(cluster: SimCluster) -> None:
    """Take a catalog snapshot and wait until every vault that stores chunks has a pointer to it."""
    node = cluster.full_nodes[0]
    full = node.ready.full
    await cluster.until(lambda: full.catalog.layout().vault_copies > 0, "copies belong on vaults", WITHIN_S)
    # A vault that has just returned is in the catalog's layout a moment before uploads use it.
    await cluster.until(lambda: full.writer.chunks.layout() == full.catalog.layout(), "uploads use it", WITHIN_S)
    try:
        await cluster.ask(node, node.ready.full.recovery.snapshot_worker.take())
    except Refused:  # the leader was taking its periodic snapshot
        await cluster.ask(node, node.ready.full.recovery.snapshot_worker.take())
    number = node.ready.full.catalog.snapshots()[-1].number
    await cluster.until(
        lambda: all(node.ready.pointers.newest >= number for node in storing_vaults(cluster)),
        "all vaults know the snapshot",
        WITHIN_S,
    )


async def restore_from(cluster: SimCluster, survivors: Sequence[SimNode]) -> dict[str, int]:
    """Restore the cluster from `survivors` alone, and return the version number of each restored key.

    Call `snapshot_catalog` first, and wait until all copies are placed. Raises AssertionError if a version is lost.
    """
    pointers = {pointer.rank: pointer for node in survivors for pointer in node.ready.pointers.pointers}
    return await restore_with_sheet(
        sheet_of(cluster), [pointers[rank] for rank in sorted(pointers, reverse=True)], survivors
    )


def sheet_of(cluster: SimCluster) -> RecoverySheet:
    instance = cluster.full_nodes[0].ready
    return RecoverySheet(instance.cluster, instance.full.recovery.keyring.secrets)


async def restore_with_sheet(sheet, newest_first, survivors):
    """Restore like `restore_from`, with the given recovery sheet and snapshot pointers.

    Only the chunks of `survivors` are read, so the nodes need not be running.
    """
    return {version.key: version.number for version, _ in await restored_files(sheet, newest_first, survivors)}


async def restored_files(sheet, newest_first, survivors) -> list[tuple[Version, bytes]]:
    """Restore like `restore_with_sheet`, and return each current version with its content."""
    source = SurvivingChunks([node.store.chunks for node in survivors])
    with tempfile.TemporaryDirectory(prefix="dfs-disaster-") as name:
        folder = Path(name)
        await rescue_catalog(sheet, newest_first, source, folder / "spare", folder / "catalog.sqlite")
        catalog = CatalogReader(folder / "catalog.sqlite")
        try:
            lost = await lost_versions(catalog, source.lacking)
            assert not lost, f"cannot be restored from nodes {[node.number for node in survivors]}: {lost}"
            files = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=source, catalog=catalog)
            found = []
            for listed in await asyncio.to_thread(catalog.list, limit=100_000):
                version = catalog.current(listed.key)
                assert version is not None
                await check_file(files, version)
                parts = files.stream(await files.open(version), 0, None)
                found.append((version, b"".join([bytes(part) async for part in parts])))
            return found
        finally:
            catalog.close()


SEALED_BYTES = CHUNK_BYTES_MIN + SEAL_OVERHEAD_BYTES  # a sealed chunk of the configured size
# A node that has not read the settings since it joined uses the default chunk size, so a whole file is one chunk.
LARGEST_BYTES = max(SIZES) + SEAL_OVERHEAD_BYTES
LARGEST_READ_BYTES = (1 + CHUNK_BASES_MAX) * LARGEST_BYTES  # a delta with its bases
WINDOWS = WindowSizes(
    upload=2 * SEALED_BYTES,
    uploads=3 * SEALED_BYTES,
    download=2 * SEALED_BYTES,
    downloads=3 * SEALED_BYTES,
    peer=ASSUMED_CHUNK_BYTES + SEALED_BYTES,
    peers=2 * ASSUMED_CHUNK_BYTES + SEALED_BYTES,
)
LINK_QUEUE_BYTES = 256 * KIB
LINK_REQUESTS = 64
UNSAVED_ENTRIES = 256


class MemoryBounds:
    """Checks that the buffers and queues of nodes stay within their limits, and records their peaks."""

    def __init__(self) -> None:
        self.peaks: dict[str, int] = {}

    def check(self, node: SimNode) -> None:
        """Raise AssertionError if a buffer or queue of `node` exceeds its limit. A stopped node always passes."""
        instance = node.instance
        if instance is None:
            return
        self._observe(node, "bytes buffered for peers", instance.peer_api.window.used, WINDOWS.peers)
        self._observe(node, "bytes copied in chains", instance.peer_api.copy_window.used, WINDOWS.peers)
        if not node.is_vault:
            full = instance.full
            # The limits allow for a chunk that was condemned during its upload and is buffered again to be resent, and
            # for the one chunk that each download may always have.
            self._observe(node, "bytes being stored", full.writer.window.used, WINDOWS.uploads + 2 * LARGEST_BYTES)
            self._observe(
                node, "bytes read ahead", full.reader.memory.held.used, WINDOWS.downloads + 4 * LARGEST_READ_BYTES
            )
            unsaved = full.consensus.last_index - full.consensus.durable_index
            self._observe(node, "log entries that are not on disk", unsaved, UNSAVED_ENTRIES)
        peers, members = instance.context.peers, instance.context.members.layout.members
        for link in [link for member in members for link in peers.links(member.node)]:
            self._observe(node, "bytes queued for a link", link.connection.queued_bytes, LINK_QUEUE_BYTES)
            self._observe(node, "requests on a link", len(link.connection.exchanges.all()), LINK_REQUESTS)

    def _observe(self, node: SimNode, what: str, value: int, limit: int) -> None:
        assert value <= limit, f"node {node.number} has {value} {what}, more than {limit}"
        self.peaks[what] = max(value, self.peaks.get(what, 0))


FAULT_PHASE_S = 5.0
FAULT_EVERY_S = 0.35  # on average
BOUNDS_CHECK_S = 0.1  # interval between checks of the memory bounds
CLIENTS = 3
SETTLE_WITHIN_S = 120.0
HEALED_WITHIN_S = 180.0
SETTINGS = {"out_ms": 2_000, "grace_ms": 3_000}  # short, so that nodes go out and GC runs during the faults


class Simulation:
    """One run of the cluster simulation, determined by its seed. Construct and `run` it inside a `VirtualLoop`."""

    def __init__(self, seed: int, folder: Path, fault_phase_s: float | None = None) -> None:
        self._fault_phase_s = FAULT_PHASE_S if fault_phase_s is None else fault_phase_s
        self.random = Random(f"storm {seed}")
        nodes = self.random.choice((1, 2, 2, 3, 3, 4, 4, 5))
        intermittent = self.random.choice((0, 0, 1, 2)) if nodes < 4 else 0
        # The setting `compress` at the start, and the values that it gets during the faults.
        compress, *self._switches = self.random.choices(((1,), (0,), (0, 1), (1, 0, 1)), (14, 2, 3, 1))[0]
        self._encodings = Counter[str]()  # of the chunks of all versions that are checked at the end
        self._switches_to_groups = has_groups(seed) and seed % 16 >= 8
        self._groups_random = Random(f"groups {seed}")
        self.cluster = SimCluster(
            seed,
            folder,
            nodes=nodes,
            vaults=self.random.choice((0, 0, 1, 2)),
            witness=nodes == 2 and self.random.random() < 0.7,
            intermittent=intermittent,
            copies=3,
            max_skew_s=self.random.choice((0.0, 5.0, 86400.0)),
            settings=SETTINGS | {"compress": compress},
            log_kept_bytes=self.random.choice((LOG_KEPT_BYTES, 2_000, 10_000)),
            windows=WINDOWS,
            always_chains=seed % 5 != 0,  # these files are too small for chains otherwise
            placement_groups=has_groups(seed) and not self._switches_to_groups,
        )
        self.bounds = MemoryBounds()
        self.faults = FaultInjector(self.cluster, Random(f"luck {seed}"))
        self.storage_failures = StorageFailures(self.cluster, Random(f"storage {seed}"))
        self._slow_disks = SlowDisks(self.cluster, Random(f"slow disks {seed}"))
        self._checks_slow_disks = seed % 3 == 1
        self._read_errors = Random(f"read errors {seed}") if seed % 2 else None
        self._departure = Departure(self.cluster, Random(f"departure {seed}"))
        self.history = History()
        contents = [self.random.randbytes(100_000)]
        self.clients = [
            SimClient(f"client {number}", self.cluster, self.history, Random(f"client {number} {seed}"), contents)
            for number in range(CLIENTS)
        ]

    async def run(self) -> dict[str, float]:
        """Run the simulation and return its statistics. Raises AssertionError if a check fails."""
        unhandled: list[str] = []
        self.cluster.loop.set_exception_handler(lambda loop, context: unhandled.append(repr(context)))
        await self.cluster.found()
        async with asyncio.TaskGroup() as watchers:
            watching = watchers.create_task(self._watch_bounds(), name="bounds")
            async with asyncio.TaskGroup() as group:
                for client in self.clients:
                    group.create_task(client.work(), name=client.name)
                group.create_task(self._switch_compression(), name="compress")
                if self._switches_to_groups:
                    group.create_task(self._switch_to_groups(), name="groups")
                group.create_task(self.storage_failures.inject(self._fault_phase_s), name="storage")
                group.create_task(self._slow_disks.inject(self._fault_phase_s), name="slow disks")
                await self._inject_faults()
                for client in self.clients:
                    client.stopping = True
            await self._settle()
            watching.cancel()
        await self._settle_open_attempts()
        if self._switches_to_groups:  # if the faults have prevented or undone the switch, it happens now
            await self._place_groups(self.cluster.nodes[0])
        await self._check()
        if await self.storage_failures.check_one():
            await self.cluster.until(self._is_healed, "the cluster has healed after failed storage", HEALED_WITHIN_S)
        if self._checks_slow_disks:
            await self._check_slow_disks()
        await self._lose_all_full_nodes()
        if self._read_errors is None:
            await self._departure.run()
        else:
            with in_simulation(self._read_errors):
                await pass_read_errors(self.cluster, self._read_errors)
                await self._until_healed()
                await self._departure.run()
        stats = {
            "nodes": len(self.cluster.nodes),
            "stored": len(self.history.with_status(DONE)),
            "void": len(self.history.with_status(VOID)),
            "relayed": self.cluster.network.relayed,
            "cut_logs": sum(node.ready.full.log.first_index > 1 for node in self.cluster.full_nodes),
            "virtual_s": self.cluster.loop.time(),
            "storage_failures": self.storage_failures.count,
            "delayed_writes": self._slow_disks.delayed_writes,
            **self.faults.stats,
            **self._encodings,
            **self._departure.stats,
        }
        await self.cluster.close()
        gc.collect()  # asyncio reports an unretrieved exception only when its future is freed
        assert not unhandled, f"unhandled errors: {unhandled}"
        return stats

    async def _inject_faults(self) -> None:
        end = self.cluster.loop.time() + self._fault_phase_s
        while self.cluster.loop.time() < end:
            await asyncio.sleep(self.random.expovariate(1 / FAULT_EVERY_S))
            self.cluster.check_failures()
            await self.faults.inject()

    async def _switch_compression(self) -> None:
        """Change the setting `compress` while uploads are running. The faults may prevent that."""
        for value in self._switches:
            await asyncio.sleep(self.random.uniform(0.1, 0.4) * self._fault_phase_s)
            node = self.random.choice(self.cluster.full_nodes)
            command = SetSetting(self.random.randbytes(16), "compress", value)
            with suppress(DfsError, NodeDied):
                await self.cluster.ask(node, node.ready.full.consensus.propose(command, timeout_s=2.0))
                self.faults.stats["compress_set"] += 1

    async def _switch_to_groups(self) -> None:
        """Turn on placement groups while uploads are running, and try again as long as the faults prevent that."""
        end = self.cluster.loop.time() + self._fault_phase_s
        await asyncio.sleep(self._groups_random.uniform(0.1, 0.6) * self._fault_phase_s)
        while self.cluster.loop.time() < end:
            node = self._groups_random.choice(self.cluster.full_nodes)
            with suppress(DfsError, NodeDied):
                await self._place_groups(node)
                self.faults.stats["groups_set"] += 1
                return
            await asyncio.sleep(FAULT_EVERY_S)

    async def _place_groups(self, node: SimNode) -> None:
        await self.cluster.ask(node, node.ready.full.consensus.propose(PlaceGroups(self._groups_random.randbytes(16))))

    async def _watch_bounds(self) -> None:
        while True:
            for node in self.cluster.nodes:
                self.bounds.check(node)
            await asyncio.sleep(BOUNDS_CHECK_S)

    # -- after the faults

    async def _settle(self) -> None:
        """End the faults, and wait until all pending work has finished."""
        await self.faults.end()
        await self._find_damage()
        for node in self.cluster.nodes:
            # Only a scrub finds corrupted chunks.
            await self.cluster.ask(node, node.ready.chunk_service.scrub.start_now())
        await self.cluster.until(self._is_caught_up, "all catalogs are equal and no work is pending", SETTLE_WITHIN_S)

    async def _find_damage(self) -> None:
        """Read all databases, as a scrub does, so that no node finds damage and restarts during the final checks."""
        for node in self.cluster.nodes:
            await self._until_all_running()
            instance = node.ready
            checks = [instance.chunk_service.state.check]
            if not node.is_vault:
                checks += [instance.full.log.check, instance.full.catalog.check]
            for check in checks:
                with suppress(NodeDied):
                    await self.cluster.ask(node, asyncio.to_thread(check))
        await asyncio.sleep(2 * DAMAGE_POLL_S)
        await self._until_all_running()

    async def _until_all_running(self) -> None:
        await self.cluster.until(
            lambda: all(node.instance is not None for node in self.cluster.nodes), "databases are rebuilt", WITHIN_S
        )

    def _is_caught_up(self) -> bool:
        parts = [node.ready.full for node in self.cluster.full_nodes]
        newest = max(part.consensus.last_index for part in parts)
        return all(
            part.consensus.applied_index == newest and part.consensus.leader is not None for part in parts
        ) and not any(
            node.ready.chunk_service.pending_copies.length()
            or (not node.is_vault and node.ready.full.writer.window.used)
            for node in self.cluster.nodes
        )

    def _is_healed(self) -> bool:
        """Return whether every node reports HEALTHY and every chunk is on exactly the nodes that the layout names.

        If there are fewer nodes than the target number of copies, DEGRADED and AT RISK are accepted too.
        """
        catalog = self.cluster.full_nodes[0].ready.full.catalog
        layout = catalog.layout()
        max_copies = max((layout.copies, *catalog.chunk_copies(bytes(32), b"\xff" * 32).values()))
        wanted = {"HEALTHY"} if len(layout.storing()) >= max_copies else {"HEALTHY", "DEGRADED", "AT RISK"}
        seen = [node.ready.health for node in self.cluster.nodes]
        return {each.state for each in seen} <= wanted and not self._misplaced()

    def _misplaced(self) -> str:
        """Describe the first node with missing or surplus copies. Returns "" if all chunks are placed correctly."""
        catalog = self.cluster.full_nodes[0].ready.full.catalog
        layout = catalog.layout()
        referenced = catalog.referenced(bytes(32), b"\xff" * 32, -1)
        copies = catalog.chunk_copies(bytes(32), b"\xff" * 32)
        wanted: dict[NodeId, set[Address]] = {node.node_id: set() for node in self.cluster.nodes}
        for digest, _ in referenced:
            for holder in holders(digest, layout, copies.get(digest, 0)):
                wanted[holder].add(Address(digest))
        for node in self.cluster.nodes:
            stored = node.stored
            good = {address for address, data in stored.items() if Address.of(data) == address}
            if missing := wanted[node.node_id] - good:
                return f"node {node.number} lacks {sorted(map(str, missing))[:3]}"
            if surplus := set(stored) - wanted[node.node_id]:
                return f"node {node.number} has surplus copies of {sorted(map(str, surplus))[:3]}"
        return ""

    async def _settle_open_attempts(self) -> None:
        """Settle every write whose outcome is still unknown. Without faults, this must succeed."""
        client = self.clients[0]
        for attempt in self.history.with_status(OPEN):
            if attempt.content is not None:
                async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                    assert await client.settle(attempt), f"not settled after the faults ended: {attempt}"
        for removal in [each for each in self.history.with_status(OPEN) if each.version_id.startswith(b"moved")]:
            made = next(each for each in self.history.attempts if b"moved" + each.version_id == removal.version_id)
            self.history.end(removal, made.status)

    async def _check(self) -> None:
        nodes = self.cluster.full_nodes
        await self.cluster.until(
            lambda: not nodes[0].ready.full.catalog.is_recounting(), "all references are counted", SETTLE_WITHIN_S
        )
        self._check_copy_targets(nodes[0].ready.full.catalog)
        for node in nodes:
            await self._check_catalog(node)
        # Each node reads only a share of the files. The checks below cover the rest: all catalogs are equal, and every
        # copy is intact.
        stored = [each for each in self.history.with_status(DONE) if each.content is not None and each.purged is False]
        for number, attempt in enumerate(stored):
            await self._check_readable(nodes[number % len(nodes)], attempt)
        for node in nodes:
            await self.clients[0].list_keys(node)
        if (log := nodes[0].ready.full.catalog.generation()).is_rolled_back:  # the only voter had lost its log
            await self.cluster.ask(nodes[0], nodes[0].ready.full.consensus.propose(LiftHold(b"l" * 16, log.number)))
        await self._until_healed()
        await self.cluster.until(self._is_caught_up, "missing copies are repaired", SETTLE_WITHIN_S)
        first = nodes[0].ready.full.applier
        for node in nodes[1:]:
            other = node.ready.full.applier
            assert (first.applied_index, first.digest) == (other.applied_index, other.digest), "catalogs differ"
        for node in nodes:
            full = node.ready.full
            assert full.writer.window.used == 0 == full.reader.memory.held.used, "a memory window was not released"
        await self.cluster.until(self._windows_are_free, "the peer windows are released", SETTLE_WITHIN_S)
        self.cluster.check_failures()

    async def _check_slow_disks(self) -> None:
        with real_storage_clock():  # the fast one would take a slow disk for a hanging one
            await self._slow_disks.check_stall()
            await self._slow_disks.check_failover()
            await self.cluster.until(self._is_caught_up, "the old leader has caught up", SETTLE_WITHIN_S)
        await self._until_healed()

    async def _until_healed(self) -> None:
        try:
            await self.cluster.until(self._is_healed, "every chunk is where it belongs", HEALED_WITHIN_S)
        except AssertionError as error:
            error.add_note(self._misplaced())
            for node in self.cluster.nodes:
                error.add_note(f"node {node.number}: {node.ready.health}")
            raise

    def _windows_are_free(self) -> bool:
        apis = (node.ready.peer_api for node in self.cluster.nodes)
        return not any(api.window.used or api.copy_window.used for api in apis)  # a repair may be running

    async def _lose_all_full_nodes(self) -> None:
        """Check that the vaults alone can restore every file. If they have several copies, usually omit one vault."""
        vaults = storing_vaults(self.cluster)
        if not vaults:
            return
        await snapshot_catalog(self.cluster)
        await self.cluster.until(self._is_healed, "the snapshot is where it belongs", HEALED_WITHIN_S)
        catalog, vaults = self.cluster.full_nodes[0].ready.full.catalog, storing_vaults(self.cluster)
        several = not catalog.folder_copies() and catalog.layout().copies_by_kind()[0] > 1
        if len(vaults) > 1 and several and self.random.random() < 0.7:
            vaults.remove(self.random.choice(vaults))
        wanted = {version.key: version.number for version in catalog.list(limit=100_000)}
        assert await restore_from(self.cluster, vaults) == wanted, "the vaults have an older catalog"

    def _check_copy_targets(self, catalog: CatalogReader) -> None:
        """Check that each chunk's target number of copies is the maximum over the files that refer to it."""
        default, needed = catalog.layout().copies, dict[bytes, int]()
        files, _ = catalog.histories("", 100_000)
        current_keys = {row.number: file[0].key for file in files for stretch in file for row in stretch.rows}
        for version in catalog.chunked_versions("", 0, 100_000):
            (number,) = catalog.copies_for([current_keys.get(version.number, version.key)])
            for address, _ in catalog.chunks_of(version.version_id):
                needed[address] = max(needed.get(address, 0), number or default)
        actual = catalog.chunk_copies(bytes(32), b"\xff" * 32)
        wrong = {address.hex(): number for address, number in needed.items() if actual.get(address, default) != number}
        assert not wrong, f"chunks whose target number of copies is wrong: {wrong}"

    async def _check_catalog(self, node: SimNode) -> None:
        full = node.ready.full
        connection = open_catalog(node.data_dir / "catalog.sqlite")
        try:
            assert recompute(connection) == full.applier.digest, (
                f"node {node.number}: the digest does not match the rows"
            )
        finally:
            connection.close()
        for attempt in self.history.with_status(DONE):
            if attempt.purged:
                assert not full.catalog.history(attempt.key, 1), f"a purged key has reappeared: {attempt}"
        for attempt in self.history.with_status(VOID):
            kept = [version.version_id for version in full.catalog.history(attempt.key, 10_000)]
            assert attempt.version_id not in kept, f"node {node.number} has a version of a failed upload: {attempt}"

    async def _check_readable(self, node: SimNode, attempt: Attempt) -> None:
        full = node.ready.full
        calm_at = self.cluster.loop.time() + SETTLE_WITHIN_S
        # A link that failed silently may be detected only now, and cause an election.
        while (opened := await self.cluster.ask(node, full.lookup.find(attempt.key, version=attempt.version))).stale:
            assert self.cluster.loop.time() < calm_at, "reads are still stale after the faults ended"
            await asyncio.sleep(0.1)
        assert opened.version.version_id == attempt.version_id, f"node {node.number}: wrong version: {attempt}"
        content = await self.cluster.ask(node, read_range(full, opened))
        assert content == attempt.content, f"node {node.number}: wrong content: {attempt}"
        self._check_references(node, opened)

    def _check_references(self, node: SimNode, opened: OpenVersion) -> None:
        """Check that the catalog counts every chunk that the version needs, so that the other checks cover bases."""
        full, version = node.ready.full, opened.version
        pages = full.catalog.pages(version.version_id, 1, version.page_count)
        refs = [ref for page in pages for ref in full.reader.open_page(opened, page).refs]
        needed = {each.address for ref in refs for each in ref.needed}
        listed = {address for address, _ in full.catalog.chunks_of(version.version_id)}
        assert listed == needed, f"{version.key}: the catalog lists other chunks than the manifest needs"
        assert all(full.catalog.references(sorted(needed)).values()), f"{version.key}: a chunk has no reference"
        self._encodings.update("deltas" if ref.bases else "compressed" if ref.frame_length else "plain" for ref in refs)


def simulate(seed: int, *, fault_phase_s: float | None = None) -> tuple[dict[str, float], str]:
    """Run one seed and return its statistics and its trace. `fault_phase_s` defaults to `FAULT_PHASE_S`.

    Raises AssertionError, with the seed in a note, if a check fails.
    """
    with fast_storage_clock():
        return run_seed(seed, lambda folder: Simulation(seed, folder, fault_phase_s).run())
