"""Access keys with several buckets, keys for objects, write-only keys, and keys with policies, on a real node."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio

from dfs_core.client import InvalidInput, KeyStatement
from dfs_core.gateway.s3 import buckets
from dfs_core.gateway.s3.operation_table import ACTIONS, BUCKET, OBJECT
from dfs_core.model.ids import FOLDER_PART
from dfs_core.model.s3.imported_keys import ALL_KEYS
from dfs_core.s3_import.local_bucket import LocalBucket
from tests.unit.gateway.conftest import policy
from tests.unit.server.files.test_version_admission import RULE
from tools.manual.permissions import PLACE as PERMISSIONS

VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
DELETE = b"<Delete><Object><Key>open/a</Key></Object></Delete>"


@pytest_asyncio.fixture(loop_scope="module")
async def store(own_world):
    client = own_world.client
    for key in ("one/open/a", "two/open/a", "two/closed", "three/open/a"):
        await client.store(key, b"private")
    await create(client, "owner")
    return client


async def create(client, name, **permissions):
    """Create a key that may do everything, apart from the limits in `permissions`."""
    all_buckets = not permissions.keys() & {"bucket", "buckets"}
    admin = not permissions.keys() - {"bucket", "buckets", "prefix"}
    await client.create_access(name, key_id=name, secret="secret", all_buckets=all_buckets, admin=admin, **permissions)


async def admit(client, bucket):
    await buckets.Buckets(client).change(bucket, imported_keys=lambda _: ALL_KEYS)


@pytest_asyncio.fixture(loop_scope="module")
async def imported(store, ask, monkeypatch):
    """Create the imported key `anna`, which may do everything, and the bucket `made` with the object `a`."""
    monkeypatch.setattr(buckets, "CACHE_TTL_S", 0.0)
    await create(store, "anna", policies=[(KeyStatement(True, ("*",), ("*",)),)])
    assert await ask("PUT", "/made") == await ask("PUT", "/made/a", b"x", by="anna") == 200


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


async def test_a_key_for_a_folder_learns_only_that_its_name_is_no_object(store, ask):
    """rclone 1.73 does not start if this request is denied."""
    await create(store, "app", bucket="two/open")
    assert await ask("HEAD", "/two/open", by="app") == 404
    await store.store("two/open", b"private")
    assert await ask("HEAD", "/two/open", by="app") == 404
    for method, target in (("GET", "/two/open"), ("PUT", "/two/open"), ("HEAD", "/two/closed"), ("HEAD", "/one/open")):
        assert await ask(method, target, by="app") == 403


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
    with pytest.raises(InvalidInput, match="cannot be used together"):
        await create(store, "neither", read_only=True, write_only=True)


async def test_a_key_for_objects_may_lock_for_longer_than_the_default_but_not_more_weakly(store, ask):
    def lock(mode, days):
        until = datetime.now(UTC) + timedelta(days=days)
        return {"x_amz_object_lock_mode": mode, "x_amz_object_lock_retain_until_date": until.isoformat()}

    await create(store, "app", objects_only=True)
    assert await ask("PUT", "/box", x_amz_bucket_object_lock_enabled="true") == 200
    assert await ask("PUT", "/box?object-lock", RULE.replace("GOVERNANCE", "COMPLIANCE").encode()) == 200
    for method, target, more in (
        ("PUT", "/box/a", {}),
        ("PUT", "/box/b", {"x_amz_copy_source": "box/a"}),
        ("POST", "/box/c?uploads", {}),
    ):
        locks = (lock("COMPLIANCE", 364), lock("GOVERNANCE", 400), lock("COMPLIANCE", 365), lock("COMPLIANCE", 4000))
        assert [await ask(method, target, by="app", **each, **more) for each in locks] == [403, 403, 200, 200]
    assert await ask("PUT", "/box/a", **lock("GOVERNANCE", 1)) == 200


async def test_a_key_for_objects_changes_no_setting_and_deletes_no_history(store, ask, answer):
    async def needs_admin(*request, **headers):
        response = await answer(*request, by="app", **headers)
        return b"AccessDenied" in response.body and b"access create --admin" in response.body

    await create(store, "app", buckets=["box", "new"], objects_only=True)
    assert await ask("PUT", "/box", x_amz_bucket_object_lock_enabled="true") == 200
    lock = {"x_amz_object_lock_mode": "GOVERNANCE", "x_amz_object_lock_retain_until_date": "2099-01-01T00:00:00Z"}
    assert await ask("PUT", "/box/locked", by="app", x_amz_object_lock_legal_hold="ON", **lock) == 200
    for headers in ({}, {"if_match": "*"}):
        assert await ask("PUT", "/box/open/a", b"x", by="app") == 200
        assert await ask("DELETE", "/box/open/a", by="app", **headers) == 204
    assert await ask("PUT", "/box/open/a", by="app", x_amz_copy_source="box/locked") == 200
    assert b"<Deleted>" in (await answer("POST", "/box?delete", DELETE, by="app")).body
    history = (await store.page_history("box/open/a")).entries
    assert [entry.removed for entry in history] == [True, False] * 3

    for kind, method, what in ACTIONS:
        if kind == BUCKET and method in ("PUT", "DELETE") and (method, what) != ("PUT", ""):
            assert await needs_admin(method, f"/box{what and f'?{what}'}"), (method, what)
    for version in ("null", history[0].version, history[1].version):
        assert await needs_admin("DELETE", f"/box/open/a?versionId={version}")
        body = DELETE.replace(b"</Key>", f"</Key><VersionId>{version}</VersionId>".encode())
        assert await needs_admin("POST", "/box?delete", body)
    everyone = {"x_amz_grant_read": 'uri="http://acs.amazonaws.com/groups/global/AllUsers"'}
    tags = b"<CreateBucketConfiguration><Tags><Tag><Key>a</Key></Tag></Tags></CreateBucketConfiguration>"
    for method, target, body, headers in (
        ("PUT", "/box/b", b"", {"x_amz_acl": "public-read"}),
        ("POST", "/box/b?uploads", b"", everyone),
        ("PUT", "/box/locked?acl", b"", everyone),
        ("PUT", "/box/locked?legal-hold", b"<LegalHold><Status>OFF</Status></LegalHold>", {}),
        ("PUT", "/box/locked?retention", b"<Retention/>", {"x_amz_bypass_governance_retention": "true"}),
        ("PUT", "/new", b"", everyone),
        ("PUT", "/new", b"", {"x_amz_bucket_object_lock_enabled": "true"}),
        ("PUT", "/new", b"", {"x_amz_object_ownership": "ObjectWriter"}),
        ("PUT", "/new", tags, {}),
    ):
        assert await needs_admin(method, target, body, **headers), (target, headers)
    for target in ("/other", "/one/a", "/one?acl"):
        assert await ask("PUT", target, by="app") == 403 and not await needs_admin("PUT", target)
    assert (await store.page_history("box/open/a")).entries == history
    assert await ask("PUT", "/new", by="app") == await ask("HEAD", "/new") == 200
    assert not (await buckets.Buckets(store).get("new")).imported_keys.includes("anna")


@pytest.mark.slow
async def test_a_deny_of_each_action_in_the_manual_stops_its_operation(store, ask, monkeypatch):
    monkeypatch.setattr(buckets, "CACHE_TTL_S", 0.0)
    await create(store, "guest")
    rows = re.findall(r"^\| `(\w+) /BUCKET(\S*)` \| `(\S+)` ", PERMISSIONS.read_text(encoding="utf-8"), re.MULTILINE)
    assert len(rows) > len(ACTIONS)
    for action in dict.fromkeys(action for _, path, action in rows if path not in ("?policy", "?delete")):
        deny = {"Effect": "Deny", "Action": action, "Resource": "arn:aws:s3:::one*"}
        assert await ask("PUT", "/one?policy", policy(deny)) == 204, action
        for method, path, _ in (row for row in rows if row[2] == action and row[1] != "?delete"):
            assert await ask(method, "/one" + re.sub("Id$", "Id=null", path), by="guest") == 403, (method, path)


async def test_uploads_with_a_public_acl_stay_private_if_the_key_or_the_bucket_came_from_minio(store, ask):
    await create(store, "app", policies=[(KeyStatement(True, ("putobject", "createbucket"), ("*",)),)])
    await admit(store, "one")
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
    await admit(store, "two")
    anna = {"Principal": {"AWS": "arn:aws:iam:::user/anna"}, "Action": "s3:*"}
    statements = [
        {"Effect": "Allow", **anna, "Resource": "arn:aws:s3:::two*"},
        {"Effect": "Deny", **anna, "Resource": "arn:aws:s3:::two/closed"},
    ]
    assert await ask("PUT", "/two?policy", json.dumps({"Statement": statements}).encode()) == 204
    assert [await ask("HEAD", each, by="anna") for each in ("/two/open/a", "/two/closed", "/two")] == [200, 403, 403]
    assert b"AccessDenied" in (await answer("POST", "/two?delete", DELETE, by="anna")).body
    assert await store.retrieve("two/open/a") == b"private"


@pytest.mark.slow
@pytest.mark.usefixtures("imported")
async def test_an_imported_key_can_do_nothing_in_a_folder_that_no_s3_client_created(ask, answer):
    assert await ask("PUT", "/one") == 200 and await ask("PUT", "/one?versioning", VERSIONED) == 200
    for kind, method, what in ACTIONS:
        target = f"/one{'/open/a' * (kind != BUCKET)}{what and f'?{what}=1'}"
        assert await ask(method, target, by="anna") == 403, (method, target)
    for target in ("/made/b", "/made/b?uploadId=1&partNumber=1"):
        assert await ask("PUT", target, by="anna", x_amz_copy_source="one/open/a") == 403
    assert [await ask(*each, by="anna") for each in (("GET", "/none/a"), ("PUT", "/new"))] == [404, 200]
    assert await ask("PUT", "/new/a", by="anna", x_amz_copy_source="made/a") == 200
    assert await buckets_of(answer, "anna") == ["made", "new"]
    assert b"<ContinuationToken>made/<" in (await answer("GET", "/?max-buckets=1", by="anna")).body


@pytest.mark.usefixtures("imported")
async def test_a_bucket_admits_imported_keys_until_it_is_renamed_or_deleted_and_its_copy_does_not(store, ask, answer):
    made, moved = f"made/{FOLDER_PART}", f"moved/{FOLDER_PART}"
    assert await ask("PUT", "/made?versioning", VERSIONED) == await ask("PUT", "/other") == 200
    attributes = (await store.stat(made)).entry.attributes
    await store.copy(made, f"one/{FOLDER_PART}")
    await store.copy(f"other/{FOLDER_PART}", made)
    await store.store(f"two/{FOLDER_PART}", b"", attributes=attributes)  # a copy by a node of release 0.9.0
    await store.store(made, b"", mode=0o700)
    assert await buckets_of(answer, "anna") == ["made", "other"]

    await store.move(f"other/{FOLDER_PART}", moved)
    await store.store("other/private", b"x")
    await store.move(moved, f"other/{FOLDER_PART}")
    await store.remove("made", prefix=True)
    await store.store(made, b"", mode=0o700)
    assert await buckets_of(answer, "anna") == []
