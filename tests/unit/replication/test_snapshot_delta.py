"""Deltas between catalog snapshots: their size, malformed ones, and a restore from a vault that has lost chunks."""

import asyncio
import io
from contextlib import suppress
from random import Random

import pytest

from dfs_core.errors import IntegrityError, NotFound
from dfs_core.limits import MIB, SNAPSHOTS_KEPT
from dfs_core.model.ids import Address
from dfs_core.replication.snapshot_content import open_snapshot_root
from dfs_core.replication.snapshot_delta import decode_delta, encode_delta
from dfs_core.replication.workers import snapshot_base
from dfs_core.server.recovery.restore import drill
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance_until


def reader(data):
    async def read(start, length):
        return data[start : start + length]

    return read


async def encoded(new, base):
    return b"".join([record async for record in encode_delta(io.BytesIO(new), reader(base))])


async def decoded(delta, base):
    return b"".join([segment async for segment in decode_delta(reader(delta), reader(base))])


async def test_a_delta_has_only_the_new_bytes_however_far_they_move_the_rest():
    random = Random(1)
    base, added = random.randbytes(10 * MIB), random.randbytes(7 * MIB)
    new = base[:MIB] + added + base[MIB : 6 * MIB] + base[7 * MIB :]
    delta = await encoded(new, base)
    assert len(delta) < len(added) + 50_000
    assert await decoded(delta, base) == new


async def test_a_malformed_delta_raises_only_integrity_errors():
    random = Random(2)
    base = random.randbytes(3000)
    delta = await encoded(base[:1000] + b"new" + base[1000:], base)
    for length in range(1, len(delta)):
        with pytest.raises(IntegrityError):
            await decoded(delta[:length], base)
    for at in range(len(delta)):
        with suppress(IntegrityError):  # other wrong results fail the snapshot's hash
            await decoded(delta[:at] + random.randbytes(1) + delta[at + 1 :], base)


@pytest.fixture
async def cluster(tmp_path):
    """A cluster with a catalog of about 500 KB, whose second snapshot is whole."""
    async with LostCluster(tmp_path) as made:
        await asyncio.gather(*(made.full.store(f"notes/{number}", bytes(4000)) for number in range(100)))
        assert (await next_root(made)).base is None
        yield made


async def next_root(cluster):
    await cluster.take_snapshot()
    kept, sheet = cluster.full.full.catalog.snapshots()[-1], cluster.sheet
    sealed, secrets = cluster.vault_chunks[Address(kept.root)], cluster.full.full.recovery.keyring.secrets
    return open_snapshot_root(sealed, secrets=secrets, cluster=sheet.cluster, number=kept.number)


def addresses(root):
    return [Address(ref.address) for _, ref in root.chunks()]


async def drilled(cluster):
    found = await asyncio.to_thread(drill, cluster.sheet, [cluster.vault_address], sample=1, rng=Random(1))
    return found.snapshot.number, found.snapshot.keys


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
    assert await drilled(cluster) == (3, 102), "both are reconstructed"
    del chunks[Address(root.spares[0][0])]
    assert await drilled(cluster) == (2, 101), "the delta is lost, so its base is used"
    chunks |= intact
    for address in of_base:
        chunks.pop(address, None)
    assert await drilled(cluster) == (1, 1), "the base is lost, so the snapshot before it is used"
    chunks.clear()
    with pytest.raises(NotFound):
        await drilled(cluster)


async def test_a_delta_keeps_its_base_after_that_snapshot_is_dropped(cluster):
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


@pytest.mark.parametrize("why", ["compress off", "old base", "lost base", "rotation"])
async def test_a_snapshot_is_whole_without_a_suitable_base(cluster, monkeypatch, why):
    base = (await next_root(cluster)).base
    if why == "compress off":
        assert (await cluster.run("settings", "compress", "off"))[0] == 0
    elif why == "old base":
        monkeypatch.setattr(snapshot_base, "BASE_AGE_MS_MAX", 0)
    elif why == "lost base":
        del cluster.vault_chunks[addresses(base)[0]]  # not into the deletion hold, from which it could be fetched
        await cluster.full.chunk_service.store.delete(addresses(base)[0])
    else:
        await cluster.full.full.recovery.rotation.rotate()
    root = await next_root(cluster)
    assert (root.format, root.base) == (1, None)
