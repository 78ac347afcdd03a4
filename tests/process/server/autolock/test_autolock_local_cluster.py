"""Without an option that names a node, the commands of autolock act on the whole local cluster."""

import asyncio
import json
from pathlib import Path

import pytest

from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.local import LocalCluster
from dfs_core.local.cluster import SHEET_NAME
from tests.support import manual
from tests.support.cli import Cli

pytestmark = pytest.mark.needs("sqlite3mc", "tmpfs", "linux")

PASSPHRASE = b"correct horse battery"


def directories(cluster: LocalCluster) -> list[str]:
    return [node.data_dir for node in cluster.nodes()]


def encrypted(cluster: LocalCluster) -> list[str]:
    return [path for path in directories(cluster) if read_slots(Path(path))]


def turn_on(cli: Cli, cluster: LocalCluster, *options: str):
    (cli.home / "passphrase").write_bytes(PASSPHRASE)
    secrets = ("--sheet", cluster.root / SHEET_NAME, "--passphrase-file", cli.home / "passphrase")
    done = cli.run("autolock", "on", "--yes", *secrets, *options)
    assert done.returncode == 0, done
    return done


def cut_power(cluster: LocalCluster) -> None:
    asyncio.run(cluster.down())
    for path in map(Path, encrypted(cluster)):
        forget(path, read_slots(path).key_id)


def test_the_sheet_beside_the_nodes_counts_until_it_is_moved(make_cluster, tmp_path):
    cluster, cli = make_cluster(1), Cli(tmp_path)
    sheet = cluster.root / SHEET_NAME
    assert f"{sheet}: move that file off this machine" in turn_on(cli, cluster).stderr.decode()
    shown = cli.ok("autolock", "status").decode()
    assert str(sheet) in shown and "None, alone" not in shown
    assert json.loads(cli.ok("autolock", "status", "--json"))["exposure"]["sheet_file"] == str(sheet)
    sheet.rename(tmp_path / "elsewhere")
    assert b"None, alone or together" in cli.ok("autolock", "status")
    assert SHEET_NAME.encode() not in cli.run("local", "up").stderr


def test_on_and_off_change_and_name_every_node_unless_one_is_named(make_cluster, tmp_path):
    cluster, cli = make_cluster(2), Cli(tmp_path)
    first, second = directories(cluster)
    turn_on(cli, cluster, "--data-dir", second)
    assert encrypted(cluster) == [second]
    said = turn_on(cli, cluster).stdout.decode()
    assert encrypted(cluster) == [first, second] and first in said and second in said
    cli.ok("local", "add")
    asyncio.run(cluster.stop("n2"))
    assert len(encrypted(cluster)) == 3
    printed = [json.loads(line) for line in cli.ok("autolock", "off", "--yes", "--json").splitlines()]
    assert printed == [{"data_dir": path, "autolock": False, "changed": True} for path in directories(cluster)]
    assert not encrypted(cluster)


@pytest.mark.parametrize("runs", [True, False], ids=["running", "stopped"])
def test_locked_nodes_are_called_locked_and_one_command_unlocks_them(make_cluster, tmp_path, runs):
    cluster, cli = make_cluster(2), Cli(tmp_path)
    turn_on(cli, cluster)
    cut_power(cluster)
    if runs:
        assert cli.run("local", "up").returncode == 18
        assert [line.split()[1] for line in cli.ok("local", "status").splitlines()[1:]] == [b"locked"] * 2
        listed = map(json.loads, cli.ok("local", "status", "--json").splitlines())
        assert [(node["state"], node["locked"]) for node in listed] == [("starting", True)] * 2
    refused = cli.run("autolock", "off", "--yes")
    assert refused.returncode == 18 and b"dfs-core unlock" in refused.stderr, refused
    assert b"passphrase is wrong" in cli.run("unlock", given=b"wrong").stderr
    said = cli.ok("unlock", given=PASSPHRASE).decode()
    assert said.splitlines() == [f"the node in {path} is unlocked" for path in directories(cluster)]
    cli.ok("autolock", "off", "--yes")
    assert not encrypted(cluster)


def test_a_passphrase_unlocks_the_nodes_that_have_it(make_cluster, tmp_path):
    cluster, cli = make_cluster(1), Cli(tmp_path)
    turn_on(cli, cluster)
    cli.ok("local", "add")
    cut_power(cluster)
    first, added = cli.ok("unlock", given=PASSPHRASE).splitlines()
    assert b"is unlocked" in first and b"stays locked" in added
    assert cli.run("autolock", "off", "--yes").returncode == 18
    assert encrypted(cluster) == directories(cluster)
    cli.ok("unlock", "--file", cluster.root / SHEET_NAME)
    assert cli.ok("unlock") == b"no node of the local cluster is locked\n"


def test_the_backup_script_of_the_manual_waits_until_its_node_is_unlocked(make_cluster, tmp_path):
    cluster, cli = make_cluster(1), Cli(tmp_path)
    turn_on(cli, cluster)
    cut_power(cluster)
    assert cli.run("local", "up").returncode == 18
    # The node is unlocked in the first pause, instead of the ten seconds passing.
    script = f"""
        set +e
        export HOME="$PWD"
        echo evening > letter.txt
        sleep() {{ [ $1 != 10 ] || dfs-core unlock --file ../passphrase; }}
        alias notify-send=echo
        ({manual.blocks("home-backup.md", "dfs-backup.sh")}) && dfs-core cat backups/laptop/letter.txt
    """
    with manual.shell_environment(tmp_path) as shell:
        done = manual.run(script, shell | {"DFS_HOME": str(cli.home)}, tmp_path / "user")
    assert done.returncode == 0, done
    assert done.stdout.endswith("is unlocked\nevening\n")
