"""Sync an SQLite database and its -wal, -journal and -shm files as one unit, so that no committed row is lost.

The content of a unit is its snapshot (`sqlite.snapshot`), and only that is uploaded, under the key of the database. One
version therefore has the whole database, and a sync never creates a journal. Journals that an older release has stored
(`sqlite.stored_journals`) are applied during the download, and merged into the stored file before the next upload.

A local database is replaced, deleted or set aside only while no program has it open. Its journals are first
applied to it, so that the later stages of a sync handle one ordinary file. A journal that belongs to another
file (`journal_owners`) is set aside instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from pathlib import Path

import msgspec

from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.routine_notes import Skipped
from dfs_core.client.tree import Problem, Walked
from dfs_core.client.units.sqlite.snapshot import snapshot_hash
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, InvalidInput, KeyNotFound
from dfs_core.sync.batch_listing_and_hashing import local_hash
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.content_comparison import Contents, recorded_hash
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.databases import (
    Database,
    combined_version,
    local_database,
    may_hold_new_rows,
    replaced_text,
    require_unused_journal,
)
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.omissions import Note
from dfs_core.sync.plan.decision import decide
from dfs_core.sync.plan.safe_replace import is_unchanged
from dfs_core.sync.plan.steps import HoldReason, Step, StepTest, SyncAction
from dfs_core.sync.sync_reports import per_file_errors
from dfs_core.sync.tree_diff import IgnoredKeys

_CHANGES_DISK = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)
_MAIN = ""  # the suffix of the database file itself

_Group = dict[str, Step]  # the steps of a possible database and of its side files, by suffix


class DatabaseUnits:
    """Rewrites the steps of one sync pass that concern databases."""

    def __init__(self, seen: Observation) -> None:
        self._seen = seen

    async def plan(self, steps: list[Step]) -> list[Step]:
        """Replace the steps of each database and its side files by the steps for the unit."""
        groups = self._groups(steps)
        if not groups:
            return steps
        is_excluded = IgnoredKeys(self._seen.root, Walked(excluded=self._seen.options.excluded)).ignores
        replaced_keys: set[str] = set()
        unit_steps: list[Step] = []
        paths = await asyncio.to_thread(self._locate, groups)
        for key, path in paths.items():
            group = groups[key]
            with self._seen.per_file_errors(path):
                unit = await self._examine(key, path, group)
                if unit is None:
                    continue  # these are ordinary files, which keep their steps
                if _MAIN in group or not await asyncio.to_thread(is_excluded, key):
                    unit_steps += await self._steps_for(unit, group.get(_MAIN))
            # The steps of the single files are also dropped after an error, and if the database is excluded.
            replaced_keys.update(step.pair.key for step in group.values())
        arriving_keys = {step.pair.key for step in unit_steps if step.action is SyncAction.RETRIEVE}
        for key, group in groups.items():
            if key not in arriving_keys:
                replaced_keys.update(await self._orphans(group))
        other_steps = [step for step in steps if step.pair.key not in replaced_keys]
        return [*other_steps, *unit_steps]

    def _groups(self, steps: list[Step]) -> dict[str, _Group]:
        """Group the steps that may belong to databases by the key of the database."""
        groups: defaultdict[str, _Group] = defaultdict(dict)
        spellings = self._seen.stored_spellings()
        for step in filter(_may_belong_to_database, steps):
            key, local_file, _ = step.pair
            database_key = sqlite.database_key(key) or key
            suffix = key.removeprefix(database_key)
            if suffix != _MAIN and local_file is not None:  # the database may have another name in the cluster
                database_key = spellings.get(local_file.key.removesuffix(suffix), database_key)
            groups[database_key][suffix] = step
        if not groups:
            return groups
        for step in steps:  # a database that is still empty is recognized only by its side files
            key = step.pair.key
            if key in groups and not sqlite.database_key(key):
                groups[key][_MAIN] = step
        return groups

    async def _orphans(self, group: _Group) -> list[str]:
        """Return the keys of the side files that must not be uploaded because their database is gone. Report them."""
        keys = []
        for suffix, step in group.items():
            side_file = step.pair.found
            if suffix == _MAIN or side_file is None or step.action not in (SyncAction.STORE, SyncAction.CONFLICT):
                continue
            database = Path(side_file.path.removesuffix(suffix))
            if suffix in await asyncio.to_thread(sqlite.orphaned_side_files, database):
                keys.append(step.pair.key)
                self._report_orphan(side_file, database)
        return keys

    def _report_orphan(self, side_file: Found, database: Path) -> None:
        path = Path(side_file.path)
        if may_hold_new_rows(side_file):
            text = (
                f"this SQLite journal is orphaned, because {database.name} is gone, and is not synced. It may hold the "
                "newest rows: if you renamed the database, rename the journal to match, and otherwise delete it"
            )
            self._seen.problems.append(Problem(str(path), FileUnusable(str(path), text)))
        else:
            text = Skipped(f"skipped {path}: an SQLite journal without its database")
            self._seen.omissions.append(Note(str(path), text))

    def _locate(self, groups: dict[str, _Group]) -> dict[str, Path]:
        """Return the local path of each group that may be a database. Does blocking I/O."""
        seen = self._seen

        @cache
        def has_journals(folder: str) -> bool:
            with contextlib.suppress(InvalidInput, OSError):
                names = disk.listdir(seen.folder if folder == seen.root.key else seen.path(folder))
                return any(name.endswith(sqlite.JOURNALS) for name in names)
            return False

        paths = {}
        with disk.batch():
            for key, group in groups.items():
                local_file = group[_MAIN].pair.found if _MAIN in group else None
                if local_file is not None:
                    if sqlite.is_database(local_file.path):
                        paths[key] = Path(local_file.path)
                    continue
                has_side_steps = group.keys() != {_MAIN}
                if not has_side_steps and not has_journals(key.rpartition("/")[0]):
                    # Without journals, a database needs no unit. One listing saves a lookup for each key.
                    continue
                with contextlib.suppress(InvalidInput, OSError):
                    path = seen.path(key, replaces_link=True)
                    if _may_be_database(path, has_side_steps=has_side_steps):
                        paths[key] = path
        return paths

    async def _examine(self, key: str, path: Path, group: _Group) -> Database | None:
        """Return the state of a database on both sides, or None if the files turn out not to be a database."""
        seen = self._seen
        main = group.get(_MAIN)
        unit = await asyncio.to_thread(local_database, seen, key, path, main.pair if main else None)
        for suffix in (_MAIN, *sqlite.SIDE_FILES):
            step = group.get(suffix)
            if step is None:  # the comparison found no difference, but the cluster may have the file
                with contextlib.suppress(KeyNotFound, InvalidInput):
                    unit.stored[suffix] = await seen.cluster.find(key + suffix)
                continue
            if step.base is not None:
                unit.bases[suffix] = step.base
            if step.pair.entry is not None:
                unit.stored[suffix] = step.pair.entry
        if unit.found is None and not await self._is_stored_database(unit.stored.get(_MAIN)):
            return None
        return unit

    async def _is_stored_database(self, entry: KeyEntry | None) -> bool:
        if entry is None or not sqlite.has_database_size(entry.size):
            return False
        return await self._seen.cluster.content(entry, len(sqlite.HEADER)) == sqlite.HEADER

    async def _steps_for(self, unit: Database, main: Step | None) -> list[Step]:
        """Return the steps for a unit. `main` is the step that was planned for the database file alone."""
        is_conflict = main is not None and main.action is SyncAction.CONFLICT
        if unit.journals or unit.stored_journals or _synced_journals(unit) or is_conflict:
            main = await self._decide(unit)
        if main is None or main.action is SyncAction.NONE:
            if not unit.foreign_journals and not unit.is_settled:
                return []
            # Later stages need the unit, although nothing is transferred.
            pair = Pair(unit.key, unit.found, unit.stored.get(_MAIN))
            return [Step(pair, SyncAction.NONE, database=unit)]
        steps = [main._replace(database=unit)]
        if main.action is SyncAction.REMOVE:  # the stored side files go with their database
            for suffix, entry in unit.stored.items():
                if suffix != _MAIN:
                    base = unit.bases.get(suffix, main.base)
                    steps.append(Step(Pair(entry.key, None, entry), SyncAction.REMOVE, base))
        return steps

    async def _decide(self, unit: Database) -> Step | None:
        """Compare the unit three ways by its whole content, and note the results in `unit`.

        Returns None if the unit was stored with its journals, and neither side has changed since.
        """
        policy = self._seen.options.policy
        base = unit.bases.get(_MAIN)
        entry = unit.stored.get(_MAIN)
        if entry is not None and not unit.stored_journals:
            entry = msgspec.structs.replace(entry, hash=await self._seen.cluster.hash_of(entry))
            unit.stored[_MAIN] = entry
        pair = Pair(unit.key, unit.found, entry)
        stored_changed = _is_changed_in_cluster(unit)
        if unit.found is not None:
            may_upload = policy.direction is not Direction.DOWN and not stored_changed and not unit.stored_journals
            if may_upload and _has_new_commits(unit):
                return Step(pair, SyncAction.STORE, base)  # a snapshot after each commit would only confirm this
            if unit.journals:
                unit.content = await asyncio.to_thread(snapshot_hash, unit.path)
            else:
                unit.content = recorded_hash(pair, base) or await local_hash(unit.found)
            unit.is_edited = await _is_edited(unit)
        if unit.stored_journals and not unit.is_edited and not stored_changed:
            unit.is_settled = True
            return None
        is_same = entry is not None and not unit.stored_journals and unit.content == entry.hash
        if is_same and unit.journals:  # attributes alone wait until the journal is gone
            return Step(pair, SyncAction.AGREE, base)
        return Step(pair, decide(pair, policy, base, Contents(is_same, unit.is_edited, stored_changed)), base)


def may_join_unit(seen: Observation, draft: Iterable[Step]) -> StepTest:
    """Return a test for the new files that `DatabaseUnits` may plan together with `draft`. It does blocking I/O."""
    keys_with_side_files = {sqlite.database_key(step.pair.key) for step in draft}

    def may_join(step: Step) -> bool:
        key, local_file, _ = step.pair
        if key in keys_with_side_files:
            return True
        if not sqlite.has_database_size(step.size):
            return False
        if local_file is not None:
            return sqlite.is_database(local_file.path)
        return bool(sqlite.live_journals(Path(seen.disk_path(key))))

    return may_join


def hold_unusable_databases(seen: Observation, steps: list[Step]) -> list[Step]:
    """Hold the steps of databases that are open, or have a journal that must not be used. Does blocking I/O."""
    return [step if step.database is None else _held_if_unusable(seen, step, step.database) for step in steps]


def _held_if_unusable(seen: Observation, step: Step, unit: Database) -> Step:
    problems: list[Problem] = []
    with per_file_errors(unit.path, problems.append):
        if unit.foreign_journals:
            require_unused_journal(unit)
        if changes_content_on_disk(seen, step, unit) and step.pair.found is not None:
            sqlite.require_closed(unit.path)
    if problems:
        return step.held(HoldReason.IN_USE, problems[0])
    if unit.foreign_journals and seen.options.policy.direction is Direction.UP:
        text = f"{replaced_text(unit)}. Delete that journal before you open the database"
        return step.held(HoldReason.ERROR, Problem(str(unit.path), FileUnusable(str(unit.path), text)))
    return step


def changes_content_on_disk(seen: Observation, step: Step, unit: Database) -> bool:
    """Return whether the step replaces, deletes or creates the local database, and does not only set attributes."""
    if step.action not in _CHANGES_DISK:
        return False
    _, local_file, entry = step.pair
    if local_file is None or entry is None or step.base is None:
        return True
    if unit.journals or unit.stored_journals:
        return True
    # Two kinds of sync also undo local changes: a one-way sync, and one that was told to bring files back.
    if not seen.is_two_way or seen.options.brings_back:
        return True
    return not step.base.has_content_of(entry)


def _may_belong_to_database(step: Step) -> bool:
    key, local_file, entry = step.pair
    if key.endswith(sqlite.SIDE_FILES):
        return bool(sqlite.database_key(key))
    if step.is_folder or step.action is SyncAction.AGREE:
        return False
    if local_file is not None:
        return stat.S_ISREG(local_file.facts.st_mode) and sqlite.has_database_size(local_file.facts.st_size)
    return entry is not None and sqlite.has_database_size(entry.size)


def _may_be_database(path: Path, *, has_side_steps: bool) -> bool:
    """Return whether `path` is a database, or is missing while its side files exist. Does blocking I/O."""
    if disk.lexists(path):
        return sqlite.is_database(path)
    return has_side_steps or bool(sqlite.live_journals(path))


def _synced_journals(unit: Database) -> dict[str, int]:
    """Return by suffix the versions of the journals that had a content at the last sync."""
    return {suffix: base.version for suffix, base in unit.bases.items() if suffix in sqlite.JOURNALS and base.size}


def _has_new_commits(unit: Database) -> bool:
    """Return whether the database's write-ahead log has been written since the last sync."""
    base = unit.bases.get(_MAIN)
    if base is None or unit.found is None or sqlite.WAL not in unit.journals:
        return False
    return unit.found.facts.st_mtime_ns != base.mtime_ns  # the mtime of a unit includes that of its journal


def _is_changed_in_cluster(unit: Database) -> bool:
    """Return whether the stored database or its stored journals differ from those of the last sync."""
    base = unit.bases.get(_MAIN)
    entry = unit.stored.get(_MAIN)
    if base is None or entry is None:
        return True
    journals_now = {suffix: journal.version for suffix, journal in unit.stored_journals.items()}
    journals_before = {}
    for suffix, version in _synced_journals(unit).items():
        # A journal is *left over* if it is still stored, but the database is newer and no longer needs it. That is no
        # change, except for a machine that has applied the journal. Its `combined_version` shows that below.
        is_still_stored = suffix in unit.stored and unit.stored[suffix].version == version
        is_left_over = is_still_stored and suffix not in journals_now
        if not is_left_over:
            journals_before[suffix] = version
    if journals_before != journals_now:
        return True
    if base.has_content_of(entry):
        return False
    has_applied_journals = bool(journals_now) and base.version == combined_version(entry)
    return not has_applied_journals


async def _is_edited(unit: Database) -> bool:
    """Return whether the local content, whose hash is `unit.content`, differs from that of the last sync."""
    base = unit.bases.get(_MAIN)
    if base is None:
        return True
    if unit.content == base.hash:
        return False
    return not await _are_files_unchanged(unit)


async def _are_files_unchanged(unit: Database) -> bool:
    """Return whether a database and its journals were transferred as separate files, and have not changed since."""
    for suffix in (_MAIN, *unit.journals):
        key = unit.key + suffix
        path = sqlite.side_file(unit.path, suffix)
        local_file = Found(str(path), key, await asyncio.to_thread(disk.lstat, path))
        if not await is_unchanged(Pair(key, local_file, None), unit.bases.get(suffix)):
            return False
    return True
