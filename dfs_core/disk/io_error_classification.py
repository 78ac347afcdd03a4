"""Classify I/O errors on a node's disk: do they affect one file or the whole disk?

An error that affects the whole disk becomes a StoreError with advice. An error that affects one file is logged, and the
file is skipped.

After a power cut, a file may have a damaged inode, so that it cannot be read, replaced or deleted. That file is lost,
but the node must keep working with all the others. File systems report damage with many different error codes, so every
code without another known meaning counts as damage.
"""

from __future__ import annotations

import contextlib
import errno
import logging
from collections.abc import Iterator
from pathlib import Path

from dfs_core.disk.damage_tolerant_open import SMALL_BYTES_MAX, read_small
from dfs_core.errors import StoreError, StoreFull
from dfs_core.problems.macos_privacy import disk_advice

_log = logging.getLogger(__name__)

_HINTS = {
    errno.ENOSPC: "free up space on that disk, then try again",
    errno.EDQUOT: "free up space or raise the quota, then try again",
    errno.EROFS: "the disk is read-only: check it, then mount it writable",
    errno.EIO: "the disk is failing: back up its data, replace it, then let the cluster fill the new one",
    errno.EACCES: "give the user who runs the node access to it",
    errno.EPERM: "give the user who runs the node access to it",
    errno.ENOENT: "is its disk mounted?",
    errno.EMFILE: "raise the limit of open files (ulimit -n)",
    errno.ENOTSUP: "use a disk with a file system that has permissions and hard links",
}
NO_ROOM = {errno.ENOSPC, errno.EDQUOT}
_SINGLE_FILE_ERRORS = {errno.EBADMSG, errno.ENOTDIR, errno.ELOOP, getattr(errno, "EUCLEAN", errno.EBADMSG)}
_REFUSED = {errno.EPERM, errno.EACCES, errno.EBUSY}
_NO_DAMAGE = {  # the file is missing, or the cause lies with the disk, the process or its user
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
_LOGGED_FILES_MAX = 1000
skipped_files: set[str] = set()  # paths of the skipped files that have been logged


def is_damage(error: OSError) -> bool:
    """Return whether the error means that this one file is damaged, while other files on the disk may be fine."""
    return error.errno not in _NO_DAMAGE


def is_unreadable_file(error: OSError) -> bool:
    """Return whether the error means that this one file cannot be read now. It says nothing about the file's bytes."""
    return is_damage(error) or isinstance(error, PermissionError)


def may_affect_whole_disk(error: OSError) -> bool:
    """Return whether this error may mean that the whole disk has failed or is disconnected, not just one file."""
    return error.errno not in _SINGLE_FILE_ERRORS


def read_or_empty(path: str | Path, size_max: int = SMALL_BYTES_MAX) -> bytes:
    """Read up to `size_max` bytes of a file. If the file is damaged, log a warning and return no bytes.

    Raises OSError for errors that do not indicate damage, such as a missing file.
    """
    try:
        return read_small(path, size_max)
    except NotADirectoryError:  # the parent directory does not exist
        raise
    except OSError as error:
        if not is_damage(error):
            raise
        _log.warning("%s is damaged: %s", path, error.strerror)
        return b""


def skip_damaged_file(path: str | Path, error: OSError, *, deleting: bool = False, others_work: bool = False) -> None:
    """Skip a file that is damaged or cannot be deleted, and log a warning once per file.

    Re-raises `error` if it may affect more than this file. A "permission denied" or "busy" error is skipped only if the
    caller was `deleting` the file, or has found that other files are accessible (`others_work`).
    """
    if not is_damage(error) and not ((deleting or others_work) and error.errno in _REFUSED):
        raise error
    if str(path) not in skipped_files and len(skipped_files) < _LOGGED_FILES_MAX:
        skipped_files.add(str(path))
        what = "cannot be deleted and is left in place" if deleting else "is damaged and counts as missing"
        advice = _HINTS[errno.EACCES] if error.errno == errno.EACCES else "stop the node and check the file system"
        _log.warning("%s %s (%s): %s", path, what, error.strerror or error, advice)


def store_error(error: OSError, path: str | Path) -> StoreError:
    """Convert an OSError into a StoreError with advice. `path` is the affected file, or a directory above it."""
    filename = error.filename2 or error.filename  # if there are two names, the first is a temporary file
    if str(filename).startswith(f"{path}/"):
        path = filename
    kind = StoreFull if error.errno in NO_ROOM else StoreError
    hint = disk_advice(error) or _HINTS.get(error.errno or 0, "check the disk and the permissions of the directory")
    return kind(f"{path}: {error.strerror or error}; {hint}")


@contextlib.contextmanager
def translate_os_errors(path: str | Path) -> Iterator[None]:
    """Convert an OSError in the block to a StoreError that contains `path`."""
    try:
        yield
    except OSError as error:
        raise store_error(error, path) from error
