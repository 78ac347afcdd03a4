"""Import a bucket with versions, locks and settings twice, with changes on both sides in between."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from dfs_core.client import DfsError, KeyNotFound, KeyPage, NoMajority
from dfs_core.gateway.s3.key_mapping import IMPORTED, SOURCE_VERSION_ID
from dfs_core.gateway.s3.null_markers import NullMarkers
from dfs_core.s3_import.bucket import BucketImport
from dfs_core.s3_import.source import Response, SourceBucket

from .moving import RULES

LATER = datetime.now(UTC).replace(microsecond=0) + timedelta(days=3)


async def test_versions_are_imported_in_order_and_only_once(moving):
    assert (await moving.move()).copied == 6
    assert await moving.is_equal()
    await moving.put("versions", b"4")
    await moving.put("deleted", b"is back")
    tags = {"TagSet": [{"Key": "b", "Value": "2"}]}
    await moving.ask("put_object_tagging", Bucket="old", Key="held", Tagging=tags)
    await moving.ask("put_bucket_lifecycle_configuration", Bucket="old", LifecycleConfiguration={"Rules": RULES})
    assert not await moving.is_equal()
    done = await moving.move()
    assert (done.copied, done.metadata_updated) == (2, 1), "other tags make a version here, without a download"
    assert (await moving.move()).copied == 0
    assert await moving.differences() == 0


async def test_reimport_keeps_local_changes(moving):
    await moving.move()
    await moving.put("versions", b"own", "new")
    await moving.ask("delete_object", Bucket="new", Key="held")
    await moving.ask("put_bucket_lifecycle_configuration", Bucket="new", LifecycleConfiguration={"Rules": RULES})
    await moving.put("versions", b"4")
    await moving.put("held", b"4")
    done = await moving.move(delete=True)
    assert (done.copied, done.kept_local, done.removed) == (0, 2, 0)
    assert await moving.differences() == 3


async def test_versions_deleted_at_the_source_are_removed_on_request(moving):
    await moving.move()
    listed = await moving.ask("list_object_versions", Bucket="old", Prefix="versions")
    for version in (listed["Versions"][0], listed["Versions"][2]):
        await moving.ask("delete_object", Bucket="old", Key="versions", VersionId=version["VersionId"])
    assert (await moving.move()).deleted_at_source == 2
    await moving.put("other", b"of another origin", "new")
    assert (await moving.move(delete=True)).removed == 2
    assert await moving.differences() == 1, "the other one is only here"


async def test_a_version_is_found_by_its_old_id(moving):
    """Programs may have saved the old id. MinIO's ids are not numeric, so the test gives an entry such an id."""
    client = moving.world.client
    await moving.move()
    (entry, *_) = (await client.page_history("new/versions", hashes=True)).entries
    await client.store("new/versions", b"3", attributes={**entry.attributes, SOURCE_VERSION_ID: "a-b-c"})
    answer = await moving.ask("get_object", Bucket="new", Key="versions", VersionId="a-b-c")
    assert answer["Body"].read() == b"3"


async def test_reimport_adds_the_metadata_that_release_0_7_0_omitted(moving):
    """Release 0.7.0 copied neither `Expires` nor the modification time that S3 clients see."""
    await moving.put("a", b"x", Expires=datetime(2030, 1, 1, tzinfo=UTC))
    there = await moving.ask("head_object", Bucket="old", Key="a")
    mtime_ns = int(there["LastModified"].timestamp()) * 1_000_000_000
    attributes = {IMPORTED: f"{there['ETag']} a", "content-type": "text/x"}
    await moving.world.client.store("new/a", b"x", mtime_ns=mtime_ns, attributes=attributes)
    await moving.move()
    here = await moving.ask("head_object", Bucket="new", Key="a")
    assert (here["ExpiresString"], here["LastModified"]) == (there["ExpiresString"], there["LastModified"])


async def test_neither_an_import_nor_a_comparison_succeeds_on_a_stale_listing(moving, monkeypatch):
    """The source is a gateway of the same node. It keeps working, because it needs no page of keys for a known user."""
    monkeypatch.setattr("dfs_core.gateway.s3.server.ACCESS_CACHE_TTL_S", 3600.0)
    await moving.move()
    moving.world.changes[KeyPage] = lambda page: replace(page, stale=True)
    for work in (moving.move, moving.differences):
        with pytest.raises(NoMajority):
            await work()


async def test_an_undeleted_object_returns_but_not_one_that_was_deleted_in_the_cluster(moving):
    await moving.move()
    await moving.ask("delete_object", Bucket="new", Key="versions")
    await moving.ask("delete_object", Bucket="old", Key="deleted", VersionId=(await moving.ids("deleted"))[-1])
    assert (await moving.move()).kept_local == 1
    assert await moving.world.client.retrieve("new/deleted") == b"x"
    assert not await moving.is_equal()
    await moving.move(replace=True)
    assert await moving.is_equal()


async def test_locks_of_older_versions_follow_the_source_but_those_of_the_cluster_stay(moving):
    await moving.move()
    older = [{"Key": key, "VersionId": (await moving.ids(key))[0]} for key in ("versions", "deleted")]
    for status in ("ON", "OFF"):
        for version in older:
            await moving.ask("put_object_legal_hold", Bucket="old", **version, LegalHold={"Status": status})
        assert not await moving.is_equal()
        await moving.move()
        assert await moving.is_equal()
    own = {"Key": "versions", "VersionId": (await moving.ids("versions", "new"))[0]}
    await moving.ask("put_object_legal_hold", Bucket="new", **own, LegalHold={"Status": "ON"})
    await moving.ask("delete_object", Bucket="old", **older[0])
    assert (await moving.move(delete=True, replace=True)).removed == 0
    assert (await moving.ask("get_object_legal_hold", Bucket="new", **own))["LegalHold"]["Status"] == "ON"
    assert "new/versions: keeps a retention or legal hold that was set in the cluster" in moving.said


async def test_a_version_has_its_lock_even_if_the_import_gets_no_further(moving, monkeypatch):
    async def never_sent(*_, **__):
        pass

    await moving.put("large", bytes(100_000), ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=LATER)
    await moving.put("versions", b"", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=LATER)
    monkeypatch.setattr(moving.world.client, "lock", never_sent)
    await moving.move(versions=False)
    assert (await moving.importer(versions=False).compare())[0].different == 0
    await moving.move()  # stores the current version again, after the older ones
    assert len(await moving.ids("versions", "new")) == 4
    assert (await moving.ask("head_object", Bucket="new", Key="versions"))["ObjectLockRetainUntilDate"] == LATER


async def test_a_legal_hold_of_the_cluster_is_named_if_its_version_is_stored_again(moving):
    await moving.move(versions=False)
    await moving.ask("put_object_legal_hold", Bucket="new", Key="versions", LegalHold={"Status": "ON"})
    await moving.move()  # inserts the older versions
    assert (await moving.ask("get_object_legal_hold", Bucket="new", Key="versions"))["LegalHold"]["Status"] == "ON"
    assert "new/versions: keeps a retention or legal hold that was set in the cluster" in moving.said


async def test_older_versions_are_inserted_without_copying_the_current_one_again(moving):
    """The copy of a version that is locked in compliance mode has to stay, which does not make `--verify` fail."""
    await moving.put("versions", b"4", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=LATER)
    await moving.move(versions=False)
    assert (await moving.move()).copied == 5
    assert await moving.world.client.retrieve("new/versions") == b"4"
    assert len(await moving.ids("versions", "new")) == 5 and len(await moving.ids("held", "new")) == 1
    assert await moving.differences() == 0
    assert "versions that are locked in compliance mode" in moving.said[-1]


async def test_a_version_that_was_restored_in_the_cluster_is_a_local_change(moving):
    await moving.move()
    await moving.world.client.restore("new/versions", int((await moving.ids("versions", "new"))[0]))
    for versions in (True, False):
        assert (await moving.move(delete=True, versions=versions)).kept_local == 1
        assert await moving.world.client.retrieve("new/versions") == b"1"


async def test_delete_removes_only_what_this_source_stored_under_any_address(moving):
    await moving.ask("create_bucket", Bucket="other")
    await moving.put("of another bucket", b"x", "other")
    await moving.move(source="other")
    await moving.move(confirm=True)
    await moving.ask("delete_object", Bucket="old", Key="versions", VersionId=(await moving.ids("versions"))[0])
    moving.use_another_address()
    assert (await moving.move(delete=True, replace=True)).removed == 1
    assert await moving.world.client.retrieve("new/of another bucket") == b"x"


async def test_an_object_that_delete_removed_is_imported_when_it_returns(moving):
    await moving.move(versions=False)
    await moving.ask("delete_object", Bucket="old", Key="versions")
    assert (await moving.move(versions=False, delete=True)).removed == 1
    await moving.put("versions", b"is back")
    assert (await moving.move(versions=False)).copied == 1


@pytest.mark.parametrize("versions", [False, True])
async def test_a_listed_object_that_is_not_returned_is_named(moving, monkeypatch, versions):
    await moving.put("imported", b"x")
    await moving.move(versions=versions)
    for key in ("new", "racing"):
        await moving.put(key, b"x")
    head, (racing,) = SourceBucket.head, await moving.ids("racing")

    async def missing(self, found):
        if found.key == "racing":
            await moving.ask("delete_object", Bucket="old", Key="racing", VersionId=racing)
        return await head(self, found._replace(key="other") if found.key in ("imported", "new") else found)

    monkeypatch.setattr(SourceBucket, "head", missing)
    assert (await moving.move(versions=versions, delete=True)).failed == 2
    assert (await moving.importer(versions=versions).compare())[0].failed == 2
    assert {line.split(":")[0] for line in moving.said if "does not return it" in line} == {"new/imported", "new/new"}
    assert "new/racing: was deleted at the source during the import" in moving.said
    assert await moving.contents("imported") == [b"x"]


async def test_an_object_with_a_customer_key_is_named_and_does_not_make_verify_fail(moving, monkeypatch):
    """The message is that of MinIO and Amazon. The version before the unreadable one must not become current."""
    error = "<Error><Code>InvalidRequest</Code><Message>The object was stored using a form of Server Side Encryption."
    head = SourceBucket.head

    async def refuse(self, found):
        encrypted = found.key == "versions" and found.is_latest
        return Response(400, {}, f"{error}</Message></Error>".encode()) if encrypted else await head(self, found)

    monkeypatch.setattr(SourceBucket, "head", refuse)
    assert not (await moving.move()).has_errors
    assert moving.said[0].startswith("new: 1 object cannot be imported, such as versions: encrypted")
    with pytest.raises(KeyNotFound):
        await moving.world.client.retrieve("new/versions")
    assert await moving.differences() == 0


@pytest.mark.parametrize("versions", [True, False])
async def test_removing_most_of_a_bucket_needs_a_confirmation_each_time(moving, versions):
    await moving.ask("create_bucket", Bucket="arch")
    await moving.ask("put_bucket_versioning", Bucket="arch", VersioningConfiguration={"Status": "Enabled"})
    options = {"source": "arch", "versions": versions, "delete": True}
    await moving.put("a", b"x", "arch")
    await moving.move(**options)
    for gone, new in (("a", "b"), ("bb", "c")):
        await moving.ask("delete_object", Bucket="arch", Key=gone, VersionId=(await moving.ids(gone, "arch"))[0])
        await moving.put(new, b"x", "arch")
        done = await moving.move(**options)
        assert (done.unconfirmed, done.removed, done.copied) == (1, 0, 1)
        assert await moving.world.client.retrieve(f"new/{gone}") == b"x"
        await moving.ask("delete_object", Bucket="arch", Key=new, VersionId=(await moving.ids(new, "arch"))[0])
        await moving.put(new * 2, b"x", "arch")
        assert (await moving.move(confirm=True, **options)).removed == 2


async def test_a_restriction_of_the_default_cors_rule_is_no_difference(moving, monkeypatch):
    async def allows_any_origin(bucket):
        return True

    monkeypatch.setattr(moving.service, "allows_any_origin", allows_any_origin)
    await moving.move()
    assert any("'mc cors' can restrict this" in line for line in moving.said)
    rules = [{"AllowedOrigins": ["https://example.org"], "AllowedMethods": ["GET"]}]
    await moving.ask("put_bucket_cors", Bucket="new", CORSConfiguration={"CORSRules": rules})
    await moving.move(replace=True)
    assert (await moving.ask("get_bucket_cors", Bucket="new"))["CORSRules"] == rules
    assert await moving.differences() == 0


async def test_a_null_delete_marker_is_found_by_its_old_id(moving):
    await moving.ask("create_bucket", Bucket="paused")
    for status in ("Enabled", "Suspended"):
        await moving.ask("put_bucket_versioning", Bucket="paused", VersioningConfiguration={"Status": status})
        await moving.put("a", status.encode(), "paused")
    await moving.ask("delete_object", Bucket="paused", Key="a")
    await moving.move(source="paused")
    with pytest.raises(ClientError, match="MethodNotAllowed"):
        await moving.ask("get_object", Bucket="new", Key="a", VersionId="null")
    assert not (await moving.importer("paused").compare())[0].different
    await NullMarkers(moving.world.client).write("new/a", 0)  # as after an import by an older release
    assert (await moving.importer("paused").compare())[0].different == 1
    await moving.move(source="paused")
    for bucket in ("paused", "new"):
        with pytest.raises(ClientError, match="MethodNotAllowed"):
            await moving.ask("get_object", Bucket=bucket, Key="a", VersionId="null")
        assert (await moving.ask("delete_object", Bucket=bucket, Key="a", VersionId="null"))["DeleteMarker"]
        assert await moving.world.client.retrieve(f"{bucket}/a") == b"Enabled"


async def test_a_comparison_says_how_to_remove_a_replaced_version(moving):
    await moving.move()
    await moving.put("versions", b"own", "new")
    assert await moving.differences() == 1 and "--replace" in moving.said[-1]
    await moving.move(replace=True)
    assert await moving.differences() == 1
    (version,) = re.findall(r"version id (\d+)", moving.said[-1])
    await moving.ask("delete_object", Bucket="new", Key="versions", VersionId=version)
    assert await moving.differences() == 0


async def test_an_import_without_versions_says_what_it_leaves_out(moving):
    await moving.move(versions=False)
    advice = "new: left out 4 older versions or delete markers of the source: add --versions to include all versions"
    assert advice in moving.said


async def delete_at_source(moving, key):
    """Delete all versions of a key permanently."""
    for version_id in await moving.ids(key):
        await moving.ask("delete_object", Bucket="old", Key=key, VersionId=version_id)


async def assert_stays_deleted(moving, key, version_count):
    """Check that imports with --delete hide a key below one delete marker, and keep `version_count` versions."""
    for _ in range(2):
        await moving.move(delete=True)
        with pytest.raises(KeyNotFound):
            await moving.world.client.retrieve(f"new/{key}")
        assert len(await moving.ids(key, "new")) == version_count + 1


async def test_delete_does_not_make_an_overwritten_file_of_the_cluster_current_again(moving):
    await moving.move()
    await moving.put("page", b"own", "new")
    await moving.put("page", b"imported")
    await moving.move(replace=True)
    await delete_at_source(moving, "page")
    await assert_stays_deleted(moving, "page", version_count=1)


async def test_delete_hides_a_version_that_is_locked_in_compliance_mode(moving):
    await moving.put("page", b"x")
    await moving.move()
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": LATER}
    await moving.ask("put_object_retention", Bucket="new", Key="page", Retention=retention)
    assert await moving.differences() == 0
    assert "a retention that is weaker than the one in the cluster" in moving.said[-1]
    await delete_at_source(moving, "page")
    await assert_stays_deleted(moving, "page", version_count=1)


async def test_a_delete_marker_of_the_cluster_outlasts_its_object_until_replace_is_given(moving):
    await moving.put("page", b"x")
    await moving.move()
    await moving.ask("delete_object", Bucket="new", Key="page")
    await delete_at_source(moving, "page")
    assert (await moving.move(delete=True)).removed == 1
    assert "with a delete marker from the cluster" in moving.said[-1]
    await moving.move(delete=True, replace=True)
    assert await moving.is_equal()


async def test_a_longer_retention_of_the_cluster_stays_and_is_a_difference(moving):
    await moving.move()
    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": LATER}
    await moving.ask("put_object_retention", Bucket="new", Key="versions", Retention=retention)
    await moving.move(replace=True)
    assert "new/versions: keeps a retention or legal hold that was set in the cluster" in moving.said
    assert await moving.differences() == 1


async def test_an_object_of_another_source_is_not_overwritten(moving):
    await moving.ask("create_bucket", Bucket="other")
    await moving.put("versions", b"of another bucket", "other")
    await moving.move(source="other")
    await moving.move(confirm=True)
    assert "new/versions: was imported from another source, so it is skipped" in moving.said
    assert await moving.contents("versions") == [b"of another bucket"]


async def test_object_lock_and_versioning_of_the_cluster_are_named_if_the_source_has_neither(moving):
    await moving.ask("create_bucket", Bucket="plain")
    await moving.ask("create_bucket", Bucket="locked", ObjectLockEnabledForBucket=True)
    await moving.ask("create_bucket", Bucket="versioned")
    await moving.ask("put_bucket_versioning", Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    for folder, setting in (("locked", "object lock"), ("versioned", "versioning")):
        await moving.move(source="plain", folder=folder)
        assert any(line.startswith(f"{folder}: cannot be imported: the absence of {setting}") for line in moving.said)
        assert (await moving.ask("get_bucket_versioning", Bucket=folder))["Status"] == "Enabled"


async def test_a_restored_version_that_release_0_7_0_imported_is_a_local_change(moving):
    client = moving.world.client
    first = await client.store("new/versions", b"1", attributes={IMPORTED: '"etag" versions'})
    await client.store("new/versions", b"own")
    await client.restore("new/versions", first.version)
    assert (await moving.move(versions=False)).kept_local == 1
    assert await client.retrieve("new/versions") == b"1"


async def test_a_prefix_without_objects_is_an_error_unless_it_was_imported_before(moving):
    await moving.put("logs/a", b"x")
    source = SourceBucket(moving.service, "old", "logs/")
    await BucketImport(moving.world.client, source, "new", moving.said.append).run()
    await moving.ask("delete_object", Bucket="old", Key="logs/a")
    await BucketImport(moving.world.client, source, "new", moving.said.append).run()
    assert "new: the source has no object below s3://old/logs/" in moving.said
    with pytest.raises(DfsError, match="check the prefix"):
        await BucketImport(moving.world.client, source, "elsewhere", moving.said.append).run()
