"""The catalog keeps the format of 0.11.0 while any node runs that release, and what 0.12.0 has migrated opens whole."""

import json
import os

import pytest

from dfs_core.local import LocalCluster
from tests.support.cli import Cli
from tests.support.waiting import eventually, eventually_sync

from ..process.helpers import clients_of
from .archives import node_running, unpacked
from .make_disks import CARD, DOWNLOADS, PACKED, dashboard_transfers
from .recording import HOME_MARK, replace_path
from .test_disks_and_jobs import hashes_in, stored_hashes


@pytest.fixture
def old_home(tmp_path, monkeypatch):
    """The home directory of `make_migrated.py`, with paths and attributes as if the release had run in it."""
    home = unpacked("migrated", tmp_path.resolve())
    monkeypatch.setenv("DFS_HOME", str(home))
    replace_path(home, HOME_MARK, bytes(home))
    for name, (_, mode, mtime_ns) in facts_of(home)["attributes"].items():
        (home / name).chmod(mode)
        os.utime(home / name, ns=(mtime_ns, mtime_ns))
    return home


def facts_of(home):
    return json.loads((home / "facts.json").read_text())


async def test_the_node_has_all_files_and_the_dashboard_continues_its_jobs(old_home):
    cluster = LocalCluster(old_home / "local")
    try:
        await cluster.start("n1")
        async with clients_of(cluster) as (client,):
            await eventually(client.status, lambda status: status.leader)
            assert await stored_hashes(client) == facts_of(old_home)["hashes"]

            transfers = await dashboard_transfers(client, old_home)
            download, upload = sorted(transfers.jobs.values(), key=lambda job: job.state.direction)
            await transfers.retrieve_all(download.work, download.row)
            for key, name in DOWNLOADS.items():
                assert (old_home / name).read_bytes() == PACKED[key]
            assert await transfers.store(upload.work, name=upload.row)
            for key in CARD:
                assert await client.retrieve(key) == key.encode()
                assert len([entry async for entry in client.history(key)]) == 1
    finally:
        await cluster.down()


def test_the_vault_alone_restores_all_files(old_home, tmp_path):
    cli, restored, back = Cli(tmp_path), tmp_path / "restored", tmp_path / "back"
    with node_running(cli, old_home / "vault") as vault:
        source = (old_home / "local/recovery-sheet.txt", "--from", vault["listen"])
        cli.ok("recovery", "restore", *source, "--yes", "--data-dir", restored, "--listen", "127.0.0.1:0")
        with node_running(cli, restored):
            eventually_sync(lambda: cli.run("get", "-r", "", "-o", back, "--data-dir", restored).returncode == 0)
    assert hashes_in(back) == facts_of(old_home)["hashes"]
