"""The guard against accidents: count the files that a plan would delete, empty or set back, and hold too many of them.

A restored backup, a damaged file system and a mistyped key prefix all look like changes by the user. The guard judges
them by content (`losses`), and leaves out what git has done (`git_changes`). It asks the user in three cases:

- Many files are *spoiled* within a short time: emptied, set back, or replaced by symlinks. One git repository counts as
  many. The deletions then wait too, because an older copy lacks the newer files, and so do deleted files that return.
- None or hardly any of the files that both sides had are left. A deleted directory counts as one deletion, as long as
  something else is left next to it. A few old files that were replaced by as many new ones do not count, nor do the
  last one or two files of a folder, nor deletions that a user has confirmed on another machine.
- A symlink has replaced a directory, whose files still exist behind it or are many.

Only these steps are held. The sync base records them, so that a partial comparison asks the same question.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from dfs_core.client.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.folders.observe.local_tree import exists_behind
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.tree_overlap import MASS_DELETION_MIN
from dfs_core.client.folders.plan.git_changes import GitChanges, git_directory
from dfs_core.client.folders.plan.ignore_file_changes import drops_rules, excluded_in_cluster
from dfs_core.client.folders.plan.losses import (
    Loss,
    SpoiledFiles,
    in_history,
    is_emptied,
    is_symlink,
    net_deletions,
    new_files,
    replaces_synced_version,
    without_moved_contents,
)
from dfs_core.client.folders.plan.questions import excluded_question, question_about
from dfs_core.client.folders.plan.steps import (
    REMOVALS,
    HoldReason,
    Judgement,
    Plan,
    Step,
    SyncAction,
    basic_steps,
    holding,
)
from dfs_core.client.folders.state_db import GuardRecord
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.tree import Problem

MANY_FILES = 10
_MOST_FILES_MIN = 3  # this many count as many if they are most of the folder
_FEW_FILES = 2  # deleting this many synced files is an ordinary deletion, even if no file is left
_WINDOW_S = 600  # a restore that is still running is seen in several passes
_PROBED_FILES = 100
_BRIEF_HOLDS = (HoldReason.IGNORE_FILE, HoldReason.IN_USE)


@dataclass
class Verdict:
    """The guard's decision. If it has any keys, the plan must be made again from the changed draft."""

    judgement: Judgement = field(default_factory=Judgement)
    held: set[str] = field(default_factory=set)
    undoing: dict[str, SyncAction] = field(default_factory=dict)  # the actions that replace the drafted ones
    restored_rules: set[str] = field(default_factory=set)  # ignore files that look restored, whatever the user answers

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
    keys = [step.pair.key for step in plan.steps if step.action in REMOVALS and step.base and step.base.was_excluded]
    if keys and not seen.options.confirmed and not seen.options.confirmation.covers(keys):
        question = excluded_question(seen, keys)
        plan.problems.append(Problem(question.path, question))
        plan.steps = holding(plan.steps, set(keys), HoldReason.WAS_EXCLUDED)


class Guard:
    """Judges the steps of one pass."""

    def __init__(self, seen: Observation, steps: list[Step], spoiled_files: SpoiledFiles) -> None:
        self._seen, self._options, self._spoiled_files = seen, seen.options, spoiled_files
        self._limit = seen.options.confirmed or seen.options.max_delete
        # The steps that wait for an ignore file follow in the next pass, which may not know the user's answer.
        self._steps = [step for step in steps if step.hold is None or step.is_held_for(*_BRIEF_HOLDS)]
        self._unjudged = {step.pair.key for step in steps if step.hold and not step.is_held_for(*_BRIEF_HOLDS)}
        self._uploads = [step for step in self._steps if step.intended in (SyncAction.STORE, SyncAction.RENAME_KEY)]
        self._git = GitChanges(seen, self._steps)

    async def judge(self) -> Verdict:
        seen, options, now_s = self._seen, self._options, int(time.time())
        before = await asyncio.to_thread(seen.base.guard_records)
        waiting, compared = {key: _loss_of(one) for key, one in before.items() if one.held}, set(seen.compared_keys)
        carried = {
            key: one for key, one in waiting.items() if key in self._unjudged or not is_at_or_below(key, compared)
        }
        recent = {key: one for key, one in before.items() if not one.held and abs(now_s - one.noticed_s) < _WINDOW_S}
        for step in self._uploads if recent else ():
            recent.pop(step.pair.key, None)
        await self._git.drop_incomplete_repositories()

        suspects = {key for key, loss in waiting.items() if not loss.is_deletion}
        repositories = await self._spoiled_repositories(suspects, carried)
        spoiled = await self._spoiled(suspects, repositories)
        spoiled |= {key: loss for key, loss in carried.items() if not loss.is_deletion}
        deletions = await asyncio.to_thread(net_deletions, self._steps)
        linked, links = await asyncio.to_thread(self._behind_symlinks, deletions, waiting)
        massive, is_mass_removal = await self._mass_deletions(deletions, spoiled)
        is_accident = bool(spoiled) and (
            bool(suspects or repositories)
            or await self._are_many(len(spoiled.keys() | recent.keys()))
            or (self._limit is None and any(step.intended is SyncAction.REMOVE for step in massive))
        )
        verdict = Verdict(restored_rules=await self._restored_rules(is_accident=is_accident))
        judgement, losses = verdict.judgement, {step.pair.key: Loss.of_deletion(step) for step in massive}
        followers: list[Step] = []
        if is_accident and (options.brings_back or not options.confirmed):
            missing = await self._missing(deletions, repositories)
            followers = await self._returned(repositories)
            if options.brings_back:
                verdict.undoing = await self._undoing(spoiled, missing, followers)
                judgement.undone = frozenset(key for key in spoiled if verdict.undoing.get(key) is SyncAction.RETRIEVE)
                losses = {key: loss for key, loss in losses.items() if key not in verdict.undoing}
                followers = []
            else:
                losses |= dict.fromkeys((step.pair.key for step in missing), Loss.MISSING_HERE) | spoiled
        if self._limit is None:
            losses |= dict.fromkeys(linked - verdict.undoing.keys(), Loss.BEHIND_SYMLINK)
        losses = {key: loss for key, loss in carried.items() if loss.is_deletion} | losses

        is_accepted = bool(losses) and options.confirmation.covers(losses)
        records = {}
        if losses and not is_accepted:
            verdict.held = self._held_keys(losses, followers, links, repositories if is_accident else (), massive)
            judgement.question = (
                await question_about(seen, losses, self._limit if massive else None) if verdict.held else None
            )
            # Without this mark, new files could make them look like a small deletion to the next run.
            judgement.unconfirmed_entries = {
                step.pair.key: step.unconfirmed_entry() for step in massive if step.pair.key in losses
            }
            judgement.may_be_wrong_disk = any(losses.get(step.pair.key) is Loss.MISSING_HERE for step in massive)
            for key, loss in losses.items():
                noticed_s = 0 if loss.is_deletion else before[key].noticed_s if key in suspects else now_s
                records[key] = GuardRecord(noticed_s, loss)
        else:
            judgement.confirms_removals = is_mass_removal or options.confirmation.has_matched
        if not is_accident and not suspects:
            records = recent | dict.fromkeys(spoiled, GuardRecord(now_s, 0)) | records
        records |= {key: GuardRecord(now_s, spoiled[key]) for key in judgement.undone}
        judgement.records = records if records != before else None
        return verdict

    # -- spoiled files

    async def _spoiled_repositories(self, suspects: Collection[str], carried: dict[str, Loss]) -> list[str]:
        waiting = {git_directory(key) for key, loss in carried.items() if not loss.is_deletion}
        return [one for one in self._git.repositories if one in waiting or await self._git.has_gone_back(one, suspects)]

    async def _spoiled(self, suspects: Collection[str], repositories: Collection[str]) -> dict[str, Loss]:
        replacing = [step for step in self._uploads if step.base is not None and replaces_synced_version(step)]
        ordinary = [step for step in replacing if not self._git.is_internal(step)]
        if len(ordinary) >= _MOST_FILES_MIN:  # this saves looking up the files of a checkout
            ordinary = await self._git.not_by_git(ordinary)
        found = await self._spoiled_files.find(self._seen, ordinary, suspects)
        steps = await self._git.not_by_git([step for step in ordinary if step.pair.key in found])
        spoiled = {step.pair.key: found[step.pair.key] for step in await without_moved_contents(steps, self._uploads)}
        for step in replacing if repositories else ():
            if git_directory(step.pair.key) in repositories:
                spoiled[step.pair.key] = Loss.EMPTIED if is_emptied(step) else Loss.SET_BACK
        return spoiled

    async def _are_many(self, count: int) -> bool:
        if count < _MOST_FILES_MIN:
            return False
        return count >= MANY_FILES or 2 * count > await asyncio.to_thread(self._seen.base.file_count)

    async def _missing(self, deletions: Sequence[Step], repositories: Collection[str]) -> list[Step]:
        """Return the removals that may be part of the same accident as the spoiled files."""
        removals = [step for step in deletions if step.intended is SyncAction.REMOVE]
        inside = [step for step in removals if git_directory(step.pair.key) in repositories]
        return inside + await self._git.not_by_git([step for step in removals if not self._git.is_internal(step)])

    async def _returned(self, repositories: Collection[str]) -> list[Step]:
        """Return the uploads of deleted or renamed files that are back with a content that they had before."""
        new = [step for step in self._uploads if step.pair.entry is None and not step.is_folder]
        others = await self._git.not_by_git([step for step in new if not self._git.is_internal(step)])
        new = others + [step for step in new if git_directory(step.pair.key) in repositories]
        keys = set(await in_history(self._seen, new))
        return [step for step in new if step.pair.key in keys]

    async def _undoing(
        self, spoiled: Collection[str], missing: list[Step], returned: list[Step]
    ) -> dict[str, SyncAction]:
        """Return the actions that give this machine the state of the cluster again."""
        renamed = [one.source.step for one in returned if one.source and one.action is SyncAction.RENAME_KEY]
        keys = [step.pair.key for step in (*missing, *renamed)]
        keys += [step.pair.key for step in self._uploads if step.pair.key in spoiled]
        actions = dict.fromkeys(keys, SyncAction.RETRIEVE) | {step.pair.key: SyncAction.DELETE for step in returned}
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
                if await in_history(seen, sorted(others, key=lambda one: one.pair.entry is None)[:_PROBED_FILES]):
                    restored.add(step.pair.key)
        return restored

    # -- deletions

    def _behind_symlinks(self, deletions: Sequence[Step], waiting: dict[str, Loss]) -> tuple[set[str], set[str]]:
        """Return the keys of the files that would be removed because of a symlink, and those of the symlinks.

        Does blocking I/O.
        """
        removed = [step.pair.key for step in deletions if step.intended is SyncAction.REMOVE]
        new = {
            one.pair.key: one.pair.found.path for one in self._uploads if removed and one.pair.found and is_symlink(one)
        }
        by_link = defaultdict(list)
        for key in removed if new else ():
            for link in new.keys() & folders_above(key):
                by_link[link].append(key)
        files, links = {key for key in removed if waiting.get(key) is Loss.BEHIND_SYMLINK}, set()
        are_many = sum(map(len, by_link.values())) >= MANY_FILES
        for link, keys in by_link.items():
            names = (key.removeprefix(f"{link}/") for key in keys)
            if are_many or not files.isdisjoint(keys) or any(exists_behind(new[link], name) for name in names):
                files.update(keys)
                links.add(link)
        return files, links

    async def _mass_deletions(self, deletions: list[Step], spoiled: Collection[str]) -> tuple[list[Step], bool]:
        """Return the deletions that need confirmation, and whether other machines might ask about the removals."""
        found: list[Step] = []
        is_mass_removal = False
        for action in REMOVALS:
            all_gone = [step for step in deletions if step.intended is action]
            gone = [step for step in all_gone if not self._git.is_internal(step)]
            suspicious, is_local = await self._suspicious(gone, spoiled), action is SyncAction.REMOVE
            others = gone
            if is_local and (suspicious or len(gone) >= MASS_DELETION_MIN):
                others = await self._git.not_by_git(gone)
                is_mass_removal = bool(suspicious) or len(others) < len(gone)  # other machines cannot see git at work
            if self._limit is not None:
                found += all_gone if len(all_gone) > self._limit else []
            elif suspicious and is_local:
                found += await self._suspicious(others, spoiled)
            elif suspicious:
                versions = {step.pair.key: step.base.version for step in suspicious if step.base}
                confirmed = await self._seen.cluster.confirmed_deletions(versions)
                found += await self._suspicious([step for step in gone if step.pair.key not in confirmed], spoiled)
        return found, is_mass_removal

    async def _suspicious(self, gone: list[Step], spoiled: Collection[str]) -> list[Step]:
        """Return those of the deletions of one side that look like an accident."""
        if not gone:
            return []
        seen, is_local = self._seen, gone[0].intended is SyncAction.REMOVE
        marked = [step for step in gone if step.base is not None and step.base.was_unconfirmed]
        if len(gone) <= _FEW_FILES and all(step.base and step.base.shared for step in gone):
            return marked
        if len(gone) < MASS_DELETION_MIN:
            if not is_local and all(step.base is None for step in gone):
                return []  # these files were probably never stored, so they will be kept anyway
            new = new_files(self._steps, SyncAction.STORE if is_local else SyncAction.RETRIEVE)
            if len(gone) <= len(new) and not any(step.never_shared for step in gone):
                return []
        spoiled = spoiled if is_local else ()
        if seen.is_whole:
            are_few = seen.overlap.hardly_any_left([step.pair.key for step in gone], on_disk=is_local, spoiled=spoiled)
        else:
            are_few = 0 < await asyncio.to_thread(seen.base.file_count) <= len(gone) + len(spoiled)
        return gone if are_few else marked

    # -- holding

    def _held_keys(
        self,
        losses: Collection[str],
        returned: Sequence[Step],
        links: set[str],
        repositories: Collection[str],
        massive: Sequence[Step],
    ) -> set[str]:
        """Return the keys of the steps with `losses`, and of the steps that make no sense without them."""
        files = [step for step in self._steps if step.pair.key in losses]
        held = {step.pair.key for step in (*files, *basic_steps(returned))} | (links if files else set())
        # A repository is valid only as a whole.
        shrinking = (
            name for name, steps in self._git.repositories.items() if any(one.action in REMOVALS for one in steps)
        )
        for name in {*repositories, *(shrinking if massive else ())}:
            held.update(step.pair.key for step in self._git.repositories[name] if step.action is not SyncAction.AGREE)
        above = {folder_key(folder) for key in held for folder in folders_above(key)}
        active = (step for step in self._steps if massive and step.pair.key not in held and not step.is_folder)
        needed = {folder_key(folder) for step in active for folder in folders_above(step.pair.key)} - above
        lacks_files = any(step.intended in REMOVALS for step in files) and (bool(massive) or not links)
        for step in (step for step in self._steps if held and step.is_folder):
            key = step.pair.key
            if step.action in REMOVALS:
                is_held = lacks_files or key in above or is_at_or_below(key, links)
            elif massive:  # an unused mount point is empty and has other permissions
                is_held = key not in needed and step.action is not SyncAction.RENAME_KEY
            else:
                is_held = key in above and step.pair.entry is None and not self._is_stored(step)
            held.update(one.pair.key for one in basic_steps([step]) if is_held)
        return held

    def _is_stored(self, directory: Step) -> bool:
        return self._seen.overlap.has_keys_below(directory.pair.key.rpartition("/")[0])


def _loss_of(record: GuardRecord) -> Loss:
    """Return the loss of a held file. Release 0.10.0 has marked a deletion only by the lack of a time."""
    return Loss.MISSING_HERE if record == (0, Loss.SET_BACK) else Loss(record.held)
