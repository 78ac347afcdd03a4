"""Compress the content of a chunk with zstd: on its own, or as a delta against chunks of an older version.

The result is one zstd frame, which is then padded and encrypted like any other content. Only the manifest knows that a
chunk contains a frame.

zstd may produce different frames for the same content, depending on its version and on the CPU. Nothing may rely on
equal frames for safety: in particular, a chunk's secret is derived from the frame (`crypto/seal.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.errors import IntegrityError
from dfs_core.limits import CHUNK_BASES_MAX, CHUNK_BYTES_MAX, KIB, TAIL_BYTES_MIN
from dfs_core.model.content.chunking import padded_size
from dfs_core.util.zstd import zstd

Bytes = bytes | bytearray | memoryview

LEVEL = 3
WINDOW_LOG = 25  # a frame may refer this far back: 32 MiB hold the largest bases and the chunk itself
assert (CHUNK_BASES_MAX + 1) * CHUNK_BYTES_MAX <= 1 << WINDOW_LOG

_SAMPLES, _SAMPLE_BYTES = 8, 4 * KIB
_PROBES, _PROBE_BYTES = 8, 32
_DELTA_OPTIONS: dict[int, int] = {
    zstd.CompressionParameter.compression_level: 1,
    zstd.CompressionParameter.window_log: WINDOW_LOG,
    zstd.CompressionParameter.enable_long_distance_matching: 1,  # finds content that has moved
}


def may_compress(content: memoryview) -> bool:
    """Return whether compressing `content` is worth a try, judging from a few samples. This takes microseconds."""
    if len(content) <= TAIL_BYTES_MIN:  # padding would undo the gain
        return False
    samples = min(_SAMPLES, len(content) // (4 * _SAMPLE_BYTES) + 1)
    step = len(content) // samples
    starts = range((step - _SAMPLE_BYTES) // 2, len(content) - _SAMPLE_BYTES + 1, step)
    sample = b"".join(content[start : start + _SAMPLE_BYTES] for start in starts)
    return len(zstd.compress(sample, 1)) * 32 <= len(sample) * 31


def compress(content: memoryview) -> bytes | None:
    """Return a frame with `content`, or None unless it saves a sixteenth after padding."""
    if not may_compress(content):
        return None
    frame = zstd.compress(content, LEVEL)
    saves = len(frame) < len(content) and padded_size(len(frame)) * 16 <= padded_size(len(content)) * 15
    return frame if saves else None


def choose_bases(content: memoryview, candidates: Sequence[bytes]) -> list[int]:
    """Return the indexes, in ascending order, of up to CHUNK_BASES_MAX `candidates` that share data with `content`.

    This searches the candidates for a few short samples of `content`. A candidate that is already chosen is searched
    first, so that repetitive content does not collect more bases than it needs.
    """
    size = len(content)
    inner = range(size // (2 * _PROBES), size - _PROBE_BYTES, max(1, size // _PROBES))
    chosen: list[int] = []
    for start in (*inner, _SAMPLE_BYTES, size - _SAMPLE_BYTES):
        probe = bytes(content[start : start + _PROBE_BYTES])
        order = (*chosen, *(index for index in range(len(candidates)) if index not in chosen))
        found = next((index for index in order if probe in candidates[index]), None)
        if found is not None and found not in chosen:
            chosen.append(found)
    return sorted(chosen[:CHUNK_BASES_MAX])


def make_delta(content: memoryview, bases: Sequence[Bytes]) -> bytes:
    """Return a frame from which `decompress` restores `content`, given the contents of the same `bases`."""
    return zstd.compress(content, options=_DELTA_OPTIONS, zstd_dict=_prefix(bases))


def decompress(frame: Bytes, length: int, bases: Sequence[Bytes] = ()) -> bytes:
    """Return the `length` bytes in `frame`. Never produces more than that, whatever the frame contains.

    Raises IntegrityError if the frame is malformed, has another length or needs too large a window.
    """
    options: dict[int, int] = {zstd.DecompressionParameter.window_log_max: WINDOW_LOG}
    try:
        decompressor = zstd.ZstdDecompressor(_prefix(bases) if bases else None, options)
        content = decompressor.decompress(frame, length)
        excess = b"" if decompressor.eof else decompressor.decompress(b"", 1)
    except (zstd.ZstdError, ValueError) as error:  # ValueError: the bases are too short for a prefix
        raise IntegrityError(f"a compressed chunk is damaged: {error}") from None
    if len(content) != length or excess or not decompressor.eof or decompressor.unused_data:
        raise IntegrityError(f"a compressed chunk is damaged: it does not contain exactly {length} bytes")
    return content


def _prefix(bases: Sequence[Bytes]) -> tuple[zstd.ZstdDict, int]:
    return zstd.ZstdDict(bases[0] if len(bases) == 1 else b"".join(bases), is_raw=True).as_prefix
