"""Damaged chunk files are never returned, always reported, and replaced while a good copy is left."""

import asyncio
import contextlib
import json
import os
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from dfs_core.cli.run import EXIT_CODES
from dfs_core.client import IntegrityError, NotFound
from dfs_core.db import page_checksums
from dfs_core.errors import DfsError
from dfs_core.limits import MIB
from dfs_core.local import LocalCluster
from dfs_core.model.ids import Address
from dfs_core.store.disks.disk_list import store_directories
from tests.process.helpers import (
    NAMES,
    addresses_of,
    chunk_files,
    chunks_of,
    client_of,
    clients_of,
    content,
    copies_are,
    everywhere,
    keys_of,
)
from tests.support.autolock import also_with_autolock
from tests.support.waiting import eventually

pytestmark = [pytest.mark.xdist_group("corruption"), also_with_autolock]

CHUNK = 2 * MIB  # smaller chunks would be stored in packs


def flipped(data: bytes) -> bytes:
    at = len(data) // 3
    return data[:at] + bytes([data[at] ^ 0x10]) + data[at + 1 :]


# Ways to damage a chunk: flip a bit, truncate it, empty it, extend it, fill it with zeros.
DAMAGES: tuple[Callable[[bytes], bytes], ...] = (
    flipped,
    lambda data: data[:-1],
    lambda data: b"",
    lambda data: data + b"\0",
    lambda data: bytes(len(data)),
)


@pytest.fixture(scope="module")
def cluster(cluster: LocalCluster, tmp_path_factory) -> LocalCluster:
    """The shared cluster, with a chunk size that splits files of a few MiB. n2 has three disks."""

    async def prepare() -> None:
        async with await client_of(cluster, "n1") as client:
            await client.change_setting("chunk_bytes", CHUNK)
        async with await client_of(cluster, "n2") as client:
            for path in (cluster.node("n2").data_dir, tmp_path_factory.mktemp("disk"), tmp_path_factory.mktemp("disk")):
                await client.add_disk(Path(path), 256 * MIB)

    asyncio.run(prepare())
    return cluster


async def store(cluster: LocalCluster, key: str, data: bytes) -> list[str]:
    """Store a file through n1, wait for all copies, and return the addresses of its chunks."""
    async with await client_of(cluster, "n1") as client:
        await client.store(key, data)
        await copies_are(cluster, key, 3)
        return await addresses_of(client, key)


def files_of(cluster: LocalCluster, name: str, addresses: Sequence[str]) -> list[Path]:
    held = chunk_files(cluster, name)
    return [held[address] for address in addresses]


async def repaired(cluster: LocalCluster, name: str, intact: dict[str, bytes]) -> None:

    async def read_chunks() -> dict[str, bytes]:
        held = chunk_files(cluster, name)
        found = {}
        for address in intact.keys() & held.keys():
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):  # the node may be replacing it
                found[address] = held[address].read_bytes()
        return found

    await eventually(read_chunks, lambda found: found == intact)


def on_disks(cluster: LocalCluster, name: str, pattern: str) -> list[Path]:
    return [path for each in store_directories(Path(cluster.node(name).data_dir)) for path in each.glob(pattern)]


def quarantined(cluster: LocalCluster, name: str) -> set[str]:
    return {path.name.partition(".")[0] for path in on_disks(cluster, name, "quarantine/*")}


async def test_damaged_copies_on_one_node_are_never_returned_but_reported_and_replaced(cluster):
    data = content("damaged", (len(DAMAGES) + 4) * CHUNK)
    addresses = await store(cluster, "damaged", data)
    files = files_of(cluster, "n2", addresses)
    intact = {path.name: path.read_bytes() for path in files}
    async with await client_of(cluster, "n2") as client:
        damaged_before = (await client.status()).damaged

    for path, damage in zip(files, DAMAGES, strict=False):
        path.write_bytes(damage(path.read_bytes()))
    one, other, folder, removed = files[len(DAMAGES) :]
    one.write_bytes(intact[other.name])  # valid chunks under wrong names
    other.write_bytes(intact[one.name])
    folder.unlink()
    folder.mkdir()  # as a file system check may do
    removed.unlink()  # a missing file is not reported as damage

    async with clients_of(cluster) as clients:
        for client in clients:
            assert await client.retrieve("damaged") == data
    await repaired(cluster, "n2", intact)
    await copies_are(cluster, "damaged", 3)
    async with await client_of(cluster, "n2") as client:
        assert (await client.status()).damaged >= damaged_before + len(files) - 1
    assert set(addresses[:-1]) <= quarantined(cluster, "n2")


def flip_bits(cluster: LocalCluster, addresses: set[str]) -> None:
    held = chunks_of(cluster, "n2")
    for address in addresses:
        held[address].write_bytes(flipped(held[address].read_bytes()))


def cut_packs_in_half(cluster: LocalCluster, _: set[str]) -> None:
    for pack in on_disks(cluster, "n2", "packs/" + "?" * 16):
        os.truncate(pack, pack.stat().st_size // 2)


def remove_packs(cluster: LocalCluster, _: set[str]) -> None:
    for path in on_disks(cluster, "n2", "packs/*"):
        path.unlink()


@pytest.mark.parametrize("damage", [flip_bits, cut_packs_in_half, remove_packs])
async def test_damaged_packs_are_found_by_a_scrub_and_replaced(cluster, cli, damage):
    files = {f"packed/{damage}/{size}": content((damage, size), size) for size in (5_000, 10_000, 100_000, 500_000)}
    addresses = {address for key, data in files.items() for address in await store(cluster, key, data)}
    damage(cluster, addresses)
    found = await asyncio.to_thread(cli.run, "scrub", "--now", "--json", node="n2")
    scrub = json.loads(found.stdout)
    assert bool(scrub["last_damaged"]) == (damage is not remove_packs), "missing chunks do not count as damage"
    # Whether the scrub or another part of the node is the first to miss a chunk is a matter of chance.
    assert found.returncode == int(bool(scrub["last_damaged"] or scrub["missing"]))
    for key, data in files.items():
        await everywhere(cluster, key, data)

    async def intact() -> set[str]:
        held = chunks_of(cluster, "n2")
        with contextlib.suppress(FileNotFoundError):  # the node may be compacting the damaged pack
            return {each for each in addresses & held.keys() if str(Address.of(held[each].read_bytes())) == each}
        return set()

    await eventually(intact, lambda found: found == addresses)


async def test_a_chunk_with_only_damaged_copies_is_not_returned_and_a_new_upload_repairs_it(cluster, cli, tmp_path):
    data = content("no copy left", 2 * CHUNK)
    addresses = await store(cluster, "none/left", data)
    for name in NAMES:
        (path,) = files_of(cluster, name, addresses[1:])
        path.write_bytes(flipped(path.read_bytes()))

    target = tmp_path / "out"
    done = cli.run("retrieve", "none/left", "-o", target, node="n2")
    assert done.returncode == EXIT_CODES["chunk_corrupt"], done.stderr
    assert done.stderr.count(b"\n") == 1
    assert not target.exists()
    async with clients_of(cluster) as clients:
        for client in clients:
            with pytest.raises((IntegrityError, NotFound)):
                await client.retrieve("none/left")
            assert await client.retrieve("none/left", end=1000) == data[:1000], "the first chunk is intact"
            assert "none/left" in await keys_of(client), "the key is still listed although its content is lost"
        await clients[0].store("none/left", data)
    await everywhere(cluster, "none/left", data)
    await copies_are(cluster, "none/left", 3)


async def test_a_node_rebuilds_its_damaged_catalog(cluster, cli):
    await store(cluster, "rows", content("rows", 1 * MIB))
    node = cluster.node("n3")
    catalog = Path(node.data_dir) / "catalog.sqlite"

    async def sizes() -> list[int]:
        with contextlib.suppress(DfsError):
            async with await client_of(cluster, "n3") as client:
                return [entry.size async for entry in client.keys("rows")]
        return []

    await eventually(sizes, lambda found: found == [1 * MIB])  # n3 has applied the upload
    with contextlib.closing(page_checksums.connect(catalog, mode="rw", checked=False)) as rows:
        rows.set_busy_timeout(30_000)
        rows.execute("UPDATE version SET size = size + 1 WHERE key = 'rows'")
        assert rows.changes() == 1
    cli.run("scrub", "--now", node="n3")  # the node restarts during this command, so it may fail
    await eventually(sizes, lambda found: found == [1 * MIB])
    assert any(name.startswith("catalog") for name in quarantined(cluster, "n3"))
    assert cluster.node("n3").pid == node.pid, "the node restarts within the same process"
    await everywhere(cluster, "rows", content("rows", 1 * MIB))


async def test_a_node_without_its_disk_is_named_and_returns_with_it(cluster):
    data, newer = content("unmounted", 2 * CHUNK), content("stored meanwhile", 2 * CHUNK)
    addresses = await store(cluster, "unmounted/before", data)
    chunks = Path(cluster.node("n3").data_dir) / "chunks"
    chunks.rename(chunks.with_name("elsewhere"))
    try:
        async with clients_of(cluster, "n1", "n2") as clients:
            await clients[0].store("unmounted/meanwhile", newer)
            for client in clients:
                assert await client.retrieve("unmounted/before") == data
                assert await client.retrieve("unmounted/meanwhile") == newer
            await eventually(
                clients[0].peers,
                lambda peers: any(each.storage == "failed" and f"{chunks}" in each.storage_reason for each in peers),
            )
        assert not chunks.exists()
    finally:
        chunks.with_name("elsewhere").rename(chunks)
    assert {path.name for path in files_of(cluster, "n3", addresses)} == set(addresses)
    await everywhere(cluster, "unmounted/meanwhile", newer)
    await copies_are(cluster, "unmounted/meanwhile", 3)
