"""Chunks that stores of this node count on, and that the log does not refer to yet.

Two kinds of deletions ask all full nodes first: of the chunks of a failed store
(`server/maintenance/aborted_uploads.py`), and of surplus copies, where folders have numbers of their own
(`workers/resync.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from itertools import compress
from typing import TYPE_CHECKING

from dfs_core.encoding.space_messages import KNOWS_SPACE, AskRelied, ReliedTold
from dfs_core.errors import DfsError
from dfs_core.model.ids import Address, NodeId, split_addresses

if TYPE_CHECKING:
    from dfs_core.replication.chunks.manager import ChunkManager

LEAVE_S = 3.0  # in which a verdict is in the log of every node that can store, and a surplus copy is deleted
ANSWER_S = 2.0  # less than new stores wait


class ChunkPins:
    """Other nodes ask this before they have chunks of a failed store deleted."""

    def __init__(self) -> None:
        self._stores: dict[object, set[Address]] = {}
        self._leaving: dict[Address, float] = {}  # until when stores do not ask for copies of these chunks

    def add(self, store: object, addresses: Iterable[Address]) -> None:
        """A store will count on copies of these chunks."""
        self._stores.setdefault(store, set()).update(addresses)

    async def settled(self, addresses: Collection[Address]) -> None:
        """Wait if these chunks are about to be deleted. Then ask who has them."""
        until = max((self._leaving.get(address, 0.0) for address in addresses), default=0.0)
        await asyncio.sleep(max(0.0, until - asyncio.get_running_loop().time()))

    def end(self, store: object) -> None:
        """The log refers to the chunks of this store, or it has ended."""
        self._stores.pop(store, None)

    def release(self, addresses: Sequence[Address]) -> list[bool]:
        """Which of these chunks no store counts on. New stores do not count on them either for `LEAVE_S`."""
        now = asyncio.get_running_loop().time()
        free = [not self._is_counted_on(address) for address in addresses]
        self._leaving = {address: until for address, until in self._leaving.items() if until > now}
        self._leaving |= dict.fromkeys(compress(addresses, free), now + LEAVE_S)
        return free

    def _is_counted_on(self, address: Address) -> bool:
        return any(address in counted for counted in self._stores.values())


async def answer(chunks: ChunkManager, request: AskRelied) -> list[bool]:
    """Whether this full node has no objection against deleting each of these chunks, or its surplus copies."""
    addresses = [Address(each) for each in split_addresses(request.addresses)]
    free = chunks.relied.release(addresses)
    if not request.copies:
        return free
    # Read after `release`: a store that has ended by then is in the catalog, and later ones ask for copies again.
    wanted, usual = await chunks.wanted.of(addresses), chunks.layout().copies
    enough = (
        wanted.get(each, usual) <= (copies or usual) for each, copies in zip(addresses, request.copies, strict=True)
    )
    return [is_free and is_enough for is_free, is_enough in zip(free, enough, strict=True)]


async def ask_all(
    chunks: ChunkManager, request: AskRelied, *, insists: bool = False, only_here: bool = False
) -> list[bool]:
    """Whether no full node objects, for each chunk. `only_here`: nodes that are away are not asked.

    DfsError: one cannot be asked. With `insists`, this does not matter.
    """
    here = chunks.reachable() | chunks.peers.returning()
    members = chunks.layout().members
    full = [each.node for each in members if each.holds_secrets and each.listed and each.state != "out"]
    full = [node for node in full if node in here or not only_here]
    answers = await asyncio.gather(*(_ask(chunks, node, request, insists) for node in full))
    return [all(flags) for flags in zip(*answers, strict=True)]


async def _ask(chunks: ChunkManager, node: NodeId, request: AskRelied, insists: bool) -> Sequence[int]:
    if node == chunks.node:
        return await answer(chunks, request)
    try:
        if chunks.peers.protocol(node) < KNOWS_SPACE:
            raise DfsError(f"{node.short} cannot be asked")
        told = await chunks.peers.call(node, request, timeout_s=ANSWER_S)
    except DfsError:
        if insists:
            return [1] * (len(request.addresses) // Address.size)
        raise
    assert isinstance(told, ReliedTold)
    return told.free
