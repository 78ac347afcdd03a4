"""The branches of a file's history, in the form in which the retention policy judges them.

A move onto an existing key joins two histories. A *branch* leads from the oldest version of one of them to the newest
version of the file. It *owns* its versions up to the *junction*, where it meets an older branch.

An editor that saves through a temporary file adds a branch with each save. Judging each of them with all later versions
would take the square of their number, so a branch is judged with a sample: the later versions on which a rule depends.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import dropwhile
from typing import NamedTuple

from dfs_core.model.history.version_retention import (
    Omitted,
    Policy,
    Restore,
    VersionAge,
    contents_of,
    decisive,
    restores,
)


class Branch(NamedTuple):
    """`junction` is None for the oldest branch. A moved version has the number of its last copy."""

    own: Sequence[VersionAge]
    junction: VersionAge | None = None


class Sample(NamedTuple):
    """The versions of a branch to pass to a rule, of which its own come first."""

    own: Sequence[VersionAge]
    rows: Sequence[VersionAge]
    omitted: Omitted | None = None


class Branches:
    def __init__(self, branches: Sequence[Branch]) -> None:
        """`branches` are in order, the oldest first."""
        self._branches = branches
        self._following: dict[int, VersionAge | None] = {}
        for own, junction in branches if len(branches) > 1 else ():
            self._following.update(zip((row.number for row in own), (*own[1:], junction), strict=True))

    def _from(self, row: VersionAge | None) -> Iterator[VersionAge]:
        """Yield `row` and the later versions on its branch."""
        while row is not None:
            yield row
            row = self._following[row.number]

    def whole(self) -> Iterator[Sample]:
        """Yield each branch with all its versions."""
        return (Sample(own, [*own, *self._from(junction)]) for own, junction in self._branches)

    def sampled(self, policy: Policy, now_ms: int, undone: Collection[int] = ()) -> Iterator[Sample]:
        """Yield each branch with the later versions that decide about its own. `undone` is as in `deletable`."""
        junctions = {junction.number for _, junction in self._branches if junction}
        young_after: dict[int, int] = {}  # by junction: how many young versions follow it
        decisive_at: dict[int, Sequence[VersionAge]] = {}  # by junction: those of the branch that owns it
        for own, junction in self._branches:
            sample, young = Sample(own, own), 0
            if junction is not None:
                later = [row for row in decisive_at[junction.number] if row.number > junction.number]
                young = young_after[junction.number]
                omitted = young - sum(policy.is_young(row, now_ms) for row in later)
                sample = Sample(own, [*own, junction, *later], Omitted(junction.number, omitted))
                young += policy.is_young(junction, now_ms)
            yield sample
            if junctions.isdisjoint(row.number for row in own):
                continue
            rows = decisive(sample.rows, policy, now_ms, undone)
            for row in reversed(own):
                young_after[row.number], decisive_at[row.number] = young, rows
                young += policy.is_young(row, now_ms)

    def restores(self) -> dict[int, Restore]:
        """Return the number of each tombstone that was undone on any branch, with the restore that undid it."""
        if not any(row.removed for own, _ in self._branches for row in own):
            return {}
        shared = self._reached_from(junction for _, junction in self._branches)
        newest = {content: row.number for row in sorted(shared) for content in contents_of(row)}
        found: dict[int, Restore] = {}
        for own, junction in self._branches:
            rows = [*own]
            # Once its contents have appeared again, the older branches show the same restores as this one.
            awaited = {content for row in own for content in contents_of(row) if newest.get(content, 0) > row.number}
            for row in self._from(junction):
                if not awaited:
                    break
                rows.append(row)
                awaited.difference_update(contents_of(row))
            found |= restores(rows)
        return found

    def evidence(self, undone: dict[int, Restore], gone: Collection[int]) -> set[int]:
        """Return the versions without which a remaining tombstone would no longer count as undone.

        They are needed as long as a version from before that tombstone is not in `gone`.
        """
        rows: list[VersionAge] = []
        junctions: list[VersionAge | None] = []
        for own, junction in self._branches if undone else ():
            if remaining := [*dropwhile(lambda row: row.removed or row.number in gone, own)]:
                rows += remaining
                junctions.append(junction)
        rows += self._reached_from(junctions)
        return {number for row in rows if row.number not in gone for number in undone.get(row.number, ())}

    def _reached_from(self, junctions: Iterable[VersionAge | None]) -> Collection[VersionAge]:
        reached: dict[int, VersionAge] = {}
        for junction in junctions:
            for row in self._from(junction):
                if row.number in reached:
                    break
                reached[row.number] = row
        return reached.values()
