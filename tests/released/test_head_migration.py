"""The catalog keeps the format of 0.11.0 while any node runs that release, and what 0.12.0 has migrated opens whole."""

import json
import os

import pytest

from dfs_core.catalog.query import HEAD_ROWID_VERSIONS_MIN
from dfs_core.local import LocalCluster
from tests.support.cli import Cli
from tests.support.waiting import eventually, eventually_sync

from ..process.helpers import clients_of
from .archives import node_running, unpacked
from .make_disks import CARD, DOWNLOADS, HOME_MARK, PACKED, dashboard_transfers, replace_path
from .make_migrated import has_rowid
from .program import RELEASES, program
from .test_disks_and_jobs import hashes_in, stored_hashes

FILES = {f"{number}": b"%d" % number for number in range(HEAD_ROWID_VERSIONS_MIN)}


@pytest.mark.parametrize("release", ["0.11.0"])
def test_the_catalog_is_migrated_only_after_the_last_node_is_upgraded(tmp_path, release):
    new = Cli(tmp_path)
    old = Cli(tmp_path, {"PYTHONPATH": str(program(RELEASES[release])), "PYTHONSAFEPATH": "1"})
    full, vault, files, sheet = (tmp_path / name for name in ("full", "vault", "files", "sheet.txt"))
    anywhere = ("--listen", "127.0.0.1:0", "--capacity", "1G")
    files.mkdir()
    for name, content in FILES.items():
        (files / name).write_bytes(content)

    new.ok("init", "--data-dir", full, *anywhere)
    with node_running(new, full) as first:
        new.ok("recovery", "export", sheet, "--data-dir", full)
        invitation = json.loads(new.ok("invite", "--role", "vault", "--json", "--data-dir", full))["line"]
        old.ok("join", invitation, "--data-dir", vault, *anywhere)
        with node_running(old, vault, first["listen"]):
            eventually_sync(lambda: b"up" in new.ok("peers", "--data-dir", full).split())
            new.ok("store", "-r", files, "--data-dir", full)
            new.ok("recovery", "snapshot", "--data-dir", full)
            expected = f"can restore {len(FILES):,} files".encode()
            eventually_sync(lambda: expected in new.run("recovery", "drill", sheet, "--data-dir", full).stdout)
    restored, back = tmp_path / "restored", tmp_path / "back"
    old.ok("recovery", "restore", sheet, "--from", vault, "--yes", "--data-dir", restored, *anywhere)
    with node_running(old, restored):
        old.ok("retrieve", "-r", "files", "-o", back, "--data-dir", restored)
    assert {path.name: path.read_bytes() for path in back.iterdir()} == FILES
    with node_running(old, full):
        assert old.ok("cat", "files/7", "--data-dir", full) == b"7"

    with node_running(new, full) as first, node_running(new, vault, first["listen"]):
        eventually_sync(lambda: has_rowid(full))
    assert b"written by a newer dfs" in old.run("node", "--data-dir", full).stderr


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
