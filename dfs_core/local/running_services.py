"""Find and control the systemd services, of the system and of all users, that run this installation of dfs.

After an upgrade they all need a restart, because a running process would import modules of the new release.
"""

from __future__ import annotations

import os
import pwd
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from dfs_core.local.service_host import run_program
from dfs_core.local.service_plan import is_this_program, program
from dfs_core.local.system_account import run_as
from dfs_core.local.systemd import user_units
from dfs_core.local.unit_file import CANNOT_EXECUTE
from dfs_core.machine.node_record import system_path

_COMMAND = re.compile(r"^ExecStart=\{ path=(.*?) ; argv\[\]=(.*?) ; ignore_errors=", re.MULTILINE)
_DAEMONS = ("node", "folder run", "serve", "mount")  # other commands, such as a nightly `store`, must not be run again


@dataclass(frozen=True, slots=True)
class RunningService:
    """A unit of this installation. `account` is the user whose systemd runs it, or None for a system service."""

    unit: str
    account: pwd.struct_passwd | None
    command: str  # one of _DAEMONS
    lacked_program: bool = field(default=False, compare=False)  # it has stopped because its program was missing

    def __str__(self) -> str:
        return f"{self.unit} of {f'the user {self.account.pw_name}' if self.account else 'the system'}"

    @property
    def syncs_folders(self) -> bool:
        return self.command == "folder run"

    @property
    def is_client(self) -> bool:
        """Whether this is a sync service or a mount, which users run beside the system's node."""
        return self.command in ("folder run", "mount")

    def control(self, *words: str) -> bool:
        """Run systemctl with `words` for this unit, and return whether it succeeded."""
        return _systemctl(self.account, *words, "--", self.unit) is not None

    def restart(self) -> bool:
        """Request a restart without waiting for it, and return whether systemd has accepted the request."""
        return self.control("start" if self.lacked_program else "try-restart", "--no-block")

    def is_active(self) -> bool:
        """Return whether the unit is running and has no restart pending."""
        shown = _systemctl(self.account, "show", "--property=ActiveState,Job", "--", self.unit) or ""
        return set(shown.split()) - {"Job="} == {"ActiveState=active"}


def running_services() -> list[RunningService]:
    """Return the running nodes, sync services, gateways and mounts of this installation, those of the system first.

    Services that would be running if their program had not been missing are included. Needs root.
    """
    return [found for account in (None, *_users_with_systemd()) for found in _services_of(account)]


def disabled_clients(account: pwd.struct_passwd) -> list[RunningService]:
    """Return the sync services and mounts of `account` that have a unit file, but are disabled."""
    return [
        RunningService(unit.path.name, account, command)
        for unit in user_units(account)
        for prefix, command in (("dfs-folders", "folder run"), ("dfs-mount-", "mount"))
        if unit.name.startswith(prefix) and not unit.is_enabled()
    ]


def _users_with_systemd() -> Iterator[pwd.struct_passwd]:
    for directory in sorted(system_path("/run/user").glob("*/systemd")):
        with suppress(KeyError, ValueError):
            yield pwd.getpwuid(int(directory.parent.name))


def _services_of(account: pwd.struct_passwd | None) -> Iterator[RunningService]:
    names = "Id,ActiveState,ExecStart,ExecMainStatus,ConditionResult,ConditionTimestampMonotonic,UnitFileState"
    shown = _systemctl(account, "show", "--all", f"--property={names}", "*.service") or ""
    for block in shown.split("\n\n"):
        properties = dict(line.partition("=")[::2] for line in block.splitlines())
        started, lacked_program = _COMMAND.search(block), _lacked_program(properties)
        if started and (lacked_program or properties.get("ActiveState") in ("active", "activating")):
            arguments = _arguments(Path(started[1]), started[2])
            for command in _DAEMONS:
                if f"{arguments} ".startswith(f"{command} "):
                    yield RunningService(properties["Id"], account, command, lacked_program)


def _lacked_program(properties: Mapping[str, str]) -> bool:
    """Return whether an enabled unit with these properties was skipped or has failed because it had no program."""
    if properties.get("UnitFileState") != "enabled" or properties.get("ActiveState") not in ("inactive", "failed"):
        return False
    was_checked = properties.get("ConditionTimestampMonotonic", "0") != "0"  # the result is "no" before the first start
    was_skipped = was_checked and properties.get("ConditionResult") == "no"
    return was_skipped or properties.get("ExecMainStatus") == str(CANNOT_EXECUTE)


def _arguments(executable: Path, command_line: str) -> str:
    """Return the arguments that a command line passes to this installation, or "" if it runs another program."""
    prefix = os.fspath(executable) if is_this_program(executable) else " ".join(program())
    return command_line.removeprefix(prefix).strip() if command_line.startswith(f"{prefix} ") else ""


def _systemctl(account: pwd.struct_passwd | None, *words: str) -> str | None:
    done = run_as(account, ["systemctl", "--user", *words]) if account else run_program(["systemctl", *words])
    return done.stdout if done is not None and done.returncode == 0 else None
