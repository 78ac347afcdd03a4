"""Reading copies again: for `verify`, for confirmations before a copy is deleted, and after a reader's report.

A holder moves a damaged copy away and fetches a good one by itself, and missing copies are queued. Verifying therefore
also repairs; the result describes the state before.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from dfs_core.encoding.peer_messages import CheckChunk, ChunkChecked
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, DfsError
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.placement import holders
from dfs_core.replication.chunks.manager import CHECK_TIMEOUT_S, ChunkManager
from dfs_core.replication.log.members import MemberList
from dfs_core.store.base import ChunkStore
from dfs_core.transport.mesh import Mesh


async def reread(
    store: ChunkStore, address: Address, damaged_here: Callable[[Address, str], Awaitable[None]]
) -> ChunkChecked:
    """The state of a copy. A damaged one was handled by `damaged_here`. StoreError: the disk cannot be read."""
    if not await store.has(address):
        await store.settle([address])  # a copy that a power cut would undo is none
    try:
        await store.get(address)
    except ChunkNotFound:
        return ChunkChecked(held=False, damaged=False)
    except ChunkCorrupt as error:
        await damaged_here(address, str(error))
        return ChunkChecked(held=False, damaged=True)
    return ChunkChecked(held=True, damaged=False)


AT_ONCE = 16  # chunks read at the same time, each by all holders

GROUP = 256  # chunks in one question to holders


@dataclass(slots=True)
class Verified:
    """The numbers of copies and chunks by their state."""

    good: int = 0
    damaged: int = 0
    missing: int = 0
    unreachable: int = 0
    lost: int = 0


class Verifier:
    """Lets all holders read their copies again."""

    def __init__(
        self,
        *,
        node: NodeId,
        store: ChunkStore,
        chunks: ChunkManager,
        peers: Mesh,
        members: MemberList,
        damaged_here: Callable[[Address, str], Awaitable[None]],
        owe: Callable[[Address, NodeId], None],
    ) -> None:
        """`damaged_here` handles a damaged copy of this node; `owe` is called for each missing one."""
        self._node, self._store, self._chunks = node, store, chunks
        self._peers, self._members = peers, members
        self._damaged_here, self._owe = damaged_here, owe

    async def verify(self, addresses: Sequence[Address], progress: Callable[[int], Awaitable[None]]) -> Verified:
        """Check all copies of these chunks. `progress` is called with the number of checked chunks."""
        found = Verified()
        distinct = list(dict.fromkeys(addresses))
        for start in range(0, len(distinct), GROUP):
            group = distinct[start : start + GROUP]
            nodes = {member.node for member in self._members.layout.members if member.stores_chunks and member.listed}
            held = await self._chunks.held_by(group, nodes & self._chunks.reachable(), 0)  # 0: not relied on
            wanted = await self._chunks.wanted.of(group)
            for first in range(0, len(group), AT_ONCE):
                some = group[first : first + AT_ONCE]
                await asyncio.gather(*(self._verify(address, wanted.get(address, 0), held, found) for address in some))
                await progress(start + first + len(some))
        return found

    async def _verify(self, address: Address, copies: int, held: dict[NodeId, set[Address]], found: Verified) -> None:
        placed = holders(address.digest, self._members.layout, copies)
        extra = sorted(node for node, addresses in held.items() if address in addresses and node not in placed)
        good = 0
        for node, answer in await self._check_all(address, [*placed, *extra]):
            if answer is None:
                found.unreachable += 1
            elif answer.damaged:
                found.damaged += 1
            elif answer.held:
                good += 1
            elif node in placed:
                found.missing += 1
                self._owe(address, node)
        found.good += good
        found.lost += good == 0

    async def _check_all(self, address: Address, nodes: Sequence[NodeId]) -> list[tuple[NodeId, ChunkChecked | None]]:
        answers = await asyncio.gather(*(self._check(address, node) for node in nodes))
        return list(zip(nodes, answers, strict=True))

    async def _check(self, address: Address, node: NodeId) -> ChunkChecked | None:
        """The state of the node's copy; None: it does not answer."""
        try:
            if node == self._node:
                return await reread(self._store, address, self._damaged_here)
            answer = await self._peers.call(node, CheckChunk(address.digest), timeout_s=CHECK_TIMEOUT_S)
        except DfsError:
            return None
        assert isinstance(answer, ChunkChecked)
        return answer


class AddressLocks:
    """A lock for each address, so that a confirmation and a deletion of the same chunk cannot overlap."""

    def __init__(self) -> None:
        self._locks: dict[Address, asyncio.Lock] = {}
        self._users: dict[Address, int] = {}

    @asynccontextmanager
    async def hold(self, address: Address) -> AsyncIterator[None]:
        """Hold the lock of this address within the block. Not reentrant."""
        lock = self._locks.setdefault(address, asyncio.Lock())
        self._users[address] = self._users.get(address, 0) + 1
        try:
            async with lock:
                yield
        finally:
            self._users[address] -= 1
            if not self._users[address]:
                del self._users[address], self._locks[address]
