"""The text of the systemd units of a node and of the folder sync daemon."""

from __future__ import annotations

import re
from pathlib import Path

from dfs_core.errors import InvalidInput
from dfs_core.local.environment_file import check_for_systemd
from dfs_core.local.service_host import (
    owner_name,
)
from dfs_core.local.service_plan import (
    FINAL_CODES,
    MADE_BY,
    SYSTEM_DATA_DIR,
    SYSTEM_USER,
    FoldersPlan,
    ServicePlan,
)

PACKAGE_PLAN = ServicePlan(SYSTEM_DATA_DIR, user=SYSTEM_USER, executable=Path("/usr/bin/dfs-core"))

DESCRIPTION = "Description=dfs node in "  # in a unit file, followed by the data directory

_PLAIN = re.compile(r"[A-Za-z0-9_@:./=+,-]+")

# Sandbox options that need no privileges, and so also work in user units.
_CONFINED = (
    "NoNewPrivileges=yes",
    "LockPersonality=yes",
    "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
    "RestrictNamespaces=yes",
    "RestrictRealtime=yes",
    "RestrictSUIDSGID=yes",
    "SystemCallArchitectures=native",
    "SystemCallFilter=@system-service",
    "SystemCallErrorNumber=EPERM",
)

_CONFINED_SYSTEM = (
    "CapabilityBoundingSet=",
    "PrivateDevices=yes",
    "PrivateTmp=yes",
    "ProtectClock=yes",
    "ProtectControlGroups=yes",
    "ProtectHome=read-only",
    "ProtectHostname=yes",
    "ProtectKernelLogs=yes",
    "ProtectKernelModules=yes",
    "ProtectKernelTunables=yes",
    "ProtectSystem=strict",
)


def unit_text(plan: ServicePlan | FoldersPlan, name: str, *, system: bool) -> str:
    """Return the unit file that 'dfs-core service install' writes for `plan`."""
    lines = _folders_unit(plan) if isinstance(plan, FoldersPlan) else _unit(plan, name, system=system)
    return "\n".join([f"# {MADE_BY}", *lines, ""])


def package_unit_text() -> str:
    """Return the unit file that a package ships as /usr/lib/systemd/system/dfs.service."""
    header = "# Part of the package dfs. 'sudo dfs-core service install --system' changes its options in a drop-in."
    return "\n".join([header, *_unit(PACKAGE_PLAN, "dfs", system=True), ""])


def _unit(plan: ServicePlan, name: str, *, system: bool) -> list[str]:
    writes = " ".join(_quoted(str(path)) for path in (plan.data_dir, *plan.writes))
    lines = ["[Unit]", f"{DESCRIPTION}{str(plan.data_dir).replace('%', '%%')}"]
    if system:
        lines += ["Wants=network-online.target", "After=network-online.target", f"RequiresMountsFor={writes}"]
    lines += ["", "[Service]"]
    if system:
        # The control socket is created there if the data directory's path is too long (`transport/control_socket.py`).
        lines += [
            f"User={plan.user or owner_name(plan.data_dir)}",
            f"RuntimeDirectory={name}",
            "RuntimeDirectoryMode=0700",
        ]
        lines += [f"Environment=XDG_STATE_HOME=%t/{name}"]
    if plan.environment:
        check_for_systemd(plan.environment)
        lines += [f"EnvironmentFile={str(plan.environment).replace('%', '%%')}"]
    lines += [
        f"ExecStart={' '.join(_quoted(word).replace('$', '$$') for word in plan.command)}",
        "Restart=on-failure",
        "RestartSec=10",
        f"RestartPreventExitStatus={' '.join(map(str, FINAL_CODES))}",
        "TimeoutStopSec=60",
        "KillMode=mixed",
        "LimitNOFILE=65536",
        "UMask=0077",
        *_CONFINED,
    ]
    if system:
        lines += [*_CONFINED_SYSTEM, f"ReadWritePaths={writes}"]
    return [*lines, "", "[Install]", f"WantedBy={'multi-user' if system else 'default'}.target"]


def _folders_unit(plan: FoldersPlan) -> list[str]:
    """Return the lines of the folder sync daemon's unit file.

    The unit has no sandbox or umask: the daemon may write any of the user's files, with the permissions stored in the
    cluster.
    """
    return [
        "[Unit]",
        "Description=dfs: keeps folders in sync",
        "",
        "[Service]",
        f"Environment={_quoted(f'DFS_HOME={plan.home}')}",
        f"ExecStart={' '.join(_quoted(word).replace('$', '$$') for word in plan.command)}",
        "Restart=on-failure",
        "RestartSec=10",
        f"RestartPreventExitStatus={FINAL_CODES[0]}",
        "",
        "[Install]",
        "WantedBy=default.target",
    ]


def _quoted(word: str) -> str:
    """Quote and escape one word for use in a unit file."""
    if "\n" in word:
        raise InvalidInput(f"cannot install the service: the path {word!r} contains a line break")
    word = word.replace("%", "%%")
    if _PLAIN.fullmatch(word):
        return word
    return '"' + word.replace("\\", "\\\\").replace('"', '\\"') + '"'
