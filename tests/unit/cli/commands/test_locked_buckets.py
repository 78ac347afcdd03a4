"""Commands that would hide the locked versions of an S3 bucket."""

import shlex
from datetime import UTC, datetime, timedelta

import pytest

from dfs_core.client import Refused
from dfs_core.model.ids import FOLDER_PART
from dfs_core.model.s3.s3_versioning import CREATED, ENABLED, STATUS


async def test_a_bucket_with_locked_versions_is_neither_removed_nor_renamed(own_at, own_world):
    client = own_world.client
    for bucket in ("box", "bo"):
        await client.store(f"{bucket}/{FOLDER_PART}", b"", attributes={CREATED: "1", STATUS: ENABLED})
        await client.store(f"{bucket}/free", b"x")
    locked = await client.store("box/deep/locked", b"x")
    await client.lock(locked.key, locked.version, "compliance", datetime.now(UTC) + timedelta(days=1))

    async def keys():
        return [entry.key for entry in (await client.page_keys("box/", folders=True)).entries]

    before = await keys()
    for command in ("mv -r box other", "rm -r --purge box", "rm -r box"):
        ended = await own_at(*command.split())
        assert ended.code and "has locked versions" in ended.err and await keys() == before, command
        assert f"version {locked.version} of 'box/deep/locked' is locked in compliance mode until 2" in ended.err
        if command.startswith("mv"):
            assert (await own_at(*shlex.split(ended.err.partition("dfs-core ")[2]))).code == 0
            assert await keys() == before and await client.retrieve("other/deep/locked") == b"x"
    assert (await own_at(*shlex.split(ended.err.partition("dfs-core ")[2]))).code == 0
    assert await keys() == [f"box/{FOLDER_PART}"]
    assert (await own_at("rm", "-r", "box")).code and (await own_at("rm", "-r", "bo")).code == 0


async def test_a_refused_purge_names_the_lock_under_an_earlier_name(own_world):
    old, new, client = "old", "new", own_world.client
    locked = await client.store(old, b"x")
    await client.lock(old, locked.version, "governance", datetime(2099, 1, 2, 3, 4, tzinfo=UTC), hold=1)
    await client.move(old, new)
    text = (
        f"version {locked.version} of '{old}' is locked in governance mode until 2099-01-02 03:04 UTC and has a legal"
    )
    with pytest.raises(Refused, match=text):
        await client.remove(new, purge=True)
