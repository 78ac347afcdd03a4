"""Make read-only directories writable for the duration of a sync. Go's module cache is an example of such a tree."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.tree import is_folder


class ReadOnlyDirs:
    """Tracks the read-only directories that were made writable, to restore them later. Methods do blocking I/O."""

    def __init__(self) -> None:
        self._modes: dict[Path, int] = {}

    @staticmethod
    def find_read_only(folders: Iterable[Path]) -> list[Path]:
        """Return the existing directories among `folders` that the user has no permission to modify."""
        return [path for path in folders if is_folder(path) and not disk.access(path, os.W_OK | os.X_OK)]

    def make_writable(self, folders: Mapping[Path, bool]) -> None:
        """Give the owner full access to each directory in `folders`.

        `folders` maps each directory to whether `restore` should later undo the change. Errors are ignored here; they
        are reported later, when a file in the directory cannot be changed.
        """
        for path, temporary in folders.items():
            with contextlib.suppress(OSError):
                mode = stat.S_IMODE(disk.lstat(path).st_mode)
                disk.chmod(path, mode | stat.S_IRWXU)
                if temporary:
                    self._modes[path] = mode

    def restore(self) -> None:
        """Restore the original permissions, except on directories whose permissions have been changed since."""
        for path, mode in self._modes.items():
            with contextlib.suppress(OSError):
                if stat.S_IMODE(disk.lstat(path).st_mode) == mode | stat.S_IRWXU:
                    disk.chmod(path, mode)
        self._modes.clear()
