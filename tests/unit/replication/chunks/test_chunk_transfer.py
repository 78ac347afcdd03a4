"""Sending, finding and fetching copies of chunks."""

import asyncio
import gc
import os
import weakref
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from dfs_core.encoding.commands import Commit, Refer
from dfs_core.errors import (
    ChunkCorrupt,
    ChunkNotFound,
    ChunksCondemned,
    NotAllowed,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerError,
    PeerUnreachable,
    Refused,
    RemoteProtocolError,
    StoreError,
    StoreFull,
)
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.copies.placement import ranked
from dfs_core.model.ids import Address, VersionId
from dfs_core.replication.chunks import chunk_fetcher
from dfs_core.replication.chunks.gc_race_recovery import recount_copies
from dfs_core.replication.chunks.outgoing_chunks import OutgoingChunk
from dfs_core.replication.chunks.transfer_limits import Budget
from tests.support.virtual_time import advance, settle
from tests.unit.replication.chunk_world import World, node_id
from tests.unit.replication.conftest import PAGE

TEA = b"tea" * 1000
ADDRESS = Address.of(TEA)


@pytest.fixture
def world():
    return World()


async def spread(world, needed=2):
    return await world.chunks.replicate_one(ADDRESS, TEA, needed, 0)


@pytest.fixture
async def elsewhere(world):
    """The other nodes have the chunk, this one does not."""
    await spread(world)
    await world.stores[world.me].delete(ADDRESS)
    world.messages.clear()
    return world


def parcel():
    return OutgoingChunk(ADDRESS, TEA, asyncio.get_running_loop().create_future())


async def holding(world):
    return {node for node, store in world.stores.items() if await store.has(ADDRESS)}


async def test_an_unreachable_holder_is_replaced_and_gets_its_copy_later():
    world = World(nodes=5)
    order = ranked(ADDRESS.digest, world.layout)
    lost = next(node for node in order[:3] if node != world.me)
    world.down = {lost}
    await spread(world)
    assert await holding(world) == (set(order[:3]) - {lost}) | {order[3] if order[3] != lost else order[4]}
    assert world.missed == [(ADDRESS, lost)]


async def test_a_sent_chunk_is_freed_without_the_garbage_collector(world):
    """The collector counts objects, not bytes, so it would let many chunks of a large file pile up."""
    data = memoryview(TEA)
    still_in_memory = weakref.ref(data)
    gc.disable()
    try:
        await world.chunks.replicate_one(ADDRESS, data, 3, 0)
        del data
        await settle()
        assert still_in_memory() is None
    finally:
        gc.enable()


async def test_too_few_holders_raise_an_error_that_names_each_node_and_reason(world):
    world.down = {node_id(2), node_id(3)}
    with pytest.raises(NotEnoughCopies) as caught:
        await spread(world)
    assert caught.value.failures == {str(node_id(2)): "switched off", str(node_id(3)): "switched off"}
    assert (caught.value.needed, caught.value.reached) == (2, 1)


HOME, FAR = 0.0004, 0.04


@pytest.mark.parametrize("nearest", [3, 2], ids=["near", "far, since the near one fails"])
async def test_only_the_nearest_holder_that_works_gets_a_chunk_and_forwards_it_to_distant_ones(world, nearest):
    world.distances = {node_id(2): FAR, node_id(3): HOME}
    world.failing = {} if nearest == 3 else {node_id(3): StoreFull("no room")}
    assert (await spread(world)).holders == {world.me, node_id(nearest)}
    assert [message.pass_on for node, message in world.messages if node == node_id(nearest)] == [True]
    assert world.missed == []


@pytest.mark.parametrize(("needed", "missed"), [(1, {2, 3}), (2, set()), (3, set())])
async def test_copies_that_no_other_node_forwards_are_made_later(world, needed, missed):
    world.distances = {node_id(2): 2 * FAR, node_id(3): FAR}
    assert len((await spread(world, needed)).holders) == needed
    assert {node for _, node in world.missed} == set(map(node_id, missed))


async def test_a_full_local_disk_gets_its_copy_later(world):
    world.distances = {node_id(2): FAR, node_id(3): FAR}
    world.stores[world.me].set_capacity(0)
    assert (await spread(world)).holders == {node_id(2), node_id(3)}
    assert world.missed == [(ADDRESS, world.me)]


async def test_nodes_at_the_same_distance_share_the_work(world):
    world.distances = {node_id(2): FAR, node_id(3): 1.1 * FAR}
    for number in range(20):
        data = bytes([number]) * 5000
        await world.chunks.replicate_one(Address.of(data), data, 2, 0)
    assert {node for node, _ in world.messages} == {node_id(2), node_id(3)}


async def test_a_chunk_is_read_from_the_nearest_holder_and_the_missing_copy_is_queued_for_repair(elsewhere):
    elsewhere.distances = {node_id(2): FAR, node_id(3): HOME}
    assert await elsewhere.chunks.fetcher.fetch(ADDRESS) == TEA
    assert (ADDRESS, elsewhere.me) in elsewhere.missed
    elsewhere.distances = {node_id(2): HOME, node_id(3): FAR}
    await elsewhere.chunks.fetcher.fetch(ADDRESS, remote_only=True)
    assert [node for node, _ in elsewhere.messages] == [node_id(3), node_id(2)]


async def test_a_distant_holder_is_read_only_if_a_near_one_is_slow_and_is_then_preferred_for_a_while(elsewhere):
    elsewhere.distances = {node_id(2): HOME, node_id(3): FAR}
    elsewhere.slow = {node_id(2)}
    asyncio.get_running_loop().call_later(2 * chunk_fetcher.HEDGE_NEAR_S, elsewhere.going_on.set)
    assert await elsewhere.chunks.fetcher.fetch(ADDRESS, remote_only=True) == TEA
    assert [node for node, _ in elsewhere.messages] == [node_id(2)]
    elsewhere.going_on.clear()
    for _ in range(2):
        async with asyncio.timeout(20):
            assert await elsewhere.chunks.fetcher.fetch(ADDRESS, remote_only=True) == TEA
    assert [node for node, _ in elsewhere.messages[1:]] == [node_id(2), node_id(3), node_id(3)]


@pytest.mark.parametrize("noticed", [True, False])
async def test_an_upload_waits_for_a_holder_that_was_just_disconnected(world, noticed):
    """As when this node was stopped for a minute: all its links are gone, and come back in a second."""
    others = {node_id(2), node_id(3)}
    world.lost = set(others)
    if noticed:
        world.down = set(others)
    else:
        world.failing = dict.fromkeys(others, PeerUnreachable("peer", "Broken pipe"))
    spreading = asyncio.create_task(spread(world))
    await advance(1)
    assert await holding(world)
    assert not spreading.done()
    world.down, world.failing = set(), {}
    assert len((await spreading).holders) == 3
    assert world.missed == []


async def test_a_holder_that_does_not_reconnect_in_time_is_replaced(world):
    world.down = world.lost = {node_id(2), node_id(3)}
    with pytest.raises(NotEnoughCopies):
        await spread(world)


@pytest.mark.parametrize("lost", [{2, 3}, {3}], ids=["", "the other copy is damaged"])
async def test_a_reader_waits_for_a_holder_that_was_just_disconnected(elsewhere, lost):
    elsewhere.answering = {node_id(2): b"not tea"}
    elsewhere.down = elsewhere.lost = set(map(node_id, lost))
    reading = asyncio.create_task(elsewhere.chunks.fetcher.fetch(ADDRESS))
    await advance(1)
    assert not reading.done()
    elsewhere.down = {node_id(2)}
    assert await reading == TEA


async def test_a_damaged_copy_is_never_returned_and_its_holder_is_informed(elsewhere):
    elsewhere.answering = {node_id(2): b"not tea", node_id(3): b"not tea"}
    with pytest.raises(ChunkCorrupt) as caught:
        await elsewhere.chunks.fetcher.fetch(ADDRESS)
    assert all(node_id(number).short in str(caught.value) for number in (2, 3))
    del elsewhere.answering[node_id(3)]
    assert await elsewhere.chunks.fetcher.fetch(ADDRESS) == TEA
    await settle()
    assert (node_id(2), ADDRESS) in elsewhere.damaged
    assert (node_id(2), ADDRESS) in elsewhere.checks


async def test_a_chunk_is_lost_only_if_every_node_was_asked(world):
    """Its holders check again, but no repair is queued: each failed repair would queue another one, forever."""
    with pytest.raises(ChunkNotFound):
        await world.chunks.fetcher.fetch(ADDRESS)
    await settle()
    assert sorted(world.checks) == [(node_id(2), ADDRESS), (node_id(3), ADDRESS)]
    assert world.missed == []
    world.down = {node_id(3)}
    with pytest.raises(PeerError, match="switched off"):
        await world.chunks.fetcher.fetch(ADDRESS)
    await settle()
    assert set(world.missed) == {(ADDRESS, world.me), (ADDRESS, node_id(2))}, "the third one may have it"
    members = [replace(each, state="out") if each.node == node_id(3) else each for each in world.layout.members]
    world.layout = replace(world.layout, members=tuple(members))
    with pytest.raises(PeerError):
        await world.chunks.fetcher.fetch(ADDRESS)


@pytest.mark.parametrize("batch", [False, True])
async def test_readers_share_one_transfer_and_the_holder_keeps_the_chunk(elsewhere, batch):
    chunks = elsewhere.chunks
    if batch:
        assert await chunks.fetcher.fetch_many({ADDRESS: len(TEA)}) == {ADDRESS: TEA}
    assert await asyncio.gather(*(chunks.fetcher.fetch(ADDRESS) for _ in range(3))) == [TEA] * 3
    await chunks.close()
    assert len(elsewhere.messages) == 1
    assert await elsewhere.stores[elsewhere.me].get(ADDRESS) == TEA


@pytest.mark.parametrize("obstacle", ["full", "damaged"])
async def test_a_chunk_that_cannot_be_kept_is_left_to_repair(elsewhere, obstacle):
    store = elsewhere.stores[elsewhere.me]
    if obstacle == "full":
        store.set_capacity(0)
    else:
        elsewhere.answering = {node_id(2): b"not tea", node_id(3): b"not tea"}
    assert await elsewhere.chunks.fetcher.fetch(ADDRESS, verify=False)
    await elsewhere.chunks.close()
    assert await store.which([ADDRESS]) == [False]
    assert (ADDRESS, elsewhere.me) in elsewhere.missed


async def test_a_stalled_transfer_does_not_block_a_reader(elsewhere):
    elsewhere.chunks.arrivals.accept_offer([ADDRESS], node_id(2))
    assert await elsewhere.chunks.fetcher.fetch(ADDRESS) == TEA
    assert elsewhere.messages[0][0] == node_id(3)


async def test_a_misplaced_copy_is_found():
    world = World(nodes=6)
    stray = ranked(ADDRESS.digest, world.layout)[5]
    await world.stores[stray].put(ADDRESS, TEA)
    assert await world.chunks.fetcher.fetch(ADDRESS) == TEA


@pytest.mark.parametrize("failure", [StoreError("no disk"), RemoteProtocolError("nonsense"), NotAllowed("who is it?")])
async def test_a_node_that_cannot_answer_is_skipped(world, failure):
    await spread(world)
    for working in world.stores:
        world.failing = {node: failure for node in world.stores if node not in (working, world.me)}
        if working != world.me:
            await world.stores[world.me].delete(ADDRESS)
        assert await world.chunks.fetcher.fetch(ADDRESS) == TEA
        assert set(await world.chunks.held_by([ADDRESS], world.stores, 0)) == {working, world.me}


async def test_a_chunk_can_be_read_from_others_if_the_local_disk_fails(world, monkeypatch):
    await spread(world)
    monkeypatch.setattr(world.stores[world.me], "get", AsyncMock(side_effect=StoreError("the disk cannot be read")))
    assert await world.chunks.fetcher.fetch(ADDRESS) == TEA
    world.down = {node_id(2), node_id(3)}
    with pytest.raises(PeerError, match="the disk cannot be read"):
        await world.chunks.fetcher.fetch(ADDRESS)


@pytest.mark.slow
async def test_a_holder_that_cannot_check_its_copy_causes_no_error(elsewhere, monkeypatch):
    unhandled: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: unhandled.append(context))
    elsewhere.answering = {node_id(2): b"not tea", node_id(3): b"not tea"}
    monkeypatch.setattr(elsewhere, "call", AsyncMock(side_effect=NotAllowed("who are you?")))
    with pytest.raises(ChunkCorrupt):
        await elsewhere.chunks.fetcher.fetch(ADDRESS)
    await settle()
    gc.collect()
    assert unhandled == []
    assert elsewhere.missed == [(ADDRESS, elsewhere.me)]


CHUNK = CHUNK_BYTES_MIN


class Meddler:
    """Condemns all chunks, and deletes them on some nodes, just before a command of type `kind` is proposed."""

    def __init__(self, files, kind, gone_from, times=1):
        self.files, self.kind, self.gone_from, self.times = files, kind, gone_from, times
        self.inner, files.log.propose = files.log.propose, self.propose

    async def propose(self, command):
        if isinstance(command, self.kind) and self.times:
            self.times -= 1
            world = self.files.world
            addresses = {address for store in world.stores.values() for address in store.chunks}
            world.source.condemn(self.files.condemn(*addresses))
            for number in self.gone_from():
                for address in addresses:
                    await world.stores[node_id(number)].delete(address)
            await world.fence.step()
        return await self.inner(command)


async def test_condemned_chunks_with_a_remaining_copy_are_sent_again(files):
    data = os.urandom(3 * CHUNK)
    Meddler(files, Commit, lambda: [1, 2])
    await files.store("key", data)
    first, second = (command for command in files.log.commands if isinstance(command, Commit))
    assert (first.as_of, second.as_of) == (0, files.applier.condemned_at)
    assert first.id == second.id
    assert await files.retrieve("key") == data
    for store in files.world.stores.values():
        assert len(store.chunks) == 3


async def test_condemned_chunks_are_sent_again_with_the_number_of_copies_of_their_folder(files, monkeypatch):
    monkeypatch.setattr(files.world.chunks.target_copies, "for_keys", AsyncMock(return_value=2))
    for_chunks = AsyncMock(side_effect=lambda addresses: dict.fromkeys(addresses, 2))  # or a read keeps a third copy
    monkeypatch.setattr(files.world.chunks.target_copies, "for_chunks", for_chunks)
    stores = files.world.stores

    def first_holder():
        return [next(number for number in (1, 2, 3) if stores[node_id(number)].chunks)]

    Meddler(files, Commit, first_holder)
    await files.store("key", os.urandom(CHUNK))
    await files.settle()
    assert sum(len(store.chunks) for store in stores.values()) == 2


@pytest.mark.parametrize("rotten", [False, True])
async def test_an_upload_fails_if_no_good_copy_of_a_condemned_chunk_is_left(files, rotten):
    data = os.urandom(3 * CHUNK)
    last = files.world.stores[node_id(3)].chunks

    def gone_from():
        if rotten:
            last.update({address: bytes(len(part)) for address, part in last.items()})
        return [1, 2] if rotten else [1, 2, 3]

    Meddler(files, Commit, gone_from)
    with pytest.raises(ChunksCondemned) as caught:
        await files.store("key", data)
    assert len(caught.value.addresses) == 1
    (commit,) = (command for command in files.log.commands if isinstance(command, Commit))
    assert (await files.log.propose(commit)).reason == "void", "however often it is proposed"
    assert files.catalog.list() == []
    await files.store("key", data)
    assert await files.retrieve("key") == data


@pytest.mark.usefixtures("small_pages")
async def test_condemned_chunks_of_a_full_page_are_sent_again_too(files):
    data = os.urandom(CHUNK) * (PAGE + 1)
    Meddler(files, Refer, lambda: [2])
    await files.store("key", data)
    assert len(files.refers()) == 2
    assert await files.retrieve("key", 0, CHUNK) == data[:CHUNK]


async def test_a_chunk_condemned_again_and_again_ends_in_a_clear_failure(files):
    Meddler(files, Commit, lambda: [2], times=99)
    with pytest.raises(ChunksCondemned):
        await files.store("key", os.urandom(CHUNK))
    assert len([command for command in files.log.commands if isinstance(command, Commit)]) == 4
    assert files.catalog.list() == []


async def test_a_refused_upload_that_cannot_be_settled_has_an_unknown_outcome(files):
    meddler = Meddler(files, Commit, lambda: [1, 2, 3])

    async def then_silent(command):
        outcome = await meddler.propose(command)
        files.log.failure = OutcomeUnknown("00")
        return outcome

    files.log.propose = then_silent
    with pytest.raises(OutcomeUnknown):
        await files.store("key", os.urandom(CHUNK))


async def test_copying_a_key_checks_the_chunks_of_its_source_again(files):
    data = os.urandom(2 * CHUNK)
    await files.store("source", data)
    opened = await files.reader.find("source", 0, stale=False)
    index = files.condemn(Address(b"x" * 32))
    files.world.source.condemn(index)
    await files.copier.copy(opened, "target", VersionId(os.urandom(16)), move=False)
    assert files.log.commands[-1].as_of == index
    await files.remover.remove(["source"], purge=True)
    with pytest.raises(Refused) as caught:
        await files.copier.copy(opened, "other", VersionId(os.urandom(16)), move=False)
    assert caught.value.reason == "source"


async def test_chunks_with_enough_copies_are_not_sent(elsewhere):
    window = Budget(CHUNK)
    elsewhere.sent.clear()
    elsewhere.source.condemn(7)
    await elsewhere.fence.step()
    assert await recount_copies([ADDRESS], 2, chunks=elsewhere.chunks, window=window) == 7
    assert elsewhere.sent == []
    assert set(elsewhere.asked_as_of) == {7}
    assert await recount_copies([ADDRESS], 3, chunks=elsewhere.chunks, window=window) == 7
    assert await elsewhere.stores[elsewhere.me].has(ADDRESS)
    assert window.used == 0
