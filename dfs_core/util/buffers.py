"""Allocate the buffers for chunk data, and recycle the large ones.

New pages cost more CPU time than decrypting into them. A large buffer is therefore reused, and consists of huge pages
where Linux has them. It begins at a page boundary, as direct I/O requires. A forked child gets zeros in its
place: while a page is shared copy-on-write, a direct read into it can be lost (open(2)).

A buffer is recycled only when its last view is gone, so no code can use it for too long, not even the thread of a
cancelled call. Callers limit the buffers in use with a `Budget`; this module limits the free ones.
"""

from __future__ import annotations

import mmap
import sys
import weakref
from collections import deque
from contextlib import suppress

from dfs_core.limits import MIB

LARGE_BYTES_MIN = MIB  # malloc serves smaller buffers well enough
FREE_BUFFERS_MAX = 8
_HUGE_PAGE_BYTES = 2 * MIB
_MADV_WIPEONFORK = 18  # with MADV_DONTFORK, a child would crash on the first recycled buffer

# The most recently used first. A lock could deadlock in a finalizer, and single calls of a deque need none.
_free: deque[mmap.mmap] = deque(maxlen=FREE_BUFFERS_MAX)


def new_buffer(size: int) -> memoryview:
    """Return a large buffer of zeros that is not recycled, for a caller that reuses it during a whole transfer."""
    return memoryview(_new_mapping(size))[:size]


def recycled_buffer(size: int) -> memoryview:
    """Return a buffer of `size` bytes. Any thread may call this.

    **It may hold the content of another file.** Pass on only the bytes you have written, and nothing after an error.
    """
    if size < LARGE_BYTES_MIN:
        return memoryview(bytearray(size))
    import ctypes  # imported late: most commands move no large file

    mapping = _take_free(_capacity(size)) or _new_mapping(size)
    lease = (ctypes.c_ubyte * len(mapping)).from_buffer(mapping)  # every view keeps this object alive
    weakref.finalize(lease, _free.appendleft, mapping).atexit = False
    return memoryview(lease).cast("B")[:size]


def drop_free_buffers() -> None:
    """Return the memory of all free buffers to the system."""
    _free.clear()


def _capacity(size: int) -> int:
    """Round `size` up, so that a chunk gets the same capacity with and without its tag."""
    return (size // _HUGE_PAGE_BYTES + 1) * _HUGE_PAGE_BYTES


def _take_free(capacity: int) -> mmap.mmap | None:
    """Take a free buffer of exactly this capacity. The caller's budget would not count the rest of a larger one."""
    with suppress(IndexError):  # another thread took the last one
        for _ in range(len(_free)):
            mapping = _free.popleft()
            if len(mapping) == capacity:
                return mapping
            _free.append(mapping)
    return None


def _new_mapping(size: int) -> mmap.mmap:
    mapping = mmap.mmap(-1, _capacity(size), mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    if sys.platform == "linux":
        with suppress(OSError):  # Linux before 4.14
            mapping.madvise(_MADV_WIPEONFORK)
        huge_bytes = size - size % _HUGE_PAGE_BYTES
        with suppress(AttributeError, OSError):  # Python or the kernel was built without huge pages
            mapping.madvise(mmap.MADV_HUGEPAGE, 0, huge_bytes)
            mapping.madvise(mmap.MADV_NOHUGEPAGE, huge_bytes)  # a tag of 16 bytes must not occupy a huge page
    return mapping
