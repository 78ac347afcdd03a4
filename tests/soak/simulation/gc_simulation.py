"""Simulate garbage collection racing with uploads, purges, crashes and partitions: no live chunk may be deleted.

A run uses virtual time and one seed. It has few distinct contents, no grace period and a GC worker that never pauses,
so nearly every upload reuses chunks that are being condemned at that moment. Coordinators stall between their last
chunk and their commit, and the leader between selecting chunks and condemning them. Nodes return with old copies and
old deletion records. Disks are slow, and one is so slow that the deletion records that it has not carried out must be
kept.

A run with `edits` stores edited copies of its contents too, also in batches, and keeps no history. Uploads then reuse
chunks and bases of a version that is being purged or replaced. The other runs have compression off.

At all times, each chunk that is referenced in the most advanced catalog must have a write quorum of copies. After the
faults end, every stored key must be readable, every unreferenced chunk must be gone from every node, and every deletion
record must be discarded.

    python -m tests.soak.simulation.gc_simulation SEED…      run these seeds, three in four with edits
"""

import asyncio
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from dfs_core.catalog import folder_target_copies
from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.commands import AnyCommand, Commit, Condemn, Outcome, SetCopies
from dfs_core.encoding.space_messages import AskRelied
from dfs_core.errors import ChunkNotFound, DfsError, KeyNotFound
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.copies.layout import LEVEL_FOLDER_COPIES
from dfs_core.model.ids import Address, VersionId, partition_of
from dfs_core.replication.chunks import condemnation
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.version_operations import KeyRemover
from dfs_core.replication.files.writer import BytesSource, FileWriter, WriteRequest
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.workers import gc
from tests.soak.simulation.cluster import NodeDied, SimChunkStore, SimCluster, SimNode, run_seed
from tests.soak.simulation.contents import edited, text

FAULT_PHASE_S = 12.0
SETTLE_WITHIN_S = 180.0
# Short enough that deletion records are discarded during the faults. The first snapshots come after the run has
# settled.
FORGET_AFTER_S = 5.0
KEYS, EDITED_KEYS = 6, 2  # with few keys, most uploads find a previous version
CLIENTS = 4


class ChunkLost(AssertionError):
    """A referenced chunk has fewer copies than required."""


@dataclass(slots=True)
class Stats:
    """Statistics of one run."""

    stored: int = 0
    purged: int = 0
    refused: int = 0
    condemned_at: int = 0  # log index of the newest deletion record
    kills: int = 0


class DelayingConsensus:
    """A wrapper around a node's `Consensus` that randomly delays Commit and Condemn proposals."""

    def __init__(self, log: Consensus, rng: Random) -> None:
        self._log, self._random = log, rng

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)

    async def propose(self, command: AnyCommand) -> Outcome:
        if isinstance(command, Commit | Condemn) and self._random.random() < 0.5:
            await asyncio.sleep(self._random.uniform(0.1, 3.0 if isinstance(command, Commit) else 0.5))
        return await self._log.propose(command)

    async def propose_all(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        return [await self.propose(command) for command in commands]


class InstantAudit:
    """A replacement for the audit that reads the chunk stores of all running nodes directly, without delay."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster

    def held(self) -> dict[bytes, int]:
        running = (node for node in self._cluster.nodes if node.running)
        return {address.digest: len(data) for node in running for address, data in sorted(node.stored.items())}

    def orphans_in(self, partition: int) -> dict[bytes, int]:
        return {address: size for address, size in self.held().items() if partition_of(address) == partition}


class GcSimulation:
    """One run of the garbage collection simulation. Construct and `run` it inside a `VirtualLoop`."""

    def __init__(self, seed: int, folder: Path, *, single: int = 0, edits: bool = False) -> None:
        """`single` is the number of keys that are set to one copy; the others have two. All keys share their
        contents.
        """
        self._single, self._edits = single, edits
        self.random = Random(f"collect {seed}")
        settings = {"grace_ms": 0} | ({"history_versions": 1, "history_ms": 0} if edits else {"compress": 0})
        self.cluster = SimCluster(
            seed, folder, nodes=3, vaults=self.random.choice((0, 0, 1)), copies=2, settings=settings
        )
        self.contents = [self.random.randbytes(CHUNK_BYTES_MIN * size) for size in (1, 1, 2)]
        if edits:
            first = text(self.random, CHUNK_BYTES_MIN) + self.contents[0]
            self.contents = [first, *(edited(self.random, first) for _ in range(4))]
        self.stats = Stats()
        self._stopping = False
        self._seen: set[Address] = set()  # every chunk that any node has ever had

    async def run(self) -> Stats:
        """Run the simulation. Raises ChunkLost if a chunk is lost, and AssertionError if another check fails."""
        cluster = self.cluster
        await cluster.found()
        for number in range(self._single):
            full = cluster.nodes[0].ready.full
            command = SetCopies(self.random.randbytes(16), f"key {number}", 1)
            await cluster.ask(cluster.nodes[0], full.consensus.propose(command))
        self.laggard = self.random.choice(cluster.nodes)
        for node in cluster.nodes:
            _slow_down(node.store, self.random, slowest_s=4.0 if node is self.laggard else 0.3)
            self._prepare(node)
        async with asyncio.TaskGroup() as group:
            for number in range(CLIENTS):
                group.create_task(self._client(Random(f"{number} {self.random.random()}")))
            group.create_task(self._wake_gc_workers())
            group.create_task(self._watch())
            await self._inject_faults()
            self._stopping = True
        await self._settle()
        await cluster.close()
        return self.stats

    def _prepare(self, node: SimNode) -> None:
        if node.is_vault:
            return
        full = node.ready.full
        full.gc.worker.orphans_in = InstantAudit(self.cluster).orphans_in
        writer: FileWriter = full.writer
        writer.consensus = full.gc.worker.condemnation.consensus = DelayingConsensus(full.consensus, self.random)

    # -- workload and faults

    async def _client(self, rng: Random) -> None:
        while not self._stopping:
            node = rng.choice(self.cluster.full_nodes)
            key = f"key {rng.randrange(EDITED_KEYS if self._edits else KEYS)}"
            try:
                if rng.random() < (0.7 if self._edits else 0.55):
                    await self._store(node, key, rng)
                else:
                    await self._purge(node, key)
            except (DfsError, NodeDied):
                self.stats.refused += 1
            await asyncio.sleep(rng.expovariate(8.0))

    async def _store(self, node: SimNode, key: str, rng: Random) -> None:
        content = rng.choice(self.contents)
        request = WriteRequest(key, VersionId(rng.randbytes(16)), len(content), 0, 0o644)
        writer = node.ready.full.writer
        if self._edits and rng.random() < 0.5:
            file = NewFile(request, memoryview(bytearray(content)), lambda *_: None)
            (result,) = await self.cluster.ask(node, write_batch(writer, [file]))
            if isinstance(result, DfsError):
                raise result
        else:
            await self.cluster.ask(node, writer.store(request, BytesSource(content), lambda *_: None))
        self.stats.stored += 1

    async def _purge(self, node: SimNode, key: str) -> None:
        full = node.ready.full
        remover = KeyRemover(full.context, full.writer)
        await self.cluster.ask(node, remover.remove([key], purge=True))
        self.stats.purged += 1

    async def _wake_gc_workers(self) -> None:
        """Keep waking the GC workers, which would otherwise pause for a second between steps."""
        while not self._stopping:
            for node in self.cluster.full_nodes:
                if node.instance is not None:
                    for address in InstantAudit(self.cluster).held():
                        node.ready.full.gc.worker.orphans_changed(partition_of(address))
                    node.instance.chunk_service.worker_pool.run_now("collect")
            await asyncio.sleep(self.random.uniform(0.01, 0.1))

    async def _inject_faults(self) -> None:
        loop = self.cluster.loop
        end = loop.time() + FAULT_PHASE_S
        # The faults of some seeds let no upload or no purge through in that time, so nothing would have raced.
        while loop.time() < end + (0 if self.stats.stored and self.stats.purged else 4 * FAULT_PHASE_S):
            await asyncio.sleep(self.random.expovariate(1.5))
            self.cluster.check_failures()
            kinds = (
                self._kill_or_start,
                self._crash_and_restart,
                self._partition,
                self._heal,
                self._change_network_conditions,
            )
            await self.random.choices(kinds, (4, 4, 1, 3, 1))[0]()

    async def _kill_or_start(self) -> None:
        node = self.random.choice(self.cluster.nodes)
        if not node.running:
            await self._start(node)
        elif all(each.running for each in self.cluster.nodes) or self.random.random() < 0.1:  # usually keep a majority
            self.stats.kills += 1
            await self.cluster.kill(node, silently=self.random.random() < 0.4)

    async def _crash_and_restart(self) -> None:
        """Kill a node and restart it immediately, while operations on other nodes are still in progress."""
        node = self.random.choice([node for node in self.cluster.nodes if node is not self.laggard])
        if node.instance is not None:
            self.stats.kills += 1
            await self.cluster.kill(node, silently=False)
            await self._start(node)

    async def _start(self, node: SimNode) -> None:
        await self.cluster.start(node)
        if node.instance is not None:
            self._prepare(node)

    async def _partition(self) -> None:
        names = [node.node_id for node in self.cluster.nodes]
        self.random.shuffle(names)
        self.cluster.network.part(names[:1], names[1:])

    async def _heal(self) -> None:
        self.cluster.network.heal()

    async def _change_network_conditions(self) -> None:
        slowest = self.random.choice((0.002, 0.02, 0.2))
        self.cluster.network.set_weather(delay_s=(0.0002, slowest))

    # -- checks

    async def _watch(self) -> None:
        while not self._stopping:
            self.check_copies()
            await asyncio.sleep(0.2)

    def check_copies(self) -> None:
        """Raise ChunkLost if a referenced chunk has less than its write quorum of copies. Copies on dead nodes
        count.
        """
        readers = [CatalogReader(node.data_dir / "catalog.sqlite") for node in self.cluster.full_nodes]
        try:
            furthest = max(readers, key=lambda reader: reader.applied())
            held = [node.store.chunks for node in self.cluster.nodes]
            layout, copies = furthest.layout(), furthest.chunk_copies(bytes(32), b"\xff" * 32)
            self._seen.update(address for chunks in held for address in chunks)
            known = sorted(self._seen)
            counts = furthest.references([address.digest for address in known])
        finally:
            for reader in readers:
                reader.close()
        for address in known:
            found = sum(address in chunks for chunks in held)
            if counts[address.digest] and found < layout.durable_copies(copies.get(address.digest, 0)):
                raise ChunkLost(f"{found} copies of {address.short}, {counts[address.digest]} references")

    async def _settle(self) -> None:
        cluster = self.cluster
        cluster.network.heal()
        cluster.network.set_weather()
        for node in cluster.nodes:
            if not node.running:
                await self._start(node)
        await cluster.until(self._is_collected, "all unreferenced chunks are deleted", SETTLE_WITHIN_S)
        self.check_copies()
        for node in self.cluster.full_nodes:
            for version in node.ready.full.catalog.list():
                try:
                    content = await cluster.ask(node, node.ready.retrieve(version.key))
                except KeyNotFound:  # purged by a client request that was still in flight
                    continue
                except ChunkNotFound as error:
                    raise ChunkLost(f"{version.key} cannot be read: {error}") from error
                assert content in self.contents, f"{version.key} has unexpected content"

    def _is_collected(self) -> bool:
        parts = [node.ready.full for node in self.cluster.full_nodes]
        if len({(part.consensus.applied_index, part.applier.digest) for part in parts}) > 1:
            return False
        counts = parts[0].catalog.counts()
        self.stats.condemned_at = parts[0].applier.condemned_at
        held = sorted({address for node in self.cluster.nodes for address in node.stored})
        known = parts[0].catalog.references([address.digest for address in held])
        return (
            all(known.values())
            and not any((counts.unreferenced, counts.condemned, counts.uploads))
            and not any(node.ready.chunk_service.pending_copies.length() for node in self.cluster.full_nodes)
            and not any(part.writer.window.used for part in parts)
        )


def _slow_down(store: SimChunkStore, rng: Random, slowest_s: float) -> None:
    delete = store.delete

    async def slowly(address: Address) -> bool:
        await asyncio.sleep(rng.random() ** 2 * slowest_s)
        return await delete(address)

    store.delete = slowly


def ignored_pins() -> AbstractContextManager[object]:
    """Let the collector condemn chunks that uploads rely on, as it does if their node is unreachable."""

    async def approve(chunks: object, request: AskRelied, **options: bool) -> list[bool]:
        return [True] * (len(request.addresses) // Address.size)

    return patch.object(condemnation, "approve_on_all_nodes", approve)


def run(seed: int, *, single: int = 0, edits: bool = False) -> Stats:
    """Run one seed and return its statistics. Raises ChunkLost or AssertionError, with the seed in a note."""
    with (
        patch.multiple(gc, FORGET_AFTER_S=FORGET_AFTER_S, STORING_MS=0),
        # Pins and pacing only keep uploads from failing, and would hide the races that the log must decide.
        patch.object(condemnation, "HOLDER_WAIT_S", 0),
        ignored_pins(),
        # Enable the newer check without raising the level, which would change the races that the chosen seeds produce.
        patch.object(folder_target_copies, "LEVEL_QUORUM_AFTER_PURGE", LEVEL_FOLDER_COPIES),
    ):
        return run_seed(seed, lambda folder: GcSimulation(seed, folder, single=single, edits=edits).run())[0]


def main() -> None:
    for argument in sys.argv[1:]:
        first, _, last = argument.partition("-")
        for seed in range(int(first), int(last or first) + 1):
            print(seed, run(seed, edits=seed % 4 > 0), flush=True)


if __name__ == "__main__":
    main()
