"""Run a node, the folder sync daemon or a mount as a systemd service.

If a package has brought the system's unit, it is adapted with a drop-in and never copied, so that an upgrade of the
package improves it.
"""

from __future__ import annotations

import os
import pwd
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import NodeFailed
from dfs_core.local.data_disk import mount_points
from dfs_core.local.service_host import (
    check_ours,
    delete_service_file,
    number,
    run_program,
    user_home,
    user_name,
    write_service_file,
)
from dfs_core.local.service_plan import MADE_BY, SIGNALLED, ServicePlan, ServiceState, is_this_program
from dfs_core.local.unit_file import (
    PACKAGE_PROGRAM,
    Plan,
    disk_holder_text,
    disk_holder_unit,
    disks_drop_in_text,
    drop_in_text,
    plan_in,
    required_files_in,
    unit_text,
    wanted_units,
)
from dfs_core.machine.node_record import DEFAULT_SERVICE, enabling_links, is_enabled, system_path

_BY_SIGNAL = ("2", "3")  # CLD_KILLED, CLD_DUMPED: the status is the signal's number
_RESTART_WAIT_S = 10.0  # after this time, the restart continues without systemctl
_LINGER_MARK = ".dfs-enabled-lingering"  # in the directory of the user's units


class SystemdUnit:
    """A service managed by systemd."""

    def __init__(self, name: str, *, system: bool, folder: Path | None = None, of_node: bool = True) -> None:
        self.name, self.system, self._of_node = name, system, of_node
        self._own = (folder or unit_directory(system)) / f"{name}.service"
        self._drop_in = self._own.with_name(f"{name}.service.d") / "10-options.conf"  # `systemctl edit` comes later
        self._disks_drop_in = self._drop_in.with_name("20-disks.conf")
        self._disk_holder = self._own.with_name(f"{name}-disk@.service")
        packaged = system_path("/usr/lib/systemd/system") / self._own.name
        self._packaged = packaged if system and name == DEFAULT_SERVICE and not folder and packaged.exists() else None

    @property
    def path(self) -> Path:
        """The unit file that systemd uses."""
        return self._packaged if self._packaged and not os.path.lexists(self._own) else self._own

    def is_installed(self) -> bool:
        """Return whether the service was set up. A package's unit counts once it is enabled or adapted."""
        return self._own.exists() or bool(self._packaged and (self._drop_in.exists() or self.is_enabled()))

    def is_enabled(self) -> bool:
        """Return whether the boot or the login starts the service."""
        return is_enabled(self._own.parent, self._own.name)

    def is_outdated(self) -> bool:
        """Return whether a release before 0.10.0 wrote the unit file."""
        text = read_whole_text(self._own) if self._own.exists() else ""
        return MADE_BY in text and "\nType=notify\n" not in text

    def text(self, plan: Plan) -> str:
        """Return the content of the unit file for `plan`."""
        return unit_text(plan, self.name, system=self.system)

    def installed_plan(self) -> ServicePlan | None:
        """Return the plan of the installed service, or None if there is none or it does not run a node."""
        return plan_in(self._installed_text())

    def _installed_text(self) -> str:
        with suppress(OSError, UnicodeDecodeError):
            if self.is_installed():
                return "\n".join(read_whole_text(path) for path in (self.path, self._drop_in) if path.exists())
        return ""

    def _missing_file(self) -> str:
        """Return a message if a file that the service needs for its next start is gone, and otherwise ""."""
        for kind, path in required_files_in(self._installed_text()).items():
            try:
                path.stat()
            except (FileNotFoundError, NotADirectoryError):
                return f"its {kind} {path} is missing"
            except OSError:  # systemd may be able to read it
                continue
        return ""

    def prepare(self, plan: Plan) -> None:
        """Write the unit file, or the drop-in for a package's unit. The service is not started, also not at boot.

        Raises ConfigError if that needs root, and InvalidInput if an existing file was not written by dfs.
        """
        if self._packaged and isinstance(plan, ServicePlan):
            text = drop_in_text(replace(plan, executable=PACKAGE_PROGRAM) if is_this_program(PACKAGE_PROGRAM) else plan)
            _delete_ours(self._own)
            if text:
                write_service_file(self._drop_in, text.encode())
                self._drop_in.parent.chmod(0o755)  # whatever root's umask is
            else:
                self._delete_drop_in(self._drop_in)
        else:
            write_service_file(self._own, self.text(plan).encode())
            self._delete_drop_in(self._drop_in)
        if self.system and isinstance(plan, ServicePlan):
            self._write_disks(plan.disks, plan)
        if self.system:
            self._delete_links()

    def _write_disks(self, disks: Sequence[Path], plan: ServicePlan | None) -> None:
        if disks:
            write_service_file(self._disks_drop_in, disks_drop_in_text(self.name, disks).encode())
            self._disks_drop_in.parent.chmod(0o755)  # whatever root's umask is
        else:
            self._delete_drop_in(self._disks_drop_in)
        if disks or (plan and plan.mounts):
            write_service_file(self._disk_holder, disk_holder_text(self.name).encode())
        else:
            _delete_ours(self._disk_holder)

    def allow_disks(self, disks: Sequence[Path]) -> None:
        """Let the system service write to these directories, besides those of its plan, from its next start on."""
        plan = self.installed_plan()
        needed = {*(plan.mounts if plan else ()), *(point for disk in disks for point in mount_points(disk))}
        before = wanted_units(read_whole_text(self._disks_drop_in)) if self._disks_drop_in.exists() else set()
        for holder in sorted(before - {disk_holder_unit(self.name, point) for point in needed}):
            run_program(self._command("stop", holder))  # systemd leaves it running once its template is deleted
        self._write_disks(disks, plan)
        self._control("daemon-reload")

    def attach_disk(self, disk: Path) -> bool:
        """Let the running service write to a directory of `allow_disks`. Returns False if that needs a restart."""
        done = run_program(self._command("bind", self._own.name, str(disk)))
        for point in mount_points(disk):
            run_program(self._command("start", disk_holder_unit(self.name, point)))
        return done is not None and not done.returncode

    def install(self, plan: Plan) -> None:
        """Write the unit, enable the service and (re)start it. Raises like `prepare` and `restart`."""
        self.prepare(plan)
        self._control("daemon-reload")
        self._control("enable", self._own.name)
        self.restart()  # 'enable --now' would leave a running node with the old settings

    def restart(self) -> None:
        """Restart the service. It may still be stopping or starting afterwards, or have failed: see `state`.

        Raises NodeFailed if systemd refuses the request.
        """
        command = self._command("restart", self._own.name)
        done = run_program(command, _RESTART_WAIT_S)
        if done is not None and done.returncode and "job for" not in done.stderr.lower():
            raise self._failure(command, done.stderr)

    def stop(self) -> None:
        """Stop the service until the next login or boot. Raises NodeFailed if systemd refuses the request."""
        self._control("stop", self._own.name)
        run_program(self._command("reset-failed", self._own.name))

    def remove(self) -> bool:
        """Stop the service and delete the files that dfs wrote for it. Returns False if it was not installed."""
        if self._own.exists():
            check_ours(self._own)
        elif not self.state().installed:
            return False
        self._control("disable", "--now", self._own.name)
        run_program(self._command("reset-failed", self._own.name))  # or systemd would list it until the next boot
        _delete_ours(self._own)
        _delete_ours(self._disk_holder)
        self._delete_drop_in(self._drop_in)
        self._delete_drop_in(self._disks_drop_in)
        self._control("daemon-reload")
        return True

    def state(self) -> ServiceState:
        if not self.path.exists():
            return ServiceState(self.name, str(self.path), installed=False)
        names = "ActiveState,UnitFileState,MainPID,ExecMainCode,ExecMainStatus,StatusText,Job"
        shown = self._control("show", self._own.name, f"--property={names}")
        properties = dict(line.partition("=")[::2] for line in shown.splitlines())
        state = properties.get("ActiveState", "unknown")
        if state == "inactive" and not self.is_installed():
            return ServiceState(self.name, str(self.path), installed=False)
        exit_code = number(properties.get("ExecMainStatus"), -1)
        if properties.get("ExecMainCode") in _BY_SIGNAL:
            exit_code += SIGNALLED
        detail, missing = properties.get("StatusText", ""), self._missing_file()
        if state in ("inactive", "failed") and properties.get("Job"):
            state, exit_code, detail = "activating", -1, "waiting for its disk or for the network"
            missing = ""  # the file may be on that disk
        ends_at_logout = self.ends_at_logout()
        return ServiceState(
            self.name,
            str(self.path),
            installed=True,
            state=state,
            at_boot=properties.get("UnitFileState") == "enabled" and not ends_at_logout,
            pid=number(properties.get("MainPID"), 0),
            exit_code=exit_code,
            detail=detail,
            ends_at_logout=ends_at_logout,
            missing=missing,
        )

    def ends_at_logout(self) -> bool:
        """Return whether systemd stops the service when its user logs out."""
        return not (self.system or _lingers())

    def logs(self) -> str:
        """Return the shell command that shows the service's log."""
        return f"{'sudo journalctl' if self.system else 'journalctl --user'} -u {self.name}"

    def read_log(self, lines: int) -> list[str] | None:
        """Return the last lines of the service's log, or None if this user cannot read it."""
        scope = "--system" if self.system else "--user"
        done = run_program(["journalctl", scope, "-u", self.name, f"--lines={lines}", "--no-hostname", "--quiet"])
        return None if done is None or done.returncode else done.stdout.splitlines()

    def start_at_boot(self) -> bool:
        """Make the service start at boot and run without a login.

        Returns False if only an administrator can do that; `by_hand` returns the command that they must run.
        """
        if not self.ends_at_logout():
            return True
        done = run_program(["loginctl", "enable-linger", "--no-ask-password"])
        if done is None or done.returncode:
            return False
        with suppress(OSError):
            self._own.with_name(_LINGER_MARK).touch()
        return True

    def by_hand(self) -> str:
        """Return the shell command with which an administrator makes the service start at boot."""
        if self.ends_at_logout():
            return f"sudo loginctl enable-linger {user_name()}"
        return f"{'sudo systemctl' if self.system else 'systemctl --user'} enable {self.name}"

    def end_lingering(self) -> str:
        """Disable lingering if dfs enabled it and no service of the user is left.

        Returns the command that disables it if it stays enabled although no service is left, and otherwise "".
        """
        if self.system or any(self._own.parent.glob("*.wants/*")) or not _lingers():
            return ""
        mark = self._own.with_name(_LINGER_MARK)
        if mark.exists() and (done := run_program(["loginctl", "disable-linger"])) and not done.returncode:
            mark.unlink()
            return ""
        return f"sudo loginctl disable-linger {user_name()}"

    def _delete_links(self) -> None:
        """Delete the links for the boot and for mounts. `systemctl enable` keeps those of an earlier disk or file."""
        for link in enabling_links(self._own.parent, self._own.name):
            if link.parent.name.endswith(("multi-user.target.wants", ".mount.wants")):
                delete_service_file(link)

    def _delete_drop_in(self, path: Path) -> None:
        _delete_ours(path)
        with suppress(OSError):  # it is missing, or has the administrator's own drop-ins
            self._drop_in.parent.rmdir()

    def _command(self, *words: str) -> list[str]:
        return ["systemctl", *([] if self.system else ["--user"]), *words]

    def _control(self, *words: str) -> str:
        command = self._command(*words)
        done = run_program(command)
        if done is None or done.returncode:
            raise self._failure(command, done.stderr if done else "")
        return done.stdout

    def _failure(self, command: list[str], stderr: str) -> NodeFailed:
        reason = stderr.strip().rpartition("\n")[2] or "no answer"
        if not self.system and "bus" in reason.lower():
            reason += "; log in directly, not with su or sudo"
            reason += ", or install the service with --system" if self._of_node else ""
        return NodeFailed(self._own.name, f"'{' '.join(command)}' failed: {reason}")


def _delete_ours(path: Path) -> None:
    if path.exists():
        check_ours(path)
        delete_service_file(path)


def unit_directory(system: bool) -> Path:
    """Return the directory of the unit files that dfs writes for the system, or for this user."""
    if system:
        return system_path("/etc/systemd/system")
    chosen = os.environ.get("XDG_CONFIG_HOME", "")
    return (Path(chosen) if chosen.startswith("/") else user_home() / ".config") / "systemd/user"


def user_units(account: pwd.struct_passwd) -> list[SystemdUnit]:
    """Return the units in the usual directory of `account`, for root to read. They cannot be controlled."""
    folder = Path(account.pw_dir, ".config/systemd/user")
    return [SystemdUnit(path.stem, system=False, folder=folder) for path in folder.glob("*.service") if path.is_file()]


def _lingers() -> bool:
    """Return whether systemd runs this user's services without a login (lingering)."""
    done = run_program(["loginctl", "show-user", user_name(), "--property=Linger", "--value"])
    return done is not None and done.stdout.strip() == "yes"
