"""Let a command continue in the background once it has started successfully."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

from dfs_core.cli.run import OK, PARTIAL, end, run_command


def run_in_background(work: Callable[[Callable[[], None]], object]) -> int:
    """Run `work(detach)` in a child process. Call this before any thread or event loop is started.

    Until it calls `detach`, the child prints to the terminal and receives Ctrl-C. Returns 0 as soon as it has done so,
    and otherwise its exit code.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    waiting, detached = os.pipe()
    child = os.fork()
    if not child:
        os.close(waiting)
        end(run_command(lambda: work(lambda: _detach(detached))))
    os.close(detached)
    with os.fdopen(waiting, "rb", buffering=0) as pipe:
        if pipe.read(1):
            return OK
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return code if code > 0 else PARTIAL


def _detach(pipe: int) -> None:
    sys.stdout.flush()
    sys.stderr.flush()
    os.setsid()
    os.chdir("/")  # a working directory would keep its disk from being unmounted
    nothing = os.open(os.devnull, os.O_RDWR)
    for stream in range(3):
        os.dup2(nothing, stream)
    os.close(nothing)
    os.write(pipe, b"1")
    os.close(pipe)
