"""Stop the services of the Debian package on removal, start them on installation, and restart them on an upgrade.

The package's scripts run this with its own Python. The services stay enabled in between. After a reboot the list of
stopped services is gone, but systemd then knows which services of users it has skipped for lack of their program.
Only the shared address's service is disabled: it runs keepalived, which would still start at boot.
"""

from __future__ import annotations

import json
import os
import pwd
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from dfs_core.errors import DfsError
from dfs_core.local import keepalived
from dfs_core.local.running_services import RunningService, running_services
from dfs_core.local.systemd import SystemdUnit
from dfs_core.machine.node_record import system_path

_PROGRAM = "/usr/lib/dfs/bin/dfs-core"
_STOPPED = Path("/run/dfs-package-stopped")
_ADDRESS = RunningService(f"{keepalived.SERVICE}.service", None, "")
_FORBIDDEN = 101  # the only exit code of policy-rc.d that deb-systemd-invoke takes for a refusal


def is_allowed(action: str) -> bool:
    """Return whether the administrator's policy-rc.d lets a package carry out `action`, and print a refusal.

    The answer for the node's unit applies to all services, because they are one program.
    """
    policy = system_path("/usr/sbin/policy-rc.d")
    if not os.access(policy, os.X_OK):
        return True
    # The shell also runs a script that has no #! line.
    if subprocess.run(["sh", "-c", '"$@"', "sh", policy, "dfs.service", action], check=False).returncode != _FORBIDDEN:
        return True
    advice = "; run 'sudo dfs-core service restart' soon" if action == "restart" else ""
    print(f"policy-rc.d forbids the package to {action} the services of dfs{advice}")
    return False


def has_other_unit() -> bool:
    """Return whether the system's node belongs to another installation of dfs."""
    return system_path("/etc/systemd/system/dfs.service").exists()


def stop() -> None:
    """Stop all services that run this installation, and record them."""
    services = running_services()
    _STOPPED.write_text(
        json.dumps([(each.unit, each.account and each.account.pw_uid, each.command) for each in services])
    )
    for service in reversed(services):  # the sync services and mounts before the system's node
        print(f"{'stopped' if service.control('stop') else 'could not stop'} {service}")
    if keepalived.is_installed() and not has_other_unit():  # last: the gateways close their connections at the address
        print(f"{'stopped' if _ADDRESS.control('disable', '--now') else 'could not stop'} {_ADDRESS}")


def start() -> None:
    """Start the package's node if it is enabled, the services that `stop` has recorded, and the skipped ones."""
    is_enabled = SystemdUnit("dfs", system=True).is_enabled()
    services = [RunningService("dfs.service", None, "node")] if is_enabled and not has_other_unit() else []
    for unit, uid, command in json.loads(_STOPPED.read_text()) if _STOPPED.exists() else ():
        if (unit, uid) == ("dfs.service", None) and not is_enabled:  # the package was purged
            continue
        with suppress(KeyError):  # the user was deleted
            services.append(RunningService(unit, None if uid is None else pwd.getpwuid(uid), command))
    services += [found for found in running_services() if found.lacked_program]
    _STOPPED.unlink(missing_ok=True)
    for service in dict.fromkeys(services):
        print(f"{'started' if service.control('start') else 'could not start'} {service}")
    if keepalived.is_installed() and not has_other_unit():
        _start_address()


def _start_address() -> None:
    try:
        keepalived.renew()  # the removed package may have been older
    except DfsError as error:
        print(f"could not start {_ADDRESS}: {error}")
    else:
        print(f"{'started' if _ADDRESS.control('enable', '--now') else 'could not start'} {_ADDRESS}")


def restart() -> None:
    """Restart the running services, and then renew that of the shared address. Stopped ones stay stopped."""
    os.execv(_PROGRAM, [_PROGRAM, "service", "restart", "--all"])


if __name__ == "__main__" and is_allowed(sys.argv[1]):
    {"stop": stop, "start": start, "restart": restart}[sys.argv[1]]()
