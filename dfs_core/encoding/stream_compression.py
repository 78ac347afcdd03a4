"""Compress the new bytes of a delta stream with zstd, and decompress them in bounded memory."""

from __future__ import annotations

from dfs_core.errors import InvalidInput
from dfs_core.limits import KIB
from dfs_core.util.zstd import zstd

_LEVEL, _WINDOW_LOG_MAX = 3, 23
_SAMPLES, _SAMPLE_BYTES = 8, 4 * KIB


def compress(data: bytes | memoryview) -> bytes | None:
    """Return `data` as one frame, or None if that saves less than 1/32. Large data is sampled first. CPU-bound."""
    if len(data) > 4 * _SAMPLES * _SAMPLE_BYTES:
        starts = range(0, len(data), len(data) // _SAMPLES)
        if _frame(b"".join(data[start : start + _SAMPLE_BYTES] for start in starts), level=1) is None:
            return None
    return _frame(data, _LEVEL)


def _frame(data: bytes | memoryview, level: int) -> bytes | None:
    frame = zstd.compress(data, level)
    return frame if len(frame) < len(data) - len(data) // 32 else None


def decompress(frame: bytes | memoryview, length: int) -> bytes:
    """Return the content of `frame`. Raises InvalidInput unless it is one intact frame of exactly `length` bytes."""
    decompressor = zstd.ZstdDecompressor(options={zstd.DecompressionParameter.window_log_max: _WINDOW_LOG_MAX})
    try:
        data = decompressor.decompress(frame, length + 1)
    except zstd.ZstdError as error:
        raise InvalidInput(f"a compressed frame is damaged ({error})") from error
    if len(data) != length or not decompressor.eof or decompressor.unused_data:
        raise InvalidInput(f"a compressed frame does not have the announced {length} bytes")
    return data
