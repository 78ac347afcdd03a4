"""The current version carries on with the locked node, link and backup that release 0.13.0 left (`make_locked.py`)."""

import asyncio
import json
import sqlite3
import tarfile
from contextlib import closing

import aiohttp
import pytest

from dfs_core.client import Client, QuotaExceeded
from dfs_core.disk.mounts import mounts_of
from tests.support.cli import Cli
from tests.support.drive import Visitor, opened, serving
from tests.support.waiting import eventually, eventually_sync

from .archives import HERE, node_running
from .make_locked import BACKUP, FILES, KEY_FILE, PASSPHRASE, SYNC_BASE, back_up, write_user_files
from .program import extract
from .recording import sync_base_directory

pytestmark = pytest.mark.needs("sqlite3mc", "tmpfs")


@pytest.fixture
def cli(tmp_path):
    """The command line, with the unpacked archive as its home directory."""
    with tarfile.open(HERE / "locked.tar.xz") as archive:
        extract(archive, tmp_path)
    home = tmp_path.resolve() / "locked"
    (home / "passphrase").write_text(PASSPHRASE)
    (home / "key file").write_bytes(KEY_FILE)
    return Cli(home, {"DFS_MDNS": "off", "DFS_DATA_DIR": str(home / "node")})


@pytest.fixture
def facts(cli):
    return json.loads((cli.home / "facts.json").read_text())


@pytest.fixture
async def client(cli):
    cli.ok("unlock", "--file", cli.home / "sheet")
    with node_running(cli, cli.home / "node") as ready:
        async with Client.connect(ready["control"]) as client:
            await eventually(client.status, lambda status: status.leader)
            yield client


@pytest.mark.parametrize("way", ["sheet", "passphrase", "key file"])
def test_a_locked_directory_opens(cli, way):
    if way == "key file":
        cli.environment["DFS_KEY_FILE"] = str(cli.home / way)
    else:
        cli.ok("unlock", "--file", cli.home / way)
    with node_running(cli, cli.home / "node"):
        eventually_sync(lambda: cli.run("ls").returncode == 0)
        assert {name: cli.ok("cat", name) for name in FILES} == FILES


async def test_the_link_opens_and_the_chunks_stay_in_placement_groups(client, facts):
    assert (await client.layout()).placement_groups
    async with serving(client) as url, aiohttp.ClientSession() as http:
        guest = await opened(facts, Visitor(http, url))
        assert {name: (await guest("GET", name)).body for name in FILES} == FILES


async def test_a_quota_counts_the_files_of_catalog_format_13(client):
    used = sum([entry.size async for entry in client.keys(BACKUP)])
    await client.set_quota(BACKUP, used + 1)
    await client.store(f"{BACKUP}/fits", b"x")
    with pytest.raises(QuotaExceeded):
        await client.store(f"{BACKUP}/too much", b"x")


@pytest.fixture
def user(cli, facts):
    """The directory of the backup, with the sync base as if the release had run there."""
    user = cli.home / "user"
    write_user_files(user)
    sync_base = sync_base_directory(cli.home, facts["cluster"], bytes(user), BACKUP)
    (cli.home / SYNC_BASE).rename(sync_base)
    with closing(sqlite3.connect(sync_base / "agreed.sqlite")) as database, database:
        database.execute("UPDATE mounts SET path = ?", [bytes(mounts_of(user)[0].path)])
    return user


async def test_the_nightly_backup_continues(cli, client, user):
    before = {entry.key: entry.version async for entry in client.keys(BACKUP)}
    (user / "Documents/edited").write_text("another text")
    (user / "Documents/deleted").unlink()

    done = await asyncio.to_thread(back_up, cli, user)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
    after = {entry.key: entry.version async for entry in client.keys(BACKUP)}
    assert {key for key, _ in before.items() ^ after.items()} == {"home/Documents/edited", "home/Documents/deleted"}
    assert await client.retrieve("home/Documents/edited") == b"another text"
    assert "home/Documents/deleted" not in after


async def test_the_first_night_after_the_upgrade_spares_what_the_backup_never_stored(cli, client, user):
    await client.store("home/one/photo.jpg", b"from a phone")
    done = await asyncio.to_thread(back_up, cli, user)
    assert done.returncode == 16, done.stderr
    assert await client.retrieve("home/one/photo.jpg") == b"from a phone"
