"""Two network namespaces that are joined by a veth pair and reach nothing else: one for clients, one for all nodes."""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

CLIENT, NODES = "10.78.0.1", "10.78.0.2"
PORT = 46000
WITHIN_S = 600.0


class Lab:
    def __init__(self, folder: Path) -> None:
        self.folder, self._running = folder, list[subprocess.Popen[bytes]]()
        self._spaces = {CLIENT: f"bytes{os.getpid()}c", NODES: f"bytes{os.getpid()}n"}
        client, nodes = self._spaces.values()
        commands = [
            f"netns add {client}",
            f"netns add {nodes}",
            f"link add eth0 netns {client} type veth peer eth0 netns {nodes}",
        ]
        for address, space in self._spaces.items():
            commands += [
                f"-n {space} {words}"
                for words in (f"addr add {address}/24 dev eth0", "link set eth0 up", "link set lo up")
            ]
        for command in commands:
            subprocess.run(["ip", *command.split()], check=True)
        self._probe = self.start("sleep", "infinity")  # its /proc entry has the counters of the nodes' namespace
        until(lambda: Path(f"/proc/{self._probe.pid}/comm").read_text() == "sleep\n")

    def _environment(self, more: dict[str, str]) -> dict[str, str]:
        kept = {
            name: os.environ[name] for name in ("PATH", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE") if name in os.environ
        }
        return {
            **kept,
            "HOME": str(self.folder / "home"),
            "LC_ALL": "C.UTF-8",
            "AWS_EC2_METADATA_DISABLED": "true",
            **more,
        }

    def run(self, *command: object, on: str = CLIENT, check: bool = True, **environment: str) -> str:
        """Run a command and return its output. Without `check`, return "" if it fails."""
        words = ["ip", "netns", "exec", self._spaces[on], *map(str, command)]
        done = subprocess.run(
            words, capture_output=True, text=True, env=self._environment(environment), check=False, cwd=self.folder
        )
        if done.returncode and check:
            raise RuntimeError(f"{' '.join(words[4:])}: {done.stderr[-2000:]}")
        return "" if done.returncode else done.stdout or "\n"

    def start(self, *command: object, on: str = NODES, **environment: str) -> subprocess.Popen[bytes]:
        words = ["ip", "netns", "exec", self._spaces[on], *map(str, command)]
        with (self.folder / "programs.log").open("ab") as log:
            environment = self._environment(environment)
            process = subprocess.Popen(
                words, stdout=log, stderr=log, env=environment, start_new_session=True, cwd=self.folder
            )
        self._running.append(process)
        return process

    def traffic(self) -> tuple[int, int, int]:
        """Return the bytes sent so far, including TCP/IP headers: from clients, to clients, between nodes."""
        lines = Path(f"/proc/{self._probe.pid}/net/dev").read_text().splitlines()[2:]
        counters = {name.strip(): numbers.split() for name, numbers in (line.split(":") for line in lines)}
        return int(counters["eth0"][0]), int(counters["eth0"][8]), int(counters["lo"][8])

    def cpu_s(self) -> float:
        """Return the CPU time of the programs that `start` has started."""
        fields = (Path(f"/proc/{each.pid}/stat").read_text().rpartition(")")[2].split() for each in self._running)
        return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")

    def close(self) -> None:
        for process in self._running:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        for space in self._spaces.values():
            for number in subprocess.check_output(["ip", "netns", "pids", space]).split():
                with suppress(ProcessLookupError):  # Syncthing's child has a process group of its own
                    os.kill(int(number), signal.SIGKILL)
            subprocess.run(["ip", "netns", "del", space], check=True)


def until(holds: Callable[[], object], pause_s: float = 0.5) -> None:
    end = time.monotonic() + WITHIN_S
    while not holds():
        if time.monotonic() > end:
            raise TimeoutError
        time.sleep(pause_s)


def on_disk(*folders: Path) -> int:
    """Return the disk space used below `folders`. An SQLite file counts with its size after a checkpoint."""
    size = 0
    for folder, _, names in (found for top in folders for found in os.walk(top)):
        for path in (folder, *(f"{folder}/{name}" for name in names if not name.endswith(("-wal", "-shm")))):
            with suppress(FileNotFoundError):
                size += size_of(path)
    return size


def size_of(path: str) -> int:
    if not Path(f"{path}-wal").exists():
        return os.lstat(path).st_blocks * 512
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True, timeout=60)) as database:
        return database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()[0]
