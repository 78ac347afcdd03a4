"""Two stores of the same content, of which one fails: its chunks are deleted, unless the other one counts on them."""

import asyncio
from random import Random

import pytest

from dfs_core.encoding.commands import Commit, Condemn
from dfs_core.errors import ChunksCondemned, FileChanged
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address, VersionId
from dfs_core.replication.chunks.pins import ChunkPins
from dfs_core.replication.files.writer import BytesSource, UploadRequest
from tests.cluster.gc_scenarios import Moments, Sleeping, moments
from tests.simulation.cluster import SimNode

NEW = Random(3).randbytes(3 * CHUNK_BYTES_MIN)


async def fail(at: Moments, place: SimNode) -> None:
    """Send the content, but find that its file was changed. Wait until the node has done what it does then."""

    async def refuse(_: bytes) -> None:
        raise FileChanged("other")

    request = UploadRequest("other", VersionId(at.cluster.random.randbytes(16)), len(NEW), 0, 0o644, confirm=refuse)
    writer = place.ready.full.writer
    with pytest.raises(FileChanged):
        await at.cluster.ask(place, writer.store(request, BytesSource(NEW), lambda *_: None))
    await asyncio.sleep(1.0)
    place.ready.full.aborted_uploads.hurry()  # somebody needs the room
    await asyncio.sleep(20.0)


async def play_a_store_that_fails_beside_another_one(at: Moments) -> None:
    first, second, third = at.cluster.nodes
    coordinator = Sleeping(first, Commit)
    store = asyncio.create_task(at.store(first, "key", NEW))
    await coordinator.asleep.wait()
    await fail(at, second)
    coordinator.awake.set()
    await store
    assert await at.cluster.ask(third, third.ready.retrieve("key")) == NEW


def test_without_asking_who_counts_on_them_another_store_fails(monkeypatch):
    moments(play_a_store_that_fails_beside_another_one)
    monkeypatch.setattr(ChunkPins, "approve_deletion", lambda self, addresses: [True] * len(addresses))
    with pytest.raises(ChunksCondemned):
        moments(play_a_store_that_fails_beside_another_one)


def test_a_failed_store_leaves_nothing_on_any_node():
    async def work(at: Moments) -> None:
        def stored() -> list[set[Address]]:
            return [set(place.stored) for place in at.cluster.nodes]

        before = stored()
        failing = asyncio.create_task(fail(at, at.cluster.nodes[1]))
        await at.cluster.until(lambda: stored() != before, "chunks were sent", 30.0)
        await failing
        assert stored() == before

    moments(work)


async def play_a_store_that_begins_when_another_one_has_failed(at: Moments) -> None:
    """The verdict on the chunks takes a second."""
    first, second, third = at.cluster.nodes
    slow = Sleeping(second, Condemn)
    failing = asyncio.create_task(fail(at, second))
    await slow.asleep.wait()  # by then, all nodes were asked
    asyncio.get_running_loop().call_later(1.0, slow.awake.set)
    coordinator = Sleeping(first, Commit)
    store = asyncio.create_task(at.store(first, "key", NEW))
    await coordinator.asleep.wait()
    await failing
    coordinator.awake.set()
    await store
    assert await at.cluster.ask(third, third.ready.retrieve("key")) == NEW


def test_without_waiting_for_the_verdict_a_store_that_begins_meanwhile_fails(monkeypatch):
    async def at_once(self: ChunkPins, addresses: object) -> None:
        return

    moments(play_a_store_that_begins_when_another_one_has_failed)
    monkeypatch.setattr(ChunkPins, "wait_for_deletion", at_once)
    with pytest.raises(ChunksCondemned):
        moments(play_a_store_that_begins_when_another_one_has_failed)
