"""A client workload that stores, lists, retrieves and removes files. It runs under released and current versions.

    python -m tests.released.client_workload NAME CONTROL...

A file's content is derived from its key, so each client can check what the others have stored. This module must use
only what the released `dfs_core.client` offers.
"""

import asyncio
import contextlib
import random
import sys

from dfs_core.client import Client, KeyNotFound

SIZES = (0, 700, 5_000, 70_000)  # empty, inline in the catalog, one chunk, two chunks of the minimum size


def content(key: str) -> bytes:
    """Return the content for `key`, which ends in the size. Such keys are never overwritten."""
    return random.Random(key).randbytes(int(key.rpartition("-")[2]))


async def act(name: str, *controls: str) -> None:
    """Make changes through each node and check them through the next one, then read the files of all clients."""
    clients = [await Client.connect(control) for control in controls]
    for number, client in enumerate(clients):
        await change(f"{name}/{number}", client, clients[(number + 1) % len(clients)])
    for number, client in enumerate(clients):
        await verify(client, number, len(clients))
        await client.close()


async def change(name: str, client: Client, other: Client) -> None:
    """Make changes through one client and assert that the other sees them immediately."""
    keys = [f"{name}/of-{size}" for size in SIZES]
    for key in keys:
        stored = await client.store(key, content(key), mode=0o640, mtime_ns=-5)
        assert (stored.key, stored.size) == (key, len(content(key)))
    removed, copied, moved = f"{name}/removed", f"{name}/copied", f"{name}/moved"
    await client.store(removed, b"not any more")
    await client.remove([removed])
    with contextlib.suppress(KeyNotFound):
        raise AssertionError(f"{removed} has {await other.retrieve(removed)!r}")
    versions = f"{name}/versions"
    first = await client.store(versions, b"first")
    await client.store(versions, b"second")
    await other.restore(versions, first.version)
    assert await client.retrieve(versions) == b"first"
    await client.copy(keys[2], copied)
    await other.move(copied, moved)
    assert await client.retrieve(moved) == content(keys[2])
    await other.remove([copied, moved], purge=True)
    found = (await other.stat(keys[3], chunk_list=True)).entry
    assert (found.mode, found.mtime_ns, found.chunks) == (0o640, -5, 2)


async def verify(client: Client, number: int, clients: int) -> None:
    """Verify every `clients`-th file, starting at `number`, and check status, peers, health and events."""
    entries = [entry async for entry in client.keys("") if "/of-" in entry.key]
    for entry in entries[number::clients]:
        assert await client.retrieve(entry.key) == content(entry.key), entry.key
    status, peers = await client.status(), await client.peers()
    assert {peer.node for peer in peers} == {peer.node for peer in status.peers}
    assert (await client.health()).state
    async with contextlib.aclosing(client.watch()) as events:
        await anext(events)


if __name__ == "__main__":
    asyncio.run(act(*sys.argv[1:]))
