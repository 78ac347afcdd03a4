"""`dfs-core` as a process with a home folder of its own, and free ports for its clusters.

The ports lie below the range for outgoing connections (from 32,768 on Linux), so a stopped node finds its port free
again. Each worker of pytest-xdist draws different ports from its own share, because a cluster keeps its ports as long
as its test lasts. Test runs on one machine tell each other which they have drawn.
"""

import os
import random
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping
from itertools import islice
from pathlib import Path

import dfs_core
from dfs_core.local.state import is_free
from tests.support.fork_server import forked

_SOURCE = Path(dfs_core.__file__).parents[1]


class Cli:
    """Runs `dfs-core` with this interpreter and this source, without the DFS_ variables of the caller."""

    def __init__(self, home: Path, environment: Mapping[str, str] | None = None) -> None:
        """`home` becomes DFS_HOME, so commands find the cluster in `home`/local."""
        self.home = home
        kept = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
        path = os.pathsep.join(filter(None, (str(_SOURCE), kept.get("PYTHONPATH"))))
        self.environment = {**kept, "DFS_HOME": str(home), "PYTHONPATH": path, **(environment or {})}

    def command(self, *arguments: str | os.PathLike[str], node: str = "") -> list[str]:
        """The command line; with `node`, the command talks to that node of the local cluster."""
        words = [os.fspath(argument) for argument in arguments]
        if node:
            words[1:1] = ["--data-dir", str(self.home / "local" / node / "data")]
        return [sys.executable, "-m", "dfs_core", *words]

    def run(self, *arguments, node="", given=b"", cwd=None, timeout_s=60):
        """Run to the end and return the output and exit code; the test judges them."""
        with forked():
            return subprocess.run(
                self.command(*arguments, node=node),
                input=given,
                capture_output=True,
                env=self.environment,
                cwd=cwd,
                timeout=timeout_s,
                check=False,
            )

    def ok(self, *arguments, node="", given=b"", cwd=None):
        """Run a command that must succeed; returns its standard output."""
        done = self.run(*arguments, node=node, given=given, cwd=cwd)
        assert done.returncode == 0, f"{arguments}: {done.returncode}: {done.stderr.decode()}"
        return done.stdout

    def start(self, *arguments: str | os.PathLike[str], node: str = "") -> subprocess.Popen[bytes]:
        """Start it and return at once, with all three streams as pipes."""
        with forked():
            return subprocess.Popen(
                self.command(*arguments, node=node),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=self.environment,
            )


PORTS = range(20_000, 31_000)
BLOCK = 20  # ports that belong to a cluster, from its base port on
SHARES = 8  # workers with separate ports


def base_ports(worker: str) -> Iterator[int]:
    """Base ports in random order, repeated after the last one, for a worker called "gw0", "gw1" and so on."""
    number = int(worker.removeprefix("gw")) if worker.removeprefix("gw").isdigit() else 0
    blocks = range(PORTS.start, PORTS.stop - BLOCK + 1, BLOCK)
    drawn = list(blocks[number % SHARES :: SHARES])
    random.SystemRandom().shuffle(drawn)
    while True:
        yield from drawn


BASE_PORTS = base_ports(os.environ.get("PYTEST_XDIST_WORKER", ""))
_taken: list[socket.socket] = []  # they say so until this process ends


def draw_base_port() -> int:
    """A free base port that neither this process nor another test run here has drawn, while there are any."""
    for base in islice(BASE_PORTS, len(PORTS) // BLOCK // SHARES):
        if is_free(base) and _take(base):
            return base
    return next(BASE_PORTS)


def _take(base: int) -> bool:
    """Tell other test runs. Where there are no names for sockets without files (not on Linux), this tells nobody."""
    if not sys.platform.startswith("linux"):
        return True
    told = socket.socket(socket.AF_UNIX)
    try:
        told.bind(f"\0dfs tests {base}")
    except OSError:
        told.close()
        return False
    _taken.append(told)
    return True
