"""The cluster computes each MD5 once, keeps it encrypted, and drops it with its content."""

import asyncio
import hashlib
import random
from contextlib import closing

import pytest

from dfs_core.db.connection import open_readonly
from dfs_core.encoding.md5_messages import AskMd5
from dfs_core.errors import ChunkNotFound, NotAllowed, StoreFull
from dfs_core.replication.files.reader import FileReader
from dfs_core.server.md5s.service import SAVE_DELAY_S
from dfs_core.server.md5s.table import Md5Table
from dfs_core.store.node_state import MARKER, SCHEMA_VERSION
from dfs_core.transport.hello import PROTOCOL_MAX
from tests.support.file_reads import record_reads
from tests.support.raw_search import files_with
from tests.support.virtual_time import advance, settle
from tests.world import CHUNK

CONTENT = random.Random(0).randbytes(2 * CHUNK + 1)
MD5 = hashlib.md5(CONTENT).digest()


@pytest.fixture
def reads(monkeypatch):
    return record_reads(monkeypatch)


async def saved_rows(world):
    await advance(2 * SAVE_DELAY_S)
    with closing(open_readonly(world.place / "n1/state.sqlite", marker=MARKER, schema_version=SCHEMA_VERSION)) as state:
        return state.execute("SELECT token, sealed FROM md5").fetchall()


async def test_neither_a_restart_nor_a_rotation_nor_another_node_reads_a_file_again(own_world, reads, monkeypatch):
    await own_world.client.store("a", CONTENT)
    assert await own_world.client.md5("a") == MD5
    async with own_world.stopped():
        pass
    client = await own_world.client_of(own_world.node)
    await client.rotate_secret()
    await client.store("b", CONTENT)
    other = await own_world.client_of(await own_world.join("full"))
    reads.clear()
    assert [await each.md5(key) for each in (other, client) for key in "ba"] == [MD5] * 4 and not reads

    monkeypatch.setattr(AskMd5, "protocol", PROTOCOL_MAX + 1)  # as if the other node ran the last release
    await client.store("c", CONTENT[1:])
    assert await client.md5("c") == hashlib.md5(CONTENT[1:]).digest()


async def test_an_md5_is_encrypted_and_is_erased_with_the_last_file_that_has_its_content(own_world, reads):
    own_world.resume()
    client = own_world.client
    for key in ("a", "copy"):
        await client.store(key, CONTENT)
    await client.md5("a")
    ((token, sealed),) = await saved_rows(own_world)
    assert files_with(own_world.place, [sealed]) and not files_with(own_world.place, [MD5, MD5.hex().encode()])

    await client.remove("a", purge=True)
    assert (await own_world.run("free", "--yes"))[0] == 0
    assert await client.md5("copy") == MD5 and "copy" not in reads

    await client.remove("copy", purge=True)
    assert (await own_world.run("free", "--yes"))[0] == 0
    assert not files_with(own_world.place, [token, sealed])


async def test_the_md5s_of_versions_that_are_gone_do_not_pile_up_without_an_erasure(own_world):
    client, rounds, files = own_world.client, 8, 16
    for number in range(rounds):
        keys = [f"{number}/{each}" for each in range(files)]
        await asyncio.gather(*(client.store(key, key.encode()) for key in keys))
        await asyncio.gather(*map(client.md5, keys))
        rows = await saved_rows(own_world)
        await client.remove(keys, purge=True)
    assert files <= len(rows) < 2 * files

    await client.store("late", b"late")
    await client.md5("late")
    await client.remove("late", purge=True)  # before its MD5 is saved
    assert set(await saved_rows(own_world)) <= set(rows)


async def test_requests_share_a_read_which_outlasts_them_but_they_share_no_error(own_world, monkeypatch):
    client, stream, may_read, reads = own_world.client, FileReader.stream, asyncio.Event(), []

    async def slowly(reader, opened, start, end):
        reads.append(opened.version.key)
        await may_read.wait()
        if opened.version.key == "private":
            raise ChunkNotFound("a chunk of 'private'")
        async for block in stream(reader, opened, start, end):
            yield block

    keys = ("private", "a", "b")
    for key in keys:
        await client.store(key, CONTENT)
    monkeypatch.setattr(FileReader, "stream", slowly)
    requests = []
    for key in keys:
        requests.append(asyncio.create_task(client.md5(key)))
        await settle()
    requests[0].cancel()
    await settle()
    assert reads == ["private"]
    may_read.set()
    assert await asyncio.gather(*requests[1:]) == [MD5, MD5] and reads == ["private", "a"]


async def test_a_node_that_cannot_save_an_md5_still_returns_it(own_world, monkeypatch):
    def add(*_):
        raise StoreFull("the disk is full")

    monkeypatch.setattr(Md5Table, "add", add)
    await own_world.client.store("a", CONTENT)
    for _ in range(2):
        assert await own_world.client.md5("a") == MD5
        await advance(2 * SAVE_DELAY_S)


async def test_an_operator_gets_no_md5(own_world):
    await own_world.client.store("family/a", CONTENT)
    operator = await own_world.operator("laptop", limited_to=["family"])
    with pytest.raises(NotAllowed):
        await operator.md5("family/a")
