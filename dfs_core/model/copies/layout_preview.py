"""Preview a layout change: how much data would move, how much would fit afterwards, and what would be lost."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from dfs_core.errors import InvalidInput
from dfs_core.model.copies.capacity import NodeSpace, capacities, estimate_capacity
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member, State

SAMPLE_CHUNKS = 4096  # gives each node's share with an error of a few percent


@dataclass(frozen=True, slots=True)
class MemberEdit:
    """The changes to one member. A field that is None stays unchanged."""

    zone: str | None = None
    capacity: int | None = None
    state: State | None = None
    away_ms: int | None = None
    witness: bool | None = None


@dataclass(frozen=True, slots=True)
class NodeShare:
    """The bytes of chunks that are placed on one node, before and after a layout change."""

    node: NodeId
    before_bytes: int
    after_bytes: int


@dataclass(frozen=True, slots=True)
class Preview:
    """The effect of a layout change. Chunks and bytes are estimates unless the sample contains all chunks.

    - `moved_*` counts the copies that a node should hold after the change but not before. The new copies are made
      before the old ones are deleted. `sampled_moves` has those of the sample by node, as sizes by address.
    - `usable_*` is how many bytes can be stored with the target number of copies, if nodes fill by their shares.
    - `at_risk_chunks` lose a copy immediately, because a node is removed without draining, and are left with fewer
      copies than the write quorum. `lost_chunks` are left with none.
    """

    moved_chunks: int
    moved_bytes: int
    usable_before: int
    usable_after: int
    at_risk_chunks: int
    lost_chunks: int
    shares: tuple[NodeShare, ...]
    sampled_moves: Mapping[NodeId, Mapping[bytes, int]]

    def received_bytes(self) -> dict[NodeId, int]:
        """Return each node's part of `moved_bytes`. Nodes that receive nothing are omitted."""
        sampled = {node: sum(sizes.values()) for node, sizes in self.sampled_moves.items()}
        scale = self.moved_bytes / max(sum(sampled.values()), 1)
        return {node: round(size * scale) for node, size in sampled.items()}

    def without(self, held: Mapping[NodeId, Iterable[bytes]]) -> Preview:
        """Return the preview without the `sampled_moves` that are needless, since the node has a surplus copy."""
        every = [size for sizes in self.sampled_moves.values() for size in sizes.values()]
        spared = [self.sampled_moves[node][address] for node, addresses in held.items() for address in addresses]
        if not spared:
            return self
        return replace(
            self,
            moved_chunks=round(self.moved_chunks * (1 - len(spared) / len(every))),
            moved_bytes=round(self.moved_bytes * (1 - sum(spared) / max(sum(every), 1))),
        )


def edited_layout(layout: Layout, edits: Mapping[NodeId, MemberEdit], copies: int | None = None) -> Layout:
    """Return `layout` with these edits applied. Raises InvalidInput if a member is unknown or an edit is invalid."""
    unknown = [node for node in edits if layout.member(node) is None]
    if unknown:
        raise InvalidInput(f"{unknown[0].short} is not a member of the cluster; 'dfs-core layout' lists the nodes")
    members = tuple(_edited(member, edits.get(member.node)) for member in layout.members)
    return replace(
        layout, revision=layout.revision + 1, members=members, copies=layout.copies if copies is None else copies
    )


def _edited(member: Member, edit: MemberEdit | None) -> Member:
    if edit is None:
        return member
    member = member if edit.state is None else member.with_state(edit.state)
    return replace(
        member,
        zone=member.zone if edit.zone is None else edit.zone,
        capacity=member.capacity if edit.capacity is None else edit.capacity,
        away_ms=member.away_ms if edit.away_ms is None else edit.away_ms,
        witness=member.witness if edit.witness is None else edit.witness,
    )


def preview(
    before: Layout,
    after: Layout,
    sample: Sequence[tuple[bytes, int]],
    *,
    chunks: int,
    chunk_bytes: int,
    up: Iterable[NodeId],
    copies: Mapping[bytes, int] | None = None,
    spaces: Callable[[Layout], Mapping[NodeId, NodeSpace]] = capacities,
) -> Preview:
    """Estimate the effect of changing the layout from `before` to `after`.

    The cluster has `chunks` chunks of `chunk_bytes` in total. Addresses are hashes, so a few thousand of them are a
    fair sample. The sample is placed with both layouts, and the result is scaled up.

    `up` are the nodes that are reachable now. `copies` is the target number of copies of those chunks that override the
    setting. `spaces(layout)` returns the free space that each node would have if nothing were stored.
    """
    sampled_bytes = sum(size for _, size in sample)
    of_chunks = chunks / len(sample) if sample else 0.0
    of_bytes = chunk_bytes / sampled_bytes if sampled_bytes else 0.0
    reachable = set(up) - {member.node for member in after.members if not member.listed}
    at_risk, lost = 0, 0
    moves: dict[NodeId, dict[bytes, int]] = {}
    placed: dict[NodeId, list[int]] = {
        member.node: [0, 0] for member in (*before.members, *after.members) if member.stores_chunks and member.listed
    }
    for address, size in sample:
        number = copies.get(address, 0) if copies else 0
        old, new = holders(address, before, number), holders(address, after, number)
        for at, nodes in enumerate((old, new)):
            for node in nodes:
                placed[node][at] += size
        for node in new:
            if node not in old:
                moves.setdefault(node, {})[address] = size
        left = len(reachable.intersection(old))
        if left < len(old):
            lost += not left
            at_risk += 0 < left < before.durable_copies(number)
    return Preview(
        moved_chunks=round(sum(map(len, moves.values())) * of_chunks),
        moved_bytes=round(sum(sum(sizes.values()) for sizes in moves.values()) * of_bytes),
        sampled_moves=moves,
        usable_before=estimate_capacity(before, spaces(before)).free_bytes,
        usable_after=estimate_capacity(after, spaces(after)).free_bytes,
        at_risk_chunks=round(at_risk * of_chunks),
        lost_chunks=round(lost * of_chunks),
        shares=tuple(
            NodeShare(node, round(sizes[0] * of_bytes), round(sizes[1] * of_bytes)) for node, sizes in placed.items()
        ),
    )
