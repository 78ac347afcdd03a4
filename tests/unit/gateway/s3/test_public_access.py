"""A file is public only while, and only under the key for which, an S3 client has asked for that."""

import json

import pytest
import pytest_asyncio

VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
TAGGED = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"


@pytest.fixture
def store(own_world, monkeypatch):
    monkeypatch.setattr("dfs_core.gateway.s3.buckets.CACHE_TTL_S", 0)
    monkeypatch.setattr("dfs_core.gateway.s3.public_access.CACHE_TTL_S", 0)
    return own_world.client


@pytest_asyncio.fixture(loop_scope="module")
async def owner(store, answer):
    """Create the bucket `pub` with the public file `a`, and return a function for requests that must succeed."""
    await store.create_access("owner", key_id="owner", secret="secret", all_buckets=True, admin=True)

    async def asked(*request, **more):
        response = await answer(*request, **more)
        assert response.status < 300, response.body
        return response

    await asked("PUT", "/pub")
    await asked("PUT", "/pub/a", b"x", x_amz_acl="public-read")
    return asked


async def public(ask, *names):
    return [name for name in names if await ask("GET", f"/pub/{name}", by="") == 200]


async def test_revoked_files_stay_private_when_another_file_is_made_public(store, owner, ask):
    await store.store("pub/old", b"x", attributes={"dfs-acl": "public-read"})  # as release 0.8.0 stores it
    await owner("PUT", "/pub/b", b"x")
    assert await public(ask, "a", "b", "old") == ["a", "old"]
    assert b"AllUsers" in (await owner("GET", "/pub/a?acl")).body
    await store.revoke_access("anyone reads in pub")
    assert b"AllUsers" not in (await owner("GET", "/pub/a?acl")).body
    await owner("PUT", "/pub/b?acl", x_amz_acl="public-read")
    await owner("PUT", "/pub/a?tagging", TAGGED)
    assert await public(ask, "a", "b", "old") == ["b"]
    await owner("PUT", "/pub/a?acl", x_amz_acl="public-read")
    assert await public(ask, "a", "b", "old") == ["a", "b"]


async def test_copying_moving_and_restoring_make_nothing_public(store, owner, ask, own_world):
    await owner("PUT", "/pub?versioning", VERSIONED)
    await owner("PUT", "/pub/a", b"y", x_amz_acl="public-read")
    was_public = (await store.find("pub/a"))[0].version
    await store.copy("pub/a", "pub/copy")
    await store.restore("pub/a", was_public)
    assert await public(ask, "a", "copy") == ["a"]
    assert "anyone can read" in (await own_world.run("stat", "pub/a"))[1]
    assert "public" not in (await own_world.run("stat", "pub/copy"))[1]

    await owner("PUT", "/pub/a?acl", x_amz_acl="private")
    await store.restore("pub/a", was_public)
    await owner("PUT", "/pub/b", b"x", x_amz_acl="public-read")
    await store.move("pub/b", "pub/moved")
    await store.restore("pub/b")
    assert not await public(ask, "a", "b", "moved", f"a?versionId={was_public}")

    await owner("PUT", "/pub?acl", x_amz_acl="public-read")  # now every file is public that is not marked private
    await owner("PUT", "/pub/copy?acl", x_amz_acl="private")
    await store.restore("pub/copy", (await store.page_history("pub/copy")).entries[-1].version)
    assert await public(ask, "a", "copy", "moved") == ["moved"]


async def test_long_prefixes_that_begin_alike_get_separate_permissions(store, owner, ask):
    names = [f"{'a' * 60}{number}" for number in range(3)]
    resources = [f"arn:aws:s3:::pub/{name}*" for name in names[:2]]
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resources}
    await owner("PUT", "/pub?policy", json.dumps({"Statement": [statement]}).encode())
    for name in names:
        await store.store(f"pub/{name}", b"x")
    assert await public(ask, *names) == names[:2]
