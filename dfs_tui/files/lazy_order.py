"""Sort only the part of a very long list that is read, because sorting a million rows would block the screen."""

from __future__ import annotations

import sys
from array import array
from collections.abc import Iterable, Iterator, Sequence
from operator import neg
from typing import overload

EAGER_MAX = 50_000  # a list of this length is sorted at once
SAMPLES = 8192
MARGIN = 128  # samples on each side of the estimated place of a row; about three standard deviations


def sorted_by(positions: Sequence[int], values: Iterable[int], *, reverse: bool) -> Sequence[int]:
    """Return `positions` sorted by their `values`. Positions with equal values keep their order, also in `reverse`."""
    order = LazyOrder(positions, list(map(neg, values) if reverse else values))
    return order if len(order) > EAGER_MAX else array("I", order)


class LazyOrder(Sequence[int]):
    """`positions` in ascending order of their `values`. Reading an item sorts only the items around it."""

    def __init__(self, positions: Sequence[int], values: list[int]) -> None:
        self._positions, self._values = positions, values
        self._parts: list[tuple[int, Sequence[int]]] = []  # the sorted parts: their start, and indexes into `values`

    def __len__(self) -> int:
        return len(self._values)

    def __iter__(self) -> Iterator[int]:
        return map(self._positions.__getitem__, sorted(range(len(self)), key=self._values.__getitem__))

    def __contains__(self, position: object) -> bool:
        return position in self._positions

    @overload
    def __getitem__(self, at: int) -> int: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[int]: ...
    def __getitem__(self, at: int | slice) -> int | Sequence[int]:
        if isinstance(at, slice):
            return array("I", self)[at]
        at, margin = range(len(self))[at], MARGIN
        while True:
            for start, part in self._parts:
                if start <= at < start + len(part):
                    return self._positions[part[at - start]]
            self._parts.append(self._sort_around(at, margin))
            margin *= 4

    def index(self, position: int, start: int = 0, stop: int = sys.maxsize) -> int:
        """Return the index of `position`. Raises ValueError if it is not in this sequence."""
        at = self._positions.index(position)
        return self._count_below(self._values[at]) + self._values[:at].count(self._values[at])

    def _count_below(self, bound: int) -> int:
        return len([None for value in self._values if value < bound])

    def _sort_around(self, at: int, margin: int) -> tuple[int, Sequence[int]]:
        """Return a sorted part that probably includes the index `at`. A sample of the values gives its bounds."""
        values = self._values
        sample = sorted(values[:: len(values) // SAMPLES + 1])
        middle = at * len(sample) // len(values)
        low = sample[middle - margin] if middle > margin else min(values)
        high = sample[middle + margin] if middle + margin < len(sample) else max(values)
        part = [index for index, value in enumerate(values) if low <= value <= high]
        return self._count_below(low) if middle > margin else 0, array("I", sorted(part, key=values.__getitem__))
