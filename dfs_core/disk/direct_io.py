"""Move large blocks between memory and the disk without the page cache (O_DIRECT).

That saves a copy, and allocating and freeing the cache's pages. It is no flush: callers still fsync. Where direct I/O
does not pay or is refused, nothing is moved, and the caller uses the page cache.

O_DIRECT is set only during a call, but for every process that shares the descriptor. None may read or write through it
meanwhile, or after the caller was killed. A second descriptor would need a permission that a node lacks for the files
of its clients.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import threading
from collections.abc import Callable, Hashable
from contextlib import suppress

from dfs_core.disk.mounts import watched_table
from dfs_core.limits import MIB

BYTES_MIN = 2 * MIB  # each call waits for the disk, which only a large block makes up for
KINDS = frozenset(("ext4",))  # the file systems on which a gain was measured
REMEMBERED_FILES_MAX = 4096
_O_DIRECT: int = getattr(os, "O_DIRECT", 0)  # macOS has none


def write_direct(file: int, data: memoryview, at: int) -> int:
    """Write the leading whole pages of `data` at offset `at`, and return the number of bytes written, which may be 0.

    `data` should come from `util/buffers.py`, since the kernel refuses unaligned memory. Raises OSError if the disk is
    full or fails.
    """
    if at % mmap.PAGESIZE or not _pays(file, len(data)):
        return 0
    pages = data[: len(data) - len(data) % mmap.PAGESIZE]
    return _directly(file, lambda: os.pwrite(file, pages, at))


class FirstReads:
    """Reads a file directly unless it is cached or was read recently, so that only files in demand enter the cache."""

    def __init__(self, allocate: Callable[[int], memoryview]) -> None:
        """`allocate` returns a buffer of the given size that begins at a page boundary."""
        self._allocate = allocate
        self._lock = threading.Lock()
        self._seen: dict[Hashable, None] = {}  # the oldest first

    def read(self, file: int, size: int, name: Hashable) -> bytes | None:
        """Return the content of a file of `size` bytes. Returns None if the caller must read it through the cache.

        That is also so after an error or a short read, since the caller's own read can tell what is wrong.
        """
        with suppress(OSError):
            if _pays(file, size) and self._is_first(name) and not _is_cached(file, size):
                buffer = self._allocate(size + -size % mmap.PAGESIZE)
                if _directly(file, lambda: os.preadv(file, [buffer], 0)) == size:
                    return bytes(buffer[:size])
        return None

    def _is_first(self, name: Hashable) -> bool:
        with self._lock:
            if name in self._seen:
                return False
            self._seen[name] = None
            if len(self._seen) > REMEMBERED_FILES_MAX:
                del self._seen[next(iter(self._seen))]
            return True


def _is_cached(file: int, size: int) -> bool:
    """Return whether any page of a file may be in the page cache. A read with RWF_NOWAIT would start to load it."""
    import ctypes  # imported late: clients only write

    pages = ctypes.create_string_buffer(-(-size // mmap.PAGESIZE))
    try:
        mapping = mmap.mmap(file, size, access=mmap.ACCESS_COPY)
    except ValueError:  # the file has shrunk
        return True
    with mapping:
        start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapping)))
        failed = ctypes.CDLL(None).mincore(start, ctypes.c_size_t(size), pages)
    return bool(failed) or any(pages.raw)


def _pays(file: int, size: int) -> bool:
    return size >= BYTES_MIN and _O_DIRECT != 0 and watched_table.device_kind(os.fstat(file).st_dev) in KINDS


def _directly(file: int, move: Callable[[], int]) -> int:
    """Return the result of `move` with O_DIRECT set on `file`, or 0 if the file system refuses that."""
    flags = fcntl.fcntl(file, fcntl.F_GETFL)
    try:
        fcntl.fcntl(file, fcntl.F_SETFL, flags | _O_DIRECT)
        return move()
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return 0
    finally:
        fcntl.fcntl(file, fcntl.F_SETFL, flags)
