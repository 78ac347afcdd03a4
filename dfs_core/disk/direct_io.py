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
from collections.abc import Callable

from dfs_core.disk.mounts import watched_table
from dfs_core.limits import MIB

BYTES_MIN = 2 * MIB  # each call waits for the disk, which only a large block makes up for
KINDS = frozenset(("ext4",))  # the file systems on which a gain was measured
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
