"""Swap two file names atomically, so that replacing a file cannot lose a concurrent write to it.

A file that is replaced by a plain rename is gone, even if another program saved it a microsecond earlier. After a swap
the old file still exists under the other name, so the caller can check whether it was modified.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path

from dfs_core.client import confined_disk as disk

_AT_FDCWD = -2 if sys.platform == "darwin" else -100
_SWAP = 2  # RENAME_EXCHANGE of renameat2(2), and RENAME_SWAP of macOS's renameatx_np(2)


@cache
def _load_swap_function() -> Callable[[int, bytes, int, bytes, int], int] | None:
    import ctypes  # imported late: it is only needed to replace a file conditionally

    return getattr(ctypes.CDLL(None), "renameatx_np" if sys.platform == "darwin" else "renameat2", None)


def exchange(one: Path, other: Path) -> bool:
    """Swap the names of two files atomically. Returns False if nothing was done, usually for lack of OS support."""
    call = _load_swap_function()
    with disk.located(one) as (first_in, first), disk.located(other, shares=False) as (second_in, second):
        source = _AT_FDCWD if first_in is None else first_in, os.fsencode(first)
        target = _AT_FDCWD if second_in is None else second_in, os.fsencode(second)
        return call is not None and call(*source, *target, _SWAP) == 0


def seems_unchanged(path: Path, before: os.stat_result) -> bool:
    """Return whether a renamed file still has the size and mtime in `before`.

    The ctime and inode are not compared: a rename changes the ctime, and on some file systems the inode.
    """
    now = disk.lstat(path)
    return (now.st_size, now.st_mtime_ns) == (before.st_size, before.st_mtime_ns)
