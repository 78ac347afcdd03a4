"""A multipart upload follows the rules of a whole one, and leaves no part behind."""

import pytest

from tests.support.drive import LOCK, begun, proppatch, stored_parts


async def test_a_completion_keeps_mode_and_properties_and_can_be_repeated(world, dav, box):
    await world.client.store(path := f"{box}/cafe\u0301", b"old", mode=0o600)
    await dav("PROPPATCH", path, proppatch('<b xmlns="urn:x">kept</b>'))
    etag = (await dav("HEAD", path)).headers["etag"]
    step, parts = await begun(dav, f"{box}/caf\u00e9", b"new", x_oc_mtime="5")
    assert (await dav("GET", path)).body == b"old"
    assert [(await step("complete", parts, if_match=etag)).status for _ in range(2)] == [204, 204]
    entry, content = await world.client.find(path, small=True)
    assert (entry.key, entry.mode & 0o777, entry.mtime_ns, content) == (path, 0o600, 5 * 10**9, b"new")
    assert b"kept" in (await dav("PROPFIND", path, depth="0")).body
    assert await stored_parts(world.client, box) == []


@pytest.mark.parametrize(("method", "body", "status"), [("PUT", b"2", 412), ("DELETE", None, 412), ("LOCK", LOCK, 423)])
async def test_conditions_and_locks_are_checked_at_the_start_and_at_the_end(dav, box, method, body, status):
    etag = (await dav("HEAD", path := f"{box}/first")).headers["etag"]
    step, parts = await begun(dav, path, b"new", if_match=etag)
    await dav(method, path, body)
    assert await dav.status("POST", path, query="begin", if_match=etag) == status
    assert (await step("complete", parts, if_match=etag)).status == status
    assert (await dav("GET", path)).body != b"new"


async def test_a_part_that_was_replaced_fails_the_completion(dav, box):
    step, parts = await begun(dav, f"{box}/a", b"one")
    await step("part=1", b"two")
    assert (await step("complete", parts)).status == 410


async def test_cancelling_also_removes_a_part_that_is_still_arriving(world, dav, box):
    step, _ = await begun(dav, f"{box}/a", b"one")

    async def late():
        assert (await step("cancel")).status == 204
        yield b"two"

    assert (await step("part=2", late(), expect="100-continue")).status == 410
    assert await stored_parts(world.client, box) == []
