"""The wire protocol of one link as a state machine without I/O: bytes in, events and bytes out.

    GREETING          ──their HELLO────►  OPEN
    GREETING or OPEN  ──our GOODBYE────►  CLOSING
    GREETING or OPEN  ──their GOODBYE──►  CLOSED
    any state         ──EOF────────────►  CLOSED

A link carries frames (`encoding/frame.py`); capitals such as HELLO name their kinds and flags. The *dialler*, the side
that connected, sends its HELLO first, and the listener replies with its own. Then both sides may send requests. Each
request opens an *exchange*, which contains the reply, interim messages such as progress events, and one byte stream in
each direction (`streams.py`). The exchange ends with a REPLY that has the flag LAST, the responder's final DATA, or a
RESET from either side. Later frames for an ended exchange are ignored; frames for one that never existed are an error.

The file defines the states and the events, then three parts: `Exchanges` (the open requests), `Outbox` (the frames to
send) and `Deadlines` (timeouts and pings). `LinkStateMachine`, at the end, combines these parts.

Frames are sent by priority: first CREDIT, PING and PONG, then messages in order, then one DATA frame from each stream
in turn. A heartbeat therefore waits for at most one DATA frame, and no stream starves another.

The caller does the I/O and supplies the time. `receive_buffer()` returns memory to fill, and `received(n, now)` must
follow before any other call. `events()` returns what happened, `data_to_send()` returns the buffers to write, and
`tick(now)` must be called at `next_deadline()`. If the other side violates the protocol, RemoteProtocolError is raised
once and a GOODBYE with the reason is queued; the connection is then CLOSING and ignores input.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from enum import Enum, auto
from typing import Any

import msgspec

from dfs_core.encoding.codec import Codec
from dfs_core.encoding.frame import (
    END,
    GOODBYE_BYTES_MAX,
    LAST,
    PING_BYTES,
    RESET_BYTES_MAX,
    Header,
    Kind,
    MessageFlag,
    decode_credit,
    encode_credit,
    encode_frame,
    encode_header,
)
from dfs_core.encoding.message_base import is_understood
from dfs_core.errors import (
    HelloRefused,
    LocalProtocolError,
    NoCommonProtocol,
    PeerTooOld,
    ProtocolError,
    RemoteProtocolError,
)
from dfs_core.limits import (
    FRAME_TIMEOUT_S,
    HELLO_TIMEOUT_S,
    LINK_SILENT_S,
    PING_INTERVAL_S,
    STREAM_STALL_S,
    WINDOW_RECENT_S,
)
from dfs_core.model.members.round_trips import RoundTrips, timeout_factor
from dfs_core.problems.text_parsers import NO_PROTOCOL, is_sender_older
from dfs_core.problems.too_old import THIS_MACHINE, too_old
from dfs_core.transport.hello import CODECS, Hello, LinkTerms, decode_hello, encode_hello, negotiate
from dfs_core.transport.streams import Inbox, ReceiveStream, SendStream


class State(Enum):
    """The states of a connection."""

    GREETING = auto()
    OPEN = auto()
    CLOSING = auto()
    CLOSED = auto()


class Input(Enum):
    """The inputs that drive a connection's state machine."""

    HELLO = auto()
    FRAME = auto()  # any other frame from the other side
    GOODBYE = auto()  # from the other side
    CLOSE = auto()  # by this side
    LOST = auto()


# All allowed transitions; anything else is a protocol error. docs/internals/protocol.md shows them.
TRANSITIONS: dict[tuple[State, Input], State] = {
    (State.GREETING, Input.HELLO): State.OPEN,
    (State.GREETING, Input.GOODBYE): State.CLOSED,
    (State.GREETING, Input.CLOSE): State.CLOSING,
    (State.OPEN, Input.FRAME): State.OPEN,
    (State.OPEN, Input.GOODBYE): State.CLOSED,
    (State.OPEN, Input.CLOSE): State.CLOSING,
    **{(state, Input.LOST): State.CLOSED for state in State},
}


def next_state(state: State, trigger: Input) -> State:
    """Return the connection state that follows an input. Raises RemoteProtocolError if the input is not allowed."""
    try:
        return TRANSITIONS[state, trigger]
    except KeyError:
        raise RemoteProtocolError(
            f"protocol violation: {trigger.name} is not allowed while the connection is {state.name}"
        ) from None


class OpenExchange:
    """The protocol state of one request on a connection.

    `ours` is true if this side sent the request. Once `over` is set, no more frames are sent or accepted for it, but
    data that arrived earlier can still be read from `incoming`. `owner` is free for the caller to use.
    """

    __slots__ = ("id", "incoming", "is_queued", "last_activity_at", "ours", "outgoing", "over", "owner", "replied")

    def __init__(self, id_: int, *, ours: bool, incoming: ReceiveStream, outgoing: SendStream) -> None:
        self.id = id_
        self.ours = ours
        self.incoming = incoming
        self.outgoing = outgoing
        self.replied = False
        self.over = False
        self.is_queued = False  # its stream is queued in the outbox
        self.last_activity_at = 0.0  # when the peer last sent data or credit
        self.owner: Any = None


class HelloReceived(msgspec.Struct, frozen=True):
    """Event: the peer's HELLO was accepted, and the connection is open with the negotiated `terms`."""

    hello: Hello
    terms: LinkTerms


class RequestReceived(msgspec.Struct, frozen=True):
    """Event: the peer sent a request, which needs a reply."""

    exchange: OpenExchange
    message: msgspec.Struct


class ReplyReceived(msgspec.Struct, frozen=True):
    """Event: the reply to one of this side's requests arrived."""

    exchange: OpenExchange
    message: msgspec.Struct


class InterimReceived(msgspec.Struct, frozen=True):
    """Event: an interim message for a request arrived. Reading it returns `size` bytes of flow control credit."""

    exchange: OpenExchange
    message: msgspec.Struct
    size: int


class OneWayReceived(msgspec.Struct, frozen=True):
    """Event: a one-way message arrived, which gets no reply."""

    message: msgspec.Struct


class StreamReadable(msgspec.Struct, frozen=True):
    """Event: an incoming stream has new data, has filled the reader's buffer, or has ended."""

    exchange: OpenExchange


class StreamDrained(msgspec.Struct, frozen=True):
    """Event: the data queued on an outgoing stream was completely sent or discarded."""

    exchange: OpenExchange


class CreditReceived(msgspec.Struct, frozen=True):
    """Event: an outgoing stream received flow control credit and may continue."""

    exchange: OpenExchange


class ResetReceived(msgspec.Struct, frozen=True):
    """Event: the peer aborted an exchange. `message` may contain the reason."""

    exchange: OpenExchange
    message: msgspec.Struct | None


class ExchangeOver(msgspec.Struct, frozen=True):
    """Event: an exchange has ended. `lost` is true if it ended because the connection closed."""

    exchange: OpenExchange
    lost: bool


class GoodbyeReceived(msgspec.Struct, frozen=True):
    """Event: the peer is closing the connection."""

    reason: str


# These are msgspec structs because defining a dataclass takes a hundred times as long, which every command would pay.
Event = (
    HelloReceived
    | RequestReceived
    | ReplyReceived
    | InterimReceived
    | OneWayReceived
    | StreamReadable
    | StreamDrained
    | CreditReceived
    | ResetReceived
    | ExchangeOver
    | GoodbyeReceived
)


ID_MAX = 2**32 - 1


class Exchanges:
    """The open exchanges of a connection, by id.

    The dialler uses odd ids and the listener even ones, each in ascending order. The id alone therefore shows whether a
    frame is merely late or belongs to an exchange that never existed.
    """

    def __init__(self, *, dialled: bool) -> None:
        self._dialled = dialled
        self._open: dict[int, OpenExchange] = {}
        self._next_id = 1 if dialled else 2
        self._last_peer_id = 0
        self.theirs_count = 0  # open requests from the peer

    @property
    def ours_count(self) -> int:
        """The number of open requests from this side."""
        return len(self._open) - self.theirs_count

    @property
    def exhausted(self) -> bool:
        """Whether all request ids are used up (after two billion requests), so that a new link is needed."""
        return self._next_id > ID_MAX

    def open_ours(self, incoming: ReceiveStream, outgoing: SendStream) -> OpenExchange:
        """Open an exchange for a request from this side, with the next free id."""
        exchange = OpenExchange(self._next_id, ours=True, incoming=incoming, outgoing=outgoing)
        self._next_id += 2
        self._open[exchange.id] = exchange
        return exchange

    def open_theirs(self, id_: int, incoming: ReceiveStream, outgoing: SendStream) -> OpenExchange:
        """Open an exchange for a request from the peer. Raises RemoteProtocolError if the peer may not use this id."""
        if self._is_ours(id_) or id_ <= self._last_peer_id:
            raise RemoteProtocolError(f"protocol violation: a request has the id {id_}, which its sender may not use")
        self._last_peer_id = id_
        exchange = self._open[id_] = OpenExchange(id_, ours=False, incoming=incoming, outgoing=outgoing)
        self.theirs_count += 1
        return exchange

    def find(self, id_: int) -> OpenExchange | None:
        """Return the exchange with this id, or None if it has ended. Raises RemoteProtocolError if it never existed."""
        exchange = self._open.get(id_)
        if exchange is not None:
            return exchange
        last_used_id = self._next_id - 2 if self._is_ours(id_) else self._last_peer_id
        if id_ > last_used_id:
            raise RemoteProtocolError(f"protocol violation: a frame belongs to the request {id_}, which does not exist")
        return None

    def remove(self, exchange: OpenExchange) -> None:
        """Remove an ended exchange."""
        del self._open[exchange.id]
        if not exchange.ours:
            self.theirs_count -= 1

    def all(self) -> list[OpenExchange]:
        """Return the open exchanges, oldest first."""
        return list(self._open.values())

    def _is_ours(self, id_: int) -> bool:
        is_from_dialler = id_ % 2 == 1
        return is_from_dialler == self._dialled


Piece = bytes | memoryview


class Outbox:
    """The prioritised queue of frames to send.

    Stream data is split into DATA frames only when it is taken, so that more urgent frames can still overtake it.
    """

    def __init__(self) -> None:
        self._urgent: deque[bytes] = deque()
        self._pong: bytes | None = None
        self._messages: deque[bytes] = deque()
        self._streams: deque[OpenExchange] = deque()
        self.messages_bytes = 0

    def add_urgent(self, frame: bytes) -> None:
        """Add a HELLO, PING or CREDIT. They are sent in order, before everything else."""
        self._urgent.append(frame)

    def add_pong(self, frame: bytes) -> None:
        """Add a PONG, which is sent before messages and data.

        Only the newest PONG is kept, so a flood of pings uses no memory.
        """
        self._pong = frame

    def add_message(self, frame: bytes) -> None:
        """Add a message, RESET or GOODBYE. They are sent in order, before data."""
        self._messages.append(frame)
        self.messages_bytes += len(frame)

    def add_stream(self, exchange: OpenExchange) -> None:
        """Queue the exchange's outgoing stream for sending, if it has a frame ready and is not queued yet."""
        if exchange.outgoing.ready and not exchange.is_queued:
            exchange.is_queued = True
            self._streams.append(exchange)

    def drop_streams(self) -> None:
        """Discard all queued streams, so that no more DATA frames are sent."""
        self._streams.clear()

    def take(self, size_max: int, frame_bytes_max: int) -> tuple[list[Piece], list[OpenExchange]]:
        """Dequeue about `size_max` bytes of frames, and at least one complete frame if any is queued.

        Returns the buffers to write, and the exchanges whose queued data is now completely taken. Payloads are views of
        the senders' memory, not copies.
        """
        pieces: list[Piece] = [*self._urgent]
        self._urgent.clear()
        if self._pong is not None:
            pieces.append(self._pong)
            self._pong = None
        size = 0
        while self._messages and size < size_max:
            frame = self._messages.popleft()
            self.messages_bytes -= len(frame)
            pieces.append(frame)
            size += len(frame)
        drained: list[OpenExchange] = []
        while self._streams and size < size_max:
            exchange = self._streams.popleft()
            exchange.is_queued = False
            outgoing = exchange.outgoing
            if not outgoing.ready:
                continue
            payload, last = outgoing.next_frame(frame_bytes_max)
            pieces.append(encode_header(Kind.DATA, END if last else 0, exchange.id, len(payload)))
            if len(payload):
                pieces.append(payload)
            size += len(payload)
            self.add_stream(exchange)  # at the end of the queue, so that the streams take turns
            if not outgoing.pending:
                drained.append(exchange)
        return pieces, drained


# These times are multiples of `Timing.ping_s`. Nodes send each other a report once per such interval. The times lie
# between whole intervals, so that a link that carries reports needs no extra packets for pings.
#
# Pings that check whether a silent peer is alive. With the default interval of 1 s, a peer that falls silent at 0 s is
# pinged so that its PONG arrives between 1.875 s and 2.25 s. At 3 s (SUSPECT_AFTER_S), it would count as suspect.
_SILENCE_MIN = 1.125  # the shortest silence before a ping, which applies if round trips are slow or unknown
_SILENCE_USUAL = 1.875  # the silence after which the PONG should arrive; the ping goes a round trip earlier
_TURN_DELAY = 0.4  # silence counts only from this long after an own ping, so that the other side pings next
_WAKE_UP_GRID = 0.375  # pings are delayed to a multiple of this, so that the pings of many links share one wake-up
# Pings that measure the round trip time (RTT), even if the peer is not silent:
_RTT_FIRST_MAX = 2.125  # the longest time before the first measurement
_RTT_INTERVAL_MAX = 4.75  # the longest time between two measurements
_RTT_INTERVAL_EARLY = 1.75  # after this long, a ping is sent along with the next one-way message
_RTT_INTERVAL_NEW_LINK = 0.05  # a new link that seems slow is measured this often, since its peer may only be busy

_PINGS_REMEMBERED = 16  # unanswered pings; on a congested network, a PONG may arrive several pings later
_SUSPENDED_S = 1.0  # a deadline check that is later than this means that the process was suspended


def hello_missed(hello_s: float) -> str:
    """Return the reason for closing a link on which no HELLO has arrived within `hello_s` seconds."""
    return f"the handshake timed out: no HELLO within {hello_s:g} s"


class Timing(msgspec.Struct, frozen=True):
    """The timeouts of a connection, in seconds.

    If `ping_s` is None, no pings are sent and the peer may stay silent; this suits a local socket, which reports when
    the other process exits. If `frame_s` is None, the peer may pause in the middle of a frame.
    """

    hello_s: float = HELLO_TIMEOUT_S
    frame_s: float | None = FRAME_TIMEOUT_S
    ping_s: float | None = PING_INTERVAL_S
    silent_s: float = LINK_SILENT_S
    stall_s: float | None = STREAM_STALL_S  # how long a stream may stall while a task waits; None for no limit
    window_s: float = WINDOW_RECENT_S  # the window of a stream grows by what was read in this time


# For clients on the same machine, where the socket reports when the other process exits. A user may pause a terminal or
# suspend the program (Ctrl-Z) in the middle of a frame. That ties up at most one message, and the number of links is
# limited. There is no latency that a larger window could hide.
LOCAL_TIMING = Timing(ping_s=None, stall_s=None, frame_s=None, window_s=0.0)


class Deadlines:
    """Tracks the timeouts and pings of a connection that was opened at `now`.

    The HELLO and each frame must be completed in time, so that a peer cannot occupy a link by sending one byte per
    second. Pings measure the round trip time and show that an idle link works.

    While this process is suspended, it cannot hear the peer. After a suspension, all deadlines are therefore extended
    by its duration, plus a moment to read what has arrived.
    """

    def __init__(self, timing: Timing, now: float, phase: float = 0.0) -> None:
        """`phase`, from 0 to 1, shifts the pings, so that nodes on one machine do not all send theirs at once."""
        self._phase = phase
        self.received_at = now
        self.trips = RoundTrips()
        self._timing = timing
        self._hello_due: float | None = now + timing.hello_s
        self._frame_due: float | None = None
        self._suspended_s = 0.0  # time suspended since the last received bytes
        self._checked_at = now  # the last time at which this process is known to have run
        self._pinged_at = now
        self._pings_count = 0
        self._unanswered: dict[bytes, float] = {}  # when each ping was sent, oldest first

    def on_received(self, now: float, *, mid_frame: bool, completed: bool) -> None:
        """Update the deadlines after bytes were received.

        `completed` is true if they completed a frame, and `mid_frame` if the last frame is still incomplete.
        """
        self.received_at = now
        self._suspended_s = 0.0
        self._checked_at = now
        if not mid_frame or self._timing.frame_s is None:
            self._frame_due = None
        elif self._frame_due is None or completed:
            self._frame_due = now + self._timing.frame_s

    def on_hello(self) -> None:
        """Record that the peer's HELLO arrived, so that the handshake timeout ends and the idle timeout applies."""
        self._hello_due = None

    def on_pong(self, token: bytes, now: float) -> None:
        """Record the round trip time for a received PONG. It is ignored unless it matches a recent ping."""
        sent_at = self._unanswered.pop(token, None)
        if sent_at is not None:
            self.trips.record(max(0.0, now - sent_at))

    def next(self) -> float | None:
        """Return the time of the next deadline or ping, or None if there is none."""
        times = [due for due in (self._hello_due, self._frame_due) if due is not None]
        if self._hello_due is None and self._timing.ping_s is not None:
            times += [self._next_ping(self._timing.ping_s), self._silent_due]
        return min(times, default=None)

    def missed(self, now: float) -> str:
        """Return a description of the deadline that the peer has missed by `now`, or "" if it has missed none."""
        due = self.next()
        late_s = 0.0 if due is None else now - max(due, self._checked_at)
        self._checked_at = now
        if late_s > _SUSPENDED_S:
            self._extend_deadlines(late_s + _SUSPENDED_S)  # plus a moment to read what arrived in the meantime
        if self._hello_due is not None and now >= self._hello_due:
            return hello_missed(self._timing.hello_s)
        if self._frame_due is not None and now >= self._frame_due:
            return f"the connection is too slow: a frame took longer than {self._timing.frame_s:g} s to arrive"
        if self._hello_due is None and self._timing.ping_s is not None and now >= self._silent_due:
            return f"no response for {now - self.received_at - self._suspended_s:.0f} s"
        return ""

    def ping(self, now: float, *, early: bool = False) -> bytes | None:
        """Return the payload of a PING if one is due, and otherwise None.

        With `early`, a ping is due as soon as the last one is _RTT_INTERVAL_EARLY old.
        """
        ping_s = self._timing.ping_s
        if ping_s is None or self._hello_due is not None:
            return None
        due = (self._pinged_at + _RTT_INTERVAL_EARLY * ping_s) if early else self._next_ping(ping_s)
        if now < due:
            return None
        self._pings_count += 1
        self._pinged_at = now
        token = self._pings_count.to_bytes(PING_BYTES, "big")
        self._unanswered[token] = now
        if len(self._unanswered) > _PINGS_REMEMBERED:
            oldest = next(iter(self._unanswered))
            del self._unanswered[oldest]
        return token

    @property
    def slow_s(self) -> float:
        """A pessimistic estimate of the round trip time, in seconds.

        A frame that is still arriving delays the next message, so the estimate is at least as long as that frame has
        taken so far.
        """
        frame_began = self.received_at
        if self._frame_due is not None:
            # The deadline was set to `frame_s` after the frame's start. A suspension moves it, and so does not count.
            frame_began = self._frame_due - (self._timing.frame_s or 0.0)
        return max(self.trips.slow_s, self.received_at - frame_began)

    @property
    def _silent_due(self) -> float:
        """The time at which the peer will have been silent for too long. A slow link gets more time."""
        return self.received_at + self._suspended_s + self._timing.silent_s * timeout_factor(self.trips.slow_s)

    def _next_ping(self, ping_s: float) -> float:
        """Return when the next ping is due: after a silence of the peer, or for the next measurement if sooner."""
        if self.trips.needs_more and not self._unanswered:  # a new link that seems slow
            return max(self.received_at, self._pinged_at + _RTT_INTERVAL_NEW_LINK * ping_s)
        after_shortest_silence = max(self.received_at, self._pinged_at) + _SILENCE_MIN * ping_s
        if self.trips.last_s is None:  # the round trip time is not known yet
            first_measurement = self._pinged_at + _RTT_FIRST_MAX * ping_s
            return min(after_shortest_silence, first_measurement)
        silent_since = max(self.received_at, self._pinged_at + _TURN_DELAY * ping_s)
        after_usual_silence = silent_since + _SILENCE_USUAL * ping_s - self.trips.slow_s
        after_silence = max(after_shortest_silence, self._next_wake_up(after_usual_silence, ping_s))
        next_measurement = self._pinged_at + _RTT_INTERVAL_MAX * ping_s
        return min(after_silence, next_measurement)

    def _next_wake_up(self, time: float, ping_s: float) -> float:
        """Round `time` up to the grid of times at which all links of this node send their pings."""
        delay_s = (self._phase * ping_s - time) % (_WAKE_UP_GRID * ping_s)
        return round(time + delay_s, 6)  # rounded, so that all links get exactly the same float

    def _extend_deadlines(self, suspended_s: float) -> None:
        self._suspended_s += suspended_s
        if self._hello_due is not None:
            self._hello_due += suspended_s
        if self._frame_due is not None:
            self._frame_due += suspended_s


_INPUTS = {Kind.HELLO: Input.HELLO, Kind.GOODBYE: Input.GOODBYE}  # every other kind is Input.FRAME
_CREDIT_MAX = 2**40


def _end_without_data(stream: ReceiveStream) -> None:
    """End `stream` as if the header (`ending`) and the payload (`ended`) of its last DATA frame had arrived."""
    stream.ending = stream.ended = True


class LinkStateMachine:
    """The protocol state machine for one end of a link, without I/O. Callers must not modify its attributes."""

    def __init__(
        self,
        hello: Hello,
        *,
        dialled: bool,
        now: float,
        timing: Timing | None = None,
        judge: Callable[[Hello], str] = lambda hello: "",
        on_ping: Callable[[], None] = lambda: None,
        peer_name: str = "",
    ) -> None:
        """Start a connection with this side's `hello`.

        A dialler queues its HELLO immediately; a listener waits for the dialler's and adopts its `purpose`. `judge`
        returns a reason to reject the peer's HELLO, or "" to accept it. `on_ping` is called when a PING or PONG was
        queued, so that the caller can send its waiting messages in the same packet. `peer_name` is the name of the
        member at the other end, for the GOODBYE that it gets if it is too old.
        """
        self._on_ping = on_ping
        self._peer_name = peer_name
        self.is_peer_older: bool | None = None  # set if the handshake has failed for lack of a common protocol
        self.state = State.GREETING
        self.hello: Hello | None = None  # the peer's
        self.own_hello = hello  # it has the limits that the peer must respect
        self._dialled = dialled
        self._judge = judge
        self._timing = timing or Timing()
        phase = hello.node[0] / 256 if hello.node else 0.0  # node ids are random, and a client has none
        self.deadlines = Deadlines(self._timing, now, phase=phase)
        self._terms: LinkTerms | None = None
        self._codec: Codec | None = None
        self._events: list[Event] = []
        self._inbox = Inbox(self)
        self._discard_buffer = memoryview(bytearray(4096))
        self._outbox = Outbox()
        self.exchanges = Exchanges(dialled=dialled)
        self._now = now
        if dialled:
            self._outbox.add_urgent(encode_frame(Kind.HELLO, encode_hello(hello)))

    @property
    def codec(self) -> Codec:
        """The codec that the two sides have agreed on. Only valid once the peer's HELLO has arrived."""
        assert self._codec is not None
        return self._codec

    # -- bytes in

    def receive_buffer(self) -> memoryview:
        """Return a non-empty buffer to receive the next bytes into. The caller must call `received` next."""
        return self._inbox.buffer() if self.state in (State.GREETING, State.OPEN) else self._discard_buffer

    def received(self, size: int, now: float) -> None:
        """Process `size` bytes that were received into `receive_buffer()`.

        Raises RemoteProtocolError if they violate the protocol; complete frames before the violation still take effect.
        Bytes are ignored in the states CLOSING and CLOSED.
        """
        if self.state not in (State.GREETING, State.OPEN):
            return
        self._now = now
        frames_before = self._inbox.frames_count
        try:
            self._inbox.received(size)
        except NoCommonProtocol as error:
            self.is_peer_older = error.is_peer_older
            raise self._protocol_error(self._goodbye_without_protocol()) from error
        except HelloRefused as error:
            raise self._protocol_error(str(error)) from error
        except ProtocolError as error:
            prefix = "it is not a dfs node: " if self.state is State.GREETING else ""
            raise self._protocol_error(f"{prefix}{error}") from error
        completed = self._inbox.frames_count != frames_before
        self.deadlines.on_received(now, mid_frame=self._inbox.mid_frame, completed=completed)

    def _goodbye_without_protocol(self) -> str:
        """Return the reason for the other side's user. A release that is too old shows it as it is."""
        if not self.is_peer_older:
            return f"{NO_PROTOCOL}{too_old('the other side', newer='yours')}"
        if self._peer_name:
            return str(too_old(self._peer_name))
        return str(too_old("this program", where=THIS_MACHINE))

    def receive_eof(self) -> None:
        """Handle the end of the peer's data by closing the connection and ending all exchanges."""
        self.state = next_state(self.state, Input.LOST)
        self._end_all()

    def events(self) -> list[Event]:
        """Return the events since the last call, in order."""
        events = self._events
        self._events = []
        return events

    # -- bytes out

    def data_to_send(self, size_max: int = 512 * 1024) -> list[Piece]:
        """Return the buffers to write to the socket now, in order, or an empty list if there is nothing to send.

        They must not change until they are written. No DATA frame is larger than `size_max`.
        """
        frame_bytes_max = min(size_max, self._terms.send_frame_bytes_max) if self._terms else 0
        pieces, drained = self._outbox.take(size_max, frame_bytes_max)
        for exchange in drained:
            self._events.append(StreamDrained(exchange))
            if exchange.outgoing.ended and not exchange.ours:  # the responder's final DATA ends the exchange
                self._end(exchange)
        return pieces

    @property
    def queued_bytes(self) -> int:
        """The total size of all queued messages. It is up to the caller to limit it."""
        return self._outbox.messages_bytes

    # -- time

    def next_deadline(self) -> float | None:
        """Return the time at which `tick` must next be called, or None if there is no deadline."""
        return self.deadlines.next() if self.state in (State.GREETING, State.OPEN) else None

    def tick(self, now: float) -> None:
        """Check the deadlines and queue a ping if one is due. Raises RemoteProtocolError if the peer missed one."""
        if self.state not in (State.GREETING, State.OPEN):
            return
        if reason := self.deadlines.missed(now):
            raise self._protocol_error(reason)
        if token := self.deadlines.ping(now):
            self._outbox.add_urgent(encode_frame(Kind.PING, token))
            self._on_ping()

    def ping_early(self, now: float) -> None:
        """Queue a ping that is due soon, so that it shares a packet with the data that is being sent."""
        if self.state is State.OPEN and (token := self.deadlines.ping(now, early=True)):
            self._outbox.add_urgent(encode_frame(Kind.PING, token))

    # -- sending

    @property
    def requests_free(self) -> bool:
        """Whether another request can be sent without exceeding the peer's limit on concurrent requests."""
        return self._terms is not None and self.exchanges.ours_count < self._terms.send_requests_max

    def check_understood(self, message: msgspec.Struct) -> None:
        """Raise PeerTooOld if the peer's HELLO shows that it does not know the message, or a field that is in use.

        Every method that sends a message checks this first, and leaves the connection unchanged if it raises.
        """
        theirs = self.hello
        if theirs is not None and not is_understood(message, theirs.protocol_max):
            # A control socket sends no node id. For the user of the local client, its node is "this node".
            node = f"node {theirs.node.hex()[:12]}" if theirs.node else "this node"
            is_client = not self._dialled and theirs.purpose != "peer"
            raise PeerTooOld("the client" if is_client else node, theirs.version)

    def send_request(self, message: msgspec.Struct, *, last: bool) -> OpenExchange:
        """Queue a request and return its exchange. Set `last` if no data will follow from this side.

        Raises LocalProtocolError if the connection is not OPEN, or too many requests are open.
        """
        if self._terms is None or not self.requests_free:
            raise LocalProtocolError(
                "internal error: cannot send a request: the link is not open or has too many in progress"
            )
        payload = self._encode(message)
        exchange = self.exchanges.open_ours(*self._new_streams(ours=True, last=last))
        self._send_message(MessageFlag.REQUEST | (LAST if last else 0), exchange.id, payload)
        return exchange

    def send_reply(self, exchange: OpenExchange, message: msgspec.Struct, *, last: bool) -> None:
        """Queue the reply to a request. Does nothing if the exchange has already ended.

        If `last` is set, no data follows and the exchange ends.
        """
        if exchange.over:
            return
        if exchange.ours or exchange.replied:
            raise LocalProtocolError("internal error: a request can be answered only once, and only by its responder")
        payload = self._encode(message)
        exchange.replied = True
        self._send_message(MessageFlag.REPLY | (LAST if last else 0), exchange.id, payload)
        if last:
            self._end(exchange)

    def send_interim(self, exchange: OpenExchange, message: msgspec.Struct) -> bool:
        """Queue an interim message for a request, or drop it if the exchange has ended.

        Returns False if the caller must try again, because flow control credit is lacking.
        """
        if exchange.over:
            return True
        if exchange.ours:
            raise LocalProtocolError("internal error: only the responder may send interim messages")
        if exchange.outgoing.credit <= 0:
            return False
        payload = self._encode(message)
        exchange.outgoing.credit -= len(payload)
        self._send_message(MessageFlag.INTERIM, exchange.id, payload)
        return True

    def send_one_way(self, message: msgspec.Struct) -> None:
        """Queue a one-way message, which gets no reply."""
        self._send_message(MessageFlag.ONE_WAY, 0, self._encode(message))

    def send_data(self, exchange: OpenExchange, data: memoryview, *, last: bool) -> None:
        """Queue the next data of this side's stream. A StreamDrained or ExchangeOver event follows.

        Does nothing if the exchange has ended.
        """
        if exchange.over:
            return
        if not exchange.ours and not exchange.replied:
            raise LocalProtocolError("internal error: data can be sent only after the reply")
        exchange.outgoing.queue(data, last=last)
        self._outbox.add_stream(exchange)

    def send_reset(self, exchange: OpenExchange, message: msgspec.Struct | None) -> None:
        """Abort the exchange, sending `message` as the reason. Does nothing if it has already ended."""
        if exchange.over:
            return
        payload = b"" if message is None else self._encode(message)
        if len(payload) > RESET_BYTES_MAX:
            payload = b""  # the reason is optional
        self._outbox.add_message(encode_frame(Kind.RESET, payload, id_=exchange.id))
        self._end(exchange)

    def send_goodbye(self, reason: str) -> None:
        """Queue a GOODBYE (the frame that closes the connection) after all queued messages. Idempotent.

        All open exchanges end immediately.
        """
        if self.state in (State.GREETING, State.OPEN):
            self.state = next_state(self.state, Input.CLOSE)
            self._outbox.drop_streams()
            payload = reason.encode("utf-8", "replace")[:GOODBYE_BYTES_MAX]
            self._outbox.add_message(encode_frame(Kind.GOODBYE, payload))
            self._end_all()

    def send_credit(self, exchange: OpenExchange) -> None:
        """Grant the peer flow control credit for data that was read, once enough has accumulated for a CREDIT frame.

        Call this after reading from the incoming stream.
        """
        if exchange.over:
            return
        if credit := exchange.incoming.credit_due(self._now):
            self._outbox.add_urgent(encode_frame(Kind.CREDIT, encode_credit(credit), id_=exchange.id))

    # -- received frames (`streams.FrameSink`)

    def on_header(self, header: Header) -> ReceiveStream | None:
        """Validate a frame's header. For a DATA frame of an open exchange, return the stream that receives it."""
        kind = header.kind
        next_state(self.state, _INPUTS.get(kind, Input.FRAME))  # only a check; the complete frame changes the state
        limits = self.own_hello
        if kind == Kind.MESSAGE and header.size > limits.message_bytes_max:
            raise RemoteProtocolError(
                f"protocol violation: a message has {header.size} bytes; the limit is {limits.message_bytes_max}"
            )
        if kind != Kind.DATA:
            return None
        if header.size > limits.frame_bytes_max:
            raise RemoteProtocolError(
                f"protocol violation: a DATA frame has {header.size} bytes; the limit is {limits.frame_bytes_max}"
            )
        exchange = self.exchanges.find(header.id)
        if exchange is None:
            return None
        if exchange.ours and not exchange.replied:
            raise RemoteProtocolError("protocol violation: the peer sent data before the reply")
        exchange.incoming.begin_frame(header.size, last=bool(header.flags & END))
        return exchange.incoming

    def on_data(self, header: Header, *, is_complete: bool, wakes_reader: bool) -> None:
        """Handle the arrival of some or all of a DATA frame's payload.

        `is_complete` is true if the whole frame has arrived, and `wakes_reader` if the stream's reader can continue.
        """
        exchange = self.exchanges.find(header.id)
        if exchange is None:
            return
        exchange.last_activity_at = self._now
        self.send_credit(exchange)
        if is_complete and exchange.incoming.ended and exchange.ours:  # the responder's final DATA
            self._end(exchange)
        if wakes_reader:
            self._events.append(StreamReadable(exchange))

    def on_frame(self, header: Header, payload: memoryview) -> None:
        """Handle a complete received frame of any kind except DATA."""
        kind = header.kind
        if kind == Kind.MESSAGE:
            self._on_message(header, payload)
        elif kind == Kind.CREDIT:
            self._on_credit(header, decode_credit(payload))
        elif kind == Kind.PING:
            self._outbox.add_pong(encode_frame(Kind.PONG, bytes(payload)))
            self._on_ping()
        elif kind == Kind.PONG:
            self.deadlines.on_pong(bytes(payload), self._now)
        elif kind == Kind.RESET:
            self._on_reset(header, payload)
        elif kind == Kind.HELLO:
            self._on_hello(payload)
        else:
            self._on_goodbye(payload)

    def _on_reset(self, header: Header, payload: memoryview) -> None:
        exchange = self.exchanges.find(header.id)
        if exchange is not None:
            message = self._decode(payload) if len(payload) else None
            self._events.append(ResetReceived(exchange, message))
            self._end(exchange)

    def _on_goodbye(self, payload: memoryview) -> None:
        reason = bytes(payload).decode("utf-8", "replace")
        if self.state is State.GREETING:
            self.is_peer_older = is_sender_older(reason)
        self.state = next_state(self.state, Input.GOODBYE)
        self._inbox.stop()
        self._events.append(GoodbyeReceived(reason))
        self._end_all()

    def _on_hello(self, payload: memoryview) -> None:
        theirs = decode_hello(payload)
        self.state = next_state(self.state, Input.HELLO)
        if self._dialled:
            terms = negotiate(self.own_hello, theirs, dialled=True)
        else:
            self.own_hello = msgspec.structs.replace(self.own_hello, purpose=theirs.purpose)
            terms = negotiate(theirs, self.own_hello, dialled=False)
        if reason := self._judge(theirs):
            raise HelloRefused(reason)
        self._codec = CODECS[terms.codec]
        self._terms = terms
        self.hello = theirs
        self.deadlines.on_hello()
        if not self._dialled:
            self._outbox.add_urgent(encode_frame(Kind.HELLO, encode_hello(self.own_hello)))
        self._events.append(HelloReceived(theirs, terms))

    def _on_message(self, header: Header, payload: memoryview) -> None:
        flag = header.flags & ~LAST
        last = bool(header.flags & LAST)
        if flag == MessageFlag.ONE_WAY:
            self._events.append(OneWayReceived(self._decode(payload)))
            return
        if flag == MessageFlag.REQUEST:
            self._on_request(header.id, self._decode(payload), last=last)
            return
        exchange = self.exchanges.find(header.id)
        if exchange is None:
            return
        if not exchange.ours:
            raise RemoteProtocolError("protocol violation: the peer sent a reply to its own request")
        if flag == MessageFlag.INTERIM:
            exchange.incoming.message_received(header.size)
            self._events.append(InterimReceived(exchange, self._decode(payload), header.size))
            return
        if exchange.replied:
            raise RemoteProtocolError("protocol violation: the peer sent a second reply to one request")
        exchange.replied = True
        self._events.append(ReplyReceived(exchange, self._decode(payload)))
        if last:
            _end_without_data(exchange.incoming)
            self._end(exchange)

    def _on_request(self, id_: int, message: msgspec.Struct, *, last: bool) -> None:
        if self.exchanges.theirs_count >= self.own_hello.requests_max:
            raise RemoteProtocolError(
                f"protocol violation: the peer sent more than {self.own_hello.requests_max} concurrent requests"
            )
        exchange = self.exchanges.open_theirs(id_, *self._new_streams(ours=False, last=last))
        self._events.append(RequestReceived(exchange, message))

    def _on_credit(self, header: Header, size: int) -> None:
        exchange = self.exchanges.find(header.id)
        if exchange is None:
            return
        exchange.last_activity_at = self._now
        exchange.outgoing.credit += size
        if exchange.outgoing.credit > _CREDIT_MAX:
            raise RemoteProtocolError("protocol violation: the peer granted too much flow control credit for a stream")
        self._outbox.add_stream(exchange)
        self._events.append(CreditReceived(exchange))

    # -- exchanges

    def _new_streams(self, *, ours: bool, last: bool) -> tuple[ReceiveStream, SendStream]:
        """Create the incoming and the outgoing stream of a request. With `last`, the requester's has already ended."""
        assert self._terms is not None
        incoming = ReceiveStream(self.own_hello.stream_credit, self._timing.window_s)
        outgoing = SendStream(self._terms.send_credit)
        if last and ours:
            outgoing.drop()
        elif last:
            _end_without_data(incoming)
        return incoming, outgoing

    def _end(self, exchange: OpenExchange, *, lost: bool = False) -> None:
        if not exchange.over:
            exchange.over = True
            self.exchanges.remove(exchange)
            exchange.outgoing.drop()
            self._events.append(ExchangeOver(exchange, lost))

    def _end_all(self) -> None:
        for exchange in self.exchanges.all():
            self._end(exchange, lost=True)

    # -- messages and errors

    def _encode(self, message: msgspec.Struct) -> bytes:
        if self.state is not State.OPEN or self._codec is None or self._terms is None:
            raise LocalProtocolError(f"internal error: no message can be sent while the link is {self.state.name}")
        self.check_understood(message)
        payload = self._codec.encode(message)
        if len(payload) > self._terms.send_message_bytes_max:
            raise LocalProtocolError(
                f"cannot send a message of {len(payload)} bytes: it exceeds the other side's limit"
            )
        return payload

    def _decode(self, payload: memoryview) -> msgspec.Struct:
        return self.codec.decode(payload)

    def _send_message(self, flags: int, id_: int, payload: bytes) -> None:
        self._outbox.add_message(encode_frame(Kind.MESSAGE, payload, flags=flags, id_=id_))

    def _protocol_error(self, reason: str) -> RemoteProtocolError:
        """Start closing the connection because of the peer's violation, and return the error to raise."""
        self.send_goodbye(reason)
        return RemoteProtocolError(reason)
