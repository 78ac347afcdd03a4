"""A node's inventory checksums, and the reports that the leader collects from all nodes."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from dfs_core.clock import SystemClock
from dfs_core.encoding.peer_messages import CHUNK_HELD, PARTITION_SUM, AskBucket, BucketListed, InventoryKnown
from dfs_core.errors import ChunkNotFound, PeerUnreachable, StoreError
from dfs_core.limits import PACKED_BYTES_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import DIGEST_BYTES, EMPTY_SUM, PARTITION_COUNT, Address, PartitionSum, sum_of
from dfs_core.replication.chunks import inventory_checksums
from dfs_core.replication.chunks.inventory_checksums import InventoriedStore, Inventory, InventoryReport
from dfs_core.replication.chunks.missing_copies import ReportingStore
from dfs_core.store import base
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, DeletionHoldIndex
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.store.open import open_store
from dfs_core.testing.store_contract import ChunkStoreContract
from tests.support.virtual_time import advance, advance_until
from tests.unit.replication.audit_world import ME, AuditWorld
from tests.unit.replication.chunk_world import beside, cancel, node_id

CHUNKS = dict(sorted((Address.of(data), data) for data in (b"chunk %d" % number for number in range(300))))
ALL = list(CHUNKS)
NONCE = b"n" * 16


class SlowStore(MemoryChunkStore):
    """A chunk store that yields to the event loop in every call, and whose changes can be paused."""

    def __init__(self):
        super().__init__()
        self.may_list = asyncio.Event()
        self.may_list.set()
        self.listing = asyncio.Event()
        self.broken = False

    async def list(self, after, limit):
        self.listing.set()
        await self.may_list.wait()
        if self.broken:
            raise StoreError("the disk fails")
        return await super().list(after, limit)

    async def put(self, address, data, *, verify=True):
        await asyncio.sleep(0)
        return await super().put(address, data, verify=verify)


class Shelf:
    """A chunk store with its inventory, which may or may not be counted yet."""

    def __init__(self):
        self.bare, self.inventory = SlowStore(), Inventory(NONCE)
        self.store = ReportingStore(self.bare, self.inventory)

    async def counted(self):
        await advance_until(lambda: bool(self.inventory.counted))

    def running(self):
        return beside(self.inventory.run(self.bare, SystemClock()))

    def is_right(self):
        """Return whether every checksum matches the content of the chunk store."""
        digests: dict[int, list[bytes]] = {}
        for held in self.bare.chunks:
            digests.setdefault(held.partition, []).append(held.digest)
        return all(
            self.inventory.sum_of(bucket) == sum_of(digests.get(bucket, ())) for bucket in range(PARTITION_COUNT)
        )


@pytest.fixture
def shelf(monkeypatch):
    monkeypatch.setattr(inventory_checksums, "PAGE", 7)
    monkeypatch.setattr(base, "SUMMARIZED_PAGE", 7)
    return Shelf()


def unpacked(packed):
    rows = PARTITION_SUM.iter_unpack(packed)
    return {bucket: PartitionSum(int.from_bytes(digest, "big"), chunks) for bucket, digest, chunks in rows}


class TestInventoriedStore(ChunkStoreContract):
    """An `InventoriedStore` fulfils the whole chunk store contract."""

    @pytest.fixture
    def store(self):
        return InventoriedStore(MemoryChunkStore(), Inventory(NONCE))


async def test_a_chunk_with_an_impossible_size_is_examined_immediately(shelf):
    shelf.bare.chunks.update({**CHUNKS, ALL[3]: b"", ALL[250]: bytes(SEALED_BYTES_MAX + 1)})
    examined = asyncio.Queue[Address]()
    async with beside(shelf.inventory.run(shelf.bare, SystemClock(), examined.put)):
        assert {await examined.get(), await examined.get()} == {ALL[3], ALL[250]}


async def test_every_change_updates_the_inventory(shelf):
    async with shelf.running():
        await shelf.counted()
        for address, data in CHUNKS.items():
            await shelf.store.put(address, data)
            await shelf.store.put(address, data)
        for address in ALL[:100]:
            await shelf.store.delete(address)
            await shelf.store.delete(address)
        shelf.bare.chunks[ALL[200]] = b"damaged"
        await shelf.store.quarantine(ALL[200])
        await shelf.store.quarantine(ALL[201])  # sound: it stays
        shelf.bare.chunks[ALL[202]] = b"damaged"
        await shelf.store.put(ALL[202], CHUNKS[ALL[202]])  # in place of the damaged one
        assert len(shelf.bare.chunks) == 199
        assert shelf.is_right()


async def test_a_change_during_the_first_count_is_counted_once(shelf):
    shelf.bare.chunks.update(list(CHUNKS.items())[::2])
    shelf.bare.may_list.clear()
    async with shelf.running():
        await shelf.bare.listing.wait()
        changes = [shelf.store.put(address, CHUNKS[address]) for address in ALL[1::2]]
        changes += [shelf.store.delete(address) for address in ALL[::4]]
        begun = [asyncio.create_task(change) for change in changes[::2]]
        await asyncio.sleep(0)
        shelf.bare.may_list.set()
        await asyncio.gather(*begun, *changes[1::2])
        await shelf.counted()
    assert shelf.is_right()


async def test_a_partition_can_be_reported_before_all_are_counted(shelf):
    """The requester may compare reported partitions immediately, but must not treat the others as empty."""
    shelf.bare.chunks.update(CHUNKS)
    shelf.bare.broken = True
    async with shelf.running():
        await shelf.bare.listing.wait()
        known = shelf.inventory.changes_since(b"", 0)
    assert (known.counted, known.buckets) == (False, b"")


async def test_a_partition_is_counted_again_after_a_cancelled_change_and_when_a_requested_chunk_is_gone(shelf):
    async with shelf.running():
        await shelf.counted()
        put = asyncio.create_task(shelf.store.put(ALL[0], CHUNKS[ALL[0]]))
        await asyncio.sleep(0)
        shelf.bare.chunks[ALL[0]] = CHUNKS[ALL[0]]  # a disk may have come that far
        await cancel(put)
        await advance_until(shelf.is_right)
        shelf.bare.chunks.clear()
        with pytest.raises(ChunkNotFound):
            await shelf.store.get(ALL[0])
        await advance_until(shelf.is_right)


async def test_an_idle_inventory_lists_nothing_until_a_listing_or_a_change_of_disks_contradicts_it(shelf):
    async with shelf.running():
        await shelf.counted()
        shelf.bare.chunks[ALL[0]] = CHUNKS[ALL[0]]
        shelf.bare.listing.clear()
        await advance(86_400)
        assert not shelf.bare.listing.is_set()
        await shelf.inventory.list_partition(shelf.store, AskBucket(ALL[0].partition))
        await advance_until(shelf.is_right)
        shelf.bare.chunks.update(CHUNKS)
        shelf.inventory.refresh(range(PARTITION_COUNT))
        await advance(1)
        assert shelf.is_right()


async def test_a_vault_starts_with_the_checksums_of_its_files_and_packs_without_the_held_chunks(tmp_path):
    vault = DeletionHoldStore(await open_store(tmp_path), DeletionHoldIndex(tmp_path / HELD_NAME), SystemClock())
    await vault.put_many(list(CHUNKS.items()))
    await vault.put(Address.of(large := bytes(PACKED_BYTES_MAX + 1)), large)
    await vault.delete_many(ALL[::3])
    known, left = Inventory(NONCE), [Address.of(large), *ALL[1::3], *ALL[2::3]]
    async with beside(known.run(vault, SystemClock())):
        await advance_until(lambda: known.counted)
    for partition in {address.partition for address in (*ALL, *left)}:
        assert known.sum_of(partition) == sum_of(each.digest for each in left if each.partition == partition)
    await vault.close()


async def test_a_report_contains_only_changed_partitions(shelf):
    shelf.bare.chunks.update(CHUNKS)
    async with shelf.running():
        await shelf.counted()
        first = shelf.inventory.changes_since(b"", 0)
        assert first.counted
        assert unpacked(first.buckets) == {
            address.partition: shelf.inventory.sum_of(address.partition) for address in ALL
        }
        assert shelf.inventory.changes_since(NONCE, first.sequence).buckets == b""
        await shelf.store.delete(ALL[0])
        second = shelf.inventory.changes_since(NONCE, first.sequence)
        assert unpacked(second.buckets) == {ALL[0].partition: shelf.inventory.sum_of(ALL[0].partition)}
        assert shelf.inventory.changes_since(b"of another start", second.sequence).buckets != second.buckets
        last = next(address for address in ALL[1:] if sum(each.partition == address.partition for each in ALL) == 1)
        since = second.sequence
        await shelf.store.delete(last)
        assert unpacked(shelf.inventory.changes_since(NONCE, since).buckets) == {last.partition: EMPTY_SUM}
    assert shelf.is_right()


async def test_the_last_counted_partition_is_reported_even_if_it_is_empty(shelf):
    before = shelf.inventory.changes_since(NONCE, 0).sequence
    async with shelf.running():
        await shelf.counted()
    assert shelf.inventory.changes_since(NONCE, before).sequence > before


@pytest.mark.parametrize(
    ("start", "end"), [(2, 3), (0, 3), (0, PARTITION_COUNT)]
)  # one, fewer, more than hold something
async def test_partitions_that_a_listing_found_empty_are_recounted(shelf, start, end):
    inside, behind = (Address(bytes([0, 0x10 * bucket]) + bytes(30)) for bucket in (2, 3))
    others = {Address(bytes([bucket, 0]) + bytes(30)): b"" for bucket in range(1, 9)}
    shelf.bare.chunks.update({inside: b"", behind: b"", **others})
    shelf.inventory.compare(start, EMPTY_SUM, end)  # not counted yet: that comes anyway
    async with shelf.running():
        await shelf.counted()
        shelf.bare.chunks.clear()
        shelf.inventory.compare(start, EMPTY_SUM, end)
        await advance_until(lambda: shelf.inventory.sum_of(inside.partition) == EMPTY_SUM)
        if end == PARTITION_COUNT:
            await advance_until(shelf.is_right)
        assert (shelf.inventory.sum_of(behind.partition) == EMPTY_SUM) == (end == PARTITION_COUNT)


OTHER, DEAF = node_id(2), node_id(3)
REPORTED = [Address(b"\xab\xc0" + bytes([number]) * 30) for number in range(1, 8)]
BUCKET = REPORTED[0].partition


def inventory_known(*sums, sequence=1, counted=True):
    packed = [PARTITION_SUM.pack(bucket, found.digest.to_bytes(DIGEST_BYTES), found.chunks) for bucket, found in sums]
    return InventoryKnown(b"1", sequence, counted, b"".join(packed))


def test_a_report_follows_changes_and_unreported_partitions_count_as_empty_once_all_are_counted():
    report, three = InventoryReport(), sum_of(address.digest for address in REPORTED[:3])
    assert report.merge(inventory_known((BUCKET, three), counted=False)) == [BUCKET]
    assert (report.knows(BUCKET), report.knows(7)) == (True, False)
    assert (report.sum_of(BUCKET), BUCKET in report.nonempty, report.chunks) == (three, True, 3)
    assert len(report.merge(inventory_known(sequence=2))) == PARTITION_COUNT - 1
    assert (report.knows(7), report.sum_of(7), 7 in report.nonempty) == (True, EMPTY_SUM, False)
    report.merge(inventory_known((BUCKET, EMPTY_SUM), (7, PartitionSum(1, 1)), sequence=3))
    assert (report.chunks, report.sequence, set(report.nonempty)) == (1, 3, {7})


@pytest.fixture
async def world():
    """Another node has counted its chunks, and a third one never answers."""
    world = AuditWorld()
    for address in REPORTED:
        await world.put(OTHER, address)
    await world.shelves[OTHER].count()
    world.down.add(DEAF)
    return world


async def test_only_changed_partitions_are_requested_unless_a_node_has_restarted(world):
    reports = world.reports
    first = await reports.pull([ME, OTHER, DEAF])
    assert list(first) == [ME, OTHER], "silent nodes are omitted"
    assert len(first[OTHER]) == PARTITION_COUNT
    assert not reports.knows(DEAF, 0) and not reports.knows(ME, 0) and reports.knows(OTHER, 0)
    assert (await reports.pull([OTHER]))[OTHER] == []
    await world.shelves[OTHER].store.delete(REPORTED[0])
    assert (await reports.pull([OTHER]))[OTHER] == [BUCKET]

    nonce = reports.nonce_of(OTHER)
    world.restart(OTHER)
    assert len((await reports.pull([OTHER]))[OTHER]) == PARTITION_COUNT
    assert not reports.knows(OTHER, BUCKET), "it counts again"
    assert reports.nonce_of(OTHER) != nonce != reports.nonce_of(DEAF) == b""


async def test_a_partition_is_listed_completely_for_any_page_size(world, monkeypatch):
    monkeypatch.setattr(inventory_checksums, "PARTITION_PAGE_MAX", 2)
    assert await world.reports.list_partition(OTHER, BUCKET) == {address.digest: 10 for address in REPORTED}
    assert await world.reports.list_partition(ME, BUCKET) == {}
    with pytest.raises(PeerUnreachable):
        await world.reports.list_partition(DEAF, BUCKET)


async def test_a_node_that_repeats_pages_does_not_cause_an_endless_loop(world, monkeypatch):
    page = BucketListed(CHUNK_HELD.pack(REPORTED[0].digest, 4) + b"rest", more=True)
    monkeypatch.setattr(world, "call", AsyncMock(return_value=page))
    assert await world.reports.list_partition(OTHER, BUCKET) == {REPORTED[0].digest: 4}
