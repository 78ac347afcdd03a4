"""Exchanging two names in one step, so that nothing is lost that somebody writes at that moment.

A file that is replaced by a rename is gone, even if another program has saved it a microsecond before. After an
exchange it still has the other name, and can be looked at.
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
def _call() -> Callable[[bytes, bytes], int] | None:
    import ctypes  # only replacing compared files needs it

    library = ctypes.CDLL(None)
    if sys.platform == "darwin" and hasattr(library, "renamex_np"):
        return lambda one, other: library.renamex_np(one, other, _RENAME_SWAP)
    if hasattr(library, "renameat2"):
        return lambda one, other: library.renameat2(_AT_FDCWD, one, _AT_FDCWD, other, _RENAME_EXCHANGE)
    return None


def exchange(one: Path, other: Path) -> bool:
    """Give each file the name of the other one. False: nothing was done, mostly because this is not possible here."""
    call = _call()
    return call is not None and call(os.fsencode(one), os.fsencode(other)) == 0


def looks_untouched(path: Path, before: os.stat_result) -> bool:
    """Whether a renamed file looks as before. Its ctime has changed, and in some file systems also its inode."""
    now = path.lstat()
    return (now.st_size, now.st_mtime_ns) == (before.st_size, before.st_mtime_ns)
