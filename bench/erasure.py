"""Measure how erasing a purged file affects steady uploads and reads, on three local nodes with a large catalog.

    python -m bench.erasure [FILES [PAUSE_S]]     defaults: 200000 files, and one upload a second through each node

Exits with 1 if the purged name is still on a node when `free` returns. A request that fails ends the run.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path

from dfs_core.client import Client, SmallFile
from dfs_core.limits import MIB
from dfs_core.local import LocalCluster, LocalNode

BASE_PORT = 21_480
FILE_BYTES = 500
BATCH_FILES = 250
PURGED = "a-very-private-name"


async def fill(client: Client, files: int) -> None:
    for start in range(0, files, BATCH_FILES):
        keys = (f"mail/{start}/{os.urandom(12).hex()}" for _ in range(BATCH_FILES))
        await client.store_files([SmallFile(key, os.urandom(16), 0, 0o644, os.urandom(FILE_BYTES)) for key in keys])


async def upload_until(done: asyncio.Event, client: Client, pause_s: float) -> dict[str, float]:
    """Store and read back one file after the other. Return the seconds that each key took."""
    seconds = {}
    while not done.is_set():
        key = f"steady/{os.urandom(8).hex()}"
        began = time.monotonic()
        await client.store(key, key.encode())
        assert await client.retrieve(key) == key.encode()
        seconds[key] = time.monotonic() - began
        await asyncio.sleep(max(0.0, pause_s - seconds[key]))
    return seconds


def files_with_name(data_dir: str) -> list[str]:
    return subprocess.run(
        ["grep", "-rlsF", PURGED, data_dir], capture_output=True, text=True, check=False
    ).stdout.split()


async def measure(cluster: LocalCluster, files: int, pause_s: float) -> bool:
    """Print the results, and return whether the name is gone."""
    nodes = await cluster.up(3, base_port=BASE_PORT)
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Client.connect(node.control)) for node in nodes]
        await clients[0].store(PURGED, b"x")
        await fill(clients[0], files)
        assert all(files_with_name(node.data_dir) for node in nodes)
        await clients[0].remove(PURGED, purge=True)
        done = asyncio.Event()
        uploads = [asyncio.create_task(upload_until(done, client, pause_s)) for client in clients]
        began = time.monotonic()
        found = await clients[0].free("deleted", report=False)
        print(f"free: {time.monotonic() - began:.1f} s", *found.unerased)
        done.set()
        seconds = {key: took for each in await asyncio.gather(*uploads) for key, took in each.items()}
        ordered = sorted(seconds.values())
        print(f"{len(ordered)} uploads: median {ordered[len(ordered) // 2]:.3f} s, slowest {ordered[-1]:.3f} s")
        for client in clients:
            assert {entry.key async for entry in client.keys("steady/")} == set(seconds)
    are_erased = [report(node) for node in nodes]
    return all(are_erased)


def report(node: LocalNode) -> bool:
    left = files_with_name(node.data_dir)
    attempts = Path(node.data_dir).with_name("node.log").read_text().count("rewriting catalog.sqlite to erase")
    size_bytes = Path(node.data_dir, "catalog.sqlite").stat().st_size
    print(f"{node.name}: catalog of {size_bytes // MIB} MiB, attempts: {attempts}, files with the name: {left}")
    return not left


async def main(files: str = "200000", pause_s: str = "1") -> int:
    with tempfile.TemporaryDirectory(prefix="dfs-erasure-") as folder:
        cluster = LocalCluster(Path(folder, "local"))
        try:
            return 0 if await measure(cluster, int(files), float(pause_s)) else 1
        finally:
            await cluster.down()


if __name__ == "__main__":
    sys.exit(asyncio.run(main(*sys.argv[1:])))
