"""Node processes on 127.0.0.1, each with a home directory of its own, and the commands that run beside them."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from dfs_core.client import SyncClient
from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.control_messages import NodeStatus
from dfs_core.errors import DfsError

CAPACITY = "100G"
WAIT_S = 3600.0
POLL_S = 0.5


@dataclass(frozen=True)
class CommandRun:
    """A command that has succeeded. `output` is the file with its standard output, until the machine's next command."""

    output: Path
    errors: str
    cpu_s: float
    peak_mib: float
    read_bytes: int


def wait_until(condition: Callable[[], bool], what: str) -> None:
    """Wait until `condition` is true. A node that does not respond counts as false."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except DfsError:
            pass
        time.sleep(POLL_S)
    raise RuntimeError(f"waited {WAIT_S:.0f} s in vain for {what}")


def read_bytes(process: int) -> int:
    """Return the bytes that a process has read with read(2) and its relatives, also from the page cache."""
    first_line = Path(f"/proc/{process}/io").read_text().splitlines()[0]
    return int(first_line.removeprefix("rchar:"))


class Machine:
    """A machine that can run one node, with the dfs that is installed for `python`.

    `on_command` gets each command that has succeeded on it.
    """

    def __init__(self, home: Path, port: int, python: Path, on_command: Callable[[CommandRun], None]) -> None:
        self.python = python
        self.home = home
        self.name = home.name
        self.data_dir = home / "node"
        self.address = f"127.0.0.1:{port}"
        self.node: subprocess.Popen[bytes] | None = None
        self._on_command = on_command
        self._started = home / "started"  # tells a resumed run to start the node
        self._environment = {
            "PATH": os.environ["PATH"],
            "LANG": "C.UTF-8",
            "DFS_MDNS": "off",
            "DFS_DATA_DIR": str(self.data_dir),
            **dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR", "DFS_KEY_MEMORY"), str(home)),
        }

    def dfs(self, *arguments: str | Path) -> CommandRun:
        """Run `dfs-core`. Raises RuntimeError if it fails."""
        return self.run(self.python, "-m", "dfs_core", *arguments)

    def run(self, *command: str | Path) -> CommandRun:
        """Run a program. Raises RuntimeError if it fails."""
        output, errors = self.home / "stdout", self.home / "stderr"
        with self._spawn(command, output, errors) as process:
            try:
                os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)  # keeps its counters readable
            except BaseException:
                process.kill()
                raise
            read = read_bytes(process.pid)
            _, status, usage = os.wait4(process.pid, 0)
        if status:
            raise RuntimeError(f"{' '.join(map(str, command))} failed: {errors.read_text()[-1000:]}")
        run = CommandRun(output, errors.read_text(), usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, read)
        self._on_command(run)
        return run

    def create(self, *command: str) -> None:
        """Create and start the node with `init` or `join INVITATION`, unless it runs already."""
        if self.node is not None:
            return
        self.destroy()
        self.dfs(*command, "--name", self.name, "--zone", self.name, "--capacity", CAPACITY, "--listen", self.address)
        self.start()

    def join(self, inviter: Machine, role: str = "full") -> None:
        with inviter.client() as client:
            invitation = client.invite(role)
        self.create("join", invitation.line)

    def start(self) -> None:
        """Start the node unless it runs, and wait until it serves."""
        if self.node is not None:
            return
        ready, log = self.home / "ready", self.home / f"node-{time.time_ns()}.log"
        node = self.node = self._spawn((self.python, "-m", "dfs_core", "node"), ready, log)
        self._started.touch()
        wait_until(lambda: node.poll() is not None or bool(ready.read_text()), f"the start of {self.name}")
        if node.returncode is not None:
            raise RuntimeError(f"{self.name} did not start; see {log}")

    def resume(self) -> None:
        """Start the node if it was running when an earlier run ended."""
        if self._started.exists():
            self.start()

    def stop(self) -> None:
        """Stop the node until the run is resumed."""
        if self.node is not None:
            self.node.terminate()
            self.node.wait()
            self.node = None

    def kill(self) -> None:
        """End the node as a power cut would, for the rest of the run."""
        self._started.unlink(missing_ok=True)
        if self.node is not None:
            self.node.kill()
            self.node.wait()
            self.node = None

    def destroy(self) -> None:
        """Kill the node, and delete its data. Its logs stay."""
        self.kill()
        shutil.rmtree(self.data_dir, ignore_errors=True)

    def client(self) -> SyncClient:
        return SyncClient.connect(data_dir=self.data_dir)

    def status(self) -> NodeStatus:
        with self.client() as client:
            return client.status()

    def health(self) -> HealthFound:
        with self.client() as client:
            return client.health()

    def _spawn(self, command: tuple[str | Path, ...], output: Path, errors: Path) -> subprocess.Popen[bytes]:
        self.home.mkdir(mode=0o700, exist_ok=True)
        with output.open("wb") as stdout, errors.open("wb") as stderr:
            return subprocess.Popen(
                command, env=self._environment, cwd=self.home, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr
            )
