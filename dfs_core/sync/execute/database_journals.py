"""Turn each SQLite database into one ordinary file before its step is carried out (see `plan.database_units`)."""

from __future__ import annotations

import asyncio
import stat

import msgspec

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.file_metadata import set_metadata
from dfs_core.client.local_files.safe_renames import FinalName
from dfs_core.client.local_files.substitute_names import SupportedNames
from dfs_core.client.operations.conditional_removal import remove_if_current
from dfs_core.client.units.sqlite.journals import apply_journals, install, set_journals_aside
from dfs_core.client.units.sqlite.snapshot import hash_copy, private_path, snapshot_hash
from dfs_core.client.units.sqlite.stored_journals import retrieve_combined
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.batch_listing_and_hashing import local_hash
from dfs_core.sync.change_detection import UNKNOWN_NS
from dfs_core.sync.directory_maker import DirectoryMaker
from dfs_core.sync.execute.conflict_copies import make_conflict_copy
from dfs_core.sync.execute.execution import Execution, report_holds
from dfs_core.sync.observe.databases import Database, combined_version, replaced_text, require_unused_journal
from dfs_core.sync.plan.database_units import changes_content_on_disk
from dfs_core.sync.plan.safe_replace import restat, with_precondition
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry


async def prepare_databases(run: Execution, steps: list[Step]) -> list[Step]:
    """Deal with the journals of the databases among `steps`, and return the steps that remain."""
    remaining = []
    for step in steps:
        if step.action is SyncAction.RENAME_FILE and step.source is not None and step.source.step.database:
            with run.report.per_file_errors(step.source.step.database.path):
                await _prepare(run, step.source.step.database, step.source.step)
        unit = step.database
        if unit is None or step.is_held_for(HoldReason.IN_USE, HoldReason.ERROR):
            remaining.append(step)
            continue
        with run.report.per_file_errors(unit.path):
            if unit.foreign_journals:
                await _set_foreign_journals_aside(run, unit)
            for suffix, row in unit.bases.items() if unit.is_settled and run.seen.options.policy.shared_only else ():
                run.recorder.entry(unit.key + suffix, row)
            remaining += await _prepare(run, unit, step)
    return remaining


async def _set_foreign_journals_aside(run: Execution, unit: Database) -> None:
    await asyncio.to_thread(require_unused_journal, unit)
    renamed = await asyncio.to_thread(set_journals_aside, unit.path, unit.foreign_journals)
    text = f"That journal was renamed to {renamed[0].name}, which is not synced and can be deleted"
    run.report.noted(str(unit.path), f"{unit.path}: {replaced_text(unit)}. {text}")


async def _prepare(run: Execution, unit: Database, step: Step) -> list[Step]:
    _, found, entry = step.pair
    if step.action in (SyncAction.STORE, SyncAction.RENAME_KEY):
        if entry is not None and unit.stored_journals:
            step = await _merge_stored_journals(run, unit, step, entry)
        await _remove_stored_side_files(run, unit)
    if not changes_content_on_disk(run.seen, step, unit):
        is_unplanned = step.action is SyncAction.RETRIEVE and step.expects is None
        return [await with_precondition(run.seen, step) if is_unplanned else step]
    if found is not None:
        await asyncio.to_thread(sqlite.require_closed, unit.path)
    is_planned = unit.is_plain  # otherwise the precondition depends on the file that the journals produce
    if found is not None and unit.journals and not unit.content:  # the user has undone a planned upload
        unit.content = await asyncio.to_thread(snapshot_hash, unit.path)
    if found is not None:
        await asyncio.to_thread(apply_journals, unit.path, unit.content)
    else:  # the journals of a deleted database would damage the one that arrives
        for path in await asyncio.to_thread(set_journals_aside, unit.path, unit.journals):
            run.report.noted(str(path), f"{path}: this journal of a deleted database is orphaned, and not synced")
    run.recorder.forget(*(unit.key + suffix for suffix in unit.bases if suffix and suffix not in unit.stored))
    if found is not None and unit.content:
        step = step._replace(pair=(await asyncio.to_thread(restat, step.pair))[0])
        if step.base is not None and not unit.is_edited:  # the file may look different, but has the same rows
            step = step._replace(base=step.base._replace(size=step.size, ctime_ns=UNKNOWN_NS, hash=unit.content))
    if entry is not None and unit.stored_journals:
        return await _download_with_journals(run, unit, step, entry)
    step = step if is_planned else await with_precondition(run.seen, step)
    report_holds(run.report, [step])
    return [step]


async def _merge_stored_journals(run: Execution, unit: Database, step: Step, entry: KeyEntry) -> Step:
    """Store the stored database again with the rows of its stored journals, and return the step that replaces it.

    The journals can then be removed without a loss, even if the upload of the local file waits or fails.
    """
    with private_path() as copy:
        await retrieve_combined(run.client, entry, unit.stored_journals, copy, str(unit.path))
        with disk.unconfined():
            mode = (entry.mode or stat.S_IFREG | stat.S_IWUSR) | stat.S_IRUSR
            await asyncio.to_thread(set_metadata, copy, mode=mode, mtime_ns=entry.mtime_ns)
            new = await run.client.store_path(copy, entry.key, expects=entry.version)
    entry = msgspec.structs.replace(entry, version=new.version, size=new.size, hash=new.hash)
    if (base := step.base) is not None:
        base = base._replace(version=new.version, size=new.size, ctime_ns=UNKNOWN_NS).with_stored(entry)
        await asyncio.to_thread(run.recorder.write_now, {unit.key: base})
    return step._replace(pair=step.pair._replace(entry=entry), base=base)


async def _remove_stored_side_files(run: Execution, unit: Database) -> None:
    """Remove the stored side files before an upload, because an old journal would damage the new version."""
    for suffix in sqlite.SIDE_FILES:
        if (entry := unit.stored.get(suffix)) is not None:
            await remove_if_current(run.client, entry.key, entry.version)
        if suffix in unit.bases:
            run.recorder.forget(unit.key + suffix)


async def _download_with_journals(run: Execution, unit: Database, step: Step, entry: KeyEntry) -> list[Step]:
    """Download a stored database with its journals into one file. Return the step for a conflict copy, if any."""
    found, steps = step.pair.found, list[Step]()
    with private_path() as copy:
        await retrieve_combined(run.client, entry, unit.stored_journals, copy, str(unit.path))
        content = await asyncio.to_thread(hash_copy, copy)
        if content != unit.content:
            must_be_kept = unit.is_edited or step.is_given_up
            if found is not None and (must_be_kept or await local_hash(found) != unit.content):
                other = await make_conflict_copy(run, step.pair, found)
                steps, found = [other] if other is not None and run.seen.is_two_way else [], None
            folders = DirectoryMaker(run.seen.folder, {}, SupportedNames(), replace=False)
            path = await asyncio.to_thread(folders.make, unit.path.parent) / unit.path.name
            place = Place(path, IfExists.REPLACE, found.facts) if found else Place(path, IfExists.FAIL)
            name = await asyncio.to_thread(FinalName.choose, path, place)
            await asyncio.to_thread(install, copy, path, entry.mode, entry.mtime_ns, name.put)
            run.report.done("retrieve", unit.key, path, entry.size)
    row = SyncBaseEntry.of(unit.key, combined_version(entry), await asyncio.to_thread(disk.lstat, unit.path))
    run.recorder.entry(unit.key, row.with_stored(msgspec.structs.replace(entry, hash=content)).without_ctime())
    for suffix, one in unit.stored_journals.items():
        run.recorder.entry(unit.key + suffix, SyncBaseEntry(one.version, one.size, one.mtime_ns, UNKNOWN_NS, one.mode))
    return steps
