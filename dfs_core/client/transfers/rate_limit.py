"""Limit the speed of all uploads and downloads in a block of code (`--limit-rate`).

The limit counts the bytes of the files before compression, in both directions together, and on every kind of link. It
does not count the blocks that a delta leaves out. As in `read_scope`, the block includes the tasks that it starts.

A node ends a stream that makes no progress, so a transfer must never wait long for its turn. Streams therefore move in
small pieces. A batch waits before its request, and is kept small so that the streams beside it still move.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from dfs_core.clock import SystemClock
from dfs_core.limits import BATCH_BYTES_MAX, CLIENT_BLOCK_BYTES
from dfs_core.util.bandwidth import Bandwidth

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange

_PIECE_S = 1 / 16
_BATCH_S = 1 / 4

_bandwidth: ContextVar[Bandwidth | None] = ContextVar("bandwidth", default=None)


@contextmanager
def limited_rate(bytes_per_s: int | None) -> Iterator[None]:
    """Make the transfers in the block share `bytes_per_s`. None and 0 mean no limit. Use it within one event loop."""
    token = _bandwidth.set(Bandwidth(SystemClock(), lambda: bytes_per_s, _BATCH_S) if bytes_per_s else None)
    try:
        yield
    finally:
        _bandwidth.reset(token)


def is_limited() -> bool:
    """Return whether a limit applies. A local node must then get no file descriptor, which would bypass it."""
    return _bandwidth.get() is not None


def batch_bytes_max() -> int:
    """Return the largest total size of the files in one batch, which also limits a block of a download."""
    bandwidth = _bandwidth.get()
    return BATCH_BYTES_MAX if bandwidth is None else min(BATCH_BYTES_MAX, int(bandwidth.limit * _BATCH_S))


async def wait_for_turn(content_bytes: int) -> None:
    """Wait until `content_bytes` may be transferred at once."""
    if (bandwidth := _bandwidth.get()) is not None:
        await bandwidth.acquire(content_bytes)


async def send(
    exchange: Exchange,
    data: bytes | memoryview,
    on_piece: Callable[[int], None],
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
    done = 0
    for piece in _pieces(memoryview(data), bandwidth, weight):
        await bandwidth.acquire(round(len(piece) * weight))
        await exchange.send(piece)
        done += len(piece)
        on_piece(int(done * weight))
    if last:
        await exchange.finish()


async def read_into(exchange: Exchange, buffer: memoryview, weight: float = 1.0) -> int:
    """Fill `buffer` like `Exchange.read_into`. Each of its bytes stands for `weight` bytes of content."""
    bandwidth = _bandwidth.get()
    if bandwidth is None:
        return await exchange.read_into(buffer)
    exchange.grant_credit_at_once()
    done = 0
    for piece in _pieces(memoryview(buffer), bandwidth, weight):
        size = await exchange.read_into(piece)
        if size:
            await bandwidth.acquire(round(size * weight))
        done += size
        if size < len(piece):
            break
    return done


def _pieces(data: memoryview, bandwidth: Bandwidth, weight: float) -> Iterator[memoryview]:
    step = max(1, int(min(bandwidth.limit * _PIECE_S, CLIENT_BLOCK_BYTES) / max(weight, 1.0)))
    return (data[start : start + step] for start in range(0, len(data), step))
