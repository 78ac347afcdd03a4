"""Name and make conflict copies: local files that a download must not destroy."""

from __future__ import annotations

import platform
import re
import time
from pathlib import Path

from dfs_core.client.filename_key_mapping import CONFLICT_MARK
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.safe_renames import numbered, rename_no_replace
from dfs_core.client.local_files.sqlite_files import require_replaceable
from dfs_core.errors import FileUnusable

_NAME_BYTES_MAX = 255
_MACHINE_CHARACTERS_MAX = 32


def rename_to_conflict_copy(path: Path, folder: Path | None = None) -> Path:
    """Rename a file to an unused conflict name in `folder` or its own directory, and return the new path.

    Raises FileUnusable if the rename fails, or a program is writing to the file. Does blocking I/O.
    """
    require_replaceable(path, disk.lstat(path))
    require_no_writer(path)
    for copy in numbered((folder or path.parent) / conflict_name(path.name)):
        try:
            if rename_no_replace(path, copy):
                return copy
        except OSError as error:
            raise FileUnusable(str(path), f"cannot be renamed to {copy.name}: {error.strerror or error}") from error
    raise AssertionError("numbered() never ends")


def conflict_name(name: str, machine: str = "") -> str:
    """Return the name for a conflict copy: "letter.txt" gives "letter.conflict-20261224-180000-laptop.txt".

    `machine` is where the copy was written, by default this one.
    """
    machine = re.sub(r"[^A-Za-z0-9-]", "-", machine or platform.node().partition(".")[0])[:_MACHINE_CHARACTERS_MAX]
    mark = f"{CONFLICT_MARK}{time.strftime('%Y%m%d-%H%M%S')}{f'-{machine}' if machine else ''}"
    stem, ending = Path(name).stem, Path(name).suffix
    while stem and len(f"{stem}{mark}-99{ending}".encode(errors="surrogateescape")) > _NAME_BYTES_MAX:
        stem = stem[:-1]
    return f"{stem}{mark}{ending}"
