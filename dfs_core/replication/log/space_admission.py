"""Refuse additions to the log and the catalog before they use the disk space that is reserved for deletions.

Every full node must write and apply every committed entry, so a command cannot be refused later. The proposing node
therefore checks it against the room that each reachable full node reports (`NodeReport.log_room`). Deletions and
commands that manage the cluster are never refused.

A report does not show the commands of the last seconds yet, and all full nodes may be proposing. Each node therefore
uses only its share of the reported room within `REPORT_LAG_S`, and further commands wait for newer reports.

A node that has given up its reserve file, because another program has filled its disk, is ignored while a majority can
commit without it, like an offline node. A node that still has this file is never ignored, even if most of its disk is
other data: additions would use up its space for deletions.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence

from dfs_core.advice import with_advice
from dfs_core.encoding.commands import AnyCommand, BeginMove, Commit, KeepSnapshot
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import NO_ROOM, NotEnoughCopies
from dfs_core.limits import REPORT_LAG_S
from dfs_core.model.fullness import has_room
from dfs_core.model.health import space_advice
from dfs_core.model.ids import Address, NodeId, is_hidden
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


class LogAdmission:
    """Decides whether this node may propose commands that add to the log and the catalog."""

    def __init__(
        self,
        context: NodeContext,
        reports: Callable[[], Mapping[NodeId, NodeReport]],
        voters: Callable[[], Sequence[bytes]],
    ) -> None:
        """`reports()` returns the newest report of each node, including this one."""
        self._context, self._clock, self._reports, self._voters = context, context.clock, reports, voters
        self._recent: deque[tuple[float, int]] = deque()  # the time and size of each admission
        self._recent_bytes = 0

    async def admit_commands(self, commands: Sequence[AnyCommand]) -> None:
        """Return when `commands` may be proposed. Raises NotEnoughCopies if a node has no room for them."""
        if size := sum(map(added_bytes, commands)):
            await self.admit(size)

    async def admit(self, size: int) -> None:
        """Return when `size` bytes may be added. Raises NotEnoughCopies if a node has no room for them."""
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
        """Raise NotEnoughCopies unless every node has room for `size` bytes.

        Returns this node's share of the smallest room, or None if no node reports its room.
        """
        reports = self._deciding_reports()
        lacking = [node for node, report in reports.items() if not has_room(report.log_room, size)]
        if lacking:
            raise _refusal(sorted(lacking), crowded_nodes(self._reports()))
        return min(report.log_room for report in reports.values()) // len(reports) if reports else None

    def refusal(self) -> str:
        """Return why nothing can be added at the moment, with advice, or "" if something can."""
        try:
            self.check()
        except NotEnoughCopies as error:
            return str(error)
        return ""

    def _deciding_reports(self) -> dict[NodeId, NodeReport]:
        """Return the reports of the nodes that must have room for an addition."""
        context = self._context
        reachable, layout = context.peers.alive() | {context.node}, context.members.layout
        reports = {
            node: report
            for node, report in self._reports().items()
            if report.log_room >= 0 and node in reachable and layout.has_role(node, "full")
        }
        if crowded := {node for node, report in reports.items() if report.crowded}:
            voters = {NodeId(voter) for voter in self._voters()}
            if len(voters & reachable - crowded) > len(voters) // 2:
                return {node: report for node, report in reports.items() if node not in crowded}
        return reports


def _refusal(lacking: Sequence[NodeId], crowded: Collection[NodeId]) -> NotEnoughCopies:
    names = ", ".join(node.short for node in lacking)
    problem = f"no files can be added, because the disk space that is left on {names} is reserved for deleting"
    error = NotEnoughCopies(1, 0, dict.fromkeys(map(str, lacking), NO_ROOM))
    error.args = (with_advice(problem, *space_advice(lacking, crowded)),)
    return error
