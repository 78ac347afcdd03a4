"""The node's support for S3: conditional writes, attributes, folder listings and cheap lookups."""

import asyncio
from unittest.mock import Mock

import pytest

from dfs_core.client import (
    FileStored,
    FileVersion,
    InvalidInput,
    NotFound,
    VersionChanged,
    retrieve_folder,
    root_of,
    store_roots,
)
from dfs_core.encoding.control_messages import StoreFileWith
from dfs_core.errors import StoreFull
from tests.unit.client.conftest import Watcher
from tests.world import CHUNK


@pytest.mark.parametrize("size", [3, 3 * CHUNK])
async def test_an_upload_replaces_only_the_version_that_it_expects(world, tmp_path, size):
    client, key = world.client, world.key("key")
    first = await client.store(key, b"a" * size, expects=0)
    (tmp_path / "b").write_bytes(b"b" * size)
    with pytest.raises(VersionChanged):
        await client.store(key, b"b" * size, expects=0)
    with pytest.raises(VersionChanged):
        await client.store_path(tmp_path / "b", key, expects=0)
    second = await client.store(key, b"c" * size, expects=first.version)
    with pytest.raises(VersionChanged, match=f"is {second.version}, not {first.version}"):
        await client.store(key, b"d" * size, expects=first.version)
    await client.remove(key)
    with pytest.raises(VersionChanged):
        await client.store(key, b"e" * size, expects=second.version)
    await client.store(key, b"f" * size, expects=0)
    assert await client.retrieve(key) == b"f" * size


async def test_of_concurrent_uploads_that_expect_no_version_and_of_concurrent_moves_one_succeeds(world):
    client, key = world.client, world.key("key")
    stores = [client.store(key, b"%d" % number, expects=0) for number in range(20)]
    outcomes = await asyncio.gather(*stores, return_exceptions=True)
    assert sorted(type(outcome).__name__ for outcome in outcomes) == ["FileStored"] + ["VersionChanged"] * 19
    winner = next(number for number, outcome in enumerate(outcomes) if not isinstance(outcome, VersionChanged))
    assert await client.retrieve(key) == b"%d" % winner
    moves = [client.move(key, world.key(f"to/{number}")) for number in range(6)]
    moved = [one.key for one in await asyncio.gather(*moves, return_exceptions=True) if isinstance(one, FileStored)]
    assert [world.key(name) for name in await world.names()] == moved


@pytest.mark.parametrize("size", [3, 3 * CHUNK])
async def test_attributes_are_kept_with_the_version(world, size):
    client, key = world.client, world.key("key")
    attributes = {"content-type": "text/plain", "größe": "", "note": "x" * 15_000}
    first = await client.store(key, b"a" * size, attributes=attributes)
    assert (await client.stat(key, holders=False)).entry.attributes == attributes
    assert (await client.page_keys(world.key(), hashes=True)).entries[0].attributes == attributes
    assert (await client.page_keys(world.key())).entries[0].attributes == {}
    async with client.retrieve_stream(key) as file:
        assert file.entry.attributes == attributes
        assert b"".join([block async for block in file]) == b"a" * size
    await client.copy(key, world.key("copy"))
    await client.store(key, b"other")
    history = [(await client.page_history(key, hashes=hashes)).entries for hashes in (True, False)]
    assert [[entry.attributes for entry in entries] for entries in history] == [[{}, attributes], [{}, {}]]
    await client.restore(key, first.version)
    for name in (world.key("copy"), key):
        assert (await client.stat(name)).entry.attributes == attributes
        assert await client.retrieve(name) == b"a" * size
    with pytest.raises(InvalidInput, match="the limit is 16384"):
        await client.store(key, b"a", attributes={"note": "x" * 16_384})


async def test_parts_of_an_upload_become_one_file_and_are_not_listed(own_world):
    client = own_world.client
    contents = [b"a" * 50_000, b"b" * 50_001, b"c"]
    await client.store("a", b"")
    await client.store("‛z", b"")
    parts = []
    for number, content in enumerate(contents):
        stored = await client.store(f"‛uploads/1/{number}", content)
        parts.append(FileVersion(stored.key, stored.version))
    assert [entry.key async for entry in client.keys("")] == ["a", "‛z"]
    assert (await client.page_names()).names == ["a", "‛z"]
    assert (await client.page_found("1")).entries == []
    assert (await client.list_level()).folders == []
    assert [entry.key for entry in (await client.page_keys("‛", limit=1)).entries] == ["‛z"], "no page is empty"
    assert (await client.page_names(after="a", limit=1)).names == ["‛z"]
    assert [entry.key for entry in (await client.list_level(after="a", limit=1)).entries] == ["‛z"]
    assert [entry.key for entry in (await client.page_found("‛", limit=2)).entries] == ["‛z"]
    assert len((await client.page_keys("‛uploads/1/")).entries) == 3
    assert (await client.page_names("‛uploads/1/", limit=2)).names == ["‛uploads/1/0", "‛uploads/1/1"]
    assert (await client.list_level("‛uploads/")).folders == ["‛uploads/1/"]

    stored = await client.compose("whole", parts, attributes={"etag": "x-3"}, expects=0)
    with pytest.raises(VersionChanged):
        await client.compose("whole", parts, expects=0)
    await client.remove("‛uploads/1", prefix=True, purge=True)
    assert await client.retrieve("whole") == b"".join(contents)
    assert await client.retrieve("whole", start=49_999, end=100_002) == b"".join(contents)[49_999:100_002]
    detail = await client.stat("whole", chunk_list=True)
    assert (detail.parts, detail.entry.attributes) == ([50_000, 50_001, 1], {"etag": "x-3"})
    assert [chunk.length for chunk in detail.chunks] == [50_000, 50_001, 1]
    assert (await client.verify("whole")).damaged == 0
    with pytest.raises(NotFound):
        await client.compose("whole", parts)


@pytest.mark.parametrize("blocks", [0, 1, 5])
async def test_attributes_can_be_given_at_the_end_of_the_stream_unless_they_are_too_large(world, blocks):
    client, attributes = world.client, {"content-type": "text/plain"}

    async def stream(tag):
        for _ in range(blocks):
            yield b"x" * 50_000
        attributes["etag"] = tag

    await client.store_stream(stream("known at last"), world.key("key"), attributes=attributes)
    entry = (await client.stat(world.key("key"))).entry
    assert entry.attributes == {"content-type": "text/plain", "etag": "known at last"}
    assert entry.size == blocks * 50_000
    with pytest.raises(InvalidInput, match="the limit is 16384"):
        await client.store_stream(stream("x" * 20_000), world.key("other"), attributes=attributes)
    world.answers[StoreFileWith] = Mock(side_effect=StoreFull("full"))
    with pytest.raises(StoreFull):
        await client.store_stream(stream("too late"), world.key("other"), attributes=attributes)
    assert await world.names() == ["key"]


async def test_composed_files_are_retrieved_with_their_folder_and_skipped_when_stored_again(own_world, tmp_path):
    client = own_world.client
    contents = {"large": [b"a" * (3 << 20), b"b" * 5_000, b"c" * (2 << 20)], "small": [b"tea", b" ", b"milk"]}
    for name, parts in contents.items():
        stored = [await client.store(f"‛uploads/{name}/{at}", part) for at, part in enumerate(parts)]
        await client.compose(f"folder/{name}", [FileVersion(one.key, one.version) for one in stored], mode=0o644)
        await client.remove(f"‛uploads/{name}", prefix=True, purge=True)
    await client.move("folder/large", "folder/moved")
    await client.remove("folder/moved")
    await client.restore("folder/moved")
    watcher = Watcher()
    await retrieve_folder(client, "", tmp_path / "back", watcher)
    assert len(watcher.came) == 2
    for name, parts in (("moved", contents["large"]), ("small", contents["small"])):
        assert (tmp_path / "back" / "folder" / name).read_bytes() == b"".join(parts)
    await store_roots(client, root_of(tmp_path / "back" / "folder", recursive=True), watcher)
    assert watcher.problems == []
    assert len(watcher.same) == 2, "their hashes are those of the whole files"


async def test_a_short_object_is_read_into_buffers_of_any_size(world):
    client, key = world.client, world.key("key")
    await client.store(key, b"coffee")
    async with client.retrieve_stream(key) as file:
        assert file.content, "it came with the answer"
        buffer, found = memoryview(bytearray(4)), b""
        while size := await file.read_into(buffer):
            found += buffer[:size]
    assert found == b"coffee"
