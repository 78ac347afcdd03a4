"""Benchmark quotas: their CPU time per small upload, and how far simultaneous uploads exceed one.

    python -m bench.quotas cpu [FILES [ROUNDS]]      defaults: 100000, 120
    python -m bench.quotas overshoot [ROUNDS]        default: 5

`cpu` fills 100 folders in each of two single nodes, of which one has a quota on every folder. It then uploads files of
4 KiB to them in short turns, so that other load on the machine affects both sides alike.

`overshoot` lets 24 writers store files of 1 MiB until each is refused, through one node and through three.
"""

from __future__ import annotations

import asyncio
import os
import statistics
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count, cycle, islice

from bench.peers.idle import cpu_s
from dfs_core.client import Client, QuotaExceeded
from dfs_core.encoding.control_messages import FileStored, SmallFile
from dfs_core.limits import GIB, KIB, MIB
from dfs_core.local import LocalCluster

FOLDERS = [f"home/{number}" for number in range(100)]
BASE_PORT = 27_620  # away from those of a practice cluster
WRITERS = 24
QUOTA_MIB = 32
_numbers = count()


@asynccontextmanager
async def running(nodes: int) -> AsyncIterator[tuple[LocalCluster, list[Client]]]:
    async with AsyncExitStack() as stack:
        cluster = LocalCluster(stack.enter_context(tempfile.TemporaryDirectory()), environment={"DFS_MDNS": "off"})
        stack.push_async_callback(cluster.down)
        await cluster.up(nodes, base_port=BASE_PORT)
        yield cluster, [await stack.enter_async_context(Client.connect(node.control)) for node in cluster.nodes()]


def new_key(folder: str) -> str:
    return f"{folder}/photos/{next(_numbers):08}"


async def store_batch(client: Client, folder: str, size: int) -> None:
    files = [SmallFile(new_key(folder), os.urandom(16), 0, 0, os.urandom(size)) for _ in range(100)]
    stored = await client.store_files(files)
    assert all(isinstance(each, FileStored) for each in stored)


async def one_by_one(client: Client) -> None:
    for folder in FOLDERS:
        await client.store(new_key(folder), os.urandom(4 * KIB))


async def in_batches(client: Client) -> None:
    for folder in FOLDERS[::50]:
        await store_batch(client, folder, 4 * KIB)


async def cpu(files: int = 100_000, rounds: int = 120) -> None:
    async with running(1) as (plain, (of_plain,)), running(1) as (limited, (of_limited,)):
        for folder in FOLDERS:
            await of_limited.set_quota(folder, GIB)
        for folder in islice(cycle(FOLDERS), files // 100):
            await asyncio.gather(store_batch(of_plain, folder, 16), store_batch(of_limited, folder, 16))
        for load in (one_by_one, in_batches):
            without: list[float] = []
            with_quotas: list[float] = []
            sides = [(plain, of_plain, without), (limited, of_limited, with_quotas)]
            for _ in range(rounds):
                sides.reverse()
                for cluster, client, times in sides:
                    times.append(await node_cpu_s(cluster, load(client)))
            low, median, high = statistics.quantiles(
                one / other for one, other in zip(with_quotas, without, strict=True)
            )
            print(
                f"{load.__name__}: {sum(with_quotas):.2f} s with quotas and {sum(without):.2f} s without;"
                f" median ratio {median:.3f} (quartiles {low:.3f} and {high:.3f})"
            )


async def node_cpu_s(cluster: LocalCluster, work: Awaitable[None]) -> float:
    pid = cluster.nodes()[0].pid
    assert pid is not None
    before = cpu_s(pid)
    await work
    return cpu_s(pid) - before


async def overshoot(rounds: int = 5) -> None:
    async with running(3) as (_, clients):
        for nodes in (1, 3):
            excess = [await excess_mib(clients[:nodes]) for _ in range(rounds)]
            print(f"through {nodes}: median {statistics.median(excess)} MiB, at most {max(excess)} MiB")


async def excess_mib(clients: Sequence[Client]) -> int:
    folder = f"folder {next(_numbers)}"
    await clients[0].set_quota(folder, QUOTA_MIB * MIB)

    async def write(client: Client) -> None:
        with suppress(QuotaExceeded):
            while True:
                await client.store(new_key(folder), os.urandom(MIB))

    await asyncio.gather(*(write(clients[number % len(clients)]) for number in range(WRITERS)))
    return sum(each.bytes for each in (await clients[0].folder_totals(folder)).totals) // MIB - QUOTA_MIB


if __name__ == "__main__":
    if sys.argv[1:2] not in (["cpu"], ["overshoot"]):
        sys.exit(__doc__)
    numbers = map(int, sys.argv[2:])
    asyncio.run(cpu(*numbers) if sys.argv[1] == "cpu" else overshoot(*numbers))
