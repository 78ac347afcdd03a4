"""Turn the draft of a pass into its plan, by applying the planning rules in order."""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Collection, Container
from dataclasses import replace

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.plan.batches import with_packed_files
from dfs_core.client.folders.plan.database_units import hold_unusable_databases
from dfs_core.client.folders.plan.guard import Verdict, hold_formerly_excluded, judge
from dfs_core.client.folders.plan.ignore_file_changes import hold_exposed, protect_rules
from dfs_core.client.folders.plan.leftover_folders import hold_leftover_folders
from dfs_core.client.folders.plan.losses import SpoiledFiles
from dfs_core.client.folders.plan.missing_disks import MissingDisks
from dfs_core.client.folders.plan.moved_exclusions import hold_moved_exclusions
from dfs_core.client.folders.plan.private_files import with_inherited_acls
from dfs_core.client.folders.plan.renames import plan_renames
from dfs_core.client.folders.plan.repository_units import plan_repositories
from dfs_core.client.folders.plan.returned_files import ReturnedFiles
from dfs_core.client.folders.plan.safe_replace import hold_open_files, with_preconditions
from dfs_core.client.folders.plan.similar_files import with_local_sources
from dfs_core.client.folders.plan.steps import DOWNLOADS, HoldReason, Judgement, Plan, Step, SyncAction, holding
from dfs_core.client.folders.plan.transfer_modes import with_upload_mode
from dfs_core.client.folders.plan.withheld_links import withhold_links, without_replacements


class Planner:
    """Makes the plans for the passes of one synced folder."""

    def __init__(self) -> None:
        self._spoiled_files = SpoiledFiles()
        self._returned_files = ReturnedFiles()

    async def plan(
        self, seen: Observation, draft: list[Step], unsettled: Collection[str], without_symlinks: Container[str]
    ) -> Plan:
        """Return the plan for the steps in `draft`. If the folder's own disk is missing, all its steps are held.

        `unsettled` are the keys of the ignore files that are still being saved, and `without_symlinks` those whose disk
        has no symlinks. The files that are still packed afterwards are the plan's `batches`.
        """
        plan = await self._plan(seen, draft, unsettled, without_symlinks)
        if plan.is_suspect and seen.new_files.file_count:
            draft = await asyncio.to_thread(with_packed_files, seen, draft)
            plan = await self._plan(seen, draft, unsettled, without_symlinks)
        return plan

    async def _plan(
        self, seen: Observation, draft: list[Step], unsettled: Collection[str], without_symlinks: Container[str]
    ) -> Plan:
        plan = Plan(draft)
        await plan_repositories(seen, plan)
        draft = plan.steps
        if seen.summary.stale:
            # The listing may lack keys or show replaced versions, so it must not change a file that exists.
            unsafe = {step.pair.key for step in draft if step.action is not SyncAction.RETRIEVE or step.pair.found}
            plan.steps = holding(draft, unsafe, HoldReason.STALE_LISTING)
        await withhold_links(seen, plan, without_symlinks)
        if question := await asyncio.to_thread(MissingDisks(seen).hold, plan):
            steps = [step.held(HoldReason.CONFIRMATION) for step in plan.steps]
            return Plan(steps, Judgement(question), plan.problems, plan.notices, lacks_own_disk=True, is_suspect=True)
        hold_formerly_excluded(seen, plan)
        returned = await self._returned_files.find(seen, plan.steps)
        finished = await _finish(seen, plan, returned.held(plan.steps), (), unsettled)
        verdict = Verdict() if seen.summary.stale else await judge(seen, finished.steps, self._spoiled_files)
        if verdict or returned.are_deleted:  # the guard must not ask about these deletions again
            steps = verdict.applied_to(returned.answered(plan.steps))
            finished = await _finish(seen, plan, steps, verdict.restored_rules, unsettled)
        finished.judgement = verdict.judgement
        finished.is_suspect = bool(verdict or plan.missing_disks) or verdict.judgement != Judgement()
        returned.add_to(finished, seen)
        if verdict.notice:
            finished.notices.append((seen.root.path, verdict.notice))
        await _add_preconditions(seen, finished)
        return finished


async def _finish(
    seen: Observation, begun: Plan, steps: list[Step], restored: Collection[str], unsettled: Collection[str]
) -> Plan:
    """Return a copy of the plan `begun` in which `steps` have their final actions, for the guard to judge."""
    plan = replace(begun, steps=steps, problems=[*begun.problems], kept_copies=[], unsaved_rules={}, changing_rules=[])
    await hold_moved_exclusions(seen, plan)
    await hold_exposed(seen, plan, restored)
    await protect_rules(seen, plan, restored, unsettled)
    plan.steps = await asyncio.to_thread(hold_leftover_folders, seen, plan.steps)
    plan.steps = await asyncio.to_thread(hold_unusable_databases, seen, plan.steps)
    await plan_renames(seen, plan)
    plan.steps = _with_returning_folders(plan.steps)
    return plan


async def _add_preconditions(seen: Observation, plan: Plan) -> None:
    """Examine the local files that the steps change. This can only save files, so the guard need not see it."""
    steps = await with_preconditions(seen, plan.steps)
    steps = await with_local_sources(seen, await hold_open_files(steps))
    steps = await with_inherited_acls(seen, steps)
    steps = without_replacements(steps, plan.withheld_links) if plan.withheld_links else steps
    uploads = (SyncAction.STORE, SyncAction.RENAME_KEY)
    plan.steps = [with_upload_mode(seen, step) if step.action in uploads else step for step in steps]
    for step in plan.steps:
        if step.expects is not None and step.action is SyncAction.RETRIEVE and stat.S_ISLNK(step.expects.st_mode):
            _, found, entry = step.pair
            if found is not None and entry is not None and not stat.S_ISLNK(entry.mode):
                text = "this symlink was replaced by the stored file; the file that it pointed to is unchanged"
                plan.notices.append((found.path, f"{found.path}: {text}"))


def _with_returning_folders(steps: list[Step]) -> list[Step]:
    """Download a folder entry instead of removing it if a download creates its directory again.

    The directory would otherwise get the permissions of the umask.
    """
    if not any(step.action is SyncAction.REMOVE and step.is_folder for step in steps):
        return steps
    downloads = (step.pair.key for step in steps if step.action in (*DOWNLOADS, SyncAction.CONFLICT))
    keys = {folder_key(above) for key in downloads for above in folders_above(key)}
    return [
        step._replace(action=SyncAction.RETRIEVE)
        if step.action is SyncAction.REMOVE and step.pair.key in keys
        else step
        for step in steps
    ]
