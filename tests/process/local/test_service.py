"""Running a node as a systemd service."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from dfs_core import __version__
from dfs_core.local.state import is_node_running
from dfs_core.sync.service.config import SyncedFolder, daemon_pid, edit_folders
from tests.support.cli import Cli
from tests.support.programs import found
from tests.support.systemd import install_systemd
from tests.support.waiting import eventually_sync

pytestmark = pytest.mark.needs("linux")


@pytest.fixture
def systemd(tmp_path: Path) -> Cli:
    """The command line on a machine whose systemd is a script that starts the node."""
    install_systemd(tmp_path)
    path = f"{tmp_path}:{os.environ['PATH']}"
    return Cli(tmp_path / "home", {"PATH": path, "XDG_CONFIG_HOME": str(tmp_path), "DFS_SYSTEM_ROOT": str(tmp_path)})


def test_a_service_runs_the_node_and_syncs_folders_until_it_is_removed(systemd, tmp_path):
    """The sync daemon is a separate process, because a system-wide node must not read home directories."""
    absent = systemd.run("service", "install")
    assert absent.returncode == 2 and b"dfs-core init" in absent.stderr
    systemd.ok("init", "--listen", "127.0.0.1:0", "--capacity", "1G", "--name", "attic")
    (tmp_path / "home/node/node.toml").open("a").write('mdns = "off"\n')
    output = systemd.ok("service", "install")
    folder = tmp_path / "letters"
    folder.mkdir()

    def store(name: str) -> None:
        (folder / name).write_text(name)
        eventually_sync(lambda: systemd.run("stat", f"letters/{name}"), lambda done: not done.returncode)

    try:
        assert b"journalctl --user -u dfs" in output
        calls = (tmp_path / "calls").read_text().splitlines()
        assert calls[:3] == ["--user daemon-reload", "--user enable dfs.service", "--user restart dfs.service"]
        assert json.loads(systemd.ok("status", "--json"))["name"] == "attic"
        state = json.loads(systemd.ok("service", "status", "--json"))
        assert (state["state"], state["at_boot"]) == ("active", True)
        assert b"dfs starts at boot" in systemd.run("doctor").stdout

        assert b"log in" not in systemd.run("folder", "add", folder).stderr
        store("first")
        (unit,) = (tmp_path / "systemd/user").glob("dfs-folders*")
        assert f"--user enable {unit.name}" in (tmp_path / "calls").read_text()
        assert b"syncs 1 folder" in systemd.ok("service", "install"), "the node and the sync daemon are restarted"
        store("second")
        before = [path.read_text() for path in sorted(tmp_path.glob("pid.*"))]
        assert b"was restarted" in systemd.ok("service", "restart")
        systemd.ok("status")
        after = [path.read_text() for path in sorted(tmp_path.glob("pid.*"))]
        assert len(before) == len(after) == 2 and not {*before} & {*after}
    finally:
        removed = systemd.ok("service", "remove")
    assert b"are no longer synced" in removed and b"the node's data is kept" in removed
    assert systemd.run("folder", "list").returncode == systemd.run("service", "status").returncode == 13
    assert not unit.exists() and not (tmp_path / "systemd/user/dfs.service").exists()
    assert (tmp_path / "home/node/marker").exists()


def test_a_sync_without_a_service_is_reported_and_restarted_after_an_upgrade(systemd, tmp_path):
    """As after `sudo -iu USER`, systemd does not answer. The daemon of an older release leaves no runner.program."""
    (tmp_path / "systemctl").write_text("#!/bin/sh\necho 'Failed to connect to bus' >&2\nexit 1\n")
    config_dir = tmp_path / "home/client/synced"
    with edit_folders(config_dir) as folders:
        folders.append(SyncedFolder("1", str(tmp_path / "letters"), "letters"))
    try:
        systemd.ok("folder", "resume")
        for command in ("folder resume letters", "service restart"):
            before = daemon_pid(config_dir)
            (config_dir / "runner.program").unlink()
            for report in (("doctor",), ("folder", "list")):
                assert b"'dfs-core folder resume letters' restarts it" in systemd.run(*report).stdout
            systemd.ok(*command.split())
            assert daemon_pid(config_dir) not in (0, before)
            assert b"upgraded" not in systemd.run("folder", "list").stdout
    finally:
        systemd.ok("folder", "remove", "letters")


@pytest.mark.needs("systemd-analyze")
def test_systemd_finds_nothing_wrong_with_the_units(systemd, tmp_path):
    folder = tmp_path / "a folder with 100% of $HOME"
    systemd.ok("init", "--data-dir", folder, "--listen", "127.0.0.1:0", "--capacity", "1G")
    for options in ((), ("--system", "--user", "root")):
        text = systemd.ok("service", "install", "--print", "--data-dir", folder, *options, "--", "--metrics", "7421")
        unit = tmp_path / "checked.service"
        unit.write_bytes(text)
        done = subprocess.run(
            [found("systemd-analyze"), "verify", str(unit)], capture_output=True, text=True, check=False
        )
        assert (done.returncode, [line for line in done.stderr.splitlines() if unit.name in line]) == (0, [])


@pytest.mark.needs("root")
def test_a_prepared_system_service_starts_when_its_node_is_created(systemd, tmp_path):
    """The service runs as root here, because tests create no users. tests/system/systemd has the user dfs."""
    assert b"sudo dfs-core init" in systemd.ok(
        "service", "install", "--system", "--user", "root", "--", "--metrics", "0"
    )
    init = ("init", "--data-dir", tmp_path / "var/lib/dfs", "--capacity", "1G", "--listen")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert b"uses that port" in systemd.run(*init, f"127.0.0.1:{taken.getsockname()[1]}").stderr
    try:
        created = systemd.run(*init, "127.0.0.1:0")
        assert created.returncode == 0 and b"sudo usermod -aG dfs" in created.stderr
        status = json.loads(systemd.ok("status", "--json", "--data-dir", tmp_path / "var/lib/dfs"))
        assert json.loads((tmp_path / "etc/dfs/node.json").read_text())["cluster"] == status["cluster"]
        assert "serving metrics" in (tmp_path / "log.dfs.service").read_text()
        assert b"already a node" in systemd.run("init", "--system").stderr
        assert b"already runs" in systemd.run("init", "--system", "--data-dir", tmp_path / "other").stderr
    finally:
        systemd.ok("service", "remove", "--system")


@pytest.mark.parametrize("command", [("node",), ("folder", "run")], ids=["node", "sync"])
def test_a_service_reports_that_it_is_ready_and_logs_with_priorities(systemd, tmp_path, command):
    systemd.ok("init", "--listen", "127.0.0.1:0", "--capacity", "1G")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, (tmp_path / "journal").open("w") as journal:
        address = f"dfs-test-{os.getpid()}"
        manager.bind(f"\0{address}")
        manager.settimeout(60)
        stream = os.fstat(journal.fileno())
        variables = {"NOTIFY_SOCKET": f"@{address}", "JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}"}
        environment = {**os.environ, **variables, "DFS_HOME": str(tmp_path / "home"), "DFS_MDNS": "off"}
        words = [sys.executable, "-m", "dfs_core", *command]
        with subprocess.Popen(words, env=environment, stdout=journal, stderr=journal) as process:
            try:
                while b"READY=1" not in manager.recv(4096):
                    pass
                if command == ("node",):
                    assert is_node_running(tmp_path / "home/node")
                    systemd.ok("status")
            finally:
                process.terminate()
    lines = (tmp_path / "journal").read_text().splitlines()
    assert lines[0].startswith(f"<6>dfs {__version__} is starting")
    assert all(line.startswith("<6>") for line in lines), lines
