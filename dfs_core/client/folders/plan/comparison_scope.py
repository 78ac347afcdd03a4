"""Widen the keys that events name to a scope in which a sync decides exactly as a full comparison would.

An event only says where to look. The step for a key can also depend on other keys, and then these are compared with it:

- the same name in another spelling, such as its substitute (`name_mapping`);
- a parent that is no directory on one side, or was none at the last sync;
- the ignore files above it, and everything below a changed ignore file;
- the other files of its SQLite database (`database_units`);
- its other names (`linked_files`), and the other end of a rename;
- all other files, if so many are gone that the delete guard must count the remaining ones.

Some of this shows only in the planned steps. The plan is then discarded, and made again for the wider scope.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import confined_disk as disk
from dfs_core.client.connection import with_reconnect
from dfs_core.client.excludes import IGNORE_NAME, changes_rules, is_kept_copy
from dfs_core.client.filename_key_mapping import file_name, folders_above, is_below, is_folder_key, key_part
from dfs_core.client.folders.comparison_policy import Direction, SymlinkPolicy
from dfs_core.client.folders.linked_files import LinkedFiles
from dfs_core.client.folders.name_mapping import looks_like_substitute
from dfs_core.client.folders.observe.tree_overlap import MASS_DELETION_MIN
from dfs_core.client.folders.plan.ignore_file_saves import IgnoreFileSaves
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.state_db import SyncBase
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_writer import substitute_name
from dfs_core.client.sqlite_files import JOURNALS, database_key
from dfs_core.client.tree import Problem
from dfs_core.model.ids import normal_forms

if TYPE_CHECKING:
    from dfs_core.client.folders.sync_pass_state import SyncRun

_KEYS_MAX = 1000  # with more keys, comparing everything is faster
_WAITS_MAX = 2  # how often one pass waits for ignore files that are being saved
_REMOVALS = (SyncAction.REMOVE, SyncAction.DELETE)


class ComparisonScope:
    """Chooses what each pass of one `Synchroniser` compares, and returns the plan for it."""

    def __init__(self) -> None:
        self.keys: set[str] = set()  # the scope of the last plan; empty for the whole folder
        self.unsettled: Collection[str] = ()  # keys of the ignore files that were still being saved at the last plan
        self.waited_s = 0.0  # how long the last plan waited for such files
        self.later_events: Callable[[], Collection[str]] = tuple  # returns the keys of events for the next run
        self.open_keys: Collection[str] = ()  # files that are open for writing, as far as a watcher knows
        self._links, self._saves = LinkedFiles(), IgnoreFileSaves()

    async def plan(
        self, run: SyncRun, sync_base: SyncBase, only: Collection[str], changed: Collection[str] | None
    ) -> list[Step]:
        """Compare at least the keys in `only`, or the whole folder if it is empty, and return the steps.

        `changed` is passed to `Planner.steps`. Afterwards, `run.planner` describes the comparison.
        """
        widener = _KeyWidener(run, sync_base, self._links)
        self.keys, self.waited_s = await widener.widen(only), 0.0
        waits_left, may_add_events = _WAITS_MAX, True
        while True:
            problems: list[Problem] = []
            self._saves.comparison_begins()
            compared = self.keys | await widener.stored_ignore_files(self.keys)
            steps = await run.restart_planner(problems.append).steps(compared, changed)
            needed = await asyncio.to_thread(self._needed_keys, run, sync_base, steps)
            if may_add_events and any(step.action in _REMOVALS for step in steps):
                needed.update(self.later_events())  # a missing file may have been renamed after this run began
                may_add_events = False
            if self.keys and (missing := [key for key in needed if not is_at_or_below(key, self.keys)]):
                wider = await widener.widen([*self.keys, *missing])
                if wider != self.keys:
                    self.keys = wider
                    continue
            self.unsettled = unsettled = await asyncio.to_thread(self._saves.unsettled, run, steps, self.open_keys)
            if not unsettled or not waits_left:
                break
            waits_left -= 1
            self.waited_s += max(unsettled.values())
            await asyncio.sleep(max(unsettled.values()))
        for problem in problems:
            run.failed(problem)
        return steps

    def _needed_keys(self, run: SyncRun, sync_base: SyncBase, steps: Sequence[Step]) -> set[str]:
        """Return the keys on which these steps depend, apart from their own. Does blocking I/O."""
        has_unknown_names = self._links.update(
            run.planner.seen_links,
            partial(is_at_or_below, others=self.keys or {run.root.key}),
            follows=run.options.policy.links is not SymlinkPolicy.KEEP,
        )
        if not self.keys:
            return set()
        removals = sum(step.action in _REMOVALS for step in steps)
        if has_unknown_names or (removals >= MASS_DELETION_MIN and 2 * removals > sync_base.file_count()):
            return {run.root.key}
        steps = [step for step in steps if step.action is not SyncAction.AGREE]
        keys = {step.pair.key for step in steps if step.action is not SyncAction.KEEP or step.base is not None}
        parts = (key.rpartition("/") for key in keys | self._saves.changed_without_step(run))
        changed = {step.pair.found.key for step in steps if step.pair.found is not None}
        folders = {folder for folder, _, name in parts if changes_rules(name)}
        return folders | self._links.other_names(run.root, changed.__contains__)


class _KeyWidener:
    """Widens keys by what the disk, the sync base and the cluster show before a comparison. Valid for one pass."""

    def __init__(self, run: SyncRun, sync_base: SyncBase, links: LinkedFiles) -> None:
        self._run, self._root, self._sync_base, self._links = run, run.root, sync_base, links
        self._list = cache(_names_in)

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
        for folder in folders if self._run.options.policy.direction is not Direction.DOWN else ():
            page = await with_reconnect(partial(self._run.client.page_keys, f"{folder}/{IGNORE_NAME}"))
            found |= {entry.key for entry in page.entries if changes_rules(entry.key.removeprefix(f"{folder}/"))}
        return found

    def _widen_on_disk(self, keys: Iterable[str]) -> set[str]:
        may_enter = cache(self._may_enter)
        is_plain = cache(self._has_one_spelling)

        def widen(key: str) -> str:
            typed = next((one for one in normal_forms(self._root.key) if key == one or is_below(key, one)), key)
            at, path = self._root.key, self._run.folder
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

        found = set(map(widen, keys))
        found |= set(map(widen, [other for key in found for other in self._database_files(key)]))
        return found | set(map(widen, self._links.other_names(self._root, partial(is_at_or_below, others=found))))

    def _database_files(self, key: str) -> list[str]:
        """Return the key of the database whose side file `key` may be, or else those of its journals on disk."""
        if main := database_key(key):
            return [main] if is_below(main, self._root.key) else []
        if not is_below(key, self._root.key):
            return []
        *folders, name = map(file_name, key.removeprefix(f"{self._root.key}/").split("/"))
        names = self._list(self._run.folder.joinpath(*folders))[0]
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
            page = await with_reconnect(partial(self._run.client.page_keys, key, limit=1, folders=True))
            if any(entry.key.startswith(key) for entry in page.entries):
                return True
        return False


def _names_in(folder: Path) -> tuple[frozenset[str], bool]:
    """Return the names in a directory, and whether a kept ignore file is among them. Does blocking I/O."""
    try:
        names = frozenset(disk.listdir(folder))
    except OSError:
        return frozenset(), False
    return names, any(map(is_kept_copy, names))
