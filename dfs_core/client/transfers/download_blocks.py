"""Choose the buffers in which a client receives a file that it writes itself.

Large blocks need less CPU time, and allow direct I/O. On a slow link, they would delay the progress display, and an
interruption would lose more. A download therefore uses them only while it is fast.
"""

from __future__ import annotations

import asyncio

from dfs_core.client.transfers.rate_limit import batch_bytes_max
from dfs_core.limits import CLIENT_BLOCK_BYTES, MIB
from dfs_core.util.buffers import new_buffer

LARGE_BLOCK_BYTES = 4 * MIB
LARGE_DOWNLOAD_BYTES = 32 * MIB  # a shorter one would not make up for the new pages
_FAST_BYTES_PER_S = 8 * MIB


class DownloadBlocks:
    """Two buffers that take turns: one receives while the other is written."""

    def __init__(self, length: int) -> None:
        """`length` is the number of bytes to download."""
        if length >= LARGE_DOWNLOAD_BYTES:
            self._buffers = [new_buffer(LARGE_BLOCK_BYTES) for _ in range(2)]
        else:
            self._buffers = [memoryview(bytearray(min(CLIENT_BLOCK_BYTES, max(length, 1)))) for _ in range(2)]
        self._fast_until = 0.0

    def take(self) -> memoryview:
        """Return the buffer for the next block. The block before the last must have been written."""
        now = asyncio.get_running_loop().time()
        size = LARGE_BLOCK_BYTES if now < self._fast_until else CLIENT_BLOCK_BYTES
        self._fast_until = now + size / _FAST_BYTES_PER_S
        self._buffers.reverse()
        return self._buffers[0][: min(size, batch_bytes_max())]
