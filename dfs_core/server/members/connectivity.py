"""Examining the links between this node and all others, for `dfs-core doctor`.

Two nodes need only one link, so a closed port may stay unnoticed until the node that dials is gone. Here every other
node opens a link of its own, at the addresses that this node has announced, and tells its clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

import msgspec

from dfs_core.encoding.admin_messages import ClusterExamined, ExamineCluster, MemberExamined
from dfs_core.encoding.peer_messages import AskVisit, Visited
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import NodeContext
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.node_names import NameBook
from dfs_core.transport.exchange import Exchange

DIAL_S = 6.0
ANSWER_S = 8.0


class ExaminingApi:
    """Handlers for clients and peers, on vaults too."""

    def __init__(
        self,
        context: NodeContext,
        names: NameBook,
        is_habit: Callable[[NodeId], bool],
        forwarded: Callable[[], Collection[str]],
    ) -> None:
        """`is_habit()`: whether a node often goes and comes back. `forwarded()`: this node's addresses at a router."""
        self._is_habit, self._forwarded = is_habit, forwarded
        self._node, self._mesh, self._members = context.node, context.peers, context.members
        self._clock, self._names = context.clock, names

    @answers(ExamineCluster)
    async def _examine(self, exchange: Exchange, _: ExamineCluster) -> None:
        others = [each for each in self._members.layout.members if each.is_node and each.node != self._node]
        found = await asyncio.gather(*(self._examine_one(member.node) for member in others))
        habits = [
            msgspec.structs.replace(each, away_s=member.away_ms / 1000, often_away=self._is_habit(member.node))
            for each, member in zip(found, others, strict=True)
        ]
        await exchange.respond(ClusterExamined(habits))

    async def _examine_one(self, node: NodeId) -> MemberExamined:
        who, name = str(node), self._names.label(node)
        if why := self._mesh.why_down(node):
            return MemberExamined(who, name, error=self._names.in_text(why))
        if not self._names.knows(node):
            return MemberExamined(who, name)
        try:
            visited = await self._mesh.call(node, AskVisit(), timeout_s=ANSWER_S)
        except DfsError as error:
            return MemberExamined(who, name, error=self._names.in_text(str(error)))
        assert isinstance(visited, Visited)
        ahead_ms = visited.wall_ms - int(self._clock.wall() * 1000)
        forwarded = visited.address if visited.address in self._forwarded() else ""
        no_way_back = self._names.in_text(visited.error)
        return MemberExamined(who, name, "", no_way_back, ahead_ms, asked=True, forwarded=forwarded)

    @answers(AskVisit)
    async def _visit(self, exchange: Exchange, _: AskVisit) -> None:
        asking = exchange.link.peer
        assert asking is not None, "only members may ask"
        try:
            async with asyncio.timeout(DIAL_S):
                address, failure = await self._mesh.reach(asking)
        except TimeoutError:
            address, failure = "", f"no answer at {', '.join(self._mesh.addresses(asking))} within {DIAL_S:.0f} s"
        await exchange.respond(Visited(int(self._clock.wall() * 1000), failure, address))
