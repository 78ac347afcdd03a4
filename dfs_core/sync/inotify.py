"""Watch a directory tree for changes with Linux's inotify.

Each directory gets its own watch, which is set before the directory is listed so that no change is missed. Directories
whose changes may go unnoticed are listed in `FolderEvents.unwatched` with the reason: a system limit was reached, or
they are on a network share that other machines also modify.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from inotify_simple import INotify, flags

from dfs_core.client.local_files.own_mounts import own_mounts_below
from dfs_core.client.tree import identity_of
from dfs_core.disk.mounts import mounts_of, silent_directories

_CONTENT = flags.MODIFY | flags.CLOSE_WRITE | flags.ATTRIB
_NAMES = flags.CREATE | flags.DELETE | flags.MOVED_FROM | flags.MOVED_TO
_END = flags.DELETE_SELF | flags.MOVE_SELF | flags.UNMOUNT
_MASK = _CONTENT | _NAMES | flags.DELETE_SELF | flags.MOVE_SELF | flags.ONLYDIR | flags.EXCL_UNLINK
_LIMITS = {
    errno.ENOSPC: ("the system's limit on watched directories is reached", "fs.inotify.max_user_watches", 1_048_576),
    errno.EMFILE: ("the system's limit on inotify instances is reached", "fs.inotify.max_user_instances", 1024),
}


class ChangedPaths(NamedTuple):
    """The paths that changed in a watched directory tree.

    `ended` means that the watches are no longer valid and the caller must create a new `FolderEvents`. `lost` means
    that the kernel dropped events, which also ends the watches: directories may have been created or moved unnoticed.
    `written` are the files that were written to and are still open.
    """

    paths: frozenset[Path] = frozenset()
    lost: bool = False
    ended: bool = False
    written: frozenset[Path] = frozenset()


class FolderEvents:
    """Watches a directory and all its subdirectories with inotify. All methods except `fileno` do blocking I/O."""

    def __init__(self, folder: Path, walk_dirs: Callable[[Path], Iterator[Path]]) -> None:
        """Start watching `folder`, which must not be a symlink. Raises OSError if it does not exist.

        `walk_dirs` yields a given directory and those of its subdirectories that should be watched. It must yield each
        one before listing it.
        """
        self._folder, self._walk_dirs = folder, walk_dirs
        self._paths: dict[int, Path] = {}
        self._children: dict[Path, dict[Path, int]] = {}  # the watches by parent, so that a move need not search all
        self._watch_errors: dict[Path, str] = {}
        self._written: set[Path] = set()  # files that were written to since the last `read` and not closed yet
        self._mounts = mounts_of(folder)
        self._skipped_mounts: set[Path] = set()  # the directories that they hide may lack a watch
        self._inotify: INotify | None = None
        folder_stat = folder.stat()
        self._identity = folder_stat.st_dev, folder_stat.st_ino
        try:
            self._inotify = INotify(nonblocking=True)
            self.watch(folder)
        except OSError as error:
            self._watch_errors[folder] = _reason(error)

    def fileno(self) -> int:
        """Return a file descriptor that becomes readable when there are events, or -1 if nothing is watched."""
        return self._inotify.fileno() if self._inotify is not None else -1

    def close(self) -> None:
        """Stop watching. Idempotent."""
        if self._inotify is not None:
            self._inotify.close()
            self._inotify = None

    @property
    def unwatched(self) -> dict[Path, str]:
        """The directories in which changes may go unnoticed, each with the reason."""
        return self._watch_errors | silent_directories(self._folder, self._mounts)

    def watch(self, folder: Path) -> None:
        """Add watches for `folder` and its subdirectories. Call it again after exclude patterns have changed."""
        for path in self._walk_dirs(folder):
            try:
                if self._inotify is not None:
                    self._record(self._inotify.add_watch(path, _MASK | flags.DONT_FOLLOW), path)
            except OSError as error:
                # The comparison reports an unreadable directory, and its parent's watch tells when that changes.
                # The top directory has no watched parent, so it must be polled.
                is_left_to_parent = error.errno == errno.EACCES and path != self._folder
                if error.errno not in (errno.ENOENT, errno.ENOTDIR) and not is_left_to_parent:
                    self._watch_errors[path] = _reason(error)
        self._skipped_mounts |= own_mounts_below(self._folder)

    def read(self, *, everywhere: bool) -> ChangedPaths:
        """Return the changes since the last call, and start watching any new directories.

        With `everywhere`, also return the paths that may have changed without an event: the unwatched directories.
        """
        polled = self._poll() if everywhere else ChangedPaths()
        paths, ended = set(polled.paths), polled.ended
        for wd, mask, _, name in self._inotify.read(timeout=0) if self._inotify is not None else ():
            if mask & flags.Q_OVERFLOW:
                return ChangedPaths(lost=True, ended=True)
            if wd in self._paths:  # otherwise the directory was moved out of the tree
                changed = self._handle_event(wd, mask, name)
                paths.update(changed.paths)
                ended |= changed.ended
        written, self._written = self._written, set()
        return ChangedPaths(frozenset(paths), ended=ended, written=frozenset(written))

    def _handle_event(self, wd: int, mask: int, name: str) -> ChangedPaths:
        path = self._paths[wd] / name
        if mask & flags.IGNORED:
            self._forget(wd)
        elif not name:
            if path == self._folder and mask & flags.ATTRIB:  # its subdirectories may have become accessible
                self.watch(path)
            return ChangedPaths(frozenset((path,)), ended=path == self._folder and bool(mask & _END))
        elif mask & flags.ISDIR:
            if mask & flags.MOVED_FROM:
                self._unwatch(path)
            # MOVED_FROM: an atomic swap has put another directory there. ATTRIB: it may have become readable.
            if mask & (flags.CREATE | flags.MOVED_FROM | flags.MOVED_TO | flags.ATTRIB):
                self.watch(path)
        elif mask & flags.MODIFY:
            self._written.add(path)
            return ChangedPaths()
        self._written.discard(path)
        return ChangedPaths(frozenset((path,)))

    def _unwatch(self, folder: Path) -> None:
        """Remove the watches of a directory that was moved away, and of its subdirectories."""
        left = [folder]
        while left:
            path = left.pop()
            left += self._children.get(path, ())
            if (wd := self._children.get(path.parent, {}).get(path)) is not None and self._inotify is not None:
                self._forget(wd)
                with contextlib.suppress(OSError):
                    self._inotify.rm_watch(wd)

    def _record(self, wd: int, path: Path) -> None:
        self._forget(wd)  # a directory keeps its watch when it is renamed
        self._paths[wd] = path
        self._children.setdefault(path.parent, {})[path] = wd

    def _forget(self, wd: int) -> None:
        if (path := self._paths.pop(wd, None)) is not None and self._children.get(path.parent, {}).get(path) == wd:
            del self._children[path.parent][path]
            if not self._children[path.parent]:
                del self._children[path.parent]

    def _poll(self) -> ChangedPaths:
        """Return the unwatched directories, which may have changed without an event.

        Also try again to watch those directories. The result has `ended` set if inotify is unavailable, the root
        directory was replaced, or the mounts have changed.
        """
        is_same = identity_of(self._folder) == self._identity  # renaming a parent directory causes no event
        is_uncovered = bool(self._skipped_mounts - own_mounts_below(self._folder))
        if self._inotify is None or not is_same or is_uncovered or mounts_of(self._folder) != self._mounts:
            return ChangedPaths(ended=True)
        unwatched, self._watch_errors = self.unwatched, {}
        for folder in unwatched:  # the limit may have been raised since
            if not any(above in unwatched for above in folder.parents):
                self.watch(folder)
        return ChangedPaths(frozenset(unwatched))


def _reason(error: OSError) -> str:
    if error.errno not in _LIMITS:
        return error.strerror or str(error)
    text, setting, enough = _LIMITS[error.errno]
    return f"{text}; 'sudo sysctl {setting}={enough}' raises the limit"
