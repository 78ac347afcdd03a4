"""Run a cluster of complete nodes in one process. Only sockets, chunk files, threads and clocks are simulated.

Each node is the `server.Node` that `dfs-core node` runs, with its own data directory, in a `VirtualLoop`. Links are
pipes of a `MemoryNetwork`. Chunks are kept in memory and survive a crash. One seed determines identities, ids, network
delays, elections and disk latencies.

A crash loses the node's memory, every blocking call that has not run yet, and messages in flight. SQLite files keep
every committed transaction, even those that were not fsynced and that a real power cut could lose. The tests of the
catalog and the log cover that case.
"""

import asyncio
import contextvars
import gc
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate, count
from pathlib import Path
from random import Random
from unittest.mock import patch

from dfs_core.client import Client
from dfs_core.crypto.identity import SEED_BYTES, Identity
from dfs_core.crypto.invitation import Invitation, redeem_proof
from dfs_core.encoding.peer_messages import Admitted, Redeem
from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.limits import CHUNK_BYTES_MIN, GIB, LOG_KEPT_BYTES, PACKED_BYTES_MAX
from dfs_core.model.consensus.raft_types import RaftSettings
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.transfer_limits import WindowSizes
from dfs_core.replication.log.member_admission import WITNESS
from dfs_core.server.config import CONFIG_NAME, IDENTITY_NAME, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import set_up_member
from dfs_core.server.databases.db_repair import DatabaseRepairs, restart_cause
from dfs_core.server.node import Node
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.quorum_recovery import force_quorum
from dfs_core.server.quorum_recovery.force_quorum import ForcePlan
from dfs_core.server.recovery.rejoin import next_identity, replace_member
from dfs_core.store import blocking_io
from dfs_core.store.base import Buffer, ChunkStore, Durability, Usage
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.data_dir import DataDir
from dfs_core.store.memory import MemoryChunkStore
from tests.soak.simulation.loop import OWNER, VirtualLoop
from tests.soak.simulation.packed_chunks import PackedChunks
from tests.support.memory_folder import memory_folder
from tests.support.memory_network import MemoryDoor, MemoryNetwork
from tests.support.real_disks import RealDisks, add_two_disks
from tests.support.virtual_time import call_in_place


class Newcomer:
    """A machine that has been invited. It keeps one identity, so that retries of its join admit the same member."""

    def __init__(self, inviter, rng: Random, number: int, role: str, *, hold: str, away_ms: int) -> None:
        """Get an invitation from the running node `inviter`.

        `role` is as in `dfs-core invite`. `hold` is the deletion hold setting and applies only to a vault.
        """
        self.inviter, self.number, self.role = inviter.node_id, number, "vault" if role == WITNESS else role
        self._hold = hold if self.role == "vault" else ""
        self._away_ms = away_ms
        self.identity = Identity.from_seed(rng.randbytes(SEED_BYTES))
        admission = inviter.ready.full.admission
        admission.tick()
        self._invitation = Invitation.parse(admission.invite(role, 3600.0))
        self._welcome: Admitted | None = None

    async def request_admission(self, inviter: Node) -> None:
        """Redeem the invitation at `inviter`. Run this as a task of that node, through `SimCluster.ask`.

        Raises DfsError on failure, in which case the newcomer may still have been admitted.
        """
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
            addresses=[address_of(self.number)],
            level=FEATURE_LEVEL,
            away_ms=self._away_ms,
        )
        record, spent = admission.check(request)
        await admission.admit(record, spent, request.level)
        self._welcome = admission.welcome(record)

    def create_data_dir(self, path: Path) -> None:
        """Create the data directory at `path` from the inviter's response."""
        settings = {"listen": address_of(self.number), "bootstrap": self._invitation.addresses, "hold": self._hold}
        with DataDir.create(path) as data_dir:
            data_dir.write_secret("identity", IDENTITY_NAME, self.identity.to_pem())
            set_up_member(data_dir, self.identity, self._invitation, self._welcome, settings, capacity=CAPACITY_BYTES)

    def replace_member_in(self, directory: DataDir) -> None:
        """Replace the member in an existing data directory, from the inviter's response."""
        settings = {"bootstrap": self._invitation.addresses}
        replace_member(directory, self.identity, self._invitation, self._welcome, settings)


_WALL_AT_START = 1_700_000_000.0
CAPACITY_BYTES = GIB
AWAY_MS = 3 * 86_400_000  # how long an intermittent node may be offline, by default
_CLIENT_REQUEST = "client request"


class NodeDied(Exception):
    """The node is not running, or it stopped before it responded."""


class SimClock:
    """A node's clock in virtual time. Its wall clock is off by `skew_s` seconds."""

    def __init__(self, loop: VirtualLoop, skew_s: float = 0.0) -> None:
        self._loop, self.skew_s = loop, skew_s
        self.is_synchronized = False

    def now(self) -> float:
        return self._loop.time()

    def wall(self) -> float:
        return _WALL_AT_START + self._loop.time() + self.skew_s

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


STORAGE_FAILURES = ("hangs", "I/O errors", "read-only", "full", "unmounted")


class SimChunkStore(MemoryChunkStore):
    """An in-memory chunk store with simulated disk latency. A crash loses writes that have not finished."""

    slow_s = 0.0  # additional latency for each chunk
    failure = ""  # one of STORAGE_FAILURES

    def __init__(self, packs: Path | None = None) -> None:
        """`packs` is a directory for real pack files. If it is None, all chunks are kept in memory."""
        super().__init__(capacity_bytes=CAPACITY_BYTES)
        if packs is not None:
            self.chunks = PackedChunks(packs)

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        await self._simulate_latency()
        self._fail_if("I/O errors", "read-only", "full", "unmounted")
        return await super().put(address, data, verify=verify)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        await self._simulate_latency()
        self._fail_if("I/O errors", "unmounted")
        return await super().get(address, verify=verify)

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        self._fail_if("I/O errors", "unmounted")
        return await super().get_many(addresses, size_max)

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        self._fail_if("unmounted")
        return await super().which(addresses)

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        self._fail_if("unmounted")
        return await super().list(after, limit)

    async def delete(self, address: Address) -> bool:
        self._fail_if("I/O errors", "read-only", "unmounted")
        return await super().delete(address)

    def _fail_if(self, *failures: str) -> None:
        if self.failure in failures:
            raise (StoreFull if self.failure == "full" else StoreError)(f"the simulated disk: {self.failure}")

    def crash(self) -> None:
        """Simulate a crash of the process: reopen the packs."""
        if isinstance(self.chunks, PackedChunks):
            self.chunks.crash()

    async def usage(self) -> Usage:
        if not isinstance(self.chunks, PackedChunks):
            return await super().usage()
        size_bytes, capacity_bytes = self.chunks.size_bytes, self.capacity_bytes
        return Usage(len(self.chunks), size_bytes, capacity_bytes, max(0, capacity_bytes - size_bytes))

    async def _simulate_latency(self) -> None:
        while self.failure == "hangs":
            await asyncio.sleep(0.25)
        if self.slow_s:
            await asyncio.sleep(self.slow_s)
        await finish_in_thread(lambda: None)


class SimNode:
    """One machine of a simulated cluster. Its data directory, chunk store and clock survive restarts.

    `instance` is the running `Node`, or None while the machine is down or not ready.
    """

    def __init__(self, number, data_dir, node_id, clock, role="full", *, packed=False):
        self.number, self.data_dir, self.node_id, self.clock, self.role = number, data_dir, node_id, clock, role
        self.store = SimChunkStore(data_dir.with_name(f"{data_dir.name}-chunks") if packed else None)
        self.instance: Node | None = None  # set once it is ready
        self.without_catalog: Node | None = None  # set instead while it waits for another node's catalog
        self.starts = self.repairs = 0
        self.running = False
        self.failure: BaseException | None = None

    def lose_disk(self) -> None:
        """Replace the chunk disk of the stopped node with an empty one. The log and the catalog are kept."""
        assert not self.running, f"node {self.number} is running"
        self.store.chunks.clear()

    @property
    def stored(self) -> dict[Address, bytes]:
        """The node's chunks, excluding those in a vault's deletion hold."""
        hold = self.instance.hold if self.instance is not None else None
        chunks = list(self.store.chunks)
        held = hold.store.index.which(chunks) if hold is not None else [False] * len(chunks)
        return {address: self.store.chunks[address] for address, hidden in zip(chunks, held, strict=True) if not hidden}

    @property
    def is_vault(self) -> bool:
        """Whether the node is a vault, which has no catalog and no secrets."""
        return self.role == "vault"

    @property
    def owner(self) -> tuple[int, int]:
        """The owner, in the `VirtualLoop`, of all tasks of the node's current process."""
        return (self.number, self.starts)

    @property
    def ready(self) -> Node:
        """The running `Node`. Raises NodeDied if the node is down or not ready."""
        if self.instance is None:
            raise NodeDied(f"node {self.number} is not running")
        return self.instance


def has_groups(seed: int) -> bool:
    """Return whether a seed runs with placement groups. Half do; the two lowest bits already select other variants."""
    return seed % 8 >= 4


class SimCluster:
    """A simulated cluster: its nodes, its network, and methods to start, kill and call the nodes.

    Construct it inside a running `VirtualLoop`, then call `found`.
    """

    raft = RaftSettings()

    def __init__(
        self,
        seed,
        directory,
        *,
        nodes=3,
        vaults=0,
        witness=False,
        intermittent=0,
        copies=3,
        chunk_bytes=CHUNK_BYTES_MIN,
        max_skew_s=0.0,
        settings=None,
        log_kept_bytes=LOG_KEPT_BYTES,
        windows=None,
        hold="",
        always_chains=False,
        placement_groups=False,
    ):
        """Configure a cluster whose data directories go into the empty directory `directory`.

        - `nodes`, `vaults` and `intermittent` are the numbers of always-on full nodes, vaults and intermittent full
          nodes.
        - `witness` adds a witness that stores no chunks.
        - `max_skew_s` is the largest error of a wall clock, in either direction.
        - `settings` overrides the default cluster settings.
        - A log is compacted when it reaches twice `log_kept_bytes`.
        - `windows` limits the chunk data in each node's memory.
        - `hold` is the deletion hold setting of the vaults.
        - `always_chains` makes even small batches travel in chains.
        - `placement_groups` turns them on from the start. Otherwise the cluster is like one of an older release.
        """
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualLoop), "a simulation needs a virtual loop"
        self.loop = loop
        self.random = Random(f"cluster {seed}")
        self._packed = seed % 4 == 3  # some clusters use real packs, which is slower
        self.network = MemoryNetwork(Random(f"network {seed}"))
        self.copies, self._chunk_bytes, self._directory = copies, chunk_bytes, directory
        self._max_skew_s, self._hold = max_skew_s, hold
        self._always_on_count = nodes
        self._always_chains, self._placement_groups = always_chains, placement_groups
        others = [("vault", 0)] * vaults + [(WITNESS, 0)] * witness + [("full", AWAY_MS)] * intermittent
        self._to_join = [("full", 0)] * (nodes - 1) + others
        self._settings, self._log_kept_bytes, self._windows = settings or {}, log_kept_bytes, windows or WindowSizes()
        self.nodes: list[SimNode] = []
        self._last_number = 1  # the highest node number so far

    # -- creating the cluster

    async def found(self) -> None:
        """Create the cluster on the first node, join the others one by one, and wait until the voters are complete."""
        data_dir = self._directory / "n1"
        is_pool = self.copies == 1 and bool(self._to_join)  # its owner lowers the setting after the joins
        created = init(
            data_dir,
            listen=address_of(1),
            capacity=CAPACITY_BYTES,
            copies=2 if is_pool else self.copies,
            chunk_bytes=self._chunk_bytes,
            settings=self._settings,
            placement_groups=self._placement_groups,
            token=self.random.randbytes,
        )
        self.nodes.append(self._new_node(1, data_dir, NodeId.parse(created.node_id)))
        await self.start(self.nodes[0])
        for role, away_ms in self._to_join:
            await self.join(role, away_ms)
        if is_pool:
            await self.command(self.nodes[0], lambda client: client.change_setting("copies", 1))
        wanted = min(self._always_on_count, 5 if self._always_on_count != 4 else 3)
        wanted += wanted == 2 and (WITNESS, 0) in self._to_join
        await self.until(
            lambda: all(len(each.ready.voters) == wanted for each in self.full_nodes), "the voters are complete", 30.0
        )

    @property
    def initial_write_quorum(self) -> int:
        """The write quorum of the cluster as it was created."""
        expected = sum(role != WITNESS and not away_ms for role, away_ms in self._to_join) + 1
        return 1 if (WITNESS, 0) in self._to_join else min(self.copies, expected) // 2 + 1

    @property
    def full_nodes(self) -> list[SimNode]:
        """The nodes that have a catalog and serve clients."""
        return [node for node in self.nodes if not node.is_vault]

    def _new_node(self, number: int, data_dir: Path, node_id: NodeId, role: str = "full") -> SimNode:
        skew_s = self.random.uniform(-self._max_skew_s, self._max_skew_s)
        return SimNode(number, data_dir, node_id, SimClock(self.loop, skew_s), role, packed=self._packed)

    async def join(self, role: str = "full", away_ms: int = 0) -> None:
        """Invite, admit and start one more node. It is ready on return."""
        await self.admit(self.invite(self.nodes[0], role, away_ms))

    def invite(self, inviter: SimNode, role: str, away_ms: int = 0) -> Newcomer:
        """Create an invitation on `inviter` for one more node. Raises NodeDied if `inviter` is not running."""
        self._last_number += 1
        with _damage_as_node_died():
            return Newcomer(inviter, self.random, self._last_number, role, hold=self._hold, away_ms=away_ms)

    async def admit(self, newcomer: Newcomer) -> None:
        """Admit and start `newcomer`. It is ready on return, unless it was killed in the meantime.

        Raises DfsError or NodeDied if its inviter cannot admit it now. The call can then be repeated.
        """
        inviter = next(node for node in self.nodes if node.node_id == newcomer.inviter)
        await self.ask(inviter, newcomer.request_admission(inviter.ready))
        data_dir = self._directory / f"n{newcomer.number}"
        newcomer.create_data_dir(data_dir)
        node = self._new_node(newcomer.number, data_dir, newcomer.identity.node_id, newcomer.role)
        self.nodes.append(node)
        await self.start(node)

    async def rejoin(self, node: SimNode, inviter: SimNode) -> None:
        """Make the stopped `node` a new member that keeps its chunks, as `recovery rejoin` does, and start it."""
        with _damage_as_node_died():
            newcomer = Newcomer(inviter, self.random, node.number, node.role, hold=self._hold, away_ms=0)
        with DataDir.open(node.data_dir, even_if_rejected=True) as directory:
            newcomer.identity = next_identity(directory, self.random.randbytes)
            await self.ask(inviter, newcomer.request_admission(inviter.ready))
            newcomer.replace_member_in(directory)
        node.node_id = newcomer.identity.node_id
        await self.start(node)

    def clone(self, node: SimNode, data_dir: Path, number: int) -> SimNode:
        """Add a stopped machine with the identity of `node` and no chunks.

        `data_dir` must be a copy of the data directory of `node`.
        """
        config = data_dir / CONFIG_NAME
        config.write_text(config.read_text().replace(address_of(node.number), address_of(number)))
        copy = self._new_node(number, data_dir, node.node_id, node.role)
        self.nodes.append(copy)
        return copy

    # -- starting and stopping nodes

    async def start(self, node: SimNode) -> None:
        """Start a stopped node. It is ready on return, unless it was killed in the meantime."""
        assert not node.running, f"node {node.number} is running"
        node.starts += 1
        node.running = True
        self.loop.note(f"start {node.number}")
        started: asyncio.Future[None] = self.loop.create_future()
        self._spawn(node, self._run_process(node, started), f"node {node.number}")
        await started

    async def use_real_disks(self, node: SimNode, *, several: bool, packed_bytes: int = PACKED_BYTES_MAX) -> None:
        """Restart `node` with its chunks in a real store on one or three disks. Needs `real_disks.in_simulation`."""
        await self.stop(node)
        disks = RealDisks(packed_bytes)
        store = await disks.open(node.data_dir, capacity_bytes=None, durability="durable")
        for address, data in sorted(node.store.chunks.items()):
            await store.put(address, data, verify=False)
        await store.close()
        if several:
            await add_two_disks(node.data_dir)
        node.store = disks
        await self.start(node)

    async def force_quorum(self, node: SimNode, destroyed: Sequence[SimNode], *, last_voter: bool = False):
        """Run the steps of `recovery force-quorum --yes` on the stopped `node`.

        Returns the plan, or None if the call only finished an interrupted one.
        """

        async def command() -> ForcePlan | None:
            environment, names = self._environment(node), [str(each.node_id)[:12] for each in destroyed]
            with DataDir.open(node.data_dir) as directory:
                if force_quorum.finish_interrupted(directory):
                    return None
                plan = await force_quorum.make_plan(directory, names, environment, last_voter=last_voter)
                force_quorum.begin_generation(node.data_dir, plan, environment.token)
            assert not await force_quorum.await_voters(node.data_dir, plan, environment), "a voter has not rejoined"
            return plan

        node.starts += not node.running
        return await self._wait(self._spawn(node, command(), "force-quorum"))

    def _new_instance(self, node: SimNode) -> Node:
        return Node(NodeConfig.load(node.data_dir), self._environment(node))

    def _environment(self, node: SimNode) -> Environment:
        random = Random(f"{self.random.random()} node {node.number}")

        async def open_store(_: Path, *, capacity_bytes: int | None, durability: Durability) -> ChunkStore:
            return node.store

        return Environment(
            clock=node.clock,
            random=random,
            token=random.randbytes,
            raft=self.raft,
            network=lambda identity: MemoryDoor(self.network, identity.node_id),
            open_store=node.store.open if isinstance(node.store, RealDisks) else open_store,
            local_clients=False,
            log_kept_bytes=self._log_kept_bytes,
            spared_s=10.0,
            windows=self._windows,
            always_chains=self._always_chains,
            reserve=lambda directory: None,
            host_name=str,
            kernel_id=str,
            is_clock_synchronized=lambda: node.clock.is_synchronized,
        )

    async def _run_process(self, node: SimNode, started: asyncio.Future[None]) -> None:
        """Simulate one node process, which repairs a damaged database and then restarts its `Node`."""
        starts, repairs = node.starts, DatabaseRepairs(node.data_dir, self.loop.time)
        try:
            while (cause := await self._run_until_damaged(node, started)) is not None:
                node.repairs += 1
                await asyncio.to_thread(repairs.prepare, cause)
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # any failure of a node fails the whole run
            node.failure = error
            raise
        finally:
            if not started.done():
                started.set_result(None)
            if node.starts == starts:
                node.instance = None

    async def _run_until_damaged(self, node, started):
        instance = self._new_instance(node)
        try:
            await instance.start()
            if instance.has_catalog or node.is_vault:
                node.instance = instance
            else:
                node.without_catalog = instance
            if not started.done():
                started.set_result(None)
            await self._serve(node, instance)
        except (BaseExceptionGroup, FileDamaged) as error:
            cause = restart_cause(error)
            if cause is None:
                raise
            node.instance = node.without_catalog = None
            await self._cancel_tasks(node, _CLIENT_REQUEST)
            await instance.stop()
            return cause
        return None

    async def _serve(self, node: SimNode, instance: Node) -> None:
        await instance.run()

    async def kill(self, node: SimNode, *, silently: bool) -> None:
        """Kill the node's process. With `silently`, the whole machine fails, so that peers see no connection reset."""
        if not node.running:
            return
        self.loop.note(f"kill {node.number} {silently}")
        instance, node.instance, node.without_catalog = node.instance or node.without_catalog, None, None
        self.network.kill(node.node_id, silently=silently)
        await self.loop.kill(node.owner)
        if instance is not None:
            instance.abandon()
        node.running = False
        node.store.crash()

    async def stop(self, node: SimNode) -> None:
        """Stop the node gracefully, as on a signal: end client requests, then its services, then its links and
        files.
        """
        if node.instance is None:
            return
        self.loop.note(f"stop {node.number}")
        instance, node.instance = node.instance, None
        await self._cancel_tasks(node, _CLIENT_REQUEST)
        await self._cancel_tasks(node, f"node {node.number}")
        await self._wait(self._spawn(node, instance.stop(), "stop"))
        await self.loop.kill(node.owner)
        node.running = False

    async def _cancel_tasks(self, node: SimNode, name: str) -> None:
        for task in [task for task in self.loop.tasks_of(node.owner) if task.get_name() == name]:
            task.cancel()
            await asyncio.wait({task})

    async def pause_worker(self, worker: str) -> None:
        for node in self.full_nodes:
            await self.ask(node, node.ready.chunk_service.worker_pool.set(worker, "pause"))

    # -- calling nodes

    def _spawn(self, node: SimNode, work, name: str):
        """Run the coroutine `work` as a task of `node`, so that killing the node cancels it."""
        context = contextvars.Context()
        context.run(OWNER.set, node.owner)
        return self.loop.create_task(work, name=name, context=context)

    async def ask(self, node: SimNode, work):
        """Run the coroutine `work` on `node` as a client request, and return its result.

        Raises NodeDied if the node is not running, or stops before `work` finishes.
        """
        if node.instance is None:
            work.close()
            raise NodeDied(f"node {node.number} is not running")
        return await self._wait(self._spawn(node, work, _CLIENT_REQUEST))

    async def command(self, node: SimNode, use: Callable[[Client], Awaitable]):
        """Call `use` with a client of `node`, and return the result. Raises NodeDied if the node is not ready."""

        async def run():
            door = self.network.doors.get(address_of(node.number))
            if door is None:
                raise NodeDied(f"node {node.number} is restarting")
            async with Client(await door.connect_locally(), door.connect_locally) as client:
                return await use(client)

        return await self.ask(node, run())

    async def _wait(self, task):
        try:
            await asyncio.wait({task})
        except asyncio.CancelledError:
            task.cancel()
            raise
        if task.cancelled():
            raise NodeDied("the node stopped before it responded")
        with _damage_as_node_died():
            return task.result()

    async def until(self, condition: Callable[[], bool], what: str, within_s: float) -> None:
        """Wait until `condition` is true.

        Raises AssertionError, quoting `what`, after `within_s` virtual seconds, or as soon as a node fails.
        """
        deadline = self.loop.time() + within_s
        while True:
            self.check_failures()
            try:
                if condition():
                    return
            except NodeDied:
                pass
            assert self.loop.time() < deadline, f"not within {within_s:g} virtual seconds: {what}"
            await asyncio.sleep(0.1)

    def check_failures(self) -> None:
        """Raise AssertionError if a node has ended with an error."""
        for node in self.nodes:
            if node.failure is not None:
                raise AssertionError(f"node {node.number} failed unexpectedly") from node.failure

    async def close(self) -> None:
        for node in self.nodes:
            if isinstance(node.store, RealDisks):
                await self.stop(node)  # closes its files
            await self.kill(node, silently=True)


@contextmanager
def _damage_as_node_died() -> Iterator[None]:
    """Turn FileDamaged into NodeDied, since a node restarts if a database is damaged (see `errors.from_wire`)."""
    try:
        yield
    except FileDamaged as error:
        raise NodeDied(str(error)) from error


def address_of(number: int) -> str:
    return f"10.0.0.{number}:7420"


@contextmanager
def _infrequent_python_gc() -> Iterator[None]:
    """Run Python's garbage collector less often. With the default thresholds it took a sixth of the run time."""
    usual = gc.get_threshold()
    gc.set_threshold(200_000, 20, 100)
    try:
        yield
    finally:
        gc.set_threshold(*usual)


def _jumping_clock(random: Random) -> Callable[[], float]:
    """Return a clock for `InlineRunner` that occasionally jumps, so that both of its modes are exercised.

    A jump during a call sends the following calls to threads, until the next jump.
    """
    times = accumulate(2 * blocking_io.COOLDOWN_S * (random.random() < 0.005) for _ in count())
    return lambda: next(times)


def run_simulated(seed: int, work, *, shuffled: bool = True):
    """Run `work` in a new `VirtualLoop` whose randomness comes from `seed`. Return its result and the trace."""
    order_rng = Random(f"loop {seed}")
    disk_rng = Random(f"disk {seed}")

    async def main():
        return await work()

    with (
        _infrequent_python_gc(),
        patch.object(blocking_io, "measured", _jumping_clock(Random(f"short {seed}"))),
        patch.object(blocking_io, "begin_call", call_in_place),
        asyncio.Runner(
            loop_factory=lambda: VirtualLoop(
                order_rng if shuffled else None, disk_s=lambda: disk_rng.random() ** 4 * 10 * 0.004
            )
        ) as runner,
    ):
        return runner.run(main()), runner.get_loop().trace


def run_seed(seed: int, work):
    """Call `run_simulated`, passing `work` a temporary directory in memory. Errors get a note with the seed."""
    with memory_folder() as directory:
        try:
            return run_simulated(seed, lambda: work(directory))
        except BaseException as error:
            error.add_note(f"seed {seed}")
            raise
