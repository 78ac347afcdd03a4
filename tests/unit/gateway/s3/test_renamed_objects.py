"""S3 shows the versions of a key, and nothing that a renamed file was under another name."""

import pytest

from .test_stale_reads import gateway


@pytest.mark.slow
async def test_an_access_key_reaches_no_version_from_outside_its_bucket_and_the_old_key_keeps_its_own(own_world):
    client = own_world.client
    async with gateway(own_world) as send:
        secret = (await client.store("private/draft", b"secret")).version
        await client.store("private/draft", b"public")
        await client.move("private/draft", "box/final")
        assert await client.retrieve("box/final", version=secret) == b"secret"
        assert (await send("GET", f"/box/final?versionId={secret}"))[0] == 404
        assert (await send("PUT", "/box/copy", headers={"x-amz-copy-source": f"box/final?versionId={secret}"}))[
            0
        ] == 404
        listed = (await send("GET", "/box?versions&prefix=final"))[2]
        assert listed.count(b"<Version>") == 1 and b"private" not in listed

        monday = (await client.stat("box/a")).entry.version
        await client.move("box/a", "box/b")
        await client.free(["versions", "removed"])
        assert (await send("GET", f"/box/a?versionId={monday}"))[2] == b"Monday"
        assert [entry.version async for entry in client.history("box/b")][-1] == monday
        assert len([entry async for entry in client.history("box/final")]) == 1, "no bucket keeps these versions"

        await client.move("box/b", "private/b")
        await client.remove("private/b")
        await client.free(["versions", "removed"])
        rows = (await client.page_history("box/a", latest_keys=True)).entries
        assert {row.renamed_to for row in rows} == {"private/b"}, "the kept versions stay private"
        assert (await client.page_deleted()).entries == []
        await client.remove("private/b", purge=True)
        assert (await send("GET", f"/box/a?versionId={monday}"))[0] == 404
