"""The rules that a running keeper applies under both locks: a node that is removed or connected gets no key."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from dfs_core.encoding.peer_messages import AskMembers
from dfs_core.errors import DfsError, NotAllowed
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext, NodeContext

STARTUP_S = 3.0  # until then, this node may not have connected to a running node, or have learned of a removal
_ASK_TIMEOUT_S = 5.0
_CATCHING_UP = "is catching up with the list of members"


def no_key_error() -> NotAllowed:
    error = NotAllowed("has no key for it: the node was removed, or this is an old copy of its data directory")
    error.is_removed = True
    return error


class MemberRules:
    """Judges a locked node by this node's member list and connections."""

    def __init__(self, context: NodeContext, members_applied: Callable[[], Awaitable[None]] | None) -> None:
        """`members_applied()` returns once the member list follows the catalog. It is None without a catalog."""
        self._context, self._members_applied = context, members_applied

    async def wait_for_startup(self) -> None:
        context = self._context
        await context.clock.sleep(max(0.0, context.started_at + STARTUP_S - context.clock.now()))

    async def catch_up(self) -> None:
        """On a full node, catch up with the log, and so also update the member list."""
        context = self._context
        if isinstance(context, FullContext) and self._members_applied is not None:
            if context.consensus.leader is not None:
                await context.consensus.catch_up()  # `remove` may just have returned on another node
            await self._members_applied()

    def check_absent(self, node: NodeId) -> None:
        """Raise NotAllowed if `node` is connected."""
        if node in self._context.peers.alive():
            raise NotAllowed("is still connected to it, so this may be a copy of its data directory")

    def check_caught_up(self) -> None:
        """Raise NotAllowed if a peer may know of a removal that this node does not."""
        if any(map(self._has_newer_member_list, self._context.peers.alive())):
            raise NotAllowed(_CATCHING_UP)

    async def check_with_peers(self, node: NodeId) -> None:
        """Raise NotAllowed if a peer with a newer member list knows that `node` was removed.

        Waiting for that list would not do: it comes only from a leader, and there may be none until `node` is unlocked.
        """
        peers, request = self._context.peers, AskMembers(self._context.members.revision)
        for peer in [each for each in peers.alive() if self._has_newer_member_list(each)]:
            try:
                known = await peers.call(peer, request, timeout_s=_ASK_TIMEOUT_S)
            except DfsError as error:
                raise NotAllowed(_CATCHING_UP) from error
            if any(each.node == node.digest and each.state == "removed" for each in known.members):
                raise no_key_error()

    def _has_newer_member_list(self, peer: NodeId) -> bool:
        link = self._context.peers.link(peer)
        return link is not None and link.hello.read_to > self._context.members.revision

    def is_removed(self, owner: bytes) -> bool:
        """Return whether `owner` was removed. An unknown node was not: this node may have lost its member list."""
        member = self._context.members.member(NodeId(owner))
        return member is not None and not member.listed

    def is_member(self, node: NodeId) -> bool:
        member = self._context.members.member(node)
        return member is not None and member.listed
