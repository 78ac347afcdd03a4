"""The guide's proxy serves links to the outside, while phones keep the drive's own address and authority."""

import ssl

import aiohttp
import pytest

from dfs_core.client import AccessKey
from tests.process.gateway.conftest import create_access
from tests.process.gateway.test_laptops import serving
from tests.support.drive import Visitor, new_link, opened
from tests.system.browser.proxies import printed, proxy

NODES = 1
PUBLIC_URL = "https://files.example.org"


def session(trust: ssl.SSLContext | bool) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=trust), cookie_jar=aiohttp.DummyCookieJar())


@pytest.mark.needs("nginx", "caddy")
@pytest.mark.parametrize("program", ["caddy", "nginx"])
async def test_a_link_works_through_the_proxy_and_a_phone_without_it(cluster, cli, tmp_path, program):
    folder = f"photos-{program}"
    cli.ok("mkdir", folder)
    key = AccessKey(program, *create_access(cli, program, "--bucket", folder), False, folder)
    with serving(cli, "drive", tmp_path / "authority.crt", "--url", PUBLIC_URL) as drive_url:
        async with (
            proxy(program, printed(program, drive_url), tmp_path) as proxy_url,
            session(ssl.create_default_context(cafile=tmp_path / "authority.crt")) as at_home,
            session(trust=False) as outside,  # the proxy has no public certificate here
        ):
            phone = Visitor(at_home, drive_url, key)
            assert await phone.status("PUT", f"{folder}/beach.jpg", b"sand") == 201
            link = await new_link(phone, f"{folder}/beach.jpg")
            assert link["url"].startswith(f"{PUBLIC_URL}/")

            relative = await opened(link, Visitor(outside, proxy_url))
            assert (await relative("GET", "beach.jpg")).body == b"sand"
