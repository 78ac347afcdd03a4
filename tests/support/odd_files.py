"""Simulate file system damage: a file that has the wrong type, size or permissions."""

import contextlib
import errno
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest


def _a_socket(path: Path) -> None:
    with contextlib.chdir(path.parent), socket.socket(socket.AF_UNIX) as bound:  # the full path may be too long
        bound.bind(path.name)


# Each function creates something other than a regular file at the path.
KINDS: dict[str, Callable[[Path], object]] = {
    "a socket": _a_socket,
    "a pipe": os.mkfifo,
    "a folder": Path.mkdir,
    "a dangling link": lambda path: path.symlink_to(f"no-{path.name}"),
    "a link to itself": lambda path: path.symlink_to(path.name),
}


def make_odd(path: Path, kind: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        path.unlink()
    KINDS[kind](path)


def lengthen(path: Path, size: int = 2**40) -> None:
    """Extend a file with a hole, as if one bit of its size had flipped."""
    os.truncate(path, path.stat().st_size | size)


def without_root(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `os.open` fail for files that their owner cannot both read and write, even when running as root."""
    opened = os.open

    def open_allowed(path: Any, *arguments: Any, **options: Any) -> int:
        if Path(path).is_file() and Path(path).stat().st_mode & 0o600 != 0o600:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
        return opened(path, *arguments, **options)

    monkeypatch.setattr(os, "open", open_allowed)
