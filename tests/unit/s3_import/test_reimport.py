"""Import a bucket with versions, locks and settings twice, with changes on both sides in between."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import aiohttp
import boto3
import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer
from botocore.config import Config
from msgspec.structs import replace

from dfs_core.client import KeyPage, NoMajority
from dfs_core.gateway.key_mapping import IMPORTED, SOURCE_VERSION_ID
from dfs_core.gateway.server import S3Gateway
from dfs_core.s3_import.bucket import BucketImport
from dfs_core.s3_import.source import Credentials, SourceBucket, SourceService
from tests.support.buckets import settings, versions

RULES = [{"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 3}}]


class Moving:
    """An import whose source is an S3 gateway of the same cluster."""

    def __init__(self, world, service, s3):
        self.world, self._service, self._s3 = world, service, s3
        self.said: list[str] = []

    async def ask(self, name, **arguments):
        return await asyncio.to_thread(getattr(self._s3, name), **arguments)

    async def put(self, key, body, bucket="old", **more):
        await self.ask("put_object", Bucket=bucket, Key=key, Body=body, **more)

    def _move(self, **options: bool) -> BucketImport:
        there = SourceBucket(self._service, "old")
        return BucketImport(self.world.client, there, "new", self.said.append, versions=True, **options)

    async def move(self, **options):
        return (await self._move(**options).run())[0]

    async def differences(self) -> int:
        return (await self._move().compare())[0].different

    async def is_equal(self) -> bool:
        """Return whether both buckets look equal to S3 clients, and check that `--verify` agrees."""
        found = [
            (await asyncio.to_thread(versions, self._s3, name), await asyncio.to_thread(settings, self._s3, name))
            for name in ("old", "new")
        ]
        assert (found[0] == found[1]) == (await self.differences() == 0)
        return found[0] == found[1]


@pytest_asyncio.fixture(loop_scope="module")
async def moving(own_world):
    key = await own_world.client.create_access("tests", key_id="program", secret="secret")
    async with RawTestServer(S3Gateway(own_world.client, []).handle) as server, aiohttp.ClientSession() as http:
        url = str(server.make_url("")).rstrip("/")
        s3 = boto3.client(
            "s3",
            endpoint_url=url,
            aws_access_key_id=key.access_key_id,
            aws_secret_access_key=key.secret_access_key,
            region_name="us-east-1",
            config=Config(retries={"total_max_attempts": 1}, s3={"addressing_style": "path"}),
        )
        made = Moving(own_world, SourceService(http, url, Credentials("program", "secret")), s3)
        await made.ask("create_bucket", Bucket="old", ObjectLockEnabledForBucket=True)
        for body in (b"1", b"2", b"3"):
            await made.put("versions", body)
        await made.put("deleted", b"x")
        await made.ask("delete_object", Bucket="old", Key="deleted")
        await made.put("held", b"x", ObjectLockLegalHoldStatus="ON", Tagging="a=1")
        yield made


@pytest.mark.slow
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
    monkeypatch.setattr("dfs_core.gateway.server.ACCESS_CACHE_TTL_S", 3600.0)
    await moving.move()
    moving.world.changes[KeyPage] = lambda page: replace(page, stale=True)
    for work in (moving.move, moving.differences):
        with pytest.raises(NoMajority):
            await work()
