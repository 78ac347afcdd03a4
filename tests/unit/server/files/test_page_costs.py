"""A page of a long listing does not cost more in a larger folder, by the steps of SQLite's virtual machine."""

import asyncio
from functools import partial

import pytest

from tests.support.query_steps import counted_steps
from tests.unit.cli.moments import now
from tests.unit.gateway.s3.test_stale_reads import VERSIONED, gateway

pytestmark = pytest.mark.slow

SIZES = (20, 100)
LOCKING = (
    b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    b"<Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)


async def store(world, folder, count):
    keys = [f"{folder}/{number:03}" for number in range(count)]
    await asyncio.gather(*(world.client.store(key, b"x") for key in keys))
    return keys


async def steps_of(world, read):
    """Return the fewest steps of three calls, since the node's own workers query the catalog too."""
    found = []
    for _ in range(3):
        with counted_steps(world.node.full.catalog) as counted:
            await read()
        found.append(counted.steps)
    return min(found)


@pytest.mark.parametrize(("folder", "prefix"), [("a", "a"), ("ä", "%C3%A4")])
async def test_a_page_of_object_versions_does_not_search_the_bucket_for_delete_markers(own_world, folder, prefix):
    world, steps = own_world, []
    async with gateway(world) as send:
        for count in SIZES:
            assert (await send("PUT", f"/box{count}"))[0] == 200
            assert (await send("PUT", f"/box{count}?versioning", VERSIONED))[0] == 200
            keys = await store(world, f"box{count}/{folder}", count)
            await world.client.remove([keys[1], keys[-1]])
            read = partial(send, "GET", f"/box{count}?versions&max-keys=3&prefix={prefix}")
            assert (await read())[2].count(b"<DeleteMarker>") == 1
            steps.append(await steps_of(world, read))
    assert steps[1] < 1.1 * steps[0]


@pytest.mark.parametrize("listing", ["keys", "level", "changes"])
async def test_a_later_page_does_not_search_its_folder_again_for_the_spelling_of_its_name(own_world, listing):
    client, steps = own_world.client, []
    for count in SIZES:
        folder = f"ä{count}/"
        keys = await store(own_world, folder[:-1], count)
        then = await now()
        await client.remove(keys[-3:])
        read = {
            "keys": partial(client.page_keys, folder, keys[-3], removed=True),
            "level": partial(client.list_level, folder, after=keys[-3], removed=True),
            "changes": partial(client.page_changes, folder, then, after=keys[-3]),
        }[listing]
        steps.append(await steps_of(own_world, read))
    assert steps[1] < 1.1 * steps[0]


async def test_a_later_page_of_a_purge_does_not_read_the_whole_deleted_folder(own_world):
    client, steps = own_world.client, []
    for count in SIZES:
        keys = await store(own_world, f"ä{count}", count)
        await client.remove(keys)
        read = partial(client.page_removal, f"ä{count}", prefix=True, purge=True, after=keys[-2])
        assert [entry.key for entry in (await read()).entries] == keys[-1:]
        steps.append(await steps_of(own_world, read))
    assert steps[1] < 1.1 * steps[0]


async def test_a_later_page_of_a_removal_does_not_search_the_bucket_for_locks(own_world):
    world, steps = own_world, []
    async with gateway(world) as send:
        for request in (("/locked",), ("/locked?versioning", VERSIONED), ("/locked?object-lock", LOCKING)):
            assert (await send("PUT", *request))[0] == 200
        await store(world, "locked", 1)
        for count in SIZES:
            assert (await send("PUT", f"/box{count}"))[0] == 200
            assert (await send("PUT", f"/box{count}?versioning", VERSIONED))[0] == 200
            keys = await store(world, f"box{count}", count)
            read = partial(world.client.page_removal, f"box{count}", prefix=True, after=keys[-2])
            steps.append(await steps_of(world, read))
    assert steps[1] < 1.1 * steps[0]


async def test_a_further_page_of_object_versions_does_not_read_the_whole_history(own_world):
    world, steps = own_world, []
    async with gateway(world) as send:
        for count in SIZES:
            assert (await send("PUT", f"/box{count}"))[0] == 200
            assert (await send("PUT", f"/box{count}?versioning", VERSIONED))[0] == 200
            stored = [await world.client.store(f"box{count}/a", b"%d" % number) for number in range(count)]
            markers = f"key-marker=a&version-id-marker={stored[count // 2].version}"
            read = partial(send, "GET", f"/box{count}?versions&max-keys=3&{markers}")
            assert (await read())[2].count(b"<Version>") == 3
            steps.append(await steps_of(world, read))
    assert steps[1] < 1.1 * steps[0]
