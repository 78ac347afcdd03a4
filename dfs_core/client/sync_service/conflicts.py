"""Two versions of one file: `sync` keeps both, the other one under a name with the date and the machine."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from dfs_core.client.filenames import original_name
from dfs_core.client.local_writer import numbered, put_new
from dfs_core.errors import FileUnusable

Kept = Literal["current", "copy", "both"]


def original_of(copy: Path) -> Path:
    """The file with the usual name. It may be gone."""
    return copy.with_name(original_name(copy.name) or copy.name)


def choose(copy: Path, kept: Kept) -> Path:
    """Keep the file that has the usual name, the copy under that name, or both. Blocks. FileUnusable.

    What is given up stays in the history of its key. Returns the path that was kept, or of the copy with `both`.
    """
    current = original_of(copy)
    try:
        if kept == "current":
            current.lstat()  # it may have been deleted meanwhile
            copy.unlink()
        elif kept == "copy":
            copy.replace(current)
        else:
            current = next(free for free in numbered(current) if put_new(copy, free))
    except OSError as error:
        raise FileUnusable(error.filename or str(copy), error.strerror or str(error)) from error
    return current
