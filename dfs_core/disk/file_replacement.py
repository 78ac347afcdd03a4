"""Replace a file atomically: write a temporary file, and rename it over the old one.

A reader, or a process that starts after this one has crashed, finds the whole old content or the whole new one. `Flush`
chooses what also survives a power cut. The temporary file must be on the same file system as the file that it replaces.

All functions do blocking I/O and raise OSError on failure.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, auto
from pathlib import Path

from dfs_core.disk import fsync

_DEFAULT_MODE = 0o666  # that of any new file; the umask narrows it


class Flush(Enum):
    """What a replacement makes durable, and thus what a power cut soon after it can leave."""

    NOTHING = auto()  # the file may be empty or damaged
    CONTENT = auto()  # the file is whole, but may be the old one
    CONTENT_AND_NAME = auto()  # the file is the new one


def replace_file(
    path: Path, content: bytes, flush: Flush, *, temporary: Path | None = None, mode: int = _DEFAULT_MODE
) -> None:
    """Replace or create the file `path`, with the permissions of `mode` that the umask allows.

    `temporary` defaults to `path` with the suffix ".new". A failure may leave it, for the next call to overwrite.
    """
    if temporary is None:
        temporary = path.with_suffix(".new")
    temporary.touch(mode)
    with temporary.open("wb") as file:
        file.write(content)
        if flush is not Flush.NOTHING:
            file.flush()
            fsync.fsync_file(file.fileno())
    temporary.replace(path)
    _flush_name(path, flush)


def replace_private_file(path: Path, content: bytes, flush: Flush, *, temporary_prefix: str = "tmp") -> None:
    """Replace or create the file `path`, which only its owner can read.

    The temporary file has a random name, so several processes may do this at the same time.
    """
    import tempfile  # imported late: most commands do not need it

    descriptor, name = tempfile.mkstemp(prefix=temporary_prefix, dir=path.parent)
    with replacing(path, Path(name), flush, clean_up=True), os.fdopen(descriptor, "wb") as file:
        file.write(content)


@contextmanager
def replacing(path: Path, temporary: Path, flush: Flush, *, clean_up: bool = False) -> Iterator[None]:
    """Replace or create the file `path` with `temporary`, which the block must write and close.

    If the block raises, `path` stays as it was. With `clean_up`, any failure deletes `temporary`.
    """
    try:
        yield
        if flush is not Flush.NOTHING:
            fsync.fsync_path(temporary)
        temporary.replace(path)
    except BaseException:
        if clean_up:
            temporary.unlink(missing_ok=True)
        raise
    _flush_name(path, flush)


def _flush_name(path: Path, flush: Flush) -> None:
    if flush is Flush.CONTENT_AND_NAME:
        fsync.fsync_path(path.parent)
