"""Take care of the excluded files in a directory that another machine has renamed or deleted.

They follow a renamed directory if they are excluded there too and their names are free. Otherwise they stay, and the
directory that holds them is not stored again; it is renamed if a stored file needs its name. They are never deleted or
overwritten, unlike the temporary files of abandoned downloads. All keys here are spelled as on disk.
"""

# ruff: noqa: PTH120 - exclude rules need paths as the walk spells them, which `Path` would normalize

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import stat
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from pathlib import Path

from dfs_core.client.exclusions.excludes import IGNORE_BYTES_MAX, MOVED_PREFIX, is_ignore_file, is_kept_copy
from dfs_core.client.exclusions.kept_copies import write_kept_copy
from dfs_core.client.filename_key_mapping import folders_above, is_below, is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.partial_files import partial_prefix, remove_unused_partial
from dfs_core.client.local_files.safe_renames import move_users_file, numbered
from dfs_core.client.local_files.sqlite_files import database_key, is_database
from dfs_core.client.tree import is_partial
from dfs_core.sync.arriving_rules import arrival_text, awaits_its_files, make_lasting
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.observe.local_tree import LocalTree
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import Step, SyncAction


async def move_leftover_aside(run: Execution, path: Path) -> bool:
    """Rename the directory at `path` if it holds only excluded files, and return whether it was renamed."""
    moved = await asyncio.to_thread(_move_aside, run.seen, path)
    if moved is None:
        return False
    aside, copies = moved
    for copy in copies:
        with run.report.per_file_errors(copy):
            await _review_copy(run, copy, is_new=False, is_deleted=True)
    if await asyncio.to_thread(disk.lexists, aside):  # it is gone if it held only kept ignore files
        text = f"another machine has stored a file with this name, so the directory was renamed to {aside.name}"
        run.report.noted(run.seen.root.path, f"{path}: {text}. Its files exist only on this machine and stay excluded")
    return True


async def remove_abandoned_downloads(run: Execution, planned: Sequence[Step]) -> None:
    """Delete the temporary files that the comparison found, unless a download uses them or is among `planned`."""
    compared = run.seen.summary
    paths = [path for path in map(Path, compared.left_out) if is_partial(path.name)]
    if not paths or compared.stale or run.seen.options.policy.direction is Direction.UP:
        return
    downloads = (step for step in planned if step.intended in (SyncAction.RETRIEVE, SyncAction.CONFLICT))
    targets = (Path(run.seen.disk_path(step.pair.key)) for step in downloads if not step.is_folder)
    wanted, removed = {(target.parent, partial_prefix(target.name)) for target in targets}, set()
    for path in paths:
        if (path.parent, path.name.partition("-")[0]) not in wanted:
            with contextlib.suppress(OSError):
                await asyncio.to_thread(remove_unused_partial, path)
                removed.add(path)
    for folder in sorted({path.parent for path in removed}, reverse=True):
        await _remove_unstored_folders(run, run.seen.disk_key(str(folder)))
    run.seen.summary = compared._replace(left_out=[one for one in compared.left_out if Path(one) not in removed])


class LeftoverFiles:
    """Moves excluded files after their directory, and removes the kept ignore files that are no longer needed."""

    def __init__(self) -> None:
        self._new_folders: set[str] = set()  # the directories that the current pass creates
        self._renamed: dict[str, str] = {}  # directories whose files have begun to move, which can take several passes

    def note_new_folders(self, run: Execution, steps: Sequence[Step]) -> None:
        """Record which directories these steps will create. Does blocking I/O.

        Only these can be the new name of a directory. Files that move to an older one take no excluded files along.
        """
        self._new_folders = set()
        if any(step.action is SyncAction.DELETE for step in steps):
            keys = (run.seen.key_on_disk(step.pair.key) for step in steps if step.action is SyncAction.RETRIEVE)
            folders = {above for key in keys for above in folders_above(key) if is_below(above, run.seen.root.key)}
            self._new_folders = {key for key in folders if not disk.lexists(run.seen.disk_path(key))}

    async def tidy(self, run: Execution, steps: Sequence[Step], new_copies: Collection[str]) -> None:
        """Deal with the excluded files that this pass has left behind. `new_copies` are its kept ignore files."""
        if run.seen.is_backup:
            return
        self._renamed |= (renamed := self._renamed_folders(run, steps))
        tree = LocalTree(run.seen)  # a tree for each directory would list all directories above it again
        for old, new in sorted(renamed.items()):
            with run.report.per_file_errors(run.seen.directory_path(new)):
                if kept := await asyncio.to_thread(tree.lost_rules, old, new):
                    tree = LocalTree(run.seen)  # the copy changes the rules
                    copy = await asyncio.to_thread(write_kept_copy, kept.path, kept.content)
                    run.report.kept(copy, kept.notice)
                    run.report.retry()
        shrunk = {above for found in run.removed_locally for above in folders_above(found.key)}
        if not shrunk and run.seen.is_whole:  # the other files did not follow
            self._renamed.clear()
        for old in sorted(self._renamed.keys() & shrunk, key=len, reverse=True):
            if not await asyncio.to_thread(disk.is_dir, run.seen.directory_path(old)):
                del self._renamed[old]
            elif not await run.seen.cluster.has_prefix(f"{old}/"):
                await asyncio.to_thread(_move_excluded, run.seen, old, self._renamed.pop(old))
        for path in sorted({*new_copies, *filter(is_kept_copy, run.seen.excluded_paths)}, reverse=True):
            with run.report.per_file_errors(path):
                key = run.seen.disk_key(os.path.dirname(path))
                is_deleted = key in shrunk and not await run.seen.cluster.has_prefix(f"{key}/")
                await _review_copy(run, path, is_new=path in new_copies, is_deleted=is_deleted)

    def _renamed_folders(self, run: Execution, steps: Sequence[Step]) -> dict[str, str]:
        """Return the directories from which most of the files that left in this pass moved to one new directory."""
        if not self._new_folders:
            return {}
        # Equal ignore files are common in unrelated directories, so they prove nothing.
        gone = {found.path: found.key for found in run.removed_locally if _is_evidence(found.key)}
        totals = Counter(above for key in gone.values() for above in folders_above(key))
        votes: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for step in steps:
            if step.action is not SyncAction.RENAME_FILE or step.source is None or step.source.step.pair.found is None:
                continue
            old, new = gone.get(step.source.step.pair.found.path, ""), run.seen.key_on_disk(step.pair.key)
            for before, after in zip(folders_above(old), folders_above(new), strict=False):
                if old[len(before) :] == new[len(after) :] and after in self._new_folders:
                    votes[after][before] += 1
        best = ((new, *olds.most_common(1)[0]) for new, olds in votes.items())
        return {old: new for new, old, count in best if 2 * count > totals[old] and is_below(old, run.seen.root.key)}


def _is_evidence(key: str) -> bool:
    """Return whether a move of this key can show that its directory was renamed."""
    return not is_folder_key(key) and not is_ignore_file(key)


async def _review_copy(run: Execution, path: str, *, is_new: bool, is_deleted: bool) -> None:
    """Delete a kept ignore file if it excludes nothing, and with it a directory that existed only for it.

    Patterns that moved with a directory are also meant for its future files. They stay until other rules have them too,
    or the directory `is_deleted` in the cluster. So do those of a lasting copy (`arriving_rules`).
    """
    folder = os.path.dirname(path)
    key = run.seen.disk_key(folder)
    if not await asyncio.to_thread(disk.lexists, path):
        return
    awaits_files = path.rpartition("/")[2].startswith(MOVED_PREFIX) and not is_deleted
    if awaits_files and await asyncio.to_thread(LocalTree(run.seen).adds_patterns, path):
        return
    if await asyncio.to_thread(LocalTree(run.seen).depends_on, path):
        if is_new:
            lasting = await asyncio.to_thread(make_lasting, path)
            run.report.kept(lasting, arrival_text(lasting))
        return
    if await asyncio.to_thread(awaits_its_files, path) and await _is_in_cluster(run, key):
        return
    await asyncio.to_thread(disk.unlink, path)
    if not is_new:  # the copy may have excluded stored files
        run.report.retry()
    if not awaits_files:
        await _remove_unstored_folders(run, key)


async def _is_in_cluster(run: Execution, key: str) -> bool:
    """Return whether the directory `key` is the synced one, or has stored files."""
    return not is_below(key, run.seen.root.key) or await run.seen.cluster.has_prefix(f"{key}/")


async def _remove_unstored_folders(run: Execution, key: str) -> None:
    """Remove the directory `key` and those above it, as far as they are empty and the cluster does not have them."""
    for above in (key, *folders_above(key)):
        if await _is_in_cluster(run, above):
            return
        with contextlib.suppress(OSError):  # it is not empty
            await asyncio.to_thread(disk.rmdir, run.seen.directory_path(above))


def _move_aside(seen: Observation, path: Path) -> tuple[Path, list[str]] | None:
    """Give the directory a free name if it holds only excluded files, and keep them excluded. Else return None.

    Returns its new path, and the paths of its kept ignore files, beginning with the one that this call adds.
    Does blocking I/O.
    """
    tree, key, excluded = LocalTree(seen), seen.disk_key(str(path)), list[str]()
    if not tree.has_only_excluded(key) or not list(tree.walk(key, excluded)) or not excluded:
        return None
    # A pattern above the directory may contain its name. "*" stands for characters that might need escaping.
    names = [one.removeprefix(seen.directory_path(key)) for one in excluded]
    patterns = "".join(re.sub(r"[^A-Za-z0-9/._-]+", "*", name) + "\n" for name in names).encode()
    copy = write_kept_copy(f"{path}/", patterns if len(patterns) <= IGNORE_BYTES_MAX else b"*\n")
    aside = next(free for free in numbered(path.with_name(f"{path.name}-excluded")) if not disk.lexists(free))
    disk.replace(path, aside)
    copies = [copy.removeprefix(str(path)), *sorted(filter(is_kept_copy, names), reverse=True)]
    return aside, [f"{aside}{name}" for name in copies]


def _move_excluded(seen: Observation, old: str, new: str) -> None:
    """Move the excluded files of the directory `old` to `new`, as far as that is safe. Does blocking I/O."""
    tree, excluded = LocalTree(seen), list[str]()
    source, target = seen.directory_path(old), seen.directory_path(new)
    for _ in tree.walk(old, excluded):
        pass
    for path in excluded if disk.is_dir(target) else ():
        moved, main = target + path[len(source) :], database_key(path)
        if main and main not in excluded and is_database(main):  # it is open or was changed, and needs its journal
            continue
        if not is_ignore_file(path) and tree.is_excluded(path, moved):
            with contextlib.suppress(OSError):  # the file stays where it is
                _move(path, moved, source)


def _move(path: str, moved: str, top: str) -> None:
    """Rename `path` to `moved` if that name is free, and remove the emptied directories up to and including `top`.

    Raises OSError at the first step that fails, as when a directory is not empty.
    """
    missing = []
    old, new = os.path.dirname(path), os.path.dirname(moved)
    while not disk.lexists(new) and old != top:
        missing.append((new, stat.S_IMODE(disk.lstat(old).st_mode)))
        old, new = os.path.dirname(old), os.path.dirname(new)
    for folder, mode in reversed(missing):
        disk.mkdir(folder, mode)
    if not disk.is_dir(path):
        move_users_file(path, moved)
    elif not disk.lexists(moved):
        disk.replace(path, moved)  # a directory can replace only an empty one
    while path != top:
        path = os.path.dirname(path)
        disk.rmdir(path)
