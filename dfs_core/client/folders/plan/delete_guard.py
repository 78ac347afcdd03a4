"""Stop `sync` from removing nearly all files in one run unless the user confirms it.

An unmounted disk, a new disk or a mistyped key prefix all look as if the user had deleted every file. The guard looks
for two signs of such an accident:

- Files are missing on a file system that was mounted or unmounted since the last run, or that has lost all its files.
  Nothing on that file system is synced, in either direction. The same holds for an unmounted one that had no files.
- None or hardly any of the files that both sides had are left. The removals then wait for confirmation, while the other
  steps are carried out. A deleted directory counts as one deletion, however many files it held, as long as something
  else is left next to it. Renamed files do not count, nor do a few old files that were replaced by as many new ones,
  nor the last one or two files of a folder, nor deletions that a user has confirmed on another machine.
"""

from __future__ import annotations

import contextlib
import os
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from dfs_core.advice import Explanation
from dfs_core.client.client import Client
from dfs_core.client.filename_key_mapping import folders_above, is_below, key_part
from dfs_core.client.folders.delete_confirmation import keys_digest
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.tree_overlap import MASS_DELETION_MIN, Overlap
from dfs_core.client.folders.plan.content_index import rename_signature
from dfs_core.client.folders.plan.steps import Step, SyncAction, SyncOptions
from dfs_core.client.folders.state_db import SyncBase
from dfs_core.client.operations.restore import removed_below
from dfs_core.client.tree import Root, has_files, has_mtime
from dfs_core.disk.mounts import mounts_of
from dfs_core.errors import DfsError, Unconfirmed
from dfs_core.util.format import counted, shell_line

_NAMES_SHOWN = 3
_FEW_FILES = 2  # deleting this many synced files is an ordinary deletion, even if no file is left


def net_removals(steps: Sequence[Step], action: SyncAction) -> list[Step]:
    """Return the steps with `action` (REMOVE or DELETE) that make a file disappear without a replacement.

    A file has a replacement if it seems to be renamed, if a directory takes its name, or if a file takes the name of
    its directory.
    """
    adds = SyncAction.STORE if action is SyncAction.REMOVE else SyncAction.RETRIEVE
    new = {step.pair.key: step for step in steps if step.action is adds and None in step.pair and not step.is_folder}
    folders = {above for key in new for above in folders_above(key)}
    candidates: defaultdict[tuple[int, int], list[Pair]] = defaultdict(list)
    for step in new.values():
        candidates[rename_signature(step)].append(step.pair)
    found = []
    for step in steps:
        key = step.pair.key
        if (
            step.action is not action
            or step.is_folder
            or key in folders
            or any(above in new for above in folders_above(key))
        ):
            continue
        others = candidates.get(rename_signature(step), [])
        same = next((number for number, other in enumerate(others) if _may_be_renamed(step.pair, other)), None)
        if same is None:
            found.append(step)
        else:
            others.pop(same)
    return found


def _may_be_renamed(one: Pair, other: Pair) -> bool:
    found, entry = one.found or other.found, one.entry or other.entry
    return found is not None and entry is not None and has_mtime(found, entry)


def _is_missing(step: Step) -> bool:
    """Return whether the step is for a file that was on disk at the last run and is missing now."""
    return step.pair.found is None and step.base is not None and not step.is_folder


def _was_excluded(step: Step) -> bool:
    """Return whether the step would remove a file that the exclude rules left out of the previous sync.

    The user may have deleted such a file on one side merely to save space, so the removal needs confirmation.
    """
    return step.action in (SyncAction.REMOVE, SyncAction.DELETE) and step.base is not None and step.base.was_excluded


async def first_removal_time(client: Client, key: str, gone: Sequence[Step]) -> str:
    """Return the time at which the first file of `gone` was removed from the cluster, or "" if that is unknown.

    `key` is the synced key prefix. The time is formatted for the command `restore -r --since`, which is suggested to
    the user. Without `--since`, that command would also bring back files that were deliberately removed earlier.
    """
    keys = {step.pair.key for step in gone}
    first_ms = 0
    with contextlib.suppress(DfsError):
        async for entry in removed_below(client, key, renamed=True):
            if entry.key in keys:
                first_ms = min(first_ms or entry.stored_ms, entry.stored_ms)
    return datetime.fromtimestamp(first_ms // 1000).isoformat() if first_ms else ""


class GuardResult(NamedTuple):
    """The delete guard's decision on which steps of a sync may be carried out.

    `skipped` has an error for each part of the folder that is not synced. `error` is set if the user must confirm the
    removals in `unconfirmed_steps`. If `error` is set and there are no such steps, the whole run needs confirmation.
    `mounts` are the mount points to record for the next run.
    """

    steps: list[Step]
    skipped: list[Unconfirmed]
    error: Unconfirmed | None
    mounts: set[Path]
    unconfirmed_steps: Sequence[Step] = ()


class DeleteGuard:
    """Checks the planned steps of a sync for mass deletions and missing disks before any step is carried out."""

    def __init__(
        self, root: Root, sync_base: SyncBase, options: SyncOptions, confirmed_elsewhere: Collection[str] = ()
    ) -> None:
        """`confirmed_elsewhere` are the keys whose deletion a user has confirmed on another machine."""
        self._confirmed_elsewhere = confirmed_elsewhere
        self._folder, self._key, self._sync_base = Path(os.path.realpath(root.path)), root.key, sync_base
        self._confirmed, self._max_delete = options.confirmed, options.confirmed or options.max_delete
        self._confirmation = options.confirmation
        self._excluded, self._node_arguments = options.excluded, options.node_arguments
        self.skipped_prefixes = set[str]()  # key prefixes of the disks on which nothing is changed

    def check(self, steps: list[Step], overlap: Overlap | None) -> GuardResult:
        """Decide which steps may be carried out and which need the user's confirmation. Does blocking I/O.

        `overlap` is None if only part of the folder was compared.
        """
        now = {mount.path for mount in mounts_of(self._folder)}
        known = self._sync_base.mounts() or now
        skipped: list[Unconfirmed] = []
        emptied = {
            path
            for path in known & now
            if overlap is not None and not overlap.has_common_files_below(self._key_of(path))
        }
        for before, after in self._changed_mounts(known, now, emptied):
            mount = max(before | after, key=lambda path: len(path.parts))
            rest = [step for step in steps if not self._is_in(step, mount)]
            if overlap is None:
                steps = rest  # skip this disk until the next full comparison
                self.skipped_prefixes.add(self._key_of(mount))
                continue
            inside = [step for step in steps if self._is_in(step, mount)]
            missing = [step for step in inside if _is_missing(step)]
            gone = [step for step in missing if step.action is not SyncAction.KEEP]
            is_bare = not missing and mount not in after and self._is_bare_mount_point(mount, inside, overlap)
            asked = [self._key_of(mount)] if is_bare else _keys(gone)
            if self._confirmed or not (missing or is_bare) or self._confirmation.covers(asked):
                known = known - before | after  # the mount has changed, but its files are present or the user confirmed
                continue
            if is_bare:
                error = self._bare_mount_point_error(mount, inside)
            elif gone:
                error = self._missing_files_error(mount, before, after, gone)
            else:
                continue
            if self._folder.is_relative_to(mount):
                return GuardResult(steps, skipped, error, known)
            skipped.append(error)
            steps = rest
            self.skipped_prefixes.add(self._key_of(mount))
        excluded = [step for step in steps if _was_excluded(step)]
        if excluded and not self._confirmed and not self._confirmation.covers(_keys(excluded)):
            files = self._format_files(excluded)
            reason = f"{files} are gone on one side, but stay on the other because they were excluded at the last run"
            text, effect = (
                f"{reason}. To remove them, run sync once with --yes",
                f"remove {_format_count(excluded)} on the other side, too",
            )
            about = keys_digest(_keys(excluded))
            skipped.append(Unconfirmed(str(self._folder), text, len(excluded), effect, reason, about))
            steps = [step for step in steps if not _was_excluded(step)]
        gone = [
            step
            for action in (SyncAction.REMOVE, SyncAction.DELETE)
            for step in self._needing_confirmation(steps, action, overlap)
        ]
        if self._confirmation.covers(_keys(gone)):
            gone = []
        return GuardResult(steps, skipped, self.mass_deletion_error(gone) if gone else None, known, gone)

    def _changed_mounts(
        self, known: set[Path], now: set[Path], lost: set[Path]
    ) -> Iterator[tuple[set[Path], set[Path]]]:
        """Yield a pair of sets (old mount points, new mount points) for each mount that changed since the last run.

        The file system that holds the synced folder itself comes first. `lost` are the mount points at which all
        previously synced files are missing. They count as changed, because another disk may have been mounted there.
        """
        before, after = ({path for path in some if self._folder.is_relative_to(path)} for some in (known, now))
        if before != after:
            yield before, after
        for mount in sorted((known - before) ^ (now - after) | lost - before):
            yield known & {mount}, now & {mount}

    def _is_bare_mount_point(self, mount: Path, inside: Sequence[Step], overlap: Overlap) -> bool:
        """Return whether the unmounted `mount` takes part in the sync, and no file shows that its content is there.

        `inside` are the steps below `mount`. An excluded mount point has neither steps nor compared keys.
        """
        key = self._key_of(mount)
        is_synced = key == self._key or bool(inside) or overlap.has_keys_below(key)
        return is_synced and not overlap.has_common_files_below(key)

    def _bare_mount_point_error(self, mount: Path, inside: Sequence[Step]) -> Unconfirmed:
        """Build the error for an unmounted disk from which no synced file is missing."""
        reason = "is not mounted, but was mounted during the last run. Nothing on that disk was synced"
        effect = f"sync {max(mount, self._folder, key=lambda path: len(path.parts))} without that disk"
        text = f"{reason}. Mount it again, or use --yes to {effect}"
        count = max(1, len(inside))  # callers confirm by passing the count back, and 0 confirms nothing
        error = Unconfirmed(str(mount), text, count, effect, reason, keys_digest([self._key_of(mount)]))
        error.deletes = False
        return error

    def _missing_files_error(
        self, mount: Path, before: set[Path], after: set[Path], gone: Sequence[Step]
    ) -> Unconfirmed:
        """Build the error for the disk at `mount`, which lacks the files in `gone`.

        `before` and `after` are the folder's mount points at the last run and now.
        """
        state = "was mounted after" if mount in after else "is not mounted, but was mounted during"
        if before == after:
            state = "may be a different disk than in"
        text = f"{state} the last run, and lacks {_format_count(gone)}. Nothing on that disk was synced"
        return self._build_error(mount, text, gone, "--yes")

    def _key_of(self, mount: Path) -> str:
        """Return the key prefix that corresponds to the mount point `mount`."""
        if self._folder.is_relative_to(mount):
            return self._key
        return "/".join((self._key, *map(key_part, mount.relative_to(self._folder).parts)))

    def _is_in(self, step: Step, mount: Path) -> bool:
        return is_below(step.pair.key, self._key_of(mount))

    def _needing_confirmation(self, steps: Sequence[Step], action: SyncAction, overlap: Overlap | None) -> list[Step]:
        """Return the steps with `action` (REMOVE or DELETE) that need the user's confirmation."""
        gone = net_removals(steps, action)
        if self._max_delete is not None:
            return gone if len(gone) > self._max_delete else []
        return self._suspicious(steps, gone, overlap)

    def confirms_mass_removal(self, steps: Sequence[Step], overlap: Overlap | None) -> bool:
        """Return whether `steps`, which `check` has allowed, remove so many keys that the user had to confirm it."""
        if self._confirmation.has_matched:
            return True
        is_allowed = self._max_delete is not None
        return is_allowed and bool(self._suspicious(steps, net_removals(steps, SyncAction.REMOVE), overlap))

    def _suspicious(self, steps: Sequence[Step], gone: list[Step], overlap: Overlap | None) -> list[Step]:
        """Return those of the `net_removals` of `steps` that look like an accident."""
        gone = [step for step in gone if step.pair.key not in self._confirmed_elsewhere]
        if not gone:
            return []
        action = gone[0].action
        if len(gone) <= _FEW_FILES and all(step.base and step.base.shared for step in gone):
            return [step for step in gone if step.base is not None and step.base.was_unconfirmed]
        if len(gone) < MASS_DELETION_MIN:
            if action is SyncAction.DELETE and all(step.base is None for step in gone):
                return []  # these files were probably never stored, so they will be kept anyway
            adds = SyncAction.STORE if action is SyncAction.REMOVE else SyncAction.RETRIEVE
            new = sum(step.action is adds and None in step.pair and not step.is_folder for step in steps)
            if len(gone) <= new and not any(step.never_shared for step in gone):
                return []
        if overlap is None:
            are_few = 0 < self._sync_base.file_count() <= len(gone)
        else:
            are_few = overlap.hardly_any_left([step.pair.key for step in gone], on_disk=action is SyncAction.REMOVE)
        return gone if are_few else [step for step in gone if step.base is not None and step.base.was_unconfirmed]

    def mass_deletion_error(self, gone: Sequence[Step], removed_at: str = "") -> Unconfirmed:
        """Build the error that explains why the removals in `gone` need confirmation.

        `removed_at` is the result of `first_removal_time`, for the suggested `restore` command.
        """
        if self._max_delete is not None:
            reason = f"more than {counted(self._max_delete, 'file')} would be removed in one run, so none was removed"
        elif gone[0].action is SyncAction.DELETE:
            reason = f"has {_format_count(gone)} that are gone from {self._key}/ in the cluster. They were not deleted"
        else:
            state = f"lacks {_format_count(gone)}" if has_files(self._folder) else "is empty"
            reason = f"{state}; perhaps its disk is not mounted or was replaced. Nothing was removed from the cluster"
        option = "--yes" if self._max_delete is None else f"--max-delete {len(gone)}"
        return self._build_error(self._folder, reason, gone, option, removed_at)

    def _build_error(
        self, path: Path, reason: str, gone: Sequence[Step], option: str, removed_at: str = ""
    ) -> Unconfirmed:
        """Build an Unconfirmed error that explains what confirming would do, and how to get the files back instead."""
        does, instead, effect = [], [], []
        if lost := [step for step in gone if step.action is SyncAction.REMOVE]:
            does.append(f"removes {self._format_files(lost)} from {self._key}/ in the cluster, too")
            command = self._run("sync", str(self._folder), self._key, "--down", "--yes", *self._excluded.arguments())
            instead.append(f". To bring them back onto the disk instead, {command}")
            effect.append(f"remove {_format_count(lost)} from {self._key}/ in the cluster, too")
        if lost := [step for step in gone if step.action is SyncAction.DELETE]:
            does.append(f"deletes {self._format_files(lost)} here, too")
            command = self._run("restore", "-r", self._key, *(("--since", removed_at) if removed_at else ()))
            instead.append(f". To bring them back to the cluster instead, {command}")
            effect.append(f"delete {_format_count(lost)} in {path}, too")
        if lost := [step for step in gone if step.action is SyncAction.RETRIEVE]:
            does.append(f"retrieves {self._format_files(lost)} again")
            effect.append(f"retrieve {_format_count(lost)} to {path}")
        text = Explanation(reason, f"With {option}, sync {' and '.join(does)}{''.join(instead)}", ". ")
        error = Unconfirmed(str(path), text, len(gone), " and ".join(effect), reason, keys_digest(_keys(gone)))
        error.deletes = any(step.action is not SyncAction.RETRIEVE for step in gone)
        return error

    def _run(self, *words: str) -> str:
        """Return the phrase "run 'dfs-core WORDS'" for this sync's node. Quotes are not nested."""
        command = shell_line(("dfs-core", *words, *self._node_arguments))
        return f"run: {command}" if "'" in command else f"run '{command}'"

    def _format_files(self, steps: Sequence[Step]) -> str:
        """Format the number of files and the first few names, as in "5 files (a.jpg, b/c.jpg, d.jpg, …)"."""
        names = [step.pair.key.removeprefix(f"{self._key}/") for step in steps[:_NAMES_SHOWN]]
        more = ["…"] if len(steps) > _NAMES_SHOWN else []
        return f"{_format_count(steps)} ({', '.join([*names, *more])})"


def _keys(steps: Sequence[Step]) -> list[str]:
    return [step.pair.key for step in steps]


def _format_count(steps: Sequence[Step]) -> str:
    return f"{len(steps):,} file{'s' * (len(steps) != 1)}"
