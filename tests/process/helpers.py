"""Helpers for process tests: pause nodes, and find and compare their data."""

import contextlib
import os
import random
import signal
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from dfs_core.client import Client
from dfs_core.local import LocalCluster
from tests.support.chunks_on_disk import PackedChunk, chunks_on_disk
from tests.support.waiting import eventually

NAMES = ("n1", "n2", "n3")


def content(seed: object, size: int) -> bytes:
    return random.Random(f"{seed}").randbytes(size)


async def client_of(cluster: LocalCluster, name: str) -> Client:
    """Connect a client to the node called `name`. The caller must close it."""
    return await Client.connect(cluster.node(name).control)


@contextlib.asynccontextmanager
async def clients_of(cluster: LocalCluster, *names: str) -> AsyncIterator[list[Client]]:
    """Yield clients of the named nodes, by default of all running nodes, and close them afterwards."""
    chosen = names or [node.name for node in cluster.nodes() if node.state == "running"]
    async with contextlib.AsyncExitStack() as stack:
        yield [await stack.enter_async_context(await client_of(cluster, name)) for name in chosen]


async def keys_of(client: Client, prefix: str = "") -> set[str]:
    """Wait until the node's listing is not stale, then return the keys that start with `prefix`."""
    await eventually(lambda: client.page_keys(limit=1), lambda page: not page.stale)
    return {entry.key async for entry in client.keys(prefix)}


def running(cluster: LocalCluster) -> list[str]:
    return [node.name for node in cluster.nodes() if node.state == "running"]


def pid_of(cluster: LocalCluster, name: str) -> int:
    pid = cluster.node(name).pid
    assert pid is not None, f"{name} is not running"
    return pid


async def leader_of(cluster: LocalCluster) -> str:
    """Wait until all running nodes agree on a leader, and return its name."""

    async def leaders() -> set[str]:
        async with clients_of(cluster) as clients:
            return {(await client.status()).leader for client in clients}

    (leader,) = await eventually(leaders, lambda found: len(found) == 1 and "" not in found)
    return next(node.name for node in cluster.nodes() if node.node_id == leader)


@contextlib.contextmanager
def paused(cluster: LocalCluster, name: str) -> Iterator[None]:
    """Suspend the node's process with SIGSTOP for the duration of the block. Its sockets stay open."""
    pid = pid_of(cluster, name)
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


async def everywhere(cluster: LocalCluster, key: str, data: bytes) -> None:
    """Assert that every running node returns `data` for `key`, after waiting until its response is not stale."""
    for name in running(cluster):
        async with await client_of(cluster, name) as client:

            async def current(client: Client = client) -> bool:
                async with client.retrieve_stream(key) as file:
                    return not file.stale

            await eventually(current)
            assert await client.retrieve(key) == data, f"{key} through {name}"


async def copies_are(cluster: LocalCluster, key: str, copies: int) -> None:
    """Wait until every chunk of `key` has `copies` copies, as reported by the holders."""
    async with await client_of(cluster, running(cluster)[0]) as client:

        async def counted() -> int:
            return (await client.stat(key)).entry.copies

        await eventually(counted, lambda found: found == copies)


def chunk_files(cluster: LocalCluster, name: str) -> dict[str, Path]:
    return {address: path for address, path in chunks_of(cluster, name).items() if isinstance(path, Path)}


def chunks_of(cluster: LocalCluster, name: str) -> dict[str, Path | PackedChunk]:
    return chunks_on_disk(Path(cluster.node(name).data_dir))


async def addresses_of(client: Client, key: str) -> list[str]:
    return [chunk.address for chunk in (await client.stat(key, chunk_list=True)).chunks]
