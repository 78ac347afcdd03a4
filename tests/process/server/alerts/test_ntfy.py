"""A real ntfy server on this machine accepts alerts, with each login that the manual describes."""

import json
import os
import re
import socket
import subprocess
from collections.abc import Iterator
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from dfs_core.model.alerts import signed
from dfs_core.server.alerts.delivery import TEXT_BYTES_MAX, checked_address, send
from tests.support.cli import draw_base_port
from tests.support.programs import ended_well, place_of
from tests.support.waiting import eventually_sync

PASSWORD = "s3cr3t"

ntfy = place_of("ntfy")


@pytest.fixture
def server(ntfy, tmp_path) -> Iterator[tuple[str, str]]:
    """Run a server that only its owner may use. Yield its address, and an access token."""
    port = draw_base_port()
    (tmp_path / "server.yml").write_text(
        f"listen-http: 127.0.0.1:{port}\nauth-file: {tmp_path}/users.db\nauth-default-access: deny-all\n"
    )
    environment = os.environ | {"NTFY_CONFIG_FILE": str(tmp_path / "server.yml"), "NTFY_PASSWORD": PASSWORD}
    with subprocess.Popen([ntfy, "serve"], env=environment) as process:
        try:
            eventually_sync(lambda: accepts_connections(port))
            ended_well([ntfy, "user", "add", "--role=admin", "owner"], environment)
            (token,) = re.findall(r"tk_\w+", ended_well([ntfy, "token", "add", "owner"], environment))
            yield f"127.0.0.1:{port}", token
        finally:
            process.terminate()


def accepts_connections(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


def messages(address: str, token: str) -> list[dict]:
    request = Request(f"http://{address}/home/json?poll=1", headers={"Authorization": f"Bearer {token}"})
    with build_opener(ProxyHandler({})).open(request) as response:
        return [json.loads(line) for line in response]


async def test_ntfy_shows_an_alert_as_it_was_sent(server):
    address, token = server

    async def alert(login: str, text: str, *, is_good: bool) -> str:
        url = checked_address("ntfy", f"http://{login}{address}/home")
        return await send("ntfy", url, text, is_good=is_good, cluster="home")

    title = "Jürgen's *nas* is offline → start it"
    longest = signed([title, "界" * TEXT_BYTES_MAX], "nas", 0, TEXT_BYTES_MAX)
    assert await alert(f"owner:{PASSWORD}@", longest, is_good=False) == ""
    assert await alert(f":{token}@", "nas is back", is_good=True) == ""
    assert "403" in await alert("", "nobody may read this", is_good=True)
    bad, good = messages(address, token)
    assert (bad["title"], bad["message"], bad["priority"]) == (f"dfs: {title}", longest, 4)
    assert (good["title"], good["message"], good["tags"]) == ("dfs: nas is back", "nas is back", ["white_check_mark"])
