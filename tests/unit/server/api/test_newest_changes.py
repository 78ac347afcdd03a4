"""The list of the newest changes of all files."""

from functools import partial

import pytest

from dfs_core.catalog.query import newest
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.model.ids import FOLDER_PART, UPLOADS
from dfs_core.server.api import key_listings


@pytest.mark.parametrize("limited_by", ["nothing", "entries", "skipped rows", "bytes"])
async def test_changes_and_current_files_are_listed_newest_first(own_world, monkeypatch, limited_by):
    client = own_world.client
    for number, key in enumerate(("kept", "gone", "old", "kept", f"folder/{FOLDER_PART}", f"{UPLOADS}1/1")):
        await client.store(key, b"x" * number * (FOLDER_PART not in key))
    await client.move("old", "new")
    await client.remove("gone")
    if limited_by == "skipped rows":
        monkeypatch.setattr(newest, "SKIPPED_ROWS_MAX", 1)
    if limited_by == "bytes":
        monkeypatch.setattr(key_listings, "PAGE_BYTES_MAX", 2 * key_listings.ENTRY_BYTES)

    async def listed(**options):
        fetch = partial(client.page_newest, limit=1 if limited_by == "entries" else 100, **options)
        pages = [page async for page in pages_before(fetch)]
        assert (len(pages) == 1) == (limited_by == "nothing")
        return [(entry.key, entry.removed, entry.renamed_from) for page in pages for entry in page.entries]

    renamed, kept = ("new", False, "old"), ("kept", False, "")
    assert await listed() == [("gone", True, ""), renamed, kept, ("old", False, ""), ("gone", False, ""), kept]
    assert await listed(current=True) == [renamed, kept]
