"""Errors of a node's disk: those of the whole disk become a StoreError with advice, those of one file are passed over.

After a power cut, a single file may have a damaged inode, so that it can be neither read nor replaced nor deleted. That
costs this file, and must not keep the node from working with all others. File systems report damage with many errors,
so each counts as damage that has no other meaning.
"""

from __future__ import annotations

import contextlib
import errno
import logging
from collections.abc import Iterator
from pathlib import Path

from dfs_core.disk.safe_open import SMALL_BYTES_MAX, read_small
from dfs_core.errors import StoreError, StoreFull

_log = logging.getLogger(__name__)

_HINTS = {
    errno.ENOSPC: "free space on that disk, then try again",
    errno.EDQUOT: "free space or raise the quota, then try again",
    errno.EROFS: "the disk is read-only: check it, mount it writable, then start the node again",
    errno.EIO: "the disk fails: save what it holds, replace it, then let the cluster fill the new one",
    errno.EACCES: "give the user who runs the node access to it",
    errno.EPERM: "give the user who runs the node access to it",
    errno.ENOENT: "is its disk mounted?",
    errno.EMFILE: "raise the limit of open files (ulimit -n)",
    errno.ENOTSUP: "use a disk with a file system that has permissions and hard links",
}
NO_ROOM = {errno.ENOSPC, errno.EDQUOT}
_OF_ONE_FILE = {errno.EBADMSG, errno.ENOTDIR, errno.ELOOP, getattr(errno, "EUCLEAN", errno.EBADMSG)}
_REFUSED = {errno.EPERM, errno.EACCES, errno.EBUSY}
_NO_DAMAGE = {  # the file is missing, or the disk, the process or its user cannot do it, whatever the file
    *_REFUSED,
    *NO_ROOM,
    errno.ENOENT,
    errno.EROFS,
    errno.EMFILE,
    errno.ENFILE,
    errno.ENOMEM,
    errno.ENOBUFS,
    errno.EINTR,
    errno.EAGAIN,
    errno.ENXIO,
    errno.ENODEV,
    errno.ESTALE,
    errno.ETIMEDOUT,
    errno.ENOTCONN,
}
_NAMED_MAX = 1000
passed_over: set[str] = set()  # files that were passed over


def is_damage(error: OSError) -> bool:
    """Whether the error says that this file is damaged. The disk may serve all others."""
    return error.errno not in _NO_DAMAGE


def may_be_the_disk(error: OSError) -> bool:
    """Whether a disk that is away gives this error for each of its files."""
    return error.errno not in _OF_ONE_FILE


def content_of(path: str | Path, size_max: int = SMALL_BYTES_MAX) -> bytes:
    """As `read_small`, but a damaged file counts as empty, and the log names it. Other errors are raised."""
    try:
        return read_small(path, size_max)
    except NotADirectoryError:  # there is no such folder
        raise
    except OSError as error:
        if not is_damage(error):
            raise
        _log.warning("%s is damaged: %s", path, error.strerror)
        return b""


def pass_over(path: str | Path, error: OSError, *, deleting: bool = False, others_work: bool = False) -> None:
    """Go on without a damaged file, or one that cannot be deleted, and name it in the log once.

    Raises the error unless it concerns this file alone. `others_work`: this user may use others there.
    """
    if not is_damage(error) and not ((deleting or others_work) and error.errno in _REFUSED):
        raise error
    if str(path) not in passed_over and len(passed_over) < _NAMED_MAX:
        passed_over.add(str(path))
        what = "cannot be deleted and stays" if deleting else "is damaged and counts as missing"
        advice = _HINTS[errno.EACCES] if error.errno == errno.EACCES else "stop the node and check the file system"
        _log.warning("%s %s (%s): %s", path, what, error.strerror or error, advice)


def store_error(error: OSError, path: str | Path) -> StoreError:
    """The StoreError for an OSError, which says what to do. `path`: the file, or a folder with it."""
    named = error.filename2 or error.filename  # of two names, the first is that of an unfinished file
    if str(named).startswith(f"{path}/"):
        path = named
    kind = StoreFull if error.errno in NO_ROOM else StoreError
    hint = _HINTS.get(error.errno or 0, "check the disk and the permissions of the folder")
    return kind(f"{path}: {error.strerror or error}; {hint}")


@contextlib.contextmanager
def our_errors(path: str | Path) -> Iterator[None]:
    """Convert an OSError in the block to a StoreError that contains `path`."""
    try:
        yield
    except OSError as error:
        raise store_error(error, path) from error
