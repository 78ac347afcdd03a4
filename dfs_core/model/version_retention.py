"""Which versions of a key are kept, in log time.

The rules, the strongest first:

1. The current version stays.
2. A tombstone that is `removed_ms` old is deleted with all older versions. Until then it stays.
3. The newest `versions` contents stay, whatever their age.
4. Versions younger than `age_ms` stay. If a key has more than THINNED_ABOVE of them, those with the least time between
   their two neighbours are deleted, so the history is dense where it is young and sparse where it is old.
5. The version that was current `age_ms` ago stays, so that the states of all later moments are complete.

Rule 4 never deletes the oldest version, the newest tombstone, or what rules 1 and 3 keep. Rule 5 holds for what is
proposed (`due`). It is not checked when a log entry is applied, since all nodes must apply it alike and older releases
do not know the rule.
"""

from __future__ import annotations

import heapq
from collections.abc import Mapping, Sequence
from typing import NamedTuple

THINNED_ABOVE = 100  # versions of one key


class Aged(NamedTuple):
    """One version of a key: its number, the log time of its entry, and whether it is a tombstone."""

    number: int
    log_ms: int
    removed: bool


class Policy(NamedTuple):
    """The cluster settings for retention. `versions` is at least 1."""

    versions: int
    age_ms: int
    removed_ms: int

    @classmethod
    def of(cls, settings: Mapping[str, int]) -> Policy:
        """The policy in the cluster's settings, which include the defaults."""
        return cls(settings["history_versions"], settings["history_ms"], settings["removed_ms"])


def expired(rows: Sequence[Aged], policy: Policy, now_ms: int) -> list[int]:
    """The versions of a key that the policy does not keep at log time `now_ms`, ascending.

    `rows`: all versions of the key, ascending. Applying the policy again to the rest gives nothing.
    """
    if not rows:
        return []
    ended = _ended(rows, policy, now_ms)
    rest = rows[ended:]
    fixed = _fixed(rest, policy)
    young = [row for row in rest if row.number in fixed or now_ms - row.log_ms < policy.age_ms]
    kept = {row.number for row in _thinned(young, fixed)}
    return [row.number for row in rows if row.number not in kept]


def deletable(rows: Sequence[Aged], policy: Policy, now_ms: int) -> list[int]:
    """The versions that may be deleted at log time `now_ms`: as `expired`, with rule 5."""
    numbers = expired(rows, policy, now_ms)
    old = sum(now_ms - row.log_ms >= policy.age_ms for row in rows)
    if old > _ended(rows, policy, now_ms):
        numbers = [number for number in numbers if number != rows[old - 1].number]
    return numbers


def _ended(rows: Sequence[Aged], policy: Policy, now_ms: int) -> int:
    """How many of the oldest rows are deleted with an expired tombstone, including it."""
    for place in range(len(rows) - 1, -1, -1):
        if rows[place].removed and now_ms - rows[place].log_ms >= policy.removed_ms:
            return place + 1
    return 0


def _fixed(rows: Sequence[Aged], policy: Policy) -> set[int]:
    """The versions that stay whatever their age: the newest contents and the newest tombstone."""
    contents = [row.number for row in rows if not row.removed]
    tombstones = [row.number for row in rows if row.removed]
    return {*contents[-policy.versions :], *tombstones[-1:]}


def _thinned(rows: Sequence[Aged], fixed: set[int]) -> list[Aged]:
    """The rows without those that are closest to their neighbours, until at most THINNED_ABOVE are left."""
    surplus = len(rows) - THINNED_ABOVE
    if surplus <= 0:
        return list(rows)
    last = len(rows) - 1
    before = list(range(-1, last))
    after = list(range(1, last + 2))
    gone = [False] * len(rows)

    def gap_ms(place: int) -> int:
        """The time between the two neighbours of a row."""
        return rows[min(after[place], last)].log_ms - rows[before[place]].log_ms

    waiting = [(gap_ms(place), place) for place in range(1, len(rows)) if rows[place].number not in fixed]
    heapq.heapify(waiting)
    while surplus and waiting:
        gap, place = heapq.heappop(waiting)
        if gone[place]:
            continue
        if gap != gap_ms(place):  # a neighbour was deleted meanwhile; gaps only grow
            heapq.heappush(waiting, (gap_ms(place), place))
            continue
        gone[place] = True
        surplus -= 1
        after[before[place]] = after[place]
        if after[place] <= last:
            before[after[place]] = before[place]
    return [row for place, row in enumerate(rows) if not gone[place]]
