"""Make sure that `sync` loses no content when it overwrites or deletes a local file.

The cluster keeps replaced and removed versions in its history, but a local disk does not. A local file is therefore
overwritten or deleted only if it still has the content of the last sync, or else a content that is in the history of
its key. Otherwise, a file that was to be deleted stays where it is, and a file that was to be overwritten is first
renamed to a "conflict copy" (see `conflict_name`).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import platform
import re
import stat
import time
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path

import msgspec

from dfs_core.client import confined_disk as disk
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import CONFLICT_MARK, folders_above, key_part
from dfs_core.client.folders.attribute_merge import with_mode, with_usual_mode
from dfs_core.client.folders.batch_listing_and_hashing import local_hash, stored_hash
from dfs_core.client.folders.change_detection import KnownFile, attributes_match
from dfs_core.client.folders.comparison_policy import SymlinkPolicy
from dfs_core.client.folders.content_comparison import recorded_hash
from dfs_core.client.folders.execute.leftover_files import move_leftover_aside
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.state_db import SyncBaseEntry
from dfs_core.client.folders.sync_pass_state import SyncRun
from dfs_core.client.local_writer import numbered, rename_no_replace, set_metadata, substitute_name, where_supported
from dfs_core.client.sqlite_files import require_replaceable
from dfs_core.client.symlink_following import set_link_mtime, stat_followed
from dfs_core.client.tree import Found, Problem, Walked, is_folder, stat_path
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, KeyNotFound
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

_NAME_BYTES_MAX = 255
_MACHINE_CHARACTERS_MAX = 32


async def prepare_overwrites(run: SyncRun, steps: list[Step]) -> list[Step]:
    """Check each local file that a download would overwrite, and rename it to a conflict copy if that would lose data.

    A file that already has the stored content only gets the stored attributes, unless it has hard links. Files that
    are safe to overwrite are recorded in `run.local_files`. Returns the updated steps.
    """
    replaced: dict[str, os.stat_result] = {}
    following: list[Step] = []

    async def decide(step: Step) -> None:
        assert step.pair.found is not None
        with run.per_file_errors(step.pair.found.path):
            pair, file_stat = await asyncio.to_thread(restat, step.pair)
            found, entry = pair.found, pair.entry
            assert found is not None and entry is not None
            content = recorded_hash(pair, step.base)
            if found.facts.st_size == entry.size and stat.S_ISLNK(found.facts.st_mode) == stat.S_ISLNK(entry.mode):
                content = content or await local_hash(found)
                entry = msgspec.structs.replace(entry, hash=await stored_hash(run.client, entry))
                if content == entry.hash:
                    run.plan_download_mode(step.pair, step.base)
                    if _would_change_other_names(run, found, file_stat, entry):
                        replaced[entry.key] = file_stat
                        following.append(step._replace(action=SyncAction.RETRIEVE))
                    else:
                        await _touch(run, pair, found, entry)
                    return
            is_stored_unchanged = run.is_two_way and step.base is not None and step.base.has_content_of(entry)
            if is_stored_unchanged and await asyncio.to_thread(_has_changed, step.pair):
                run.needs_repeat = True  # an edit since the comparison conflicts with nothing, and must be uploaded
                return
            after = await _last_synced_version(run, step) if step.action is SyncAction.CONFLICT else None
            if (after is None or after > 0) and await is_dispensable(run, pair, step.base, content, after or 0):
                run.plan_download_mode(step.pair, step.base)
                if stat.S_ISLNK(file_stat.st_mode) and not stat.S_ISLNK(entry.mode):
                    text = "this symlink was replaced by the stored file; the file that it pointed to is unchanged"
                    run.watcher.noted(found.path, f"{found.path}: {text}")
                replaced[entry.key] = file_stat
                following.append(step._replace(action=SyncAction.RETRIEVE))
                return
            copy = await make_conflict_copy(run, pair, found)
            if copy is not None and run.is_two_way:
                following.append(copy._replace(base=step.base))  # for its mode
            following.append(Step(Pair(entry.key, None, entry), SyncAction.RETRIEVE))

    def replaces(step: Step) -> bool:
        pair = step.pair
        may_overwrite = step.action in (SyncAction.RETRIEVE, SyncAction.CONFLICT) and not step.is_folder
        return may_overwrite and pair.found is not None and pair.entry is not None

    await run_concurrently(as_async(filter(replaces, steps)), decide)
    for step in steps:
        if step.action is SyncAction.RETRIEVE and step.pair.found is not None and step.is_folder:
            run.plan_download_mode(step.pair, step.base)
    run.local_files = run.local_files._replace(replaced=replaced)
    return [*(step for step in steps if not replaces(step)), *following]


async def _last_synced_version(run: SyncRun, step: Step) -> int | None:
    """Return the last version or removal of the step's key that this machine has synced, or None if there is none.

    A local file with a later content was downloaded, and the record of that was lost. An earlier content is a change by
    the user, who may have moved the only copy of a file back to its old name.
    """
    if step.base is not None:
        return step.base.version
    if run.checkpoint:
        with contextlib.suppress(KeyNotFound):
            versions = (await run.client.page_history(step.pair.key, run.checkpoint + 1)).entries
            return next((entry.version for entry in versions if entry.removed), None)
    return None


def _would_change_other_names(run: SyncRun, found: Found, file_stat: os.stat_result, entry: KeyEntry) -> bool:
    """Return whether the file needs new attributes and has hard links, which would get those attributes too."""
    if file_stat.st_nlink <= 1 or not stat.S_ISREG(file_stat.st_mode):
        return False
    mode = run.local_files.modes.get(entry.key, entry.mode)
    return not attributes_match(found, msgspec.structs.replace(entry, mode=mode))


async def _touch(run: SyncRun, pair: Pair, found: Found, entry: KeyEntry) -> None:
    """Set the stored mtime and permissions on a local file that already has the stored content."""
    path, mode = Path(found.path), run.local_files.modes.get(pair.key, entry.mode)

    def touch() -> bool:
        if disk.is_link(path) and not stat.S_ISLNK(entry.mode):
            return False  # the symlink may point outside the synced folder
        with where_supported():
            if stat.S_ISLNK(entry.mode):
                set_link_mtime(path, entry.mtime_ns)
            else:
                set_metadata(path, mode=mode, mtime_ns=entry.mtime_ns)
        return attributes_match(found._replace(facts=disk.lstat(path)), msgspec.structs.replace(entry, mode=mode))

    if run.dry_run or await asyncio.to_thread(touch):
        run.report("touch", pair.key, found.path, found.facts.st_size)
    run.mark_downloaded(entry, path)


def prepare_uploads(run: SyncRun, steps: Sequence[Step]) -> list[Step]:
    """Choose the mode of each upload, and give the local file a mode that was changed in the cluster meanwhile.

    Returns the updated steps. Does blocking I/O.
    """
    prepared = []
    for step in steps:
        assert step.pair.found is not None
        found = with_usual_mode(step.pair.found, run.planner.without_modes)
        if step.base is not None or step.pair.entry is not None or run.planner.without_modes:
            mode = run.plan_upload_mode(step.pair._replace(found=found), step.base)
            if mode != found.facts.st_mode and not run.dry_run:
                with contextlib.suppress(OSError):  # the mode on disk then stays different, as on a FAT disk
                    disk.chmod(found.path, stat.S_IMODE(mode))
                    found = with_mode(found, mode) if disk.lstat(found.path).st_mode == mode else found
        prepared.append(step if found is step.pair.found else step._replace(pair=step.pair._replace(found=found)))
    return prepared


async def make_conflict_copy(run: SyncRun, pair: Pair, found: Found) -> Step | None:
    """Rename a local file to a conflict copy, and return the step that uploads the copy.

    Returns None in a dry run, or if the copy cannot be examined.
    """
    path = Path(found.path)
    if run.dry_run:
        copy = path.with_name(conflict_name(path.name))
    else:
        copy = await asyncio.to_thread(rename_to_conflict_copy, path)
    run.report("conflict", pair.key, found.path, found.facts.st_size, str(copy))
    if run.dry_run:
        return None
    key = f"{pair.key.rpartition('/')[0]}/{key_part(copy.name)}"
    keep_links = run.options.policy.links is SymlinkPolicy.KEEP or stat.S_ISLNK(found.facts.st_mode)
    item = await asyncio.to_thread(stat_path, str(copy), key, Walked(keep_links))
    return Step(Pair(key, item, None), SyncAction.STORE) if isinstance(item, Found) else None


async def resolve_name_clashes(run: SyncRun, steps: list[Step], planned: Sequence[Step]) -> list[Step]:
    """Resolve name clashes between a file on one side and a directory on the other by renaming the file.

    A directory that holds only excluded files is renamed instead. `planned` are the steps of the comparison, including
    those that wait for a later pass. Returns the updated steps.
    """
    wanted = {above for step in steps if step.action is SyncAction.RETRIEVE for above in folders_above(step.pair.key)}
    if run.dry_run or not wanted:
        return steps
    local_only = {step.pair.key: step for step in steps if step.pair.entry is None}
    copies: list[Step] = []
    for path, key in await asyncio.to_thread(_files_among, run, wanted - {run.root.key}):
        local_step = local_only.get(key)
        with run.per_file_errors(str(path)):
            if (
                local_step is None or local_step.pair.found is None
            ):  # the cluster has both: use the name `retrieve -r` would
                await asyncio.to_thread(rename_no_replace, path, path.with_name(substitute_name(path.name)))
            elif (
                copy := await make_conflict_copy(run, local_step.pair, local_step.pair.found)
            ) is not None and run.is_two_way:
                copies.append(copy)
            run.needs_repeat = True  # the next comparison finds the file under its new name
    renamed: set[str] = set()
    if run.is_two_way:
        leaving = _folders_awaiting_deletion(run, steps, planned)
        others = [step for step in steps if step.pair.key not in leaving]
        clashing = await asyncio.to_thread(_downloads_onto_directories, run, others)
        await run_concurrently(as_async(clashing), partial(_rename_clashing_key, run, renamed), METADATA_OPS_IN_FLIGHT)
    return [*(step for step in steps if step.pair.key not in renamed), *copies]


def _folders_awaiting_deletion(run: SyncRun, steps: Sequence[Step], planned: Sequence[Step]) -> set[str]:
    """Return the directories in which a deletion must wait, as for an open database, and nothing is to be uploaded.

    Such a directory is in no conflict with a stored file of its name. The file has a substitute name until it is gone.
    """
    waiting = {step.pair.key for step in planned if step.action is SyncAction.DELETE and not step.is_folder}
    folders = {above for key in waiting.difference(run.obsolete_keys) for above in folders_above(key)}
    uploads = (step.pair.key for step in steps if folders and step.action is SyncAction.STORE)
    return folders.difference(above for key in uploads for above in folders_above(key))


@disk.batch()
def _downloads_onto_directories(run: SyncRun, steps: Sequence[Step]) -> list[tuple[KeyEntry, Path]]:
    """Return the stored files whose name a new local directory has taken, each with its path. Does blocking I/O."""
    clashing = []
    for step in steps:
        key, found, entry = step.pair
        if step.action is SyncAction.RETRIEVE and found is None and entry is not None and not step.is_folder:
            path = run.folder / key.removeprefix(f"{run.root.key}/")
            if is_folder(path) and not run.planner.overlap.has_keys_below(key):
                clashing.append((entry, path))
    return clashing


async def _rename_clashing_key(run: SyncRun, renamed: set[str], clash: tuple[KeyEntry, Path]) -> None:
    """Move a stored file to a conflict name in the cluster, because a new local directory has taken its name."""
    entry, path = clash
    key = entry.key
    with contextlib.suppress(OSError):  # the file then gives way, as for any other directory
        if await move_leftover_aside(run, path):
            return
    copy = path.with_name(conflict_name(path.name))
    renamed.add(key)
    try:
        await run.client.move(key, f"{key.rpartition('/')[0]}/{key_part(copy.name)}", entry.version)
    except PER_FILE_ERRORS as error:
        run.failed(Problem(str(path), error))
        return
    run.obsolete_keys.append(key)
    run.report("conflict", key, str(path), entry.size, str(copy))
    run.needs_repeat = True


def _files_among(run: SyncRun, keys: Collection[str]) -> list[tuple[Path, str]]:
    """Find the folders among `keys` whose name is taken on disk by a file. Return the path and key of each."""
    found = []
    for key in sorted(keys):
        with contextlib.suppress(OSError):
            path = Path(run.directory_path(key))
            if not stat.S_ISDIR(disk.lstat(path).st_mode):
                found.append((path, key))
    return found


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


async def is_dispensable(
    run: SyncRun, pair: Pair, base: SyncBaseEntry | None = None, content: str = "", after: int = 0
) -> bool:
    """Return whether the local file may be replaced or deleted.

    That is so if a user has replaced or removed its content in the cluster, whether or not the history still has it.
    It is also so if the content can be retrieved as a version of its key with a number above `after`. `content` is the
    file's hash, if the caller has already computed it.
    """
    assert pair.found is not None
    unchanged = await is_unchanged(pair, base, content)
    # If the node keeps no checkpoints, or the key went back, the cluster may have lost the file instead.
    is_superseded = unchanged and base is not None and base.version > 0 and run.has_checked_versions
    is_superseded &= base is not None and (pair.entry is None or pair.entry.version >= base.version)
    if is_superseded and not await run.has_unreadable_content():
        return True
    try:
        versions = (await run.client.page_history(pair.key, hashes=True)).entries
    except KeyNotFound:
        return is_superseded
    kept = [entry for entry in versions if not entry.removed and entry.version > after]
    same = [entry for entry in kept if entry.size == pair.found.facts.st_size]
    if unchanged and base is not None:
        same = [entry for entry in same if base.has_content_of(entry)]
    elif same:
        content = content or await local_hash(pair.found)
        same = [entry for entry in same if entry.hash == content]
    for entry in same:
        if await run.is_readable(entry):
            return True
    return is_superseded and not same


def rename_to_conflict_copy(path: Path) -> Path:
    """Rename a file to an unused conflict name, which includes the time and host name, and return the new path.

    Raises FileUnusable if the rename fails. Does blocking I/O.
    """
    require_replaceable(path, disk.lstat(path))
    for copy in numbered(path.with_name(conflict_name(path.name))):
        try:
            if rename_no_replace(path, copy):
                return copy
        except OSError as error:
            raise FileUnusable(str(path), f"cannot be renamed to {copy.name}: {error.strerror or error}") from error
    raise AssertionError("numbered() never ends")


def conflict_name(name: str) -> str:
    """Return the name for a conflict copy: "letter.txt" gives "letter.conflict-20261224-180000-laptop.txt"."""
    machine = re.sub(r"[^A-Za-z0-9-]", "-", platform.node().partition(".")[0])[:_MACHINE_CHARACTERS_MAX]
    mark = f"{CONFLICT_MARK}{time.strftime('%Y%m%d-%H%M%S')}{f'-{machine}' if machine else ''}"
    stem, ending = Path(name).stem, Path(name).suffix
    stem_bytes_max = _NAME_BYTES_MAX - len(mark) - len(os.fsencode(ending)) - len("-99")
    return f"{os.fsdecode(os.fsencode(stem)[:stem_bytes_max])}{mark}{ending}"
