"""Open and read a node's files safely, even if their inodes are damaged.

One flipped bit in an inode can turn a file into a socket or a symlink, or append a terabyte-sized hole to it. Two can
turn it into a pipe, on which a program would block forever. Files are therefore opened in non-blocking mode and read
only up to a limit. The caller verifies the content with its checksum.

All functions do blocking I/O and raise OSError with the path in `filename`.
"""

from __future__ import annotations

import errno
import os
import stat
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import StrPath

SMALL_BYTES_MAX = 2**20  # read limit for small files: the marker, settings, secrets
_GUESSED_BYTES_MAX = 2**28  # assumed size limit where the file system cannot report holes
_HOLE_BYTES_MAX = 2**30
_PAGE_BYTES_MAX = 2**16  # SQLite's largest page size: truncating must not cut a database's last page
_OPEN_FLAGS = os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
_OWNERS_ACCESS = 0o600
_KINDS = {
    stat.S_IFDIR: "a directory",
    stat.S_IFIFO: "a pipe",
    stat.S_IFSOCK: "a socket",
    stat.S_IFLNK: "a broken symlink",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
}


def open_file(path: StrPath, flags: int = os.O_RDONLY) -> int:
    """Open a regular file, or a symlink to one, without blocking, and return its descriptor.

    If the current user owns the file but may not read or write it, the mode counts as damaged and is repaired. Raises
    OSError with EBADMSG if `path` is not a regular file.
    """
    try:
        file = _open(path, flags)
    except FileNotFoundError:
        if os.path.islink(path):
            raise _wrong_type_error(path, stat.S_IFLNK) from None
        raise
    except OSError as error:
        if not (isinstance(error, PermissionError) and restore_owner_access(path)):
            check_file_type(path)
            raise
        file = _open(path, flags)
    if not stat.S_ISREG(mode := os.fstat(file).st_mode):
        os.close(file)
        raise _wrong_type_error(path, mode)
    return file


def _open(path: StrPath, flags: int) -> int:
    return os.open(path, flags | _OPEN_FLAGS, _OWNERS_ACCESS)


def read_small(path: StrPath, size_max: int = SMALL_BYTES_MAX) -> bytes:
    """Return the content of a file, cut off after `size_max` bytes."""
    file = open_file(path)
    try:
        rest = min(size_max, os.fstat(file).st_size)
        parts = []
        while part := os.read(file, rest):
            parts.append(part)
            rest -= len(part)
        return b"".join(parts)
    except OSError as error:
        raise OSError(error.errno, error.strerror, os.fspath(path)) from error
    finally:
        os.close(file)


def read_range(file: int, size: int, at: int) -> bytes:
    """Read `size` bytes at offset `at`, or fewer only if the file ends there.

    A single read stops before a bad sector without an error, which would look like a truncated file.
    """
    data = os.pread(file, size, at)
    while len(data) < size and (more := os.pread(file, size - len(data), at + len(data))):
        data += more
    return data


def read_data(path: StrPath) -> bytes:
    """Return the content of a file of any size, leaving out a trailing hole."""
    file = open_file(path)
    try:
        return read_small(path, data_end(file, 0))
    finally:
        os.close(file)


def data_end(file: int, start: int) -> int:
    """Return the offset at which a file's data ends, searching from offset `start`.

    This ignores a trailing hole, which can have any length if the size in the inode is damaged.
    """
    size = os.fstat(file).st_size
    while start < size:
        try:
            start = os.lseek(file, os.lseek(file, start, os.SEEK_DATA), os.SEEK_HOLE)
        except OSError as error:
            if error.errno == errno.ENXIO:  # only a hole is left
                return start
            break  # this file system cannot report holes
    return min(size, max(start, _GUESSED_BYTES_MAX))


def truncate_trailing_hole(path: StrPath) -> None:
    """Truncate the trailing hole of a file that is over 1 GiB and mostly holes, which indicates a damaged size.

    Otherwise a backup of the file could fill the backup's disk.
    """
    info = os.stat(path)
    if info.st_size <= _HOLE_BYTES_MAX or info.st_blocks * 512 > info.st_size // 2:
        return
    file = open_file(path, os.O_RDWR)
    try:
        os.ftruncate(file, -(-data_end(file, 0) // _PAGE_BYTES_MAX) * _PAGE_BYTES_MAX)
    finally:
        os.close(file)


def size_of_file(path: StrPath) -> int:
    """Return the size of a regular file, following symlinks. Raises OSError with EBADMSG for any other file type."""
    try:
        info = os.stat(path)
    except OSError:
        check_file_type(path)
        raise
    if not stat.S_ISREG(info.st_mode):
        raise _wrong_type_error(path, info.st_mode)
    return info.st_size


def check_file_type(path: StrPath) -> None:
    """Raise OSError with EBADMSG if `path` exists but is not a regular file. A missing path is accepted."""
    try:
        mode = os.stat(path).st_mode
    except OSError:
        mode = stat.S_IFLNK if os.path.islink(path) else stat.S_IFREG
    if not stat.S_ISREG(mode):
        raise _wrong_type_error(path, mode)


def restore_owner_access(path: StrPath) -> bool:
    """Restore the owner's permission to read and write a file or directory, if the current user owns it.

    Returns whether the mode was changed.
    """
    try:
        info = os.stat(path)
        required = _OWNERS_ACCESS | (0o100 if stat.S_ISDIR(info.st_mode) else 0)
        if info.st_uid != os.geteuid() or info.st_mode & required == required:
            return False
        os.chmod(path, stat.S_IMODE(info.st_mode) | required)
    except OSError:
        return False
    return True


def _wrong_type_error(path: StrPath, mode: int) -> OSError:
    kind = _KINDS.get(stat.S_IFMT(mode), "of an unknown type")
    return OSError(errno.EBADMSG, f"it is {kind}, not a regular file", os.fspath(path))
