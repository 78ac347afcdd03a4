"""Test the connectivity between this node and all others, for `dfs-core doctor`.

Two nodes need only one connection, so a closed port can go unnoticed for as long as its node dials out. In this test,
every other node opens a new connection to the addresses that this node has announced, and reports its wall clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

import msgspec

from dfs_core.encoding.admin_messages import ClusterExamined, ExamineCluster, MemberExamined
from dfs_core.encoding.peer_messages import AskVisit, Visited
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.transport.exchange import Exchange

DIAL_TIMEOUT_S = 6.0
RESPONSE_TIMEOUT_S = 8.0


class ConnectivityApi:
    """Handle a client's request for a connectivity test, and a peer's request that this node connect back to it.

    Vaults serve both requests too.
    """

    def __init__(
        self,
        context: NodeContext,
        names: NameRegistry,
        is_often_offline: Callable[[NodeId], bool],
        forwarded: Callable[[], Collection[str]],
    ) -> None:
        """`is_often_offline(node)` returns whether that node regularly goes offline and comes back.

        `forwarded()` returns the external addresses that a router forwards to this node.
        """
        self._is_often_offline, self._forwarded = is_often_offline, forwarded
        self._node, self._mesh, self._members = context.node, context.peers, context.members
        self._clock, self._names = context.clock, names

    @answers(ExamineCluster)
    async def _examine(self, exchange: Exchange, _: ExamineCluster) -> None:
        others = [each for each in self._members.layout.members if each.is_node and each.node != self._node]
        found = await asyncio.gather(*(self._examine_one(member.node) for member in others))
        members = [
            msgspec.structs.replace(each, away_s=member.away_ms / 1000, often_away=self._is_often_offline(member.node))
            for each, member in zip(found, others, strict=True)
        ]
        await exchange.respond(ClusterExamined(members))

    async def _examine_one(self, node: NodeId) -> MemberExamined:
        who, name = str(node), self._names.label(node)
        if why := self._mesh.why_down(node):
            return MemberExamined(who, name, error=self._names.in_text(why))
        try:
            visited = await self._mesh.call(node, AskVisit(), timeout_s=RESPONSE_TIMEOUT_S)
        except DfsError as error:
            return MemberExamined(who, name, error=self._names.in_text(str(error)))
        ahead_ms = visited.wall_ms - int(self._clock.wall() * 1000)
        forwarded = visited.address if visited.address in self._forwarded() else ""
        dial_back_error = self._names.in_text(visited.error)
        return MemberExamined(who, name, "", dial_back_error, ahead_ms, asked=True, forwarded=forwarded)

    @answers(AskVisit)
    async def _dial_back(self, exchange: Exchange, _: AskVisit) -> None:
        requester = exchange.link.peer
        assert requester is not None, "only members send this request"
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_S):
                address, failure = await self._mesh.reach(requester)
        except TimeoutError:
            address, failure = (
                "",
                f"no response at {', '.join(self._mesh.addresses(requester))} within {DIAL_TIMEOUT_S:.0f} s",
            )
        await exchange.respond(Visited(int(self._clock.wall() * 1000), failure, address))
