"""Make sure that `sync` loses no content when it overwrites or deletes a local file.

The cluster keeps replaced and removed versions in its history, but a local disk does not. A local file is therefore
overwritten or deleted only if it still has the content of the last sync, or else a content that is in the history of
its key. Otherwise, a file that was to be deleted stays where it is, and a file that was to be overwritten is first
renamed to a "conflict copy" (see `execute.conflict_copies`). For git's own files, `repository_units` decides instead.
A file whose synced version was lost, or lost and then given up, counts as one whose content is not in the history.

The decision holds only for the file as it is now, so its `lstat` result becomes the precondition of the step.
"""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.folders.batch_listing_and_hashing import local_hash
from dfs_core.client.folders.change_detection import KnownFile, attributes_match
from dfs_core.client.folders.content_comparison import recorded_hash
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.steps import HoldReason, Step, SyncAction
from dfs_core.client.folders.plan.transfer_modes import with_download_mode, with_upload_mode
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.folders.sync_reports import per_file_errors
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.symlink_following import stat_followed
from dfs_core.client.tree import Problem
from dfs_core.errors import DfsError, FileUnusable

if TYPE_CHECKING:
    import os


_LOCAL_CHANGES = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)


async def with_preconditions(seen: Observation, steps: list[Step]) -> list[Step]:
    """Apply `with_precondition` to the steps that change a local file, unless a journal must be applied first."""
    drafts = {one.pair.key: one for one in steps if one.action in _LOCAL_CHANGES and one.pair.found and not one.expects}
    if not drafts:
        return steps
    checked = await _checked_steps(seen, drafts.values())
    # Versions are noted before they are deleted. Notes that are read after the histories therefore miss none.
    synced = {key: step.base for key, step in checked.items() if step.base and _may_destroy_synced_file(step)}
    try:
        given_up_keys = await seen.cluster.given_up_keys(synced)
    except PER_FILE_ERRORS as error:
        checked |= {key: _held_without_notes(checked[key], error) for key in synced}
    else:
        marked = [drafts[key]._replace(is_given_up=True, is_obsolete=False) for key in given_up_keys]
        checked |= await _checked_steps(seen, marked)
    return [checked.get(step.pair.key, step) for step in steps]


async def _checked_steps(seen: Observation, steps: Iterable[Step]) -> dict[str, Step]:
    checked: dict[str, Step] = {}

    async def check(step: Step) -> None:
        checked[step.pair.key] = step if _waits_for_journal(step) else await with_precondition(seen, step)

    await run_concurrently(as_async(steps), check)
    return checked


def _waits_for_journal(step: Step) -> bool:
    return step.database is not None and not step.database.is_plain


def _may_destroy_synced_file(step: Step) -> bool:
    if step.is_folder or step.base is None or step.base.version <= 0:
        return False
    return step.action in (SyncAction.RETRIEVE, SyncAction.DELETE) or _waits_for_journal(step)


def _held_without_notes(step: Step, error: DfsError) -> Step:
    assert step.pair.found is not None
    path = step.pair.found.path
    text = f"was left as it is, because the notes of given-up files cannot be read: {error}"
    return step.held(HoldReason.ERROR, Problem(path, FileUnusable(path, text)))


async def hold_open_files(steps: list[Step]) -> list[Step]:
    """Hold the steps that would replace, delete or set aside a file to which a program is still writing."""

    def is_endangered(step: Step) -> bool:
        return step.expects is not None and step.action in _LOCAL_CHANGES

    def checked(step: Step) -> Step:
        found, problems = step.pair.found, list[Problem]()
        if found is not None and is_endangered(step):
            with per_file_errors(found.path, problems.append):
                require_no_writer(Path(found.path))
        return step.held(HoldReason.IN_USE, problems[0]) if problems else step

    return await asyncio.to_thread(list, map(checked, steps)) if any(map(is_endangered, steps)) else steps


async def with_precondition(seen: Observation, step: Step) -> Step:
    """Examine the local file of a RETRIEVE, CONFLICT or DELETE, and return the step that loses nothing."""
    found, problems = step.pair.found, list[Problem]()
    if found is None:
        return step
    if step.is_folder:
        return with_download_mode(seen, step) if step.action is SyncAction.RETRIEVE else step
    with per_file_errors(found.path, problems.append):
        return await (_deletion if step.action is SyncAction.DELETE else _overwrite)(seen, step)
    return step.held(HoldReason.ERROR, problems[0])


async def _overwrite(seen: Observation, step: Step) -> Step:
    """Return a TOUCH if the file has the stored content, a RETRIEVE if it may be replaced, and else a CONFLICT."""
    pair, file_stat = await asyncio.to_thread(restat, step.pair)
    found, entry, base = pair.found, pair.entry, step.base
    assert found is not None and entry is not None
    download = with_download_mode(seen, step._replace(action=SyncAction.RETRIEVE, expects=file_stat))
    content = recorded_hash(pair, base)
    if found.facts.st_size == entry.size and stat.S_ISLNK(found.facts.st_mode) == stat.S_ISLNK(entry.mode):
        content = content or await local_hash(found)
        entry = msgspec.structs.replace(entry, hash=await seen.cluster.hash_of(entry))
        if content == entry.hash:
            wanted = msgspec.structs.replace(entry, mode=download.modes.disk or entry.mode)
            has_other_names = file_stat.st_nlink > 1 and stat.S_ISREG(file_stat.st_mode)
            if has_other_names and not attributes_match(found, wanted):  # its hard links would get the attributes too
                return download
            return download._replace(pair=pair._replace(entry=entry), action=SyncAction.TOUCH)
    if step.is_obsolete:
        return await _unless_changed(download)
    is_stored_unchanged = base is not None and base.has_content_of(entry)
    if is_stored_unchanged and seen.is_two_way and await asyncio.to_thread(_has_changed, step.pair):
        return step.held(HoldReason.OUTDATED)  # an edit since the comparison conflicts with nothing
    if is_stored_unchanged and not file_stat.st_size:  # it was emptied, and gets its content back
        return download
    after = await _last_synced_version(seen, step) if step.action is SyncAction.CONFLICT else None
    if (after is None or after > 0) and await is_dispensable(seen, step._replace(pair=pair), content, after or 0):
        return download
    return step._replace(pair=pair, action=SyncAction.CONFLICT, expects=None)


async def _deletion(seen: Observation, step: Step) -> Step:
    """Return the DELETE if the file may be deleted. A two-way sync uploads a file with local changes instead."""
    (pair, file_stat), base = await asyncio.to_thread(restat, step.pair), step.base
    if step.is_obsolete:
        return await _unless_changed(step._replace(expects=file_stat))
    unchanged = await is_unchanged(pair, base)
    is_edited = seen.is_two_way and not unchanged and base is not None and base.is_complete
    if not is_edited and await is_dispensable(seen, step._replace(pair=pair), base.hash if unchanged and base else ""):
        return step._replace(expects=file_stat)
    if seen.is_two_way and not unchanged:
        return with_upload_mode(seen, step._replace(pair=pair, action=SyncAction.STORE, expects=None))
    assert pair.found is not None
    text = "was not deleted: its content is not in the cluster. Store it, or delete it yourself"
    raise FileUnusable(pair.found.path, text)


async def _unless_changed(step: Step) -> Step:
    return step.held(HoldReason.OUTDATED) if await asyncio.to_thread(_has_changed, step.pair) else step


async def _last_synced_version(seen: Observation, step: Step) -> int | None:
    """Return the last version or removal of the step's key that this machine has synced, or None if there is none.

    A local file with a later content was downloaded, and the record of that was lost. An earlier content is a change by
    the user, who may have moved the only copy of a file back to its old name.
    """
    if step.base is not None:
        return step.base.version
    versions = await seen.cluster.history(step.pair.key, seen.checkpoint.number + 1) if seen.checkpoint.number else []
    return next((entry.version for entry in versions if entry.removed), None)


def restat(pair: Pair) -> tuple[Pair, os.stat_result]:
    """Stat the local file again, since it may have changed after the comparison. Does blocking I/O.

    Returns the updated pair and the `lstat` result of the path; the two differ if the path is a symlink that is
    followed. Raises OSError if the file is gone or inaccessible.
    """
    found = pair.found
    assert found is not None
    path = Path(found.path)
    file_stat = disk.lstat(path)
    followed = stat.S_ISLNK(file_stat.st_mode) and not stat.S_ISLNK(found.facts.st_mode)
    return pair._replace(found=found._replace(facts=stat_followed(path) if followed else file_stat)), file_stat


def _has_changed(pair: Pair) -> bool:
    """Return whether the local file has changed since the comparison. Does blocking I/O."""
    before, now = pair.found, restat(pair)[0].found
    assert before is not None and now is not None
    return not KnownFile.of(pair.key, 0, before.facts).certainly_unchanged(KnownFile.of(pair.key, 0, now.facts))


async def is_unchanged(pair: Pair, base: SyncBaseEntry | None, content: str = "") -> bool:
    """Return whether the local file has the content of the last sync. `content` is its hash, if that is known."""
    key, found, _ = pair
    if found is None or base is None or found.facts.st_size != base.size:
        return False
    if not content and base.certainly_unchanged(SyncBaseEntry.of(key, 0, found.facts)):
        return True
    return bool(base.hash) and base.hash == (content or await local_hash(found))


async def is_dispensable(seen: Observation, step: Step, content: str = "", after: int = 0) -> bool:
    """Return whether the step's local file may be replaced or deleted.

    That is so if a user has replaced or removed its content in the cluster, whether or not the history still has it.
    It is also so if the content can be retrieved as a version of its key with a number above `after`. `content` is the
    file's hash, if the caller has already computed it.
    """
    pair, base = step.pair, step.base
    assert pair.found is not None
    unchanged = await is_unchanged(pair, base, content)
    # If the node keeps no checkpoints, or the key went back, the cluster may have lost the file instead.
    is_superseded = unchanged and base is not None and base.version > 0 and seen.checkpoint.is_verified
    is_superseded &= base is not None and (pair.entry is None or pair.entry.version >= base.version)
    is_superseded &= not step.is_given_up
    if is_superseded and not await seen.cluster.has_unreadable_content():
        return True
    same = await seen.cluster.versions_of_size(pair.key, pair.found.facts.st_size, after)
    if unchanged and base is not None:
        same = [entry for entry in same if base.has_content_of(entry)]
    elif same:
        content = content or await local_hash(pair.found)
        same = [entry for entry in same if entry.hash == content]
    for entry in same:
        if await seen.cluster.is_readable(entry):
            return True
    return is_superseded and not same
