"""Check a partition to which an upload keeps adding chunks, without listing them.

Its checksums hardly ever match: a node gets a chunk before the catalog references it, or its last copy just after. But
a checksum is a sum, so the difference can be explained later. If a node has reported what the catalog expects now, less
some chunks that were referenced after a certain moment, then it had all chunks of that moment, and no orphan.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import combinations

from dfs_core.model.audit.expected_summary import ExpectedSummary, ReferenceChange
from dfs_core.model.ids import DIGEST_BYTES, NodeId, PartitionSum, sum_of

NEWEST_MAX = 8  # chunks that are remembered for each partition; all their subsets may have to be tried

NodeSums = Sequence[tuple[NodeId, PartitionSum]]


def with_newest(newest: bytes, changes: Iterable[ReferenceChange]) -> bytes:
    """Append the added chunks to those that a partition got last. Only the part that a checksum adds up is kept."""
    added = b"".join(address[-DIGEST_BYTES:] for address, _, _, sign in changes if sign > 0)
    return (newest + added)[-NEWEST_MAX * DIGEST_BYTES :]


class GrowingPartition:
    """The checksum of a partition's references at the moment `since`, and what the nodes have reported from then on."""

    def __init__(self, since: float, total: PartitionSum) -> None:
        self.since = since
        self._total = total
        self._reported: tuple[tuple[NodeId, PartitionSum], ...] = ()

    def note(self, reported: NodeSums) -> None:
        self._reported += tuple(reported)

    def completed(self, reported: NodeSums, summary: ExpectedSummary, newest: bytes) -> NodeSums:
        """Return `reported`, with the expected checksum for each node that lacked only chunks from after `since`."""
        start = max(0, len(newest) - (summary.total.chunks - self._total.chunks) * DIGEST_BYTES)
        added = [newest[at : at + DIGEST_BYTES] for at in range(start, len(newest), DIGEST_BYTES)]
        if self._total.joined(sum_of(added)) != summary.total:  # other references have changed, too
            return reported
        completed = dict(reported)
        for node, found in {*self._reported, *reported}:
            for expected in summary.allowed_sums(node) if node in completed else ():
                if _lacks_only(found, expected, added):
                    completed[node] = expected
        return list(completed.items())


def _lacks_only(found: PartitionSum, expected: PartitionSum, added: Sequence[bytes]) -> bool:
    lacking = expected.chunks - found.chunks
    return lacking >= 0 and any(found.joined(sum_of(each)) == expected for each in combinations(added, lacking))
