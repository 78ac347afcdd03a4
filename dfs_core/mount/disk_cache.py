"""What the two caches on disk have in common: `private_cache.py`, and `kept_cache.py` for `--keep-cache`.

A cache is never required: if the disk is full or fails, values are not kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from abc import ABC, abstractmethod
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dfs_core.util.shield import shield

_DISK_BLOCK = 4096
_FREE_BYTES_MIN = 1 << 30  # left free on the disk, or a twentieth of a small disk
BACKLOG_BYTES_MAX = 16 << 20
_TAG = b"Signature: 8a477f597d28d172789f06886806bc55\n"  # makes backup programs skip the directory


class DiskCache(ABC):
    """Values by name in `directory`, which take at most `limit` bytes. One thread writes them, and any may read."""

    def __init__(self, directory: Path, limit: int) -> None:
        """Create the directory if necessary, and make it private. Does blocking I/O."""
        self._directory, self._limit = directory, limit
        self._writer = ThreadPoolExecutor(1, "cache writer")
        self._backlog_bytes = 0
        with contextlib.suppress(OSError):
            make_directory(directory)

    async def get(self, names: Sequence[str]) -> list[bytes | None]:
        """Return the value for each name, or None if it is missing or damaged."""
        return await asyncio.to_thread(lambda: [self._read(name) for name in names])

    async def put(self, values: Sequence[tuple[str, bytes]]) -> None:
        """Write values in the background. Waits only if the disk has fallen behind."""
        size = sum(_DISK_BLOCK + len(value) for _, value in values)

        def written(_: object) -> None:
            self._backlog_bytes -= size

        self._backlog_bytes += size
        writing = asyncio.wrap_future(self._writer.submit(self._write, values))
        writing.add_done_callback(written)
        if self._backlog_bytes > BACKLOG_BYTES_MAX:
            await shield(writing)

    async def close(self) -> None:
        """Finish the pending writes."""
        await asyncio.to_thread(self._writer.shutdown)

    @abstractmethod
    def _read(self, name: str) -> bytes | None: ...

    @abstractmethod
    def _write(self, values: Sequence[tuple[str, bytes]]) -> None: ...


def make_directory(directory: Path) -> None:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory.chmod(0o700)
    (directory / "CACHEDIR.TAG").write_bytes(_TAG)


def has_room(file: int, size: int) -> bool:
    """Return whether a cache may take `size` more bytes of the disk that has the open `file`."""
    disk = os.fstatvfs(file)
    return disk.f_bavail * disk.f_frsize - size >= min(_FREE_BYTES_MIN, disk.f_blocks * disk.f_frsize // 20)


def on_disk(size: int) -> int:
    return -(-size // _DISK_BLOCK) * _DISK_BLOCK
