"""Several whole nodes in one process: everything is the real thing but sockets, chunk files, threads and clocks.

A node is `server.Node` as `dfs-core node` runs it, on a folder of its own, in a `VirtualLoop`. Links are pipes of a
`MemoryNetwork`; chunks are in memory and outlive a crash. One seed decides identities, ids, delays, elections and how
long disks take.

What a crash loses: all that was in memory, every blocking call that had not happened yet, and what was under way on
the network. SQLite files keep every transaction that was committed, also where a power cut could take some of those
that were not synced; that is what tests of the catalog and the log are for.
"""

import asyncio
import contextvars
import gc
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate, count
from pathlib import Path
from random import Random
from unittest.mock import patch

from dfs_core.crypto.identity import SEED_BYTES, Identity
from dfs_core.crypto.invitation import Invitation, redeem_proof
from dfs_core.encoding.peer_messages import Admitted, Redeem
from dfs_core.errors import FileDamaged
from dfs_core.limits import CHUNK_BYTES_MIN, GIB, LOG_KEPT_BYTES
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.layout import FEATURE_LEVEL
from dfs_core.replication.chunks.budget import WindowSizes
from dfs_core.replication.log.admission import WITNESS
from dfs_core.server.cluster_init import init
from dfs_core.server.cluster_join import set_up_member
from dfs_core.server.config import CONFIG_NAME, IDENTITY_NAME, NodeConfig
from dfs_core.server.db_repair import DatabaseRepairs, restart_cause
from dfs_core.server.environment import Environment
from dfs_core.server.node import Node
from dfs_core.store import blocking_io
from dfs_core.store.base import Buffer, ChunkStore, Durability, Usage
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.data_dir import DataDir
from dfs_core.store.memory import MemoryChunkStore
from tests.simulation.loop import OWNER, VirtualLoop
from tests.simulation.packed_chunks import PackedChunks
from tests.support.memory_folder import memory_folder
from tests.support.memory_network import MemoryDoor, MemoryNetwork


class Newcomer:
    """One who was invited. Its key is made once, so that it is the same member however often it asks."""

    def __init__(self, inviter, chances: Random, number: int, role: str, *, hold: str, away_ms: int) -> None:
        """Invited by a node that runs. `role`: as in `dfs-core invite`. `hold`: the setting, if it becomes a vault."""
        self.inviter, self.number, self.role = inviter.node_id, number, "vault" if role == WITNESS else role
        self._hold = hold if self.role == "vault" else ""
        self._away_ms = away_ms
        self.identity = Identity.from_seed(chances.randbytes(SEED_BYTES))
        admission = inviter.ready.full.admission
        admission.tick()
        self._invitation = Invitation.parse(admission.invite(role, 3600.0))
        self._welcome: Admitted | None = None

    async def ask(self, inviter: Node) -> None:
        """Have the inviter admit it, as its own work. DfsError: it may have been admitted all the same."""
        invitation, admission = self._invitation, inviter.full.admission
        proof = redeem_proof(
            self.identity, secret_hash=invitation.secret_hash, inviter=invitation.inviter, role=invitation.role
        )
        request = Redeem(
            secret=invitation.secret,
            certificate=self.identity.certificate,
            proof=proof,
            zone="",
            capacity=CAPACITY_BYTES,
            addresses=[_address(self.number)],
            level=FEATURE_LEVEL,
            away_ms=self._away_ms,
        )
        record, spent = admission.check(request)
        await admission.admit(record, spent, request.level)
        self._welcome = admission.welcome(record)

    def settle(self, place: Path) -> None:
        """Write down, in a folder of its own, what it was told."""
        settings = {"listen": _address(self.number), "bootstrap": self._invitation.addresses, "hold": self._hold}
        with DataDir.create(place) as folder:
            folder.write_secret("identity", IDENTITY_NAME, self.identity.to_pem())
            set_up_member(folder, self.identity, self._invitation, self._welcome, settings, capacity=CAPACITY_BYTES)


_WALL_AT_START = 1_700_000_000.0
CAPACITY_BYTES = GIB
AWAY_MS = 3 * 86_400_000  # of guests, unless told otherwise
_ASKED = "asked by a client"


class NodeDied(Exception):
    """The node that was asked is not running, or stopped running before it answered."""


class SimClock:
    """A node's clock in virtual time; its wall clock is `wrong_by_s` off."""

    def __init__(self, loop: VirtualLoop, wrong_by_s: float = 0.0) -> None:
        self._loop, self.wrong_by_s = loop, wrong_by_s

    def now(self) -> float:
        return self._loop.time()

    def wall(self) -> float:
        return _WALL_AT_START + self._loop.time() + self.wrong_by_s

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class SimChunkStore(MemoryChunkStore):
    """Chunks in memory behind a disk that takes its time: a crash before it is done keeps them from being there."""

    slow_s = 0.0  # more, for every chunk

    def __init__(self, packs: Path | None = None) -> None:
        """`packs`: a folder for real packs. None: all chunks are in memory."""
        super().__init__(capacity_bytes=CAPACITY_BYTES)
        if packs is not None:
            self.chunks = PackedChunks(packs)
        self.unsynced: dict[Address, bytes] = {}  # a crash loses them

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        await self._take_time()
        return await super().put(address, data, verify=verify)

    async def put_unsynced(self, address: Address, data: Buffer) -> bool:
        if address in self.chunks:
            return False
        self.unsynced[address] = bytes(data)
        return True

    async def settle(self, addresses: Sequence[Address]) -> None:
        for address in addresses:
            if address in self.unsynced:
                await self.put(address, self.unsynced[address])
                self.unsynced.pop(address, None)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        await self._take_time()
        return await super().get(address, verify=verify)

    def crash(self) -> None:
        """The process ends at once."""
        self.unsynced.clear()
        if isinstance(self.chunks, PackedChunks):
            self.chunks.crash()

    async def usage(self) -> Usage:
        if not isinstance(self.chunks, PackedChunks):
            return await super().usage()
        size_bytes, capacity_bytes = self.chunks.size_bytes, self.capacity_bytes
        return Usage(len(self.chunks), size_bytes, capacity_bytes, max(0, capacity_bytes - size_bytes))

    async def _take_time(self) -> None:
        if self.slow_s:
            await asyncio.sleep(self.slow_s)
        await finish_in_thread(lambda: None)


class SimNode:
    """One node's place in the cluster: its folder, chunks and clock stay, `node` is there while it runs."""

    def __init__(self, number, folder, node_id, clock, role="full", *, packed=False):
        self.number, self.folder, self.node_id, self.clock, self.role = number, folder, node_id, clock, role
        self.store = SimChunkStore(folder.with_name(f"{folder.name}-chunks") if packed else None)
        self.node: Node | None = None  # ready
        self.without_catalog: Node | None = None  # it runs and waits for another node's catalog
        self.life = self.repairs = 0
        self.running = False
        self.failure: BaseException | None = None

    def lose_disk(self) -> None:
        """The disk with its chunks was replaced by an empty one, while the node does not run. Log and catalog stay."""
        assert not self.running, f"node {self.number} runs"
        self.store.chunks.clear()

    @property
    def stored(self) -> dict[Address, bytes]:
        """Its chunks without those that a vault holds after it was ordered to delete them."""
        hold = self.node.hold if self.node is not None else None
        chunks = list(self.store.chunks)
        held = hold.store.index.which(chunks) if hold is not None else [False] * len(chunks)
        return {address: self.store.chunks[address] for address, hidden in zip(chunks, held, strict=True) if not hidden}

    @property
    def is_vault(self) -> bool:
        """It has no catalog and no secrets."""
        return self.role == "vault"

    @property
    def owner(self) -> tuple[int, int]:
        """Whom this life's tasks belong to."""
        return (self.number, self.life)

    @property
    def ready(self) -> Node:
        """The running node. NodeDied: there is none."""
        if self.node is None:
            raise NodeDied(f"node {self.number} does not run")
        return self.node


class SimCluster:
    """Make it inside a running `VirtualLoop`; `found` makes a cluster of all nodes, ready and voting."""

    def __init__(
        self,
        seed,
        folder,
        *,
        nodes=3,
        vaults=0,
        witness=False,
        guests=0,
        copies=3,
        chunk_bytes=CHUNK_BYTES_MIN,
        wrong_clocks_s=0.0,
        settings=None,
        log_kept_bytes=LOG_KEPT_BYTES,
        windows=None,
        hold="",
    ):
        """`folder` exists and is empty. Wall clocks are up to `wrong_clocks_s` off, either way.

        `nodes` full nodes, `vaults`, a `witness` that stores nothing, and `guests`, full nodes that come and go.
        `settings` are the cluster's, where they are not the defaults. Logs are cut off at twice `log_kept_bytes`.
        `windows`: of chunks in each node's memory.
        `hold`: the setting of its vaults.
        """
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualLoop), "a simulation needs a virtual loop"
        self.loop = loop
        self.random = Random(f"cluster {seed}")
        self._packed = seed % 4 == 3  # some clusters have real packs, which takes longer
        self.network = MemoryNetwork(Random(f"network {seed}"))
        self.copies, self._chunk_bytes, self._folder = copies, chunk_bytes, folder
        self._wrong_clocks_s, self._hold = wrong_clocks_s, hold
        self._wanted_nodes = nodes
        others = [("vault", 0)] * vaults + [(WITNESS, 0)] * witness + [("full", AWAY_MS)] * guests
        self._wanted = [("full", 0)] * (nodes - 1) + others
        self._settings, self._log_kept_bytes, self._windows = settings or {}, log_kept_bytes, windows or WindowSizes()
        self.nodes: list[SimNode] = []
        self._numbers = 1  # used so far

    # -- making it

    async def found(self) -> None:
        """The first node founds the cluster, the others join one by one; returns when all of them vote."""
        folder = self._folder / "n1"
        founded = init(
            folder,
            listen=_address(1),
            capacity=CAPACITY_BYTES,
            copies=self.copies,
            chunk_bytes=self._chunk_bytes,
            settings=self._settings,
            token=self.random.randbytes,
        )
        self.nodes.append(self._place(1, folder, NodeId.parse(founded.node_id)))
        await self.start(self.nodes[0])
        for role, away_ms in self._wanted:
            await self.join(role, away_ms)
        wanted = min(self._wanted_nodes, 5 if self._wanted_nodes != 4 else 3)
        wanted += wanted == 2 and (WITNESS, 0) in self._wanted
        await self.until(lambda: all(len(each.ready.voters) == wanted for each in self.full_nodes), "all vote", 30.0)

    @property
    def copies_at_first(self) -> int:
        """How many copies of a chunk were on disk before the first stores were acknowledged."""
        expected = sum(role != WITNESS and not away_ms for role, away_ms in self._wanted) + 1
        return 1 if (WITNESS, 0) in self._wanted else min(self.copies, expected) // 2 + 1

    @property
    def full_nodes(self) -> list[SimNode]:
        """Those that have a catalog and answer clients."""
        return [place for place in self.nodes if not place.is_vault]

    def _place(self, number: int, folder: Path, node_id: NodeId, role: str = "full") -> SimNode:
        wrong_by_s = self.random.uniform(-self._wrong_clocks_s, self._wrong_clocks_s)
        return SimNode(number, folder, node_id, SimClock(self.loop, wrong_by_s), role, packed=self._packed)

    async def join(self, role: str = "full", away_ms: int = 0) -> None:
        """One more node: member, made, and ready on return."""
        await self.take_in(self.invite(self.nodes[0], role, away_ms))

    def invite(self, inviter: SimNode, role: str, away_ms: int = 0) -> Newcomer:
        """Have a running node invite one more. NodeDied."""
        self._numbers += 1
        with _as_clients_see_it():
            return Newcomer(inviter, self.random, self._numbers, role, hold=self._hold, away_ms=away_ms)

    async def take_in(self, newcomer: Newcomer) -> None:
        """Have it admitted and started; ready on return, unless it was killed meanwhile.

        DfsError, NodeDied: its inviter could not do it now; it can ask again.
        """
        inviter = next(place for place in self.nodes if place.node_id == newcomer.inviter)
        await self.ask(inviter, newcomer.ask(inviter.ready))
        folder = self._folder / f"n{newcomer.number}"
        newcomer.settle(folder)
        place = self._place(newcomer.number, folder, newcomer.identity.node_id, newcomer.role)
        self.nodes.append(place)
        await self.start(place)

    def copy_of(self, place: SimNode, folder: Path, number: int) -> SimNode:
        """Another machine with a copy of a node's folder, to be started; `folder` is that copy. Its chunks are lost."""
        config = folder / CONFIG_NAME
        config.write_text(config.read_text().replace(_address(place.number), _address(number)))
        copy = self._place(number, folder, place.node_id, place.role)
        self.nodes.append(copy)
        return copy

    # -- life and death

    async def start(self, place: SimNode) -> None:
        """Start a node that does not run. Ready on return, unless it was killed meanwhile."""
        assert not place.running, f"node {place.number} runs"
        place.life += 1
        place.running = True
        self.loop.note(f"start {place.number}")
        started: asyncio.Future[None] = self.loop.create_future()
        self._within(place, self._live(place, started), f"node {place.number}")
        await started

    def _node(self, place: SimNode) -> Node:
        random = Random(f"{self.random.random()} node {place.number}")

        async def opened(_: Path, *, capacity_bytes: int | None, durability: Durability) -> ChunkStore:
            return place.store

        around = Environment(
            clock=place.clock,
            random=random,
            token=random.randbytes,
            network=lambda identity: MemoryDoor(self.network, identity.node_id),
            open_store=opened,
            local_clients=False,
            log_kept_bytes=self._log_kept_bytes,
            spared_s=10.0,
            windows=self._windows,
            reserve=lambda folder: None,
            host_name=str,
        )
        return Node(NodeConfig.load(place.folder), around)

    async def _live(self, place: SimNode, started: asyncio.Future[None]) -> None:
        """One process: after damage, its node starts again."""
        life, repairs = place.life, DatabaseRepairs(place.folder, self.loop.time)
        try:
            while (cause := await self._live_until_damaged(place, started)) is not None:
                place.repairs += 1
                await asyncio.to_thread(repairs.prepare, cause)
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # a part failed: the whole run has
            place.failure = error
            raise
        finally:
            if not started.done():
                started.set_result(None)
            if place.life == life:
                place.node = None

    async def _live_until_damaged(self, place, started):
        node = self._node(place)
        try:
            await node.start()
            if node.has_catalog or place.is_vault:
                place.node = node
            else:
                place.without_catalog = node
            if not started.done():
                started.set_result(None)
            await node.run()
        except (BaseExceptionGroup, FileDamaged) as error:
            cause = restart_cause(error)
            if cause is None:
                raise
            place.node = place.without_catalog = None
            await self._end(place, _ASKED)
            await node.stop()
            return cause
        return None

    async def kill(self, place: SimNode, *, silently: bool) -> None:
        """The process ends at once. `silently`: with the machine, so that no link is reset."""
        if not place.running:
            return
        self.loop.note(f"kill {place.number} {silently}")
        node, place.node, place.without_catalog = place.node or place.without_catalog, None, None
        self.network.kill(place.node_id, silently=silently)
        await self.loop.kill(place.owner)
        if node is not None:
            node.abandon()
        place.running = False
        place.store.crash()

    async def stop(self, place: SimNode) -> None:
        """Stop it as a signal would: it ends what clients asked, then its parts, then its links and files."""
        if place.node is None:
            return
        self.loop.note(f"stop {place.number}")
        node, place.node = place.node, None
        await self._end(place, _ASKED)
        await self._end(place, f"node {place.number}")
        await self._wait(self._within(place, node.stop(), "stop"))
        await self.loop.kill(place.owner)
        place.running = False

    async def _end(self, place: SimNode, name: str) -> None:
        for task in [task for task in self.loop.tasks_of(place.owner) if task.get_name() == name]:
            task.cancel()
            await asyncio.wait({task})

    async def pause(self, worker: str) -> None:
        for place in self.full_nodes:
            await self.ask(place, place.ready.chunk_service.worker_pool.set(worker, "pause"))

    # -- asking

    def _within(self, place: SimNode, work, name: str):
        """Have `work` done as a part of the node: it ends when the node is killed."""
        context = contextvars.Context()
        context.run(OWNER.set, place.owner)
        return self.loop.create_task(work, name=name, context=context)

    async def ask(self, place: SimNode, work):
        """What `work`, done by a running node, returns or raises. NodeDied when the node did before."""
        if place.node is None:
            work.close()
            raise NodeDied(f"node {place.number} does not run")
        return await self._wait(self._within(place, work, _ASKED))

    async def _wait(self, task):
        try:
            await asyncio.wait({task})
        except asyncio.CancelledError:
            task.cancel()
            raise
        if task.cancelled():
            raise NodeDied("the node ended before it answered")
        with _as_clients_see_it():
            return task.result()

    async def until(self, holds: Callable[[], bool], what: str, within_s: float) -> None:
        """Return when `holds`. AssertionError when it does not within so much virtual time."""
        deadline = self.loop.time() + within_s
        while True:
            self.check_failures()
            try:
                if holds():
                    return
            except NodeDied:
                pass
            assert self.loop.time() < deadline, f"not within {within_s:g} virtual seconds: {what}"
            await asyncio.sleep(0.1)

    def check_failures(self) -> None:
        """AssertionError when a node ended by itself."""
        for place in self.nodes:
            if place.failure is not None:
                raise AssertionError(f"node {place.number} failed by itself") from place.failure

    async def close(self) -> None:
        for place in self.nodes:
            await self.kill(place, silently=True)


@contextmanager
def _as_clients_see_it() -> Iterator[None]:
    """A node that meets damage in its databases starts again (`errors.from_wire`)."""
    try:
        yield
    except FileDamaged as error:
        raise NodeDied(str(error)) from error


def _address(number: int) -> str:
    return f"10.0.0.{number}:7420"


@contextmanager
def _rarely_collecting() -> Iterator[None]:
    """Looking for garbage took a sixth of the time."""
    usual = gc.get_threshold()
    gc.set_threshold(200_000, 20, 100)
    try:
        yield
    finally:
        gc.set_threshold(*usual)


def _unsteady(random: Random) -> Callable[[], float]:
    """A clock for `InlineRunner`. A jump during a call lets threads run the next ones, until another jump."""
    times = accumulate(2 * blocking_io.COOLDOWN_MAX_S * (random.random() < 0.005) for _ in count())
    return lambda: next(times)


def run_simulated(seed: int, work, *, shuffled: bool = True):
    """What `work` returns in a loop of its own, all of whose chances come from `seed`; and the trace of the run."""
    chances = Random(f"loop {seed}")
    disk = Random(f"disk {seed}")

    async def main():
        return await work()

    with (
        _rarely_collecting(),
        patch.object(blocking_io, "measured", _unsteady(Random(f"short {seed}"))),
        asyncio.Runner(
            loop_factory=lambda: VirtualLoop(
                chances if shuffled else None, disk_s=lambda: disk.random() ** 4 * 10 * 0.004
            )
        ) as runner,
    ):
        return runner.run(main()), runner.get_loop().trace


def run_seed(seed: int, work):
    """`run_simulated` with a folder in memory. The note of an error has the seed."""
    with memory_folder() as folder:
        try:
            return run_simulated(seed, lambda: work(folder))
        except BaseException as error:
            error.add_note(f"seed {seed}")
            raise
