"""Combine the orders in which snapshots arrived on several vaults. No wall clock takes part, as any may be wrong."""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from dfs_core.model.ids import Address


@dataclass(frozen=True, slots=True)
class Arrival:
    """The root chunk of a catalog snapshot, and when it arrived at a vault by that vault's clock (0 if unknown)."""

    root: Address
    arrived_ms: int
    number: int = 0  # the snapshot number; 0 if it has yet to be found
    age_s: float = 0.0  # the vault's running time since then, so at least this much time has passed
    follows: tuple[Address, ...] = ()  # on each vault, the root that arrived just before it


def chained(newest_first: Sequence[Arrival]) -> list[Arrival]:
    """Return the arrivals of one vault oldest first, each with its predecessor in `follows`."""
    found: list[Arrival] = []
    for each in reversed(newest_first):
        found.append(replace(each, follows=(found[-1].root,) if found else ()))
    return found


def combined(arrivals: Iterable[Arrival]) -> list[Arrival]:
    """Return one arrival for each root, with the time when it first reached any vault. The longest known come first."""
    found: dict[Address, Arrival] = {}
    for each in arrivals:
        known = found.get(each.root, each)
        arrived_ms = min(filter(None, (known.arrived_ms, each.arrived_ms)), default=0)
        follows = tuple(dict.fromkeys((*known.follows, *each.follows)))
        number, age_s = known.number or each.number, max(known.age_s, each.age_s)
        found[each.root] = Arrival(each.root, arrived_ms, number, age_s, follows)
    return sorted(found.values(), key=lambda each: -each.age_s)


def in_order_of_arrival(arrivals: Sequence[Arrival], log_indexes: Mapping[Address, int]) -> list[Address]:
    """Return the roots of `combined` arrivals so that each comes after those that it follows.

    The log index of its snapshot decides only where the vaults disagree, or have no root in common.
    """
    ranked = sorted(arrivals, key=lambda each: log_indexes.get(each.root, 0))
    awaited = [set(each.follows) for each in ranked]
    followers: dict[Address, list[int]] = defaultdict(list)
    for rank, each in enumerate(ranked):
        for root in each.follows:
            followers[root].append(rank)
    ready = [rank for rank, roots in enumerate(awaited) if not roots]
    ordered: dict[Address, None] = {}
    unplaced = (rank for rank, each in enumerate(ranked) if each.root not in ordered)
    while len(ordered) < len(ranked):
        root = ranked[heapq.heappop(ready) if ready else next(unplaced)].root
        ordered[root] = None
        for rank in followers.pop(root, ()):
            awaited[rank].discard(root)
            if not awaited[rank]:
                heapq.heappush(ready, rank)
    return list(ordered)
