"""The guard against disasters, such as a restored backup, a damaged file system or a mistyped key prefix.

`guard_evidence` gathers the facts, and `guard_rules` decides which files are affected. This module holds their steps or
carries out the user's answer. The sync base records what is held, so that a partial comparison asks the same question.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below
from dfs_core.client.tree import Problem, has_files
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.first_removals import FirstRemovals, find_first_removals
from dfs_core.sync.plan.foreign_files import ForeignSteps
from dfs_core.sync.plan.guard_evidence import PassChanges
from dfs_core.sync.plan.guard_rules import Evidence, decide, mass_deletion, needs_answer_despite_limit
from dfs_core.sync.plan.ignore_file_changes import drops_rules, excluded_in_cluster
from dfs_core.sync.plan.losses import Loss, SpoiledFiles, in_history, is_tidied_up, replaces_synced_version
from dfs_core.sync.plan.questions import (
    excluded_question,
    first_sync_question,
    foreign_facts,
    question_about,
)
from dfs_core.sync.plan.steps import (
    REMOVALS,
    HoldReason,
    Judgement,
    Plan,
    Step,
    SyncAction,
    basic_steps,
    holding,
)
from dfs_core.sync.state.sync_base_rows import GuardRecord
from dfs_core.sync.tree_diff import is_at_or_below

_LOOKUPS_AT_ONCE = 100  # the search for a restored file ends with the first group that has one


@dataclass
class Verdict:
    """The guard's decision. If it has any keys, the plan must be made again from the changed draft."""

    judgement: Judgement = field(default_factory=Judgement)
    held: set[str] = field(default_factory=set)
    undoing: dict[str, SyncAction] = field(default_factory=dict)  # the actions that replace the drafted ones
    restored_rules: set[str] = field(default_factory=set)  # ignore files that look restored, whatever the user answers
    notice: str = ""

    def __bool__(self) -> bool:
        return bool(self.held or self.undoing or self.restored_rules)

    def applied_to(self, draft: list[Step]) -> list[Step]:
        def undone(step: Step, action: SyncAction) -> Step:
            # A deletion rests on the history, not on the sync base.
            return step._replace(action=action, base=None if action is SyncAction.DELETE else step.base)

        steps = [undone(one, self.undoing[one.pair.key]) if one.pair.key in self.undoing else one for one in draft]
        return holding(steps, self.held, HoldReason.CONFIRMATION)


def hold_formerly_excluded(seen: Observation, plan: Plan) -> None:
    """Hold the removals of files that were excluded at the last sync. They may have been deleted only to save space."""
    removals = [step for step in plan.steps if step.action in REMOVALS and step.base and step.base.was_excluded]
    keys = [step.pair.key for step in removals if not is_tidied_up(seen, step)]
    if keys and not seen.options.confirmed and not seen.options.confirmation.covers(keys):
        question = excluded_question(seen, keys)
        plan.problems.append(Problem(question.path, question))
        plan.steps = holding(plan.steps, set(keys), HoldReason.WAS_EXCLUDED)


async def judge(seen: Observation, steps: Sequence[Step], spoiled_files: SpoiledFiles) -> Verdict:
    """Judge the steps of one pass."""
    changes = PassChanges(seen, steps, await asyncio.to_thread(seen.base.guard_records))
    first = await find_first_removals(seen, changes.steps)
    foreign = await asyncio.to_thread(ForeignSteps, seen, changes.steps, is_first_sync=first.is_first_sync)
    evidence = await changes.evidence(spoiled_files, foreign.unconfirmed)
    return await _Guard(changes, evidence, foreign, first).verdict()


async def _any_in_history(seen: Observation, uploads: Sequence[Step]) -> bool:
    """Return whether one of these files has the content of an earlier version of its key."""
    steps = sorted(uploads, key=lambda one: one.pair.entry is None)  # a new file rarely has a history
    for start in range(0, len(steps), _LOOKUPS_AT_ONCE):
        if await in_history(seen, steps[start : start + _LOOKUPS_AT_ONCE]):
            return True
    return False


class _Guard:
    """Turns the findings about one pass, and the user's answer, into a verdict."""

    def __init__(self, changes: PassChanges, evidence: Evidence, foreign: ForeignSteps, first: FirstRemovals) -> None:
        self._foreign = foreign
        self._first = first
        self._changes = changes
        self._seen = changes.seen
        self._steps = changes.steps
        self._uploads = changes.uploads
        self._evidence = evidence
        self._max_delete = self._seen.options.confirmed or self._seen.options.max_delete
        self._findings = decide(evidence, self._max_delete, is_answer=bool(self._seen.options.confirmed))
        self._is_emptied = any(map(needs_answer_despite_limit, (evidence.missing_here, evidence.missing_there)))

    async def verdict(self) -> Verdict:
        options = self._seen.options
        damaged = self._findings.damaged
        verdict = Verdict(restored_rules=await self._restored_rules(is_accident=bool(damaged)))
        judgement = verdict.judgement
        if damaged and options.brings_back:
            verdict.undoing = await self._undoing()
            spoiled = (key for key, loss in damaged.items() if not loss.is_deletion)
            judgement.undone = frozenset(key for key in spoiled if verdict.undoing.get(key) is SyncAction.RETRIEVE)
        losses = self._unanswered(verdict.undoing)
        if losses:
            await self._ask(verdict, losses)
        else:
            gone = self._evidence.missing_here
            is_mass_removal = bool(mass_deletion(gone) or (options.confirmed and needs_answer_despite_limit(gone)))
            judgement.confirms_removals = is_mass_removal or options.confirmation.has_matched
            if self._changes.has_other_question and self._foreign.replaced_files:
                verdict.held = self._held_keys(self._foreign.all)
                verdict.notice = ". ".join(foreign_facts(self._seen, self._foreign))
        verdict.undoing |= dict.fromkeys(self._foreign.kept_folders | self._first.folders, SyncAction.KEEP)
        records = self._records(losses | {key: damaged[key] for key in judgement.undone})
        if records != self._changes.records:
            judgement.records = records
        return verdict

    def _unanswered(self, undone: Collection[str]) -> dict[str, Loss]:
        """Return the losses that the user has neither accepted nor undone."""
        options = self._seen.options
        losses = {key: loss for key, loss in self._changes.carried.items() if loss.is_deletion}
        losses |= self._first.files
        losses |= self._findings.deleted
        losses |= dict.fromkeys(self._foreign.unconfirmed, Loss.MISSING_HERE)
        if not options.brings_back and not options.confirmed:
            losses |= self._findings.damaged
        losses |= dict.fromkeys(self._findings.linked, Loss.BEHIND_SYMLINK)
        losses = {key: loss for key, loss in losses.items() if key not in undone}
        return {} if options.confirmation.covers(losses) else losses

    async def _ask(self, verdict: Verdict, losses: Mapping[str, Loss]) -> None:
        """Add the held keys and the question to `verdict`."""
        judgement = verdict.judgement
        affected = [step for step in self._steps if step.pair.key in losses]
        deleted = [step for step in affected if step.pair.key in self._findings.deleted]
        affected += (step for step in basic_steps(self._steps) if step.pair.key in self._first.files)
        if Loss.SET_BACK in losses.values():
            affected += basic_steps(await self._returned())
        if deleted or losses.keys() != self._first.files.keys():
            foreign = self._foreign.all
        else:  # only the rule for a first sync has found something
            foreign = await self._foreign.replacements_of_other_authors(self._seen)
        verdict.held = self._held_keys([*affected, *foreign])
        if verdict.held:
            if await self._is_about_first_sync(losses):
                waiting_uploads = self._foreign.replaced_files & verdict.held
                judgement.question = first_sync_question(
                    self._seen, sorted(losses), waiting_uploads, is_emptied=self._is_emptied
                )
            else:
                judgement.question = await question_about(
                    self._seen, losses, self._foreign, self._exceeded_limit(), is_emptied=self._is_emptied
                )
            # A caller confirms with the count as its limit, so it must include the rest of a held repository.
            waiting = verdict.held.intersection(self._evidence.missing_here.counted)
            judgement.question.count += len(waiting.difference(losses))
        # Without this mark, new files could make them look like a small deletion to the next run.
        judgement.unconfirmed_entries = {step.pair.key: step.unconfirmed_entry() for step in deleted}
        judgement.may_be_wrong_disk = any(losses[step.pair.key] is Loss.MISSING_HERE for step in deleted)

    async def _is_about_first_sync(self, losses: Mapping[str, Loss]) -> bool:
        """Return whether the rule for a first sync explains all `losses`. An empty directory may be a missing disk."""
        if losses != self._first.files:
            return False
        return not self._is_emptied or (
            self._seen.is_backup and await asyncio.to_thread(has_files, self._seen.real_folder)
        )

    def _exceeded_limit(self) -> int | None:
        """Return the user's limit for deletions if one side exceeds it, and otherwise None."""
        limit, sides = self._max_delete, (self._evidence.missing_here, self._evidence.missing_there)
        return limit if limit is not None and any(gone.exceed(limit) for gone in sides) else None

    def _records(self, held: Mapping[str, Loss]) -> dict[str, GuardRecord]:
        changes = self._changes
        records: dict[str, GuardRecord] = {}
        if not self._findings.damaged:
            records = changes.recent | dict.fromkeys(self._evidence.spoiled, GuardRecord(changes.now_s, 0))
        for key, loss in held.items():
            if loss.is_deletion:
                records[key] = GuardRecord(0, loss)
            elif self._evidence.waiting.get(key) is loss:
                records[key] = changes.records[key]
            else:
                records[key] = GuardRecord(changes.now_s, loss)
        return records

    # -- restores

    async def _returned(self) -> list[Step]:
        """Return the uploads of deleted or renamed files that the restore has brought back."""
        folder = self._findings.restored_folder
        if not folder:
            return []
        new = [step for step in self._uploads if step.pair.entry is None and not step.is_folder]
        keys = set(await in_history(self._seen, [step for step in new if is_below(step.pair.key, folder)]))
        return [step for step in new if step.pair.key in keys]

    async def _undoing(self) -> dict[str, SyncAction]:
        """Return the actions that give this machine the state of the cluster again.

        Files that the cluster's ignore file excludes are neither uploaded nor deleted.
        """
        returned = await self._returned()
        steps = [step for step in self._steps if step.pair.key in self._findings.damaged]
        repositories = {step.repository for step in steps if step.repository and step.pair.found}
        steps += [step for step in self._uploads if step.repository in repositories and replaces_synced_version(step)]
        steps += [step.source.step for step in returned if step.source and step.action is SyncAction.RENAME_KEY]
        actions = {step.pair.key: SyncAction.RETRIEVE for step in steps}
        actions |= {step.pair.key: SyncAction.DELETE for step in returned}
        return actions | dict.fromkeys(await excluded_in_cluster(self._seen, self._steps, actions), SyncAction.KEEP)

    async def _restored_rules(self, *, is_accident: bool) -> set[str]:
        """Return the keys of the ignore files that are deleted or go back while another file below them goes back.

        An earlier content alone is no sign of a restore, since that is also the result of removing a new pattern.
        """
        seen = self._seen
        dropped = [step for step in self._steps if step.pair.entry is not None and drops_rules(step)]
        if is_accident or not dropped:
            return {step.pair.key for step in dropped}
        uploads: dict[str, list[Step]] = {step.pair.key.rpartition("/")[0]: [] for step in dropped}
        for step in self._uploads:
            if step.size and not is_ignore_file(step.pair.key):
                for folder in uploads.keys() & folders_above(step.pair.key):
                    uploads[folder].append(step)
        restored = set()
        for step in dropped:
            below = uploads[step.pair.key.rpartition("/")[0]]
            if below and (step.intended is SyncAction.REMOVE or await in_history(seen, [step])):
                exposed = await excluded_in_cluster(seen, [step], [one.pair.key for one in below])
                others = [one for one in below if one.pair.key not in exposed]
                if await _any_in_history(seen, others):
                    restored.add(step.pair.key)
        return restored

    # -- holding

    def _held_keys(self, affected: Sequence[Step]) -> set[str]:
        """Return the keys of the `affected` steps, and of the steps that make no sense without them."""
        if not affected:
            return set()
        held = {step.pair.key for step in affected}
        links = self._changes.symlinks.keys() & {above for key in held for above in folders_above(key)}
        held |= links
        # A repository is valid only as a whole.
        repositories = {step.repository for step in affected}
        if self._findings.deleted:
            repositories.update(step.repository for step in self._steps if step.action in REMOVALS)
        for step in basic_steps(self._steps):
            if step.repository and step.repository in repositories and step.action is not SyncAction.AGREE:
                held.add(step.pair.key)
        return held | self._held_directories(held, links)

    def _held_directories(self, held: Collection[str], links: Collection[str]) -> set[str]:
        """Return the keys of the folder entries that must wait with the `held` files and symlinks."""
        above = {folder_key(folder) for key in held for folder in folders_above(key)}
        active = (step.pair.key for step in self._steps if step.pair.key not in held and not step.is_folder)
        is_wiped = bool(self._findings.deleted)
        matching = (pair.key for pair in (self._seen.matching if is_wiped else ()))
        needed = {folder_key(folder) for key in chain(active, matching) for folder in folders_above(key)} - above
        replaced = {*links, self._findings.restored_folder} - {""}

        def waits(step: Step) -> bool:
            key = step.pair.key
            if step.action in REMOVALS:
                return is_wiped or key in above or is_at_or_below(key, replaced)
            if is_wiped:  # an unused mount point is empty and has other permissions
                return key not in needed and step.action is not SyncAction.RENAME_KEY
            return key in above and not self._seen.overlap.has_keys_below(key.rpartition("/")[0])

        return {step.pair.key for step in basic_steps(one for one in self._steps if one.is_folder and waits(one))}
