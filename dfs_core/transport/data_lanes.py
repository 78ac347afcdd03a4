"""Lanes: extra connections that carry chunk data, one request at a time (docs/internals/protocol.md, "Lanes").

Moving chunk data through the event loop would leave it little time for anything else. A lane is a blocking socket
served by threads, so the loop only hands over complete chunks and waits for the replies. All other messages use the
link, which is the main connection to the peer. Each lane belongs to one link, uses its codec, and is closed with it.

To open a lane, a peer requests a token over its link, dials the listener's port, and sends the token first. No token
starts like a TLS handshake, so the listener can tell lanes from links by their first bytes. With the token comes a
secret, with which the lane encrypts its bytes in pieces called *records* (`crypto/record_layer.py`).

`Lane` is either end of such a connection. `LanePool` dials lanes for this node's requests. `LaneServer` accepts the
lanes of peers, and gives each request to its handler as a `LaneExchange`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import socket
import struct
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import cache
from typing import Any, NamedTuple, ParamSpec, TypeVar, cast

import msgspec

from dfs_core.clock import awake_timeout
from dfs_core.crypto.record_layer import HEADER_BYTES, OVERHEAD_BYTES, RecordReader, RecordWriter, length_of
from dfs_core.encoding.message_base import Done, Failed, Message, Reply, RequestFor
from dfs_core.encoding.peer_messages import AskLane, FetchChunk, FetchChunks, LaneOffered, StoreChunk, StoreChunks
from dfs_core.errors import (
    DfsError,
    LocalProtocolError,
    NotAllowed,
    PeerTimeout,
    PeerUnreachable,
    RemoteProtocolError,
    SealBroken,
    from_wire,
)
from dfs_core.limits import (
    FRAME_BYTES_MAX,
    HELLO_TIMEOUT_S,
    LANE_BACKOFF_S,
    LANE_IDLE_S,
    LANE_WAIT_S,
    LANES_MAX,
    LANES_PER_LINK,
    RECORD_BYTES_MAX,
    SEALED_BYTES_MAX,
    STREAM_STALL_S,
)
from dfs_core.transport.exchange import BaseExchange, Buffer, Exchange, Handler, failure, run_handler
from dfs_core.transport.link import Link
from dfs_core.transport.sender_authorization import refusal
from dfs_core.transport.sockets import mark_as_bulk, readable
from dfs_core.util import cipher_speed
from dfs_core.util.shield import shield, wait_despite_cancellation

P = ParamSpec("P")
T = TypeVar("T")
_DEAD_AFTER_S = 30  # without a TCP acknowledgement; a busy node may read nothing for several seconds


class LaneLost(Exception):
    """A lane has failed, though its link may still work. The message gives the reason."""


class Lane:
    """One end of an encrypted connection for chunk data. Only one task at a time may call its coroutines.

    Cancelling a call closes the lane, since the other side may have received only part of the data.
    """

    def __init__(
        self,
        connection: socket.socket,
        link: Link,
        threads: Executor,
        secret: bytes,
        token: bytes = b"",
        *,
        chacha: bool = False,
    ) -> None:
        """Take ownership of the connected socket `connection`. The caller must call `open` next.

        `secret` encrypts the lane: with ChaCha20-Poly1305 if `chacha` is set, and otherwise with AES-GCM. `token` is
        given only on the side that dialled.
        """
        self.link = link
        link.lanes.add(self)
        self.busy = False  # a request is in progress
        self.handler_task: asyncio.Task[None] | None = None  # the task that handles the other side's request
        self.recently_used = True  # since the last check for idle lanes
        self.lost = False  # the socket was shut down
        self._codec = link.connection.codec
        self._connection = connection
        self._threads = threads
        self._thread_call: asyncio.Future[Any] | None = None  # the call that is using the socket in a thread
        self._token = token
        self._writer = RecordWriter(secret, dialled=bool(token), chacha=chacha)
        self._reader = RecordReader(secret, dialled=bool(token), chacha=chacha)
        self._record = memoryview(bytearray(RECORD_BYTES_MAX + OVERHEAD_BYTES))  # the current record
        _configure_socket(connection)

    # -- called on the event loop

    async def open(self) -> None:
        """Perform the handshake. Raises LaneLost if it fails, for example because the peer lacks the lane's secret."""
        await self._run(self._greet, self._token)

    async def send_request(self, request: RequestFor[Reply], data: Buffer, *, timeout_s: float) -> Reply:
        """Send a request followed by `data`, and return the reply.

        Raises LaneLost if the lane fails; the request may have been executed anyway. Otherwise behaves like
        `Mesh.send_bytes`.
        """
        reply = await self._run(self._send_request, request, data, timeout_s)
        self.link.lanes_sent_bytes += len(data)
        return reply

    async def fetch(self, request: RequestFor[Reply], *, size_max: int, timeout_s: float) -> tuple[Reply, bytearray]:
        """Send a request, and return the reply and the data that follows it.

        Raises LaneLost if the lane fails before all data has arrived. Otherwise behaves like `Mesh.fetch_bytes`.
        """
        reply, data = await self._run(self._fetch, request, size_max, timeout_s)
        self.link.lanes_received_bytes += len(data)
        return reply, data

    async def next_request(self) -> msgspec.Struct:
        """Wait for the peer's next request and return it. No thread is occupied while waiting."""
        await readable(self._connection)
        self._connection.setblocking(True)  # some event loops change this
        return await self._run(self._receive_message)

    async def send(self, message: msgspec.Struct, data: Buffer = b"") -> None:
        """Send a message, followed by `data`."""
        await self._run(self._send, message, data)
        self.link.lanes_sent_bytes += len(data)

    async def read_into(self, buffer: memoryview) -> None:
        """Fill `buffer` with the next bytes from the peer."""
        await self._run(self._receive_data, buffer)
        self.link.lanes_received_bytes += len(buffer)

    def drop(self) -> None:
        """Shut down the socket, aborting any transfer in progress. The caller must still call `close`."""
        self.lost = True
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)

    def on_link_closed(self) -> None:
        """Abort this lane and cancel its running handler, because its link was closed."""
        self.drop()
        if self.handler_task is not None:
            self.handler_task.cancel()

    async def close(self) -> None:
        """Abort any transfer, and close the socket once no thread is using it."""
        self.drop()
        self.link.lanes.discard(self)
        if self._thread_call is not None:
            await wait_despite_cancellation(self._thread_call)
        self._connection.close()

    async def _run(self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `call` in a thread. Wait for it to finish even if cancelled, since it uses the caller's buffers."""
        self.recently_used = True
        running = asyncio.get_running_loop().run_in_executor(self._threads, lambda: call(*args, **kwargs))
        self._thread_call = running
        try:
            return await shield(running)
        except asyncio.CancelledError:
            self.drop()
            await wait_despite_cancellation(running)
            raise
        except OSError as error:
            self.drop()
            raise LaneLost(error.strerror or str(error) or type(error).__name__) from error
        finally:
            self._thread_call = None

    # -- called in threads

    def _greet(self, token: bytes) -> None:
        """Exchange encrypted greetings, by which each side proves that it has the lane's secret."""
        _set_timeout(self._connection, HELLO_TIMEOUT_S)
        is_dialler = bool(token)
        if is_dialler:
            self._write(memoryview(token))
            self._send(Done())
        greeting = self._receive_message()
        if not isinstance(greeting, Done):
            raise ConnectionError("the peer did not start the data connection with a valid greeting")
        if not is_dialler:
            self._send(Done())
        _set_timeout(self._connection, STREAM_STALL_S)

    def _send_request(self, request: RequestFor[Reply], data: Buffer, timeout_s: float) -> Reply:
        self._send(cast("Message", request), data)
        return self._receive_reply(request, timeout_s)

    def _fetch(self, request: RequestFor[Reply], size_max: int, timeout_s: float) -> tuple[Reply, bytearray]:
        self._send(cast("Message", request))
        reply = self._receive_reply(request, timeout_s)
        size = getattr(reply, "size", -1)
        if not 0 <= size <= size_max:
            raise ConnectionError(
                f"malformed reply: the peer announced {size} bytes of data, but at most {size_max} are allowed"
            )
        data = bytearray(size)
        self._receive_data(memoryview(data))
        return reply, data

    def _receive_reply(self, request: RequestFor[Reply], timeout_s: float) -> Reply:
        _set_timeout(self._connection, timeout_s)
        try:
            reply = self._receive_message()
        except BlockingIOError:  # this is how a blocking socket reports its timeout
            self.drop()
            raise PeerTimeout(self.link.name, f"no answer within {timeout_s:g} s") from None
        finally:
            _set_timeout(self._connection, STREAM_STALL_S)
        if isinstance(reply, Failed):
            raise from_wire(reply.code, reply.text, reply.facts, node=self.link.name)
        if not isinstance(reply, request.reply):
            raise ConnectionError(
                f"malformed reply: {type(reply).__name__} is not a valid reply to {type(request).__name__}"
            )
        return reply

    def _receive_message(self) -> msgspec.Struct:
        """Receive a message, which is one record. The record's header gives its length."""
        self._read(self._record[:HEADER_BYTES])
        try:
            payload = memoryview(bytearray(length_of(self._record[:HEADER_BYTES])))
            self._receive_record(payload, already_read=HEADER_BYTES)
            return self._codec.decode(payload)
        except (RemoteProtocolError, SealBroken) as error:
            raise ConnectionError(str(error)) from error

    def _send(self, message: msgspec.Struct, data: Buffer = b"") -> None:
        self._write(self._writer.seal(self._codec.encode(message), self._record))
        rest = memoryview(data).cast("B")
        while rest:
            self._write(self._writer.seal(rest[:RECORD_BYTES_MAX], self._record))
            rest = rest[RECORD_BYTES_MAX:]

    def _receive_data(self, buffer: memoryview) -> None:
        try:
            while buffer:
                self._receive_record(buffer[:RECORD_BYTES_MAX])
                buffer = buffer[RECORD_BYTES_MAX:]
        except SealBroken as error:
            raise ConnectionError(str(error)) from error

    def _receive_record(self, target: memoryview, already_read: int = 0) -> None:
        """Receive the next record, except for its first `already_read` bytes, and decrypt it into `target`."""
        record = self._record[: len(target) + OVERHEAD_BYTES]
        self._read(record[already_read:])
        self._reader.open(record, target)

    def _write(self, data: memoryview) -> None:
        while data:
            size = self._connection.send(data)
            data = data[size:]

    def _read(self, buffer: memoryview) -> None:
        while buffer:
            size = self._connection.recv_into(buffer, 0, socket.MSG_WAITALL)
            if not size:
                raise ConnectionError("the other side closed the data connection")
            buffer = buffer[size:]


def _configure_socket(connection: socket.socket) -> None:
    """Configure a lane's socket: blocking mode, bulk priority, and TCP keepalive to detect a dead connection."""
    connection.setblocking(True)
    if connection.family == socket.AF_UNIX:  # a local socket pair that leads to a relay
        return
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    mark_as_bulk(connection)
    for name, value in (
        ("TCP_KEEPIDLE", _DEAD_AFTER_S // 3),
        ("TCP_KEEPINTVL", _DEAD_AFTER_S // 3),
        ("TCP_KEEPCNT", 2),
        ("TCP_USER_TIMEOUT", 1000 * _DEAD_AFTER_S),
    ):
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


@cache
def _timeval() -> struct.Struct:
    """Return the layout of this system's `struct timeval`: seconds and microseconds.

    Both fields have 64 bits, unless the system still counts time with 32 bits. The size of `long` does not tell which,
    so this asks the kernel. On macOS the microseconds have 32 bits plus padding, which in little-endian order is the
    same as 64 bits.
    """
    with socket.socket(socket.AF_UNIX) as probe:
        size = len(probe.getsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, 16))
    return struct.Struct("=ii" if size == 8 else "=qq")


def _set_timeout(connection: socket.socket, seconds: float) -> None:
    """Set the socket's send and receive timeouts.

    They limit the time without progress: a system call that times out still transfers the bytes that were available.
    """
    limit = _timeval().pack(int(seconds), int(seconds % 1 * 1_000_000))
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, limit)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, limit)


_log = logging.getLogger(__name__)


class _LinkLanes:
    """A `LanePool`'s state for one link: its idle lanes, the number of lanes in use, and the waiting requests."""

    def __init__(self) -> None:
        self.free: list[Lane] = []  # used as a stack, so that surplus lanes stay idle and get closed
        self.in_use = 0
        self.dialling = False
        self.backoff_until = 0.0  # after a failure, no lane is dialled before this time
        self.waiting: deque[asyncio.Future[Lane | None]] = deque()

    @property
    def count(self) -> int:
        """The number of lanes, including the one being dialled."""
        return len(self.free) + self.in_use + (1 if self.dialling else 0)

    def wake_waiter(self, lane: Lane | None) -> bool:
        """Hand `lane` to the first request that is waiting for one. Returns False if no request is waiting.

        If `lane` is None, that request sends its data over the main link instead.
        """
        while self.waiting:
            future = self.waiting.popleft()
            if not future.done():
                future.set_result(lane)
                return True
        return False

    def send_waiters_to_link(self) -> None:
        """Make all waiting requests send their data over the link."""
        while self.wake_waiter(None):
            pass


class LanePool:
    """A pool of this node's outgoing lanes to all peers.

    Lanes are optional: if `acquire` returns None, the chunk is sent over the link.
    """

    def __init__(self, connect: Callable[[Link], Awaitable[socket.socket]]) -> None:
        """`connect(link)` opens a socket to the listener of the link's peer, or raises PeerUnreachable."""
        self._connect = connect
        self._lanes: dict[Link, _LinkLanes] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._threads = ThreadPoolExecutor(LANES_MAX, "lane")

    async def acquire(self, link: Link) -> Lane | None:
        """Get a lane to the link's peer for one request, dialling or waiting if necessary. Call `release` afterwards.

        Returns None if no lane is available, in which case the caller uses the link.
        """
        if link.ended:
            return None
        lanes = self._lanes_of(link)
        while lanes.free:
            lane = lanes.free.pop()
            if not lane.lost:
                return self._mark_in_use(lanes, lane)
            self._spawn(lane.close())
        if self._may_dial(lanes):
            self._begin_dialling(link, lanes)
        if not lanes.in_use and not lanes.dialling:
            return None
        return await self._wait_for_lane(link, lanes)

    async def _wait_for_lane(self, link: Link, lanes: _LinkLanes) -> Lane | None:
        """Wait until a lane is released or has been dialled. Returns None if the request should use the link."""
        future: asyncio.Future[Lane | None] = asyncio.get_running_loop().create_future()
        lanes.waiting.append(future)
        try:
            # If this node dialled the link directly, a lane to the same address will open too, even if slowly.
            is_direct = link.dialled and link.via is None
            is_lane_certain = lanes.in_use > 0 or is_direct
            await asyncio.wait([future], timeout=None if is_lane_certain else LANE_WAIT_S)
            return future.result() if future.done() else None
        except asyncio.CancelledError:
            # A lane may have been assigned to this request just before the cancellation.
            lane = future.result() if future.done() and not future.cancelled() else None
            if lane is not None:
                self.release(lane)
            raise
        finally:
            future.cancel()

    def prepare(self, link: Link) -> None:
        """Start opening a lane ahead of time if the link has none, since opening takes three round trips."""
        if not link.ended:
            lanes = self._lanes_of(link)
            if not lanes.count and self._may_dial(lanes):
                self._begin_dialling(link, lanes)

    def release(self, lane: Lane) -> None:
        """Return a lane to the pool after a request, or close it if it has failed."""
        lane.busy = False
        lanes = self._lanes.get(lane.link)
        if lanes is not None:
            lanes.in_use -= 1
            if not lane.lost:
                self._make_available(lanes, lane)
                return
            self._fall_back_to_link(lanes)
        self._spawn(lane.close())

    def back_off(self, link: Link) -> None:
        """Pause dialling new lanes for this link, after one has failed."""
        if link in self._lanes:
            self._lanes[link].backoff_until = asyncio.get_running_loop().time() + LANE_BACKOFF_S

    async def close(self) -> None:
        """Close all lanes, waiting for their threads to finish."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._threads.shutdown(wait=False)

    def _lanes_of(self, link: Link) -> _LinkLanes:
        lanes = self._lanes.get(link)
        if lanes is None:
            lanes = self._lanes[link] = _LinkLanes()
            self._spawn(self._close_idle_lanes(link, lanes))
        return lanes

    def _begin_dialling(self, link: Link, lanes: _LinkLanes) -> None:
        lanes.dialling = True
        self._spawn(self._dial(link, lanes))

    def _mark_in_use(self, lanes: _LinkLanes, lane: Lane) -> Lane:
        lanes.in_use += 1
        lane.busy = True
        return lane

    def _make_available(self, lanes: _LinkLanes, lane: Lane) -> None:
        """Give an idle lane to the first waiting request, or else keep it for later requests."""
        if lanes.wake_waiter(lane):
            self._mark_in_use(lanes, lane)
        else:
            lanes.free.append(lane)

    def _may_dial(self, lanes: _LinkLanes) -> bool:
        return (
            not lanes.dialling
            and lanes.count < LANES_PER_LINK
            and sum(each.count for each in self._lanes.values()) < LANES_MAX
            and asyncio.get_running_loop().time() >= lanes.backoff_until
        )

    async def _dial(self, link: Link, lanes: _LinkLanes) -> None:
        """Request a token over the link, open a lane with it, and make the lane available."""
        lane = None
        try:
            request = AskLane(cipher_speed.has_chacha(), cipher_speed.prefers_chacha())
            offered = await link.call(request, timeout_s=HELLO_TIMEOUT_S)
            connection = await self._connect(link)
            lane = Lane(connection, link, self._threads, offered.secret, offered.token, chacha=offered.chacha)
            await lane.open()
        except (DfsError, LaneLost) as error:
            _log.info("%s: cannot open a data connection: %s", link.name, error)
            self.back_off(link)
            if lane is not None:
                await lane.close()
        except asyncio.CancelledError:
            if lane is not None:
                await lane.close()
            raise
        else:
            if self._lanes.get(link) is lanes:
                self._make_available(lanes, lane)
            else:  # the link was closed in the meantime
                await lane.close()
        finally:
            lanes.dialling = False
            self._fall_back_to_link(lanes)

    def _fall_back_to_link(self, lanes: _LinkLanes) -> None:
        """Make the waiting requests use the link if no lane is open or being dialled."""
        if not lanes.count:
            lanes.send_waiters_to_link()

    async def _close_idle_lanes(self, link: Link, lanes: _LinkLanes) -> None:
        """Periodically close the link's lanes that have not been used since the previous check.

        When the link closes, close all lanes that are not carrying a request.
        """
        ended = asyncio.ensure_future(link.wait_closed())
        try:
            while not ended.done():
                await asyncio.wait([ended], timeout=LANE_IDLE_S)
                idle = [lane for lane in lanes.free if not lane.recently_used]
                lanes.free = [lane for lane in lanes.free if lane.recently_used]
                for lane in lanes.free:
                    lane.recently_used = False
                await asyncio.gather(*(lane.close() for lane in idle))
        finally:
            ended.cancel()
            del self._lanes[link]
            lanes.send_waiters_to_link()
            await asyncio.gather(*(lane.close() for lane in lanes.free))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


class LaneExchange(BaseExchange):
    """A request that arrived over a lane, as its handler sees it.

    It implements the part of `Exchange` that chunk handlers use: `read_into`, `respond`, and a single `send` with all
    the data.
    """

    def __init__(self, lane: Lane, request: msgspec.Struct) -> None:
        super().__init__(lane.link, request)
        self._lane = lane
        announced = request.size if isinstance(request, StoreChunk | StoreChunks) else 0
        # If a peer sends more than the limit, the excess is read as the next request, which fails and closes the lane.
        self._unread = min(max(0, announced), SEALED_BYTES_MAX)
        self._reply: Message | None = None
        self._is_reply_sent = False

    async def read_into(self, buffer: bytearray | memoryview) -> int:
        """Fill `buffer` from the request's data. Returns the number of bytes, which is smaller only at the end."""
        part = memoryview(buffer).cast("B")[: self._unread]
        self._unread -= len(part)
        try:
            await self._lane.read_into(part)
        except LaneLost as lost:
            raise PeerUnreachable(self.link.name, str(lost)) from lost
        return len(part)

    async def respond(self, message: Message) -> None:
        """Set the reply. It is sent together with the data of `send`, or after the handler has returned."""
        if self._reply is not None:
            raise LocalProtocolError("internal error: a request can be answered only once")
        self._reply = message

    async def send(self, data: Buffer, *, last: bool = False) -> None:
        """Send the reply followed by all of its data. Must be called once, after `respond`, with `last` set."""
        if self._reply is None or self._is_reply_sent or not last:
            raise LocalProtocolError(
                "internal error: on a data connection, all data must be sent in one call after the reply"
            )
        self._is_reply_sent = True
        try:
            await self._lane.send(self._reply, data)
        except LaneLost as lost:
            raise PeerUnreachable(self.link.name, str(lost)) from lost

    def handler_returned(self) -> None:
        """Do nothing when the handler returns: on a lane, `complete` sends the reply."""

    def handler_failed(self, error: DfsError) -> None:
        """Set the reply to the error that the handler raised."""
        self._reply = failure(error)

    async def complete(self) -> None:
        """Discard request data that the handler did not read, and send the reply unless it was already sent.

        Raises LaneLost if the lane fails.
        """
        scratch = memoryview(bytearray(min(self._unread, FRAME_BYTES_MAX)))
        while self._unread:
            part = scratch[: self._unread]
            await self._lane.read_into(part)
            self._unread -= len(part)
        if not self._is_reply_sent:
            self._is_reply_sent = True
            await self._lane.send(self._reply or Done())


TOKEN_BYTES = SECRET_BYTES = 32
_NOT_TLS = 0x80  # set in a token's first byte, since a TLS handshake starts with 0x16


class _Offer(NamedTuple):
    """A lane that a peer may open with the token that it was given."""

    link: Link
    secret: bytes
    chacha: bool
    expires_at: float


def _chooses_chacha(request: AskLane) -> bool:
    """Return whether both sides have ChaCha20-Poly1305, and at least one of them prefers it."""
    if not (request.has_chacha and cipher_speed.has_chacha()):
        return False
    return request.prefers_chacha or cipher_speed.prefers_chacha()


class LaneServer:
    """The accepting side of lanes: issues tokens to peers and serves their requests."""

    def __init__(self, handler: Handler) -> None:
        """Create a server that answers requests for a new lane (AskLane), and passes all others to `handler`."""
        self._handler = handler
        self._offers: dict[bytes, _Offer] = {}
        self._lanes: set[Lane] = set()
        self._threads = ThreadPoolExecutor(LANES_MAX, "lane-in")

    async def handle(self, exchange: Exchange) -> None:
        """Handle a request from a link: reply to AskLane with an offer, and pass all others to the handler."""
        if isinstance(exchange.request, AskLane):
            await exchange.respond(self.offer(exchange.link, chacha=_chooses_chacha(exchange.request)))
        else:
            await self._handler(exchange)

    def offer(self, link: Link, *, chacha: bool = False) -> LaneOffered:
        """Issue a token and secret with which the link's peer can open one lane within a few seconds.

        Raises NotAllowed if the link has ended, or too many lanes are already open or offered.
        """
        if link.ended:
            raise NotAllowed("the link has ended")
        now = asyncio.get_running_loop().time()
        self._offers = {
            token: offer for token, offer in self._offers.items() if offer.expires_at > now and not offer.link.ended
        }
        links = [offer.link for offer in self._offers.values()]  # one entry for each offered or open lane
        links += [lane.link for lane in self._lanes]
        if len(links) >= LANES_MAX or links.count(link) >= LANES_PER_LINK:
            raise NotAllowed("too many data connections are open")
        token = bytes([_NOT_TLS | secrets.randbits(7)]) + secrets.token_bytes(TOKEN_BYTES - 1)
        secret = secrets.token_bytes(SECRET_BYTES)
        self._offers[token] = _Offer(link, secret, chacha, now + HELLO_TIMEOUT_S)
        return LaneOffered(token, secret, chacha)

    async def serve_if_lane(self, accepted: socket.socket) -> bool:
        """If the accepted connection starts with a valid lane token, serve it until it ends, close it and return True.

        Otherwise return False without consuming any of its bytes.
        """
        if not self._offers:
            return False
        with contextlib.suppress(TimeoutError):
            async with awake_timeout(HELLO_TIMEOUT_S):
                await readable(accepted)
        try:
            token = accepted.recv(TOKEN_BYTES, socket.MSG_PEEK)
        except OSError:
            return False
        offer = self._offers.pop(token, None)
        if offer is None or offer.link.ended or asyncio.get_running_loop().time() > offer.expires_at:
            return False
        accepted.recv(TOKEN_BYTES)
        lane = Lane(accepted, offer.link, self._threads, offer.secret, chacha=offer.chacha)
        self._lanes.add(lane)
        try:
            await lane.open()
            while True:
                await self._serve(lane, await lane.next_request())
        except LaneLost as lost:
            _log.debug("%s: a data connection has ended: %s", lane.link.name, lost)
        finally:
            self._lanes.discard(lane)
            await lane.close()
        return True

    async def _serve(self, lane: Lane, request: msgspec.Struct) -> None:
        """Run the handler for one request and send its reply. A request that is not allowed ends the lane."""
        reason = refusal(lane.link.role, request)
        if reason or not isinstance(request, StoreChunk | StoreChunks | FetchChunk | FetchChunks):
            _log.warning(
                "%s: refused: %s",
                lane.link.address,
                reason or f"{type(request).__name__} is not allowed on a data connection",
            )
            await lane.send(Failed("not_allowed", reason or "this kind of request is not allowed on a data connection"))
            raise LaneLost("the peer sent a request that is not allowed on a data connection")
        lane.busy = True
        exchange = LaneExchange(lane, request)
        lane.handler_task = asyncio.get_running_loop().create_task(
            run_handler(cast("Exchange", exchange), self._handler)
        )
        await lane.handler_task
        await exchange.complete()
        lane.busy = False

    def close(self) -> None:
        """Shut down the thread pool. The lanes themselves are closed with the listener's connections."""
        self._threads.shutdown(wait=False)
