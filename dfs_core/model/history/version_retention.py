"""The retention policy: which versions of a key are kept. `file_history` applies it to renamed files.

Ages are measured in *log time*, a clock that advances with the log and stands still while the cluster is off.

The rules, in order of precedence:

1. The current version is kept.
2. A tombstone is kept until it is `removed_ms` old, and is then deleted together with all older versions. This
   does not apply if the file was restored since (`restores`).
3. The newest `versions` versions with content are kept, whatever their age.
4. Versions younger than `age_ms` are kept. If a key has more than THINNED_ABOVE of them, the versions with the least
   time between their two neighbours are deleted, unless rule 7 keeps them.
5. The version that was current `age_ms` ago is kept, so that every later point in time can be restored completely.
6. The newest `versions` different contents are kept, whatever their age, and an empty one that was replaced does not
   count. One save through a network drive can add an empty version, and others that only change the date or the name.
7. Of the versions younger than `age_ms`, those of the last hour are kept, up to the newest RECENT_VERSIONS_MAX. Any
   other is deleted only if a later one stays that was stored less than an eighth of its age after it.

Rule 4 never deletes the oldest version, the newest tombstone, or a version that rule 1 or 3 keeps. Rules 5 to 7 and
the exception to rule 2 apply when deletions are proposed (`deletable`). They are not checked when a log entry is
applied, since all nodes must apply the entry in the same way and older releases do not know them.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

THINNED_ABOVE = 100  # versions of one key
RECENT_MS = 3_600_000
RECENT_VERSIONS_MAX = 360  # an hour of saves every ten seconds
_INTERVALS_PER_AGE = 8


class VersionAge(NamedTuple):
    """One version of a key: its number, when it was stored (by the log's clock), and whether it is a tombstone.

    Versions with the same `content_token` have the same content. Tokens change with the cluster secret, so once that
    was replaced, `size_and_mtime` is set and identifies the content too.
    """

    number: int
    log_ms: int
    removed: bool
    content_token: bytes = b""
    size_and_mtime: str = ""
    is_empty: bool = False


class Restore(NamedTuple):
    """The numbers of a version from before a tombstone, and of a version after it with the same content."""

    source: int
    copy: int


class Omitted(NamedTuple):
    """The rule is given only some of the versions from the number `first` on, and `young` young ones are missing."""

    first: int
    young: int


class Policy(NamedTuple):
    """The cluster settings for retention. `versions` is at least 1."""

    versions: int
    age_ms: int
    removed_ms: int

    @classmethod
    def of(cls, settings: Mapping[str, int]) -> Policy:
        """Build the policy from the cluster's settings, which must include the defaults."""
        return cls(settings["history_versions"], settings["history_ms"], settings["removed_ms"])

    def is_young(self, row: VersionAge, now_ms: int) -> bool:
        return now_ms - row.log_ms < self.age_ms


def expired(
    rows: Sequence[VersionAge],
    policy: Policy,
    now_ms: int,
    pinned: Collection[int] = (),
    omitted: Omitted | None = None,
) -> list[int]:
    """Return the numbers of the versions that the policy does not keep at log time `now_ms`, in ascending order.

    `rows` are all versions of one key, in ascending order. Applying the policy again to the remaining versions expires
    nothing more. The versions in `pinned` expire only by rule 2. With `omitted`, only the older rows are thinned.
    """
    kept = _kept(rows[_deleted_by_tombstone(rows, policy, now_ms) :], policy, now_ms, pinned, omitted)
    return [row.number for row in rows if row.number not in kept]


def deletable(
    rows: Sequence[VersionAge],
    policy: Policy,
    now_ms: int,
    pinned: Collection[int] = (),
    undone: Collection[int] = (),
    omitted: Omitted | None = None,
) -> list[int]:
    """Return the versions of a key to propose for deletion.

    These are the `expired` versions, except for those that rules 5 to 7 keep. Rule 2 does not apply to the tombstones
    in `undone`. They stay instead, or listings of the past and S3 would show the version before them.
    """
    rest = rows[_deleted_by_tombstone(rows, policy, now_ms, undone) :]
    kept = _kept(rest, policy, now_ms, pinned, omitted)
    kept.update(_newest_old(rest, policy, now_ms))
    kept.update(_spaced_by_age(rest, policy, now_ms, omitted.young if omitted else 0))
    kept.update(_newest_contents(rest, policy.versions))
    kept.update(row.number for row in rest if row.removed and now_ms - row.log_ms >= policy.removed_ms)
    return [number for number in expired(rows, policy, now_ms, pinned, omitted) if number not in kept]


def decisive(rows: Sequence[VersionAge], policy: Policy, now_ms: int, undone: Collection[int]) -> list[VersionAge]:
    """Return the newest rows of each kind that a rule counts. Apart from thinning, no other row affects older ones."""
    numbers = _always_kept(rows, policy)
    numbers.update(_newest_old(rows, policy, now_ms), _newest_contents(rows, policy.versions))
    for exceptions in ((), undone):
        if count := _deleted_by_tombstone(rows, policy, now_ms, exceptions):
            numbers.add(rows[count - 1].number)
    return [row for row in rows if row.number in numbers]


def contents_of(row: VersionAge) -> list[bytes | str]:
    """Return the values that identify the content of a version. A tombstone has none."""
    contents: list[bytes | str] = [row.content_token, row.size_and_mtime]
    return [] if row.removed else [*filter(None, contents)]


def restores(rows: Sequence[VersionAge]) -> dict[int, Restore]:
    """Return the number of each tombstone that was undone, with the restore that undid it.

    The catalog does not record restores, so any later version with the content of an earlier one counts.
    """
    found: dict[int, Restore] = {}
    tombstones: list[int] = []  # those that are not undone so far
    newest: dict[bytes | str, int] = {}  # the position of the newest version with each content
    for position, row in enumerate(rows):
        if row.removed:
            tombstones.append(position)
            continue
        for content in contents_of(row):
            source, newest[content] = newest.get(content, position), position
            while tombstones and tombstones[-1] > source:
                found[rows[tombstones.pop()].number] = Restore(rows[source].number, row.number)
    return found


def _kept(
    rows: Sequence[VersionAge], policy: Policy, now_ms: int, pinned: Collection[int], omitted: Omitted | None
) -> set[int]:
    """Return the numbers of the versions that rules 1, 3 and 4 keep."""
    fixed = _always_kept(rows, policy)
    fixed.update(row.number for row in rows if row.number in pinned)
    young = [row for row in rows if row.number in fixed or now_ms - row.log_ms < policy.age_ms]
    surplus = len(young) - THINNED_ABOVE
    if omitted:
        fixed.update(row.number for row in young if row.number >= omitted.first)
        surplus += omitted.young
    return {row.number for row in _thinned(young, fixed, surplus)}


def _newest_old(rows: Sequence[VersionAge], policy: Policy, now_ms: int) -> list[int]:
    """Return the version that was current `age_ms` ago, if there is one (rule 5)."""
    return [row.number for row in rows if now_ms - row.log_ms >= policy.age_ms][-1:]


def _deleted_by_tombstone(rows: Sequence[VersionAge], policy: Policy, now_ms: int, undone: Collection[int] = ()) -> int:
    """Return how many of the oldest `rows` expire because the key was removed long enough ago.

    An expired tombstone is deleted together with all older versions, and is included in the count.
    """
    for index in range(len(rows) - 1, -1, -1):
        row = rows[index]
        if row.removed and now_ms - row.log_ms >= policy.removed_ms and row.number not in undone:
            return index + 1
    return 0


def _always_kept(rows: Sequence[VersionAge], policy: Policy) -> set[int]:
    """Return the versions that are kept whatever their age: the newest with content, and the newest tombstone."""
    contents = [row.number for row in rows if not row.removed]
    tombstones = [row.number for row in rows if row.removed]
    return {*contents[-policy.versions :], *tombstones[-1:]}


def _newest_contents(rows: Sequence[VersionAge], count: int) -> Collection[int]:
    """Return the newest version of each of the `count` newest contents (rule 6)."""
    found: dict[bytes, int] = {}
    for row in reversed(rows):
        if len(found) == count:
            break
        if not row.removed and not (row.is_empty and found):
            found.setdefault(row.content_token, row.number)
    return found.values()


def _spaced_by_age(rows: Sequence[VersionAge], policy: Policy, now_ms: int, omitted: int) -> set[int]:
    """Return the recent versions, and the last one in each of a series of intervals that grow with age (rule 7)."""
    young = [row for row in rows if now_ms - row.log_ms < policy.age_ms]
    newest = young[max(len(young) + omitted - RECENT_VERSIONS_MAX, 0) :]
    kept = {row.number for row in newest if now_ms - row.log_ms < RECENT_MS}
    for row, following in pairwise(young):
        longest_ms = max(1, (now_ms - row.log_ms) // _INTERVALS_PER_AGE)
        # Intervals of powers of two nest, so the version that a longer interval needs later has not been deleted.
        interval_ms = 1 << (longest_ms.bit_length() - 1)
        if row.log_ms // interval_ms != following.log_ms // interval_ms:
            kept.add(row.number)
    return kept


def _thinned(rows: Sequence[VersionAge], fixed: set[int], surplus: int) -> list[VersionAge]:
    """Return `rows` without `surplus` versions, which are dropped where they are closest together in time.

    The oldest version and the version numbers in `fixed` are never dropped.
    """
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
