"""Tune glibc's malloc, if it is in use, for a process that transfers large files, and return free memory when idle."""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Iterator
from contextlib import contextmanager

from dfs_core.limits import MIB
from dfs_core.util.buffers import drop_free_buffers

_ARENA_MAX, _TRIM_THRESHOLD, _MMAP_THRESHOLD = -8, -1, -3  # from <malloc.h>
_KEPT_BYTES = 64 * MIB  # free memory at the top of the heap that is not returned to the system immediately
_IDLE_S = 5.0  # memory is returned to the system after an idle period of this length
_BUSY = 0.1  # fraction of one CPU above which the process counts as busy
_WORK_S = 0.1  # in this CPU time, a gateway can fill and free 20 MiB of buffers


def use_one_heap() -> None:
    """Make all threads share one malloc arena, and make it reuse freed memory even for buffers of several MiB.

    With one arena per thread, each arena would keep the memory that its chunk buffers once used. Without reuse, each
    buffer would need new pages from the system, which costs as much as encrypting it.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_ARENA_MAX, 1)
        mallopt(_MMAP_THRESHOLD, _KEPT_BYTES // 2)
        mallopt(_TRIM_THRESHOLD, _KEPT_BYTES)


@contextmanager
def trim_memory_when_idle() -> Iterator[None]:
    """While the block runs, return free heap memory to the system whenever the process has worked and is not busy."""
    returning = asyncio.create_task(_return_memory(), name="return-memory")
    try:
        yield
    finally:
        returning.cancel()


async def _return_memory() -> None:
    """Work adds up, because a slow scrub or transfer leaves as much free memory behind as a fast one."""
    used_s = time.process_time()
    returned_at_s = used_s
    while True:
        await asyncio.sleep(_IDLE_S)
        before_s = used_s
        used_s = time.process_time()
        is_busy = used_s - before_s > _BUSY * _IDLE_S
        if not is_busy and used_s - returned_at_s > _WORK_S:
            returned_at_s = before_s  # the work of this period may still hold its buffers
            await asyncio.to_thread(_return_free_memory)


def _return_free_memory() -> None:
    """Return all free memory to the system. This takes a few milliseconds, so call it in a thread when idle."""
    drop_free_buffers()
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)
