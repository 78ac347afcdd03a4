"""What the rows use to set up a machine: stand-ins for parts of its operating system, and the steps of its owner."""

import os
import re
import shutil
from subprocess import CompletedProcess

from dfs_core.local import service, systemd
from dfs_core.local.folder_service import folder_service
from dfs_core.local.service_plan import FoldersPlan, ServicePlan
from dfs_core.sync.service.config import SyncedFolder, edit_folders
from tests.support.programs import require
from tests.support.virtual_time import advance_until


class Systemd:
    """Answers in place of `systemctl` and `loginctl`, and starts nothing. The unit files are real."""

    def __init__(self, world, monkeypatch):
        require(["linux"])
        self.state = "active"  # of every unit
        self.linger = "yes"
        monkeypatch.setenv("DFS_HOME", str(world.place / "home"))
        monkeypatch.setenv("XDG_CONFIG_HOME", str(world.place / "config"))
        for module in (service, systemd):
            monkeypatch.setattr(module, "run_program", self._run)

    def _run(self, command, *_):
        output = ""
        if "show" in command:
            output = f"ActiveState={self.state}\nUnitFileState=enabled\n"
        elif "show-user" in command:
            output = self.linger
        return CompletedProcess(command, 0, output, "")


def install_node_service(world):
    service.service("dfs", system=False).install(ServicePlan(world.node.data_dir))


def install_sync_service(world):
    folder_service().install(FoldersPlan(world.place / "home"))


def add_synced_folder(world):
    """Do what `folder add` does, except for starting the daemon."""
    path = world.place / "letters"
    path.mkdir()
    with edit_folders() as folders:
        folders.append(SyncedFolder("1", str(path), "letters"))


def set_fuse(monkeypatch, *, is_installed):
    """Make the helper program and the device of FUSE appear or disappear."""
    require(["linux"])
    answer_for(monkeypatch, shutil, "which", "fusermount3", "/bin/fusermount3" if is_installed else None)
    answer_for(monkeypatch, os.path, "exists", "/dev/fuse", is_installed)
    answer_for(monkeypatch, os, "access", "/dev/fuse", is_installed)


def set_disk_usage(monkeypatch, path, **figures):
    answer_for(monkeypatch, shutil, "disk_usage", path, shutil.disk_usage(path)._replace(**figures))


def answer_for(monkeypatch, owner, name, path, answer):
    """Make the function `name` of `owner` return `answer` if its first argument is `path`."""
    real = getattr(owner, name)

    def function(first, *arguments, **named):
        return answer if str(first) == str(path) else real(first, *arguments, **named)

    monkeypatch.setattr(owner, name, function)


async def succeed(world, *arguments, **where):
    code, output = await world.run(*map(str, arguments), **where)
    assert code == 0, output
    return output


def configure(node, name, value):
    """Set `name` in the node's `node.toml` to `value`, which is in TOML. None removes the setting."""
    path = node.data_dir / "node.toml"
    others = re.sub(rf"(?m)^{name} =.*\n", "", path.read_text())
    path.write_text(others if value is None else f"{name} = {value}\n{others}")


async def restart_with(world, node, name, value):
    """Restart a node with a changed setting, and wait for its report, without which its problems would seem gone."""
    reports = world.node.context.reports
    await advance_until(lambda: node.node_id in reports)
    boot = reports[node.node_id].boot
    await world.end(world.nodes[node.node_id])
    configure(node, name, value)
    await world.start(world.folders[node.node_id])
    await advance_until(lambda: reports[node.node_id].boot > boot)
