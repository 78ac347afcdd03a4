"""A holder's part in a chain (`chain_routes.py`): get chunks from the previous holder, and keep them for the next.

Chunks are kept only after they were verified and flushed. The memory is therefore just a cache: a chunk that has left
it is read from the disk.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Sequence

from dfs_core.clock import awake_timeout
from dfs_core.encoding.peer_messages import CopyChunks, FetchChunks
from dfs_core.errors import DfsError
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.round_trips import FAR_S
from dfs_core.replication.chunks.chunk_requests import FETCH_TIMEOUT_S
from dfs_core.store.base import Buffer, ChunkStore, intact
from dfs_core.transport.mesh import Mesh

KEPT_S = 5.0  # chunks that no holder has fetched are dropped after this long without a new one


def split_chunks(data: Buffer, sizes: Sequence[int]) -> list[Buffer]:
    """Return views of the chunks of these `sizes`, which are concatenated in `data`."""
    ends = itertools.accumulate(sizes)
    return [memoryview(data)[end - size : end] for end, size in zip(ends, sizes, strict=True)]


async def fetch_from_source(peers: Mesh, request: CopyChunks, addresses: Sequence[Address]) -> list[Buffer] | None:
    """Fetch and verify the chunks of `request`. Returns None unless its source delivers all of them in time."""
    source = NodeId(request.source)
    link = peers.link(source)
    if link is None or link.via is not None:  # a relay would carry the chunks a second time
        return None
    if request.near_only and link.distance_s >= FAR_S:
        return None
    fetch = FetchChunks(request.addresses, request.size, kept=True)
    try:
        async with awake_timeout(request.timeout_ms / 1000):
            _, data = await peers.fetch_bytes(source, fetch, size_max=request.size, timeout_s=FETCH_TIMEOUT_S)
    except (DfsError, TimeoutError):
        return None
    parts = await asyncio.to_thread(intact, addresses, split_chunks(data, request.sizes))
    return parts if all(parts) else None


async def with_large_chunks(
    store: ChunkStore, addresses: Sequence[Address], small: Sequence[Buffer], size_max: int
) -> list[Buffer]:
    """Return the `small` chunks of a batched read, with the gaps filled from the disk, up to `size_max` bytes."""
    parts = list(small)
    room_bytes = size_max - sum(map(len, parts))
    for number, address in enumerate(addresses):
        if parts[number]:
            continue
        try:
            data = await store.get(address)
        except DfsError:  # the uploading node then sends the batch itself
            break
        room_bytes -= len(data)
        if room_bytes < 0:
            break
        parts[number] = data
    return parts


class KeptChunks:
    """The newest chunks that wait in memory for their next holder, up to `size_bytes` in total."""

    def __init__(self, size_bytes: int) -> None:
        self._size_bytes = size_bytes
        self._chunks: dict[Address, Buffer] = {}
        # The chunks of a batch share a buffer, so they are counted and dropped together.
        self._batches: deque[tuple[Sequence[Address], int]] = deque()
        self._used_bytes = 0
        self._timer: asyncio.TimerHandle | None = None

    def keep(self, addresses: Sequence[Address], parts: Sequence[Buffer]) -> None:
        """Keep a batch of chunks. Their buffer must not change afterwards."""
        size = sum(map(len, parts))
        self._chunks.update(zip(addresses, parts, strict=True))
        self._batches.append((addresses, size))
        self._used_bytes += size
        self._shrink(self._size_bytes)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(KEPT_S, self._shrink, 0)

    def take(self, addresses: Sequence[Address], size_max: int) -> list[Buffer] | None:
        """Remove these chunks and return them. Returns None if one is not kept, or if they exceed `size_max` bytes."""
        parts = [self._chunks.pop(address, b"") for address in addresses]
        if not all(parts) or sum(map(len, parts)) > size_max:
            return None
        return parts

    def _shrink(self, size_bytes: int) -> None:
        while self._used_bytes > size_bytes:
            addresses, size = self._batches.popleft()
            self._used_bytes -= size
            for address in addresses:
                self._chunks.pop(address, None)
