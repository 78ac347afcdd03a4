"""Condemned chunks: deleted in log order, and never counted as copies."""

import logging
from contextlib import nullcontext
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock, Mock

import pytest

from dfs_core.encoding.peer_messages import MembersKnown, VerdictTold
from dfs_core.errors import FenceBehind, NoMajority, StoreError
from dfs_core.model.ids import Address
from dfs_core.replication.chunks import gc_fence as fence_module
from dfs_core.replication.chunks.gc_fence import FENCE_NAME, CatalogRecordSource, DeletionRecord, VoterRecordSource
from dfs_core.replication.chunks.inventory_checksums import InventoriedStore, Inventory
from dfs_core.replication.log.member_list import MemberList
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.transport.mesh import Mesh
from tests.ablations import with_and_without_rule
from tests.support.damaged_files import damage
from tests.support.virtual_time import advance, advance_until
from tests.unit.replication.chunk_world import KeptInMemory, beside, make_fence, node_id

TEA, MILK = b"tea" * 100, b"milk" * 100
OF_TEA, OF_MILK = Address.of(TEA), Address.of(MILK)


@pytest.fixture
def holder():
    """A chunk store with its GC fence."""
    store, kept = MemoryChunkStore(), KeptInMemory()
    fence, source = make_fence(store, kept)
    return SimpleNamespace(store=store, kept=kept, fence=fence, source=source)


async def test_condemned_chunks_are_deleted_in_log_order_and_the_fence_follows(holder):
    await holder.store.put(OF_TEA, TEA)
    await holder.store.put(OF_MILK, MILK)
    holder.source.condemn(5, OF_TEA)
    holder.source.condemn(8, OF_MILK)
    assert await holder.fence.step()
    assert (await holder.store.has(OF_TEA), await holder.store.has(OF_MILK)) == (False, True)
    assert holder.fence.up_to == 5
    assert await holder.fence.step()
    assert not await holder.store.has(OF_MILK)
    assert not await holder.fence.step()
    assert holder.fence.up_to == 8


async def test_a_request_with_a_later_index_waits_briefly_until_the_fence_is_durable_there(holder):
    await holder.store.put(OF_TEA, TEA)
    async with beside(holder.fence.run()):
        with pytest.raises(FenceBehind, match="up to log index 0, but not yet up to 5"):
            await holder.fence.wait_for(5)
        holder.source.condemn(5, OF_TEA)
        await holder.fence.wait_for(5)
    assert not await holder.store.has(OF_TEA)
    assert holder.kept[FENCE_NAME] == (5).to_bytes(8, "big")


async def test_a_chunk_stored_after_its_deletion_survives_a_restart(holder):
    await holder.store.put(OF_TEA, TEA)
    holder.source.condemn(5, OF_TEA)
    await holder.fence.step()
    await holder.store.put(OF_TEA, TEA)
    fence, source = make_fence(holder.store, holder.kept)
    source.condemn(5, OF_TEA)
    assert fence.up_to == 5
    assert not await fence.step()
    assert await holder.store.has(OF_TEA)


async def test_the_fence_does_not_advance_while_deleting_fails(holder, monkeypatch):
    await holder.store.put(OF_TEA, TEA)
    await holder.store.put(OF_MILK, MILK)
    holder.source.condemn(5, *sorted((OF_TEA, OF_MILK)))
    delete, broken = holder.store.delete, [True]

    async def sometimes(address):
        if broken[0] and address == OF_MILK:
            raise StoreError("the disk fails")
        return await delete(address)

    monkeypatch.setattr(holder.store, "delete", sometimes)
    async with beside(holder.fence.run()):
        with pytest.raises(FenceBehind):
            await holder.fence.wait_for(5)
        broken[0] = False
        await advance_until(lambda: holder.fence.up_to >= 5)
    assert not holder.store.chunks


@pytest.mark.parametrize("damaged", ["inode", "folder"])
async def test_one_damaged_file_does_not_keep_a_node_from_deleting(tmp_path, monkeypatch, damaged):
    inventory = Inventory(b"start")
    store = InventoriedStore(await FileChunkStore.open(tmp_path, packed_bytes=-1), inventory)
    for address, chunk in ((OF_TEA, TEA), (OF_MILK, MILK)):
        await store.put(address, chunk)
    path = tmp_path / "chunks" / str(OF_TEA)[:3] / str(OF_TEA)
    if damaged == "inode":
        damage(monkeypatch, path)
    else:
        path.unlink()
        path.mkdir()
    fence, source = make_fence(store)
    source.condemn(5, OF_TEA)
    source.condemn(8, OF_MILK)
    while fence.up_to < 8:
        assert await fence.step()
    assert not await store.has(OF_MILK)
    await store.close()


async def test_the_fence_does_not_advance_if_it_cannot_be_saved(holder, monkeypatch):
    holder.source.condemn(5, OF_TEA)
    monkeypatch.setattr(holder.kept, "put", Mock(side_effect=StoreError("the state cannot be written")))
    with pytest.raises(StoreError):
        await holder.fence.step()
    assert holder.fence.up_to == 0


async def test_an_upload_uses_an_index_that_holders_have_already_reached():
    slowest = 5
    fence, source = make_fence(MemoryChunkStore(), slowest=lambda: slowest)
    source.condemn(5, OF_TEA)
    source.condemn(8, OF_MILK)
    assert await fence.as_of([OF_TEA]) == 5
    assert await fence.as_of([OF_TEA, OF_MILK]) == 8, "one of them was condemned since"
    source.horizon = 6
    assert await fence.as_of([OF_TEA]) == 8, "what is older than the horizon proves nothing"
    slowest = 9
    assert await fence.as_of([OF_TEA]) == 8


async def test_deletion_records_from_another_source_continue_at_the_fence(holder):
    holder.source.condemn(5, OF_TEA)
    await holder.fence.step()
    fence, other = make_fence(holder.store, holder.kept)  # as after a restart with a new catalog
    other.condemn(5, OF_MILK)
    other.condemn(6, OF_TEA)
    assert await fence.step()
    assert fence.up_to == fence.newest == 6


async def test_an_error_that_stops_the_fence_is_logged_once(holder, monkeypatch, caplog):
    """A vault without a majority of the voters asks again every second, for days perhaps."""
    ask = AsyncMock(side_effect=holder.source.next_record)
    monkeypatch.setattr(holder.source, "next_record", ask)

    async def tried(*, fails):
        ask.reset_mock()
        while ask.call_count < 5:
            holder.source.failure = NoMajority([f"{ask.call_count}"]) if fails else None
            holder.source.changes.notify()
            await advance(fence_module.RETRY_S)

    async with beside(holder.fence.run()):
        for outages in (1, 2):
            await tried(fails=True)
            await tried(fails=False)
            assert sum(entry.levelno >= logging.WARNING for entry in caplog.records) == outages


TEA_ADDRESS, MILK_ADDRESS = b"t" * 32, b"m" * 32


class Voters:
    """Fake voters, each of which responds with a deletion record: its index and its chunks."""

    def __init__(self, *says):
        self.says = {node_id(number): VerdictTold(*told) for number, told in enumerate(says, 1) if told}
        self.members = MemberList(MembersKnown(1, 3, []))
        self.members.offer(MembersKnown(1, 3, [], [node_id(number).digest for number in (1, 2, 3)]))

    def alive(self):
        return frozenset(self.says)

    async def call(self, node, request, *, timeout_s):
        return self.says[node]


NOTHING, TEA_GOES, MILK_GOES = (2, b""), (5, TEA_ADDRESS), (5, MILK_ADDRESS)


@pytest.mark.parametrize(
    ("says", "verdict"),
    [
        ([(5, MILK_ADDRESS + TEA_ADDRESS)] * 3, (5, (MILK_ADDRESS, TEA_ADDRESS))),
        ([None, TEA_GOES, TEA_GOES], (5, (TEA_ADDRESS,))),
        ([None, None, TEA_GOES], None),
        ([NOTHING, NOTHING, (9, TEA_ADDRESS)], (2, ())),
        ([MILK_GOES, NOTHING, (9, TEA_ADDRESS)], (2, ())),
        ([TEA_GOES, MILK_GOES, None], (2, ())),  # the third is a witness, which has no records; it may be this vault
        ([TEA_GOES, None, None], None),
        ([TEA_GOES, (5, b"short"), (5, b"short")], None),
    ],
)
async def test_two_of_three_voters_condemn_chunks(says, verdict):
    voters = Voters(*says)
    source = VoterRecordSource(cast(Mesh, voters), lambda: voters.members.voters)
    with nullcontext() if verdict else pytest.raises(NoMajority):
        assert await source.next_record(2) == DeletionRecord(*verdict)


async def test_a_vault_that_knows_no_voters_waits():
    source = VoterRecordSource(cast(Mesh, Voters()), tuple)
    assert await source.next_record(2) == DeletionRecord(2, ())
    assert await source.condemned([Address(TEA_ADDRESS)]) == {}


async def test_a_full_node_reads_deletion_records_from_its_catalog(files):
    index = files.condemn(Address(TEA_ADDRESS))
    has_caught_up = AsyncMock(return_value=False)
    source = CatalogRecordSource(files.applier, files.catalog, has_caught_up)
    assert (source.read_to, source.newest, source.horizon) == (index, index, 0)
    assert await source.next_record(index) == DeletionRecord(index, ())
    with pytest.raises(StoreError, match="in use again"):  # the fence is lost, and the catalog may be an old one
        await source.next_record(0)
    has_caught_up.return_value = True
    assert await source.next_record(0) == DeletionRecord(index, (TEA_ADDRESS,))
    assert await source.condemned([Address(TEA_ADDRESS), Address(MILK_ADDRESS)]) == {TEA_ADDRESS: index}


@with_and_without_rule
async def test_a_new_member_gets_no_deletion_record_that_is_applied_during_its_first_query(
    files, monkeypatch, has_rule
):
    """It has rejoined with chunks and replays the log, in which they may be deleted and then stored again."""
    source = CatalogRecordSource(files.applier, files.catalog, AsyncMock(return_value=False))
    query = files.catalog.next_deletion_record

    def query_after_replay(after: int) -> DeletionRecord:
        files.condemn(Address(TEA_ADDRESS))
        return query(after)

    monkeypatch.setattr(files.catalog, "next_deletion_record", query_after_replay)
    if not has_rule:
        monkeypatch.setattr(CatalogRecordSource, "_has_no_record_yet", lambda *_: False)
    assert (await source.next_record(0)).addresses == (() if has_rule else (TEA_ADDRESS,))


async def test_the_packed_chunks_of_a_record_share_one_flush(tmp_path):
    disk = Mock(wraps=Disk())
    store = await FileChunkStore.open(tmp_path, disk=disk)
    chunks = [(Address.of(b"%d" % number), b"%d" % number) for number in range(1000)]
    await store.put_many(chunks)
    fence, source = make_fence(store)
    source.condemn(5, *(address for address, _ in chunks))
    disk.reset_mock()
    await fence.step()
    assert ((await store.usage()).chunks, disk.fsync.call_count) == (0, 1)
    await store.close()
