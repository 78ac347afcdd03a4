"""A cache on disk with a size limit, which all mounts of a user share.

Each value is one file, which begins with a hash of the value and its name. A file that is damaged, incomplete or in the
wrong place therefore counts as missing, and nothing needs an fsync. The file `usage` holds the total size, and its lock
serializes writers. A writer adds to the total before it writes, so a killed mount can only leave it too high.

The cache is never required: if the disk is full or fails, values are not kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from blake3 import blake3

from dfs_core.util.shield import shield

_HASH_BYTES = 32
_NAME_LENGTH = 32
_DISK_BLOCK = 4096
_TRIM_TO = 0.85  # of the limit; making room reads the whole directory, so it must be rare
_FREE_BYTES_MIN = 1 << 30  # left free on the disk, or a twentieth of a small disk
_LOCK_WAIT_S = 1.0
_BACKLOG_BYTES_MAX = 16 << 20
_TAG = b"Signature: 8a477f597d28d172789f06886806bc55\n"  # makes backup programs skip the directory


class DiskCache:
    """Values by name in `directory`. The least recently used ones are deleted to stay within `limit` bytes."""

    def __init__(self, directory: Path, limit: int) -> None:
        """Create the directory if necessary, and make it private. Does blocking I/O."""
        self._directory, self._limit = directory, limit
        self._writer = ThreadPoolExecutor(1, "cache writer")
        self._backlog_bytes = 0
        self._was_locked_out = False
        self._counted = False  # the recorded total may be too low after a power cut, so each mount counts once
        with contextlib.suppress(OSError):
            self._make_directory()
        self._writer.submit(self._write, [])  # applies a limit that is lower than the last one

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
        if self._backlog_bytes > _BACKLOG_BYTES_MAX:
            await shield(writing)

    async def close(self) -> None:
        """Finish the pending writes."""
        await asyncio.to_thread(self._writer.shutdown)

    def _make_directory(self) -> None:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._directory.chmod(0o700)
        (self._directory / "CACHEDIR.TAG").write_bytes(_TAG)

    def _path(self, name: str) -> str:
        return f"{self._directory}/{blake3(name.encode()).hexdigest(_NAME_LENGTH // 2)}"

    def _read(self, name: str) -> bytes | None:
        try:
            with open(self._path(name), "rb", buffering=0) as file:
                digest, value = file.read(_HASH_BYTES), file.read()
                with contextlib.suppress(OSError):
                    os.utime(file.fileno())
        except OSError:
            return None
        return value if digest == _digest(name, value) else None

    def _write(self, values: Sequence[tuple[str, bytes]]) -> None:
        with contextlib.suppress(OSError), self._locked_usage() as usage:
            recorded = os.pread(usage, 32, 0).strip()
            total = int(recorded) if self._counted and recorded.isdigit() else self._trim(self._limit)
            self._counted = True
            os.pwrite(usage, b"%32d" % total, 0)
            for name, value in values:
                size = _on_disk(_HASH_BYTES + len(value))
                if size > self._limit or not self._disk_has_room(size):
                    continue
                if total + size > self._limit:
                    total = self._trim(int(self._limit * _TRIM_TO) - size)
                total += size
                os.pwrite(usage, b"%32d" % total, 0)
                self._write_file(name, value)

    @contextlib.contextmanager
    def _locked_usage(self) -> Iterator[int]:
        """Yield the descriptor of the locked file `usage`. Raises OSError if another mount does not release it."""
        if not os.path.isdir(self._directory):  # users may delete a cache at any time
            self._make_directory()
        usage = os.open(self._directory / "usage", os.O_RDWR | os.O_CREAT, 0o600)
        try:
            self._lock(usage)
            yield usage
        finally:
            os.close(usage)

    def _lock(self, usage: int) -> None:
        """Lock the file. After a failure, fail without waiting, so that a suspended mount does not slow this one."""
        give_up_at = time.monotonic() + (0 if self._was_locked_out else _LOCK_WAIT_S)
        while True:
            try:
                fcntl.flock(usage, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._was_locked_out = False
                return
            except BlockingIOError:
                if time.monotonic() >= give_up_at:
                    self._was_locked_out = True
                    raise
                time.sleep(0.002)

    def _disk_has_room(self, size: int) -> bool:
        disk = os.statvfs(self._directory)
        return disk.f_bavail * disk.f_frsize - size >= min(_FREE_BYTES_MIN, disk.f_blocks * disk.f_frsize // 20)

    def _write_file(self, name: str, value: bytes) -> None:
        file = os.open(self._path(name), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            os.writev(file, [_digest(name, value), value])
        finally:
            os.close(file)

    def _trim(self, target: int) -> int:
        """Delete the least recently used values until at most `target` bytes are left, and return the total."""
        # One integer for each file, because a large cache has millions of them.
        files = sorted(used_ns << 32 | min(size, 0xFFFFFFFF) for _, used_ns, size in self._files())
        excess = sum(one & 0xFFFFFFFF for one in files) - target
        if excess <= 0 or not files:
            return target + excess
        for one in files:
            excess -= one & 0xFFFFFFFF
            newest_deleted_ns = one >> 32
            if excess <= 0:
                break
        total = 0
        for path, used_ns, size in self._files():
            if used_ns <= newest_deleted_ns:
                os.unlink(path)
            else:
                total += size
        return total if total <= max(target, 0) else self._trim(target)  # a reader has used a file meanwhile

    def _files(self) -> Iterator[tuple[str, int, int]]:
        """Yield the path, the time of the last use and the size on disk of each value."""
        with os.scandir(self._directory) as entries:
            for entry in entries:
                if len(entry.name) == _NAME_LENGTH and entry.is_file():
                    found = entry.stat()
                    yield entry.path, found.st_mtime_ns, _on_disk(found.st_size)


def _digest(name: str, value: bytes) -> bytes:
    return blake3(value, key=blake3(name.encode()).digest()).digest()


def _on_disk(size: int) -> int:
    return -(-size // _DISK_BLOCK) * _DISK_BLOCK
