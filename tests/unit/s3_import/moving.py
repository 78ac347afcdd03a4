"""An import whose source is an S3 gateway of the same cluster, from the bucket `old` into the bucket `new`."""

from __future__ import annotations

import asyncio
import json

import aiohttp
import boto3
import pytest_asyncio
from aiohttp.test_utils import RawTestServer
from botocore.config import Config

from dfs_core.gateway.s3 import buckets, public_access
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.s3_import import local_bucket
from dfs_core.s3_import.bucket import BucketImport
from dfs_core.s3_import.source import Credentials, SourceBucket, SourceService
from tests.support.buckets import settings, versions

RULES = [{"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 3}}]


class Moving:
    def __init__(self, world, http, url, s3):
        self.world, self._http, self._url, self._s3 = world, http, url, s3
        self.service = SourceService(http, url, Credentials("program", "secret"))
        self.said: list[str] = []
        self.questions = 0

    def use_another_address(self):
        url = self._url.replace("127.0.0.1", "localhost")
        self.service = SourceService(self._http, url, Credentials("program", "secret"))

    async def is_public(self, path: str) -> bool:
        async with self._http.get(f"{self._url}/{path}") as response:
            return response.status == 200

    async def set_policy(self, bucket: str, *statements: dict[str, object]) -> None:
        """Set a policy. A statement lets everyone read all objects, unless it says otherwise."""
        reads = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
        policy = {"Version": "2012-10-17", "Statement": [reads | each for each in statements or [{}]]}
        await self.ask("put_bucket_policy", Bucket=bucket, Policy=json.dumps(policy))

    async def ids(self, key: str, bucket: str = "old") -> list[str]:
        """Return the ids of a key's versions and delete markers, oldest first."""
        listed = await self.ask("list_object_versions", Bucket=bucket, Prefix=key)
        return sorted(
            (each["VersionId"] for each in listed.get("Versions", []) + listed.get("DeleteMarkers", [])), key=int
        )

    async def contents(self, key: str) -> list[bytes]:
        """Return the content of each version of a key in the bucket `new`, oldest first."""
        history = (await self.world.client.page_history(f"new/{key}")).entries
        return [await self.world.client.retrieve(each.key, version=each.version) for each in reversed(history)]

    async def ask(self, name, **arguments):
        return await asyncio.to_thread(getattr(self._s3, name), **arguments)

    async def put(self, key, body, bucket="old", **more):
        await self.ask("put_object", Bucket=bucket, Key=key, Body=body, **more)

    def importer(self, source: str = "old", folder: str = "new", versions: bool = True, **options) -> BucketImport:
        there = SourceBucket(self.service, source)
        return BucketImport(self.world.client, there, folder, self.said.append, versions=versions, **options)

    async def move(self, confirm: bool = False, **options):
        def answer() -> bool:
            self.questions += 1
            return confirm

        return (await self.importer(**options).run(answer))[0]

    async def differences(self) -> int:
        return (await self.importer().compare())[0].different

    async def is_equal(self) -> bool:
        """Return whether both buckets look equal to S3 clients, and check that `--verify` agrees."""
        found = [
            (await asyncio.to_thread(versions, self._s3, name), await asyncio.to_thread(settings, self._s3, name))
            for name in ("old", "new")
        ]
        assert (found[0] == found[1]) == (await self.differences() == 0)
        return found[0] == found[1]


@pytest_asyncio.fixture(loop_scope="module")
async def moving(own_world, monkeypatch):
    for module in (buckets, public_access, local_bucket):  # the gateway shows a change of settings at once
        monkeypatch.setattr(module, "CACHE_TTL_S", 0.0)
    key = await own_world.client.create_access("tests", key_id="program", secret="secret", all_buckets=True, admin=True)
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
        made = Moving(own_world, http, url, s3)
        await made.ask("create_bucket", Bucket="old", ObjectLockEnabledForBucket=True)
        for body in (b"1", b"2", b"3"):
            await made.put("versions", body)
        await made.put("deleted", b"x")
        await made.ask("delete_object", Bucket="old", Key="deleted")
        await made.put("held", b"x", ObjectLockLegalHoldStatus="ON", Tagging="a=1")
        yield made
