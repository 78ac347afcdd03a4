"""The user services that make mounts come back at login (`dfs-core mount --at-login`).

Each mount has its own systemd unit, which is named after the directory. The unit file is the only record of it.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from blake3 import blake3

from dfs_core.errors import DfsError
from dfs_core.local.service_plan import MountPlan
from dfs_core.local.systemd import SystemdUnit, unit_directory
from dfs_core.local.unit_file import mount_plan_in
from dfs_core.paths import home

_PREFIX = "dfs-mount-"
_KEPT_VARIABLES = ("DFS_DATA_DIR", "DFS_OPERATOR_DIR", "DFS_CONNECT", "XDG_DATA_HOME", "XDG_CACHE_HOME")


def plan_for(directory: Path, folder: str, options: tuple[str, ...]) -> MountPlan:
    """Return the plan of a service that uses the same node and cache as this process."""
    kept = [(name, os.environ[name]) for name in _KEPT_VARIABLES if os.environ.get(name)]
    return MountPlan(directory, folder, options, (("DFS_HOME", str(home())), *kept))


def mount_service(directory: Path) -> SystemdUnit:
    """Return the service for `directory`, a real path, installed or not."""
    readable = re.sub(r"[^A-Za-z0-9]+", "_", directory.name)[:24]
    name = f"{_PREFIX}{readable}-{blake3(os.fsencode(directory)).hexdigest(4)}"
    return SystemdUnit(name, system=False, of_node=False)


def installed_mounts() -> dict[Path, MountPlan]:
    """Return the plans of the mount services of this user and `DFS_HOME` by directory. Does blocking I/O."""
    plans = []
    with suppress(DfsError):  # the user has no home directory
        for path in sorted(unit_directory(system=False).glob(f"{_PREFIX}*.service")):
            with suppress(OSError, UnicodeDecodeError):
                plan = mount_plan_in(path.read_text(encoding="utf-8"))
                if plan is not None and ("DFS_HOME", str(home())) in plan.variables:
                    plans.append(plan)
    return {plan.directory: plan for plan in plans}
