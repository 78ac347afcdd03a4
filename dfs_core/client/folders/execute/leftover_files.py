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
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.connection import with_reconnect
from dfs_core.client.excludes import IGNORE_BYTES_MAX, is_ignore_file, is_kept_copy
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below, is_folder_key
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.plan.ignore_file_changes import write_kept_copy
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.sync_pass_state import SyncRun
from dfs_core.client.folders.tree_diff import IgnoredKeys
from dfs_core.client.local_writer import numbered, partial_prefix, remove_unused_partial, rename_no_replace
from dfs_core.client.sqlite_files import database_key, is_database
from dfs_core.client.tree import Found, Problem, Root, Walked, has_files, is_partial, walk
from dfs_core.errors import FileUnusable


def without_leftover_folders(run: SyncRun, steps: list[Step]) -> list[Step]:
    """Drop the steps that would store a directory which holds only excluded files. Does blocking I/O."""
    new = [step for step in steps if step.is_folder and step.action is SyncAction.STORE and step.pair.entry is None]
    if not new:
        return steps
    files = (step.pair.key for step in steps if not step.is_folder and step.pair.found is not None)
    filled = {folder_key(above) for key in files for above in folders_above(key)} | {folder_key(run.root.key)}
    tree = _LocalTree(run)
    dropped = {
        key
        for (key, found, _), _, _ in new
        if key not in filled and found is not None and tree.has_only_excluded(found.key.rpartition("/")[0])
    }
    return [step for step in steps if step.pair.key not in dropped]


async def move_leftover_aside(run: SyncRun, path: Path) -> bool:
    """Rename the directory at `path` if it holds only excluded files, and return whether it was renamed."""
    moved = await asyncio.to_thread(_LocalTree(run).move_aside, path)
    if moved is None:
        return False
    aside, copies = moved
    for copy in copies:
        with run.per_file_errors(copy):
            await _review_copy(run, copy, is_new=False)
    if await asyncio.to_thread(disk.lexists, aside):  # it is gone if it held only kept ignore files
        text = f"another machine has stored a file with this name, so the directory was renamed to {aside.name}"
        run.watcher.noted(run.root.path, f"{path}: {text}. Its files exist only on this machine and stay excluded")
    return True


async def remove_abandoned_downloads(run: SyncRun, planned: Sequence[Step]) -> None:
    """Delete the temporary files that the comparison found, unless a download uses them or is among `planned`."""
    compared = run.planner.comparison
    paths = [path for path in map(Path, compared.left_out) if is_partial(path.name)]
    if not paths or run.dry_run or compared.stale or run.options.policy.direction is Direction.UP:
        return
    downloads = (step for step in planned if step.action in (SyncAction.RETRIEVE, SyncAction.CONFLICT))
    targets = (Path(run.disk_path(step.pair.key)) for step in downloads if not step.is_folder)
    wanted, removed = {(target.parent, partial_prefix(target.name)) for target in targets}, set()
    for path in paths:
        if (path.parent, path.name.partition("-")[0]) not in wanted:
            with contextlib.suppress(OSError):
                await asyncio.to_thread(remove_unused_partial, path)
                removed.add(path)
    for folder in sorted({path.parent for path in removed}, reverse=True):
        await _remove_unstored_folders(run, run.disk_key(str(folder)))
    run.planner.comparison = compared._replace(left_out=[one for one in compared.left_out if Path(one) not in removed])


class LeftoverFiles:
    """Moves excluded files after their directory, and removes the kept ignore files that are no longer needed."""

    def __init__(self) -> None:
        self._new_folders: set[str] = set()  # the directories that the current pass creates
        self._renamed: dict[str, str] = {}  # directories whose files have begun to move, which can take several passes

    def note_new_folders(self, run: SyncRun, steps: Sequence[Step]) -> None:
        """Record which directories these steps will create. Does blocking I/O.

        Only these can be the new name of a directory. Files that move to an older one take no excluded files along.
        """
        self._new_folders = set()
        if any(step.action is SyncAction.DELETE for step in steps):
            keys = (run.planner.key_on_disk(step.pair.key) for step in steps if step.action is SyncAction.RETRIEVE)
            folders = {above for key in keys for above in folders_above(key) if is_below(above, run.root.key)}
            self._new_folders = {key for key in folders if not disk.lexists(run.disk_path(key))}

    async def tidy(self, run: SyncRun, new_copies: Collection[str]) -> None:
        """Deal with the excluded files that this pass has left behind. `new_copies` are its kept ignore files."""
        if run.dry_run:
            return
        self._renamed |= self._renamed_folders(run)
        shrunk = {above for found in run.removed_locally for above in folders_above(found.key)}
        if not shrunk and run.planner.compared_keys == [run.root.key]:  # the other files did not follow
            self._renamed.clear()
        for old in sorted(self._renamed.keys() & shrunk, key=len, reverse=True):
            if not await asyncio.to_thread(disk.is_dir, run.directory_path(old)):
                del self._renamed[old]
            elif not await _is_stored(run, old):
                await asyncio.to_thread(_LocalTree(run).move_excluded, old, self._renamed.pop(old))
        for path in sorted({*new_copies, *filter(is_kept_copy, run.planner.excluded_ignore_files)}, reverse=True):
            with run.per_file_errors(path):
                await _review_copy(run, path, is_new=path in new_copies)

    def _renamed_folders(self, run: SyncRun) -> dict[str, str]:
        """Return the directories from which most of the files that left in this pass moved to one new directory."""
        if not self._new_folders:
            return {}
        # Equal ignore files are common in unrelated directories, so they prove nothing.
        gone = {found.path: found.key for found in run.removed_locally if _is_evidence(found.key)}
        totals = Counter(above for key in gone.values() for above in folders_above(key))
        votes: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for key, same in run.local_files.same.items():
            old, new = gone.get(str(same.path), ""), run.planner.key_on_disk(key)
            for before, after in zip(folders_above(old), folders_above(new), strict=False):
                if same.moves and old[len(before) :] == new[len(after) :] and after in self._new_folders:
                    votes[after][before] += 1
        best = ((new, *olds.most_common(1)[0]) for new, olds in votes.items())
        return {old: new for new, old, count in best if 2 * count > totals[old] and is_below(old, run.root.key)}


def _is_evidence(key: str) -> bool:
    """Return whether a move of this key can show that its directory was renamed."""
    return not is_folder_key(key) and not is_ignore_file(key)


async def _is_stored(run: SyncRun, folder: str) -> bool:
    """Return whether the cluster has any key below `folder`."""
    page = await with_reconnect(partial(run.client.page_keys, f"{folder}/", limit=1, folders=True))
    return bool(page.entries)


async def _review_copy(run: SyncRun, path: str, *, is_new: bool) -> None:
    """Delete a kept ignore file if it excludes nothing, and with it a directory that existed only for it."""
    folder = os.path.dirname(path)
    key = run.disk_key(folder)
    if not await asyncio.to_thread(disk.lexists, path):
        return
    if await asyncio.to_thread(_LocalTree(run).depends_on, path):
        if is_new:
            text = "its ignore file is gone from the cluster, but the files that it excluded stay on this machine"
            run.watcher.noted(folder, f"{folder}: {text}. To sync them, delete {path}")
        return
    await asyncio.to_thread(disk.unlink, path)
    run.needs_repeat |= not is_new  # the copy may have excluded stored files
    await _remove_unstored_folders(run, key)


async def _remove_unstored_folders(run: SyncRun, key: str) -> None:
    """Remove the directory `key` and those above it, as far as they are empty and the cluster does not have them."""
    for above in (key, *folders_above(key)):
        if not is_below(above, run.root.key) or await _is_stored(run, above):
            return
        with contextlib.suppress(OSError):  # it is not empty
            await asyncio.to_thread(disk.rmdir, run.directory_path(above))


class _LocalTree:
    """The synced directory with its exclude rules as they are now. All methods do blocking I/O."""

    def __init__(self, run: SyncRun) -> None:
        self._run = run
        self._how = Walked(keep_links=True, folders=True, excluded=run.options.excluded)
        self._ignored = IgnoredKeys(run.root, self._how)

    def _walk(self, folder: str, excluded: list[str]) -> Iterator[Found | Problem]:
        """Yield what a sync sees below `folder`, and append the paths that are excluded there to `excluded`."""
        root, rules = Root(self._run.directory_path(folder), folder, folder=True), None
        if folder != self._run.root.key:
            rules = self._ignored.folder(folder.rpartition("/")[0])[1]
            if rules is None:
                yield Problem(root.path, FileUnusable(root.path, "is excluded or unreadable"), folder)
                return
        yield from walk(root, self._how._replace(passed_over=excluded.append), rules)

    def has_only_excluded(self, folder: str) -> bool:
        """Return whether the directory is not empty, but has no file and no empty directory that a sync would store."""
        return all(
            isinstance(item, Found) and is_folder_key(item.key) and has_files(Path(item.path))
            for item in self._walk(folder, [])
        )

    def depends_on(self, ignore_file: str) -> bool:
        """Return whether a file is excluded only by the ignore file at this path. True if that is uncertain."""
        excluded: list[str] = []
        if any(
            isinstance(item, Problem) for item in self._walk(self._run.disk_key(os.path.dirname(ignore_file)), excluded)
        ):
            return True
        return not all(self._is_excluded(path, path, without=ignore_file) for path in excluded)

    def _is_excluded(self, source: str, path: str, *, without: str = "") -> bool:
        """Return whether the file or directory `source` would be excluded at `path`, disregarding one ignore file."""
        rules = self._ignored.folder(self._run.disk_key(os.path.dirname(path)))[1]
        return rules is not None and rules.without(without).exclude(path, is_folder=disk.is_dir(source))

    def move_aside(self, path: Path) -> tuple[Path, list[str]] | None:
        """Give the directory a free name if it holds only excluded files, and keep them excluded. Else return None.

        Returns its new path, and the paths of its kept ignore files, beginning with the one that this call adds.
        """
        key, excluded = self._run.disk_key(str(path)), list[str]()
        if not self.has_only_excluded(key) or not list(self._walk(key, excluded)) or not excluded:
            return None
        # A pattern above the directory may contain its name. "*" stands for characters that might need escaping.
        names = [one.removeprefix(self._run.directory_path(key)) for one in excluded]
        patterns = "".join(re.sub(r"[^A-Za-z0-9/._-]+", "*", name) + "\n" for name in names).encode()
        copy = write_kept_copy(f"{path}/", patterns if len(patterns) <= IGNORE_BYTES_MAX else b"*\n")
        aside = next(free for free in numbered(path.with_name(f"{path.name}-excluded")) if not disk.lexists(free))
        disk.replace(path, aside)
        copies = [copy.removeprefix(str(path)), *sorted(filter(is_kept_copy, names), reverse=True)]
        return aside, [f"{aside}{name}" for name in copies]

    def move_excluded(self, old: str, new: str) -> None:
        """Move the excluded files of the directory `old` to `new`, as far as that is safe."""
        excluded: list[str] = []
        source, target = self._run.directory_path(old), self._run.directory_path(new)
        for _ in self._walk(old, excluded):
            pass
        for path in excluded if disk.is_dir(target) else ():
            moved, main = target + path[len(source) :], database_key(path)
            if main and main not in excluded and is_database(main):  # it is open or was changed, and needs its journal
                continue
            if not is_ignore_file(path) and self._is_excluded(path, moved):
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
        rename_no_replace(path, moved)
    elif not disk.lexists(moved):
        disk.replace(path, moved)  # a directory can replace only an empty one
    while path != top:
        path = os.path.dirname(path)
        disk.rmdir(path)
