"""Delete the expired versions of a long history in many log entries, although it is judged only once.

A plan must end as soon as a new judgement could keep one of its versions. Applying a command notices deletions, moves,
locks and a new policy (`catalog/history_watch.py`). The plan itself checks what only the leader's rules depend on: the
contents of new versions, the passing of time, and the versioning of S3 buckets. The file is then judged again.

New versions with new contents do not end a plan, or a file that is written all the time would be judged for each entry.
They only add to the later versions that rules 1, 3, 4, 6 and 7 of `version_retention` count.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from dfs_core.catalog.apply_context import INTEGER_MAX
from dfs_core.catalog.deletion_costs import entries
from dfs_core.encoding.commands import ExpireJudged
from dfs_core.limits import EXPIRE_VERSIONS_MAX
from dfs_core.model.history.file_history import FileHistory
from dfs_core.model.history.version_retention import Policy, VersionAge, contents_of
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions

_KEY_BYTES_PER_COST = 32  # keeps the command small for a file that has had thousands of long names


class Judgement(NamedTuple):
    """The conditions under which a history is judged. They must be read before the history."""

    policy: Policy
    log_ms: int
    watch: int  # the number of the catalog's watch
    last_version: int


class _Row(NamedTuple):
    key: str
    age: VersionAge


class ExpiryPlan:
    """The remaining deletions for the file at `key`, oldest first. Its methods do blocking I/O."""

    def __init__(
        self,
        reader: FileReader,
        judgement: Judgement,
        file: FileHistory,
        unwanted: Collection[int],
        numbers: Collection[int],
    ) -> None:
        """`unwanted` are the rows that the policy does not keep, and `numbers` those of them that may be deleted."""
        self._reader, self._judgement, self.key = reader, judgement, file[0].key
        self._watch = judgement.watch
        rows = [_Row(stretch.key, row) for stretch in file for row in stretch.rows]
        self._batches = self._divided(sorted((row for row in rows if row.age.number in numbers), key=attrgetter("age")))
        self._valid_until_ms = self._next_ageing_ms(row.age for row in rows if row.age.number not in unwanted)
        self._contents = {content for row in rows for content in contents_of(row.age)}
        self._was_rotated = bool(file[0].rows[-1].size_and_mtime)
        self._checked_number = max(judgement.last_version, file[0].rows[-1].number)

    def _divided(self, rows: Sequence[_Row]) -> deque[Sequence[_Row]]:
        costs = self._reader.catalog.deletion_costs((row.key, row.age.number) for row in rows)
        for at, row in enumerate(rows):
            if at == 0 or row.key != rows[at - 1].key:
                costs[at] += len(row.key.encode()) // _KEY_BYTES_PER_COST
        return deque(rows[entry] for entry in entries(costs, EXPIRE_VERSIONS_MAX))

    def _next_ageing_ms(self, rows: Iterable[VersionAge]) -> int:
        """Return the first log time after the judgement at which one of `rows` reaches an age that a rule tests."""
        policy, judged_ms = self._judgement.policy, self._judgement.log_ms
        ages = {False: [policy.age_ms], True: [policy.age_ms, policy.removed_ms]}
        times = (row.log_ms + age_ms for row in rows for age_ms in ages[row.removed])
        return min((each for each in times if each > judged_ms), default=INTEGER_MAX)

    def can_continue(self, policy: Policy, log_ms: int) -> bool:
        """Return whether a batch is left, and the judgement still holds for it."""
        if not self._batches or policy != self._judgement.policy:
            return False
        batch = self._batches[0]
        if log_ms >= min(self._valid_until_ms, self._next_ageing_ms(row.age for row in batch)):
            return False
        buckets = BucketVersions(self._reader)
        return self._has_only_new_contents() and not any(buckets.keeps_any(*each) for each in _by_key(batch))

    def _has_only_new_contents(self) -> bool:
        """Return whether no row since the judgement can be part of a removal and its restore."""
        for row in self._reader.catalog.rows_after(self.key, self._checked_number):
            is_comparable = bool(row.size_and_mtime) == self._was_rotated
            if row.removed or not is_comparable or not self._contents.isdisjoint(contents_of(row)):
                return False
            self._checked_number = row.number
        return True

    def take_command(self, command_id: bytes) -> ExpireJudged:
        """Return the command for the next batch. The plan must be discarded unless that command succeeds."""
        rows = [(key, [row.number for row in ages]) for key, ages in _by_key(self._batches.popleft())]
        command = ExpireJudged(command_id, self.key, self._watch, list(self._judgement.policy), rows)
        self._watch += 1  # the command begins the next watch
        return command


def _by_key(rows: Iterable[_Row]) -> list[tuple[str, list[VersionAge]]]:
    return [(key, [row.age for row in run]) for key, run in groupby(rows, attrgetter("key"))]
