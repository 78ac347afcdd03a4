"""Report the copies that this node finds absent or damaged, so that `health` shows them and repair replaces them.

Reads, uploads, scrub, repair and the requests of peers all reach the node's chunks through `ReportingStore`. It makes
the report itself, so no caller can forget it, and a caller has only to find another copy. A node that misses the copy
of a peer has asked that peer, whose own `ReportingStore` has then reported it.

Each report corrects the node's `Inventory`. The leader's audit reads that, counts the copy as missing, and tells the
node to fetch it if the catalog still needs it. A report is therefore harmless if the chunk never belonged here.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.replication.chunks.inventory_checksums import InventoriedStore, Inventory
from dfs_core.store.base import ChunkStore
from dfs_core.store.hold.deletion_hold import DeletionHoldStore

_log = logging.getLogger(__name__)


class ReportingStore(InventoriedStore):
    """The chunk store as the parts of a node use it. It reports each copy that a call finds absent or damaged.

    When `get` raises ChunkCorrupt, the copy is already in quarantine, unless the disk has refused that.
    """

    def __init__(self, store: ChunkStore, inventory: Inventory) -> None:
        super().__init__(store, inventory)
        self.on_damaged: Callable[[Address, str], None] = lambda _address, _text: None  # once for each damaged copy
        self.on_vanished: Callable[[int], None] = lambda _count: None  # the copies that a recount has not found
        self._not_quarantined: set[Address] = set()  # damaged copies that were found, and are still in place

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        try:
            return await super().get(address, verify=verify)
        except ChunkNotFound:
            self._inventory.schedule_recount(address.partition)  # the caller expected the chunk to be here
            raise
        except ChunkCorrupt as error:
            await self._report_damaged(address, str(error))
            raise

    async def has(self, address: Address) -> bool:
        found = await super().has(address)
        self._report_absent([address], [found])
        return found

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        found = await super().which(addresses)
        self._report_absent(addresses, found)
        return found

    async def which_here(self, addresses: Sequence[Address]) -> list[bool]:
        found = await super().which_here(addresses)
        self._report_absent(addresses, found)
        return found

    async def recount(self) -> None:
        operations = self._inventory.operations
        before = await self.usage()
        await super().recount()
        self._inventory.refresh(range(PARTITION_COUNT))
        self._doubt_held_chunks()
        present = (await self.usage()).chunks
        possibly_deleted = self._inventory.operations - operations
        if vanished := before.vanished_chunks + max(0, before.chunks - present - possibly_deleted):
            self.on_vanished(vanished)

    async def recount_after_loss(self) -> None:
        """Recount like `recount`, when copies are known to have vanished or come back."""
        with self._inventory.searching_for_losses():
            await self.recount()

    def report_unknown_changes(self) -> None:
        """Report that any chunk may have vanished or come back, as when a disk fails or returns."""
        self._inventory.distrust_all()
        self._doubt_held_chunks()

    def _doubt_held_chunks(self) -> None:
        if isinstance(self._store, DeletionHoldStore):
            self._store.doubt_all()

    def _report_absent(self, addresses: Sequence[Address], found: Sequence[bool]) -> None:
        self._inventory.doubt(address for address, is_here in zip(addresses, found, strict=True) if not is_here)

    async def _report_damaged(self, address: Address, text: str) -> None:
        is_news = address not in self._not_quarantined
        self._not_quarantined.add(address)
        try:
            await self.quarantine(address)
            self._not_quarantined.discard(address)
        except StoreError as error:  # the reader needs another copy all the same, and repair tries again
            _log.warning("cannot move the damaged chunk %s to quarantine: %s", address.short, error)
        finally:
            if is_news:
                self.on_damaged(address, text)
