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

from dfs_core.client.folders.batch_listing_and_hashing import local_hash
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.content_comparison import Contents, recorded_hash
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.databases import (
    Database,
    combined_version,
    local_database,
    may_hold_new_rows,
    replaced_text,
    require_unused_journal,
)
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.omissions import Note
from dfs_core.client.folders.plan.decision import decide
from dfs_core.client.folders.plan.safe_replace import is_unchanged
from dfs_core.client.folders.plan.steps import HoldReason, Step, StepTest, SyncAction
from dfs_core.client.folders.sync_reports import per_file_errors
from dfs_core.client.folders.tree_diff import IgnoredKeys
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.routine_notes import Routine
from dfs_core.client.tree import Problem, Walked
from dfs_core.client.units.sqlite.snapshot import snapshot_hash
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, InvalidInput, KeyNotFound

_CHANGES_DISK = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)


class DatabaseUnits:
    """Rewrites the steps of one sync pass that concern databases."""

    def __init__(self, seen: Observation) -> None:
        self._seen = seen

    async def plan(self, steps: list[Step]) -> list[Step]:
        """Replace the steps of each database and its side files by the steps for the unit."""
        groups: defaultdict[str, dict[str, Step]] = defaultdict(dict)
        spellings = self._seen.stored_spellings()
        for step in filter(_may_belong_to_database, steps):
            own, found, _ = step.pair
            key = sqlite.database_key(own) or own
            suffix = own.removeprefix(key)
            if suffix and found is not None:  # the database may have another name in the cluster
                key = spellings.get(found.key.removesuffix(suffix), key)
            groups[key][suffix] = step
        if not groups:
            return steps
        for step in steps:
            if step.pair.key in groups and not sqlite.database_key(step.pair.key):  # it may still be empty
                groups[step.pair.key][""] = step
        is_excluded = IgnoredKeys(self._seen.root, Walked(excluded=self._seen.options.excluded)).ignores
        replaced, planned = set[str](), list[Step]()
        for key, path in (await asyncio.to_thread(self._locate, groups)).items():
            group, is_ordinary = groups[key], False
            with self._seen.per_file_errors(path):
                unit = await self._examine(key, path, group)
                is_ordinary = unit is None
                if unit is not None and ("" in group or not await asyncio.to_thread(is_excluded, key)):
                    planned += await self._steps_for(unit, group.get(""))
            if not is_ordinary:
                replaced.update(step.pair.key for step in group.values())
        arriving = {step.pair.key for step in planned if step.action is SyncAction.RETRIEVE}
        for key, group in groups.items():
            if key not in arriving and any(suffix and step.pair.found for suffix, step in group.items()):
                replaced.update(await self._orphans(group))
        return [*(step for step in steps if step.pair.key not in replaced), *planned]

    async def _orphans(self, group: dict[str, Step]) -> list[str]:
        """Return the keys of the side files that must not be uploaded because their database is gone. Report them."""
        keys = []
        for suffix, step in group.items():
            pair, action = step.pair, step.action
            if not suffix or pair.found is None or action not in (SyncAction.STORE, SyncAction.CONFLICT):
                continue
            path = Path(pair.found.path)
            main = Path(pair.found.path.removesuffix(suffix))
            if suffix not in await asyncio.to_thread(sqlite.orphaned_side_files, main):
                continue
            keys.append(pair.key)
            if may_hold_new_rows(pair.found):
                text = (
                    f"this SQLite journal is orphaned, because {main.name} is gone, and is not synced. It may hold the "
                    "newest rows: if you renamed the database, rename the journal to match, and otherwise delete it"
                )
                self._seen.problems.append(Problem(str(path), FileUnusable(str(path), text)))
            else:
                text = Routine(f"skipped {path}: an SQLite journal without its database")
                self._seen.omissions.append(Note(str(path), text))
        return keys

    def _locate(self, groups: dict[str, dict[str, Step]]) -> dict[str, Path]:
        """Return the local path of each group that may be a database. Does blocking I/O."""
        seen, paths = self._seen, {}

        @cache
        def has_journals(folder: str) -> bool:
            with contextlib.suppress(InvalidInput, OSError):
                names = disk.listdir(seen.folder if folder == seen.root.key else seen.path(folder))
                return any(name.endswith(sqlite.JOURNALS) for name in names)
            return False

        with disk.batch():
            for key, group in groups.items():
                found, is_alone = group[""].pair.found if "" in group else None, group.keys() == {""}
                if found is not None:
                    if sqlite.is_database(found.path):
                        paths[key] = Path(found.path)
                elif not is_alone or has_journals(key.rpartition("/")[0]):
                    with contextlib.suppress(InvalidInput, OSError):
                        path = seen.path(key, replaces_link=True)
                        if (
                            sqlite.is_database(path)
                            if disk.lexists(path)
                            else not is_alone or sqlite.live_journals(path)
                        ):
                            paths[key] = path
        return paths

    async def _examine(self, key: str, path: Path, group: dict[str, Step]) -> Database | None:
        """Return the state of a database on both sides, or None if the files turn out not to be a database."""
        seen, main = self._seen, group.get("")
        unit = await asyncio.to_thread(local_database, seen, key, path, main.pair if main else None)
        for suffix in ("", *sqlite.SIDE_FILES):
            if (step := group.get(suffix)) is not None:
                unit.bases |= {suffix: step.base} if step.base else {}
                unit.stored |= {suffix: step.pair.entry} if step.pair.entry else {}
            else:
                with contextlib.suppress(KeyNotFound, InvalidInput):
                    unit.stored[suffix] = await seen.cluster.find(key + suffix)
        if unit.found is None:
            entry = unit.stored.get("")
            if entry is None or not sqlite.has_database_size(entry.size):
                return None
            return unit if await seen.cluster.content(entry, len(sqlite.HEADER)) == sqlite.HEADER else None
        return unit

    async def _steps_for(self, unit: Database, main: Step | None) -> list[Step]:
        """Return the steps for a unit. `main` is the step that was planned for the database file alone."""
        had_journals = any(suffix in sqlite.JOURNALS and row.size for suffix, row in unit.bases.items())
        is_conflict = main is not None and main.action is SyncAction.CONFLICT
        if unit.journals or unit.stored_journals or had_journals or is_conflict:
            main = await self._decide(unit)
        if main is None or main.action is SyncAction.NONE:
            idle = Step(Pair(unit.key, unit.found, unit.stored.get("")), SyncAction.NONE, database=unit)
            return [idle] if unit.foreign_journals or unit.is_settled else []
        main = main._replace(database=unit)
        if main.action is not SyncAction.REMOVE:
            return [main]
        return [
            main,
            *(
                Step(Pair(one.key, None, one), SyncAction.REMOVE, unit.bases.get(suffix, main.base))
                for suffix, one in unit.stored.items()
                if suffix
            ),
        ]

    async def _decide(self, unit: Database) -> Step | None:
        """Compare the unit three ways by its whole content."""
        seen, base, entry, found = self._seen, unit.bases.get(""), unit.stored.get(""), unit.found
        if entry is not None and not unit.stored_journals:
            entry = unit.stored[""] = _with_hash(entry, await seen.cluster.hash_of(entry))
        pair, stored_changed = Pair(unit.key, found, entry), _is_changed_in_cluster(unit)
        if found is not None:
            has_commits = base is not None and sqlite.WAL in unit.journals and found.facts.st_mtime_ns != base.mtime_ns
            may_upload = seen.options.policy.direction is not Direction.DOWN and not stored_changed
            if has_commits and may_upload and not unit.stored_journals:
                return Step(pair, SyncAction.STORE, base)  # a snapshot after each commit would only confirm this
            if unit.journals:
                unit.content = await asyncio.to_thread(snapshot_hash, unit.path)
            else:
                unit.content = recorded_hash(pair, base) or await local_hash(found)
            unit.is_edited = base is None or (unit.content != base.hash and not await _are_files_unchanged(unit))
        if unit.stored_journals and not (unit.is_edited or stored_changed):
            unit.is_settled = True
            return None
        same = entry is not None and not unit.stored_journals and unit.content == entry.hash
        action = decide(pair, seen.options.policy, base, Contents(same, unit.is_edited, stored_changed))
        # Attributes alone wait until the journal is gone.
        return Step(pair, SyncAction.AGREE if same and unit.journals else action, base)


def may_join_unit(seen: Observation, draft: Iterable[Step]) -> StepTest:
    """Return a test for the new files that `DatabaseUnits` may plan together with `draft`. It does blocking I/O."""
    with_side_files = {sqlite.database_key(step.pair.key) for step in draft}

    def may_join(step: Step) -> bool:
        key, found, _ = step.pair
        if key in with_side_files:
            return True
        if not sqlite.has_database_size(step.size):
            return False
        return sqlite.is_database(found.path) if found else bool(sqlite.live_journals(Path(seen.disk_path(key))))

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
    _, found, entry = step.pair
    has_content = found and entry and step.base and step.base.has_content_of(entry) and not seen.options.brings_back
    is_touch = has_content and seen.is_two_way and not unit.journals and not unit.stored_journals
    return step.action in _CHANGES_DISK and not is_touch


def _may_belong_to_database(step: Step) -> bool:
    key, found, entry = step.pair
    if key.endswith(sqlite.SIDE_FILES):
        return bool(sqlite.database_key(key))
    if step.is_folder or step.action is SyncAction.AGREE:
        return False
    if found is not None:
        return stat.S_ISREG(found.facts.st_mode) and sqlite.has_database_size(found.facts.st_size)
    return entry is not None and sqlite.has_database_size(entry.size)


def _with_hash(entry: KeyEntry, content: str) -> KeyEntry:
    return msgspec.structs.replace(entry, hash=content)


def _is_stored(unit: Database, suffix: str, version: int) -> bool:
    return suffix in unit.stored and unit.stored[suffix].version == version


def _is_changed_in_cluster(unit: Database) -> bool:
    """Return whether the stored database or its stored journals differ from those of the last sync."""
    base, entry, journals = unit.bases.get(""), unit.stored.get(""), unit.stored_journals
    if base is None or entry is None:
        return True
    before = {suffix: row.version for suffix, row in unit.bases.items() if suffix in sqlite.JOURNALS and row.size}
    # A journal that was left over counts only for a machine that has applied it, whose version says so.
    before = {one: version for one, version in before.items() if one in journals or not _is_stored(unit, one, version)}
    if before != {suffix: one.version for suffix, one in journals.items()}:
        return True
    return not base.has_content_of(entry) and not (journals and base.version == combined_version(entry))


async def _are_files_unchanged(unit: Database) -> bool:
    """Return whether a database and its journals were transferred as separate files, and have not changed since."""
    for suffix in ("", *unit.journals):
        key, path, row = unit.key + suffix, sqlite.side_file(unit.path, suffix), unit.bases.get(suffix)
        pair = Pair(key, Found(str(path), key, await asyncio.to_thread(disk.lstat, path)), None)
        if not await is_unchanged(pair, row):
            return False
    return True
