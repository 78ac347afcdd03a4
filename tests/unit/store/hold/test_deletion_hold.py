"""A vault keeps deleted chunks for the whole deletion hold, whatever happens, and frees them afterwards."""

import asyncio
import math
from contextlib import nullcontext, suppress
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.errors import ChunkNotFound, StoreFull
from dfs_core.model.ids import Address
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, DeletionHoldIndex, read_roots
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.store.open import open_store
from dfs_core.store.vault_reader import open_vault_reader
from tests.support.clock import ManualClock

TEA, MILK = Address.of(b"tea"), Address.of(b"milk")
HOLD_S = 1000.0
ROOT = ROOT_MARKER + b" a catalog"


class Vault:
    """A holding store that can be started again; its chunks are in memory and stay."""

    def __init__(self, folder):
        self.folder, self.clock, self.chunks = folder, ManualClock(), MemoryChunkStore(capacity_bytes=100)

    def start(self) -> DeletionHoldStore:
        index = DeletionHoldIndex(self.folder / HELD_NAME)
        index.set_hold(HOLD_S)
        return DeletionHoldStore(self.chunks, index, self.clock)

    async def run(self, store: DeletionHoldStore, seconds: float) -> int:
        """Let time pass. Returns how many chunks were freed."""
        self.clock.advance(seconds)
        await store.save()
        return await store.free()


def full(*_):
    raise StoreFull("the disk is full")


@pytest.fixture
def vault(tmp_path):
    return Vault(tmp_path)


@pytest.fixture
async def store(vault):
    store = vault.start()
    yield store
    await store.close()


async def test_a_deleted_chunk_is_gone_for_the_cluster_and_stays_for_the_hold(vault, store):
    await store.put(TEA, b"tea")
    await store.put(MILK, b"milk")
    assert await store.delete(TEA)
    assert not await store.delete(TEA), "for the cluster it is gone"
    assert await store.which([TEA, MILK]) == [False, True]
    assert await store.which_here([TEA, MILK]) == [True, True]
    assert await store.list(None, 10) == [(MILK, 4)] == await store.list_bucket(MILK.partition, None, 10)
    assert await store.list_bucket(TEA.partition, None, 10) == []
    with pytest.raises(ChunkNotFound):
        await store.get(TEA)
    assert await store.recall(TEA) == b"tea"
    with pytest.raises(ChunkNotFound):
        await store.recall(MILK)
    usage = await store.usage()
    assert (usage.chunks, usage.stored_bytes, usage.held_chunks, usage.held_bytes) == (1, 4, 1, 3)
    assert usage.free_bytes == 93, "what is held takes space"
    assert await vault.run(store, HOLD_S - 1) == 0
    assert await store.recall(TEA) == b"tea"
    assert await vault.run(store, 1) == 1
    assert list(vault.chunks.chunks) == [MILK]
    assert (await store.usage()).held_chunks == 0


async def test_storing_a_held_chunk_cancels_its_hold_and_the_next_deletion_starts_a_full_one(vault, store):
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    await vault.run(store, HOLD_S - 1)
    assert await store.put(TEA, b"tea"), "for the cluster it is new"
    assert not await store.put(TEA, b"tea")
    assert not store.index.due(math.inf, 1), "the last one may be taken back at the moment of the look"
    await vault.run(store, HOLD_S)
    assert await store.get(TEA) == b"tea"
    await store.delete(TEA)
    assert await vault.run(store, HOLD_S - 1) == 0
    assert await vault.run(store, 1) == 1


async def test_a_full_vault_refuses_new_chunks_and_keeps_held_ones(vault, store):
    old = b"o" * 60
    await store.put(Address.of(old), old)
    await store.delete(Address.of(old))
    new = b"n" * 60
    with pytest.raises(StoreFull):
        await store.put(Address.of(new), new)
    assert await store.recall(Address.of(old)) == old
    assert await store.put(Address.of(old), old), "taking back needs no space"


async def test_a_full_vault_that_accepted_new_chunks_would_lose_held_ones(vault, store):
    old, new = b"o" * 60, b"n" * 60
    await store.put(Address.of(old), old)
    await store.delete(Address.of(old))
    while True:
        try:
            await store.put(Address.of(new), new)
            break
        except StoreFull:  # as a vault that makes room
            store.index.count_matching(release=True)
            await store.free()
    with pytest.raises(ChunkNotFound):
        await store.recall(Address.of(old))


async def test_a_full_disk_gets_the_space_of_chunks_after_their_hold(vault, store, monkeypatch):
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    monkeypatch.setattr(store.index, "save_time", full)
    freed = asyncio.get_running_loop().create_future()
    async with asyncio.TaskGroup() as group:
        running = group.create_task(store.run(freed.set_result))
        await vault.clock.sleeping()
        vault.clock.advance(HOLD_S)
        assert await freed == 1
        running.cancel()
    monkeypatch.undo()
    assert not vault.chunks.chunks


async def test_a_capacity_from_the_cluster_stays_below_that_of_the_vault(vault, store):
    store.ceiling_bytes = 50
    store.set_capacity(1000)
    assert (await store.usage()).capacity_bytes == 50
    store.set_capacity(10)
    assert (await store.usage()).capacity_bytes == 10


class Killed(Exception):
    """The process ended there."""


def killed(*_, **__):
    raise Killed


async def test_a_crash_after_the_bytes_were_deleted_leaves_nothing_behind(vault, monkeypatch):
    store = vault.start()
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    monkeypatch.setattr(store.index, "forget", killed)
    with pytest.raises(Killed):
        await vault.run(store, HOLD_S)
    assert not vault.chunks.chunks
    store.index.close()
    store = vault.start()
    assert not await store.has(TEA)
    assert await store.free() == 1, "the note goes, too"
    assert await store.put(TEA, b"tea")
    assert await vault.run(store, HOLD_S) == 0
    assert await store.get(TEA) == b"tea"
    await store.close()


async def test_a_crash_while_a_held_chunk_is_stored_again_leaves_it_held(vault, monkeypatch):
    store = vault.start()
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    vault.chunks.chunks[TEA] = b"mud"
    monkeypatch.setattr(store.index, "cancel_hold", killed)
    with pytest.raises(Killed):
        await store.put(TEA, b"tea")
    store.index.close()
    store = vault.start()
    assert not await store.has(TEA)
    assert await store.recall(TEA) == b"tea"
    assert await store.put(TEA, b"tea")
    await store.close()


async def store_while_freeing(vault: Vault, store: DeletionHoldStore, delay_s: float = 0.05) -> bool:
    """Store a chunk while its hold ends. Returns whether it is there afterwards, as the answer said.

    The deletion waits until the chunk is stored, but at most for `delay_s`.
    """
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    vault.clock.advance(HOLD_S)
    await store.save()
    putting, stored = asyncio.Event(), asyncio.Event()
    real = vault.chunks.delete_many

    async def slow(addresses):
        putting.set()
        with suppress(TimeoutError):
            await asyncio.wait_for(stored.wait(), delay_s)
        return await real(addresses)

    vault.chunks.delete_many = slow
    freeing = asyncio.create_task(store.free())
    await putting.wait()
    assert await store.put(TEA, b"tea")
    stored.set()
    await freeing
    return TEA in vault.chunks.chunks and await store.has(TEA)


async def test_a_chunk_that_is_stored_while_it_is_freed_stays(vault, store):
    assert await store_while_freeing(vault, store)


@pytest.mark.ablation
async def test_without_waiting_for_the_freeing_a_stored_chunk_is_lost(vault):
    with patch.object(asyncio, "Lock", nullcontext):
        store = vault.start()
    assert not await store_while_freeing(vault, store, delay_s=30)
    await store.close()


async def test_restarts_and_wall_clocks_never_make_the_hold_shorter(vault):
    store = vault.start()
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    ran_s = 0.0
    for number in range(60):
        vault.clock.set_wall(1_700_000_000.0 + (-1) ** number * 315_360_000.0)  # ten years off, either way
        if number % 3:
            vault.clock.advance(3.0)  # killed before it was saved: nothing is closed
            ran_s += 3.0
            store.index.close()
        else:
            vault.clock.advance(2.0)
            ran_s += 2.0
            await store.save()
            await store.save()
            store.index.close()
        vault.clock.advance(1e6)  # off, for days
        store = vault.start()
        assert await store.free() == 0 or ran_s >= HOLD_S
    assert store.up_s <= ran_s
    assert await store.recall(TEA) == b"tea"
    assert await vault.run(store, HOLD_S) == 1, "and it ends"
    await store.close()


async def test_by_the_wall_clock_a_jump_would_end_the_hold(vault):
    clock = vault.clock
    for now, freed in ((clock.now, 0), (clock.wall, 1)):
        vault.clock = SimpleNamespace(now=now, wall=clock.wall, advance=clock.advance)
        store = vault.start()
        await store.put(TEA, b"tea")
        await store.delete(TEA)
        clock.set_wall(clock.wall() + HOLD_S)
        assert await vault.run(store, 1) == freed
        store.index.close()


async def test_false_snapshots_do_not_push_out_a_true_one(vault, store):
    vault.chunks.set_capacity(10_000)
    await store.put(Address.of(ROOT), ROOT)
    vault.clock.advance(60)
    for number in range(100):
        false = ROOT_MARKER + b"%d" % number
        await store.put(Address.of(false), false)
        await store.delete(Address.of(ROOT))
    await store.save()
    found = read_roots(vault.folder / HELD_NAME)
    assert len(found) == 101
    assert found[-1].address == Address.of(ROOT)
    assert found[-1].age_s == 60
    await vault.run(store, HOLD_S)
    assert len(read_roots(vault.folder / HELD_NAME)) == 100, "an entry lives as long as its chunk"


async def test_a_root_older_than_the_index_is_recorded_on_read_unless_the_disk_is_full(vault, store, monkeypatch):
    await vault.chunks.put(Address.of(ROOT), ROOT)
    with monkeypatch.context() as no_room:
        no_room.setattr(store.index, "add_root", full)
        assert await store.get(Address.of(ROOT)) == ROOT
    assert read_roots(vault.folder / HELD_NAME) == []
    await store.get(Address.of(ROOT))
    assert [root.address for root in read_roots(vault.folder / HELD_NAME)] == [Address.of(ROOT)]


@pytest.mark.parametrize("in_batch", [False, True])
async def test_a_root_is_recorded_before_it_is_stored_and_only_if_it_fits(vault, store, monkeypatch, in_batch):
    def send(data):
        return store.put_many([(Address.of(data), data)]) if in_batch else store.put(Address.of(data), data)

    async def put_and_die(*arguments, put=vault.chunks.put, **options):
        await put(*arguments, **options)
        raise asyncio.CancelledError

    with pytest.raises(StoreFull):
        await send(ROOT + bytes(100))
    monkeypatch.setattr(vault.chunks, "put", put_and_die)
    with pytest.raises(asyncio.CancelledError):
        await send(ROOT)
    assert [root.address for root in read_roots(vault.folder / HELD_NAME)] == [Address.of(ROOT)]


async def test_reading_a_root_after_a_kill_does_not_change_when_it_arrived(vault):
    store = vault.start()
    vault.clock.advance(100)
    await store.put(Address.of(ROOT), ROOT)
    arrived_s = vault.clock.wall()
    store.index.close()  # without saving the running time
    vault.clock.advance(86_400)
    store = vault.start()
    await store.get(Address.of(ROOT))
    assert [root.wall_s for root in read_roots(vault.folder / HELD_NAME)] == [arrived_s]
    await store.close()


async def test_a_lost_index_restarts_the_hold(vault):
    store = vault.start()
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    await vault.run(store, HOLD_S - 1)
    await store.close()
    (vault.folder / HELD_NAME).unlink()
    store = vault.start()
    assert await store.get(TEA) == b"tea", "the cluster finds it, and orders it away again"
    await store.delete(TEA)
    assert await vault.run(store, HOLD_S - 1) == 0
    assert await vault.run(store, 1) == 1
    await store.close()


async def test_a_lost_index_forgets_no_snapshot(vault):
    store, roots = vault.start(), [ROOT + b"%d" % number for number in range(3)]
    for root in roots:
        await store.put(Address.of(root), root)
        await vault.run(store, 100)
    await store.delete(Address.of(roots[0]))
    vault.chunks.chunks.pop(Address.of(roots[1]))
    before = [root for root in read_roots(vault.folder / HELD_NAME) if root.address != Address.of(roots[1])]
    await store.close()
    (vault.folder / HELD_NAME).unlink()
    store = vault.start()
    await store.import_arrival_files()
    await store.put(Address.of(roots[2]), roots[2])  # the first arrival counts
    await store.save()
    assert read_roots(vault.folder / HELD_NAME) == before
    await store.close()


async def test_junk_is_freed_by_its_time_of_arrival(vault, store):
    await store.put(TEA, b"tea")
    await vault.run(store, 500)
    attack_s = vault.clock.wall()
    vault.clock.advance(10)
    junk = [b"junk %d" % number for number in range(9)]
    for chunk in junk:
        await store.put(Address.of(chunk), chunk)
    await store.delete_many([TEA, *map(Address.of, junk)])
    await store.save()
    arrived_s = store.index.running_time_at(attack_s)
    assert store.index.count_matching(arrived_s=arrived_s) == (9, 54)
    assert await store.free() == 0, "only asked"
    assert store.index.count_matching(arrived_s=arrived_s, release=True) == (9, 54)
    assert await store.free() == 9
    assert await store.recall(TEA) == b"tea"
    assert store.index.count_matching(release=True) == (1, 3)
    assert await store.free() == 1


async def test_a_date_that_the_wall_clock_showed_twice_means_the_last_time(vault, store):
    await vault.run(store, 100)
    right = vault.clock.wall()
    vault.clock.set_wall(right + 1e8)
    await vault.run(store, 100)
    vault.clock.set_wall(right)
    await vault.run(store, 100)
    assert store.index.running_time_at(right + 50) == pytest.approx(250)
    assert store.index.running_time_at(0) == 0


async def test_the_vault_reader_finds_held_chunks_and_snapshot_arrivals(tmp_path):
    clock = ManualClock()
    index = DeletionHoldIndex(tmp_path / HELD_NAME)
    index.set_hold(HOLD_S)
    store = DeletionHoldStore(await open_store(tmp_path), index, clock)
    later = ROOT + b" of tomorrow"
    await store.put(Address.of(ROOT), ROOT)
    await store.put(TEA, b"tea")
    clock.advance(86_400)
    await store.put(Address.of(later), later)
    await store.delete(TEA)
    clock.advance(60)
    await store.save()

    async def check() -> None:
        past = open_vault_reader(tmp_path)
        assert past.get(TEA) == b"tea"
        assert past.which([TEA, MILK]) == [True, False]
        with pytest.raises(ChunkNotFound):
            past.get(MILK)
        found = past.arrivals()
        assert [root.address for root in found] == [Address.of(later), Address.of(ROOT)]

    await check()  # while the vault runs
    assert [round(root.age_s) for root in open_vault_reader(tmp_path).arrivals()] == [60, 86_460]
    await store.close()
    (tmp_path / HELD_NAME).unlink()  # then the files are looked through
    await check()


async def test_a_vault_where_nothing_happens_writes_rarely_and_a_kill_loses_little_of_its_time(
    vault, store, monkeypatch
):
    store.index.set_hold(1e9)
    await store.put(TEA, b"tea")
    await store.delete(TEA)
    saved: list[float] = []
    save_time = store.index.save_time
    monkeypatch.setattr(store.index, "save_time", lambda up_s, *more: (saved.append(up_s), save_time(up_s, *more)))
    running = asyncio.create_task(store.run(lambda freed: None))
    for _ in range(6 * 24 * 7):
        await vault.clock.sleeping()
        vault.clock.advance(600)
        await vault.clock.sleeping()
        assert store.up_s - store.index.up_s < max(3600, store.up_s / 8)
    assert len(saved) < 60, "in a week"
    vault.clock.advance(10)
    store.index.set_hold(store.up_s + 5)
    await vault.clock.sleeping()
    vault.clock.advance(10)
    await vault.clock.sleeping()
    assert not vault.chunks.chunks, "a hold ends at its time, however rare the writes are"
    running.cancel()
    await asyncio.wait({running})


async def test_the_deletions_in_one_partition_share_a_listing(vault, store):
    vault.chunks.set_capacity(1000)
    addresses = [Address(number.to_bytes(Address.size, "big")) for number in range(60)]
    for address in addresses[:50]:
        await store.put(address, b"x", verify=False)
    await store.delete(addresses[10])
    with patch.object(vault.chunks, "list_bucket", wraps=vault.chunks.list_bucket) as listing:
        existed = await store.delete_many([*addresses[::2], addresses[0]])
    assert existed == [number < 50 and number != 10 for number in range(0, 60, 2)] + [False]
    assert [address for address, _ in await store.list(None, 100)] == addresses[1:50:2]
    assert listing.call_count <= 2
