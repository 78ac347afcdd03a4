"""`dfs-core access import`, with exports that tests/system/s3_import cannot get from a MinIO without LDAP or a wait."""

import json
import re
import shlex
import zipfile
from datetime import UTC, datetime

import pytest

from dfs_core.gateway.s3.buckets import FROM_MINIO, Buckets
from dfs_core.gateway.s3.key_mapping import IMPORTED
from dfs_core.gateway.s3.key_policy import allows, shows_bucket
from dfs_core.gateway.s3.request import GrantedAccess, S3Request
from dfs_core.model.ids import FOLDER_PART
from dfs_core.model.s3.imported_keys import ALL_KEYS
from dfs_core.s3_import import local_bucket
from dfs_core.s3_import.minio_export import read_export
from dfs_core.s3_import.minio_users import accounts_of
from dfs_core.s3_import.own_folders import top_level_folders
from dfs_core.s3_import.provenance import FROM

EVERYTHING = {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]}
PARTS = ("policies", "users", "groups", "svcaccts", "user_mappings", "group_mappings", "stsuser_mappings")
ANNA = {"anna": {"secretKey": "hidden one", "status": "enabled"}}


@pytest.fixture(autouse=True)
def no_gateway_to_wait_for(monkeypatch):
    monkeypatch.setattr(local_bucket, "CACHE_TTL_S", 0.0)


async def open_folders(client, name="anna"):
    buckets = [await Buckets(client).get(folder) async for folder in top_level_folders(client)]
    return [each.name for each in buckets if each.imported_keys.includes(name)]


def export(folder, *statements, **parts):
    usual = {"users": ANNA, "policies": {"p": {"Statement": statements}}, "user_mappings": {"anna": {"policy": "p"}}}
    with zipfile.ZipFile(folder / "iam.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in (dict.fromkeys(PARTS, "{}") | usual | parts).items():
            if content is not None:
                archive.writestr(
                    f"iam-assets/{name}.json", content if isinstance(content, str) else json.dumps(content)
                )
    return folder / "iam.zip"


def service(parent, expiration=None, **claims):
    claims = {"sa-policy": "inherited-policy", **claims}
    return {"parent": parent, "secretKey": "hidden two", "status": "on", "claims": claims, "expiration": expiration}


def may_read(account):
    request = S3Request("GET", "b", "k", {}, {}, GrantedAccess(policies=account.policies), None)
    return allows(request, "getobject", "b", "k")


@pytest.mark.parametrize(
    "part",
    [
        {"NotAction": ["s3:PutObject"], "Action": None},
        {"NotResource": ["arn:aws:s3:::other/*"], "Resource": None},
        {"Resource": ["arn:aws:s3:::b/${jwt:sub}"]},
        {"Condition": {"ForAnyValue:StringEquals": {"jwt:groups": ["a"]}}},
        {"Condition": {"StringEquals": {"s3:prefix": ["${ldap:user}"]}}},
        {"Action": {"not": "a list"}},
    ],
)
def test_what_cannot_be_expressed_is_named_and_never_allows_more(tmp_path, part):
    for statements in ([EVERYTHING | part], [EVERYTHING, EVERYTHING | part | {"Effect": "Deny"}]):
        (anna,) = accounts_of(read_export(export(tmp_path, *statements)), "", datetime.now(UTC))
        assert not may_read(anna) and anna.losses[0].startswith("policy p: ")


def test_a_service_account_still_expires_after_its_import(tmp_path):
    accounts = {"past": service("anna", "2021-01-01T00:00:00Z"), "future": service("anna", "2999-01-01T00:00:00Z")}
    found = accounts_of(
        read_export(export(tmp_path, EVERYTHING, svcaccts=accounts)), "", datetime(2020, 1, 1, tzinfo=UTC)
    )
    assert {each.id: may_read(each) for each in found} == {"anna": True, "future": True, "past": False}


async def test_an_import_names_what_it_leaves_out_and_a_repetition_names_what_has_changed(own_at, own_world, tmp_path):
    async def results(*options, **parts):
        ended = await own_at("access", "import", str(export(tmp_path, EVERYTHING, **parts)), "--json", *options)
        assert "hidden" not in ended.out + ended.err
        return ended.code, {each["id"]: each["result"] for each in map(json.loads, ended.out.splitlines())}

    assert await results("--dry-run") == (0, {"anna": "would be created"})
    assert await results() == (0, {"anna": "created"})
    before = await own_world.client.list_access()
    assert await results() == (0, {"anna": "unchanged"})
    for change in ({"secretKey": "hidden three"}, {"status": "disabled"}):
        assert await results(users={"anna": ANNA["anna"] | change}) == (1, {"anna": "differs"})
    assert await results(user_mappings={}) == (1, {"anna": "differs"})
    assert await results(users={}, user_mappings={}) == (0, {"anna": "only here"})
    external = {"orphan": service("root"), "ldap": service("anna", ldapUser="uid=anna")}
    code, found = await results(svcaccts=external, stsuser_mappings={"uid=bob": {"policy": "p"}})
    assert (code, found) == (1, {"anna": "unchanged"} | dict.fromkeys(("ldap", "orphan", "uid=bob"), "left out"))
    assert await own_world.client.list_access() == before


async def test_a_revoked_key_returns_only_if_it_is_named(own_at, own_world, tmp_path):
    command = ("access", "import", str(export(tmp_path, EVERYTHING)))
    await own_at(*command, "--dry-run")
    assert (await own_at(*command)).code == 0
    await own_world.client.revoke_access("anna")
    ended = await own_at(*command, "--yes")
    assert ended.code == 1 and "was revoked here" in ended.out
    for wrong in ("", "ana"):
        assert (await own_at(*command, "--only", wrong)).code == 2
    assert not await own_world.client.list_access()
    assert (await own_at(*command, "--only", "anna")).out == "anna: created\n"


async def test_advice_about_one_key_gives_no_access_to_another(own_at, own_world, tmp_path):
    async def run(secret):
        users = {"anna": ANNA["anna"] | {"secretKey": secret}, "cam": ANNA["anna"]}
        path = export(tmp_path, EVERYTHING, users=users, user_mappings={name: {"policy": "p"} for name in users})
        return await own_at("access", "import", str(path))

    async def follow(ended):
        for command in re.findall(r"'dfs-core (.*?)'", ended.out.splitlines()[1]):
            ended = await own_at(*shlex.split(command))
        assert [key.name for key in await own_world.client.list_access()] == ["anna"]
        return ended, await open_folders(own_world.client)

    await own_world.client.store("taxes/2025", b"x")
    await run("hidden one")
    await own_world.client.revoke_access("cam")
    ended, folders = await follow(await run("hidden three"))
    assert (await own_world.client.find_access("anna")).secret_access_key == "hidden three" and not folders
    ended, folders = await follow(ended)
    assert (ended.code, folders) == (0, ["taxes"]) and not await open_folders(own_world.client, "cam")


async def test_a_folder_is_allowed_and_denied_to_single_keys_or_to_all(own_at, own_world, tmp_path):
    client, users = own_world.client, dict.fromkeys(("anna", "cam", "idle"), ANNA["anna"])
    mappings = {name: {"policy": "p"} for name in ("anna", "cam")}
    await own_at("access", "import", str(export(tmp_path, EVERYTHING, users=users, user_mappings=mappings)))
    await client.create_access("plain", all_buckets=True)
    await client.store(f"taxes/{FOLDER_PART}", b"", mode=0o700)
    for words, code, text in (
        ("allow taxes/ anna", 0, "can use taxes/: anna\n"),
        ("allow taxes idle", 1, "allow nothing in taxes/: idle\n"),
        ("allow taxes --all", 0, "can use taxes/: anna, cam\n"),
        ("deny taxes anna", 0, "can use taxes/: cam\n"),
        ("deny taxes --all", 0, "can use taxes/: none\n"),
        ("allow taxes", 2, "either the names"),
        ("deny taxes plain", 3, "no imported access key 'plain'"),
        ("allow taxes/2025 anna", 3, "no top-level folder"),
    ):
        ended = await own_at("access", *words.split())
        assert ended.code == code and text in ended.out + ended.err, words
    assert (await client.stat(f"taxes/{FOLDER_PART}")).entry.mode == 0o700


async def test_the_list_shows_the_limits_of_a_parent_and_expired_keys(own_at, own_world, tmp_path):
    def allowing(*resources):
        return EVERYTHING | {"Resource": [f"arn:aws:s3:::{each}" for each in resources]}

    accounts = {
        name: service("anna") | {"sessionPolicy": {"Statement": [allowing(*resources)]}}
        for name, resources in (("wide", ["*"]), ("narrow", ["a/x/*"]), ("overlaps", ["b/*", "c/*"]))
    }
    accounts |= {"past": service("anna", "2021-01-01T00:00:00Z"), "future": service("anna", "2999-01-01T00:00:00Z")}
    names = EVERYTHING | {"Action": ["s3:ListAllMyBuckets"]}
    found = read_export(export(tmp_path, allowing("a/*", "b/*"), names, svcaccts=accounts))
    for each in accounts_of(found, "", datetime(2020, 1, 1, tzinfo=UTC)):
        await own_world.client.create_access(each.id, policies=each.policies)
    rows = {row[0]: row[2:4] for row in map(re.compile("  +").split, (await own_at("access", "list")).out.splitlines())}
    assert rows["wide"] == ["imported policy", "within a/*, b/*"]
    assert rows["narrow"][1] == "within a/x/*"
    assert rows["overlaps"][1] == "within a/*, b/* and within b/*, c/*"
    assert (rows["past"][0], rows["future"][0]) == ("expired", "imported policy")


def test_a_bucket_that_minio_denied_is_still_listed_as_it_was_there(tmp_path):
    denies = {"Effect": "Deny", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::taxes/*"]}
    (anna,) = accounts_of(read_export(export(tmp_path, EVERYTHING, denies)), "", datetime.now(UTC))
    assert shows_bucket(S3Request("GET", "", "", {}, {}, GrantedAccess(policies=anna.policies), None), "taxes")


async def test_a_key_reaches_files_that_no_import_stored_only_with_a_confirmation(own_at, own_world, tmp_path):
    client = own_world.client
    for key in ("moved/a", "mixed/a", "older/a", "other/a"):
        await client.store(key, b"x", attributes={IMPORTED: "etag a", FROM: f"http://old/{key[:-1]}"})
    for key in ("taxes/2025", "mixed/own"):
        await client.store(key, b"x")
    for name in ("moved", "mixed"):
        await Buckets(client).change(name, documents={FROM_MINIO: "yes"}, imported_keys=lambda _: ALL_KEYS)
    await Buckets(client).change("older", documents={FROM_MINIO: "yes"})  # the folder existed before its import

    async def run(*options, resource="*"):
        allowed = EVERYTHING | {"Resource": [f"arn:aws:s3:::{resource}"]}
        return await own_at("access", "import", str(export(tmp_path, allowed)), *options)

    for resource, is_named in (("moved/*", False), ("tax", False), ("taxes", True), ("t?xes/2*", True), ("*5", True)):
        assert ("taxes/" in (await run("--dry-run", resource=resource)).err) == is_named, resource
    assert "anna would get access to mixed/, other/, taxes/, with" in (await run("--dry-run")).err
    assert await open_folders(client) == ["mixed", "moved"]
    for options, folders in (((), "moved older"), (("--yes",), "mixed moved older other taxes"), ((), "moved older")):
        ended = await run("--only", "anna", *options)
        assert ended.code == ("anna: created\n  it is denied mixed/, other/, taxes/" in ended.out) == (not options)
        assert (await run("--yes")).out == "anna: unchanged\n"
        assert await open_folders(client) == folders.split()
        await client.revoke_access("anna")


async def test_a_key_is_named_only_for_the_own_or_renamed_files_that_it_reaches(own_at, own_world, tmp_path):
    for key, source, name in (
        ("home/anna/a", "home/", "anna/a"),
        ("docs/hr/a", "docs/hr/", "a"),
        ("pay-old/a", "pay/", "a"),
        ("backups/pay/a", "pay/", "a"),
        ("hr/a", "docs/hr/", "a"),
    ):
        await own_world.client.store(key, b"x", attributes={IMPORTED: f"etag {name}", FROM: f"http://old/{source}"})
        await Buckets(own_world.client).change(key.partition("/")[0], documents={FROM_MINIO: "yes"})
    await own_world.client.store("home/me/x", b"x")

    async def asked(*statements):
        return (await own_at("access", "import", str(export(tmp_path, *statements)), "--dry-run")).err

    assert "access to backups/, home/, hr/, pay-old/, with" in await asked(EVERYTHING)
    hers = EVERYTHING | {"Resource": ["arn:aws:s3:::home/anna/*"]}
    lists = {"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::home"]}
    top = {"Condition": {"StringEquals": {"s3:prefix": [""], "s3:delimiter": ["/"]}}}
    assert not await asked(hers, lists | top, lists | {"Condition": {"StringLike": {"s3:prefix": ["anna/*"]}}})
    assert "access to home/, with" in await asked(hers, lists)


async def test_a_bad_export_gets_one_message(own_at, tmp_path):
    for parts, why in (
        ({"groups": None}, "it lacks iam-assets/groups.json"),
        ({"users": '{"anna": {"secretKey": ["hidden"]}}'}, "users.json is malformed"),
        ({"policies": '{"p":' + "[" * 100_000}, "policies.json is malformed"),
        ({"users": " " * (17 << 20)}, "larger than 16 MiB"),
    ):
        ended = await own_at("access", "import", str(export(tmp_path, **parts)))
        assert ended.code and why in ended.err and ended.err.count("\n") == 1 and "hidden" not in ended.err
    (tmp_path / "iam.zip").write_text("text")
    assert "not an intact" in (await own_at("access", "import", str(tmp_path / "iam.zip"))).err
