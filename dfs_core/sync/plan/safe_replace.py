"""Make sure that `sync` loses no content when it overwrites or deletes a local file.

The cluster keeps replaced and removed versions in its history, but a local disk does not. A local file is therefore
overwritten or deleted only if it still has the content of the last sync, or else a content that is in the history of
its key. Otherwise, a file that was to be deleted stays where it is, and a file that was to be overwritten is first
renamed to a "conflict copy" (see `execute.conflict_copies`). For git's own files, `repository_units` decides instead.

A file whose synced version the cluster has lost counts as one whose content is not in the history. That also holds
if the version was *given up* (deleted as lost). Only a *note* (`api.version_notes`) tells that from a removal.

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
from dfs_core.client.local_files.found_files import Found, has_mtime
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.symlink_following import stat_followed
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import DfsError, FileUnusable
from dfs_core.sync.batch_listing_and_hashing import local_hash
from dfs_core.sync.change_detection import KnownFile, attributes_match
from dfs_core.sync.content_comparison import recorded_hash
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction
from dfs_core.sync.plan.transfer_modes import with_download_mode, with_upload_mode
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.sync_reports import per_file_errors

if TYPE_CHECKING:
    import os


_LOCAL_CHANGES = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)


async def with_preconditions(seen: Observation, steps: list[Step]) -> list[Step]:
    """Apply `with_precondition` to the steps that change a local file, unless a journal must be applied first."""
    drafts = {
        step.pair.key: step for step in steps if step.action in _LOCAL_CHANGES and step.pair.found and not step.expects
    }
    if not drafts:
        return steps
    checked = await _checked_steps(seen, drafts.values())
    # The cluster notes a given-up version before it deletes it. The check above has read the histories, so the notes,
    # which are read after them, miss no version.
    endangered = {key: step.base for key, step in checked.items() if step.base and _may_destroy_synced_file(step)}
    try:
        given_up_keys = await seen.cluster.given_up_keys(endangered)
    except PER_FILE_ERRORS as error:
        checked |= {key: _held_without_notes(checked[key], error) for key in endangered}
    else:
        given_up = [drafts[key]._replace(is_given_up=True, is_obsolete=False) for key in given_up_keys]
        checked |= await _checked_steps(seen, given_up)
    return [checked.get(step.pair.key, step) for step in steps]


async def _checked_steps(seen: Observation, steps: Iterable[Step]) -> dict[str, Step]:
    checked: dict[str, Step] = {}

    async def check(step: Step) -> None:
        if _waits_for_journal(step):
            checked[step.pair.key] = step
        else:
            checked[step.pair.key] = await with_precondition(seen, step)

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

    def held_if_open(step: Step) -> Step:
        local_file = step.pair.found
        if local_file is None or not is_endangered(step):
            return step
        problems: list[Problem] = []
        with per_file_errors(local_file.path, problems.append):
            require_no_writer(Path(local_file.path))
        return step.held(HoldReason.IN_USE, problems[0]) if problems else step

    if not any(map(is_endangered, steps)):
        return steps
    return await asyncio.to_thread(lambda: [held_if_open(step) for step in steps])


async def with_precondition(seen: Observation, step: Step) -> Step:
    """Examine the local file of a RETRIEVE, CONFLICT or DELETE, and return the step that loses nothing."""
    local_file = step.pair.found
    if local_file is None:
        return step
    if step.is_folder:
        return with_download_mode(seen, step) if step.action is SyncAction.RETRIEVE else step
    problems: list[Problem] = []
    with per_file_errors(local_file.path, problems.append):
        if step.action is SyncAction.DELETE:
            return await _deletion(seen, step)
        return await _overwrite(seen, step)
    return step.held(HoldReason.ERROR, problems[0])


async def _overwrite(seen: Observation, step: Step) -> Step:
    """Return a TOUCH if the file has the stored content, a RETRIEVE if it may be replaced, and else a CONFLICT."""
    fresh_pair, file_stat = await asyncio.to_thread(restat, step.pair)
    _, local_file, entry = fresh_pair
    assert local_file is not None and entry is not None
    download = with_download_mode(seen, step._replace(action=SyncAction.RETRIEVE, expects=file_stat))
    content = recorded_hash(fresh_pair, step.base)  # the hash of the local file, or "" while that is not known
    is_same_type = stat.S_ISLNK(local_file.facts.st_mode) == stat.S_ISLNK(entry.mode)
    if is_same_type and local_file.facts.st_size == entry.size:
        content = content or await local_hash(local_file)
        entry = msgspec.structs.replace(entry, hash=await seen.cluster.hash_of(entry))
        if content == entry.hash:
            wanted = msgspec.structs.replace(entry, mode=download.modes.disk or entry.mode)
            has_hard_links = file_stat.st_nlink > 1 and stat.S_ISREG(file_stat.st_mode)
            if has_hard_links and not attributes_match(local_file, wanted):
                return download  # a TOUCH would give the attributes to the file's other names too
            return download._replace(pair=fresh_pair._replace(entry=entry), action=SyncAction.TOUCH)
    if step.is_obsolete:  # `repository_units` has decided that the file may go
        return await _unless_changed(download)
    is_stored_unchanged = step.base is not None and step.base.has_content_of(entry)
    if is_stored_unchanged:
        if seen.is_two_way and await asyncio.to_thread(_has_changed, step.pair):
            return step.held(HoldReason.OUTDATED)  # an edit since the comparison conflicts with nothing
        if file_stat.st_size == 0:  # it was emptied, and gets its content back
            return download
    fresh_step = step._replace(pair=fresh_pair)
    if await _may_overwrite(seen, fresh_step, content):
        return download
    return fresh_step._replace(action=SyncAction.CONFLICT, expects=None)


async def _may_overwrite(seen: Observation, step: Step, content: str) -> bool:
    """Return whether the local file is dispensable. In a conflict, only versions after the last synced one count."""
    if step.action is not SyncAction.CONFLICT:
        return await is_dispensable(seen, step, content)
    last_synced = await _last_synced_version(seen, step)
    if last_synced is None:
        return await is_dispensable(seen, step, content)
    if last_synced <= 0:  # the sync base has no valid version, as after a recovery, so none is known to be later
        return False
    return await is_dispensable(seen, step, content, last_synced)


async def _deletion(seen: Observation, step: Step) -> Step:
    """Return the DELETE if the file may be deleted. A two-way sync uploads a file with local changes instead."""
    fresh_pair, file_stat = await asyncio.to_thread(restat, step.pair)
    deletion = step._replace(expects=file_stat)
    if step.is_obsolete:
        return await _unless_changed(deletion)
    base = step.base
    fresh_step = step._replace(pair=fresh_pair)
    unchanged = await is_unchanged(fresh_pair, base)
    may_upload = seen.is_two_way and not unchanged
    # An entry of an early release has no hash, so it cannot show that the file was edited.
    uploads_edit = may_upload and base is not None and base.is_complete
    content = base.hash if unchanged and base is not None else ""
    if not uploads_edit and await is_dispensable(seen, fresh_step, content):
        return deletion
    assert fresh_pair.found is not None
    if base is None and await _resembles_hidden_version(seen, fresh_pair.key, fresh_pair.found):
        text = "was not deleted: the stored file that it resembles cannot be read. Store it, or delete it yourself"
        raise FileUnusable(fresh_pair.found.path, text)
    if may_upload:
        return with_upload_mode(seen, fresh_step._replace(action=SyncAction.STORE, expects=None))
    text = "was not deleted: its content is not in the cluster. Store it, or delete it yourself"
    raise FileUnusable(fresh_pair.found.path, text)


def may_be_hidden_version(local_file: Found, entry: KeyEntry) -> bool:
    """Return whether the file resembles a version without a hash, such as one that has left an operator's folders.

    That is a reason to ask before the file is uploaded, but no proof that it may be deleted.
    """
    return not entry.hash and entry.size == local_file.facts.st_size and has_mtime(local_file, entry)


async def _resembles_hidden_version(seen: Observation, key: str, local_file: Found) -> bool:
    versions = await seen.cluster.versions_of_size(key, local_file.facts.st_size)
    return any(may_be_hidden_version(local_file, entry) for entry in versions)


async def _unless_changed(step: Step) -> Step:
    if await asyncio.to_thread(_has_changed, step.pair):
        return step.held(HoldReason.OUTDATED)
    return step


async def _last_synced_version(seen: Observation, step: Step) -> int | None:
    """Return the last version or removal of the step's key that this machine has synced, or None if there is none.

    A local file with a later content was downloaded, and the record of that was lost. An earlier content is a change by
    the user, who may have moved the only copy of a file back to its old name.
    """
    if step.base is not None:
        return step.base.version
    if not seen.checkpoint.number:
        return None
    versions = await seen.cluster.history(step.pair.key, seen.checkpoint.number + 1)
    return next((entry.version for entry in versions if entry.removed), None)


def restat(pair: Pair) -> tuple[Pair, os.stat_result]:
    """Stat the local file again, since it may have changed after the comparison. Does blocking I/O.

    Returns the updated pair and the `lstat` result of the path; the two differ if the path is a symlink that is
    followed. Raises OSError if the file is gone or inaccessible.
    """
    compared = pair.found
    assert compared is not None
    path = Path(compared.path)
    file_stat = disk.lstat(path)
    is_followed_link = stat.S_ISLNK(file_stat.st_mode) and not stat.S_ISLNK(compared.facts.st_mode)
    facts = stat_followed(path) if is_followed_link else file_stat
    return pair._replace(found=compared._replace(facts=facts)), file_stat


def _has_changed(pair: Pair) -> bool:
    """Return whether the local file has changed since the comparison. Does blocking I/O."""
    fresh_pair, _ = restat(pair)
    assert pair.found is not None and fresh_pair.found is not None
    before = KnownFile.of(pair.key, 0, pair.found.facts)
    now = KnownFile.of(pair.key, 0, fresh_pair.found.facts)
    return not before.certainly_unchanged(now)


async def is_unchanged(pair: Pair, base: SyncBaseEntry | None, content: str = "") -> bool:
    """Return whether the local file has the content of the last sync. `content` is its hash, if that is known."""
    key, local_file, _ = pair
    if local_file is None or base is None or local_file.facts.st_size != base.size:
        return False
    if content:
        return content == base.hash
    if base.certainly_unchanged(SyncBaseEntry.of(key, 0, local_file.facts)):
        return True
    if not base.hash:
        return False
    return await local_hash(local_file) == base.hash


async def is_dispensable(seen: Observation, step: Step, content: str = "", after: int = 0) -> bool:
    """Return whether the step's local file may be replaced or deleted.

    That is so if a user has replaced or removed its content in the cluster, whether or not the history still has it.
    It is also so if the content can be retrieved as a version of its key with a number above `after`. `content` is the
    file's hash, if the caller has already computed it.
    """
    key, local_file, _ = step.pair
    base = step.base
    assert local_file is not None
    unchanged = await is_unchanged(step.pair, base, content)
    is_superseded = unchanged and _is_synced_version_superseded(seen, step)
    if is_superseded and not await seen.cluster.has_unreadable_content():
        return True
    same_size = await seen.cluster.versions_of_size(key, local_file.facts.st_size, after)
    if not same_size:
        return is_superseded
    if unchanged and base is not None:
        same_content = [entry for entry in same_size if base.has_content_of(entry)]
    else:
        content = content or await local_hash(local_file)
        same_content = [entry for entry in same_size if entry.hash == content]
    if not same_content and is_superseded and base is not None:
        # A limit to folders hides the hashes of a file that has left them, so any later version may be this content.
        hidden = (entry for entry in same_size if not entry.hash and entry.version > base.version)
        return all([await seen.cluster.is_readable(entry) for entry in hidden])
    if not same_content:
        return False
    for entry in same_content:
        if await seen.cluster.is_readable(entry):
            return True
    return False  # the history lists the content, but no node can read it, so this file may be the last copy


def _is_synced_version_superseded(seen: Observation, step: Step) -> bool:
    """Return whether a user has replaced or removed the synced version, as opposed to the cluster having lost it."""
    base = step.base
    if base is None or base.version <= 0 or step.is_given_up:
        return False
    if not seen.checkpoint.is_verified:  # a node that keeps no checkpoints cannot rule out a loss
        return False
    entry = step.pair.entry
    has_key_gone_back = entry is not None and entry.version < base.version
    return not has_key_gone_back
