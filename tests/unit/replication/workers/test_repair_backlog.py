"""How the leader hands out repair work: on request, a few partitions at a time, the most endangered chunks first."""

from itertools import pairwise

import pytest

from dfs_core.encoding.peer_messages import SURPLUS, AskInventory, AskRepairs, OweChunks
from dfs_core.errors import NotLeader, StaleLayout
from dfs_core.model.ids import Address
from dfs_core.replication.workers import repair_backlog
from dfs_core.replication.workers.audit import SETTLE_S
from dfs_core.replication.workers.repair_backlog import AGAIN_S

from ..audit_world import AuditWorld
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


async def test_a_node_of_an_older_release_is_sent_the_addresses(world, monkeypatch):
    monkeypatch.setattr(repair_backlog, "OWE_CHUNKS_MAX", 16)
    world.shelves[EMPTY].is_old = True
    await world.rest(AGAIN_S - 1)
    assert world.shelves[EMPTY].owed == addresses(world, ONCE) + addresses(world, TWICE)
    copies = [request.copies for request in world.asked if isinstance(request, OweChunks)]
    assert copies == [bytes([1] * 6), bytes([2] * 16), bytes([2] * 4)]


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
