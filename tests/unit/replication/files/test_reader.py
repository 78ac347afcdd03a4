"""Reading a version: manifest, chunks in order, and damaged copies."""

import os
from contextlib import AsyncExitStack, aclosing
from itertools import combinations_with_replacement
from unittest.mock import AsyncMock, Mock

import pytest
from blake3 import blake3

from dfs_core.errors import InvalidInput, KeyNotFound, NotFound, VersionNotFound
from dfs_core.limits import CHUNK_BYTES_MIN, RECENT_CONTENT_S
from dfs_core.model.ids import split_addresses
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.files import reader as retrieving
from dfs_core.replication.files import recent_content
from dfs_core.replication.files import under_replicated as short_module
from dfs_core.replication.files.under_replicated import under_replicated_versions
from tests.support.virtual_time import advance

CHUNK = CHUNK_BYTES_MIN


async def test_every_range_returns_exactly_its_bytes_and_reads_only_the_chunks_it_covers(files, monkeypatch):
    data = os.urandom(2 * CHUNK + 100)
    await files.store("key", data)
    own = files.world.stores[files.world.me]
    read = AsyncMock(side_effect=own.get)
    monkeypatch.setattr(own, "get", read)
    edges = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 2 * CHUNK + 99, 2 * CHUNK + 100]
    for start, end in combinations_with_replacement(edges, 2):
        await advance(RECENT_CONTENT_S + 1)
        read.reset_mock()
        assert await files.retrieve("key", start, end) == data[start:end]
        covered = {at // CHUNK for at in range(start, end)}
        assert read.await_count == len(covered)
    with pytest.raises(InvalidInput):
        await files.retrieve("key", len(data) + 1)


async def test_consecutive_ranges_read_each_chunk_once_and_only_a_few_chunks_are_kept(files, monkeypatch):
    monkeypatch.setattr(recent_content, "RECENT_CONTENT_BYTES", 2 * CHUNK)
    data = os.urandom(3 * CHUNK)
    await files.store("key", data)
    own = files.world.stores[files.world.me]
    read = AsyncMock(side_effect=own.get)
    monkeypatch.setattr(own, "get", read)
    for start in range(0, len(data), CHUNK // 4):
        assert await files.retrieve("key", start, start + CHUNK // 4) == data[start : start + CHUNK // 4]
    assert read.await_count == 3
    assert await files.retrieve("key", 0, 1) == data[:1]
    assert read.await_count == 4


@pytest.mark.parametrize("kept", [2, 100])
async def test_the_head_cache_never_returns_another_version(files, monkeypatch, kept):
    monkeypatch.setattr(retrieving, "CACHED_HEADS_MAX", kept)
    for content in (b"one", b"two", b"three"):
        await files.store("k", content)
        await files.store(content.decode(), content)
    numbers = [version.number for version in files.catalog.history("k", 9)]
    monkeypatch.setattr(files.reader, "head_of", opened := Mock(side_effect=files.reader.head_of))
    for _ in range(2):
        assert [await files.retrieve("k", version=number) for number in numbers] == [b"three", b"two", b"one"]
        assert [await files.retrieve(key) for key in ("k", "one", "two")] == [b"three", b"one", b"two"]
    assert (opened.call_count == 5) == (kept > 5), "each of the five once, or some again"
    with pytest.raises(VersionNotFound):
        await files.retrieve("k", version=99)
    with pytest.raises(KeyNotFound):
        await files.retrieve("other")


async def test_a_file_is_found_by_the_hash_of_its_content_which_is_not_in_the_catalog(files, tmp_path):
    data = os.urandom(3 * CHUNK)
    await files.store("key", data)
    opened = await files.reader.find_content(blake3(data).digest(), stale=False)
    assert opened.version.key == "key"
    with pytest.raises(NotFound):
        await files.reader.find_content(bytes(32), stale=False)
    raw = b"".join(path.read_bytes() for path in tmp_path.iterdir())
    assert blake3(data).digest() not in raw


async def test_unread_data_of_a_slow_reader_does_not_block_others(files):
    data = os.urandom(8 * CHUNK)
    await files.store("key", data)
    reader = files.reader
    reader.memory.held = Budget(4 * CHUNK)
    opened = await reader.find("key", 0, stale=False)
    async with AsyncExitStack() as stack:
        for _ in range(3):
            stalled = await stack.enter_async_context(aclosing(reader.stream(opened, 0, None)))
            assert await anext(stalled) == data[:CHUNK]
            assert reader.memory.held.used == 4 * CHUNK, "the first may read ahead, and the later ones are spooled"
        assert await files.retrieve("key") == data
    assert reader.memory.held.used == 0


@pytest.fixture
async def several_files(files):
    for key in ("a", "b", "c", "d"):
        await files.store(key, key.encode() * (2 * CHUNK_BYTES_MIN))
    await files.store("inline", b"tiny")
    await files.store("b", b"other" * CHUNK_BYTES_MIN)
    return files


def addresses(several_files, key, number=0):
    version = several_files.catalog.version(key, number) if number else several_files.catalog.current(key)
    pages = several_files.catalog.pages(version.version_id)
    return [address for page in pages for address in split_addresses(page.addresses)]


def listed(several_files, short, limit=1000):
    found = []
    key, version = "", 0
    while True:
        page = under_replicated_versions(
            several_files.catalog, short, target_copies=3, key=key, version=version, limit=limit
        )
        assert len(page.items) <= limit
        found += page.items
        key, version = page.key, page.version
        if not key:
            return found


async def test_chunks_with_too_few_copies_are_listed_with_their_version_and_lost_ones_are_told_apart(several_files):
    few, lost = addresses(several_files, "c")[0], set(addresses(several_files, "d"))
    short = {few: 2} | dict.fromkeys(lost, 0)
    page = under_replicated_versions(
        several_files.catalog, short, lost=lost, target_copies=3, key="", version=0, limit=9
    )
    c, d = page.items
    assert (c.key, c.size, c.copies, c.lost, c.chunks) == ("c", 2 * CHUNK_BYTES_MIN, 2, 0, 2)
    assert (d.key, d.copies, d.lost) == ("d", 0, len(addresses(several_files, "d")))
    assert c.short >= 1


async def test_older_versions_are_listed_with_their_worst_chunk(several_files):
    old = several_files.catalog.history("b", 10)[1]
    short = {addresses(several_files, "b", old.number)[0]: 0} | dict.fromkeys(addresses(several_files, "b"), 1)
    assert [(item.key, item.copies) for item in listed(several_files, short)] == [("b", 0), ("b", 1)]


@pytest.mark.parametrize("limit", [1, 2, 1000])
async def test_pages_of_any_size_join_to_the_same_list(several_files, limit):
    short = {address: 1 for key in ("a", "b", "c", "d") for address in addresses(several_files, key)}
    assert [item.key for item in listed(several_files, short, limit)] == ["a", "b", "c", "d"]


async def test_a_response_checks_a_limited_number_of_versions_and_can_be_continued(several_files, monkeypatch):
    monkeypatch.setattr(short_module, "SCAN_VERSIONS_MAX", 2)
    short = dict.fromkeys(addresses(several_files, "d"), 1)
    page = under_replicated_versions(several_files.catalog, short, target_copies=3, key="", version=0, limit=10)
    assert (page.items, page.key) == ([], "b")
    assert [item.key for item in listed(several_files, short)] == ["d"]
