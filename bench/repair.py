"""Many files of 10 KB: memory, space, a node's start, its scrub, and the healing after a node is lost.

`python -m bench.repair [FILES ...]`, by default 20000 and 100000: four local nodes for each, so that the others can
take the lost node's share. What grows with the number of files must grow no faster than it. Linux only.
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
FILE_BYTES, AT_ONCE = 10_000, 20_000
BASE_PORT = 21_020
OUT_S = 3  # a lost node's share is copied after this time


async def wait(cluster: LocalCluster, name: str, what: Callable[[NodeStatus], bool]) -> float:
    """The seconds until the status of a node is so."""
    began = time.monotonic()
    async with await Client.connect(cluster.node(name).control) as client:
        while True:
            if what(await client.status()):
                return time.monotonic() - began
            await asyncio.sleep(0.1)


async def scrub(cluster: LocalCluster, name: str) -> float:
    """The seconds that a node needs to check all its chunks without rests."""
    began = time.monotonic()
    async with await Client.connect(cluster.node(name).control) as client:
        tours = (await client.start_scrub()).tours
        while True:
            if (await client.scrub()).tours > tours:
                break
            await asyncio.sleep(0.1)
    return time.monotonic() - began


async def store(cluster: LocalCluster, files: int, folder: Path) -> float:
    """Start the nodes and store so many files. Returns the time that this took."""
    bench, source = Bench(folder, await cluster.up(4, base_port=BASE_PORT)), folder / "source"
    async with await Client.connect(cluster.node("n1").control) as client:
        await client.change_setting("out_ms", OUT_S * 1000)
    for start in range(0, files, AT_ONCE):
        fill(source, Workload("", [FILE_BYTES] * min(AT_ONCE, files - start)))
        await asyncio.to_thread(bench.run, "store", 0, "store", "-r", source, "--prefix", f"{start}")
        shutil.rmtree(source)
    await until_whole(cluster)
    return sum(step.wall_s for step in bench.steps["store"])


async def until_whole(cluster: LocalCluster) -> float:
    """The seconds until every chunk has all its copies."""
    return await wait(cluster, "n1", lambda status: status.health == "HEALTHY" and status.resync_length == 0)


async def examine(cluster: LocalCluster, files: int) -> list[str]:
    """What the nodes need with so many files."""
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
    await until_whole(cluster)
    scrubbed_s = await scrub(cluster, "n1")
    others = [node.pid for node in cluster.nodes() if node.name != "n4" and node.pid]
    before_s = used_s(others)
    await cluster.kill("n4")
    shutil.rmtree(cluster.root / "n4")  # its disk is lost, too, and the others may need the space
    await wait(cluster, "n1", lambda status: status.under_chunks > 0)
    healed_s = await until_whole(cluster)
    return [
        f"{chunks / files:.2f}",
        f"{held / (3 * files * FILE_BYTES):.3f}",
        f"{memory:.0f} MiB",
        f"{started_s:.1f} s",
        f"{scrubbed_s:.0f} s",
        f"{healed_s:.0f} s",
        f"{(used_s(others) - before_s) / files * 1000:.2f} ms",
    ]


async def measure(files: int, folder: Path) -> list[str]:
    """One column of the table."""
    cluster = LocalCluster(folder / "cluster")
    try:
        stored_s = await store(cluster, files, folder)
        return [f"{files:,}", f"{files / stored_s:,.0f}/s", *await examine(cluster, files)]
    finally:
        await cluster.down()


def main() -> None:
    """`python -m bench.repair [FILES ...]`"""
    names = (
        "files of 10 KB",
        "stored",
        "copies of each",
        "space on disk / three times the content",
        "a node's memory after a start",
        "its start",
        "reading and checking all its chunks",
        "healing after one of four nodes is lost",
        "processor time of the others, for each file",
    )
    columns = []
    for files in [int(word) for word in sys.argv[1:]] or DEFAULTS:
        with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
            columns.append(asyncio.run(measure(files, Path(name))))
    for name, *values in zip(names, *columns, strict=True):
        print(f"| {name} | {' | '.join(values)} |", flush=True)


if __name__ == "__main__":
    main()
