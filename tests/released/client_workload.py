"""A client that stores, lists, retrieves and removes through some nodes; the released program runs it as today's does.

    python -m tests.released.client_workload NAME CONTROL...

What a key has in it follows from the key alone, so each of many such clients knows what the others must have stored.
It uses what the released `dfs_core.client` has, and nothing else.
"""

import asyncio
import contextlib
import random
import sys

from dfs_core.client import Client, KeyNotFound

SIZES = (0, 700, 5_000, 70_000)  # empty, in the catalog, one chunk, two of the smallest that a cluster may cut


def content(key: str) -> bytes:
    """What is stored under `key`, which ends in its size; such keys never change."""
    return random.Random(key).randbytes(int(key.rpartition("-")[2]))


async def act(name: str, *controls: str) -> None:
    """Do everything through each node and look at it through the next one; then read all that anybody stored."""
    clients = [await Client.connect(control) for control in controls]
    for number, client in enumerate(clients):
        await change(f"{name}/{number}", client, clients[(number + 1) % len(clients)])
    for number, client in enumerate(clients):
        await look(client, number, len(clients))
        await client.close()


async def change(name: str, client: Client, other: Client) -> None:
    """What one client changes, another one sees at once."""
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


async def look(client: Client, number: int, clients: int) -> None:
    """Read one of so many parts of everything, and see how the cluster is."""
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
