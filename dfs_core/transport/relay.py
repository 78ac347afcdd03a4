"""Relays: two members that cannot reach each other connect through a third (docs/internals/protocol.md, "Relays").

Home routers block incoming connections, so two nodes behind such routers can only dial out. Each of them has a link to
a third member, which forwards bytes between two exchanges to form a tunnel. Inside the tunnel the two nodes use TLS as
on a direct connection, so the relay sees only encrypted records and their number.

A member relays only for other members, and only over its own direct links, so relays never form chains. Each stream has
a small window and the number of tunnels is limited, so a slow node costs little memory.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any

from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import Relay
from dfs_core.errors import Cancelled, DfsError, NotAllowed, PeerUnreachable
from dfs_core.limits import HELLO_TIMEOUT_S, KIB, RELAY_WINDOW_BYTES, RELAYS_MAX, RELAYS_PER_MEMBER
from dfs_core.model.ids import NodeId
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.link import Link

_BLOCK_BYTES = 64 * KIB
_BUFFER_BYTES = 32 * KIB  # kernel buffer at each end of a tunnel; small, since a heartbeat queues behind it
_log = logging.getLogger(__name__)


def is_direct(link: Link) -> bool:
    """Return whether `link` is open and not relayed, so that it may carry tunnels."""
    return link.via is None and not link.ended


async def open_tunnel(link: Link, node: NodeId) -> Exchange:
    """Open a tunnel to `node` through the peer of `link`. The streams of the returned exchange carry the bytes.

    Raises PeerUnreachable if the peer cannot reach `node` either, NotAllowed if it already relays too many connections,
    and PeerTimeout if it does not reply in time.
    """
    exchange = await link.open(Relay(node.digest), timeout_s=HELLO_TIMEOUT_S)
    exchange.limit_window(RELAY_WINDOW_BYTES)
    try:
        await exchange.reply(timeout_s=HELLO_TIMEOUT_S)
    except BaseException:
        await exchange.reset(Cancelled("the request was cancelled"))
        raise
    return exchange


class RelayServer:
    """Handles `Relay` requests: forwards the tunnel to its target node, or accepts it if this node is the target."""

    def __init__(
        self,
        handler: Handler,
        here: NodeId,
        link_to: Callable[[NodeId], Link | None],
        accept: Callable[[Exchange], Coroutine[Any, Any, None]],
    ) -> None:
        """Requests other than `Relay` are passed on to `handler`. `link_to` looks up this node's link to a member.

        `accept(exchange)` serves a tunnel that ends at this node, and returns when it closes.
        """
        self._handler, self._here, self._link_to, self._accept = handler, here, link_to, accept
        self._relayed: Counter[NodeId | None] = Counter()  # open tunnels by requesting member

    async def handle(self, exchange: Exchange) -> None:
        """Handle a request from a link: serve it if it is `Relay`, otherwise pass it to the handler."""
        request = exchange.request
        if not isinstance(request, Relay):
            await self._handler(exchange)
        elif request.node == self._here.digest:
            exchange.limit_window(RELAY_WINDOW_BYTES)
            await self._accept(exchange)
        else:
            await self._forward(exchange, NodeId(request.node))

    async def _forward(self, exchange: Exchange, node: NodeId) -> None:
        requester, link = exchange.link.peer, self._link_to(node)
        if link is None or not is_direct(link):
            raise PeerUnreachable(str(node), "the relay has no direct connection to this peer")
        if self._relayed.total() >= RELAYS_MAX or self._relayed[requester] >= RELAYS_PER_MEMBER:
            raise NotAllowed("cannot relay another connection: too many relayed connections are open")
        self._relayed[requester] += 1
        try:
            async with await open_tunnel(link, node) as onward:
                exchange.limit_window(RELAY_WINDOW_BYTES)
                await exchange.respond(Done())
                await run_both_directions(_copy(exchange, onward), _copy(onward, exchange))
        finally:
            self._relayed[requester] -= 1


async def _copy(source: Exchange, target: Exchange) -> None:
    while data := await source.read(_BLOCK_BYTES):
        await target.send(data)
    await target.finish()


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets: the first for `bridge_socket`, the second for the user of the tunnel."""
    near, far = socket.socketpair()
    for each in (near, far):
        each.setblocking(False)
        each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
    return near, far


async def bridge_socket(exchange: Exchange, near: socket.socket, *, is_responder: bool) -> None:
    """Copy bytes in both directions between the streams of `exchange` and a socket until they end, then close it.

    `is_responder` is true if this side received the exchange's request.
    """
    loop = asyncio.get_running_loop()

    async def arriving() -> None:
        while data := await exchange.read(_BLOCK_BYTES):
            await loop.sock_sendall(near, data)
        near.shutdown(socket.SHUT_WR)

    async def leaving() -> None:
        while data := await loop.sock_recv(near, _BLOCK_BYTES):
            await exchange.send(data)
        await exchange.finish()

    try:
        await (
            run_both_directions(arriving(), leaving()) if is_responder else run_both_directions(leaving(), arriving())
        )
    except (DfsError, OSError) as error:
        _log.debug("%s: a relayed connection has ended: %s", exchange.link.name, error)
    finally:
        near.close()


async def run_both_directions(forward: Coroutine[Any, Any, None], back: Coroutine[Any, Any, None]) -> None:
    """Run the two copy loops of a tunnel concurrently: `forward` from the requester, `back` from the responder.

    This returns when `back` finishes, since that ends the exchange and nothing more can arrive for `forward`. If either
    fails, the other is cancelled.
    """
    loop = asyncio.get_running_loop()
    sending, answering = loop.create_task(forward), loop.create_task(back)
    try:
        done, _ = await asyncio.wait((sending, answering), return_when=asyncio.FIRST_COMPLETED)
        if sending in done:
            await sending  # raises its error
        await answering
    finally:
        for task in (sending, answering):
            task.cancel()
        await asyncio.gather(sending, answering, return_exceptions=True)
