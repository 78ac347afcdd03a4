"""Open a deeply nested directory with one system call that follows no symlink, where Linux has `openat2`.

Opening each directory on the way costs two calls for each level, and a sync does that some dozen times for each file.
"""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Callable
from functools import cache

_OPENAT2 = 437  # the C library has no function for it
_RESOLVE_NO_SYMLINKS = 0x04
_RESOLVE_BENEATH = 0x08


def open_beneath(descriptor: int, path: str, flags: int) -> int | None:
    """Open `path` below the directory `descriptor`. Returns None if that fails, for whatever reason."""
    if sys.platform != "linux" or "\0" in path:
        return None
    how = struct.pack("QQQ", flags, 0, _RESOLVE_NO_SYMLINKS | _RESOLVE_BENEATH)
    opened = _load_syscall()(_OPENAT2, descriptor, os.fsencode(path), how, len(how))
    return opened if opened >= 0 else None


@cache
def _load_syscall() -> Callable[[int, int, bytes, bytes, int], int]:
    import ctypes  # imported late: most commands do not need it

    call = ctypes.CDLL(None).syscall
    call.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_size_t)
    return call
