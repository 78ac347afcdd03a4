"""Lanes: separate connections for the data of chunks, with one request at a time (docs/protocol.md, "Lanes").

Moving chunks through the event loop would leave little time for anything else. A lane is a blocking socket whose data
is moved by threads, so the loop only passes complete chunks and waits for the answers. All other messages use the link,
to which each lane belongs and with which it ends.

A peer requests a token over its link, dials the listener's port, and sends the token first. No token starts like a TLS
handshake, so the listener can distinguish them by the first bytes.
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
from typing import Any, NamedTuple, ParamSpec, TypeVar, cast

import msgspec

from dfs_core.clock import awake
from dfs_core.crypto.record_layer import HEADER_BYTES, OVERHEAD_BYTES, RecordReader, RecordWriter, length_of
from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.message import Done, Failed, Message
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
    LANE_IDLE_S,
    LANE_REST_S,
    LANE_WAIT_S,
    LANES_MAX,
    LANES_PER_LINK,
    RECORD_BYTES_MAX,
    SEALED_BYTES_MAX,
    STREAM_STALL_S,
)
from dfs_core.transport.exchange import Asked, Buffer, Exchange, Handler, answer, failure
from dfs_core.transport.link import Link
from dfs_core.transport.roles import refusal
from dfs_core.transport.sockets import give_way, readable

P = ParamSpec("P")
T = TypeVar("T")
_CODEC = CODECS["compact"]
_DEAD_AFTER_S = 30  # without an answer from the other system; a busy node may read nothing for some seconds


class LaneLost(Exception):
    """The lane can no longer be used, but its link may work. The text contains the reason."""


class Lane:
    """One end of a lane. Only one task at a time may use the coroutines.

    After a cancelled call the lane is closed, since the other side may have received a part of the data.
    """

    def __init__(
        self, connection: socket.socket, link: Link, threads: Executor, secret: bytes, token: bytes = b""
    ) -> None:
        """`connection` is connected, and will be closed with the lane. `open` must follow. Only the dialler has the
        `token`.
        """
        self.link = link
        link.lanes.add(self)
        self.busy = False  # a request is in progress
        self.handling: asyncio.Task[None] | None = None  # the handler of the other side's request
        self.used = True  # since the last check for idle lanes
        self.lost = False
        self._connection, self._threads = connection, threads
        self._running: asyncio.Future[Any] | None = None
        self._token = token
        self._writer = RecordWriter(secret, dialled=bool(token))
        self._reader = RecordReader(secret, dialled=bool(token))
        self._record = memoryview(bytearray(RECORD_BYTES_MAX + OVERHEAD_BYTES))  # the current record
        _prepare(connection)

    # -- called in the loop

    async def open(self) -> None:
        """Exchange greetings. LaneLost: the other side does not have the secret."""
        await self._run(self._greet, self._token)

    async def ask(self, request: Message, data: Buffer, *, timeout_s: float) -> Message:
        """As `Mesh.send_bytes`. LaneLost: the request may have been executed."""
        reply = await self._run(self._ask, request, data, timeout_s)
        self.link.lanes_sent_bytes += len(data)
        return reply

    async def fetch(self, request: Message, *, size_max: int, timeout_s: float) -> tuple[Message, bytearray]:
        """As `Mesh.fetch_bytes`. LaneLost: not all data arrived."""
        reply, data = await self._run(self._fetch, request, size_max, timeout_s)
        self.link.lanes_received_bytes += len(data)
        return reply, data

    async def request(self) -> msgspec.Struct:
        """The next request of the other side. Waits without a thread."""
        await readable(self._connection)
        self._connection.setblocking(True)  # some event loops change this
        return await self._run(self._receive)

    async def send(self, message: msgspec.Struct, data: Buffer = b"") -> None:
        """Send a message and its data."""
        await self._run(self._send, message, data)
        self.link.lanes_sent_bytes += len(data)

    async def read_into(self, buffer: memoryview) -> None:
        """Fill `buffer` with the next data."""
        await self._run(self._fill, buffer)
        self.link.lanes_received_bytes += len(buffer)

    def drop(self) -> None:
        """Abort whatever is in progress. `close` must follow."""
        self.lost = True
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)

    def end(self) -> None:
        """The link was closed."""
        self.drop()
        if self.handling is not None:
            self.handling.cancel()

    async def close(self) -> None:
        """Drop the lane, and close the socket once no thread uses it."""
        self.drop()
        self.link.lanes.discard(self)
        if self._running is not None:
            await _ended(self._running)
        self._connection.close()

    async def _run(self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `call` in a thread. Waits for its end even when cancelled, since it uses the caller's memory."""
        self.used = True
        self._running = running = asyncio.get_running_loop().run_in_executor(
            self._threads, lambda: call(*args, **kwargs)
        )
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            self.drop()
            await _ended(running)
            raise
        except OSError as error:
            self.drop()
            raise LaneLost(error.strerror or str(error) or type(error).__name__) from error
        finally:
            self._running = None

    # -- called in threads

    def _greet(self, token: bytes) -> None:
        """Each side proves that it has the secret."""
        _wait_at_most(self._connection, HELLO_TIMEOUT_S)
        if token:
            self._write(memoryview(token))
            self._send(Done())
        greeting = self._receive()
        if not isinstance(greeting, Done):
            raise ConnectionError("it sends something else than a greeting")
        if not token:
            self._send(Done())
        _wait_at_most(self._connection, STREAM_STALL_S)

    def _ask(self, request: Message, data: Buffer, timeout_s: float) -> Message:
        self._send(request, data)
        return self._reply(request, timeout_s)

    def _fetch(self, request: Message, size_max: int, timeout_s: float) -> tuple[Message, bytearray]:
        self._send(request)
        reply = self._reply(request, timeout_s)
        size = getattr(reply, "size", -1)
        if not 0 <= size <= size_max:
            raise ConnectionError(f"{size} bytes were announced, at most {size_max} are wanted")
        data = bytearray(size)
        self._fill(memoryview(data))
        return reply, data

    def _reply(self, request: Message, timeout_s: float) -> Message:
        _wait_at_most(self._connection, timeout_s)
        try:
            reply = self._receive()
        except BlockingIOError:
            self.drop()
            raise PeerTimeout(self.link.name, f"no answer within {timeout_s:g} s") from None
        finally:
            _wait_at_most(self._connection, STREAM_STALL_S)
        if isinstance(reply, Failed):
            raise from_wire(reply.code, reply.text, reply.facts, node=self.link.name)
        if request.reply is None or not isinstance(reply, Message) or not isinstance(reply, request.reply):
            raise ConnectionError(f"{type(reply).__name__} is no answer to {type(request).__name__}")
        return reply

    def _receive(self) -> msgspec.Struct:
        self._read(self._record[:HEADER_BYTES])
        try:
            payload = memoryview(bytearray(length_of(self._record[:HEADER_BYTES])))
            self._open(payload, HEADER_BYTES)
            return _CODEC.decode(payload)
        except (RemoteProtocolError, SealBroken) as error:
            raise ConnectionError(str(error)) from error

    def _send(self, message: msgspec.Struct, data: Buffer = b"") -> None:
        self._write(self._writer.seal(_CODEC.encode(message), self._record))
        rest = memoryview(data).cast("B")
        while rest:
            self._write(self._writer.seal(rest[:RECORD_BYTES_MAX], self._record))
            rest = rest[RECORD_BYTES_MAX:]

    def _fill(self, buffer: memoryview) -> None:
        try:
            while buffer:
                self._open(buffer[:RECORD_BYTES_MAX])
                buffer = buffer[RECORD_BYTES_MAX:]
        except SealBroken as error:
            raise ConnectionError(str(error)) from error

    def _open(self, target: memoryview, there: int = 0) -> None:
        """Receive the next record, of which `there` bytes have arrived already."""
        record = self._record[: len(target) + OVERHEAD_BYTES]
        self._read(record[there:])
        self._reader.open(record, target)

    def _write(self, data: memoryview) -> None:
        while data:
            data = data[self._connection.send(data) :]

    def _read(self, buffer: memoryview) -> None:
        while buffer:
            size = self._connection.recv_into(buffer, 0, socket.MSG_WAITALL)
            if not size:
                raise ConnectionError("the other side closed it")
            buffer = buffer[size:]


def _prepare(connection: socket.socket) -> None:
    """Let the system detect a dead connection, where it supports that."""
    connection.setblocking(True)
    if connection.family == socket.AF_UNIX:  # it leads to a relay
        return
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    give_way(connection)
    for name, value in (
        ("TCP_KEEPIDLE", _DEAD_AFTER_S // 3),
        ("TCP_KEEPINTVL", _DEAD_AFTER_S // 3),
        ("TCP_KEEPCNT", 2),
        ("TCP_USER_TIMEOUT", 1000 * _DEAD_AFTER_S),
    ):
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _wait_at_most(connection: socket.socket, seconds: float) -> None:
    """Set the timeout for progress. A system call then moves as many bytes as are available."""
    limit = struct.pack("ll", int(seconds), int(seconds % 1 * 1_000_000))
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, limit)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, limit)


async def _ended(running: asyncio.Future[Any]) -> None:
    """Wait for the thread, even if this is cancelled repeatedly."""
    while not running.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait([running])
    if not running.cancelled():
        running.exception()  # mark the exception as retrieved, so that asyncio does not log it


_log = logging.getLogger(__name__)
_PROTOCOL = 2  # the first version with lanes


class _Lanes:
    """The lanes beside one link."""

    def __init__(self) -> None:
        self.free: list[Lane] = []  # the last used one is taken first, so that surplus lanes become idle
        self.lent = 0
        self.dialling = False
        self.rests_until = 0.0  # no dialling before, after a failure
        self.waiting: deque[asyncio.Future[Lane | None]] = deque()

    @property
    def open(self) -> int:
        """The number of lanes, including the one being dialled."""
        return len(self.free) + self.lent + self.dialling

    def hand(self, lane: Lane | None) -> bool:
        """Give the lane to the first waiting request. False: there is none."""
        while self.waiting:
            future = self.waiting.popleft()
            if not future.done():
                future.set_result(lane)
                return True
        return False


class LanePool:
    """The lanes that this node has dialled, to all peers.

    Lanes are optional: if `take` returns None, the link carries the chunk.
    """

    def __init__(self, connect: Callable[[Link], Awaitable[socket.socket]]) -> None:
        """`connect(link)` opens a connection to the listener at the other end of a link. PeerUnreachable."""
        self._connect = connect
        self._lanes: dict[Link, _Lanes] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._threads = ThreadPoolExecutor(LANES_MAX, "lane")

    async def take(self, link: Link) -> Lane | None:
        """A lane beside this link for one request; call `give_back` afterwards. None: use the link."""
        if link.hello.protocol_max < _PROTOCOL or link.ended:
            return None
        lanes = self._lanes_of(link)
        while lanes.free:
            lane = lanes.free.pop()
            if not lane.lost:
                return self._lend(lanes, lane)
            self._spawn(lane.close())
        if self._may_dial(lanes):
            self._begin_dialling(link, lanes)
        if not lanes.lent and not lanes.dialling:
            return None
        future: asyncio.Future[Lane | None] = asyncio.get_running_loop().create_future()
        lanes.waiting.append(future)
        try:
            # A lane to where the link was dialled will open, however busy the line is.
            surely = lanes.lent or (link.dialled and link.via is None)
            await asyncio.wait([future], timeout=None if surely else LANE_WAIT_S)
            return future.result() if future.done() else None
        except asyncio.CancelledError:
            if future.done() and not future.cancelled() and (given := future.result()) is not None:
                self.give_back(given)  # it was assigned in the same turn of the loop
            raise
        finally:
            future.cancel()

    def prepare(self, link: Link) -> None:
        """A request will follow soon: open a lane if there is none, which takes three round trips."""
        if link.hello.protocol_max >= _PROTOCOL and not link.ended:
            lanes = self._lanes_of(link)
            if not lanes.open and self._may_dial(lanes):
                self._begin_dialling(link, lanes)

    def give_back(self, lane: Lane) -> None:
        """Return a lane after a request. It may be lost."""
        lane.busy = False
        lanes = self._lanes.get(lane.link)
        if lanes is not None:
            lanes.lent -= 1
            if not lane.lost:
                self._add(lanes, lane)
                return
            self._send_away(lanes)
        self._spawn(lane.close())

    def rest(self, link: Link) -> None:
        """A lane beside this link failed: dial no other one for a while."""
        if link in self._lanes:
            self._lanes[link].rests_until = asyncio.get_running_loop().time() + LANE_REST_S

    async def close(self) -> None:
        """Close all lanes. Waits for their threads."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._threads.shutdown(wait=False)

    def _lanes_of(self, link: Link) -> _Lanes:
        lanes = self._lanes.get(link)
        if lanes is None:
            lanes = self._lanes[link] = _Lanes()
            self._spawn(self._see_out(link, lanes))
        return lanes

    def _begin_dialling(self, link: Link, lanes: _Lanes) -> None:
        lanes.dialling = True
        self._spawn(self._dial(link, lanes))

    def _lend(self, lanes: _Lanes, lane: Lane) -> Lane:
        lanes.lent += 1
        lane.busy = True
        return lane

    def _add(self, lanes: _Lanes, lane: Lane) -> None:
        self._lend(lanes, lane)
        if not lanes.hand(lane):
            lanes.lent -= 1
            lane.busy = False
            lanes.free.append(lane)

    def _may_dial(self, lanes: _Lanes) -> bool:
        return (
            not lanes.dialling
            and lanes.open < LANES_PER_LINK
            and sum(each.open for each in self._lanes.values()) < LANES_MAX
            and asyncio.get_running_loop().time() >= lanes.rests_until
        )

    async def _dial(self, link: Link, lanes: _Lanes) -> None:
        lane = None
        try:
            offered = await link.call(AskLane(), timeout_s=HELLO_TIMEOUT_S)
            assert isinstance(offered, LaneOffered)
            connection = await self._connect(link)
            lane = Lane(connection, link, self._threads, offered.secret, offered.token)
            await lane.open()
        except (DfsError, LaneLost) as error:
            _log.info("%s: no lane: %s", link.name, error)
            self.rest(link)
            if lane is not None:
                await lane.close()
        else:
            if self._lanes.get(link) is lanes:
                self._add(lanes, lane)
            else:  # the link was closed meanwhile
                await lane.close()
        finally:
            lanes.dialling = False
            self._send_away(lanes)

    def _send_away(self, lanes: _Lanes) -> None:
        """Stop requests from waiting if there is no lane."""
        while not lanes.open and lanes.hand(None):
            pass

    async def _see_out(self, link: Link, lanes: _Lanes) -> None:
        """Close idle lanes, and all when their link is closed."""
        ended = asyncio.ensure_future(link.wait_closed())
        try:
            while not ended.done():
                await asyncio.wait([ended], timeout=LANE_IDLE_S)
                idle = [lane for lane in lanes.free if not lane.used]
                lanes.free = [lane for lane in lanes.free if lane.used]
                for lane in lanes.free:
                    lane.used = False
                await asyncio.gather(*(lane.close() for lane in idle))
        finally:
            ended.cancel()
            del self._lanes[link]
            while lanes.hand(None):
                pass
            await asyncio.gather(*(lane.close() for lane in lanes.free))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


class LaneExchange(Asked):
    """A request over a lane, as its handler sees it.

    It has those methods of an `Exchange` that the handlers of chunks use: `read_into`, `respond`, and one `send` with
    all data.
    """

    def __init__(self, lane: Lane, request: msgspec.Struct) -> None:
        super().__init__(lane.link, request)
        self._lane = lane
        announced = request.size if isinstance(request, StoreChunk | StoreChunks) else 0
        self._unread = min(max(0, announced), SEALED_BYTES_MAX)  # a larger announcement closes the lane
        self._reply: Message | None = None
        self._over = False

    async def read_into(self, buffer: bytearray | memoryview) -> int:
        """As on a link."""
        part = memoryview(buffer).cast("B")[: self._unread]
        self._unread -= len(part)
        try:
            await self._lane.read_into(part)
        except LaneLost as lost:
            raise PeerUnreachable(self.link.name, str(lost)) from lost
        return len(part)

    async def respond(self, message: Message) -> None:
        """As on a link. The reply is sent with the data that follows, or when the handler has returned."""
        if self._reply is not None:
            raise LocalProtocolError("a request is answered once")
        self._reply = message

    async def send(self, data: Buffer, *, last: bool = False) -> None:
        """As on a link, but `data` must be everything."""
        if self._reply is None or self._over or not last:
            raise LocalProtocolError("over a lane, all data is sent at once after the reply")
        self._over = True
        try:
            await self._lane.send(self._reply, data)
        except LaneLost as lost:
            raise PeerUnreachable(self.link.name, str(lost)) from lost

    def answered(self) -> None:
        """The handler has returned; `settle` sends the reply."""

    def failed(self, error: DfsError) -> None:
        """The handler has raised `error`."""
        self._reply = failure(error)

    async def settle(self) -> None:
        """Discard data that the handler did not read, and send the reply. LaneLost."""
        passed = memoryview(bytearray(min(self._unread, FRAME_BYTES_MAX)))
        while self._unread:
            part = passed[: self._unread]
            await self._lane.read_into(part)
            self._unread -= len(part)
        if not self._over:
            self._over = True
            await self._lane.send(self._reply or Done())


TOKEN_BYTES = SECRET_BYTES = 32
_NOT_TLS = 0x80  # TLS starts with 0x16


class _Offer(NamedTuple):
    """A lane that was offered and not dialled yet."""

    link: Link
    secret: bytes
    due: float


class LaneServer:
    """Offers lanes to peers and serves their requests."""

    def __init__(self, handler: Handler) -> None:
        """`handler` answers all requests except AskLane."""
        self._handler = handler
        self._offers: dict[bytes, _Offer] = {}
        self._lanes: set[Lane] = set()
        self._threads = ThreadPoolExecutor(LANES_MAX, "lane-in")

    async def handle(self, exchange: Exchange) -> None:
        """Answer a request from a link."""
        if isinstance(exchange.request, AskLane):
            await exchange.respond(self.offer(exchange.link))
        else:
            await self._handler(exchange)

    def offer(self, link: Link) -> LaneOffered:
        """Offer a lane for a short time. NotAllowed: there are too many."""
        now = asyncio.get_running_loop().time()
        self._offers = {
            token: offer for token, offer in self._offers.items() if offer.due > now and not offer.link.ended
        }
        promised = [*(offer.link for offer in self._offers.values()), *(lane.link for lane in self._lanes)]
        if len(promised) >= LANES_MAX or promised.count(link) >= LANES_PER_LINK:
            raise NotAllowed("there are too many lanes")
        token = bytes([_NOT_TLS | secrets.randbits(7)]) + secrets.token_bytes(TOKEN_BYTES - 1)
        secret = secrets.token_bytes(SECRET_BYTES)
        self._offers[token] = _Offer(link, secret, now + HELLO_TIMEOUT_S)
        return LaneOffered(token, secret)

    async def take(self, accepted: socket.socket) -> bool:
        """Serve a lane until its end, and close it. False: the connection is not a lane, and nothing was read."""
        if not self._offers:
            return False
        with contextlib.suppress(TimeoutError):
            async with awake(HELLO_TIMEOUT_S):
                await readable(accepted)
        try:
            token = accepted.recv(TOKEN_BYTES, socket.MSG_PEEK)
        except OSError:
            return False
        offer = self._offers.pop(token, None)
        if offer is None or offer.link.ended or asyncio.get_running_loop().time() > offer.due:
            return False
        accepted.recv(TOKEN_BYTES)
        lane = Lane(accepted, offer.link, self._threads, offer.secret)
        self._lanes.add(lane)
        try:
            await lane.open()
            while True:
                await self._serve(lane, await lane.request())
        except LaneLost as lost:
            _log.debug("%s: a lane has ended: %s", lane.link.name, lost)
        finally:
            self._lanes.discard(lane)
            await lane.close()
        return True

    async def _serve(self, lane: Lane, request: msgspec.Struct) -> None:
        reason = refusal(lane.link.role, request)
        if reason or not isinstance(request, StoreChunk | StoreChunks | FetchChunk | FetchChunks):
            _log.warning("%s: refused: %s", lane.link.address, reason or f"{type(request).__name__} over a lane")
            await lane.send(Failed("not_allowed", reason or "this request cannot be sent over a lane"))
            raise LaneLost("a request was not allowed on a lane")
        lane.busy = True
        exchange = LaneExchange(lane, request)
        lane.handling = asyncio.get_running_loop().create_task(answer(cast("Exchange", exchange), self._handler))
        await lane.handling
        await exchange.settle()
        lane.busy = False

    def close(self) -> None:
        """Release the threads. The lanes end with the listener's connections."""
        self._threads.shutdown(wait=False)
