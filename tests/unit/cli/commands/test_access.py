"""`dfs-core access`: the rights of new access keys, and what revoking one prints."""

import io
import shlex
import sys

import pytest
from msgspec.structs import replace

from dfs_core.client import BucketScope, InvalidInput
from dfs_core.encoding.admin_messages import CreateAccess
from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.model.ids import FOLDER_PART
from dfs_core.model.s3.access_rules import KeyStatement, expiry
from dfs_core.s3_import.local_bucket import LocalBucket
from dfs_core.s3_import.source_settings import ACL, LIFECYCLE, POLICY
from dfs_core.sync.service.connections import SharedClient
from tests.unit.cli.command import Typed, printed_commands
from tests.unit.gateway.conftest import policy

ODD_NAME = "-Anna's $PHONE"


async def take_rights(client):
    """Revoke the only access key, and return its entry without what differs between keys of the same rights."""
    (key,) = await client.list_access()
    await client.revoke_access(key.access_key_id, by="id")
    return replace(key, access_key_id="", created_ms=0)


async def rights_of_request(world, **fields):
    """Return the rights that a request with these fields gives, as earlier releases have sent it."""
    await world.ask(CreateAccess(ODD_NAME, **fields))
    return await take_rights(world.client)


@pytest.mark.parametrize(
    ("options", "narrow", "before"),
    [
        ("", {"bucket": "anna-s-phone", "objects_only": True}, {}),
        ("--objects-only", {"bucket": "anna-s-phone", "objects_only": True}, {"objects_only": True}),
        ("--read-only", {"bucket": "anna-s-phone", "read_only": True}, {"read_only": True}),
        ("--key-id old --secret-file 'a secret'", {"bucket": "anna-s-phone", "objects_only": True}, {}),
        ("--key-id old --secret-file 'a secret' --bucket b", {"bucket": "b", "objects_only": True}, {"bucket": "b"}),
    ],
)
async def test_a_key_without_named_rights_is_refused_with_a_narrow_command_and_the_former_one(
    at, world, tmp_path, monkeypatch, options, narrow, before
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a secret").write_text("a secret that is long enough")
    refused = await at("access", "create", *shlex.split(options), "--", ODD_NAME)
    assert refused.code == 2 and not await world.client.list_access()
    for command, fields in zip(printed_commands(refused), (narrow, before), strict=True):
        assert (await at(*command)).code == 0
        assert await take_rights(world.client) == await rights_of_request(world, **fields)


async def test_the_command_and_python_give_a_key_the_objects_of_one_folder(at, world):
    client = world.client
    expected = await rights_of_request(world, bucket="home", prefix="one/", objects_only=True)
    assert expected.can == "objects"
    await at("access", "create", "--bucket", "home/one", "--", ODD_NAME)
    assert await take_rights(client) == expected
    for folder in ({"bucket": "home/one"}, {"buckets": ["home/one"]}):
        await client.create_access(ODD_NAME, **folder)
        assert await take_rights(client) == expected


async def test_python_refuses_a_key_whose_rights_are_not_named(world):
    for arguments, advice in (
        ({}, "all_buckets=True"),
        ({"bucket": "", "buckets": [], "admin": True}, "all_buckets=True"),
        ({"bucket": "b", "key_id": "old", "secret": "secret"}, "objects_only=True or admin=True"),
        ({"bucket": "b", "admin": True, "deletes": False}, "admin=True and deletes=False cannot be used together"),
    ):
        with pytest.raises(InvalidInput, match=advice):
            await world.client.create_access("app", **arguments)
    assert not await world.client.list_access()


async def test_an_empty_bucket_is_not_reported_as_missing(own_at, own_world):
    await own_world.client.store(f"empty/{FOLDER_PART}", b"")
    for bucket in ("empty", "missing"):
        ended = await own_at("access", "create", bucket, "--read-only", "--bucket", bucket)
        assert ("does not exist" in ended.err) == (bucket == "missing")


async def test_grants_that_outlive_or_precede_a_key_are_named(own_at, own_world):
    await own_world.client.store("box/a", b"")
    for name, *options in (
        ("admin", "--admin", "--bucket", "box"),
        ("app", "--all-buckets"),
        ("guest", "--bucket", "site"),
    ):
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
    created = await own_at("access", "create", "guest", "--bucket", "site", "--json")
    assert created.code == 0 and "the policy of box already names 'guest'" in created.err


FORMER_FOLDERS = [
    {},
    {"bucket": "photos"},
    {"bucket": "home", "prefix": "one/"},
    {"bucket": "home", "prefix": "one"},
    {"bucket": "-a b", "prefix": "it's $HOME/"},
    {"bucket": "docs", "prefix": "*.pdf*"},
    {"bucket": "a,b"},
    {"bucket": "doc*", "prefix": "a*/"},
    {"buckets": (BucketScope("home", "one"), BucketScope("home", "two/"), BucketScope("b", "/c"), BucketScope("d"))},
]
FORMER_PERMISSIONS = [
    {"objects_only": True},
    {"read_only": True},
    {"can": "add"},
    {"can": "add", "read_only": True},
    {"write_only": True},
]


async def test_revoking_prints_the_command_for_a_key_with_the_same_rights_whichever_release_made_it(at, world):
    for fields in (*FORMER_FOLDERS, *FORMER_PERMISSIONS, *(FORMER_FOLDERS[-1] | each for each in FORMER_PERMISSIONS)):
        old = await rights_of_request(world, **fields)
        key_id = (await world.ask(CreateAccess(ODD_NAME, **fields)))[0].access_key_id
        ended = await at("access", "revoke", key_id)
        assert (ended.code, ended.out) == (0, f"{key_id} is revoked\n")
        (command,) = printed_commands(ended)
        assert (await at(*command)).code == 0, command
        assert await take_rights(world.client) == old


async def test_no_command_is_suggested_for_imported_policies_or_the_key_of_links(own_at, own_world):
    reads_photos = KeyStatement(True, ("getobject",), ("photos/*",))
    await own_world.client.create_access("anna", policies=(reads_photos, expiry("2099-01-01T00:00:00Z")))
    advice = (await own_at("access", "revoke", "anna")).err
    assert "within photos/*" in advice and "cannot copy these limits" in advice and "the old secret" in advice
    assert "dfs-core access create" not in advice

    await own_world.client.store("photos/a", b"")
    await own_world.client.share_path("photos/a", 60)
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
        (("--bucket", "*"), "use --all-buckets"),
        (("--bucket", "docs/*.pdf"), "without wildcards"),
        (("--bucket", "docs", "--prefix", "a/*"), "write --prefix a/\n"),
    ):
        ended = await own_at("access", "create", "k", *options)
        assert ended.code == 2 and advice in ended.err
    assert not await own_world.client.list_access()


async def test_only_a_person_is_asked_before_a_folder_of_keys_or_machines_moves(own_at, own_world, monkeypatch):
    client = own_world.client
    for key in ("home/one/a", "home/one-old/a", "home/two/a", "work/jobs/a", "work/plans/a"):
        await client.store(key, b"")
    await client.create_access("phone", buckets=["family", "home/one"])
    await client.create_access("tablet", bucket="home/two/inner")
    await client.create_access("all", all_buckets=True)
    await SharedClient(client).send(ReportFolder("1", "/jobs", "work/jobs"))
    machine = (await client.remembered_folders())[0].machine

    async def move(old, *options, typed="n\n", watched=True):
        monkeypatch.setattr(sys, "stdin", Typed(typed) if typed else io.StringIO())
        return await own_at("mv", "-r", old, f"{old} moved", *options, watched=watched)

    for unused in ("home/one-old", "work/plans"):
        assert (await move(unused)).code == 0
    assert (await own_at("cp", "-r", "home/one", "copy", watched=True)).code == 0
    for folder, user in (
        ("home/one", "key phone "),
        ("home/two", "key tablet "),
        ("work", f"{machine} syncs work/jobs/"),
    ):
        declined = await move(folder)
        assert declined.code == 1 and user in declined.err and declined.err.count("dfs-core: ") == 1
    assert (await move("home/one", typed="y\n")).code == 0
    assert (await move("home/two", typed="")).code == 0
    assert (await move("work/jobs", watched=False)).code == 0
    assert (await move("work", "--yes")).code == 0
    for key in ("home/one moved/a", "home/two moved/a", "work moved/jobs moved/a"):
        await client.stat(key)
