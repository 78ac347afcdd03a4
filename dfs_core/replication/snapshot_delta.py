"""Decode a catalog snapshot that release 0.10.0 has stored as a delta against an earlier whole one, its *base*.

The catalog file was cut into pieces, and each was compressed with the surrounding range of the base as zstd's prefix.
A delta is a sequence of records:

    start of the range u64 | length of the range u32 | length of the frame u32 | zstd frame
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import AsyncIterator, Awaitable, Callable

from dfs_core.errors import IntegrityError
from dfs_core.limits import KIB, MIB
from dfs_core.util.zstd import zstd

SEGMENT_BYTES = 4 * MIB
_MARGIN_BYTES = 2 * MIB  # on each side of the place at which a segment is expected in the base
_RANGE_BYTES = SEGMENT_BYTES + 2 * _MARGIN_BYTES
_FRAME_BYTES_MAX = SEGMENT_BYTES + 64 * KIB
_WINDOW_LOG = 24  # covers a range and its segment
_PREFIX_BYTES_MIN = 8  # zstd refuses shorter ones
_RECORD = struct.Struct(">QII")

# `read(start, length)` returns a range of a file. It is short if the file ends earlier.
ReadRange = Callable[[int, int], Awaitable[bytes]]


async def decode_delta(read_delta: ReadRange, read_base: ReadRange) -> AsyncIterator[bytes]:
    """Yield the segments of the file that a delta describes. Raises IntegrityError if the delta is malformed."""
    at = 0
    while header := await read_delta(at, _RECORD.size):
        if len(header) < _RECORD.size:
            raise _malformed("its last record is incomplete")
        start, length, frame_bytes = _RECORD.unpack(header)
        if length > _RANGE_BYTES or frame_bytes > _FRAME_BYTES_MAX:
            raise _malformed("a record is too large")
        frame = await read_delta(at + _RECORD.size, frame_bytes)
        yield await asyncio.to_thread(_decompress, frame, await read_base(start, length))
        at += _RECORD.size + frame_bytes


def _dictionary(prefix: bytes) -> tuple[zstd.ZstdDict, int] | None:
    return zstd.ZstdDict(prefix, is_raw=True).as_prefix if len(prefix) >= _PREFIX_BYTES_MIN else None


def _decompress(frame: bytes, prefix: bytes) -> bytes:
    options: dict[int, int] = {zstd.DecompressionParameter.window_log_max: _WINDOW_LOG}
    decompressor = zstd.ZstdDecompressor(_dictionary(prefix), options)
    try:
        segment = decompressor.decompress(frame, SEGMENT_BYTES + 1)
    except zstd.ZstdError as error:
        raise _malformed(str(error)) from error
    if not decompressor.eof or decompressor.unused_data or not 0 < len(segment) <= SEGMENT_BYTES:
        raise _malformed("a frame has the wrong length")
    return segment


def _malformed(why: str) -> IntegrityError:
    return IntegrityError(f"the delta of a catalog snapshot is malformed: {why}")
