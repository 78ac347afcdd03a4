"""The user's service that keeps synchronised folders the same. It is no node, and runs on machines without one, too."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress

from blake3 import blake3

from dfs_core.client.sync_service.config import listed, place, runner_pid
from dfs_core.errors import ConfigError, NodeFailed
from dfs_core.local.service import FoldersPlan, Service, program, service
from dfs_core.paths import home

_WAIT_S = 20.0
_LOOK_S = 0.05


def folder_service() -> Service:
    """The service. ConfigError: this machine has neither systemd nor launchd."""
    chosen = os.environ.get("DFS_HOME")  # several lists of folders may be kept the same
    name = f"dfs-folders{f'-{blake3(os.fsencode(home())).hexdigest(4)}' if chosen else ''}"
    return service(name, system=False, of_node=False)


def keep_running() -> str:
    """Let the folders be kept the same from now on and after each start. Returns what the user must do for the latter;
    empty: nothing. NodeFailed: the process has not started.
    """
    alone = runner_pid()
    try:
        found = folder_service()
        if alone and found.state().state == "active":
            return ""
        _install(found)
        if alone:  # the service takes its place
            _end(alone)
            _install(found)
    except (ConfigError, NodeFailed) as error:
        if alone:
            return ""
        start_alone()
        _await_start("what 'dfs-core folder run' says")
        if isinstance(error, ConfigError):
            return "this machine has no systemd: let 'dfs-core folder run' start with it, or type it after each restart"
        return f"after a restart of this machine, type 'dfs-core folder resume': the system took no service ({error})"
    _await_start(found.logs())
    return "" if found.start_at_boot() else f"this begins when you log in; to begin at boot: {found.by_hand()}"


def renew() -> int:
    """Start the service anew, as after an upgrade, if it has folders. Returns their number."""
    count = len(listed())
    if count:
        if pid := runner_pid():
            _end(pid)
        _install(folder_service())
        _await_start(folder_service().logs())
    return count


def end() -> None:
    """Keep no folder the same any more, and delete the service. The list stays."""
    with suppress(ConfigError, NodeFailed):  # without a list, it does nothing
        folder_service().remove()
    if pid := runner_pid():
        _end(pid)


def _install(found: Service) -> None:
    """NodeFailed: the system does not take it, as after su."""
    is_new = not found.path.exists()
    try:
        found.install(FoldersPlan(home()))
    except NodeFailed:
        if is_new:
            found.path.unlink(missing_ok=True)
        raise


def _await_start(log: str) -> None:
    _wait(lambda: runner_pid() != 0, f"the process that keeps the folders the same has not started; see {log}")


def _wait(reached: Callable[[], bool], failed: str) -> None:
    give_up_at = time.monotonic() + _WAIT_S
    while not reached():
        if time.monotonic() >= give_up_at:
            raise NodeFailed(str(place()), failed)
        time.sleep(_LOOK_S)


def _end(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
    _wait(lambda: runner_pid() != pid, f"process {pid}, which keeps the folders the same, does not end")


def start_alone() -> None:
    """Start the process without a service.

    In the folder where the command was typed, it would keep a disk from being unmounted, and Python might import files
    of the user that are named like modules.
    """
    chosen = {"DFS_HOME": str(home())} if os.environ.get("DFS_HOME") else {}  # it may be relative
    subprocess.Popen(
        program("folder", "run"),
        cwd="/",
        env={**os.environ, **chosen},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
