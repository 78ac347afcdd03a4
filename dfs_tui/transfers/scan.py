"""Find the local files to upload: scan directories, and extract the paths from dropped text.

`dfs_core.client` decides which files in a directory are included and which keys they get, as it does for the command
line.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from dfs_core.client.exclusions.excludes import Excluded, Rules
from dfs_core.client.filename_key_mapping import is_folder_key, key_part
from dfs_core.client.local_files.symlink_following import STORED_LINK, is_stored_link
from dfs_tui.cluster.local_fs import DISK_TIMEOUT_S, with_deadline
from dfs_tui.cluster.source import SourceError
from dfs_tui.transfers.drop_parser import paths_in
from dfs_tui.transfers.upload_plan import NO_EXCLUDES, Scan, ScannedFile, SkippedPath
from dfs_tui.widgets.path_completion import user_home

SCAN_TIMEOUT_S = 120.0
FILES_MAX = 200_000


@dataclass(slots=True)
class RootTotal:
    """The files that a scan has found at or below one of the paths that the user chose."""

    is_folder: bool
    files: int = 0
    size_bytes: int = 0
    complete: bool = False


class ScanProgress:
    """The progress of a running scan. The scan's thread updates it, and ends early once `abandoned` is set."""

    def __init__(self) -> None:
        self.roots: dict[str, RootTotal] = {}  # by path; a path is missing until the scan reaches it
        self.abandoned = False


async def scan(paths: Sequence[str], excluded: Excluded = NO_EXCLUDES, progress: ScanProgress | None = None) -> Scan:
    """Return the files at or below `paths`, except those that `excluded` matches.

    Raises SourceError if an exclude pattern is invalid, there are more than FILES_MAX files, or the disk does not
    respond in time.
    """
    found = progress or ScanProgress()
    try:
        return await with_deadline(SCAN_TIMEOUT_S, lambda: _scan(paths, excluded, found))
    finally:
        found.abandoned = True


async def dropped_paths(text: str) -> tuple[str, ...]:
    """Return the existing absolute paths that a dropped or pasted text names, or () if it is some other text."""
    home = user_home()
    return await with_deadline(DISK_TIMEOUT_S, lambda: paths_in(text, _exists, home=home))


def _scan(paths: Sequence[str], excluded: Excluded, progress: ScanProgress) -> Scan:
    from dfs_core.client import InvalidInput, Problem, Root, walk  # the client decides which key a path gets
    from dfs_core.client.tree import UnreadFolder, Walked, needs_entry

    try:
        Rules.of("/", excluded)
    except InvalidInput as error:
        raise SourceError(str(error)) from None
    files: list[ScannedFile] = []
    folders: list[ScannedFile] = []
    skipped: list[SkippedPath] = []
    followed: list[str] = []
    for path in paths:
        root = Path(path).absolute()
        name = key_part(root.name) or "files"
        how = Walked(
            folders=True,
            left_out=lambda path: skipped.append(SkippedPath(path, "belongs to dfs itself")),
            excluded=excluded,
            followed=followed.append,
        )
        total = progress.roots[path] = RootTotal(root.is_dir())
        if is_stored_link(root):
            skipped.append(SkippedPath(str(root), STORED_LINK))
            total.complete = True
            continue
        for found in walk(Root(str(root), name, total.is_folder), how):
            if progress.abandoned:
                raise SourceError("the scan was cancelled")
            if isinstance(found, Problem):
                why, is_folder = _reason(found.name, str(found.error)), isinstance(found, UnreadFolder)
                is_unread = is_folder or _is_denied(found.name) or not os.path.lexists(root)
                skipped.append(SkippedPath(found.name, why, is_unread, is_folder))
                continue
            if is_folder_key(found.key):
                if needs_entry(found):
                    folders.append(ScannedFile(found.path, found.key, 0))
                continue
            files.append(ScannedFile(found.path, found.key, found.facts.st_size))
            total.files += 1
            total.size_bytes += found.facts.st_size
            if len(files) > FILES_MAX:
                raise SourceError(f"an upload is limited to {FILES_MAX:,} files: store the subdirectories one by one")
        total.complete = True
    return Scan(tuple(paths), tuple(files), tuple(skipped), tuple(folders), len(followed))


def _reason(path: str, text: str) -> str:
    """Return the error message `text` without its leading `path`, which the dialog shows separately."""
    return text.removeprefix(path).lstrip(": ")


def _is_denied(path: str) -> bool:
    try:
        Path(path).stat()
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def _exists(path: str) -> bool:
    try:
        return Path(path).is_absolute() and os.path.lexists(path)
    except ValueError:  # the text contains a character that is invalid in paths
        return False
