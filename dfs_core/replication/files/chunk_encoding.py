"""Turn the content of one chunk into the bytes that are stored: plain, compressed, or a delta, and then encrypted."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from dfs_core.crypto.seal import SealedChunk
from dfs_core.limits import KIB, SEAL_OVERHEAD_BYTES
from dfs_core.model.content.chunking import padded_size
from dfs_core.model.content.compression import compress
from dfs_core.model.content.manifest import ChunkRef
from dfs_core.replication.chunks.outgoing_chunks import ChunkPlacement

ON_LOOP_BYTES_MAX = 128 * KIB  # this much is encoded or decoded in the event loop, because a thread would take longer


def sealed_size(length: int) -> int:
    """Return the size of a chunk of `length` bytes after padding and encryption."""
    return padded_size(length) + SEAL_OVERHEAD_BYTES


class Sealer(Protocol):
    """The subset of `FileWriter` that encrypts chunks."""

    def seal_chunk(
        self, buffer: bytearray | memoryview, length: int, epoch: int, into: memoryview | None = None
    ) -> SealedChunk: ...
    def fingerprint(self, content: memoryview, epoch: int) -> bytes: ...


class ZstdFrame(NamedTuple):
    """A zstd frame with a chunk's content. If it is a delta, it has `bases`, and `delta_cost` as in `ChunkRef`."""

    data: bytes
    bases: tuple[ChunkRef, ...] = ()
    delta_cost: int = 0


@dataclass(frozen=True, slots=True)
class Encoding:
    """How to store one chunk. With the defaults, its content is stored as it is."""

    compresses: bool = False  # compress the content if that saves space
    frame: ZstdFrame | None = None  # store this frame, which was already made
    unchanged: ChunkRef | None = None  # store nothing, because this chunk has the same content
    fingerprint: bytes = b""  # of the content, if it is already known
    reused: Sequence[ChunkPlacement] = ()  # the copies of the existing chunks that `frame` or `unchanged` depends on


PLAIN, COMPRESSED = Encoding(), Encoding(compresses=True)


def encode_chunk(
    sealer: Sealer,
    buffer: bytearray | memoryview,
    length: int,
    epoch: int,
    encoding: Encoding,
    into: memoryview | None = None,
) -> tuple[ChunkRef, SealedChunk]:
    """Encode and encrypt the first `length` bytes of `buffer`, and return the chunk with its manifest entry.

    The chunk is written to the start of `into`, if that is given; it must have `sealed_size(length)` bytes or more.
    Padding may overwrite the bytes of `buffer` after `length`. This is CPU-bound, so call it in a thread.
    """
    content, frame = memoryview(buffer)[:length], encoding.frame
    if frame is None and encoding.compresses and (data := compress(content)) is not None:
        frame = ZstdFrame(data)
    stored, stored_length = (buffer, length) if frame is None else (memoryview(frame.data), len(frame.data))
    target = None if into is None else into[: sealed_size(stored_length)]
    sealed = sealer.seal_chunk(stored, stored_length, epoch, target)
    address, secret = sealed.address.digest, sealed.secret
    if frame is None:
        return ChunkRef(address, secret, length), sealed
    fingerprint = encoding.fingerprint or sealer.fingerprint(content, epoch)
    return ChunkRef(address, secret, length, stored_length, fingerprint, frame.bases, frame.delta_cost), sealed
