"""Scripted garbage collection races in virtual time: the test delays commits and decides when chunks are condemned."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random

from dfs_core.encoding.commands import AnyCommand, Commit, Condemn, Outcome
from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import ChunksCondemned, DfsError, NotEnoughCopies
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address, VersionId
from dfs_core.replication.files.version_operations import KeyRemover
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from tests.soak.simulation.cluster import NodeDied, SimCluster, SimNode
from tests.soak.simulation.gc_simulation import ChunkLost, ignored_pins
from tests.soak.simulation.scenarios import run_scenario
from tests.support.memory_folder import memory_folder

CONTENT = Random(1).randbytes(3 * CHUNK_BYTES_MIN)
OTHER = Random(2).randbytes(2 * CHUNK_BYTES_MIN)

TIMEOUT_S = 600.0  # virtual seconds; without a limit, a condition that never holds would hang the test


class ProposalGate:
    """Blocks a node's proposals of the type `kind` until `release` is set.

    `reached` is set when one is blocked, and `command` is then that proposal.
    """

    command: AnyCommand

    def __init__(self, node: SimNode, kind: type[AnyCommand]) -> None:
        self.reached, self.release = asyncio.Event(), asyncio.Event()
        log = node.ready.full.consensus
        propose = log.propose

        async def propose_later(command: AnyCommand) -> Outcome:
            if isinstance(command, kind):
                self.command = command
                self.reached.set()
                await self.release.wait()
            return await propose(command)

        log.propose = propose_later


class RaceSteps:
    """Steps for scripting races on a simulated cluster: store, purge, condemn, delay deletions and count copies.

    `run_race` pauses the GC workers, so that chunks are condemned only when the test calls `condemn`.
    """

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.addresses: dict[bytes, set[Address]] = {}

    async def store(self, node: SimNode, key: str, content: bytes, *, min_copies: int = 0) -> FileStored:
        version = VersionId(self.cluster.random.randbytes(16))
        request = WriteRequest(key, version, len(content), 0, 0o644, min_copies=min_copies)
        writer = node.ready.full.writer
        return await self.cluster.ask(node, writer.store(request, BytesSource(content), lambda *_: None))

    async def purge(self, node: SimNode, key: str) -> None:
        full = node.ready.full
        remover = KeyRemover(full.context, full.writer)
        await self.cluster.ask(node, remover.remove([key], purge=True))

    async def condemn(self, node: SimNode) -> int:
        """Condemn all unreferenced chunks, even pinned ones, and return the log index of the last deletion record."""
        full = node.ready.full
        with ignored_pins():
            while await self.cluster.ask(node, full.gc.worker.round()):
                pass
        return full.applier.condemned_at

    async def until_deleted(self, index: int, *nodes: SimNode) -> None:
        """Wait until `nodes` have carried out the deletion records up to `index`."""
        await self.cluster.until(
            lambda: all(node.ready.chunk_service.fence.up_to >= index for node in nodes),
            "the deletion record is carried out",
            30.0,
        )

    def block_deletes(self, node: SimNode) -> asyncio.Event:
        """Block chunk deletions on `node` until the returned event is set."""
        delete, unblock = node.store.delete, asyncio.Event()

        async def held(address: Address) -> bool:
            await unblock.wait()
            return await delete(address)

        node.store.delete = held
        return unblock

    def copies(self, content: bytes, *nodes: SimNode) -> int:
        """Return how many of `nodes` have all chunks of `content`, ignoring chunks in a deletion hold.

        The addresses of `content` must have been recorded, usually by `learn`.
        """
        return sum(self.addresses[content] <= set(node.stored) for node in nodes)

    async def learn(self, node: SimNode, *contents: bytes) -> None:
        """Store each content once to record its addresses."""
        for content in contents:
            before = set(node.store.chunks)
            await self.store(node, f"learn {len(self.addresses)}", content)
            self.addresses[content] = set(node.store.chunks) - before


async def retried(work):
    """Call `work` until it succeeds and return its result. It can fail for a while after a leader has died."""
    for _ in range(60):
        try:
            return await work()
        except (DfsError, NodeDied):
            await asyncio.sleep(0.5)
    return await work()


def run_race(work: Callable[[RaceSteps], Awaitable[None]], *, vaults: int = 0, copies: int = 3) -> None:
    """Run `work` on a cluster of three full nodes in which CONTENT and OTHER are purged but not yet condemned."""

    async def scenario(cluster: SimCluster) -> None:
        def all_caught_up() -> bool:
            return len({node.ready.full.consensus.applied_index for node in cluster.full_nodes}) == 1

        steps = RaceSteps(cluster)
        await cluster.pause_worker("collect")
        await steps.learn(cluster.nodes[0], CONTENT, OTHER)
        await cluster.until(all_caught_up, "all nodes have applied the same entries", 30.0)
        for key in ("learn 0", "learn 1"):
            await steps.purge(cluster.nodes[0], key)
        await cluster.until(all_caught_up, "all nodes know the purged chunks", 30.0)
        async with asyncio.timeout(TIMEOUT_S):
            await work(steps)

    with memory_folder() as folder:
        run_scenario(7, folder, scenario, vaults=vaults, copies=copies, settings={"grace_ms": 0})


# -- scenarios: each passes with all safeguards, and loses an acknowledged file without one of them


def check_kept(steps: RaceSteps, *nodes: SimNode) -> None:
    """Raise ChunkLost if none of `nodes` has the acknowledged content."""
    if not steps.copies(CONTENT, *nodes):
        raise ChunkLost("acknowledged, but no copy is left")


def commit_between_selection_and_condemn() -> None:
    """Commit an upload that reuses chunks after the GC worker has selected them, but before they are condemned."""

    async def work(steps: RaceSteps) -> None:
        first, second, third = steps.cluster.nodes
        collector = ProposalGate(second, Condemn)  # blocks after the worker has selected the chunks
        full = second.ready.full
        condemning = asyncio.create_task(steps.cluster.ask(second, full.gc.worker.round()))
        await collector.reached.wait()
        stored = await steps.store(first, "key", CONTENT)
        assert stored.new_chunks == 0, "the purged chunks still existed"
        collector.release.set()
        await condemning
        await steps.until_deleted(full.applier.condemned_at, first, second, third)
        check_kept(steps, first, second, third)

    run_race(work)


def delete_between_confirmation_and_commit() -> None:
    """Delete chunks after their holders have confirmed them to an upload, but before the upload commits."""

    async def work(steps: RaceSteps) -> None:
        first, second, third = steps.cluster.nodes
        coordinator = ProposalGate(first, Commit)
        store = asyncio.create_task(steps.store(first, "key", CONTENT))
        await coordinator.reached.wait()
        index = await steps.condemn(second)
        await steps.until_deleted(index, first, second, third)
        coordinator.release.set()
        with suppress(ChunksCondemned):  # the upload was not acknowledged
            await store
            check_kept(steps, first, second, third)

    run_race(work)


def upload_while_deletions_are_pending() -> None:
    """Upload content whose old copies are condemned, but not yet deleted by their holders."""

    async def work(steps: RaceSteps) -> None:
        first, second, third = steps.cluster.nodes
        stuck = [steps.block_deletes(node) for node in (second, third)]
        index = await steps.condemn(first)
        await steps.until_deleted(index, first)
        first.store.set_capacity(0)  # the coordinator stores no copy itself
        with suppress(NotEnoughCopies):  # the upload was not acknowledged
            await steps.store(first, "key", CONTENT)
            for each in stuck:
                each.set()
            await steps.until_deleted(index, second, third)
            check_kept(steps, first, second, third)
        for each in stuck:
            each.set()

    run_race(work)


def restart_holders_before_commit() -> None:
    """Restart both holders of an upload's chunks before its commit. They must not repeat an older deletion of them.

    Raises ChunkLost if no copy of the acknowledged content is left.
    """

    async def work(steps: RaceSteps) -> None:
        first, second, third = steps.cluster.nodes
        index = await steps.condemn(first)
        await steps.until_deleted(index, first, second, third)
        first.store.set_capacity(0)  # the coordinator stores no copy itself
        coordinator = ProposalGate(first, Commit)
        store = asyncio.create_task(steps.store(first, "key", CONTENT))
        await coordinator.reached.wait()
        assert steps.copies(CONTENT, second, third) == 2, "an upload reaches its write quorum before it commits"
        for node in (second, third):
            await steps.cluster.kill(node, silently=False)
            await steps.cluster.start(node)
            await node.ready.chunk_service.worker_pool.set("collect", "pause")
        await steps.until_deleted(index, second, third)
        coordinator.release.set()
        await store
        check_kept(steps, first, second, third)
        assert await steps.cluster.ask(third, third.ready.retrieve("key")) == CONTENT

    run_race(work)
