"""Check this node's copies of chunks by reading them back from disk.

A chunk store's index says only that a copy was once written. A copy counts as intact only if it was just written or
read. These functions only return what they find; the node's store reports it (`missing_copies.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import compress

from dfs_core.encoding.peer_messages import ChunkChecked
from dfs_core.errors import ChunkCorrupt, ChunkNotFound
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer, ChunkStore, intact

_INTACT = ChunkChecked(held=True, damaged=False)


async def reread(store: ChunkStore, address: Address) -> ChunkChecked:
    """Read the local copy of a chunk from disk, and return whether it is intact, damaged or missing.

    Raises StoreError if the disk cannot be read.
    """
    if not await store.has(address):
        await store.settle([address])  # a copy counts only if it would survive a power failure
    return await _read(store, address)


async def reread_many(store: ChunkStore, addresses: Sequence[Address]) -> list[ChunkChecked]:
    """Return the result of `reread` for each of `addresses`. Small chunks that are intact cost one read together.

    Raises StoreError if the disk cannot be read.
    """
    durable = list(compress(addresses, await store.which(addresses)))
    good = await _intact_small_chunks(store, durable)
    return [_INTACT if address in good else await reread(store, address) for address in addresses]


async def which_intact(store: ChunkStore, addresses: Sequence[Address]) -> list[bool]:
    """Return for each of `addresses` whether the store has a durable copy that still matches the address.

    Raises StoreError if the disk cannot be read.
    """
    held = list(compress(addresses, await store.which(addresses)))
    good = await _intact_small_chunks(store, held) if len(held) > 1 else set()
    for address in held:
        if address not in good and (await _read(store, address)).held:
            good.add(address)
    return [address in good for address in addresses]


async def read_small(store: ChunkStore, addresses: Sequence[Address], size_max: int) -> list[Buffer]:
    """Read and verify small chunks, up to `size_max` bytes in total. A chunk that was not read or is damaged is b""."""
    found = await store.get_many(addresses, size_max)
    parts = await asyncio.to_thread(intact, addresses, found, size_max)
    for address, data, part in zip(addresses, found, parts, strict=True):
        if data is not None and not part:
            await _read(store, address)  # `get_many` does not verify, so the store has not seen the damage yet
    return parts


async def _intact_small_chunks(store: ChunkStore, addresses: Sequence[Address]) -> set[Address]:
    found = await store.get_many(addresses, SEALED_BYTES_MAX)
    return set(compress(addresses, await asyncio.to_thread(intact, addresses, found))) if any(found) else set()


async def _read(store: ChunkStore, address: Address) -> ChunkChecked:
    try:
        await store.get(address)
    except ChunkNotFound:
        return ChunkChecked(held=False, damaged=False)
    except ChunkCorrupt:
        return ChunkChecked(held=False, damaged=True)
    return _INTACT
