"""A misplaced copy is deleted only after every proper holder has confirmed its own copy under the same layout."""

import asyncio
from collections.abc import Callable
from unittest.mock import AsyncMock, patch

import pytest

from dfs_core.encoding.peer_messages import MISSING, ChunkChecked, ChunksConfirmed, ConfirmChunks
from dfs_core.errors import PeerUnreachable, StoreError
from dfs_core.limits import CONFIRM_CHUNKS_MAX, RESYNC_BACKOFF_S_MAX, RESYNC_BACKOFF_S_MIN
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address
from dfs_core.replication.workers import resync
from dfs_core.replication.workers.resync import UNRESPONSIVE_S, SurplusCopies
from dfs_core.server import peer_api
from tests.support.virtual_time import settle

from .repair_world import Cluster, nothing_happens

TEA = Address.of(b"tea")


class Bench:
    """Four nodes, three copies: of each chunk one node has none to keep. It is that node's surplus."""

    def __init__(self):
        self.cluster = Cluster(nodes=4, copies=3)
        self.me = self.cluster.misplaced(TEA)
        self.holders = self.cluster.placed(TEA)

    @property
    def surplus(self):
        return self.me.surplus

    async def put(self, nodes):
        for node in nodes:
            await node.store.put(TEA, b"tea")

    async def release(self, as_of=7):
        self.surplus.release([TEA], as_of)
        return await self.surplus.step()

    async def again(self):
        self.cluster.clock.advance(RESYNC_BACKOFF_S_MAX)
        return await self.surplus.step()

    @property
    def kept(self):
        return TEA in self.me.store.chunks


@pytest.fixture
async def bench():
    made = Bench()
    await made.put([made.me, *made.holders])
    yield made
    await made.cluster.close()


SPOILED: dict[str, Callable[[Bench], object]] = {
    "is away": lambda bench: bench.cluster.down.add(bench.holders[1].node),
    "has lost its link": lambda bench: bench.cluster.failing.update(
        {bench.holders[0].node: PeerUnreachable("somewhere", "it broke")}
    ),
    "has chunks to delete first": lambda bench: setattr(bench.holders[1], "behind", True),
    "has an older layout": lambda bench: bench.cluster.change_layout(only=[bench.me, *bench.holders[1:]]),
    "has a newer layout": lambda bench: bench.cluster.change_layout(only=[bench.holders[0]]),
    "answers after a change of the layout": lambda bench: setattr(
        bench.cluster, "before_answer", lambda: bench.cluster.change_layout(only=[bench.me])
    ),
}


@pytest.mark.parametrize("holder", SPOILED)
async def test_a_surplus_copy_is_only_deleted_once_every_holder_confirms_its_own(bench, holder):
    SPOILED[holder](bench)
    assert (await bench.release(), bench.kept) == ([], True)
    bench.cluster.down.clear()
    bench.cluster.failing.clear()
    bench.holders[1].behind, bench.cluster.before_answer = False, lambda: None
    bench.cluster.change_layout()
    assert await bench.surplus.step() == [], "it waits for its turn"
    assert await bench.again() == [TEA]
    assert (bench.kept, bench.surplus.length) == (False, 0)
    assert all(TEA in holder.store.chunks for holder in bench.holders)


@pytest.mark.parametrize(("newest", "as_of"), [(0, 41), (50, 50)], ids=["of the report", "the newest known here"])
async def test_each_holder_reads_its_copy_again_and_answers_for_a_log_index(bench, newest, as_of):
    bench.me.newest = newest
    await bench.release(as_of=41)
    asked = [(node, request) for node, request in bench.cluster.asked if isinstance(request, ConfirmChunks)]
    assert {node for node, _ in asked} == {holder.node for holder in bench.holders}
    assert {(request.revision, request.as_of) for _, request in asked} == {(bench.cluster.layout.revision, as_of)}
    assert [holder.fenced for holder in bench.holders] == [[as_of]] * 3


async def test_a_copy_that_cannot_be_deleted_waits_and_counts_as_kept(bench, monkeypatch):
    with monkeypatch.context() as broken:
        broken.setattr(bench.me.store, "delete", AsyncMock(side_effect=[StoreError("the disk fails"), False]))
        with pytest.raises(StoreError):
            await bench.release()
        assert await bench.surplus.step() == []
    assert await bench.surplus.step() == [], "it waits for its turn"
    assert await bench.again() == [TEA]


async def test_deletion_does_not_wait_for_an_intermittent_holder():
    cluster = Cluster(nodes=5, copies=3)
    laptop = cluster.placed(TEA)[0]
    cluster.change(laptop, away_ms=1)
    me, others = cluster.misplaced(TEA), [each for each in cluster.placed(TEA) if each is not laptop]
    assert len(others) == 3
    for node in (me, *others):
        await node.store.put(TEA, b"tea")
    cluster.down |= {laptop.node, others[0].node}
    me.surplus.release([TEA], 7)
    assert await me.surplus.step() == []
    cluster.down.remove(others[0].node)
    cluster.clock.advance(RESYNC_BACKOFF_S_MAX)
    assert await me.surplus.step() == [TEA]
    await cluster.close()


@pytest.mark.parametrize("damaged", [False, True])
async def test_a_holder_without_an_intact_copy_prevents_the_deletion_and_gets_one(bench, damaged):
    holder = bench.holders[2]
    await holder.store.delete(TEA)
    if damaged:
        holder.store.chunks[TEA] = b"rot"
    assert (await bench.release(), bench.kept) == ([], True)
    assert holder.store.quarantined == [(TEA, b"rot")] * damaged
    assert bench.me.owed_to == [(TEA, holder.node)]
    await bench.put([holder])
    assert await bench.again() == [TEA]


async def copies_left_when_each_of_two_holds_the_other_ones_copy_for_the_one_that_stays():
    """One copy is wanted, there are two. While the answer to the first node is on its way, the layout changes places.

    The holder has confirmed under the older layout and has none to keep under the newer one; it asks the first node,
    which has read it as well.
    """
    cluster = Cluster(nodes=2, copies=1)
    me, (holder,) = cluster.misplaced(TEA), cluster.placed(TEA)
    for node in (me, holder):
        await node.store.put(TEA, b"tea")

    async def the_layout_changes_and_the_holder_releases_its_copy():
        cluster.after_answer = nothing_happens
        cluster.change(holder, state="draining")
        assert cluster.placed(TEA) == [me]
        holder.surplus.release([TEA], 7)
        assert await holder.surplus.step() == [TEA]

    cluster.after_answer = the_layout_changes_and_the_holder_releases_its_copy
    me.surplus.release([TEA], 7)
    await me.surplus.step()
    await cluster.close()
    return sum(TEA in node.store.chunks for node in (me, holder))


async def test_a_layout_change_that_swaps_holders_leaves_a_copy():
    assert await copies_left_when_each_of_two_holds_the_other_ones_copy_for_the_one_that_stays() == 1


@pytest.mark.ablation
async def test_without_checking_the_own_revision_the_last_two_copies_are_deleted(monkeypatch):
    """Ablation: a copy is confirmed and deleted under one layout."""
    monkeypatch.setattr(resync, "check_revision", lambda asked, own: None)
    assert await copies_left_when_each_of_two_holds_the_other_ones_copy_for_the_one_that_stays() == 0


@pytest.mark.ablation
async def test_without_confirmation_the_last_copy_is_deleted(bench, monkeypatch):
    """Ablation: the audit, which says what is surplus, knows what holders reported, not what they have."""
    monkeypatch.setattr(peer_api, "reread_many", AsyncMock(return_value=[ChunkChecked(held=True, damaged=False)]))
    for holder in bench.holders:
        await holder.store.delete(TEA)
    assert await bench.release() == [TEA]
    assert not any(TEA in node.store.chunks for node in bench.cluster.nodes.values())


@pytest.mark.ablation
async def test_without_reading_the_copies_again_the_last_intact_one_is_deleted(bench, monkeypatch):
    """Ablation: a holder that says what it has, and has not re-read it."""

    async def looked_up(store, addresses):
        return [ChunkChecked(held=is_held, damaged=False) for is_held in await store.which(addresses)]

    monkeypatch.setattr(peer_api, "reread_many", looked_up)
    for holder in bench.holders:
        holder.store.chunks[TEA] = b"rot"
    assert await bench.release() == [TEA]
    assert not any(node.store.chunks.get(TEA) == b"tea" for node in bench.cluster.nodes.values())


# Folders with a number of copies of their own: here the chunk needs two instead of three.


def let_catalogs_say(cluster, copies):
    async def said(_):
        return {TEA: copies()}

    for node in cluster.nodes.values():
        node.chunks.target_copies.for_chunks = said


class Chosen(Bench):
    """A holder of the third copy has one too many."""

    def __init__(self):
        super().__init__()
        there = holders(TEA.digest, self.cluster.layout, 2)
        self.me = next(holder for holder in self.holders if holder.node not in there)
        self.holders = [self.cluster.nodes[node] for node in there]
        self.said = 2
        let_catalogs_say(self.cluster, lambda: self.said)

    async def release(self, as_of=7):
        self.surplus.release([TEA], as_of, b"\x02")
        return await self.surplus.step()


@pytest.fixture
async def chosen():
    made = Chosen()
    await made.put([made.me, *made.holders])
    yield made
    await made.cluster.close()


async def test_an_older_report_deletes_nothing_after_the_number_was_raised(chosen):
    chosen.said = 3
    assert await chosen.release() == []
    assert (chosen.kept, chosen.surplus.length) == (True, 0)


async def test_after_the_number_is_lowered_the_remaining_holders_confirm_and_a_pinned_copy_stays(chosen):
    relied = next(node for node in chosen.cluster.nodes.values() if node is not chosen.me).chunks.pins
    relied.pin("store", [TEA])
    assert (await chosen.release(), chosen.kept) == ([], True)
    relied.unpin("store")
    assert await chosen.release() == [TEA]
    assert all(TEA in holder.store.chunks for holder in chosen.holders)


async def copies_left_when_all_delete_what_is_too_many():
    """Of three nodes, each was told that the chunk needs one copy or two, and that it has none to keep then.

    All read their copies for each other before the first one deletes its own.
    """
    cluster = Cluster(nodes=3, copies=3)
    let_catalogs_say(cluster, lambda: 1)
    told: list[SurplusCopies] = []
    for node in cluster.nodes.values():
        await node.store.put(TEA, b"tea")
        for copies in (1, 2):
            if node.node not in resync.holders(TEA.digest, cluster.layout, copies) and node.surplus not in told:
                node.surplus.release([TEA], 7, bytes([copies]))
                told.append(node.surplus)
    cluster.after_answer = lambda: asyncio.sleep(0.01)
    await asyncio.gather(*(surplus.step() for surplus in told))
    await cluster.close()
    return sum(TEA in node.store.chunks for node in cluster.nodes.values())


async def test_nodes_with_different_numbers_leave_a_copy():
    assert await copies_left_when_all_delete_what_is_too_many() > 0


@pytest.mark.ablation
async def test_without_one_order_for_all_numbers_they_delete_the_last_copy(monkeypatch):
    """Ablation: each number has an order of its own."""

    def placed(address, layout, copies=0):
        first, *others = holders(address, layout)
        return (first,) if copies == 1 else tuple(others)

    monkeypatch.setattr(resync, "holders", placed)
    monkeypatch.setattr(peer_api, "holders", placed)
    assert await copies_left_when_all_delete_what_is_too_many() == 0


async def test_a_full_node_that_does_not_respond_blocks_deletion_for_an_hour(chosen):
    (other,) = set(chosen.cluster.nodes) - {chosen.me.node, *(holder.node for holder in chosen.holders)}
    chosen.cluster.down.add(other)
    assert await chosen.release() == []
    assert await chosen.again() == []
    assert chosen.kept
    chosen.cluster.clock.advance(UNRESPONSIVE_S)
    assert await chosen.again() == [TEA]


@pytest.mark.parametrize("what", ["is not surplus any more", "has no references", "is gone already"])
async def test_a_copy_is_forgotten_that(bench, what):
    """Without references, it is left to garbage collection."""
    if what == "is not surplus any more":
        bench.cluster.change(bench.holders[0], state="out")
    elif what == "is gone already":
        await bench.me.store.delete(TEA)
    bench.me.referenced = what != "has no references"
    assert await bench.release() == []
    assert (bench.kept, bench.surplus.length) == (what != "is gone already", 0)


@pytest.mark.parametrize("state", ["out", "removed"])
async def test_with_fewer_holders_than_target_copies_none_is_deleted(bench, state):
    """Two of four nodes are out, and one of them is here again and holds a copy. Or all of them were removed."""
    for node in (bench.me, bench.holders[0]) if state == "out" else bench.cluster.nodes.values():
        bench.cluster.change(node, state=state)
    assert (await bench.release(), bench.kept) == ([], True)


async def test_retries_become_rarer_and_can_be_hurried(bench):
    bench.cluster.down.add(bench.holders[0].node)
    await bench.release()
    clock, waits = bench.cluster.clock, list[float]()
    for _ in range(14):
        began, asked = clock.now(), len(bench.cluster.asked)
        while len(bench.cluster.asked) == asked:
            clock.advance(RESYNC_BACKOFF_S_MIN)
            await bench.surplus.step()
        waits.append(clock.now() - began)
    assert waits[:4] == [1.0, 2.0, 4.0, 8.0]
    assert waits[-1] == RESYNC_BACKOFF_S_MAX
    assert not bench.surplus.is_due
    bench.surplus.retry_now()
    assert bench.surplus.is_due
    assert bench.surplus.oldest_s == clock.now()


async def test_a_request_for_a_copy_being_deleted_waits_and_reports_it_missing(bench, monkeypatch):
    """The copy here goes under one layout while a node that has a newer one asks about it."""
    deleting, may_end = asyncio.Event(), asyncio.Event()
    delete = bench.me.store.delete

    async def slowly(address):
        deleting.set()
        await may_end.wait()
        return await delete(address)

    monkeypatch.setattr(bench.me.store, "delete", slowly)
    released = asyncio.create_task(bench.release())
    await deleting.wait()
    bench.cluster.change(bench.holders[0], state="out")  # the chunk is placed here now
    asker = bench.holders[0]
    request = ConfirmChunks(TEA.digest, bench.cluster.layout.revision)
    answer = asyncio.create_task(bench.cluster.ask(asker.node, bench.me.node, request))
    await settle()
    assert not answer.done()
    may_end.set()
    assert await released == [TEA]
    assert await answer == ChunksConfirmed(bytes([MISSING]))


async def test_tasks_beyond_the_limit_are_left_for_later(bench, monkeypatch):
    monkeypatch.setattr(resync, "KNOWN_MAX", 2)
    bench.surplus.release([Address.of(bytes([number])) for number in range(5)], 1)
    assert bench.surplus.length == 2


class Drain:
    """A node with many small chunks is drained, and the only other node has its copies already."""

    def __init__(self):
        self.cluster = Cluster(nodes=2, copies=1)
        self.node, self.holder = self.cluster.nodes.values()
        self.cluster.change(self.node, state="draining")
        self.contents = {Address.of(b"%d" % number): b"%d" % number for number in range(2 * resync.DELETE_CHUNKS)}
        for each in (self.node, self.holder):
            each.store.chunks |= self.contents

    async def run(self):
        self.node.surplus.release([*self.contents], 0)
        while await self.node.rebalance.step():
            pass


@pytest.fixture
async def drain(monkeypatch):
    made = Drain()
    monkeypatch.setattr(made.node.store, "which_packed", AsyncMock(side_effect=lambda some: [True] * len(some)))
    yield made
    await made.cluster.close()


async def test_small_copies_are_confirmed_and_deleted_in_batches(drain):
    store = drain.holder.store
    reads = {name: AsyncMock(wraps=getattr(store, name)) for name in ("has", "which", "get", "get_many")}
    with (
        patch.multiple(store, **reads),
        patch.object(drain.node.store, "delete_many", wraps=drain.node.store.delete_many) as deletions,
    ):
        await drain.run()
    assert (drain.node.store.chunks, deletions.await_count) == ({}, 2)
    assert sum(read.await_count for read in reads.values()) <= 2 * len(drain.contents) / CONFIRM_CHUNKS_MAX


async def test_a_batch_confirms_only_the_copies_that_it_has_read_intact(drain):
    """A store reads no large chunk in a batch."""
    store, get_many = drain.holder.store, drain.holder.store.get_many
    missing, damaged, large_damaged, large = list(drain.contents)[10:14]
    del store.chunks[missing]
    store.chunks[damaged] = store.chunks[large_damaged] = b"rot"

    async def without_large(addresses, size_max):
        found = zip(addresses, await get_many(addresses, size_max), strict=True)
        return [None if address in (large, large_damaged) else data for address, data in found]

    with patch.object(store, "get_many", without_large):
        await drain.run()
    assert drain.node.store.chunks.keys() == {missing, damaged, large_damaged}
    assert drain.holder.damaged == [damaged, large_damaged]


async def test_a_copy_that_is_readable_but_cannot_be_made_durable_is_not_confirmed(drain):
    with patch.multiple(
        drain.holder.store,
        has=AsyncMock(return_value=False),
        which=AsyncMock(side_effect=lambda some: [False] * len(some)),
        settle=AsyncMock(side_effect=StoreError("the disk fails")),
    ):
        await drain.run()
    assert drain.node.store.chunks == drain.contents


async def test_a_holder_confirms_nothing_if_its_layout_changes_while_it_reads(drain):
    which = drain.holder.store.which

    async def overtaken(addresses):
        drain.cluster.change_layout(only=[drain.holder])
        return await which(addresses)

    with patch.object(drain.holder.store, "which", overtaken):
        await drain.run()
    assert drain.node.store.chunks == drain.contents
