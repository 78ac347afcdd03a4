"""What `put -r` and `get -r` keep in memory to record their files does not grow with the folder."""

import asyncio
from contextlib import closing

import pytest

from dfs_core.client import retrieve_folder
from dfs_core.sync import folder_uploader, merge_join, retrieve
from dfs_core.sync.batch_listing_and_hashing import batched
from dfs_core.sync.record import transfer_base
from dfs_core.sync.state.sync_base import SyncBase
from tests.unit.client.conftest import Watcher, fill

from .test_folder_sync import store_all

FILES = 120


@pytest.mark.slow
@pytest.mark.parametrize("transfer", ["put", "get"])
async def test_a_transfer_waits_for_a_slow_sync_base(world, folder, tmp_path, monkeypatch, transfer):
    fill(folder, *(f"{number:03}" for number in range(FILES)))
    await store_all(world.client, folder, world.key("k"))
    method = "versions" if transfer == "put" else "add"  # a repeated upload only looks its files up
    saved, to_thread, save = [], asyncio.to_thread, getattr(SyncBase, method)

    async def with_slow_saves(function, *arguments, **options):
        if getattr(function, "__module__", "") == transfer_base.__name__:
            await asyncio.sleep(1)
        return await to_thread(function, *arguments, **options)

    def counting(self, keys):
        saved.append(len(keys))
        return save(self, keys)

    monkeypatch.setattr(asyncio, "to_thread", with_slow_saves)
    monkeypatch.setattr(SyncBase, method, counting)
    monkeypatch.setattr(transfer_base, "BATCH_FILES", 10)
    monkeypatch.setattr(merge_join, "LIST_PAGE_MAX", 10)
    for module in (folder_uploader, retrieve):  # or the batches in flight would have all these files
        monkeypatch.setattr(
            module, "transfer_batches", lambda files, *_, **__: batched(files, is_small=lambda _: False)
        )
    if transfer == "put":
        await store_all(world.client, folder, world.key("k"))
    else:
        await retrieve_folder(world.client, world.key("k"), tmp_path / "copy", Watcher(), leave_base=True)
    assert sum(saved) == FILES and max(saved) < FILES / 2, saved


async def test_the_entries_between_two_distant_files_are_not_loaded(world, folder):
    fill(folder, "a", "between", "z")
    await store_all(world.client, folder, world.key("k"))
    keys = {world.key("k/a"), world.key("k/z")}
    with closing(SyncBase((await world.client.status()).cluster, folder, world.key("k"))) as sync_base:
        assert sync_base.versions(keys).keys() == keys
