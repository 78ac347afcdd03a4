"""Links: one socket, TLS or local, with requests in both directions, one-way messages and byte streams.

Peers, operators and the control socket use the same class. The protocol is in `protocol`, trust in `mesh` and
`listener`, permissions in `exchange.Responder`, and the meaning of messages in the handlers.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dfs_core.clock import awake
from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.message import Failed, Message
from dfs_core.errors import (
    Cancelled,
    DfsError,
    LocalProtocolError,
    NotAdmitted,
    PeerTimeout,
    PeerUnreachable,
    from_wire,
)
from dfs_core.limits import CLIENT_REPLY_TIMEOUT_S, PING_INTERVAL_S, SEND_QUEUE_BYTES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.transport.exchange import Exchange, Handler, Responder, Signal
from dfs_core.transport.hello import CODECS as CODEC_NAMES
from dfs_core.transport.hello import Hello, HelloFacts
from dfs_core.transport.protocol import (
    LOCAL_TIMING,
    Connection,
    CreditReceived,
    Event,
    ExchangeOver,
    GoodbyeReceived,
    HelloReceived,
    InterimReceived,
    OneWayReceived,
    OpenExchange,
    ReplyReceived,
    RequestReceived,
    ResetReceived,
    StreamDrained,
    StreamMoved,
    Timing,
)
from dfs_core.transport.sockets import Wire, open_local, open_tls, start_tls

if TYPE_CHECKING:
    from dfs_core.transport.data_lanes import Lane

Notified = Callable[["Link", msgspec.Struct], None]
_log = logging.getLogger(__name__)
_NO_HELLO = "no HELLO in time"


class Link:
    """An open link. Created by `connect_local`, `connect_tls` or a listener.

    A DfsError from a handler is sent as Failed(code, text, facts); a handler that returns without a reply is answered
    with Done. At most REQUESTS_PER_LINK_MAX requests run at once in each direction; more wait.
    """

    def __init__(
        self,
        wire: Wire,
        hello: Hello,
        *,
        address: str,
        dialled: bool,
        peer: NodeId | None,
        role: str,
        handler: Handler | None,
        notified: Notified | None,
        timing: Timing | None = None,
        via: NodeId | None = None,
    ) -> None:
        """`greet` must follow. `hello` is this side's."""
        loop = asyncio.get_running_loop()
        self._timing = timing or Timing()
        self.wire = wire
        self.connection = Connection(
            hello, dialled=dialled, codecs=CODECS, now=loop.time(), timing=self._timing, judge=self._why_not
        )
        self.address = address  # "host:port" or the socket's path, for logs
        self.dialled = dialled  # by this side
        self.peer = peer  # None: a local client, a joining node, or the node of a control socket
        self.role = role  # of the other side: full | vault | operator | local | joiner | recovery | nobody
        self.name = str(peer) if peer is not None else address
        self.via = via  # the member that relays this link; None: it is direct
        self.closed = False
        self.lanes: set[Lane] = set()
        self.lanes_sent_bytes = self.lanes_received_bytes = 0
        self._notified = notified
        self._responder = Responder(self, handler)
        self._exchanges: dict[Exchange, None] = {}  # ordered, so that simulations are reproducible
        self._roomy = Signal()
        self._opened: asyncio.Future[Hello] = loop.create_future()
        self._ended: asyncio.Future[str] = loop.create_future()

    # -- properties

    @property
    def hello(self) -> Hello:
        """The other side's HELLO."""
        assert self.connection.hello is not None, "a link is handed out after its HELLO"
        return self.connection.hello

    @property
    def rtt_s(self) -> float | None:
        """The last measured round trip time."""
        return self.connection.deadlines.trips.last_s

    @property
    def slow_s(self) -> float:
        """What a slow round trip takes at present, as far as measured."""
        return self.connection.deadlines.slow_s

    @property
    def distance_s(self) -> float:
        """The shortest of the last round trips; 0.0 before the first."""
        return self.connection.deadlines.trips.shortest_s

    @property
    def heard_at(self) -> float:
        """The loop's time at which bytes last arrived."""
        return self.connection.deadlines.heard_at

    @property
    def sent_bytes(self) -> int:
        """Bytes sent over the link and its lanes, without the overhead of TLS."""
        return self.wire.sent_bytes + self.lanes_sent_bytes

    @property
    def received_bytes(self) -> int:
        """Bytes received over the link and its lanes, without the overhead of TLS."""
        return self.wire.received_bytes + self.lanes_received_bytes

    @property
    def ended(self) -> bool:
        """Whether no more requests can be sent: the link is closed or closing."""
        return self.closed or self.wire.reason is not None

    @property
    def idle(self) -> bool:
        """Whether no exchange is open and no lane is in use."""
        return not self._exchanges and not any(lane.busy for lane in self.lanes)

    # -- requests

    async def call(self, request: Message, *, timeout_s: float) -> Message:
        """Send a request and return its reply, of the type `request.reply`.

        PeerUnreachable: the link is lost. PeerTimeout: no answer in time. Other errors are the other side's. After a
        timeout or a cancellation, the other side's handler is cancelled.
        """
        try:
            async with awake(timeout_s):
                exchange = await self._ask(request, last=True)
                try:
                    return await exchange.replied()
                except asyncio.CancelledError:
                    await exchange.reset(Cancelled("the asker waits no longer"))
                    raise
        except TimeoutError:
            raise PeerTimeout(self.name, f"no answer within {timeout_s:g} s") from None

    async def open(self, request: Message, *, timeout_s: float, last: bool = False) -> Exchange:
        """Send a request and return its exchange, for streams and interim messages. `last`: nothing follows it.

        `timeout_s` limits only the wait for a free place on the link. Read the reply and the download to their end, or
        `reset` the exchange; `async with await link.open(...) as exchange:` does that.
        """
        try:
            async with awake(timeout_s):
                return await self._ask(request, last=last)
        except TimeoutError:
            raise PeerTimeout(self.name, f"too many requests have been waiting for {timeout_s:g} s") from None

    def notify(self, message: msgspec.Struct) -> bool:
        """Send a one-way message. False: the link is closed or too much is queued, and it was not sent."""
        if self.ended or self.connection.queued_bytes > SEND_QUEUE_BYTES_MAX // 2:
            return False
        self.connection.send_one_way(message)
        self.wire.pump()
        return True

    async def _ask(self, request: Message, *, last: bool) -> Exchange:
        while not self.connection.requests_free or self.connection.queued_bytes > SEND_QUEUE_BYTES_MAX:
            self._check_open()
            await self._roomy.wait()
        self._check_open()
        if self.connection.exchanges.exhausted:
            self.drop("its request ids are used up")
            self._check_open()
        exchange = Exchange(self, self.connection.send_request(request, last=last), request)
        self._exchanges[exchange] = None
        self.wire.pump()
        return exchange

    # -- closing

    async def close(self, reason: str = "") -> None:
        """Send a GOODBYE and close. Open exchanges of both sides raise PeerUnreachable.

        Waits for this side's handlers.
        """
        self.drop(reason or "closed")
        await asyncio.wait([self._ended])
        await self._responder.wait_idle()

    def drop(self, reason: str) -> None:
        """As `close`, without waiting."""
        self.wire.close(reason)
        self._lose(reason)

    async def wait_closed(self) -> str:
        """Wait until the link is closed. Returns the reason."""
        return await asyncio.shield(self._ended)

    # -- opening

    async def greet(
        self, transport: asyncio.Transport, *, timeout_s: float, judge: Callable[[Hello], str] = lambda hello: ""
    ) -> None:
        """Exchange HELLOs. `judge` returns why the other side's is refused. PeerUnreachable: refused, or no HELLO; the
        link is closed.
        """
        self._judge = judge
        self.wire.start(transport, self.connection, on_events=self._happened, on_closed=self._lose)
        try:
            async with awake(timeout_s):
                await self._opened
        except TimeoutError:
            self.drop(_NO_HELLO)
            said = f"it accepts the connection but does not answer (no HELLO within {timeout_s:g} s)"
            raise PeerUnreachable(self.name, said) from None
        except asyncio.CancelledError:
            self.drop("no longer wanted")
            raise

    def _why_not(self, hello: Hello) -> str:
        if self.peer is not None and hello.node != self.peer.digest:
            return "its HELLO names another node than its certificate"
        return self._judge(hello)

    # -- for exchanges

    def send_reply(self, exchange: OpenExchange, message: Message, *, last: bool) -> None:
        """Send a reply. If it cannot be encoded, send an error instead."""
        try:
            self.connection.send_reply(exchange, message, last=last)
        except LocalProtocolError as error:
            _log.error("%s: a reply could not be sent: %s", self.address, error)
            text = message.text if isinstance(message, Failed) else str(error)
            code = message.code if isinstance(message, Failed) else error.code
            self.connection.send_reply(exchange, Failed(code, text), last=True)
        self.wire.pump()

    async def room(self) -> None:
        """Wait until a message may be queued. PeerUnreachable: the link is closed."""
        while self.connection.queued_bytes > SEND_QUEUE_BYTES_MAX:
            self._check_open()
            await self._roomy.wait()
        self._check_open()

    async def in_time(self, waiting: Awaitable[None]) -> None:
        """Wait for progress of a stream. PeerTimeout: there is none for `Timing.stall_s`."""
        stall_s = self._timing.stall_s
        if stall_s is None:
            await waiting
            return
        try:
            async with awake(stall_s):
                await waiting
        except TimeoutError:
            raise PeerTimeout(self.name, f"its stream made no progress for {stall_s:g} s") from None

    def _check_open(self) -> None:
        if self.ended:
            raise PeerUnreachable(self.name, self.wire.reason or "the link is closed")

    # -- events

    def _happened(self, events: list[Event]) -> None:
        for event in events:
            if isinstance(event, StreamMoved):
                if event.exchange.owner is not None:
                    event.exchange.owner.may_read()
            elif isinstance(event, StreamDrained | CreditReceived):
                if event.exchange.owner is not None:
                    event.exchange.owner.may_write()
            elif isinstance(event, OneWayReceived):
                if self._notified is not None and self._responder.admits(event.message):
                    self._notified(self, event.message)
            elif isinstance(event, RequestReceived):
                exchange = self._responder.take(event.exchange, event.message)
                if exchange is not None:
                    self._exchanges[exchange] = None
            elif isinstance(event, HelloReceived):
                if self.connection.ours.purpose == "peer":
                    self.wire.send_urgently()
                if not self._opened.done():
                    self._opened.set_result(event.hello)
            elif isinstance(event, GoodbyeReceived):
                self.wire.close(f"it said goodbye: {event.reason}" if event.reason else "it said goodbye")
            elif event.exchange.owner is not None:
                self._exchange_event(event.exchange.owner, event)
        self._roomy.wake()

    def _exchange_event(
        self, exchange: Exchange, event: ReplyReceived | InterimReceived | ResetReceived | ExchangeOver
    ) -> None:
        if isinstance(event, ReplyReceived):
            exchange.heard(event.message)
        elif isinstance(event, InterimReceived):
            exchange.heard_interim(event.message, event.size)
        elif isinstance(event, ResetReceived):
            exchange.lost(self._reset_error(event.message))
            self._responder.cancel(exchange)
        else:
            self._exchanges.pop(exchange, None)
            if event.lost:
                exchange.lost(PeerUnreachable(self.name, self.wire.reason or "the link was lost"))
                self._responder.cancel(exchange)
            exchange.over()
            event.exchange.owner = None  # otherwise both would keep the request until the next full garbage collection

    def _reset_error(self, message: msgspec.Struct | None) -> DfsError:
        if isinstance(message, Failed):
            return from_wire(message.code, message.text, message.facts, node=self.name)
        return Cancelled("the other side gave up")

    def _lose(self, reason: str) -> None:
        if self.closed:
            return
        self.closed = True
        for exchange in list(self._exchanges):
            exchange.lost(PeerUnreachable(self.name, reason))
            self._responder.cancel(exchange)
        self._exchanges.clear()
        for lane in self.lanes:
            lane.end()
        self._roomy.wake()
        if not self._opened.done():
            self._opened.set_exception(PeerUnreachable(self.name, reason))
        self._ended.set_result(reason)


async def connect_local(
    path: Path | str,
    *,
    timeout_s: float = 5.0,
    silent_s: float = CLIENT_REPLY_TIMEOUT_S,
    codecs: tuple[str, ...] = CODEC_NAMES,
) -> Link:
    """Connect to a node's control socket. NodeNotRunning: nobody answers.

    The link is given up when the node has answered no ping for `silent_s`: its process may be stopped.
    """
    transport, wire = await open_local(path, timeout_s=timeout_s)
    hello = Hello.of(HelloFacts(), purpose="control", codecs=codecs)
    link = Link(
        wire,
        hello,
        address=str(path),
        dialled=True,
        peer=None,
        role="local",
        handler=None,
        notified=None,
        timing=msgspec.structs.replace(LOCAL_TIMING, ping_s=PING_INTERVAL_S, silent_s=silent_s),
    )
    await link.greet(transport, timeout_s=timeout_s)
    return link


async def connect_tls(
    host: str,
    port: int,
    *,
    context: ssl.SSLContext,
    expected: NodeId | None,
    hello: Hello,
    role: Callable[[NodeId], str | None] | None = None,
    handler: Handler | None = None,
    notified: Notified | None = None,
    judge: Callable[[NodeId, Hello], str] = lambda node, hello: "",
    timeout_s: float = 5.0,
    timing: Timing | None = None,
    through: tuple[NodeId, socket.socket] | None = None,
) -> Link:
    """Dial a node, compare its key with `expected`, and exchange HELLOs.

    `expected` None: any node whose certificate `context` accepts (a bootstrap address); `link.peer` is then its id.
    `role` returns the node's role, or None to refuse it; without `role` it is "full". `judge` returns why its HELLO is
    refused. `through`: a member that relays, and a connection through it, which replaces `host` and `port`.
    PeerUnreachable: no connection, another key, or another cluster. NotAdmitted: it does not know this node.
    """
    from dfs_core.transport.tls import node_of  # imported here, since clients of a control socket need no cryptography

    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    if through is not None:
        address = f"relay {through[0].short}"
    name = address if expected is None else str(expected)
    if through is None:
        transport, wire = await open_tls(host, port, context=context, name=name, timeout_s=timeout_s)
    else:
        transport, wire = await start_tls(through[1], context=context, name=name, timeout_s=timeout_s)
    peer = node_of(transport)
    found = None if peer is None else ("full" if role is None else role(peer))
    if peer is None or found is None or (expected is not None and peer != expected):
        wire.abort("another node answers there")
        transport.abort()
        raise PeerUnreachable(name, f"another node answers there: {peer.short if peer else 'without a key'}")
    link = Link(
        wire,
        hello,
        address=address,
        dialled=True,
        peer=peer,
        role=found,
        handler=handler,
        notified=notified,
        timing=timing,
        via=None if through is None else through[0],
    )
    try:
        await link.greet(transport, timeout_s=timeout_s, judge=lambda theirs: judge(peer, theirs))
    except PeerUnreachable as error:
        if wire.received_bytes or wire.reason == _NO_HELLO:
            raise  # otherwise: in TLS 1.3 the dialler's handshake ends before the listener has checked its certificate
        reason = f"it ended the link after the handshake; it may not know this node as a member yet ({error.reason})"
        raise NotAdmitted(name, reason) from error
    return link
