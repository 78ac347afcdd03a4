"""Apply `kept_rules` outside a sync: to `store -r` and to `check`.

These never write into the directory. Instead of a kept copy, the sync base has the old name of a renamed directory, and
the cluster keeps the newer version of a restored ignore file.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.api.client import Client
from dfs_core.client.exclusions.excludes import IGNORE_NAME, is_ignore_file
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem, Root, Walked, stat_path
from dfs_core.errors import FileUnusable
from dfs_core.sync.excluded_paths import RenamedDirectories, path_of
from dfs_core.sync.kept_rules import (
    KeptRules,
    has_patterns,
    kept_copy_notices,
    rename_notice,
    restore_notice,
    went_back,
)
from dfs_core.sync.observe.readers import ClusterReader
from dfs_core.sync.record.excluded_records import record_excluded
from dfs_core.sync.state.sync_base import SyncBase, has_sync_base
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.sync_reports import per_file_errors
from dfs_core.sync.tree_diff import is_at_or_below

if TYPE_CHECKING:
    from dfs_core.sync.upload_ignore_files import RestedIgnoreFiles


class UploadExclusions:
    """Keeps files out of one upload of the directory `root`. Its walk must use `walk_options`."""

    def __init__(self, cluster: str, root: Root, walk_options: Walked) -> None:
        self._cluster, self._root = cluster, root
        self.excluded, self._reached = list[str](), list[str]()
        self.walk_options = walk_options._replace(passed_over=self.excluded.append, reached=self._reached.append)
        self._newer: dict[str, bytes] = {}  # by the key of each restored ignore file
        self._unreadable: dict[str, Problem] = {}  # by directory, if the newer version cannot be downloaded
        self._rested: RestedIgnoreFiles | None = None
        self.notices: dict[str, str] = {}  # by path: what is left out although no pattern of the user matches it

    @classmethod
    async def load(cls, client: Client, root: Root, walk_options: Walked) -> UploadExclusions:
        """Wait for ignore files that are being saved, and read the stored versions of those that went back."""
        self, cluster = cls((await client.status()).cluster, root, walk_options), ClusterReader(client, root.key)
        if not (rows := await asyncio.to_thread(self._known_ignore_files)):
            return self
        from dfs_core.sync.upload_ignore_files import RestedIgnoreFiles  # most uploads start faster without it

        self._rested = RestedIgnoreFiles(root, rows)
        await self._rested.wait()
        for found in await asyncio.to_thread(self._restored, rows):
            problems: list[Problem] = []
            with per_file_errors(found.path, problems.append):
                if (entry := await cluster.current(found.key)) is not None and has_patterns(entry):
                    self._newer[found.key] = await cluster.content(entry)
            if problems:
                folder, error = found.path.rpartition("/")[0], problems[0].error
                text = f"was not stored, because {found.path} went back from a version that is unreadable: {error}"
                self._unreadable[folder] = Problem(folder, FileUnusable(folder, text))
        return self

    def _has_base(self) -> bool:
        return has_sync_base(self._cluster, Path(self._root.path), self._root.key)

    def _base(self) -> contextlib.closing[SyncBase]:
        return contextlib.closing(SyncBase(self._cluster, Path(self._root.path), self._root.key, for_transfer=True))

    def _known_ignore_files(self) -> dict[str, SyncBaseEntry]:
        if not self._has_base():
            return {}
        with self._base() as sync_base:
            return {key: row for key, row in sync_base.with_key_part(f"/{IGNORE_NAME}").items() if is_ignore_file(key)}

    def _restored(self, rows: Mapping[str, SyncBaseEntry]) -> list[Found]:
        restored, root = [], self._root
        with disk.confined_to(root.path):
            for key, row in rows.items():
                path = path_of(root, key)
                if isinstance(found := stat_path(path, key, self.walk_options), Found) and went_back(found, row):
                    restored.append(found)
        return restored

    def filter(self, files: Iterable[Found | Problem], *, writes: bool) -> Iterator[Found | Problem]:
        """Yield the `files` that may be stored, and fill in `notices`. Does blocking I/O.

        With `writes`, the sync base records the directories that patterns name.
        """
        if self._rested is not None:
            files = self._rested.filter(files)
        if writes or self._has_base():
            with self._base() as sync_base:
                renamed = RenamedDirectories(self._root, sync_base)
                rules = KeptRules(self._root, self.walk_options.excluded, renamed)
                if renamed:
                    files = (one for one in files if not (isinstance(one, Found) and rules.covers(one)))
                yield from self._without_exposed(files)
                self.notices |= {path: rename_notice(lost) for path, lost in rules.moved_rules.items()}
                if writes:
                    record_excluded(
                        sync_base, self._root, [self._root.key], self.excluded, self._reached, rules.origins
                    )
        else:
            yield from files
        self.notices |= kept_copy_notices(self.excluded)

    def _without_exposed(self, files: Iterable[Found | Problem]) -> Iterable[Found | Problem]:
        """Leave out what the newer version of a restored ignore file excludes, and then that ignore file too."""
        if not self._newer and not self._unreadable:
            return files
        files = list(files)
        found = [one for one in files if isinstance(one, Found)]
        held = {one.key for one in found if is_at_or_below(one.path, self._unreadable)}
        for key, content in self._newer.items():
            rules = KeptRules(self._root, self.walk_options.excluded, newer={key: content})
            if exposed := {one.key for one in found if rules.covers(one)}:
                held |= {key, *exposed}
                path = path_of(self._root, key)
                self.notices[path] = restore_notice(path)
        allowed = [one for one in files if not (isinstance(one, Found) and one.key in held)]
        return [*allowed, *self._unreadable.values()]
