"""Every node keeps the reader, the specification and the README beside its chunks, and does not depend on them."""

import os
import shutil
import threading
from pathlib import Path
from unittest.mock import patch

import pytest

from dfs_core import reader
from dfs_core.limits import MIB
from dfs_core.server.maintenance.reader_copies import RETRY_S
from tests.support.object_service import serving
from tests.support.virtual_time import advance, advance_until, settle

ORIGINALS = {name: Path(reader.__file__).with_name(name).read_bytes() for name in reader.FILE_NAMES}
README, READER, SPECIFICATION = reader.FILE_NAMES


def copies_in(directory: Path) -> dict[str, bytes]:
    return {name: (directory / name).read_bytes() for name in ORIGINALS if (directory / name).is_file()}


async def test_each_disk_has_them_while_it_is_mounted_and_in_use(own_world):
    world, disk, away = own_world, own_world.place / "disk", own_world.place / "away"
    world.on_disk.add("n2")
    vault = await world.join("vault")
    client = await world.client_of(vault)
    await client.add_disk(disk, 20 * MIB)
    await settle()
    (store,) = disk.glob("dfs-*")
    assert [copies_in(place) for place in (world.node.data_dir, vault.data_dir, store)] == [ORIGINALS] * 3
    assert copies_in(disk) == {README: ORIGINALS[README]}
    assert (disk / README).stat().st_mode & 0o004, "it explains how to open the directory beside it"

    await world.stop(vault)
    (store / READER).write_text("of an earlier release")
    disk.rename(away)
    disk.mkdir()
    client = await world.client_of(await world.start("n2"))
    await settle()
    assert not [*disk.iterdir()]
    away.replace(disk)
    await advance_until(lambda: copies_in(store) == ORIGINALS, pause_s=1)

    await client.remove_disk(disk)
    await advance_until(lambda: not [*disk.iterdir()], pause_s=1)
    (disk / README).write_text("an earlier release has removed the disk")
    await client.add_disk(disk, 20 * MIB)


@pytest.mark.parametrize("in_bucket", [False, True])
async def test_a_start_replaces_only_the_copies_that_differ(own_world, in_bucket):
    world, bucket = own_world, own_world.place / "bucket"
    bucket.mkdir()
    vault = await world.join("vault", chunks=bucket.as_uri() if in_bucket else None)
    place = bucket if in_bucket else vault.data_dir
    await settle()
    await world.stop(vault)
    os.utime(place / README, (0, 0))
    (place / READER).write_bytes(ORIGINALS[READER] + b"# more")
    (place / SPECIFICATION).unlink()
    os.mkfifo(place / SPECIFICATION)
    await world.start("n2")
    await settle()
    assert copies_in(place) == ORIGINALS
    assert (place / README).stat().st_mtime == 0


async def test_a_node_works_without_them_and_leaves_the_last_space_to_its_log(own_world):
    world, data_dir = own_world, own_world.node.data_dir
    await world.stop(world.node)
    for name in (README, READER):
        (data_dir / name).unlink()
    (data_dir / README).mkdir()  # no file can replace it
    with patch("shutil.disk_usage", return_value=shutil.disk_usage(data_dir)._replace(free=10 * MIB)):
        node = await world.start("n1")
        await settle()
    assert [*copies_in(data_dir)] == [SPECIFICATION]
    await advance(RETRY_S + 1)
    assert [*copies_in(data_dir)] == [READER, SPECIFICATION]
    client = await world.client_of(node)
    await client.store("file", b"content")
    assert not [*(data_dir / "tmp").iterdir()]


@pytest.mark.slow
@pytest.mark.real_time  # a request blocks a thread
async def test_a_node_runs_and_stops_while_its_bucket_does_not_take_them(own_world):
    asked, may_answer = threading.Event(), threading.Event()

    def hang(request):
        if request.key.endswith(README):
            asked.set()
            may_answer.wait()

    with serving() as service:
        service.rule = hang
        try:
            vault = await own_world.join("vault", chunks=service.address)
            await advance_until(asked.is_set)
            await own_world.client.store("file", os.urandom(50_000), min_copies=2)
            await own_world.stop(vault)
            assert all(each.daemon for each in threading.enumerate() if each.name == "reader copies")
        finally:
            may_answer.set()
        await own_world.start("n2")
        await advance_until(lambda: all(service.objects.get(f"vault/{name}") == ORIGINALS[name] for name in ORIGINALS))
