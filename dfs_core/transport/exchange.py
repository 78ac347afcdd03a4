"""The asyncio interface to one request on a link, for the side that sends it and for the side that handles it.

An *exchange* consists of a request, its reply, any *interim messages* (events that the responder sends meanwhile), and
up to one byte stream in each direction. The responder's last frame ends the exchange on both sides, even if the
requester's stream was not read completely.

    requester   Link.open ─► send ─► reply or interim ─► read
    responder   Responder.dispatch ─► run_handler ─► the handler: read, event, respond, send

`link_state_machine.py` has the rules of the protocol, and `streams.py` the flow control. This module adds the waiting:
a call queues frames in the state machine, has them written (`link.wire.pump`), and sleeps until the link wakes it
through one of the `on_*` methods.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import TYPE_CHECKING, Generic, Self, cast

import msgspec

from dfs_core.clock import awake_timeout
from dfs_core.encoding.message_base import Done, Failed, Message, Reply
from dfs_core.errors import Cancelled, DfsError, LocalProtocolError, PeerTimeout, RemoteProtocolError, from_wire
from dfs_core.limits import SHORT_CREDIT_BYTES, STREAM_CREDIT_BYTES
from dfs_core.transport.link_state_machine import OpenExchange

if TYPE_CHECKING:
    from dfs_core.model.members.folder_limit import FolderLimit
    from dfs_core.transport.link import Link


Buffer = bytes | bytearray | memoryview


class Signal:
    """A minimal condition variable: `wake` resumes all waiting tasks, which must then recheck their condition."""

    def __init__(self) -> None:
        self._waiting: list[asyncio.Future[None]] = []

    def wake(self) -> None:
        waiting = self._waiting
        self._waiting = []
        for future in waiting:
            if not future.done():
                future.set_result(None)

    async def wait(self) -> None:
        """Wait until the next call of `wake`."""
        future = asyncio.get_running_loop().create_future()
        self._waiting.append(future)
        await future


class BaseExchange:
    """The attributes of a request in progress, whether it came over the main link or over a data connection (lane)."""

    forwarded_for = b""  # the id of the operator whose request another node has forwarded
    folder_limit: FolderLimit | None = None  # of the operator that has sent the request

    def __init__(self, link: Link, request: msgspec.Struct) -> None:
        self.link = link
        self.request = request
        self.cancelled = asyncio.Event()


class Exchange(BaseExchange, Generic[Reply]):
    """One request with its reply and byte streams.

    The requester gets it from `Link.open`, and the responder's handler receives it as its argument. If the other side
    resets the exchange or the link is lost, `cancelled` is set, all calls raise that side's error or PeerUnreachable,
    and the handler's task is cancelled. A handler must therefore shield any work that has to finish. Leaving `async
    with` early resets the exchange.
    """

    def __init__(self, link: Link, state: OpenExchange, request: msgspec.Struct) -> None:
        """Wrap the exchange's `state` in the link's state machine. Only `Link` and `Responder` create exchanges."""
        super().__init__(link, request)
        self._state = state
        self._error: DfsError | None = None  # why the exchange was aborted
        self._reply: msgspec.Struct | None = None  # the reply that the requester has received
        self._unsent_reply: Message | None = None  # the reply that the responder holds back; see `respond`
        self._interims: deque[tuple[msgspec.Struct, int]] = deque()  # unread interim messages, with their sizes
        self._readable = Signal()
        self._writable = Signal()
        self._message_arrived = Signal()
        self._wait_starts: list[float] = []  # since when each task has been waiting for the other side, oldest first
        self._may_stall = False  # see `give_up_credit`
        # The responder sets this for an operator that is limited to folders (`server/folder_limits/`).
        self.narrowed: Callable[[Message], Awaitable[Message | None]] | None = None  # what to send instead, if any
        state.owner = self

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._abort(error if isinstance(error, DfsError) else Cancelled("the request was cancelled"))

    # -- streams

    async def send(self, data: Buffer, *, last: bool = False) -> None:
        """Send data on this side's stream, waiting for flow control credit. If `last` is set, also end the stream.

        `data` is not copied and must not change until this returns. If the responder has already finished, the
        requester's data is discarded and this returns immediately; `reply` then returns the response.
        """
        self._raise_if_aborted()
        self._flush_reply(last=False)
        outgoing = self._state.outgoing
        if self._state.over:
            return
        self.link.connection.send_data(self._state, memoryview(data).cast("B"), last=last)
        self.link.wire.pump()
        try:
            while outgoing.pending:
                await self._wait_with_progress(self._writable, lambda: outgoing.pending_bytes)
        except BaseException:
            # Part of the data may have been sent, and the caller will reuse its buffer, so the stream cannot continue.
            self._abort(Cancelled("sending was cancelled"))
            raise
        self._raise_if_aborted()

    async def finish(self) -> None:
        """End this side's stream. This happens automatically when a handler returns."""
        self._raise_if_aborted()
        self._end_stream()

    async def reset(self, error: DfsError) -> None:
        """Abort the exchange, so that all calls on the other side raise `error`. Does nothing if it has ended."""
        self._abort(error)

    def limit_window(self, window: int) -> None:
        """Limit the flow control window of both streams to `window` bytes. Both sides must call it before sending."""
        self._state.incoming.limit_window(window)
        self._state.outgoing.limit_window(window)

    def widen_window(self, window: int = STREAM_CREDIT_BYTES) -> None:
        """Let the other side send up to `window` bytes before this side reads them, but at most STREAM_CREDIT_BYTES.

        Only links on a Unix socket start with a smaller window than that.
        """
        self._state.incoming.widen_window(min(window, STREAM_CREDIT_BYTES))

    def give_up_credit(self) -> None:
        """Send only the bytes for which the requester calls `grant_credit`. The responder calls it before its reply.

        The requester then sets the pace, so it may pause for any time, like a local client. Pings still find a dead
        one, and `stalled_s` still lets a busy node end the exchange.
        """
        self._state.outgoing.limit_window(0)
        self._may_stall = True

    def grant_credit(self, size: int) -> None:
        """Let the other side send `size` more bytes. From the first call on, it gets no other credit."""
        self._state.incoming.grant(size)
        self._grant_credit()

    def set_pressure(self, is_memory_short: bool) -> None:
        """Narrow the window of the incoming stream while memory is short, and widen it again afterwards."""
        if is_memory_short:
            self._state.incoming.narrow_window(SHORT_CREDIT_BYTES)
        else:
            self.widen_window()

    @property
    def stalled_s(self) -> float:
        """How long this side has been waiting for the other one to send or take data, or 0.0 if it is not waiting."""
        if not self._wait_starts:
            return 0.0
        stalled_since = max(self._wait_starts[0], self._state.last_activity_at)
        return asyncio.get_running_loop().time() - stalled_since

    def fail(self, error: DfsError) -> None:
        """Abort the exchange, so that all calls on both sides raise `error`."""
        self._abort(error)
        self.on_aborted(error)

    async def read(self, size_max: int) -> bytes:
        """Read 1 to `size_max` bytes from the other side's stream. Returns b"" at the end of the stream."""
        incoming = self._state.incoming
        while not incoming.readable:
            self._raise_if_aborted()
            await self._wait_in_time(self._readable)
        if not incoming.ended:  # a stream that has arrived completely stays readable after an abort
            self._raise_if_aborted()
        data = incoming.take(size_max)
        self._grant_credit()
        return data

    async def read_into(self, buffer: bytearray | memoryview) -> int:
        """Fill `buffer` from the other side's stream. Returns the number of bytes, which is smaller only at the end.

        Data is received directly into `buffer`. Only one task may read at a time.
        """
        incoming = self._state.incoming
        if not incoming.ended:
            self._raise_if_aborted()
        incoming.offer(memoryview(buffer).cast("B"))
        try:
            self._grant_credit()
            while not incoming.filled:
                self._raise_if_aborted()
                await self._wait_with_progress(self._readable, lambda: incoming.filled_bytes)
        finally:
            filled = incoming.withdraw()
        return filled

    # -- requester

    async def reply(self, *, timeout_s: float) -> Reply:
        """Wait for the reply and return it; repeated calls return the same reply.

        Raises the peer's error if the reply is `Failed`, and PeerTimeout if no reply arrives within `timeout_s`.
        """
        try:
            async with awake_timeout(timeout_s):
                return await self.wait_reply()
        except TimeoutError:
            raise PeerTimeout(self.link.name, f"no answer within {timeout_s:g} s") from None

    async def wait_reply(self) -> Reply:
        """Wait for the reply without a timeout and return it. Raises the peer's error if the reply is `Failed`."""
        while self._reply is None:
            self._raise_if_aborted()
            await self._message_arrived.wait()
        reply = self._reply
        if isinstance(reply, Failed):
            raise from_wire(reply.code, reply.text, reply.facts, node=self.link.name)
        expected: type[msgspec.Struct] | None = getattr(self.request, "reply", None)
        if not isinstance(reply, Message) or (expected is not None and not isinstance(reply, expected)):
            raise RemoteProtocolError(
                f"malformed reply: {type(reply).__name__} is not a valid reply to {type(self.request).__name__}"
            )
        return cast("Reply", reply)

    async def interim(self) -> Message | None:
        """Return the next interim message, such as an event, or None once the exchange has ended.

        If the responder failed, its error is raised after the last message.
        """
        while not self._interims:
            self._raise_if_aborted()
            if self._state.over:
                if isinstance(self._reply, Failed):
                    await self.wait_reply()  # raises the responder's error
                return None
            await self._message_arrived.wait()
        message, size = self._interims.popleft()
        self._state.incoming.message_read(size)
        self.widen_window()
        self._grant_credit()
        if not isinstance(message, Message):
            raise RemoteProtocolError(f"the peer sent {type(message).__name__}, which is not a valid event")
        return message

    # -- responder

    async def respond(self, message: Message) -> None:
        """Send the reply, which is allowed only once. Data may follow with `send` and `finish`."""
        if self.narrowed is not None:
            narrowed = await self.narrowed(message)
            if narrowed is None:
                raise LocalProtocolError(f"internal error: a limited operator may not get {type(message).__name__}")
            message = narrowed
        self._raise_if_aborted()
        if self._unsent_reply is not None or self._state.replied:
            raise LocalProtocolError("internal error: a request can be answered only once")
        await self.link.room()
        # Send it in the next loop iteration: if the handler has returned by then, one frame also ends the exchange.
        self._unsent_reply = message
        asyncio.get_running_loop().call_soon(self._flush_reply)

    async def event(self, message: Message) -> None:
        """Send an interim message, waiting for flow control credit if the requester reads too slowly."""
        if self.narrowed is not None:
            narrowed = await self.narrowed(message)
            if narrowed is None:
                return
            message = narrowed
        self._raise_if_aborted()
        await self.link.room()
        while not self.link.connection.send_interim(self._state, message):
            await self._wait_for_peer(self._writable)
            self._raise_if_aborted()
        self.link.wire.pump()

    # -- called by the link

    def on_reply(self, reply: msgspec.Struct) -> None:
        """Store the reply that arrived, and wake the tasks waiting for it."""
        self._reply = reply
        self._message_arrived.wake()

    def on_interim(self, message: msgspec.Struct, size: int) -> None:
        """Queue an interim message that arrived. Reading it returns `size` bytes of flow control credit."""
        self._interims.append((message, size))
        self._message_arrived.wake()

    def on_readable(self) -> None:
        """Wake the reader, because the incoming stream has data or has ended."""
        self._readable.wake()

    def on_writable(self) -> None:
        """Wake the writer, because its data was sent or more flow control credit arrived."""
        self._writable.wake()

    def on_aborted(self, error: DfsError) -> None:
        """Fail the exchange with `error`, because the other side reset it or the link was lost."""
        if self._error is None:
            self._error = error
        self.cancelled.set()
        self.on_ended()

    def on_ended(self) -> None:
        """Wake all waiting tasks, because the exchange has ended."""
        for signal in (self._readable, self._writable, self._message_arrived):
            signal.wake()

    def handler_returned(self) -> None:
        """Finish the exchange after its handler returned: reply with `Done` if it sent no reply, and end the stream."""
        if not self._state.over:
            if self._unsent_reply is None and not self._state.replied:
                self._unsent_reply = Done()
            self._end_stream()

    def handler_failed(self, error: DfsError) -> None:
        """Report a handler's error to the requester: as the reply or, if a reply was already sent, by a reset."""
        if self._state.replied:
            self._abort(error)
            return
        self._unsent_reply = failure(error)
        self._flush_reply(last=True)
        self.link.wire.pump()

    # -- waiting, and queueing frames

    def _raise_if_aborted(self) -> None:
        if self._error is not None:
            raise self._error

    async def _wait_for_peer(self, signal: Signal) -> None:
        """Wait for `signal`, and record the start of the wait for `stalled_s`."""
        began = asyncio.get_running_loop().time()
        self._wait_starts.append(began)
        try:
            await signal.wait()
        finally:
            self._wait_starts.remove(began)

    async def _wait_in_time(self, signal: Signal) -> None:
        waiting = self._wait_for_peer(signal)
        await (waiting if self._may_stall else self.link.in_time(waiting))

    async def _wait_with_progress(self, signal: Signal, progress: Callable[[], int]) -> None:
        """Wait for `signal` as long as the counter `progress()` keeps changing. Raises PeerTimeout if it stalls."""
        while True:
            before = progress()
            try:
                await self._wait_in_time(signal)
            except PeerTimeout:
                if progress() == before:
                    raise
            else:
                return

    def _end_stream(self) -> None:
        self._flush_reply(last=True)
        if not self._state.over and not self._state.outgoing.finishing:
            self.link.connection.send_data(self._state, memoryview(b""), last=True)
        self.link.wire.pump()

    def _grant_credit(self) -> None:
        self.link.connection.send_credit(self._state)
        self.link.wire.pump()

    def _flush_reply(self, *, last: bool = False) -> None:
        if self._unsent_reply is not None:
            reply = self._unsent_reply
            self._unsent_reply = None
            self.link.send_reply(self._state, reply, last=last)

    def _abort(self, error: DfsError) -> None:
        """Reset the exchange if it is still open. Later calls raise `error`, unless all incoming data has arrived."""
        if not self._state.over:
            self._unsent_reply = None
            self.link.connection.send_reset(self._state, failure(error))
            self.link.wire.pump()
        if self._error is None and not self._state.incoming.ended:
            self._error = error


Handler = Callable[[Exchange], Awaitable[None]]


def failure(error: DfsError) -> Failed:
    """Convert an error into the `Failed` message that carries it over the wire."""
    return Failed(error.code, str(error), error.facts())


_log = logging.getLogger(__name__)


class Responder:
    """Runs the handler for each incoming request on a link, in a task that is cancelled when the link closes.

    This is the only place on a link that checks whether the peer's role may send a message. A rejected request gets an
    error reply. Rejections are logged only once per message type, so that an unauthenticated peer cannot fill the log.
    """

    def __init__(self, link: Link, handler: Handler | None) -> None:
        """If `handler` is None, all incoming requests are rejected."""
        self._link = link
        self._handler = handler
        self._tasks: dict[Exchange, asyncio.Task[None]] = {}
        self._logged_types: set[type[msgspec.Struct]] = set()

    def admits(self, message: msgspec.Struct) -> bool:
        """Return whether the peer's role may send this one-way message, and log a rejection."""
        reason = _refusal(self._link.role, message)
        if reason:
            self._log_refusal(message, reason)
        return not reason

    def dispatch(self, state: OpenExchange, message: msgspec.Struct) -> Exchange | None:
        """Start the handler for an incoming request. Returns its exchange, or None if the request was rejected."""
        if self._handler is None:
            self._reject(state, message, "this end of the connection accepts no requests")
            return None
        if reason := _refusal(self._link.role, message):
            self._reject(state, message, reason)
            return None
        # A cancelled request no longer counts against `requests_max`, although its handler may still be running.
        if len(self._tasks) >= 2 * self._link.connection.own_hello.requests_max:
            self._link.drop("too many cancelled requests are still running: requests are sent and cancelled too fast")
            return None
        exchange = Exchange(self._link, state, message)
        task = asyncio.get_running_loop().create_task(run_handler(exchange, self._handler))
        self._tasks[exchange] = task
        task.add_done_callback(lambda _: self._tasks.pop(exchange, None))
        return exchange

    def cancel(self, exchange: Exchange) -> None:
        """Cancel the handler of an exchange, if it is running."""
        task = self._tasks.get(exchange)
        if task is not None:
            task.cancel()

    async def wait_idle(self) -> None:
        """Wait until all running handlers have finished."""
        while self._tasks:
            await asyncio.wait(list(self._tasks.values()))

    def _reject(self, state: OpenExchange, message: msgspec.Struct, reason: str) -> None:
        self._log_refusal(message, reason)
        self._link.send_reply(state, Failed("not_allowed", reason), last=True)

    def _log_refusal(self, message: msgspec.Struct, reason: str) -> None:
        if type(message) not in self._logged_types:
            self._logged_types.add(type(message))
            _log.warning("%s: refused: %s", self._link.address, reason)


async def run_handler(exchange: Exchange, handler: Handler) -> None:
    """Run the handler for a request, then finish the exchange with its result or its error."""
    try:
        await handler(exchange)
        exchange.handler_returned()
    except DfsError as error:
        exchange.handler_failed(error)
    except asyncio.CancelledError:
        exchange.handler_failed(Cancelled("the request was stopped before the node had finished handling it"))
        raise
    except Exception:  # noqa: BLE001 - the requester must get a reply even if the handler has a bug
        _log.exception("%s: %s failed", exchange.link.address, type(exchange.request).__name__)
        exchange.handler_failed(DfsError("the request failed with an internal error; the node's log has the details"))


def _refusal(role: str, message: msgspec.Struct) -> str:
    """Return why a peer with this role may not send `message`, or "" if it may."""
    # Imported late, because it loads all message types, which a client does not need.
    from dfs_core.transport.sender_authorization import refusal

    return refusal(role, message)
