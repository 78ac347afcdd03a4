"""A listing that fetches folders ahead, while the files change, leaves the list equal to the catalog."""

import os
from random import Random

import pytest

from dfs_core.client import DfsError
from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.encoding.control_messages import ListKeys, ListNewest, SmallFile
from dfs_tui.cluster import key_listing
from dfs_tui.cluster.events import KeyRemoved, KeyStored
from dfs_tui.cluster.key_listing import KeyListing
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.folder_listing import PARENT, FolderList
from dfs_tui.files.key_index import row_in
from dfs_tui.files.state import KeyIndex

FOLDERS = ("", "a/", "a/b/", "a!/", "m/", "z/", "z/a/", "z/z/", "caf\u00e9/")
KEYS = [folder + name for folder in FOLDERS for name in ("!", "a0", "b.txt", "n", "zz")]
KEYS += [folder_key(folder) for folder in ("a", "a/empty", "z/empty")]
SCOPES = [Scope(folder, is_recursive) for folder in (*FOLDERS, "cafe\u0301/", "no/") for is_recursive in (False, True)]


async def store(client, keys):
    await client.store_files([SmallFile(key, os.urandom(16), 0, 0, b"") for key in keys])


def check(index, versions):
    """Compare all that `index` claims to have listed with the `versions` by key."""
    for scope in filter(index.is_listed, SCOPES):
        keys = [key for key in versions if key.startswith(scope.folder)]
        files = {key: versions[key] for key in keys if not is_folder_key(key)}
        listed = {key: index.entries[key].version for key in index.below(scope.folder)}
        for key in {*files, *listed}:
            if scope.is_recursive or row_in(scope.folder, key) == key:
                assert listed.get(key) == files.get(key), (scope, key)
        folders = FolderList()
        folders.path = scope.folder
        rows = {row_in(scope.folder, key) for key in keys} - set(filter(is_folder_key, keys))
        shown = set(folders.rows(index)) - {PARENT}
        assert rows <= shown, scope  # a subfolder that has gone may stay until it is listed itself
        assert index.loading or not keys or rows == shown, scope


@pytest.mark.parametrize("node", ["current", "refusing the newest files"])
async def test_whatever_counts_as_listed_equals_the_catalog(own_world, monkeypatch, node):
    monkeypatch.setattr(key_listing, "PAGE_KEYS", 3)
    monkeypatch.setattr(key_listing, "NEWEST_MAX", 5)
    if node != "current":
        own_world.refuse(ListNewest, DfsError("the node is busy"))
    client, random, index, versions = own_world.client, Random(node), KeyIndex(), {}

    async def change():
        key = random.choice(KEYS)
        await (client.remove(key) if key in versions and random.random() < 0.7 else store(client, [key]))
        (entry,) = (await client.page_history(key, limit=1)).entries
        versions.pop(key, None)
        versions.update({} if entry.removed else {key: entry.version})
        return KeyRemoved(key, entry.version) if entry.removed else KeyStored(entry)

    async def call(use, _link):
        try:
            page = await use(client)
        except DfsError as error:
            raise SourceError(str(error)) from error
        index.apply([await change()], 0.0)  # this event overtakes the page
        return page

    def emit(event):
        index.apply([event], 0.0)
        check(index, versions)

    await store(client, random.sample(KEYS, 35))
    versions |= {entry.key: entry.version for entry in (await client.page_keys(folders=True)).entries}
    for _ in range(3):
        wanted = random.sample(SCOPES, 12)
        await KeyListing(call, "", emit).run(lambda: wanted * (random.random() < 0.7))  # noqa: B023 - it ends here
        assert not index.loading
        for _ in range(10):
            await change()  # the dashboard misses these
    assert own_world.asked(ListNewest)


async def test_a_large_folder_that_was_listed_ahead_is_not_listed_again(own_world, monkeypatch):
    monkeypatch.setattr(key_listing, "PAGE_KEYS", 3)
    keys, index = ["a", *(f"large/{number:02}" for number in range(30)), "z"], KeyIndex()
    await store(own_world.client, keys)
    listing = KeyListing(lambda use, _: use(own_world.client), "", lambda event: index.apply([event], 0.0))
    await listing.run(lambda: [Scope("large/")])
    assert list(index.entries) == keys
    assert len(own_world.asked(ListKeys)) == 2
