"""A running node whose storage fails is named, and never holds up the others.

The node has a real chunk store, on a local disk or in a `file://` bucket. The other nodes keep their chunks in memory.
"""

import asyncio
import errno
import os
import re
import shutil
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from unittest.mock import AsyncMock, patch

import pytest
import pytest_asyncio

from dfs_core.errors import NoMajority, NotEnoughCopies, StoreError
from dfs_core.limits import PACKED_BYTES_MAX
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address
from dfs_core.model.storage_state import HUNG_S
from dfs_core.server import Node
from dfs_core.store.blocking_io import finish_in
from dfs_core.store.durable_io import Disk
from dfs_core.store.local import local_backend
from dfs_core.store.objects import object_backend, object_directory_client
from dfs_core.util.shield import finish_future
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

NAMED_WITHIN_S = 120.0


class FailingDisk(Disk):
    """The disk of all real chunk stores of a test."""

    error = 0  # of every write
    delay_s = 0.0  # of every write
    hangs = False  # reads too

    def _check(self) -> None:
        if self.error:
            raise OSError(self.error, os.strerror(self.error))

    def write(self, *arguments) -> None:
        self._check()
        super().write(*arguments)

    def write_at(self, *arguments) -> None:
        self._check()
        super().write_at(*arguments)

    async def in_thread(self, threads, call, /, *arguments, **named):
        """Replace `finish_in`. Like a thread, the delay cannot be cancelled."""

        async def wait() -> None:
            await asyncio.sleep(self.delay_s if "put" in call.__name__ or "probe" in call.__name__ else 0)
            while self.hangs:
                await asyncio.sleep(1)

        if self.hangs or self.delay_s:
            await finish_future(wait())
        return await finish_in(threads, call, *arguments, **named)


class Cluster:
    """A world with files, in which the storage of the node `sick` can fail."""

    sick: Node

    def __init__(self, world: World, disk: FailingDisk) -> None:
        self.world, self.disk, self.files = world, disk, dict[str, bytes]()
        self.directories: list[Path] = []  # that hold the chunks of `sick`

    async def grow(self, role: str) -> None:
        """Add the node `sick` in this role, and two more full nodes."""
        world, bucket = self.world, self.world.place / "bucket"
        world.on_disk.add("n2")
        if role == "object store":
            bucket.mkdir()
            self.sick = await world.join("full", name="sick", chunks=bucket.as_uri())
        else:
            self.sick = await world.join("vault" if role == "vault" else "full", name="sick")
        self.directories = [bucket] if role == "object store" else [world.place / "n2" / n for n in ("chunks", "packs")]
        for _ in range(2):
            await world.join("full")
        await advance_until(lambda: len(world.node.voters) == 3)
        await world.client.change_setting("out_ms", 15_000)
        if role == "leader":
            world.node.full.consensus.transfer_leadership(self.sick.node_id)
            await advance_until(lambda: self.sick.full.consensus.leads)
        await self.store(8)
        await self.until_healthy()

    async def store(self, files: int) -> None:
        for number in range(len(self.files), len(self.files) + files):
            self.files[f"file {number}"] = Random(number).randbytes(CHUNK)
            await self.world.client.store(f"file {number}", self.files[f"file {number}"])

    async def read_all(self, node: Node) -> None:
        assert {key: await node.retrieve(key) for key in self.files} == self.files

    async def until_healthy(self) -> None:
        await advance_until(
            lambda: self.world.node.health,
            lambda found: found.state == "HEALTHY" and found.report.chunks == len(self.files),
            NAMED_WITHIN_S,
        )

    async def storage(self) -> tuple[str, str]:
        """Return the state of the storage of `sick` and the reason, as the first node shows them."""
        peers = await self.world.client.peers()
        return next((peer.storage, peer.storage_reason) for peer in peers if peer.node == str(self.sick.node_id))

    @contextmanager
    def emptied(self) -> Iterator[None]:
        for directory in self.directories:
            for path in directory.iterdir():
                if path.name != object_backend.OWNER_NAME:
                    shutil.rmtree(path) if path.is_dir() else path.unlink()
        yield

    @contextmanager
    def unmounted(self) -> Iterator[None]:
        for directory in self.directories:
            directory.rename(directory.with_suffix(".away"))
        yield
        for directory in self.directories:
            directory.with_suffix(".away").rename(directory)

    @contextmanager
    def with_io_errors(self) -> Iterator[None]:
        unreadable = patch.object(os, "pread", side_effect=OSError(errno.EIO, os.strerror(errno.EIO)))
        with patch.object(self.disk, "error", errno.EIO), unreadable:
            yield


@pytest.fixture
def disk() -> Iterator[FailingDisk]:
    disk = FailingDisk()
    with ExitStack() as stack:
        for module in (local_backend, object_directory_client):
            stack.enter_context(patch.object(module, "Disk", lambda: disk))
        for module in (local_backend, object_backend):
            stack.enter_context(patch.object(module, "finish_in", disk.in_thread))
        yield disk


@pytest_asyncio.fixture(loop_scope="module")
async def cluster(disk: FailingDisk, own_world: World) -> AsyncIterator[Cluster]:
    own_world.resume("resync", "rebalance")
    yield Cluster(own_world, disk)


# For each failure: how to cause it, the state, a part of the reason, and a pattern for what `health` says.
FAILURES = {
    "hangs": (lambda it: patch.object(it.disk, "hangs", True), "failed", "has hung", "sick has failed"),
    "slow": (lambda it: patch.object(it.disk, "delay_s", 2.5), "slow", "take seconds", "sick is slow"),
    "I/O errors": (Cluster.with_io_errors, "failed", "Input/output error", "sick has failed"),
    "read-only": (lambda it: patch.object(it.disk, "error", errno.EROFS), "failed", "Read-only", "sick has failed"),
    "full": (
        lambda it: patch.object(it.disk, "error", errno.ENOSPC),
        "full",
        "space",
        "sick is full|another chunk on sick",
    ),
    "emptied": (Cluster.emptied, "failed", "vanished", "sick has failed"),
    "unmounted": (Cluster.unmounted, "failed", "disk", "sick has failed"),
}


@pytest.mark.sampled
@pytest.mark.model
@pytest.mark.parametrize("role", ["leader", "follower", "vault", "object store"])
@pytest.mark.parametrize("failure", FAILURES)
async def test_a_node_with_failing_storage_is_named_while_the_others_go_on(cluster, failure, role):
    await cluster.grow(role)
    world, (cause, state, reason, named) = cluster.world, FAILURES[failure]
    others = [chunks.chunks for node, chunks in world.chunks.items() if node != cluster.sick.node_id]

    async def is_named() -> bool:
        found, why = await cluster.storage()
        return found == state and reason in why and bool(re.search(named, "; ".join(world.node.health.reasons)))

    with cause(cluster):
        async with asyncio.TaskGroup() as group:
            group.create_task(cluster.store(12))  # so that it is a holder of some
            async with asyncio.timeout(NAMED_WITHIN_S):
                while not await is_named():
                    await asyncio.sleep(1)
        if state == "failed":
            assert world.node.health.state != "HEALTHY"
            await advance_until(lambda: world.node.full.consensus.leader not in (None, cluster.sick.node_id))
        await cluster.store(4)
        await cluster.read_all(world.node)
        if state == "failed" and failure != "emptied":  # it is marked out, and its copies are replaced
            await advance_until(lambda: all(len(chunks) == len(cluster.files) for chunks in others))
        layout = world.node.context.members.layout
        shared = (address for address in others[0] if address in others[1])
        address = next(address for address in shared if world.node.node_id in holders(address.digest, layout))
        await world.node.chunk_service.store.delete(address)
        await advance_until(lambda: address in others[0])

    await advance_until(cluster.storage, ("working", "").__eq__, NAMED_WITHIN_S)
    await advance_until(lambda: world.node.context.members.member(cluster.sick.node_id).state == "joined")
    await cluster.until_healthy()


async def test_failed_storage_is_read_but_never_changed_and_its_node_still_votes(cluster):
    await cluster.grow("follower")
    world, store = cluster.world, cluster.sick.chunk_service.store
    await world.client.change_setting("out_ms", 600_000)
    held = await store.list(None, 100)
    with patch.object(cluster.disk, "error", errno.EROFS):
        await cluster.store(8)  # so many that one surely belongs on that node
        await advance_until(cluster.storage, lambda found: found[0] == "failed")
        await advance(1)
        for remove in (store.delete, store.quarantine):
            with pytest.raises(StoreError, match="has failed"):
                await remove(held[0][0])
        for chunks in world.chunks.values():
            chunks.chunks.pop(held[0][0], None)
        await cluster.read_all(world.node)  # one file has its only copy on the failed node
        await world.end(next(world.nodes[node] for node in world.node.voters if world.folders[node] > "n2"))
        await world.client.remove("file 1")
        assert await store.list(None, 100) == held


async def test_a_single_node_is_never_taken_out_of_service(cluster):
    world = cluster.world
    async with world.stopped():
        world.on_disk.add("n1")
    world.client, cluster.sick = await world.client_of(world.node), world.node
    await world.client.change_setting("out_ms", 2_000)
    await cluster.store(1)
    with patch.object(cluster.disk, "error", errno.EROFS):
        with pytest.raises(NotEnoughCopies, match="Read-only"):
            await world.client.store("refused", Random(-7).randbytes(CHUNK))
        await advance_until(lambda: "has failed" in "".join(world.node.health.reasons))
        await advance(5)
        assert world.node.health.state == "AT RISK"
        await cluster.read_all(world.node)
    await cluster.store(1)  # at once, although no probe has succeeded yet


@pytest.mark.parametrize("disks", ["on_disk", "three_disks"])
async def test_a_node_that_starts_on_busy_disks_is_not_called_full(own_world, disks):
    world = own_world
    getattr(world, disks).add("n2")
    await world.end(await world.join("vault"))
    usage = local_backend.FileChunkStore.usage

    async def slow_usage(store):
        await asyncio.sleep(5)
        return await usage(store)

    with patch.object(local_backend.FileChunkStore, "usage", slow_usage):
        vault = await world.start("n2")
        for _ in range(40):
            await advance(0.5)
            (peer,) = (peer for peer in await world.client.peers() if peer.node == str(vault.node_id))
            assert not peer.full
    assert peer.liveness == "up"
    assert peer.free > 0


async def test_one_damaged_or_missing_chunk_is_no_failure(cluster):
    world = cluster.world
    cluster.sick, chunks = world.node, world.chunks[world.node.node_id].chunks
    await cluster.store(4)
    missing, damaged, *_ = chunks
    del chunks[missing]
    chunks[damaged] = bytes(len(chunks[damaged]))
    await world.node.chunk_service.verify_copy(Address(damaged.digest))
    for _ in range(15):
        await advance(1)
        assert await cluster.storage() == ("working", "")


async def test_chunks_of_a_vanished_partition_are_no_longer_counted(cluster):
    world = cluster.world
    async with world.stopped():
        world.on_disk.add("n1")
    world.client, store = await world.client_of(world.node), world.node.chunk_service.store
    await cluster.store(1)  # in a pack, which stays
    before, large = (await store.usage()).chunks, bytes(PACKED_BYTES_MAX + 1)
    await store.put(Address.of(large), large)
    shutil.rmtree(world.place / "n1" / "chunks" / str(Address.of(large))[:3])
    await advance_until(store.usage, lambda usage: usage.chunks == before, within_s=15)


@pytest.mark.parametrize("loss", ["disk", "pack", "chunk", "damage"])
async def test_no_node_is_healthy_from_a_known_loss_until_its_repair_however_slow_the_recount(own_world, loss):
    world, sick = own_world, await own_world.join("full")
    await world.client.change_setting("copies", 2)
    await world.client.store("file", Random(1).randbytes(CHUNK))
    await advance_until(lambda: sick.health.state == "HEALTHY" and sick.health.report.chunks)
    disk, store, may_count = world.chunks[sick.node_id], sick.chunk_service.store, asyncio.Event()
    address, summarize = next(iter(disk.chunks)), disk.summarize

    async def summarize_slowly(*arguments, **named):
        await may_count.wait()
        return await summarize(*arguments, **named)

    del disk.chunks[address]
    if loss == "disk":
        disk.summarize = summarize_slowly
        store.report_unknown_changes()
    elif loss == "pack":
        disk.recount = AsyncMock(side_effect=may_count.wait)
        await store.get_many([address])  # an idle disk is not examined
        await advance_until(lambda: disk.recount.called)
    elif loss == "chunk":
        await store.recount()  # as at the end of a scrub
        await advance_until(lambda: not sick.chunk_service.inventory.sum_of(address.partition).chunks)
    else:
        disk.chunks[address] = b"rotten"
        await store.quarantine(address)
    for second in range(20):
        assert sick.health.state != "HEALTHY"
        assert world.node.health.state != "HEALTHY" or second < 2  # until the next report of `sick`
        await advance(1)
        if second == 12:
            may_count.set()
    world.resume("resync")
    await advance_until(lambda: sick.health.state == "HEALTHY")
    assert address in disk.chunks


@pytest.mark.model
async def test_a_leader_whose_log_hangs_hands_over_and_its_old_report_is_not_believed(cluster):
    await cluster.grow("leader")
    world, log, loop = cluster.world, cluster.sick.full.log, asyncio.get_running_loop()
    answers, to_thread = asyncio.Event(), asyncio.to_thread

    async def hanging(call, /, *arguments, **named):
        if getattr(getattr(call, "func", call), "__self__", None) is log:
            await answers.wait()
        return await to_thread(call, *arguments, **named)

    with patch.object(asyncio, "to_thread", hanging):
        began = loop.time()
        await world.client.remove("file 0")
        try:
            await advance_until(lambda: "is unknown" in "".join(world.node.health.reasons))
            assert world.node.health.state == "DEGRADED"
            await advance_until(lambda: world.node.full.consensus.leader not in (None, cluster.sick.node_id))
            assert loop.time() - began >= HUNG_S
            assert await cluster.storage() == ("failed", "a write to the log has hung for more than 60 s")
            await cluster.store(1)
            await advance_until(
                lambda: world.node.health.age_s < 1 and world.node.health.report.chunks >= 8, within_s=20
            )
            with pytest.raises(NoMajority, match="the disk of this node hangs"):
                await cluster.sick.store("refused at once", b"")
        finally:
            answers.set()
    await advance_until(cluster.storage, ("working", "").__eq__)


async def test_a_node_that_stops_because_its_log_fails_leaves_the_reason(cluster):
    world = cluster.world
    for _ in range(2):
        cluster.sick = await world.join("full")
    await advance_until(lambda: len(world.node.voters) == 3)
    with patch.object(cluster.sick.full.log, "save", side_effect=StoreError("log.sqlite: disk I/O error")):
        await world.put("a")
        await advance(1)
        with pytest.raises(ExceptionGroup):
            await world.stop(cluster.sick)
    await advance_until(lambda: "cannot be reached" in "".join(world.node.health.reasons))
    assert "has failed: log.sqlite: disk I/O error" in "".join(world.node.health.reasons)
