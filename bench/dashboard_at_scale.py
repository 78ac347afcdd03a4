"""Benchmark the real dashboard on a large cluster of real local nodes. `bench.dashboard` runs this with its options.

Only the dashboard's process is measured. While the cluster is busy, a client stores ten files a second. The keys are
written directly into the logs of the nodes, and applied once for all nodes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pexpect
import pyte

from bench.dashboard import WATCH_S, cpu_s, drain, terminal, timed_start
from bench.dashboard_budgets import BUSY_PERCENT, FIRST_DATA_MS, IDLE_PERCENT, MEMORY_MIB, VIEW_SWITCH_MS
from bench.figure import Figure, resident_mib
from bench.synthetic_keys import fill_logs, wait_applied, wait_idle
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.client import Client
from dfs_core.local import LocalCluster, LocalNode
from dfs_core.server.databases.db_repair import CATALOG_NAME, LOG_NAME
from dfs_tui.app.dashboard import QUIET_S
from dfs_tui.keymap import VIEWS
from tests.support.cli import draw_base_port

PATIENCE_S = 600.0
FILE_BYTES, FILE_PAUSE_S = 64 << 10, 0.1
APPLY_BYTES = 16 << 20  # of log entries per call


def apply_log_once(nodes: Sequence[LocalNode]) -> None:
    """Apply the log of the first stopped node, and copy its catalog to the others, whose logs are the same.

    Each node would compute this same catalog at its next start.
    """
    first, *others = (Path(node.data_dir) for node in nodes)
    with closing(LogStore(first / LOG_NAME)) as log, closing(Applier(first / CATALOG_NAME)) as applier:
        while applier.applied_index < log.last_index:
            applier.apply(log.read(applier.applied_index + 1, log.last_index, APPLY_BYTES))
    for directory in others:
        for old in directory.glob(f"{CATALOG_NAME}*"):
            old.unlink()
        for file in first.glob(f"{CATALOG_NAME}*"):  # including a write-ahead log
            shutil.copy(file, directory)


async def prepare(cluster: LocalCluster, nodes: int, keys: int) -> int:
    """Start `nodes` nodes with `keys` keys, or the nodes that an earlier run has left. Return the number of keys."""
    if not cluster.nodes():
        await cluster.up(min(nodes, 3), base_port=draw_base_port())
        await cluster.down()
        await asyncio.to_thread(fill_logs, cluster.nodes(), keys)
        await asyncio.to_thread(apply_log_once, cluster.nodes())
    running = await cluster.up(len(cluster.nodes()))
    while len(running) < nodes:  # one at a time, because many would exceed their time to start on a few cores
        running.append(await cluster.add())
    for node in running:
        await wait_applied(node, keys)
    with suppress(TimeoutError):  # many nodes together are never that idle
        await asyncio.wait_for(wait_idle(running), 30 + keys / 5000)
    async with await Client.connect(running[0].control) as client:
        return (await client.status()).keys


class TerminalScreen:
    """The screen of a dashboard, which writes only the cells that have changed."""

    def __init__(self, child: pexpect.spawn[bytes]) -> None:
        self._child, self._screen = child, pyte.Screen(120, 36)
        self._stream = pyte.ByteStream(self._screen)

    def wait_for(self, *texts: str) -> None:
        """Read the dashboard's output until all `texts` are on its screen."""
        end = time.monotonic() + PATIENCE_S
        while True:
            shown = "\n".join(self._screen.display)
            if all(text in shown for text in texts):
                return
            if time.monotonic() > end:
                raise TimeoutError(f"the dashboard did not show {texts}:\n{shown}")
            with suppress(pexpect.TIMEOUT):
                self._stream.feed(self._child.read_nonblocking(1 << 20, timeout=1))


def key_cpu_ms(child: pexpect.spawn[bytes], key: str) -> float:
    """Press `key`, and return the CPU time of the dashboard's main thread in the next tenth of a second."""
    schedstat = Path(f"/proc/{child.pid}/schedstat")
    drain(child, 0.3)
    before = int(schedstat.read_text().split()[0])
    child.send(key)
    child.expect(b".")
    drain(child, 0.1)
    return (int(schedstat.read_text().split()[0]) - before) / 1e6


def view_changes(child: pexpect.spawn[bytes], rounds: int) -> Iterator[Figure]:
    times = [[key_cpu_ms(child, key) for _, key, _ in VIEWS] for _ in range(rounds + 1)][1:]
    for (_, _, title), each in zip(VIEWS, zip(*times, strict=True), strict=True):
        yield Figure(f"view switch to {title}, CPU time", statistics.median(each), target=VIEW_SWITCH_MS)


def share(child: pexpect.spawn[bytes], name: str, target: float) -> Figure:
    before = cpu_s(child.pid)
    drain(child, WATCH_S)
    return Figure(f"{name}: CPU, share of one core", 100 * (cpu_s(child.pid) - before) / WATCH_S, "%", target)


@contextmanager
def busy(control: str) -> Iterator[None]:
    """Store files all over the list of keys while the block runs."""
    stop = threading.Event()

    async def store() -> None:
        async with await Client.connect(control) as client:
            while not stop.is_set():
                await client.store(f"{os.urandom(1)[0] % 100:04}/{os.urandom(8).hex()}", os.urandom(FILE_BYTES))
                await asyncio.sleep(FILE_PAUSE_S)

    thread = threading.Thread(target=lambda: asyncio.run(store()))
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def in_one_session(home: str, control: str, keys: int, rounds: int) -> Iterator[Figure]:
    started, child = time.perf_counter(), terminal(home=home)
    child.delaybeforesend = None  # by default pexpect waits 50 ms before it sends a key
    try:
        child.expect(b"HEALTHY")
        child.send("4")
        TerminalScreen(child).wait_for(f" {keys:,} files ")
        yield Figure("spawn to the complete list of files", time.perf_counter() - started, "s")
        yield Figure("  CPU time until then", cpu_s(child.pid), "s")
        yield from view_changes(child, rounds)
        child.send("1")
        drain(child, QUIET_S + 5)
        yield share(child, "idle", IDLE_PERCENT)
        with busy(control):
            for key, name in (("1", "Home"), ("4", "Files")):
                child.send(key)
                drain(child, 3.0)
                yield share(child, f"busy, in {name}", BUSY_PERCENT)
        yield Figure("memory", resident_mib(child.pid), "MiB", MEMORY_MIB)
        child.send("1")  # the next run starts in the last view
        drain(child, 1.0)
    finally:
        child.close(force=True)


def measure(home: str, nodes: int, keys: int, rounds: int) -> Iterator[Figure]:
    """Yield the figures for a cluster in the directory `home`, which is created unless it exists. Stop its nodes."""
    cluster = LocalCluster(Path(home) / "local")
    try:
        started = time.perf_counter()
        keys = asyncio.run(prepare(cluster, nodes, keys))
        yield Figure(f"preparing {nodes} nodes with {keys:,} keys", time.perf_counter() - started, "s")
        starts = [timed_start("HEALTHY", home) for _ in range(rounds + 1)][1:]  # the first writes missing .pyc files
        yield Figure("spawn to first cluster data", statistics.median(starts), target=FIRST_DATA_MS)
        yield from in_one_session(home, cluster.nodes()[0].control, keys, rounds)
    finally:
        asyncio.run(cluster.down())
