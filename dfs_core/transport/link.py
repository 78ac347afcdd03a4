"""Links: TLS or Unix socket connections that multiplex requests in both directions, one-way messages and streams.

Peers, operators and the control socket all use the same class. The wire protocol is in `link_state_machine`,
authentication in `mesh` and `listener`, authorization in `exchange.Responder`, and the meaning of messages in the
handlers.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, cast

import msgspec

from dfs_core.clock import awake_timeout
from dfs_core.encoding.message_base import Failed, Message, Reply, RequestFor, is_understood, protocol_of
from dfs_core.errors import (
    Cancelled,
    DfsError,
    LocalProtocolError,
    NoCommonProtocol,
    NotAdmitted,
    PeerTimeout,
    PeerTooOld,
    PeerUnreachable,
    from_wire,
)
from dfs_core.limits import (
    CLIENT_REPLY_TIMEOUT_S,
    LOCAL_CREDIT_BYTES,
    LOCAL_FRAME_BYTES_MAX,
    PING_INTERVAL_S,
    SEND_QUEUE_BYTES_MAX,
)
from dfs_core.model.ids import NodeId
from dfs_core.problems.text_parsers import GOODBYE
from dfs_core.problems.too_old import THIS_MACHINE, too_old
from dfs_core.transport.exchange import Exchange, Handler, Responder, Signal, failure
from dfs_core.transport.hello import CODECS, Hello, HelloFields
from dfs_core.transport.link_state_machine import (
    LOCAL_TIMING,
    CreditReceived,
    Event,
    ExchangeOver,
    GoodbyeReceived,
    HelloReceived,
    InterimReceived,
    LinkStateMachine,
    OneWayReceived,
    OpenExchange,
    ReplyReceived,
    RequestReceived,
    ResetReceived,
    StreamDrained,
    StreamReadable,
    Timing,
    hello_missed,
)
from dfs_core.transport.sockets import Wire, open_local, open_tls, start_tls
from dfs_core.util.shield import shield

if TYPE_CHECKING:
    from dfs_core.transport.data_lanes import Lane

Notified = Callable[["Link", msgspec.Struct], None]
_log = logging.getLogger(__name__)
_NO_HELLO = "no HELLO in time"
_SILENT = "it accepts the connection but does not answer (no HELLO within {:g} s)"


class Link:
    """An open, multiplexed connection to a node or client. Created by `connect_local`, `connect_tls` or a listener.

    A DfsError raised by a handler is sent to the requester as a `Failed` reply. If a handler returns without replying,
    `Done` is sent. At most REQUESTS_PER_LINK_MAX requests run concurrently in each direction; further ones wait.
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
        peer_name: str = "",
    ) -> None:
        """Set up the link; the caller must call `greet` next.

        `hello` is this side's HELLO. `handler` handles incoming requests, and `notified` receives one-way messages.
        A listener passes the `peer_name` of a member.
        """
        loop = asyncio.get_running_loop()
        self._timing = timing or Timing()
        self.wire = wire
        self.connection = LinkStateMachine(
            hello,
            dialled=dialled,
            now=loop.time(),
            timing=self._timing,
            judge=self._check_hello,
            on_ping=self._queue_waiting,
            peer_name=peer_name,
        )
        self._peer_name = peer_name
        self.address = address  # "host:port" or the socket's path, for logs
        self.dialled = dialled  # whether this side dialled
        self.peer = peer  # None for a local client, a joining node, or the node behind a control socket
        self.role = role  # of the other side: full | vault | operator | local | joiner | recovery | nobody
        self.name = str(peer) if peer is not None else address
        self.via = via  # the member that relays this link; None if it is direct
        self.closed = False
        self.lanes: set[Lane] = set()
        self.sending_batch = asyncio.Lock()  # held by a client while it sends a large batch of files
        self.lanes_sent_bytes = self.lanes_received_bytes = 0
        self._notified = notified
        self._responder = Responder(self, handler)
        self._exchanges: dict[Exchange, None] = {}  # ordered, so that simulations are reproducible
        self._may_send = Signal()
        self._waiting: list[msgspec.Struct] = []  # one-way messages that wait to share a packet
        self._waiting_timer: asyncio.TimerHandle | None = None
        self._waiting_until = 0.0
        self._opened: asyncio.Future[Hello] = loop.create_future()
        self._ended: asyncio.Future[str] = loop.create_future()

    # -- properties

    @property
    def hello(self) -> Hello:
        """The other side's HELLO."""
        assert self.connection.hello is not None, "internal error: a link was used before its handshake"
        return self.connection.hello

    @property
    def rtt_s(self) -> float | None:
        """The last measured round trip time."""
        return self.connection.deadlines.trips.last_s

    @property
    def slow_s(self) -> float:
        """A pessimistic estimate of the round trip time, in seconds: the usual time plus its variation."""
        return self.connection.deadlines.slow_s

    @property
    def distance_s(self) -> float:
        """The shortest recent round trip time, or 0.0 before the first measurement."""
        return self.connection.deadlines.trips.shortest_s

    @property
    def heard_at(self) -> float:
        """The event loop time at which bytes were last received."""
        return self.connection.deadlines.received_at

    @property
    def sent_bytes(self) -> int:
        """Bytes sent to the peer, including those on data connections (lanes), without the overhead of TLS."""
        return self.wire.sent_bytes + self.lanes_sent_bytes

    @property
    def received_bytes(self) -> int:
        """Bytes received from the peer, including those on data connections (lanes), without the overhead of TLS."""
        return self.wire.received_bytes + self.lanes_received_bytes

    @property
    def ended(self) -> bool:
        """Whether the link is closed or closing, so that no more requests can be sent."""
        return self.closed or self.wire.reason is not None

    @property
    def idle(self) -> bool:
        """Whether no request is in progress, either on the link itself or on one of its data connections (lanes)."""
        return not self._exchanges and not any(lane.busy for lane in self.lanes)

    def supports(self, kind: type[msgspec.Struct], field: str = "") -> bool:
        """Return whether the peer's release knows this message class, or this one of its `field_protocols`."""
        return self.hello.protocol_max >= protocol_of(kind, field)

    # -- requests

    async def call(self, request: RequestFor[Reply], *, timeout_s: float) -> Reply:
        """Send a request and return its reply, of the type `request.reply`.

        Raises PeerUnreachable if the link is lost, PeerTimeout if no reply arrives in time, or the error that the
        peer's handler raised. After a timeout or a cancellation, the peer's handler is cancelled. Raises PeerTooOld,
        without sending, if the peer's release does not know the request.
        """
        try:
            async with awake_timeout(timeout_s):
                exchange = await self._send_request(request, last=True)
                try:
                    return await exchange.wait_reply()
                except asyncio.CancelledError:
                    await exchange.reset(
                        Cancelled("the request was cancelled: its sender stopped waiting for the reply")
                    )
                    raise
        except TimeoutError:
            raise PeerTimeout(self.name, f"no answer within {timeout_s:g} s") from None

    async def open(self, request: RequestFor[Reply], *, timeout_s: float, last: bool = False) -> Exchange[Reply]:
        """Send a request and return its exchange, for use with streams and interim messages.

        Set `last` if no data will follow the request. `timeout_s` limits only the wait for a free request slot on the
        link. The caller must either read the reply and the incoming stream to their end, or `reset` the exchange;
        `async with await link.open(...) as exchange:` takes care of that.
        """
        try:
            async with awake_timeout(timeout_s):
                return await self._send_request(request, last=last)
        except TimeoutError:
            raise PeerTimeout(
                self.name, f"the connection is busy: the request could not be sent within {timeout_s:g} s"
            ) from None

    def notify(self, message: msgspec.Struct, *, within_s: float = 0.0) -> bool:
        """Send a one-way message. With `within_s`, it waits at most that long to share a packet, also with a ping.

        Returns False, without sending, if the link is closed, its send queue is full, or the peer's release does not
        know the message.
        """
        if self.ended or self.connection.queued_bytes > SEND_QUEUE_BYTES_MAX // 2:
            return False
        if not is_understood(message, self.hello.protocol_max):
            return False
        self._waiting.append(message)
        if not within_s:
            self._send_waiting()
        else:
            self._send_waiting_within(within_s)
        return True

    def _send_waiting_within(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + seconds
        if self._waiting_timer is not None:
            if self._waiting_until <= due:
                return
            self._waiting_timer.cancel()
        self._waiting_until = due
        self._waiting_timer = loop.call_at(due, self._send_waiting)

    def _send_waiting(self) -> None:
        self._queue_waiting()
        if not self.ended:
            self.connection.ping_early(asyncio.get_running_loop().time())
            self.wire.pump()

    def _queue_waiting(self) -> None:
        messages, self._waiting = self._waiting, []
        if self._waiting_timer is not None:
            self._waiting_timer.cancel()
            self._waiting_timer = None
        if not self.ended:
            for message in messages:
                with suppress(PeerTooOld):  # as in `notify`, such a message is dropped
                    self.connection.send_one_way(message)

    async def _send_request(self, request: RequestFor[Reply], *, last: bool) -> Exchange[Reply]:
        while not self.connection.requests_free or self.connection.queued_bytes > SEND_QUEUE_BYTES_MAX:
            self._check_open()
            await self._may_send.wait()
        self._check_open()
        if self.connection.exchanges.exhausted:
            self.drop("the connection has run out of request ids and must be reopened")
            self._check_open()
        message = cast("Message", request)
        exchange: Exchange[Reply] = Exchange(self, self.connection.send_request(message, last=last), message)
        self._exchanges[exchange] = None
        self.wire.pump()
        return exchange

    # -- closing

    async def close(self, reason: str = "") -> None:
        """Send a GOODBYE, close the link, and wait for this side's handlers to finish.

        Open exchanges on both sides raise PeerUnreachable.
        """
        self.drop(reason or "closed")
        await asyncio.wait([self._ended])
        await self._responder.wait_idle()

    def drop(self, reason: str) -> None:
        """Tell the peer the `reason` in a GOODBYE frame and close the link, without waiting for handlers to finish."""
        self.wire.close(reason)
        self._on_closed(reason)

    async def wait_closed(self) -> str:
        """Wait until the link is closed. Returns the reason."""
        return await shield(self._ended)

    # -- opening

    async def greet(
        self, transport: asyncio.Transport, *, timeout_s: float, judge: Callable[[Hello], str] = lambda hello: ""
    ) -> None:
        """Perform the handshake by exchanging HELLOs.

        `judge` returns a reason to reject the peer's HELLO, or "" to accept it. Raises PeerUnreachable, and closes the
        link, if either side rejects the other or no HELLO arrives in time. Raises NoCommonProtocol instead if one side
        is too old for the other.
        """
        self._judge = judge
        self.wire.start(transport, self.connection, on_events=self._on_events, on_closed=self._on_closed)
        try:
            async with awake_timeout(timeout_s):
                await self._opened
        except TimeoutError:
            self.drop(_NO_HELLO)
            raise PeerUnreachable(self.name, _SILENT.format(timeout_s)) from None
        except asyncio.CancelledError:
            self.drop("the connection attempt was cancelled")
            raise

    def _check_hello(self, hello: Hello) -> str:
        if self.peer is not None and hello.node != self.peer.digest:
            return "the node id sent in the handshake (HELLO) does not match its certificate"
        return self._judge(hello)

    # -- for exchanges

    def send_reply(self, exchange: OpenExchange, message: Message, *, last: bool) -> None:
        """Send a reply. If it cannot be encoded or the peer's release does not know it, send an error instead."""
        try:
            self.connection.send_reply(exchange, message, last=last)
        except PeerTooOld as error:
            self.connection.send_reply(exchange, failure(error), last=True)
        except LocalProtocolError as error:
            _log.error("%s: a reply could not be sent: %s", self.address, error)
            text = message.text if isinstance(message, Failed) else str(error)
            code = message.code if isinstance(message, Failed) else error.code
            self.connection.send_reply(exchange, Failed(code, text), last=True)
        self.wire.pump()

    async def room(self) -> None:
        """Wait until the send queue has space for a message. Raises PeerUnreachable if the link is closed."""
        while self.connection.queued_bytes > SEND_QUEUE_BYTES_MAX:
            self._check_open()
            await self._may_send.wait()
        self._check_open()

    async def in_time(self, waiting: Awaitable[None]) -> None:
        """Wait for progress on a stream by awaiting `waiting`. Raises PeerTimeout after `Timing.stall_s` seconds."""
        stall_s = self._timing.stall_s
        if stall_s is None:
            await waiting
            return
        try:
            async with awake_timeout(stall_s):
                await waiting
        except TimeoutError:
            raise PeerTimeout(self.name, f"the data transfer made no progress for {stall_s:g} s") from None

    def _check_open(self) -> None:
        if self.ended:
            raise PeerUnreachable(self.name, self.wire.reason or "the connection is closed")

    # -- events

    def _on_events(self, events: list[Event]) -> None:
        for event in events:
            if isinstance(event, StreamReadable):
                if event.exchange.owner is not None:
                    event.exchange.owner.on_readable()
            elif isinstance(event, StreamDrained | CreditReceived):
                if event.exchange.owner is not None:
                    event.exchange.owner.on_writable()
            elif isinstance(event, OneWayReceived):
                if self._notified is not None and self._responder.admits(event.message):
                    self._notified(self, event.message)
            elif isinstance(event, RequestReceived):
                exchange = self._responder.dispatch(event.exchange, event.message)
                if exchange is not None:
                    self._exchanges[exchange] = None
            elif isinstance(event, HelloReceived):
                if self.connection.own_hello.purpose == "peer":
                    self.wire.set_low_latency()
                if not self._opened.done():
                    self._opened.set_result(event.hello)
            elif isinstance(event, GoodbyeReceived):
                self.wire.close(f"{GOODBYE}{event.reason}" if event.reason else "it said goodbye")
            elif event.exchange.owner is not None:
                self._exchange_event(event.exchange.owner, event)
        self._may_send.wake()

    def _exchange_event(
        self, exchange: Exchange, event: ReplyReceived | InterimReceived | ResetReceived | ExchangeOver
    ) -> None:
        if isinstance(event, ReplyReceived):
            exchange.on_reply(event.message)
        elif isinstance(event, InterimReceived):
            exchange.on_interim(event.message, event.size)
        elif isinstance(event, ResetReceived):
            exchange.on_aborted(self._reset_error(event.message))
            self._responder.cancel(exchange)
        else:
            self._exchanges.pop(exchange, None)
            if event.lost:
                exchange.on_aborted(PeerUnreachable(self.name, self.wire.reason or "the connection was lost"))
                self._responder.cancel(exchange)
            exchange.on_ended()
            event.exchange.owner = None  # break the reference cycle, which would keep the request in memory

    def _reset_error(self, message: msgspec.Struct | None) -> DfsError:
        if isinstance(message, Failed):
            return from_wire(message.code, message.text, message.facts, node=self.name)
        return Cancelled("the other side cancelled the request")

    def _on_closed(self, reason: str) -> None:
        if self.closed:
            return
        self.closed = True
        for exchange in list(self._exchanges):
            exchange.on_aborted(PeerUnreachable(self.name, reason))
            self._responder.cancel(exchange)
        self._exchanges.clear()
        for lane in self.lanes:
            lane.on_link_closed()
        self._may_send.wake()
        if not self._opened.done():
            self._opened.set_exception(self._handshake_error(reason))
        self._ended.set_result(reason)

    def _handshake_error(self, reason: str) -> DfsError:
        is_peer_older = self.connection.is_peer_older
        if is_peer_older is None:
            return PeerUnreachable(self.name, reason)
        other, where = self._other_side(), THIS_MACHINE if self.role == "local" else ""
        if is_peer_older:
            return NoCommonProtocol(too_old(other, where=where), is_peer_older=True)
        return NoCommonProtocol(too_old(THIS_MACHINE, newer=other, where=THIS_MACHINE), is_peer_older=False)

    def _other_side(self) -> str:
        """Describe the other side for a user. Without a handshake, a dialler knows no name."""
        if not self.dialled:
            return self._peer_name or "the program that has connected"
        node = "the node" if self.peer is None else f"the node {self.peer.short}"
        return f"{node} at {self.address}" if self.via is None else node


async def connect_local(
    path: Path | str,
    *,
    timeout_s: float = 5.0,
    silent_s: float = CLIENT_REPLY_TIMEOUT_S,
    codecs: Iterable[str] = CODECS,
) -> Link:
    """Connect to a node's control socket. Raises NodeNotRunning if no node is listening there.

    The link is closed if the node responds to no ping for `silent_s`, which happens when its process is suspended.
    Raises NoCommonProtocol if the node or this program is too old for the other.
    """
    transport, wire = await open_local(path, timeout_s=timeout_s)
    hello = Hello.of(HelloFields(), purpose="control", codecs=codecs)
    hello = msgspec.structs.replace(hello, stream_credit=LOCAL_CREDIT_BYTES, frame_bytes_max=LOCAL_FRAME_BYTES_MAX)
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
    handshake_s: float | None = None,
    timing: Timing | None = None,
    through: tuple[NodeId, socket.socket] | None = None,
) -> Link:
    """Dial a node over TLS, verify that it is the node `expected`, and exchange HELLOs.

    If `expected` is None (for a bootstrap address), any node whose certificate `context` accepts will do, and
    `link.peer` identifies it. `role` returns the node's role, or None to reject it; without `role` it is "full".
    `judge` returns a reason to reject the node's HELLO, or "". `through` is a relaying member and a socket tunnelled
    through it, which is then used instead of `host` and `port`. `timeout_s` limits each step, but `handshake_s`, if
    given, applies once the other machine has accepted the connection.

    Raises PeerUnreachable if the connection fails, or if the node has another key or belongs to another cluster. Raises
    NotAdmitted if it does not know this node, and NoCommonProtocol if one of the two is too old for the other.
    """
    from dfs_core.transport.tls import node_of  # imported here, since clients of a control socket need no cryptography

    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    if through is not None:
        address = f"relay {through[0].short}"
    name = address if expected is None else str(expected)
    if handshake_s is None:
        handshake_s = timeout_s
    else:
        timing = msgspec.structs.replace(timing or Timing(), hello_s=handshake_s)
    if through is None:
        transport, wire = await open_tls(
            host, port, context=context, name=name, timeout_s=timeout_s, handshake_s=handshake_s
        )
    else:
        transport, wire = await start_tls(through[1], context=context, name=name, timeout_s=handshake_s)
    peer = node_of(transport)
    found = None if peer is None else ("full" if role is None else role(peer))
    if peer is None or found is None or (expected is not None and peer != expected):
        wire.abort("a different node responds at that address")
        transport.abort()
        raise PeerUnreachable(
            name, f"a different node responds at that address: {peer.short if peer else 'without a key'}"
        )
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
        await link.greet(transport, timeout_s=handshake_s, judge=lambda theirs: judge(peer, theirs))
    except PeerUnreachable as error:
        if wire.received_bytes or wire.reason == _NO_HELLO:
            raise
        hello_s = (timing or Timing()).hello_s
        if wire.reason == hello_missed(hello_s):  # the link's own deadline came before `timeout_s`
            raise PeerUnreachable(link.name, _SILENT.format(hello_s)) from error
        # In TLS 1.3 the dialler's handshake completes before the listener has checked the dialler's certificate.
        reason = f"it disconnected after the handshake; it may not know this node as a member yet ({error.reason})"
        raise NotAdmitted(name, reason) from error
    return link
