"""A repeated import tells the versions that were deleted permanently in the cluster from those that are new."""

from __future__ import annotations

import asyncio

import pytest

from dfs_core.client import KeyNotFound
from dfs_core.s3_import import ledger
from dfs_core.s3_import.provenance import records_prefix
from dfs_core.s3_import.source import SourceBucket
from dfs_core.s3_import.spool import Spool
from tests.support.virtual_time import advance_until

LEDGER = f"{records_prefix('new')}ledger/"
SKIPPED = "new/versions: was deleted permanently in the cluster after an earlier import, so it is skipped"


async def delete_version(moving, bucket, at):
    version = (await moving.ids("versions", bucket))[at]
    await moving.ask("delete_object", Bucket=bucket, Key="versions", VersionId=version)


@pytest.mark.parametrize("first_with_versions", [True, False])
async def test_a_purged_file_stays_away_with_all_its_versions_but_a_new_upload_arrives(moving, first_with_versions):
    await moving.move(versions=first_with_versions)
    await moving.world.client.remove(["new/versions", "new/deleted"], purge=True)
    moving.use_another_address()
    for versions in (False, True):
        moving.said.clear()
        await moving.move(versions=versions)
        assert SKIPPED in moving.said and not await moving.ids("versions", "new")
    assert bool(await moving.ids("deleted", "new")) != first_with_versions, "only --versions had imported it"
    await moving.put("versions", b"4")
    for _ in range(2):
        await moving.move()
        assert await moving.contents("versions") == [b"4"]
    assert not await moving.is_equal()
    await moving.move(replace=True)
    assert await moving.is_equal()


async def test_an_older_version_that_was_deleted_by_its_id_is_named_and_stays_away(moving):
    await moving.move()
    await delete_version(moving, "new", 1)
    await moving.put("versions", b"4")
    await moving.move()
    assert await moving.contents("versions") == [b"1", b"3", b"4"]
    assert any(line.startswith("new/versions: lacks 1 older version") for line in moving.said)
    assert await moving.differences() == 1 and "--replace" in moving.said[-1]


async def test_no_older_version_takes_the_place_of_a_current_one_that_was_deleted_by_its_id(moving):
    await moving.move()
    await delete_version(moving, "new", 2)
    await delete_version(moving, "old", 1)
    await moving.move(delete=True)
    assert SKIPPED in moving.said and await moving.contents("versions") == [b"1", b"2"]


async def test_an_import_records_what_an_older_release_has_imported(moving):
    await moving.move()
    await moving.world.client.remove(LEDGER.rstrip("/"), prefix=True, purge=True)
    await moving.move()
    await moving.world.client.remove("new/versions", purge=True)
    assert (await moving.move()).copied == 0


async def test_a_running_import_records_exactly_what_it_has_copied(moving, monkeypatch):
    """The first import hangs in a download, so it has saved no more than one that was killed there."""
    client, content = moving.world.client, SourceBucket.content

    async def hang(self, found):
        return await (asyncio.Future() if found.key == "held" else content(self, found))

    monkeypatch.setattr(SourceBucket, "content", hang)
    first = asyncio.create_task(moving.move(versions=False))
    await advance_until(lambda: client.page_keys(LEDGER), lambda page: page.entries)
    monkeypatch.setattr(SourceBucket, "content", content)
    await client.remove("new/versions", purge=True)
    await moving.move(versions=False)
    first.cancel()
    await asyncio.wait([first])
    assert await client.retrieve("new/held") == b"x"
    with pytest.raises(KeyNotFound):
        await client.retrieve("new/versions")


async def test_concurrent_imports_lose_no_fingerprint_when_they_merge_segments(world, monkeypatch):
    monkeypatch.setattr(ledger, "SEGMENT_BYTES", 40)
    fingerprints = [ledger.fingerprint("new/a", "etag", size, 0) for size in range(24)]

    async def loaded():
        found = ledger.Ledger(world.client, "new", Spool())
        await found.load()
        return found

    for start in range(0, 24, 6):
        one, other = await loaded(), await loaded()
        async with one.saving(), other.saving():
            one.add(fingerprints[start : start + 2])
            other.add(fingerprints[start + 2 : start + 6])
    last = await loaded()
    assert all(last.has_any([each]) for each in fingerprints)
    assert not last.has_any([ledger.fingerprint("new/b", "etag", 0, 0)])
    async with last.saving():
        assert sum([entry.size < 40 async for entry in world.client.keys(LEDGER)]) == 1
