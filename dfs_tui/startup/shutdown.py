"""Shut the dashboard down when the user did not quit it: on a signal, a closed terminal or a closed browser window.

The dashboard exits, restores the terminal, and either stops its nodes or prints which ones still run. If that takes too
long, a watchdog thread ends the process, because a dashboard that the user cannot see must not keep a cluster running.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import shell_word

SIGNALS = tuple(
    signal.Signals[name]
    for name in ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGXCPU")
    if name in signal.Signals.__members__
)
LEAVE_S = 5.0  # time allowed for exiting the app and restoring the terminal
SETTLE_S = 40.0  # time allowed after that for stopping the nodes
AGAIN_S = 1.0  # a second signal after this time forces an exit; `timeout` sends its signal twice in a row
RESTORE_S = 1.0  # time allowed for restoring the terminal in a forced exit


def hang_up() -> None:
    """Send SIGHUP to this process because the terminal is gone. Does nothing unless a `Shutdown` is active.

    Safe to call from any thread.
    """
    if callable(signal.getsignal(signal.SIGHUP)):
        os.kill(os.getpid(), signal.SIGHUP)


def still_running() -> str:
    """Return a message that names the running local nodes and the command to stop them, or "" if none are running."""
    from dfs_core.local import DfsError, LocalCluster

    try:
        cluster = LocalCluster()
        names = [node.name for node in cluster.nodes() if node.pid is not None]
    except DfsError:
        return ""
    if not names:
        return ""
    root = f" --root {shell_word(str(cluster.root))}" if "DFS_HOME" in os.environ else ""
    verb = "is" if len(names) == 1 else "are"
    return f"dfs-tui: {some_names(names)} {verb} still running; stop with: {_dfs_core_command()} local down{root}"


def _dfs_core_command() -> str:
    """Return the command that runs this installation's `dfs-core` from the user's shell: its name, or else its path."""
    program = Path(sys.executable).with_name("dfs-core")
    found = shutil.which("dfs-core")
    if not program.exists() or (found and Path(found).samefile(program)):
        return "dfs-core"
    here = Path.cwd()
    return shell_word(str(program.relative_to(here) if program.is_relative_to(here) else program))


class Shutdown:
    """A context manager that turns signals into an orderly shutdown of the dashboard.

    `restore` restores the terminal. It must be safe to call at any time, even while another call of it is in progress.

    A signal calls the callback in the attribute `leave`. During startup, that attribute is still unset, and a signal
    raises SystemExit instead or, if `is_process` is true, exits the process immediately. An exception is not safe then:
    a C extension module that is being imported would ignore it, and crash the interpreter later.
    """

    def __init__(self, restore: Callable[[], None], *, is_process: bool = False) -> None:
        self._restore, self._is_process = restore, is_process
        self._before: dict[signal.Signals, Any] = {}
        self._in_time = threading.Event()
        self._signal_at = 0.0
        self.leave: Callable[[], None] | None = None
        self.last_message: Callable[[], str] = str  # returns the text to print at the very end, if any
        self.code = 0  # exit code of the process; 0 if no signal arrived

    def __enter__(self) -> Shutdown:
        self.listen()
        return self

    def __exit__(self, *_: object) -> None:
        self._restore()  # the signal may have come before the terminal was set up completely
        self._print_last_message()
        self._set_watchdog(0)
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def listen(self) -> None:
        """Install the signal handlers. Call this again if other code has replaced them."""
        for number in SIGNALS:
            before = signal.signal(number, self._handle_signal)
            self._before.setdefault(number, before if before is not None else signal.SIG_DFL)

    def extend_watchdog(self) -> None:
        """Restart the watchdog with the longer timeout for stopping nodes. Call this once the terminal is restored."""
        self._set_watchdog(SETTLE_S)

    def _handle_signal(self, number: int, _: FrameType | None) -> None:
        if self.code:
            if number != signal.SIGHUP and time.monotonic() - self._signal_at > AGAIN_S:
                self._exit_now()
            return
        self.code, self._signal_at = 128 + number, time.monotonic()
        self._set_watchdog(LEAVE_S)
        if self.leave is None:
            if self._is_process:
                self._restore()
                os._exit(self.code)
            raise SystemExit(self.code)
        self.leave()

    def _print_last_message(self) -> None:
        """Print the final message to standard error, unless it was already printed."""
        last_message, self.last_message = self.last_message, str
        if line := last_message():
            with contextlib.suppress(OSError):
                # A single write: print() makes two, and the process may exit between them
                sys.stderr.write(f"{line}\n")
                sys.stderr.flush()

    def _set_watchdog(self, seconds: float) -> None:
        """Restart the watchdog, which forces an exit after `seconds`. A value of 0 turns it off."""
        self._in_time.set()
        self._in_time = in_time = threading.Event()

        def wait() -> None:
            if not in_time.wait(seconds):
                self._exit_now()

        if seconds:
            threading.Thread(target=wait, daemon=True).start()

    def _exit_now(self) -> NoReturn:
        """Exit the process now, waiting at most RESTORE_S for the terminal to be restored."""

        def restore_and_print() -> None:
            self._restore()
            self._print_last_message()

        restoring = threading.Thread(target=restore_and_print, daemon=True)
        restoring.start()
        restoring.join(RESTORE_S)
        os._exit(self.code or 1)
