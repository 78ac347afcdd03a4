"""Opening a node's files, and reading the small ones. Any of them may be damaged.

One flipped bit in an inode makes a socket or a link of a file, or lets it end with a hole of a terabyte; two make a
pipe, on which a program waits for ever. So files are opened without waiting, and read up to a limit. Whether what was
read is right, its checksum tells.

All functions block and raise OSError, with the path in `filename`.
"""

from __future__ import annotations

import errno
import os
import stat
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import StrPath

SMALL_BYTES_MAX = 2**20  # of a marker, settings, a secret
_GUESSED_BYTES_MAX = 2**28  # of a file whose size is wrong, where holes are not known
_HOLE_BYTES_MAX = 2**30
_PAGE_BYTES_MAX = 2**16  # of a database, which keeps its last page
_AT_ONCE = os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
_OWNERS_ACCESS = 0o600
_KINDS = {
    stat.S_IFDIR: "a folder",
    stat.S_IFIFO: "a pipe",
    stat.S_IFSOCK: "a socket",
    stat.S_IFLNK: "a link that leads nowhere",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
}


def open_file(path: StrPath, flags: int = os.O_RDONLY) -> int:
    """Open a file, or a link to one, without waiting for anybody.

    If this user owns the file and may not read or write it, its mode is damaged and set right. EBADMSG: something else
    has the file's name.
    """
    try:
        file = _open(path, flags)
    except FileNotFoundError:
        if os.path.islink(path):
            raise _no_file(path, stat.S_IFLNK) from None
        raise
    except OSError as error:
        if not (isinstance(error, PermissionError) and give_access(path)):
            check_kind(path)
            raise
        file = _open(path, flags)
    if not stat.S_ISREG(mode := os.fstat(file).st_mode):
        os.close(file)
        raise _no_file(path, mode)
    return file


def _open(path: StrPath, flags: int) -> int:
    return os.open(path, flags | _AT_ONCE, _OWNERS_ACCESS)


def read_small(path: StrPath, size_max: int = SMALL_BYTES_MAX) -> bytes:
    """The content of a file, or its first `size_max` bytes."""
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


def read_data(path: StrPath) -> bytes:
    """The content of a file of any size, without the hole at its end."""
    file = open_file(path)
    try:
        return read_small(path, data_end(file, 0))
    finally:
        os.close(file)


def data_end(file: int, start: int) -> int:
    """Where the data of a file ends that has some up to `start`. With a wrong size, a hole follows, of any length."""
    size = os.fstat(file).st_size
    while start < size:
        try:
            start = os.lseek(file, os.lseek(file, start, os.SEEK_DATA), os.SEEK_HOLE)
        except OSError as error:
            if error.errno == errno.ENXIO:  # only a hole is left
                return start
            break  # this file system does not know holes
    return min(size, max(start, _GUESSED_BYTES_MAX))


def cut_off_hole(path: StrPath) -> None:
    """Correct the size of a file that is almost only a hole of more than a gigabyte. Backups would fill their disk."""
    facts = os.stat(path)
    if facts.st_size <= _HOLE_BYTES_MAX or facts.st_blocks * 512 > facts.st_size // 2:
        return
    file = open_file(path, os.O_RDWR)
    try:
        os.ftruncate(file, -(-data_end(file, 0) // _PAGE_BYTES_MAX) * _PAGE_BYTES_MAX)
    finally:
        os.close(file)


def size_of_file(path: StrPath) -> int:
    """The size of a file, or of the one to which a link leads. EBADMSG: something else has this name."""
    try:
        facts = os.stat(path)
    except OSError:
        check_kind(path)
        raise
    if not stat.S_ISREG(facts.st_mode):
        raise _no_file(path, facts.st_mode)
    return facts.st_size


def check_kind(path: StrPath) -> None:
    """EBADMSG if something that is no file has this name. Nothing may have it."""
    try:
        mode = os.stat(path).st_mode
    except OSError:
        mode = stat.S_IFLNK if os.path.islink(path) else stat.S_IFREG
    if not stat.S_ISREG(mode):
        raise _no_file(path, mode)


def give_access(path: StrPath) -> bool:
    """Let the owner of a file or folder use it again, if that is the user of this process. False: nothing changed."""
    try:
        facts = os.stat(path)
        wanted = _OWNERS_ACCESS | (0o100 if stat.S_ISDIR(facts.st_mode) else 0)
        if facts.st_uid != os.geteuid() or facts.st_mode & wanted == wanted:
            return False
        os.chmod(path, stat.S_IMODE(facts.st_mode) | wanted)
    except OSError:
        return False
    return True


def _no_file(path: StrPath, mode: int) -> OSError:
    kind = _KINDS.get(stat.S_IFMT(mode), "something unknown")
    return OSError(errno.EBADMSG, f"it is no file, but {kind}", os.fspath(path))
