"""Find the steps of a backup that remove or replace a *foreign* version: one that its directory has never had.

Such a version came from a phone or from another machine, and may exist nowhere else. Only the sync base tells it from a
file that the user has deleted. A first sync asks about both kinds (`first_removals`).
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client.local_files.sqlite_files import database_key
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.losses import is_tidied_up
from dfs_core.sync.plan.steps import Step, SyncAction, basic_steps


class ForeignSteps:
    """The steps of one pass that remove, move or replace foreign versions."""

    def __init__(self, seen: Observation, steps: Sequence[Step], *, is_first_sync: bool) -> None:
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
        asks = not is_first_sync and not seen.options.confirmed
        self.unconfirmed = self.removed_files if asks else set()
        # An empty folder is not worth a question, but a device may be about to upload to it.
        self.kept_folders = {step.pair.key for step in removals if step.is_folder and asks}

    async def replacements_of_other_authors(self, seen: Observation) -> list[Step]:
        """Return the uploads that replace a version which another machine or an access key has stored.

        Without a sync base, this machine's own earlier uploads look foreign too. The backup of its edits goes on.
        """
        uploads = [step for step in self.all if step.pair.key in self.replaced_files]
        own = await seen.cluster.own_author() if uploads else ""
        return [step for step in uploads if step.pair.entry and step.pair.entry.stored_by != own]


def _changes_unknown_version(step: Step) -> bool:
    entry, base = step.pair.entry, step.base
    if entry is None or step.intended not in (SyncAction.STORE, SyncAction.REMOVE):
        return False
    if base is None or step.never_shared:
        return True
    if step.is_folder or database_key(entry.key):  # a stored journal has the entry of its database
        return False
    return not base.has_content_of(entry) and not base.is_newer_than(entry)
