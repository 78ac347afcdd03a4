"""Write large chunks without the page cache (O_DIRECT).

Allocating, filling and freeing cached pages takes three times the CPU time of a direct transfer or more, and displaces
the cached data of other programs. Only whole blocks can be transferred directly, with memory that is aligned like them.
The rest takes the ordinary way, as does everything where direct I/O is not supported. A write still needs its fsync.
Reads do use the page cache: a direct one needs a copy out of aligned memory, and then saves nothing.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
from collections.abc import Callable, Iterator, Sequence

from dfs_core.util.buffers import uninitialized

Bytes = bytes | bytearray | memoryview

DIRECT_BYTES_MIN = 512 * 1024  # below this, waiting for the disk once more costs more than the page cache
_BLOCK_BYTES = 4096
DIRECT_FLAG: int = getattr(os, "O_DIRECT", 0)  # 0 where the system has none


def write_direct(file: int, parts: Sequence[Bytes], write: Callable[[int, Bytes], None]) -> None:
    """Write the concatenated `parts` at the file's position, by calls of `write`. Raises OSError on failure."""
    if not DIRECT_FLAG or sum(map(len, parts)) < DIRECT_BYTES_MIN:
        write(file, parts[0] if len(parts) == 1 else b"".join(parts))
        return
    start = os.lseek(file, 0, os.SEEK_CUR)
    data = _aligned(parts, start)
    first, end = -start % _BLOCK_BYTES, len(data) - (start + len(data)) % _BLOCK_BYTES
    if first:
        write(file, data[:first])
    with _direct_if_possible(file):
        write(file, data[first:end])
    if rest := data[os.lseek(file, 0, os.SEEK_CUR) - start :]:
        write(file, rest)


@contextlib.contextmanager
def _direct_if_possible(file: int) -> Iterator[None]:
    """Let the block bypass the page cache. It ends early if the file system needs another alignment."""
    flags = fcntl.fcntl(file, fcntl.F_GETFL)
    with contextlib.suppress(OSError):  # not supported
        fcntl.fcntl(file, fcntl.F_SETFL, flags | DIRECT_FLAG)
    try:
        yield
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    finally:
        fcntl.fcntl(file, fcntl.F_SETFL, flags)


def _aligned(parts: Sequence[Bytes], offset: int) -> memoryview:
    """Return the concatenated `parts` in memory whose address has the same position in a block as `offset`."""
    only = memoryview(parts[0])
    if len(parts) == 1 and not only.readonly and not (offset - _address(only)) % _BLOCK_BYTES:
        return only
    size = sum(map(len, parts))
    memory, end = memoryview(uninitialized(size + _BLOCK_BYTES)), 0
    memory = memory[(offset - _address(memory)) % _BLOCK_BYTES :][:size]
    for part in parts:
        memory[end : end + len(part)] = part
        end += len(part)
    return memory


def _address(memory: memoryview) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(memory))
