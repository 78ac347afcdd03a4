"""Change nothing on a disk that may not be the one that the sync base describes.

An unmounted disk, or another one at the same place, looks as if the user had deleted every file. So if files are
missing on a file system that was mounted or unmounted since the last run, or that has lost all its files, nothing on it
is synced, in either direction. The same holds for an unmounted one that had no files.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from dfs_core.client.filename_key_mapping import is_below, key_part
from dfs_core.client.tree import Problem
from dfs_core.disk.mounts import mounts_of
from dfs_core.errors import Unconfirmed
from dfs_core.sync.delete_confirmation import keys_digest
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.tree_overlap import Overlap
from dfs_core.sync.plan.questions import deletion_question, file_count
from dfs_core.sync.plan.steps import HoldReason, Plan, Step, SyncAction, holding


def unmounted(known: set[Path], folder: Path) -> set[Path]:
    """Return those of the mount points `known` that `folder` no longer spans. Does blocking I/O."""
    return known - {mount.path for mount in mounts_of(folder)}


class MissingDisks:
    """Holds the steps on the disks of one synced folder that have changed since the last run."""

    def __init__(self, seen: Observation) -> None:
        self._seen, self._key = seen, seen.root.key

    @property
    def _folder(self) -> Path:
        return self._seen.real_folder

    def hold(self, plan: Plan) -> Unconfirmed | None:
        """Hold the steps on missing disks below the folder. Does blocking I/O.

        Returns the question if the folder's own disk is missing. No step may then be carried out.
        """
        seen, options, overlap = self._seen, self._seen.options, self._seen.overlap
        now = {mount.path for mount in mounts_of(self._folder)}
        plan.mounts = known = seen.base.mounts() or now
        emptied = {
            path for path in known & now if seen.is_whole and not overlap.has_common_files_below(self._key_of(path))
        }
        for before, after in self._changed_mounts(known, now, emptied):
            mount = max(before | after, key=lambda path: len(path.parts))
            inside = [step for step in plan.steps if self._is_in(step, mount)]
            if seen.is_whole:  # otherwise the disk waits for the next full comparison
                missing = [step for step in inside if _is_missing(step)]
                gone = [step for step in missing if step.action is not SyncAction.KEEP]
                is_bare = not missing and mount not in after and self._is_bare_mount_point(mount, inside, overlap)
                asked = [self._key_of(mount)] if is_bare else [step.pair.key for step in gone]
                if options.confirmed or not (missing or is_bare) or options.confirmation.covers(asked):
                    plan.mounts = plan.mounts - before | after  # its files are present, or the user has confirmed
                    continue
                if is_bare:
                    error = self._bare_mount_point_error(mount, inside)
                elif gone:
                    error = self._missing_files_error(mount, before, after, gone)
                else:
                    continue
                error.unmounted = mount not in after
                if self._folder.is_relative_to(mount):
                    return error
                plan.problems.append(Problem(error.path, error))
            plan.steps = holding(plan.steps, {step.pair.key for step in inside}, HoldReason.MISSING_DISK)
            plan.missing_disks.add(self._key_of(mount))
        return None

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
        text = f"{reason}. Mount it again, or run sync once with --yes to {effect}"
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
        text = f"{state} the last run, and lacks {file_count(len(gone))}. Nothing on that disk was synced"
        return deletion_question(self._seen, mount, text, {step.pair.key: step.action for step in gone}, "--yes")

    def _key_of(self, mount: Path) -> str:
        """Return the key prefix that corresponds to the mount point `mount`."""
        if self._folder.is_relative_to(mount):
            return self._key
        return "/".join((self._key, *map(key_part, mount.relative_to(self._folder).parts)))

    def _is_in(self, step: Step, mount: Path) -> bool:
        return step.hold is None and is_below(step.pair.key, self._key_of(mount))


def _is_missing(step: Step) -> bool:
    """Return whether the step is for a file that was on disk at the last run and is missing now."""
    return step.pair.found is None and step.base is not None and not step.is_folder
