"""Estimate how much data fits on the disks of a cluster.

Nodes differ in size and may share a disk, and other programs use the same disks. A chunk goes to the first nodes in its
placement order (`placement.ranked`) that have free space. The placement orders of a few thousand sample chunks
therefore show how fast each node fills, which node is full first, which nodes take its chunks then, and how much is
stored when too few nodes are left for another chunk.

Intermittent nodes are not counted, because they only hold additional copies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import lru_cache
from math import isqrt
from typing import NamedTuple

from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import ranked
from dfs_core.model.ids import Address, NodeId

_ORDERS_MAX, _ORDERS_OF_ALL = 2048, 16_384  # sample size per layout; many nodes need fewer samples
_SIGNIFICANT_BITS = 10  # significant bits of a size, so that small changes in free space still hit the cache
_FULL_FRACTION = 0.005  # a node counts as full with less than this fraction of its initial free space
_OVERHEAD_DIVISOR = 32  # this fraction covers the padding, encryption and catalog rows of files from about 100 KiB on


class NodeSpace(NamedTuple):
    """The free space of a node: `own_bytes` until it reaches its capacity, and `disk_bytes` on its disk.

    Nodes with the same `disk` share `disk_bytes`. `disk` is empty if no other node uses that disk.
    """

    own_bytes: int
    disk: str = ""
    disk_bytes: int = 2**62


class CapacityEstimate(NamedTuple):
    """An estimate of how much more a cluster can store.

    `free_bytes` is the amount of chunk data that still fits, not counting extra copies. Once that is stored, the
    nodes in `full` have no free space, and the other nodes have `left_bytes` that cannot be used.
    """

    free_bytes: int
    full: frozenset[NodeId]
    left_bytes: int


def capacities(layout: Layout) -> dict[NodeId, NodeSpace]:
    """Return the free space of each node, assuming that all nodes are empty and share no disks."""
    return {each.node: NodeSpace(each.capacity) for each in layout.members}


def as_if_empty(spaces: Mapping[NodeId, NodeSpace], stored_bytes: Mapping[NodeId, int]) -> dict[NodeId, NodeSpace]:
    """Return the free space that each node would have without its chunks. `stored_bytes` is their size on each node."""
    on_disks: dict[str, int] = {}
    for node, space in spaces.items():
        on_disks[space.disk] = on_disks.get(space.disk, 0) + stored_bytes.get(node, 0)
    return {
        node: NodeSpace(
            space.own_bytes + stored_bytes.get(node, 0),
            space.disk,
            space.disk_bytes + (on_disks[space.disk] if space.disk else 0),
        )
        for node, space in spaces.items()
    }


def offered_bytes(spaces: Iterable[NodeSpace]) -> int:
    """Return the total free space of these nodes, counting a shared disk only once."""
    disks: dict[str, list[NodeSpace]] = {}
    for number, space in enumerate(spaces):
        disks.setdefault(space.disk or str(number), []).append(space)
    return sum(min(sum(each.own_bytes for each in on), *(each.disk_bytes for each in on)) for on in disks.values())


def estimate_capacity(
    layout: Layout, spaces: Mapping[NodeId, NodeSpace], copies: int = 0, wanted: int = 0
) -> CapacityEstimate:
    """Estimate how much more the cluster can store. Nodes that are not in `spaces` take no chunks.

    Each chunk gets `wanted` copies while there is free space (0 means the cluster's setting). The cluster is full when
    a chunk can no longer get `copies` copies (0 means all `wanted` copies).
    """
    layout = layout.without_intermittent
    storing = sorted(layout.storing_nodes.intersection(spaces))
    rounded = tuple(
        (node, NodeSpace(_rounded(space.own_bytes), space.disk, _rounded(space.disk_bytes)))
        for node, space in ((node, spaces[node]) for node in storing)
    )
    return _fit(layout, rounded, copies, wanted)


def storable_bytes(
    layout: Layout, spaces: Mapping[NodeId, NodeSpace], copies: int, chunk_bytes: int, wanted: int = 0
) -> int:
    """Return the size of files that can be relied on to fit with `copies` copies, in chunks of up to `chunk_bytes`.

    `estimate_capacity` gives the average. Real chunks are placed at random, so a node may get more than its share, and
    the end of each node is too small for a chunk. Neither matters as long as `copies` nodes could each take everything.
    The other arguments are as for `estimate_capacity`.
    """
    average = estimate_capacity(layout, spaces, copies, wanted).free_bytes
    storing = [spaces[each.node] for each in layout.without_intermittent.storing() if each.node in spaces]
    sharing = Counter(space.disk for space in storing if space.disk)
    sizes = sorted(min(space.own_bytes, space.disk_bytes // max(1, sharing[space.disk])) for space in storing)
    if not 0 < copies <= len(sizes):
        return 0
    # When no chunk fits any more, fewer than `copies` nodes have room, so all others are filled to within a chunk.
    filled = sum(max(0, size - chunk_bytes) for size in sizes[: len(sizes) - copies + 1])
    certain = min(average, max(sizes[-copies], filled // copies))
    size = max(certain, average - 2 * isqrt(average * chunk_bytes) - chunk_bytes * len(sizes) // copies)
    return size - size // _OVERHEAD_DIVISOR


def _rounded(size_bytes: int) -> int:
    digits = max(0, size_bytes.bit_length() - _SIGNIFICANT_BITS)
    return max(0, size_bytes) >> digits << digits


@lru_cache(maxsize=64)
def _fit(layout: Layout, spaces: tuple[tuple[NodeId, NodeSpace], ...], copies: int, number: int) -> CapacityEstimate:
    wanted = min(layout.target_copies(number), len(layout.storing()))
    needed = min(copies, wanted) or wanted
    # Free space is limited twice: for each node (by its index in `spaces`), and for each disk (by its name).
    nodes = range(len(spaces))
    disks = [space.disk or str(index) for index, (_, space) in enumerate(spaces)]
    free: dict[int | str, float] = {index: float(space.own_bytes) for index, (_, space) in enumerate(spaces)}
    for disk, (_, space) in zip(disks, spaces, strict=True):
        free[disk] = min(free.get(disk, float(space.disk_bytes)), float(space.disk_bytes))
    least = {each: max(1.0, left * _FULL_FRACTION) for each, left in free.items()}
    indexes = {node: index for index, (node, _) in enumerate(spaces)}
    if len(spaces) <= wanted:  # each node gets every chunk, whatever its order
        orders = [(list(nodes), 1.0)]
    else:
        sample = _orders(layout, number).items()
        orders = [([indexes[node] for node in order if node in indexes], fraction) for order, fraction in sample]
    stored = 0.0
    while True:
        is_open = [free[index] >= least[index] and free[disks[index]] >= least[disks[index]] for index in nodes]
        if not needed or sum(is_open) < needed:
            break
        orders = [([index for index in order if is_open[index]], fraction) for order, fraction in orders]
        shares: dict[int | str, float] = {}
        for order, fraction in orders:
            for index in order[:wanted]:
                for each in (index, disks[index]):
                    shares[each] = shares.get(each, 0.0) + fraction
        step = min(free[each] / share for each, share in shares.items())
        stored += step
        for each, share in shares.items():
            free[each] -= step * share
    full = frozenset(spaces[index][0] for index in nodes if not is_open[index])
    left = offered_bytes(
        NodeSpace(int(free[index]), disks[index], int(free[disks[index]])) for index in nodes if is_open[index]
    )
    return CapacityEstimate(round(stored), full, left)


@lru_cache(maxsize=8)
def _orders(layout: Layout, copies: int) -> Mapping[tuple[NodeId, ...], float]:
    """Return the placement orders of a fixed sample of chunk addresses, each with its fraction of the sample."""
    count = min(_ORDERS_MAX, _ORDERS_OF_ALL // max(1, len(layout.storing())))
    found = Counter(ranked(Address.of(number.to_bytes(8, "big")).digest, layout, copies) for number in range(count))
    return {order: times / count for order, times in found.items()}
