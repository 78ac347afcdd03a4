"""Stop the services of the Debian package when it is removed, and start them when it is installed again.

The package's scripts run this with its own Python. The services stay enabled in between. After a reboot the list of
stopped services is gone, but systemd then knows which services of users it has skipped for lack of their program.
"""

from __future__ import annotations

import json
import pwd
import sys
from contextlib import suppress
from pathlib import Path

from dfs_core.local.running_services import RunningService, running_services
from dfs_core.local.systemd import SystemdUnit

_STOPPED = Path("/run/dfs-package-stopped")


def stop() -> None:
    """Stop all services that run this installation, and record them."""
    services = running_services()
    _STOPPED.write_text(
        json.dumps([(each.unit, each.account and each.account.pw_uid, each.command) for each in services])
    )
    for service in reversed(services):  # the sync services and mounts before the system's node
        print(f"{'stopped' if service.control('stop') else 'could not stop'} {service}")


def start() -> None:
    """Start the package's node if it is enabled, the services that `stop` has recorded, and the skipped ones."""
    has_other_unit = Path("/etc/systemd/system/dfs.service").exists()
    is_enabled = SystemdUnit("dfs", system=True).is_enabled()
    services = [RunningService("dfs.service", None, "node")] if is_enabled and not has_other_unit else []
    for unit, uid, command in json.loads(_STOPPED.read_text()) if _STOPPED.exists() else ():
        if (unit, uid) == ("dfs.service", None) and not is_enabled:  # the package was purged
            continue
        with suppress(KeyError):  # the user was deleted
            services.append(RunningService(unit, None if uid is None else pwd.getpwuid(uid), command))
    services += [found for found in running_services() if found.lacked_program]
    _STOPPED.unlink(missing_ok=True)
    for service in dict.fromkeys(services):
        print(f"{'started' if service.control('start') else 'could not start'} {service}")


if __name__ == "__main__":
    {"stop": stop, "start": start}[sys.argv[1]]()
