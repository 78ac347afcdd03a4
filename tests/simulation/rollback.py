"""Puts older copies of a node's files back."""

import shutil
from collections.abc import Sequence
from pathlib import Path


def put_back(folder: Path, copy: Path, names: Sequence[str]) -> None:
    """Replace all files of a stopped node whose names begin with one of `names` by those of `copy`."""
    for path in folder.iterdir():
        if path.is_file() and path.name.startswith(tuple(names)):
            path.unlink()
    for path in copy.iterdir():
        if path.is_file() and path.name.startswith(tuple(names)):
            shutil.copy2(path, folder)
