"""How much fits on the disks of a cluster.

Nodes differ in size, may share a disk, and other programs use the same disks. A chunk goes to the first nodes in its
order (`placement.ranked`) that have room. So the orders of some thousand chunks tell how fast each node fills, which
one is full first, which others take its chunks then, and how much is stored when too few are left for another chunk.

Nodes that come and go are not counted: their copies are additional ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from dfs_core.model.ids import Address, NodeId
from dfs_core.model.layout import Layout
from dfs_core.model.placement import ranked

_ORDERS_MAX, _ORDERS_OF_ALL = 2048, 16_384  # for each layout; with many nodes, fewer orders are as exact
_EXACT_BITS = 10  # of a number of bytes: small changes of a disk do not cause a new computation
_FULL_PART = 0.005  # of its first space: a node that has less is full


class Space(NamedTuple):
    """What a node has room for: `own_bytes` below its capacity, and `disk_bytes` on its disk.

    Nodes with the same `disk` share `disk_bytes`. Empty: no other node uses it.
    """

    own_bytes: int
    disk: str = ""
    disk_bytes: int = 2**62


class Fit(NamedTuple):
    """`stored_bytes` of chunks fit, each counted once. Then the nodes `full` have no room, and the others have
    `left_bytes` that nothing can use.
    """

    stored_bytes: int
    full: frozenset[NodeId]
    left_bytes: int


def capacities(layout: Layout) -> dict[NodeId, Space]:
    """The spaces of nodes that are empty and do not share disks."""
    return {each.node: Space(each.capacity) for each in layout.members}


def emptied(spaces: Mapping[NodeId, Space], stored_bytes: Mapping[NodeId, int]) -> dict[NodeId, Space]:
    """The spaces if these chunks of the nodes were gone."""
    on_disks: dict[str, int] = {}
    for node, space in spaces.items():
        on_disks[space.disk] = on_disks.get(space.disk, 0) + stored_bytes.get(node, 0)
    return {
        node: Space(
            space.own_bytes + stored_bytes.get(node, 0),
            space.disk,
            space.disk_bytes + (on_disks[space.disk] if space.disk else 0),
        )
        for node, space in spaces.items()
    }


def offered_bytes(spaces: Iterable[Space]) -> int:
    """What these nodes have room for together, each disk counted once."""
    disks: dict[str, list[Space]] = {}
    for number, space in enumerate(spaces):
        disks.setdefault(space.disk or str(number), []).append(space)
    return sum(min(sum(each.own_bytes for each in on), *(each.disk_bytes for each in on)) for on in disks.values())


def fit(layout: Layout, spaces: Mapping[NodeId, Space], copies: int = 0, wanted: int = 0) -> Fit:
    """How much more can be stored. Nodes that are not in `spaces` take nothing.

    Each chunk gets `wanted` copies while there is room, or as the setting wants it if this is 0; and at least `copies`,
    or all wanted ones if this is 0.
    """
    layout = layout.without_guests
    storing = sorted(each.node for each in layout.storing() if each.node in spaces)
    rounded = tuple(
        (node, Space(_rounded(space.own_bytes), space.disk, _rounded(space.disk_bytes)))
        for node, space in ((node, spaces[node]) for node in storing)
    )
    return _fit(layout, rounded, copies, wanted)


def _rounded(size_bytes: int) -> int:
    digits = max(0, size_bytes.bit_length() - _EXACT_BITS)
    return max(0, size_bytes) >> digits << digits


@lru_cache(maxsize=64)
def _fit(layout: Layout, spaces: tuple[tuple[NodeId, Space], ...], copies: int, number: int) -> Fit:
    wanted = min(layout.wanted_copies(number), len(layout.storing()))
    needed = min(copies, wanted) or wanted
    # Two kinds of room: that of each node, by its place in `spaces`, and that of each disk, by its name.
    nodes = range(len(spaces))
    disks = [space.disk or str(place) for place, (_, space) in enumerate(spaces)]
    room: dict[int | str, float] = {place: float(space.own_bytes) for place, (_, space) in enumerate(spaces)}
    for disk, (_, space) in zip(disks, spaces, strict=True):
        room[disk] = min(room.get(disk, float(space.disk_bytes)), float(space.disk_bytes))
    least = {each: max(1.0, left * _FULL_PART) for each, left in room.items()}
    places = {node: place for place, (node, _) in enumerate(spaces)}
    orders = [[places[node] for node in order if node in places] for order in _orders(layout, number)]
    stored = 0.0
    while True:
        is_open = [room[place] >= least[place] and room[disks[place]] >= least[disks[place]] for place in nodes]
        if not needed or sum(is_open) < needed:
            break
        orders = [[place for place in order if is_open[place]] for order in orders]
        shares: dict[int | str, float] = {}
        for order in orders:
            for place in order[:wanted]:
                for each in (place, disks[place]):
                    shares[each] = shares.get(each, 0.0) + 1 / len(orders)
        step = min(room[each] / share for each, share in shares.items())
        stored += step
        for each, share in shares.items():
            room[each] -= step * share
    full = frozenset(spaces[place][0] for place in nodes if not is_open[place])
    left = offered_bytes(
        Space(int(room[place]), disks[place], int(room[disks[place]])) for place in nodes if is_open[place]
    )
    return Fit(round(stored), full, left)


@lru_cache(maxsize=8)
def _orders(layout: Layout, copies: int) -> tuple[tuple[NodeId, ...], ...]:
    """The orders of nodes for some chunks, the same ones each time."""
    count = min(_ORDERS_MAX, _ORDERS_OF_ALL // max(1, len(layout.storing())))
    return tuple(ranked(Address.of(number.to_bytes(8, "big")).digest, layout, copies) for number in range(count))
