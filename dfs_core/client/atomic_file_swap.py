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

_AT_FDCWD, _RENAME_EXCHANGE = -100, 2  # renameat2(2)
_RENAME_SWAP = 2  # renamex_np(2) of macOS


@cache
def _load_swap_function() -> Callable[[bytes, bytes], int] | None:
    import ctypes  # imported late: it is only needed to replace a file conditionally

    library = ctypes.CDLL(None)
    if sys.platform == "darwin" and hasattr(library, "renamex_np"):
        return lambda one, other: library.renamex_np(one, other, _RENAME_SWAP)
    if hasattr(library, "renameat2"):
        return lambda one, other: library.renameat2(_AT_FDCWD, one, _AT_FDCWD, other, _RENAME_EXCHANGE)
    return None


def exchange(one: Path, other: Path) -> bool:
    """Swap the names of two files atomically. Returns False if nothing was done, usually for lack of OS support."""
    call = _load_swap_function()
    return call is not None and call(os.fsencode(one), os.fsencode(other)) == 0


def seems_unchanged(path: Path, before: os.stat_result) -> bool:
    """Return whether a renamed file still has the size and mtime in `before`.

    The ctime and inode are not compared: a rename changes the ctime, and on some file systems the inode.
    """
    now = path.lstat()
    return (now.st_size, now.st_mtime_ns) == (before.st_size, before.st_mtime_ns)
