"""How glibc manages the memory of a process that moves large files. Elsewhere, nothing here has an effect."""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Iterator
from contextlib import contextmanager

from dfs_core.limits import MIB

_ARENA_MAX, _TRIM_THRESHOLD, _MMAP_THRESHOLD = -8, -1, -3  # from <malloc.h>
_KEPT_BYTES = 64 * MIB  # free memory at the end of the heap that is not returned at once
_QUIET_S = 5.0  # without much to do, after which memory is returned to the system
_BUSY = 0.1  # of a processor


def use_one_heap() -> None:
    """Let all threads use one heap, also for buffers of some MiB, and keep what they free.

    The heap of each thread would keep the memory that chunks once used. Getting new pages from the system for each
    buffer costs as much as encrypting it.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_ARENA_MAX, 1)
        mallopt(_MMAP_THRESHOLD, _KEPT_BYTES // 2)
        mallopt(_TRIM_THRESHOLD, _KEPT_BYTES)


@contextmanager
def returning_memory() -> Iterator[None]:
    """Within the block, return the memory that each busy time needed after it."""
    returning = asyncio.create_task(_return_memory(), name="return-memory")
    try:
        yield
    finally:
        returning.cancel()


async def _return_memory() -> None:
    used_s, busy = time.process_time(), False
    while True:
        await asyncio.sleep(_QUIET_S)
        before, used_s = used_s, time.process_time()
        was_busy, busy = busy, used_s - before > _BUSY * _QUIET_S
        if was_busy and not busy:
            await asyncio.to_thread(_return_free_memory)


def _return_free_memory() -> None:
    """Return all free memory to the system. Takes some milliseconds: call it in a thread when there is little to do."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)
