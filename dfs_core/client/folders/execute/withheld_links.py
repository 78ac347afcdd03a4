"""Leave out of a sync the stored symlinks that this machine does not create.

A symlink is withheld if it may lead out of the synced folder and the user has not allowed that, or if the disk has no
symlinks. It stays in the cluster. Its absence from the disk is neither a failure nor a deletion, but it follows a
directory that the user renames or deletes.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import stat
from collections.abc import Collection, Sequence
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.download import is_symlink_target, may_lead_outside
from dfs_core.client.filename_key_mapping import file_name, folders_above, is_below
from dfs_core.client.folders.execute.delete_propagation import unlink_unchanged
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.retrieve import stored_link_text
from dfs_core.client.folders.sync_pass_state import SyncRun
from dfs_core.client.local_writer import random_partial_name
from dfs_core.client.operations.conditional_removal import Remover
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.util.format import counted

_NO_SYMLINKS = (errno.EPERM, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP)
_OUTSIDE = "which may lead out of the folder; the option --outside-links creates such symlinks"


class WithheldLinks:
    """Finds the withheld symlinks among the steps of one sync pass, and removes their steps."""

    def __init__(self, run: SyncRun) -> None:
        self._run = run
        self._reasons: dict[str, str] = {}  # by key: the end of a sentence that says why the symlink is withheld
        self._absent: list[KeyEntry] = []  # the withheld symlinks that have no local file
        self._has_symlinks: dict[int, bool] = {}  # by device

    async def without_absent(self, steps: list[Step]) -> list[Step]:
        """Return `steps` without those that would create a withheld symlink, or remove it because it is absent."""
        links = [step for step in steps if _needs_check(step)]
        if not links:
            return steps
        texts: dict[str, str] = {}

        async def read(step: Step) -> None:
            assert step.pair.entry is not None
            with contextlib.suppress(*PER_FILE_ERRORS):  # the download reports it
                texts[step.pair.key] = await stored_link_text(self._run.client, step.pair.entry)

        await run_concurrently(as_async(links), read)
        deleted = [step.pair.key for step in steps if step.action is SyncAction.DELETE]
        self._reasons = await asyncio.to_thread(self._find_withheld, texts, deleted)
        self._note()
        absent = {step.pair.key for step in links if step.pair.found is None and step.pair.key in self._reasons}
        self._absent = [step.pair.entry for step in links if step.pair.entry and step.pair.key in absent]
        self._run.obsolete_keys += [step.pair.key for step in links if step.pair.key in absent and step.base]
        return [step for step in steps if step.pair.key not in absent]

    async def without_replacements(self, steps: list[Step]) -> list[Step]:
        """Delete the outdated local files that withheld symlinks replace, and return the remaining steps.

        Call this after `prepare_overwrites`, which has moved aside each file whose content would be lost.
        """
        run = self._run
        withheld = {
            step.pair.key: step.pair.found
            for step in steps
            if step.action is SyncAction.RETRIEVE and step.pair.key in self._reasons
        }
        for key, found in withheld.items():
            if found is None:
                run.obsolete_keys.append(key)
                continue
            with run.per_file_errors(found.path):
                before = run.local_files.replaced[key]
                if run.dry_run or await asyncio.to_thread(unlink_unchanged, Path(found.path), before):
                    run.obsolete_keys.append(key)
                    run.report("delete", key, found.path, found.facts.st_size)
                else:
                    run.needs_repeat = True
        return [step for step in steps if step.pair.key not in withheld] if withheld else steps

    async def follow_directories(self, steps: Sequence[Step]) -> None:
        """Move or remove the withheld symlinks of the directories that this pass has renamed or removed in the cluster.

        Call this after `steps` were carried out. A symlink that was stored since the last sync is not removed.
        """
        run = self._run
        if run.dry_run or not self._absent:
            return
        done = {step.pair.key for step in steps if step.action is SyncAction.REMOVE}.intersection(run.obsolete_keys)
        emptied = {above for key in done for above in folders_above(key)}.union(run.renamed_folders)
        folders = emptied.intersection(above for entry in self._absent for above in folders_above(entry.key))
        gone = await asyncio.to_thread(self._missing_directories, folders)
        remover = Remover(run.client)
        for entry in self._absent:
            parents = [above for above in folders_above(entry.key) if above in gone]
            old = next((above for above in parents if above in run.renamed_folders), None)
            with contextlib.suppress(*PER_FILE_ERRORS):  # another machine has changed one of the keys
                if old is not None:
                    key = run.renamed_folders[old] + entry.key.removeprefix(old)
                    await run.client.move(entry.key, key, entry.version, expects=0)
                    run.report("rename", key, run.disk_path(key), entry.size, entry.key)
                elif parents and entry.version <= run.checkpoint:
                    await remover.remove(entry.key, entry.version)
                    run.report("remove", entry.key, "", entry.size)

    def _missing_directories(self, keys: Collection[str]) -> set[str]:
        """Return those of `keys` that are below the synced folder and have no directory. Does blocking I/O."""
        run = self._run
        missing = {key for key in keys if is_below(key, run.root.key) and not disk.is_dir(run.disk_path(key))}
        run.check_root()
        return missing

    def _find_withheld(self, texts: dict[str, str], deleted: Collection[str]) -> dict[str, str]:
        """Return the reason for each withheld symlink among `texts`, their targets by key. Does blocking I/O."""
        run = self._run
        root = disk.split(run.folder)[0]

        def path_of(key: str) -> str:
            names = run.planner.key_on_disk(key).removeprefix(f"{run.root.key}/").split("/")
            return str(root.joinpath(*map(file_name, names)))

        # The result must not depend on which other symlinks arrive in the same pass. They all count as absent, since
        # each one that is created stays inside.
        absent = dict.fromkeys(map(path_of, (*texts, *deleted)), "")
        reasons = {}
        for key, text in texts.items():
            path = path_of(key)
            if not is_symlink_target(text):
                reasons[key] = f"its target {text!r} is not a path"
            elif not run.options.policy.outside_links and may_lead_outside(str(root), path, text, absent):
                reasons[key] = f"it points to {text!r}, {_OUTSIDE}"
            elif not self._supports_symlinks(root, Path(path)):
                reasons[key] = "this disk does not support symlinks"
        return reasons

    def _supports_symlinks(self, root: Path, path: Path) -> bool:
        """Return whether a symlink can exist at `path`, by briefly creating one on its disk, except in a dry run."""
        directory = next((one for one in path.parents if one.is_relative_to(root) and disk.is_dir(one)), None)
        if directory is None or self._run.dry_run:
            return True
        probe, device = directory / random_partial_name(path.name), None
        try:
            device = disk.lstat(directory).st_dev
            if device not in self._has_symlinks:
                disk.symlink(path.name, probe)
                self._has_symlinks[device] = True
                disk.unlink(probe)
        except OSError as error:
            if device is None or error.errno not in _NO_SYMLINKS:
                return True  # the download reports it
            self._has_symlinks[device] = False
        return self._has_symlinks[device]

    def _note(self) -> None:
        if self._reasons:
            key = min(self._reasons)
            more = f" (and {counted(len(self._reasons) - 1, 'other symlink')})" if len(self._reasons) > 1 else ""
            self._run.watcher.noted(key, f"the symlink {key}{more} is not created here: {self._reasons[key]}")


def _needs_check(step: Step) -> bool:
    """Return whether the step would create a stored symlink, or remove one that this machine never had."""
    entry = step.pair.entry
    if entry is None or not stat.S_ISLNK(entry.mode):
        return False
    if step.action is SyncAction.REMOVE:
        return step.never_shared or (step.base is not None and step.base.version != entry.version)
    return step.action in (SyncAction.RETRIEVE, SyncAction.CONFLICT)
