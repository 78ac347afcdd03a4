"""Gather the facts about one pass on which `guard_rules` decides."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.sync.observe.local_tree import exists_behind
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.observe.tree_overlap import is_hidden
from dfs_core.sync.plan.guard_rules import Deletions, Evidence, mass_deletion, needs_answer_despite_limit
from dfs_core.sync.plan.losses import (
    Loss,
    SpoiledFiles,
    is_git_object,
    is_symlink,
    is_tidied_up,
    net_deletions,
    new_files,
    replaces_synced_version,
    without_moved_contents,
)
from dfs_core.sync.plan.steps import RENAMES, HoldReason, Step, SyncAction
from dfs_core.sync.state.sync_base_rows import GuardRecord
from dfs_core.sync.tree_diff import is_at_or_below

_WINDOW_S = 600  # a restore that is still running is seen in several passes
# Such steps follow in the next pass, which may not know the user's answer.
_BRIEF_HOLDS = (HoldReason.IGNORE_FILE, HoldReason.IN_USE)


class PassChanges:
    """The steps of one pass that the guard judges, and its `records` of earlier passes."""

    def __init__(self, seen: Observation, steps: Sequence[Step], records: Mapping[str, GuardRecord]) -> None:
        self.seen = seen
        self.records = records
        self.now_s = int(time.time())
        self.steps = [step for step in steps if step.hold is None or step.is_held_for(*_BRIEF_HOLDS)]
        self.uploads = [step for step in self.steps if step.intended in (SyncAction.STORE, SyncAction.RENAME_KEY)]
        self.symlinks = {
            one.pair.key: one.pair.found.path for one in self.uploads if one.pair.found and is_symlink(one)
        }
        self.has_other_question = any(
            one.is_held_for(HoldReason.MISSING_DISK, HoldReason.WAS_EXCLUDED) for one in steps
        )
        self._waiting = {key: _loss_of(record) for key, record in records.items() if record.held}
        unjudged = {step.pair.key for step in steps if step.hold and not step.is_held_for(*_BRIEF_HOLDS)}
        compared = set(seen.compared_keys)
        # The held files about which this pass knows nothing new:
        self.carried = {
            key: loss for key, loss in self._waiting.items() if key in unjudged or not is_at_or_below(key, compared)
        }
        # The spoiled files that have passed a short time ago, and have not changed since:
        self.recent = {key: record for key, record in records.items() if not record.held and self._is_recent(record)}
        for step in self.uploads:
            self.recent.pop(step.pair.key, None)

    def _is_recent(self, record: GuardRecord) -> bool:
        return abs(self.now_s - record.noticed_s) < _WINDOW_S

    async def evidence(self, spoiled_files: SpoiledFiles, foreign: Collection[str]) -> Evidence:
        """Return the facts, apart from the removals of the keys in `foreign`."""
        suspects = {key for key, loss in self._waiting.items() if not loss.is_deletion}
        replacing = [step for step in self.uploads if replaces_synced_version(step)]
        replacing = [step for step in replacing if step.size or not step.repository]  # git empties expired reflogs
        found = await spoiled_files.find(self.seen, replacing, suspects)
        lost = await without_moved_contents([step for step in replacing if step.pair.key in found], self.uploads)
        spoiled = {step.pair.key: found[step.pair.key] for step in lost}
        spoiled |= {key: loss for key, loss in self.carried.items() if not loss.is_deletion}
        deletions = await asyncio.to_thread(net_deletions, self.steps)
        deletions = [step for step in deletions if step.pair.key not in foreign]
        if not spoiled and not deletions:
            return Evidence()
        set_back = [step for step in lost if spoiled[step.pair.key] is Loss.SET_BACK]
        checked_out = await asyncio.to_thread(self._checked_out, set_back) - suspects
        spoiled = {key: loss for key, loss in spoiled.items() if key not in checked_out}
        here = [step for step in deletions if step.intended is SyncAction.REMOVE]
        there = [step for step in deletions if step.intended is SyncAction.DELETE]
        below_symlinks, behind_symlinks = await asyncio.to_thread(self._below_symlinks, here)
        files = 0
        if spoiled or below_symlinks:  # counting reads the whole sync base
            files = await asyncio.to_thread(self.seen.base.file_count, with_empty=True, with_git=False)
        return Evidence(
            files=files,
            new_files=len(new_files(self.steps, SyncAction.STORE)),
            spoiled=spoiled,
            checked_out=checked_out,
            recently_spoiled=len(self.recent),
            missing_here=await self._deletions(here, spoiled),
            missing_there=await self._missing_there(there),
            below_symlinks=below_symlinks,
            behind_symlinks=behind_symlinks,
            waiting=self._waiting,
            long_waiting={key for key in suspects if not self._is_recent(self.records[key])},
        )

    def _checked_out(self, set_back: Sequence[Step]) -> set[str]:
        """Return the keys of those files that git may have written, and have a new mtime. Does blocking I/O.

        A checkout can set back any share of a folder, but unlike most restores it never sets back an mtime.
        """
        keys = [
            step.pair.key
            for step in set_back
            if step.pair.found and step.base and step.pair.found.facts.st_mtime_ns >= step.base.mtime_ns
        ]
        folders = {above for key in keys for above in folders_above(key) if len(above) >= len(self.seen.root.key)}
        work_trees = {folder for folder in folders if disk.lexists(self.seen.disk_path(f"{folder}/.git"))}
        repositories = {step.repository for step in set_back if step.repository}
        return {key for key in keys if is_at_or_below(key, work_trees | repositories)}

    def _below_symlinks(self, removals: Sequence[Step]) -> tuple[list[str], list[str]]:
        """Return `Evidence.below_symlinks` and `Evidence.behind_symlinks`. Does blocking I/O."""
        by_link = defaultdict(list)
        for step in removals:
            for link in self.symlinks.keys() & folders_above(step.pair.key):
                by_link[link].append(step.pair.key)
        below: list[str] = []
        behind: list[str] = []
        for link, keys in by_link.items():
            below += keys
            if any(exists_behind(self.symlinks[link], key.removeprefix(f"{link}/")) for key in keys):
                behind += keys
        return below, behind

    async def _missing_there(self, steps: Sequence[Step]) -> Deletions:
        gone = await self._deletions(steps)
        if not mass_deletion(gone) and not needs_answer_despite_limit(gone):  # this saves the request
            return gone
        versions = {step.pair.key: step.base.version for step in steps if step.base}
        confirmed = await self.seen.cluster.confirmed_deletions(versions)
        others = [step for step in steps if step.pair.key not in confirmed]
        return replace(await self._deletions(others), keys=gone.keys, tidied=gone.tidied)

    async def _deletions(self, steps: Sequence[Step], spoiled: Collection[str] = ()) -> Deletions:
        """Describe the deletions of one side, on which the `spoiled` files count as gone too."""
        overlap = self.seen.overlap
        keys = [step.pair.key for step in steps]
        gone = [step for step in steps if not is_tidied_up(self.seen, step)]
        tidied = len(steps) - len(gone)
        if not gone:
            return Deletions(keys, tidied=tidied)
        counted = [step.pair.key for step in gone]
        is_local = gone[0].intended is SyncAction.REMOVE
        new = new_files(self.steps, SyncAction.STORE if is_local else SyncAction.RETRIEVE)
        asked_about = [step for step in gone if step.base and step.base.was_unconfirmed]
        if all(map(is_git_object, asked_about)):  # a backup keeps objects, so these stay when all else has come back
            asked_about = []
        worst_case = Deletions(
            keys,
            counted,
            unconfirmed=[step.pair.key for step in asked_about],
            hardly_any_left=True,
            were_synced=all(step.base and step.base.shared for step in gone),
            were_never_stored=not is_local and all(step.base is None for step in gone),
            are_replaced=len(gone) <= len(new) and not any(step.never_shared for step in gone),
            tidied=tidied,
            is_emptied=await self._is_emptied(counted, is_local=is_local),
        )
        if not mass_deletion(worst_case):  # this saves counting the other files
            return worst_case
        if self.seen.is_whole:
            renames = [step for step in self.steps if step.action in RENAMES]
            added = (step.pair.key for step in (*new, *renames))
            hardly_any_left = overlap.only_hidden_left(counted, added) or overlap.hardly_any_left(
                counted, on_disk=is_local, spoiled=len(spoiled), renamed=len(renames)
            )
        else:
            hardly_any_left = 0 < await asyncio.to_thread(self.seen.base.file_count) <= len(gone) + len(spoiled)
        return replace(worst_case, hardly_any_left=hardly_any_left)

    async def _is_emptied(self, gone: Collection[str], *, is_local: bool) -> bool:
        """Return `Deletions.is_emptied` for the side that lacks the keys in `gone`."""
        seen, top = self.seen, self.seen.root.key
        if seen.overlap.has_visible_local_file if is_local else seen.overlap.has_visible_stored_file:
            return False
        visible = sum(not is_hidden(key, top) for key in gone)
        if seen.is_whole:
            # A folder that has only hidden files is emptied only when the last of them go.
            return bool(visible) or not seen.overlap.files
        return bool(visible) and not await asyncio.to_thread(seen.base.has_more_visible_files, top, visible)


def _loss_of(record: GuardRecord) -> Loss:
    """Return the loss of a held file. Release 0.10.0 has marked a deletion only by the lack of a time."""
    return Loss.MISSING_HERE if record == (0, Loss.SET_BACK) else Loss(record.held)
