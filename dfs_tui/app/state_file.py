"""The dashboard's two files: what it remembers, in the platform's folder for state, and the user's settings."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable
from pathlib import Path

from dfs_tui.cluster.local_fs import given_path

BYTES_MAX = 1 << 20


def place() -> Path | None:
    """`DFS_TUI_STATE`, or dashboard.json in DFS_HOME or the platform's state folder; None: there is no home folder."""

    def usual() -> Path:
        from platformdirs import user_state_path

        return user_state_path("dfs")

    return _place("DFS_TUI_STATE", "dashboard.json", usual)


def settings_place() -> Path | None:
    """`DFS_TUI_SETTINGS`, or dashboard.toml in DFS_HOME or the user's folder for configuration; None: there is none."""
    usual = Path(os.environ.get("XDG_CONFIG_HOME") or "~/.config", "dfs")
    return _place("DFS_TUI_SETTINGS", "dashboard.toml", usual.expanduser)


def _place(variable: str, name: str, usual: Callable[[], Path]) -> Path | None:
    chosen, home = os.environ.get(variable), os.environ.get("DFS_HOME")
    if chosen or home:
        return given_path(chosen) if chosen else given_path(home or "") / name
    try:
        found = usual() / name
    except RuntimeError:
        return None
    return found if found.is_absolute() else None  # older Python versions keep the tilde


def read(path: Path) -> str | None:
    """The text of the file; None if there is none. OSError, ValueError: it cannot be read."""
    try:
        if path.stat().st_size > BYTES_MAX:
            raise ValueError("it is far too long")
        return path.read_text(encoding="utf-8-sig")  # some editors begin a file with a mark
    except (FileNotFoundError, NotADirectoryError):
        return None


def write(path: Path, text: str) -> None:
    """Replace the file atomically. OSError: it is unchanged."""
    path.parent.mkdir(parents=True, exist_ok=True)
    number, name = tempfile.mkstemp(prefix=".dashboard-", dir=path.parent)
    try:
        with os.fdopen(number, "w", encoding="utf-8") as file:
            file.write(text)
        Path(name).replace(path)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise
