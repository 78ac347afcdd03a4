"""`dfs-core disk` on running nodes: their capacity follows, and the chunks of a lost disk are repaired."""

import asyncio
import json
import shutil
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from dfs_core.client.texts.missing_space import SpaceForCopies
from dfs_core.disk import mounts
from dfs_core.limits import GIB, MIB
from dfs_core.model.storage_state import HUNG_S
from dfs_core.store.offline_chunk_scan import chunks_in_directory
from tests.support.damaged_files import failing_reads
from tests.support.virtual_time import advance, advance_until
from tests.unit.store.failing_disks import hanging
from tests.world import CHUNK


async def test_a_disk_is_checked_is_never_uploaded_and_is_not_called_full_when_it_is_missing(own_world):
    world, folder = own_world, own_world.place / "Docs"
    disk = folder / "chunks"
    world.on_disk.add("n2")
    node = await world.join("full")
    client = await world.client_of(node)
    folder.mkdir()

    async def run(*words: object) -> tuple[int, str]:
        return await world.run(*map(str, words), node=node)

    with patch("shutil.disk_usage", return_value=shutil.disk_usage(folder)._replace(total=120 * MIB, free=60 * MIB)):
        code, text = await run("disk", "add", disk, "--capacity", "4T")
        assert code == 2 and "more than the size of the disk" in text
        code, text = await run("disk", "add", disk)
        assert code and "80 MiB of each disk" in text and not disk.exists()
    with patch.object(mounts, "mount_of", return_value=mounts.Mount(Path("/"), "tmpfs")):
        code, text = await run("disk", "add", disk, "--capacity", "20M")
        assert code == 0 and "is on the root file system" in text and "is in memory" in text
        assert f"WRONG  file system      {disk}: tmpfs" in (await run("doctor"))[1]
    assert f"which has: {node.data_dir}, {disk}" in (await run("disk", "remove", folder))[1]
    assert f"belongs to dfs itself: {disk}/dfs-" in (await run("store", "-r", folder))[1]

    await client.remove_disk(node.data_dir)
    await advance_until(client.disks, lambda disks: len(disks) == 1)
    assert (await run("disk", "list"))[0] == 0
    disk.rename(world.place / "away")
    await advance_until(client.disks, lambda disks: disks[0].is_lost)
    await advance(5)
    assert (await run("disk", "list"))[0] == 1
    _, report = await run("doctor")
    assert "mount or repair it" in report and "no room" not in report and "is full" not in report, report
    space = SpaceForCopies(await world.client.peers())
    space.add(replace(await world.client.store("file", Random(0).randbytes(CHUNK), min_copies=1), copies=1), 2)
    assert "has no working disk → mount or repair it" in space.warning()
    (folder / "large").write_bytes(Random(1).randbytes(CHUNK))
    code, text = await world.run("store", str(folder / "large"), "--min-copies", "2")
    assert code and "mount or repair it" in text and "dfs-core free" not in text, text


@pytest.mark.model
@pytest.mark.parametrize("role", ["vault", "full"])
async def test_a_node_gets_disks_loses_one_and_is_repaired(own_world, role):
    world, one, two = own_world, own_world.place / "one", own_world.place / "two"
    world.on_disk.add("n2")
    world.resume("resync")
    node = await world.join(role)
    client = await world.client_of(node)
    for number in range(12):
        await world.client.store(f"file {number}", Random(number).randbytes(CHUNK))
    await advance_until(client.disks, lambda disks: disks[0].chunks == 12)

    async def disk(*words: object) -> list[dict]:
        code, text = await world.run("disk", *map(str, words), "--json", node=node)
        assert code == 0, text
        return [json.loads(line) for line in text.splitlines() if line.startswith("{")]

    async def until_capacity(expected: int) -> None:
        await advance_until(lambda: world.node.context.members.member(node.node_id).capacity == expected)
        await advance_until(client.disks, lambda disks: sum(each.capacity for each in disks) == expected)

    assert (await disk("add", one, "--capacity", "20M"))[0]["node_capacity"] == GIB + 20 * MIB
    await until_capacity(GIB + 20 * MIB)
    await disk("add", two, "--capacity", "20M")
    await client.remove_disk(node.data_dir)
    await until_capacity(40 * MIB)
    await advance_until(client.disks, lambda disks: len(disks) == 2 and sum(each.chunks for each in disks) == 12)
    lost, kept = (one, two) if (await disk("list"))[0]["chunks"] else (two, one)

    assert len({each.address for path in (one, two) for each in chunks_in_directory(path, pytest.fail)}) == 12
    with patch.object(node.context.storage, "fail", pytest.fail):
        async with hanging(lost):
            listing = asyncio.create_task(node.chunk_service.store.list(None, 100))
            await advance(HUNG_S + 5)
            assert listing.done()
            await advance_until(client.disks, lambda disks: sorted(each.chunks for each in disks) == [-1, 12])
    await advance_until(
        client.disks,
        lambda disks: (
            sum(each.chunks for each in disks if each.chunks > 0) == 12
            and not any(each.is_lost or each.moving_bytes for each in disks)
        ),
    )

    lost.rename(world.place / "away")
    lost.mkdir()
    await advance_until(client.disks, lambda disks: sorted(each.chunks for each in disks) == [-1, 12])
    await advance_until(lambda: f"'dfs-core disk remove {lost}' on" in "".join(world.node.health.reasons))
    assert {peer.storage for peer in await world.client.peers()} == {"working"}
    _, report = await world.run("doctor", node=node)
    assert f"the disk {lost} of " in report and f"{kept}: working" in report

    assert (await disk("remove", lost))[0]["state"] == "missing"
    await until_capacity(20 * MIB)
    assert not [*lost.iterdir()]


async def test_an_unreadable_disk_is_removed_without_an_error_if_other_nodes_have_its_chunks(own_world):
    world = own_world
    world.on_disk.add("n2")
    world.resume("resync")
    node = await world.join()
    client = await world.client_of(node)
    await world.client.store("file", Random(0).randbytes(4 * CHUNK))
    await advance_until(client.disks, lambda disks: disks[0].chunks == 4)
    with failing_reads(node.data_dir):
        await client.add_disk(world.place / "new", 20 * MIB)
        await client.remove_disk(node.data_dir)
        disks = await advance_until(client.disks, lambda disks: len(disks) == 1 or disks[0].reason)
    assert [(disk.chunks, disk.reason) for disk in disks] == [(4, "")]
