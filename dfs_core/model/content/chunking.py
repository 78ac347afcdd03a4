"""Split a file into fixed-size chunks, and pad the last chunk so that its stored length reveals little.

The last chunk is padded with zeros before encryption, by the Padmé rule (Nikitin et al., "Reducing Metadata Leakage
from Encrypted Files", PETS 2019). This leaves 257 possible sizes up to 4 MiB and costs less than 1/16 of the size (1/32
from 64 KiB on). Very short last chunks are padded to TAIL_BYTES_MIN. The true length is stored, encrypted, in the
manifest.

Chunk sizes are powers of two, which Padmé leaves unchanged. A full chunk therefore needs no padding, and a padded last
chunk is never longer than a full chunk.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from dfs_core.errors import InvalidInput
from dfs_core.limits import CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, FILE_BYTES_MAX, TAIL_BYTES_MIN


class ChunkSpan(NamedTuple):
    """A byte range within chunk number `chunk` of a file. Offsets count from the chunk's start; `end` is exclusive."""

    chunk: int
    start: int
    end: int


def check_chunk_bytes(chunk_bytes: int) -> None:
    """Raise InvalidInput unless `chunk_bytes` is a power of two from CHUNK_BYTES_MIN to CHUNK_BYTES_MAX."""
    if not CHUNK_BYTES_MIN <= chunk_bytes <= CHUNK_BYTES_MAX or chunk_bytes & (chunk_bytes - 1):
        raise InvalidInput(
            f"a chunk size must be a power of two from {CHUNK_BYTES_MIN} to {CHUNK_BYTES_MAX} bytes, not {chunk_bytes}"
        )


def padded_size(length: int) -> int:
    """Return the padded length of a chunk of `length` bytes (1 to CHUNK_BYTES_MAX)."""
    if not 0 < length <= CHUNK_BYTES_MAX:
        raise ValueError(f"internal error: a chunk must have 1 to {CHUNK_BYTES_MAX} bytes, not {length}")
    if length <= TAIL_BYTES_MIN:
        return TAIL_BYTES_MIN
    exponent = length.bit_length() - 1
    mask = (1 << (exponent - exponent.bit_length())) - 1
    return (length + mask) & ~mask


def pad(buffer: bytes | bytearray | memoryview, length: int) -> memoryview:
    """Return a view of the first `length` bytes of `buffer`, followed by zeros up to `padded_size(length)`.

    If `buffer` is writable and long enough, the zeros are written into it, overwriting whatever it held after `length`.
    Otherwise the bytes are copied.
    """
    size = padded_size(length)
    view = memoryview(buffer).cast("B")
    if len(view) < length:
        raise ValueError(f"internal error: cannot pad {length} bytes in a buffer of only {len(view)}")
    if size == length:
        return view[:length]
    if view.readonly or len(view) < size:
        copy = bytearray(size)
        copy[:length] = view[:length]
        return memoryview(copy)
    view[length:size] = bytes(size - length)
    return view[:size]


def chunk_count(size: int, chunk_bytes: int) -> int:
    """Return the number of chunks of a file of `size` bytes. An empty file has no chunks."""
    return -(-size // chunk_bytes)


def chunk_length(index: int, size: int, chunk_bytes: int) -> int:
    """Return the unpadded length of chunk `index` of a file of `size` bytes."""
    if not 0 <= index < chunk_count(size, chunk_bytes):
        raise ValueError(f"chunk {index} does not exist in a file of {size} bytes with chunks of {chunk_bytes} bytes")
    return min(chunk_bytes, size - index * chunk_bytes)


def check_range(start: int, end: int | None, size: int) -> tuple[int, int]:
    """Clamp a byte range to a file of `size` bytes, and return its start and exclusive end.

    `end` is exclusive, or None for the end of the file. Raises InvalidInput if the range starts outside the file, or
    ends before it starts.
    """
    stop = size if end is None else min(end, size)
    if not 0 <= start <= size:
        raise InvalidInput(f"the range starts at byte {start}, outside the file's {size} bytes")
    if stop < start:
        raise InvalidInput(f"the range ends before its start at byte {start}")
    return start, stop


def chunk_spans(size: int, chunk_bytes: int, start: int = 0, end: int | None = None) -> Iterator[ChunkSpan]:
    """Yield the chunk ranges that cover bytes `start` to `end` of a file of `size` bytes, in order.

    This is a generator because a large file has millions of chunks. The first `next` raises InvalidInput if the file is
    too large or `check_range` rejects the range.
    """
    if size > FILE_BYTES_MAX:
        raise InvalidInput(f"a file can have at most {FILE_BYTES_MAX} bytes")
    start, stop = check_range(start, end, size)
    while start < stop:
        index, offset = divmod(start, chunk_bytes)
        length = min(chunk_bytes - offset, stop - start)
        yield ChunkSpan(index, offset, offset + length)
        start += length


HOLE_BYTES = 4096
_ZEROS = bytes(HOLE_BYTES)


def split_zero_blocks(data: memoryview, offset: int) -> Iterator[tuple[memoryview, bool]]:
    """Split `data` into runs of all-zero blocks and other bytes, so that the caller can write a sparse file.

    Yields each piece with True if it consists of zero blocks. `offset` is the position of `data` in its file, to which
    blocks are aligned.
    """
    first = -offset % HOLE_BYTES
    heads = bytes(data[first::HOLE_BYTES])  # only blocks that begin with a zero byte need a full comparison
    done = 0
    block = heads.find(0)
    while block >= 0:
        begin = end = first + block * HOLE_BYTES
        while bytes(data[end : end + HOLE_BYTES]) == _ZEROS:
            end += HOLE_BYTES
            block += 1
        if begin < end:
            if done < begin:
                yield data[done:begin], False
            yield data[begin:end], True
            done = end
        block = heads.find(0, block + 1)
    if done < len(data):
        yield data[done:], False
