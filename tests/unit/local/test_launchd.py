"""What dfs makes of the output of launchctl, and of the errors with which macOS denies a job its permissions.

None of this has run on macOS. The output follows public reports, and the errors are injected.
"""

import asyncio
import errno
import os
import plistlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from dfs_core.local import disk_checks, launchd_permissions
from dfs_core.local.launchd import LaunchdJob
from dfs_core.local.service_plan import FoldersPlan, ServicePlan
from dfs_core.problems import macos_privacy
from dfs_core.sync.service import config, state
from tests.support.sync_machines import Machine
from tests.world import own_world

__all__ = ("own_world",)

COALITIONS = "".join(
    f"\n\t{kind} coalition = {{\n\t\tID = 397\n\t\tstate = active\n\t\tactive count = 1\n\t}}\n"
    for kind in ("resource", "jetsam")
)


@pytest.fixture
def install_program(tmp_path, monkeypatch):
    """Returns a function that puts a program with a fixed output on the PATH."""
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin:/usr/bin")

    def install(name: str, output: str) -> None:
        (tmp_path / name).write_text(f"#!/bin/sh\ncat <<'END'\n{output}\nEND\n")
        (tmp_path / name).chmod(0o755)

    return install


@pytest.fixture
def privacy(monkeypatch):
    monkeypatch.setattr(macos_privacy, "applies", lambda: True)
    monkeypatch.setattr(launchd_permissions, "WAIT_S", 60.0)
    monkeypatch.delenv("TERM", raising=False)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (("state = running", "pid = 383", "last exit code = (never exited)"), ("active", 383, -1)),
        (("state = xpcproxy", "last exit code = (never exited)"), ("activating", 0, -1)),
        (("state = spawn scheduled", "last exit code = 78: EX_CONFIG"), ("failed", 0, 78)),
        (("state = spawn scheduled", "last terminating signal = Killed: 9"), ("failed", 0, 137)),
        (("state = not running", "last exit code = 0"), ("inactive", 0, 0)),
    ],
)
def test_the_state_is_that_of_the_job_and_not_of_its_coalitions(tmp_path, install_program, lines, expected):
    install_program("launchctl", "\n\t".join(("gui/501/dfs.node = {", *lines)) + f"\n{COALITIONS}}}")
    job = LaunchdJob("dfs", system=False, folder=tmp_path)
    job.path.touch()
    found = job.state()
    assert (found.state, found.pid, found.exit_code) == expected


def test_only_the_job_of_a_node_has_a_private_umask(tmp_path):
    job = LaunchdJob("dfs", system=False, folder=tmp_path)
    plans = (ServicePlan(tmp_path), FoldersPlan(tmp_path))
    assert [plistlib.loads(job.text(plan).encode()).get("Umask") for plan in plans] == [0o077, None]


@pytest.mark.parametrize(("blocks", "expected"), [(4_394_531_250 - 2**32, 18 * 10**12), (4_394_531_250, 0)])
def test_a_disk_size_that_was_cut_to_32_bits_is_noticed(install_program, monkeypatch, blocks, expected):
    header = "Filesystem 1024-blocks Used Available Capacity Mounted on"
    install_program("df", f"{header}\n/dev/disk4s1 17578125000 1024 17578123976 1% /Volumes/Disk 2")
    monkeypatch.setattr(disk_checks, "MAY_MISREAD_SIZES", True)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_blocks=blocks, f_frsize=4096))
    assert disk_checks.misread_size(Path("/Volumes/Disk 2")) == expected


@pytest.mark.parametrize("is_denied", [True, False])
async def test_a_folder_that_the_daemon_may_not_open_is_reported(world, tmp_path, privacy, monkeypatch, is_denied):
    machine = Machine(world, tmp_path / "config")
    machine.add(tmp_path / "Documents")
    for module in (config, state):
        monkeypatch.setattr(module, "default_config_dir", lambda: machine.place)
    open_file = os.open

    def open_unless_protected(path, *arguments, **options):
        if is_denied and "Documents" in Path(os.fsdecode(path)).parts:
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        return open_file(path, *arguments, **options)

    monkeypatch.setattr(os, "open", open_unless_protected)
    async with machine.running():
        warning = await asyncio.to_thread(launchd_permissions.folders_warning)
    advice = f"add {macos_privacy.interpreter()} to System Settings > Privacy & Security > Full Disk Access"
    assert advice in warning if is_denied else not warning


async def test_a_peer_that_the_node_may_not_dial_is_reported(own_world, privacy, monkeypatch):
    async def refuse(*_, **__):
        raise OSError(errno.EHOSTUNREACH, "Connect call failed")

    data_dir, peer = own_world.place / "n1", await own_world.join()
    assert await asyncio.to_thread(launchd_permissions.peers_warning, data_dir) == ""
    monkeypatch.setattr(asyncio.get_running_loop(), "sock_connect", refuse)
    await own_world.end(peer)
    warning = await asyncio.to_thread(launchd_permissions.peers_warning, data_dir)
    assert "No route to host" in warning and "Privacy & Security > Local Network" in warning
