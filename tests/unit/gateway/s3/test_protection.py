"""Object locks, deletions and access restrictions hold under failures, races and unusual requests."""

import asyncio
import hmac
import json
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from urllib.parse import urlencode

import aiohttp
import pytest
from aiohttp.test_utils import RawTestServer
from botocore.auth import HmacV1QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from dfs_core.encoding.admin_messages import AccessEntry
from dfs_core.gateway.s3.server import S3Gateway
from tests.unit.gateway.conftest import policy

READ = policy({"Principal": "*"})
LIST = policy({"Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box"})
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


async def test_an_interrupted_delete_uncovers_no_older_version(store, ask):
    await ask("PUT", "/box")
    for body in (b"", b"", b"new"):
        await ask("PUT", "/box/k", body)
    await ask("PUT", "/box?versioning", VERSIONED)
    forget = store.forget

    async def once(key, version, **more):
        store.forget = None  # any further call fails
        await forget(key, version, **more)

    store.forget = once
    with pytest.raises(TypeError):
        await ask("DELETE", "/box/k?versionId=null")
    assert store.current("box/k").size == 3


# -- locks


async def locked(ask):
    """A bucket that locks each new object for a day."""
    await ask("PUT", "/box", x_amz_bucket_object_lock_enabled="true")
    rule = "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
    enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>"
    body = f"<ObjectLockConfiguration>{enabled}{rule}</ObjectLockConfiguration>".encode()
    assert await ask("PUT", "/box?object-lock", body) == 200


async def test_a_bucket_without_object_lock_refuses_a_retention_also_with_the_legal_hold_off(ask):
    await ask("PUT", "/box")
    until = (datetime.now(UTC) + timedelta(days=9)).isoformat()
    retention = {"x_amz_object_lock_mode": "COMPLIANCE", "x_amz_object_lock_retain_until_date": until}
    assert await ask("PUT", "/box/k", b"x", **retention, x_amz_object_lock_legal_hold="OFF") == 400
    assert await ask("PUT", "/box/k", b"x", x_amz_object_lock_legal_hold="OFF") == 200


async def test_a_bucket_that_is_created_again_locks_as_before_and_other_tags_keep_the_lock(store, ask):
    await locked(ask)
    assert await ask("PUT", "/box", x_amz_bucket_object_lock_enabled="true") == 200
    await ask("PUT", "/box/k", b"x")
    assert store.locks[store.current("box/k").version].mode == "governance"
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=9)
    chosen = {"x_amz_object_lock_mode": "COMPLIANCE", "x_amz_object_lock_retain_until_date": until.isoformat()}
    await ask("PUT", "/box/k", b"x", **chosen, x_amz_object_lock_legal_hold="ON")
    first = store.current("box/k").version
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>"
    assert await ask("PUT", "/box/k?tagging", tags) == 200
    assert store.current("box/k").version > first
    assert store.locks[store.current("box/k").version] == store.locks[first]
    assert store.locks[first].mode == "compliance"


async def test_a_refused_delete_leaves_the_lock(store, ask):
    await locked(ask)
    await ask("PUT", "/box/k", b"x", x_amz_object_lock_legal_hold="ON")
    version = store.current("box/k").version
    before = store.locks[version]
    bypass = {"x_amz_bypass_governance_retention": "true"}
    assert await ask("DELETE", f"/box/k?versionId={version}", **bypass) == 403
    assert store.locks[version] == before
    off = b"<LegalHold><Status>OFF</Status></LegalHold>"
    assert await ask("PUT", "/box/k?legal-hold", off, by="adds") == 403
    assert store.locks[version] == before
    assert await ask("PUT", "/box/k?legal-hold", off) == 200
    assert await ask("DELETE", f"/box/k?versionId={version}") == 403
    assert await ask("DELETE", f"/box/k?versionId={version}", **bypass) == 204


# -- public reading


@pytest.fixture
def public(store, ask, monkeypatch):
    """Whether anyone may list the bucket, and read the object `k` of it."""
    monkeypatch.setattr("dfs_core.gateway.s3.buckets.CACHE_TTL_S", 0)
    monkeypatch.setattr("dfs_core.gateway.s3.public_access.CACHE_TTL_S", 0)

    async def found() -> tuple[bool, bool]:
        return await ask("GET", "/box", by="") == 200, await ask("HEAD", "/box/k", by="") == 200

    return found


async def test_public_reading_ends_with_the_folder_however_it_is_removed(store, ask, public):
    await ask("PUT", "/box", x_amz_acl="public-read")
    await ask("PUT", "/box/k")
    assert await public() == (True, True)
    for key in ("box/k", "box/‛folder"):  # as `dfs-core rm -r b` does
        await store.remove(key)
    await ask("PUT", "/box")
    await ask("PUT", "/box/k")
    assert await public() == (False, False)
    assert await ask("PUT", "/box?policy", READ) == 204  # the earlier permission to list stays ended
    assert await public() == (False, True)


async def test_the_acl_and_the_policy_of_a_bucket_hold_side_by_side(store, ask, public):
    await ask("PUT", "/box")
    await ask("PUT", "/box/k")
    assert await ask("PUT", "/box?policy", READ) == 204
    assert await ask("PUT", "/box?acl", x_amz_acl="public-read") == 200
    assert await public() == (True, True)
    await ask("DELETE", "/box?policy")
    assert await public() == (True, True)
    await ask("PUT", "/box?acl", x_amz_acl="private")
    assert await public() == (False, False)
    store.access["anyone lists box"] = AccessEntry("anyone lists box", "DFSKA", True, "", 0)  # somebody's own key
    assert await ask("PUT", "/box?policy", LIST) == 400


async def test_acls_of_objects_count_unless_the_bucket_ignores_acls(store, ask, public):
    await ask("PUT", "/box")
    first = [ask("PUT", "/box/k", b"x", x_amz_acl="public-read") for _ in range(4)]  # all make the bucket note it
    assert await asyncio.gather(*first) == [200] * 4
    await ask("PUT", "/box/hidden", x_amz_acl="private")
    assert await public() == (False, True)
    await ask("PUT", "/box?acl", x_amz_acl="public-read")
    assert (await public(), await ask("HEAD", "/box/hidden", by="")) == ((True, True), 403)
    name = "PublicAccessBlockConfiguration"
    for blocked, seen in (("BlockPublicAcls", (True, True)), ("IgnorePublicAcls", (False, False))):
        block = f"<{name}><{blocked}>true</{blocked}></{name}>".encode()
        assert await ask("PUT", "/box?publicAccessBlock", block) == 200
        assert await public() == seen
        refused = 403 if blocked == "BlockPublicAcls" else 200
        assert await ask("PUT", "/box?acl", x_amz_acl="public-read") == refused
        assert await ask("PUT", "/box/k", b"x", x_amz_acl="public-read") == refused
    assert await ask("PUT", "/box?policy", LIST) == 204
    assert await public() == (True, False), "ACLs are ignored still"
    assert await ask("DELETE", "/box?publicAccessBlock") == 204
    assert await public() == (True, True)


async def test_of_two_writers_that_expect_the_same_version_one_succeeds(ask, answer):
    await ask("PUT", "/box")
    tag = (await answer("PUT", "/box/k", b"x")).headers["etag"]
    writers = [ask("PUT", "/box/k", content, if_match=tag) for content in (b"1", b"2")]
    assert sorted(await asyncio.gather(*writers)) == [200, 412]


async def test_a_limited_key_makes_nothing_public(store, ask, public):
    await ask("PUT", "/box")
    await ask("PUT", "/box/other", x_amz_acl="public-read")
    assert await ask("PUT", "/box/k", by="adds", x_amz_acl="public-read") == 403
    assert await ask("PUT", "/box/k", by="adds") == 200
    assert await ask("PUT", "/box/k?acl", by="adds", x_amz_acl="public-read") == 403
    assert await public() == (False, False)


async def test_a_form_stores_an_object_or_nothing(store, ask, public):
    """Its signer has allowed `acl`, and left the name of the object to the file, which may have none."""
    await ask("PUT", "/box")
    await ask("PUT", "/box/k", b"x")
    conditions = [{"bucket": "box"}, ["starts-with", "$key", ""], {"acl": "public-read"}]
    signed = b64encode(json.dumps({"expiration": "2099-01-01T00:00:00Z", "conditions": conditions}).encode()).decode()
    signature = b64encode(hmac.digest(b"secret", signed.encode(), "sha1")).decode()
    fields = {"key": "${filename}", "acl": "public-read", "policy": signed, "signature": signature}
    async with RawTestServer(S3Gateway(store).handle) as listening, aiohttp.ClientSession() as page:
        for name, status in (("", 400), ("new", 204)):
            form = aiohttp.FormData({"AWSAccessKeyId": "owner", **fields}, default_to_multipart=True)
            form.add_field("file", "<CreateBucketConfiguration/>", filename=name or None)
            async with page.post(listening.make_url("/box"), data=form) as answer:
                assert answer.status == status
            assert await public() == (False, False)
    assert store.current("box/new")


async def test_a_key_for_a_prefix_learns_nothing_of_versions_elsewhere(store, ask, answer):
    store.limits["pub"] = {"prefix": "pub/"}
    await ask("PUT", "/box")
    await ask("PUT", "/box?versioning", VERSIONED)
    for key in ("pub/a", "secret/a"):
        await ask("PUT", f"/box/{key}", b"x")
    for prefix, marker, shown in (("pub/", "pub/a", True), ("pub/", "secret/a", False), ("secret/", "secret/a", None)):
        query = {"key-marker": marker, "prefix": prefix, "version-id-marker": 99999, "versions": ""}
        found = await answer("GET", f"/box?{urlencode(query)}", by="pub")
        assert (b"<ETag>" in found.body) is bool(shown)
        assert found.status == (403 if shown is None else 200)


# -- host names


async def test_the_host_names_a_bucket_that_exists_or_is_created_and_a_key_may_begin_with_a_slash(store, ask):
    await ask("PUT", "/box")
    assert await ask("PUT", "/box/k", host="s3.localhost:7480") == 200
    assert await ask("PUT", "/", host="new.localhost") == 200
    assert await ask("PUT", "/box/k", host="new.localhost") == 200
    assert await ask("PUT", "/box/k", host="none.s3.example") == 404
    assert [entry.key for entry in store.versions] == ["box/‛folder", "box/k", "new/‛folder", "new/box/k"]
    for key in ("/uploads/a", "/[a"):
        assert await ask("PUT", f"/{key}", host="box.s3.example") == 200
        assert await ask("HEAD", f"/box/{key}") == 200
        assert await ask("HEAD", f"/{key}", host="none.s3.example") == 404


async def test_a_v2_presigned_url_is_for_one_object_whatever_the_host_is_called(store, ask):
    for bucket in ("photo", "photos"):
        await ask("PUT", f"/{bucket}")
        for key in ("a", "photos/a"):
            await ask("PUT", f"/{bucket}/{key}")

    def link(path: str) -> str:
        signed = AWSRequest("HEAD", f"http://localhost{path}", auth_path=path)
        HmacV1QueryAuth(Credentials("owner", "secret")).add_auth(signed)
        return "?" + signed.url.partition("?")[2]

    assert await ask("HEAD", "/photos/a" + link("/photos/a"), by="") == 200
    for host in ("photo.localhost", "photos.localhost"):
        assert await ask("HEAD", "/photos/a" + link("/photos/a"), by="", host=host) == 403
    assert await ask("HEAD", "/photos/a" + link("/photos/photos/a"), by="", host="photos.localhost") == 200
