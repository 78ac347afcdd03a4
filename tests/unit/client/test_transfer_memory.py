"""What `put -r` and `get -r` keep in memory to record their files does not grow with the folder."""

import asyncio
from contextlib import closing

import pytest

from dfs_core.client import retrieve_folder
from dfs_core.client.folders import batch_listing_and_hashing, folder_uploader, merge_join
from dfs_core.client.folders.record import transfer_base
from dfs_core.client.folders.state.sync_base import SyncBase

from .conftest import Watcher, fill
from .test_folder_sync import store_all

FILES = 160


@pytest.fixture
def saved(monkeypatch):
    """The number of files in each save of a sync base, on a disk that needs a second for it. All batches are small."""
    counts, to_thread = [], asyncio.to_thread

    async def with_slow_saves(function, *arguments, **options):
        if getattr(function, "__func__", None) is transfer_base._Recorder._save:
            counts.append(sum(len(batch.read) + len(batch.downloaded) for batch in arguments[0].values()))
            await asyncio.sleep(1)
        return await to_thread(function, *arguments, **options)

    monkeypatch.setattr(asyncio, "to_thread", with_slow_saves)
    monkeypatch.setattr(transfer_base, "_BATCH_FILES", 10)
    monkeypatch.setattr(merge_join, "_FIRST_BATCH", 10)
    monkeypatch.setattr(merge_join, "_BATCH_MAX", 10)
    monkeypatch.setattr(folder_uploader, "FIRST_BATCH_FILES", 2)
    monkeypatch.setattr(batch_listing_and_hashing, "BATCH_FILES", 2)
    monkeypatch.setitem(batch_listing_and_hashing.batched.__kwdefaults__, "first", 2)
    return counts


@pytest.mark.slow
async def test_a_transfer_waits_for_a_slow_sync_base(world, folder, tmp_path, saved):
    fill(folder, *(f"{number:03}" for number in range(FILES)))
    for transfer in (
        lambda: store_all(world.client, folder, world.key("k")),
        lambda: store_all(world.client, folder, world.key("k")),
        lambda: retrieve_folder(world.client, world.key("k"), tmp_path / "copy", Watcher(), leave_base=True),
    ):
        saved.clear()
        await transfer()
        assert sum(saved) == FILES and max(saved) < FILES / 2, saved


async def test_the_entries_between_two_distant_files_are_not_loaded(world, folder):
    fill(folder, "a", "between", "z")
    await store_all(world.client, folder, world.key("k"))
    keys = {world.key("k/a"), world.key("k/z")}
    with closing(SyncBase((await world.client.status()).cluster, folder, world.key("k"))) as sync_base:
        assert sync_base.versions(keys).keys() == keys
