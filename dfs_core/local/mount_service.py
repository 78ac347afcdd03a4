"""The services that make mounts come back at login (`dfs-core mount --at-login`) or at boot (`--system`).

Each mount has its own systemd unit, which is named after the directory. The unit file is the only record of it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from blake3 import blake3

from dfs_core.client.connections.tied_cluster import cluster_at
from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.local import state
from dfs_core.local.service_host import delete_service_file, write_service_file
from dfs_core.local.service_plan import MountPlan
from dfs_core.local.systemd import SystemdUnit, unit_directory
from dfs_core.local.unit_file import mount_plan_in, needs_mount_drop_in_text
from dfs_core.machine.node_record import DEFAULT_SERVICE
from dfs_core.paths import Route, default_node, default_route, home, is_default_home, local_root

_PREFIX = "dfs-mount-"
_KEPT_VARIABLES = ("DFS_DATA_DIR", "DFS_OPERATOR_DIR", "DFS_CONNECT", "XDG_DATA_HOME", "XDG_CACHE_HOME")
_MOUNTED_FOR = "DFS_MOUNTED_FOR"  # in the unit: the id of the cluster that was the default when it was installed
_SERVICE_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@:-]*")  # nothing that a shell or a unit file interprets


class MountService(SystemdUnit):
    """The service of one mount. Other system services may depend on it, each through a drop-in."""

    def service_named(self, name: str) -> str:
        """Return the unit of the system service `name`. Raises InvalidInput unless it exists and can need a mount."""
        unit = f"{name.removesuffix('.service')}.service"
        shown = self._control("show", "--property=Id,LoadState", "--", unit) if _SERVICE_NAME.fullmatch(unit) else ""
        properties = dict(line.partition("=")[::2] for line in shown.splitlines())
        if properties.get("LoadState", "not-found") == "not-found":
            raise InvalidInput(f"there is no system service {name!r}; 'systemctl list-unit-files' shows the names")
        unit = properties.get("Id", unit)  # `name` may be an alias
        if unit in (f"{DEFAULT_SERVICE}.service", self.path.name):
            raise InvalidInput(f"{name} cannot require the mount, because the mount needs {name}")
        return unit

    def bind(self, units: Sequence[str]) -> None:
        """Let exactly these services run only while the directory is mounted, and restart those that are running."""
        self._delete_bindings()
        for unit in units:
            drop_in = self.path.with_name(f"{unit}.d") / f"{self.name}.conf"
            write_service_file(drop_in, needs_mount_drop_in_text(self.path.name).encode())
            drop_in.parent.chmod(0o755)  # whatever root's umask is
        self._control("daemon-reload")
        if units:  # a service with a sandbox may not see a mount that is newer than itself
            self._control("try-restart", "--no-block", *units)

    def remove(self) -> bool:
        if self.system and self.path.exists():
            self.stop()  # first, so that the bound services end before the directory is empty
            self._delete_bindings()
        return super().remove()

    def _delete_bindings(self) -> None:
        for drop_in in [*self.path.parent.glob(f"*.service.d/{self.name}.conf")]:
            delete_service_file(drop_in)
            with suppress(OSError):  # it has other drop-ins
                drop_in.parent.rmdir()


def plan_for(directory: Path, folder: str, options: tuple[str, ...], *, system: bool = False) -> MountPlan:
    """Return the plan of a service that uses the same node and cache as this process."""
    kept = [(name, os.environ[name]) for name in _KEPT_VARIABLES if os.environ.get(name)]
    tie = (_MOUNTED_FOR, cluster_at(default_route()))
    return MountPlan(directory, folder, options, (("DFS_HOME", str(home())), *kept, tie), system)


def tied_cluster(directory: Path) -> str:
    """Return the id of the cluster that the service of `directory` mounts unless it names a node, or "" for any.

    Other users may read a mount, so it must not change over to the files of another cluster. Does blocking I/O.
    """
    if _MOUNTED_FOR in os.environ:
        return os.environ[_MOUNTED_FOR]
    plan = installed_mounts().get(directory)
    if plan is None or _MOUNTED_FOR in dict(plan.variables) or default_node() is not None:
        return ""
    # Up to 0.17.0, a unit had no id, and the local cluster came before the joined one, if it existed by then.
    return "" if state.load(local_root()).created_by else cluster_at(Route.LOCAL)


def mount_service(directory: Path, *, system: bool = False) -> MountService:
    """Return the service for `directory`, a real path, installed or not."""
    readable = re.sub(r"[^A-Za-z0-9]+", "_", directory.name)[:24]
    name = f"{_PREFIX}{readable}-{blake3(os.fsencode(directory)).hexdigest(4)}"
    return MountService(name, system=system, of_node=False)


def installed_mounts() -> dict[Path, MountPlan]:
    """Return by directory the plans of the mount services of this user and `DFS_HOME`, and of the system.

    Does blocking I/O.
    """
    plans = []
    with suppress(DfsError):  # the user has no home directory
        for plan in (*_plans(system=False), *_plans(system=True)):
            if ("DFS_HOME", str(home())) in plan.variables or (plan.system and is_default_home()):
                plans.append(plan)
    return {plan.directory: plan for plan in plans}


def _plans(*, system: bool) -> Iterator[MountPlan]:
    for path in sorted(unit_directory(system).glob(f"{_PREFIX}*.service")):
        with suppress(OSError, UnicodeDecodeError):
            if plan := mount_plan_in(read_whole_text(path)):
                yield plan
