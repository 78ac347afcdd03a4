"""Deliver a text to a receiver from any full node, because one node's way to it may be broken while another's works."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from dfs_core.encoding.alert_messages import DeliverAlert, DeliveryEnded, Receiver
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts import delivery
from dfs_core.server.alerts.receivers import MAIL, Receivers
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange

Send = Callable[..., Awaitable[str]]  # like `delivery.send`

ANSWER_MARGIN_S = 10.0  # beyond the timeout of the delivery itself


def couriers(context: FullContext) -> set[NodeId]:
    """Return this node and the reachable full nodes."""
    full = (node for node in context.peers.alive() if context.members.layout.has_role(node, "full"))
    return {context.node, *full}


class Courier:
    """Send from this node, or have another one send."""

    def __init__(
        self, context: FullContext, receivers: Receivers, send: Send | None, is_waking: Callable[[], bool]
    ) -> None:
        """`is_waking()` returns whether this machine has just slept."""
        self._context = context
        self._receivers = receivers
        self._send = send
        self._is_waking = is_waking
        self._last_route: dict[str, NodeId] = {}  # by the receiver's id

    def routes(self, receiver: Receiver) -> list[NodeId]:
        """Return the nodes that could deliver to `receiver` now, first the one that did so last, then this one."""
        nodes = couriers(self._context)
        if receiver.kind == MAIL:
            nodes &= self._receivers.machines(receiver)
        last = self._last_route.get(receiver.id)
        return sorted(nodes, key=lambda node: (node != last, node != self._context.node, node))

    async def deliver(self, node: NodeId, receiver: Receiver, text: str, *, is_good: bool) -> str:
        """Have `node` send `text`. Return an error message, or "" on success."""
        if node == self._context.node:
            error = await self._send_here(receiver, text, is_good)
        else:
            error = await self._send_there(node, DeliverAlert(receiver.id, text, is_good))
        if not error:
            self._last_route[receiver.id] = node
        return error

    async def _send_there(self, node: NodeId, request: DeliverAlert) -> str:
        try:
            answer = await self._context.peers.call(node, request, timeout_s=delivery.TIMEOUT_S + ANSWER_MARGIN_S)
        except DfsError as error:
            return error.problem
        return answer.error

    async def _send_here(self, receiver: Receiver, text: str, is_good: bool) -> str:
        address = self._receivers.address(receiver)
        if not address:
            return "the receiver's command is missing on this node: remove the receiver and add it again"
        send = self._send or delivery.send
        try:
            return await send(receiver.kind, address, text, is_good=is_good, cluster=str(self._context.cluster))
        except OSError as error:
            return error.strerror or type(error).__name__

    @answers(DeliverAlert)
    async def _deliver(self, exchange: Exchange, request: DeliverAlert) -> None:
        if self._is_waking():  # the request may have waited for hours, and its text be false by now
            await exchange.respond(DeliveryEnded("its machine has just woken from sleep"))
            return
        receiver = self._receivers.find(request.id)
        error = await self._send_here(receiver, request.text[: delivery.TEXT_BYTES_MAX], request.is_good)
        await exchange.respond(DeliveryEnded(error))
