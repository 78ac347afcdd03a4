"""Measure the CPU time of the first sync of a folder between two machines, in turn with an earlier release.

    python -m bench.first_sync [FILES [ROUNDS [RELEASE]]]     defaults: 50000, 1, 0.8.0

One sync service uploads the files to a single node, and a second one downloads them at the same time. Linux only, since
it reads /proc.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench.transfers import used_s
from bench.unchanged_sync import make_files
from dfs_core.local import LocalCluster
from tests.released.program import RELEASES, ROOT, program

DEFAULTS = ("50000", "1", "0.8.0")
BASE_PORT = 21_200
POLL_S = 5.0


class Machine:
    """A home directory with the directory `Documents`, which its own sync service keeps in sync."""

    def __init__(self, home: Path, environment: Mapping[str, str]) -> None:
        self.home, self.documents = home, home / "Documents"
        self.documents.mkdir(parents=True)
        # Without a PATH, `folder add` finds no service manager and installs nothing.
        self._environment = {**environment, "HOME": str(home), "DFS_HOME": str(home / "dfs"), "PATH": ""}

    def _start(self, *arguments: str | Path) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "dfs_core", "folder", *map(str, arguments)]
        return subprocess.Popen(
            command, cwd=self.home, env=self._environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )

    @contextlib.contextmanager
    def syncing(self) -> Iterator[int]:
        """Run the sync service with the folder, and yield its process id."""
        with self._start("run") as service:
            try:
                runner = self.home / "dfs/client/synced/runner"
                while service.poll() is None and not (runner.exists() and runner.read_text()):
                    time.sleep(0.1)
                self._start("add", self.documents, "--yes").communicate()
                yield service.pid
            finally:
                service.terminate()

    def is_in_sync(self, files: int) -> bool:
        status = json.loads(self._start("list", "--json").communicate()[0])
        return bool(status["state"] == "same" and status["files"] == files)


async def measure(source: Path, files: int) -> tuple[float, ...]:
    """Return the CPU seconds of the uploading service, the downloading service and the node, running from `source`."""
    environment = {"PYTHONPATH": str(source), "DFS_MDNS": "off"}
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name, contextlib.chdir(name):
        cluster = LocalCluster(Path(name) / "local", environment=environment)
        (node,) = await cluster.up(1, base_port=BASE_PORT)
        try:
            environment = {**os.environ, **environment, "DFS_DATA_DIR": str(node.data_dir)}
            sender, receiver = (Machine(Path(name) / each, environment) for each in "ab")
            make_files(sender.documents, files)
            await asyncio.sleep(POLL_S)  # a file that was just written waits until it rests
            with receiver.syncing() as downloading, sender.syncing() as uploading:
                while not (receiver.is_in_sync(files) and sender.is_in_sync(files)):  # noqa: ASYNC110 - other processes
                    await asyncio.sleep(POLL_S)
                return tuple(used_s([process]) for process in (uploading, downloading, node.pid))
        finally:
            await cluster.down()


def main() -> None:
    files, rounds, release = (*sys.argv[1:4], *DEFAULTS[len(sys.argv) - 1 :])
    print(f"First sync of {int(files):,} small files: CPU time\n\n| | upload | download | node |\n|---|---|---|---|")
    for _ in range(int(rounds)):
        for name, source in ((release, program(RELEASES[release])), ("this version", ROOT)):
            spent = asyncio.run(measure(source, int(files)))
            print(f"| {name} | {' | '.join(f'{each:.1f} s' for each in spent)} |", flush=True)


if __name__ == "__main__":
    main()
