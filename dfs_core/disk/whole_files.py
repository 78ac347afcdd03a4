"""Read a file into memory, but only up to a limit.

A mistyped argument can name a disk image, /dev/zero or an endless pipe, and damage can give any file any size. Every
file that is read whole is therefore read here, unless `damage_tolerant_open` cuts it off at a limit of its own.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

if TYPE_CHECKING:
    from _typeshed import StrPath, SupportsRead

TYPED_BYTES_MAX = 2**20  # for a file that a person writes or names
STATE_BYTES_MAX = 2**26  # for a file that dfs or the system writes
_BLOCK_BYTES = 2**16


class FileTooLarge(OSError):
    """A file exceeds its limit. Callers report it like any other file that they cannot read."""

    def __init__(self, size_max: int, name: object) -> None:
        super().__init__(errno.EFBIG, f"the file is too large: it has more than {size_max:,} bytes", name)


def read_rest(file: SupportsRead[bytes], size_max: int = STATE_BYTES_MAX) -> bytes:
    """Return the rest of an open file or pipe. Raises FileTooLarge if that has more than `size_max` bytes."""
    parts, room = [], size_max
    while part := file.read(min(_BLOCK_BYTES, room + 1)):
        parts.append(part)
        room -= len(part)
        if room < 0:
            raise FileTooLarge(size_max, getattr(file, "name", None))
    return b"".join(parts)


def read_lines(file: BinaryIO, size_max: int) -> Iterator[bytes]:
    """Yield the lines of a pipe as they arrive. Raises FileTooLarge once they have more than `size_max` bytes."""
    room = size_max
    while line := file.readline(room + 1):
        room -= len(line)
        if room < 0:
            raise FileTooLarge(size_max, getattr(file, "name", None))
        yield line


def read_whole(path: StrPath, size_max: int = STATE_BYTES_MAX) -> bytes:
    """Return the content of a file. Raises OSError, which is FileTooLarge if it has more than `size_max` bytes."""
    with Path(path).open("rb") as file:
        return read_rest(file, size_max)


def read_whole_text(path: StrPath) -> str:
    """Return the text of a file of the system, with a replacement for invalid bytes. Raises like `read_whole`."""
    return read_whole(path).decode(errors="replace")
