"""Which files of a folder change, as Linux reports it: one watch for each folder, set before the folder is read.

What cannot be watched is known (`FolderEvents.blind`), with the reason: the system's limits, or a share that other
machines change, too.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from inotify_simple import INotify, flags

from dfs_core.client.tree import identity_of
from dfs_core.disk.mounts import changes_unseen, mounts_of

_CONTENT = flags.MODIFY | flags.CLOSE_WRITE | flags.ATTRIB
_NAMES = flags.CREATE | flags.DELETE | flags.MOVED_FROM | flags.MOVED_TO
_END = flags.DELETE_SELF | flags.MOVE_SELF | flags.UNMOUNT
_MASK = _CONTENT | _NAMES | flags.DELETE_SELF | flags.MOVE_SELF | flags.ONLYDIR | flags.EXCL_UNLINK
_LIMITS = {
    errno.ENOSPC: ("the system's limit of watched folders is reached", "fs.inotify.max_user_watches", 1_048_576),
    errno.EMFILE: ("the system's limit of watching programs is reached", "fs.inotify.max_user_instances", 1024),
}


class Noticed(NamedTuple):
    """What has changed. `lost`: events are missing. `ended`: the folder must be watched anew."""

    paths: frozenset[Path] = frozenset()
    lost: bool = False
    ended: bool = False

    def __or__(self, other: Noticed) -> Noticed:
        return Noticed(self.paths | other.paths, self.lost or other.lost, self.ended or other.ended)


class FolderEvents:
    """Watches a folder and all folders in it. All methods block but `fileno`."""

    def __init__(self, folder: Path, inside: Callable[[Path], Iterator[Path]]) -> None:
        """`inside` returns a folder and those below it that are to be watched, each before it is read.

        OSError: there is no such folder.
        """
        self._folder, self._inside = folder, inside
        self._paths: dict[int, Path] = {}
        self._unwatched: dict[Path, str] = {}
        self._written: set[Path] = set()  # files that somebody writes to, and has not closed
        self._mounts = mounts_of(folder)
        self._inotify: INotify | None = None
        facts = folder.stat()
        self._identity = facts.st_dev, facts.st_ino
        try:
            self._inotify = INotify(nonblocking=True)
            self.watch(folder)
        except OSError as error:
            self._unwatched[folder] = _reason(error)

    def fileno(self) -> int:
        """Readable when something has changed. -1: nothing is watched."""
        return self._inotify.fileno() if self._inotify is not None else -1

    def close(self) -> None:
        """Stop watching. Idempotent."""
        if self._inotify is not None:
            self._inotify.close()
            self._inotify = None

    @property
    def blind(self) -> dict[Path, str]:
        """Folders with changes that may not be noticed, and the reasons."""
        shares = [mount.path for mount in self._mounts if changes_unseen(mount.kind)]
        return self._unwatched | {
            path
            if path.is_relative_to(self._folder)
            else self._folder: "this file system reports only changes that are made here"
            for path in shares
        }

    def watch(self, folder: Path) -> None:
        """Watch a folder and all folders in it, also if other ones were excluded before."""
        for path in self._inside(folder):
            try:
                if self._inotify is not None:
                    self._paths[self._inotify.add_watch(path, _MASK)] = path
            except OSError as error:
                if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.EACCES):  # a comparison reports the last one
                    self._unwatched[path] = _reason(error)

    def read(self, *, everywhere: bool) -> Noticed:
        """What has changed since the last call. New folders are watched from now on.

        `everywhere`: also what may have changed unnoticed.
        """
        noticed = self._look_again() if everywhere else Noticed()
        for wd, mask, _, name in self._inotify.read(timeout=0) if self._inotify is not None else ():
            if mask & flags.Q_OVERFLOW:
                noticed |= Noticed(lost=True)
            elif wd in self._paths:  # otherwise it was moved out of the folder
                noticed |= self._changed(wd, mask, name)
        return noticed

    def _changed(self, wd: int, mask: int, name: str) -> Noticed:
        path = self._paths[wd] / name
        if mask & flags.IGNORED:
            del self._paths[wd]
        elif not name:
            return Noticed(frozenset((path,)), ended=path == self._folder and bool(mask & _END))
        elif mask & flags.ISDIR:
            if mask & flags.MOVED_FROM:
                self._forget(path)
            elif mask & (flags.CREATE | flags.MOVED_TO | flags.ATTRIB):  # maybe it may be read from now on
                self.watch(path)
        elif mask & flags.MODIFY:
            self._written.add(path)
            return Noticed()
        self._written.discard(path)
        return Noticed(frozenset((path,)))

    def _forget(self, folder: Path) -> None:
        """The folder was moved away."""
        for wd in [wd for wd, path in self._paths.items() if path.is_relative_to(folder)]:
            del self._paths[wd]
            with contextlib.suppress(OSError):
                if self._inotify is not None:
                    self._inotify.rm_watch(wd)

    def _look_again(self) -> Noticed:
        """Files that are still written to, and folders that are not watched."""
        is_same = identity_of(self._folder) == self._identity  # no event tells that a folder above was renamed
        if self._inotify is None or not is_same or mounts_of(self._folder) != self._mounts:
            return Noticed(ended=True)
        blind, written = self.blind, self._written
        self._unwatched, self._written = {}, set()
        for folder in blind:  # the reason may be gone
            if not any(above in blind for above in folder.parents):
                self.watch(folder)
        return Noticed(frozenset(written) | blind.keys())


def _reason(error: OSError) -> str:
    if error.errno not in _LIMITS:
        return error.strerror or str(error)
    text, setting, enough = _LIMITS[error.errno]
    return f"{text}; 'sudo sysctl {setting}={enough}' raises it"
