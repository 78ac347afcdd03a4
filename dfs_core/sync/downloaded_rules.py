"""Apply `arriving_rules` outside a sync: to the ignore files that `get`, `get -r` or the dashboard downloads.

A download does not know from which directory the files will be uploaded, and so which ignore files above it count. A
kept copy stays if it is needed for an upload from any directory that has an ignore file.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.exclusions.excludes import Excluded, is_ignore_file
from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists
from dfs_core.client.transfers.download_target import has_content
from dfs_core.client.tree import Problem, Root, Walked, walk
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.sync.arriving_rules import arrival_text, keep_rules, make_lasting, needs_copy
from dfs_core.sync.tree_diff import IgnoredKeys
from dfs_core.util.shield import finish_future

_ROOT_KEY = "root"  # `IgnoredKeys` finds directories by their keys, which do not matter here
_reviewing = threading.Lock()  # two copies may exclude the same file, and each would leave it to the other


class _Upload(NamedTuple):
    """The paths that an upload of `root` would have left out before the download."""

    root: Root
    excluded_paths: list[str]


class DownloadedRules:
    """A context manager that keeps local files excluded during one download. `noted` gets the copies that stay."""

    def __init__(self, if_exists: IfExists, noted: Callable[[str, str], None]) -> None:
        self._replaces, self._noted = if_exists is IfExists.REPLACE, noted
        self._kept: dict[str, list[_Upload]] = {}  # by the path of the copy

    async def __aenter__(self) -> DownloadedRules:
        return self

    async def __aexit__(self, *_: object) -> None:
        for copy in await finish_future(asyncio.to_thread(self._review)) if self._kept else ():
            self._noted(copy, f"{arrival_text(copy)}. To store the excluded files, delete {copy}")

    async def protect(self, path: Path, entry: KeyEntry | None = None) -> None:
        """Prepare for the download of `entry` to `path`. Raises FileUnusable if a kept copy cannot be made."""
        if not is_ignore_file(path.name):
            return
        try:
            await finish_future(asyncio.to_thread(self._keep, path, entry))
        except OSError as error:
            text = f"was not changed, because its patterns cannot be kept: {error.strerror or error}"
            raise FileUnusable(str(path), text) from error

    async def protecting(
        self, entries: AsyncIterator[KeyEntry], below: str, folder: Path, failed: Callable[[Problem], None]
    ) -> AsyncIterator[KeyEntry]:
        """Yield the `entries` for `folder`, each once it is safe to download. Their keys begin with `below`."""
        directories = IgnoredKeys(Root(str(folder), _ROOT_KEY, folder=True), Walked())
        async for entry in entries:
            if is_ignore_file(entry.key):
                above, _, name = f"{_ROOT_KEY}/{entry.key.removeprefix(below)}".rpartition("/")
                directory, _ = await asyncio.to_thread(directories.folder, above)
                try:
                    await self.protect(Path(directory, name), entry)
                except FileUnusable as error:
                    failed(Problem(entry.key, error))
                    continue
            yield entry

    def _keep(self, path: Path, entry: KeyEntry | None) -> None:
        if not disk.is_dir(path.parent if disk.is_confined() else f"{path.parent}/"):
            return
        if disk.lexists(path):
            # The target of a symlink may be replaced although the symlink stays.
            is_same = entry is not None and not disk.is_link(path) and has_content(path, entry)
            if is_same or not self._replaces:
                return
        folder = Path(os.path.realpath(path.parent))
        if uploads := [upload for upload in _uploads_of(folder) if upload.excluded_paths]:
            with disk.confined_to(uploads[-1].root.path):
                self._kept[keep_rules(str(folder / path.name))] = uploads

    def _review(self) -> list[str]:
        """Delete the copies that no file needs, the innermost first, and return the others. Does blocking I/O."""
        needed = []
        with _reviewing:
            for copy, uploads in sorted(self._kept.items(), key=lambda item: -item[0].count("/")):
                is_needed = any(_needs(upload, copy) for upload in uploads)
                with disk.confined_to(uploads[0].root.path), contextlib.suppress(OSError):  # the copy then just stays
                    if is_needed:
                        needed.append(copy)
                        needed[-1] = make_lasting(copy)
                    else:
                        disk.unlink(copy)
        return needed


def _needs(upload: _Upload, copy: str) -> bool:
    with disk.confined_to(upload.root.path):
        return needs_copy(upload.root, Excluded(), copy, upload.excluded_paths)


def _uploads_of(folder: Path) -> Iterator[_Upload]:
    """Yield what is excluded in `folder` for each directory with an ignore file at or above it. Does blocking I/O."""
    for top in (folder, *folder.parents):
        root, excluded = Root(str(top), _ROOT_KEY, folder=True), list[str]()
        with disk.confined_to(top), contextlib.suppress(OSError):
            if not any(map(is_ignore_file, disk.listdir(top))):
                continue
            key, rules = "/".join((_ROOT_KEY, *map(key_part, folder.relative_to(top).parts))), None
            if top != folder and (rules := IgnoredKeys(root, Walked()).folder(key.rpartition("/")[0])[1]) is None:
                continue
            for _ in walk(Root(str(folder), key, folder=True), Walked(True, passed_over=excluded.append), rules):
                pass
        yield _Upload(root, excluded)
