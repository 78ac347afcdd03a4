"""Defer the fsync of a chunk's extra copies, so that an upload finishes sooner.

An upload waits only until a write quorum of copies is on disk. Flushing the other copies at the same time would slow
that down. `DeferredFsyncQueue` runs on the node that receives such an extra copy, and `DeferredCopyTracker` on the node
that sent it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Sequence

from dfs_core.encoding.peer_messages import AskChunks, CheckChunk, ChunkChecked, ChunksHeld, Stored
from dfs_core.errors import DfsError
from dfs_core.limits import UNSYNCED_BYTES_MAX, UNSYNCED_S
from dfs_core.model.ids import Address, NodeId
from dfs_core.store.base import Buffer, ChunkStore
from dfs_core.transport.mesh import Mesh

QUIET_S = 0.5  # the disks are considered idle after this long without a new deferred copy

_SETTLE_BATCH_CHUNKS = 8  # chunks per flush request, few enough for a prompt response

_SETTLE_TIMEOUT_S = 60.0

_CONCURRENT_CHECKS = 16  # on a node whose release verifies one chunk per request


DurableCallback = Callable[[NodeId], None]


async def query_held(
    peers: Mesh,
    node: NodeId,
    addresses: Sequence[Address],
    as_of: int,
    *,
    settle: bool = False,
    verify: bool = False,
    timeout_s: float,
) -> list[bool]:
    """Ask `node` which of these chunks it has durably on disk, and return one flag for each of `addresses`.

    With `settle`, the node first flushes any of them that still wait for an fsync. With `verify`, it reads each copy,
    and only an intact one counts. Raises PeerError if it does not respond.
    """
    checks_singly = verify and not peers.supports(node, AskChunks, "verify")
    request = AskChunks(b"".join(each.digest for each in addresses), as_of, settle, verify and not checks_singly)
    reply = await peers.call(node, request, timeout_s=timeout_s)
    assert isinstance(reply, ChunksHeld)
    held = [flag == 1 for flag in reply.held]
    if checks_singly:
        unchecked = [at for at, is_held in enumerate(held[: len(addresses)]) if is_held]
        for start in range(0, len(unchecked), _CONCURRENT_CHECKS):
            part = unchecked[start : start + _CONCURRENT_CHECKS]
            checks = (peers.call(node, CheckChunk(addresses[at].digest), timeout_s=timeout_s) for at in part)
            for at, checked in zip(part, await asyncio.gather(*checks), strict=True):
                assert isinstance(checked, ChunkChecked)
                held[at] = checked.held
    return held


class DeferredFsyncQueue:
    """The chunks that this node has written but not yet flushed, because their sender allowed it (`StoreChunk.later`).

    An upload waits only for a write quorum of durable copies, and flushing the other copies at the same time would slow
    those down. They are flushed when the sender requests it (`DeferredCopyTracker`) or after UNSYNCED_S, and count as
    copies only from then on.
    """

    def __init__(self, store: ChunkStore) -> None:
        self._store = store
        self._sizes: dict[Address, int] = {}  # oldest first
        self._timer: asyncio.Task[None] | None = None
        self._closed = False

    async def put(self, address: Address, data: Buffer) -> Stored:
        """Write a chunk and defer its fsync, unless too many bytes are waiting for one already.

        Returns the response for the sender, which states whether the copy is durable.
        """
        if sum(self._sizes.values()) + len(data) > UNSYNCED_BYTES_MAX:
            return Stored(had=not await self._store.put(address, data))
        self._enqueue(address, len(data))  # before the write, because a cancelled call still stores the chunk
        new = await self._store.put_unsynced(address, data)
        durable = await self._store.has(address)
        if durable:
            await self._store.settle([address])  # `has` may have found a damaged copy, which the new one must replace
            self._sizes.pop(address, None)
        else:
            # again, because the timer may have fired before a slow disk finished the write
            self._enqueue(address, len(data))
        return Stored(had=not new, durable=durable)

    def _enqueue(self, address: Address, size_bytes: int) -> None:
        """Queue the chunk for a later fsync, and start the timer task if it is not running."""
        self._sizes.setdefault(address, size_bytes)
        # Requests may still arrive while the node shuts down.
        if not self._closed and (self._timer is None or self._timer.done()):
            self._timer = asyncio.create_task(self._fsync_when_due(), name="sync-late")

    async def settle(self, addresses: Sequence[Address]) -> None:
        """Flush the chunks in `addresses` to disk now, if their fsync was deferred."""
        waiting = [address for address in addresses if address in self._sizes]
        if waiting:
            await self._store.settle(waiting)
            for address in waiting:
                self._sizes.pop(address, None)

    async def _fsync_when_due(self) -> None:
        while self._sizes:
            due = list(self._sizes)
            await asyncio.sleep(UNSYNCED_S)
            for address in due:
                try:
                    await self.settle([address])
                except DfsError:  # the copy is lost; the sender or the next inventory will detect that
                    self._sizes.pop(address, None)

    async def close(self) -> None:
        """Stop the fsync timer. The remaining chunks are flushed when the chunk store is closed."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
            await asyncio.gather(self._timer, return_exceptions=True)


class DeferredCopyTracker:
    """Tracks the copies that this node sent with a deferred fsync, and later requests their holders to flush them.

    A copy that its holder does not confirm is reported to `on_missing`, which queues a repair.
    """

    def __init__(self, peers: Mesh, on_missing: Callable[[Address, NodeId], None]) -> None:
        self._peers, self._on_missing = peers, on_missing
        self._expected: dict[tuple[NodeId, Address], tuple[int, DurableCallback]] = {}
        self._task: asyncio.Task[None] | None = None

    def expect(self, node: NodeId, address: Address, as_of: int, on_durable: DurableCallback) -> None:
        """Track a deferred copy on `node`, and request its fsync once the disks are idle.

        `on_durable(node)` is called when the node confirms that the copy is durable.
        """
        self._expected[node, address] = as_of, on_durable
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._confirm_all(), name="late-copies")

    def forget(self, addresses: Container[Address]) -> None:
        """Stop tracking the deferred copies of these chunks, which are no longer needed."""
        self._expected = {each: value for each, value in self._expected.items() if each[1] not in addresses}

    async def settle(self, node: NodeId, address: Address, as_of: int) -> bool:
        """Request `node` to flush its copy of one chunk now, and return whether it has a durable copy.

        Raises PeerError if the node does not respond.
        """
        return (await self._settle(node, [address], as_of))[0]

    async def _settle(self, node: NodeId, addresses: Sequence[Address], as_of: int) -> list[bool]:
        return await query_held(self._peers, node, addresses, as_of, settle=True, timeout_s=_SETTLE_TIMEOUT_S)

    async def _confirm_all(self) -> None:
        while self._expected:
            await self._until_quiet()
            by_node: dict[NodeId, list[Address]] = {}
            for node, address in self._expected:
                by_node.setdefault(node, []).append(address)
            await asyncio.gather(*(self._confirm(node, addresses) for node, addresses in by_node.items()))

    async def _until_quiet(self) -> None:
        """Wait for a pause in the arrival of new deferred copies.

        Waits for at most UNSYNCED_S, because holders flush their copies by themselves after that time.
        """
        for _ in range(int(UNSYNCED_S / QUIET_S)):
            count = len(self._expected)
            await asyncio.sleep(QUIET_S)
            if len(self._expected) == count:
                return

    async def _confirm(self, node: NodeId, addresses: Sequence[Address]) -> None:
        for start in range(0, len(addresses), _SETTLE_BATCH_CHUNKS):
            part = [each for each in addresses[start : start + _SETTLE_BATCH_CHUNKS] if (node, each) in self._expected]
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
                    self._on_missing(address, node)

    async def close(self) -> None:
        """Stop tracking, and queue all unconfirmed copies for repair so that they are checked after the next start."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        for node, address in self._expected:
            self._on_missing(address, node)
        self._expected.clear()
