"""Private temporary directories for browser uploads and downloads, sample images and files opened in other programs.

Another program may modify an opened file or create files next to it, so each opened file gets its own subdirectory,
`NAME`. A sibling directory, `NAME.stored`, holds an empty marker for each file that is stored in the cluster, with the
mtime that the file had when it was stored. Cleanup relies on these markers, so even after a crash it never deletes data
that exists only here.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
import weakref
from collections.abc import Iterator
from pathlib import Path

_PREFIX = "dfs-tui-"
_MARKERS_SUFFIX = ".stored"


class PrivateTempDir:
    """A private temporary directory that is deleted when this object is destroyed or the process exits.

    Files with changes that were not uploaded (`unstored`) are kept. The constructor also cleans up the directories that
    killed processes have left behind. It does blocking I/O.
    """

    def __init__(self) -> None:
        for leftover in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*-*"):
            pid = leftover.name.removeprefix(_PREFIX).partition("-")[0]
            if pid.isdecimal() and not _is_alive(int(pid)) and (lock := _try_lock(leftover)) is not None:
                _cleanup(leftover, lock)
        self.path = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-"))
        # Hold a lock too: a process in another PID namespace cannot tell from our PID that we are alive.
        lock = _try_lock(self.path)
        self._cleanup = weakref.finalize(self, _cleanup, self.path, lock)

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self._cleanup()

    def unstored(self) -> list[Path]:
        """Return the files whose content is not in the cluster: modified opened files, and new files next to them."""
        return list(_unstored(self.path))


def mtime_ns(path: Path) -> int:
    """Return the file's mtime in nanoseconds, for detecting later modifications."""
    return path.stat().st_mtime_ns


def mark_opened(path: Path, at: int) -> None:
    """Start tracking the directory of the opened file `path`, so that cleanup keeps changes that are not uploaded.

    `at` is the file's current mtime in nanoseconds.
    """
    path.parent.with_suffix(_MARKERS_SUFFIX).mkdir()
    mark_stored(path, at)


def mark_stored(path: Path, at: int) -> None:
    """Record that the file at `path` has been stored in the cluster, so that cleanup may delete it.

    `at` is the mtime of the stored content in nanoseconds. This has no effect unless `mark_opened` has started tracking
    the file's directory.
    """
    marker = path.parent.with_suffix(_MARKERS_SUFFIX) / path.name
    with contextlib.suppress(FileNotFoundError):  # no marker directory, so this is not an opened file's directory
        marker.touch()
        os.utime(marker, ns=(at, at))


def _unstored(directory: Path) -> Iterator[Path]:
    for markers in directory.glob(f"*{_MARKERS_SUFFIX}"):
        with contextlib.suppress(OSError):  # a file was deleted concurrently
            for file in markers.with_suffix("").iterdir():
                marker = markers / file.name
                scrap = file.name.startswith((".", "~", "#")) or file.name.endswith("~")  # editors' locks and backups
                if mtime_ns(file) != mtime_ns(marker) if marker.exists() else not scrap:
                    yield file


def _delete(directory: Path) -> None:
    kept = {kept for file in _unstored(directory) for kept in (file.parent, file.parent.with_suffix(_MARKERS_SUFFIX))}
    if not kept:
        shutil.rmtree(directory, ignore_errors=True)
        return
    for each in set(directory.iterdir()) - kept:
        if each.is_dir():
            shutil.rmtree(each, ignore_errors=True)
        else:
            each.unlink(missing_ok=True)


def _cleanup(directory: Path, lock: int | None) -> None:
    _delete(directory)
    if lock is not None:
        os.close(lock)


def _try_lock(directory: Path) -> int | None:
    """Lock `directory` and return the descriptor that holds the lock. Does blocking I/O.

    Returns None if another process holds the lock or the directory cannot be opened, as when another user owns it.
    """
    with contextlib.suppress(OSError):
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(descriptor)
            raise
        return descriptor
    return None


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except (PermissionError, OverflowError):
        return True
    return True
