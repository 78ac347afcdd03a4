"""How the leader hands out repair work: on request, a few partitions at a time, the most endangered chunks first."""

from contextlib import suppress
from itertools import pairwise

import pytest

from dfs_core.encoding.peer_messages import SURPLUS, AskInventory, AskRepairs
from dfs_core.errors import NotLeader, StaleLayout
from dfs_core.model.audit.surplus_copies import GracePeriod
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address
from dfs_core.replication.workers import repair_backlog
from dfs_core.replication.workers.advised_changes import STALLED_S
from dfs_core.replication.workers.audit import SETTLE_S
from dfs_core.replication.workers.repair_backlog import AGAIN_S

from ..audit_world import ME, AuditWorld
from ..chunk_world import node_id

EMPTY, OTHER = node_id(2), node_id(3)
TWICE, ONCE = range(20), range(20, 26)  # the chunks with two copies, and those with one


@pytest.fixture
async def world():
    world = AuditWorld(3)
    await world.count()
    await world.store(*TWICE, lacking=[EMPTY])
    await world.store(*ONCE, lacking=[EMPTY, OTHER])
    for shelf in world.shelves.values():
        shelf.is_paused = True
    await world.rest(SETTLE_S + 2)
    return world


def addresses(world, numbers):
    return sorted(map(world.address, numbers))


async def test_a_repair_that_waits_is_announced_once_and_not_checked_again(world):
    assert (world.shelves[EMPTY].backlog, world.shelves[OTHER].backlog) == ({1: 6, 2: 20}, {1: 6})
    world.asked.clear()
    questions = world.catalog.questions
    await world.rest(100)
    assert {type(request) for request in world.asked} == {AskInventory}
    assert world.catalog.questions == questions


async def test_the_most_endangered_chunks_come_first_in_small_batches_and_the_backlog_shrinks(world, monkeypatch):
    monkeypatch.setattr(repair_backlog, "BATCH_PARTITIONS", 4)
    batches = [await world.request(EMPTY) for _ in range(8)]
    assert [len(batch) for batch in batches] == [4, 2, 4, 4, 4, 5, 3, 0], "two chunks share a partition"
    assert sorted(batches[0] + batches[1]) == addresses(world, ONCE)
    for address in batches[0]:
        await world.put(EMPTY, address)
    await world.rest(SETTLE_S + 2)
    assert world.shelves[EMPTY].backlog == {1: 2, 2: 20}


async def test_a_large_partition_is_handed_out_in_parts(world, monkeypatch):
    monkeypatch.setattr(repair_backlog, "REPAIRS_LISTED_MAX", 4)
    crowd = [world.address(0).digest[:2] + bytes([number]) * 30 for number in range(9)]
    for digest in crowd:
        world.catalog.references[digest] = 10
        await world.put(OTHER, Address(digest))
    world.catalog.touched.add(world.address(0).partition)
    await world.rest(SETTLE_S + 2)
    batches = [await world.request(EMPTY, 1, 1) for _ in range(6)]
    assert max(map(len, batches)) == 4
    found = sorted(address.digest for batch in batches for address in batch)
    assert found == sorted([*crowd, *(address.digest for address in addresses(world, ONCE))])


async def test_work_that_is_not_done_is_repeated_ever_more_rarely_and_holds_up_no_other(world):
    assert await world.request(EMPTY) == addresses(world, ONCE)
    world.clock.advance(AGAIN_S)
    assert await world.request(EMPTY, is_idle=True) == addresses(world, TWICE)
    assert await world.request(EMPTY) == [], "a node that has other work gets no repeat"
    times = []
    for second in range(60):
        times += [second] * bool(await world.request(EMPTY, 1, 1, is_idle=True))
        world.clock.advance(1.0)
    assert [later - earlier for earlier, later in pairwise(times)] == [2 * AGAIN_S, 4 * AGAIN_S]
    assert await world.request(EMPTY, is_idle=True, again=True) == addresses(world, ONCE)


async def test_a_restarted_node_gets_its_work_again(world):
    assert await world.request(EMPTY) == addresses(world, ONCE)
    world.restart(EMPTY)
    await world.shelves[EMPTY].count()
    await world.rest(SETTLE_S + 2)
    assert sorted(world.shelves[EMPTY].owed) == addresses(world, [*TWICE, *ONCE])


async def test_a_surplus_copy_comes_with_the_target_number_of_its_chunk(world):
    world.backlog.has_folder_copies = lambda: True
    await world.store(77)
    world.catalog.copies[world.address(77).digest] = 2
    await world.rest(SETTLE_S + 2)
    (node,) = [node for node, shelf in world.shelves.items() if SURPLUS in shelf.backlog]
    listed = await world.audit.repairs_for(node, AskRepairs(world.members.revision, SURPLUS, SURPLUS))
    assert (listed.addresses, listed.copies) == (world.address(77).digest, b"\x02")


async def test_only_the_leader_hands_out_work_and_only_under_its_layout(world):
    with pytest.raises(StaleLayout):
        await world.audit.repairs_for(EMPTY, AskRepairs(world.members.revision + 1, 0, 2))
    world.leads = False
    with pytest.raises(NotLeader):
        await world.request(EMPTY)


async def test_work_is_handed_out_without_another_check_as_far_as_the_limit_of_memory_allows(world, monkeypatch):
    questions = world.catalog.questions
    assert await world.request(OTHER) == addresses(world, ONCE) and world.catalog.questions == questions

    monkeypatch.setattr(repair_backlog, "KEPT_MAX", 8)
    monkeypatch.setattr(repair_backlog, "REPAIRS_LISTED_MAX", 2)
    world.term += 1
    await world.rest()
    for node, lacking in ((EMPTY, [*ONCE, *TWICE]), (OTHER, ONCE)):
        fetched = []
        while batch := await world.request(node):
            assert world.backlog.kept <= 8 + 3 * 2, "and one batch for each node and priority"
            fetched += batch
        assert sorted(fetched) == addresses(world, lacking)
        for address in fetched:
            await world.put(node, address)
        await world.rest()
    assert world.backlog.kept == 0


def neighbors(world, count):
    """Return addresses in one partition that have the same holders."""
    return [Address(world.address(77).digest[:8] + bytes([number]) * 24) for number in range(count)]


async def add_neighbors(world, count, nodes):
    for address in neighbors(world, count):
        world.catalog.references[address.digest] = 10
        world.catalog.touched.add(address.partition)
        for node in nodes:
            await world.put(node, address)


async def test_a_partition_is_checked_again_when_its_busy_nodes_are_done_or_have_stalled(world):
    first, second = neighbors(world, 2)
    await add_neighbors(world, 2, [ME])
    await world.rest(SETTLE_S + 2)
    assert first in await world.request(EMPTY) and first in await world.request(OTHER)
    questions = world.catalog.questions
    for node, address in ((EMPTY, first), (OTHER, first), (EMPTY, second)):
        await world.put(node, address)
        await world.rest(SETTLE_S + 1)
    assert world.catalog.questions == questions
    assert world.shelves[EMPTY].backlog == {1: 6, 2: 20}, "its own work is known to be done"
    await world.rest(STALLED_S)
    assert world.audit.totals().by_copies == {1: 6, 2: 21, 3: 1}


async def test_a_partition_is_checked_again_when_a_node_stops_halfway(world):
    await add_neighbors(world, 2, [ME, OTHER])
    await world.rest(SETTLE_S + 2)
    await world.put(EMPTY, neighbors(world, 1)[0])
    await world.rest(STALLED_S + 1)
    assert world.audit.totals().by_copies == {1: 6, 2: 21, 3: 1}


async def test_a_copy_that_is_lost_during_a_repair_counts_as_missing_immediately(world):
    first, second = neighbors(world, 2)
    await add_neighbors(world, 2, [ME])
    await world.put(EMPTY, first)
    await world.rest(SETTLE_S + 2)
    await world.request(OTHER)
    await world.shelves[EMPTY].store.delete(first)
    await world.put(EMPTY, second)  # it has the number of chunks that it had
    await world.rest(SETTLE_S + 1)
    found = await world.audit.under_replicated()
    assert (found[first.digest], found[second.digest]) == (1, 2)


class Surplus:
    """A chunk with a surplus copy on `stray`, which the audit has found, and changes after which it has to stay."""

    def __init__(self, world):
        self.world, self.address = world, neighbors(world, 1)[0]
        self.holder = next(node for node in holders(self.address.digest, world.layout) if node != ME)
        (self.stray,) = set(world.nodes).difference(holders(self.address.digest, world.layout))

    async def nothing_changes(self):
        pass

    async def the_chunk_is_no_longer_referenced(self):
        del self.world.catalog.references[self.address.digest]
        self.world.catalog.touched.add(self.address.partition)

    async def its_folder_gets_more_copies(self):
        self.world.catalog.copies[self.address.digest] = 4
        self.world.catalog.touched.add(self.address.partition)

    async def a_holder_loses_its_copy(self):
        await self.world.shelves[self.holder].store.delete(self.address)
        await self.world.rest()

    async def a_holder_loses_its_copy_while_it_fetches_others(self):
        await add_neighbors(self.world, 4, set(self.world.nodes) - {self.holder, self.stray})
        await self.world.rest(SETTLE_S + 2)
        for address in neighbors(self.world, 3)[1:]:
            await self.world.put(self.holder, address)
        await self.a_holder_loses_its_copy()

    async def a_holder_restarts_with_an_empty_disk(self):
        self.world.restart(self.holder)
        await self.world.shelves[self.holder].count()
        await self.world.rest()

    async def a_holder_goes_offline(self):
        self.world.down.add(self.holder)
        await self.world.rest()

    async def the_layout_makes_the_node_a_holder(self):
        self.world.set_states(**{f"n{self.world.nodes.index(self.holder) + 1}": "draining"})

    async def a_grace_period_begins(self):
        self.world.grace = GracePeriod(frozenset([self.holder]), frozenset(self.world.nodes))

    async def another_node_leads(self):
        self.world.leads = False

    async def another_node_has_led_meanwhile(self):
        self.world.term += 2


async def surplus_that_was_found():
    world = AuditWorld(4)
    await world.count()
    await add_neighbors(world, 1, world.nodes)
    surplus = Surplus(world)
    for shelf in world.shelves.values():
        shelf.is_paused = True
    await world.rest(SETTLE_S + 2)
    assert world.shelves[surplus.stray].backlog == {SURPLUS: 1}
    return surplus


async def released(surplus, revision):
    with suppress(NotLeader, StaleLayout):
        listed = await surplus.world.audit.repairs_for(surplus.stray, AskRepairs(revision, SURPLUS, SURPLUS))
        return listed.addresses
    return b""


@pytest.mark.parametrize("change", [name for name in vars(Surplus) if not name.startswith("_")])
async def test_advice_that_has_become_stale_releases_no_copy(change):
    surplus = await surplus_that_was_found()
    revision = surplus.world.members.revision
    await getattr(surplus, change)()
    assert await released(surplus, revision) == (surplus.address.digest if change == "nothing_changes" else b"")


@pytest.mark.parametrize("change", ["its_folder_gets_more_copies", "a_grace_period_begins", "another_node_leads"])
async def test_advice_that_becomes_stale_during_the_check_releases_no_copy(change, monkeypatch):
    surplus = await surplus_that_was_found()
    world, list_partition = surplus.world, surplus.world.reports.list_partition

    async def list_late(*arguments):
        await getattr(surplus, change)()
        return await list_partition(*arguments)

    monkeypatch.setattr(world.reports, "list_partition", list_late)
    world.catalog.touched.add(surplus.address.partition)
    assert await released(surplus, world.members.revision) == b""
