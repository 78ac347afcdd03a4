"""Plain HTTP beside HTTPS: it works at the one address that the owner has named, and is explained everywhere else."""

import asyncio
import contextlib
import socket

import aiohttp
import pytest

from dfs_core.client import Client, ConfigError, InvalidInput
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive, serve_s3
from dfs_core.server.config import NodeConfig
from tests.support.certificates import self_signed

pytestmark = pytest.mark.slow
READY = "/minio/health/ready"


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


@contextlib.asynccontextmanager
async def gateway(world, endpoint, serve=serve_s3):
    ready = asyncio.Event()
    async with Client.connect(world.control) as client, running(serve(client, endpoint, lambda _: ready.set())):
        await ready.wait()
        yield


async def get(url, **headers):
    async with aiohttp.ClientSession() as http, http.get(url, headers=headers, ssl=False) as response:
        return response.status, await response.text()


@pytest.mark.parametrize("serve", [serve_s3, serve_drive])
async def test_an_https_port_explains_itself_to_a_plain_request(world, tmp_path, serve):
    port = free_port()
    async with gateway(world, Endpoint("127.0.0.1", port, self_signed(tmp_path)), serve):
        status, text = await get(f"http://127.0.0.1:{port}{READY}")
        assert status == 400 and text.startswith("This port accepts only HTTPS")
        status, text = await get(f"http://127.0.0.1:{port}/bucket", authorization="AWS4-HMAC-SHA256 Credential=a")
        assert status == 400 and "<Message>This port accepts only HTTPS" in text


@pytest.mark.parametrize("is_same_port", [True, False])
async def test_s3_accepts_plain_http_at_the_named_address(world, tmp_path, is_same_port):
    port = free_port()
    plain = port if is_same_port else free_port()
    async with gateway(world, Endpoint("127.0.0.1", port, self_signed(tmp_path), plain=("localhost", plain))):
        assert (await get(f"https://127.0.0.1:{port}{READY}"))[0] == 200
        assert (await get(f"http://127.0.0.1:{plain}{READY}"))[0] == 200
        assert (await get(f"http://127.0.0.1:{port}{READY}"))[0] == (200 if is_same_port else 400)


@pytest.mark.needs("linux")
async def test_https_does_not_wait_for_a_bridge_and_stays_the_rule_at_other_addresses(world, tmp_path, caplog):
    port = free_port()
    async with gateway(world, Endpoint("127.0.0.1", port, self_signed(tmp_path), plain=("198.51.100.77", port))):
        assert (await get(f"https://127.0.0.1:{port}{READY}"))[0] == 200
        assert (await get(f"http://127.0.0.1:{port}{READY}"))[0] == 400
    assert "does not have the address 198.51.100.77" in caplog.text


async def test_a_plain_port_that_is_taken_is_named(world):
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(ConfigError, match=r"in use.* s3_http"):
        async with Client.connect(world.control) as client:
            await serve_s3(client, Endpoint("127.0.0.1", 0, plain=taken.getsockname()), lambda _: None)


@pytest.mark.parametrize("address", ["0.0.0.0:7481", "[::]:7481", "[::ffff:0.0.0.0]:7481", "nas:7481", "7481"])
def test_plain_http_is_never_opened_at_all_addresses(tmp_path, address):
    with pytest.raises(InvalidInput):
        NodeConfig(tmp_path, s3_http=address)
