"""Describe the state of a node's service, and wait until the node of a restarted service answers."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from signal import NSIG, strsignal

from dfs_core.cli.run import EXIT_CODES, MEANINGS, PARTIAL
from dfs_core.cli.terminal import say
from dfs_core.errors import DfsError
from dfs_core.local.data_disk import missing_disk
from dfs_core.local.launchd_permissions import peers_warning, start_advice
from dfs_core.local.service import SIGNALLED, Service, ServiceState
from dfs_core.local.state import is_listening
from dfs_core.transport.control_socket import find_control_socket

NOT_RUNNING = EXIT_CODES["not_running"]
START_S = 30.0
_STOP_S = 70.0  # the service manager kills a node after a minute
_POLL_S = 0.2

# systemd exits with a code from 200 up if it cannot set up the process (systemd.exec(5)).
_SYSTEMD_CODES = range(200, 246)
_SYSTEMD_MEANINGS = {
    200: "systemd cannot enter the working directory",
    203: "systemd cannot run the program: it is missing, or the service's user may not read it",
    216: "the service's group does not exist",
    217: "the service's user does not exist",
    226: "systemd cannot set up the sandbox, probably because the data directory is missing",
}


def state_text(state: ServiceState, data_dir: Path | None, mounts: Iterable[Path] = ()) -> str:
    """Return the state of a service in words, with the reason if it does not run. `mounts` are those of its plan."""
    if state.pid or (state.state == "activating" and not state.keeps_failing):
        process, waits = f", process {state.pid}" if state.pid else "", f" ({state.detail})" if state.detail else ""
        return f"{'starting' if state.state == 'activating' else state.state}{process}{waits}"
    word = "failing, and restarted every 10 s" if state.keeps_failing else state.state
    if state.state != "active" and data_dir and (point := missing_disk(data_dir, mounts)):
        return f"{word} (no disk is mounted at {point}; the node starts when it is)"
    return f"{word} ({state.missing})" if state.missing else f"{word}{_exit_text(state)}"


def _exit_text(state: ServiceState) -> str:
    """Return a message suffix with the service's last exit code and its meaning, or "" if it did not fail."""
    code = state.exit_code
    if code <= 0:
        return ""
    if SIGNALLED < code < SIGNALLED + NSIG:
        return f" (ended by {strsignal(code - SIGNALLED) or 'a signal'})"
    if code in _SYSTEMD_CODES:
        meaning = _SYSTEMD_MEANINGS.get(code, "systemd cannot set up the process")
    else:
        meaning = state.detail or ("" if code == PARTIAL else MEANINGS.get(code, ""))  # 1 is any other error
    return f" (exit code {code}{f': {meaning}' if meaning else ''})"


def is_running(data_dir: Path) -> bool:
    """Return whether the node in `data_dir` responds on its control socket."""
    with suppress(DfsError):
        return is_listening(find_control_socket(data_dir))
    return False


def wait_for_node(managed: Service) -> int:
    """Wait until the service's node responds. Returns the exit code: 0, or 13 if it fails or takes too long."""
    plan, began = managed.installed_plan(), time.monotonic()
    data_dir, stopped_at = plan.data_dir if plan else None, began
    while (state := managed.state()).state != "active" or (data_dir and not is_running(data_dir)):
        now = time.monotonic()
        if state.state == "deactivating" and now < began + _STOP_S:
            stopped_at = now
        if state.has_failed or now >= stopped_at + START_S:
            text = state_text(state, data_dir, plan.mounts if plan else ())
            say(f"the node has not started: {text}; see {managed.logs()}")
            if advice := start_advice():
                say(advice)
            return NOT_RUNNING
        time.sleep(_POLL_S)
    if data_dir and (warning := peers_warning(data_dir)):
        say(warning)
    return 0
