"""Let numbers of copies and quotas follow the directories that were renamed in a synced folder.

A sync sees a renamed directory only as files that vanished and files that appeared. A directory with its own number
counts as renamed if it is gone, and most of its files appeared with the same relative names in one other directory.
Equal names suffice for a number above that of the new place. A lower number or a quota also requires equal contents, so
that it never lands on unrelated files.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from dfs_core.client.filename_key_mapping import folders_above, is_below
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.operations.folder_transfer import copies_changes, numbers_of_copies
from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.errors import InvalidInput, NotAllowed, NotEnoughCopies, Refused
from dfs_core.model.folder_move import copies_at
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.plan.steps import Step, SyncAction, basic_steps

_VANISHED = (SyncAction.REMOVE, SyncAction.KEEP)


class RenamedFolderCopies:
    """Moves the numbers of copies for one pass of a sync, and reports the renamed files whose number changes."""

    def __init__(self, run: Execution) -> None:
        self._run = run
        self._before: dict[str, int] = {}
        self._renamed: dict[str, str] = {}  # the new name of each folder whose number was set at the target

    async def prepare(self, steps: Sequence[Step]) -> None:
        """Set the numbers of renamed directories at their new names. Call this before the first key is moved."""
        run = self._run
        if not any(step.pair.found is None or step.source for step in steps):
            return
        files = [step for step in basic_steps(steps) if not step.is_folder]
        # The old keys stay for now if the sync does not delete, or waits for a confirmation.
        removed = [step.pair.key for step in files if step.pair.found is None and step.intended in _VANISHED]
        added = [step.pair.key for step in files if step.pair.entry is None and step.action is SyncAction.STORE]
        if not removed or not added:
            return
        moves = {
            step.source.step.pair.key: step.pair.key
            for step in reversed(steps)
            if step.source is not None and step.pair.found is not None and step.size
        }
        self._before = await numbers_of_copies(run.client)
        folders = {*self._before, *await quotas_by_folder(run.client)}
        for folder, keys in sorted(self._by_folder(removed, folders).items()):
            if not await asyncio.to_thread(self._is_gone, folder):
                continue
            if target := self._new_name(folder, keys, added, moves):
                await self._begin_move(folder, target)

    async def _begin_move(self, folder: str, target: str) -> None:
        try:
            await self._run.client.prepare_folder_copy(folder, target, move=True)
        except (InvalidInput, NotEnoughCopies):
            return  # each file checks the space again when it is moved, and reports the error
        except NotAllowed as error:
            self._run.report.noted(str(self._run.seen.folder), f"{error.problem}; its settings stay at that name")
        else:
            self._renamed[folder] = target

    def _by_folder(self, keys: Iterable[str], folders: Collection[str]) -> dict[str, list[str]]:
        """Return the `keys` below each subfolder of the synced folder that is one of `folders`."""
        found = defaultdict(list)
        for key in keys:
            for folder in folders_above(key):
                if folder in folders and is_below(folder, self._run.seen.root.key):
                    found[folder].append(key)
        return found

    def _is_gone(self, folder: str) -> bool:
        """Return whether no directory is spelled exactly like `folder`, on any kind of disk. Does blocking I/O."""
        try:
            path = self._run.seen.path(folder)
            return path.name not in disk.listdir(path.parent)
        except (InvalidInput, OSError):
            return True

    def _new_name(self, folder: str, keys: Sequence[str], added: Collection[str], moves: Mapping[str, str]) -> str:
        """Return the folder in which most of `keys`, the removed files of `folder`, have reappeared, or ""."""
        names = {key: key.removeprefix(folder) for key in keys}
        same = Counter(
            moves[key].removesuffix(name) for key, name in names.items() if moves.get(key, "").endswith(name)
        )
        for target, count in same.most_common(1):
            if 2 * count > len(keys):
                return target
        relative = set(names.values())
        alike = Counter(above for key in added for above in folders_above(key) if key[len(above) :] in relative)
        for target, count in alike.most_common(1):
            if 2 * count > len(keys) and self._before.get(folder, 0) > copies_at(self._before, target):
                return target
        return ""

    async def report(self, moved: Mapping[str, str]) -> None:
        """Tell the watcher about the files in `moved`, old keys with their new ones, whose number has changed."""
        if len(self._before) < 2 or not moved:
            return
        run, after = self._run, await numbers_of_copies(self._run.client)
        for change in copies_changes(self._before, after, moved, move=True):
            run.report.noted(str(run.seen.folder), change.text)

    async def finish(self) -> None:
        """Remove the numbers from the old names. Call this after the last key was moved or removed."""
        for folder, target in self._renamed.items():
            with contextlib.suppress(Refused):  # a file is left in the folder, and needs its number
                await self._run.client.end_folder_move(folder, target)
