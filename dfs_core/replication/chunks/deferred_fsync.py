"""Copies that nobody waits for: their holders sync them later, so that the others are durable sooner.

`Unsynced` is the side of the holder, `LateCopies` that of the sender.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Sequence

from dfs_core.encoding.peer_messages import AskChunks, ChunksHeld, Stored
from dfs_core.errors import DfsError
from dfs_core.limits import UNSYNCED_BYTES_MAX, UNSYNCED_S
from dfs_core.model.ids import Address, NodeId
from dfs_core.store.base import Buffer, ChunkStore
from dfs_core.transport.mesh import Mesh

QUIET_S = 0.5  # time without another late copy, after which the disks are considered free

_SETTLED_AT_ONCE = 8  # chunks in one request, so that each is answered soon

_SETTLE_TIMEOUT_S = 60.0


Came = Callable[[NodeId], None]


async def ask_held(
    peers: Mesh, node: NodeId, addresses: Sequence[Address], as_of: int, *, settle: bool = False, timeout_s: float
) -> list[bool]:
    """Whether `node` holds each of these chunks. With `settle`, it first syncs those that it has not. PeerError."""
    request = AskChunks(b"".join(address.digest for address in addresses), as_of, settle)
    reply = await peers.call(node, request, timeout_s=timeout_s)
    assert isinstance(reply, ChunksHeld)
    return [flag == 1 for flag in reply.held]


class Unsynced:
    """Chunks that were received with `later`, on the side of the holder: written, but not synced yet.

    A store waits for W synced copies. Syncing the others at the same time would slow these down, so their holders sync
    them later, when the sender asks (`LateCopies`) or after UNSYNCED_S. Only then do they count.
    """

    def __init__(self, store: ChunkStore) -> None:
        self._store = store
        self._sizes: dict[Address, int] = {}  # oldest first
        self._syncing: asyncio.Task[None] | None = None
        self._closed = False

    async def take(self, address: Address, data: Buffer) -> Stored:
        """Store a chunk. Returns whether it is durable."""
        if sum(self._sizes.values()) + len(data) > UNSYNCED_BYTES_MAX:
            return Stored(had=not await self._store.put(address, data))
        self._note(address, len(data))  # before: a call that is cancelled still stores the chunk
        new = await self._store.put_unsynced(address, data)
        durable = await self._store.has(address)
        if durable:
            self._sizes.pop(address, None)
        else:
            self._note(address, len(data))  # again: its time may have come before the slow disk had it
        return Stored(had=not new, durable=durable)

    def _note(self, address: Address, size_bytes: int) -> None:
        """Sync this chunk later."""
        self._sizes.setdefault(address, size_bytes)
        # Requests may still come while the node stops.
        if not self._closed and (self._syncing is None or self._syncing.done()):
            self._syncing = asyncio.create_task(self._sync_in_time(), name="sync-late")

    async def settle(self, addresses: Sequence[Address]) -> None:
        """Sync these chunks."""
        waiting = [address for address in addresses if address in self._sizes]
        if waiting:
            await self._store.settle(waiting)
            for address in waiting:
                self._sizes.pop(address, None)

    async def _sync_in_time(self) -> None:
        while self._sizes:
            due = list(self._sizes)
            await asyncio.sleep(UNSYNCED_S)
            for address in due:
                try:
                    await self.settle([address])
                except DfsError:  # the copy is lost: the sender or the next inventory notices
                    self._sizes.pop(address, None)

    async def close(self) -> None:
        """Stop. Closing the store syncs the rest."""
        self._closed = True
        if self._syncing is not None:
            self._syncing.cancel()
            await asyncio.gather(self._syncing, return_exceptions=True)


class LateCopies:
    """The sender's side of `Unsynced`: asks holders to sync copies. Missing ones are queued for their holders."""

    def __init__(self, peers: Mesh, missed: Callable[[Address, NodeId], None]) -> None:
        self._peers, self._missed = peers, missed
        self._expected: dict[tuple[NodeId, Address], tuple[int, Came]] = {}
        self._asking: asyncio.Task[None] | None = None

    def expect(self, node: NodeId, address: Address, as_of: int, came: Came) -> None:
        """Ask `node` for this copy when the disks are free. `came(node)` is called if it is durable."""
        self._expected[node, address] = as_of, came
        if self._asking is None or self._asking.done():
            self._asking = asyncio.create_task(self._ask_all(), name="late-copies")

    def forget(self, addresses: Container[Address]) -> None:
        """Nobody needs these chunks any more."""
        self._expected = {each: value for each, value in self._expected.items() if each[1] not in addresses}

    async def settle(self, node: NodeId, address: Address, as_of: int) -> bool:
        """Ask `node` to sync one copy now. False: it has none. PeerError."""
        return (await self._settle(node, [address], as_of))[0]

    async def _settle(self, node: NodeId, addresses: Sequence[Address], as_of: int) -> list[bool]:
        return await ask_held(self._peers, node, addresses, as_of, settle=True, timeout_s=_SETTLE_TIMEOUT_S)

    async def _ask_all(self) -> None:
        while self._expected:
            await self._until_quiet()
            by_node: dict[NodeId, list[Address]] = {}
            for node, address in self._expected:
                by_node.setdefault(node, []).append(address)
            await asyncio.gather(*(self._ask(node, addresses) for node, addresses in by_node.items()))

    async def _until_quiet(self) -> None:
        """Wait until the disks are free, at most UNSYNCED_S, after which holders sync by themselves."""
        for _ in range(int(UNSYNCED_S / QUIET_S)):
            count = len(self._expected)
            await asyncio.sleep(QUIET_S)
            if len(self._expected) == count:
                return

    async def _ask(self, node: NodeId, addresses: Sequence[Address]) -> None:
        for start in range(0, len(addresses), _SETTLED_AT_ONCE):
            part = [each for each in addresses[start : start + _SETTLED_AT_ONCE] if (node, each) in self._expected]
            if not part:
                continue
            try:
                held = await self._settle(node, part, min(self._expected[node, address][0] for address in part))
            except DfsError:
                held = [False] * len(part)
            for address, is_held in zip(part, held, strict=True):
                if (expected := self._expected.pop((node, address), None)) is None:
                    continue
                if is_held:
                    expected[1](node)
                else:
                    self._missed(address, node)

    async def close(self) -> None:
        """Stop. Unconfirmed copies are queued, and the next start checks them."""
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.gather(self._asking, return_exceptions=True)
        for node, address in self._expected:
            self._missed(address, node)
        self._expected.clear()
