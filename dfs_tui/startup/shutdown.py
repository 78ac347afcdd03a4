"""Ending the dashboard without `q`: by a signal, a closed terminal or a closed browser window.

The dashboard leaves, restores the terminal, and stops or names its nodes. If that takes too long, a thread ends the
process, because a dashboard that nobody sees must not keep a cluster running.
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

from dfs_core.util.format import shell_word

SIGNALS = tuple(
    signal.Signals[name]
    for name in ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGXCPU")
    if name in signal.Signals.__members__
)
LEAVE_S = 5.0  # until the terminal is restored
SETTLE_S = 40.0  # after that, until the nodes are stopped
AGAIN_S = 1.0  # a second signal after this time ends the process at once; `timeout` sends the first one twice
RESTORE_S = 1.0  # to restore the terminal when the process is ended at once


def hang_up() -> None:
    """Report that the terminal is gone, from any thread. Has no effect without a `Shutdown`."""
    if callable(signal.getsignal(signal.SIGHUP)):
        os.kill(os.getpid(), signal.SIGHUP)


def still_running() -> str:
    """One line with the running local nodes and the command that stops them; empty if there are none."""
    from dfs_core.local import DfsError, LocalCluster

    try:
        cluster = LocalCluster()
        names = [node.name for node in cluster.nodes() if node.pid is not None]
    except DfsError:
        return ""
    if not names:
        return ""
    root = f" --root {shell_word(str(cluster.root))}" if "DFS_HOME" in os.environ else ""
    go = "goes" if len(names) == 1 else "go"
    return f"dfs-tui: {', '.join(names)} {go} on running; this stops them: {_beside()} local down{root}"


def _beside() -> str:
    """The path of `dfs-core` as a shell finds it from here."""
    program = Path(sys.executable).with_name("dfs-core")
    found = shutil.which("dfs-core")
    if not program.exists() or (found and Path(found).samefile(program)):
        return "dfs-core"
    here = Path.cwd()
    return shell_word(str(program.relative_to(here) if program.is_relative_to(here) else program))


class Shutdown:
    """`with Shutdown(restore)`: signals end the dashboard in good order.

    `restore` restores the terminal and may be called at any time, also while it runs. Before `leave` is set, a signal
    raises SystemExit. With `is_process` it ends the process there and then: modules written in C ignore an exception
    while they are imported, and the interpreter crashes when they are used.
    """

    def __init__(self, restore: Callable[[], None], *, is_process: bool = False) -> None:
        self._restore, self._is_process = restore, is_process
        self._before: dict[signal.Signals, Any] = {}
        self._in_time = threading.Event()
        self._told_at = 0.0
        self.leave: Callable[[], None] | None = None
        self.last_message: Callable[[], str] = str  # printed at the very end; empty: nothing
        self.code = 0  # exit code of the process; 0: there was no signal

    def __enter__(self) -> Shutdown:
        self.listen()
        return self

    def __exit__(self, *_: object) -> None:
        self._restore()  # the signal may have come before the terminal was set up completely
        self._say_last()
        self._limit(0)
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def listen(self) -> None:
        """Install the signal handlers, again if somebody else has replaced them."""
        for number in SIGNALS:
            before = signal.signal(number, self._told)
            self._before.setdefault(number, before if before is not None else signal.SIG_DFL)

    def settle(self) -> None:
        """Allow more time after the terminal is restored."""
        self._limit(SETTLE_S)

    def _told(self, number: int, _: FrameType | None) -> None:
        if self.code:
            if number != signal.SIGHUP and time.monotonic() - self._told_at > AGAIN_S:
                self._at_once()
            return
        self.code, self._told_at = 128 + number, time.monotonic()
        self._limit(LEAVE_S)
        if self.leave is None:
            if self._is_process:
                self._restore()
                os._exit(self.code)
            raise SystemExit(self.code)
        self.leave()

    def _say_last(self) -> None:
        """Print the last message, once."""
        last_message, self.last_message = self.last_message, str
        if line := last_message():
            with contextlib.suppress(OSError):
                sys.stderr.write(f"{line}\n")  # one call: print makes two, and the process may end between them
                sys.stderr.flush()

    def _limit(self, seconds: float) -> None:
        """End the process after this time; 0: no limit."""
        self._in_time.set()
        self._in_time = in_time = threading.Event()

        def wait() -> None:
            if not in_time.wait(seconds):
                self._at_once()

        if seconds:
            threading.Thread(target=wait, daemon=True).start()

    def _at_once(self) -> NoReturn:
        """End the process. Does not wait for a terminal that accepts no output."""

        def give_back() -> None:
            self._restore()
            self._say_last()

        restoring = threading.Thread(target=give_back, daemon=True)
        restoring.start()
        restoring.join(RESTORE_S)
        os._exit(self.code or 1)
