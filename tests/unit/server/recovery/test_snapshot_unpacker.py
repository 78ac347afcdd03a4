"""What recoveries fetch from a vault whose snapshots share bases, and what they do if the disk or a base is lacking."""

import asyncio
import shutil
import tempfile
from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from dfs_core.autolock.disk_key import using_key
from dfs_core.catalog.untrusted_snapshot import totals
from dfs_core.client import Client
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import DfsError
from dfs_core.model.ids import Address
from dfs_core.replication.snapshot_content import RootChunk, open_snapshot_root
from dfs_core.replication.workers import catalog_snapshots, snapshot_base
from dfs_core.server.recovery import snapshot_unpacker
from dfs_core.server.recovery.restore import drill, rescue_catalog, restore
from dfs_core.server.recovery.snapshot_unpacker import SPARE_BYTES, SnapshotUnpacker
from dfs_core.server.recovery.surviving_nodes import Survivors
from tests.support.lost_cluster import LostCluster

pytestmark = pytest.mark.slow


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    """A cluster with 71 files in a whole snapshot. Every segment stays a part of the later snapshots."""
    monkeypatch.setattr(snapshot_base, "SEGMENTS_PART_MAX", 1)
    monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 1)
    async with LostCluster(tmp_path) as made:
        await asyncio.gather(*(made.full.store(f"notes/{number}", bytes(4000)) for number in range(70)))
        yield made


@pytest.fixture
def fetched(monkeypatch):
    """How often each chunk has come from a vault."""
    counts, fetch = Counter(), Survivors.fetch

    async def counting(self, address, **how):
        sealed = await fetch(self, address, **how)
        counts[address] += 1
        return sealed

    monkeypatch.setattr(Survivors, "fetch", counting)
    return counts


async def next_root(cluster, key=None, *, whole=False):
    if key:
        await cluster.full.store(key, b"line")
    with pytest.MonkeyPatch.context() as patch:
        if whole:
            patch.setattr(snapshot_base, "WHOLE_BELOW_BYTES", 1 << 40)
        await cluster.take_snapshot()
    kept, sheet = cluster.full.full.catalog.snapshots()[-1], cluster.sheet
    sealed = cluster.vault_chunks[Address(kept.root)]
    return open_snapshot_root(sealed, secrets=sheet.secrets, cluster=sheet.cluster, number=kept.number)


def addresses(root):
    return [Address(ref.address) for _, ref in root.chunks()]


def lose(cluster, root):
    for address in (*addresses(root), *(Address(parity) for parity, _, _ in root.spares)):
        del cluster.vault_chunks[address]


async def remove_notes(cluster):
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove("notes", prefix=True)


async def restored(cluster, **how):
    await cluster.lose_full_node()
    usual = {"agree": lambda _: True, "listen": "127.0.0.1:0", "capacity": 1 << 32}
    made = await asyncio.to_thread(
        restore, cluster.sheet, cluster.folder / "new", [cluster.vault_address], **usual, **how
    )
    assert not list((cluster.folder / "new" / "tmp").iterdir())
    return made.snapshot


async def test_the_list_of_snapshots_fetches_each_part_once_and_leaves_no_file(cluster, fetched, tmp_path, monkeypatch):
    roots = [await next_root(cluster, f"letter {number}", whole=number == 3) for number in range(6)]
    assert [len(root.segments) if root.base else None for root in roots] == [None, 0, 1, None, 0, 1]
    (tmp_path / "t").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "t"))
    code, output = await cluster.run(
        "recovery", "files", *cluster.sheet.text().split(), "--from", cluster.vault_address
    )
    assert (code, output.count(" 1 new")) == (0, 5), output
    listed = Counter(address for root in roots for address in set(addresses(root)))  # two bases may share a chunk
    assert {address: fetched[address] for address in listed} == listed
    assert not list((tmp_path / "t").iterdir())


async def test_an_ordinary_fire_fetches_one_of_several_bases_and_shows_progress(cluster, fetched):
    earlier = [await next_root(cluster, f"letter {number}", whole=True) for number in range(3)]
    base = earlier.pop()
    await next_root(cluster, "last letter")
    newest, shown = await next_root(cluster), []
    found = await restored(cluster, download_progress=lambda *sizes: shown.append(sizes))
    assert (found.keys, found.removed_later, found.removal_unchecked) == (75, 0, "")
    assert {fetched[address] for address in addresses(base)} == {1}
    assert {fetched[address] for root in earlier for address in set(addresses(root)) - set(addresses(base))} == {0}
    total = sum(part.stored_bytes() for part in (base, *newest.segments, newest))
    assert shown[0] < shown[-1] == (total, total)


async def test_an_ordinary_fire_fetches_one_catalog_although_several_were_stored_after_the_last_file(cluster, fetched):
    await next_root(cluster, "last letter")
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove("notes/1", purge=True)
        await next_root(cluster, whole=True)
        await client.rotate_secret()
    cluster.sheet = RecoverySheet(cluster.sheet.cluster, cluster.full.full.recovery.keyring.secrets)
    await next_root(cluster, whole=True)
    newest = await next_root(cluster, whole=True)
    found = await restored(cluster)
    assert (newest.files, found.keys, found.removed_later, found.removal_unchecked) == (71, 71, 0, "")
    fetched_bytes = sum(times * len(cluster.vault_chunks[address]) for address, times in fetched.items())
    assert 0.9 < fetched_bytes / newest.size < 1.2


@pytest.mark.parametrize(
    ("stated", "removed", "undone"),
    [("true", 7, 0), ("true", 8, 8), ("missing", 8, 8), ("too high", 7, 0)],
)
async def test_only_the_removal_of_over_a_tenth_is_undone_whatever_number_of_files_a_root_states(
    cluster, monkeypatch, stated, removed, undone
):
    files = {"true": 72, "missing": 0, "too high": 1000}[stated]
    if stated != "true":
        monkeypatch.setattr(catalog_snapshots, "RootChunk", lambda **fields: RootChunk(**fields | {"files": files}))
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.store(folder_key("empty"), b"", mode=FOLDER_MODE)
        before = await next_root(cluster, "last letter")
        for number in range(removed):
            await client.remove(f"notes/{number}")
    await next_root(cluster, whole=True)
    assert (await restored(cluster)).removed_later == undone
    assert before.files == files


async def test_a_mass_removal_between_two_sampled_snapshots_is_undone(cluster, fetched):
    for _ in range(6):
        await next_root(cluster)
    await next_root(cluster, "stays")
    number = cluster.full.full.catalog.snapshots()[-1].number
    await remove_notes(cluster)
    for _ in range(10):
        newest = await next_root(cluster)
    found = await restored(cluster)
    assert (found.number, found.keys, found.removed_later) == (number, 72, 70)
    assert {fetched[address] for address in addresses(newest.base)} == {1}


async def test_a_restore_says_if_it_could_not_check_for_a_mass_removal(cluster, tmp_path):
    before = await next_root(cluster)
    await remove_notes(cluster)
    await next_root(cluster, whole=True)
    await cluster.lose_full_node()
    lose(cluster, before)
    (tmp_path / "sheet").write_text(cluster.sheet.text())
    places = "--from", cluster.vault_address, "--data-dir", str(tmp_path / "new"), "--listen", "127.0.0.1:0"
    code, output = await cluster.run_on_vault(
        "recovery", "restore", str(tmp_path / "sheet"), *places, "--capacity", "1G", "--yes"
    )
    assert (code, "with 1 file" in output, "a mass removal was not checked (snapshot 2: " in output) == (
        0,
        True,
        True,
    ), output


@pytest.mark.parametrize("way", ["drill", "damaged node"])
async def test_going_back_over_lost_segments_fetches_their_base_once(cluster, fetched, tmp_path, way):
    base, _, lost, _ = [await next_root(cluster, f"letter {number}") for number in range(4)]
    await cluster.lose_full_node()
    lose(cluster, lost)
    if way == "drill":
        found = await asyncio.to_thread(drill, cluster.sheet, [cluster.vault_address], sample=None, rng=Random(1))
        assert (found.snapshot.number, found.read) == (3, 73)
    else:
        (work := tmp_path / "work").mkdir()
        async with Survivors(cluster.sheet) as vault:
            await vault.connect([cluster.vault_address])
            rescued = await rescue_catalog(cluster.sheet, vault.pointers(), vault, work / "spare", work / "catalog")
        assert (rescued.pointer.number, [path.name for path in work.iterdir()]) == (3, ["catalog"])
    assert {fetched[address] for address in addresses(base)} == {1}


async def test_the_kept_files_are_bounded_and_give_way_on_a_short_disk(cluster, tmp_path, monkeypatch):
    roots = [await next_root(cluster, f"letter {number}", whole=number < 3) for number in range(4)]
    (work := tmp_path / "work").mkdir()
    fetch = cluster.vault.chunk_service.store.get
    async with SnapshotUnpacker(cluster.sheet.cluster, work) as unpacker:
        for root in roots:
            await unpacker.unpack_validated(root, fetch, work / "catalog")
        kept = {path.name for path in work.glob("*/*/*")}
        assert kept == {str(address) for root in roots[1:] for address in addresses(root)}
        free = SimpleNamespace(free=SPARE_BYTES + 2 * roots[0].size)
        monkeypatch.setattr(
            snapshot_unpacker, "shutil", SimpleNamespace(disk_usage=lambda _: free, rmtree=shutil.rmtree)
        )
        await unpacker.unpack_validated(roots[0], fetch, work / "catalog")
        assert not list(work.glob("*/*"))
        assert totals(work / "catalog").files == 72


async def test_the_kept_files_are_encrypted_with_autolock_and_deleted_at_an_interruption(cluster, tmp_path):
    *_, first, second = [await next_root(cluster, f"letter {number}") for number in range(3)]
    (work := tmp_path / "work").mkdir()

    async def interrupted(address):
        raise asyncio.CancelledError

    with using_key(work, bytes(32)), pytest.raises(asyncio.CancelledError):
        async with SnapshotUnpacker(cluster.sheet.cluster, work) as unpacker:
            await unpacker.unpack(first, cluster.vault.chunk_service.store.get, work / "catalog")
            assert totals(work / "catalog").files == 73
            stored = [path.read_bytes() for path in work.rglob("*") if path.is_file()]
            assert len(stored) > 2 and not any(b"notes/1" in data for data in stored)
            await unpacker.unpack(second, interrupted, work / "catalog")
    assert not list(work.glob("*/*"))


async def test_a_part_that_only_claims_the_hash_of_another_is_not_taken_for_it(cluster, tmp_path):
    other, base, root = [await next_root(cluster, f"letter {number}", whole=number < 2) for number in range(3)]
    fetch = cluster.vault.chunk_service.store.get
    async with SnapshotUnpacker(cluster.sheet.cluster, tmp_path) as unpacker:
        await unpacker.unpack_validated(root, fetch, tmp_path / "catalog")
        with pytest.raises(DfsError, match="does not match its hash"):
            await unpacker.unpack_validated(
                replace(root, base=replace(base, pages=other.pages, size=1 << 20)), fetch, tmp_path / "catalog"
            )
        await unpacker.unpack_validated(root, fetch, tmp_path / "catalog")
    assert totals(tmp_path / "catalog").files == 74
