"""Allocate large buffers without filling them with zeros, which costs as much as copying the data once more."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

_ZEROED_BYTES_MAX = 64 * 1024  # below this, a call through ctypes takes longer than the zeros


def uninitialized(size: int) -> bytearray:
    """Return a buffer that may hold earlier data of this process. Never pass on a byte of it that was not written."""
    allocate = _allocator() if size > _ZEROED_BYTES_MAX else None
    return bytearray(size) if allocate is None else allocate(None, size)


@cache
def _allocator() -> Callable[[None, int], bytearray] | None:
    import ctypes  # imported late: most commands transfer no large file

    try:
        prototype = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_char_p, ctypes.c_ssize_t)
        return prototype(("PyByteArray_FromStringAndSize", ctypes.pythonapi))
    except AttributeError:  # a Python that does not export its C API
        return None
