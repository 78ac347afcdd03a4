"""Find out which catalog snapshots the vaults have completely.

A vault learns of every snapshot, even if it is too full to store the chunks, and it cannot decrypt a snapshot to see
which chunks belong to it. Only a full node can therefore tell from which snapshot a restore could start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from dfs_core.catalog.query import KeptSnapshot
from dfs_core.encoding.peer_messages import AskChunks, ChunksHeld
from dfs_core.errors import DfsError
from dfs_core.limits import ASK_CHUNKS_MAX, SNAPSHOTS_KEPT
from dfs_core.model.ids import NodeId
from dfs_core.model.layout import Layout
from dfs_core.model.placement import holders
from dfs_core.replication.log.node_context import FullContext

ASK_TIMEOUT_S = 5.0


class SnapshotCoverage:
    """The newest complete snapshot of each vault, as of the last `check`.

    A snapshot is complete on a vault if the vault has all of its chunks that the layout places there.
    """

    def __init__(self, context: FullContext) -> None:
        self._context = context
        self._settled: object = None  # what was checked when all vaults last had the newest snapshot
        self._last_complete_on: dict[NodeId, int] = {}  # also for the vaults that no longer respond
        self.chunks: frozenset[bytes] = frozenset()  # of all snapshots
        self.newest = 0
        self.complete_on: Mapping[NodeId, int] = {}  # 0 if there is none; only the vaults that responded
        self.needed: frozenset[int] = frozenset()  # the snapshots that must not be dropped

    async def check(self, kept: Sequence[KeptSnapshot]) -> None:
        """Query the vaults about the snapshots `kept`, unless they had the newest one and nothing has changed since."""
        layout = self._context.members.layout
        # Nothing is placed on a vault that is still marked out, so every snapshot would look complete there.
        expected = {each.node for each in layout.members if each.node in layout.vaults and each.state != "out"}
        vaults = expected & self._context.peers.alive()
        subject = [each.root for each in kept], layout.revision, vaults
        if subject == self._settled:
            return
        chunks = await asyncio.to_thread(self._chunks_by_number, kept)
        self.chunks = frozenset().union(*chunks.values())
        stored: dict[NodeId, set[bytes]] = {}
        for vault in sorted(vaults):
            with suppress(DfsError):
                stored[vault] = await self._stored_on(vault, sorted(self.chunks))
        self.complete_on = await asyncio.to_thread(_newest_complete, chunks, stored, layout)
        self.newest = max(chunks, default=0)
        self._last_complete_on |= self.complete_on
        if expected <= stored.keys():
            last_complete_on = {vault: self._last_complete_on.get(vault, 0) for vault in layout.vaults}
            roots = {each.number: each.root for each in kept}
            self.needed = needed_snapshots(roots, chunks, stored, last_complete_on)
        else:  # a vault that has not responded may need any of them
            self.needed = frozenset(chunks)
        is_settled = stored.keys() == vaults and all(number == self.newest for number in self.complete_on.values())
        self._settled = subject if is_settled else None

    def _chunks_by_number(self, kept: Sequence[KeptSnapshot]) -> dict[int, set[bytes]]:
        catalog = self._context.catalog
        chunks = {each.number: {address for address, _ in catalog.chunks_of(each.snapshot_id)} for each in kept}
        # A snapshot that was dropped meanwhile has no chunks left, so it would look complete on every vault.
        return {each.number: chunks[each.number] for each in catalog.snapshots() if each.number in chunks}

    async def _stored_on(self, vault: NodeId, addresses: Sequence[bytes]) -> set[bytes]:
        """Return those of `addresses` that `vault` has outside its deletion hold."""
        stored: set[bytes] = set()
        for start in range(0, len(addresses), ASK_CHUNKS_MAX):
            asked = addresses[start : start + ASK_CHUNKS_MAX]
            reply = await self._context.peers.call(vault, AskChunks(b"".join(asked)), timeout_s=ASK_TIMEOUT_S)
            assert isinstance(reply, ChunksHeld)
            stored.update(address for address, held in zip(asked, reply.held, strict=False) if held)
        return stored


def needed_snapshots(
    roots: Mapping[int, bytes],
    chunks: Mapping[int, set[bytes]],
    stored: Mapping[NodeId, set[bytes]],
    last_complete_on: Mapping[NodeId, int],
) -> frozenset[int]:
    """Return the numbers of the snapshots that the vaults need for a restore, together and each on its own.

    `roots` and `chunks` are by snapshot number. `stored` has the chunks of each vault that is not marked out.
    `last_complete_on` has for every vault the newest snapshot that was seen complete there, or 0.
    """
    needed = {_most_complete(roots, chunks, set[bytes]().union(*stored.values()))}
    unknown = 0
    for vault, number in last_complete_on.items():
        if number in chunks:  # also if the vault is marked out, because it may be full when it returns
            needed.add(number)
        elif vault in stored:
            needed.add(_most_complete(roots, chunks, stored[vault]))
        else:
            unknown += 1
    if unknown:
        needed.update(_kept_by_earlier_leaders(sorted(chunks), unknown, len(last_complete_on)))
    return frozenset(needed)


def _kept_by_earlier_leaders(numbers: Sequence[int], unknown: int, vaults: int) -> Sequence[int]:
    """Return those of the ascending `numbers` that may have been kept for the `unknown` absent ones of all `vaults`.

    A leader drops the oldest unneeded snapshot first, so each one before a gap in the numbers was needed. The result
    also has at least one snapshot for each such vault, since the gap appears only with the next drop. It is limited,
    because a snapshot stays before the gap when the vault that needed it has received a newer one.
    """
    before_gap = max((at for at in range(1, len(numbers)) if numbers[at] > numbers[at - 1] + 1), default=0)
    return numbers[: min(max(before_gap, unknown), vaults + SNAPSHOTS_KEPT)]


def _most_complete(roots: Mapping[int, bytes], chunks: Mapping[int, set[bytes]], stored: set[bytes]) -> int:
    """Return the number of the newest snapshot of which `stored` has the root and lacks the fewest chunks, or 0.

    Even if it is not complete, it may still be restored through its parity chunks.
    """
    with_root = [number for number in chunks if roots[number] in stored]
    return max(with_root, key=lambda number: (-len(chunks[number] - stored), number), default=0)


def _newest_complete(
    chunks: Mapping[int, set[bytes]], stored: Mapping[NodeId, set[bytes]], layout: Layout
) -> dict[NodeId, int]:
    """Return the number of the newest complete snapshot of each vault in `stored`, or 0 if it has none."""

    def is_complete(number: int, vault: NodeId) -> bool:
        return not any(vault in holders(address, layout) for address in chunks[number] - stored[vault])

    newest_first = sorted(chunks, reverse=True)
    return {vault: next((number for number in newest_first if is_complete(number, vault)), 0) for vault in stored}
