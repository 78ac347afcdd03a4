"""Run a node or the folder sync daemon as a systemd service."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from dfs_core.errors import NodeFailed
from dfs_core.local.service_host import (
    check_ours,
    delete_service_file,
    number,
    run_program,
    user_home,
    user_name,
    write_service_file,
)
from dfs_core.local.service_plan import SIGNALLED, FoldersPlan, ServicePlan, ServiceState
from dfs_core.local.unit_file import DESCRIPTION, unit_text

_BY_SIGNAL = ("2", "3")  # CLD_KILLED, CLD_DUMPED: the status is the signal's number


class SystemdUnit:
    """A service managed by systemd. `path` is its unit file."""

    def __init__(self, name: str, *, system: bool, folder: Path | None = None, of_node: bool = True) -> None:
        self.name, self._system, self._of_node = name, system, of_node
        self.path = (folder or _unit_directory(system)) / f"{name}.service"

    def text(self, plan: ServicePlan | FoldersPlan) -> str:
        """Return the content of the unit file for `plan`."""
        return unit_text(plan, self.name, system=self._system)

    def installed_plan(self) -> ServicePlan | None:
        """Return the plan of the installed service, or None if there is none or it does not run a node."""
        with suppress(OSError, ValueError, IndexError):
            return ServicePlan(
                Path(self.path.read_text().split(f"\n{DESCRIPTION}")[1].partition("\n")[0].replace("%%", "%"))
            )
        return None

    def install(self, plan: ServicePlan | FoldersPlan) -> None:
        """Write the unit file, enable the service and (re)start it.

        Raises NodeFailed if systemctl fails, ConfigError if writing the file needs root, and InvalidInput if an
        existing file was not written by dfs.
        """
        write_service_file(self.path, self.text(plan).encode())
        self._control("daemon-reload")
        self._control("enable", self.path.name)
        self._control("restart", self.path.name)  # 'enable --now' would leave a running node with the old settings

    def remove(self) -> bool:
        """Stop the service and delete its unit file. Returns False if it was not installed."""
        if not self.path.exists():
            return False
        check_ours(self.path)
        self._control("disable", "--now", self.path.name)
        delete_service_file(self.path)
        self._control("daemon-reload")
        return True

    def state(self) -> ServiceState:
        if not self.path.exists():
            return ServiceState(self.name, str(self.path), installed=False)
        names = "ActiveState,UnitFileState,MainPID,ExecMainCode,ExecMainStatus"
        shown = self._control("show", self.path.name, f"--property={names}")
        properties = dict(line.partition("=")[::2] for line in shown.splitlines())
        enabled = properties.get("UnitFileState") == "enabled"
        exit_code = number(properties.get("ExecMainStatus"), -1)
        if properties.get("ExecMainCode") in _BY_SIGNAL:
            exit_code += SIGNALLED
        return ServiceState(
            self.name,
            str(self.path),
            installed=True,
            state=properties.get("ActiveState", "unknown"),
            at_boot=enabled and (self._system or _lingers()),
            pid=number(properties.get("MainPID"), 0),
            exit_code=exit_code,
        )

    def logs(self) -> str:
        """Return the shell command that shows the service's log."""
        return f"journalctl {'' if self._system else '--user '}-u {self.name}"

    def start_at_boot(self) -> bool:
        """Make the service start at boot, without a login.

        Returns False if only an administrator can do that; `by_hand` returns the command that they must run.
        """
        if self._system or _lingers():
            return True
        done = run_program(["loginctl", "enable-linger"])
        return done is not None and done.returncode == 0

    def by_hand(self) -> str:
        """Return the shell command with which an administrator makes the service start at boot."""
        return f"sudo loginctl enable-linger {user_name()}"

    def _control(self, *words: str) -> str:
        command = ["systemctl", *([] if self._system else ["--user"]), *words]
        done = run_program(command)
        if done is None or done.returncode:
            stderr = done.stderr.strip().splitlines()[-1:] if done else []
            hint = "" if self._system else "; log in directly, not with su or sudo"
            hint += ", or install the service with --system" if hint and self._of_node else ""
            failed = f"'{' '.join(command)}' failed: {stderr[0] if stderr else 'no answer'}"
            raise NodeFailed(self.path.name, failed + (hint if stderr and "bus" in stderr[0].lower() else ""))
        return done.stdout


def _unit_directory(system: bool) -> Path:
    if system:
        return Path("/etc/systemd/system")
    chosen = os.environ.get("XDG_CONFIG_HOME", "")
    return (Path(chosen) if chosen.startswith("/") else user_home() / ".config") / "systemd/user"


def _lingers() -> bool:
    """Return whether systemd runs this user's services without a login (lingering)."""
    done = run_program(["loginctl", "show-user", user_name(), "--property=Linger", "--value"])
    return done is not None and done.stdout.strip() == "yes"
