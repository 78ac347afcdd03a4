"""Roll a node's files back to an older copy, as a restore from a backup does."""

import shutil
from collections.abc import Sequence
from pathlib import Path


def restore_files(data_dir: Path, copy: Path, names: Sequence[str]) -> None:
    """Replace each file in a stopped node's `data_dir` whose name starts with one of `names` by that in `copy`."""
    for path in data_dir.iterdir():
        if path.is_file() and path.name.startswith(tuple(names)):
            path.unlink()
    for path in copy.iterdir():
        if path.is_file() and path.name.startswith(tuple(names)):
            shutil.copy2(path, data_dir)
