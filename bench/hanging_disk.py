"""Benchmark a large upload to three local nodes while the disk of one hangs, against that node being switched off.

    python -m bench.hanging_disk [--rounds N] [--mib N]

Each upload goes through the leader of a new cluster, and the cases take turns. The flushes of a follower hang, or take
two seconds each, from just before the upload. Needs Linux and a C compiler.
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

from bench.figure import peak_mib, table
from bench.repair import wait
from bench.transfers import LARGE_MIB, Bench, Step, make_large, median_of
from dfs_core.client import Client
from dfs_core.local import LocalCluster

BASE_PORT = 21_040
OFF = "one node is off"
DELAYS_MS = {OFF: 0, "one disk hangs": 10**8, "one disk takes 2 s per flush": 2000, "all disks work": 0}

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
    cluster = LocalCluster(folder, environment={"LD_PRELOAD": str(delays / "delay.so"), "DELAYS": str(delays)})
    nodes = await cluster.up(3, base_port=BASE_PORT)
    sick = nodes[-1]
    try:
        await wait(cluster, nodes[0].name, lambda status: len(status.voters) == 3 and status.leader == status.node)
        if case == OFF:
            await cluster.kill(sick.name)
        with (delays / str(sick.pid)).open("wb") as delay:
            delay.truncate(DELAYS_MS[case])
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
        make_large(source, given.mib)
        subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=LIBRARY.encode(), check=True)
        for case in [*DELAYS_MS] * given.rounds:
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
