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
from typing import TYPE_CHECKING

from dfs_core.client.local_files import confined_disk as disk

if TYPE_CHECKING:
    from _typeshed import StrPath

_AT_FDCWD = -2 if sys.platform == "darwin" else -100
_SWAP = 2  # RENAME_EXCHANGE of renameat2(2), and RENAME_SWAP of macOS's renameatx_np(2)
_NO_REPLACE = 4 if sys.platform == "darwin" else 1  # their RENAME_EXCL and RENAME_NOREPLACE


@cache
def _load_swap_function() -> Callable[[int, bytes, int, bytes, int], int] | None:
    import ctypes  # imported late: most commands do not need it

    return getattr(ctypes.CDLL(None), "renameatx_np" if sys.platform == "darwin" else "renameat2", None)


def exchange(one: Path, other: Path) -> bool:
    """Swap the names of two files atomically. Returns False if nothing was done, usually for lack of OS support."""
    return _rename(one, other, _SWAP)


def rename_if_free(source: StrPath, target: StrPath) -> bool:
    """Rename a file atomically. Returns False if nothing was done: the name is taken, or the OS lacks support."""
    return _rename(source, target, _NO_REPLACE)


def _rename(one: StrPath, other: StrPath, flags: int) -> bool:
    call = _load_swap_function()
    with disk.located(one) as (first_in, first), disk.located(other, uses_batch=False) as (second_in, second):
        source = _AT_FDCWD if first_in is None else first_in, os.fsencode(first)
        target = _AT_FDCWD if second_in is None else second_in, os.fsencode(second)
        return call is not None and call(*source, *target, flags) == 0


def seems_unchanged(path: Path, before: os.stat_result) -> bool:
    """Return whether a renamed file still has the size and mtime in `before`.

    The ctime and inode are not compared: a rename changes the ctime, and on some file systems the inode.
    """
    now = disk.lstat(path)
    return (now.st_size, now.st_mtime_ns) == (before.st_size, before.st_mtime_ns)
