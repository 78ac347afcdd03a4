"""Find the files whose content the other side has under another name, so that it is not transferred again.

If the old name is to be removed, the two steps become one rename. Otherwise the transfer gets a source to copy.
The *source* of a new file is the step of the old name.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.errors import FileUnusable
from dfs_core.sync.change_detection import KnownFile, attributes_match
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.content_index import ContentIndex, hash_lookalikes
from dfs_core.sync.plan.steps import RENAMES, Plan, Source, Step, SyncAction, Wave
from dfs_core.sync.plan.transfer_modes import with_download_mode
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.tree_diff import is_at_or_below

if TYPE_CHECKING:
    import os

_Hashed = tuple[Step, str]  # a step, and the hash of its file


async def plan_renames(seen: Observation, plan: Plan) -> None:
    """Give the steps of new files their sources, and join them with the removals of those sources."""
    matched = {step.pair.key: step for step in await _match_uploads(seen, plan.steps)}
    new_prefixes = renamed_folders(matched.values())
    if new_prefixes:
        matched |= {step.pair.key: step for step in _match_empty_uploads(plan.steps, new_prefixes)}
        new_folders = _new_folders(plan.steps)
        plan.directory_entries = await asyncio.to_thread(seen.directory_modes.follow_renames, new_prefixes, new_folders)
    matched |= {step.pair.key: step for step in await _match_downloads(seen, plan.steps)}
    if not matched:
        return
    # A rename includes the removal of its source.
    old_names = {step.source.step.pair.key for step in matched.values() if step.source and step.action in RENAMES}
    # A renamed directory whose permissions stay on this machine is recorded in the sync base, and not uploaded.
    only_recorded = plan.directory_entries.keys() - matched.keys()
    dropped_keys = old_names | only_recorded
    plan.steps = [matched.get(step.pair.key, step) for step in plan.steps if step.pair.key not in dropped_keys]


async def _match_uploads(seen: Observation, steps: list[Step]) -> list[Step]:
    """Return the steps for the new local files whose content the cluster has under a key that has no local file."""
    only_stored = [step for step in steps if step.pair.found is None and step.pair.key not in seen.unreadable_keys]
    uploads = []
    if only_stored:
        uploads = [step for step in steps if step.action is SyncAction.STORE and step.pair.entry is None]
    local, stored = await hash_lookalikes(seen, uploads, only_stored)
    index = ContentIndex()
    for step, content in _removals_first(stored, SyncAction.REMOVE):
        assert step.pair.entry is not None
        if same_base(step):
            index.add(step, content)
        else:  # without a sync base, the mode must match too: other permissions would be those of the wrong file
            index.add(step, content, step.pair.entry.mode)
    matches = []
    for upload, content in local:
        assert upload.pair.found is not None
        source, is_first_use = index.take(upload, content, upload.pair.found.facts.st_mode)
        if source is None or _is_other_git_state(upload, source):
            continue
        copy = upload._replace(source=Source(source, content))
        if is_first_use and source.action is SyncAction.REMOVE:
            matches.append(copy._replace(action=SyncAction.RENAME_KEY))
        else:
            matches.append(copy)
    return matches


def _removals_first(sources: Iterable[_Hashed], removal: SyncAction) -> list[_Hashed]:
    """Put the steps with the action `removal` first, so that a match is a rename and not a copy where possible."""
    return sorted(sources, key=lambda hashed: hashed[0].action is not removal)


def _is_other_git_state(step: Step, source: Step) -> bool:
    """Return whether a state file of git has the content of a file of another name, as refs to one commit do.

    It would get that file's date, and could then pass for a leftover of an earlier release.
    """
    return step.wave is Wave.STATE and not source.pair.key.endswith(step.pair.key.removeprefix(step.repository))


def same_base(step: Step) -> SyncBaseEntry | None:
    """Return the step's entry in the sync base if it has the content of the stored version."""
    entry = step.pair.entry
    if step.base is None or entry is None:
        return None
    return step.base if step.base.is_complete and step.base.has_content_of(entry) else None


def _new_folders(steps: Sequence[Step]) -> dict[str, Found]:
    """Return the directories that are about to get their first folder entry, by its key."""
    directories = {}
    for step in steps:
        key, directory, entry = step.pair
        is_new = entry is None and step.base is None
        if step.action is SyncAction.STORE and directory is not None and is_new and step.is_folder:
            directories[key] = directory
    return directories


def moved_keys(steps: Iterable[Step]) -> dict[str, str]:
    """Return the new key of each old one, for the RENAME_KEY steps among `steps` that have a content."""
    return {
        step.source.step.pair.key: step.pair.key
        for step in steps
        if step.action is SyncAction.RENAME_KEY and step.source is not None and step.size
    }


def renamed_folders(steps: Iterable[Step]) -> dict[str, str]:
    """Return the new key prefix of each directory whose files these steps rename in the cluster."""
    folders: dict[str, str] = {}
    for old_key, new_key in moved_keys(steps).items():
        for old_folder, new_folder in zip(folders_above(old_key), folders_above(new_key), strict=False):
            if old_key.removeprefix(old_folder) == new_key.removeprefix(new_folder):
                folders[old_folder] = new_folder
    return folders


def _match_empty_uploads(steps: Sequence[Step], new_prefixes: Mapping[str, str]) -> list[Step]:
    """Return the renames of the empty files and folder entries of renamed directories, which no content identifies."""
    empty_uploads = {
        step.pair.key: step
        for step in steps
        if step.action is SyncAction.STORE and step.pair.entry is None and step.size == 0
    }
    matches = []
    for step in steps:
        entry = step.pair.entry
        if step.action is not SyncAction.REMOVE or entry is None or step.size > 0:
            continue
        upload = empty_uploads.pop(_key_after_rename(entry.key, new_prefixes), None)
        if upload is None or upload.pair.found is None:
            continue
        if attributes_match(upload.pair.found, entry, step.base):
            matches.append(upload._replace(action=SyncAction.RENAME_KEY, source=Source(step, entry.hash)))
    return matches


def _key_after_rename(key: str, new_prefixes: Mapping[str, str]) -> str:
    """Return the key that `key` gets from the innermost renamed directory above it, or "" if there is none."""
    for folder in folders_above(key):
        if folder in new_prefixes:
            return new_prefixes[folder] + key.removeprefix(folder)
    return ""


async def _match_downloads(seen: Observation, steps: list[Step]) -> list[Step]:
    """Return the steps for the new stored files whose content a local file without a key has."""
    downloads = [step for step in steps if step.action is SyncAction.RETRIEVE and step.pair.found is None]
    only_local = []
    if downloads:
        only_local = [step for step in steps if step.pair.entry is None and _is_single_file(step)]
    local, stored = await hash_lookalikes(seen, only_local, downloads)
    if not stored:
        return []
    index = await _index_of_unchanged(local)
    new_keys = {step.pair.key for step in downloads}
    new_folders = {above for key in new_keys for above in folders_above(key)}
    equal_files = _EqualFiles(local)
    matches = []
    for download, content in stored:
        source, is_first_use = index.take(download, content)
        if source is None or source.expects is None or not _is_single_file(download):
            continue
        if source.pair.key in new_folders or is_at_or_below(source.pair.key, new_keys):
            continue  # a file in the way of a download is gone before the downloads
        copy = download._replace(source=Source(source, content))
        is_move = source.action is SyncAction.DELETE and stat.S_ISREG(source.expects.st_mode)
        if not is_move:
            matches.append(copy)
            continue
        if not is_first_use:
            continue  # a file that is moved cannot be copied any more
        is_guess = not equal_files.is_identified(download, content, source.expects.st_mtime_ns)
        if is_guess and await asyncio.to_thread(_has_writer, source):
            continue  # the program might go on to write into the wrong file
        matches.append(with_download_mode(seen, copy._replace(action=SyncAction.RENAME_FILE), source))
    return matches


def _is_single_file(step: Step) -> bool:
    """Return whether the step's file has its whole content, which a database with a journal has not."""
    return step.database is None or step.database.is_plain


async def _index_of_unchanged(local: Sequence[_Hashed]) -> ContentIndex:
    """Index the local files that have not changed since the comparison. Each step gets its precondition."""
    local_files = [step.pair.found for step, _ in local if step.pair.found]
    file_stats = await asyncio.to_thread(_unchanged_files, local_files)
    index = ContentIndex()
    for step, content in _removals_first(local, SyncAction.DELETE):
        if step.pair.found is not None and step.pair.found.path in file_stats:
            index.add(step._replace(expects=file_stats[step.pair.found.path]), content)
    return index


class _EqualFiles:
    """Counts the local files that have the same content, to tell whether the source of a rename is certain."""

    def __init__(self, local: Sequence[_Hashed]) -> None:
        self._by_content = Counter(content for _, content in local)
        self._by_content_and_mtime = Counter(
            (content, step.pair.found.facts.st_mtime_ns) for step, content in local if step.pair.found
        )

    def is_identified(self, download: Step, content: str, mtime_ns: int) -> bool:
        """Return whether the local file with this content and mtime is the only possible source of `download`."""
        if self._by_content[content] <= 1:
            return True
        # Among equal files only the mtime is evidence: the cluster's record of a rename may be another sync's guess.
        entry = download.pair.entry
        has_same_mtime = entry is not None and entry.mtime_ns == mtime_ns
        return has_same_mtime and self._by_content_and_mtime[content, mtime_ns] == 1


def _has_writer(step: Step) -> bool:
    """Return whether a program has the step's file open for writing. Does blocking I/O."""
    assert step.pair.found is not None
    try:
        require_no_writer(Path(step.pair.found.path))
    except (FileUnusable, OSError):
        return True
    return False


def _unchanged_files(files: Iterable[Found]) -> dict[str, os.stat_result]:
    """Return by path the `lstat` results of the files that have not changed since the comparison. Does blocking I/O.

    A symlink always counts as unchanged, since the hash of a copy is checked.
    """
    file_stats = {}
    for local_file in files:
        with contextlib.suppress(OSError):
            file_stat = disk.lstat(local_file.path)
            now = KnownFile.of("", 0, file_stat)
            compared = KnownFile.of("", 0, local_file.facts)
            if stat.S_ISLNK(file_stat.st_mode) or now.certainly_unchanged(compared):
                file_stats[local_file.path] = file_stat
    return file_stats
