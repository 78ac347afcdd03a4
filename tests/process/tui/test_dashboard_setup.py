"""From the practice cluster to a real one, in a terminal of 80 x 24 and on a machine without systemd."""

import asyncio
import fcntl
import json
import socket
from contextlib import suppress

import psutil
import pytest

from dfs_core.client import Client
from dfs_core.local import LocalCluster
from dfs_core.local.state import LOCK_NAME
from dfs_core.sync.service.config import SyncedFolder, daemon_pid, edit_folders
from tests.released.archives import node_running
from tests.support.cli import Cli, draw_base_port
from tests.support.terminal import Terminal
from tests.support.waiting import eventually_sync

PALETTE, ENTER, CLEAR, CTRL_T = "\x10", "\r", "\x15", "\x14"


def nodes_below(directory):
    processes = psutil.process_iter(["cmdline"])
    return [each for each in processes if f" node --data-dir {directory}/" in " ".join(each.info["cmdline"] or ())]


@pytest.fixture
def dashboard(tmp_path):
    """`dashboard(machine)` starts one with its own DFS_HOME. The empty PATH hides systemctl and sudo."""
    terminals = []

    def start(machine, *, practice=True, is_started=True):
        home = tmp_path / machine
        arguments = ["--nodes", "1", "--base-port", str(draw_base_port())] if practice else []
        environment = {"HOME": str(tmp_path), "DFS_HOME": str(home), "PATH": str(tmp_path / "empty")}
        terminals.append(Terminal(arguments, environment, size=(80, 24)))
        terminals[-1].sees("local (practice)" if practice and is_started else "1 Home")
        return terminals[-1]

    yield start
    for terminal in terminals:
        terminal.child.close(force=True)
    for node in nodes_below(tmp_path):
        with suppress(psutil.NoSuchProcess):
            node.kill()


def test_a_cluster_is_created_on_another_disk_and_its_stopped_node_is_started(dashboard, tmp_path):
    terminal = dashboard("first")
    terminal.press(f"{PALETTE}init{ENTER}")
    terminal.sees("background process")
    terminal.wait_for_dialog()
    terminal.press("\t")
    terminal.press("~/disk/node")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        terminal.press(f"\t\t127.0.0.1:{taken.getsockname()[1]}{ENTER}")
        terminal.sees("another program uses")
    terminal.press(ENTER)
    terminal.sees("─ Recovery sheet")
    assert b"dfsr1" not in terminal.raw.lower()
    assert not any(node.pid for node in LocalCluster(tmp_path / "first/local").nodes())
    terminal.answer("n", "─ Recovery sheet")
    terminal.press("q")
    assert terminal.leaves() == 0

    (node,) = nodes_below(tmp_path / "disk")
    node.terminate()
    eventually_sync(lambda: not nodes_below(tmp_path / "disk"))
    terminal = dashboard("first", practice=False)
    terminal.sees("Start the node")
    assert b"No node answers" not in terminal.raw
    terminal.press("l")
    terminal.sees("Log of this machine's node")
    terminal.sees('"ready"')
    terminal.answer("q", "Log of this machine's node")
    terminal = dashboard("other")
    terminal.press(f":attach ~/disk/node{ENTER}")
    terminal.sees("Start the node")
    terminal.press("S")
    terminal.sees("after you quit")
    terminal.answer(ENTER, "after you quit")
    terminal.sees("nodes 1/1")


def test_joining_warns_of_a_name_in_use_and_takes_synced_folders_along(dashboard, make_cluster, tmp_path):
    make_cluster(1)
    cli, home = Cli(tmp_path), tmp_path / "second"
    terminal = dashboard("second")
    terminal.sees("nodes 1/1")
    (tmp_path / "Work").mkdir()
    (tmp_path / "Work/plan").write_text("plan")
    practice = asyncio.run(cluster_of(LocalCluster(home / "local")))
    with edit_folders(home / "client/synced") as folders:
        folders.append(SyncedFolder("work", str(tmp_path / "Work"), "Work", cluster=practice))
    terminal.paste(cli.ok("invite", "--role", "operator").decode())
    terminal.sees("take ~/Work along")
    terminal.wait_for_dialog()
    terminal.press("\t")
    terminal.press(f"n1{ENTER}")
    terminal.sees("The name n1 is in use")
    terminal.press(f"pc{ENTER}")
    try:
        terminal.sees("pc (operator)")
        terminal.until(lambda: b"Work/plan" in cli.ok("ls", "-r"), "the first sync")
    finally:
        if pid := daemon_pid(home / "client/synced"):
            psutil.Process(pid).kill()


def test_a_restore_is_refused_until_the_running_node_is_called_stolen(dashboard, tmp_path):
    """The form opens while the practice cluster is still starting. That cluster stops all the same."""
    cli, behind_router = Cli(tmp_path), Cli(tmp_path, {"DFS_ADVERTISE": "127.0.0.1:1"})
    desk, vault, sheet = tmp_path / "desk", tmp_path / "vault", tmp_path / "sheet"
    anywhere = ("--listen", "127.0.0.1:0", "--capacity", "1G")
    cli.ok("init", "--data-dir", desk, "--name", "desk", *anywhere)
    with node_running(cli, desk):
        cli.ok("recovery", "export", sheet, "--data-dir", desk)
        invitation = json.loads(cli.ok("invite", "--role", "vault", "--json", "--data-dir", desk))["line"]
        cli.ok("join", invitation, "--data-dir", vault, *anywhere)
    with node_running(cli, vault) as running_vault, node_running(behind_router, desk, running_vault["listen"]):
        eventually_sync(lambda: b"up" in cli.ok("peers", "--data-dir", desk).split())
        cli.ok("recovery", "snapshot", "--data-dir", desk)
        eventually_sync(lambda: b"can restore" in cli.run("recovery", "drill", sheet, "--data-dir", desk).stdout)
        practice = LocalCluster(tmp_path / "spare/local")
        practice.root.mkdir(parents=True)
        with (practice.root / LOCK_NAME).open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # the start waits for it
            terminal = dashboard("spare", is_started=False)
            terminal.press(f"{PALETTE}restore from a vault")
            terminal.sees(": restore from a vault")  # an enter that is typed during the splash screen is lost
            terminal.press(ENTER)
            terminal.sees("never as a test")
        terminal.wait_for_dialog()
        terminal.press(f"{running_vault['listen']}\t\t\t\t127.0.0.1:0{ENTER}")
        terminal.sees("paste the recovery sheet")
        terminal.child.send(sheet.read_text())
        terminal.sees("the cluster still runs")
        terminal.sees("Press enter to return")
        terminal.press(ENTER)
        terminal.sees("Nothing was restored")
        terminal.press(CTRL_T)
        terminal.sees("stolen; restore even")
        terminal.child.send(ENTER)
        terminal.sees("paste the recovery sheet")
        terminal.child.send(sheet.read_text())
        terminal.sees("Type 'yes'")
        terminal.press(f"yes{ENTER}")
        terminal.sees("Press enter to return")
        terminal.press(ENTER)
        terminal.sees("The cluster is restored")
        assert not any(node.pid for node in practice.nodes())


async def cluster_of(local):
    async with Client.connect(local.nodes()[0].control) as client:
        return (await client.status()).cluster


@pytest.mark.parametrize("role", ["witness", "operator"])
def test_a_pasted_command_joins_and_its_invitation_is_kept_nowhere(dashboard, make_cluster, tmp_path, role):
    make_cluster(1)
    invitation = Cli(tmp_path).ok("invite", "--role", role).decode().strip()
    terminal = dashboard("second")
    terminal.paste(f"sudo dfs-core join {invitation[:-9]}")
    terminal.sees("Not usable")
    terminal.wait_for_dialog()
    terminal.press(CLEAR)
    terminal.sees("To get an invitation")
    terminal.paste(f"│ sudo dfs-core join {invitation[:50]} │\n│ {invitation[50:]} --system │")
    terminal.sees("This machine becomes")
    if role == "operator":
        terminal.press("\t")
        terminal.paste(invitation[:50])  # as the name, it would stand in the command line
        terminal.press(ENTER)
        terminal.sees("Only the first field takes")
        terminal.press(CLEAR)
        terminal.press(ENTER)
        terminal.sees("(operator)")
    else:
        terminal.press(f"\t\t\t\t127.0.0.1:0{ENTER}")
        terminal.sees("nodes 2/2")
    practice = LocalCluster(tmp_path / "second/local")  # while it still runs, q asks whether to stop it
    terminal.until(lambda: not any(node.pid for node in practice.nodes()), "the end of the practice cluster")
    terminal.press("q")
    assert terminal.leaves() == 0

    secret = invitation[60:85].encode()
    assert secret not in terminal.raw
    assert not [path for path in tmp_path.glob("second/**/*") if path.is_file() and secret in path.read_bytes()]
    terminal = dashboard("second", practice=False)
    terminal.sees("(operator)" if role == "operator" else "(this machine)")
    terminal.sees("nodes 1/1" if role == "operator" else "nodes 2/2")
