"""Access keys with several buckets, write-only keys, and keys with policies, on a real node."""

import json
import re

import pytest
import pytest_asyncio

from dfs_core.client import InvalidInput, KeyStatement
from dfs_core.gateway.operation_table import ACTIONS, OBJECT
from dfs_core.s3_import.local_bucket import LocalBucket

DELETE = b"<Delete><Object><Key>open/a</Key></Object></Delete>"


@pytest_asyncio.fixture(loop_scope="module")
async def store(own_world):
    client = own_world.client
    for key in ("one/open/a", "two/open/a", "two/closed", "three/open/a"):
        await client.store(key, b"private")
    await create(client, "owner")
    return client


async def create(client, name, **permissions):
    await client.create_access(name, key_id=name, secret="secret", **permissions)


async def buckets_of(answer, by):
    return re.findall(r"<Name>(.*?)</Name>", (await answer("GET", "/", by=by)).body.decode())


async def test_a_key_with_several_buckets_reaches_each_within_its_prefix(store, ask, answer):
    await create(store, "app", buckets=["one", "two/open/", "two/new/"])
    assert await buckets_of(answer, "app") == ["one", "two"]
    for status, method, target, source in (
        (200, "GET", "/one", ""),
        (200, "GET", "/two?prefix=new%2F", ""),
        (200, "PUT", "/one/b", "two/open/a"),
        (200, "PUT", "/two/new/b", "one/open/a"),
        (204, "DELETE", "/one?cors", ""),
        (403, "DELETE", "/two?cors", ""),
        (403, "GET", "/two", ""),
        (403, "GET", "/three/open/a", ""),
        (403, "PUT", "/one/b", "two/closed"),
        (403, "PUT", "/one/b", "three/open/a"),
        (403, "PUT", "/two/closed", "one/open/a"),
    ):
        headers = {"x-amz-copy-source": source} if source else {}
        assert await ask(method, target, by="app", **headers) == status, (method, target, source)
    assert await ask("PUT", "/two/open/b", by="app", x_amz_acl="public-read") == 403


@pytest.mark.slow
async def test_a_write_only_key_uploads_and_does_nothing_else(store, ask, answer):
    await create(store, "drop", buckets=["one"], write_only=True)
    assert await ask("PUT", "/one/b", b"x", by="drop") == 200
    begun = await answer("POST", "/one/c?uploads", by="drop")
    upload = "/one/c?uploadId=" + re.findall(r"<UploadId>(\w+)", begun.body.decode())[0]
    etag = (await answer("PUT", f"{upload}&partNumber=1", b"part", by="drop")).headers["etag"]
    assert await ask("PUT", f"{upload}&partNumber=2", by="drop", x_amz_copy_source="one/open/a") == 403
    parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    complete = f"{parts}</CompleteMultipartUpload>".encode()
    assert await ask("POST", upload, complete, by="drop", if_match=etag) == 403
    assert await ask("POST", upload, complete, by="drop") == 200
    assert await store.retrieve("one/c") == b"part"

    for header, value in (
        ("x-amz-copy-source", "one/open/a"),
        ("if-match", '"0"'),
        ("if-none-match", "*"),
        ("x-amz-acl", "public-read"),
        ("x-amz-object-lock-legal-hold", "ON"),
    ):
        assert await ask("PUT", "/one/b", by="drop", **{header: value}) == 403, header
    assert await ask("PUT", "/two/b", by="drop") == 403
    allowed = {
        ACTIONS[kind, method, what]: method
        for kind, method, what in ACTIONS
        if await ask(method, f"/one{'/b' * (kind == OBJECT)}{what and f'?{what}=1'}", by="drop") != 403
    }
    assert allowed.keys() == {"putobject", "abortmultipartupload", "createbucket", "getbucketlocation", "listbucket"}
    assert allowed["listbucket"] == "HEAD"

    await create(store, "anywhere", write_only=True)
    assert [await ask(*each, by="anywhere") for each in (("GET", "/"), ("PUT", "/four"))] == [403, 403]
    with pytest.raises(InvalidInput, match="both"):
        await create(store, "neither", read_only=True, write_only=True)


@pytest.mark.slow
async def test_uploads_with_a_public_acl_stay_private_if_the_key_or_the_bucket_came_from_minio(store, ask):
    await create(store, "app", policies=[(KeyStatement(True, ("putobject", "createbucket"), ("*",)),)])
    await LocalBucket(store, "two", managed=True).ignore_acl_headers()
    everyone = 'uri="http://acs.amazonaws.com/groups/global/AllUsers"'
    for by, target in (("app", "/one/new"), ("app", "/new"), ("owner", "/two/new")):
        for acl in ({"x_amz_acl": "public-read"}, {"x_amz_acl": "authenticated-read"}, {"x_amz_grant_read": everyone}):
            assert (await ask("PUT", target, by=by, **acl), await ask("HEAD", target, by="")) == (200, 403)
    assert await ask("PUT", "/one/new?acl", by="app", x_amz_acl="public-read") == 403
    assert not any(key.public for key in await store.list_access())
    controls = b"<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>"
    assert await ask("PUT", "/two?ownershipControls", controls) == 200
    assert await ask("PUT", "/two/new", x_amz_acl="public-read") == await ask("HEAD", "/two/new", by="") == 200


async def test_a_bucket_policy_can_narrow_a_key_policy_but_not_widen_it(store, ask, answer):
    await create(store, "anna", policies=[(KeyStatement(True, ("getobject", "putobject"), ("two/*",)),)])
    anna = {"Principal": {"AWS": "arn:aws:iam:::user/anna"}, "Action": "s3:*"}
    statements = [
        {"Effect": "Allow", **anna, "Resource": "arn:aws:s3:::two*"},
        {"Effect": "Deny", **anna, "Resource": "arn:aws:s3:::two/closed"},
    ]
    assert await ask("PUT", "/two?policy", json.dumps({"Statement": statements}).encode()) == 204
    assert [await ask("HEAD", each, by="anna") for each in ("/two/open/a", "/two/closed", "/two")] == [200, 403, 403]
    assert b"AccessDenied" in (await answer("POST", "/two?delete", DELETE, by="anna")).body
    assert await store.retrieve("two/open/a") == b"private"
