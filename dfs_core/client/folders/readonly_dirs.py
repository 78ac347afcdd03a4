"""Changing files in folders that their owner has made read-only, as Go's module cache does."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path

from dfs_core.client.tree import is_folder


class Unlocked:
    """Read-only folders that the user may write to for a while. Methods block."""

    def __init__(self) -> None:
        self._modes: dict[Path, int] = {}

    @staticmethod
    def needed(folders: Iterable[Path]) -> list[Path]:
        """The existing folders among `folders` in which the user may change nothing."""
        return [path for path in folders if is_folder(path) and not os.access(path, os.W_OK | os.X_OK)]

    def unlock(self, folders: Mapping[Path, bool]) -> None:
        """Permit changes, for a while if the value is true. What is not possible is reported when a file is changed."""
        for path, for_a_while in folders.items():
            with contextlib.suppress(OSError):
                mode = stat.S_IMODE(path.stat().st_mode)
                path.chmod(mode | stat.S_IRWXU)
                if for_a_while:
                    self._modes[path] = mode

    def lock(self) -> None:
        """Give the folders their permissions back, except those that got others meanwhile."""
        for path, mode in self._modes.items():
            with contextlib.suppress(OSError):
                if stat.S_IMODE(path.stat().st_mode) == mode | stat.S_IRWXU:
                    path.chmod(mode)
        self._modes.clear()
