"""Run a node or the folder sync daemon as a service: a systemd unit on Linux, a launchd job on macOS.

The service starts the node at boot and restarts it whenever it exits, unless the cluster has rejected it permanently. A
user unit needs no administrator; it starts at boot if systemd has *lingering* enabled for the user. A system unit is
sandboxed to the node's data directory.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from dfs_core.errors import ConfigError, DfsError, InvalidInput
from dfs_core.local.launchd import LaunchdJob
from dfs_core.local.service_host import run_program
from dfs_core.local.service_plan import FINAL_CODES, MADE_BY, SIGNALLED, FoldersPlan, ServicePlan, ServiceState, program
from dfs_core.local.systemd import SystemdUnit
from dfs_core.machine.node_record import DEFAULT_SERVICE
from dfs_core.paths import recorded_node

__all__ = [
    "FINAL_CODES",
    "MADE_BY",
    "SIGNALLED",
    "FoldersPlan",
    "LaunchdJob",
    "Service",
    "ServicePlan",
    "ServiceState",
    "SystemdUnit",
    "data_dir_of",
    "has_service_manager",
    "program",
    "runs_node_in",
    "service",
    "services_of",
]

Service = SystemdUnit | LaunchdJob

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


def service(name: str, *, system: bool, folder: Path | None = None, of_node: bool = True) -> Service:
    """Return a handle for the user service `name`, or for the system service if `system` is true.

    `folder` overrides the directory of the unit file or property list. `of_node` is true for a node's service, in which
    case error messages may suggest --system. Raises ConfigError if this machine has neither systemd nor launchd, and
    InvalidInput if `name` is malformed.
    """
    if not _NAME.fullmatch(name):
        raise InvalidInput(f"a service name may contain only letters, digits, '.', '_' and '-', not {name!r}")
    if sys.platform == "darwin":
        return LaunchdJob(name, system=system, folder=folder, of_node=of_node)
    if shutil.which("systemctl") is None and not has_service_manager():  # systemctl alone is enough in a chroot
        raise ConfigError("this machine has no systemd: let its own service manager run 'dfs-core node'")
    return SystemdUnit(name, system=system, folder=folder, of_node=of_node)


def has_service_manager() -> bool:
    """Return whether this machine runs systemd or launchd. A container may have systemctl without running systemd."""
    if sys.platform == "darwin":
        return True
    state = run_program(["systemctl", "is-system-running"])
    return state is not None and state.stdout.strip() != "offline"


def services_of(data_dir: Path) -> list[ServiceState]:
    """Return the state of each of the `installed_services`."""
    found = []
    for known in installed_services(data_dir):
        with suppress(OSError, DfsError):
            found.append(known.state())
    return found


def installed_services(data_dir: Path) -> list[Service]:
    """Return the user and system services that run the node in `data_dir`: those named dfs, and the recorded ones."""
    found = []
    for system in (False, True):
        names = {DEFAULT_SERVICE}
        with suppress(ConfigError):
            if (record := recorded_node(system=system)) and record.service:
                names.add(record.service)
        for name in sorted(names):
            with suppress(OSError, DfsError):
                known = service(name, system=system)
                if runs_node_in(known, data_dir):
                    found.append(known)
    return found


def runs_node_in(managed: Service, data_dir: Path) -> bool:
    """Return whether a service is installed for the node in `data_dir`, which may be reached through symlinks."""
    its_dir = data_dir_of(managed)
    return its_dir is not None and os.path.realpath(its_dir) == os.path.realpath(data_dir)


def data_dir_of(managed: Service) -> Path | None:
    """Return the data directory of the node that a service runs, or None if its file does not name one."""
    plan = managed.installed_plan()
    return plan.data_dir if plan else None
