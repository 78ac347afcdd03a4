"""Apply `kept_rules` outside a sync: to `store -r`, to the dashboard's uploads, and to `check`."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connection import with_reconnect
from dfs_core.client.excludes import IGNORE_NAME, is_ignore_file
from dfs_core.client.filename_key_mapping import file_name
from dfs_core.client.folders.excluded_paths import MovedExclusions
from dfs_core.client.folders.kept_rules import KeptRules, LostRules, has_patterns, went_back, went_back_text
from dfs_core.client.folders.observe.readers import ClusterReader
from dfs_core.client.folders.record.excluded_records import record_excluded
from dfs_core.client.folders.state_db import SyncBase, has_sync_base
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.kept_copies import write_kept_copy
from dfs_core.client.tree import Found, Problem, Root, Walked, stat_path
from dfs_core.errors import FileUnusable


class UploadExclusions:
    """Keeps files out of one upload of the directory `root`. Its walk must use the options `how`."""

    def __init__(self, cluster: str, root: Root, how: Walked) -> None:
        self._cluster, self._root = cluster, root
        self.excluded, self._reached = list[str](), list[str]()
        self.how = how._replace(passed_over=self.excluded.append, reached=self._reached.append)
        self._newer: dict[str, LostRules] = {}  # by the key of each restored ignore file
        self._unreadable: dict[str, Problem] = {}  # by directory, if the newer version cannot be downloaded
        self.notes: list[LostRules] = []  # moved rules that exclude nothing yet
        self._reasons: dict[str, str] = {}  # why files were left out, by a path at or above them

    @classmethod
    async def load(cls, client: Client, root: Root, how: Walked) -> UploadExclusions:
        """Return an instance that knows the stored versions of the ignore files that went back."""
        self, cluster = cls((await with_reconnect(client.status)).cluster, root, how), ClusterReader(client, root.key)
        for found in await asyncio.to_thread(self._restored):
            folder = found.path.rpartition("/")[0]
            try:
                if (entry := await cluster.current(found.key)) is not None and has_patterns(entry):
                    content = await cluster.content(entry)
                    self._newer[found.key] = LostRules(folder, found.path, content, went_back_text(found.path))
            except PER_FILE_ERRORS as error:
                text = f"was not stored, because {found.path} went back from a version that is unreadable: {error}"
                self._unreadable[folder] = Problem(folder, FileUnusable(folder, text))
        return self

    def _has_base(self) -> bool:
        return has_sync_base(self._cluster, Path(self._root.path), self._root.key)

    def _base(self) -> contextlib.closing[SyncBase]:
        return contextlib.closing(SyncBase(self._cluster, Path(self._root.path), self._root.key, for_transfer=True))

    def _restored(self) -> list[Found]:
        if not self._has_base():
            return []
        with self._base() as sync_base:
            rows = sync_base.with_key_part(f"/{IGNORE_NAME}")
        restored, root = [], self._root
        with disk.confined_to(root.path):
            for key in filter(is_ignore_file, rows):
                path = os.path.join(root.path, *map(file_name, key[len(root.key) + 1 :].split("/")))  # noqa: PTH118 - as the walk spells it
                if isinstance(found := stat_path(path, key, self.how), Found) and went_back(found, rows[key]):
                    restored.append(found)
        return restored

    def filter(self, files: Iterable[Found | Problem], *, writes: bool) -> Iterator[Found | Problem]:
        """Yield the `files` that may be stored, and then a Problem for each reason why others may not.

        With `writes`, the rules are saved in kept copies, and what is excluded is recorded. Does blocking I/O.
        """
        if not writes and not self._has_base():
            yield from files
            return
        with self._base() as sync_base:
            records = sync_base.excluded_paths(self._root.key)
            moved = MovedExclusions(self._root, records, partial(sync_base.has, or_below=True))
            newer = {key: kept.content for key, kept in self._newer.items()}
            rules = KeptRules(self._root, self.how.excluded, moved, newer)
            unsaved: set[str] = set()
            save = partial(self._save, rules, unsaved, writes=writes)
            if records or newer or self._unreadable:
                files = (one for one in files if not (isinstance(one, Found) and self._covers(rules, one)))
            yield from self._without_older_rules(list(files), rules, save) if newer else files
            for kept in rules.moved_rules.values():
                save(kept)
            yield from (Problem(path, FileUnusable(path, text)) for path, text in self._reasons.items())
            yield from self._unreadable.values()
            if writes:
                held = (path for path in rules.held if not is_at_or_below(path, unsaved))
                folders = (*self._reached, *rules.folders - {self._root.path})
                record_excluded(sync_base, self._root, [self._root.key], (*self.excluded, *held), folders, unsaved)

    def _covers(self, rules: KeptRules, found: Found) -> bool:
        return is_at_or_below(found.path, self._unreadable) or rules.covers(found)

    def _without_older_rules(
        self, files: list[Found | Problem], rules: KeptRules, save: Callable[[LostRules], bool]
    ) -> list[Found | Problem]:
        """Save the newer patterns. Where that fails, the stored version stays, so that the next upload finds them."""
        unsaved = {kept.path for kept in self._newer.values() if _holds(rules, kept) and not save(kept)}
        return [one for one in files if not (isinstance(one, Found) and one.path in unsaved)]

    def _save(self, rules: KeptRules, unsaved: set[str], kept: LostRules, *, writes: bool) -> bool:
        """Write a kept copy if possible, and return whether it exists."""
        advice, copy = "", ""
        try:
            if writes:
                copy = write_kept_copy(kept.path, kept.content)
                advice = f". To store the files that they exclude, delete {copy}"
        except OSError as error:
            advice = f". They cannot be saved there ({error.strerror}): add a pattern for these files"
        if not copy:
            unsaved.add(kept.subject)
        if _holds(rules, kept):
            what = "was not stored" if kept.subject in rules.held else "has files that were not stored"
            self._reasons[kept.subject] = f"{what}: {kept.notice}{advice}"
        else:
            self.notes.append(kept._replace(notice=kept.notice + advice))
        return bool(copy)


def _holds(rules: KeptRules, kept: LostRules) -> bool:
    return any(is_at_or_below(path, (kept.subject,)) for path in rules.held)
