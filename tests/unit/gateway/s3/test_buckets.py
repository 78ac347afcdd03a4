"""The bucket cache, and concurrent or repeated changes to a bucket."""

import asyncio
from xml.etree import ElementTree

import pytest

from dfs_core.gateway.s3.buckets import Buckets
from tests.support.virtual_time import settle


@pytest.fixture
def slow(store, monkeypatch):
    """One event for each question for a bucket; the answer, found before, is sent when it is set."""
    questions: list[asyncio.Event] = []
    stat = store.stat

    async def answer(key, **more):
        found = await stat(key, **more)
        questions.append(asyncio.Event())
        await questions[-1].wait()
        return found

    monkeypatch.setattr(store, "stat", answer)
    return questions


async def test_concurrent_requests_share_one_lookup(store, slow):
    await store.store("box/‛folder", b"", attributes={"dfs-created": "0"})
    buckets = Buckets(store)
    asking = [asyncio.create_task(buckets.get("box")) for _ in range(5)]
    await settle()
    slow[0].set()
    assert len({id(found) for found in await asyncio.gather(*asking)}) == 1
    assert (await buckets.get("box")).name == "box"
    assert len(slow) == 1


async def test_a_lookup_from_before_a_change_is_not_cached(store, slow):
    await store.store("box/‛folder", b"", attributes={"dfs-created": "0"})
    buckets = Buckets(store)
    early = asyncio.create_task(buckets.get("box"))
    await settle()
    change = asyncio.create_task(buckets.change("box", status="Enabled"))
    await settle()
    slow[1].set()
    await change
    late = asyncio.create_task(buckets.get("box"))  # begins after the change, while the first answer is on its way
    await settle()
    slow[0].set()
    assert (await early).status == ""
    slow[2].set()
    assert (await late).status == (await buckets.get("box")).status == "Enabled"


async def test_concurrent_bucket_creation_keeps_the_first_configuration(store, ask, monkeypatch):
    write = store.store

    async def late(key, data, **more):
        monkeypatch.setattr(store, "store", write)
        assert await ask("PUT", "/box", x_amz_bucket_object_lock_enabled="true") == 200
        return await write(key, data, **more)

    monkeypatch.setattr(store, "store", late)
    assert await ask("PUT", "/box") == 200
    bucket = await Buckets(store).get("box")
    assert (bucket.status, "object-lock" in bucket.documents) == ("Enabled", True)


ENFORCED = b"<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>"
WITH_TAG = (
    b"<CreateBucketConfiguration><Tags><Tag><Key>team</Key><Value>%b</Value></Tag></Tags></CreateBucketConfiguration>"
)


@pytest.mark.parametrize("acl", ["public-read", "public-read-write"])
async def test_acls_cannot_be_switched_off_while_one_makes_the_bucket_public(store, ask, acl):
    assert await ask("PUT", "/box", x_amz_acl=acl, x_amz_object_ownership="BucketOwnerEnforced") == 400
    assert not store.versions
    await ask("PUT", "/box")
    await ask("PUT", "/box/k", b"x")
    assert await ask("PUT", "/box?acl", x_amz_acl=acl) == 200
    assert await ask("PUT", "/box?ownershipControls", ENFORCED) == 400
    assert await ask("PUT", "/box?ownershipControls", ENFORCED.replace(b"BucketOwnerEnforced", b"ObjectWriter")) == 200
    assert await ask("HEAD", "/box/k", by="") == 200
    assert await ask("PUT", "/box?acl", x_amz_acl="private") == 200
    assert await ask("PUT", "/box?ownershipControls", ENFORCED) == 200
    assert await ask("DELETE", "/box?ownershipControls") == 204
    assert await ask("HEAD", "/box/k", by="") == 403


@pytest.mark.parametrize("acl", ["public-read", "public-read-write"])
async def test_creating_an_existing_bucket_or_folder_changes_no_setting(store, ask, acl):
    """rclone sends CreateBucket before an upload, with the ACL that is meant for the file."""
    await ask("PUT", "/box")
    for name in ("box", "folder"):
        await store.store(f"{name}/k", b"private")
        assert await ask("PUT", f"/{name}", x_amz_acl=acl) == 200
        assert await ask("PUT", f"/{name}", x_amz_bucket_object_lock_enabled="true") == 409
        assert [await ask("HEAD", each, by="") for each in (f"/{name}", f"/{name}/k")] == [403, 403]
        assert not (await Buckets(store).get(name)).status
    assert await ask("PUT", "/new", x_amz_acl=acl) == await ask("HEAD", "/new", by="") == 200


async def test_a_bucket_is_created_again_at_each_start_unless_it_has_other_tags(store, ask):
    await store.store("photos/a.jpg", b"")  # as a bucket of an earlier release, it has neither tags nor an ownership
    assert await ask("PUT", "/photos", WITH_TAG % b"a", x_amz_object_ownership="BucketOwnerEnforced") == 200
    for _ in range(2):  # creating it again as it is changes nothing
        assert await ask("PUT", "/new", WITH_TAG % b"a", x_amz_object_ownership="BucketOwnerEnforced") == 200
    assert await ask("PUT", "/new") == 200
    assert await ask("PUT", "/new", WITH_TAG % b"b") == 409


async def test_a_folder_whose_name_xml_forbids_does_not_spoil_the_list_of_buckets(store, answer):
    for folder in ("a\x1b", "b\tc", "d\uffff", "e"):
        await store.store(f"{folder}/k", b"")
    listed = ElementTree.fromstring((await answer("GET", "/")).body)
    assert [name.text for name in listed.findall(".//{*}Name")] == ["b\tc", "e"]
