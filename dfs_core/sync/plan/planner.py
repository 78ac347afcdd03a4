"""Turn the draft of a sync pass into its plan, by applying the planning rules in order.

A *pass* is one run of a sync. It compares a directory with the cluster (`Observation`), and drafts a `Step` for each
file that differs, without regard to other files. The planner then corrects that draft in four stages:

1. It plans git repositories as a whole, and *holds* the steps that are unsafe now. A held step waits for a later pass.
2. `_refine` applies the rules that concern several files, such as renames.
3. The *guard* (`guard.judge`) looks for disasters such as a mass deletion. If it changes steps, stage 2 is repeated.
4. `_prepare_steps` examines the local files, and adds what is needed to carry out each step.

Planning only reads. It changes neither the directory nor the cluster.
"""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Collection, Container
from dataclasses import replace

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.errors import Unconfirmed
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.batches import with_all_files
from dfs_core.sync.plan.database_units import hold_unusable_databases
from dfs_core.sync.plan.guard import Verdict, hold_formerly_excluded, judge
from dfs_core.sync.plan.ignore_file_changes import hold_exposed, protect_rules
from dfs_core.sync.plan.leftover_folders import hold_leftover_folders
from dfs_core.sync.plan.losses import SpoiledFiles
from dfs_core.sync.plan.merges import MergeGuard
from dfs_core.sync.plan.missing_disks import MissingDisks
from dfs_core.sync.plan.moved_exclusions import hold_moved_exclusions
from dfs_core.sync.plan.private_files import with_inherited_acls
from dfs_core.sync.plan.renames import plan_renames
from dfs_core.sync.plan.repository_units import plan_repositories
from dfs_core.sync.plan.returned_files import ReturnedFiles
from dfs_core.sync.plan.safe_replace import hold_open_files, with_preconditions
from dfs_core.sync.plan.similar_files import with_local_sources
from dfs_core.sync.plan.steps import DOWNLOADS, HoldReason, Judgement, Plan, Step, SyncAction, holding
from dfs_core.sync.plan.transfer_modes import with_upload_mode
from dfs_core.sync.plan.withheld_links import withhold_links, without_replacements


class Planner:
    """Makes the plans for the passes of one synced folder."""

    def __init__(self) -> None:
        self._spoiled_files = SpoiledFiles()
        self._returned_files = ReturnedFiles()
        self._merges = MergeGuard()

    async def plan(
        self, observation: Observation, draft: list[Step], unsettled: Collection[str], without_symlinks: Container[str]
    ) -> Plan:
        """Return the plan for the steps in `draft`. A merge or a missing disk of the folder holds all steps.

        `unsettled` has the keys of the ignore files that a program is still saving. `without_symlinks` has the keys
        whose disk does not support symlinks.
        """
        merge = await self._merges.question(observation, draft)
        if merge is not None and not observation.options.dry_run:
            return _blocked_plan(Plan(draft), merge)
        plan = await self._plan(observation, draft, unsettled, without_symlinks)
        # To save memory, the draft lacks most new and kept files (see `batches`). A question must count them too.
        if plan.is_suspect and observation.has_packed_steps:
            full_draft = await asyncio.to_thread(with_all_files, observation, draft)
            plan = await self._plan(observation, full_draft, unsettled, without_symlinks)
        if merge is not None:  # a dry run shows what the merge would do, and the question that would follow
            plan.notices.insert(0, (merge.path, str(merge) if observation.options.suggests_options else merge.problem))
        return plan

    async def _plan(
        self, observation: Observation, draft: list[Step], unsettled: Collection[str], without_symlinks: Container[str]
    ) -> Plan:
        plan = Plan(draft)
        await plan_repositories(observation, plan)
        if observation.summary.stale:
            _hold_for_stale_listing(plan)
        await withhold_links(observation, plan, without_symlinks)
        if question := await asyncio.to_thread(MissingDisks(observation).hold, plan):
            return _blocked_plan(plan, question)
        hold_formerly_excluded(observation, plan)
        plan = await self._refine_and_guard(observation, plan, unsettled)
        await _prepare_steps(observation, plan)
        return plan

    async def _refine_and_guard(self, observation: Observation, unrefined: Plan, unsettled: Collection[str]) -> Plan:
        """Return a refined copy of the plan, with the guard's verdict applied."""
        # Local files that the cluster has deleted probably come from an old backup, so they wait for the user's answer.
        returned_files = await self._returned_files.find(observation, unrefined.steps)
        steps = returned_files.held(unrefined.steps)
        plan = await _refine(observation, unrefined, steps, restored_rules=(), unsettled=unsettled)
        verdict = Verdict() if observation.summary.stale else await judge(observation, plan.steps, self._spoiled_files)
        # The user's answer is applied only now, so that the guard does not ask about those deletions again.
        if verdict or returned_files.are_deleted:
            steps = verdict.applied_to(returned_files.answered(unrefined.steps))
            plan = await _refine(observation, unrefined, steps, verdict.restored_rules, unsettled)
        plan.judgement = verdict.judgement
        has_findings = bool(verdict) or verdict.judgement != Judgement()
        plan.is_suspect = has_findings or bool(unrefined.missing_disks)
        returned_files.add_to(plan, observation)
        if verdict.notice:
            plan.notices.append((observation.root.path, verdict.notice))
        return plan


def _hold_for_stale_listing(plan: Plan) -> None:
    """Hold all steps except the downloads of new files, since the listing may lack keys or show replaced versions."""
    unsafe = {step.pair.key for step in plan.steps if step.action is not SyncAction.RETRIEVE or step.pair.found}
    plan.steps = holding(plan.steps, unsafe, HoldReason.STALE_LISTING)


def _blocked_plan(plan: Plan, question: Unconfirmed) -> Plan:
    """Return a plan in which every step waits for the answer to `question`."""
    steps = [step.held(HoldReason.CONFIRMATION) for step in plan.steps]
    return Plan(steps, Judgement(question), plan.problems, plan.notices, is_blocked=True, is_suspect=True)


async def _refine(
    observation: Observation,
    unrefined: Plan,
    steps: list[Step],
    restored_rules: Collection[str],
    unsettled: Collection[str],
) -> Plan:
    """Return a copy of the plan `unrefined` in which `steps` have their final actions.

    `restored_rules` has the keys of the ignore files that seem to have been restored from a backup.
    """
    # The rules add to these fields, and a second call must not see the additions of the first.
    plan = replace(
        unrefined, steps=steps, problems=[*unrefined.problems], kept_copies=[], unsaved_rules={}, changing_rules=[]
    )
    await hold_moved_exclusions(observation, plan)
    await hold_exposed(observation, plan, restored_rules)
    await protect_rules(observation, plan, restored_rules, unsettled)
    plan.steps = await asyncio.to_thread(hold_leftover_folders, observation, plan.steps)
    plan.steps = await asyncio.to_thread(hold_unusable_databases, observation, plan.steps)
    await plan_renames(observation, plan)
    plan.steps = _with_recreated_folders(plan.steps)
    return plan


async def _prepare_steps(observation: Observation, plan: Plan) -> None:
    """Give the steps their preconditions, local sources and permissions.

    These rules can only prevent the loss of files, so the guard need not see their result.
    """
    steps = await with_preconditions(observation, plan.steps)
    steps = await hold_open_files(steps)
    steps = await with_local_sources(observation, steps)
    steps = await with_inherited_acls(observation, steps)
    if plan.withheld_links:
        steps = without_replacements(steps, plan.withheld_links)
    uploads = (SyncAction.STORE, SyncAction.RENAME_KEY)
    plan.steps = [with_upload_mode(observation, step) if step.action in uploads else step for step in steps]
    _add_notices_of_replaced_symlinks(plan)


def _add_notices_of_replaced_symlinks(plan: Plan) -> None:
    for step in plan.steps:
        if step.expects is not None and step.action is SyncAction.RETRIEVE and stat.S_ISLNK(step.expects.st_mode):
            _, found, entry = step.pair
            if found is not None and entry is not None and not stat.S_ISLNK(entry.mode):
                text = "this symlink was replaced by the stored file; the file that it pointed to is unchanged"
                plan.notices.append((found.path, f"{found.path}: {text}"))


def _with_recreated_folders(steps: list[Step]) -> list[Step]:
    """Download the key of a deleted directory instead of removing it, if a download creates the directory again.

    That key (a *folder entry*) has the permissions of the directory, which would otherwise get those of the umask.
    """
    if not any(step.action is SyncAction.REMOVE and step.is_folder for step in steps):
        return steps
    download_keys = (step.pair.key for step in steps if step.action in (*DOWNLOADS, SyncAction.CONFLICT))
    recreated = {folder_key(above) for key in download_keys for above in folders_above(key)}
    return [
        step._replace(action=SyncAction.RETRIEVE)
        if step.action is SyncAction.REMOVE and step.pair.key in recreated
        else step
        for step in steps
    ]
