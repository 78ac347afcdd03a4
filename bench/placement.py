"""Measure how evenly chunks are placed, and how many copies move when a node joins or leaves.

    python -m bench.placement [--chunks 10000000]

For layouts of up to 100 nodes with unequal capacities, it prints the largest deviation of a node from its achievable
share, and the ratio of moved copies to the minimum possible. The real placement function needs 15 minutes for ten
million chunks on 100 nodes, so a NumPy version is used. It is first checked against the real function with 1,000
addresses per layout.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Sequence
from random import Random

import numpy as np
from blake3 import blake3

from dfs_core.limits import GIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import GROUP_BYTES, GROUP_COUNT, _plan, achievable_shares, holders
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member

COPIES = 3
BATCH = 250_000
CHECKED = 1_000
_C1, _C2 = np.uint64(0xFF51AFD7ED558CCD), np.uint64(0xC4CEB9FE1A85EC53)
_S33 = np.uint64(33)


def layout(capacities: Sequence[int], revision: int, groups: bool) -> Layout:
    """Return a layout of nodes with these capacities in GiB, each in its own zone.

    A node's id depends only on its index, so it is the same in every layout.
    """
    nodes = [NodeId(blake3(b"node %d" % n).digest()) for n in range(len(capacities))]
    members = [
        Member(node, b"", "full", "", c * GIB, "joined", (), 1) for node, c in zip(nodes, capacities, strict=True)
    ]
    return Layout(revision, tuple(members), COPIES, placement_groups=groups)


class ArrayPlacement:
    """A NumPy version of the placement function, for many addresses in one call."""

    def __init__(self, made: Layout) -> None:
        candidates = _plan(made).candidates
        self.nodes = [candidate.node for candidate in candidates]
        self._id_prefixes = np.array([candidate.id_prefix for candidate in candidates], dtype=np.uint64)
        self._inverse_weights = np.array([candidate.inverse_weight / 2**64 for candidate in candidates])

    def holders(self, seeds: np.ndarray) -> np.ndarray:
        """Return one row per address with the indexes of its holders in `nodes`, unordered.

        `seeds` has the group or the first 8 bytes of each address as an integer.
        """
        scores = np.empty((len(seeds), len(self.nodes)))
        for place, (hashed, rarity) in enumerate(zip(self._id_prefixes, self._inverse_weights, strict=True)):
            mixed = seeds ^ hashed
            mixed = (mixed ^ (mixed >> _S33)) * _C1
            mixed = (mixed ^ (mixed >> _S33)) * _C2
            draw = (mixed ^ (mixed >> _S33)).astype(np.float64) + 1.0
            scores[:, place] = (64.0 - np.log2(draw)) * rarity
        return np.argpartition(scores, COPIES - 1, axis=1)[:, :COPIES]

    def check(self, made: Layout) -> None:
        """Assert that the real placement function chooses the same holders for CHECKED random addresses."""
        random = Random(1)
        addresses = [random.randbytes(32) for _ in range(CHECKED)]
        length = GROUP_BYTES if made.placement_groups else 8
        seeds = np.array([int.from_bytes(address[:length], "big") for address in addresses], dtype=np.uint64)
        for address, row in zip(addresses, self.holders(seeds), strict=True):
            assert {self.nodes[place] for place in row} == set(holders(address, made))


def measure(capacities: Sequence[int], new: int, chunks: int, groups: bool) -> tuple[float, float, float]:
    """Place `chunks` chunks before and after a node of capacity `new` joins.

    Returns the largest relative deviation of a node from its achievable share, and the ratio of moved copies to the
    minimum possible, once for the node joining and once for it leaving.
    """
    before, after = layout(capacities, 1, groups), layout([*capacities, new], 2, groups)
    one, two = ArrayPlacement(before), ArrayPlacement(after)
    one.check(before)
    two.check(after)
    order_one = [[m.node for m in before.members].index(node) for node in one.nodes]
    order_two = [[m.node for m in after.members].index(node) for node in two.nodes]
    to_one, to_two = np.array(order_one), np.array(order_two)
    held = np.zeros(len(capacities) + 1)
    moved = 0
    generator = np.random.default_rng(7)
    for start in range(0, chunks, BATCH):
        size = min(BATCH, chunks - start)
        seeds = np.arange(size, dtype=np.uint64) if groups else generator.integers(0, 2**64, size, dtype=np.uint64)
        old, now = to_one[one.holders(seeds)], to_two[two.holders(seeds)]
        held += np.bincount(now.ravel(), minlength=len(held))
        stayed = (now[:, :, None] == old[:, None, :]).any(axis=2).sum()
        moved += now.size - int(stayed)
    then = achievable_shares(capacities, COPIES)
    shares = achievable_shares([*capacities, new], COPIES)
    worst = max(abs(count / chunks / share - 1) for count, share in zip(held, shares, strict=True))
    gains = shares[-1] + sum(max(0.0, s - t) for s, t in zip(shares, then, strict=False))
    losses = sum(max(0.0, t - s) for s, t in zip(shares, then, strict=False))
    # The same number of copies moves when the node leaves as when it joins.
    return worst, moved / chunks / gains, moved / chunks / losses


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--chunks", type=int, help="place so many single chunks instead of all placement groups")
    singles = parser.parse_args().chunks
    chunks, groups = singles or GROUP_COUNT, not singles
    random = Random(3)
    tables = {
        "3 equal": [1000] * 3,
        "4 : 2 : 1 : 1": [400, 200, 100, 100],
        "10, 1 to 10": list(range(100, 1100, 100)),
        "30, 1 to 20 at random": [random.randint(100, 2000) for _ in range(30)],
        "100, 1 to 40 at random": [random.randint(100, 4000) for _ in range(100)],
        "100 equal": [1000] * 100,
        "100, ninety of 1, ten of 10": [100] * 90 + [1000] * 10,
    }
    print(f"{chunks:,} {'groups' if groups else 'chunks'}, {COPIES} copies; one node of mean capacity joins or leaves")
    print(f"{'nodes':30} {'worst deviation from share':>26} {'moved ÷ minimum: join':>23} {'leave':>8} {'s':>6}")
    for name, capacities in tables.items():
        began = time.perf_counter()
        worst, joining, leaving = measure(capacities, sum(capacities) // len(capacities), chunks, groups)
        took = time.perf_counter() - began
        print(f"{name:30} {worst:>25.2%} {joining:>23.3f} {leaving:>8.3f} {took:>6.0f}", flush=True)


if __name__ == "__main__":
    main()
