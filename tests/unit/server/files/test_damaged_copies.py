"""Uploads of content whose stored copies are damaged, on three real nodes with chunk files and packs."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from dfs_core.limits import KIB, MIB
from dfs_core.model.ids import Address
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.contents import inserted, noise, text
from tests.support.virtual_time import advance_until, settle
from tests.world import CHUNK, World

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=["one disk", "three disks"])
async def cluster(tmp_path_factory, request) -> AsyncIterator[World]:
    async with World.running(tmp_path_factory.mktemp("world")) as world:
        world.on_disk |= {"n1", "n2", "n3"}
        if request.param == "three disks":
            world.three_disks |= world.on_disk
        async with world.stopped():
            pass
        world.client = await world.client_of(world.node)
        for _ in range(2):
            await world.join("full")
        await advance_until(lambda: len(world.node.full.consensus.configuration.voters) == 3)
        yield world


async def copies_of(world, key):
    """Return for each chunk of `key` its copy in each data directory that has one."""
    await settle()
    on_disk = [chunks_on_disk(world.place / name) for name in ("n1", "n2", "n3")]
    addresses = [chunk.address for chunk in (await world.client.stat(key, chunk_list=True)).chunks]
    return {address: [found[address] for found in on_disk if address in found] for address in addresses}


async def damage(world, key, nodes):
    for copies in (await copies_of(world, key)).values():
        for number in nodes:
            data = copies[number].read_bytes()
            copies[number].write_bytes(data[:-1] + bytes([data[-1] ^ 1]))


async def fewest_intact(world, key):
    """Count on the disks, because a download would repair."""
    found = await copies_of(world, key)
    return min(sum(str(Address.of(copy.read_bytes())) == address for copy in found[address]) for address in found)


CONTENTS = {
    "in a batch": lambda seed: noise(2 * CHUNK, seed),
    "compressed": lambda seed: text(2 * CHUNK, seed),
    "streamed": lambda seed: noise(MIB + CHUNK, seed),
}


@pytest.mark.parametrize("nodes", [(0, 1, 2), (0,), (1, 2)], ids=["everywhere", "here", "elsewhere"])
@pytest.mark.parametrize(
    ("kind", "again"),
    [
        ("in a batch", "new name"),
        ("streamed", "new name"),
        ("compressed", "unchanged"),
        ("in a batch", "edited"),
        ("streamed", "edited"),
    ],
)
async def test_a_version_has_as_many_intact_copies_as_its_upload_reports(cluster, kind, again, nodes):
    key = f"{kind} {again} {nodes}"
    content = CONTENTS[kind](key)
    await cluster.client.store(key, content)
    await damage(cluster, key, nodes)
    key, content = key + " 2" * (again == "new name"), inserted(content, 0) if again == "edited" else content
    stored = await cluster.client.store(key, content)
    assert await fewest_intact(cluster, key) >= stored.copies >= 2
    assert await cluster.client.retrieve(key) == content


async def test_chunks_of_a_deleted_pack_are_sent_again(cluster):
    content = noise(20 * KIB, "pack")
    await cluster.client.store("pack", content)
    for copies in (await copies_of(cluster, "pack")).values():
        for copy in copies:
            copy.pack.unlink()
    await cluster.client.store("pack 2", content)
    assert await fewest_intact(cluster, "pack 2") == 3


async def test_a_sync_uploads_a_new_file_if_the_stored_one_with_its_content_is_damaged(cluster, tmp_path):
    (tmp_path / "old").write_bytes(noise(2 * CHUNK, "sync"))
    assert (await cluster.run("sync", str(tmp_path), "synced"))[0] == 0
    await damage(cluster, "synced/old", [0, 1, 2])
    (tmp_path / "old").rename(tmp_path / "new")
    assert (await cluster.run("sync", str(tmp_path), "synced"))[0] == 0
    assert await fewest_intact(cluster, "synced/new") == 3
