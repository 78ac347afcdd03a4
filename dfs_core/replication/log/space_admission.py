"""Refuse additions to the log and the catalog before they use the disk space that is reserved for deletions.

A command cannot be refused once it is in the log. The proposing node therefore checks it against the room that the
nodes report (`NodeReport.log_room`). Deletions and commands that manage the cluster are never refused.

A majority of the voters must have room. That majority thus keeps its space for deletions, and can always commit them.
Any other node uses up its own, and then falls behind alone (`LogReplica.is_stalled`).

A report does not show the commands of the last seconds yet, and all full nodes may be proposing. Each node therefore
uses only its share of the reported room within `REPORT_LAG_S`, and further commands wait for newer reports.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from heapq import nlargest
from math import inf

from dfs_core.encoding.commands import AnyCommand, BeginMove, Commit, KeepSnapshot
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import NO_ROOM, NotEnoughCopies
from dfs_core.limits import REPORT_LAG_S
from dfs_core.model.audit.health import space_advice
from dfs_core.model.ids import Address, NodeId, is_hidden
from dfs_core.model.space.fullness import has_room
from dfs_core.problems.advice import FREE_DISK, USE_ANOTHER_NODE, explained
from dfs_core.problems.cluster_kinds import LOG_FULL
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.replication.crowded_nodes import crowded_nodes
from dfs_core.replication.log.node_context import NodeContext

# Estimates of the disk space that the log and the catalog need together, including indexes and partly filled pages.
COMMAND_BYTES, CHUNK_BYTES = 1024, 256
POLL_S = 0.1


def added_bytes(command: AnyCommand) -> int:
    """Estimate the disk space that `command` needs on each full node. Returns 0 if it must never be refused."""
    if isinstance(command, Commit):
        if command.moves and is_hidden(command.key):  # a conditional deletion
            return 0
        listed = sum(len(page.addresses) for page in command.pages) // Address.size
        return COMMAND_BYTES + 4 * len(command.key) + 5 * len(command.head) // 2 + listed * CHUNK_BYTES
    return COMMAND_BYTES if isinstance(command, KeepSnapshot | BeginMove) else 0


def lacks_log_room(report: NodeReport) -> bool:
    """Return whether a node has no room for even the smallest addition to its log and catalog."""
    return report.log_room >= 0 and not has_room(report.log_room, COMMAND_BYTES)


class LogAdmission:
    """Decides whether this node may propose commands that add to the log and the catalog."""

    def __init__(
        self,
        context: NodeContext,
        reports: Callable[[], Mapping[NodeId, NodeReport]],
        voters: Callable[[], Sequence[bytes]],
        is_stalled: Callable[[], bool],
    ) -> None:
        """`reports()` returns the newest report of each node, including this one."""
        self._context, self._clock, self._reports, self._voters = context, context.clock, reports, voters
        self._recent: deque[tuple[float, int]] = deque()  # the time and size of each admission
        self._recent_bytes, self._is_stalled = 0, is_stalled

    async def admit_commands(self, commands: Sequence[AnyCommand]) -> None:
        """Return when `commands` may be proposed. Raises NotEnoughCopies as `check` does."""
        if size := sum(map(added_bytes, commands)):
            await self.admit(size)

    async def admit(self, size: int) -> None:
        """Return when `size` bytes may be added. Raises NotEnoughCopies as `check` does."""
        while True:
            share, now = self.check(size), self._clock.now()
            while self._recent and self._recent[0][0] < now - REPORT_LAG_S:
                self._recent_bytes -= self._recent.popleft()[1]
            if share is None or not self._recent or has_room(share, self._recent_bytes + size):
                break
            await self._clock.sleep(POLL_S)
        self._recent.append((now, size))
        self._recent_bytes += size

    def check(self, size: int = COMMAND_BYTES) -> int | None:
        """Raise NotEnoughCopies unless a majority of the voters has room for `size` bytes and this node keeps up.

        Returns this node's share of the room of that majority, or None if its room is unknown.
        """
        context, reports = self._context, self._reports()
        reachable, layout = context.peers.alive() | {context.node}, context.members.layout
        voters = [NodeId(voter) for voter in self._voters()]
        known = {node: report.log_room for node, report in reports.items() if report.log_room >= 0}
        rooms = {voter: known.get(voter, inf) for voter in voters if voter in reachable}
        # The room of the last voter that a majority needs; without a majority, that of the last reachable one.
        room = min(nlargest(len(voters) // 2 + 1, rooms.values()), default=inf)
        lacking = [node for node in rooms if layout.has_role(node, "full") and rooms[node] < size]
        if lacking and room < size:
            names = some_names(node.short for node in sorted(lacking))
            problem = f"no files can be added, because the disk space that is left on {names} is reserved for deleting"
            raise _refusal(lacking, layout.node_count, problem, *space_advice(sorted(lacking), crowded_nodes(reports)))
        if self._is_stalled():
            problem = "no files can be added through this node, because its disk is too full for the log"
            raise _refusal([context.node], layout.node_count, problem, USE_ANOTHER_NODE(), FREE_DISK())
        proposers = sum(layout.has_role(node, "full") for node in reachable)
        return None if room == inf or room < size else int(room) // max(1, proposers)

    def problems(self) -> list[Problem]:
        """Return why nothing can be added at the moment, or nothing if something can."""
        try:
            self.check()
        except NotEnoughCopies as error:
            return [LOG_FULL(error.problem, error.advice)]
        return []


def _refusal(lacking: Sequence[NodeId], nodes: int, problem: str, *advice: str) -> NotEnoughCopies:
    error = NotEnoughCopies(1, 0, dict.fromkeys(map(str, lacking), NO_ROOM), nodes)
    error.reword(explained(problem, *advice))
    return error
