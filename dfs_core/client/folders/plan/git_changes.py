"""Tell ordinary work with git from an accident, for the guard.

A checkout sets many files back and deletes others, and git's own directory loses and rewrites files all the time. None
of that counts. A repository counts if it is damaged, or if it has gone back as a whole, which git itself never does.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.filename_key_mapping import is_below
from dfs_core.client.folders.observe.git_index import WorkTree, WorkTrees, parse_index
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.losses import in_history, is_emptied, replaces_synced_version
from dfs_core.client.folders.plan.steps import Step, SyncAction, basic_steps
from dfs_core.limits import MIB

_GIT_DIRECTORY = re.compile(r".*?\.git(?=/)")
_REFLOG = re.compile(r"/logs/(?:HEAD|refs/heads/.+)$")
_LOOSE_REF = re.compile(r"/(?:HEAD|refs/heads/.+)(?<!\.lock)$")
_NEVER_EMPTY = re.compile(r"/(?:HEAD|index|refs/heads/.+|objects/(?:[0-9a-f]{2}/[0-9a-f]+|pack/.+\.(?:pack|idx)))$")
_REFLOG_BYTES_MAX = 16 * MIB
_EARLIER_INDEXES = 3  # the index may be uploaded a few passes before the removals


def git_directory(key: str) -> str:
    """Return the key of the directory above `key` that is named like a git directory, or "" if there is none."""
    match = _GIT_DIRECTORY.match(key) if ".git/" in key else None
    return match[0] if match else ""


class GitChanges:
    """Examines the steps of one pass that concern git."""

    def __init__(self, seen: Observation, steps: Iterable[Step]) -> None:
        self._seen, self._trees = seen, WorkTrees()
        self.repositories: defaultdict[str, list[Step]] = defaultdict(list)  # those that exist on both sides
        for step in steps:
            if directory := git_directory(step.pair.key):
                self.repositories[directory] += basic_steps([step])
        self._earlier: dict[Path, set[str] | None] = {}  # by index: the paths in its stored versions, if it has any

    async def drop_incomplete_repositories(self) -> None:
        """Keep only the directories in `repositories` that have a HEAD on both sides. Call this first."""
        seen = self._seen
        for directory, steps in list(self.repositories.items()):
            head = f"{directory}/HEAD"
            is_shared = is_below(head, seen.root.key) and not any(
                one.pair.key == head and None in one.pair for one in steps
            )
            if not is_shared or not await asyncio.to_thread(disk.lexists, seen.disk_path(head)):
                del self.repositories[directory]

    def is_internal(self, step: Step) -> bool:
        return git_directory(step.pair.key) in self.repositories

    async def has_gone_back(self, directory: str, waiting: Collection[str]) -> bool:
        """Return whether a repository is damaged or restored. `waiting` are the keys that the guard already holds."""
        steps = [step for step in self.repositories[directory] if not step.is_folder]
        uploads = [step for step in steps if step.intended is SyncAction.STORE]
        replacing = [step for step in uploads if replaces_synced_version(step)]
        logs = {step.pair.key for step in uploads if "/logs/" in step.pair.key.removeprefix(directory)}
        emptied = {step.pair.key for step in replacing if is_emptied(step)}
        if any(map(_NEVER_EMPTY.search, emptied - logs)):
            return True
        packed = [step for step in replacing if step.pair.key.endswith("/packed-refs")]
        loose = [step for step in uploads if _LOOSE_REF.search(step.pair.key) and step.pair.key not in logs]
        if not loose and not await in_history(self._seen, packed):
            return False
        reflogs = [step for step in replacing if _REFLOG.search(step.pair.key)]
        for step in reflogs:
            if await self._has_lost_entries(step, is_waiting=step.pair.key in waiting):
                return True
        # Without reflogs, as in a bare repository: git deletes objects only after it has packed them.
        objects = {step.intended for step in steps if "/objects/" in step.pair.key and None in step.pair}
        return not reflogs and objects == {SyncAction.REMOVE} and bool(await in_history(self._seen, loose + packed))

    async def _has_lost_entries(self, step: Step, *, is_waiting: bool) -> bool:
        """Return whether a reflog, to which git only appends, lacks its newest entries."""
        _, found, entry = step.pair
        assert found is not None and entry is not None
        if max(entry.size, step.size) > _REFLOG_BYTES_MAX or not (is_waiting or 0 < step.size < entry.size):
            return False
        with contextlib.suppress(*PER_FILE_ERRORS, OSError):
            stored, local = await self._seen.cluster.content(entry), await asyncio.to_thread(_read, found.path)
            return not local.startswith(stored) if is_waiting else stored.startswith(local)
        return False

    async def not_by_git(self, steps: Sequence[Step]) -> list[Step]:
        """Return those of the uploads and removals in `steps` that no git command has caused."""
        if not steps:
            return []
        trees = await asyncio.to_thread(lambda: [self._trees.of(self._path(step)) for step in steps])
        return [
            step for step, tree in zip(steps, trees, strict=True) if not (tree and await self._is_by_git(step, tree))
        ]

    def _path(self, step: Step) -> Path:
        seen = self._seen
        return seen.real_folder / Path(seen.disk_path(step.pair.key)).relative_to(seen.folder)

    async def _is_by_git(self, step: Step, tree: WorkTree) -> bool:
        path = self._path(step)
        if step.pair.found is not None:
            return tree.has_written(path, step.pair.found)
        if tree.name_of(path) in tree.files:
            return tree.is_locked
        if tree.index_path not in self._earlier:
            self._earlier[tree.index_path] = await self._earlier_files(tree)
        earlier = self._earlier[tree.index_path]
        return (
            await asyncio.to_thread(tree.was_written_after, path) if earlier is None else tree.name_of(path) in earlier
        )

    async def _earlier_files(self, tree: WorkTree) -> set[str] | None:
        """Return the paths that git tracked in the last stored indexes, or None if the index is not synced."""
        seen = self._seen
        if not tree.index_path.is_relative_to(seen.real_folder):
            return None
        key = seen.disk_key(str(seen.folder / tree.index_path.relative_to(seen.real_folder)))
        versions = [entry for entry in await seen.cluster.history(key) if not entry.removed]
        names: set[str] = set()
        for entry in versions[:_EARLIER_INDEXES]:
            with contextlib.suppress(*PER_FILE_ERRORS):
                names.update(await asyncio.to_thread(parse_index, await seen.cluster.content(entry)))
        return names if versions else None


def _read(path: str) -> bytes:
    with disk.reader(path) as file:
        return file.readall()
