"""A vault's side of restore points: accept offers, complete them, and issue receipts.

A restore point is complete only when this vault has looked for each of its chunks and found it. The deletion hold then
keeps these chunks (`store/hold/deletion_hold_index.py`). No request can end that for the newest restore point, and none
can shorten the hold of an earlier one. docs/internals/restore-points.md describes the design.

An offered restore point is *pending* until it is complete. Its *serial* is its number on this vault; 0 stands for none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from blake3 import blake3

from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import (
    AskListSums,
    AskReceipts,
    ListSumsTold,
    OfferRestorePoint,
    ReceiptsTold,
    ReplaceListed,
    SupersedeRestorePoints,
)
from dfs_core.errors import InvalidInput, Refused, StoreFull
from dfs_core.limits import KIB, LIST_PREFIXES_MAX
from dfs_core.model.audit.address_prefixes import sums_of_children
from dfs_core.model.ids import PARTITION_COUNT, Address, NodeId, partition_of, split_addresses
from dfs_core.model.receipt import Receipt
from dfs_core.replication.chunks.local_copies import reread
from dfs_core.server.dispatch import answers
from dfs_core.server.node_info import NodeInfo
from dfs_core.store.base import ChunkStore
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.restore_point_index import PENDING_MAX, RestorePointIndex
from dfs_core.store.vault_reader import publish_receipts
from dfs_core.transport.exchange import Exchange
from dfs_core.util.task_record import TaskRecord

PAUSE_S = 0.25  # between two checks, while chunks arrive
RETRY_S = 10.0
CHECK_CHUNKS = 256
# An attacker must not fill the disk with lists. Real chunks are much larger than this, and a row is much smaller.
CAPACITY_BYTES_PER_ROW = KIB
ROWS_ALLOWED = 100_000  # however small the vault is
OFFER_VAULTS_MAX = 1024


class RestorePoints:
    """Handles the requests about this vault's restore points. Keep `run` running, or none is completed."""

    def __init__(self, store: DeletionHoldStore, clock: Clock, info: NodeInfo, reporting: ChunkStore) -> None:
        """`reporting` is the node's `ReportingStore` around `store`. Chunks are looked for through it."""
        self._store = store
        self._clock = clock
        self._info = info
        self._reporting = reporting
        self._points = RestorePointIndex(store.index)
        self._write = store.index.write_using_reserve
        self._editing = asyncio.Lock()  # of the list of chunks that the next offer will refer to
        self._completing = asyncio.Lock()
        self._copying = asyncio.Lock()
        self._rows = -1  # an upper bound of the index's size; -1 if it was not counted yet
        self._recounts = -1  # of the chunk store, when all chunks were last looked for
        self._published: list[Receipt] = []
        self.receipts: list[Receipt] = []  # as of the last check, newest first
        self.changes = 0  # of the receipts, since the start
        self.task = TaskRecord("restore_points", "check this vault's restore points")

    async def run(self) -> None:
        """Check the restore points whenever a chunk arrives or leaves, until cancelled."""
        while True:
            self._store.changed.clear()
            with self.task.attempt():
                async with self._completing:
                    await self._check()
                await self._publish()
            if self.task.error:
                await self._clock.sleep(RETRY_S)
                continue
            await self._clock.sleep(PAUSE_S)
            await self._store.changed.wait()

    async def _check(self) -> None:
        """Verify the newest complete restore point, and complete the newest pending one whose chunks are all here."""
        recounts = self._store.recounts
        complete_serial = await asyncio.to_thread(self._points.newest_complete)
        if complete_serial:
            if recounts != self._recounts:  # chunks may have vanished without notice
                await self._look_for_all()
            await self._first_incomplete(complete_serial)  # to record the chunks that have returned
        self._recounts = recounts
        await self._complete_newest_possible()
        await self._reload()

    async def _complete_newest_possible(self) -> None:
        serial = await asyncio.to_thread(self._points.newest_pending)
        while serial:
            first_incomplete = await self._first_incomplete(serial)
            if first_incomplete:  # try the newest restore point before that one
                serial = await asyncio.to_thread(self._points.newest_pending, first_incomplete)
                continue
            await self._look_for_all()
            async with self._store.freeing:  # a chunk that is being freed still counts as found
                if await self._write(self._points.complete, serial, int(self._clock.wall() * 1000)):
                    return

    async def _first_incomplete(self, serial: int) -> int:
        """Look for the chunks of a restore point that were not found before. Return 0 if they are all here now.

        Otherwise return the first restore point that needs one of the missing chunks, as all up to `serial` do.
        """
        while first_serials := await asyncio.to_thread(self._points.not_found, serial, CHECK_CHUNKS):
            lacking = await self._lacking(list(first_serials))
            present = first_serials.keys() - set(lacking)
            if present:
                await self._write(self._store.index.set_found, sorted(present), True)
            if lacking:
                return min(first_serials[address] for address in lacking)
        return 0

    async def _look_for_all(self) -> None:
        """Look again for the chunks that count as found, except in partitions that have not changed since."""
        checksums_before = await self._checksums()
        checksums_at_last_search = await asyncio.to_thread(self._points.searched)
        due_partitions = []
        for partition in range(PARTITION_COUNT):
            checksum = checksums_before.get(partition)
            if checksum is None or checksum != checksums_at_last_search.get(partition):
                due_partitions.append(partition)
        pages = self._points.found_in(due_partitions)
        searched_partitions: set[int] = set()
        while page := await asyncio.to_thread(next, pages, None):
            searched_partitions.update(map(partition_of, page))
            lacking = await self._lacking(page)
            if lacking:
                await self._write(self._store.index.set_found, lacking, False)
        if searched_partitions:
            await self._record_search(searched_partitions, checksums_before)

    async def _record_search(self, partitions: set[int], checksums_before: Mapping[int, str]) -> None:
        """Save the checksums of those searched `partitions` that have not changed during the search."""
        checksums = await self._checksums()
        unchanged = {
            partition: checksums[partition]
            for partition in partitions & checksums.keys()
            if checksums[partition] == checksums_before.get(partition)
        }
        if unchanged:
            with suppress(StoreFull):  # they are then searched again
                await asyncio.to_thread(self._points.set_searched, unchanged)

    async def _checksums(self) -> dict[int, str]:
        """Return the checksums of the partitions that are not empty, as far as they are known without a listing."""
        checksums = {}
        next_partition = 0
        while next_partition < PARTITION_COUNT:
            next_partition, sums, unknown = await self._store.summarize_here(range(next_partition, PARTITION_COUNT))
            for partition in sums.keys() - unknown:
                checksums[partition] = f"{sums[partition].digest:x} {sums[partition].chunks}"
        return checksums

    async def _lacking(self, addresses: Sequence[bytes]) -> list[bytes]:
        """Return those of `addresses` that this vault does not have, not even in its deletion hold."""
        here = await self._reporting.which_here([Address(address) for address in addresses])
        return [address for address, is_here in zip(addresses, here, strict=True) if not is_here]

    async def _reload(self) -> None:
        receipts = await asyncio.to_thread(self._points.receipts)
        if receipts != self.receipts:
            self.receipts = receipts
            self.changes += 1

    async def _publish(self) -> None:
        """Copy the receipts to the vault's bucket, which may outlive this machine."""
        receipts = self.receipts
        if receipts != self._published and self._info.config.chunks:
            await asyncio.to_thread(publish_receipts, self._info.config.chunks, receipts)
            self._published = receipts

    # -- requests

    @answers(AskReceipts)
    async def _ask_receipts(self, exchange: Exchange, _: AskReceipts) -> None:
        response = await asyncio.to_thread(lambda: ReceiptsTold(self._points.receipts(), self._points.last_offer()))
        await exchange.respond(response)

    @answers(AskListSums)
    async def _ask_sums(self, exchange: Exchange, request: AskListSums) -> None:
        _check_count(request.prefixes)
        sums = (child for prefix in request.prefixes for child in sums_of_children(prefix, self._points.pages(prefix)))
        await exchange.respond(ListSumsTold(await asyncio.to_thread(b"".join, sums)))

    @answers(ReplaceListed)
    async def _replace(self, _: Exchange, request: ReplaceListed) -> None:
        _check_count(request.prefixes)
        if len(request.addresses) % Address.size:
            raise InvalidInput("malformed request: the list of chunks has an incomplete address")
        addresses = sorted(split_addresses(request.addresses))
        async with self._editing:
            await self._make_room(len(addresses))
            await self._write(self._points.replace, request.prefixes, addresses)

    @answers(OfferRestorePoint)
    async def _offer(self, _: Exchange, request: OfferRestorePoint) -> None:
        offer = request.offer
        ids = [Address(offer.root), *map(NodeId, offer.vaults)]
        if len(ids) > OFFER_VAULTS_MAX:
            raise InvalidInput("malformed request: a restore point names too many vaults")
        async with self._editing:
            await self._make_room(len(ids))
            if await asyncio.to_thread(self._hash_of_list) != request.list_hash:
                raise Refused("list", "the restore point was refused: this vault has another list of its chunks")
            await self._write(self._points.add_offer, offer)
        self._store.changed.set()

    def _hash_of_list(self) -> bytes:
        hasher = blake3()
        for page in self._points.pages():
            hasher.update(b"".join(page))
        return hasher.digest()

    async def _make_room(self, rows: int) -> None:
        """Account for `rows` more rows. If there are too many, discard the pending offers and raise StoreFull."""
        allowed = ROWS_ALLOWED + (await self._store.usage()).capacity_bytes // CAPACITY_BYTES_PER_ROW
        if self._rows < 0 or self._rows + rows > allowed:
            self._rows = await asyncio.to_thread(self._points.size)
        if self._rows + rows > allowed or await asyncio.to_thread(self._points.count_pending) >= PENDING_MAX:
            async with self._completing:
                await self._write(self._points.discard_pending)
            raise StoreFull("this vault has no room for the list of another restore point")
        self._rows += rows

    @answers(SupersedeRestorePoints)
    async def _supersede(self, _: Exchange, request: SupersedeRestorePoints) -> None:
        await self._write(self._points.supersede_before, (request.root, request.revision), self._store.up_s)
        if request.is_current:
            self._store.index.snapshot_s = self._store.up_s
        self._store.changed.set()
        await self._copy_snapshot(request.snapshot_chunks)

    async def _copy_snapshot(self, addresses: bytes) -> None:
        """Copy this vault's share of a snapshot to each of its disks."""
        if self._info.disks is None:
            return
        async with self._copying:
            share = await asyncio.to_thread(self._points.needed_among, split_addresses(addresses))
            if not share:
                return
            unreadable = await self._info.disks.snapshot_copies.replace([Address(address) for address in share])
            for address in unreadable:
                await reread(self._reporting, address)  # the disks were read directly, which reports nothing


def _check_count(prefixes: Sequence[str]) -> None:
    if len(prefixes) > LIST_PREFIXES_MAX:
        raise InvalidInput(f"malformed request: it may name at most {LIST_PREFIXES_MAX} parts of the list of chunks")
