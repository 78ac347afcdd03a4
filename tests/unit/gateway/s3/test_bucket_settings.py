"""What file operations do to the settings and versions of a bucket, as an S3 client sees it."""

import json
import re

import pytest
import pytest_asyncio

from dfs_core.client import FileVersion, Refused
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.restore_plan import plan_return_to
from dfs_core.gateway.s3 import buckets, public_access
from dfs_core.gateway.s3.settings_summary import summarize_settings
from tests.unit.cli.moments import now
from tests.unit.gateway.conftest import policy
from tests.unit.server.files.test_version_admission import RULE

from .test_stale_reads import gateway

ENTRY = "box/‛folder"
DENY = policy({"Effect": "Deny", "Principal": "*", "Resource": "arn:aws:s3:::box/secret"})


@pytest_asyncio.fixture(loop_scope="module")
async def send(own_world, monkeypatch):
    """The bucket `box` has versioning, a public ACL, and a policy that denies reading `secret`."""
    monkeypatch.setattr(buckets, "CACHE_TTL_S", 0.0)
    monkeypatch.setattr(public_access, "CACHE_TTL_S", 0.0)
    async with gateway(own_world) as send:
        await send("PUT", "/box/secret", b"x")
        assert (await send("PUT", "/box?acl", headers={"x-amz-acl": "public-read"}))[0] == 200
        assert (await send("PUT", "/box?policy", DENY))[0] == 204
        yield send


async def settings_of(send, bucket):
    """Return which of the three settings of `box` are in force in `bucket`."""
    found = {
        "versioning": b"Enabled" in (await send("GET", f"/{bucket}?versioning"))[2],
        "public": (await send("GET", f"/{bucket}/a", by=""))[0] == 200,
        "deny": (await send("GET", f"/{bucket}/secret"))[0] == 403,
    }
    return " ".join(name for name in found if found[name])


async def versions_of(send, bucket):
    """Return the key and id of each version, and the key of each delete marker."""
    listed = (await send("GET", f"/{bucket}?versions"))[2].decode()
    found = re.findall(r"<(Version|DeleteMarker)><Key>(\w+)</Key><VersionId>(\w+)", listed)
    return [(key, id_ if kind == "Version" else "") for kind, key, id_ in found]


async def run(world, *commands):
    for command in commands:
        ended = await world.run(*command.split())
        assert ended[0] == 0, ended


@pytest.mark.slow
async def test_no_file_operation_on_its_folder_entry_changes_a_bucket(own_world, send):
    client, versions = own_world.client, await versions_of(send, "box")
    await send("PUT", "/other")
    first = (await client.page_history(ENTRY, hashes=True)).entries[-1]
    present = (await client.stat(ENTRY)).entry.attributes
    for operation in (
        lambda: client.store(ENTRY, b"", attributes={**present, "note": "of a sync"}),
        lambda: client.restore(ENTRY, first.version),
        lambda: client.compose(ENTRY, FileVersion(ENTRY, first.version), attributes=first.attributes),
        lambda: client.copy("other/‛folder", ENTRY),
        lambda: client.move("other/‛folder", ENTRY),
        lambda: client.move(ENTRY, "box/inner/‛folder"),
        lambda: client.remove("box/inner/‛folder"),
        lambda: client.remove(ENTRY),
        lambda: client.remove(ENTRY, purge=True),
        lambda: client.mark_removed(ENTRY),
        lambda: client.free(["versions", "removed"]),
    ):
        await operation()
        assert await settings_of(send, "box") == "versioning public deny"
    assert [each for each in await versions_of(send, "box") if each[0] != "inner"] == versions
    holder = next(
        each for each in (await client.page_history(ENTRY, hashes=True)).entries if each.attributes == present
    )
    with pytest.raises(Refused, match="holds the settings"):
        await client.forget(ENTRY, holder.version)


async def test_neither_a_copy_nor_a_merge_hands_settings_on(own_world, send):
    await own_world.client.store("photos/a", b"x")
    await run(own_world, "cp -r box copy", "mv -r box photos")
    assert await settings_of(send, "copy") == await settings_of(send, "photos") == ""
    assert (await send("HEAD", "/box"))[0] == 404


@pytest.mark.slow
async def test_a_rename_and_an_undelete_keep_the_settings_but_end_public_access(own_world, send):
    await own_world.client.prepare_folder_copy("box", "new", move=True)
    for key in ("‛folder", "secret"):  # the move is interrupted
        await own_world.client.move(f"box/{key}", f"new/{key}", expects=0)
    await own_world.client.store("box/secret", b"x")
    assert await settings_of(send, "box") == "versioning public deny"
    assert await settings_of(send, "new") == "versioning deny"
    await run(own_world, "mv -r box new", "mv -r new box")
    assert await settings_of(send, "box") == "versioning deny"
    await send("PUT", "/box?acl", headers={"x-amz-acl": "public-read"})
    await run(own_world, "rm -r --yes box", "restore -r box")
    assert await settings_of(send, "box") == "versioning deny"


async def test_an_undelete_does_not_put_new_files_under_old_settings(own_world, send):
    await own_world.client.remove("box", prefix=True)
    await own_world.client.store("box/a", b"Monday")
    await run(own_world, "restore box/secret", "restore -r box")
    assert await settings_of(send, "box") == ""


async def test_the_settings_return_with_the_first_file_and_no_later_restore_changes_them(own_world, send):
    client = own_world.client
    for key in ("box/sub/b", "box/sub/c"):
        await client.store(key, b"x")
    for first in ("restore box/secret", "restore -r box/sub"):
        await run(own_world, "rm -r --yes box", first)
        assert await settings_of(send, "box") == "versioning deny"
        await run(own_world, "restore -r box")
    await send("DELETE", "/box?policy")
    await client.restore(ENTRY)
    assert await settings_of(send, "box") == "versioning"


async def test_the_settings_return_before_files_move_back(own_world, send):
    then = await now()
    await own_world.client.store("other/keeps", b"x")
    await run(own_world, "mv -r box other")
    outcome, plan = Outcome(), await plan_return_to(own_world.client, "", then, delete=True)
    await plan.execute(lambda use: use(own_world.client), outcome)
    assert plan.moves and not outcome.errors
    assert await settings_of(send, "box") == "versioning deny"


@pytest.mark.slow
async def test_ended_grants_leave_the_policy(own_world, send):
    async def shown(bucket):
        text = (await send("GET", f"/{bucket}?policy"))[2]
        stated = (await summarize_settings(own_world.client, bucket)).policy
        assert len(json.loads(text)["Statement"]) == len(stated)
        assert (await send("PUT", f"/{bucket}?policy", text))[0] == 204
        assert (await summarize_settings(own_world.client, bucket)).policy == stated
        return stated

    await own_world.client.create_access("app", bucket="other")
    deny = {"Effect": "Deny", "Principal": "*", "Action": ["s3:DeleteObject*", "s3:*Object"]}
    grants = [{"Principal": "*"}, {"Principal": {"AWS": ["*", "arn:aws:iam:::user/app"]}}]
    await send("PUT", "/box?policy", policy(*grants, {**deny, "Resource": "arn:aws:s3:::box/secret"}))
    denial = "denies everyone s3:DeleteObject*, s3:*Object on {}/secret"
    await run(own_world, "rm -r --yes box", "restore -r box")
    assert await shown("box") == ("allows app s3:GetObject on box/*", denial.format("box"))
    await run(own_world, "mv -r box new", "mv -r new box")
    assert await shown("box") == (denial.format("box"),)
    await run(own_world, "mv -r box new")
    assert await shown("new") == (denial.format("new"),)


@pytest.mark.slow
async def test_a_private_object_stays_private_unless_a_request_names_an_acl(own_world, send):
    source, conflict = {"x-amz-copy-source": "box/p.txt"}, "box/p.conflict-20261224-180000-laptop.txt"
    await send("PUT", "/box/p.txt", b"xy", {"x-amz-acl": "private"})
    await send("PUT", "/box/copy", headers=source)
    await send("PUT", "/box/named", headers={**source, "x-amz-acl": "public-read"})
    for key, span in (("whole", {}), ("range", {"x-amz-copy-source-range": "bytes=0-0"})):
        upload = re.search(rb"<UploadId>(\w+)", (await send("POST", f"/box/{key}?uploads"))[2])[1].decode()
        part = await send("PUT", f"/box/{key}?uploadId={upload}&partNumber=1", headers=source | span)
        listed = b"<Part><PartNumber>1</PartNumber>%s</Part>" % re.search(rb"<ETag>.*</ETag>", part[2])[0]
        body = b"<CompleteMultipartUpload>%s</CompleteMultipartUpload>" % listed
        await send("POST", f"/box/{key}?uploadId={upload}", body)
    await own_world.client.store(conflict, b"x")
    for _ in range(2):
        await send("DELETE", "/box/p.txt")
    await own_world.client.store("box/p.txt", b"again")
    for key in ("box/copy", "box/whole", "box/range", conflict, "box/p.txt"):
        assert [(await send("GET", f"/{key}", **by))[0] for by in ({}, {"by": ""})] == [200, 403], key
    assert (await send("GET", "/box/named", by=""))[0] == 200


@pytest.mark.slow
async def test_versions_follow_renames_with_their_ids_until_they_are_deleted(own_world, send):
    client = own_world.client
    for request in (("PUT", "/box/a", b"Tuesday"), ("PUT", "/box/gone", b"deleted"), ("DELETE", "/box/gone")):
        await send(*request)
    before = await versions_of(send, "box")
    await run(own_world, "mv -r box between", "mv -r between new")
    await client.store("box/a", b"of another folder")
    await client.free(["versions", "removed"])
    assert await versions_of(send, "new") == before
    (_, tuesday), (_, monday), _, (_, gone), _ = before
    assert (await send("GET", f"/new/gone?versionId={gone}"))[2] == b"deleted"

    assert (await send("DELETE", f"/new/a?versionId={tuesday}"))[0] == 204
    assert await client.retrieve("new/a") == b"Monday"
    marker = re.search(rb"<DeleteMarker><Key>gone</Key><VersionId>(\w+)", (await send("GET", "/new?versions"))[2])
    await send("DELETE", f"/new/gone?versionId={marker[1].decode()}")
    assert await client.retrieve("new/gone") == b"deleted"
    assert await versions_of(send, "new") == [("a", monday), ("gone", gone), before[-1]]

    await client.lock("new/a", int(monday), hold=True)
    assert (await client.find_lock((await client.stat("new/a")).entry.version)).hold
    assert (await send("DELETE", f"/new/a?versionId={monday}"))[0] == 403
    await client.lock("new/a", int(monday), hold=False)
    for key, id_ in await versions_of(send, "new"):
        await send("DELETE", f"/new/{key}?versionId={id_}")
    assert (await send("DELETE", "/new"))[0] == 204
    assert await client.retrieve("box/a") == b"of another folder"


async def test_stat_shows_the_settings_that_apply_to_a_folder(own_world, send):
    rule = "<Rule><Status>Enabled</Status><Prefix>{}/</Prefix><Expiration><Days>7</Days></Expiration></Rule>"
    rules = f"<LifecycleConfiguration>{rule.format('logs')}{rule.format('other')}</LifecycleConfiguration>"
    await send("PUT", "/box?lifecycle", rules.encode())
    await send("PUT", "/box?object-lock", RULE.encode())
    await own_world.client.store("box/logs/a", b"x")
    await own_world.client.set_copies("box", 2)
    assert (await own_world.run("stat", "box/logs"))[1].splitlines() == [
        "folder      box/logs/",
        "versioning  enabled",
        "lock        each new version for 365 days, in governance mode",
        "expiry      files after 7 days, in box/logs/*",
        "public      anyone lists and reads box",
        "policy      denies everyone s3:GetObject on box/secret",
        "copies      2",
    ]


@pytest.mark.slow
async def test_a_move_or_removal_names_the_settings_that_it_ends(own_world, send):
    async def ended(command):
        return re.findall(r"this ends these settings of the S3 bucket (.*)", (await own_world.run(*command.split()))[1])

    assert await ended("rm -r --dry-run box") == ["box: versioning, policy, public access"]
    assert await ended("cp -r box copy") == await ended("rm -r copy") == []
    assert "EVERYONE MAY READ" in (await own_world.run("access", "list"))[1]
    assert await ended("mv -r box new") == ["box: public access"]
    assert "EVERYONE" not in (await own_world.run("access", "list"))[1]
    assert await ended("mv -r new newer") == []
    assert await ended("rm -r newer") == ["newer: versioning, policy"]
    await run(own_world, "restore -r newer")
    assert await ended("mv -r newer archive/newer") == ["newer: versioning, policy"]


@pytest.mark.slow
async def test_a_move_out_from_under_a_deny_warns(own_world, send, tmp_path):
    async def exposed(command):
        code, output = await own_world.run(*command.split())
        assert code == 0, output
        return re.findall(r"a Deny in the policy of the S3 bucket box no longer protects (.*)", output)

    await send("PUT", "/box/private/a", b"private")
    await send("PUT", "/box?policy", DENY.replace(b"secret", b"private/*"))
    assert await exposed("mv box/private/a box/private/b") == []
    assert await exposed("mv -r box/private box/old") == ["box/old/b"]
    assert await exposed("mv -r box/old box/private") == []
    synced = tmp_path / "synced"
    synced.mkdir()
    assert await exposed(f"sync --both --delete {synced} box") == []
    (synced / "private/b").rename(synced / "b")
    assert await exposed(f"sync --both --delete {synced} box") == ["box/b"]
    assert await exposed("mv box/b box/private/b") == []
    assert await exposed("mv -r box new") == [], "the Deny follows a renamed bucket"


async def test_a_missing_access_key_is_not_taken_for_a_folder(own_world, send):
    assert "no such access key: 'box'" in (await own_world.run("access", "revoke", "box"))[1]
