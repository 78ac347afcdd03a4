"""Limit the speed of all uploads and downloads in a block of code (`--limit-rate`).

The limit counts the bytes of the files before compression, in both directions together, and on every kind of link. Of
the blocks that a delta leaves out, it counts only the signatures and references. As in `read_scope`, the block includes
the tasks that it starts. Listings and other requests are not limited, or a sync that finds no change would be slow.

Bytes wait for their turn before they cross the network. The request for a download therefore names the `rate`, and the
node then sends only what `StreamReader` grants. A node of 0.18.0 ignores that field, and stays a whole window ahead.

A node may end a stream that makes no progress, so a transfer must never wait long for its turn. Streams therefore move
in small pieces. A batch of uploads waits before its request, and is kept small so that streams beside it still move.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from dfs_core.clock import SystemClock
from dfs_core.limits import BATCH_BYTES_MAX, CLIENT_BLOCK_BYTES, STREAM_CREDIT_BYTES, STREAM_WINDOW_GROWTH_MAX
from dfs_core.util.bandwidth import Bandwidth

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange

_PIECE_S = 1 / 16
_BATCH_S = 1 / 4
_WINDOW_S = 1 / 4  # a download keeps its speed up to this round trip time
_WINDOW_BYTES_MAX = STREAM_WINDOW_GROWTH_MAX * STREAM_CREDIT_BYTES
_FRAMING_BYTES = 32  # the headers of a frame and of its TLS record
_HEADERS_BYTES = 64  # a delta stream is a little longer than its content
_FILE_OVERHEAD_BYTES = 200  # about the size of a file's name, hash and attributes in a request and its reply

_bandwidth: ContextVar[Bandwidth | None] = ContextVar("bandwidth", default=None)


@contextmanager
def limited_rate(bytes_per_s: int | None) -> Iterator[None]:
    """Make the transfers in the block share `bytes_per_s`. None and 0 mean no limit. Use it within one event loop."""
    token = _bandwidth.set(Bandwidth(SystemClock(), lambda: bytes_per_s, _PIECE_S) if bytes_per_s else None)
    try:
        yield
    finally:
        _bandwidth.reset(token)


def current_rate() -> int:
    """Return the limit in bytes per second, or 0 if there is none."""
    bandwidth = _bandwidth.get()
    return 0 if bandwidth is None else bandwidth.limit


def is_limited() -> bool:
    """Return whether a limit applies. A local node must then get no file descriptor, which would bypass it."""
    return _bandwidth.get() is not None


def bytes_within(seconds: float, at_most: int) -> int:
    """Return how many bytes the limit allows in `seconds`, but no more than `at_most`."""
    rate = current_rate()
    return min(at_most, int(rate * seconds)) if rate else at_most


def batch_bytes_max() -> int:
    """Return the largest total size of the files in one batch, which also limits a block of a download."""
    return bytes_within(_BATCH_S, BATCH_BYTES_MAX)


def file_overhead() -> int:
    """Return the bytes that the limit counts for each file besides its content, or 0 if there is no limit."""
    return _FILE_OVERHEAD_BYTES if is_limited() else 0


async def wait_for_turn(files: int, content_bytes: int = 0) -> None:
    """Wait until a request for so many files may be sent, and `content_bytes` with it."""
    if (bandwidth := _bandwidth.get()) is not None:
        await bandwidth.acquire(files * _FILE_OVERHEAD_BYTES + content_bytes)


async def send(
    exchange: Exchange,
    data: bytes | memoryview,
    on_piece: Callable[[int], None] = lambda _: None,
    *,
    weight: float = 1.0,
    last: bool = False,
) -> None:
    """Send `data` like `Exchange.send`. Each of its bytes stands for `weight` bytes of content.

    Under a limit, `on_piece` gets the content bytes of `data` that are sent so far. A whole block would take so long
    that the transfer looked stalled.
    """
    bandwidth = _bandwidth.get()
    if bandwidth is None:
        await exchange.send(data, last=last)
        return
    view, step = memoryview(data), _piece_bytes(bandwidth, weight)
    for start in range(0, len(view), step):
        piece = view[start : start + step]
        await bandwidth.acquire(_cost(len(piece), weight) + _FRAMING_BYTES)
        await exchange.send(piece)
        on_piece(int((start + len(piece)) * weight))
    if last:
        await exchange.finish()


class StreamReader:
    """Reads the stream of a request with `current_rate()`. Under a limit, it pays for bytes before granting them."""

    def __init__(self, exchange: Exchange, length: int) -> None:
        """The reply must have arrived. `length` is the number of bytes of content that the stream stands for."""
        self._exchange, self._length = exchange, length
        self._bandwidth = _bandwidth.get()
        self._granted = self._received = 0  # bytes of the stream
        self._counted = self._paid = 0  # bytes of the limit: what the received ones cost, and what was acquired

    async def read_into(self, buffer: memoryview, weight: float = 1.0) -> int:
        """Fill `buffer` like `Exchange.read_into`. Each of its bytes stands for `weight` bytes of content."""
        bandwidth = self._bandwidth
        if bandwidth is None:
            return await self._exchange.read_into(buffer)
        done = 0
        while done < len(buffer):
            await self._fill_window(bandwidth)
            piece = buffer[done : done + min(_piece_bytes(bandwidth, weight), self._granted - self._received)]
            size = await self._exchange.read_into(piece)
            done += size
            self._received += size
            self._counted += _cost(size, weight)
            await self._pay_up_to(bandwidth, self._counted)
            if size < len(piece):
                break
        return done

    async def _fill_window(self, bandwidth: Bandwidth) -> None:
        """Grant credit for what was read, however little, so that a busy node does not take the stream for stalled.

        The window begins with one piece and grows as data arrives. Credit that the node does not use soon would
        otherwise be wasted on a short delta, or be used all at once after a slow disk has started.
        """
        step, remaining = _piece_bytes(bandwidth), max(0, self._length - self._counted)
        largest = min(int(bandwidth.limit * _WINDOW_S), _WINDOW_BYTES_MAX)
        window = min(step + self._received, largest, remaining) + _HEADERS_BYTES
        while (missing := self._received + window - self._granted) > 0:
            credit = min(missing, step)
            await self._pay_up_to(bandwidth, self._counted + min(self._granted + credit - self._received, remaining))
            self._exchange.grant_credit(credit)
            self._granted += credit
            self._paid -= 2 * _FRAMING_BYTES  # the next payment also covers this CREDIT frame and its DATA frame

    async def _pay_up_to(self, bandwidth: Bandwidth, total: int) -> None:
        if total > self._paid:
            await bandwidth.acquire(total - self._paid)
            self._paid = total


def _cost(size: int, weight: float) -> int:
    return round(size * max(weight, 1.0))


def _piece_bytes(bandwidth: Bandwidth, weight: float = 1.0) -> int:
    return max(1, int(min(bandwidth.limit * _PIECE_S, CLIENT_BLOCK_BYTES) / max(weight, 1.0)))
