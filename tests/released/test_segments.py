"""The current version carries on with the sheet, the vault and the recovery of 0.16.0 (`make_segments.py`)."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
from contextlib import ExitStack
from datetime import datetime

import pytest

from dfs_core import reader
from dfs_core.client import SyncClient
from dfs_core.reader import read_dfs
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync
from tests.unit.reader.stored_cluster import files_in

from .archives import HERE, node_running
from .make_segments import BEFORE_THE_LOSS, FILES, IN_BASE, MISSED, STEPS, add_restore_point, started, store
from .program import extract

ANYWHERE = ("--listen", "127.0.0.1:0", "--capacity", "1G")
LAST_BEFORE_THE_LOSS = 3  # its position among the snapshots on the vault


@pytest.fixture
def cli(tmp_path):
    """The command line, with the unpacked archive as its home directory."""
    with tarfile.open(HERE / "segments.tar.xz") as archive:
        extract(archive, tmp_path)
    home = tmp_path.resolve() / "segments"
    return Cli(home, {"DFS_MDNS": "off", "DFS_DATA_DIR": str(home / "node"), "DFS_LISTEN": "127.0.0.1:0"})


def wait_for_vault(client):
    eventually_sync(lambda: [each.liveness for each in client.peers() if each.role == "vault"] == ["up"])


def assert_has_files_and_history(client, files):
    eventually_sync(client.status, lambda status: status.leader)
    assert {entry.key: client.retrieve(entry.key) for entry in client.keys("")} == files
    for key in ("notes/edited", "notes/removed"):
        *_, first = client.history(key)
        assert client.retrieve(key, version=first.version) == IN_BASE[key]


def test_the_reader_gets_the_files_of_both_chains_from_the_vault(cli, capsys):
    source = [str(cli.home / "vault"), "--sheet", str(cli.home / "sheet.txt")]
    assert read_dfs.main([*source, "--to", str(cli.home / "newest")]) == 0
    assert files_in(cli.home / "newest") == FILES
    capsys.readouterr()
    assert read_dfs.main([*source, "--snapshots"]) == 0
    choice = capsys.readouterr().out.splitlines()[LAST_BEFORE_THE_LOSS].split()[0]
    assert read_dfs.main([*source, "--snapshot", choice, "--to", str(cli.home / "earlier")]) == 0
    assert files_in(cli.home / "earlier") == BEFORE_THE_LOSS | MISSED


def test_recovery_files_gets_the_files_of_both_chains_from_the_vault(cli):
    command = ("recovery", "files", cli.home / "sheet.txt", "--from", cli.home / "vault")
    listed = [json.loads(line) for line in cli.ok(*command, "--json").splitlines()]
    for position, files in {LAST_BEFORE_THE_LOSS: BEFORE_THE_LOSS | MISSED, -1: FILES}.items():
        at = datetime.fromtimestamp(listed[position]["since_ms"] / 1000 + 1).isoformat(" ", "seconds")
        back = cli.home / f"back{position}"
        cli.ok(*command, "--at", at, "--to", back)
        assert files_in(back) == files


def test_the_vault_restores_the_cluster(cli):
    shutil.rmtree(cli.home / "node")
    sheet = cli.home / "sheet.txt"
    with node_running(cli, cli.home / "vault") as vault:
        cli.ok("recovery", "restore", sheet, "--from", vault["listen"], "--yes", *ANYWHERE)
        with node_running(cli, cli.home / "node") as ready, SyncClient.connect(ready["control"]) as client:
            wait_for_vault(client)
            assert_has_files_and_history(client, FILES)


def test_a_new_segment_extends_the_chain_and_the_reader_of_the_release_reads_it(cli):
    kept_with_the_sheet = shutil.copy(cli.home / "vault" / reader.READER_NAME, cli.home)
    with (
        started(cli, "node") as ready,
        node_running(cli, cli.home / "vault", ready["listen"]),
        SyncClient.connect(ready["control"]) as client,
    ):
        wait_for_vault(client)
        newest = client.snapshots().snapshots[-1]
        client.store("new", b"in a new segment")
        root = add_restore_point(client, cli.home)
    assert newest.taken_at in [each.taken_at for each in root.segments]
    read = [sys.executable, kept_with_the_sheet, "vault", "--sheet", "sheet.txt", "--to", "read"]
    subprocess.run(read, cwd=cli.home, check=True)
    assert files_in(cli.home / "read") == FILES | {"new": b"in a new segment"}


def get_missed_files_as_advised(cli, address):
    """Run the two commands that `health` leads to, and return the files that they write."""
    health = " ".join(cli.run("health").stdout.decode().split())
    remedy = re.search(r"'dfs-core (recovery files .*?)'", health)[1]
    remedy = remedy.replace("SHEET", "sheet.txt").replace("NODE", address)
    write = cli.ok(*shlex.split(remedy), cwd=cli.home).decode().splitlines()[-1]
    cli.ok(*shlex.split(write)[1:], cwd=cli.home)
    return files_in(cli.home / "back")


def test_the_node_is_whole_and_its_recovery_can_be_finished(cli):
    def open_steps() -> set[str]:
        return {each.kind for each in client.health().problems} & STEPS

    with node_running(cli, cli.home / "node") as ready, SyncClient.connect(ready["control"]) as client:
        assert_has_files_and_history(client, FILES)
        cli.ok("recovery", "check", cli.home / "sheet.txt")
        eventually_sync(open_steps, lambda found: found == STEPS)
        missing = {each.key: each.state for each in client.missing_files().files}
        assert missing == dict.fromkeys(MISSED, "recoverable"), "the node knows that without the vault"

        with node_running(cli, cli.home / "vault", ready["listen"]), ExitStack() as others:
            wait_for_vault(client)
            assert get_missed_files_as_advised(cli, ready["listen"]) == MISSED
            store(client, MISSED)
            eventually_sync(open_steps, lambda found: found == STEPS - {"files_abandoned"})
            for name in ("second", "third"):
                cli.ok("join", client.invite().line, "--data-dir", cli.home / name, "--zone", name, *ANYWHERE)
                others.enter_context(node_running(cli, cli.home / name))
            cli.ok("dismiss", "lost_machines")
            cli.ok("dismiss", "lost_changes")
            cli.ok("recovery", "lift")
            eventually_sync(open_steps, lambda found: not found)
            eventually_sync(client.health, lambda health: health.state == "HEALTHY")
            add_restore_point(client, cli.home)
            assert b"can restore 8 files" in cli.ok("recovery", "drill", cli.home / "sheet.txt", "--all")
