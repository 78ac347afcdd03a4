"""Examine the synced directory under its exclude rules, apart from the comparison."""

# ruff: noqa: PTH120 - exclude rules need paths as the walk spells them, which `Path` would normalize

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from dfs_core.client.filename_key_mapping import file_name, is_folder_key
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.symlink_following import open_followed, target_of
from dfs_core.client.tree import Problem, Root, UnreadFolder, Walked, has_files, walk
from dfs_core.errors import FileUnusable
from dfs_core.sync.arriving_rules import needs_copy
from dfs_core.sync.kept_rules import LostRules, rules_to_move
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.tree_diff import IgnoredKeys


class LocalTree:
    """The synced directory with its exclude rules as they are now. All methods do blocking I/O."""

    def __init__(self, seen: Observation) -> None:
        self._seen = seen
        self._how = Walked(keep_links=True, folders=True, excluded=seen.options.excluded)
        self._ignored = IgnoredKeys(seen.root, self._how)

    def walk(self, folder: str, excluded: list[str]) -> Iterator[Found | Problem]:
        """Yield what a sync sees below `folder`, and append the paths that are excluded there to `excluded`."""
        root, rules = Root(self._seen.directory_path(folder), folder, folder=True), None
        if folder != self._seen.root.key:
            rules = self._ignored.folder(folder.rpartition("/")[0])[1]
            if rules is None:
                yield UnreadFolder(root.path, FileUnusable(root.path, "is excluded or unreadable"), folder)
                return
        yield from walk(root, self._how._replace(passed_over=excluded.append), rules)

    def has_only_excluded(self, folder: str) -> bool:
        """Return whether the directory is not empty, but has no file and no empty directory that a sync would store."""
        return all(
            isinstance(item, Found) and is_folder_key(item.key) and has_files(Path(item.path))
            for item in self.walk(folder, [])
        )

    def depends_on(self, ignore_file: str) -> bool:
        """Return whether a file is excluded only by the ignore file at this path. True if that is uncertain."""
        folder, excluded = self._seen.disk_key(os.path.dirname(ignore_file)), list[str]()
        unread = [item for item in self.walk(folder, excluded) if isinstance(item, UnreadFolder)]
        if unread and self._may_exclude_more(ignore_file):
            return True
        return needs_copy(self._seen.root, self._seen.options.excluded, ignore_file, excluded)

    def _may_exclude_more(self, ignore_file: str) -> bool:
        """Return whether the ignore file at this path could exclude any file that the other rules do not."""
        folder, rules = self._ignored.folder(self._seen.disk_key(os.path.dirname(ignore_file)))
        has_exceptions = rules is None or any(line.startswith("!") for line in rules.lines_in(folder))
        return has_exceptions or self.adds_patterns(ignore_file)

    def adds_patterns(self, ignore_file: str) -> bool:
        """Return whether the ignore file at this path has patterns that no other rules have. True if uncertain."""
        folder, rules = self._ignored.folder(self._seen.disk_key(os.path.dirname(ignore_file)))
        return rules is None or not rules.without(ignore_file).has_lines(folder, rules.lines_in(folder))

    def lost_rules(self, old_key: str, key: str) -> LostRules | None:
        """Return the rules that applied from above to the directory `old_key`, if it lacks them under its new `key`."""
        old, (path, new) = self._ignored.folder(old_key.rpartition("/")[0])[1], self._ignored.folder(key)
        return rules_to_move(old, self._seen.directory_path(old_key), new, path) if old and new else None

    def is_excluded(self, source: str, path: str) -> bool:
        """Return whether the file or directory `source` would be excluded at `path`."""
        rules = self._ignored.folder(self._seen.disk_key(os.path.dirname(path)))[1]
        return rules is not None and rules.exclude(path, is_folder=disk.is_dir(source))


def exists_behind(link: str, relative_key: str) -> bool:
    """Return whether the directory that the user's symlink leads to has this file. Does blocking I/O."""
    try:
        path = target_of(link).joinpath(*map(file_name, relative_key.split("/")))
    except OSError:
        return False
    with disk.confined_to("/"):
        return disk.lexists(path)


def file_stamp(path: str) -> tuple[int, ...]:
    """Return the size, mtime and ctime of `path`, or of the file that a symlink there leads to. Does blocking I/O."""
    try:
        facts = disk.lstat(path)
        if stat.S_ISLNK(facts.st_mode):
            with os.fdopen(open_followed(path, within_root=True), "rb") as file:
                facts = os.fstat(file.fileno())
    except OSError:
        return ()
    return facts.st_size, facts.st_mtime_ns, facts.st_ctime_ns
