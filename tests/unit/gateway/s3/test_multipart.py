"""Multipart uploads that are completed twice concurrently, or while a node fails."""

from hashlib import md5

import pytest

from dfs_core.client import PeerUnreachable, VersionNotFound
from dfs_core.client.connections.connection import THE_NODE
from dfs_core.gateway.s3.server import S3Gateway


async def test_a_bucket_has_only_its_own_uploads(store, ask, answer):
    """Their hidden folders begin with its name and a `~`, which the name of another bucket may have, too."""
    for bucket in ("box", "box~old"):
        await store.store(f"{bucket}/a", b"x")
        assert await ask("POST", f"/{bucket}/{bucket}-k?uploads") == 200
    for bucket, other in (("box", "box~old"), ("box~old", "box")):
        listed = (await answer("GET", f"/{bucket}?uploads")).body
        assert f"<Key>{bucket}-k</Key>".encode() in listed and f"<Key>{other}-k</Key>".encode() not in listed
    rule = (
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
    )
    rule = f"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>{rule}</Rule></LifecycleConfiguration>"
    assert await ask("PUT", "/box?lifecycle", rule.encode()) == 200
    done = await S3Gateway(store).lifecycle.apply_rules(["box"], 9 * 86_400_000)
    assert done.uploads == 1
    assert b"box~old-k" in (await answer("GET", "/box~old?uploads")).body


def completion(*parts: bytes) -> bytes:
    """Of an upload whose first part was sent with each of these contents."""
    named = "".join(f"<Part><PartNumber>1</PartNumber><ETag>{md5(part).hexdigest()}</ETag></Part>" for part in parts)
    return f"<CompleteMultipartUpload>{named}</CompleteMultipartUpload>".encode()


@pytest.fixture
async def upload(store, ask):
    """The id of an upload of `box/k`, which will be locked. One part has come."""
    await ask("PUT", "/box", x_amz_bucket_object_lock_enabled="true")
    await ask("POST", "/box/k?uploads", x_amz_object_lock_legal_hold="ON")
    made = store.versions[-1].key.partition("~")[2].partition("/")[0]
    await ask("PUT", f"/box/k?partNumber=1&uploadId={made}", b"x")
    return str(made)


async def test_of_two_simultaneous_completions_both_succeed(store, answer, upload, monkeypatch):
    """Another request completes the upload before the parts are put together."""
    compose = store.compose

    async def complete() -> bytes:
        return (await answer("POST", f"/box/k?uploadId={upload}", completion(b"x"))).body

    async def overtaken(*_, **__):
        monkeypatch.setattr(store, "compose", compose)
        await complete()
        raise VersionNotFound("a part", 1)

    monkeypatch.setattr(store, "compose", overtaken)
    assert f"{md5(md5(b'x').digest()).hexdigest()}-1".encode() in await complete()


async def test_of_a_part_that_is_named_twice_the_last_one_counts(store, ask, upload):
    """Programs that send a part again name both."""
    await ask("PUT", f"/box/k?partNumber=1&uploadId={upload}", b"newer")
    assert await ask("POST", f"/box/k?uploadId={upload}", completion(b"x", b"newer")) == 200
    assert store.current("box/k").attributes["etag"] == f"{md5(md5(b'newer').digest()).hexdigest()}-1"


@pytest.fixture
async def left(store, ask, upload, monkeypatch):
    """Complete the upload, whose parts cannot be removed. Returns what repeats the completion."""

    async def ended(*_, **__):
        raise PeerUnreachable(THE_NODE, "the other side closed the connection")

    async def complete(**headers: str) -> int:
        return await ask("POST", f"/box/k?uploadId={upload}", completion(b"x"), **headers)

    with monkeypatch.context() as patch:
        patch.setattr(store, "remove", ended)
        assert await complete() == 200
    assert any(entry.key.startswith("‛uploads/") for entry in store.versions)
    return complete


async def test_a_completion_that_is_repeated_changes_nothing(store, ask, left):
    """Although its parts are there still: others may have replaced or deleted the object since."""
    assert store.current("box/k")
    await ask("PUT", "/box/k", b"newer")
    assert await left(if_none_match="*") == 200
    assert store.current("box/k").size == 5
    assert not any(entry.key.startswith("‛uploads/") for entry in store.versions)


async def test_a_deleted_object_does_not_come_back_with_a_repeated_completion(store, ask, left):
    await ask("DELETE", "/box/k")
    assert await left() == 200
    assert store.current("box/k") is None


async def test_a_completed_upload_has_the_lock_that_it_was_begun_with(store, left):
    assert store.locks[store.current("box/k").version].hold
