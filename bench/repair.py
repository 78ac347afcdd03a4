"""Benchmark a cluster with many files of 10 KB: memory, disk space, node startup, scrub, and repair after a node loss.

    python -m bench.repair [FILES ...]     defaults: 20000 100000

Each run uses four local nodes, so that three remain to take over the lost node's copies. No cost may grow faster than
linearly with the number of files. Linux only.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import psutil

from bench.transfers import Bench, Workload, fill, used_s
from dfs_core.client import Client, NodeStatus
from dfs_core.local import LocalCluster

DEFAULTS = (20_000, 100_000)
FILE_BYTES, FILES_PER_UPLOAD = 10_000, 20_000
BASE_PORT = 21_020
OUT_S = 3  # a lost node is marked out after this time, which starts the repair


async def wait(cluster: LocalCluster, name: str, condition: Callable[[NodeStatus], bool]) -> float:
    """Poll the status of node `name` until `condition` is true for it. Return the seconds waited."""
    began = time.monotonic()
    async with await Client.connect(cluster.node(name).control) as client:
        while True:
            if condition(await client.status()):
                return time.monotonic() - began
            await asyncio.sleep(0.1)


async def scrub(cluster: LocalCluster, name: str) -> float:
    """Start a scrub pass on node `name`, and return the seconds until it has finished."""
    began = time.monotonic()
    async with await Client.connect(cluster.node(name).control) as client:
        passes = (await client.start_scrub()).tours
        while True:
            if (await client.scrub()).tours > passes:
                break
            await asyncio.sleep(0.1)
    return time.monotonic() - began


async def store(cluster: LocalCluster, files: int, folder: Path) -> float:
    """Start four nodes, upload `files` files, and wait for all copies. Return the seconds that the uploads took."""
    bench, source = Bench(folder, await cluster.up(4, base_port=BASE_PORT)), folder / "source"
    async with await Client.connect(cluster.node("n1").control) as client:
        await client.change_setting("out_ms", OUT_S * 1000)
    for start in range(0, files, FILES_PER_UPLOAD):
        fill(source, Workload("", [FILE_BYTES] * min(FILES_PER_UPLOAD, files - start)))
        await asyncio.to_thread(bench.run, "store", 0, "store", "-r", source, "--prefix", f"{start}")
        shutil.rmtree(source)
    await until_healthy(cluster)
    return sum(step.wall_s for step in bench.steps["store"])


async def until_healthy(cluster: LocalCluster) -> float:
    """Wait until every chunk has all its copies. Return the seconds waited."""
    return await wait(cluster, "n1", lambda status: status.health == "HEALTHY" and status.resync_length == 0)


async def examine(cluster: LocalCluster, files: int) -> list[str]:
    """Measure disk space, restart n2, scrub n1 and destroy n4. Return the results as table cells."""
    async with await Client.connect(cluster.node("n1").control) as client:
        chunks = sum(peer.chunks for peer in await client.peers())
    files_there = [file for file in cluster.root.glob("n*/data/**/*") if file.is_file() and file.name != "reserve"]
    held = sum(file.stat().st_blocks * 512 for file in files_there)
    await cluster.stop("n2")
    began = time.monotonic()
    await cluster.start("n2")
    await wait(cluster, "n2", lambda status: status.state == "ready")
    started_s = time.monotonic() - began
    memory = psutil.Process(cluster.node("n2").pid).memory_info().rss / 2**20
    await until_healthy(cluster)
    scrubbed_s = await scrub(cluster, "n1")
    others = [node.pid for node in cluster.nodes() if node.name != "n4" and node.pid]
    before_s = used_s(others)
    await cluster.kill("n4")
    shutil.rmtree(cluster.root / "n4")  # lose its disk too; the others may need the space
    await wait(cluster, "n1", lambda status: status.under_chunks > 0)
    repaired_s = await until_healthy(cluster)
    return [
        f"{chunks / files:.2f}",
        f"{held / (3 * files * FILE_BYTES):.3f}",
        f"{memory:.0f} MiB",
        f"{started_s:.1f} s",
        f"{scrubbed_s:.0f} s",
        f"{repaired_s:.0f} s",
        f"{(used_s(others) - before_s) / files * 1000:.2f} ms",
    ]


async def measure(files: int, folder: Path) -> list[str]:
    """Run the benchmark with `files` files, and return its column of the table."""
    cluster = LocalCluster(folder / "cluster")
    try:
        stored_s = await store(cluster, files, folder)
        return [f"{files:,}", f"{files / stored_s:,.0f}/s", *await examine(cluster, files)]
    finally:
        await cluster.down()


def main() -> None:
    names = (
        "files of 10 KB",
        "uploaded",
        "copies per file",
        "space on disk / three times the content",
        "memory of a node after a restart",
        "startup time",
        "scrub pass",
        "repair after one of four nodes is lost",
        "CPU time of the remaining nodes, per file",
    )
    columns = []
    for files in [int(word) for word in sys.argv[1:]] or DEFAULTS:
        with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
            columns.append(asyncio.run(measure(files, Path(name))))
    for name, *values in zip(names, *columns, strict=True):
        print(f"| {name} | {' | '.join(values)} |", flush=True)


if __name__ == "__main__":
    main()
