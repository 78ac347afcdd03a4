"""Locate, read and write the dashboard's two files: the saved state and the user's settings."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from dfs_core.disk.file_replacement import Flush, replace_private_file
from dfs_core.disk.whole_files import TYPED_BYTES_MAX, read_whole
from dfs_core.util.typed_text import decode
from dfs_tui.cluster.local_fs import expand_home


def state_path() -> Path | None:
    """Return the path of the state file, or None if the home directory is unknown.

    It is `DFS_TUI_STATE` if set, otherwise dashboard.json in DFS_HOME or in the platform's state directory.
    """

    def default_dir() -> Path:
        from platformdirs import user_state_path

        return user_state_path("dfs")

    return _resolve_path("DFS_TUI_STATE", "dashboard.json", default_dir)


def settings_path() -> Path | None:
    """Return the path of the settings file, or None if the home directory is unknown.

    It is `DFS_TUI_SETTINGS` if set, otherwise dashboard.toml in DFS_HOME or in the user's configuration directory.
    """
    default_dir = Path(os.environ.get("XDG_CONFIG_HOME") or "~/.config", "dfs")
    return _resolve_path("DFS_TUI_SETTINGS", "dashboard.toml", default_dir.expanduser)


def _resolve_path(variable: str, name: str, default_dir: Callable[[], Path]) -> Path | None:
    chosen, home = os.environ.get(variable), os.environ.get("DFS_HOME")
    if chosen or home:
        return expand_home(chosen) if chosen else expand_home(home or "") / name
    try:
        found = default_dir() / name
    except RuntimeError:
        return None
    return found if found.is_absolute() else None  # older Python versions keep the tilde


def read(path: Path) -> str | None:
    """Return the text of the file, or None if it does not exist.

    Raises OSError if it cannot be read or is too large.
    """
    try:
        return decode(read_whole(path, TYPED_BYTES_MAX))
    except (FileNotFoundError, NotADirectoryError):
        return None


def write(path: Path, text: str) -> None:
    """Replace the file atomically. Raises OSError on failure, and leaves the old file unchanged."""
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_private_file(path, text.encode("utf-8"), Flush.NOTHING, temporary_prefix=".dashboard-")
