"""Run a node or the folder sync daemon as a launchd job on macOS."""

from __future__ import annotations

import os
import plistlib
import pwd
import re
import shlex
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from xml.parsers.expat import ExpatError

from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import InvalidInput, NodeFailed
from dfs_core.local.environment_file import read_variables
from dfs_core.local.service_host import (
    COMMAND_TIMEOUT_S,
    check_ours,
    delete_service_file,
    number,
    owner_name,
    run_program,
    user_home,
    user_name,
    write_service_file,
)
from dfs_core.local.service_plan import MADE_BY, SIGNALLED, FoldersPlan, ServicePlan, ServiceState
from dfs_core.machine.node_record import DEFAULT_SERVICE

SYSTEM_LOGS = Path("/Library/Logs")

_POLL_S = 0.2
_ENVIRONMENT_SOURCE = "SERVICE_ENVIRONMENT_FILE"  # names the file of a job's variables, for the next installation
# A property of the job itself. Nested blocks, such as its coalitions, are indented further and have a `state` too.
_PROPERTY = re.compile(r"^\t(\w[\w ]*) = (.*)$", re.MULTILINE)


class LaunchdJob:
    """A service managed by launchd. It logs to a file, since macOS does not keep the stderr of services."""

    def __init__(self, name: str, *, system: bool, folder: Path | None = None, of_node: bool = True) -> None:
        self.name, self._system, self._of_node = name, system, of_node
        default_directory = Path("/Library/LaunchDaemons") if system else user_home() / "Library/LaunchAgents"
        self.path = (folder or default_directory) / f"{self._label}.plist"

    @property
    def system(self) -> bool:
        return self._system

    def is_installed(self) -> bool:
        return self.path.exists()

    @property
    def _label(self) -> str:
        return f"{self.name}.node"

    @property
    def _domain(self) -> str:
        return "system" if self._system else f"gui/{os.getuid()}"

    @property
    def _log(self) -> Path:
        return (SYSTEM_LOGS if self._system else user_home() / "Library/Logs") / f"{self.name}.log"

    def text(self, plan: ServicePlan | FoldersPlan) -> str:
        """Return the job's property list.

        launchd restarts a job after any exit code except 0. The node is therefore run with `--launchd`, which makes it
        exit with 0 when it must not be restarted.
        """
        if isinstance(plan, FoldersPlan):
            words, variables = plan.command, {"DFS_HOME": str(plan.home)}
        else:
            words = [*plan.command, "--launchd"]
            source = plan.environment
            variables = {**read_variables(source), _ENVIRONMENT_SOURCE: str(source.absolute())} if source else {}
        job: dict[str, object] = {
            "Label": self._label,
            "ProgramArguments": words,
            "RunAtLoad": True,
            "KeepAlive": {"SuccessfulExit": False},
            "ThrottleInterval": 10,
            "ExitTimeOut": 60,
            "SoftResourceLimits": {"NumberOfFiles": 65536},
            "StandardErrorPath": str(self._log),
            "StandardOutPath": str(self._log),
            "EnvironmentVariables": variables,
        }
        if isinstance(plan, ServicePlan):  # synced folders get the usual permissions, like the user's other files
            job["Umask"] = 0o077
        if self._system and isinstance(plan, ServicePlan):
            job["UserName"] = plan.user or owner_name(plan.data_dir)
        return plistlib.dumps(job).decode().replace("<plist", f"<!-- {MADE_BY} -->\n<plist", 1)

    def install(self, plan: ServicePlan | FoldersPlan) -> None:
        write_service_file(self.path, self.text(plan).encode(), 0o600)  # it may contain secrets
        if self._system and isinstance(plan, ServicePlan):
            _make_log(self._log, plan.user or owner_name(plan.data_dir))
        self._unload()
        try:
            self._control("bootstrap", self._domain, str(self.path))
        except NodeFailed:
            # The domain gui/UID exists only while the user is logged in at the screen (launchctl(1)).
            found = run_program(["launchctl", "print", self._domain])
            if self._system or (found is not None and found.returncode == 0):
                raise
            delete_service_file(self.path)
            raise NodeFailed(
                self._label,
                f"macOS runs a user's services only after a desktop login, and {user_name()} has no desktop session"
                + (": install the service with --system" if self._of_node else ""),
            ) from None

    def installed_plan(self) -> ServicePlan | None:
        """Return the plan of the installed job, or None if there is none or it does not run a node."""
        with suppress(OSError, ValueError, KeyError, IndexError, ExpatError):
            job = plistlib.loads(read_whole(self.path))
            words = [word for word in job["ProgramArguments"] if word != "--launchd"]
            data_dir, *options = words[words.index("--data-dir") + 1 :]
            source = job.get("EnvironmentVariables", {}).get(_ENVIRONMENT_SOURCE)
            return ServicePlan(
                Path(data_dir), tuple(options), job.get("UserName", ""), Path(source) if source else None
            )
        return None

    def restart(self) -> None:
        """Stop the job if it runs, and start it."""
        self._unload()
        self._control("bootstrap", self._domain, str(self.path))

    def stop(self) -> None:
        """Stop the job until the next login or boot."""
        self._unload()

    def remove(self) -> bool:
        if not self.path.exists():
            return False
        check_ours(self.path)
        self._unload()
        delete_service_file(self.path)
        return True

    def _unload(self) -> None:
        """Stop the job if it is loaded, and wait until it is gone.

        `launchctl bootout` returns before the job has exited, and `launchctl bootstrap` fails while the job still
        exists.
        """
        run_program(["launchctl", "bootout", f"{self._domain}/{self._label}"])
        give_up_at = time.monotonic() + COMMAND_TIMEOUT_S
        while self._shown():
            if time.monotonic() >= give_up_at:
                raise NodeFailed(self._label, f"the service did not stop in time; see {self.logs()}")
            time.sleep(_POLL_S)

    def _shown(self) -> str:
        """Return the output of `launchctl print` for the job, or "" if the job is not loaded."""
        done = run_program(["launchctl", "print", f"{self._domain}/{self._label}"])
        return done.stdout if done is not None and done.returncode == 0 else ""

    def state(self) -> ServiceState:
        if not self.path.exists():
            return ServiceState(self.name, str(self.path), installed=False)
        shown = self._shown()
        properties = dict(_PROPERTY.findall(shown))
        exit_code = _exit_code(properties)
        idle_state = "failed" if exit_code > 0 else "activating" if shown and exit_code < 0 else "inactive"
        return ServiceState(
            self.name,
            str(self.path),
            installed=True,
            state="active" if properties.get("state") == "running" else idle_state,
            at_boot=self._system,
            pid=number(properties.get("pid"), 0),
            exit_code=exit_code,
        )

    def logs(self) -> str:
        return f"tail -f {self._log}"

    def read_log(self, lines: int) -> list[str] | None:
        done = run_program(["tail", "-n", str(lines), str(self._log)])
        return None if done is None or done.returncode else done.stdout.splitlines()

    def start_at_boot(self) -> bool:
        return self._system

    def by_hand(self) -> str:
        """Return the shell commands that replace a user's job with a system job, which starts at boot."""
        plan = self.installed_plan()
        unit = () if self.name == DEFAULT_SERVICE else ("--unit", self.name)
        install = ["sudo", "dfs-core", "service", "install", "--system", *unit]
        install += ["--data-dir", str(plan.data_dir) if plan else "DIR"]
        if plan and plan.environment:
            install += ["--environment", str(plan.environment)]
        if plan and plan.options:
            install += ["--", *plan.options]
        return f"{shlex.join(('dfs-core', 'service', 'remove', *unit))} && {shlex.join(install)}"

    def _control(self, *words: str) -> None:
        done = run_program(["launchctl", *words])
        if done is None or done.returncode:
            stderr = done.stderr.strip() if done else "no answer"
            raise NodeFailed(self._label, f"'launchctl {' '.join(words)}' failed: {stderr}")


def _exit_code(properties: Mapping[str, str]) -> int:
    """Return the exit code of a job's last run, as `ServiceState` defines it.

    launchctl prints a code like "1", "78: EX_CONFIG" or "(never exited)", and a signal like "Killed: 9".
    """
    if signal := number(properties.get("last terminating signal", "").rpartition(" ")[2], 0):
        return SIGNALLED + signal
    return number(properties.get("last exit code", "").partition(":")[0], -1)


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
