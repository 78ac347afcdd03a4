"""Sort the chunks of all nodes into the categories of the space account, by comparing them with the catalog.

The census runs on a full node, since vaults have no catalog. It uses the same requests as the audit, which every
release answers: a node's chunks are listed only in partitions whose checksum differs from the expected one. All
other partitions are added up from their expected summaries. It works through a few partitions at a time, so that its
memory is bounded.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import groupby

from dfs_core.catalog.query import CatalogReader
from dfs_core.errors import DfsError
from dfs_core.model.audit.expected_summary import NOTHING_EXPECTED
from dfs_core.model.audit.health import NO_EXPECTED_COPIES, ExpectedCopies, expected_copies
from dfs_core.model.audit.partition_audit import audit_partition
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import PARTITION_COUNT, NodeId, partition_bounds, partition_of, runs_of
from dfs_core.model.space.folder_history import FolderSums
from dfs_core.model.space.space_account import IN_CURRENT_FILE, ORPHAN, UNFINISHED, ChunkTally, ChunkUse
from dfs_core.replication.chunks.expected_summaries import SummarySource
from dfs_core.replication.chunks.inventory_checksums import InventoryReports
from dfs_core.server.maintenance.reclaimable import NoncurrentChunks, Reclaimable

STEP_CHUNKS = 16_384
LISTS_AT_ONCE = 16  # for each node

_Lists = dict[int, dict[NodeId, dict[bytes, int]]]  # by partition and node: the size of each chunk, by address
_Unexpected = dict[bytes, tuple[int, list[NodeId]]]  # by address: the size of a chunk, and its holders


class ChunkCensus:
    """One census. After `run`, `tally` has the chunks of the nodes in `listed`, and `counts` the deletable items."""

    def __init__(
        self,
        catalog: CatalogReader,
        layout: Layout,
        summaries: SummarySource,
        reclaimable: Reclaimable,
        inventories: InventoryReports,
        pinned: Callable[[Sequence[bytes]], Awaitable[set[bytes]]],
    ) -> None:
        """`inventories` must be empty. `pinned(addresses)` returns those that an upload in progress uses."""
        self._catalog, self._layout, self._reclaimable = catalog, layout, reclaimable
        self._summaries, self._inventories, self._pinned = summaries, inventories, pinned
        self._noncurrent = NoncurrentChunks(end=0)
        self.tally, self.listed = ChunkTally(), set[NodeId]()

    @property
    def counts(self) -> Mapping[str, int]:
        """The number of deletable parts, removed files and old versions, by kind."""
        return self._noncurrent.counts

    @property
    def inline_bytes(self) -> Mapping[str, int]:
        """The size of the deletable versions whose content is in the catalog, by kind."""
        return self._noncurrent.inline_bytes

    @property
    def folders(self) -> FolderSums:
        """The size of the deletable versions by folder, whether they are in chunks or in the catalog."""
        return self.tally.folders + self._noncurrent.inline_folders

    @property
    def moved_in(self) -> int:
        """As in `FreeableFound`."""
        return self._noncurrent.moved_in

    async def run(self, nodes: Collection[NodeId], progress: Callable[[str], None]) -> None:
        """Count the chunks of `nodes`. A node that stops responding is left out of `listed`."""
        self.listed = set(await self._inventories.pull(nodes))
        copies = sum(report.chunks for node in self.listed if (report := self._inventories.of(node)))
        chunks = max(1, copies, (await asyncio.to_thread(self._catalog.counts)).chunks)
        first, width = 0, max(1, PARTITION_COUNT * STEP_CHUNKS // chunks)
        while first < PARTITION_COUNT:
            if first == self._noncurrent.end:
                self._noncurrent.uses.clear()
                self._noncurrent = await asyncio.to_thread(self._reclaimable.noncurrent_chunks, first)
            first, differing = await asyncio.to_thread(self._add_matching, range(first, self._noncurrent.end))
            for start in range(0, len(differing), width):
                progress(f"counted the chunks of {differing[start]:,} of {PARTITION_COUNT:,} partitions")
                await self._count(differing[start : start + width])

    def _add_matching(self, partitions: range) -> tuple[int, list[int]]:
        """Go through the first few of `partitions`, and count those in which all nodes hold the expected chunks.

        Returns the partition at which to continue, and those that were passed but not counted.
        """
        page, inventories = self._summaries.page(partitions, self._layout), self._inventories
        nonempty, all_counted = inventories.nonempty(self.listed), inventories.all_counted(self.listed)
        differing, counted = [], set()
        for partition in page.partitions:
            if all_counted and partition not in page.summaries and partition not in nonempty:
                continue
            summary = page.summaries.get(partition, NOTHING_EXPECTED)
            match = summary.match(inventories.sums_in(partition, self.listed)) if summary is not None else None
            if summary is None or match is None or match.exact != self.listed:
                differing.append(partition)
                continue
            counted.add(partition)
            for group in summary.referenced:
                self.tally.add_group(group.sum.chunks, group.size_bytes, IN_CURRENT_FILE, group.holders & match.exact)
            for group in summary.unreferenced:
                if having := group.holders & match.with_unreferenced:
                    self.tally.add_group(group.sum.chunks, group.size_bytes, ORPHAN, having)
        self._move_noncurrent([address for address in self._noncurrent.uses if partition_of(address) in counted])
        return partitions.start + len(page.partitions), differing

    def _move_noncurrent(self, addresses: Sequence[bytes]) -> None:
        """Move chunks that were counted as parts of current files into their own categories."""
        copies = self._catalog.copies_of(addresses)
        for address, size in self._catalog.referenced_sizes(addresses).items():
            having = self.listed.intersection(holders(address, self._layout, copies.get(address, 0)))
            self.tally.add(-size, IN_CURRENT_FILE, having)
            self.tally.add(size, self._noncurrent.uses[address], having)

    async def _count(self, partitions: Sequence[int]) -> None:
        expected = await asyncio.to_thread(self._expected, partitions)
        lists: _Lists = defaultdict(dict)
        await asyncio.gather(*(self._list(node, partitions, expected, lists) for node in sorted(self.listed)))
        unexpected = await asyncio.to_thread(self._add_referenced, expected, lists)
        # An upload keeps its pins until the catalog has its references, so the pins must be read first.
        in_use = await self._pinned(list(unexpected))
        references = await asyncio.to_thread(self._catalog.references, unexpected)
        for address, (size, having) in unexpected.items():
            self.tally.add(size, ChunkUse(UNFINISHED) if address in in_use or references[address] else ORPHAN, having)

    def _expected(self, partitions: Sequence[int]) -> dict[int, ExpectedCopies]:
        expected = {}
        for run in runs_of(partitions):
            bounds = partition_bounds(run[0])[0], partition_bounds(run[-1])[1]
            rows, copies = self._catalog.referenced(*bounds, -1), self._catalog.chunk_copies(*bounds)
            for partition, chunks in groupby(rows, key=lambda row: partition_of(row[0])):
                expected[partition] = expected_copies([*chunks], self._layout, copies)
        return expected

    async def _list(
        self, node: NodeId, partitions: Sequence[int], expected: Mapping[int, ExpectedCopies], lists: _Lists
    ) -> None:
        """Add the chunks of `node` to `lists`, for each partition in which they are not exactly the expected ones."""
        inventories = self._inventories
        differing = (
            each
            for each in partitions
            if not inventories.matches(node, each, expected.get(each, NO_EXPECTED_COPIES).sum_of(node))
        )

        async def list_some() -> None:
            try:
                while node in self.listed and (partition := next(differing, None)) is not None:
                    lists[partition][node] = await inventories.list_partition(node, partition)
            except DfsError:
                self.listed.discard(node)

        await asyncio.gather(*(list_some() for _ in range(LISTS_AT_ONCE)))

    def _add_referenced(self, expected: Mapping[int, ExpectedCopies], lists: _Lists) -> _Unexpected:
        """Add the chunks in `expected` to the tally, and return all other chunks in `lists`."""
        unexpected: _Unexpected = {}
        for partition in expected.keys() | lists.keys():
            held = {node: chunks for node, chunks in lists[partition].items() if node in self.listed}
            each = expected.get(partition, NO_EXPECTED_COPIES)
            surplus = self._surplus(each, held) if held else {}
            for (address, size), placed in zip(each.chunks, each.placed, strict=True):
                having = [node for node in placed if node in self.listed and node not in held]
                having += (node for node, chunks in held.items() if chunks.pop(address, None) is not None)
                use = self._noncurrent.uses.get(address, IN_CURRENT_FILE)
                self.tally.add(size, use, having, surplus.get(address, ()))
            for node, chunks in held.items():
                for address, size in chunks.items():
                    unexpected.setdefault(address, (size, []))[1].append(node)
        return unexpected

    def _surplus(
        self, expected: ExpectedCopies, held: Mapping[NodeId, Mapping[bytes, int]]
    ) -> Mapping[bytes, Sequence[NodeId]]:
        """Return the holders of the copies that the audit would release. A copy that replaces a missing one stays."""
        _, advice = audit_partition(expected, self._layout, self.listed, held, all_count=False)
        surplus: dict[bytes, list[NodeId]] = {}
        for node, chunks in advice.to_release.items():
            for address, _number in chunks:
                surplus.setdefault(address, []).append(node)
        return surplus
