"""Chunks in object storage: ownership, what counts as missing, and recovery from crashes and outages."""

import asyncio
import json
import math
import os
import shutil
import socket
from types import SimpleNamespace

import pytest

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, ConfigError, StoreError, StoreFull
from dfs_core.limits import GIB, RESERVE_BYTES_MIN, SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.objects.object_backend import OWNER_NAME, ObjectChunkStore, claim, release_claim
from dfs_core.store.objects.object_directory_client import DirectoryClient
from dfs_core.store.objects.object_url import CONCURRENCY, ObjectUrl
from dfs_core.store.open import claimed_objects, open_objects
from tests.support.crash_disk import RecordingDisk, make_tree, read_tree, states_after
from tests.support.damaged_files import away, damage, unreadable
from tests.support.objects import NODE, opened
from tests.support.odd_files import KINDS, make_odd
from tests.unit.store.failing_disks import file_of

TEA, MILK, COFFEE = (Address.of(chunk) for chunk in (b"tea", b"milk", b"coffee"))


@pytest.fixture
def mounted(tmp_path):
    """An empty folder, as a mounted disk."""
    folder = tmp_path / "mounted"
    folder.mkdir()
    return folder


@pytest.fixture
async def store(mounted, tmp_path):
    """Of a node with its chunks there."""
    store = await opened(f"file://{mounted}", tmp_path)
    yield store
    await store.close()


@pytest.fixture
async def left(mounted, tmp_path):
    """The same folder with two chunks of a node that was stopped."""
    store = await opened(f"file://{mounted}", tmp_path)
    await store.put(TEA, b"tea")
    await store.put(MILK, b"milk")
    await store.close()
    return mounted


def cut_off(monkeypatch: pytest.MonkeyPatch, *names: str) -> None:
    """These requests fail from now on, after they did their work."""
    for name in names:
        real = getattr(DirectoryClient, name)

        def failing(self: DirectoryClient, *args: object, real: object = real, **kwargs: object) -> None:
            real(self, *args, **kwargs)
            raise StoreError("no answer")

        monkeypatch.setattr(DirectoryClient, name, failing)


async def test_a_second_node_is_refused_and_the_owner_is_named(left, tmp_path):
    assert json.loads((left / OWNER_NAME).read_text()) == {"format": 1, "node": NODE}
    place, other = ObjectUrl.parse(f"file://{left}"), "cd" * 32
    with pytest.raises(StoreError, match=f"belongs to node {NODE}"):
        claim(place, other)
    with pytest.raises(StoreError, match=f"belongs to node {NODE}"):
        await open_objects(place.text, index=tmp_path / "other.sqlite", node=other, capacity_bytes=GIB)
    assert not (tmp_path / "other.sqlite").exists()
    release_claim(place, other)
    assert (left / OWNER_NAME).exists()


async def test_the_owner_file_gets_the_cluster_id_at_the_next_start(mounted, tmp_path):
    address = f"file://{mounted}"
    for cluster in ("", "ef" * 32, ""):  # of an older release, of this one, and after going back
        store = await opened(address, tmp_path, cluster=cluster)
        await store.close()
    assert json.loads((mounted / OWNER_NAME).read_text()) == {"format": 1, "node": NODE, "cluster": "ef" * 32}


def test_a_failed_creation_of_a_node_releases_its_claim(mounted):
    place = f"file://{mounted}"
    with pytest.raises(ValueError, match="no node"), claimed_objects(place, NODE):
        assert (mounted / OWNER_NAME).exists()
        raise ValueError("no node")
    assert not (mounted / OWNER_NAME).exists()
    with claimed_objects(place, NODE):
        pass
    with pytest.raises(ValueError, match="no node"), claimed_objects(place, NODE):  # as an interrupted join
        raise ValueError("no node")
    assert (mounted / OWNER_NAME).exists()


@pytest.mark.parametrize("text", ["", "{}", "[]", '{"format": 1}', "\xff", f'{{"format": 2, "node": "{NODE}"}}'])
def test_a_location_with_a_damaged_or_newer_owner_file_is_refused(mounted, text):
    (mounted / OWNER_NAME).write_text(text, encoding="latin-1")
    with pytest.raises(StoreError, match="upgrade dfs" if "2" in text else "damaged"):
        claim(ObjectUrl.parse(f"file://{mounted}"), NODE)


async def test_chunks_on_an_unmounted_disk_are_an_error_and_not_missing(store, mounted, tmp_path):
    await store.put(TEA, b"tea")
    away = tmp_path / "away"
    mounted.rename(away)
    mounted.mkdir()  # what is below the mount point
    for call in (store.get(TEA), store.put(MILK, b"milk"), store.quarantine(TEA), store.recount()):
        with pytest.raises(StoreError):
            await call
    assert list(mounted.iterdir()) == []
    assert await store.has(TEA)
    assert (await store.usage()).chunks == 1
    mounted.rmdir()
    away.rename(mounted)
    assert await store.get(TEA) == b"tea"
    assert await store.put(MILK, b"milk")


@pytest.mark.real_time  # requests block threads
async def test_a_node_starts_without_the_service_and_knows_its_chunks_later(left, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setattr("dfs_core.store.objects.object_url.RETRIES", 0)
    with socket.socket() as closed:  # bound and not listening: connections are refused
        closed.bind(("127.0.0.1", 0))
        address = f"s3://bucket/vault?endpoint=http://127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(StoreError, match="cannot be used now"):
            await open_objects(address, index=tmp_path / "new.sqlite", node=NODE, capacity_bytes=GIB)
        monkeypatch.setattr(ObjectUrl, "location", f"file://{left}")  # the index is that of the service
        away = await open_objects(address, index=tmp_path / "objects.sqlite", node=NODE, capacity_bytes=GIB)
        assert await away.which([TEA, MILK, COFFEE]) == [True, True, False]
        assert await away.list(None, 10) == sorted([(TEA, 3), (MILK, 4)])
        for call in (away.get(TEA), away.put(COFFEE, b"coffee"), away.delete(TEA)):
            with pytest.raises(StoreError, match="cannot be used now"):
                await call
        with pytest.raises(StoreError):  # the answer to `delete` may have been lost: only the service knows
            await away.has(TEA)
        await away.close()


@pytest.mark.real_time  # requests block threads
async def test_the_start_and_a_request_give_up_on_a_hanging_service(left, tmp_path, monkeypatch):
    monkeypatch.setattr("dfs_core.store.objects.object_url.RETRIES", 0)
    monkeypatch.setattr("dfs_core.store.objects.object_storage_client.REQUEST_S", 0.1)
    monkeypatch.setattr(ObjectUrl, "location", f"file://{left}")  # the index is that of the service
    with socket.create_server(("127.0.0.1", 0)) as silent:  # accepts connections and says nothing
        address = f"s3://bucket/a?credentials=none&endpoint=http://127.0.0.1:{silent.getsockname()[1]}"
        hanging = await open_objects(address, index=tmp_path / "objects.sqlite", node=NODE, capacity_bytes=GIB)
        with pytest.raises(StoreError, match="in time"):
            await hanging.get(TEA)
        await hanging.close()


@pytest.mark.real_time  # requests block threads
async def test_a_hanging_service_delays_only_its_own_requests(left, tmp_path, monkeypatch):
    monkeypatch.setattr("dfs_core.store.objects.object_url.RETRIES", 0)
    monkeypatch.setattr(ObjectUrl, "location", f"file://{left}")  # the index is that of the service
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # it refuses connections, so that the start does not wait
        address = f"s3://bucket/a?credentials=none&endpoint=http://127.0.0.1:{silent.getsockname()[1]}"
        hanging = await open_objects(address, index=tmp_path / "objects.sqlite", node=NODE, capacity_bytes=GIB)
        silent.listen(100)  # from now on, it accepts connections and says nothing
        reads = [asyncio.create_task(hanging.get(TEA)) for _ in range(CONCURRENCY)]
        await asyncio.sleep(0.1)
        assert await hanging.has(TEA)
        assert await hanging.list(None, 10) == sorted([(TEA, 3), (MILK, 4)])
        assert (await hanging.usage()).chunks == 2
        assert not any(read.done() for read in reads)
        silent.close()  # ends the requests
        answers = await asyncio.gather(*reads, return_exceptions=True)
        assert {type(answer) for answer in answers} == {StoreError}
        await hanging.close()


async def test_a_lost_index_is_rebuilt_from_a_listing(left, tmp_path):
    for path in tmp_path.glob("objects.sqlite*"):
        path.unlink()
    (left / "chunks" / "notes.txt").write_text("not a chunk")
    store = await opened(f"file://{left}", tmp_path)
    assert sorted(await store.list(None, 10)) == sorted([(TEA, 3), (MILK, 4)])
    assert (await store.usage()).stored_bytes == 7
    await store.close()


async def test_after_a_lost_response_the_chunk_is_checked_with_the_service(mounted, tmp_path, monkeypatch):
    store = await opened(f"file://{mounted}", tmp_path)
    await store.put(MILK, b"milk")
    with monkeypatch.context() as patch:
        cut_off(patch, "put", "delete")
        for call in (store.put(TEA, b"tea"), store.delete(MILK)):
            with pytest.raises(StoreError, match="no answer"):
                await call
        assert (await store.usage()).chunks == 0
    await store.close()
    store = await opened(f"file://{mounted}", tmp_path)
    assert await store.which([TEA, MILK]) == [True, False]
    assert await store.list(None, 10) == [(TEA, 3)]
    assert (await store.usage()).stored_bytes == 3
    await store.close()


@pytest.mark.parametrize("left", [b"", b"t"])
async def test_a_partial_object_left_by_a_power_cut_does_not_count_as_a_copy(mounted, tmp_path, monkeypatch, left):
    """Release 0.2.0 gave files their names before they were synced."""
    store = await opened(f"file://{mounted}", tmp_path)
    with monkeypatch.context() as patch:
        cut_off(patch, "put")
        with pytest.raises(StoreError, match="no answer"):
            await store.put(TEA, b"tea")
    await store.close()
    file_of(mounted, TEA).write_bytes(left)
    store = await opened(f"file://{mounted}", tmp_path)
    assert not await store.has(TEA)
    assert await store.list(None, 10) == []
    assert await store.put(TEA, b"tea")
    await store.close()
    file_of(mounted, TEA).write_bytes(b"")
    (tmp_path / "objects.sqlite").unlink()
    store = await opened(f"file://{mounted}", tmp_path)
    assert not await store.has(TEA)
    await store.close()


async def test_a_power_cut_in_the_middle_leaves_no_part_of_an_object(mounted, tmp_path):
    (mounted / OWNER_NAME).write_text("")
    disk, name = RecordingDisk(), f"chunks/{str(TEA)[:3]}/{TEA}"
    objects = DirectoryClient(mounted, OWNER_NAME, disk=disk)
    start = read_tree(mounted)
    objects.put(name, b"tea")
    put = len(disk.steps)
    objects.move(name, "quarantine/tea")
    aside = len(disk.steps)
    objects.delete("quarantine/tea")
    seen = set()
    for length in range(len(disk.steps) + 1):
        for number, tree in enumerate(states_after(mounted, start, disk.steps[:length])):
            left = tmp_path / f"{length}-{number}"
            make_tree(tree, mounted, left)
            after = DirectoryClient(left, OWNER_NAME)
            after.begin()
            found = after.get(name, 10), after.get("quarantine/tea", 10)
            assert set(found) <= {None, b"tea"}
            if length in (put, aside, len(disk.steps)):
                assert found == {put: (b"tea", None), aside: (None, b"tea")}.get(length, (None, None))
            assert not [*left.glob("tmp/*")]
            seen.add(found)
    assert len(seen) >= 3


async def test_damaged_copies_are_moved_to_quarantine(store, mounted):
    await store.put(TEA, b"tea")
    file_of(mounted, TEA).write_bytes(b"mud")
    assert await store.quarantine(TEA) is True
    await store.put(TEA, b"tea")
    file_of(mounted, TEA).write_bytes(bytes(SEALED_BYTES_MAX + 1))
    with pytest.raises(ChunkCorrupt):
        await store.get(TEA, verify=False)
    assert await store.put(TEA, b"tea") is True
    aside = sorted((mounted / "quarantine").iterdir(), key=lambda path: path.stat().st_size)
    assert [path.name[:64] for path in aside] == [str(TEA)] * 2
    assert aside[0].read_bytes() == b"mud"


async def test_a_copy_with_a_bad_sector_is_missing_until_it_is_replaced_or_read(store, mounted, monkeypatch):
    await store.put(TEA, b"tea")
    await store.put(MILK, b"milk")
    unreadable(monkeypatch, file_of(mounted, TEA), file_of(mounted, MILK))
    for address in (TEA, MILK):
        with pytest.raises(ChunkCorrupt):
            await store.get(address)
    assert await store.quarantine(TEA)
    assert await store.which([TEA, MILK]) == [False, True]
    assert await store.put(MILK, b"milk")
    assert await store.get(MILK) == b"milk"
    monkeypatch.undo()
    assert await store.take_loss()
    assert await store.has(TEA)
    assert await store.get(TEA) == b"tea"
    assert not [*mounted.glob("quarantine/*")]


@pytest.mark.parametrize("kind", [*KINDS, "nothing"])
async def test_a_copy_that_is_no_longer_a_regular_file_is_missing_and_replaced(store, mounted, kind):
    for address, data in ((TEA, b"tea"), (MILK, b"milk")):
        await store.put(address, data)
        file_of(mounted, address).unlink()
        if kind != "nothing":
            make_odd(file_of(mounted, address), kind)
    assert await store.has(TEA), "nobody has looked"
    with pytest.raises(ChunkNotFound):
        await store.get(TEA)
    assert await store.which([TEA, MILK]) == [False, True]
    await store.recount()
    assert await store.which([TEA, MILK]) == [False, False]
    assert (await store.usage()).stored_bytes == 0
    assert await store.put(TEA, b"tea")
    assert await store.get(TEA) == b"tea"


async def test_one_damaged_file_on_a_mounted_disk_keeps_no_other_from_being_used(left, tmp_path, monkeypatch):
    (tmp_path / "objects.sqlite").unlink()
    damage(monkeypatch, file_of(left, TEA))
    store = await opened(f"file://{left}", tmp_path)
    assert await store.list(None, 10) == [(MILK, 4)]
    assert await store.delete_many([TEA, MILK]) == [False, True]
    await store.close()


@pytest.mark.parametrize("calls", [1, math.inf])
async def test_a_vault_knows_its_chunks_after_its_disk_was_offline(store, mounted, monkeypatch, calls):
    await store.put(TEA, b"tea")
    await store.put(MILK, b"milk")
    asked = [lambda: store.get(TEA), store.recount, lambda: store.quarantine(TEA)]
    if calls > 1:  # otherwise the file stays
        asked.append(lambda: store.delete(TEA))
    for ask in asked:
        with monkeypatch.context() as hiccup:
            away(hiccup, mounted, mounted / "chunks", mounted / OWNER_NAME, calls=calls)
            with pytest.raises(StoreError):
                await ask()
        assert await store.which([TEA, MILK]) == [True, True]
    assert await store.get(TEA) == b"tea"


async def test_a_vault_whose_owner_file_cannot_be_read_starts_without_its_chunks(left, tmp_path, monkeypatch):
    place = ObjectUrl.parse(f"file://{left}")
    with monkeypatch.context() as hiccup:
        away(hiccup, left)
        store = await ObjectChunkStore.open(place, index=tmp_path / "objects.sqlite", node=NODE, capacity_bytes=GIB)
    assert await store.get(TEA) == b"tea"
    await store.close()


async def test_a_disk_that_other_programs_have_filled_takes_no_chunks(store, monkeypatch):
    await store.put(TEA, b"tea")
    disk = SimpleNamespace(f_frsize=1, f_blocks=GIB, f_bavail=RESERVE_BYTES_MIN + 3, f_files=0, f_favail=0)
    monkeypatch.setattr(os, "statvfs", lambda path: disk)
    assert (await store.usage()).free_bytes == 3
    with pytest.raises(StoreFull, match="free up space or add a node"):
        await store.put(MILK, b"milk")
    disk.f_bavail += 1
    assert await store.put(MILK, b"milk")


async def test_concurrent_and_failed_puts_respect_the_capacity(mounted, tmp_path, monkeypatch):
    store = await opened(f"file://{mounted}", tmp_path, capacity_bytes=6)
    with monkeypatch.context() as patch:
        cut_off(patch, "put")
        with pytest.raises(StoreError, match="no answer"):
            await store.put(TEA, b"tea")
    assert (await store.usage()).free_bytes == 3  # it may be there
    with pytest.raises(StoreFull, match="capacity"):
        await store.put(MILK, b"milk")
    await store.close()


async def test_a_missing_folder_is_refused(tmp_path):
    with pytest.raises(ConfigError, match="mounted"):
        await open_objects(f"file://{tmp_path}/absent", index=tmp_path / "i", node=NODE, capacity_bytes=GIB)


async def test_a_location_without_an_owner_file_is_refused(left, tmp_path):
    shutil.rmtree(left)
    left.mkdir()
    place = ObjectUrl.parse(f"file://{left}")
    with pytest.raises(StoreError, match=OWNER_NAME):
        await ObjectChunkStore.open(place, index=tmp_path / "objects.sqlite", node=NODE, capacity_bytes=GIB)


async def test_a_new_node_takes_over_the_chunks_of_a_lost_one(left, tmp_path):
    (left / OWNER_NAME).unlink()
    (tmp_path / "new").mkdir()
    store = await opened(f"file://{left}", tmp_path / "new", node="cd" * 32)
    assert await store.get(TEA) == b"tea"
    await store.close()
