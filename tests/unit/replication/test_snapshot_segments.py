"""Snapshots made of a base and log segments: their cost, malformed ones, and a vault that has lost chunks."""

import asyncio
import struct
from contextlib import suppress
from random import Random
from unittest.mock import patch

import pytest

from dfs_core.catalog.command_effects import Effect, EffectRecorder
from dfs_core.client import Client
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.errors import IntegrityError, NotFound
from dfs_core.limits import KIB, MIB, SNAPSHOTS_KEPT
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.model.ids import Address
from dfs_core.replication.snapshot_content import open_snapshot_root
from dfs_core.replication.snapshot_delta import decode_delta
from dfs_core.replication.snapshot_segments import decode_entries, encode_entries
from dfs_core.replication.workers import audit, snapshot_base
from dfs_core.server.recovery.restore import drill
from dfs_core.util.zstd import zstd
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance, advance_until


def reader(data):
    async def read(start, length):
        return data[start : start + length]

    return read


async def decoded(delta, base):
    return b"".join([segment async for segment in decode_delta(reader(delta), reader(base))])


async def test_a_delta_of_an_older_release_is_decoded_and_a_malformed_one_raises_only_integrity_errors():
    random = Random(2)
    base = random.randbytes(3000)
    new = base[:1000] + b"new" + base[1000:]
    frame = zstd.compress(new, zstd_dict=zstd.ZstdDict(base, is_raw=True).as_prefix)
    delta = struct.pack(">QII", 0, len(base), len(frame)) + frame
    assert await decoded(delta, base) == new
    for length in range(1, len(delta)):
        with pytest.raises(IntegrityError):
            await decoded(delta[:length], base)
    for at in range(len(delta)):
        with suppress(IntegrityError):  # other wrong results fail the snapshot's hash
            await decoded(delta[:at] + random.randbytes(1) + delta[at + 1 :], base)


async def test_a_segment_must_be_whole_and_follow_its_base():
    entries = [LogEntry(8, 1, COMMAND, b"data")]
    segment = encode_entries(entries)
    assert [batch async for batch in decode_entries(reader(segment), 7)] == [entries]
    for data, after in ((segment, 6), *((segment[:length], 7) for length in range(1, len(segment)))):
        with pytest.raises(IntegrityError):
            await anext(decode_entries(reader(data), after))


@pytest.fixture
async def cluster(tmp_path):
    """A cluster with a catalog of about 650 KB, whose second snapshot is whole."""
    async with LostCluster(tmp_path) as made:
        await asyncio.gather(*(made.full.store(f"notes/{number}", bytes(4000)) for number in range(130)))
        assert (await next_root(made)).base is None
        yield made


async def next_root(cluster):
    await cluster.take_snapshot()
    kept, sheet = cluster.full.full.catalog.snapshots()[-1], cluster.sheet
    sealed, secrets = cluster.vault_chunks[Address(kept.root)], cluster.full.full.recovery.keyring.secrets
    return open_snapshot_root(sealed, secrets=secrets, cluster=sheet.cluster, number=kept.number)


def addresses(root):
    return [Address(ref.address) for _, ref in root.chunks()]


async def purge(cluster, key):
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove(key, purge=True)


async def drilled(cluster):
    found = await asyncio.to_thread(drill, cluster.sheet, [cluster.vault_address], sample=1, rng=Random(1))
    return found.snapshot.number, found.snapshot.keys


@pytest.mark.slow
async def test_a_small_change_adds_little_to_a_vault_and_survives_lost_and_damaged_chunks(cluster):
    chunks = cluster.vault_chunks
    before = sum(map(len, chunks.values()))
    await cluster.full.store("one more", b"line")
    root = await next_root(cluster)
    assert sum(map(len, chunks.values())) - before < root.size // 16
    await cluster.lose_full_node()
    intact, own, of_base = dict(chunks), addresses(root), addresses(root.base)
    chunks[own[0]] = bytes(len(chunks[own[0]]))
    del chunks[of_base[0]]
    assert await drilled(cluster) == (3, 132), "both are reconstructed"
    del chunks[Address(root.spares[0][0])]
    assert await drilled(cluster) == (2, 131), "the segment is lost, so its base is used"
    chunks |= intact
    for address in of_base:
        chunks.pop(address, None)
    assert await drilled(cluster) == (1, 1), "the base is lost, so the snapshot before it is used"
    chunks.clear()
    with pytest.raises(NotFound):
        await drilled(cluster)


@pytest.mark.slow
async def test_a_segment_keeps_its_base_after_that_snapshot_is_dropped(cluster):
    cluster.resume("collect")
    await cluster.full.store("one more", b"line")
    roots = [await next_root(cluster) for _ in range(SNAPSHOTS_KEPT)]
    catalog, base = cluster.full.full.catalog, roots[0].base
    assert all(root.base == base for root in roots)
    while await cluster.full.full.recovery.snapshot_worker.step():
        pass
    await advance_until(lambda: catalog.snapshots()[0].number == 3)
    needed = [*(each.digest for each in addresses(base)), *(address for address, _, _ in base.spares)]
    assert all(catalog.references(needed).values())
    await cluster.come_back()
    assert await cluster.full.retrieve("one more") == b"line"


@pytest.mark.slow
@pytest.mark.parametrize("why", ["compacted log", "old base", "lost base", "rotation", "large record", "no record"])
async def test_a_snapshot_is_whole_without_a_suitable_base(cluster, monkeypatch, why):
    base = (await next_root(cluster)).base
    if why == "compacted log":
        monkeypatch.setattr(cluster.full.full.log, "read", lambda *_: [])
    elif why == "old base":
        await purge(cluster, "notes/1")
        monkeypatch.setattr(snapshot_base, "BASE_AGE_MS_MAX", 0)
    elif why == "lost base":
        del cluster.vault_chunks[addresses(base)[0]]  # not into the deletion hold, from which it could be fetched
        await cluster.full.chunk_service.store.delete(addresses(base)[0])
    elif why == "large record":
        async with Client.connect(str(cluster.full.ready_line["control"])) as client:
            monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 1)  # the record of all segments counts
            for keys in (range(35), range(35, 70)):  # each reverted version has 4 KB
                assert (await next_root(cluster)).base == base
                for key in (f"notes/{number}" for number in keys):
                    await client.forget(key, (await client.store(key, b"")).version)
    elif why == "no record":
        monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 1)
        with patch.object(EffectRecorder, "record", return_value=(b"", [])):  # as an older release writes it
            assert (await next_root(cluster)).base == base
    else:
        await cluster.full.full.recovery.rotation.rotate()
    root = await next_root(cluster)
    assert (root.format, root.base) == (1, None)


@pytest.mark.slow
async def test_a_chain_of_segments_restores_stores_and_purges(cluster, monkeypatch):
    monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 9000)  # between the sizes of one round and of two
    for number in range(5):
        await cluster.full.store(f"more/{number}", bytes([number]) * 4000)
        await purge(cluster, f"notes/{number}")
        root = await next_root(cluster)
    assert 0 < len(root.segments) < 4, "small ones are merged"
    await cluster.come_back()
    assert await cluster.full.retrieve("more/4") == b"\4" * 4000
    assert (cluster.full.full.catalog.counts().files, cluster.full.full.catalog.current("notes/4")) == (131, None)


@pytest.mark.slow
async def test_20_000_changes_keep_the_root_small_and_are_restored(cluster, monkeypatch):
    monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 16 * MIB)  # as much as a catalog of 64 MiB allows
    random = Random(1)
    keys = [f"many/{random.randrange(10_000)}" for _ in range(20_000)]
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        for at in range(0, len(keys), 500):
            await client.store_files([SmallFile(key, new_upload_id(), 0, 0, b"x") for key in keys[at : at + 500]])
        await client.forget("notes/0", (await client.store("notes/0", b"")).version)
    root = await next_root(cluster)
    assert sum(effect & Effect.CURRENT > 0 for effect in zstd.decompress(root.effects)) == len(set(keys))
    assert [each.key for each in root.reverted] == ["notes/0"]
    assert cluster.full.full.catalog.snapshots()[-1].root_bytes <= 32 * KIB
    await cluster.come_back()
    assert cluster.full.full.catalog.counts().files == 131 + len(set(keys))


@pytest.mark.slow
async def test_only_a_change_causes_a_snapshot(cluster):
    catalog = cluster.full.full.catalog
    assert (await cluster.run("settings", "snapshot_ms", "60000"))[0] == 0
    await cluster.take_snapshot()
    cluster.resume("snapshot", "collect")
    await advance(130)
    assert catalog.snapshots()[-1].number == 3
    assert (await cluster.run("access", "create", "web", "--bucket", "web"))[0] == 0
    await advance_until(lambda: catalog.snapshots()[-1].number == 4)


@pytest.mark.slow
async def test_a_base_with_too_many_chunks_is_not_extended_and_the_log_says_so(cluster, monkeypatch, caplog):
    monkeypatch.setattr(snapshot_base, "BASE_PAGES_MAX", 0)
    assert (await next_root(cluster)).base is None
    assert "is too large to be extended" in caplog.text


@pytest.mark.slow
async def test_a_damaged_snapshot_is_replaced_although_too_many_chunks_are_lost_to_list_them(cluster, monkeypatch):
    monkeypatch.setattr(audit, "ITEMS_MAX", 1)
    catalog = cluster.full.full.catalog
    assert (await cluster.run("settings", "snapshot_ms", "60000"))[0] == 0
    root = await next_root(cluster)
    of_file = [Address(address) for address, _ in catalog.chunks_of(catalog.current("file").version_id)]
    for lost in (of_file, addresses(root)):
        for node, chunks in ((cluster.full, cluster.chunks_of_full), (cluster.vault, cluster.vault_chunks)):
            for address in lost:
                del chunks[address]
            await node.chunk_service.store.recount_after_loss()
        await advance(20)
    cluster.resume("snapshot")
    await advance_until(lambda: catalog.snapshots()[-1].number == 4, within_s=150, pause_s=5)
