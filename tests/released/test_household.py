"""The current version carries on with the quota, links and alerts that release 0.14.0 left (`make_household.py`)."""

import json
import ssl
import tarfile

import aiohttp
import pytest

from dfs_core.client import Client, QuotaExceeded
from dfs_core.tls.certificate_authority import fingerprint_of
from tests.support.cli import Cli
from tests.support.drive import Visitor, opened, serving
from tests.support.waiting import eventually, eventually_sync

from .archives import HERE, node_running
from .make_household import BACKUP, DISMISSED, FILES, HOST, MAIL_FILE, PAUSED, QUOTA_BYTES, RECEIVERS, SHARED, receiving
from .program import extract

pytestmark = pytest.mark.xdist_group("household")  # the receivers have a fixed port


@pytest.fixture
def cli(tmp_path):
    """The command line, with the unpacked archive as its home directory."""
    with tarfile.open(HERE / "household.tar.xz") as archive:
        extract(archive, tmp_path)
    home = tmp_path.resolve() / "household"
    return Cli(home, {"DFS_MDNS": "off", "DFS_DATA_DIR": str(home / "node")})


@pytest.fixture
def accepted():
    with receiving() as accepted:
        yield accepted


@pytest.fixture
async def client(cli, accepted):
    with node_running(cli, cli.home / "node") as ready:
        async with Client.connect(ready["control"]) as client:
            await eventually(client.status, lambda status: status.leader)
            yield client


async def test_the_quota_and_the_owners_choices_hold(client):
    assert [(each.path, each.quota_bytes, each.used_bytes) for each in await client.quotas()] == [
        ("family", QUOTA_BYTES, len(FILES[SHARED]))
    ]
    with pytest.raises(QuotaExceeded):
        await client.store("family/too much", bytes(QUOTA_BYTES))
    assert await client.dismissed_suggestions() == [DISMISSED]
    assert [(each.key, each.overdue) for each in await client.expected_backups()] == [(BACKUP, True)]


async def test_one_link_opens_and_the_paused_one_resumes_with_its_file(cli, client):
    links = json.loads((cli.home / "links.json").read_text())
    assert {each.path: each.paused for each in await client.list_links()} == {SHARED: False, PAUSED: True}
    await client.restore(PAUSED)
    async with serving(client) as url, aiohttp.ClientSession() as http:
        for path, content in FILES.items():
            guest = await opened(links[path], Visitor(http, url))
            assert (await guest("GET", path.rpartition("/")[2])).body == content


async def test_a_device_that_has_installed_the_authority_reaches_the_drive(cli, client):
    (node,) = await eventually(client.peers, lambda nodes: nodes[0].drives)
    port = node.drives[0].url.rpartition(":")[2]
    trust = ssl.create_default_context(cafile=cli.home / "installed.crt")
    async with (
        aiohttp.ClientSession() as http,
        http.get(f"https://127.0.0.1:{port}/", ssl=trust, server_hostname=HOST) as page,
    ):
        assert page.status == 200


async def test_a_shared_address_takes_over_the_installed_authority(cli, client):
    await eventually(client.peers, lambda nodes: nodes[0].drives)
    shared = await client.set_shared_address("192.0.2.100", HOST)
    assert shared.authority_for(HOST).fingerprint == fingerprint_of((cli.home / "installed.crt").read_bytes())


async def test_each_receiver_learns_that_the_backup_has_arrived(cli, client, accepted):
    assert sorted(each.kind for each in (await client.alerts()).receivers) == sorted(RECEIVERS)
    cli.ok("recovery", "confirm")  # a message is good only if nothing is wrong
    await client.store(BACKUP, b"done")
    await client.expect_backup(BACKUP, 86_400)
    eventually_sync(lambda: any(json.loads(each)["good"] for each in accepted["webhook"]))
    assert BACKUP in json.loads(accepted["webhook"][-1])["text"]
    lines = [line for each in accepted["webhook"] for line in json.loads(each)["text"].splitlines() if BACKUP in line]
    assert all("resolved" in line or "still wrong" in line for line in lines), "the open alert was sent again"
    eventually_sync(lambda: BACKUP in "".join(accepted["ntfy"]))
    mail = cli.home / MAIL_FILE
    eventually_sync(lambda: mail.exists() and BACKUP in mail.read_text())
