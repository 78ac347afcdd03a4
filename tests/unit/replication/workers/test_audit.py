"""The leader's audit: counts, the work that it hands out, and repair progress."""

import pytest

from dfs_core.encoding.admin_messages import Repair
from dfs_core.encoding.peer_messages import AskBucket, AskInventory, RepairsDue
from dfs_core.errors import PeerUnreachable, Refused
from dfs_core.model.audit.health import OUTDATED_S
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.replication.workers import audit, sole_copy_search
from dfs_core.replication.workers.audit import AWAIT_S, COUNTING_S, SETTLE_S, SETTLE_S_MAX, RepairProgress
from dfs_core.replication.workers.repair_backlog import AGAIN_S

from ..audit_world import ME, AuditWorld

MANY = range(50)


@pytest.fixture
async def world():
    world = AuditWorld()
    await world.count()
    await world.store(*MANY)
    return world


async def test_without_differences_each_node_gets_only_one_small_request_a_second(world):
    await world.rest(5)
    totals = world.audit.totals()
    assert (totals.chunks, totals.by_copies, totals.under_chunks, totals.left, totals.uncounted_partitions) == (
        50,
        {3: 50},
        0,
        0,
        0,
    )
    assert {type(request) for request in world.asked} == {AskInventory, RepairsDue}
    assert await world.audit.under_replicated() == {} and world.audit.orphans(10) == []
    world.asked.clear()
    questions = world.catalog.questions
    await world.rest(10)
    assert len(world.asked) == 10 * 3
    assert world.catalog.questions == questions
    assert len(world.audits) >= 15


async def test_a_missing_copy_is_reported_to_the_node_that_lacks_it_and_again_if_it_does_not_act(world):
    """It may have dropped what it was told, as its catalog had not come as far."""
    lacking = world.placed(77)[0]
    await world.rest()
    await world.store(77, lacking=[lacking])
    await world.rest(SETTLE_S + 2)
    assert world.shelves[lacking].owed == [world.address(77)]
    assert world.audit.totals().under_chunks == 1
    await world.rest(AGAIN_S)
    assert world.shelves[lacking].owed == [world.address(77)] * 2
    assert await world.audit.under_replicated() == {world.address(77).digest: 2}
    totals = world.audit.totals()
    assert (totals.under_chunks, totals.left, totals.left_bytes) == (1, 1, 10)


async def test_the_last_copy_of_an_upload_does_not_count_as_missing_if_it_follows_at_once(world):
    await world.rest()
    late = world.placed(77)[0]
    await world.store(77, lacking=[late])
    await world.rest(1)
    await world.put(late, world.address(77))
    for _ in range(5):
        assert world.audit.totals().under_chunks == 0
        await world.rest(1)
    assert world.audit.totals().by_copies == {3: 51}


async def upload_into_one_partition(world, numbers):
    """Store a chunk each second, whose copies arrive a second before its commit."""
    start = world.address(77).digest[:2]
    world.address = lambda number: Address(start + number.to_bytes(30))
    for number in numbers:
        for node in world.placed(number):
            await world.put(node, world.address(number))
        await world.rest(1)
        await world.store(number)


async def test_the_lists_of_a_partition_are_not_compared_while_an_upload_changes_it(world):
    await world.rest(5)
    await upload_into_one_partition(world, range(40))
    assert world.audit.totals().chunks > 80 and world.audit.totals().behind_s <= SETTLE_S_MAX
    await world.rest(SETTLE_S + 2)
    assert world.audit.totals().by_copies == {3: 90}
    assert not [request for request in world.asked if isinstance(request, AskBucket)]


async def test_an_audit_that_is_late_catches_up_with_an_upload_without_lists(world):
    await world.rest(5)
    await upload_into_one_partition(world, range(2))
    world.clock.advance(OUTDATED_S)
    await upload_into_one_partition(world, range(2, 12))
    assert world.audit.totals().behind_s <= SETTLE_S_MAX
    assert not [request for request in world.asked if isinstance(request, AskBucket)]


@pytest.mark.parametrize("seconds_before", range(8))
@pytest.mark.parametrize("fault", ["missing copy", "lost copy", "orphan"])
async def test_an_endless_upload_hides_no_fault(world, fault, seconds_before):
    await world.rest(5)
    await upload_into_one_partition(world, range(seconds_before + 1))
    if fault == "missing copy":
        await world.store(77, lacking=world.placed(77)[:1])
    elif fault == "lost copy":
        await world.shelves[world.placed(0)[0]].store.delete(world.address(0))
    else:
        await world.put(ME, world.address(77))
    await upload_into_one_partition(world, range(100, 100 + int(SETTLE_S + 2 * SETTLE_S_MAX)))
    if fault == "orphan":
        assert (world.address(77), 10) in world.audit.orphans(10)
    else:
        assert world.audit.totals().under_chunks == 1


async def commit_without_applying(world, number):
    """Put a chunk on its nodes, while the leader's catalog is behind its log."""
    world.commit_index += 1
    await world.rest(SETTLE_S)
    for node in world.placed(number):
        await world.put(node, world.address(number))
    await world.rest(2 * SETTLE_S_MAX)


async def test_no_lists_are_compared_until_the_catalog_has_caught_up_with_the_log(world):
    await world.rest(5)
    await commit_without_applying(world, 77)
    assert world.audit.totals().behind_s > SETTLE_S_MAX
    await world.store(77)
    world.applied_index = world.commit_index
    await world.rest(SETTLE_S + 2)
    assert world.audit.totals().by_copies == {3: 51}
    assert not [request for request in world.asked if isinstance(request, AskBucket)]


async def test_orphans_are_found_while_a_full_disk_holds_up_the_catalog(world):
    await world.rest(5)
    world.waits_for_space = True
    await commit_without_applying(world, 77)
    assert world.audit.orphans(10) == [(world.address(77), 10)]


async def test_copies_that_a_higher_number_adds_count_as_missing_immediately(world):
    await world.rest(5)
    raised = world.address(1)
    world.backlog.has_folder_copies = lambda: True
    world.catalog.copies[raised.digest] = 4
    world.catalog.touched.add(raised.partition)
    await world.rest(SETTLE_S + 1)
    assert world.audit.totals().by_shortfall == {(3, 4): 1}


async def test_a_copy_that_a_returning_node_lacks_counts_as_missing_immediately(world):
    await world.rest()
    away = next(node for node in world.placed(77) if node != ME)
    world.down.add(away)
    await world.rest(2)
    await world.store(77, lacking=[away])
    world.down.clear()
    await world.rest(SETTLE_S + 1)
    assert await world.audit.under_replicated() == {world.address(77).digest: 2}


async def test_a_surplus_copy_that_returns_is_released_again(world):
    """As one that was on its way, from somebody who had not read the newest layout: simulated seed 18."""
    await world.store(77)
    stray = next(node for node in world.nodes if node not in world.placed(77))
    for _ in range(2):
        await world.put(stray, world.address(77))
        await world.rest(SETTLE_S + 2)
        await world.shelves[stray].store.delete(world.address(77))
    assert world.shelves[stray].released == [world.address(77)]
    await world.put(stray, world.address(77))
    await world.rest(AGAIN_S)
    assert world.shelves[stray].released == [world.address(77)] * 2


async def test_the_copies_of_a_lost_node_are_replaced_once_it_is_out(world, monkeypatch):
    await world.rest()
    *others, lost = world.nodes
    away = len(world.shelves[lost].bare.chunks)
    for down, found in (({lost}, {3: 50 - away, 2: away}), (set(), {3: 50})):
        world.down = down
        await world.rest(5)
        assert world.audit.totals().by_copies == found
        assert (lost in world.audit.counted_nodes()) == (not down)
    assert not any(shelf.owed for shelf in world.shelves.values())

    await world.store(*range(100, 110))
    await world.rest(SETTLE_S + 1)
    held = set(world.shelves[lost].bare.chunks)
    await world.put(others[1], world.address(999))  # this bucket differs from what it was
    world.down = {lost}
    world.set_states(n4="out")
    await world.rest(SETTLE_S + 1)
    owed = [(node, address) for node in others for address in world.shelves[node].owed]
    assert {address for _, address in owed} == held
    assert world.audit.totals().left == len(owed) == len(held)
    assert [address for address, _ in world.audit.orphans(10)] == [world.address(999)]
    lists = {request.bucket for request in world.asked if isinstance(request, AskBucket)}
    assert lists == {world.address(999).partition}, "the others are known without asking"

    for node, address in owed[::2]:
        await world.put(node, address)
    with monkeypatch.context() as slow:  # the audit falls behind the repair
        slow.setattr("dfs_core.replication.workers.audit.STEP_RUNS", 1)
        world.clock.advance(1.0)
        await world.audit.step()
    assert world.audit.totals().left == world.audit.totals().under_chunks
    await world.rest(1)
    assert 0 < world.audit.totals().left < len(owed)
    for node, address in owed:
        await world.put(node, address)
    await world.rest(2)
    assert (world.audit.totals().left, world.audit.totals().by_copies) == (0, {3: 60})


async def test_a_surplus_copy_is_released_and_an_orphan_only_reported(world):
    number = next(number for number in MANY if ME in world.placed(number))
    (elsewhere,) = set(world.nodes) - set(world.placed(number))
    shelf = world.shelves[elsewhere]
    await world.put(elsewhere, world.address(number))
    await world.put(elsewhere, world.address(999))
    await world.rest(SETTLE_S + 2)
    assert shelf.released == [world.address(number)]
    assert world.audit.orphans(10) == world.audit.orphans(1) == [(world.address(999), 10)]
    totals = world.audit.totals()
    assert (totals.surplus, totals.orphan_chunks, totals.orphan_bytes) == (1, 1, 10)


async def test_a_draining_node_is_emptied_with_visible_progress(world):
    node = world.nodes[3]
    await world.put(node, world.address(999))  # garbage does not hold up a drain
    world.set_states(n4="draining")
    assert world.audit.held_by(node) == -1, "nobody knows yet"
    await world.rest()
    at_first = len(world.shelves[node].bare.chunks) - 1
    assert world.audit.held_by(node) == at_first > 0
    assert world.audit.totals().under_chunks == 0, "its copies still count"
    assert world.shelves[node].released == []
    for other in world.nodes[:3]:
        for address in list(world.shelves[other].owed):
            await world.put(other, address)
    await world.rest(3)
    assert len(world.shelves[node].released) == at_first
    for address in world.shelves[node].released:
        await world.shelves[node].store.delete(address)
    await world.rest(3)
    assert world.audit.held_by(node) == 0


async def test_chunks_held_only_by_the_given_nodes_are_named(world):
    """The answer is about this moment, whatever the audit has counted so far."""
    assert await world.audit.only_on(world.nodes[:2], 10) == []
    await world.rest()
    here = next(number for number in MANY if ME in world.placed(number))
    going = set(world.placed(here))
    only = await world.audit.only_on(going, 100)
    assert only == sorted(world.address(number) for number in MANY if set(world.placed(number)) == going)
    assert await world.audit.only_on(going, 1) == only[:1]
    (stays,) = set(world.nodes) - going
    await world.put(stays, world.address(here))
    assert world.address(here) not in await world.audit.only_on(going, 100), "it was just imported"
    world.down.add(stays)
    assert len(await world.audit.only_on(going, 100)) == len(MANY), "the node has just failed"
    await world.rest(2)
    world.down.clear()
    assert await world.audit.only_on(going, 100) == [each for each in only if each != world.address(here)]
    world.mute.add(stays)
    with pytest.raises(PeerUnreachable):
        await world.audit.only_on(going, 100)


async def test_only_the_leader_audits_and_a_new_one_starts_again(world):
    await world.rest()
    world.leads = False
    world.asked.clear()
    await world.rest(3)
    assert world.asked == []
    world.leads, world.term = True, 4
    await world.rest()
    assert world.audit.totals().by_copies == {3: 50}
    assert sum(isinstance(request, AskInventory) and request.nonce == b"" for request in world.asked) == 3


async def test_an_absence_an_election_and_a_removal_read_no_references_and_request_no_lists(world):
    for number in range(10):  # deleted, and in their grace period
        world.catalog.unreferenced[world.address(number).digest] = 10
        del world.catalog.references[world.address(number).digest]
    away = world.nodes[3]
    only_two = {world.address(number).digest: 2 for number in MANY[10:] if away in world.placed(number)}
    for down, term in ((set(), 3), ({away}, 3), (set(), 3), ({away}, 4)):
        world.down, world.term = down, term
        await world.rest(2)
        totals = world.audit.totals()
        assert (totals.chunks, totals.orphan_chunks, totals.under_chunks) == (40, 10, len(only_two) * len(down))
    assert await world.audit.only_on([away], 10) == []
    assert world.catalog.questions == 0 and not any(isinstance(request, AskBucket) for request in world.asked)
    assert await world.audit.under_replicated() == only_two


async def test_during_a_repair_a_removal_reads_only_the_partitions_that_have_changed(world):
    dead = world.nodes[3]
    world.down = {dead}
    world.set_states(n4="out")
    for node in world.nodes[:3]:  # each of them lacks something in every partition
        world.shelves[node].is_paused = True
        for number in MANY:
            await world.put(node, Address(world.address(number).digest[:2] + node.digest[:30]))
    await world.rest(SETTLE_S + 2)
    world.catalog.questions = 0
    assert await world.audit.only_on([dead], 10) == [] and world.catalog.questions == 0
    for node in world.nodes[:3]:
        await world.shelves[node].store.delete(world.address(7))
    assert await world.audit.only_on([dead], 10) == [world.address(7)] and world.catalog.questions == 1


async def test_a_long_search_reports_its_progress_and_continues(world, monkeypatch):
    going = world.nodes[1:]
    expected = await world.audit.only_on(going, 100)
    monkeypatch.setattr(sole_copy_search, "SEARCH_S", 0)
    monkeypatch.setattr(audit, "STEP_RUNS", 1)
    for _ in expected[1:]:
        with pytest.raises(Refused, match="of 4,096 partitions are done"):
            await world.audit.only_on(going, 100)
    assert await world.audit.only_on(going, 100) == expected


async def test_a_summary_that_contradicts_the_references_is_rebuilt(world, monkeypatch):
    page = world.catalog.page(range(PARTITION_COUNT), world.layout)
    monkeypatch.setattr(world.catalog, "page", lambda due, _: page._replace(partitions=due))
    await world.store(77)
    await world.rest()
    assert world.audit.totals().by_copies == {3: 51} and world.catalog.distrusted == [world.address(77).partition]


async def test_partitions_are_unknown_while_a_node_counts_them_however_long_that_takes(world):
    world.down = set(world.nodes[1:])
    await world.rest(2)
    assert world.audit.totals().absent > 0
    for node in world.nodes[1:]:
        held = world.restart(node)
        world.shelves[node].bare.chunks = held
    world.down = set()
    await world.rest()
    for partition in range(3):
        for shelf in list(world.shelves.values())[1:]:
            await shelf.inventory.count(shelf.bare, partition)
        world.clock.advance(COUNTING_S / 2)
        await world.rest(2)
        totals = world.audit.totals()
        assert (totals.uncounted_partitions, totals.under_chunks, totals.behind_s) == (4095 - partition, 0, 0)
    await world.count()
    await world.rest()
    assert (world.audit.totals().by_copies, world.audit.has_results) == ({3: 50}, True)


async def test_a_restarted_node_that_counts_nothing_is_given_up_and_one_that_lacks_chunks_is_notified(
    world, monkeypatch
):
    monkeypatch.setattr(audit, "COUNTING_S", AWAIT_S)
    node = world.nodes[2]
    held = world.restart(node)
    world.shelves[node].bare.chunks = held
    await world.rest(AWAIT_S - 1)
    assert world.audit.totals().uncounted_partitions == PARTITION_COUNT
    await world.rest(3)
    assert world.audit.totals().uncounted_partitions == 0
    assert world.audit.totals().by_copies == {3: 50 - len(held), 2: len(held)}
    assert world.shelves[node].owed == []
    await world.shelves[node].count()
    await world.rest(4)
    assert world.audit.totals().by_copies == {3: 50}

    world.restart(node)
    await world.shelves[node].count()
    await world.rest(SETTLE_S + 2)
    assert sorted(world.shelves[node].owed) == sorted(held)


async def test_a_partition_whose_list_request_fails_is_checked_again(world):
    await world.rest()
    lacking = next(node for node in world.placed(77) if node != ME)
    world.mute.add(lacking)
    await world.store(77, lacking=[lacking])
    same = next(address for address in world.shelves[lacking].bare.chunks)
    await world.shelves[lacking].store.delete(same)
    await world.rest(6)
    assert world.shelves[lacking].owed == []
    world.mute.clear()
    await world.rest(3)
    assert sorted(world.shelves[lacking].owed) == sorted([same, world.address(77)])


async def test_a_node_that_cannot_list_its_chunks_stops_counting_and_old_results_show_their_age(world):
    await world.rest()
    lacking = next(node for node in world.placed(77) if node != ME)
    world.mute.add(lacking)
    await world.store(77, lacking=[lacking])
    await world.rest(6)
    assert world.audit.totals().chunks == 50 and world.audit.totals().behind_s >= 3
    await world.rest(10)
    totals = world.audit.totals()
    assert (totals.chunks, totals.lost, totals.behind_s) == (51, 0, 0) and lacking not in world.audit.counted_nodes()
    world.mute.clear()
    await world.rest(audit.RELIST_S)
    assert set(world.shelves[lacking].owed) == {world.address(77)}


async def test_a_leader_that_is_deposed_during_a_step_reports_nothing(world, monkeypatch):
    def deposed() -> dict[str, int]:
        world.leads, world.term = False, world.term + 1
        return {}

    await world.rest()
    world.audits.clear()
    monkeypatch.setattr(world.catalog, "copies_in_use", deposed)
    await world.rest(2)
    assert world.audits == []


async def test_a_step_checks_a_limited_number_of_chunks_and_at_least_one_partition(world, monkeypatch):
    monkeypatch.setattr(audit, "STEP_CHUNKS", 5)
    same_bucket = [world.address(0).digest[:2] + bytes([number]) * 30 for number in range(1, 20)]
    world.catalog.references |= dict.fromkeys([*same_bucket, *(world.address(100 + n).digest for n in MANY)], 10)
    world.clock.advance(1.0)
    steps = 1
    while await world.audit.step():
        steps += 1
    assert 9 <= steps <= 60
    assert world.audit.totals().chunks == 100 + 19


async def test_a_first_count_that_began_without_a_node_reports_no_chunk_of_it_as_unreachable(world, monkeypatch):
    """As after a restore. In a large cluster, the count takes minutes to come back to its first partitions."""
    page = world.catalog.page
    monkeypatch.setattr(world.catalog, "page", lambda due, layout: page(due[: PARTITION_COUNT // 4], layout))
    world.down = set(world.nodes) - {ME}
    while not world.audit.totals().absent:
        assert await world.audit.step()
    world.down = set()
    world.clock.advance(1.0)
    await world.audit.step()
    totals = world.audit.totals()
    assert (totals.absent, totals.uncounted_partitions > 0) == (0, True)
    await world.rest(5)
    assert world.audit.has_results and world.audit.totals().by_copies == {3: 50}


async def test_details_are_limited_in_number_but_counts_are_complete(world, monkeypatch):
    monkeypatch.setattr(audit, "ITEMS_MAX", 10)
    for node in world.nodes[1:]:
        world.shelves[node].bare.chunks.clear()
        await world.shelves[node].count()
        for bucket in range(PARTITION_COUNT):
            await world.shelves[node].inventory.count(world.shelves[node].bare, bucket)
    await world.rest(3)
    totals = world.audit.totals()
    assert totals.under_chunks == 50
    assert 20 <= len(await world.audit.under_replicated()) <= 30
    assert len(world.audit.lost()) == 10, "those without any copy have room of their own"
    for number in MANY:
        for node in world.placed(number):
            await world.put(node, world.address(number))
    await world.rest(5)
    assert world.audit.totals().by_copies == {3: 50} and await world.audit.under_replicated() == {}


async def test_lists_are_requested_in_several_steps(world, monkeypatch):
    monkeypatch.setattr(audit, "STEP_LISTS", 2)
    await world.rest()
    for number in range(100, 110):
        await world.put(world.nodes[1], world.address(number))
    world.asked.clear()
    await world.rest(SETTLE_S + 2)
    assert sum(isinstance(request, AskBucket) for request in world.asked) == 10
    assert len(world.audit.orphans(100)) == 10
    first = world.audit.orphans(4)
    assert first + world.audit.orphans(100, first[-1][0]) == world.audit.orphans(100)


async def test_a_leader_that_needs_many_lists_does_not_read_the_same_references_in_each_step(world, monkeypatch):
    """A leader that is elected during a drain does not know where the chunks were before."""
    monkeypatch.setattr(audit, "STEP_LISTS", 2)
    referenced, rows = world.catalog.referenced, []

    def recorded(first, last, limit):
        rows.extend(found := referenced(first, last, limit))
        return found

    monkeypatch.setattr(world.catalog, "referenced", recorded)
    world.set_states(n4="draining")
    await world.rest()
    assert world.audit.totals().left == len(world.shelves[world.nodes[3]].bare.chunks) > 20
    assert len(rows) <= 2 * len(MANY)


async def test_every_partition_gets_its_turn_while_changes_arrive_faster_than_they_are_checked(world, monkeypatch):
    monkeypatch.setattr(audit, "STEP_LISTS", 2)
    monkeypatch.setattr(audit, "STEP_CHUNKS", 20)
    await world.rest()
    for number in range(100, 120):
        await world.put(world.nodes[1], world.address(number))
    for _ in range(20):
        world.catalog.touched.update(range(PARTITION_COUNT))
        world.clock.advance(1.0)
        await world.audit.step()
    assert len(world.audit.orphans(100)) == 20


async def test_the_audit_is_late_during_its_first_count_and_long_before_its_counts_are_outdated(world, monkeypatch):
    page = world.catalog.page
    monkeypatch.setattr(world.catalog, "page", lambda partitions, layout: page(partitions[:2000], layout))
    await world.audit.step()
    assert world.audit.stats.is_late and not world.audit.has_results
    await world.rest()
    world.audit.recheck_all()
    await world.audit.step()
    assert world.audit.stats.waiting and not world.audit.stats.is_late
    world.clock.advance(OUTDATED_S / 2)
    await world.audit.step()
    assert world.audit.stats.is_late and world.audit.totals().behind_s == OUTDATED_S / 2
    await world.rest()
    assert not world.audit.stats.is_late


def test_progress_is_computed_from_the_remaining_missing_copies():
    progress = RepairProgress()
    progress.at(0.0, 10, 1000)
    now = progress.at(1.0, 7, 700)
    assert (now.total, now.left, now.left_bytes) == (10, 7, 700)
    now = progress.at(2.0, 9, 900)  # more went missing meanwhile
    assert (now.total, now.left) == (12, 9)
    assert now.rate > 0
    assert now.eta_s == now.left_bytes / now.rate
    stuck = RepairProgress()
    stuck.at(0.0, 10, 10**9)
    assert stuck.at(1.0, 9, 10**9 - 10).eta_s == -1.0, "not 16 years"


def test_progress_ends_once_nothing_is_missing():
    for left, then in ((10, Repair(10, 10, 1000, 0.0, -1.0)), (0, Repair())):  # no progress, no estimate
        progress = RepairProgress()
        progress.at(0.0, 10, 1000)
        assert progress.at(1.0, left, 100 * left) == then
        assert progress.at(2.0, 4, 400).total == (then.total or 4)
