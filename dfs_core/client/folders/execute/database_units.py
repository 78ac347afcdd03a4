"""Sync an SQLite database and its -wal, -journal and -shm files as one unit, so that no committed row is lost.

The content of a unit is its snapshot (`sqlite_snapshot`), and only that is uploaded, under the key of the database. One
version therefore has the whole database, and a sync never creates a journal. Journals that `store -r` or an older
release has stored are applied during the download, and merged into the stored file before the next upload.

A local database is replaced, deleted or set aside only while no program has it open. Its journals are first
applied to it, so that the later stages of a sync handle one ordinary file. A journal that belongs to another
file (`journal_owners`) is set aside instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import time
from collections import defaultdict
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import cast

import msgspec

from dfs_core.client import confined_disk as disk
from dfs_core.client import sqlite_files as sqlite
from dfs_core.client.connection import with_reconnect
from dfs_core.client.download_destination import IfExists, Place
from dfs_core.client.folders.attribute_merge import with_usual_mode
from dfs_core.client.folders.batch_listing_and_hashing import local_hash, stored_hash
from dfs_core.client.folders.change_detection import UNKNOWN_NS
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.content_comparison import Contents, recorded_hash
from dfs_core.client.folders.directory_maker import DirectoryMaker
from dfs_core.client.folders.execute.safe_replace import is_unchanged, make_conflict_copy, restat
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.journal_owners import has_foreign_journal
from dfs_core.client.folders.plan.steps import Step, SyncAction, decide
from dfs_core.client.folders.state_db import SyncBaseEntry
from dfs_core.client.folders.sync_pass_state import SyncRun
from dfs_core.client.folders.tree_diff import IgnoredKeys
from dfs_core.client.local_writer import FinalName, SupportedNames, set_metadata
from dfs_core.client.operations.conditional_removal import Remover
from dfs_core.client.sqlite_journals import apply_journals, install, set_journals_aside, was_set_aside
from dfs_core.client.sqlite_snapshot import (
    hash_copy,
    open_consistent,
    private_path,
    recover,
    snapshot_hash,
    stamps,
)
from dfs_core.client.tree import Found, PackedStat, Problem, Walked
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, InvalidInput, KeyNotFound

_CHANGES_DISK = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)


@dataclass
class _Unit:
    """A database with its side files. The dicts are by suffix, and "" stands for the database file."""

    key: str
    path: Path
    found: Found | None  # the database file on this disk
    journals: list[str]  # `live_journals` on this disk
    stored: dict[str, KeyEntry]
    bases: dict[str, SyncBaseEntry]
    foreign_journals: list[str]  # those that belong to a file which this one has replaced
    content: str = ""  # the hash of the local snapshot, if it was needed
    is_edited: bool = True  # the local content differs from that of the last sync

    @property
    def stored_journals(self) -> dict[str, KeyEntry]:
        return {suffix: one for suffix, one in self.stored.items() if suffix in sqlite.JOURNALS and one.size}


class DatabaseUnits:
    """Rewrites the steps of one sync pass that concern databases."""

    def __init__(self, run: SyncRun) -> None:
        self._run = run
        self._units: dict[str, _Unit] = {}
        self.open_keys: list[str] = []  # the databases whose steps wait until a program closes them

    async def plan(self, steps: list[Step]) -> list[Step]:
        """Replace the steps of each database and its side files by the steps for the unit. Changes no file."""
        groups: defaultdict[str, dict[str, Step]] = defaultdict(dict)
        spellings = self._run.planner.stored_spellings()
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
        is_excluded = IgnoredKeys(self._run.root, Walked(excluded=self._run.options.excluded)).ignores
        replaced, planned = set[str](), list[Step]()
        for key, path in (await asyncio.to_thread(self._locate, groups)).items():
            group, is_ordinary = groups[key], False
            with self._run.per_file_errors(path):
                unit = await self._examine(key, path, group)
                is_ordinary = unit is None
                if unit is not None and ("" in group or not await asyncio.to_thread(is_excluded, key)):
                    planned += await self._steps_for(unit, group.get(""))
                    self._units[key] = unit
                    self._run.upload_openers[key] = partial(open_consistent, replaces="" in unit.stored)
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
        for suffix, (pair, action, _) in group.items():
            if not suffix or pair.found is None or action not in (SyncAction.STORE, SyncAction.CONFLICT):
                continue
            path = Path(pair.found.path)
            main = Path(pair.found.path.removesuffix(suffix))
            if suffix not in await asyncio.to_thread(sqlite.orphaned_side_files, main):
                continue
            keys.append(pair.key)
            if suffix in sqlite.JOURNALS and pair.found.facts.st_size and not was_set_aside(path.name):
                text = (
                    f"this SQLite journal is orphaned, because {main.name} is gone, and is not synced. It may hold the "
                    "newest rows: if you renamed the database, rename the journal to match, and otherwise delete it"
                )
                self._run.failed(Problem(str(path), FileUnusable(str(path), text)))
        return keys

    @disk.batch()
    def _locate(self, groups: dict[str, dict[str, Step]]) -> dict[str, Path]:
        """Return the local path of each group that may be a database. Does blocking I/O."""
        run, paths = self._run, {}

        @cache
        def has_journals(folder: str) -> bool:
            with contextlib.suppress(InvalidInput, OSError):
                names = disk.listdir(run.folder if folder == run.root.key else run.path(folder))
                return any(name.endswith(sqlite.JOURNALS) for name in names)
            return False

        for key, group in groups.items():
            found, is_alone = group[""].pair.found if "" in group else None, group.keys() == {""}
            if found is not None:
                if sqlite.is_database(found.path):
                    paths[key] = Path(found.path)
            elif not is_alone or has_journals(key.rpartition("/")[0]):
                with contextlib.suppress(InvalidInput, OSError):
                    path = run.path(key, replaces_link=True)
                    if sqlite.is_database(path) if disk.lexists(path) else not is_alone or sqlite.live_journals(path):
                        paths[key] = path
        return paths

    async def _examine(self, key: str, path: Path, group: dict[str, Step]) -> _Unit | None:
        """Return the state of a database on both sides, or None if the files turn out not to be a database."""
        run, main = self._run, group.get("")
        unit = await asyncio.to_thread(self._local_unit, key, path, main)
        for suffix in ("", *sqlite.SIDE_FILES):
            if (step := group.get(suffix)) is not None:
                unit.bases |= {suffix: step.base} if step.base else {}
                unit.stored |= {suffix: step.pair.entry} if step.pair.entry else {}
            else:
                with contextlib.suppress(KeyNotFound, InvalidInput):
                    unit.stored[suffix] = (await with_reconnect(partial(run.client.find, key + suffix)))[0]
        if unit.found is None:
            entry = unit.stored.get("")
            if entry is None or not sqlite.has_database_size(entry.size):
                return None
            read = partial(run.client.retrieve, entry.key, version=entry.version, end=len(sqlite.HEADER))
            return unit if await with_reconnect(read) == sqlite.HEADER else None
        return unit

    def _local_unit(self, key: str, path: Path, main: Step | None) -> _Unit:
        """Return a unit with its local files and their entries in the sync base. Does blocking I/O."""
        run, journals = self._run, sqlite.live_journals(path)
        found = main.pair.found if main is not None else None
        if main is None and disk.lexists(path):
            found = Found(str(path), run.planner.key_on_disk(key), disk.lstat(path))
            found = with_usual_mode(found, run.planner.without_modes)
        foreign = list[str]()
        if found is not None and has_foreign_journal(run.sync_base, key, path, journals, remember=not run.dry_run):
            journals, foreign = [], journals
        if found is not None and journals:
            # A commit changes only the WAL. The new ctime keeps the sync base from vouching for the file alone.
            mtime_ns = max(stamp[3] for stamp in stamps(path)) if sqlite.WAL in journals else found.facts.st_mtime_ns
            facts = PackedStat.of(found.facts).with_times(mtime_ns, time.time_ns())
            found = found._replace(facts=cast("os.stat_result", facts))
        suffixes = sqlite.SIDE_FILES if main is not None else ("", *sqlite.SIDE_FILES)
        rows = {suffix: run.sync_base.below(key + suffix).finish().get(key + suffix) for suffix in suffixes}
        bases = {suffix: row for suffix, row in rows.items() if row is not None}
        return _Unit(key, path, found, journals, {}, bases, foreign)

    async def _steps_for(self, unit: _Unit, main: Step | None) -> list[Step]:
        """Return the steps for a unit. `main` is the step that was planned for the database file alone."""
        had_journals = any(suffix in sqlite.JOURNALS and row.size for suffix, row in unit.bases.items())
        is_conflict = main is not None and main.action is SyncAction.CONFLICT
        if unit.journals or unit.stored_journals or had_journals or is_conflict:
            main = await self._decide(unit)
        if main is None or main.action is SyncAction.NONE:
            return []
        if main.action is SyncAction.STORE and main.pair.entry is None and unit.journals:
            self._run.needs_repeat = True  # it may be taken for a renamed file, which lacks the rows in its journal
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

    async def _decide(self, unit: _Unit) -> Step | None:
        """Compare the unit three ways by its whole content."""
        run, base, entry, found = self._run, unit.bases.get(""), unit.stored.get(""), unit.found
        if entry is not None and not unit.stored_journals:
            entry = unit.stored[""] = _with_hash(entry, await stored_hash(run.client, entry))
        pair, stored_changed = Pair(unit.key, found, entry), _is_changed_in_cluster(unit)
        if found is not None:
            has_commits = base is not None and sqlite.WAL in unit.journals and found.facts.st_mtime_ns != base.mtime_ns
            may_upload = run.options.policy.direction is not Direction.DOWN and not stored_changed
            if has_commits and may_upload and not unit.stored_journals:
                return Step(pair, SyncAction.STORE, base)  # a snapshot after each commit would only confirm this
            if unit.journals:
                unit.content = await asyncio.to_thread(snapshot_hash, unit.path)
            else:
                unit.content = recorded_hash(pair, base) or await local_hash(found)
            unit.is_edited = base is None or (unit.content != base.hash and not await _are_files_unchanged(unit))
        if unit.stored_journals and not (unit.is_edited or stored_changed):
            for suffix, row in unit.bases.items() if run.marks_shared else ():
                run.mark_entry(unit.key + suffix, row)
            return None
        same = entry is not None and not unit.stored_journals and unit.content == entry.hash
        action = decide(pair, run.options.policy, base, Contents(same, unit.is_edited, stored_changed))
        # Attributes alone wait until the journal is gone.
        return Step(pair, SyncAction.AGREE if same and unit.journals else action, base)

    async def prepare(self, steps: list[Step]) -> list[Step]:
        """Prepare the databases for their steps, and return the steps that remain. An open database is reported."""
        if not self._units:
            return steps
        remaining, blocked = [], {key for key, unit in self._units.items() if unit.foreign_journals}
        for key in sorted(blocked):
            with self._run.per_file_errors(self._units[key].path):
                await self._set_foreign_journals_aside(self._units[key])
                blocked.remove(key)
        for step in (step for step in steps if step.pair.key not in blocked):
            unit = self._units.get(step.pair.key)
            if unit is None:
                remaining.append(step)
                continue
            with self._run.per_file_errors(unit.path):
                remaining += await self._prepare(unit, step)
        return remaining

    async def _require_closed(self, unit: _Unit) -> None:
        try:
            await asyncio.to_thread(sqlite.require_closed, unit.path)
        except FileUnusable:
            self.open_keys.append(unit.key)
            raise

    async def _set_foreign_journals_aside(self, unit: _Unit) -> None:
        run, journal = self._run, sqlite.side_file(unit.path, unit.foreign_journals[0])
        text = f"this database was replaced, and {journal.name} belongs to the previous file"
        # A program that still has the previous file open shows only by its journal.
        if program := await asyncio.to_thread(lambda: sqlite.program_using(unit.path) or sqlite.program_using(journal)):
            self.open_keys.append(unit.key)
            raise FileUnusable(str(unit.path), f"{text}. It is not synced until you close {program}")
        if run.options.policy.direction is Direction.UP:
            raise FileUnusable(str(unit.path), f"{text}. Delete that journal before you open the database")
        if not run.dry_run:
            renamed = await asyncio.to_thread(set_journals_aside, unit.path, unit.foreign_journals)
            text += f". That journal was renamed to {renamed[0].name}, which is not synced and can be deleted"
        run.watcher.noted(str(unit.path), f"{unit.path}: {text}")

    async def _prepare(self, unit: _Unit, step: Step) -> list[Step]:
        run, (_, found, entry) = self._run, step.pair
        if step.action is SyncAction.STORE and not run.dry_run:
            if entry is not None and unit.stored_journals:
                step = await self._merge_stored_journals(unit, step, entry)
            await self._remove_stored_side_files(unit)
        if step.action not in _CHANGES_DISK:
            return [step]
        has_content = found and entry and step.base and step.base.has_content_of(entry)
        if has_content and run.is_two_way and not unit.journals and not unit.stored_journals:
            return [step]  # only the attributes change
        if found is not None:
            await self._require_closed(unit)
        if run.dry_run:
            return [step._replace(action=SyncAction.RETRIEVE) if not unit.is_edited and entry else step]
        if found is not None and unit.journals and not unit.content:  # `revert_guard` has replaced a planned upload
            unit.content = await asyncio.to_thread(snapshot_hash, unit.path)
        if found is not None:
            await asyncio.to_thread(apply_journals, unit.path, unit.content)
        else:  # the journals of a deleted database would damage the one that arrives
            for path in await asyncio.to_thread(set_journals_aside, unit.path, unit.journals):
                run.watcher.noted(str(path), f"{path}: this journal of a deleted database is orphaned, and not synced")
        run.obsolete_keys += [unit.key + suffix for suffix in unit.bases if suffix and suffix not in unit.stored]
        if found is not None and unit.content:
            step = step._replace(pair=(await asyncio.to_thread(restat, step.pair))[0])
            if step.base is not None and not unit.is_edited:  # the file may look different, but has the same rows
                step = step._replace(base=step.base._replace(size=step.size, ctime_ns=UNKNOWN_NS, hash=unit.content))
        if entry is not None and unit.stored_journals:
            return await self._download_with_journals(unit, step, entry)
        return [step]

    async def _merge_stored_journals(self, unit: _Unit, step: Step, entry: KeyEntry) -> Step:
        """Store the stored database again with the rows of its stored journals, and return the step that replaces it.

        The journals can then be removed without a loss, even if the upload of the local file waits or fails.
        """
        run = self._run
        with private_path() as copy:
            await self._retrieve_combined(unit, entry, copy)
            with disk.confined_to():
                mode = (entry.mode or stat.S_IFREG | stat.S_IWUSR) | stat.S_IRUSR
                await asyncio.to_thread(set_metadata, copy, mode=mode, mtime_ns=entry.mtime_ns)
                new = await run.client.store_path(copy, entry.key, expects=entry.version)
        entry = msgspec.structs.replace(entry, version=new.version, size=new.size, hash=new.hash)
        if (base := step.base) is not None:
            base = base._replace(version=new.version, size=new.size, ctime_ns=UNKNOWN_NS).with_stored(entry)
            await asyncio.to_thread(run.sync_base.write, {unit.key: base})
        return Step(step.pair._replace(entry=entry), step.action, base)

    async def _retrieve_combined(self, unit: _Unit, entry: KeyEntry, copy: Path) -> None:
        """Download a stored database to the private path `copy`, and apply its stored journals."""
        for suffix, one in {"": entry, **unit.stored_journals}.items():
            target = sqlite.side_file(copy, suffix)
            await self._run.client.retrieve_path(one.key, target, version=one.version, mode=stat.S_IFREG | 0o600)
        await asyncio.to_thread(recover, copy, str(unit.path))

    async def _remove_stored_side_files(self, unit: _Unit) -> None:
        """Remove the stored side files before an upload, because an old journal would damage the new version."""
        run = self._run
        for suffix in sqlite.SIDE_FILES:
            if (entry := unit.stored.get(suffix)) is not None:
                await Remover(run.client).remove(entry.key, entry.version)
            run.obsolete_keys += [unit.key + suffix] * (suffix in unit.bases)

    async def _download_with_journals(self, unit: _Unit, step: Step, entry: KeyEntry) -> list[Step]:
        """Download a stored database with its journals into one file. Return the step for a conflict copy, if any."""
        run, found, steps = self._run, step.pair.found, list[Step]()
        with private_path() as copy:
            await self._retrieve_combined(unit, entry, copy)
            content = await asyncio.to_thread(hash_copy, copy)
            if content != unit.content:
                if found is not None and (unit.is_edited or await local_hash(found) != unit.content):
                    other = await make_conflict_copy(run, step.pair, found)
                    steps, found = [other] if other is not None and run.is_two_way else [], None
                folders = DirectoryMaker(run.folder, {}, SupportedNames(), replace=False)
                path = await asyncio.to_thread(folders.make, unit.path.parent) / unit.path.name
                place = Place(path, IfExists.REPLACE, found.facts) if found else Place(path, IfExists.FAIL)
                name = await asyncio.to_thread(FinalName.choose, path, place)
                await asyncio.to_thread(install, copy, path, entry.mode, entry.mtime_ns, name.put)
                run.report("retrieve", unit.key, path, entry.size)
        row = SyncBaseEntry.of(unit.key, _combined_version(entry), await asyncio.to_thread(disk.lstat, unit.path))
        run.mark_entry(unit.key, row.with_stored(_with_hash(entry, content)).without_ctime())
        for suffix, one in unit.stored_journals.items():
            run.mark_entry(unit.key + suffix, SyncBaseEntry(one.version, one.size, one.mtime_ns, UNKNOWN_NS, one.mode))
        return steps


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


def _combined_version(entry: KeyEntry) -> int:
    """Return the version number that the sync base records for the stored file `entry` combined with its journals.

    It ranks just before `entry`, so that the file is downloaded again if the journals are removed.
    """
    return entry.version - 1


def _is_changed_in_cluster(unit: _Unit) -> bool:
    """Return whether the stored database or its stored journals differ from those of the last sync."""
    base, entry, journals = unit.bases.get(""), unit.stored.get(""), unit.stored_journals
    if base is None or entry is None:
        return True
    before = {suffix: row.version for suffix, row in unit.bases.items() if suffix in sqlite.JOURNALS and row.size}
    if before != {suffix: one.version for suffix, one in journals.items()}:
        return True
    return not base.has_content_of(entry) and not (journals and base.version == _combined_version(entry))


async def _are_files_unchanged(unit: _Unit) -> bool:
    """Return whether a database and its journals were transferred as separate files, and have not changed since."""
    for suffix in ("", *unit.journals):
        key, path, row = unit.key + suffix, sqlite.side_file(unit.path, suffix), unit.bases.get(suffix)
        pair = Pair(key, Found(str(path), key, await asyncio.to_thread(disk.lstat, path)), None)
        if not await is_unchanged(pair, row):
            return False
    return True
