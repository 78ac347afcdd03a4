"""`dfs-core share`: links of the drive, and with --s3 presigned URLs."""

import time
from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import replace

from dfs_core.client import RunningDrive
from dfs_core.encoding.control_messages import GetStatus
from dfs_core.gateway.s3.signing import SignedRequest, read_claim
from tests.unit.cli.command import printed_commands

FILE = "My Photos #1?/ä b.jpg"
S3, DRIVE = "https://nas:7480", "https://nas:7443"


@pytest.fixture
def serve(own_world):
    """Store FILE, and let the node report these S3 gateways and drives."""

    async def report(*gateways, drives=()):
        await own_world.client.store(FILE, b"x")
        status = await own_world.client.status()
        reported = replace(status.peers[0], gateways=list(gateways), drives=[*map(RunningDrive, drives)])
        own_world.answers[GetStatus] = replace(status, peers=[reported])

    return report


@pytest.mark.parametrize("options", [(), ("--drive",)])
async def test_a_file_gets_a_link_of_the_drive_that_is_listed_and_ended(serve, own_at, own_world, options):
    await serve(S3, drives=[DRIVE])
    url = (await own_at("share", FILE, *options)).out
    (link,) = await own_world.client.list_links()
    assert link.path == FILE and url.startswith(f"{DRIVE}/.{link.id}/#")
    assert (await own_at("access", "revoke", link.id)).code == 0
    assert not await own_world.client.list_links()


@pytest.mark.parametrize("options", [(), ("--endpoint", "https://proxy.example.org")])
async def test_without_a_drive_it_names_the_commands_for_a_drive_and_for_s3(serve, own_at, own_world, options):
    await serve(S3)
    refused = await own_at("share", FILE, "--for", "1h", *options)
    assert (refused.code, refused.out) == (2, "") and not await own_world.client.list_links()
    start_drive, with_s3 = printed_commands(refused)
    assert start_drive == ["serve", "drive"]
    url = (await own_at(*with_s3)).out
    assert url.startswith(options[1] if options else S3) and "X-Amz-Expires=3600&" in url


@pytest.mark.parametrize("endpoint", [S3, "https://NAS:7480/", "http://192.168.1.5:7480", "https://s3.example.org:443"])
async def test_the_endpoint_of_an_s3_gateway_gets_no_link_of_the_drive(serve, own_at, own_world, endpoint):
    await serve(S3, "https://s3.example.org", drives=[DRIVE])
    refused = await own_at("share", FILE, "--endpoint", endpoint)
    assert refused.code == 2 and "serve drive" in refused.err and not await own_world.client.list_links()
    with_drive, with_s3 = printed_commands(refused)
    assert (await own_at(*with_drive)).out.startswith(f"{DRIVE}/.link/")
    assert "X-Amz-Signature" in (await own_at(*with_s3)).out
    assert (await own_at("share", FILE, "--endpoint", "https://files.example.org")).code == 0


async def test_a_presigned_url_is_signed_as_browsers_request_it(serve, own_at, own_world):
    await serve()
    ended = await own_at("share", FILE, "--s3", "--endpoint", "https://S3.example.org:443/")
    parts = urlsplit(ended.out.strip())
    assert (parts.netloc, parts.path) == ("s3.example.org", "/My%20Photos%20%231%3F/%C3%A4%20b.jpg")
    request = SignedRequest("GET", parts.path, parse_qsl(parts.query), {"host": parts.netloc})
    claim = read_claim(request, time.time())
    (listed,) = await own_world.client.list_access()
    key = await own_world.client.find_access(listed.access_key_id)
    claim.check(request, key.secret_access_key)
    assert key.read_only and not ended.err


async def test_a_presigned_url_points_to_a_gateway_that_other_machines_can_reach(serve, own_at):
    async def share(gateways, *options):
        await serve(*gateways)
        return await own_at("share", FILE, "--s3", *options)

    here, anywhere, there = "http://127.0.0.1:1", "https://0.0.0.0:7480", "https://10.0.0.5:7480"
    assert (await share([here, anywhere, there])).out.startswith(f"{there}/My")
    assert "works on this machine only" in (await share([here])).err
    for running in ([here, anywhere], ["https://[::]:7480"]):
        assert "--endpoint https://HOST:7480" in (await share(running)).err
    for wrong in ("s3.example.org", "ftp://a", "https://", "https://a:x", "https://["):
        assert "must be a URL like https://" in (await share([], "--endpoint", wrong)).err
