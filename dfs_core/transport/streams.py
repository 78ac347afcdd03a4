"""The byte streams of an exchange, their credit-based flow control, and the frame parser. No I/O happens here.

A sender may send only as many bytes as it has credit for. The receiver's HELLO sets each stream's initial credit, and
CREDIT frames grant more as data is read. Unread data is therefore bounded, and a slow reader slows only its own sender.

    SendStream      OPEN ──finish()──► ENDING ──last frame taken──► ENDED        any state ──drop()──► ENDED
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
    def left(self) -> int:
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
        return self.credit > 0 if self._pending is not None else self._finishing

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
        self._pending, self.ended = None, True


class ReceiveStream:
    """The receiving half of a byte stream: data that has not been read yet, and the buffer for the next bytes."""

    def __init__(self, credit: int, recent_s: float = 0.0) -> None:
        """The window starts at `credit`, and grows by what was read in the last `recent_s` seconds."""
        self.credit = credit  # bytes that the other side may still send
        self._window = Window(credit, STREAM_WINDOW_GROWTH_MAX * credit, recent_s)
        self._granted = credit  # the credit, the unread data and `_unreturned` together
        self._unreturned = 0  # read, but not returned as credit yet
        self._arrived: deque[memoryview] = deque()
        self._spill: memoryview | None = None
        self._spilled = 0
        self._target: memoryview | None = None
        self._filled = 0
        self.ending = False
        self.ended = False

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
        target = self._target
        if target is not None and self._filled < len(target):
            return target[self._filled : self._filled + remaining]
        if self._spill is None:
            self._spill, self._spilled = memoryview(bytearray(remaining)), 0
        return self._spill[self._spilled :]

    def received(self, size: int) -> bool:
        """Record that `size` bytes were written to `receive_buffer()`. Return whether a waiting reader can continue."""
        target = self._target
        if target is not None and self._filled < len(target):
            self._filled += size
            self._unreturned += size
            return self._filled == len(target)
        assert self._spill is not None
        self._spilled += size
        if self._spilled < len(self._spill):
            return False
        self._queue_spill()
        return True

    def end_frame(self) -> bool:
        """Mark the current frame as complete. Return whether it was the stream's last."""
        self.ended = self.ending
        return self.ended

    def _queue_spill(self) -> None:
        if self._spill is not None and self._spilled:
            self._arrived.append(self._spill[: self._spilled])
        self._spill = None

    # -- reading

    @property
    def readable(self) -> bool:
        """Whether `take` would return data, or the stream has ended."""
        return bool(self._arrived) or self.ended or (self._spill is not None and self._spilled > 0)

    def take(self, size_max: int) -> bytes:
        """Remove and return up to `size_max` received bytes, or b"" if there are none. Check `ended` for the end."""
        self._queue_spill()
        if not self._arrived:
            return b""
        first = self._arrived.popleft()
        if len(first) > size_max:
            self._arrived.appendleft(first[size_max:])
            first = first[:size_max]
        self._unreturned += len(first)
        return bytes(first)

    def offer(self, target: memoryview) -> bool:
        """Make `target` the reader's buffer: copy received data into it, and receive further data directly into it.

        Returns whether it is already full or the stream has ended.
        """
        if self._target is not None:
            raise LocalProtocolError("internal error: a stream can have only one reader at a time")
        self._queue_spill()
        self._target, self._filled = target, 0
        while self._arrived and self._filled < len(target):
            first = self._arrived.popleft()
            size = min(len(first), len(target) - self._filled)
            target[self._filled : self._filled + size] = first[:size]
            self._filled += size
            self._unreturned += size
            if size < len(first):
                self._arrived.appendleft(first[size:])
        return self._filled == len(target) or self.ended

    @property
    def filled(self) -> bool:
        """Whether the buffer passed to `offer` is full, or the stream has ended."""
        return self._target is None or self._filled == len(self._target) or self.ended

    @property
    def filled_bytes(self) -> int:
        """The number of bytes received so far into the buffer passed to `offer`."""
        return self._filled

    def withdraw(self) -> int:
        """Stop filling the buffer passed to `offer`, and return the number of bytes in it."""
        self._target = None
        return self._filled

    def limit_window(self, window: int) -> None:
        """Limit unread data to `window` bytes. The sender must set the same limit before it sends data."""
        self.credit = min(self.credit, window)
        self._granted = min(self._granted, window)
        self._window = Window(self._granted, self._granted, 0.0)

    def widen_window(self, window: int) -> None:
        """Allow at least `window` bytes of unread data from now on."""
        if (more := window - self._window.smallest) > 0:
            self._window.smallest = window
            self._granted += more
            self._unreturned += more  # `credit_due` grants it like bytes that were read

    def narrow_window(self, window: int) -> None:
        """Let the window shrink to `window` bytes. Credit that was already granted stays valid."""
        self._window.smallest = min(self._window.smallest, window)

    def credit_due(self, now: float = 0.0) -> int:
        """Return the flow control credit to grant to the sender now, and count it as granted.

        Returns 0 if at most half of the smallest window was read since the last grant, or if the stream is ending.
        """
        if self.ending or self._unreturned <= self._window.smallest // 2:
            return 0
        self._window.delivered(self._unreturned, now)
        self._granted -= self._unreturned
        self._unreturned = 0
        due = max(0, self._window.size - self._granted)
        self._granted += due
        self.credit += due
        return due

    # -- interim messages, which use the credit of the stream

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
        self._unreturned += size


# A larger buffer means more copying (a chunk's first bytes arrive with its header); a smaller one, more system calls.
BUFFER_BYTES = 64 * 1024
_SMALL_BYTES_MAX = BUFFER_BYTES - HEADER_BYTES


class FrameSink(Protocol):
    """The callbacks to which an `Inbox` delivers frames. If one of them raises, the inbox is unusable afterwards."""

    def on_header(self, header: Header) -> ReceiveStream | None:
        """Validate a header before its payload arrives. For DATA, return the target stream, or None to discard it."""
        ...

    def on_frame(self, header: Header, payload: memoryview) -> None:
        """Handle a complete frame of any kind except DATA. The payload is valid only during the call."""
        ...

    def on_data(self, header: Header, *, whole: bool, moved: bool) -> None:
        """Handle the arrival of some or all of a DATA frame's payload.

        `whole` is true if the frame is now complete. `moved` is true if a reader waiting on the stream can continue.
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
        self._view = memoryview(bytearray(BUFFER_BYTES))
        self._start = self._end = 0
        self._header: Header | None = None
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
        return self._view[self._end :]

    def received(self, size: int) -> None:
        """Parse `size` bytes that were received into `buffer()`, and deliver the frames to the sink."""
        if self._header is not None and self._start == self._end and self._stream is not None:
            self._on_stream_data(self._header, self._stream, size)
        elif self._header is not None and self._start == self._end and self._message is not None:
            self._remaining -= size
            if self._remaining == 0:
                self._complete_message(self._header, self._message)
        else:
            self._end += size
        while self._step():
            pass
        waiting = self._end - self._start
        if self._start:
            self._view[:waiting] = self._view[self._start : self._end]
            self._start, self._end = 0, waiting

    def stop(self) -> None:
        """Stop delivering frames, including those that have already arrived."""
        self._stopped = True

    def _step(self) -> bool:
        """Process the next header or piece of payload in the buffer. Returns False if more bytes are needed."""
        available = self._end - self._start
        header = self._header
        if header is None:
            if available < HEADER_BYTES or self._stopped:
                return False
            header = parse_header(self._view, self._start)
            self._start += HEADER_BYTES
            self._begin(header)
            return True
        if header.kind == Kind.DATA:
            return self._step_data(header, available)
        if self._message is not None:
            return self._step_message(header, self._message, available)
        if available < header.size:
            return False
        payload = self._view[self._start : self._start + header.size]
        self._start += header.size
        self._header = None
        self.frames_count += 1
        self._sink.on_frame(header, payload)
        return True

    def _begin(self, header: Header) -> None:
        self._stream = self._sink.on_header(header)
        self._header, self._remaining = header, header.size
        if header.kind == Kind.DATA and header.size == 0:
            self._complete_data(header, moved=False)
        elif header.kind != Kind.DATA and header.size > _SMALL_BYTES_MAX:
            self._message = memoryview(bytearray(header.size))

    def _step_data(self, header: Header, available: int) -> bool:
        if available == 0:
            return False
        size = min(available, self._remaining)
        if self._stream is None:
            self._start += size
            self._remaining -= size
            if self._remaining == 0:
                self._complete_data(header, moved=False)
            return True
        target = self._stream.receive_buffer(self._remaining)
        size = min(size, len(target))
        target[:size] = self._view[self._start : self._start + size]
        self._start += size
        self._on_stream_data(header, self._stream, size)
        return True

    def _on_stream_data(self, header: Header, stream: ReceiveStream, size: int) -> None:
        moved = stream.received(size)
        self._remaining -= size
        if self._remaining == 0:
            self._complete_data(header, moved=moved)
        else:
            self._sink.on_data(header, whole=False, moved=moved)

    def _complete_data(self, header: Header, *, moved: bool) -> None:
        if self._stream is not None:
            moved = self._stream.end_frame() or moved
        self._header = self._stream = None
        self.frames_count += 1
        self._sink.on_data(header, whole=True, moved=moved)

    def _step_message(self, header: Header, message: memoryview, available: int) -> bool:
        if available == 0:
            return False
        size = min(available, self._remaining)
        begin = len(message) - self._remaining
        message[begin : begin + size] = self._view[self._start : self._start + size]
        self._start += size
        self._remaining -= size
        if self._remaining == 0:
            self._complete_message(header, message)
        return True

    def _complete_message(self, header: Header, message: memoryview) -> None:
        self._header = self._message = None
        self.frames_count += 1
        self._sink.on_frame(header, message)
