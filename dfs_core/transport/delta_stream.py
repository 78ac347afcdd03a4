"""The delta stream: a file's bytes between a remote client and its node, as ranges of a base and compressed new bytes.

    segment   copies u32 | new u32 | sent u32 | `copies` times a copy | `sent` bytes
    copy      before u32 | offset u64 | length u32

A segment has `new` new bytes. They are a zstd frame if `sent` is less than `new`. Each copy stands for the next
`before` new bytes, followed by a range of the base; the remaining new bytes come last. A segment of zeros, or the end
of the stream, ends the file. The decoder checks each number before it allocates memory for it.

If `copies` is RECEIPT, the `sent` bytes are a receipt, which stands for a section of an interrupted upload.
"""

from __future__ import annotations

import asyncio
import struct
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import NamedTuple

from dfs_core.errors import DfsError, IntegrityError, InvalidInput
from dfs_core.limits import KIB, MIB
from dfs_core.model.content.block_matching import BlockMatcher, Copy, Piece
from dfs_core.model.content.compression import LEVEL, decompress, may_compress
from dfs_core.util.zstd import zstd

HEADER, COPY = struct.Struct(">III"), struct.Struct(">IQI")
END = bytes(HEADER.size)
NEW_BYTES_MAX = 8 * MIB
COPIES_MAX = 16 * KIB
RECEIPT, _RECEIPT_BYTES_MAX = 2**32 - 1, 256 * KIB
_SAMPLED_BYTES_MIN = 128 * KIB  # trying to compress less than this costs little more than sampling it

ReadInto = Callable[[memoryview], Awaitable[int]]  # fills the buffer, except at the end of the stream
ReadBase = Callable[[int, int], Awaitable[bytes | memoryview]]  # returns 1 to `length` bytes from `offset`, or none


class Segment(NamedTuple):
    """An encoded segment, which stands for `length` bytes of the file. `head` and `body` are sent in this order."""

    head: bytes
    body: bytes | memoryview
    length: int

    @property
    def size(self) -> int:
        """The number of bytes that are sent."""
        return len(self.head) + len(self.body)

    @property
    def new_bytes(self) -> int:
        """The number of the file's bytes that the body stands for."""
        return int(HEADER.unpack_from(self.head)[1])


def compress(data: memoryview) -> bytes | None:
    """Return `data` as one zstd frame, or None if that saves less than 1/32. CPU-bound.

    Unlike a chunk, a segment is not padded, so small gains count too.
    """
    if len(data) >= _SAMPLED_BYTES_MIN and not may_compress(data):
        return None
    frame = zstd.compress(data, LEVEL)
    return frame if len(frame) < len(data) - len(data) // 32 else None


def encode(pieces: Iterable[Piece], new_bytes_max: int = NEW_BYTES_MAX) -> list[Segment]:
    """Return the segments for `pieces`, each with at most `new_bytes_max` new bytes. CPU-bound."""
    segments: list[Segment] = []
    copies: list[bytes] = []
    new: list[memoryview] = []
    new_bytes = before = copied = 0
    for piece in _limited(pieces, new_bytes_max):
        if len(copies) == COPIES_MAX or (not isinstance(piece, Copy) and new_bytes + len(piece) > new_bytes_max):
            segments.append(_segment(copies, new, copied))
            copies, new, new_bytes, before, copied = [], [], 0, 0, 0
        if isinstance(piece, Copy):
            copies.append(COPY.pack(before, *piece))
            before, copied = 0, copied + piece.length
        else:
            new.append(piece)
            before, new_bytes = before + len(piece), new_bytes + len(piece)
    return [*segments, _segment(copies, new, copied)] if copies or new else segments


def _limited(pieces: Iterable[Piece], size_max: int) -> Iterator[Piece]:
    for piece in pieces:
        if isinstance(piece, Copy):
            yield piece
        else:
            yield from (piece[at : at + size_max] for at in range(0, len(piece), size_max))


def _segment(copies: list[bytes], new: list[memoryview], copied: int) -> Segment:
    plain = new[0] if len(new) == 1 else memoryview(b"".join(new))
    body = compress(plain) or plain
    return Segment(HEADER.pack(len(copies), len(plain), len(body)) + b"".join(copies), body, len(plain) + copied)


def encode_receipt(receipt: bytes, length: int) -> Segment:
    """Return the segment that stands for the `length` bytes for which a node has issued `receipt`."""
    return Segment(HEADER.pack(RECEIPT, 0, len(receipt)), receipt, length)


def encode_next(
    matcher: BlockMatcher | None, data: bytes | memoryview, *, last: bool = False, new_bytes_max: int = NEW_BYTES_MAX
) -> list[Segment]:
    """Return the segments for the next bytes of a file. `matcher` is None if there is no base. CPU-bound."""
    return encode([memoryview(data)] if matcher is None else matcher.feed(data, last=last), new_bytes_max)


async def send_segment(send: Callable[[bytes | memoryview], Awaitable[None]], segment: Segment) -> None:
    """Pass a segment to `send`, in one piece unless that would copy much."""
    if len(segment.body) <= 64 * KIB:
        await send(segment.head + segment.body)
    else:
        await send(segment.head)
        await send(segment.body)


class DeltaDecoder:
    """Reads a delta stream and returns the file's bytes. It holds one segment in memory."""

    def __init__(
        self,
        read_into: ReadInto,
        read_base: ReadBase | None = None,
        *,
        malformed: type[DfsError] = InvalidInput,
        on_segment: Callable[[], Awaitable[None]] | None = None,
        redeem: Callable[[memoryview], Awaitable[bytes]] | None = None,
        read_weighted: Callable[[memoryview, float], Awaitable[int]] | None = None,
    ) -> None:
        """`malformed` is raised for a damaged stream. `on_segment` is awaited when a segment has been read.

        `redeem` returns the bytes that a receipt stands for. Without it, the stream must have no receipts.
        `read_weighted` replaces `read_into` for encoded bytes, and is told how many new bytes each of them stands for.
        """
        self._redeem, self._read_weighted = redeem, read_weighted
        self._read_into, self._read_base, self._malformed, self._on_segment = (
            read_into,
            read_base,
            malformed,
            on_segment,
        )
        self._pieces: deque[Piece] = deque()
        self._plain_left = 0  # uncompressed new bytes, which go from the stream straight into the caller's buffer
        self._ended = False

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` and return the number of bytes, which is smaller only at the end of the file."""
        buffer, done = memoryview(buffer), 0
        while done < len(buffer) and not self._ended:
            if self._plain_left:
                count = min(self._plain_left, len(buffer) - done)
                await self._fill(buffer[done : done + count])
                self._plain_left, done = self._plain_left - count, done + count
            elif self._pieces:
                part = await self._take(len(buffer) - done)
                buffer[done : done + len(part)] = part
                done += len(part)
            else:
                await self._read_segment()
        return done

    async def _take(self, size_max: int) -> bytes | memoryview:
        piece = self._pieces.popleft()
        if not isinstance(piece, Copy):
            if len(piece) > size_max:
                self._pieces.appendleft(piece[size_max:])
            return piece[:size_max]
        part = await self._read_base(piece.offset, min(piece.length, size_max)) if self._read_base else b""
        if not part:
            raise self._error("a range is outside the older version")
        if len(part) < piece.length:
            self._pieces.appendleft(Copy(piece.offset + len(part), piece.length - len(part)))
        return part

    async def _read_segment(self) -> None:
        header = bytearray(HEADER.size)
        if 0 < await self._read_into(memoryview(header)) < HEADER.size:
            raise self._error("it ends within a segment")
        if header == END:
            self._ended = True
            return
        copies, new, sent = HEADER.unpack(header)
        if copies == RECEIPT and self._redeem is not None and sent <= _RECEIPT_BYTES_MAX:
            receipt = memoryview(bytearray(sent))
            await self._fill(receipt)
            self._pieces.append(memoryview(await self._redeem(receipt)))
            return
        if copies > COPIES_MAX or not min(new, 1) <= sent <= new <= NEW_BYTES_MAX:
            raise self._error(f"a segment announces {copies} ranges, and {new} new bytes that take {sent}")
        if not copies and sent == new:
            self._plain_left = new
        else:
            data = memoryview(bytearray(copies * COPY.size + sent))
            await self._fill(data, new / len(data))
            self._pieces = await asyncio.to_thread(self._parse, data[: -sent or None], data[len(data) - sent :], new)
        if self._on_segment is not None:
            await self._on_segment()

    def _parse(self, copies: memoryview, body: memoryview, new_bytes: int) -> deque[Piece]:
        try:
            new = body if len(body) == new_bytes else memoryview(decompress(body, new_bytes))
        except IntegrityError as error:
            raise self._error(f"a frame is damaged, or does not have the announced {new_bytes} bytes") from error
        pieces: deque[Piece] = deque()
        for before, offset, length in COPY.iter_unpack(copies):
            if before > len(new) or not length:
                raise self._error("a range is empty, or follows more new bytes than its segment has")
            pieces += (new[:before], Copy(offset, length))
            new = new[before:]
        pieces.append(new)
        return pieces

    async def _fill(self, buffer: memoryview, weight: float = 1.0) -> None:
        reading = self._read_weighted(buffer, weight) if self._read_weighted else self._read_into(buffer)
        if await reading != len(buffer):
            raise self._error("it ends within a segment")

    def _error(self, reason: str) -> DfsError:
        return self._malformed(f"malformed delta stream: {reason}")
