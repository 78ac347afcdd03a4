"""A large catalog of 0.11.0 is migrated after the upgrade, and what 0.12.0 has migrated opens whole."""

import json
import os

import pytest

from dfs_core.local import LocalCluster
from tests.support.cli import Cli
from tests.support.waiting import eventually, eventually_sync

from ..process.helpers import clients_of
from .archives import node_running, unpacked
from .catalogs import common_catalog_state
from .make_disks import CARD, DOWNLOADS, PACKED, dashboard_transfers
from .make_migrated import SMALL, has_rowid
from .old_programs import cli_of, local_cluster, upgrade_at_once
from .recording import HOME_MARK, replace_path, write_files
from .test_disks_and_jobs import hashes_in, stored_hashes


@pytest.mark.needs("history")
def test_the_catalog_of_0_11_is_migrated_on_each_node(tmp_path):
    old, files = cli_of("0.11.0", tmp_path), tmp_path / "files"
    write_files(files, *SMALL)
    with local_cluster(old, 2) as cluster:
        old.ok("store", "-r", files)
        assert not has_rowid(cluster.node("n1").data_dir)
        upgrade_at_once(cluster)
        for node in cluster.nodes():
            eventually_sync(lambda node=node: has_rowid(node.data_dir))
            Cli(tmp_path).ok("get", "-r", "files", "-o", tmp_path / node.name, node=node.name)
            assert hashes_in(tmp_path / node.name) == hashes_in(files)
        common_catalog_state(cluster)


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
