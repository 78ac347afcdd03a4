"""Describe the state of a service in words."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from signal import NSIG, strsignal

from dfs_core.local.data_disk import missing_disk
from dfs_core.local.service import SIGNALLED, ServiceState
from dfs_core.problems.exit_code_meanings import MEANINGS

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
        meaning = state.detail or ("" if code == 1 else MEANINGS.get(code, ""))  # 1 is any other error
    return f" (exit code {code}{f': {meaning}' if meaning else ''})"
