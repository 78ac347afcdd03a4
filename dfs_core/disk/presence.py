"""Whether a path exists, without mistaking an I/O error for its absence.

`os.path.exists`, and from Python 3.14 on `Path.exists`, `is_dir` and `is_file`, return False for every error. From
3.13 on, `Path.glob` ignores errors too. A damaged inode or a failing disk then looks like a missing file, which a node
would create again or do without. These functions raise OSError instead, on every version of Python. They follow
symlinks unless noted, and do blocking I/O.
"""

from __future__ import annotations

import errno
import os
import stat
from fnmatch import fnmatchcase
from pathlib import Path

_ABSENT = {errno.ENOENT, errno.ENOTDIR, errno.ELOOP}


def means_absent(error: OSError) -> bool:
    """Return whether the error of a `stat` call shows that there is nothing at the path."""
    return error.errno in _ABSENT


def _file_type(path: str | os.PathLike[str], *, follow: bool = True) -> int | None:
    """Return the type of `path`, such as `stat.S_IFDIR`, or None if it does not exist."""
    try:
        return stat.S_IFMT(os.stat(path, follow_symlinks=follow).st_mode)  # noqa: PTH116 - it may be a string
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if means_absent(error):
            return None
        raise


def exists(path: str | os.PathLike[str]) -> bool:
    return _file_type(path) is not None


def lexists(path: str | os.PathLike[str]) -> bool:
    """Like `exists`, but a symlink counts even if it leads nowhere."""
    return _file_type(path, follow=False) is not None


def is_dir(path: str | os.PathLike[str]) -> bool:
    return _file_type(path) == stat.S_IFDIR


def is_file(path: str | os.PathLike[str]) -> bool:
    return _file_type(path) == stat.S_IFREG


def matching(directory: Path, pattern: str) -> list[Path]:
    """Return the paths below `directory` that match a glob pattern without `**`, in no particular order."""
    first, _, rest = pattern.partition("/")
    try:
        found = [path for path in directory.iterdir() if fnmatchcase(path.name, first)]
    except OSError as error:
        if means_absent(error):
            return []
        raise
    return [path for parent in found for path in matching(parent, rest)] if rest else found
