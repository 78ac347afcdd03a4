"""An import makes nothing more readable or more deletable than it was on either side, unless the user confirms."""

from __future__ import annotations

import asyncio
import json

import pytest
from botocore.exceptions import ClientError

from dfs_core.client import DfsError, KeyStatement
from dfs_core.gateway.s3.buckets import Buckets
from dfs_core.model.s3.imported_keys import NO_KEYS
from dfs_core.s3_import import policies
from dfs_core.s3_import.own_folders import reached_folders
from dfs_core.s3_import.source import Response, SourceBucket

from .moving import RULES


async def lifecycle_of(moving, bucket):
    try:
        return (await moving.ask("get_bucket_lifecycle_configuration", Bucket=bucket))["Rules"]
    except ClientError as error:
        assert "NoSuchLifecycleConfiguration" in str(error)
        return []


async def test_public_access_needs_one_confirmation(moving):
    await moving.set_policy("old")
    done = await moving.move()
    assert (done.unconfirmed, done.copied) == (1, 6) and not await moving.is_public("new/held")
    assert "new: needs confirmation: policy: allows everyone s3:GetObject on new/*" in moving.said
    await moving.move(confirm=True)
    await moving.put("more", b"x")
    assert not (await moving.move()).unconfirmed
    assert moving.questions == 2 and await moving.is_public("new/more")


async def test_another_name_within_the_reach_of_an_imported_user_needs_a_confirmation(moving):
    client = moving.world.client
    for name, denied in (("frank", "old/*"), ("gina", "new/*")):
        policy = (KeyStatement(True, ("*",), ("*",)), KeyStatement(False, ("*",), (denied,)))
        await client.create_access(name, key_id=name, secret="a long secret", policies=(policy,))
    await client.create_access("elsewhere", buckets=("other",))
    moving.service.is_minio = True
    assert not (await moving.move(folder="closed")).unconfirmed
    assert (await Buckets(client).get("closed")).imported_keys == NO_KEYS
    assert any(line.endswith("run 'dfs-core access allow closed frank gina'") for line in moving.said)
    await moving.ask("create_bucket", Bucket="new")
    done = await moving.move()
    assert (done.unconfirmed, done.copied) == (1, 0)
    assert any("the imported access keys frank would reach the objects in new/" in line for line in moving.said)
    assert (await moving.importer().run(yes=True))[0].copied == 6
    assert any(line.startswith("new: confirmed: the imported access keys") for line in moving.said)
    assert moving.said.count("new: these existing access keys reach this folder: tests") == 1


async def test_an_interruption_names_what_stays_off(moving, monkeypatch):
    await moving.set_policy("old")
    await moving.move(confirm=True)
    await moving.put("page", b"1")
    await moving.put("page", b"2")
    content = SourceBucket.content

    async def interrupt(self, found):
        if found.is_latest:
            running.cancel()
        return await content(self, found)

    monkeypatch.setattr(SourceBucket, "content", interrupt)
    running = asyncio.ensure_future(moving.move())
    with pytest.raises(asyncio.CancelledError):
        await running
    assert moving.said[-1] == "new: public access is blocked until an import finishes without errors"


async def test_a_dry_run_prints_the_difference_and_changes_nothing(moving):
    await moving.set_policy("old")
    shown: list[str] = []
    _, summary = await moving.importer().preview(shown.append)
    assert {"new: set policy", "new/versions: copy 3 versions (is missing in the cluster)"} <= set(shown)
    assert (
        summary.startswith("new: 6 to copy") and not (await moving.world.client.page_keys("new/", folders=True)).entries
    )


async def test_a_changed_policy_ends_the_old_one_even_without_a_confirmation(moving):
    await moving.set_policy("old")
    await moving.move(confirm=True)
    await moving.set_policy("old", {"Resource": "arn:aws:s3:::old/public/*"})
    await moving.put("secret", b"x")
    assert (await moving.move()).copied == 1
    assert not await moving.is_public("new/secret")


async def test_each_object_is_as_readable_as_its_acl_made_it(moving):
    await moving.ask("put_bucket_acl", Bucket="old", ACL="public-read")
    await moving.put("private", b"x", ACL="private")
    await moving.put("public", b"x", ACL="public-read")
    await moving.move()
    assert not any([await moving.is_public(f"new/{key}") for key in ("", "held", "private", "public")])
    for acl in ("public-read", "private"):
        await moving.ask("put_bucket_acl", Bucket="old", ACL=acl)
        await moving.move(confirm=True)
        for key in ("", "held", "private", "public"):
            assert await moving.is_public(f"new/{key}") == await moving.is_public(f"old/{key}"), (acl, key)
        assert await moving.differences() == 0


async def test_earlier_files_get_no_settings_without_a_confirmation(moving):
    await moving.world.client.store("new/mine", b"x")
    await moving.ask("put_bucket_lifecycle_configuration", Bucket="old", LifecycleConfiguration={"Rules": RULES})
    done = await moving.move(versions=False)
    assert (done.unconfirmed, done.copied) == (3, 2), "lifecycle rules, versioning and object lock"
    assert sum("such as new/mine" in line for line in moving.said) == 3
    assert not await lifecycle_of(moving, "new") and "Status" not in await moving.ask(
        "get_bucket_versioning", Bucket="new"
    )


@pytest.mark.parametrize("folder", ["new", "new/logs"])
@pytest.mark.parametrize("setting", ["policy", "lifecycle"])
async def test_private_objects_enter_a_public_or_expiring_folder_only_after_a_confirmation(moving, folder, setting):
    await moving.ask("create_bucket", Bucket="new")
    if setting == "policy":
        await moving.set_policy("new")
    else:
        await moving.ask("put_bucket_lifecycle_configuration", Bucket="new", LifecycleConfiguration={"Rules": RULES})
    assert (await moving.move(folder=folder)).copied == 0
    assert (await moving.move(folder=folder, confirm=True)).copied == 6
    await moving.put("more", b"x")
    assert (await moving.move(folder=folder)).copied == 1


async def test_an_unfinished_history_is_neither_public_nor_expired(moving, monkeypatch):
    await moving.set_policy("old")
    await moving.ask("put_bucket_lifecycle_configuration", Bucket="old", LifecycleConfiguration={"Rules": RULES})
    await moving.move(confirm=True)
    await moving.put("page", b"uploaded by mistake")
    await moving.put("page", b"right")
    content = SourceBucket.content

    async def fail(self, found):
        if found.is_latest:
            raise DfsError("the connection was cut")
        return await content(self, found)

    with monkeypatch.context() as patch:
        patch.setattr(SourceBucket, "content", fail)
        assert (await moving.move()).failed == 1
    assert await moving.world.client.retrieve("new/page") == b"uploaded by mistake"
    assert not await moving.is_public("new/page") and not await lifecycle_of(moving, "new")
    assert not (await moving.move()).has_errors
    assert await moving.is_public("new/page") and await lifecycle_of(moving, "new")
    assert await moving.differences() == 0


async def test_a_setting_that_cannot_be_read_is_an_error_and_stays(moving, monkeypatch):
    await moving.set_policy("old", {"Effect": "Deny", "Action": "s3:DeleteObject"})
    await moving.move()
    setting = SourceBucket.setting

    async def deny(self, what):
        return Response(403, {}) if what == "policy" else await setting(self, what)

    monkeypatch.setattr(SourceBucket, "setting", deny)
    assert (await moving.move(replace=True, confirm=True)).has_errors
    assert "Deny" in (await moving.ask("get_bucket_policy", Bucket="new"))["Policy"]


def test_no_allow_statement_comes_without_the_deny_that_limits_it():
    reads = {"Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::a/*"}
    from_outside = {"Condition": {"StringNotEquals": {"aws:SourceVpce": "vpce-1"}}}
    policy = {"Statement": [{"Effect": "Allow", **reads}, {"Effect": "Deny", **reads, **from_outside}]}
    converted = policies.convert(json.dumps(policy).encode(), "a", "b", [], blocked=False)
    assert converted.lost_deny and not converted.text and len(converted.notes) == 2


async def test_an_object_that_is_uploaded_again_before_its_download_gets_its_new_acl_and_tags(moving, monkeypatch):
    await moving.put("page", b"x", ACL="public-read", Tagging="state=public")
    content = SourceBucket.content

    async def after_an_upload(source, found):
        if found.key == "page":
            await asyncio.sleep(1.1)  # Last-Modified has whole seconds
            await moving.put("page", b"x", Metadata={"note": "private"}, Tagging="state=private")
        return await content(source, found)

    monkeypatch.setattr(SourceBucket, "content", after_an_upload)
    assert not (await moving.move(confirm=True, versions=False)).failed
    assert (await moving.ask("head_object", Bucket="new", Key="page"))["Metadata"] == {"note": "private"}
    assert not await moving.is_public("new/page")
    tags = await moving.ask("get_object_tagging", Bucket="new", Key="page")
    assert tags["TagSet"] == [{"Key": "state", "Value": "private"}]


async def test_public_acls_that_the_source_blocks_are_named_and_left_out(moving):
    await moving.put("page", b"x", ACL="public-read")
    await moving.ask("put_bucket_acl", Bucket="old", ACL="public-read")
    await moving.ask("put_public_access_block", Bucket="old", PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    await moving.move(confirm=True)
    assert "new: cannot be imported: public ACLs of the bucket and its objects: the source blocks them" in moving.said
    assert not await moving.is_public("new/page")


async def test_private_objects_enter_a_bucket_with_a_public_acl_only_after_a_confirmation(moving):
    await moving.ask("create_bucket", Bucket="new")
    await moving.ask("put_bucket_acl", Bucket="new", ACL="public-read")
    assert (await moving.move()).copied == 0
    assert any("bucket ACL in the cluster: lets everyone list the bucket" in line for line in moving.said)


async def test_a_new_user_of_minio_would_reach_a_deleted_file_that_has_versions(moving):
    keys = {
        "reader": ((KeyStatement(True, ("*",), ("old/deleted",)),),),
        "other": ((KeyStatement(True, ("*",), ("old/nothing",)),),),
    }
    (folder,) = await reached_folders(moving.world.client, keys)
    assert folder.own == {"reader"}
