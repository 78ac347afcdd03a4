"""Relays: members that cannot reach each other talk through one that both reach (docs/protocol.md, "Relays").

Home routers let nobody in, so two nodes behind such routers can only dial out. Each of them has a link to a third
member, which passes bytes between two exchanges. Inside, the two nodes use TLS as on a connection of their own: the
third one sees only sealed records, and how many there are.

A member relays for other members only, and only over links of its own, so relays form no chains. Each stream has a
small window, and the number of relays is limited, so a slow node costs little memory.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any

from dfs_core.encoding.message import Done
from dfs_core.encoding.peer_messages import Relay
from dfs_core.errors import Cancelled, DfsError, NotAllowed, PeerUnreachable
from dfs_core.limits import HELLO_TIMEOUT_S, KIB, RELAY_WINDOW_BYTES, RELAYS_MAX, RELAYS_PER_MEMBER
from dfs_core.model.ids import NodeId
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.link import Link

_PROTOCOL = 6  # the first version with relays
_BLOCK_BYTES = 64 * KIB
_BUFFER_BYTES = 32 * KIB  # of the system, on each side of a relayed connection: a heartbeat waits for what is in it
_log = logging.getLogger(__name__)


def relays(link: Link) -> bool:
    """Whether the node at the other end of this link can relay, or be reached through a relay."""
    return link.via is None and not link.ended and link.hello.protocol_max >= _PROTOCOL


async def open_way(link: Link, node: NodeId) -> Exchange:
    """Have the other end of `link` pass bytes to `node` and back: the two streams of the returned exchange.

    PeerUnreachable: it does not reach `node` either. NotAllowed: it relays for too many. PeerTimeout.
    """
    exchange = await link.open(Relay(node.digest), timeout_s=HELLO_TIMEOUT_S)
    exchange.narrow(RELAY_WINDOW_BYTES)
    try:
        await exchange.reply(timeout_s=HELLO_TIMEOUT_S)
    except BaseException:
        await exchange.reset(Cancelled("no longer wanted"))
        raise
    return exchange


class RelayServer:
    """Answers requests for relays: passes bytes on, or accepts them for this node."""

    def __init__(
        self,
        handler: Handler,
        here: NodeId,
        link_to: Callable[[NodeId], Link | None],
        accept: Callable[[Exchange], Coroutine[Any, Any, None]],
    ) -> None:
        """`handler` answers all other requests. `accept(exchange)` serves a node that has reached this one through a
        relay, until it has gone.
        """
        self._handler, self._here, self._link_to, self._accept = handler, here, link_to, accept
        self._relayed: Counter[NodeId | None] = Counter()  # for whom

    async def handle(self, exchange: Exchange) -> None:
        """Answer a request from a link."""
        request = exchange.request
        if not isinstance(request, Relay):
            await self._handler(exchange)
        elif request.node == self._here.digest:
            exchange.narrow(RELAY_WINDOW_BYTES)
            await self._accept(exchange)
        else:
            await self._pass_on(exchange, NodeId(request.node))

    async def _pass_on(self, exchange: Exchange, node: NodeId) -> None:
        asker, link = exchange.link.peer, self._link_to(node)
        if link is None or not relays(link):
            raise PeerUnreachable(str(node), "this node has no link of its own to it, or it knows no relays")
        if self._relayed.total() >= RELAYS_MAX or self._relayed[asker] >= RELAYS_PER_MEMBER:
            raise NotAllowed("there are too many relays")
        self._relayed[asker] += 1
        try:
            async with await open_way(link, node) as onward:
                exchange.narrow(RELAY_WINDOW_BYTES)
                await exchange.respond(Done())
                await both(_copy(exchange, onward), _copy(onward, exchange))
        finally:
            self._relayed[asker] -= 1


async def _copy(source: Exchange, target: Exchange) -> None:
    while data := await source.read(_BLOCK_BYTES):
        await target.send(data)
    await target.finish()


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Two connected sockets: one for `join_socket`, the other one for whoever wants a connection."""
    near, far = socket.socketpair()
    for each in (near, far):
        each.setblocking(False)
        each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
    return near, far


async def join_socket(exchange: Exchange, near: socket.socket, *, asked: bool) -> None:
    """Pass bytes between the streams of `exchange` and a socket until they end, and close the socket.

    `asked`: this side has answered the request.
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
        await (both(arriving(), leaving()) if asked else both(leaving(), arriving()))
    except (DfsError, OSError) as error:
        _log.debug("%s: a relayed connection has ended: %s", exchange.link.name, error)
    finally:
        near.close()


async def both(there: Coroutine[Any, Any, None], back: Coroutine[Any, Any, None]) -> None:
    """Run both directions: from the side that sent the request, and from the one that answered it.

    The exchange ends with the second one: nothing more arrives in the first. If one fails, the other ends, too.
    """
    loop = asyncio.get_running_loop()
    sending, answering = loop.create_task(there), loop.create_task(back)
    try:
        done, _ = await asyncio.wait((sending, answering), return_when=asyncio.FIRST_COMPLETED)
        if sending in done:
            await sending  # raises its error
        await answering
    finally:
        for task in (sending, answering):
            task.cancel()
        await asyncio.gather(sending, answering, return_exceptions=True)
