"""Write a loose ref for a commit that would lose its branch (see `repository_refs`)."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.conflict_names import conflict_name
from dfs_core.client.download_destination import IfExists, Place
from dfs_core.client.local_writer import FinalName, PartialFile


def write_ref(repository: Path, path: Path, content: bytes, *, is_conflict: bool) -> Path:
    """Create the ref at `path` or a conflict copy of it, and return the new file. Does blocking I/O."""
    for folder in reversed([folder for folder in path.parents if folder.is_relative_to(repository)]):
        with contextlib.suppress(FileExistsError):
            disk.mkdir(folder)
    path = path.with_name(conflict_name(path.name)) if is_conflict else path
    name = FinalName.choose(path, Place(path, IfExists.NUMBER if is_conflict else IfExists.FAIL))
    file = PartialFile.create(path)
    try:
        file.append(memoryview(content))
        file.finish(mode=0, mtime_ns=time.time_ns(), put=name.put)
    finally:
        file.discard()
    return file.target
