"""Find the directories and files that have taken the name of another since the last pass, so that its links pause.

A pass sends only the result of the user's changes, and may hold back or omit the removals. The cluster would therefore
see edits where `catalog/link_rule.py` needs to see an empty path.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.local_files.found_files import Found
from dfs_core.disk.birth_time import birth_time_ns
from dfs_core.model.shared_links import REFILL_MS
from dfs_core.sync.change_detection import KnownFile
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import Step, SyncAction
from dfs_core.sync.tree_diff import is_at_or_below

_LOCAL_CHANGES = (SyncAction.STORE, SyncAction.REMOVE, SyncAction.KEEP, SyncAction.CONFLICT)


def replaced_paths(seen: Observation, draft: Sequence[Step], missing_disks: Collection[str]) -> list[str]:
    """Return the keys of such files, and those of such directories with a slash at their end. Does blocking I/O."""
    changes = [
        step for step in draft if step.intended in _LOCAL_CHANGES and not is_at_or_below(step.pair.key, missing_disks)
    ]
    folders = _replaced_folders(seen, changes)
    overwriting = [step for step in changes if step.intended is SyncAction.STORE and step.pair.entry]
    arrived = _by_identity(changes) if overwriting else {}
    files = [
        step.pair.key
        for step in overwriting
        if not step.is_folder and (step.pair.key.rpartition("/")[0] in folders or _is_successor(step, arrived))
    ]
    return [*files, *(f"{folder}/" for folder in folders)]


def _replaced_folders(seen: Observation, changes: Sequence[Step]) -> set[str]:
    """A directory without changes is only a copy of the old one, as after a move to another disk."""
    if not (replaced := seen.directories.replaced):
        return set()
    changed = {above for step in changes for above in folders_above(step.pair.key)}
    return {folder for folder in changed if seen.key_on_disk(folder_key(folder)) in replaced}


def _by_identity(steps: Sequence[Step]) -> dict[tuple[int, int, int], Found]:
    files = (step.pair.found for step in steps if step.pair.found and not step.is_folder)
    return {_identity(KnownFile.of(found.key, 0, found.facts)): found for found in files}


def _identity(file: KnownFile) -> tuple[int, int, int]:
    return file.inode, file.size, file.mtime_ns  # a new file may get the inode number of a deleted one


def _is_successor(step: Step, arrived: dict[tuple[int, int, int], Found]) -> bool:
    """Return whether the step's file has a name that was free for longer than an editor's save takes."""
    new, base = step.pair.found, step.base
    if new is None or base is None:
        return False
    if base.was_unconfirmed:
        return True
    old = arrived.get(_identity(base))
    if old is None or old.path == new.path:
        return False
    # A rename sets the ctime. The new file got the name when it was created, or by a rename of its own.
    filled_ns = birth_time_ns(Path(new.path)), new.facts.st_ctime_ns
    return all(abs(each - old.facts.st_ctime_ns) > REFILL_MS * 10**6 for each in filled_ns)
