"""Run a node or the folder sync daemon as a service: a systemd unit on Linux, a launchd job on macOS.

The service starts the node at boot and restarts it after a failure, unless the cluster has rejected it permanently. A
user unit needs no administrator; it starts at boot if systemd has *lingering* enabled for the user. A system unit is
sandboxed to the node's data directory.
"""

from __future__ import annotations

import os
import plistlib
import pwd
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from xml.parsers.expat import ExpatError

import msgspec

from dfs_core.errors import ConfigError, InvalidInput, NodeFailed
from dfs_core.local.environment_file import check_for_systemd, read_variables

# Identifies installed files as ours, including those of older releases, so it must not be reworded.
MADE_BY = "Written by 'dfs-core service install'; 'dfs-core service remove' deletes it."

SYSTEM_LOGS = Path("/Library/Logs")  # on macOS

_DESCRIPTION = "Description=dfs node in "  # in a unit file, followed by the data directory
FINAL_CODES = (2, 15)  # exit codes that prevent a restart: invalid command line, node permanently rejected

SIGNALLED = 128
_BY_SIGNAL = ("2", "3")  # CLD_KILLED, CLD_DUMPED: the status is the signal's number

_PLAIN = re.compile(r"[A-Za-z0-9_@:./=+,-]+")
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
_COMMAND_TIMEOUT_S = 90.0  # stopping a node takes up to a minute
_POLL_S = 0.2


def program(*words: str) -> list[str]:
    """Return the command line that runs this installation's `dfs-core` with the arguments `words`."""
    script = Path(sys.executable).with_name("dfs-core")
    return [*([str(script)] if script.exists() else [sys.executable, "-m", "dfs_core"]), *words]


@dataclass(frozen=True, slots=True)
class FoldersPlan:
    """The configuration of the per-user service that runs the folder sync daemon (`dfs-core folder run`)."""

    home: Path  # DFS_HOME, which holds the list of synced folders

    @property
    def command(self) -> list[str]:
        """The command line that the service runs."""
        return program("folder", "run")


@dataclass(frozen=True, slots=True)
class ServicePlan:
    """The configuration of a node's service. `writes` lists directories besides `data_dir` that the node writes to."""

    data_dir: Path
    options: tuple[str, ...] = ()  # passed to 'dfs-core node'
    user: str = ""  # the account of a system service; if empty, the owner of `data_dir`
    environment: Path | None = None  # a file with environment variables
    writes: tuple[Path, ...] = ()

    @property
    def command(self) -> list[str]:
        """The command line that the service runs."""
        return program("node", "--data-dir", str(self.data_dir), *self.options)


class ServiceState(msgspec.Struct, frozen=True):
    """The state of a service as the operating system reports it.

    `exit_code` is from the last run, or -1 if unknown. After a signal it is 128 plus the signal's number, as in shells.
    """

    name: str
    path: str
    installed: bool
    state: str = "unknown"  # active, activating, failed, inactive
    at_boot: bool = False
    pid: int = 0
    exit_code: int = -1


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
    if shutil.which("systemctl") is None:
        raise ConfigError("this machine has no systemd: let its own service manager run 'dfs-core node'")
    return SystemdUnit(name, system=system, folder=folder, of_node=of_node)


def services_of(data_dir: Path) -> list[ServiceState]:
    """Return the user and system services that run the node in `data_dir`. Only services named 'dfs' are found."""
    found = []
    for system in (False, True):
        try:
            known = service("dfs", system=system)
            if str(data_dir) in known.path.read_text().replace("%%", "%"):
                found.append(known.state())
        except (OSError, ConfigError, NodeFailed, UnicodeDecodeError):
            continue
    return found


def data_dir_of(managed: Service) -> Path | None:
    """Return the data directory of the node that a service runs, or None if its file does not name one."""
    with suppress(OSError, ValueError, KeyError, IndexError, ExpatError):
        text = managed.path.read_text()
        if isinstance(managed, SystemdUnit):
            return Path(text.split(f"\n{_DESCRIPTION}")[1].partition("\n")[0].replace("%%", "%"))
        words = plistlib.loads(text.encode())["ProgramArguments"]
        return Path(words[words.index("--data-dir") + 1])
    return None


class SystemdUnit:
    """A service managed by systemd. `path` is its unit file."""

    def __init__(self, name: str, *, system: bool, folder: Path | None = None, of_node: bool = True) -> None:
        self.name, self._system, self._of_node = name, system, of_node
        self.path = (folder or _unit_directory(system)) / f"{name}.service"

    def text(self, plan: ServicePlan | FoldersPlan) -> str:
        """Return the content of the unit file for `plan`."""
        lines = _folders_unit(plan) if isinstance(plan, FoldersPlan) else _unit(plan, self.name, system=self._system)
        return "\n".join([f"# {MADE_BY}", *lines, ""])

    def install(self, plan: ServicePlan | FoldersPlan) -> None:
        """Write the unit file, enable the service and (re)start it.

        Raises NodeFailed if systemctl fails, ConfigError if writing the file needs root, and InvalidInput if an
        existing file was not written by dfs.
        """
        _write(self.path, self.text(plan).encode())
        self._control("daemon-reload")
        self._control("enable", self.path.name)
        self._control("restart", self.path.name)  # 'enable --now' would leave a running node with the old settings

    def remove(self) -> bool:
        """Stop the service and delete its unit file. Returns False if it was not installed."""
        if not self.path.exists():
            return False
        _check_ours(self.path)
        self._control("disable", "--now", self.path.name)
        _delete(self.path)
        self._control("daemon-reload")
        return True

    def state(self) -> ServiceState:
        if not self.path.exists():
            return ServiceState(self.name, str(self.path), installed=False)
        names = "ActiveState,UnitFileState,MainPID,ExecMainCode,ExecMainStatus"
        shown = self._control("show", self.path.name, f"--property={names}")
        properties = dict(line.partition("=")[::2] for line in shown.splitlines())
        enabled = properties.get("UnitFileState") == "enabled"
        exit_code = _number(properties.get("ExecMainStatus"), -1)
        if properties.get("ExecMainCode") in _BY_SIGNAL:
            exit_code += SIGNALLED
        return ServiceState(
            self.name,
            str(self.path),
            installed=True,
            state=properties.get("ActiveState", "unknown"),
            at_boot=enabled and (self._system or _lingers()),
            pid=_number(properties.get("MainPID"), 0),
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
        done = _run(["loginctl", "enable-linger"])
        return done is not None and done.returncode == 0

    def by_hand(self) -> str:
        """Return the shell command with which an administrator makes the service start at boot."""
        return f"sudo loginctl enable-linger {_user_name()}"

    def _control(self, *words: str) -> str:
        command = ["systemctl", *([] if self._system else ["--user"]), *words]
        done = _run(command)
        if done is None or done.returncode:
            stderr = done.stderr.strip().splitlines()[-1:] if done else []
            hint = "" if self._system else "; log in directly, not with su or sudo"
            hint += ", or install the service with --system" if hint and self._of_node else ""
            failed = f"'{' '.join(command)}' failed: {stderr[0] if stderr else 'no answer'}"
            raise NodeFailed(self.path.name, failed + (hint if stderr and "bus" in stderr[0].lower() else ""))
        return done.stdout


class LaunchdJob:
    """A service managed by launchd. It logs to a file, since macOS does not keep the stderr of services."""

    def __init__(self, name: str, *, system: bool, folder: Path | None = None, of_node: bool = True) -> None:
        self.name, self._system, self._of_node = name, system, of_node
        default_directory = Path("/Library/LaunchDaemons") if system else _home() / "Library/LaunchAgents"
        self.path = (folder or default_directory) / f"{self._label}.plist"

    @property
    def _label(self) -> str:
        return f"{self.name}.node"

    @property
    def _domain(self) -> str:
        return "system" if self._system else f"gui/{os.getuid()}"

    @property
    def _log(self) -> Path:
        return (SYSTEM_LOGS if self._system else _home() / "Library/Logs") / f"{self.name}.log"

    def text(self, plan: ServicePlan | FoldersPlan) -> str:
        """Return the job's property list.

        launchd restarts a job after any exit code except 0. The node is therefore run with `--launchd`, which makes it
        exit with 0 when it must not be restarted.
        """
        if isinstance(plan, FoldersPlan):
            words, variables = plan.command, {"DFS_HOME": str(plan.home)}
        else:
            words = [*plan.command, "--launchd"]
            variables = read_variables(plan.environment) if plan.environment else {}
        job: dict[str, object] = {
            "Label": self._label,
            "ProgramArguments": words,
            "RunAtLoad": True,
            "KeepAlive": {"SuccessfulExit": False},
            "ThrottleInterval": 10,
            "ExitTimeOut": 60,
            "Umask": 0o077,
            "SoftResourceLimits": {"NumberOfFiles": 65536},
            "StandardErrorPath": str(self._log),
            "StandardOutPath": str(self._log),
            "EnvironmentVariables": variables,
        }
        if self._system and isinstance(plan, ServicePlan):
            job["UserName"] = plan.user or _owner(plan.data_dir)
        return plistlib.dumps(job).decode().replace("<plist", f"<!-- {MADE_BY} -->\n<plist", 1)

    def install(self, plan: ServicePlan | FoldersPlan) -> None:
        _write(self.path, self.text(plan).encode(), 0o600)  # it may contain secrets
        if self._system and isinstance(plan, ServicePlan):
            _make_log(self._log, plan.user or _owner(plan.data_dir))
        self._unload()
        try:
            self._control("bootstrap", self._domain, str(self.path))
        except NodeFailed:
            # The domain gui/UID exists only while the user is logged in at the screen (launchctl(1)).
            found = _run(["launchctl", "print", self._domain])
            if self._system or (found is not None and found.returncode == 0):
                raise
            _delete(self.path)
            raise NodeFailed(
                self._label,
                f"macOS runs a user's services only after a desktop login, and {_user_name()} has no desktop session"
                + (": install the service with --system" if self._of_node else ""),
            ) from None

    def remove(self) -> bool:
        if not self.path.exists():
            return False
        _check_ours(self.path)
        self._unload()
        _delete(self.path)
        return True

    def _unload(self) -> None:
        """Stop the job if it is loaded, and wait until it is gone.

        `launchctl bootout` returns before the job has exited, and `launchctl bootstrap` fails while the job still
        exists.
        """
        _run(["launchctl", "bootout", f"{self._domain}/{self._label}"])
        give_up_at = time.monotonic() + _COMMAND_TIMEOUT_S
        while self._shown():
            if time.monotonic() >= give_up_at:
                raise NodeFailed(self._label, f"the service did not stop in time; see {self.logs()}")
            time.sleep(_POLL_S)

    def _shown(self) -> str:
        """Return the output of `launchctl print` for the job, or "" if the job is not loaded."""
        done = _run(["launchctl", "print", f"{self._domain}/{self._label}"])
        return done.stdout if done is not None and done.returncode == 0 else ""

    def state(self) -> ServiceState:
        if not self.path.exists():
            return ServiceState(self.name, str(self.path), installed=False)
        shown = self._shown()
        properties = dict(re.findall(r"^\s*(state|pid|last exit code) = (\S+)", shown, re.MULTILINE))
        exit_code = _number(properties.get("last exit code"), -1)
        idle_state = "failed" if exit_code > 0 else "activating" if shown and exit_code < 0 else "inactive"
        return ServiceState(
            self.name,
            str(self.path),
            installed=True,
            state="active" if properties.get("state") == "running" else idle_state,
            at_boot=self._system,
            pid=_number(properties.get("pid"), 0),
            exit_code=exit_code,
        )

    def logs(self) -> str:
        return f"tail -f {self._log}"

    def start_at_boot(self) -> bool:
        return self._system

    def by_hand(self) -> str:
        return "sudo dfs-core service install --system --data-dir DIR"

    def _control(self, *words: str) -> None:
        done = _run(["launchctl", *words])
        if done is None or done.returncode:
            stderr = done.stderr.strip() if done else "no answer"
            raise NodeFailed(self._label, f"'launchctl {' '.join(words)}' failed: {stderr}")


Service = SystemdUnit | LaunchdJob


# -- the unit file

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


def _unit(plan: ServicePlan, name: str, *, system: bool) -> list[str]:
    writes = " ".join(_quoted(str(path)) for path in (plan.data_dir, *plan.writes))
    lines = ["[Unit]", f"{_DESCRIPTION}{str(plan.data_dir).replace('%', '%%')}"]
    if system:
        lines += ["Wants=network-online.target", "After=network-online.target", f"RequiresMountsFor={writes}"]
    lines += ["", "[Service]"]
    if system:
        # The control socket is created there if the data directory's path is too long (`transport/control_socket.py`).
        lines += [f"User={plan.user or _owner(plan.data_dir)}", f"RuntimeDirectory={name}", "RuntimeDirectoryMode=0700"]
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


def _unit_directory(system: bool) -> Path:
    if system:
        return Path("/etc/systemd/system")
    chosen = os.environ.get("XDG_CONFIG_HOME", "")
    return (Path(chosen) if chosen.startswith("/") else _home() / ".config") / "systemd/user"


def _home() -> Path:
    try:
        return Path.home()
    except RuntimeError:
        raise InvalidInput("this user has no home directory for user services: use --system") from None


# -- the operating system


def _run(command: Sequence[str]) -> subprocess.CompletedProcess[str] | None:
    """Run a command and capture its output. Returns None if it could not be started or timed out."""
    try:
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=_COMMAND_TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired):
        return None


def _write(path: Path, content: bytes, mode: int = 0o644) -> None:
    if path.exists():
        _check_ours(path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(
            path, "wb", opener=lambda name, flags: os.open(name, flags, mode)
        ) as file:  # never readable by others
            os.fchmod(file.fileno(), mode)
            file.write(content)
    except PermissionError as error:
        raise ConfigError(f"{path}: only an administrator can write it: run the same command with sudo") from error


def _make_log(path: Path, user: str) -> None:
    """Create a launchd job's log file, owned by `user`.

    launchd opens the log as the job's user (`job_setup_attributes` in its core.c). That user cannot create files in the
    log directory, so the file must exist beforehand.
    """
    try:
        owner = int(user) if user.isdigit() else pwd.getpwnam(user).pw_uid
    except KeyError:
        raise InvalidInput(f"this machine has no user {user!r}") from None
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o640)
    try:
        os.fchown(file, owner, -1)
    finally:
        os.close(file)


def _delete(path: Path) -> None:
    try:
        path.unlink()
    except PermissionError as error:
        raise ConfigError(f"{path}: only an administrator can delete it: run the same command with sudo") from error


def _check_ours(path: Path) -> None:
    if MADE_BY not in path.read_text(errors="replace"):
        raise InvalidInput(f"{path} was not written by dfs: move it away first, or choose another --unit")


def _lingers() -> bool:
    """Return whether systemd runs this user's services without a login (lingering)."""
    done = _run(["loginctl", "show-user", _user_name(), "--property=Linger", "--value"])
    return done is not None and done.stdout.strip() == "yes"


def _user_name() -> str:
    return pwd.getpwuid(os.geteuid()).pw_name


def _owner(directory: Path) -> str:
    owner = directory.stat().st_uid
    try:
        return pwd.getpwuid(owner).pw_name
    except KeyError:
        return str(owner)


def _number(text: str | None, default: int) -> int:
    return int(text) if text and text.isdigit() else default
