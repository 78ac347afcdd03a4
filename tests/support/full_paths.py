"""Let replacements of `os` functions see full paths, although `confined_disk` passes names relative to descriptors."""

import contextlib
import fcntl
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

_readlink = os.readlink


def path_of(descriptor: int) -> str:
    """Return the path of an open file or directory."""
    if sys.platform == "darwin":
        return os.fsdecode(fcntl.fcntl(descriptor, fcntl.F_GETPATH, bytes(1024)).rstrip(b"\0"))
    return _readlink(f"/proc/self/fd/{descriptor}")


def open_paths() -> list[str]:
    """Return the path of each descriptor of this process, also if its file was deleted."""
    paths = []
    for entry in Path("/dev/fd").iterdir():
        with contextlib.suppress(OSError):  # it was closed meanwhile, or is no file
            paths.append(path_of(int(entry.name)))
    return paths


def with_full_paths(call: Callable[..., Any], position: int = 0) -> Callable[..., Any]:
    """Wrap a replacement of an `os` function, so that it gets full paths instead of `dir_fd` arguments.

    `position` is that of the path among the arguments: 1 for `os.symlink`.
    """

    def called(*given: Any, **options: Any) -> Any:
        arguments = list(given)
        for option, index in (("dir_fd", position), ("src_dir_fd", 0), ("dst_dir_fd", 1)):
            if (directory := options.pop(option, None)) is not None:
                arguments[index] = os.path.join(path_of(directory), arguments[index])  # noqa: PTH118
        return call(*arguments, **options)

    return called
