"""The changes to the nodes' inventories that the audit has advised, and that therefore need no new comparison yet.

Many nodes work in one partition, each at its own time. If the audit compared the partition after each of them, a repair
would cost chunks times nodes. But it is known which checksum a node reports once it has done its work. So the partition
is compared again when all busy nodes have done their work of one priority. Until then, its counts show too few copies
or too many surplus ones. Any other change has it compared as usual, and so does a node that stops halfway.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dfs_core.encoding.peer_messages import SURPLUS
from dfs_core.model.audit.health import RepairAdvice
from dfs_core.model.ids import NodeId, PartitionSum
from dfs_core.replication.workers.repair_backlog import RepairBacklog, by_priority

STALLED_S = 10.0  # a node that has made no progress for this long is not waited for


@dataclass(slots=True)
class _Course:
    """The checksums that one node reports for a partition as it does its work there, in the order of priority."""

    reached: PartitionSum
    steps: list[tuple[int, PartitionSum]]  # a priority, and the checksum after its work
    chunks: int  # in the last report

    @classmethod
    def of(cls, node: NodeId, advice: RepairAdvice, found: PartitionSum) -> _Course:
        steps, after = [], found
        for priority, chunks in sorted(by_priority(advice, node).items()):
            for address, _ in chunks:
                after = after.minus(address) if priority == SURPLUS else after.plus(address)
            steps.append((priority, after))
        return cls(found, steps, found.chunks)

    def advance(self, reported: PartitionSum) -> list[int]:
        """Return the priorities whose work is done, if `reported` is the checksum after one of the steps."""
        for count, (_, after) in enumerate(self.steps, 1):
            if after == reported:
                done, self.steps, self.reached = self.steps[:count], self.steps[count:], after
                return [priority for priority, _ in done]
        return []

    def is_on_the_way(self, chunks: int) -> bool:
        """Return whether a node with this number of chunks has come closer to the end of one of its steps."""
        fetched = [after.chunks for priority, after in self.steps if priority != SURPLUS]
        if fetched:
            return self.chunks < chunks < fetched[-1]
        return bool(self.steps) and self.steps[0][1].chunks < chunks < self.chunks


class AdvisedChanges:
    """Follows the nodes' progress by their checksums, and removes the work that they have done from the backlog."""

    def __init__(self, backlog: RepairBacklog) -> None:
        self._backlog = backlog
        self._courses: dict[int, dict[NodeId, _Course]] = {}
        self._done: dict[int, int] = {}  # the most urgent priority that a node has finished since the last comparison
        self._midway: dict[int, dict[NodeId, float]] = {}  # the nodes between two steps, and their last progress
        self._busy_at: dict[NodeId, float] = {}

    def expect(self, partition: int, advice: RepairAdvice, sums: Mapping[NodeId, PartitionSum]) -> None:
        """Record the advice from a comparison at which the nodes had the checksums `sums`."""
        self._courses[partition] = {node: _Course.of(node, advice, sums[node]) for node in advice.nodes}

    def forget(self, partitions: Sequence[int]) -> None:
        for known in (self._courses, self._done, self._midway):
            for partition in known.keys() & partitions:
                del known[partition]

    def note_busy(self, node: NodeId, now: float) -> None:
        self._busy_at[node] = now

    def explains(self, node: NodeId, partition: int, reported: PartitionSum, now: float) -> bool:
        """Record a new checksum of `node`, and return whether following the advice leads to it."""
        course = self._courses.get(partition, {}).get(node)
        if course is None:
            return False
        if done := course.advance(reported):
            self._backlog.remove(node, partition, done)
            self._done[partition] = min(done[0], self._done.get(partition, SURPLUS))
            self._midway.get(partition, {}).pop(node, None)
        elif course.is_on_the_way(reported.chunks):
            self._midway.setdefault(partition, {})[node] = now
        else:
            return reported == course.reached and reported.chunks == course.chunks
        course.chunks = reported.chunks
        self.note_busy(node, now)
        return True

    def is_exact(self, partition: int) -> bool:
        """Return whether the checksums prove that nothing but advised work has happened in `partition`.

        Between two steps, only the number of a node's chunks is plausible. It may have gained two and lost one.
        """
        return not self._midway.get(partition)

    @property
    def has_uncompared(self) -> bool:
        """Whether any partition has changed since its last comparison."""
        return bool(self._done or self._midway)

    def due(self, now: float) -> list[int]:
        """Return the changed partitions for whose comparison no busy node is worth waiting."""
        busy = {node for node, at in self._busy_at.items() if now - at < STALLED_S}
        finished = [each for each, priority in self._done.items() if not self._has_work(each, priority, busy)]
        stalled = [
            each for each, nodes in self._midway.items() if now - min(nodes.values(), default=math.inf) >= STALLED_S
        ]
        return finished + stalled

    def _has_work(self, partition: int, priority: int, nodes: set[NodeId]) -> bool:
        """Return whether one of `nodes` has work left in `partition` that is at least as urgent as `priority`."""
        courses = self._courses[partition].items()
        return any(course.steps and course.steps[0][0] <= priority and node in nodes for node, course in courses)
