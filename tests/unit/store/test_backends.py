"""Opening a chunk store by path or URL, and the threads of the local one."""

import asyncio
import os
import threading
from unittest.mock import patch

import pytest

from dfs_core.errors import ConfigError, StoreError
from dfs_core.limits import GIB, MIB
from dfs_core.model.ids import Address
from dfs_core.store.base import reserve_bytes
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.store.open import open_store


async def test_a_folder_is_given_as_path_text_or_url(tmp_path):
    for place in (tmp_path, str(tmp_path), f"file://{tmp_path}"):
        store = await open_store(place)
        assert isinstance(store, FileChunkStore)
        await store.close()
    assert (tmp_path / "chunks").is_dir()


async def test_chunks_can_be_kept_in_memory(tmp_path):
    store = await open_store("memory:", capacity_bytes=5)
    assert isinstance(store, MemoryChunkStore)
    assert (await store.usage()).capacity_bytes == 5


@pytest.mark.parametrize("place", ["s3://bucket/x", "file://host/x", "http://x", "://x"])
async def test_an_unknown_kind_of_store_is_a_configuration_error(place):
    with pytest.raises(ConfigError, match="unsupported chunk store"):
        await open_store(place)


async def test_a_missing_folder_is_not_created(tmp_path):
    with pytest.raises(StoreError, match="mounted"):
        await open_store(tmp_path / "absent")


def test_the_reserve_is_one_percent_but_not_less_than_its_floor():
    assert reserve_bytes(GIB) == 64 * MIB
    assert reserve_bytes(1000 * GIB) == 10 * GIB


@pytest.mark.real_time
async def test_chunk_calls_that_hang_leave_threads_for_the_log_and_for_reports(tmp_path):
    store, spun_up = await FileChunkStore.open(tmp_path, packed_bytes=-1), threading.Event()
    with patch.object(os, "lstat", lambda path, real=os.lstat: spun_up.wait() and real(path)):
        chunks = [bytes([number]) * 9 for number in range(40)]
        calls = asyncio.gather(
            *(call for data in chunks for call in (store.put(Address.of(data), data), store.has(Address.of(data))))
        )
        try:
            await asyncio.sleep(0)
            async with asyncio.timeout(60):
                await asyncio.to_thread(int)
                assert (await store.usage()).chunks == 0
        finally:
            spun_up.set()
        await calls
    await store.close()
