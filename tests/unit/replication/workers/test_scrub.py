"""Scrub: every chunk is read once per period, damaged copies are quarantined, and missing ones are detected."""

import asyncio
from unittest.mock import Mock

import pytest

from dfs_core.errors import FileDamaged, StoreError
from dfs_core.model.ids import EMPTY_SUM, PARTITION_COUNT, Address, PartitionSum
from dfs_core.replication.chunks.inventory_checksums import InventoriedStore, Inventory
from dfs_core.replication.chunks.missing_copies import ReportingStore
from dfs_core.replication.workers.scrub import LATE, PAGE, SAVE_S, Scrub
from dfs_core.store.base import Usage
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, DeletionHoldIndex
from dfs_core.store.memory import MemoryChunkStore
from tests.support.clock import ManualClock
from tests.support.context import Heard, context
from tests.unit.store.disks.test_node_disks import Machine

from ..chunk_world import KeptInMemory

PERIOD_S = 1000.0
CHUNKS = [b"chunk %d" % number for number in range(200)]


class Forgetful(MemoryChunkStore):
    """Believes for a while that it holds what somebody took away."""

    believed = 0

    async def usage(self):
        usage = await super().usage()
        return Usage(usage.chunks + self.believed, usage.stored_bytes, usage.capacity_bytes, usage.free_bytes)

    async def recount(self):
        self.believed = 0


class Bench:
    """The worker with an in-memory chunk store and state. `restart` simulates a restart of the node."""

    def __init__(self):
        self.store, self.clock = Forgetful(), ManualClock()
        self.state = KeptInMemory()
        self.read: list[Address] = []
        self.damaged: list[Address] = []
        self.passed: dict[int, PartitionSum] = {}
        self.inventory = Inventory(b"nonce")
        self.inventory.compare = self._passed
        self.events = Heard()
        self.notes = self.events.lines
        for data in CHUNKS:
            self.store.chunks[Address.of(data)] = data
        get = self.store.get

        async def reading(address, *, verify=True):
            self.read.append(address)
            return await get(address, verify=verify)

        self.store.get = reading
        self.restart()

    def restart(self, store=None):
        reporting = ReportingStore(store or self.store, self.inventory)
        reporting.on_damaged = lambda address, _: self.damaged.append(address)
        self.scrub = Scrub(
            context(clock=self.clock, events=self.events),
            store=reporting,
            state=self.state,
            period_ms=lambda: int(PERIOD_S * 1000),
            inventory=self.inventory,
            has_added_disks=False,
        )

    def _passed(self, bucket, met, end):
        self.passed.update({bucket: met, **dict.fromkeys(range(bucket + 1, end), EMPTY_SUM)})

    async def work(self):
        """All that is due; returns how many chunks were read."""
        before = len(self.read)
        while await self.scrub.step():
            pass
        return len(self.read) - before


@pytest.fixture
def bench():
    return Bench()


async def test_a_scrub_runs_in_one_stretch_so_that_it_ends_once_in_a_period(bench):
    await bench.work()
    bench.clock.advance(PERIOD_S / 2)
    assert await bench.scrub.step()
    bench.clock.advance(PERIOD_S / 10)
    await bench.work()
    assert bench.read == sorted(bench.store.chunks)
    assert bench.notes == [("info", "scrub: 200 chunks checked, 0 were damaged")]
    bench.state.put = Mock(wraps=bench.state.put)
    bench.clock.advance(0.9 * PERIOD_S - 30)
    assert await bench.work() == bench.state.put.call_count == 0
    assert (bench.scrub.stats.detail, (await bench.scrub.status()).begins_in_s) == ("the next pass begins in 30 s", 30)
    bench.clock.advance(30)
    assert await bench.work() == len(CHUNKS)


async def test_a_scrub_lists_each_chunk_only_a_few_times(bench):
    listed = []
    list_chunks = bench.store.list

    async def listing(after, limit):
        page = await list_chunks(after, limit)
        listed.extend(page)
        return page

    bench.store.list = listing
    await bench.scrub.start_now()
    assert await bench.work() == len(CHUNKS)
    assert len(listed) <= 3 * len(CHUNKS)


async def test_a_node_that_never_runs_for_long_scrubs_too(bench):
    for _ in range(6):
        bench.restart()
        await bench.work()
        bench.clock.advance(PERIOD_S / 10)
    assert (await bench.scrub.status()).tours == 1


async def test_a_scrub_reads_the_deletion_hold_of_a_vault(bench, tmp_path):
    holding = DeletionHoldStore(bench.store, DeletionHoldIndex(tmp_path / HELD_NAME), bench.clock)
    bench.restart(holding)
    held = [Address.of(data) for data in CHUNKS[:20]]
    await holding.delete_many(held)
    bench.store.chunks[held[7]] = b"mud"
    await bench.scrub.start_now()
    await bench.work()
    status = await bench.scrub.status()
    assert (status.last_checked, status.last_damaged) == (199, 1)
    assert sum(str(held[7]) in text for _, text in bench.notes) == 1
    assert await holding.recall(held[6]) == CHUNKS[6]
    await holding.close()


async def test_a_scrub_continues_where_it_was_after_a_restart(bench):
    await bench.work()
    for seconds in (PERIOD_S / 2, 0.0, SAVE_S, 0.0):
        bench.clock.advance(seconds)
        await bench.scrub.step()
    bench.restart()
    assert (await bench.scrub.status()).elapsed_s == PERIOD_S / 2 + SAVE_S
    await bench.work()
    assert len(set(bench.read)) == len(CHUNKS) == len(bench.read) - PAGE, "only what was not saved is read again"


async def test_a_requested_scrub_does_not_wait_and_reports_each_partition(bench):
    begun = await bench.scrub.start_now()
    assert (begun.hurried, begun.checked, begun.total) == (True, 0, 200)
    assert await bench.scrub.step()
    assert (bench.scrub.stats.waiting, (await bench.scrub.status()).checked) == (200 - PAGE, PAGE)
    await bench.work()
    status = await bench.scrub.status()
    assert (status.tours, status.hurried, status.last_checked, status.last_damaged) == (1, False, 200, 0)
    assert bench.read[:200] == sorted(bench.store.chunks)
    expected = dict.fromkeys(range(PARTITION_COUNT), EMPTY_SUM)
    for address in bench.store.chunks:
        expected[address.partition] = expected[address.partition].plus(address.digest)
    assert bench.passed == expected


async def test_a_scrub_requested_during_another_starts_at_the_first_chunk(bench):
    await bench.scrub.start_now()
    await bench.scrub.step()
    step = asyncio.create_task(bench.scrub.step())
    await asyncio.sleep(0)
    await bench.scrub.start_now()
    await step
    bench.read.clear()
    await bench.work()
    assert bench.read[:200] == sorted(bench.store.chunks)


async def test_one_scrub_quarantines_every_damaged_copy_and_reports_files_deleted_by_others(bench):
    held = sorted(bench.store.chunks)
    bad = held[7::40]
    for address in bad:
        bench.store.chunks[address] = b"rot"
    for address in held[:3]:
        del bench.store.chunks[address]
    bench.store.believed = 3
    await bench.scrub.start_now()
    await bench.work()
    status = await bench.scrub.status()
    assert bench.damaged == bad
    assert (status.last_damaged, len(bench.store.quarantined)) == (len(bad), len(bad))
    assert (status.missing, status.last_checked) == (3, 197)
    assert bench.notes == [
        ("error", "scrub: 3 chunk files have disappeared; those still needed will be fetched again"),
        ("warning", f"scrub: 197 chunks checked, {len(bad)} were damaged"),
    ]


async def test_damage_stays_a_problem_across_restarts_until_a_pass_finds_none(bench):
    async def problems_after_restart():
        await bench.work()
        bench.restart()
        await bench.scrub.load()
        return [each.statement for each in bench.scrub.problems()]

    await bench.work()
    bench.scrub.record_damaged_copy()  # a read has found it between two passes
    assert await problems_after_restart() == ["1 damaged copy found and quarantined"]
    await bench.scrub.start_now()
    bench.scrub.record_damaged_copy()
    assert await problems_after_restart() == ["2 damaged copies found and quarantined"]
    await bench.scrub.start_now()
    assert await problems_after_restart() == []


async def test_a_scrub_that_is_far_too_late_raises_an_alarm_unless_the_node_was_off(bench):
    await bench.work()
    bench.clock.set_wall(bench.clock.wall() + 60 * 86_400)
    bench.restart()
    await bench.scrub.status()
    bench.clock.advance(PERIOD_S * (LATE - 0.5) - 1)
    assert [each.statement for each in bench.scrub.problems()] == []
    bench.clock.advance(2)  # the worker may be paused
    (alarm,) = [each.statement for each in bench.scrub.problems()]
    assert "overdue" in alarm
    assert (await bench.scrub.status()).late
    await bench.work()
    assert [each.statement for each in bench.scrub.problems()] == [], "the next tour has its own time"


async def test_a_failing_disk_stops_the_scrub_but_a_chunk_that_only_root_may_read_is_skipped(bench, monkeypatch):
    chunks, get, disk_fails = sorted(bench.store.chunks), bench.store.get, True
    locked = chunks.pop(30)

    async def sometimes(address, *, verify=True):
        if disk_fails or address == locked:
            raise StoreError(f"{address}: Permission denied")
        return await get(address, verify=verify)

    monkeypatch.setattr(bench.store, "get", sometimes)
    await bench.scrub.start_now()
    with pytest.raises(StoreError):
        await bench.scrub.step()
    disk_fails = False
    await bench.work()
    assert (await bench.scrub.status()).tours == 1
    assert [each.statement for each in bench.scrub.problems()] == [
        "the last scrub could not read 1 of this node's chunks"
    ]
    assert set(chunks) <= set(bench.read), "it went on where it was"
    assert bench.notes[0] == ("error", f"scrub: {locked}: Permission denied")


@pytest.mark.parametrize(
    ("error", "wrong"),
    [
        (FileDamaged("log.sqlite", "page 7"), "log.sqlite is damaged: page 7; the node will restart and rebuild it"),
        (StoreError("log.sqlite is locked"), "a database of this node could not be checked: log.sqlite is locked"),
    ],
)
async def test_a_database_that_fails_its_check_raises_an_alarm_until_a_scrub_finds_it_intact(bench, error, wrong):
    bench.scrub.add_database_check(Mock(side_effect=[error, None]))
    await bench.scrub.start_now()
    await bench.work()
    assert [each.statement for each in bench.scrub.problems()] == [wrong]
    assert [level for level, text in bench.notes if wrong in text] == ["error"]
    await bench.scrub.start_now()
    await bench.work()
    assert [each.statement for each in bench.scrub.problems()] == []


@pytest.mark.parametrize("are_new", [False, True])
async def test_a_scrub_counts_the_chunks_that_it_has_missed_unless_they_are_new(bench, are_new):
    away = [(address, bench.store.chunks.pop(address)) for address in sorted(bench.store.chunks)[:3]]
    await bench.scrub.start_now()
    await bench.scrub.step()
    store = InventoriedStore(bench.store, bench.inventory) if are_new else bench.store
    await store.put_many(away)
    for partition in {address.partition for address in bench.store.chunks}:
        await bench.inventory.count(bench.store, partition)
    await bench.work()
    status = await bench.scrub.status()
    assert (status.last_checked, status.last_skipped) == (197, 0 if are_new else 3)


@pytest.mark.slow
@pytest.mark.parametrize("moves", [False, True])
async def test_packed_chunks_of_all_disks_are_read_in_batches_and_none_escapes_by_moving(
    bench, tmp_path, monkeypatch, moves
):
    monkeypatch.setattr("dfs_core.store.local.packs.PACK_BYTES", 1000)
    machine = Machine(tmp_path)
    async with machine.running(works=False) as store:
        await machine.add("a")
        await machine.add("b")
        for first in range(0, len(CHUNKS), 20):
            await store.put_many([*bench.store.chunks.items()][first : first + 20])
        await store.put(damaged := Address.of(b"tea"), b"mud", verify=False)
        store.get = Mock(wraps=store.get)
        bench.restart(store)
        await bench.scrub.start_now()
        await bench.scrub.step()
        if moves:
            await machine.disks.remove(store.ranked(damaged.partition)[-1].path)
            await machine.disks.move_chunks()
        await bench.work()
        assert (await bench.scrub.status()).last_checked == len(CHUNKS) + 1
        assert bench.damaged == [damaged]
        assert moves or store.get.call_count == 1
