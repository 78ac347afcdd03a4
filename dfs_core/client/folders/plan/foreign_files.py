"""Find the steps of a backup that remove or replace a *foreign* version: one that its directory has never had.

Such a version came from a phone or from another machine, and may exist nowhere else. Only the sync base tells it from a
file that the user has deleted. The first sync of a directory therefore has to treat both alike, as any mirror does.
But the sync base may have been lost, so the first sync does ask if the cluster shows that a version is foreign: a
backup has asked about it, or it has no permissions, unlike every file that comes from a directory.
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.plan.losses import is_tidied_up
from dfs_core.client.folders.plan.steps import Step, SyncAction, basic_steps
from dfs_core.client.local_files.sqlite_files import database_key
from dfs_core.encoding.control_messages import KeyEntry


class ForeignSteps:
    """The steps of one pass that remove, move or replace foreign versions."""

    def __init__(self, seen: Observation, steps: Sequence[Step]) -> None:
        """Does blocking I/O."""
        unknown = [step for step in basic_steps(steps) if _changes_unknown_version(step)] if seen.is_backup else []
        begun = seen.base.begun_uploads() if unknown else ()
        unknown = [step for step in unknown if step.pair.key not in begun]
        self.all = [step for step in unknown if step.pair.entry and not seen.base.is_own_version(step.pair.entry)]
        # In a repository that both sides have, `repository_units` has saved the work of others already.
        removals = [step for step in self.all if step.intended is SyncAction.REMOVE and not is_tidied_up(seen, step)]
        self.removed_files = {step.pair.key for step in removals if not step.is_folder}
        self.replaced_files = {
            step.pair.key for step in self.all if step.intended is SyncAction.STORE and not step.is_folder
        }
        has_device_files = any(not step.is_folder and not _is_from_directory(step) for step in removals)
        knows_foreign = seen.base.was_synced or (has_device_files and _has_lost_its_base(seen, steps))
        asks = knows_foreign and not seen.options.confirmed
        self.unconfirmed = self.removed_files if asks else set()
        # An empty folder is not worth a question, but a device may be about to upload to it.
        self.kept_folders = {step.pair.key for step in removals if step.is_folder and asks}
        self.unnoted: list[KeyEntry] = []  # the versions of `unconfirmed` that are not in QUESTIONED_REMOVALS yet

    async def recall_questions(self, seen: Observation) -> None:
        """Let a first sync ask like any other if an earlier backup has asked about one of its removals."""
        entries = [one.pair.entry for one in self.all if one.pair.entry and one.pair.key in self.removed_files]
        if entries and not seen.options.confirmed:
            asked = await seen.cluster.questioned_removals({entry.key: entry.version for entry in entries})
            if asked or self.unconfirmed:
                self.unconfirmed = self.removed_files
                self.unnoted = [entry for entry in entries if entry.key not in asked]


def _is_from_directory(step: Step) -> bool:
    """Return whether the stored version has permissions. Uploads through S3, the drive or a pipe have none."""
    return step.pair.entry is not None and step.pair.entry.mode != 0


def _has_lost_its_base(seen: Observation, steps: Sequence[Step]) -> bool:
    """Return whether these files were stored from a directory before, and not by a program such as rclone."""
    was_stored = any(step.pair.found and not step.is_folder and _is_from_directory(step) for step in steps)
    was_stored = was_stored or any(pair.entry and pair.entry.mode for pair in seen.matching)
    return was_stored and not seen.base.has(seen.root.key, or_below=True)


def _changes_unknown_version(step: Step) -> bool:
    entry, base = step.pair.entry, step.base
    if entry is None or step.intended not in (SyncAction.STORE, SyncAction.REMOVE):
        return False
    if base is None or step.never_shared:
        return True
    if step.is_folder or database_key(entry.key):  # a stored journal has the entry of its database
        return False
    return not base.has_content_of(entry) and not base.is_newer_than(entry)
