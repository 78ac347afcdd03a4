"""Scenarios of garbage collection in virtual time: commits are held back, and verdicts come when the test wants
them.
"""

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
from dfs_core.replication.files.writer import BytesSource, UploadRequest
from tests.simulation.cluster import NodeDied, SimCluster, SimNode
from tests.simulation.gc_simulation import ChunkLost
from tests.simulation.scenarios import play
from tests.support.memory_folder import memory_folder

CONTENT = Random(1).randbytes(3 * CHUNK_BYTES_MIN)
OTHER = Random(2).randbytes(2 * CHUNK_BYTES_MIN)

PATIENCE_S = 600.0  # virtual seconds; without a limit a condition that never holds would loop for ever


class Sleeping:
    """Holds back proposals of one kind on this node until it is woken. `asleep` is set when one arrived."""

    def __init__(self, place: SimNode, kind: type[AnyCommand]) -> None:
        self.asleep, self.awake = asyncio.Event(), asyncio.Event()
        log = place.ready.full.consensus
        propose = log.propose

        async def propose_later(command: AnyCommand) -> Outcome:
            if isinstance(command, kind):
                self.asleep.set()
                await self.awake.wait()
            return await propose(command)

        log.propose = propose_later


class Moments:
    """A cluster whose collect workers are paused; the test condemns chunks itself."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.addresses: dict[bytes, set[Address]] = {}

    async def store(self, place: SimNode, key: str, content: bytes, *, min_copies: int = 0) -> FileStored:
        version = VersionId(self.cluster.random.randbytes(16))
        request = UploadRequest(key, version, len(content), 0, 0o644, min_copies=min_copies)
        writer = place.ready.full.writer
        return await self.cluster.ask(place, writer.store(request, BytesSource(content), lambda *_: None))

    async def purge(self, place: SimNode, key: str) -> None:
        full = place.ready.full
        remover = KeyRemover(full.context, full.writer)
        await self.cluster.ask(place, remover.remove([key], purge=True))

    async def condemn(self, place: SimNode) -> int:
        """Condemn all unreferenced chunks; returns the index of the verdict."""
        full = place.ready.full
        while await self.cluster.ask(place, full.gc.worker.round()):
            pass
        return full.applier.condemned_at

    async def carried_out(self, index: int, *places: SimNode) -> None:
        """Return when these nodes have executed the verdict."""
        await self.cluster.until(
            lambda: all(place.ready.chunk_service.fence.up_to >= index for place in places),
            "the verdict is executed",
            30.0,
        )

    def hold_up_deletes(self, place: SimNode) -> asyncio.Event:
        """The node deletes nothing until the returned event is set."""
        delete, go_on = place.store.delete, asyncio.Event()

        async def held(address: Address) -> bool:
            await go_on.wait()
            return await delete(address)

        place.store.delete = held
        return go_on

    def copies(self, content: bytes, *places: SimNode) -> int:
        """How many of these nodes have all chunks of a content that `learn` has seen, as the cluster sees it."""
        return sum(self.addresses[content] <= set(place.stored) for place in places)

    async def learn(self, place: SimNode, *contents: bytes) -> None:
        """Store each content once to record its addresses."""
        for content in contents:
            before = set(place.store.chunks)
            await self.store(place, f"learn {len(self.addresses)}", content)
            self.addresses[content] = set(place.store.chunks) - before


async def retried(work):
    """The result of `work`, repeated until it succeeds: a leader may have died just before."""
    for _ in range(60):
        try:
            return await work()
        except (DfsError, NodeDied):
            await asyncio.sleep(0.5)
    return await work()


def moments(work: Callable[[Moments], Awaitable[None]], *, vaults: int = 0, copies: int = 3) -> None:
    """Run `work` in a cluster of three full nodes where CONTENT and OTHER are purged and not condemned yet."""

    async def story(cluster: SimCluster) -> None:
        def is_level() -> bool:
            return len({place.ready.full.consensus.applied_index for place in cluster.full_nodes}) == 1

        at = Moments(cluster)
        await cluster.pause("collect")
        await at.learn(cluster.nodes[0], CONTENT, OTHER)
        await cluster.until(is_level, "all nodes have applied the same entries", 30.0)
        for key in ("learn 0", "learn 1"):
            await at.purge(cluster.nodes[0], key)
        await cluster.until(is_level, "all nodes know the purged chunks", 30.0)
        async with asyncio.timeout(PATIENCE_S):
            await work(at)

    with memory_folder() as folder:
        play(7, folder, story, vaults=vaults, copies=copies, settings={"grace_ms": 0})


# -- plays: with every safeguard in its place nothing happens, without one what was acknowledged is nowhere any more


def check_kept(at: Moments, *places: SimNode) -> None:
    """Raises ChunkLost when none of these nodes has the acknowledged content."""
    if not at.copies(CONTENT, *places):
        raise ChunkLost("acknowledged, but no copy is left")


def play_a_commit_while_its_condemnation_is_on_its_way() -> None:
    """A store refers to the chunks after the leader chose them and before its verdict is applied."""

    async def work(at: Moments) -> None:
        first, second, third = at.cluster.nodes
        collector = Sleeping(second, Condemn)  # after it chose the chunks
        worker, applier = second.ready.full.gc.worker, second.ready.full.applier
        condemning = asyncio.create_task(at.cluster.ask(second, worker.round()))
        await collector.asleep.wait()
        stored = await at.store(first, "key", CONTENT)
        assert stored.new_chunks == 0, "the purged chunks still existed"
        collector.awake.set()
        await condemning
        await at.carried_out(applier.condemned_at, first, second, third)
        check_kept(at, first, second, third)

    moments(work)


def play_a_verdict_that_is_carried_out_while_a_coordinator_sleeps() -> None:
    """The verdict is executed between the answers of the holders and the commit that counts on them."""

    async def work(at: Moments) -> None:
        first, second, third = at.cluster.nodes
        coordinator = Sleeping(first, Commit)
        store = asyncio.create_task(at.store(first, "key", CONTENT))
        await coordinator.asleep.wait()
        index = await at.condemn(second)
        await at.carried_out(index, first, second, third)
        coordinator.awake.set()
        with suppress(ChunksCondemned):  # the store was not acknowledged
            await store
            check_kept(at, first, second, third)

    moments(work)


def play_holders_that_have_verdicts_to_carry_out_still() -> None:
    """A store counts on old copies that are about to be deleted."""

    async def work(at: Moments) -> None:
        first, second, third = at.cluster.nodes
        stuck = [at.hold_up_deletes(place) for place in (second, third)]
        index = await at.condemn(first)
        await at.carried_out(index, first)
        first.store.set_capacity(0)  # the coordinator stores no copy itself
        with suppress(NotEnoughCopies):  # the store was not acknowledged
            await at.store(first, "key", CONTENT)
            for each in stuck:
                each.set()
            await at.carried_out(index, second, third)
            check_kept(at, first, second, third)
        for each in stuck:
            each.set()

    moments(work)


def play_a_coordinator_that_sleeps_while_its_holders_restart() -> None:
    """Both holders of a store's chunks restart before its commit; they had executed an older verdict on these chunks.

    Raises ChunkLost when the acknowledged content has no copy.
    """

    async def work(at: Moments) -> None:
        first, second, third = at.cluster.nodes
        index = await at.condemn(first)
        await at.carried_out(index, first, second, third)
        first.store.set_capacity(0)  # the coordinator stores no copy itself
        coordinator = Sleeping(first, Commit)
        store = asyncio.create_task(at.store(first, "key", CONTENT))
        await coordinator.asleep.wait()
        assert at.copies(CONTENT, second, third) == 2, "a store waits for that many copies before its commit"
        for place in (second, third):
            await at.cluster.kill(place, silently=False)
            await at.cluster.start(place)
            await place.ready.chunk_service.worker_pool.set("collect", "pause")
        await at.carried_out(index, second, third)
        coordinator.awake.set()
        await store
        check_kept(at, first, second, third)
        assert await at.cluster.ask(third, third.ready.retrieve("key")) == CONTENT

    moments(work)
