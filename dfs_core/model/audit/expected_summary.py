"""The expected summary of a partition: its chunks, added up by the set of nodes that should hold them.

The summary gives the checksum that each node should report. If the nodes report these checksums, it also gives the
number of copies of all chunks, whichever nodes are offline, so that neither the catalog nor a disk must be read.

With placement groups, the packed form has one record for each group and number of copies, and names no nodes. It thus
has the same size in any cluster, and stays valid when the layout changes. Without them, it has one record for each set
of holders, which takes the placement of every chunk after each change, and becomes too large from about twelve nodes.

Unreferenced chunks are included, because they stay on their nodes until the grace period ends.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from dfs_core.limits import COPIES_MAX
from dfs_core.model.audit.health import Finding
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import GROUP_BYTES, GROUP_COUNT, holders
from dfs_core.model.ids import DIGEST_BYTES, EMPTY_SUM, PARTITION_COUNT, NodeId, PartitionSum, digest_term

UNREFERENCED = -1  # in place of a chunk's target number of copies
# Records in one partition: 192, or 30 MB in all. That is enough for each placement group with each value of `copies`.
GROUPS_MAX = GROUP_COUNT // PARTITION_COUNT * len(range(UNREFERENCED, COPIES_MAX + 1))
_NODES_MAX = 64  # without placement groups
_MODULUS = 2 ** (8 * DIGEST_BYTES)
_GROUP = struct.Struct(">Qb16sIQ")  # the placement group or a bit for each holder, target copies, digest, chunks, bytes

ReferenceChange = tuple[bytes, int, int, int]
"""The address, size and target copies of a chunk, and 1 if it is added or -1 if it is removed."""


class Group(NamedTuple):
    """The chunks of a partition that have the same holders and target `copies` (0: the setting, or `UNREFERENCED`)."""

    holders: frozenset[NodeId]
    copies: int
    sum: PartitionSum
    size_bytes: int


class Match(NamedTuple):
    """A comparison of the nodes' checksums with a summary.

    The nodes in `exact` hold all referenced chunks that belong on them. Those that are also in `with_unreferenced` hold
    their unreferenced chunks, too. None of them holds anything else.
    """

    exact: frozenset[NodeId]
    with_unreferenced: frozenset[NodeId]


class ExpectedSummary(NamedTuple):
    """The chunks that the catalog knows in one partition."""

    referenced: Sequence[Group] = ()
    unreferenced: Sequence[Group] = ()

    @property
    def total(self) -> PartitionSum:
        """The checksum of all referenced chunks."""
        return _joined(self.referenced)

    def sum_of(self, node: NodeId) -> PartitionSum:
        """Return the checksum of the referenced chunks that belong on `node`."""
        return _joined(group for group in self.referenced if node in group.holders)

    def allowed_sums(self, node: NodeId) -> set[PartitionSum]:
        """Return the checksums that `node` may report: those without and with its unreferenced chunks."""
        referenced = self.sum_of(node)
        return {referenced, self._with_unreferenced(node, referenced)}

    def _with_unreferenced(self, node: NodeId, referenced: PartitionSum) -> PartitionSum:
        return referenced.joined(_joined(each for each in self.unreferenced if node in each.holders))

    def match(self, reported: Iterable[tuple[NodeId, PartitionSum]]) -> Match:
        """Compare the checksums that nodes have reported with the expected ones."""
        exact, with_unreferenced = [], []
        referenced = _sums_by_node(self.referenced)
        for node, found in reported:
            expected = referenced.get(node, EMPTY_SUM)
            if found == expected:
                exact.append(node)
            elif found == self._with_unreferenced(node, expected):
                exact.append(node)
                with_unreferenced.append(node)
        return Match(frozenset(exact), frozenset(with_unreferenced))


NOTHING_EXPECTED = ExpectedSummary()


def _joined(groups: Iterable[Group]) -> PartitionSum:
    digest = chunks = 0
    for group in groups:
        digest, chunks = digest + group.sum.digest, chunks + group.sum.chunks
    return PartitionSum(digest % _MODULUS, chunks) if chunks else EMPTY_SUM


def _sums_by_node(groups: Iterable[Group]) -> dict[NodeId, PartitionSum]:
    sums: dict[NodeId, PartitionSum] = {}
    for group in groups:
        for node in group.holders:
            sums[node] = sums[node].joined(group.sum) if node in sums else group.sum
    return sums


def audit_summary(
    summary: ExpectedSummary, match: Match, layout: Layout, *, all_count: bool, without_space: Collection[NodeId] = ()
) -> Finding | None:
    """Return the result of `audit_partition` if the counted nodes are those in `match.exact`, but without addresses.

    Returns None if chunks are lost or may need a repair, which requires their addresses.
    """
    finding = Finding()
    for group in summary.referenced:
        having, chunks = group.holders & match.exact, group.sum.chunks
        finding.chunks += chunks
        finding.chunk_bytes += group.size_bytes
        finding.by_copies[len(having)] = finding.by_copies.get(len(having), 0) + chunks
        finding.count_on_vaults(layout.vaults & having, group.size_bytes)
        if layout.vaults and layout.vaults.isdisjoint(having):
            if without_space:
                return None
            finding.off_vaults += chunks
        if len(having) < (wanted := group.copies or layout.copies):
            finding.by_shortfall[len(having), wanted] = finding.by_shortfall.get((len(having), wanted), 0) + chunks
            finding.under_chunks += chunks
            finding.under_bytes += group.size_bytes
        if not having:
            if all_count or not layout.vaults.isdisjoint(match.exact):
                return None
            finding.absent += chunks
    for group in summary.unreferenced:
        if having := group.holders & match.with_unreferenced:
            finding.orphan_chunks += group.sum.chunks
            finding.orphan_bytes += group.size_bytes
            for node in having:
                finding.orphans_on[node] = finding.orphans_on.get(node, 0) + group.sum.chunks
    return finding


class SummaryCodec:
    """Builds, changes and decodes the packed summaries for one layout. An empty partition has the summary b""."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        storing = sorted(layout.storing(), key=lambda each: each.node)
        self._bits = {member.node: 1 << place for place, member in enumerate(storing)}
        self._holders = lru_cache(maxsize=4096)(self._nodes_in)
        # Whether every node holds every chunk that has no number of copies of its own.
        self.is_mirrored = len(storing) <= layout.copies and not layout.intermittent
        # A mirrored cluster needs only one record in a partition instead of 16.
        self.is_by_group = layout.placement_groups and not self.is_mirrored
        # Equal for codecs that can use each other's packed summaries. Saved in `expected.sums`.
        self.packing = "by group" if self.is_by_group else layout.placement

    def _nodes_in(self, bits: int) -> frozenset[NodeId]:
        return frozenset(node for node, bit in self._bits.items() if bits & bit)

    def _holders_of(self, where: int, copies: int) -> frozenset[NodeId]:
        if self.is_by_group:
            return frozenset(holders(where.to_bytes(GROUP_BYTES, "big"), self.layout, max(0, copies)))
        return self._holders(where)

    def changed(self, packed: bytes, changes: Iterable[ReferenceChange]) -> bytes | None:
        """Return the summary `packed` with `changes` applied.

        Returns None if it would be too large, or if the changes contradict it.
        """
        if len(self._bits) > _NODES_MAX and not self.is_by_group:
            return None
        groups = {(where, copies): [*numbers] for where, copies, *numbers in _unpacked(packed)}
        everywhere, bit_of = sum(self._bits.values()), self._bits.__getitem__
        for address, size_bytes, copies, sign in changes:
            if self.is_by_group:
                key = int.from_bytes(address[:GROUP_BYTES], "big"), copies
            elif self.is_mirrored and copies <= 0:
                key = everywhere, copies
            else:
                key = sum(map(bit_of, holders(address, self.layout, max(0, copies)))), copies
            group = groups.get(key) or groups.setdefault(key, [0, 0, 0])
            group[0] += sign * digest_term(address)
            group[1] += sign
            group[2] += sign * size_bytes
        return _packed(groups)

    def adopted(self, packed: bytes) -> bytes | None:
        """Convert a summary from another `packing`. Returns None unless that is possible without the addresses."""
        groups: dict[tuple[int, int], list[int]] = {}
        for _, copies, *numbers in _unpacked(packed):
            if not self.is_mirrored or copies > 0:
                return None
            key = sum(self._bits.values()), copies
            groups[key] = [one + other for one, other in zip(groups.get(key, [0, 0, 0]), numbers, strict=True)]
        return _packed(groups)

    def decode(self, packed: bytes) -> ExpectedSummary:
        groups = [
            Group(self._holders_of(where, copies), copies, PartitionSum(digest, chunks), size_bytes)
            for where, copies, digest, chunks, size_bytes in _unpacked(packed)
        ]
        return ExpectedSummary(
            [each for each in groups if each.copies != UNREFERENCED],
            [each for each in groups if each.copies == UNREFERENCED],
        )


def totals_of(summaries: Iterable[bytes]) -> tuple[int, int, int, int]:
    """Return the number and size of the referenced chunks in these packed summaries, then those of the others."""
    totals = [0, 0, 0, 0]
    for packed in summaries:
        for _, copies, _, chunks, size_bytes in _GROUP.iter_unpack(packed):
            totals[2 * (copies == UNREFERENCED)] += chunks
            totals[2 * (copies == UNREFERENCED) + 1] += size_bytes
    return totals[0], totals[1], totals[2], totals[3]


def _unpacked(packed: bytes) -> Iterator[tuple[int, int, int, int, int]]:
    for where, copies, digest, chunks, size_bytes in _GROUP.iter_unpack(packed):
        yield where, copies, int.from_bytes(digest, "big"), chunks, size_bytes


def _packed(groups: dict[tuple[int, int], list[int]]) -> bytes | None:
    records = []
    for key, (digest, chunks, size_bytes) in sorted(groups.items()):
        if chunks > 0 and size_bytes >= 0:
            records.append(_GROUP.pack(*key, (digest % _MODULUS).to_bytes(DIGEST_BYTES, "big"), chunks, size_bytes))
        elif chunks or digest % _MODULUS:
            return None
    return b"".join(records) if len(records) <= GROUPS_MAX else None
