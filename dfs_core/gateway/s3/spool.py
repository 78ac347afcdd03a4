"""Keep data of a request that may be large while the gateway waits for its client: a body, or the list of an archive.

All spools of the process share some memory. Beyond that, a spool continues in a file, so that stalled clients neither
exhaust the memory nor make another client wait. The file has no name, and its key exists only in memory.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from typing import IO, ClassVar

from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from dfs_core.gateway.s3.errors import slow_down

SHARED_BYTES_MAX = 16 * 1024 * 1024
OWN_BYTES = 64 * 1024  # a spool may always keep this much in memory


class Spool:
    """A list of byte strings, which is first filled and then read in order. It ends with the `with` block.

    Raises S3Error (SlowDown) if it needs a file and the temporary directory has no room.
    """

    _shared_bytes: ClassVar[int] = 0

    def __init__(self) -> None:
        self.size = 0
        self._in_memory: list[bytes] = []
        self._memory_bytes = 0
        self._file: IO[bytes] | None = None
        self._sealed_sizes: list[int] = []

    def __enter__(self) -> Spool:
        return self

    def __exit__(self, *_: object) -> None:
        Spool._shared_bytes -= self._memory_bytes
        self._in_memory.clear()
        if self._file is not None:
            with suppress(OSError):  # after a failed write, closing tries to flush again
                self._file.close()

    async def append(self, piece: bytes) -> None:
        self.size += len(piece)
        fits = self.size <= OWN_BYTES or Spool._shared_bytes + len(piece) <= SHARED_BYTES_MAX
        if fits and self._file is None:
            self._in_memory.append(piece)
            self._memory_bytes += len(piece)
            Spool._shared_bytes += len(piece)
            return
        with _as_slow_down():
            if self._file is None:
                self._cipher = ChaCha20Poly1305(ChaCha20Poly1305.generate_key())
                self._file = await asyncio.to_thread(tempfile.TemporaryFile)
            sealed = self._cipher.encrypt(_nonce(len(self._sealed_sizes)), piece, None)
            self._sealed_sizes.append(len(sealed))
            await asyncio.to_thread(_write, self._file, sealed)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for piece in self._in_memory:
            yield piece
        if self._file is None:
            return
        self._file.seek(0)
        for number, size in enumerate(self._sealed_sizes):
            with _as_slow_down():
                sealed = await asyncio.to_thread(self._file.read, size)
            yield self._cipher.decrypt(_nonce(number), sealed, None)


def _nonce(number: int) -> bytes:
    return number.to_bytes(12)


def _write(file: IO[bytes], data: bytes) -> None:
    file.write(data)
    file.flush()


@contextmanager
def _as_slow_down() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise slow_down(f"The gateway is busy, and cannot use its temporary directory: {error.strerror}") from None
