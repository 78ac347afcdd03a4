"""Let the leader answer requests to list and delete files while this node's catalog waits for disk space.

Such a node cannot apply its own commands, and does not know the newest files. Its user must still be able to delete
them, because that is how the node gets space again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from dfs_core.encoding.admin_messages import FindAccess, FindLock, ForgetVersion, MarkKeyRemoved
from dfs_core.encoding.batch_lookup_messages import FindFiles
from dfs_core.encoding.codec import MsgpackCodec
from dfs_core.encoding.control_messages import (
    CollectNow,
    CopyKey,
    FindKeys,
    GetHistory,
    ListKeys,
    ListLevel,
    ListNewest,
    RemoveKeys,
    StatKey,
)
from dfs_core.encoding.folder_move_messages import CopyKeys, KeysCopied
from dfs_core.encoding.md5_messages import GetMd5
from dfs_core.encoding.message_base import Message, RequestFor
from dfs_core.encoding.space_messages import AnswerForClient, FreeSpace, MeasureSpace
from dfs_core.encoding.trash_messages import ListDeleted, PlanRemoval
from dfs_core.errors import NotAllowed
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.request_author import author_of
from dfs_core.transport.exchange import Exchange

FORWARDED = (
    ListKeys,
    ListLevel,
    FindKeys,
    GetHistory,
    ListNewest,
    ListDeleted,
    StatKey,
    FindFiles,
    FindAccess,
    FindLock,
    GetMd5,
    PlanRemoval,
    RemoveKeys,
    CopyKey,
    MarkKeyRemoved,
    ForgetVersion,
    MeasureSpace,
    FreeSpace,
    CollectNow,
)
TIMEOUT_S = 3600.0  # the client's own timeout ends the request earlier


class Forwarding:
    """Sends the requests of this node's clients to the leader, and unpacks those that other full nodes have sent."""

    def __init__(self, context: FullContext, is_stalled: Callable[[], bool]) -> None:
        """`is_stalled()` returns whether this node cannot follow the log for lack of disk space."""
        self._context, self._is_stalled = context, is_stalled

    async def forward(self, exchange: Exchange) -> bool:
        """Respond with the leader's answer and return True, or return False if this node must handle the request."""
        consensus, peers, request = self._context.consensus, self._context.peers, exchange.request
        if isinstance(request, CopyKeys) and self._is_stalled():  # the client sends each alone
            await exchange.respond(KeysCopied([None] * len(request.copies)))
            return True
        if not isinstance(request, FORWARDED) or not self._is_stalled() or not self._may_do_everything(exchange):
            return False
        if (leader := consensus.leader) is None or consensus.leads or not peers.supports(leader, type(request)):
            return False
        # It declares no reply, because it gets that of the request inside it.
        packed = cast("RequestFor[Message]", AnswerForClient(_CODEC.encode(request), author_of(exchange)))
        await exchange.respond(await peers.call(leader, packed, timeout_s=TIMEOUT_S))
        return True

    def _may_do_everything(self, exchange: Exchange) -> bool:
        """Return whether the sender is a client without limits, which an outdated catalog could not enforce."""
        link = exchange.link
        member = self._context.members.member(link.peer) if link.peer else None
        return link.role == "local" or (link.role == "operator" and member is not None and member.can == "manage")


def unpacked(forwarded: AnswerForClient) -> Message:
    """Return the client's request. Raises NotAllowed if it is not of a kind that nodes forward."""
    request = _CODEC.decode(forwarded.request)
    if not isinstance(request, FORWARDED):
        raise NotAllowed(f"{type(request).__name__} requests cannot be forwarded")
    return request


_CODEC = MsgpackCodec()
