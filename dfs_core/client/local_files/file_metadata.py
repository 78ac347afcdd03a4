"""Set the permissions and the mtime of a file, as far as its file system supports them."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk

_UNSUPPORTED = {errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP}
_UNSUPPORTED |= {errno.ENOLCK, errno.EOVERFLOW, errno.ERANGE, errno.ENOTTY}


class where_supported:  # noqa: N801  # named like contextlib.suppress; a generator would be three times slower
    """A context manager that ignores errors which mean that the file system does not support an operation."""

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        return isinstance(error, OSError) and error.errno in _UNSUPPORTED


def permissions(mode: int) -> int:
    """Return the permission bits for a file with this stored mode.

    For 0, and for the mode of a symlink or directory, return the default permissions under the umask.
    """
    return mode & 0o777 if mode and not (stat.S_ISLNK(mode) or stat.S_ISDIR(mode)) else 0o666 & ~_umask()


def set_metadata(file: int | Path, *, mode: int, mtime_ns: int) -> None:
    """Set the file's permissions and mtime, as far as the file system supports them."""
    if isinstance(file, int):
        descriptor = file
        with where_supported():
            os.chmod(descriptor, permissions(mode))
        with where_supported():
            os.utime(descriptor, ns=(mtime_ns, mtime_ns))
    else:
        with where_supported():
            disk.chmod(file, permissions(mode))
        with where_supported():
            disk.utime(file, mtime_ns)


def _umask() -> int:
    """Return the process's umask. Without /proc, the only way to read it is to change it briefly."""
    with contextlib.suppress(OSError, StopIteration, ValueError, IndexError), Path("/proc/self/status").open() as lines:
        return int(next(line for line in lines if line.startswith("Umask:")).split()[1], 8)
    mask = os.umask(0o077)
    os.umask(mask)
    return mask
