"""The current version carries on with the shared address, alerts and recovery of 0.15.0 (`make_recovered.py`)."""

import asyncio
import json
import re
import ssl
import subprocess
import tarfile

import aiohttp
import pytest

from dfs_core.client import Client
from dfs_core.local import keepalived
from dfs_core.model.alerts import STILL_WRONG
from dfs_core.tls.certificate_authority import fingerprint_of
from tests.support.cli import Cli
from tests.support.drive import Visitor, opened, serving
from tests.support.waiting import eventually, eventually_sync

from .archives import HERE, node_running
from .make_household import BACKUP, FILES, HOST, PAUSED, SHARED, receiving
from .make_recovered import ADDRESS, CHUNKED, CHUNKED_CONTENT, GC_PAUSED, INTERFACE, STEPS, SUCCESSOR
from .program import extract
from .recording import until_killed

pytestmark = pytest.mark.xdist_group("household")  # the webhook has a fixed port, and keepalived's socket a fixed name

# A problem that the node failed to recognize would end within the delay of a new alert, instead of after a minute.
NODE_WITH_QUICK_ALERTS = """
import runpy
from dfs_core.model import incidents
from dfs_core.server.alerts import service
incidents.RESOLVE_AFTER_S = 2.0
service.SETTLE_S = 2.0
runpy.run_module("dfs_core", run_name="__main__")
"""


@pytest.fixture
def cli(tmp_path):
    """The command line, with the unpacked archive as its home directory."""
    with tarfile.open(HERE / "recovered.tar.xz") as archive:
        extract(archive, tmp_path)
    home = tmp_path.resolve() / "recovered"
    return Cli(home, {"DFS_MDNS": "off", "DFS_DATA_DIR": str(home / "node")})


@pytest.fixture
def webhook():
    with receiving() as accepted:
        yield accepted["webhook"]


@pytest.fixture
async def client(cli, webhook):
    with until_killed(cli, cli.home / "node", NODE_WITH_QUICK_ALERTS) as ready:
        async with Client.connect(ready["control"]) as client:
            await eventually(client.status, lambda status: status.leader)
            yield client


async def test_the_files_are_whole_and_the_paused_link_waits_for_its_owner(cli, client):
    files = {CHUNKED: CHUNKED_CONTENT, SHARED: FILES[SHARED], PAUSED: SUCCESSOR}
    assert {key: await client.retrieve(key) for key in files} == files
    listed = {each.path: each for each in await client.list_links()}
    assert {path: each.paused for path, each in listed.items()} == {SHARED: False, PAUSED: True}
    await client.resume_link(listed[PAUSED].id)
    links = json.loads((cli.home / "links.json").read_text())
    async with serving(client) as url, aiohttp.ClientSession() as http:
        for path in (SHARED, PAUSED):
            guest = await opened(links[path], Visitor(http, url))
            assert (await guest("GET", path.rpartition("/")[2])).body == files[path]


async def test_a_device_that_has_installed_the_authority_reaches_the_shared_address(cli, client):
    shared = await client.shared_address()
    assert (shared.address, shared.name) == (ADDRESS, HOST)
    (node,) = await eventually(client.peers, lambda nodes: any(shared.is_in(each.url) for each in nodes[0].drives))
    port = node.drives[0].url.rpartition(":")[2]
    for host in (ADDRESS, HOST):
        installed = cli.home / f"{host}.crt"
        assert shared.authority_for(host).fingerprint == fingerprint_of(installed.read_bytes())
        trust = ssl.create_default_context(cafile=installed)
        async with (
            aiohttp.ClientSession() as http,
            http.get(f"https://{ADDRESS}:{port}/", ssl=trust, server_hostname=host) as page,
        ):
            assert page.status == 200


@pytest.mark.needs("linux", "curl")
async def test_the_installed_keepalived_gets_its_answers_and_meets_newer_machines(cli, client, monkeypatch):
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(cli.home / "root"))
    plan = keepalived.AddressPlan((await client.status()).cluster, ADDRESS, INTERFACE)
    assert keepalived.has_installed(plan)
    installed = keepalived.config_path().read_text()
    for setting in ("vrrp_mcast_group4", "virtual_router_id", "priority", "advert_int", "weight"):
        line = re.compile(rf"^ +{setting} (\S+)", re.MULTILINE)
        assert line.search(keepalived.config_text(plan))[1] == line.search(installed)[1], setting
    checks = re.findall(r'script "(.*)"', installed)

    async def answers() -> list[bool]:
        return [await asyncio.to_thread(subprocess.call, check.split(), env={}) == 0 for check in checks]

    await eventually(answers, lambda found: found == [True, True])
    await client.unset_shared_address()
    assert await answers() == [False, False]


async def test_the_mute_holds_and_the_open_alert_is_neither_repeated_nor_ended_early(cli, client, webhook):
    def lines_about(subject: str) -> list[str]:
        texts = [json.loads(body)["text"].removeprefix("dfs: ") for body in webhook]
        return [line for text in texts for line in text.splitlines() if subject in line]

    assert [each.kind for each in (await client.alerts()).muted] == ["backup_overdue"]
    await client.expect_backup("last-backup/other", 1)
    eventually_sync(lambda: lines_about("last-backup/other"))
    for subject in (BACKUP, GC_PAUSED):
        lines = lines_about(subject)
        assert lines and all(line.startswith(STILL_WRONG) for line in lines), webhook
    assert not lines_about("resolved") and not lines_about("no longer"), webhook
    (paused,) = [each for each in (await client.health()).problems if each.kind == "gc_paused"]
    assert 0 < paused.since_ms <= (await client.alerts()).sent[0].at_ms  # the alert of the release

    cli.ok("recovery", "lift")
    eventually_sync(lambda: lines_about("resolved (was: nothing is deleted until you have checked your files)"))


async def test_each_step_after_the_recovery_is_open_until_it_is_taken(cli, client):
    async def open_steps() -> set[str]:
        return {each.kind for each in (await client.health()).problems} & STEPS

    await eventually(open_steps, lambda found: found == STEPS)
    assert b"the recovery has removed attic" in cli.run("health").stdout
    cli.ok("dismiss", "lost_machines")
    cli.ok("dismiss", "lost_changes")
    assert await open_steps() == {"nodes_not_replaced", "gc_paused"}
    invitation = json.loads(cli.ok("invite", "--json"))["line"]
    cli.ok(
        "join",
        invitation,
        "--data-dir",
        cli.home / "new",
        "--listen",
        "127.0.0.1:0",
        "--capacity",
        "1G",
        "--zone",
        "new",
    )
    with node_running(cli, cli.home / "new"):
        await eventually(open_steps, lambda found: found == {"gc_paused"})
        cli.ok("recovery", "lift")
        await eventually(open_steps, lambda found: not found)
        await eventually(client.health, lambda health: health.state == "HEALTHY")
