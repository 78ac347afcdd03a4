"""Write many small downloaded files as safely as `partial_files` does, but fsync them together."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.atomic_file_swap import rename_if_free
from dfs_core.client.local_files.file_metadata import set_metadata
from dfs_core.client.local_files.partial_files import (
    CACHE_HINTS_BYTES_MIN,
    Afterwards,
    fsync_opener,
    leave_hole,
    partial_name,
    write_all,
)
from dfs_core.client.local_files.safe_renames import rename_no_replace
from dfs_core.client.local_files.sqlite_files import HEADER, live_journals
from dfs_core.disk.fsync import drop_cached, fsync_files, split_path, start_writeback
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.model.content.chunking import split_zero_blocks


class DownloadedFile(NamedTuple):
    """A file that was downloaded into memory and is to be written to `path`, which does not exist yet."""

    entry: KeyEntry
    path: Path
    content: bytes


def write_batch(files: Sequence[DownloadedFile], afterwards: Afterwards) -> list[bool]:
    """Write a batch of files under temporary names, fsync them together, and rename them. Does blocking I/O.

    Returns for each file whether it was created. False means that its name was taken in the meantime or an error
    occurred; the caller learns the reason by downloading that file individually. After a crash, the next download
    deletes the temporary files.
    """
    places = [split_path(file.path) for file in files]
    run = os.urandom(16).hex()
    with disk.batch():
        for folder in dict.fromkeys(folder for folder, _ in places):
            afterwards.search(folder)
        written = [
            _write(file, f"{folder}/{partial_name(name, run)}")
            for file, (folder, name) in zip(files, places, strict=True)
        ]
    try:
        fsync_files([path for path in written if path is not None], fsync_opener())
    except OSError:
        for path in written:
            _remove(path)
        return [False] * len(files)
    with disk.batch():
        for path, file in zip(written, files, strict=True):
            if path is not None and len(file.content) >= CACHE_HINTS_BYTES_MIN:
                _drop_from_cache(path)
        return [
            path is not None and _rename_new(path, *place, afterwards)
            for path, place in zip(written, places, strict=True)
        ]


def _write(file: DownloadedFile, path: str) -> str | None:
    """Write `file` to the temporary file `path` and return the path. Returns None if that fails."""
    if file.content[: len(HEADER)] == HEADER and live_journals(file.path):  # `FinalName` deals with them
        return None
    with contextlib.suppress(OSError):
        descriptor = disk.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            end = 0
            for part, zeros in split_zero_blocks(memoryview(file.content), 0):
                end += len(part)
                if not (zeros and leave_hole(descriptor, end)):
                    write_all(descriptor, part)
            set_metadata(descriptor, mode=file.entry.mode, mtime_ns=file.entry.mtime_ns)
            if end >= CACHE_HINTS_BYTES_MIN:
                start_writeback(descriptor)
        finally:
            os.close(descriptor)
        return path
    _remove(path)
    return None


def _drop_from_cache(path: str) -> None:
    """Let the next files reuse the memory of this fsynced one. New memory costs several times as much CPU time."""
    with contextlib.suppress(OSError), disk.reader(path) as file:
        drop_cached(file.fileno())


def _rename_new(path: str, folder: str, name: str, afterwards: Afterwards) -> bool:
    target = f"{folder}/{name}"
    with contextlib.suppress(OSError):
        if rename_if_free(path, target) or rename_no_replace(path, target):  # the first is one system call, not two
            afterwards.named_in(folder, name)
            return True
    _remove(path)
    return False


def _remove(path: str | None) -> None:
    if path is not None:
        with contextlib.suppress(OSError):
            disk.unlink(path)
