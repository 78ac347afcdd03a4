"""Find the chunks that would be lost without some nodes, before the owner removes these.

The audit's own results are up to seconds old, and would miss a node that has just connected or chunks that were just
imported. So all other nodes are queried again. References are read only where their checksums leave a doubt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from dfs_core.clock import Clock
from dfs_core.encoding.admin_messages import SEARCHING
from dfs_core.errors import Refused
from dfs_core.model.audit.health import ExpectedCopies, not_placed_on
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import PARTITION_COUNT, Address, NodeId, PartitionSum
from dfs_core.problems.advice import RETRY_SOON, explained
from dfs_core.replication.chunks.expected_summaries import SummarySource
from dfs_core.replication.chunks.inventory_checksums import InventoryReports

SEARCH_S = 5.0  # a search reports its progress after this long …

RESUME_S = 30.0  # … and continues if it is called again within this time


class PartitionComparison(NamedTuple):
    """The checksums of a partition's references and nodes when its lists were compared, and the fewest copies found."""

    total: PartitionSum
    sums: Mapping[NodeId, PartitionSum]
    fewest: int


class _Paused(NamedTuple):
    """An unfinished search. The partitions before `first` are done."""

    others: Sequence[NodeId]
    first: int
    found: list[Address]
    until: float


class SoleCopySearch:
    """The searches of one term of the leader's audit."""

    def __init__(
        self,
        clock: Clock,
        summaries: SummarySource,
        reports: InventoryReports,
        read_references: Callable[[Sequence[int], Layout], tuple[list[int], dict[int, ExpectedCopies]]],
        listed: Mapping[int, PartitionComparison],
    ) -> None:
        """`read_references` returns the first few of some partitions, and their expected copies.

        The audit keeps `listed` up to date with its last comparison of each partition's lists.
        """
        self._clock, self._summaries, self._reports = clock, summaries, reports
        self._read_references, self._listed = read_references, listed
        self._paused: dict[frozenset[NodeId], _Paused] = {}

    async def find(
        self, nodes: Collection[NodeId], others: Sequence[NodeId], layout: Layout, limit: int
    ) -> list[Address]:
        """Return up to `limit` referenced chunks that none of `others` has, in address order.

        Raises PeerError if a node that may have such a chunk does not respond. Raises Refused("searching") with the
        progress after `SEARCH_S`. The next call for the same `nodes` then continues the search.
        """
        reports = self._reports.empty_copy()
        await reports.pull(others)
        reports.discard_recounting()
        began, paused = self._clock.now(), self._paused.pop(frozenset(nodes), None)
        first, found = paused[1:3] if paused and paused.others == others and began < paused.until else (0, [])
        while first < PARTITION_COUNT and len(found) < limit:
            due = range(first, PARTITION_COUNT)
            first, doubtful = await asyncio.to_thread(self._doubtful, due, layout, reports, others)
            while doubtful and len(found) < limit:
                batch, expected = await asyncio.to_thread(self._read_references, doubtful, layout)
                doubtful = doubtful[len(batch) :]
                for partition, each in expected.items():
                    found += await _held_by_none(partition, each, reports, others)
                if doubtful and self._clock.now() - began >= SEARCH_S:
                    first = doubtful[0]
                    break
            if first < PARTITION_COUNT and len(found) < limit and self._clock.now() - began >= SEARCH_S:
                self._paused[frozenset(nodes)] = _Paused(others, first, found, self._clock.now() + RESUME_S)
                done = f"{first:,} of {PARTITION_COUNT:,} partitions are done"
                problem = f"the copies on the other nodes are being checked: {done}"
                raise Refused(SEARCHING, explained(problem, RETRY_SOON()))
        return found[:limit]

    def _doubtful(
        self, due: range, layout: Layout, reports: InventoryReports, others: Sequence[NodeId]
    ) -> tuple[int, list[int]]:
        """Find out for the first few partitions in `due` whether the checksums show a copy of each chunk on `others`.

        Returns the next partition, and those for which they do not.
        """
        page, doubtful = self._summaries.page(due, layout), []
        for partition, summary in page.summaries.items():
            reported = dict(reports.sums_in(partition, others))
            if summary is not None:
                exact = summary.match(reported.items()).exact
                if not any(exact.isdisjoint(group.holders) for group in summary.referenced):
                    continue
                listed = self._listed.get(partition)  # during a repair, most nodes differ from their summaries
                if listed is not None and listed.total == summary.total:
                    changed = sum(reported.get(node) != found for node, found in listed.sums.items())
                    if changed < listed.fewest:
                        continue
            doubtful.append(partition)
        return due.start + len(page.partitions), doubtful


async def _held_by_none(
    partition: int, expected: ExpectedCopies, reports: InventoryReports, nodes: Sequence[NodeId]
) -> list[Address]:
    """Return the chunks in `expected` of which none of `nodes` has a copy."""
    matching = [node for node in nodes if reports.matches(node, partition, expected.sum_of(node))]
    missing = not_placed_on(expected, matching)
    for node in nodes:
        if missing and node not in matching:
            held = await reports.list_partition(node, partition)
            missing = [address for address in missing if address.digest not in held]
    return missing
