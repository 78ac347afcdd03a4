"""Find the keys that must be compared together with those that events name (see `plan.comparison_scope`)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from functools import cache, partial
from pathlib import Path

from dfs_core.client.exclusions.excludes import IGNORE_NAME, changes_rules, is_kept_copy
from dfs_core.client.filename_key_mapping import file_name, folder_key, folders_above, is_below, is_folder_key, key_part
from dfs_core.client.local_files.sqlite_files import JOURNALS, database_key
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.client.units.git.names import is_git_directory, possible_git_folders
from dfs_core.model.ids import normal_forms
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.linked_files import LinkedFiles
from dfs_core.sync.name_mapping import looks_like_substitute
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.tree_diff import is_at_or_below

_KEYS_MAX = 1000  # with more keys, comparing everything is faster


class KeyWidener:
    """Widens keys by what the disk, the sync base and the cluster show before a comparison. Valid for one pass."""

    def __init__(self, seen: Observation, links: LinkedFiles) -> None:
        self._seen, self._root, self._sync_base, self._links = seen, seen.root, seen.base, links
        self._list = cache(_names_in)
        self._is_git = cache(is_git_directory)

    async def widen(self, keys: Collection[str]) -> set[str]:
        """Return the keys to compare if `keys` have changed, in either spelling. An empty set is the whole folder."""
        if not keys:
            return set()
        found = await asyncio.to_thread(self._widen_on_disk, keys)
        unicode_keys = {above for key in found for above in (key, *folders_above(key)) if not above.isascii()}
        for key in unicode_keys:
            folder, _, part = key.rpartition("/")
            if is_below(key, self._root.key) and await self._is_stored_in_other_form(folder, part):
                found.add(folder)
        return set() if self._root.key in found or len(found) > _KEYS_MAX else found

    async def stored_ignore_files(self, keys: Collection[str]) -> set[str]:
        """Return the keys of the stored ignore files that apply to `keys` from above.

        They are compared too, since one of them may be on its way to this machine, or half-saved on it.
        """
        folders = {above for key in keys for above in folders_above(key) if len(above) >= len(self._root.key)}
        found = set()
        for folder in folders if self._seen.options.policy.direction is not Direction.DOWN else ():
            entries = await self._seen.cluster.keys(f"{folder}/{IGNORE_NAME}")
            found |= {entry.key for entry in entries if changes_rules(entry.key.removeprefix(f"{folder}/"))}
        return found

    def _widen_on_disk(self, keys: Iterable[str]) -> set[str]:
        may_enter = cache(self._may_enter)
        is_plain = cache(self._has_one_spelling)

        def widen(key: str) -> str:
            typed = next((one for one in normal_forms(self._root.key) if key == one or is_below(key, one)), key)
            at, path = self._root.key, self._seen.folder
            parts = key[len(typed) + 1 :].split("/") if key != typed else []
            for left, part in enumerate(parts, start=1 - len(parts)):
                if (
                    changes_rules(part)
                    or not is_plain(at, path, part)
                    or self._may_end_kept_rules(path, parts[left - 1 :])
                ):
                    break
                at, path = f"{at}/{part}", path / file_name(part)
                if left and not may_enter(at, path):
                    break
            return at

        found = set(map(widen, map(self._with_repository, keys)))
        found |= set(map(widen, [other for key in found for other in self._database_files(key)]))
        return found | set(map(widen, self._links.other_names(self._root, partial(is_at_or_below, others=found))))

    def _with_repository(self, key: str) -> str:
        """Return the key of the git directory whose own file or directory `key` is, or else `key`."""
        for folder in possible_git_folders(key) or possible_git_folders(folder_key(key)):
            is_inside = folder == self._root.key or is_below(folder, self._root.key)
            if is_inside and (folder.endswith(".git") or self._is_git(self._seen.directory_path(folder))):
                return folder
        return key

    def _database_files(self, key: str) -> list[str]:
        """Return the key of the database whose side file `key` may be, or else those of its journals on disk."""
        if main := database_key(key):
            return [main] if is_below(main, self._root.key) else []
        if not is_below(key, self._root.key):
            return []
        *folders, name = map(file_name, key.removeprefix(f"{self._root.key}/").split("/"))
        names = self._list(self._seen.folder.joinpath(*folders))[0]
        return [key + suffix for suffix in JOURNALS if name + suffix in names]

    def _may_enter(self, key: str, path: Path) -> bool:
        """Return whether `key` is a directory on disk, and was no file at the last sync."""
        return disk.is_dir(path) and not self._sync_base.has(key)

    def _may_end_kept_rules(self, folder: Path, parts: Sequence[str]) -> bool:
        """Return whether a path was deleted below a kept ignore file, which may have existed only for that path."""
        if is_folder_key(parts[-1]) or not self._list(folder)[1]:
            return False
        return not disk.lexists(folder.joinpath(*map(file_name, parts)))

    def _has_one_spelling(self, key: str, folder: Path, part: str) -> bool:
        """Return whether neither the directory `folder` nor the sync base spells the name `part` in another way."""
        if is_folder_key(part):
            return True
        names, forms = self._list(folder)[0], normal_forms(part)
        if looks_like_substitute(part) or any(substitute_name(file_name(form)) in names for form in forms):
            return False
        if any(name in names and key_part(name) != part for name in map(file_name, forms)):
            return False
        if any(self._sync_base.has(f"{key}/{form}", or_below=True) for form in forms[1:]):
            return False
        is_listed = any(file_name(form) in names for form in forms)
        return is_listed or not disk.lexists(folder / file_name(part))  # else the disk has it in another case

    async def _is_stored_in_other_form(self, folder: str, part: str) -> bool:
        """Return whether the cluster may have the name `part` in `folder` in another Unicode normal form."""
        for key in (f"{folder}/{form}" for form in normal_forms(part)[1:]):
            if await self._seen.cluster.has_prefix(key):
                return True
        return False


def _names_in(folder: Path) -> tuple[frozenset[str], bool]:
    """Return the names in a directory, and whether a kept ignore file is among them. Does blocking I/O."""
    try:
        names = frozenset(disk.listdir(folder))
    except OSError:
        return frozenset(), False
    return names, any(map(is_kept_copy, names))
