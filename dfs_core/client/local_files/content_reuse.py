"""Save a download by renaming or copying a local file that has the same content."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.file_metadata import set_metadata
from dfs_core.client.local_files.partial_files import Afterwards, PartialFile
from dfs_core.client.local_files.safe_renames import FinalName, is_untouched, move_users_file
from dfs_core.client.local_files.sqlite_files import require_replaceable
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, IntegrityError
from dfs_core.limits import CLIENT_BLOCK_BYTES


class SameContent(NamedTuple):
    """A local file that has the same content as a wanted version. Renaming or copying it saves the download.

    `file_stat` is its metadata at the time when it was compared.
    """

    path: Path
    content: str  # its BLAKE3 hash
    file_stat: os.stat_result
    moves: bool  # rename it rather than copy it


def reuse_local_file(same: SameContent, target: Path, entry: KeyEntry, afterwards: Afterwards) -> bool:
    """Create `target` by renaming or copying a local file with the same content. Does blocking I/O.

    Returns False if that file has changed, the name is taken, or an I/O error occurs.
    """
    if not is_untouched(same.path, same.file_stat):
        return False
    with contextlib.suppress(OSError, FileUnusable, IntegrityError):
        if same.moves:
            require_replaceable(same.path, same.file_stat)
            if not move_users_file(same.path, target):
                return False
            set_metadata(target, mode=entry.mode, mtime_ns=entry.mtime_ns)
            afterwards.named(target)
            return True
        _copy(same, target, entry, afterwards)
        return True
    return False


def _copy(same: SameContent, target: Path, entry: KeyEntry, afterwards: Afterwards) -> None:
    partial = PartialFile.create(target)
    try:
        with disk.reader(same.path) as file:
            while block := file.read(CLIENT_BLOCK_BYTES):
                partial.append(memoryview(block))
        partial.check(same.content)
        place = FinalName.choose(target, Place(target, IfExists.FAIL), afterwards)
        partial.finish(mode=entry.mode, mtime_ns=entry.mtime_ns, put=place.put, afterwards=afterwards)
    finally:
        partial.discard()
