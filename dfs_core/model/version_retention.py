"""The retention policy: which versions of a key are kept. `file_history` applies it to renamed files.

Ages are measured in *log time*, a clock that advances with the log and stands still while the cluster is off.

The rules, in order of precedence:

1. The current version is kept.
2. A tombstone is kept until it is `removed_ms` old, and is then deleted together with all older versions.
3. The newest `versions` versions with content are kept, whatever their age.
4. Versions younger than `age_ms` are kept. If a key has more than THINNED_ABOVE of them, the versions with the least
   time between their two neighbours are deleted, so that recent history is dense and old history is sparse.
5. The version that was current `age_ms` ago is kept, so that every later point in time can be restored completely.

Rule 4 never deletes the oldest version, the newest tombstone, or a version that rule 1 or 3 keeps. Rule 5 applies when
deletions are proposed (`deletable`). It is not checked when a log entry is applied, since all nodes must apply the
entry in the same way and older releases do not know the rule.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

THINNED_ABOVE = 100  # versions of one key


class VersionAge(NamedTuple):
    """One version of a key: its number, when it was stored (by the log's clock), and whether it is a tombstone."""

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
        """Build the policy from the cluster's settings, which must include the defaults."""
        return cls(settings["history_versions"], settings["history_ms"], settings["removed_ms"])


def expired(rows: Sequence[VersionAge], policy: Policy, now_ms: int, pinned: Collection[int] = ()) -> list[int]:
    """Return the numbers of the versions that the policy does not keep at log time `now_ms`, in ascending order.

    `rows` are all versions of one key, in ascending order. Applying the policy again to the remaining versions expires
    nothing more. The versions in `pinned` expire only by rule 2.
    """
    if not rows:
        return []
    ended = _deleted_by_tombstone(rows, policy, now_ms)
    rest = rows[ended:]
    fixed = _always_kept(rest, policy).union(pinned)
    young = [row for row in rest if row.number in fixed or now_ms - row.log_ms < policy.age_ms]
    kept = {row.number for row in _thinned(young, fixed)}
    return [row.number for row in rows if row.number not in kept]


def deletable(rows: Sequence[VersionAge], policy: Policy, now_ms: int, pinned: Collection[int] = ()) -> list[int]:
    """Return the versions of a key to propose for deletion.

    These are the `expired` versions, except for the one that was current `policy.age_ms` ago. That version is needed to
    restore the key as it was at that time.
    """
    numbers = expired(rows, policy, now_ms, pinned)
    old = sum(now_ms - row.log_ms >= policy.age_ms for row in rows)
    if old > _deleted_by_tombstone(rows, policy, now_ms):
        numbers = [number for number in numbers if number != rows[old - 1].number]
    return numbers


def _deleted_by_tombstone(rows: Sequence[VersionAge], policy: Policy, now_ms: int) -> int:
    """Return how many of the oldest `rows` expire because the key was removed long enough ago.

    An expired tombstone is deleted together with all older versions, and is included in the count.
    """
    for index in range(len(rows) - 1, -1, -1):
        if rows[index].removed and now_ms - rows[index].log_ms >= policy.removed_ms:
            return index + 1
    return 0


def _always_kept(rows: Sequence[VersionAge], policy: Policy) -> set[int]:
    """Return the versions that are kept whatever their age: the newest with content, and the newest tombstone."""
    contents = [row.number for row in rows if not row.removed]
    tombstones = [row.number for row in rows if row.removed]
    return {*contents[-policy.versions :], *tombstones[-1:]}


def _thinned(rows: Sequence[VersionAge], fixed: set[int]) -> list[VersionAge]:
    """Return `rows` reduced to THINNED_ABOVE versions, by dropping versions where they are closest together in time.

    The oldest version and the version numbers in `fixed` are never dropped.
    """
    surplus = len(rows) - THINNED_ABOVE
    if surplus <= 0:
        return list(rows)
    last = len(rows) - 1
    before = list(range(-1, last))
    after = list(range(1, last + 2))
    gone = [False] * len(rows)

    def gap_ms(index: int) -> int:
        """Return the time between the versions before and after `rows[index]`: the gap that dropping it would leave."""
        return rows[min(after[index], last)].log_ms - rows[before[index]].log_ms

    waiting = [(gap_ms(index), index) for index in range(1, len(rows)) if rows[index].number not in fixed]
    heapq.heapify(waiting)
    while surplus and waiting:
        gap, index = heapq.heappop(waiting)
        if gone[index]:
            continue
        if gap != gap_ms(index):  # a neighbour was deleted since this gap was queued; gaps only grow
            heapq.heappush(waiting, (gap_ms(index), index))
            continue
        gone[index] = True
        surplus -= 1
        after[before[index]] = after[index]
        if after[index] <= last:
            before[after[index]] = before[index]
    return [row for index, row in enumerate(rows) if not gone[index]]
