"""One file's refusal refuses no other file, although the requests of unrelated users share batches.

tests/unit/test_quotas.py has the case of a quota, and tests/unit/replication/files/test_batches.py that of a full
holder.
"""

import asyncio
import os
from unittest.mock import patch

import pytest

from dfs_core.client import Client, MemberChange, VersionLock
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.encoding.control_messages import RemoveKeys, StoreFiles
from dfs_core.errors import IntegrityError, Refused
from dfs_core.limits import KIB, MIB
from dfs_core.replication.files.stored_buckets import StoredBuckets, StoredSettings
from tests.support.drive import visiting
from tests.support.virtual_time import advance, advance_until
from tests.unit.server.files.test_version_admission import LOCKING

pytestmark = pytest.mark.slow


async def fill_the_cluster(world):
    await world.client.change_layout(MemberChange(str(world.node.node_id), capacity=2 * MIB))
    await advance(2)
    while (free_bytes := (await world.client.status()).room.free_bytes) > 50 * KIB:
        await world.client.store(f"filler/{free_bytes}", os.urandom((free_bytes - 30 * KIB) * 3 // 4))
        await advance(2)


async def fill_the_disk(world):
    """The reports do not show this yet, so the batch gets its reservation."""
    world.chunks[world.node.node_id].set_capacity(30 * KIB)


async def stop_a_holder(world):
    """The folder `good` needs only one copy."""
    vault = await world.join()
    await world.client.set_copies("good", 1)
    await advance_until(world.client.status, lambda status: status.durable_copies == 2)
    await world.end(vault)


@pytest.mark.parametrize(("cause", "refusal"), [(fill_the_cluster, 507), (fill_the_disk, 507), (stop_a_holder, 503)])
async def test_the_drive_stores_a_file_whose_batch_has_one_that_is_refused(own_world, cause, refusal):
    for folder in ("good", "bad"):
        await own_world.client.store(f"{folder}/first", b"")
    key = await own_world.client.create_access("everybody", all_buckets=True)
    await cause(own_world)
    sizes = {"good/ahead": 5 * KIB, "good/next": 5 * KIB, "bad/large": 60 * KIB, "good/small": 5 * KIB}
    async with visiting(own_world) as visitor:
        release = own_world.hold(StoreFiles)  # two batches run at once, so the last two files share the third
        saves = []
        for path, size in sizes.items():
            saves.append(asyncio.create_task(visitor(key).status("PUT", path, os.urandom(size))))
            await advance(0.01)
        release.set()
        assert await asyncio.gather(*saves) == [201, 201, refusal, 201]
    assert ["bad/large", "good/small"] in [[file.key for file in batch.files] for batch in own_world.asked(StoreFiles)]


@pytest.fixture
def damaged_settings():
    """Make the settings of the bucket `bad` unreadable."""
    settings = StoredBuckets.settings

    def damaged(buckets, name):
        return StoredSettings(is_damaged=True) if name == "bad" else settings(buckets, name)

    with patch.object(StoredBuckets, "settings", damaged):
        yield


async def refusals_of(calls):
    results = await asyncio.gather(*calls, return_exceptions=True)
    return [type(result) if isinstance(result, Exception) else None for result in results]


@pytest.mark.parametrize("size", [100, 100 * KIB], ids=["batched by the client", "batched by the node"])
async def test_a_bucket_with_damaged_settings_refuses_only_its_own_files(world, damaged_settings, size):
    keys = [f"{bucket}/{size}-{number}" for number in range(5) for bucket in ("good", "bad")]
    async with Client.connect(world.control) as client:
        await client.gather()
        assert await refusals_of(client.store(key, os.urandom(size)) for key in keys) == [None, IntegrityError] * 5


async def test_put_stores_the_files_outside_a_bucket_with_damaged_settings(world, damaged_settings, tmp_path):
    for bucket in ("bad", "good"):
        (tmp_path / bucket).mkdir()
        (tmp_path / bucket / "put").write_bytes(b"x")
    code, output = await world.run("put", "-r", str(tmp_path / "bad"), str(tmp_path / "good"), "--prefix", "/")
    assert code and "are damaged" in output
    assert await world.client.retrieve("good/put") == b"x"


async def test_a_wrong_clock_refuses_only_the_uploads_with_a_lock(world, monkeypatch):
    monkeypatch.setattr(type(world.node.full.context.clock_trust), "is_wrong", lambda _: True)
    locks = [None, VersionLock("GOVERNANCE", 2**42)] * 5
    uploads = (
        world.client.store(world.key(f"{at}"), os.urandom(100 * KIB), lock=lock) for at, lock in enumerate(locks)
    )
    assert await refusals_of(uploads) == [None, Refused] * 5


async def test_a_bucket_with_locked_versions_refuses_only_its_own_removal(world):
    await world.put("a")
    await world.client.store(folder_key("held"), b"", attributes=LOCKING)
    await world.client.store("held/file", b"x", lock=VersionLock(hold=True))
    await world.client.remove("held/file")
    async with Client.connect(world.control) as client:
        await client.gather()
        assert await refusals_of(map(client.remove, (folder_key("held"), world.key("a")))) == [Refused, None]
    assert [folder_key("held"), world.key("a")] in [request.keys for request in world.asked(RemoveKeys)]
    assert await world.names() == []
