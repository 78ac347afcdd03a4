"""An upload is acknowledged only if its write quorum is on nodes that stay in the cluster."""

from random import Random
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.client import MemberChange
from dfs_core.errors import ChunksCondemned, KeyNotFound, Refused
from dfs_core.replication.files import writer
from tests.support.virtual_time import advance_until, settle
from tests.world import CHUNK

FILM = Random(1).randbytes(24 * CHUNK)
PHOTOS = {f"photo {number}": Random(number).randbytes(10_000) for number in range(24)}


@pytest_asyncio.fixture(loop_scope="module")
async def old(own_world):
    """A node that gets the only copy of chunks."""
    vault = await own_world.join()
    await own_world.client.change_setting("copies", 1)
    await settle()
    return vault


async def drain(world, node):
    await world.client.change_layout([MemberChange(str(node.node_id), state="draining")])


async def remove(world, node):
    await world.client.remove_member(str(node.node_id))
    await world.stop(node)


async def store_film(world, node, meanwhile):
    """Store FILM, and run `meanwhile` while the upload waits for its last bytes."""

    async def blocks():
        yield FILM[:-2]
        yield FILM[-2:-1]  # the client holds one block back
        await advance_until(lambda: world.chunks[node.node_id].chunks)
        await settle()
        await meanwhile(world, node)
        yield FILM[-1:]

    with patch.object(writer, "BATCH_BYTES", CHUNK):  # each chunk is sent at once, like those of the usual size
        await world.client.store_stream(blocks(), "film", size=len(FILM))


async def test_an_upload_that_ends_during_a_drain_moves_its_chunks(own_world, old):
    await store_film(own_world, old, drain)
    await remove(own_world, old)
    assert await own_world.client.retrieve("film") == FILM


async def test_an_upload_that_goes_on_moves_its_chunks_before_the_drained_node_is_removed(own_world, old):
    async def blocks():
        for number, start in enumerate(range(0, len(FILM), CHUNK)):
            yield FILM[start : start + CHUNK]
            await settle()
            if step := {18: drain, 22: remove}.get(number):
                await step(own_world, old)

    with patch.object(writer, "BATCH_BYTES", CHUNK):
        await own_world.client.store_stream(blocks(), "film", size=len(FILM))
    assert await own_world.client.retrieve("film") == FILM


@pytest.mark.parametrize("page_chunks", [writer.PAGE_CHUNKS_MAX, 22], ids=["in the last page", "in an earlier page"])
async def test_an_upload_whose_only_holder_is_removed_stores_nothing(own_world, old, page_chunks):
    with patch.object(writer, "PAGE_CHUNKS_MAX", page_chunks), pytest.raises(ChunksCondemned, match="left the cluster"):
        await store_film(own_world, old, remove)
    with pytest.raises(KeyNotFound):
        await own_world.client.retrieve("film")


async def store_photos(world, node, just_before_the_commit):
    consensus = world.node.full.context.consensus
    propose_all = consensus.propose_all

    async def overtaken(commands):
        patched.stop()
        await just_before_the_commit(world, node)
        return await propose_all(commands)

    (patched := patch.object(consensus, "propose_all", overtaken)).start()
    for name, data in PHOTOS.items():
        (world.place / "photos" / name).parent.mkdir(exist_ok=True)
        (world.place / "photos" / name).write_bytes(data)
    return await world.run("put", "-r", str(world.place / "photos"), "photos")


async def test_a_batch_that_a_drain_overtakes_is_moved_before_it_is_acknowledged(own_world, old):
    code, output = await store_photos(own_world, old, drain)
    assert code == 0, output
    await remove(own_world, old)
    assert {name: await own_world.client.retrieve(f"photos/{name}") for name in PHOTOS} == PHOTOS


async def test_a_batch_that_a_removal_overtakes_is_not_acknowledged(own_world, old):
    code, output = await store_photos(own_world, old, remove)
    assert code != 0
    assert "a node left the cluster during the upload" in output


async def test_a_node_that_gets_a_file_just_after_the_check_of_its_removal_is_not_removed(own_world, old):
    removal = own_world.node.full.removal
    check = removal.check

    async def overtaken(*arguments, **options):
        patched.stop()
        await check(*arguments, **options)
        await own_world.client.store("film", FILM)

    (patched := patch.object(removal, "check", overtaken)).start()
    with pytest.raises(Refused, match=r"film.* would be lost.* is left draining.* --undo"):
        await remove(own_world, old)
