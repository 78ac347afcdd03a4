"""The byte streams of a request, their credit-based flow control, and the frame parser. No I/O happens here.

A link carries *frames*, each a header and a payload. Every request has one byte stream in each direction, whose bytes
travel in DATA frames. `SendStream` splits the sender's data into payloads. On the other side, `Inbox` parses the frames
and puts their payloads into a `ReceiveStream`.

A sender may send only as many bytes as it has *credit* for. The receiver's HELLO, the first frame of the link, sets
each stream's initial credit, and CREDIT frames grant more as data is read. The credit and the unread data together stay
within the stream's *window*. Unread data is therefore bounded, and a slow reader slows only its own sender.

    SendStream      OPEN ──queue(last=True)──► ENDING ──last frame taken──► ENDED    any state ──drop()──► ENDED
    ReceiveStream   OPEN ──END header──► ENDING ──its payload received──► ENDED

Data is received directly into the buffer that the reader offered. If there is none, it is received into a temporary
buffer of at most one frame, which is queued when full. Queued pieces are never concatenated.
"""

from __future__ import annotations

from collections import deque
from typing import Protocol

from dfs_core.encoding.frame import HEADER_BYTES, Header, Kind, parse_header
from dfs_core.errors import LocalProtocolError, RemoteProtocolError
from dfs_core.limits import STREAM_WINDOW_GROWTH_MAX
from dfs_core.transport.window import Window


class SendStream:
    """The sending half of a byte stream. It holds one buffer at a time, and splits it into frames as credit allows."""

    def __init__(self, credit: int) -> None:
        self.credit = credit
        self._pending: memoryview | None = None
        self._finishing = False
        self.ended = False

    @property
    def pending(self) -> bool:
        """Whether part of the queued buffer has not been sent yet."""
        return self._pending is not None

    @property
    def pending_bytes(self) -> int:
        """The number of bytes of the queued buffer that have not been sent yet."""
        return 0 if self._pending is None else len(self._pending)

    @property
    def finishing(self) -> bool:
        """Whether the end of the stream was queued or sent, so that no more data may follow."""
        return self._finishing or self.ended

    @property
    def ready(self) -> bool:
        """Whether a frame can be sent now: there is data and credit for it, or the end of the stream is due."""
        if self.ended:
            return False
        if self._pending is not None:
            return self.credit > 0
        return self._finishing

    def limit_window(self, window: int) -> None:
        """Limit the data that is sent but not yet read by the peer to `window` bytes."""
        self.credit = min(self.credit, window)

    def queue(self, data: memoryview, *, last: bool) -> None:
        """Queue `data` for sending, ending the stream after it if `last` is set. It must not change while `pending`.

        Raises LocalProtocolError if other data is still pending or the stream has ended.
        """
        if self._pending is not None or self.finishing:
            raise LocalProtocolError("internal error: a stream accepts one buffer at a time, and none after its end")
        if len(data):
            self._pending = data
        self._finishing = last

    def next_frame(self, size_max: int) -> tuple[memoryview, bool]:
        """Take the next frame's payload, of at most `size_max` bytes. Return it and whether it ends the stream.

        Call this only when `ready` is true.
        """
        if self._pending is None:
            self.ended = True
            return memoryview(b""), True
        size = min(len(self._pending), size_max, self.credit)
        self.credit -= size
        payload = self._pending[:size]
        if size < len(self._pending):
            self._pending = self._pending[size:]
            return payload, False
        self._pending = None
        self.ended = self._finishing
        return payload, self.ended

    def drop(self) -> None:
        """Discard any unsent data and end the stream."""
        self._pending = None
        self.ended = True


class ReceiveStream:
    """The receiving half of a byte stream: data that has not been read yet, and the buffer for the next bytes.

    For each DATA frame, `Inbox` calls `begin_frame`, then `receive_buffer` and `received` until the payload is
    complete, and then `end_frame`. The reader either copies data out with `take`, or has its own buffer filled between
    `offer` and `withdraw`.
    """

    def __init__(self, credit: int, recent_s: float = 0.0) -> None:
        """The window starts at `credit`, and grows by what was read in the last `recent_s` seconds."""
        self.credit = credit  # bytes that the other side may still send
        self._window = Window(credit, STREAM_WINDOW_GROWTH_MAX * credit, recent_s)
        self._read_since_grant = 0  # bytes that were read, but not returned to the sender as credit yet
        self._granted = credit  # the sum of `credit`, the unread data and `_read_since_grant`
        self._reader_buffer: memoryview | None = None  # the buffer passed to `offer`
        self._filled = 0  # bytes in the reader's buffer
        self._temporary: memoryview | None = None  # receives the data for which the reader has offered no room
        self._temporary_bytes = 0
        self._unread: deque[memoryview] = deque()  # earlier temporary buffers, oldest first
        self._chosen_credit: int | None = None  # passed to `grant` and not sent yet; None while the window decides
        self.ending = False  # the header of the last frame has arrived
        self.ended = False  # the payload of the last frame has arrived too

    # -- receiving

    def begin_frame(self, size: int, *, last: bool) -> None:
        """Account for the header of a DATA frame with `size` bytes of payload.

        Raises RemoteProtocolError if the frame exceeds the sender's credit, or the stream has already ended.
        """
        if self.ending:
            raise RemoteProtocolError("protocol violation: the peer sent data after the end of a stream")
        if size > self.credit:
            raise RemoteProtocolError(
                f"protocol violation: the peer sent {size} bytes on a stream with flow control credit for {self.credit}"
            )
        self.credit -= size
        self.ending = last

    def receive_buffer(self, remaining: int) -> memoryview:
        """Return a non-empty buffer for the next bytes of the current frame, of which `remaining` are still missing."""
        target = self._reader_buffer
        if target is not None and self._filled < len(target):
            return target[self._filled : self._filled + remaining]
        if self._temporary is None:
            self._temporary = memoryview(bytearray(remaining))
            self._temporary_bytes = 0
        return self._temporary[self._temporary_bytes :]

    def received(self, size: int) -> bool:
        """Record that `size` bytes were written to `receive_buffer()`. Return whether a waiting reader can continue."""
        target = self._reader_buffer
        if target is not None and self._filled < len(target):
            self._filled += size
            self._read_since_grant += size
            return self._filled == len(target)
        assert self._temporary is not None
        self._temporary_bytes += size
        if self._temporary_bytes < len(self._temporary):
            return False
        self._queue_temporary()
        return True

    def end_frame(self) -> bool:
        """Mark the current frame as complete. Return whether it was the stream's last."""
        self.ended = self.ending
        return self.ended

    def _queue_temporary(self) -> None:
        if self._temporary is not None and self._temporary_bytes:
            self._unread.append(self._temporary[: self._temporary_bytes])
        self._temporary = None

    # -- reading

    @property
    def readable(self) -> bool:
        """Whether `take` would return data, or the stream has ended."""
        return bool(self._unread) or self.ended or (self._temporary is not None and self._temporary_bytes > 0)

    def take(self, size_max: int) -> bytes:
        """Remove and return up to `size_max` received bytes, or b"" if there are none. Check `ended` for the end."""
        self._queue_temporary()
        if not self._unread:
            return b""
        first = self._unread.popleft()
        if len(first) > size_max:
            self._unread.appendleft(first[size_max:])
            first = first[:size_max]
        self._read_since_grant += len(first)
        return bytes(first)

    def offer(self, target: memoryview) -> bool:
        """Make `target` the reader's buffer: copy received data into it, and receive further data directly into it.

        Returns whether it is already full or the stream has ended.
        """
        if self._reader_buffer is not None:
            raise LocalProtocolError("internal error: a stream can have only one reader at a time")
        self._queue_temporary()
        self._reader_buffer = target
        self._filled = 0
        while self._unread and self._filled < len(target):
            first = self._unread.popleft()
            size = min(len(first), len(target) - self._filled)
            target[self._filled : self._filled + size] = first[:size]
            self._filled += size
            self._read_since_grant += size
            if size < len(first):
                self._unread.appendleft(first[size:])
        return self._filled == len(target) or self.ended

    @property
    def filled(self) -> bool:
        """Whether the buffer passed to `offer` is full, or the stream has ended."""
        return self._reader_buffer is None or self._filled == len(self._reader_buffer) or self.ended

    @property
    def filled_bytes(self) -> int:
        """The number of bytes received so far into the buffer passed to `offer`."""
        return self._filled

    def withdraw(self) -> int:
        """Stop filling the buffer passed to `offer`, and return the number of bytes in it."""
        self._reader_buffer = None
        return self._filled

    def limit_window(self, window: int) -> None:
        """Limit unread data to `window` bytes. The sender must set the same limit before it sends data."""
        self.credit = min(self.credit, window)
        self._granted = min(self._granted, window)
        self._window = Window(smallest=self._granted, largest=self._granted, recent_s=0.0)

    def widen_window(self, window: int) -> None:
        """Allow at least `window` bytes of unread data from now on."""
        increase = window - self._window.smallest
        if increase > 0:
            self._window.smallest = window
            # Count the increase as bytes that were granted and read, so that `credit_due` returns it as credit.
            self._granted += increase
            self._read_since_grant += increase

    def narrow_window(self, window: int) -> None:
        """Let the window shrink to `window` bytes. Credit that was already granted stays valid."""
        self._window.smallest = min(self._window.smallest, window)

    def grant(self, credit: int) -> None:
        """Make `credit` due. From now on, reading no longer earns the sender any."""
        self._chosen_credit = (self._chosen_credit or 0) + credit

    def credit_due(self, now: float = 0.0) -> int:
        """Return the flow control credit to grant to the sender now, and count it as granted.

        The credit fills the window again. To save CREDIT frames, it is 0 until more than half of the smallest window
        has been read since the last grant. It is also 0 if the stream is ending.
        """
        if self.ending:
            return 0
        if self._chosen_credit is not None:
            due, self._chosen_credit = self._chosen_credit, 0
            self.credit += due
            return due
        if self._read_since_grant <= self._window.smallest // 2:
            return 0
        self._window.delivered(self._read_since_grant, now)
        self._granted -= self._read_since_grant
        self._read_since_grant = 0
        due = max(0, self._window.size - self._granted)
        self._granted += due
        self.credit += due
        return due

    # -- interim messages, such as progress events. They use the stream's credit, so that they cannot pile up either.

    def message_received(self, size: int) -> None:
        """Charge an interim message of `size` bytes to the stream's credit.

        The message may overdraw the credit. Raises RemoteProtocolError if no credit was left at all.
        """
        if self.credit <= 0:
            raise RemoteProtocolError(
                "protocol violation: the peer sent an interim message without flow control credit"
            )
        self.credit -= size

    def message_read(self, size: int) -> None:
        """Record that an interim message of `size` bytes was read, so that its credit can be granted again."""
        self._read_since_grant += size


# A larger buffer means more copying (a chunk's first bytes arrive with its header); a smaller one, more system calls.
BUFFER_BYTES = 64 * 1024
_SMALL_BYTES_MAX = BUFFER_BYTES - HEADER_BYTES  # a message with a larger payload gets a buffer of its own


class FrameSink(Protocol):
    """The callbacks to which an `Inbox` delivers frames. If one of them raises, the inbox is unusable afterwards."""

    def on_header(self, header: Header) -> ReceiveStream | None:
        """Validate a header before its payload arrives. For DATA, return the target stream, or None to discard it."""
        ...

    def on_frame(self, header: Header, payload: memoryview) -> None:
        """Handle a complete frame of any kind except DATA. The payload is valid only during the call."""
        ...

    def on_data(self, header: Header, *, is_complete: bool, wakes_reader: bool) -> None:
        """Handle the arrival of some or all of a DATA frame's payload.

        `is_complete` is true if the whole frame has arrived, and `wakes_reader` if the stream's reader can continue.
        """
        ...


class Inbox:
    """Parses received bytes into frames.

    Headers and small payloads are received into one fixed buffer. DATA payloads are received into their stream's
    buffer. A large message gets a separate buffer, which is allocated only after its header was accepted. At most one
    frame is incomplete at any time.
    """

    def __init__(self, sink: FrameSink) -> None:
        self._sink = sink
        self._fixed_buffer = memoryview(bytearray(BUFFER_BYTES))
        self._start = self._end = 0  # the range of the fixed buffer that has not been parsed yet
        self._header: Header | None = None  # of the frame whose payload is being received
        self._stream: ReceiveStream | None = None  # receives the current DATA frame; None if the frame is discarded
        self._message: memoryview | None = None  # the large message being received
        self._remaining = 0  # missing bytes of the current payload, if it is not received into the fixed buffer
        self._stopped = False
        self.frames_count = 0  # complete frames so far

    @property
    def mid_frame(self) -> bool:
        """Whether a frame has been received only in part."""
        return self._header is not None or self._end > self._start

    def buffer(self) -> memoryview:
        """Return a non-empty buffer to receive the next bytes into."""
        if self._header is not None and self._start == self._end:
            if self._stream is not None:
                return self._stream.receive_buffer(self._remaining)
            if self._message is not None:
                return self._message[-self._remaining :]
        return self._fixed_buffer[self._end :]

    def received(self, size: int) -> None:
        """Parse `size` bytes that were received into `buffer()`, and deliver the frames to the sink."""
        # The three cases are the three buffers that `buffer` can return.
        header = self._header if self._start == self._end else None
        if header is not None and self._stream is not None:
            self._on_stream_data(header, self._stream, size)
        elif header is not None and self._message is not None:
            self._remaining -= size
            if self._remaining == 0:
                self._complete_message(header, self._message)
        else:
            self._end += size
        while self._parse_next():
            pass
        if self._start:  # move the unparsed bytes to the front, to make room for the rest of their frame
            unparsed_bytes = self._end - self._start
            self._fixed_buffer[:unparsed_bytes] = self._fixed_buffer[self._start : self._end]
            self._start = 0
            self._end = unparsed_bytes

    def stop(self) -> None:
        """Stop delivering frames, including those that have already arrived."""
        self._stopped = True

    def _parse_next(self) -> bool:
        """Process the next header or piece of payload in the buffer. Returns False if more bytes are needed."""
        available = self._end - self._start
        header = self._header
        if header is None:
            if available < HEADER_BYTES or self._stopped:
                return False
            header = parse_header(self._fixed_buffer, self._start)
            self._start += HEADER_BYTES
            self._begin_frame(header)
            return True
        if header.kind == Kind.DATA:
            return self._copy_data(header, available)
        if self._message is not None:
            return self._copy_message(header, self._message, available)
        if available < header.size:  # a small payload stays in the fixed buffer until it is complete
            return False
        payload = self._fixed_buffer[self._start : self._start + header.size]
        self._start += header.size
        self._header = None
        self.frames_count += 1
        self._sink.on_frame(header, payload)
        return True

    def _begin_frame(self, header: Header) -> None:
        self._stream = self._sink.on_header(header)
        self._header = header
        self._remaining = header.size
        if header.kind == Kind.DATA and header.size == 0:
            self._complete_data(header, wakes_reader=False)
        elif header.kind != Kind.DATA and header.size > _SMALL_BYTES_MAX:
            self._message = memoryview(bytearray(header.size))

    def _copy_data(self, header: Header, available: int) -> bool:
        """Move DATA payload from the fixed buffer to its stream, or discard it. Returns False if none is available."""
        if available == 0:
            return False
        size = min(available, self._remaining)
        if self._stream is None:
            self._start += size
            self._remaining -= size
            if self._remaining == 0:
                self._complete_data(header, wakes_reader=False)
            return True
        target = self._stream.receive_buffer(self._remaining)
        size = min(size, len(target))
        target[:size] = self._fixed_buffer[self._start : self._start + size]
        self._start += size
        self._on_stream_data(header, self._stream, size)
        return True

    def _on_stream_data(self, header: Header, stream: ReceiveStream, size: int) -> None:
        wakes_reader = stream.received(size)
        self._remaining -= size
        if self._remaining == 0:
            self._complete_data(header, wakes_reader=wakes_reader)
        else:
            self._sink.on_data(header, is_complete=False, wakes_reader=wakes_reader)

    def _complete_data(self, header: Header, *, wakes_reader: bool) -> None:
        if self._stream is not None:
            has_ended = self._stream.end_frame()
            wakes_reader = wakes_reader or has_ended
        self._header = self._stream = None
        self.frames_count += 1
        self._sink.on_data(header, is_complete=True, wakes_reader=wakes_reader)

    def _copy_message(self, header: Header, message: memoryview, available: int) -> bool:
        """Move payload from the fixed buffer to the large `message`. Returns False if none is available."""
        if available == 0:
            return False
        size = min(available, self._remaining)
        begin = len(message) - self._remaining
        message[begin : begin + size] = self._fixed_buffer[self._start : self._start + size]
        self._start += size
        self._remaining -= size
        if self._remaining == 0:
            self._complete_message(header, message)
        return True

    def _complete_message(self, header: Header, message: memoryview) -> None:
        self._header = self._message = None
        self.frames_count += 1
        self._sink.on_frame(header, message)
