"""Two uploads of the same content, one of which fails: its chunks are deleted unless the other has pinned them."""

import asyncio
from random import Random

import pytest

from dfs_core.encoding.commands import Commit, Condemn
from dfs_core.errors import ChunksCondemned, FileChanged
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address, VersionId
from dfs_core.replication.chunks import condemnation
from dfs_core.replication.chunks.pins import ChunkPins
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from dfs_core.replication.workers import gc
from tests.ablations import raises_unless, with_and_without_rule
from tests.cluster.replication.workers.gc_scenarios import CONTENT, ProposalGate, RaceSteps, run_race
from tests.soak.simulation.cluster import SimNode

NEW = Random(3).randbytes(3 * CHUNK_BYTES_MIN)


async def fail(steps: RaceSteps, node: SimNode) -> None:
    """Upload NEW through `node`, abort with FileChanged, and wait until the node has cleaned up."""

    async def refuse(_: bytes) -> None:
        raise FileChanged("other")

    request = WriteRequest("other", VersionId(steps.cluster.random.randbytes(16)), len(NEW), 0, 0o644, confirm=refuse)
    writer = node.ready.full.writer
    with pytest.raises(FileChanged):
        await steps.cluster.ask(node, writer.store(request, BytesSource(NEW), lambda *_: None))
    await asyncio.sleep(1.0)
    await steps.cluster.ask(node, node.ready.full.gc.make_room(node.node_id))
    await asyncio.sleep(20.0)


async def fail_during_another_upload(steps: RaceSteps) -> None:
    first, second, third = steps.cluster.nodes
    coordinator = ProposalGate(first, Commit)
    store = asyncio.create_task(steps.store(first, "key", NEW))
    await coordinator.reached.wait()
    await fail(steps, second)
    coordinator.release.set()
    await store
    assert await steps.cluster.ask(third, third.ready.retrieve("key")) == NEW


@with_and_without_rule
def test_without_checking_pins_the_cleanup_fails_a_concurrent_upload(monkeypatch, has_rule):
    if not has_rule:
        monkeypatch.setattr(ChunkPins, "approve_deletion", lambda self, addresses: [True] * len(addresses))
    with raises_unless(has_rule, ChunksCondemned):
        run_race(fail_during_another_upload)


def test_a_failed_upload_leaves_nothing_on_any_node():
    async def work(steps: RaceSteps) -> None:
        def stored() -> list[set[Address]]:
            return [set(node.stored) for node in steps.cluster.nodes]

        before = stored()
        failing = asyncio.create_task(fail(steps, steps.cluster.nodes[1]))
        await steps.cluster.until(lambda: stored() != before, "chunks were sent", 30.0)
        await failing
        assert stored() == before

    run_race(work)


async def upload_during_the_cleanup(steps: RaceSteps) -> None:
    """Start an upload while the chunks of a failed one are being condemned, which takes a second."""
    first, second, third = steps.cluster.nodes
    slow = ProposalGate(second, Condemn)
    failing = asyncio.create_task(fail(steps, second))
    await slow.reached.wait()  # by now, all nodes have approved the deletion
    asyncio.get_running_loop().call_later(1.0, slow.release.set)
    coordinator = ProposalGate(first, Commit)
    store = asyncio.create_task(steps.store(first, "key", NEW))
    await coordinator.reached.wait()
    await failing
    coordinator.release.set()
    await store
    assert await steps.cluster.ask(third, third.ready.retrieve("key")) == NEW


@with_and_without_rule
def test_without_waiting_for_an_approved_deletion_a_new_upload_fails(monkeypatch, has_rule):
    async def do_not_wait(self: ChunkPins, addresses: object) -> None:
        return

    if not has_rule:
        monkeypatch.setattr(ChunkPins, "wait_for_deletion", do_not_wait)
    with raises_unless(has_rule, ChunksCondemned):
        run_race(upload_during_the_cleanup)


def test_deletions_stay_just_ahead_of_slow_holders_and_an_upload_waits_for_them(monkeypatch):
    async def work(steps: RaceSteps) -> None:
        first, *slow = steps.cluster.nodes
        blocked = [steps.block_deletes(node) for node in slow]
        condemning = asyncio.create_task(steps.cluster.ask(first, first.ready.full.gc.free_now()))
        await asyncio.sleep(1.0)
        storing = asyncio.create_task(steps.store(first, "key", CONTENT))
        await asyncio.sleep(7.0)
        assert first.ready.full.gc.worker.stats.done == condemnation.RECORDS_AHEAD
        for each in blocked:
            each.set()
        await asyncio.gather(storing, condemning)
        assert steps.copies(CONTENT, *steps.cluster.nodes) >= 2

    monkeypatch.setattr(gc, "BATCH_CHUNKS", 1)
    run_race(work)
