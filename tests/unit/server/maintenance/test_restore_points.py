"""A vault completes a restore point only with all its chunks, and keeps it whatever the full nodes do."""

import asyncio
from itertools import count
from random import Random
from unittest.mock import AsyncMock

import pytest
from blake3 import blake3

from dfs_core.catalog.query import GenerationRecord
from dfs_core.client import Client
from dfs_core.encoding.commands import DropSnapshot, SetMember
from dfs_core.encoding.peer_messages import OfferRestorePoint, ReplaceListed, SupersedeRestorePoints
from dfs_core.errors import Refused, StoreFull
from dfs_core.limits import CHUNK_BYTES_MIN, SNAPSHOTS_KEPT
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address
from dfs_core.model.receipt import Receipt
from dfs_core.replication import restore_point_offer, vault_receipts
from dfs_core.replication.restore_point_offer import RestorePointOffers
from dfs_core.server.maintenance import restore_points
from dfs_core.server.recovery.restore import drill
from dfs_core.store.hold.deletion_hold import CHECK_INTERVAL_S
from dfs_core.store.hold.deletion_hold_index import HELD_NAME
from dfs_core.store.hold.restore_point_index import RestorePointIndex, read_receipts
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance, advance_until

HOLD_S = 2 * CHECK_INTERVAL_S


@pytest.fixture
async def cluster(tmp_path):
    async with LostCluster(tmp_path) as made:
        await advance_until(lambda: recorded(made) == [1])
        made.vault.hold.store.index.set_hold(HOLD_S)
        yield made


def recorded(cluster):
    return [receipt.number for receipt in cluster.full.full.catalog.receipts().values()]


def points(vault):
    return [receipt.number for receipt in vault.hold.points.receipts if receipt.is_intact]


def chunks_of(cluster, key):
    catalog = cluster.full.full.catalog
    return [Address(address) for address, _ in catalog.chunks_of(catalog.current(key).version_id)]


async def backup(cluster, reached):
    return (await advance_until(cluster.full.status, lambda found: reached(found.vaults))).vaults


async def drilled(cluster, *vaults):
    addresses = [str(vault.ready_line["listen"]) for vault in vaults or [cluster.vault]]
    found = await asyncio.to_thread(drill, cluster.sheet, addresses, sample=100, rng=Random(1))
    return found.ok, found.snapshot.number


async def order_deletion_of_everything(cluster):
    assert all(await cluster.vault.chunk_service.store.delete_many(list(cluster.vault_chunks)))


async def send(cluster, request):
    await cluster.full.context.peers.call(cluster.vault.node_id, request, timeout_s=10)


async def purge(cluster, key):
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove(key, purge=True)


async def test_status_and_doctor_quote_the_receipt_and_its_age(cluster):
    (receipt,) = read_receipts(cluster.vault.data_dir / HELD_NAME)
    assert cluster.full.full.catalog.receipts() == {cluster.vault.node_id: receipt}
    assert (receipt.chunks, receipt.vaults) == (len(cluster.vault_chunks), [])
    cover = await backup(cluster, lambda cover: cover.restorable)
    assert (cover.until_ms, cover.receipts[str(cluster.vault.node_id)].number) == (receipt.taken_ms, 1)
    quote = f"(under a minute ago, receipt from {(await cluster.vault.status()).name})"
    for command in ("status", "doctor"):
        assert quote in (await cluster.run(command))[1]


async def test_a_vault_looks_for_its_chunks_only_in_the_partitions_that_have_changed(cluster, monkeypatch):
    store, asked = cluster.vault.hold.store, list[Address]()
    which_here = store.which_here
    monkeypatch.setattr(store, "which_here", lambda addresses: asked.extend(addresses) or which_here(addresses))
    await store.recount()  # as after a start
    await advance(1)
    assert (asked, points(cluster.vault)) == ([], [1])
    lost, _ = cluster.vault_chunks.popitem()
    await store.recount()
    await advance_until(lambda: points(cluster.vault) == [])
    assert set(asked) == {lost}


async def test_a_snapshot_becomes_a_restore_point_only_when_its_files_have_arrived(cluster):
    cluster.fill_vault()
    await cluster.full.store("late", b"late " * 5000)
    (late,) = chunks_of(cluster, "late")
    data, store = await cluster.full.chunk_service.store.get(late), cluster.vault.chunk_service.store
    await cluster.full.full.recovery.snapshot_worker.take()
    await advance(2)
    for address in cluster.chunks_of_full.keys() - {late}:
        cluster.vault_chunks[address] = cluster.chunks_of_full[address]
    await cluster.full.full.recovery.snapshot_worker.take()  # whose own chunks never arrive
    await advance(5)
    assert (points(cluster.vault), recorded(cluster)) == ([1], [1])
    cluster.vault_chunks[late] = data
    await store.put(late, data)
    await advance_until(lambda: (points(cluster.vault), recorded(cluster)) == ([2], [2]))


async def test_offers_pause_while_a_large_upload_goes_on(cluster, monkeypatch):
    monkeypatch.setattr(vault_receipts, "LARGE_UPLOAD_CHUNKS", 1)
    monkeypatch.setattr(vault_receipts, "LISTED_CHUNKS_PER_S", 0.25)

    async def snapshot_after_upload(key, *, goes_on=False):
        await cluster.full.store(key, key.encode() * 5000)
        await cluster.full.full.recovery.snapshot_worker.take()
        if goes_on:
            await cluster.full.store("later", b"later " * 5000)
        await advance(3)

    await snapshot_after_upload("first")
    await snapshot_after_upload("second", goes_on=True)
    assert recorded(cluster) == [2]
    await advance_until(lambda: recorded(cluster) == [3], within_s=120, pause_s=1)
    await snapshot_after_upload("last")
    assert recorded(cluster) == [4]


async def test_the_newest_restore_point_outlasts_the_hold(cluster):
    await cluster.lose_full_node()
    await order_deletion_of_everything(cluster)
    await cluster.stop(cluster.vault)
    cluster.vault = await cluster.start(cluster.vault.data_dir.name)
    await advance(2 * HOLD_S)
    assert await drilled(cluster) == (True, 1)
    assert "the restore point needs" in (await cluster.run_on_vault("held"))[1]
    assert (await cluster.run_on_vault("held", "--release", "--yes", "--force"))[0] == 0
    assert not cluster.vault_chunks, "only the vault's own machine overrides that"
    await advance_until(lambda: not points(cluster.vault))


async def test_empty_restore_points_do_not_shorten_the_hold_of_an_earlier_one(cluster, monkeypatch):
    before = dict(cluster.vault_chunks)
    await order_deletion_of_everything(cluster)
    cluster.vault.chunk_service.store.set_capacity(1)
    cluster.pause("resync")
    await advance(2 * HOLD_S)
    monkeypatch.setattr(RestorePointOffers, "send", AsyncMock())  # the attacker makes no honest offers in between
    await send(cluster, ReplaceListed([""], b""))
    for number in range(2, 5):
        empty = Receipt(bytes([number]) * 32, number, 1, 1, 1, [], 0)
        await send(cluster, OfferRestorePoint(empty, blake3().digest()))
        await advance_until(lambda number=number: number in points(cluster.vault))
        await send(cluster, SupersedeRestorePoints(*empty.offer))
    await cluster.lose_full_node()
    await advance(HOLD_S - 5)
    assert cluster.vault_chunks == before
    await advance_until(lambda: not cluster.vault_chunks, within_s=HOLD_S)


async def test_a_vault_refuses_a_wrong_list_and_one_that_would_fill_its_disk(cluster, monkeypatch):
    with pytest.raises(Refused, match="another list"):
        await send(cluster, OfferRestorePoint(Receipt(bytes(32), 2, 1, 1, 1, [], 0), blake3().digest()))
    monkeypatch.setattr(restore_points, "ROWS_ALLOWED", 100)
    cluster.fill_vault()
    with pytest.raises(StoreFull):
        await send(cluster, ReplaceListed([""], Random(1).randbytes(32 * 100)))
    assert points(cluster.vault) == [1]


@pytest.mark.parametrize("is_collected", [False, True])
async def test_a_late_offer_includes_the_chunks_of_files_that_were_purged_since_its_snapshot(cluster, is_collected):
    await cluster.full.store("purged", b"purged " * 5000)
    await advance_until(lambda: chunks_of(cluster, "purged")[0] in cluster.vault_chunks)
    cluster.fill_vault()
    await cluster.stop(cluster.vault)
    await cluster.full.full.recovery.snapshot_worker.take()
    (purged,) = chunks_of(cluster, "purged")
    await purge(cluster, "purged")
    if is_collected:
        assert (await cluster.run("free", "--yes"))[0] == 0
    cluster.vault = await cluster.start(cluster.vault.data_dir.name)
    cluster.vault_chunks.update(cluster.chunks_of_full)
    await advance(10)
    assert points(cluster.vault) == [1 if is_collected else 2]
    await cluster.vault.chunk_service.store.delete(purged)
    assert cluster.vault.hold.store.index.count_matching(kept=True).chunks == (not is_collected)


async def test_an_offer_sends_only_the_addresses_that_have_changed(cluster, monkeypatch):
    monkeypatch.setattr(restore_point_offer, "SLICE_CHUNKS", 200)
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await asyncio.gather(*(client.store(f"{number}", Random(number).randbytes(5000)) for number in range(220)))
    await cluster.take_snapshot()
    await purge(cluster, "7")
    peers, sent = cluster.full.context.peers, []
    call = peers.call
    monkeypatch.setattr(peers, "call", lambda node, request, **how: sent.append(request) or call(node, request, **how))
    await cluster.take_snapshot()
    assert 0 < sum(len(each.addresses) for each in sent if isinstance(each, ReplaceListed)) < 32 * 30
    assert await drilled(cluster) == (True, 3)


async def test_a_receipt_is_withdrawn_while_the_vault_lacks_a_chunk(cluster):
    cluster.pause("resync")
    await cluster.stop(cluster.vault)
    lost, _ = chunks_of(cluster, "file")
    data = cluster.vault_chunks.pop(lost)
    cluster.vault = await cluster.start(cluster.vault.data_dir.name)
    catalog, vault = cluster.full.full.catalog, cluster.vault.node_id
    await advance_until(lambda: not catalog.receipts()[vault].is_intact)
    await backup(cluster, lambda cover: not cover.restorable and cover.missing_chunks and "receipt" not in cover.text)
    await cluster.vault.chunk_service.store.put(lost, data)
    await backup(cluster, lambda cover: cover.restorable)


async def test_a_receipt_outlasts_its_snapshot_but_not_a_recovery_that_abandons_it(cluster, monkeypatch):
    full = cluster.full.full
    receipts = full.recovery.receipts
    (receipt,) = full.catalog.receipts().values()
    assert receipts.current([]) == {cluster.vault.node_id: receipt}

    def generation(at=None):
        return GenerationRecord(number=1 if at == receipt.taken_at else 2)

    with monkeypatch.context() as patch:
        patch.setattr(full.catalog, "generation", generation)
        assert receipts.current([]) == {cluster.vault.node_id: receipt.damaged()}


async def test_a_new_leader_keeps_the_snapshot_of_an_absent_vault_until_the_vault_is_removed(cluster):
    await cluster.take_snapshot()
    await advance_until(lambda: recorded(cluster) == [2])
    vault = cluster.vault.node_id
    await cluster.stop(cluster.vault)
    await cluster.stop(cluster.full)
    cluster.full = await cluster.start("n1")
    cluster.fill_vault()
    parts = cluster.full.full
    await advance_until(lambda: parts.consensus.leads)
    await parts.consensus.propose(SetMember(bytes(16), vault.digest, state="out"))
    for _ in range(SNAPSHOTS_KEPT + 1):
        await parts.recovery.snapshot_worker.take()
    cluster.resume("snapshot")
    await advance_until(lambda: [each.number for each in parts.catalog.snapshots()[:-SNAPSHOTS_KEPT]] == [2])
    assert (await parts.consensus.propose(DropSnapshot(b"d" * 16, 2))).reason == "kept"
    await backup(cluster, lambda cover: not cover.restorable and "the last restore point is as of" in cover.text)
    await parts.consensus.propose(SetMember(b"r" * 16, vault.digest, state="removed"))
    await advance_until(lambda: len(parts.catalog.snapshots()) == SNAPSHOTS_KEPT)


async def add_sharing_vault(cluster):
    other = await cluster.add_vault()
    assert (await cluster.run("settings", "copies", "2"))[0] == 0
    for number in range(12):
        await cluster.full.store(f"{number}", Random(number).randbytes(5000))
    await cluster.full.full.recovery.snapshot_worker.take()
    await advance_until(lambda: recorded(cluster) == [2, 2] and points(other) == [2])
    return other


async def store_a_chunk_for(cluster, vault):
    """Store new files until the chunk of one belongs on `vault`, since placement is random. Return that chunk."""
    layout = cluster.full.context.members.layout
    for number in count():
        await cluster.full.store(f"{number}", Random(f"new {number}").randbytes(5000))
        (chunk,) = chunks_of(cluster, f"{number}")
        if vault.node_id in holders(chunk.digest, layout):
            break
    return chunk


async def test_vaults_that_share_the_chunks_supersede_a_restore_point_only_together(cluster):
    other = await add_sharing_vault(cluster)
    assert sorted(other.hold.points.receipts[0].vaults) == sorted(
        each.node_id.digest for each in (cluster.vault, other)
    )
    await cluster.stop(cluster.vault)
    await store_a_chunk_for(cluster, cluster.vault)
    await cluster.full.full.recovery.snapshot_worker.take()
    await advance_until(lambda: points(other) == [3, 2])
    await advance(5)
    assert (points(other), recorded(cluster)) == ([3, 2], [2, 2])


@pytest.mark.slow
async def test_a_vault_with_room_stands_in_for_a_full_one(cluster):
    full, other = cluster.vault, await add_sharing_vault(cluster)
    used_bytes = sum(map(len, cluster.vault_chunks.values()))
    # The vault is full, although a small chunk would fit. A tenth of its capacity is reserved for snapshots.
    full.chunk_service.store.set_capacity((used_bytes + CHUNK_BYTES_MIN // 2) * 10 // 9)
    await advance_until(lambda: full.node_id in cluster.full.chunk_service.without_space())
    chunk = await store_a_chunk_for(cluster, full)
    await cluster.full.full.recovery.snapshot_worker.take()

    await advance_until(lambda: recorded(cluster) == [3, 3] and points(full) == points(other) == [3])

    assert chunk not in cluster.vault_chunks
    assert RestorePointIndex(other.hold.store.index).needed_among([chunk.digest])
    await backup(cluster, lambda vaults: vaults.restorable and not vaults.newer)
    assert await drilled(cluster, full, other) == (True, 3)
    # A part of the usual division, as from a leader that took the vault for roomy, must not complete this one.
    assert other.hold.points.receipts[0].revision != cluster.full.context.members.layout.revision
