"""Simulate disk faults: files on which every system call fails, bad sectors, and disks that disappear."""

import builtins
import contextlib
import errno
import io
import math
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dfs_core.client.local_files import confined_disk
from dfs_core.disk import io_error_classification

UNREADABLE = errno.EUCLEAN if hasattr(errno, "EUCLEAN") else errno.EIO  # "Structure needs cleaning"


class _Entries:
    """A replacement for the result of `os.scandir` that lists damaged files but fails to stat them."""

    def __init__(self, entries: Any, damaged: set[str], number: int) -> None:
        self._entries, self._damaged, self._number = entries, damaged, number

    def __enter__(self):
        return self

    def __exit__(self, *error: object) -> None:
        self._entries.close()

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self) -> Any:
        entry = next(self._entries)
        return _Entry(entry, self._number) if entry.path in self._damaged else entry


class _Entry:
    def __init__(self, entry: os.DirEntry[str], number: int) -> None:
        self.name, self.path, self._number = entry.name, entry.path, number

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return False

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        raise OSError(self._number, os.strerror(self._number), self.path)


_CALLS = ("lstat", "stat", "open", "rename", "unlink", "truncate")


def _check(monkeypatch: pytest.MonkeyPatch, calls: tuple[str, ...], check: Callable[..., None]) -> None:
    """Patch `open` and the named functions of `os` to call `check` first, which may raise an error."""

    def checked(call: Callable[..., Any]) -> Callable[..., Any]:
        def called(*args: Any, **options: Any) -> Any:
            check(*args[:2])
            return call(*args, **options)

        return called

    for name in calls:
        monkeypatch.setattr(os, name, checked(getattr(os, name)))
    for module in (builtins, io):
        monkeypatch.setattr(module, "open", checked(module.open))


def damage(monkeypatch: pytest.MonkeyPatch, *paths: Path, number: int = UNREADABLE) -> None:
    """Make every attempt to open, stat, rename, replace or delete these files fail with errno `number`."""
    damaged = {str(path) for path in paths}
    monkeypatch.setattr(io_error_classification, "skipped_files", set())  # earlier tests may have used the same paths

    def check(*named: Any) -> None:
        for path in named:
            if isinstance(path, str | Path) and str(path) in damaged:
                raise OSError(number, os.strerror(number), str(path))

    _check(monkeypatch, _CALLS, check)
    scandir = os.scandir
    monkeypatch.setattr(os, "scandir", lambda path: _Entries(scandir(path), damaged, number))


def away(
    monkeypatch: pytest.MonkeyPatch, folder: Path, *cached: Path, calls: float = math.inf, number: int = errno.EIO
) -> None:
    """Make the next `calls` file operations below `folder` fail with `number`, except on `folder` and `cached`."""
    known, left = {str(folder), *map(str, cached)}, calls

    def check(path: Any = "", *_: Any) -> None:
        nonlocal left
        if str(path).startswith(f"{folder}/") and str(path) not in known and left > 0:
            left -= 1
            raise OSError(number, os.strerror(number), str(path))

    _check(monkeypatch, (*_CALLS, "listdir", "scandir", "mkdir"), check)


@contextlib.contextmanager
def failing_reads(folder: Path, *, after: int = 0) -> Iterator[None]:
    """During the block, the chunk files, packs and indexes below `folder` cannot be read beyond `after` bytes.

    Everything else works, also for files that are written meanwhile.
    """
    pread = os.pread
    read = os.read

    def readable(file: int, size: int, at: int) -> int:
        info = os.fstat(file)
        if (info.st_dev, info.st_ino) not in inodes:
            return size
        if at >= after:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return min(size, after - at)

    with contextlib.ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        inodes = set()
        for path in (*folder.glob("**/chunks/???/*"), *folder.glob("**/packs/*")):
            info = os.fstat(stack.enter_context(path.open("rb")).fileno())  # open, so that its number is not reused
            inodes.add((info.st_dev, info.st_ino))
        patch.setattr(os, "pread", lambda file, size, at: pread(file, readable(file, size, at), at))
        patch.setattr(os, "read", lambda file, size: read(file, readable(file, size, after)))
        yield


class _BadSector(io.BufferedReader):
    def read(self, size: int | None = -1, /) -> bytes:
        raise OSError(errno.EIO, os.strerror(errno.EIO))


def unreadable(monkeypatch: pytest.MonkeyPatch, *paths: Path) -> None:
    """Make reads of these files fail with EIO. They can still be opened and renamed."""
    files, opened = {path.stat().st_ino for path in paths}, io.open

    def open_one(path: Any, *args: Any, **options: Any) -> Any:
        file = opened(path, *args, **options)
        if os.fstat(file.fileno()).st_ino not in files:
            return file
        return _BadSector(file.detach())

    monkeypatch.setattr(io, "open", open_one)


@contextlib.contextmanager
def unlistable(folder: Path) -> Iterator[None]:
    """Deny the client the listing of a directory during the block. Permissions would not stop root."""
    entries = confined_disk.entries

    def denied(path: Any) -> Any:
        if Path(path) == folder:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        return entries(path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(confined_disk, "entries", denied)
        yield
