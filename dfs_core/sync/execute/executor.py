"""Carry out the steps of a plan, in an order that loses nothing if the pass is interrupted at any point.

The order is: prerequisites, conflict copies, renames, local deletions, downloads, uploads, and removals in the cluster.
Removals precede the uploads only to make room in a quota. A step whose precondition fails is left to the next pass.
Steps of a later `Wave` follow in the same order. The batches of new files (`plan.batches`) follow the downloads and the
uploads of the first wave.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from dfs_core.client.api.version_notes import CONFIRMED_DELETIONS
from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.errors import InvalidInput
from dfs_core.sync.execute.conflict_copies import resolve_name_clashes, set_conflicts_aside
from dfs_core.sync.execute.database_journals import prepare_databases
from dfs_core.sync.execute.delete_propagation import (
    delete_files,
    has_surviving_folders,
    remove_empty,
    remove_keys,
)
from dfs_core.sync.execute.execution import Execution, in_batches
from dfs_core.sync.execute.ignore_files import IgnoreFiles
from dfs_core.sync.execute.leftover_files import LeftoverFiles, remove_abandoned_downloads
from dfs_core.sync.execute.quota_room import OverQuota, QuotaRoom, report_stalled_repositories
from dfs_core.sync.execute.readonly_dirs import ReadOnlyDirs
from dfs_core.sync.execute.real_names import restore_real_names
from dfs_core.sync.execute.rename import change_cases, rename_keys
from dfs_core.sync.execute.renamed_folder_copies import RenamedFolderCopies
from dfs_core.sync.execute.repositories import has_moved_ref, ready_steps, report_removals, rescue_commits
from dfs_core.sync.execute.transfers import Downloads, Uploads, touch_files
from dfs_core.sync.execute.withheld_links import follow_directories
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.losses import is_tidied_up
from dfs_core.sync.plan.renames import renamed_folders
from dfs_core.sync.plan.steps import (
    DOWNLOADS,
    HoldReason,
    Plan,
    Step,
    SyncAction,
    Wave,
    basic_steps,
    transfer_size,
)


class Schedule(Protocol):
    """Divides the transfers of a continuous sync (see `scheduler`)."""

    over_quota: dict[str, Step]

    def split(
        self, seen: Observation, steps: list[Step], read_only: Collection[str]
    ) -> tuple[list[Step], list[Step]]: ...
    def waiting_uploads(self) -> list[Step]: ...
    def uploading(self, keys: Collection[str]) -> AbstractContextManager[dict[str, int]]: ...
    def wait_for_room(self, refused: Iterable[Step], removals: Iterable[Step]) -> None: ...


class Executor:
    """Carries out one plan."""

    def __init__(self, run: Execution, plan: Plan, leftovers: LeftoverFiles, schedule: Schedule | None) -> None:
        self._run, self._plan, self._leftovers, self._schedule = run, plan, leftovers, schedule
        self._readonly_dirs, self._readonly_keys = ReadOnlyDirs(), set[str]()
        self._later: list[Step] = []
        self._refused: list[Step] = []  # the uploads for which the cluster had no room
        self._over_quota: OverQuota = {}

    async def execute(self) -> list[Step]:
        """Carry out the steps, except the transfers that the schedule leaves for later, which are returned."""
        run, plan = self._run, self._plan
        planned, ignore_files = list(basic_steps(plan.steps)), IgnoreFiles(run)
        if plan.judgement.confirms_removals:
            removals = (step.pair.entry for step in planned if step.action is SyncAction.REMOVE and step.pair.entry)
            await CONFIRMED_DELETIONS.add(run.client, removals)
        try:
            await asyncio.to_thread(self._make_writable, planned)
            steps = await ignore_files.prepare(plan)
            await remove_abandoned_downloads(run, planned)
            await asyncio.to_thread(self._leftovers.note_new_folders, run, planned)
            prepared = await rescue_commits(run, plan.rescues, await prepare_databases(run, steps))
            substituted: dict[str, Path] = {}
            done: list[Step] = []
            for wave in Wave:
                if (ready := ready_steps(run, prepared, wave)) or wave is Wave.FIRST:
                    substituted |= (await self._carry_out(ready, planned)).substituted
                    done += (step for step in ready if step.repository and step.hold is None)
            if self._over_quota:
                report_stalled_repositories(run, prepared, self._over_quota)
            report_removals(run.seen, plan, done, run.report)
            await ignore_files.finish()
            await self._leftovers.tidy(run, steps, ignore_files.kept)
            await restore_real_names(run, planned, substituted)
            if await has_surviving_folders(run, planned) or await has_moved_ref(run, planned):
                run.report.retry()
        finally:
            await asyncio.to_thread(self._readonly_dirs.restore)
        return self._later

    async def _carry_out(self, steps: list[Step], planned: Sequence[Step]) -> Downloads:
        run, watcher, schedule = self._run, self._run.report.watcher, self._schedule
        self._record_decisions(steps)
        await asyncio.to_thread(run.recorder.deletions_begin, steps)
        await touch_files(run, [step for step in steps if step.action is SyncAction.TOUCH])
        steps = await set_conflicts_aside(run, steps, self._plan.withheld_links)
        copies = RenamedFolderCopies(run)
        steps, renamed, refused = await rename_keys(run, steps, copies)
        if schedule is not None:  # no event will make a later pass compare the old names
            old_names = [step for step in basic_steps(refused) if step.action is SyncAction.REMOVE]
            schedule.wait_for_room(refused, old_names)
        downloads = Downloads(run, watcher.moved, await asyncio.to_thread(change_cases, run, steps))
        steps = await resolve_name_clashes(run, await delete_files(run, steps), planned)
        room = QuotaRoom(run)
        steps = await room.remove_early(steps, schedule.waiting_uploads() if schedule is not None else ())
        later: list[Step] = []
        if schedule is not None:
            steps, later = schedule.split(run.seen, steps, self._readonly_keys)
            self._later += later
        down = [step for step in steps if step.action in DOWNLOADS]
        up = [step for step in steps if step.action is SyncAction.STORE]
        new = run.seen.new_files
        transfers = [step for step in down + up if not step.is_folder and step.action is not SyncAction.RENAME_FILE]
        run.on_transfers(transfers, later, new)
        size = sum(map(transfer_size, transfers + later)) + new.local.total_bytes + new.stored.total_bytes
        watcher.begins(size, len(transfers + later) + new.file_count)
        actions = {step.action for step in transfers}
        if new.stored or SyncAction.RETRIEVE in actions:
            run.on_direction("retrieve")
        await downloads.run(down)
        await in_batches(run, new.stored, lambda part, batch: Downloads(part, watcher.moved).run(batch))
        await remove_empty(run)  # directories that renames have left empty
        removals = [step for step in steps if step.action is SyncAction.REMOVE]
        if new.local or SyncAction.STORE in actions:
            run.on_direction("store")
        over_quota = await self._upload(run, up, last=room.expected_refusals)
        await in_batches(run, new.local, self._upload)
        removals = self._allowed(room.release_removals(removals, over_quota))
        if not run.report.postpones_removals:
            await remove_keys(run, removals)
        await follow_directories(run, steps, renamed_folders(renamed))
        await copies.finish()
        return downloads

    async def _upload(self, run: Execution, steps: Sequence[Step], last: Collection[str] = ()) -> OverQuota:
        """Upload the keys in `last` after the others, whose room they must not take. Return those over a quota."""
        schedule = self._schedule
        uploads = Uploads(run, run.report.watcher.moved, schedule.uploading if schedule else None)
        await uploads.run([step for step in steps if step.pair.key not in last])
        await uploads.run([step for step in steps if step.pair.key in last])
        self._refused += uploads.refused
        self._over_quota |= uploads.over_quota
        if schedule is not None:
            schedule.over_quota |= {key: step for key, (step, _) in uploads.over_quota.items()}
        return uploads.over_quota

    def _allowed(self, removals: list[Step]) -> list[Step]:
        """Return the removals that need not wait in a full cluster. A deleted file may live on in a refused one."""
        if not self._refused:
            return removals
        run = self._run
        # Git's new state is valid only without the files that it has tidied up.
        waiting = [step for step in removals if not is_tidied_up(run.seen, step)]
        if self._schedule is not None:
            self._schedule.wait_for_room(self._refused, waiting)
        keys = {step.pair.key for step in waiting}
        return [step for step in removals if step.pair.key not in keys]

    def _record_decisions(self, steps: Sequence[Step]) -> None:
        """Record the steps that need no action, and the local renames that are about to happen."""
        run = self._run
        for step in steps:
            if step.action is SyncAction.AGREE:
                run.recorder.agreed(step)
            elif step.hold is not None and step.hold.reason is HoldReason.WITHHELD_LINK and step.base is not None:
                run.recorder.forget(step.pair.key)
            elif step.source is not None and step.action is SyncAction.RENAME_FILE:
                old = step.source.step.pair.found
                assert old is not None
                run.removed_locally.append(old)

    def _make_writable(self, steps: Sequence[Step]) -> None:
        """Temporarily grant write access to the read-only directories that these steps modify. Does blocking I/O.

        If the process is killed before it restores the permissions, the next run must not take them for a change by the
        user. The directories' entries in the sync base are therefore deleted until the end of the pass.
        """
        seen, actions = self._run.seen, (SyncAction.RETRIEVE, SyncAction.DELETE, SyncAction.CONFLICT)
        folders = {}
        for key in {above for step in steps if step.action in actions for above in folders_above(step.pair.key)}:
            with contextlib.suppress(InvalidInput):
                folders[seen.path(key) if key != seen.root.key else seen.folder] = key
        if needed := self._readonly_dirs.find_read_only(folders):
            self._readonly_keys = {folders[path] for path in needed}
            self._run.recorder.suspend([folder_key(folders[path]) for path in needed])
            # These get new permissions anyway
            retrieved = {step.pair.key for step in steps if step.action is SyncAction.RETRIEVE}
            self._readonly_dirs.make_writable({path: folder_key(folders[path]) not in retrieved for path in needed})
