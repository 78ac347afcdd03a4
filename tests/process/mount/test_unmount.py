"""`dfs-core unmount`, mounts that come back at login, and what `status` and `doctor` report about real mounts."""

import json
import os
import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from dfs_core.disk.mounts import mount_table
from tests.support.cli import Cli
from tests.support.mounts import Mounts
from tests.support.programs import found, place_of
from tests.support.systemd import install_systemd
from tests.support.waiting import eventually_sync

NODES = 1

fusermount3 = place_of("fusermount3")
mount = place_of("mount")

MANUAL = (Path(__file__).parents[3] / "docs/mount.md").read_text(encoding="utf-8")


@pytest.fixture
def user(cluster, home, tmp_path, fusermount3) -> Iterator[Mounts]:
    """The mounts of a user whose systemd is a script. The cluster has the file work/notes.txt."""
    install_systemd(tmp_path)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path)}
    with closing(Mounts(tmp_path, Cli(home, variables))) as made:
        made.cli.ok("store", "-", "--key", "work/notes.txt", given=b"milk")
        yield made


def states(cli: Cli) -> list[tuple[str, bool]]:
    return [(found["state"], found["at_login"]) for found in json.loads(cli.ok("status", "--json"))["mounts"]]


def cached_files(home: Path) -> list[Path]:
    return [path for path in (home / "mount-cache").iterdir() if path.name != "CACHEDIR.TAG"]


def findings(cli: Cli) -> list[dict[str, str]]:
    return [one for one in map(json.loads, cli.run("doctor", "--json").stdout.splitlines()) if one["check"] == "mounts"]


def test_a_busy_mount_names_its_users_and_lazy_lets_them_finish(user, tmp_path):
    directory = user.start()
    assert re.search(rb"(?m)^mount +dfs: on ~/mounted: mounted", user.cli.ok("status"))
    assert b"inside a mount" in user.cli.run("unmount", directory / "work").stderr
    (tmp_path / "link").symlink_to("mounted")
    with (
        (directory / "work/notes.txt").open() as opened,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=directory) as visitor,
    ):
        refused = user.cli.run("umount", tmp_path / "link")
        assert refused.returncode == 1 and user.mounted() == [directory]
        assert f"cat (process {visitor.pid}, in the directory ~/mounted)".encode() in refused.stderr
        assert f"process {os.getpid()}, reading ~/mounted/work/notes.txt".encode() in refused.stderr
        user.cli.ok(*shlex.split(refused.stderr.decode().split("'")[1])[1:])
        assert not user.mounted() and opened.read() == "milk"
    assert user.processes[directory].wait(60) == 0 and states(user.cli) == []


def test_doctor_does_not_call_a_mount_ok_without_a_node(user, tmp_path):
    user.start()
    report = user.cli.run("doctor", "--control", tmp_path / "no-node").stdout
    assert re.search(rb"(?m)^note +mounts .*only cached files", report), report


@pytest.mark.parametrize(("number", "state"), [(signal.SIGKILL, "stale"), (signal.SIGSTOP, "unresponsive")])
def test_a_dead_mount_is_reported_and_can_be_unmounted(user, number, state):
    directory = user.start()
    user.processes[directory].send_signal(number)
    os.waitid(os.P_PID, user.processes[directory].pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
    assert states(user.cli) == [(state, False)]
    (finding,) = findings(user.cli)
    assert finding["state"] == "wrong"
    assert b"dfs-core rm work/notes.txt" in user.cli.run("rm", directory / "work/notes.txt").stderr
    user.cli.ok(*shlex.split(finding["advice"].split("'")[1])[1:])
    assert not user.mounted()


def test_another_file_system_is_never_unmounted(user, mount):
    directory = user.start()
    subprocess.run([mount, "-t", "tmpfs", "none", directory], check=True)
    try:
        refused = user.cli.run("unmount", "--lazy", directory)
        assert refused.returncode == 2 and b"tmpfs" in refused.stderr
        assert [found.kind for found in mount_table() if found.path == directory] == ["fuse.dfs", "tmpfs"]
    finally:
        subprocess.run(["umount", directory], check=True)


@pytest.mark.needs("systemd-analyze", "root")
def test_a_mount_comes_back_at_login_also_without_its_node_until_it_is_forgotten(user, home, tmp_path):
    (block,) = re.findall(r"<!-- run with systemd -->\n```console\n(.*?)```", MANUAL, re.DOTALL)
    at_login, unmount, forget = (line.split()[2:] for line in block.splitlines())
    notes = tmp_path / "cluster/work/notes.txt"
    user.start(name="cluster")  # the service takes over
    assert b"--forget" in user.cli.ok(*at_login)
    eventually_sync(notes.exists)
    assert notes.read_text() == "milk" and states(user.cli) == [("mounted", True)]
    (unit,) = (tmp_path / "systemd/user").glob("dfs-mount-*")
    assert (
        unit.name.encode() not in subprocess.run([found("systemd-analyze"), "verify", unit], capture_output=True).stderr
    )

    assert not cached_files(home)
    unit.write_text(unit.read_text().replace("X-KeepCache=no\n", ""))  # as 0.17.0 wrote it
    subprocess.run(["systemctl", "--user", "restart", unit.name], env=user.cli.environment, check=True)
    eventually_sync(lambda: os.path.exists(notes))  # noqa: PTH110 - it fails during the restart
    assert notes.read_text() == "milk"

    assert b"it comes back" in user.cli.ok(*unmount) and not user.mounted()
    eventually_sync(lambda: states(user.cli) == [("unmounted", True)])
    user.stop(user.start("work", "--allow-other", "--keep-cache", name="shared"))
    user.cli.ok("local", "down")
    refused = user.cli.run("mount", tmp_path / "shared", "work", "--allow-other", "--keep-cache")
    assert refused.returncode and not user.mounted()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0dfs-test-{os.getpid()}")
        manager.settimeout(60)
        login = {**user.cli.environment, "NOTIFY_SOCKET": f"@dfs-test-{os.getpid()}"}
        subprocess.run(["systemctl", "--user", "restart", unit.name], env=login, check=True)
        assert manager.recv(1000).startswith(b"READY=1") and notes.read_text() == "milk"
    user.cli.ok("local", "up")
    user.cli.ok("store", "-", "--key", "work/later.txt", given=b"tea")
    eventually_sync(lambda: os.path.exists(notes.with_name("later.txt")))  # noqa: PTH110 - it fails until it has reconnected

    user.stop(user.start(name="shared"))
    assert cached_files(home)
    user.cli.ok(*forget)
    assert not cached_files(home)
    assert not user.mounted() and not unit.exists() and states(user.cli) == []
