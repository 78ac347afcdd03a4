"""Benchmark a large upload to three local nodes while the disk of one hangs, against that node being switched off.

    python -m bench.hanging_disk [--rounds N] [--mib N]

Each upload goes through the leader of a new cluster, and the cases take turns. The flushes of a follower hang, or take
two seconds each, from just before the upload. The nodes use chains as if each had its own machine. A holder's position
normally changes from chunk to chunk, so further cases fix it. Needs Linux and a C compiler.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import subprocess
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import dfs_core
from bench.figure import peak_mib, table
from bench.repair import wait
from bench.transfers import LARGE_MIB, Bench, Step, make_large, median_of
from dfs_core.client import Client
from dfs_core.local import LocalCluster

BASE_PORT = 21_040


class Case(NamedTuple):
    delay_ms: int = 0  # of each flush of the sick node
    position: str = "any"  # of that node in each chain


OFF = "one node is off"
FOREVER_MS = 10**8
CASES = {
    OFF: Case(),
    "one disk hangs": Case(FOREVER_MS),
    "it hangs, always first in the chain": Case(FOREVER_MS, "first"),
    "it hangs, always last": Case(FOREVER_MS, "last"),
    "one disk takes 2 s per flush": Case(2000),
    "it is slow, always first": Case(2000, "first"),
    "it is slow, always last": Case(2000, "last"),
    "all disks work": Case(),
}

# Runs at the start of each node. A chain is ordered by load, and the file $DELAYS/<node id> marks the sick node.
SITE_CUSTOMIZE = """
import os
from dfs_core.replication.chunks.lagging_holders import LaggingHolders

def load(self, node):
    is_sick = os.path.exists(f"{os.environ['DELAYS']}/{node}")
    return is_sick == (os.environ["POSITION"] == "last"), 0

if os.environ["POSITION"] != "any":
    LaggingHolders.load = load
"""

# Delays each flush of a process by as many milliseconds as the file $DELAYS/<process id> has bytes.
LIBRARY = r"""
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
static void delay(void) {
    char path[4096];
    struct stat file;
    snprintf(path, sizeof path, "%s/%d", getenv("DELAYS"), getpid());
    for (long ms = 0; !stat(path, &file) && ms < file.st_size; ms += 50) usleep(50000);
}
int fsync(int file) { delay(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { delay(); return syscall(SYS_fdatasync, file); }
"""


async def upload(case: str, source: Path, folder: Path) -> tuple[Step, float]:
    """Upload `source` to a new cluster in `folder`. Return the times, and the peak memory of the uploading node."""
    delays = source.parent
    environment = {
        "LD_PRELOAD": str(delays / "delay.so"),
        "DELAYS": str(delays),
        "DFS_TEST_CHAINS": "1",
        "POSITION": CASES[case].position,
        "PYTHONPATH": f"{delays}:{Path(dfs_core.__file__).parents[1]}",
    }
    cluster = LocalCluster(folder, environment=environment)
    nodes = await cluster.up(3, base_port=BASE_PORT)
    sick = nodes[-1]
    try:
        await wait(cluster, nodes[0].name, lambda status: len(status.voters) == 3 and status.leader == status.node)
        await asyncio.sleep(3)  # until a few pings have passed, the nodes may take each other for distant
        (delays / sick.node_id).touch()
        if case == OFF:
            await cluster.kill(sick.name)
        with (delays / str(sick.pid)).open("wb") as delay:
            delay.truncate(CASES[case].delay_ms)
        bench = Bench(folder, nodes[:2])
        await asyncio.to_thread(bench.run, "store", 0, "store", source, "--key", "large")
        async with await Client.connect(nodes[0].control) as client:
            assert (await client.stat("large")).entry.copies >= 2
        return bench.steps["store"][0], peak_mib(nodes[0].pid)
    finally:
        (delays / str(sick.pid)).unlink(missing_ok=True)
        await cluster.down()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.hanging_disk")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--mib", type=int, default=LARGE_MIB)
    given = parser.parse_args()
    steps: dict[str, list[Step]] = defaultdict(list)
    memory: dict[str, float] = defaultdict(float)
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        source, library = Path(name, "large"), Path(name, "delay.so")
        Path(name, "sitecustomize.py").write_text(SITE_CUSTOMIZE)
        make_large(source, given.mib)
        subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=LIBRARY.encode(), check=True)
        for case in [*CASES] * given.rounds:
            with tempfile.TemporaryDirectory(dir=name) as folder:
                step, peak = asyncio.run(upload(case, source, Path(folder)))
            steps[case].append(step)
            memory[case] = max(memory[case], peak)
    rows = {}
    for case, of_case in steps.items():
        ratios = [off.wall_s / step.wall_s for off, step in zip(steps[OFF], of_case, strict=True)]
        rows[case] = [
            f"{given.mib / median_of(of_case, 'wall_s'):.0f}",
            f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
            f"{median_of(of_case, 'nodes_s'):.1f}",
            f"{memory[case]:.0f}",
        ]
    columns = ("MiB/s", "relative speed", "CPU time of the two other nodes, s", "peak memory of the leader, MiB")
    print(f"{given.mib} MiB, medians of {given.rounds} rounds, {os.cpu_count()} cores\n\n{table(columns, rows)}")


if __name__ == "__main__":
    main()
