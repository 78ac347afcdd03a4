"""Repair of missing and misplaced copies: the queue, transfers, and priorities."""

import asyncio

import pytest

from dfs_core.encoding.peer_messages import AskChunks
from dfs_core.errors import ChunkNotFound, PeerError, PeerUnreachable, RemoteProtocolError, StoreFull
from dfs_core.limits import GIB, RESYNC_BACKOFF_S_MAX, RESYNC_BACKOFF_S_MIN
from dfs_core.model.ids import Address
from dfs_core.replication.chunks.arrivals import CLAIM_S
from dfs_core.replication.workers import repair_queue
from dfs_core.replication.workers.repair_queue import Item
from dfs_core.replication.workers.resync import process_items
from dfs_core.replication.workers.worker import WorkerRunner, WorkerStats
from tests.support.virtual_time import advance, advance_until, settle

from ..chunk_world import cancel, node_id
from .repair_world import Cluster

ME, OTHER, THIRD = node_id(1), node_id(2), node_id(3)
TEA = Address.of(b"tea")
DOWN = PeerUnreachable(str(OTHER), "it was down")


class Bench(Cluster):
    """Three nodes, the first of which repairs. The clock is the one that its backoff goes by."""

    def __init__(self):
        super().__init__(nodes=3, copies=3)
        self.me = self.nodes[ME]
        self.owed, self.lengths = self.me.owed, self.me.lengths
        self.start()

    def start(self):
        self.running = asyncio.create_task(WorkerRunner(self.me.resync, self.clock, pace=0.0).run())

    async def rest(self):
        await settle()

    async def stop(self):
        await cancel(self.running)

    async def close(self):
        await self.stop()
        await super().close()


@pytest.fixture
async def bench():
    made = Bench()
    yield made
    await made.close()


@pytest.mark.parametrize(
    ("source", "holder", "away"),
    [(ME, OTHER, OTHER), (THIRD, OTHER, THIRD), (THIRD, ME, THIRD)],
    ids=["its own copy", "one that this node has to send", "one that this node lacks"],
)
async def test_when_a_node_returns_the_copies_that_need_it_are_made_immediately(bench, source, holder, away):
    await bench.stores[source].put(TEA, b"tea")
    bench.down.add(away)
    bench.owed.add(TEA, holder)
    await advance_until(lambda: 1 in bench.lengths)
    await bench.rest()
    bench.owed.peer_returned(({OTHER, THIRD} - {away}).pop())
    await bench.rest()
    assert TEA not in bench.stores[holder].chunks, "somebody else is back"
    bench.down.clear()
    bench.owed.peer_returned(away)
    await advance_until(lambda: TEA in bench.stores[holder].chunks)


@pytest.mark.parametrize("failure", [StoreFull("full"), RemoteProtocolError("nonsense"), PeerUnreachable("", "down")])
async def test_a_failed_copy_is_retried_later(bench, failure):
    await bench.stores[ME].put(TEA, b"tea")
    bench.failing[OTHER] = failure
    bench.owed.add(TEA, OTHER)
    await advance_until(lambda: 1 in bench.lengths)
    await bench.rest()
    bench.failing.clear()
    await bench.rest()
    assert bench.me.peers.sent == []
    assert not bench.running.done()
    bench.clock.advance(RESYNC_BACKOFF_S_MAX)
    await advance_until(lambda: TEA in bench.stores[OTHER].chunks)
    await advance_until(lambda: bench.lengths[-1] == 0)


async def test_a_damaged_own_copy_is_quarantined_and_replaced_once_another_one_is_there(bench):
    bench.stores[ME].chunks[TEA] = b"rot"
    bench.owed.add(TEA, ME)
    await advance_until(lambda: bench.stores[ME].quarantined == [(TEA, b"rot")])
    await bench.rest()
    assert bench.lengths[-1] == 1, "it is still owed: somebody may come back with it"
    assert TEA not in bench.stores[ME].chunks
    await bench.stores[OTHER].put(TEA, b"tea")
    bench.owed.peer_returned(OTHER)
    await advance_until(lambda: bench.stores[ME].chunks.get(TEA) == b"tea")


@pytest.mark.parametrize("state", ["removed", "draining", "out"])
async def test_a_former_holder_gets_no_copy(bench, state):
    await bench.stores[ME].put(TEA, b"tea")
    bench.change(bench.nodes[OTHER], state=state)
    for _ in range(3):
        bench.owed.add(TEA, OTHER)
        bench.owed.add(TEA, node_id(9))  # it was never a member
    await advance_until(lambda: 2 in bench.lengths and bench.lengths[-1] == 0)
    assert bench.me.peers.sent == []


async def owe_many(bench, holder, number, size=600):
    """`holder` lacks so many chunks that the others have."""
    await bench.stop()
    contents = [b"%06d" % each * (size // 6) for each in range(number)]
    for data in contents:
        for node in bench.stores.keys() - {holder}:
            await bench.stores[node].put(Address.of(data), data)
        bench.owed.add(Address.of(data), holder, 2)
    bench.start()
    return {Address.of(data): data for data in contents}


async def test_small_chunks_that_this_node_lacks_are_fetched_in_a_batch(bench):
    contents = await owe_many(bench, ME, 400)
    await advance_until(lambda: 400 in bench.lengths and bench.lengths[-1] == 0)
    assert bench.stores[ME].chunks == contents
    assert set(bench.me.restored) == set(contents)
    assert len(bench.me.peers.messages) <= 2, "one to each holder"
    assert (bench.me.resync.stats.done, bench.me.resync.stats.done_bytes) == (400, 400 * 600)


async def test_large_chunks_are_not_requested_in_a_batch_again_and_again(bench, monkeypatch):
    async def none_is_packed(fetcher, addresses, size_max):
        batches.append(addresses)
        return {}

    batches = []
    monkeypatch.setattr("dfs_core.replication.chunks.chunk_fetcher.ChunkFetcher.fetch_small", none_is_packed)
    contents = await owe_many(bench, ME, 200)
    await advance_until(lambda: 200 in bench.lengths and bench.lengths[-1] == 0)
    assert bench.stores[ME].chunks == contents
    assert sum(map(len, batches)) == 200


@pytest.mark.parametrize(("held", "messages"), [(50, 1), (200, 0)])
async def test_a_returned_node_is_queried_once_and_gets_its_missing_small_chunks_in_a_batch(bench, held, messages):
    for number in range(held):
        data = b"%06d" % number * 100
        await bench.stores[OTHER].put(Address.of(data), data)
    contents = await owe_many(bench, OTHER, 200)
    await advance_until(lambda: 200 in bench.lengths and bench.lengths[-1] == 0)
    assert bench.stores[OTHER].chunks == contents
    assert sum(isinstance(request, AskChunks) for _, request in bench.asked) == 1
    assert len(bench.me.peers.messages) == messages
    assert bench.me.resync.stats.done_bytes == (200 - held) * 600


@pytest.mark.parametrize(("size", "damaged"), [(300_000, False), (600, True)])
async def test_many_chunks_are_fetched_even_if_they_exceed_one_batch_or_one_holder_has_damaged_ones(
    bench, size, damaged
):
    bench.me.peers.answering = {OTHER: b"rot"} if damaged else {}
    contents = await owe_many(bench, ME, 40, size)
    await advance_until(lambda: 40 in bench.lengths and bench.lengths[-1] == 0)
    assert bench.stores[ME].chunks == contents


@pytest.mark.parametrize("holder", [ME, OTHER], ids=["here", "there"])
async def test_a_full_disk_leaves_the_chunks_queued_and_they_are_not_moved_in_vain(bench, holder):
    bench.stores[holder].set_capacity(0)
    await owe_many(bench, holder, 40)
    await bench.rest()
    assert bench.lengths[-1] == 40
    assert len(bench.me.peers.messages) <= 2 + 40, "together once, then each once"
    bench.stores[holder].set_capacity(GIB)
    bench.clock.advance(RESYNC_BACKOFF_S_MAX)
    await advance_until(lambda: bench.lengths[-1] == 0)
    assert len(bench.stores[holder].chunks) == 40


async def test_chunks_with_all_copies_are_left_to_rebalance(bench):
    await bench.stores[OTHER].put(TEA, b"tea")
    await bench.me.requests.accept_missing([TEA], bytes([3]))
    await bench.rest()
    assert bench.lengths[-1] == 1
    assert TEA not in bench.stores[ME].chunks
    assert bench.me.resync.stats.waiting == 0


async def test_transferred_bytes_are_counted_and_limited(bench):
    bench.me.limit = 1000
    chunks = [bytes([number]) * 1000 for number in range(6)]
    for data in chunks:
        await bench.stores[OTHER].put(Address.of(data), data)
        bench.owed.add(Address.of(data), ME)
    while len(bench.me.restored) < 6:
        bench.clock.advance(0.05)
        await advance(0.05)
    await advance_until(lambda: bench.me.resync.stats.done == 6)
    assert bench.me.resync.stats.done_bytes == 6000
    assert bench.clock.now() >= 4.0, "the first may be a large one, the others wait for their turn"
    assert "1,000 bytes a second" in bench.me.resync.stats.detail


MILK = Address.of(b"milk")


def due(owed):
    """All tasks that are due; from now on, somebody works on them."""
    found: list[Item] = []
    while some := owed.take(10, 0, 10):
        found += some
    return found


@pytest.fixture
async def cluster():
    made = Cluster(nodes=4, copies=3)
    yield made
    await made.close()


@pytest.fixture
async def owed(cluster):
    return cluster.nodes[ME].owed


async def test_chunks_with_the_fewest_copies_come_first_and_a_new_number_keeps_the_backoff(cluster, owed):
    sugar = Address.of(b"sugar")
    for address, copies in ((TEA, 2), (sugar, 255), (MILK, 0)):
        owed.add(address, ME, copies)
        cluster.clock.advance(1.0)
    assert (owed.length(0, 2), owed.oldest_s(0, 2), owed.oldest_s(3, 10), owed.oldest_s(1, 1)) == (2, 3.0, 2.0, -1.0)
    assert due(owed) == [(MILK, ME), (TEA, ME), (sugar, ME)]
    owed.failed((TEA, ME), DOWN, owed.returns)
    owed.add(TEA, ME, 0)
    assert (due(owed), owed.length(0, 0)) == ([], 2)


async def test_a_full_queue_drops_tasks_that_wait_or_are_less_urgent(owed, monkeypatch):
    monkeypatch.setattr(repair_queue, "ITEMS_MAX", 2)
    owed.add(TEA, OTHER, 0)
    owed.postpone(OTHER, DOWN, owed.returns)
    for number, copies in enumerate((2, 2, 2, 1)):
        owed.add(ADDRESSES[number], ME, copies)
    owed.retry_now()
    assert due(owed) == [(ADDRESSES[3], ME), (ADDRESSES[0], ME)]


async def test_the_pause_doubles_with_each_failure_up_to_its_limit(cluster, owed):
    owed.add(TEA, OTHER)
    wait_s = RESYNC_BACKOFF_S_MIN
    for _ in range(20):
        (item,) = due(owed)
        owed.failed(item, DOWN, owed.returns)
        cluster.clock.advance(wait_s - 0.25)
        assert due(owed) == []
        cluster.clock.advance(0.25)
        wait_s = min(2 * wait_s, RESYNC_BACKOFF_S_MAX)


async def test_a_failed_task_waits_unless_a_peer_returned_meanwhile(owed):
    for back, due_again in ((False, []), (True, [(TEA, OTHER)])):
        owed.add(TEA, OTHER)
        owed.retry_now()
        (item,) = due(owed)
        returns = owed.returns
        if back:
            owed.peer_returned(OTHER)
        owed.failed(item, DOWN, returns)
        assert due(owed) == due_again


async def test_a_chunk_without_any_copy_is_retried_when_any_peer_returns(owed):
    owed.add(TEA, OTHER)
    (item,) = due(owed)
    for error, due_again in ((DOWN, []), (ChunkNotFound(str(TEA)), [item])):
        owed.failed(item, error, owed.returns)
        assert due(owed) == []
        owed.peer_returned(THIRD)
        assert due(owed) == due_again


async def test_a_chunk_that_was_arriving_does_not_wait_out_the_backoff_of_an_earlier_outage(cluster, owed):
    here = cluster.nodes[ME]
    owed.add(TEA, ME)
    for _ in range(10):
        owed.retry_now()
        (item,) = due(owed)
        owed.failed(item, DOWN, owed.returns)
    owed.retry_now()
    with here.chunks.arrivals.claimed([TEA], OTHER):
        await process_items(due(owed), owed, here.mover, WorkerStats())
    cluster.clock.advance(CLAIM_S)
    assert due(owed) == [item]


async def test_fetching_for_repair_is_counted_once_and_creates_no_tasks_on_other_nodes(cluster):
    here, other, last = cluster.placed(TEA)
    await last.store.put(TEA, b"tea")
    assert await here.mover.ensure_copy(TEA, here.node) == 3
    assert await here.mover.ensure_copy(TEA, here.node) == 0
    assert (cluster.asked, here.owed.length(), here.store.quarantined) == ([], 0, [])
    assert TEA not in other.store.chunks
    assert await here.mover.ensure_copy(TEA, other.node) == 3
    assert await here.mover.ensure_copy(TEA, other.node) == 0


async def test_a_task_for_a_chunk_that_no_node_has_is_dropped_only_if_it_was_collected(cluster):
    here, other, _ = cluster.placed(TEA)
    with pytest.raises(ChunkNotFound):
        await here.mover.ensure_copy(TEA, here.node)
    here.referenced = False
    assert await here.mover.ensure_copy(TEA, here.node) == 0
    assert await here.mover.ensure_copy(TEA, other.node) == 0
    await settle()
    assert here.owed.length() == 0, "the attempt to fetch it queued it again"
    cluster.down.add(cluster.misplaced(TEA).node)
    assert await here.mover.ensure_copy(TEA, here.node) == 0, "a node that never returns would keep it waiting"
    here.referenced = True
    with pytest.raises(PeerError):
        await here.mover.ensure_copy(TEA, here.node)


CHUNKS = [b"chunk %d" % number for number in range(30)]
ADDRESSES = [Address.of(data) for data in CHUNKS]


@pytest.fixture
async def settled():
    """Five nodes, three copies, everything in its place."""
    made = Cluster(nodes=5, copies=3)
    for data in CHUNKS:
        for holder in made.placed(Address.of(data)):
            await holder.store.put(Address.of(data), data)
    yield made
    await made.close()


async def test_a_chunk_moves_to_its_new_holder_and_then_leaves_its_old_one(settled):
    leaving = next(iter(settled.nodes.values()))
    held = sorted(leaving.store.chunks)
    assert held
    settled.change(leaving, state="draining")
    leaving.surplus.release(held, 1)
    assert await leaving.rebalance.step()
    assert sorted(leaving.store.chunks) == held, "the new holders have nothing yet"
    assert "to delete once" in leaving.rebalance.stats.detail
    for node in settled.nodes.values():
        lacking = [one for one in held if node in settled.placed(one) and one not in node.store.chunks]
        await node.requests.accept_missing(lacking, bytes([3] * len(lacking)))
        while await node.rebalance.step():
            pass
        assert not await node.resync.step(), "nothing was short of copies"
    settled.clock.advance(1000.0)
    while leaving.surplus.is_due:
        await leaving.rebalance.step()
    assert leaving.store.chunks == {}
    for address in ADDRESSES:
        assert all(address in holder.store.chunks for holder in settled.placed(address))


async def test_tasks_that_are_not_due_are_counted_but_not_started(settled):
    address = ADDRESSES[0]
    misplaced = settled.misplaced(address)
    await misplaced.store.put(address, CHUNKS[0])
    settled.down.add(settled.placed(address)[0].node)
    misplaced.surplus.release([address], 1)
    assert await misplaced.rebalance.step()
    assert not await misplaced.rebalance.step()
    assert misplaced.rebalance.stats.waiting == 1


async def test_repairs_for_an_unreachable_node_do_not_hold_up_other_chunks(cluster):
    me, *others = cluster.placed(TEA)
    for node in others:
        await node.store.put(TEA, b"tea")
    away = others[0].node
    cluster.down.add(away)
    for number in range(1000):
        me.owed.add(Address.of(b"%d" % number), away)
    await me.requests.accept_missing([TEA], [2])
    for _ in range(3):
        await me.resync.step()
    assert TEA in me.store.chunks
    assert me.owed.length() == 1000
