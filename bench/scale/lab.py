"""Three local nodes with synthetic data, and a meter for what they use."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import psutil

from bench.figure import peak_mib
from bench.scale import synthetic_data
from bench.scale.slow_disk import SlowDisk
from dfs_core.client import Client
from dfs_core.errors import DfsError
from dfs_core.local import LocalCluster

BASE_PORT = 21_060
WAIT_S = 3600.0

Answer = TypeVar("Answer")


class Lab:
    """The cluster in `folder`. `memory_mib` is the highest peak of a node during any measurement."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.disk = folder, SlowDisk(folder)
        self.cluster = LocalCluster(folder / "nodes", environment=self.disk.environment)
        self.memory_mib = 0.0
        self.others: dict[str, int] = {}  # further processes for `meter`

    async def start(self, files: int) -> None:
        """Start the nodes, and wait until they are idle. A new cluster is first filled with `files` files."""
        if not self.cluster.nodes():
            nodes = await self.cluster.up(3, base_port=BASE_PORT)
            await self.ask(lambda client: client.store("first", b"a packed chunk" + os.urandom(5000)))
            for node in nodes:  # these would begin in the middle of a measurement
                for worker in ("snapshot", "scrub"):
                    await self.ask(partial(Client.set_worker, name=worker, action="pause"), node.name)
            await self.healthy()
            await self.cluster.down()
            synthetic_data.fill([Path(node.data_dir) for node in nodes], files)
        await self.cluster.up(None)
        await self.healthy()
        await self.quiet()

    def running(self) -> dict[str, int]:
        """Return the process id of each running node, by name."""
        return {node.name: node.pid for node in self.cluster.nodes() if node.state == "running"}

    async def ask(self, request: Callable[[Client], Awaitable[Answer]], name: str = "") -> Answer:
        """Send a request to the node `name`, or to any running one. Repeat it until it succeeds."""
        async with asyncio.timeout(WAIT_S):
            while True:
                with suppress(DfsError):
                    async with await Client.connect(self.cluster.node(name or min(self.running())).control) as client:
                        return await request(client)
                await asyncio.sleep(0.5)

    async def until(self, test: Callable[[Client], Awaitable[object]], name: str = "") -> None:
        """Wait until `test` is true for the node `name`, or for any running one."""
        async with asyncio.timeout(WAIT_S):
            while not await self.ask(test, name):  # noqa: ASYNC110 - the state is in other processes
                await asyncio.sleep(1)

    async def healthy(self, name: str = "") -> None:
        """Wait until all copies are counted and in place."""

        async def is_healthy(client: Client) -> bool:
            health = await client.health()
            return health.state == "HEALTHY" and not health.report.uncounted_buckets

        await self.until(is_healthy, name)

    async def quiet(self) -> None:
        """Wait until the nodes use little CPU time."""
        async with asyncio.timeout(WAIT_S):
            while True:
                async with self.meter() as used:
                    await asyncio.sleep(3)
                if used["cpu"] < 0.4:
                    return

    async def follower(self) -> str:
        """Return the name of a running node that is not the leader."""
        statuses = {name: await self.ask(Client.status, name) for name in self.running()}
        return max(name for name, status in statuses.items() if status.leader != status.node)

    async def command(self, *arguments: str | Path, where: str = "") -> None:
        """Run `dfs-core`, by default against a running node. Raises RuntimeError if it fails."""
        where = where or f"--control={self.cluster.node(min(self.running())).control}"
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "dfs_core", *arguments, where),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        _, errors = await process.communicate()
        if process.returncode:
            raise RuntimeError(f"{arguments[0]} failed: {errors.decode()}")

    def files(self, count: int) -> Path:
        """Create a folder with `count` new files of 10 KB."""
        folder = self.folder / f"files-{time.time_ns()}"
        folder.mkdir()
        for number in range(count):
            (folder / f"{number:06}").write_bytes(os.urandom(10_000))
        return folder

    @asynccontextmanager
    async def meter(self) -> AsyncIterator[dict[str, float]]:
        """Yield a dictionary that is filled at the end of the block with what all nodes together have used in it.

        Its keys are "seconds", "cpu", "written", "fsyncs", "accesses", and each node's name for its CPU time.
        """
        used: dict[str, float] = {}
        for pid in self.running().values():
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # noqa: ASYNC240 - resets the peak of memory
        before, began, fsyncs, accesses = self._totals(), time.monotonic(), self.disk.fsyncs, self.disk.accesses
        yield used
        sums: defaultdict[str, float] = defaultdict(float)
        for (pid, name), value in self._totals().items():
            sums[name] += value - before.get((pid, name), 0)
        used.update(sums, seconds=time.monotonic() - began)
        used.update(fsyncs=self.disk.fsyncs - fsyncs, accesses=self.disk.accesses - accesses)
        self.memory_mib = max(self.memory_mib, *map(peak_mib, self.running().values()))

    def _totals(self) -> dict[tuple[int, str], float]:
        totals: dict[tuple[int, str], float] = {}
        for name, pid in (self.running() | self.others).items():
            process = psutil.Process(pid)
            totals[pid, name] = totals[pid, "cpu"] = sum(process.cpu_times()[:2])
            totals[pid, "written"] = process.io_counters().write_bytes
        return totals
