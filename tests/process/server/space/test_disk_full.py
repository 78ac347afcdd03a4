"""A node keeps working when its disk is full. The nodes run in the test's process, on real file systems."""

import asyncio
import os
import pkgutil
import shutil
import threading
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from dfs_core.client import Client, NotEnoughCopies, SmallFile
from dfs_core.limits import GIB, KIB, MIB
from dfs_core.model.ids import Address
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from dfs_core.store.local.local_backend import FileChunkStore
from tests.process.helpers import addresses_of, content
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.raw_search import files_with
from tests.support.virtual_time import advance_until
from tests.support.waiting import eventually

from .test_space import mount, run

__all__ = ("mount",)


def fill_with_other_data(disk: Path) -> None:
    with suppress(OSError), (disk / "ballast").open("ab", buffering=0) as file:
        while file.write(bytes(MIB)):
            pass


async def store_small_files(client: Client, folder: str, count: int, size: int) -> None:
    for _ in range(count // 250):
        keys = (f"{folder}/{os.urandom(8).hex()}" for _ in range(250))
        await client.store_files([SmallFile(key, os.urandom(16), 0, 0o644, os.urandom(size)) for key in keys])


async def store_small_files_until_refused(client: Client) -> None:
    for number in range(100):
        await store_small_files(client, f"mail{number % 2}", 250, 4000)


@also_with_encrypted_nodes
async def test_small_files_leave_space_for_every_way_of_deleting(mount, tmp_path):
    """Takes several seconds, because thousands of files fill the first half of the reserve."""
    disk = mount(106)
    await asyncio.to_thread(init, disk / "node", listen="127.0.0.1:0", capacity=GIB, chunk_bytes=MIB)
    async with AsyncExitStack() as running:
        node = await run(running, disk / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        film = await client.store("film", content("film", 16 * MIB))
        await client.store("photo", content("photo", MIB))
        with pytest.raises(NotEnoughCopies, match="reserved for deleting"):
            await store_small_files_until_refused(client)
        assert len((await client.remove("mail0", prefix=True)).removed) > 1000

        fill_with_other_data(disk)
        await eventually(client.status, lambda status: "reserved for deleting → delete other" in str(status.alarms))
        for add in (client.store("a", b"x"), client.copy("film", "b"), client.move("film", "c"), node.store("d", b"")):
            with pytest.raises(NotEnoughCopies, match="reserved for deleting"):
                await add
        await client.move("film", "‛uploads/conditional deletion", film.version)
    async with AsyncExitStack() as running:
        node = await run(running, disk / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        await client.remove("photo")
        assert len((await client.remove("mail1", prefix=True, purge=True)).removed) > 1000
        await client.free(["removed", "deleted"])
        (disk / "ballast").unlink()
        await eventually(client.status, lambda status: "no files can be added" not in str(status.alarms))
        await client.store("a", b"x")


@also_with_encrypted_nodes
async def test_the_space_of_small_files_is_promised_and_then_holds_a_large_file(mount):
    """Takes several seconds, because thousands of files fill the disk."""
    disk = mount(120)
    await asyncio.to_thread(init, disk / "node", listen="127.0.0.1:0", capacity=GIB, chunk_bytes=MIB)
    async with AsyncExitStack() as running:
        node = await run(running, disk / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        await client.set_worker("snapshot", "pause")  # a snapshot would keep a copy of the small files
        await store_small_files(client, "mail", 5000, 4000)
        with pytest.raises(NotEnoughCopies):
            await client.store("film", content("film", 20 * MIB))
        await client.remove("mail", prefix=True)
        promised = {each.kind: each.disk_bytes for each in (await client.space()).kinds}["removed"]
        assert 4000 * 4000 < promised < 5000 * 4000
        used = shutil.disk_usage(disk).used
        await client.free(["removed"])
        await eventually(client.status, lambda status: status.room.free_bytes > 21 * MIB)
        await eventually(client.status, lambda _: shutil.disk_usage(disk).used < used - promised)
        await client.store("film", content("film", 20 * MIB))


@also_with_encrypted_nodes
async def test_an_emptied_cluster_gets_nearly_all_its_space_back(mount):
    """Takes several seconds, because the log must become quiet."""
    disk = mount(150)
    await asyncio.to_thread(init, disk / "node", listen="127.0.0.1:0")
    async with AsyncExitStack() as running:
        node = await run(running, disk / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        await client.set_worker("snapshot", "pause")  # a snapshot would keep a copy of the small files
        first = await eventually(client.status, lambda status: 0 < status.free < 65 * MIB * 9 // 10)
        await store_small_files(client, "mail", 1000, 4000)
        await client.remove("mail", prefix=True, purge=True)
        await client.free("deleted")
        await eventually(client.status, lambda status: status.free > first.free - 3 * MIB)


@contextmanager
def greedy_program(disk: Path) -> Iterator[None]:
    """Fill the disk, including the space of the reserve file, and take all space that becomes free."""
    stopped = threading.Event()

    def fill() -> None:
        while not stopped.wait(0.002):
            fill_with_other_data(disk)

    (disk / "node" / "reserve").unlink()
    fill_with_other_data(disk)
    (thread := threading.Thread(target=fill)).start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


@also_with_encrypted_nodes
async def test_files_are_deleted_although_another_program_takes_every_free_byte(mount):
    """Takes several seconds, because it stores and deletes thousands of files."""
    disk = mount(120)
    await asyncio.to_thread(init, disk / "node", listen="127.0.0.1:0", capacity=GIB)
    async with AsyncExitStack() as running:
        node = await run(running, disk / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        await store_small_files(client, "mail", 3000, 1000)
        await node.chunk_service.disk_space.check()
        with greedy_program(disk):
            async with asyncio.timeout(60):
                assert len((await client.remove("mail", prefix=True)).removed) == 3000
                await client.free(["removed"])
            assert not (await client.status()).versions
            await running.aclose()
    assert (disk / "node" / "catalog.sqlite-wal").stat().st_size > MIB, "the next start needs this space"


@also_with_encrypted_nodes
async def test_a_node_with_a_full_disk_still_deletes_and_stores_again_with_free_space(mount, tmp_path):
    disk, old, new = mount(150), content("old", 4 * MIB), content("new", 4 * MIB)
    async with AsyncExitStack() as running:
        alike = {"listen": "127.0.0.1:0", "capacity": 60 * MIB}  # beside larger nodes, the last might get no chunk
        await asyncio.to_thread(init, tmp_path / "1", chunk_bytes=1 << 16, **alike)
        first = await run(running, tmp_path / "1")
        for folder in (tmp_path / "2", tmp_path / "3", disk / "node"):
            await asyncio.to_thread(join, await first.invite("full", 60.0), folder, **alike)
            last = await run(running, folder)
        client, full = [
            await running.enter_async_context(Client.connect(str(node.ready_line["control"]))) for node in (first, last)
        ]

        async def held() -> set[str]:
            """Return this test's chunks that are on the small disk."""
            return chunks & chunks_on_disk(disk / "node").keys()

        await advance_until(
            lambda: last.node_id in first.full.context.peers.alive()
        )  # or the others would get all copies
        await client.store("old", old)
        chunks = set(await addresses_of(client, "old"))
        await eventually(client.health, lambda health: health.state == "HEALTHY")
        assert await held()

        fill_with_other_data(disk)
        await eventually(full.status, lambda status: not status.free and status.reasons)
        await advance_until(
            lambda: first.full.context.reports[last.node_id].crowded
        )  # until then, uploads may be refused
        await client.store("new", new)
        await full.store("through the full node", b"x" * 200_000)
        assert await full.retrieve("new") == new
        await full.remove(["old"], purge=True)
        await full.free("deleted")
        await eventually(held, lambda found: not found)

        (disk / "ballast").unlink()
        chunks = set(await addresses_of(client, "new"))
        await eventually(held)
        await eventually(client.health, lambda health: health.state == "HEALTHY")
        assert await full.retrieve("new") == new


@pytest.mark.parametrize("size", [20 * KIB, MIB])
async def test_packs_are_compacted_on_a_disk_without_a_free_block(mount, size):
    """A few chunks are deleted, none of them at the end of the pack, so truncating alone frees nothing."""
    disk = mount(100)
    chunks = {Address.of(data): data for data in (content(str(number), size) for number in range(16 * MIB // size))}
    store = await FileChunkStore.open(disk)
    await store.put_many(list(chunks.items()))
    with suppress(OSError), (disk / "ballast").open("wb", buffering=0) as file:
        while file.write(bytes(MIB)):
            pass
    deleted = list(chunks)[1:-1:10]
    assert all(await store.delete_many(deleted))
    async with asyncio.timeout(30):
        await store.reclaim()
    assert shutil.disk_usage(disk).free > 0.9 * size * len(deleted)
    await store.close()
    store = await FileChunkStore.open(disk)
    assert not (await store.usage()).dead_bytes and not any(await store.which(deleted))
    assert all([await store.get(address) == chunks[address] for address in chunks.keys() - deleted])
    await store.close()


async def test_free_compacts_the_packs_of_all_nodes(tmp_path):
    """A tenth of the data is deleted, which is too little for the nodes to compact by themselves."""
    async with AsyncExitStack() as running:
        await asyncio.to_thread(init, tmp_path / "1", listen="127.0.0.1:0", capacity=GIB, copies=2)
        first = await run(running, tmp_path / "1")
        await asyncio.to_thread(join, await first.invite("full", 60.0), tmp_path / "2", listen="127.0.0.1:0")
        await run(running, tmp_path / "2")
        client = await running.enter_async_context(Client.connect(str(first.ready_line["control"])))
        for number in range(10):
            await client.store(str(number), content(str(number), 256 * KIB), min_copies=2)
        await client.remove(["4"], purge=True)
        await client.free(["deleted"])
        for node in "12":
            assert 9 < sum(path.stat().st_size for path in (tmp_path / node).glob(f"packs/{'?' * 16}")) / 2**18 < 10


async def test_a_vault_without_a_free_block_holds_and_releases_deleted_chunks(mount, tmp_path):
    disk = mount(150)
    await asyncio.to_thread(init, tmp_path / "node", listen="127.0.0.1:0", capacity=GIB, chunk_bytes=MIB)
    async with AsyncExitStack() as running:
        node = await run(running, tmp_path / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        await asyncio.to_thread(join, await node.invite("vault", 60.0), disk / "vault", listen="127.0.0.1:0")
        vault = await run(running, disk / "vault")
        on_vault = await running.enter_async_context(Client.connect(str(vault.ready_line["control"])))
        await eventually(client.status, lambda status: status.vaults.vaults == 1)
        await client.store("film", content("film", 8 * MIB), min_copies=2)
        fill_with_other_data(disk)
        await eventually(on_vault.status, lambda _: (disk / "vault/reserve").stat().st_size < 16 * MIB)
        fill_with_other_data(disk)
        await client.remove("film", purge=True)
        await client.free("deleted")
        await eventually(vault.chunk_service.store.usage, lambda usage: usage.held_bytes >= 8 * MIB)
        fill_with_other_data(disk)
        await on_vault.held(release=True)
        await eventually(on_vault.status, lambda _: shutil.disk_usage(disk).free > 7 * MIB)


@also_with_encrypted_nodes
@pytest.mark.parametrize(
    "step", ["rewrite.page_usage", "rewrite.ChangeRecorder", "rewrite.replay", "writer.reopen_writable"]
)
async def test_an_erasure_survives_a_disk_that_fills_up_at_any_step(mount, monkeypatch, step):
    disk = mount(200)
    take_step = pkgutil.resolve_name(f"dfs_core.db.{step}")

    def fill_first(*arguments, **named):
        fill_with_other_data(disk)
        return take_step(*arguments, **named)

    await asyncio.to_thread(init, disk / "node", listen="127.0.0.1:0", capacity=GIB, chunk_bytes=MIB)
    async with AsyncExitStack() as running:
        node = await run(running, disk / "node")
        client = await running.enter_async_context(Client.connect(str(node.ready_line["control"])))
        await client.store("before", b"kept")
        await client.store("TOPSECRET", b"x")
        await client.remove("TOPSECRET", purge=True)
        with monkeypatch.context() as patched:
            patched.setattr(f"dfs_core.db.{step}", fill_first)
            assert (await client.free("deleted", report=False)).unerased
            await eventually(
                client.workers, lambda all_: any(w.name == "erase" and "space" in w.last_error for w in all_)
            )
            await asyncio.sleep(3)  # the other parts of the node meet the full disk, too
            assert await client.retrieve("before") == b"kept"
        (disk / "ballast").unlink()
        await eventually(lambda: client.free("deleted"), lambda found: not found.unerased)
        await eventually(client.status, lambda status: "no files can be added" not in str(status.alarms))
        await client.store("after", b"kept")
        assert [entry.key async for entry in client.keys("")] == ["after", "before"]
        await asyncio.to_thread(node.full.catalog.check)
        assert not files_with(disk, [b"TOPSECRET"])
