"""Resolve sync conflicts.

When a file was changed on both sides, `sync` keeps both versions. One becomes a conflict copy, whose name includes the
date and the host name.
"""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from dfs_core.client import confined_disk as disk
from dfs_core.client.filename_key_mapping import original_name
from dfs_core.client.local_writer import numbered, rename_no_replace
from dfs_core.errors import FileUnusable

ConflictChoice = Literal["current", "copy", "both"]


def original_of(copy: Path) -> Path:
    """Return the path of the file that `copy` is a conflict copy of. That file may no longer exist."""
    return copy.with_name(original_name(copy.name) or copy.name)


def resolve_conflict(copy: Path, kept: ConflictChoice) -> Path:
    """Resolve a conflict by keeping the original file ("current"), the conflict copy ("copy"), or "both".

    A kept copy takes the original name; with "both", it gets a numbered variant of that name. The discarded version
    stays in the history of its key. Returns the path of the kept file, or the copy's new path with "both". Raises
    FileUnusable if a file is missing or cannot be changed. Does blocking I/O.
    """
    current = original_of(copy)
    try:
        if kept == "current":
            disk.lstat(current)  # fail if it was deleted in the meantime
            disk.unlink(copy)
        elif kept == "copy":
            disk.replace(copy, current)
        else:
            current = next(free for free in numbered(current) if rename_no_replace(copy, free))
    except OSError as error:
        raise FileUnusable(error.filename or str(copy), error.strerror or str(error)) from error
    return current
