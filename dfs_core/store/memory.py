"""An in-memory chunk store: the reference implementation, also used by the simulation.

Calls use no threads and never suspend, so each one is atomic on the event loop. Here "durable" means that a chunk lasts
as long as the Python object, which survives simulated restarts.
"""

from __future__ import annotations

import sys
from bisect import bisect_right
from collections.abc import MutableMapping, Sequence

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreFull
from dfs_core.limits import GIB
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer, ChunkStore, Usage, check_content, size_of

_HERE = "this node"


class MemoryChunkStore(ChunkStore):
    """A chunk store in memory. Tests may modify `chunks` and `quarantined` to damage or lose a copy."""

    def __init__(self, *, capacity_bytes: int | None = None) -> None:
        self.chunks: MutableMapping[Address, bytes] = {}
        self.quarantined: list[tuple[Address, bytes]] = []
        self.capacity_bytes = GIB if capacity_bytes is None else capacity_bytes

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        size_bytes = size_of(data)
        if verify:
            check_content(address, data)
        if address in self.chunks and not await self.quarantine(address):
            return False
        if size_bytes > (await self.usage()).free_bytes:
            raise StoreFull(f"the in-memory chunk store holds at most {self.capacity_bytes} bytes; delete chunks first")
        self.chunks[address] = bytes(data)
        return True

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        data = self._find(address)
        if verify:
            check_content(address, data, _HERE)
        return data

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        found: list[bytes | None] = []
        for address in addresses:
            data = self.chunks.get(address)
            found.append(data if data is not None and len(data) <= size_max else None)
            size_max -= len(found[-1] or b"")
        return found

    async def has(self, address: Address) -> bool:
        return address in self.chunks

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        return [address in self.chunks for address in addresses]

    async def delete(self, address: Address) -> bool:
        return self.chunks.pop(address, None) is not None

    async def quarantine(self, address: Address) -> bool:
        data = self.chunks.get(address)
        if data is None:
            return False
        try:
            check_content(address, data)
        except ChunkCorrupt:
            self.quarantined.append((address, self.chunks.pop(address)))
            return True
        return False

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        if limit < 1:
            raise ValueError(f"cannot list chunks: the argument 'limit' must be at least one chunk, not {limit}")
        stored = sorted(self.chunks)
        start = 0 if after is None else bisect_right(stored, after)
        return [(address, len(self.chunks[address])) for address in stored[start : start + limit]]

    def set_capacity(self, capacity_bytes: int) -> None:
        self.capacity_bytes = capacity_bytes

    async def usage(self) -> Usage:
        stored_bytes = sum(map(len, self.chunks.values()))
        free_bytes = max(0, self.capacity_bytes - stored_bytes)
        return Usage(len(self.chunks), stored_bytes, self.capacity_bytes, free_bytes)

    async def recount(self) -> None:
        """Do nothing: `usage` counts the chunks on every call."""

    async def close(self) -> None:
        """Do nothing: chunks survive a simulated restart."""

    def _find(self, address: Address) -> bytes:
        try:
            return self.chunks[address]
        except KeyError:
            raise ChunkNotFound(str(address), "this node has no copy") from None
