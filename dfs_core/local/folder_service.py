"""Install, start and stop the per-user service that runs the folder sync daemon (`dfs-core folder run`).

The daemon is a client, not a node, so it also runs on machines that have no node.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress

from blake3 import blake3

from dfs_core.errors import ConfigError, NodeFailed
from dfs_core.local.launchd_permissions import folders_warning
from dfs_core.local.service import FoldersPlan, LaunchdJob, Service, program, service
from dfs_core.paths import home
from dfs_core.sync.service.config import daemon_is_outdated, daemon_pid, default_config_dir, load_folders, now_ms
from dfs_core.util.child_python import python_environment

_WAIT_S = 20.0
_POLL_S = 0.05


def folder_service() -> Service:
    """Return the service of the folder sync daemon. Raises ConfigError if there is neither systemd nor launchd."""
    chosen = os.environ.get("DFS_HOME")  # each DFS_HOME has its own list of folders, and so its own service
    name = f"dfs-folders{f'-{blake3(os.fsencode(home())).hexdigest(4)}' if chosen else ''}"
    return service(name, system=False, of_node=False)


def ensure_running() -> str:
    """Make sure that the folder sync daemon runs now, and if possible after every reboot.

    If the daemon will not start at boot by itself or lacks a permission of macOS, returns instructions for the user,
    and otherwise "". A daemon from before an upgrade is replaced. Raises NodeFailed if the daemon does not start.
    """
    if daemon_is_outdated():
        _stop_daemon()
    running_pid, started_ms = daemon_pid(), now_ms()
    try:
        found = folder_service()
        if running_pid and found.state().state == "active":
            return folders_warning()
        _install(found)
        if running_pid:  # replace the daemon that is already running with the service
            _terminate(running_pid)
            _install(found)
    except (ConfigError, NodeFailed) as error:
        if running_pid:
            return ""
        _start_standalone_and_wait()
        if isinstance(error, ConfigError):
            return (
                "syncing now runs in the background, but this machine has no systemd: start 'dfs-core folder run' at"
                " boot, or run it after each restart"
            )
        return (
            f"syncing now runs in the background, but the sync service could not be installed ({error}): run"
            " 'dfs-core folder resume' after each reboot"
        )
    _await_start(found.logs())
    if isinstance(found, LaunchdJob):  # launchd cannot start a user's job at boot
        return folders_warning(started_ms) or "syncing starts whenever you log in"
    if found.start_at_boot():
        return ""
    return f"syncing stops when you log out, and starts when you log in; to keep it running, run: {found.by_hand()}"


def renew() -> int:
    """Reinstall and restart the sync service, for example after an upgrade. Return the number of synced folders.

    Does nothing if there are none. If systemd cannot be reached, as after `su`, a daemon that has no service is
    replaced by another such daemon.
    """
    count = len(load_folders())
    if not count:
        return 0
    found = folder_service()
    was_standalone = bool(daemon_pid()) and not found.is_installed()
    _stop_daemon()
    try:
        _install(found)
    except NodeFailed:
        if not was_standalone:
            raise
        _start_standalone_and_wait()
    else:
        _await_start(found.logs())
    return count


def is_set_up() -> bool:
    """Return whether the folder sync daemon runs or has a service."""
    return bool(daemon_pid()) or folder_service().is_installed()


def end() -> None:
    """Stop syncing all folders and remove the service. The list of synced folders is kept."""
    with suppress(ConfigError, NodeFailed):  # a leftover service does nothing without a list
        folder_service().remove()
    _stop_daemon()


def _install(found: Service) -> None:
    """Install and start the service. Raises NodeFailed if the service manager rejects it, as happens after `su`."""
    is_new = not found.path.exists()
    try:
        found.install(FoldersPlan(home()))
    except NodeFailed:
        if is_new:
            found.path.unlink(missing_ok=True)
        raise


def _await_start(log: str) -> None:
    _wait(lambda: daemon_pid() != 0, f"the process that syncs the folders has not started; see {log}")


def _wait(reached: Callable[[], bool], failed: str) -> None:
    give_up_at = time.monotonic() + _WAIT_S
    while not reached():
        if time.monotonic() >= give_up_at:
            raise NodeFailed(str(default_config_dir()), failed)
        time.sleep(_POLL_S)


def _stop_daemon() -> None:
    if pid := daemon_pid():
        _terminate(pid)


def _terminate(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
    _wait(lambda: daemon_pid() != pid, f"process {pid}, which syncs the folders, did not exit when asked to stop")


def _start_standalone_and_wait() -> None:
    start_standalone()
    _await_start("the output of 'dfs-core folder run'")


def start_standalone() -> None:
    """Start the folder sync daemon as a detached process, without a service manager.

    Its working directory is "/". In the user's working directory, it would prevent that disk from being unmounted.
    """
    chosen = {"DFS_HOME": str(home())} if os.environ.get("DFS_HOME") else {}  # it may be relative
    subprocess.Popen(
        program("folder", "run"),
        cwd="/",
        env={**python_environment(), **chosen},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
