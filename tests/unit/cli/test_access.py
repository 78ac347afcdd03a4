"""`dfs-core share`: presigned URLs for people without an access key."""

import shlex
import time
from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import replace

from dfs_core.encoding.control_messages import GetStatus
from dfs_core.gateway.s3.signing import SignedRequest, read_claim
from dfs_core.model.ids import FOLDER_PART
from dfs_core.model.s3.access_rules import KeyStatement, expiry
from dfs_core.s3_import.local_bucket import LocalBucket
from dfs_core.s3_import.source_settings import ACL, LIFECYCLE, POLICY
from tests.unit.gateway.conftest import policy


@pytest.fixture
def share(own_at, own_world):
    """`dfs-core share KEY …` while these S3 gateways run."""

    async def share_it(running, key, *options):
        status = await own_world.client.status()
        own_world.answers[GetStatus] = replace(status, peers=[replace(status.peers[0], gateways=running)])
        await own_world.client.store(key, b"x")
        return await own_at("share", key, *options)

    return share_it


async def test_a_presigned_url_is_signed_as_browsers_request_it(share, own_world):
    ended = await share([], "My Photos #1?/ä b.jpg", "--endpoint", "https://S3.example.org:443/")
    parts = urlsplit(ended.out.strip())
    assert (parts.netloc, parts.path) == ("s3.example.org", "/My%20Photos%20%231%3F/%C3%A4%20b.jpg")
    request = SignedRequest("GET", parts.path, parse_qsl(parts.query), {"host": parts.netloc})
    claim = read_claim(request, time.time())
    (listed,) = await own_world.client.list_access()
    key = await own_world.client.find_access(listed.access_key_id)
    claim.check(request, key.secret_access_key)
    assert key.read_only
    assert "also serves any file that is later stored as 'My Photos #1?/ä b.jpg'" in ended.err


async def test_a_presigned_url_points_to_a_gateway_that_other_machines_can_reach(share):
    here, anywhere, there = "http://127.0.0.1:1", "https://0.0.0.0:7480", "https://10.0.0.5:7480"
    assert (await share([here, anywhere, there], "b/k")).out.startswith(f"{there}/b/k?")
    assert "works on this machine only" in (await share([here], "b/k")).err
    for running in ([here, anywhere], ["https://[::]:7480"]):
        assert "--endpoint https://HOST:7480" in (await share(running, "b/k")).err
    for wrong in ("s3.example.org", "ftp://a", "https://", "https://a:x", "https://["):
        assert "must be a URL like https://" in (await share([], "b/k", "--endpoint", wrong)).err


async def test_an_empty_bucket_is_not_reported_as_missing(own_at, own_world):
    await own_world.client.store(f"empty/{FOLDER_PART}", b"")
    for bucket in ("empty", "missing"):
        ended = await own_at("access", "create", bucket, "--read-only", "--bucket", bucket)
        assert ("does not exist" in ended.err) == (bucket == "missing")


async def test_grants_that_outlive_or_precede_a_key_are_named(own_at, own_world):
    await own_world.client.store("box/a", b"")
    for name, *options in (("admin", "--bucket", "box"), ("app", "--objects-only"), ("guest", "--bucket", "site")):
        assert "policy" not in (await own_at("access", "create", name, *options)).err
    rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>7</Days></Expiration></Rule>"
    lifecycle = f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>"
    for what, value in ((ACL, "public-read"), (LIFECYCLE, lifecycle), (POLICY, policy({}).decode())):
        await LocalBucket(own_world.client, "box", managed=True).set(what, value, final=True)

    async def grants_left_by(name):
        _limits, _replacement, *grants = (await own_at("access", "revoke", name)).err.splitlines()
        return grants

    assert not await grants_left_by("app")
    (named,) = await grants_left_by("guest")
    assert "the policy of box still names 'guest', and allows it s3:GetObject on box/*" in named
    public, others, expires = await grants_left_by("admin")
    assert "'guest'" in others and "expiry rules of box" in expires
    assert (await own_at(*public.split("'")[-2].split()[1:])).code == 0
    assert not await own_world.client.list_access()
    created = await own_at("access", "create", "guest", "--read-only", "--json")
    assert created.code == 0 and "the policy of box already names 'guest'" in created.err


@pytest.mark.parametrize(
    "options",
    [
        "phone --objects-only --bucket home/one/ --bucket family",
        "laptop --no-delete --bucket restic --prefix laptop/",
        "viewer --read-only --no-delete --bucket photos/2024",
        "scanner --write-only",
        "admin",
        """--objects-only --bucket "-a b/it's $HOME/" -- "-anna's phone" """,
    ],
)
async def test_revoking_prints_the_command_for_a_key_with_the_same_limits(own_at, own_world, options):
    await own_at("access", "create", *shlex.split(options))
    (old,) = await own_world.client.list_access()

    ended = await own_at("access", "revoke", old.access_key_id)
    assert (ended.code, ended.out) == (0, f"{old.access_key_id} is revoked\n")
    assert not await own_world.client.list_access()

    await own_at(*shlex.split(ended.err.partition("replace it with: dfs-core ")[2]))
    (new,) = await own_world.client.list_access()
    assert new.access_key_id != old.access_key_id
    assert replace(new, access_key_id=old.access_key_id, created_ms=old.created_ms) == old


async def test_no_command_is_suggested_for_imported_policies_or_the_key_of_links(own_at, own_world, share):
    reads_photos = KeyStatement(True, ("getobject",), ("photos/*",))
    await own_world.client.create_access("anna", policies=(reads_photos, expiry("2099-01-01T00:00:00Z")))
    advice = (await own_at("access", "revoke", "anna")).err
    assert "within photos/*" in advice and "cannot copy these limits" in advice and "the old secret" in advice
    assert "dfs-core access create" not in advice

    await share([], "photos/a", "--endpoint", "https://s3.example.org")
    ended = await own_at("access", "revoke", "links")
    assert (ended.code, ended.err) == (0, "")


async def test_a_list_of_buckets_is_not_taken_for_one_name(own_at, own_world):
    ended = await own_at("access", "create", "k", "--bucket", "a,b")
    assert ended.code and "--bucket a --bucket b" in ended.err and not await own_world.client.list_access()
    await own_world.client.store("a,b/file", b"")
    assert (await own_at("access", "create", "k", "--bucket", "a,b")).code == 0


async def test_a_restriction_that_is_empty_or_would_match_nothing_is_refused(own_at, own_world):
    for options, advice in (
        (("--bucket", ""), "--bucket is empty"),
        (("--bucket", "docs", "--prefix", ""), "--prefix is empty"),
        (("--bucket", "s3://docs/a/"), "write --bucket docs/a/"),
        (("--bucket", "doc*"), "name each bucket"),
        (("--bucket", "docs/2024*"), "write --bucket docs/2024\n"),
        (("--bucket", "docs", "--prefix", "a/*"), "write --prefix a/\n"),
    ):
        ended = await own_at("access", "create", "k", *options)
        assert ended.code == 2 and advice in ended.err
    assert not await own_world.client.list_access()
