"""Work out which nodes lack the space for additional copies of chunks that are already stored.

Uploads and repair pass over a full node, but only as a stopgap: such a copy ignores zones and vaults, and must move
later. A higher number of copies is therefore accepted only if each node has room for its share.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import NamedTuple

from dfs_core.model.copies.capacity import NodeSpace
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId

Held = Mapping[NodeId, Container[Address]]


class NeededCopies(NamedTuple):
    """The copies of one sampled chunk, which stands for `size_bytes` of chunks."""

    address: Address
    size_bytes: float
    nodes: Sequence[NodeId]  # the nodes whose copies are in question
    target: int  # the number of copies with which the chunk needs no more, wherever they are


def required_holders(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    """Return the nodes that should hold a chunk, without those that only hold a copy beyond its target."""
    return holders(address, layout, copies)[: layout.target_copies(copies)]


def missing_bytes(chunks: Iterable[NeededCopies], held: Held) -> dict[NodeId, int]:
    """Return the bytes that each node has yet to receive. `held` has the chunks that nodes are known to have."""
    missing: dict[NodeId, float] = {}
    for chunk in chunks:
        having = {node for node, addresses in held.items() if chunk.address in addresses}
        for node in chunk.nodes if len(having) < chunk.target else ():
            if node not in having:
                missing[node] = missing.get(node, 0.0) + chunk.size_bytes
    return {node: round(size) for node, size in missing.items()}


def shortages(
    needed: Mapping[NodeId, int], spaces: Mapping[NodeId, NodeSpace], kept_free: Mapping[NodeId, int]
) -> dict[NodeId, int]:
    """Return how many bytes each node lacks to store its `needed` bytes and still have `kept_free` bytes free."""
    known = {node: spaces[node] for node in needed if node in spaces}
    on_disks = Counter[str]()
    for node, space in known.items():
        on_disks[space.disk] += needed[node] if space.disk else 0
    lacking = {
        node: kept_free.get(node, 0) + max(needed[node] - space.own_bytes, on_disks[space.disk] - space.disk_bytes)
        for node, space in known.items()
    }
    return {node: size for node, size in lacking.items() if size > 0}
