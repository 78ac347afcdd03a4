"""Machines that are network namespaces, for the labs that connect them in different ways."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

DONE_WITHIN_S = 300.0


class Namespaces:
    """Numbered machines and their router or switch (0). All of them share the directory `folder`.

    The interface eth0 of machine N leads to the router's interface hN.
    """

    def __init__(self, folder: Path, machines: Sequence[int]) -> None:
        self.folder = folder
        self._machines = machines
        self._name = f"dfslab{os.getpid()}"
        self._ip = shutil.which("ip") or "ip"  # servers are started with a shorter PATH
        self._running: list[subprocess.Popen[bytes]] = []
        run("ip", "netns", "add", self._name)
        for machine in machines:
            space = self._space(machine)
            run("ip", "netns", "add", space)
            run("ip", "link", "add", f"h{machine}", "netns", self._name, "type", "veth", "peer", "eth0", "netns", space)

    def _space(self, machine: int) -> str:
        return f"{self._name}-{machine}" if machine else self._name

    def prefix(self, machine: int) -> list[str]:
        """Return the words that run a command on a machine."""
        own = [f"HOME={self.folder}/{machine}", f"DFS_HOME={self.folder}/{machine}/dfs", "DFS_MDNS=off"]
        return [self._ip, "netns", "exec", self._space(machine), "env", *own]

    def _command(self, machine: int, command: tuple[str | Path, ...]) -> list[str]:
        return [*self.prefix(machine), *map(str, command)]

    def on(self, machine: int, *command: str | Path) -> str:
        """Run a command on a machine and return its output. Exits the benchmark if the command fails."""
        return run(*self._command(machine, command))

    def works(self, machine: int, *command: str | Path) -> bool:
        """Run a command on a machine and return whether it succeeded."""
        return subprocess.run(self._command(machine, command), capture_output=True, check=False).returncode == 0

    def start(self, machine: int, *command: str | Path) -> None:
        """Start a program on a machine in the background. It runs until `close`."""
        with (self.folder / "programs.log").open("ab") as log:
            process = subprocess.Popen(
                self._command(machine, command), stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
            )
        self._running.append(process)

    def close(self) -> None:
        """Kill all processes in the namespaces, and delete the namespaces."""
        spaces = [self._space(machine) for machine in (*self._machines, 0)]
        for space in spaces:  # some programs leave their process group
            for number in run("ip", "netns", "pids", space).split():
                with suppress(ProcessLookupError):
                    os.kill(int(number), signal.SIGKILL)
        for process in self._running:
            process.wait()
        for space in spaces:
            run("ip", "netns", "del", space)


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


def until(holds: Callable[[], bool]) -> None:
    end = time.monotonic() + DONE_WITHIN_S
    while not holds():
        if time.monotonic() > end:
            sys.exit(f"timed out after {DONE_WITHIN_S:.0f} s")
        time.sleep(0.02)
