"""Requests from another real node: storing and fetching chunks, inventories, and notices about copies."""

from contextlib import AsyncExitStack
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.encoding.message_base import Done, Message
from dfs_core.encoding.peer_messages import (
    ARRIVING,
    CHUNK_HELD,
    HELD,
    WANTED,
    AskBucket,
    AskChunks,
    AskInventory,
    AskMembers,
    CheckChunk,
    ChunkChecked,
    ChunkFollows,
    ChunksConfirmed,
    ChunksFollow,
    ChunksHeld,
    ConfirmChunks,
    FetchChunk,
    FetchChunks,
    OfferChunks,
    StoreChunk,
    StoreChunks,
    Stored,
)
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, DfsError, FenceBehind, InvalidInput, ProtocolError, StaleLayout
from dfs_core.limits import ASK_CHUNKS_MAX, CONFIRM_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.replication.chunks import arrivals
from dfs_core.transport.mesh import send_bytes
from tests.support.virtual_time import advance, advance_until

TEA, MILK = Address.of(b"tea"), Address.of(b"milk")
BOTH = TEA.digest + MILK.digest


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def peers(world_of_file):
    """Two more full nodes: every chunk belongs on all three. What the first node is to repair waits."""
    joined = [await world_of_file.join("full") for _ in range(2)]
    for node in joined:
        await advance_until(lambda node=node: len(node.full.context.peers.alive()) == 2)
    for worker in ("resync", "rebalance"):
        await world_of_file.client.set_worker(worker, "pause")
    return joined


@pytest.fixture
async def store(world, peers):
    """The chunks of the node that is asked."""
    found = world.chunks[world.node.node_id]
    yield found
    await world.node.chunk_service.store.delete_many(list(found.chunks))
    found.quarantined.clear()


async def ask(world, request, data=None, *, by=1):
    """The answer to a request of another node; `data` follows it."""
    peers, node = list(world.nodes.values())[by].full.context.peers, world.node.node_id
    if data is None:
        return await peers.call(node, request, timeout_s=10)
    return await send_bytes(peers.link(node), request, data, timeout_s=10)


async def fetch(world, request):
    peers = list(world.nodes.values())[1].full.context.peers
    reply, data = await peers.fetch_bytes(world.node.node_id, request, size_max=100, timeout_s=10)
    return reply, bytes(data)


async def test_chunks_are_on_disk_when_the_holder_answers(world, store):
    before = await world.client.status()
    assert await ask(world, StoreChunk(TEA.digest, 3), b"tea") == Stored(had=False)
    assert store.chunks == {TEA: b"tea"}
    assert await ask(world, StoreChunk(TEA.digest, 3), b"tea") == Stored(had=True)
    assert await ask(world, StoreChunks(BOTH, [3, 4], 7), b"teamilk") == Done()
    assert store.chunks == {TEA: b"tea", MILK: b"milk"}
    after = await world.client.status()
    assert (after.stored_bytes - before.stored_bytes, after.served_bytes) == (13, before.served_bytes)


async def test_a_chunk_is_accepted_from_one_repair_at_a_time(world, store):
    async def offer(by):
        return list((await ask(world, OfferChunks(BOTH), by=by)).states)

    assert await offer(1) == [WANTED, WANTED]
    assert await offer(2) == [ARRIVING, ARRIVING]
    assert await ask(world, AskChunks(BOTH)) == ChunksHeld(b"\x00\x00")
    await ask(world, StoreChunk(TEA.digest, 3), b"tea")
    assert await offer(2) == [HELD, ARRIVING]
    await advance(arrivals.CLAIM_S)  # the first sender has stalled
    assert await offer(2) == [HELD, WANTED]
    await ask(world, StoreChunk(MILK.digest, 4), b"milk", by=2)


async def test_a_holder_forwards_chunks_on_request(world, store):
    owed = world.node.chunk_service.pending_copies
    for request in (StoreChunk(TEA.digest, 3), StoreChunk(TEA.digest, 3, pass_on=True)):
        before = owed.length()
        await ask(world, request, b"tea")
        assert (owed.length() > before) is request.pass_on
    before = owed.length()
    await ask(world, StoreChunks(MILK.digest, [4], 4, pass_on=True), b"milk")
    assert owed.length() > before


async def test_chunks_are_sent_whole_and_damaged_ones_never(world, store):
    served = (await world.client.status()).served_bytes
    store.chunks[TEA] = b"tea"
    assert await fetch(world, FetchChunk(TEA.digest)) == (ChunkFollows(3), b"tea")
    contents = (b"a", b"bb", b"ccc", b"dddd")
    addresses = [Address.of(content) for content in contents]
    store.chunks |= dict(zip(addresses, contents, strict=True)) | {addresses[2]: b"rot"}
    names = b"".join(address.digest for address in addresses) + MILK.digest
    with patch.object(store, "get_many", wraps=store.get_many) as read:
        assert await fetch(world, FetchChunks(names, 6)) == (ChunksFollow([1, 2, 0, 0, 0], 3), b"abb")
    assert read.call_args.args[1] == 6, "more is not even read"
    assert await fetch(world, FetchChunks(names, 10)) == (ChunksFollow([1, 2, 0, 4, 0], 7), b"abbdddd")
    await advance_until(
        world.client.status, lambda status: status.served_bytes == served + 13
    )  # counted once it is sent
    assert store.quarantined.pop() == (addresses[2], b"rot"), "the batch has found the damage"
    store.chunks[addresses[2]] = b"rot"
    with pytest.raises(ChunkCorrupt):
        await fetch(world, FetchChunk(addresses[2].digest))
    assert store.quarantined == [(addresses[2], b"rot")]
    with pytest.raises(ChunkNotFound):
        await fetch(world, FetchChunk(addresses[2].digest))


async def test_a_holder_reports_its_chunks_and_verifies_them_on_request(world, store):
    store.chunks |= {TEA: b"tea", MILK: b"rot"}
    none = Address.of(b"none").digest
    assert await ask(world, AskChunks(none + TEA.digest + none)) == ChunksHeld(b"\x00\x01\x00")
    assert await ask(world, AskChunks(b"")) == ChunksHeld(b"")
    assert await ask(world, CheckChunk(TEA.digest)) == ChunkChecked(held=True, damaged=False)
    assert await ask(world, CheckChunk(MILK.digest)) == ChunkChecked(held=False, damaged=True)
    assert await ask(world, CheckChunk(none)) == ChunkChecked(held=False, damaged=False)
    store.chunks[MILK] = b"rot"
    revision = world.node.full.context.members.revision
    confirmed = await ask(world, ConfirmChunks(TEA.digest + none + MILK.digest, revision))
    assert confirmed == ChunksConfirmed(b"\x01\x00\x02")
    assert store.quarantined == 2 * [(MILK, b"rot")]


async def test_stalled_peers_leave_memory_for_others(world, store):
    link = list(world.nodes.values())[1].full.context.peers.link(world.node.node_id)
    async with AsyncExitStack() as stack:
        for _ in range(5):
            await stack.enter_async_context(await link.open(StoreChunk(TEA.digest, SEALED_BYTES_MAX), timeout_s=10))
        await ask(world, StoreChunk(TEA.digest, 3), b"tea", by=2)
    assert store.chunks == {TEA: b"tea"}
    await ask(world, StoreChunk(MILK.digest, 4), b"milk")


async def test_the_inventory_is_sent_once_and_a_partition_from_the_last_known_chunk_on(world, store):
    known = await ask(world, AskInventory())
    assert known.counted
    assert (await ask(world, AskInventory(known.nonce, known.sequence))).buckets == b""
    first, *others = [Address(b"\xab\xc0" + bytes([number]) * 30) for number in range(1, 6)]
    store.chunks |= dict.fromkeys((first, *others, Address(b"\xab\xd0" + bytes(30))), b"xx")
    page = await ask(world, AskBucket(0xABC, first.digest))
    assert [*CHUNK_HELD.iter_unpack(page.chunks)] == [(address.digest, 2) for address in others]


async def test_members_are_sent_to_nodes_with_an_older_list(world, peers):
    known = world.node.full.context.members.known
    for revision, members in ((known.revision - 1, known.members), (known.revision, []), (known.revision + 1, [])):
        told = await ask(world, AskMembers(revision))
        assert (told.revision, told.members) == (known.revision, members)
        assert world.node.node_id.digest in told.voters


async def test_copies_are_not_confirmed_under_another_layout(world, store):
    revision = world.node.full.context.members.revision
    for wrong in (revision - 1, revision + 1):
        with pytest.raises(StaleLayout):
            await ask(world, ConfirmChunks(TEA.digest, wrong))


async def test_inconsistent_requests_are_refused_and_nothing_is_stored(world, store):
    too_many = bytes(32) * (max(ASK_CHUNKS_MAX, CONFIRM_CHUNKS_MAX) + 1)
    refused: dict[type[DfsError], list[tuple[Message, bytes | None]]] = {
        ChunkCorrupt: [(StoreChunk(TEA.digest, 3), b"rot"), (StoreChunks(BOTH, [3, 4], 7), b"rotmilk")],
        FenceBehind: [
            (StoreChunk(TEA.digest, 3, as_of=1 << 40), b"tea"),
            (StoreChunks(TEA.digest, [3], 3, as_of=1 << 40), b"tea"),
            (AskChunks(TEA.digest, as_of=1 << 40), None),
        ],
        InvalidInput: [
            (StoreChunk(b"short", 3), b"tea"),
            (FetchChunk(b"short"), None),
            (CheckChunk(b""), None),
            (AskBucket(1, b"short"), None),
        ],
        ProtocolError: [
            (StoreChunk(TEA.digest, 4), b"tea"),
            *((StoreChunk(TEA.digest, size), b"tea") for size in (0, -1, SEALED_BYTES_MAX + 1, 2**62)),
            *((StoreChunks(BOTH, sizes, sum(sizes)), b"teamilk") for sizes in ([3], [3, 4, 1], [0, 7], [-1, 8])),
            (StoreChunks(BOTH, [3, 4], 8), b"teamilk!"),
            (StoreChunks(BOTH, [1, SEALED_BYTES_MAX], SEALED_BYTES_MAX + 1), b"teamilk"),
            *((FetchChunks(BOTH, size_max), None) for size_max in (0, SEALED_BYTES_MAX + 1)),
            *((AskChunks(addresses), None) for addresses in (b"x" * 31, b"x" * 33, too_many)),
            *((AskBucket(bucket), None) for bucket in (-1, PARTITION_COUNT)),
            *((ConfirmChunks(addresses, 1), None) for addresses in (b"short", too_many)),
        ],
    }
    for error, requests in refused.items():
        for request, data in requests:
            with pytest.raises(error):
                await ask(world, request, data)
    assert TEA not in store.chunks
