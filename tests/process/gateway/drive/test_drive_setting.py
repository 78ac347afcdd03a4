"""The drive as a command and as a setting of a real node, alone and beside the S3 gateway."""

import asyncio
import hashlib
import json
import socket
import ssl
from functools import partial
from pathlib import Path
from urllib.parse import quote

import aiohttp
import pytest

from dfs_core.client import Client, ConfigError, InvalidInput, RunningDrive
from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.controller_base import REACTION_S
from dfs_tui.cluster.source import SystemClock
from tests.process.gateway.conftest import stop_endpoint
from tests.support.cli import Cli, draw_base_port
from tests.support.drive import Visitor, opened
from tests.support.pictures import photo
from tests.support.waiting import eventually
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.qr_scanner import scanned


async def drives(client: Client) -> list[RunningDrive]:
    return [drive for peer in await client.peers() for drive in peer.drives]


async def status_of(url: str, **options) -> int:
    async with aiohttp.ClientSession() as session, session.options(url, **options) as response:
        return response.status


async def test_a_client_starts_and_stops_the_drive_of_a_node_without_interrupting_s3(make_cluster, tmp_path):
    port = draw_base_port()
    cluster = await asyncio.to_thread(partial(make_cluster, 1, DFS_S3=f"127.0.0.1:{port}"))
    (node,) = cluster.nodes()
    async with await Client.connect(node.control) as client:
        file = Path(node.data_dir, "node.toml")
        file.write_text(original := file.read_text() + "# a note of the owner\n")
        await eventually(client.peers, lambda peers: bool(peers[0].gateways))
        reader, writer = await asyncio.open_connection("127.0.0.1", port)

        with pytest.raises(InvalidInput):
            await client.set_drive('x"\ns3 = "')
        with pytest.raises(ConfigError, match="another program uses"):
            await client.set_drive(f"127.0.0.1:{port}")
        assert (file.read_text(), (await client.status()).alarms) == (original, [])

        file.write_text(f"{original}hold = ")
        with pytest.raises(ConfigError, match=r"node\.toml, .*at line"):
            await client.set_drive(f"127.0.0.1:{port + 1}")
        await eventually(partial(drives, client), lambda found: not found)
        file.write_bytes(f"# für Anna\n{original}".encode("cp1252"))
        await client.set_drive(f"127.0.0.1:{port + 1}")
        assert file.read_text("cp1252") == f'# für Anna\n{original}drive = "127.0.0.1:{port + 1}"\n'
        await client.set_drive("")
        file.write_text(original)

        drive = await client.set_drive(f"127.0.0.1:{port + 1}")
        assert drive == RunningDrive(f"http://127.0.0.1:{port + 1}", by_node=True)
        assert await client.set_drive(f"127.0.0.1:{port + 1}") == drive
        assert await status_of(drive.url) == 200
        assert file.read_text() == f'{original}drive = "127.0.0.1:{port + 1}"\n'
        writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        assert b"AccessDenied" in await reader.read()
        writer.close()

    await cluster.stop("n1")
    await cluster.start("n1")
    async with await Client.connect(node.control) as client:
        await eventually(partial(drives, client), lambda found: found == [drive])
        await client.set_drive("")
        await eventually(partial(drives, client), lambda found: not found)
        assert file.read_text() == original
        assert (await client.peers())[0].gateways


async def test_a_drive_runs_without_s3_and_keeps_the_authority_that_the_command_has_made(make_cluster, tmp_path):
    cluster, cli, port = await asyncio.to_thread(make_cluster, 1), Cli(tmp_path), draw_base_port()
    (node,) = cluster.nodes()
    process = cli.start("serve", "drive", "--listen", f"127.0.0.1:{port}", "--name", "localhost")
    try:
        ready = json.loads(await asyncio.to_thread(process.stdout.readline))
        assert ready["url"] == f"https://localhost:{port}"
        async with aiohttp.ClientSession() as session, session.get(f"{ready['url']}/.authority.crt", ssl=False) as got:
            authority = await got.text()
        assert hashlib.sha256(ssl.PEM_cert_to_DER_cert(authority)).digest().hex(":").upper() == ready["fingerprint"]
    finally:
        assert "Traceback" not in stop_endpoint(process)

    file = Path(node.data_dir, "node.toml")
    file.write_text(f'{file.read_text()}drive = "127.0.0.1:{port}"\ndrive_names = ["localhost"]\n')
    await cluster.stop("n1")

    async def doctor() -> str:
        return " ".join((await asyncio.to_thread(cli.run, "doctor")).stdout.decode().split())

    with socket.create_server(("127.0.0.1", port)):
        await cluster.start("n1")
        await eventually(doctor, lambda text: "the drive is not running: the setting drive: cannot listen" in text)
    # The drive registers with the node and reports to its supervisor separately, so either may be shown first.
    text = await eventually(doctor, lambda text: f"ok drive {ready['url']} on n1" in text and "not running" not in text)
    assert ready["fingerprint"] in text
    assert await status_of(ready["url"], ssl=ssl.create_default_context(cadata=authority)) == 200


async def test_the_setting_and_the_option_switch_thumbnails_off(make_cluster, tmp_path):
    cluster = await asyncio.to_thread(partial(make_cluster, 1, DFS_DRIVE_THUMBNAILS="off"))
    process = Cli(tmp_path).start("serve", "drive", "--listen", "127.0.0.1:0", "--no-thumbnails")
    try:
        async with await Client.connect(cluster.nodes()[0].control) as client, aiohttp.ClientSession() as http:
            await client.store("family/a.jpg", photo())
            key = await client.create_access("phone", all_buckets=True)
            by_node = await client.set_drive(f"127.0.0.1:{draw_base_port()}")
            by_hand = json.loads(await asyncio.to_thread(process.stdout.readline))
            for url in (by_node.url, by_hand["url"]):
                assert await Visitor(http, url, key).status("GET", "family/a.jpg", query="picture=320") == 415
    finally:
        stop_endpoint(process)


async def test_one_action_of_the_dashboard_starts_the_drive_and_signs_a_device_in(make_cluster):
    cluster, port = await asyncio.to_thread(make_cluster, 1), draw_base_port()
    (node,) = cluster.nodes()
    source, events = attached(SystemClock(), control=str(node.control)), []
    async with dashboard(source=source, clock=SystemClock(), size=(80, 24)) as screen:
        screen.app.bridge.tap = events.append
        await screen.press("7")
        await screen.sees("There are no access keys")
        await screen.press("L")
        await screen.sees("(*) phones and other machines")
        await screen.press("up")
        await screen.sees("(*) only the node's machine")
        await screen.enter(name := "a-name-so-long-that-the-code-needs-24-lines")
        await screen.sees("Type the folders")
        await screen.type("home/anna, family")
        await screen.press("tab")
        await screen.enter(str(port))
        await screen.sees('Not found: "home/anna", "family"')
        await screen.press("enter")
        await screen.sees("secret, shown only now")
        assert f'drive = "127.0.0.1:{port}"' in Path(node.data_dir, "node.toml").read_text()

        await screen.press("l")
        assert scanned(screen.text) == screen.app.clipboard
        url, _, token = screen.app.clipboard.partition("#login=")
        login = {"authorization": f"Bearer {token}", "x-dfs-page": "1"}
        async with aiohttp.request("POST", f"{url}?login", headers=login) as response:
            assert sorted((await response.json())["folders"]) == ["family/", "home/anna/"]
        await screen.press("c")
        secret = screen.app.clipboard
        async with aiohttp.request(
            "PUT", f"{url}home/anna/a".replace("//", f"//{name}:{quote(secret, '')}@")
        ) as response:
            assert response.status == 201
        picture = screen.app.export_screenshot()
        assert secret[:20] not in picture
        assert "▀▀▀" not in picture
        assert secret not in repr(events)
        assert token not in repr(events)

        await screen.press("escape")
        await screen.sees(f"http://127.0.0.1:{port}")
        await screen.press("tab", "delete", "y")
        await screen.sees("No drive or S3 gateway is running.")
        assert "drive" not in Path(node.data_dir, "node.toml").read_text()


async def test_a_link_and_s3_from_the_dashboard_outlast_it_and_a_restart(make_cluster):
    cluster = await asyncio.to_thread(make_cluster, 1)
    port = draw_base_port()
    (node,) = cluster.nodes()
    async with await Client.connect(node.control) as client:
        await client.store("family/a", b"sun")
    events = []

    def opened_dashboard():
        source = attached(SystemClock(), control=str(node.control))
        return dashboard(source=source, clock=SystemClock(), size=(80, 24), folders=True)

    async with opened_dashboard() as screen:
        screen.app.bridge.tap = events.append
        await screen.press("4")
        await screen.sees("family/")
        await screen.press("L", "tab")
        await screen.type(str(port))
        await screen.press("tab")
        await screen.enter(public := f"http://localhost:{port}")
        await screen.sees("The link was copied")
        link = screen.app.clipboard
        assert link.startswith(f"{public}/.link/")
        assert link[-10:] not in screen.app.export_screenshot()
        await screen.press("escape", "7", "B")
        await screen.sees("(*) only programs on the node's machine")
        await screen.enter(str(port))
        await screen.sees("cannot start")
        await screen.enter(str(port + 1), instead=True)
        await screen.sees("S3 is on.")
        assert link.partition("#")[2] not in repr(events)

    await cluster.stop("n1")
    await cluster.start("n1")
    async with await Client.connect(node.control) as client, aiohttp.ClientSession() as http:
        (drive,) = await eventually(partial(drives, client))
        assert (drive.url, drive.public_url) == (f"http://127.0.0.1:{port}", public)
        async with opened_dashboard() as screen:
            await screen.press("7")
            await screen.sees(f"http://127.0.0.1:{port + 1}")
            await screen.press("G", "delete")
            await screen.sees("Stop S3 at")
            await asyncio.sleep(REACTION_S)  # a dialog that opens late ignores keys at first
            await screen.press("y")
            await screen.sees("Stopped S3")
        await eventually(client.peers, lambda peers: not peers[0].gateways)
        assert "s3 =" not in Path(node.data_dir, "node.toml").read_text()
        guest = await opened({"url": link}, Visitor(http, drive.url))
        assert (await guest("GET", "family/a")).body == b"sun"
