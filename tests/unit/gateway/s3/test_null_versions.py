"""The id `null` finds the version that had this id at the source of an import."""

import re

import pytest

from dfs_core.gateway.s3.key_mapping import SOURCE_VERSION_ID


@pytest.fixture
def store(own_world):
    return own_world.client


async def test_an_imported_null_version_keeps_its_id_until_it_is_replaced(store, answer, ask):
    async def versioning(status):
        text = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
        assert await ask("PUT", "/box?versioning", text.encode()) == 200

    async def sizes(key):
        listing = await answer("GET", f"/box?versions&prefix={key}")
        return [int(size) for size in re.findall(rb"<Size>(\d+)", listing.body)]

    await store.create_access("tests", key_id="owner", secret="secret", all_buckets=True, admin=True)
    assert await ask("PUT", "/box") == 200
    await versioning("Enabled")
    for key in ("a", "b"):
        await store.store(f"box/{key}", b"1", attributes={SOURCE_VERSION_ID: "null", "x-amz-tagging": "age=old"})
        await store.store(f"box/{key}", b"22", attributes={SOURCE_VERSION_ID: "a-b-c"})
    assert (await answer("GET", "/box/a?versionId=null")).body == b"1"
    assert await ask("HEAD", "/box/a?versionId=null") == 200
    assert b"<Value>old</Value>" in (await answer("GET", "/box/a?tagging&versionId=null")).body
    assert await ask("DELETE", "/box/a?versionId=null") == 204
    assert await sizes("a") == [2]

    await versioning("Suspended")
    assert await ask("PUT", "/box/b", b"333") == 200
    assert (await answer("GET", "/box/b?versionId=null")).body == b"333"
    assert await ask("DELETE", "/box/b?versionId=null") == 204
    assert await ask("GET", "/box/b?versionId=null") == 404
    assert await sizes("b") == [2]
    assert b"<DisplayName>dfs</DisplayName>" in (await answer("GET", "/box")).body
