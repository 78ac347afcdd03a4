"""One simulated cluster, its clients and its faults, all from one seed, and what must hold afterwards.

`Bounds` checks how much waits in the memory of a node while others are slow, full or dead. `come_back` restores the
files of a cluster whose full nodes are all gone, as `recovery restore` does.
"""

import asyncio
import gc
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.schema import open_catalog, recompute
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import ChunkNotFound, Refused
from dfs_core.limits import ASSUMED_CHUNK_BYTES, CHUNK_BYTES_MIN, KIB, LOG_KEPT_BYTES, SEAL_OVERHEAD_BYTES
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.placement import holders
from dfs_core.replication.chunks.budget import WindowSizes
from dfs_core.replication.files.reader import FileReader
from dfs_core.server.db_repair import POLL_INTERVAL_S as DAMAGE_POLL_S
from dfs_core.server.recovery.restore import check_file, lost_versions, rescue_catalog
from tests.simulation.clients import ANSWER_WITHIN_S, DONE, OPEN, SIZES, VOID, Attempt, History, SimClient, read_whole
from tests.simulation.cluster import NodeDied, SimCluster, SimNode, run_seed
from tests.simulation.faults import BadLuck

WITHIN_S = 180.0


class _Left:
    """The chunks of the nodes that are left."""

    def __init__(self, stores: Sequence[Mapping[Address, bytes]]) -> None:
        self._stores = stores

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes:
        for chunks in self._stores:
            if address in chunks and Address.of(chunks[address]) == address:
                return chunks[address]
        raise ChunkNotFound(str(address))

    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]:
        return {each for each in addresses if not any(Address(each) in chunks for chunks in self._stores)}


def placed_vaults(cluster: SimCluster) -> list[SimNode]:
    storing = {each.node for each in cluster.full_nodes[0].ready.full.catalog.layout().storing()}
    return [place for place in cluster.nodes if place.is_vault and place.node_id in storing]


async def seal_catalog(cluster: SimCluster) -> None:
    """Have the vaults know of a snapshot of the catalog as it is now, and of everything that belongs on them."""
    full = cluster.full_nodes[0]
    await cluster.until(lambda: full.ready.full.catalog.layout().vault_copies > 0, "copies belong on vaults", WITHIN_S)
    try:
        await cluster.ask(full, full.ready.full.recovery.snapshot_worker.take())
    except Refused:  # the leader took its regular one at the same time
        await cluster.ask(full, full.ready.full.recovery.snapshot_worker.take())
    number = full.ready.full.catalog.snapshots()[-1].number
    await cluster.until(
        lambda: all(place.ready.pointers.newest >= number for place in placed_vaults(cluster)), "all know it", WITHIN_S
    )


async def come_back(cluster: SimCluster, left: Sequence[SimNode]) -> dict[str, int]:
    """Restore from the nodes `left` alone; the keys that came back whole, with their versions' numbers.

    AssertionError: something did not. `seal_catalog` first, and have all copies in place.
    """
    pointers = {pointer.rank: pointer for place in left for pointer in place.ready.pointers.pointers}
    return await restored(sheet_of(cluster), [pointers[rank] for rank in sorted(pointers, reverse=True)], left)


def sheet_of(cluster: SimCluster) -> RecoverySheet:
    node = cluster.full_nodes[0].ready
    return RecoverySheet(node.cluster, node.full.recovery.keyring.secrets)


async def restored(sheet, newest_first, left):
    """As `come_back`, with this sheet and one of these snapshots. Only the chunks of the nodes are read."""
    source = _Left([place.store.chunks for place in left])
    with tempfile.TemporaryDirectory(prefix="dfs-disaster-") as name:
        folder = Path(name)
        await rescue_catalog(sheet, newest_first, source, folder / "spare", folder / "catalog.sqlite")
        catalog = CatalogReader(folder / "catalog.sqlite")
        try:
            lost = await lost_versions(catalog, source.lacking)
            assert not lost, f"lost with the full nodes, with {[place.number for place in left]} left: {lost}"
            files = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=source, catalog=catalog)
            found = {}
            for listed in await asyncio.to_thread(catalog.list, limit=100_000):
                version = catalog.current(listed.key)
                assert version is not None
                await check_file(files, version)
                found[version.key] = version.number
            return found
        finally:
            catalog.close()


SEALED_BYTES = CHUNK_BYTES_MIN + SEAL_OVERHEAD_BYTES  # of a whole chunk, as the setting has it
# A node that has not read the settings since it joined cuts chunks of the default size: then a file is one chunk.
LARGEST_BYTES = max(SIZES) + SEAL_OVERHEAD_BYTES
WINDOWS = WindowSizes(
    upload=2 * SEALED_BYTES,
    uploads=3 * SEALED_BYTES,
    download=2 * SEALED_BYTES,
    downloads=3 * SEALED_BYTES,
    peer=ASSUMED_CHUNK_BYTES + SEALED_BYTES,
    peers=2 * ASSUMED_CHUNK_BYTES + SEALED_BYTES,
    defer_fsync_after=CHUNK_BYTES_MIN,
)
LINK_QUEUE_BYTES = 256 * KIB
LINK_REQUESTS = 64
UNSAVED_ENTRIES = 256


class Bounds:
    """Looks at nodes, and remembers the most that it met."""

    def __init__(self) -> None:
        self.most: dict[str, int] = {}

    def check(self, place: SimNode) -> None:
        """AssertionError when more waits in the node's memory than may. One that does not run has none."""
        node = place.node
        if node is None:
            return
        self._meet(place, "bytes of its peers", node.peer_api.window.used, WINDOWS.peers)
        if not place.is_vault:
            full = node.full
            # What was condemned while it was stored is held once more, to be sent again; a retrieve's only one is free.
            self._meet(place, "bytes being stored", full.writer.window.used, WINDOWS.uploads + 2 * LARGEST_BYTES)
            self._meet(place, "bytes read ahead", full.reader.window.used, WINDOWS.downloads + 4 * LARGEST_BYTES)
            unsaved = full.consensus.last_index - full.consensus.durable_index
            self._meet(place, "log entries that are not on disk", unsaved, UNSAVED_ENTRIES)
        peers, members = node.context.peers, node.context.members.layout.members
        for link in [link for member in members for link in peers.links(member.node)]:
            self._meet(place, "bytes queued for a link", link.connection.queued_bytes, LINK_QUEUE_BYTES)
            self._meet(place, "requests on a link", len(link.connection.exchanges.all()), LINK_REQUESTS)

    def _meet(self, place: SimNode, what: str, found: int, most: int) -> None:
        assert found <= most, f"node {place.number} has {found} {what}, more than {most}"
        self.most[what] = max(found, self.most.get(what, 0))


STORM_S = 5.0
STRIKE_EVERY_S = 0.35  # on average
LOOK_S = 0.1  # between two looks at what waits in memory
CLIENTS = 3
SETTLE_WITHIN_S = 120.0
HEALED_WITHIN_S = 180.0
SETTINGS = {"out_ms": 2_000, "grace_ms": 3_000}  # short, so that a storm sees nodes go out and garbage go


class Simulation:
    """`run` it inside a virtual loop."""

    def __init__(self, seed: int, folder: Path, storm_s: float | None = None) -> None:
        self._storm_s = STORM_S if storm_s is None else storm_s
        self.random = Random(f"storm {seed}")
        nodes = self.random.choice((1, 2, 2, 3, 3, 4, 4, 5))
        guests = self.random.choice((0, 0, 1, 2)) if nodes < 4 else 0
        self.cluster = SimCluster(
            seed,
            folder,
            nodes=nodes,
            vaults=self.random.choice((0, 0, 1, 2)),
            witness=nodes == 2 and self.random.random() < 0.7,
            guests=guests,
            copies=3,
            wrong_clocks_s=self.random.choice((0.0, 5.0, 86400.0)),
            settings=SETTINGS,
            log_kept_bytes=self.random.choice((LOG_KEPT_BYTES, 2_000, 10_000)),
            windows=WINDOWS,
        )
        self.bounds = Bounds()
        self.luck = BadLuck(self.cluster, Random(f"luck {seed}"))
        self.history = History()
        contents = [self.random.randbytes(100_000)]
        self.clients = [
            SimClient(f"client {number}", self.cluster, self.history, Random(f"client {number} {seed}"), contents)
            for number in range(CLIENTS)
        ]

    async def run(self) -> dict[str, float]:
        """The whole run, and what it was like. AssertionError: something does not hold."""
        lost: list[str] = []
        self.cluster.loop.set_exception_handler(lambda loop, context: lost.append(repr(context)))
        await self.cluster.found()
        async with asyncio.TaskGroup() as watchers:
            watching = watchers.create_task(self._watch_bounds(), name="bounds")
            async with asyncio.TaskGroup() as group:
                for client in self.clients:
                    group.create_task(client.work(), name=client.name)
                await self._storm()
                for client in self.clients:
                    client.stopping = True
            await self._settle()
            watching.cancel()
        await self._judge_open()
        await self._check()
        await self._lose_all_full_nodes()
        figures = {
            "nodes": len(self.cluster.nodes),
            "stored": len(self.history.of(DONE)),
            "void": len(self.history.of(VOID)),
            "relayed": self.cluster.network.relayed,
            "cut_logs": sum(place.ready.full.log.first_index > 1 for place in self.cluster.full_nodes),
            "virtual_s": self.cluster.loop.time(),
            **self.luck.figures,
        }
        await self.cluster.close()
        gc.collect()  # what nobody looked at is reported when it is thrown away
        assert not lost, f"errors that nobody heard of: {lost}"
        return figures

    async def _storm(self) -> None:
        end = self.cluster.loop.time() + self._storm_s
        while self.cluster.loop.time() < end:
            await asyncio.sleep(self.random.expovariate(1 / STRIKE_EVERY_S))
            self.cluster.check_failures()
            await self.luck.strike()

    async def _watch_bounds(self) -> None:
        while True:
            for place in self.cluster.nodes:
                self.bounds.check(place)
            await asyncio.sleep(LOOK_S)

    # -- afterwards

    async def _settle(self) -> None:
        """No more faults: everything that is under way must come to its end."""
        await self.luck.end()
        await self._find_damage()
        for place in self.cluster.nodes:
            await self.cluster.ask(
                place, place.ready.chunk_service.scrub.start_now()
            )  # only reading finds what has rotted
        await self.cluster.until(self._is_level, "all nodes have the same catalog, and nothing waits", SETTLE_WITHIN_S)

    async def _find_damage(self) -> None:
        """Read all databases, as a scrub does: whoever met a damaged page later would have to start again meanwhile."""
        for place in self.cluster.nodes:
            await self._all_run()
            node = place.ready
            checks = [node.chunk_service.state.check]
            if not place.is_vault:
                checks += [node.full.log.check, node.full.catalog.check]
            for check in checks:
                with suppress(NodeDied):
                    await self.cluster.ask(place, asyncio.to_thread(check))
        await asyncio.sleep(2 * DAMAGE_POLL_S)
        await self._all_run()

    async def _all_run(self) -> None:
        await self.cluster.until(
            lambda: all(place.node is not None for place in self.cluster.nodes), "databases are made again", WITHIN_S
        )

    def _is_level(self) -> bool:
        parts = [place.ready.full for place in self.cluster.full_nodes]
        newest = max(part.consensus.last_index for part in parts)
        return all(
            part.consensus.applied_index == newest and part.consensus.leader is not None for part in parts
        ) and not any(
            place.ready.chunk_service.pending_copies.length()
            or (not place.is_vault and place.ready.full.writer.window.used)
            for place in self.cluster.nodes
        )

    def _is_healed(self) -> bool:
        """Every node says the same and nothing but good, and it is true: each chunk is where it belongs, once.

        With fewer nodes than copies are wanted, the state says just that.
        """
        catalog = self.cluster.full_nodes[0].ready.full.catalog
        layout = catalog.layout()
        most = max((layout.copies, *catalog.chunk_copies(bytes(32), b"\xff" * 32).values()))
        wanted = {"HEALTHY"} if len(layout.storing()) >= most else {"HEALTHY", "DEGRADED", "AT RISK"}
        seen = [place.ready.health for place in self.cluster.nodes]
        return {each.state for each in seen} <= wanted and not self._misplaced()

    def _misplaced(self) -> str:
        """What is wrong with the copies; empty when each chunk that is referred to is on its holders, and no other."""
        catalog = self.cluster.full_nodes[0].ready.full.catalog
        layout = catalog.layout()
        referenced = catalog.referenced(bytes(32), b"\xff" * 32, -1)
        copies = catalog.chunk_copies(bytes(32), b"\xff" * 32)
        wanted: dict[NodeId, set[Address]] = {place.node_id: set() for place in self.cluster.nodes}
        for digest, _ in referenced:
            for node in holders(digest, layout, copies.get(digest, 0)):
                wanted[node].add(Address(digest))
        for place in self.cluster.nodes:
            stored = place.stored
            good = {address for address, data in stored.items() if Address.of(data) == address}
            if missing := wanted[place.node_id] - good:
                return f"node {place.number} lacks {sorted(map(str, missing))[:3]}"
            if surplus := set(stored) - wanted[place.node_id]:
                return f"node {place.number} has {sorted(map(str, surplus))[:3]} for nobody"
        return ""

    async def _judge_open(self) -> None:
        """Nobody may be left without an answer now."""
        client = self.clients[0]
        for attempt in self.history.of(OPEN):
            if attempt.content is not None:
                async with asyncio.timeout(ANSWER_WITHIN_S):
                    assert await client.settle(attempt), f"not settled in calm weather: {attempt}"
        for removal in [each for each in self.history.of(OPEN) if each.version_id.startswith(b"moved")]:
            made = next(each for each in self.history.attempts if b"moved" + each.version_id == removal.version_id)
            self.history.end(removal, made.fate)

    async def _check(self) -> None:
        nodes = self.cluster.full_nodes
        await self.cluster.until(
            lambda: not nodes[0].ready.full.catalog.is_recounting(), "all references are counted", SETTLE_WITHIN_S
        )
        self._check_numbers(nodes[0].ready.full.catalog)
        for place in nodes:
            await self._check_catalog(place)
        # Each node reads its share: that all of them know the same, and that each chunk is good wherever it belongs, is
        # looked at below.
        stored = [each for each in self.history.of(DONE) if each.content is not None and each.purged is False]
        for number, attempt in enumerate(stored):
            await self._check_readable(nodes[number % len(nodes)], attempt)
        for place in nodes:
            await self.clients[0].list_keys(place)
        try:
            await self.cluster.until(self._is_healed, "every chunk is where it belongs", HEALED_WITHIN_S)
        except AssertionError as error:
            error.add_note(self._misplaced())
            for place in self.cluster.nodes:
                error.add_note(f"node {place.number}: {place.ready.health}")
            raise
        await self.cluster.until(self._is_level, "what was found missing was brought", SETTLE_WITHIN_S)
        first = nodes[0].ready.full.applier
        for place in nodes[1:]:
            other = place.ready.full.applier
            assert (first.applied_index, first.digest) == (other.applied_index, other.digest), "catalogs differ"
        for place in nodes:
            full = place.ready.full
            assert full.writer.window.used == 0 == full.reader.window.used, "a window was not given back"
        await self.cluster.until(self._windows_are_free, "peers' windows were given back", SETTLE_WITHIN_S)
        self.cluster.check_failures()

    def _windows_are_free(self) -> bool:
        return all(place.ready.peer_api.window.used == 0 for place in self.cluster.nodes)  # a repair may be under way

    async def _lose_all_full_nodes(self) -> None:
        """And one vault, where several have everything: the others must bring back every file."""
        vaults = placed_vaults(self.cluster)
        if not vaults:
            return
        await seal_catalog(self.cluster)
        await self.cluster.until(self._is_healed, "the snapshot is where it belongs", HEALED_WITHIN_S)
        catalog, vaults = self.cluster.full_nodes[0].ready.full.catalog, placed_vaults(self.cluster)
        several = not catalog.folder_copies() and catalog.layout().copies_by_kind()[0] > 1
        if len(vaults) > 1 and several and self.random.random() < 0.7:
            vaults.remove(self.random.choice(vaults))
        wanted = {version.key: version.number for version in catalog.list(limit=100_000)}
        assert await come_back(self.cluster, vaults) == wanted, "the vaults have an older catalog"

    def _check_numbers(self, catalog: CatalogReader) -> None:
        """Each chunk needs as many copies as the largest number of the keys that refer to it."""
        usual, needed = catalog.layout().copies, dict[bytes, int]()
        for version in catalog.chunked_versions("", 0, 100_000):
            (number,) = catalog.copies_for([version.key])
            for address, _ in catalog.chunks_of(version.version_id):
                needed[address] = max(needed.get(address, 0), number or usual)
        said = catalog.chunk_copies(bytes(32), b"\xff" * 32)
        wrong = {address.hex(): number for address, number in needed.items() if said.get(address, usual) != number}
        assert not wrong, f"these need other numbers of copies: {wrong}"

    async def _check_catalog(self, place: SimNode) -> None:
        full = place.ready.full
        connection = open_catalog(place.folder / "catalog.sqlite")
        try:
            assert recompute(connection) == full.applier.digest, f"node {place.number}: the digest is not the rows'"
        finally:
            connection.close()
        for attempt in self.history.of(DONE):
            if attempt.purged:
                assert not full.catalog.history(attempt.key, 1), f"what was purged is back: {attempt}"
        for attempt in self.history.of(VOID):
            kept = [version.version_id for version in full.catalog.history(attempt.key, 10_000)]
            assert attempt.version_id not in kept, f"node {place.number} keeps what was void: {attempt}"

    async def _check_readable(self, place: SimNode, attempt: Attempt) -> None:
        full = place.ready.full
        calm_at = self.cluster.loop.time() + SETTLE_WITHIN_S
        # A link that died silently may only now be missed, and cost an election.
        while (opened := await self.cluster.ask(place, full.lookup.find(attempt.key, version=attempt.version))).stale:
            assert self.cluster.loop.time() < calm_at, "stale in calm weather"
            await asyncio.sleep(0.1)
        assert opened.version.version_id == attempt.version_id, f"node {place.number}: another version: {attempt}"
        content = await self.cluster.ask(place, read_whole(full, opened))
        assert content == attempt.content, f"node {place.number}: other bytes: {attempt}"


def simulate(seed: int, *, storm_s: float | None = None) -> tuple[dict[str, float], str]:
    """Run one seed, with a storm of STORM_S or as told; its figures and its trace. AssertionError, with the seed."""
    return run_seed(seed, lambda folder: Simulation(seed, folder, storm_s).run())
