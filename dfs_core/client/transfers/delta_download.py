"""The local file from which a download from another machine takes the blocks that it already has.

The client sends the file's signature, and the node replies with a delta stream (`transport/delta_stream.py`). The file
is only read. If it changes meanwhile, the download has the wrong hash, and the caller repeats it without a base.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import threading
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.transfers import rate_limit
from dfs_core.client.transfers.download_target import resolve_target
from dfs_core.errors import FileUnusable, RemoteProtocolError
from dfs_core.limits import CLIENT_BLOCK_BYTES, DELTA_BYTES_MIN
from dfs_core.model.content.block_matching import BlockLayout, sign
from dfs_core.transport.delta_stream import DeltaDecoder

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange


class LocalBase:
    """An open local file that is probably an older version of the file being downloaded."""

    def __init__(self, descriptor: int, size: int) -> None:
        self._descriptor, self.size = descriptor, size
        self._lock = threading.Lock()  # after a cancellation, a worker thread may still be reading

    @classmethod
    def at(cls, path: Path, *, follow: bool) -> LocalBase | None:
        """Open the file at a download's destination. Returns None if it is of no use. Does blocking I/O."""
        with contextlib.suppress(OSError, FileUnusable):
            target = resolve_target(path, follow=follow).path
            found = disk.lstat(target)
            if stat.S_ISREG(found.st_mode) and found.st_size >= DELTA_BYTES_MIN:
                return cls(disk.open(target), found.st_size)
        return None

    def close(self) -> None:
        with self._lock:
            if self._descriptor >= 0:
                os.close(self._descriptor)
                self._descriptor = -1

    async def send_signature(self, exchange: Exchange) -> None:
        layout = BlockLayout.of(self.size)
        step = max(layout.block_bytes, 4 * CLIENT_BLOCK_BYTES)

        def sign_from(start: int) -> bytes:
            return sign(self._read(start, min(step, layout.signed_bytes - start)), layout.block_bytes)

        for start in range(0, layout.signed_bytes, step):
            await rate_limit.send(exchange, await asyncio.to_thread(sign_from, start))

    async def read(self, offset: int, length: int) -> bytes:
        """Return up to `length` bytes from `offset`, or none if that is beyond the size that the file had."""
        return (
            await asyncio.to_thread(self._read, offset, min(length, self.size - offset)) if offset < self.size else b""
        )

    def _read(self, offset: int, length: int) -> bytes:
        """Read a range. Zeros stand in for bytes that are gone or unreadable; the hash of the download reveals that."""
        data = b""
        with self._lock, contextlib.suppress(OSError):
            data = os.pread(self._descriptor, length, offset)
        return data.ljust(length, b"\0")


async def open_decoder(exchange: Exchange, reader: rate_limit.StreamReader, base: LocalBase | None) -> DeltaDecoder:
    """Return the decoder for a download's delta stream, after sending the signature of `base` if there is one."""
    read = reader.read_into
    if base is None:
        return DeltaDecoder(read, malformed=RemoteProtocolError, read_weighted=read)
    await base.send_signature(exchange)
    return DeltaDecoder(
        read, base.read, malformed=RemoteProtocolError, on_segment=lambda: exchange.send(b"\0"), read_weighted=read
    )
