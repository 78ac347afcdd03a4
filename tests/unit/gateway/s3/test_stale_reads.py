"""A gateway whose node reaches no leader presents nothing as current."""

import re
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp.test_utils import RawTestServer

from dfs_core.client import Client, InvalidInput, NoMajority
from dfs_core.encoding.control_messages import ListLevel
from dfs_core.gateway.s3 import buckets, server
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.gateway.share_links import link_to
from dfs_core.server.config import NodeConfig
from tests.support.rights_model import signed

VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
ORIGIN = {"origin": "https://example.org", "access-control-request-method": "GET"}


@asynccontextmanager
async def gateway(world, **options):
    """Yield a function that sends a request, and returns the status, the stale mark and the body of its response."""
    key = await world.client.create_access("owner", all_buckets=True, admin=True)
    async with (
        Client.connect(world.control) as client,
        RawTestServer(S3Gateway(client, **options).handle) as listening,
        aiohttp.ClientSession() as http,
    ):
        await client.gather()

        async def send(method, target, body=b"", headers=None, by=key.access_key_id):
            sent = signed(method, target, body, {"host": "localhost", **(headers or {})}, by, key.secret_access_key)
            async with http.request(method, listening.make_url(target), data=body, headers=sent) as got:
                return got.status, got.headers.get("x-dfs-stale"), await got.read()

        for request in (("/box",), ("/box?versioning", VERSIONED), ("/box/a", b"Monday")):
            assert (await send("PUT", *request))[0] == 200
        yield send


@pytest.fixture
def expired_caches(monkeypatch):
    monkeypatch.setattr(buckets, "CACHE_TTL_S", 0.0)
    monkeypatch.setattr(server, "ACCESS_CACHE_TTL_S", 0.0)


async def test_without_a_leader_every_request_gets_a_503_and_changes_nothing(own_world):
    """The access key and the bucket are still cached, so the operation itself must notice."""
    async with gateway(own_world) as send:
        upload = re.search(rb"<UploadId>(\w+)", (await send("POST", "/box/big?uploads"))[2])[1].decode()
        before = (await own_world.client.status()).versions
        reads = ("/", "/box", "/box?versions", "/box?uploads", "/box?versioning", "/box?policy", "/other", "/box/a")
        reads += ("/box/new", "/box/a?tagging", "/box/a?versionId=null", f"/box/big?uploadId={upload}")
        requests = [
            *(("GET", target) for target in reads),
            *(("HEAD", target) for target in ("/box", "/box/a", "/box/new")),
            ("OPTIONS", "/other/a", b"", ORIGIN),
            ("GET", "/minio/health/ready", b"", None, ""),
            ("GET", "/box/a", b"", None, "UNKNOWNKEY"),
            ("PUT", "/box/b", b"", {"x-amz-copy-source": "box/a"}),
            ("PUT", f"/box/big?uploadId={upload}&partNumber=1", b"", {"x-amz-copy-source": "box/a"}),
            ("PUT", "/box/a", b"x", {"if-none-match": "*"}),
            ("PUT", "/box/a", b"x", {"if-match": '"other"'}),
            ("DELETE", "/box/a", b"", {"if-match": "*"}),
            ("DELETE", "/box/a?versionId=999999"),
            ("DELETE", "/box"),
        ]
        with own_world.without_leader():
            assert [request for request in requests if (await send(*request))[0] != 503] == []
        assert (await own_world.client.status()).versions == before
        assert await send("GET", "/box/a") == (200, None, b"Monday")


async def test_a_refused_read_names_the_option_that_allows_it(own_world):
    async with gateway(own_world) as send:
        with own_world.without_leader():
            assert b"--allow-stale-reads" in (await send("GET", "/box/a"))[2]
            assert b"--allow-stale-reads" not in (await send("DELETE", "/box"))[2]


async def test_a_read_waits_for_a_majority_to_return(own_world, expired_caches):
    async with gateway(own_world) as send:
        with own_world.without_leader() as catch_up:
            catch_up.side_effect = lambda patient=False: patient
            assert await send("GET", "/box/a") == (200, None, b"Monday")
            assert (await send("GET", "/box/new"))[:2] == (404, None)


async def test_an_explicit_version_is_readable_without_a_leader_but_its_absence_is_not(own_world, expired_caches):
    async with gateway(own_world) as send:
        version = (await own_world.client.stat("box/a")).entry.version
        with own_world.without_leader():
            assert await send("GET", f"/box/a?versionId={version}") == (200, "true", b"Monday")
            assert (await send("GET", f"/box/a?versionId={version + 9}"))[0] == 503
            assert (await send("GET", f"/box/a?versionId={version}&legal-hold"))[0] == 503
            assert (await send("PUT", "/box/b", b"x"))[0] == 503  # the access key may have been revoked


async def test_the_option_serves_marked_reads_and_no_writes(own_world):
    async with gateway(own_world, allow_stale_reads=True) as send:
        assert await send("GET", "/box/a") == (200, None, b"Monday")
        with own_world.without_leader():
            assert await send("GET", "/box/a") == (200, "true", b"Monday")
            assert (await send("GET", "/box/new"))[:2] == (404, "true")
            assert (await send("GET", "/box"))[:2] == (200, "true")
            assert (await send("GET", "/minio/health/ready", by=""))[:2] == (200, "true")
            assert (await send("PUT", "/box/b", headers={"x-amz-copy-source": "box/a"}))[0] == 503
    with pytest.raises(InvalidInput, match="s3_stale_reads must be 'on' or 'off'"):
        NodeConfig(own_world.place, s3_stale_reads="yes")


async def test_no_link_is_shared_without_a_leader(world):
    await world.put("a")
    await link_to(world.client, world.key("a"), endpoint="http://127.0.0.1:1")
    with world.without_leader(), pytest.raises(NoMajority):
        await link_to(world.client, world.key("a"), endpoint="http://127.0.0.1:1")


async def test_a_request_that_loses_the_node_is_repeated_once(own_world):
    world = own_world
    async with gateway(world) as send:
        world.answers[ListLevel] = world.lose_link
        assert (await send("GET", "/box?list-type=2"))[0] == 200
        assert not world.answers
        world.requests.clear()
        world.answers[ListLevel] = lambda _: world.link.drop("the node is gone")
        assert (await send("GET", "/box?list-type=2"))[0] == 503
        assert len(world.asked(ListLevel)) == 2
