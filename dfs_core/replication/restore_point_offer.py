"""Offer a catalog snapshot to a vault as a restore point, with the list of chunks that it needs there.

The vault still has the list of the previous offer. Both sides compare checksums of ever smaller parts of their lists,
and only the parts that differ are sent. The leader therefore remembers nothing, and an interrupted offer does no harm.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import product

from blake3 import blake3

from dfs_core.catalog.query import KeptSnapshot
from dfs_core.encoding.peer_messages import AskListSums, OfferRestorePoint, ReplaceListed
from dfs_core.limits import LIST_PREFIXES_MAX
from dfs_core.model.audit.address_prefixes import DIGITS, EMPTY_SUM, SUM_BYTES, bounds, sums_of_children, with_prefix
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import NodeId
from dfs_core.model.receipt import Receipt
from dfs_core.model.snapshot_note import SnapshotNote
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.vault_relief import VaultRelief

SLICE_CHUNKS = 32_768  # about as many addresses are in memory at a time, and so at most in one request
SMALL_PART_CHUNKS = 6  # sending them costs no more than comparing again
TIMEOUT_S = 300.0  # a vault with millions of chunks reads its whole list


class SnapshotOutdated(Exception):
    """The chunks that a snapshot needs can no longer be listed, because some may have been deleted."""


class RestorePointOffers:
    """Sends offers of restore points to vaults."""

    def __init__(self, context: FullContext, collected_ms: Callable[[], int]) -> None:
        """`collected_ms()` returns `Applier.collected_ms`."""
        self._catalog, self._peers, self._collected_ms = context.catalog, context.peers, collected_ms

    async def send(
        self, vaults: Sequence[NodeId], snapshot: KeptSnapshot, layout: Layout, full: Collection[NodeId] = ()
    ) -> None:
        """Offer `snapshot` to each of `vaults`, with the chunks that `layout` places there.

        Other vaults stand in for those in `full`, as far as they can. `vaults` must then include all `sharing_vaults`.
        Raises SnapshotOutdated if a new snapshot is needed, and any error of a request.
        """
        note = await asyncio.to_thread(self._catalog.snapshot_note, snapshot)
        if note is None:
            raise SnapshotOutdated
        hashes, counts, total = {vault: blake3() for vault in vaults}, Counter[NodeId](), 0
        relief = VaultRelief(self._peers, layout, full)
        for prefix in _slices((await asyncio.to_thread(self._catalog.counts)).chunks):
            needed = await asyncio.to_thread(self._needed, snapshot, note, prefix)
            total += len(needed)
            lists = {each: await asyncio.to_thread(self._placed_on, each, layout, needed, prefix) for each in vaults}
            if full:
                await relief.move_lacking(lists, await asyncio.to_thread(self._catalog.chunk_copies, *bounds(prefix)))
            for vault, listed in lists.items():
                await self._send_differences(vault, prefix, listed)
                hashes[vault].update(b"".join(listed))
                counts[vault] += len(listed)
        for vault in vaults:
            partners = [] if counts[vault] == total else sorted(each.digest for each in layout.sharing_vaults)
            offer = Receipt(
                snapshot.root,
                snapshot.number,
                snapshot.taken_at,
                note.taken_ms,
                relief.revision,
                partners,
                counts[vault],
            )
            await self._peers.call(vault, OfferRestorePoint(offer, hashes[vault].digest()), timeout_s=TIMEOUT_S)

    def _needed(self, snapshot: KeptSnapshot, note: SnapshotNote, prefix: str) -> list[bytes]:
        found = self._catalog.snapshot_chunks(snapshot, note, *bounds(prefix))
        if found is None or (found.has_unreferenced and self._collected_ms() >= note.log_ms):
            raise SnapshotOutdated
        return found.addresses

    def _placed_on(self, vault: NodeId, layout: Layout, addresses: list[bytes], prefix: str) -> list[bytes]:
        if layout.sharing_vaults == {vault} and not layout.intermittent:
            return addresses  # every chunk has a copy on a vault, and placement is slow
        copies = self._catalog.chunk_copies(*bounds(prefix))
        return [address for address in addresses if vault in holders(address, layout, copies.get(address, 0))]

    async def _send_differences(self, vault: NodeId, prefix: str, addresses: Sequence[bytes]) -> None:
        """Make the part `prefix` of the vault's open list equal to `addresses`."""
        compared, replaced = [prefix], list[str]()
        while compared:
            asked, compared = compared[:LIST_PREFIXES_MAX], compared[LIST_PREFIXES_MAX:]
            told = await self._peers.call(vault, AskListSums(asked), timeout_s=TIMEOUT_S)
            for child, is_sent in await asyncio.to_thread(list, _differences(asked, told.sums, addresses)):
                (replaced if is_sent else compared).append(child)
        for start in range(0, len(replaced), LIST_PREFIXES_MAX):
            parts = replaced[start : start + LIST_PREFIXES_MAX]
            listed = b"".join(address for part in parts for address in with_prefix(addresses, part))
            await self._peers.call(vault, ReplaceListed(parts, listed), timeout_s=TIMEOUT_S)


def _differences(prefixes: Sequence[str], sums: bytes, addresses: Sequence[bytes]) -> Iterator[tuple[str, bool]]:
    """Yield the children of `prefixes` for which the vault has other `sums`, and whether to send each one whole."""
    theirs = (sums[at : at + SUM_BYTES] for at in range(0, len(sums), SUM_BYTES))
    for prefix in prefixes:
        part = with_prefix(addresses, prefix)
        for digit, own, other in zip(DIGITS, sums_of_children(prefix, [part]), theirs, strict=False):
            if own != other:
                child = prefix + digit
                yield child, other == EMPTY_SUM or len(with_prefix(part, child)) <= SMALL_PART_CHUNKS


def _slices(chunks: int) -> Iterator[str]:
    """Yield in order the prefixes that divide `chunks` addresses into parts of at most about SLICE_CHUNKS."""
    length = 0
    while chunks > SLICE_CHUNKS * len(DIGITS) ** length:
        length += 1
    return map("".join, product(DIGITS, repeat=length))
