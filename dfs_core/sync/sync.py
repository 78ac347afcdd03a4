"""Sync a local directory with the keys below a key prefix (`dfs-core sync`).

Each pass has four stages, which are the subpackages `observe`, `plan`, `execute` and `record`. A dry run reports the
plan instead of carrying it out. If a run is interrupted at any point, the next one continues the work.

A file that changes during the run is neither overwritten nor removed. The comparison is repeated instead.
In a continuous sync, `scheduler` delays files that are still changing, and runs large transfers beside later passes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.api.link_pauses import LinksPaused, reporting_paused_links
from dfs_core.client.connections.connection import reconnecting
from dfs_core.client.connections.read_confirmation import unconfirmed_error
from dfs_core.client.connections.read_scope import confirmed_reads, track_reads
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.routine_notes import Routine, Skipped
from dfs_core.client.transfers.stored_symlinks import refuse_directory_behind
from dfs_core.client.tree import Problem, Root, identity_of, is_partial, root_of
from dfs_core.encoding.control_messages import NodeStatus
from dfs_core.errors import FileUnusable, KeyNotFound
from dfs_core.errors import Unconfirmed as Unconfirmed  # the question that a run may end with
from dfs_core.model.ids import check_key
from dfs_core.problems.advice import WRITABLE, with_advice
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.dry_run import report_plan
from dfs_core.sync.execute.execution import Execution, TransfersHook, report_holds
from dfs_core.sync.execute.executor import Executor
from dfs_core.sync.execute.leftover_files import LeftoverFiles
from dfs_core.sync.execute.transfers import Downloads, Uploads
from dfs_core.sync.execute.withheld_links import probe_symlinks
from dfs_core.sync.kept_rules import kept_copy_notices
from dfs_core.sync.name_mapping import find_folder
from dfs_core.sync.observe.mount_guard import check_outside_mounts
from dfs_core.sync.observe.new_files import NewFiles
from dfs_core.sync.observe.observation import ComparisonSummary, Observation
from dfs_core.sync.omissions import Note, own_data_note
from dfs_core.sync.plan.comparison_scope import ComparisonScope
from dfs_core.sync.plan.database_units import DatabaseUnits
from dfs_core.sync.plan.planner import Planner
from dfs_core.sync.plan.replaced_paths import replaced_paths
from dfs_core.sync.plan.steps import Plan, Step, SyncAction
from dfs_core.sync.plan.withheld_links import concerns_absent_link
from dfs_core.sync.record.begun_changes import settle_local_changes, settle_stored_changes
from dfs_core.sync.record.recorder import Recorder
from dfs_core.sync.record.sync_checkpoint import verify_base
from dfs_core.sync.room_refusals import RoomRefusals
from dfs_core.sync.scheduler import Scheduler
from dfs_core.sync.state.stat_cache import StatCache
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.sync_reports import PassReport, SyncWatcher
from dfs_core.sync.transfer_queue import Batch
from dfs_core.sync.tree_diff import is_at_or_below

PASSES_MAX = 3  # passes per run, if files change during the sync


class PlannedScope(NamedTuple):
    """The part of the folder that the current plan is about."""

    root: str
    keys: Sequence[str]  # each with everything below it
    same: int  # the number of its files that need no step
    new_files: NewFiles  # those whose batch has not begun

    @property
    def is_whole(self) -> bool:
        return [*self.keys] == [self.root]


class Synchroniser:
    """Syncs one local directory with one key prefix. `run` can be called repeatedly."""

    def __init__(self, client: Client, folder: Path, key: str, options: SyncOptions, watcher: SyncWatcher) -> None:
        """Prepare to sync the directory `folder` with the key prefix `key`.

        Raises InvalidInput if `key` is invalid. Raises FileUnusable if `folder` is not a directory, or if it is missing
        and the sync only uploads.
        """
        self.client, self.options, self.watcher = client, options, watcher
        key = check_key(key.rstrip("/"))
        if options.policy.direction is Direction.UP or disk.lexists(folder):
            self.root = root_of(folder, key=key, recursive=True)
            if not self.root.folder:
                raise FileUnusable(str(folder), "is not a directory; use 'dfs-core put' for a single file")
        else:
            self.root = Root(str(folder), key, folder=True)
            if options.policy.direction is Direction.BOTH:  # the name may be mistyped
                watcher.noted("", Routine(f"{folder} does not exist yet and will be created"))
        self._identity: tuple[int, int] | None = None  # the directory's device and inode at the last full comparison
        self.comparison: ComparisonSummary | None = None  # of the last run, even if that ended with Unconfirmed
        self.exclusions: dict[str, str] = {}  # those of `PassReport.exclusions` that are still in force
        self.took_s = 0.0  # time that the last run spent comparing, without transfers
        self.on_plan: Callable[[Sequence[Step]], None] = lambda steps: None  # called before the steps are carried out
        self.on_batch: Callable[[Sequence[Step]], None] = lambda steps: None  # the same for those of `plan.batches`
        # Called with the draft of each pass. It may wait, or end the run with an error.
        self.before_plan: Callable[[Observation, Sequence[Step], SyncBase], Awaitable[None]] | None = None
        self.after_plan: Callable[[list[Step]], list[Step]] = lambda steps: steps  # it may hold planned steps
        self.is_stored = False  # whether the cluster had any key below the prefix when the last run began
        self.on_transfers: TransfersHook = lambda in_pass, later, new_files: None
        self.on_direction: Callable[[str], None] = lambda direction: None  # see `Execution`
        self.planned = PlannedScope(key, (), 0, NewFiles.empty())  # set before `on_plan` is called
        self.left_out: dict[str, str] = {}  # by key: why a file that no pattern excludes is never synced
        self.kept_count = 0  # the files of the last plan that only the destination has, and that stay there
        self.scope, self._planner, self._leftovers = ComparisonScope(), Planner(), LeftoverFiles()
        self.on_failure: Callable[[Problem], None] = lambda problem: None  # called for each file that fails
        self.scheduler: Scheduler | None = None  # without one, each pass carries out all its steps
        self._omissions: set[Note] = set()  # those that a continuous sync has reported
        self._refusals = RoomRefusals()  # since the last run began
        self._open_base: Callable[..., SyncBase] = SyncBase
        self._may_be_wrong_disk = False  # `Judgement.may_be_wrong_disk` of the last full comparison
        self._has_synced_all = False  # a pass over the whole folder has ended

    @reconnecting
    async def run(self, only: Collection[str] = (), changed: Collection[str] | None = None) -> ComparisonSummary:
        """Compare and sync the whole folder, or only the keys in `only` and everything below them.

        `changed` are the keys of all files that changed since the last run, or None if any file may have. On file
        systems that do not store a ctime, exactly these files are read.

        Errors that affect one file are reported to the watcher. Raises:

        - KeyNotFound if the sync only downloads and the key prefix does not exist.
        - NoMajority if no leader confirms the key listing. A sync that only downloads has fetched the files that were
          missing locally, and has changed no other file.
        - Unconfirmed if a disk is missing or a first sync would be a merge; nothing has been changed then. Also if the
          guard holds an accident or the removals of a first sync; all other steps have been carried out then.
        - NotEnoughCopies if files did not fit, after the others were stored. A continuous sync only reports them.
        - FileUnusable if the directory was moved or replaced, so that its missing files are not real deletions.
        """
        with self._confined():
            async with reporting_paused_links(self.client.list_paused_links, self._note_paused_links):
                return await self._run(only, changed)

    def _note_paused_links(self, paused: LinksPaused) -> None:
        self.watcher.noted(paused.links[0].path, paused.text(self.client.permission))

    @contextlib.contextmanager
    def _confined(self) -> Iterator[None]:
        """Confine disk access to the folder, and demand confirmed reads unless the sync only downloads."""
        only_downloads = self.options.policy.direction is Direction.DOWN and not self.options.dry_run
        with disk.confined_to(self.root.path), contextlib.nullcontext() if only_downloads else confirmed_reads():
            yield

    @reconnecting
    async def transfer(self, batch: Batch, client: Client, *, may_repeat: bool) -> bool:
        """Carry out transfers that the scheduler took from an earlier pass. Return whether a file changed meanwhile."""
        report = PassReport(self.watcher, self.on_failure, set(), may_repeat=may_repeat)
        with self._confined():
            await asyncio.to_thread(self.check_root)
            sync_base = await asyncio.to_thread(self._open_base)
            recorder = Recorder(sync_base, batch.seen, may_be_wrong_disk=self._may_be_wrong_disk)
            run = Execution(client, batch.seen, recorder, report, self.check_root, self._refusals)
            uploads = Uploads(run, batch.moved, self.scheduler.uploading if self.scheduler is not None else None)
            try:
                async with recorder.saving(None):  # the scheduler's next pass advances the checkpoint
                    if batch.steps[0].action is SyncAction.STORE:
                        await uploads.run(batch.steps)
                        batch.refused = uploads.refused
                        batch.over_quota = [step for step, _ in uploads.over_quota.values()]
                    else:
                        await Downloads(run, batch.moved).run(batch.steps)
            finally:
                batch.has_stored = bool(uploads.versions)
                await asyncio.to_thread(sync_base.close)
        return report.needs_repeat

    async def _run(self, only: Collection[str], changed: Collection[str] | None) -> ComparisonSummary:
        if not only:
            await asyncio.to_thread(check_outside_mounts, self.root.path)
        await asyncio.to_thread(self.check_root, accept_new=not only)
        status = await self._find_key()
        path, lost = Path(self.root.path), status.versions_lost
        self._open_base = partial(SyncBase, status.cluster, path, self.root.key, lost=lost)
        sync_base = await asyncio.to_thread(self._open_base)
        stat_cache = await asyncio.to_thread(StatCache, status.cluster)
        observe = partial(Observation, self.client, self.root, self._options_for(sync_base), sync_base, stat_cache)
        self.took_s, reported = 0.0, set[str]()
        self._refusals = RoomRefusals()
        try:
            await self._settle_begun_changes(sync_base, is_whole=not only)
            for left in reversed(range(PASSES_MAX)):
                report = PassReport(self.watcher, self.on_failure, reported, may_repeat=left > 0)
                seen, draft = await self._observe(observe, only, changed)
                question = await self._pass(seen, draft, sync_base, report)
                await self._update_exclusions(seen, report)
                self.comparison = seen.summary
                only, changed = self.scope.keys, ()  # the changed files were read in this pass
                if self.options.dry_run or not report.needs_repeat:
                    break
            self._report_omissions(seen)
            if question is not None:
                raise question
            if self.scheduler is None:
                self._refusals.raise_first()
            return seen.summary
        finally:
            if (why := await asyncio.to_thread(sync_base.close)) and self.options.policy.direction is Direction.BOTH:
                self.watcher.noted("", why)
            await asyncio.to_thread(stat_cache.close)

    async def _settle_begun_changes(self, sync_base: SyncBase, *, is_whole: bool) -> None:
        """Complete the sync base with the changes that an interrupted pass has made."""

        def busy() -> list[str]:
            return [key for batch in self.scheduler.batches() for key in batch.keys] if self.scheduler else []

        direction = self.options.policy.direction
        may_write = direction is not Direction.UP and not self.options.dry_run
        await settle_local_changes(sync_base, self.root, busy, may_write=may_write)
        if is_whole and direction is Direction.BOTH:  # a refused upload keeps its record, and costs a request each time
            await settle_stored_changes(self.client, sync_base, self.root, busy)

    def _options_for(self, sync_base: SyncBase) -> SyncOptions:
        """Return the options of a run. A backup whose base has failed cannot tell its files from foreign ones."""
        options, policy = self.options, self.options.policy
        if not sync_base.failure or policy.direction is not Direction.UP or not policy.removes or options.confirmed:
            return options
        problem = f"deleted files stay in the cluster, because dfs cannot read the sync state: {sync_base.failure}"
        self.watcher.noted("", with_advice(problem, WRITABLE()))
        return options._replace(policy=policy._replace(removes=False))

    def _report_omissions(self, seen: Observation) -> None:
        """Report what the run has skipped. A continuous sync does not repeat itself, or name its running downloads."""
        notes = {*map(own_data_note, seen.summary.left_out), *seen.omissions}
        notes.update(Note(path, text) for path, text in self.exclusions.items())
        if self.scheduler is not None:
            known = self._omissions
            self._omissions = notes if seen.is_whole else known | notes
            notes = {note for note in notes - known if not is_partial(Path(note.path).name)}
        for note in sorted(notes):
            self.watcher.noted(*note)

    def _update_left_out(self, seen: Observation, plan: Plan) -> None:
        """Update `left_out` for the keys that a pass has compared."""
        compared = set(seen.compared_keys)
        self.left_out = {key: text for key, text in self.left_out.items() if not is_at_or_below(key, compared)}
        for key, reason in plan.withheld_links.items():
            self.left_out[key] = f"the symlink {key} is not created here: {reason}"
        for path, text in (*map(own_data_note, seen.summary.left_out), *seen.omissions):
            if isinstance(text, Skipped) and not is_partial(Path(path).name):
                self.left_out[seen.disk_key(path)] = str(text)  # msgspec encodes no subclass of str

    async def _update_exclusions(self, seen: Observation, report: PassReport) -> None:
        """Update `exclusions` for the keys that a pass has compared."""
        current = dict(report.exclusions)
        if seen.excluded_paths:
            current = await asyncio.to_thread(kept_copy_notices, seen.excluded_paths) | current
        for path in self.exclusions.keys() - current.keys():
            if is_at_or_below(seen.disk_key(path), seen.compared_keys):
                del self.exclusions[path]
        self.exclusions = current | self.exclusions  # the first notice of a kept copy says why it was made

    async def _observe(
        self, observe: Callable[[], Observation], only: Collection[str], changed: Collection[str] | None
    ) -> tuple[Observation, list[Step]]:
        """Compare both sides, and return the observation with the draft of a plan."""
        started = monotonic()
        if self.scheduler is not None:
            self.scheduler.comparison_begins()
        seen, draft = await self.scope.draft(observe, only, changed)
        draft = await DatabaseUnits(seen).plan(draft)
        self.took_s += monotonic() - started - self.scope.waited_s
        return seen, draft

    async def _pass(
        self, seen: Observation, draft: list[Step], sync_base: SyncBase, report: PassReport
    ) -> Unconfirmed | None:
        """Plan, execute and record one pass. Return its question to the user, if it has one."""
        abandoned: list[Found] = []
        if seen.is_two_way:  # without the sync base, each deleted file looks like a new one on the other side
            sync_base.check_usable(self.root.path)
        if self.scheduler is not None:
            draft = await self.scheduler.with_delayable_files(seen, draft)
            draft = await self.scheduler.hold_transfers_in_flight(seen, draft, abandoned)
        has_steps = bool(draft or seen.matching or seen.new_files.file_count)
        if not await verify_base(self.client, seen, sync_base, has_steps=has_steps):
            report.retry()
            return None
        if self.before_plan is not None:
            await self.before_plan(seen, draft, sync_base)
        await asyncio.to_thread(self.check_root)
        links = [] if self.options.dry_run else [step for step in draft if concerns_absent_link(step)]
        without_symlinks = await asyncio.to_thread(probe_symlinks, seen, links) if links else set()
        plan = await self._planner.plan(seen, draft, self.scope.unsettled, without_symlinks)
        for problem in (*seen.problems, *plan.problems):
            report.failed(problem)
        for path, text in plan.notices:
            report.noted(path, text)
        report.exclusions |= plan.unsaved_rules
        report_holds(report, plan.steps)
        question = plan.judgement.question
        if question is not None and plan.is_blocked and not self.options.dry_run:
            raise question
        self.planned = PlannedScope(self.root.key, seen.compared_keys, seen.summary.same, seen.new_files)
        self._update_left_out(seen, plan)
        kept = (step for step in plan.steps if step.action is SyncAction.KEEP and not step.is_folder)
        self.kept_count = len(seen.kept) + sum(1 for _ in kept)
        plan.steps = self.after_plan(plan.steps)
        self.on_plan(plan.steps)
        if self.options.dry_run:
            await report_plan(seen, plan, report)
            return None
        if self.options.policy.direction is not Direction.DOWN:
            replaced = await asyncio.to_thread(replaced_paths, seen, draft, plan.missing_disks)
            await self.client.pause_links(replaced)
        if seen.is_whole:
            self._may_be_wrong_disk = plan.judgement.may_be_wrong_disk
        recorder = Recorder(sync_base, seen, may_be_wrong_disk=self._may_be_wrong_disk)
        run = Execution(self.client, seen, recorder, report, self.check_root, self._refusals, self.on_batch, abandoned)
        run.on_transfers, run.on_direction = self.on_transfers, self.on_direction
        await self._execute(run, plan)
        if seen.summary.stale:
            raise unconfirmed_error(await self.client.status())
        has_pending_removals = plan.has_removals and (question is not None or report.needs_repeat)
        if seen.is_whole and self.options.policy.mirrors and not has_pending_removals:
            await asyncio.to_thread(sync_base.end_first_removals)
        self._has_synced_all |= seen.is_whole
        has_transfers = self.scheduler is not None and self.scheduler.has_transfers  # another pass follows them
        if seen.is_two_way and self._has_synced_all and not has_transfers:
            await asyncio.to_thread(sync_base.end_first_two_way_sync)
        return question

    async def _execute(self, run: Execution, plan: Plan) -> None:
        scheduler = self.scheduler
        if scheduler is not None:
            scheduler.poll(plan.steps)
            plan.steps = scheduler.hold_changing_files(plan.steps)
        await asyncio.to_thread(run.recorder.begin, plan)
        async with run.recorder.saving(self.client):
            await run.recorder.cover_downloads(self.client)
            later = await Executor(run, plan, self._leftovers, scheduler).execute()
        if scheduler is not None:
            scheduler.start(run.seen, later)

    def check_root(self, *, accept_new: bool = False) -> None:
        """Raise FileUnusable if the synced directory was moved or replaced since the last full comparison.

        With `accept_new`, a different directory at the same path is accepted, because a full comparison follows. Does
        blocking I/O.
        """
        if self.options.policy.direction is Direction.DOWN:  # a download-only sync removes nothing in the cluster
            return
        now = identity_of(self.root.path)
        if self._identity is None or (accept_new and now is not None):
            self._identity = now
        elif now != self._identity:
            raise FileUnusable(
                self.root.path, "was moved or replaced during the sync; its files are not treated as deleted"
            )

    async def _find_key(self) -> NodeStatus:
        """Change `root.key` to its spelling (Unicode normal form) in the cluster, and return the node's status.

        Raises KeyNotFound if a download-only sync has no such prefix, and FileUnusable if an upload would create it in
        the place of the stored symlink that leads to the directory.
        """
        status = await self.client.status()
        with track_reads() as reads:
            key, self.is_stored = await find_folder(self.client, self.root.key)
        policy = self.options.policy
        if not self.is_stored and policy.direction is Direction.DOWN and not policy.shared_only:
            raise KeyNotFound(f"{key}/").set_stale(reads.stale)
        if not self.is_stored and policy.direction is not Direction.DOWN:
            await refuse_directory_behind(self.client, self.root.path, key)
        self.root = self.root._replace(key=key)
        return status
