"""Write and read large chunks without the page cache (O_DIRECT).

Allocating, filling and freeing cached pages takes three times the CPU time of a direct transfer or more, and displaces
the cached data of other programs. Only whole blocks can be transferred directly, with memory that is aligned like them.
The rest takes the ordinary way, as does everything where direct I/O is not supported. A write still needs its fsync.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import threading
from collections.abc import Callable, Iterator, Sequence

from dfs_core.util.buffers import uninitialized

Bytes = bytes | bytearray | memoryview

DIRECT_BYTES_MIN = 512 * 1024  # below this, waiting for the disk once more costs more than the page cache
_BLOCK_BYTES = 4096
_REMEMBERED_MAX = 1024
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


class ChunkReads:
    """Reads large chunks directly the first time, and through the page cache if they were read recently.

    Most chunks are read once, by a download, a repair or a scrub. Only the others are worth caching. Thread-safe.
    """

    def __init__(self, *, direct: bool) -> None:
        """Without `direct`, all reads use the page cache. That is for stores whose writes stay there."""
        self._direct = direct and DIRECT_FLAG != 0
        self._recent: dict[bytes, None] = {}  # oldest first
        self._lock = threading.Lock()

    def read(self, digest: bytes, file: int, size: int, at: int) -> bytes:
        """Return the `size` bytes of the chunk `digest` at offset `at`, or fewer at the end of the file."""
        if self._direct and size >= DIRECT_BYTES_MIN and not self._note(digest):
            before = at % _BLOCK_BYTES
            blocks = _buffer(before + size + -(at + size) % _BLOCK_BYTES, 0)
            with _direct_if_possible(file):
                count = os.preadv(file, [blocks], at - before)
                return bytes(blocks[:count][before : before + size])
        return os.pread(file, size, at)

    def _note(self, digest: bytes) -> bool:
        """Record a read of a chunk, and return whether it was read recently."""
        with self._lock:
            is_known = digest in self._recent
            self._recent.pop(digest, None)
            self._recent[digest] = None
            if len(self._recent) > _REMEMBERED_MAX:
                del self._recent[next(iter(self._recent))]
        return is_known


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
    memory, end = _buffer(sum(map(len, parts)), offset), 0
    for part in parts:
        memory[end : end + len(part)] = part
        end += len(part)
    return memory


def _buffer(size: int, offset: int) -> memoryview:
    memory = memoryview(uninitialized(size + _BLOCK_BYTES))
    return memory[(offset - _address(memory)) % _BLOCK_BYTES :][:size]


def _address(memory: memoryview) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(memory))
