"""Handlers for the requests that disconnect, ban and unban a peer."""

from __future__ import annotations

from collections.abc import Iterator

from dfs_core.encoding.admin_messages import AllowPeer, BanPeer, DisconnectPeer
from dfs_core.errors import InvalidInput, NotFound, Refused
from dfs_core.limits import BAN_S_MAX
from dfs_core.model.ids import NodeId
from dfs_core.problems.problem import Problem
from dfs_core.problems.wordings import banned_peer
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange

BAN_S_MIN = 1.0


class PeerBansApi:
    """Handles clients' requests to disconnect, ban and unban a peer of this node, on full nodes and on vaults.

    A ban applies only to this node and is kept in memory. It ends when it expires, with `dfs-core peers allow`, or when
    the process exits. docs/internals/decisions/0063 gives the reasons.
    """

    def __init__(self, context: NodeContext) -> None:
        self._mesh, self._members, self._node = context.peers, context.members, context.node
        self._events, self._consensus = context.events, context.consensus if isinstance(context, FullContext) else None

    @answers(DisconnectPeer)
    async def _disconnect(self, exchange: Exchange, request: DisconnectPeer) -> None:
        node = self._peer(request.node)
        if self._mesh.link(node) is None:
            raise NotFound(f"there is no connection to {node.short}: {self._mesh.why_down(node)}")
        self._mesh.disconnect(node, "disconnected on request; reconnecting")
        self._events.record("info", f"the connection to {node.short} was closed on request")

    @answers(BanPeer)
    async def _ban(self, exchange: Exchange, request: BanPeer) -> None:
        node = self._peer(request.node)
        if not BAN_S_MIN <= request.for_s <= BAN_S_MAX:  # also refuses NaN
            raise InvalidInput(
                f"a ban can last {BAN_S_MIN:g} to {BAN_S_MAX:g} s (a day), not {request.for_s:g} s; to exclude a node"
                " permanently, use 'dfs-core remove'"
            )
        self._check_majority(node)
        if request.dry_run:
            return
        self._mesh.ban(node, request.for_s)
        self._events.record("warning", f"{node.short} is banned on this node for {request.for_s:g} s, on request")

    @answers(AllowPeer)
    async def _allow(self, exchange: Exchange, request: AllowPeer) -> None:
        node = self._peer(request.node)
        if not self._mesh.status(node).banned_s:
            raise NotFound(f"{node.short} is not banned on this node")
        self._mesh.ban(node, 0.0)
        self._events.record("info", f"the ban of {node.short} on this node was lifted on request")

    def problems(self) -> Iterator[Problem]:
        for node, left_s in self._mesh.bans().items():
            yield banned_peer(node.short, left_s)

    def _peer(self, text: str) -> NodeId:
        node = NodeId.parse(text)
        if node == self._node:
            raise InvalidInput("a node has no connection to itself: specify one of its peers")
        member = self._members.member(node)
        if member is None or not member.listed or member.role == "operator":
            raise NotFound(f"{node.short} is not a node of this cluster; 'dfs-core peers' lists them")
        return node

    def _voters(self) -> frozenset[NodeId]:
        """Return the Raft voters. A vault does not follow the log, so it assumes that all full nodes vote."""
        if self._consensus is not None:
            return frozenset(NodeId(voter) for voter in self._consensus.configuration.voters)
        return frozenset(m.node for m in self._members.layout.members if m.listed and m.role == "full")

    def _check_majority(self, node: NodeId) -> None:
        """Raise Refused if this node could not reach a majority of the voters after banning `node`."""
        voters = self._voters()
        reachable = {peer for peer in self._mesh.alive() if not self._mesh.status(peer).banned_s} - {node} | {
            self._node
        }
        left, needed = len(reachable & voters), len(voters) // 2 + 1
        if node in voters and left < needed:
            raise Refused(
                "majority",
                f"cannot ban {node.short}: this node would reach only {left} of {len(voters)} voters and needs "
                f"{needed}; start the offline voters first",
            )
