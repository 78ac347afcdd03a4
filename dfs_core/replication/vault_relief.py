"""Let other vaults stand in for a full one in an offer of a restore point.

A full vault could never complete its share, and so no vault would get a newer restore point. It is offered only the
chunks that it has, and the others get the rest. Vaults combine their parts by the snapshot and `Receipt.revision`, so
two divisions of the chunks must never have the same revision: parts of both together could lack a chunk.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence

from blake3 import blake3

from dfs_core.encoding.peer_messages import AskChunks
from dfs_core.limits import ASK_CHUNKS_MAX
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import ranked
from dfs_core.model.ids import NodeId
from dfs_core.transport.mesh import Mesh

_TIMEOUT_S = 60.0
_ABOVE_LAYOUT_REVISIONS = 2**62


class VaultRelief:
    """Divides the chunks of one offer among the vaults, of which those in `full` have no room."""

    def __init__(self, peers: Mesh, layout: Layout, full: Collection[NodeId]) -> None:
        self._peers, self._layout, self._full = peers, layout, frozenset(full)
        self._sharing = layout.sharing_vaults
        self._moves = blake3(layout.revision.to_bytes(8))
        self._has_moves = False

    @property
    def revision(self) -> int:
        """Identifies the division so far. It is the revision of the layout if every vault has its usual share."""
        if not self._has_moves:
            return self._layout.revision
        return _ABOVE_LAYOUT_REVISIONS + int.from_bytes(self._moves.digest(7))

    async def move_lacking(self, lists: dict[NodeId, list[bytes]], copies: Mapping[bytes, int]) -> None:
        """Move the chunks that a full vault lacks to another vault's list, unless none has them or has room.

        `lists` has the sorted addresses that are placed on each vault. `copies` has the chunks' own numbers of copies.
        """
        lacking = {vault: await self._lacking(vault, lists[vault]) for vault in sorted(self._full)}
        wanted = sorted(set[bytes]().union(*lacking.values()))
        if wanted:
            absent = {vault: await self._lacking(vault, wanted) for vault in self._sharing}
            await asyncio.to_thread(self._move, lists, lacking, absent, copies)

    def _move(
        self,
        lists: dict[NodeId, list[bytes]],
        lacking: Mapping[NodeId, set[bytes]],
        absent: Mapping[NodeId, set[bytes]],
        copies: Mapping[bytes, int],
    ) -> None:
        listed = {vault: set(addresses) for vault, addresses in lists.items()}
        for vault, addresses in lacking.items():
            if vault not in self._sharing:  # no other vault's part depends on it
                listed[vault] -= addresses
                continue
            for address in sorted(addresses):
                # Uploads and repair choose the stand-in in the same order.
                order = ranked(address, self._layout, copies.get(address, 0))
                others = [node for node in order if node in self._sharing and node != vault]
                having = [node for node in others if address not in absent[node]]
                if takers := having or [node for node in others if node not in self._full]:
                    listed[vault].remove(address)
                    listed[takers[0]].add(address)
                    self._moves.update(address + vault.digest + takers[0].digest)
                    self._has_moves = True
        lists.update({vault: sorted(addresses) for vault, addresses in listed.items()})

    async def _lacking(self, vault: NodeId, addresses: Sequence[bytes]) -> set[bytes]:
        """Return those of `addresses` that `vault` does not have, not even in its deletion hold."""
        lacking: set[bytes] = set()
        for start in range(0, len(addresses), ASK_CHUNKS_MAX):
            asked = addresses[start : start + ASK_CHUNKS_MAX]
            told = await self._peers.call(vault, AskChunks(b"".join(asked), with_held=True), timeout_s=_TIMEOUT_S)
            lacking.update(address for address, is_here in zip(asked, told.held, strict=False) if not is_here)
        return lacking
