"""Sync a local directory with the keys below a key prefix (`dfs-core sync`).

First both sides are compared, and each file that differs gets a step (`plan`). The steps are then carried out in this
order: checks of local files that will be overwritten, renames, local deletions, downloads, uploads, and removals in the
cluster. Only ignore files are removed before the uploads. If a run is interrupted at any point, the next one continues
the work. No content is lost along the way (`safe_replace`).

A file that changes during the run is neither overwritten nor removed. The comparison is repeated instead.
In a continuous sync, `scheduler` delays files that are still changing, and runs large transfers beside later passes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from time import monotonic

from dfs_core.client import confined_disk as disk
from dfs_core.client.client import Client
from dfs_core.client.concurrent_work import as_async
from dfs_core.client.connection import with_reconnect
from dfs_core.client.download import Retrieved
from dfs_core.client.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_folder_key
from dfs_core.client.folders.batch_listing_and_hashing import BATCHING_RELEASE, release_of
from dfs_core.client.folders.change_detection import UNKNOWN_NS
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.execute.confirmed_deletions import confirmed_elsewhere, record_confirmation
from dfs_core.client.folders.execute.database_units import DatabaseUnits
from dfs_core.client.folders.execute.delete_propagation import (
    delete_files,
    has_surviving_folders,
    remove_empty,
    remove_keys,
    with_returning_folders,
)
from dfs_core.client.folders.execute.leftover_files import (
    LeftoverFiles,
    remove_abandoned_downloads,
    without_leftover_folders,
)
from dfs_core.client.folders.execute.readonly_dirs import ReadOnlyDirs
from dfs_core.client.folders.execute.real_names import restore_real_names
from dfs_core.client.folders.execute.rename import find_on_disk, rename_keys
from dfs_core.client.folders.execute.renamed_folder_copies import RenamedFolderCopies
from dfs_core.client.folders.execute.safe_replace import prepare_overwrites, prepare_uploads, resolve_name_clashes
from dfs_core.client.folders.execute.withheld_links import WithheldLinks
from dfs_core.client.folders.name_mapping import find_folder, looks_like_substitute
from dfs_core.client.folders.observe.mount_guard import check_no_mount
from dfs_core.client.folders.plan.comparison_scope import ComparisonScope
from dfs_core.client.folders.plan.delete_guard import DeleteGuard, first_removal_time
from dfs_core.client.folders.plan.ignore_file_changes import IgnoreFileChanges
from dfs_core.client.folders.plan.revert_guard import RevertGuard
from dfs_core.client.folders.plan.steps import ComparisonSummary, Step, SyncAction, SyncOptions
from dfs_core.client.folders.record.sync_checkpoint import advance_checkpoint, missing_versions, read_checkpoint
from dfs_core.client.folders.retrieve import folder_of, retrieve_entries
from dfs_core.client.folders.scheduler import Scheduler
from dfs_core.client.folders.state_db import StatCache, SyncBase, SyncBaseEntry
from dfs_core.client.folders.store import FolderUploader, SentFile, UploadCandidate
from dfs_core.client.folders.sync_pass_state import SyncRun, SyncWatcher
from dfs_core.client.folders.transfer_queue import Batch, transfer_size
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.read_confirmation import unconfirmed_error
from dfs_core.client.read_scope import confirmed_reads, track_reads
from dfs_core.client.tree import Found, Problem, Root, identity_of, root_of
from dfs_core.encoding.control_messages import FileStored, KeyEntry, NodeStatus
from dfs_core.errors import FileUnusable, InvalidInput, KeyNotFound
from dfs_core.errors import Unconfirmed as Unconfirmed  # the question that a run may end with
from dfs_core.model.ids import check_key

PASSES_MAX = 3  # passes per run, if files change during the sync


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
                raise FileUnusable(str(folder), "is not a directory; use 'dfs-core store' for a single file")
        else:
            self.root = Root(str(folder), key, folder=True)
            if options.policy.direction is Direction.BOTH:  # the name may be mistyped
                watcher.noted("", f"{folder} does not exist yet and will be created")
        self._identity: tuple[int, int] | None = None  # the directory's device and inode at the last full comparison
        self.comparison: ComparisonSummary | None = None  # of the last run, even if that ended with Unconfirmed
        self.took_s = 0.0  # time that the last run spent comparing, without transfers
        self.on_plan: Callable[[Sequence[Step]], None] = lambda steps: None  # called before the steps are carried out
        self.scope, self._leftovers = ComparisonScope(), LeftoverFiles()
        self.on_failure: Callable[[Problem], None] = lambda problem: None  # called for each file that fails
        self.scheduler: Scheduler | None = None  # without one, each pass carries out all its steps
        self._open_base: Callable[..., SyncBase] = SyncBase
        self._may_be_wrong_disk = False  # `SyncRun.may_be_wrong_disk` of the last full comparison

    async def run(self, only: Collection[str] = (), changed: Collection[str] | None = None) -> ComparisonSummary:
        """Compare and sync the whole folder, or only the keys in `only` and everything below them.

        `changed` are the keys of all files that changed since the last run, or None if any file may have. On file
        systems that do not store a ctime, exactly these files are read.

        Errors that affect one file are reported to the watcher. Raises:

        - KeyNotFound if the sync only downloads and the key prefix does not exist.
        - NoMajority if no leader confirms the key listing. A sync that only downloads has fetched the files that were
          missing locally, and has changed no other file.
        - Unconfirmed if a disk is missing, or if nearly all files on one side would be removed. In the second case, all
          other steps have been carried out.
        - FileUnusable if the directory was moved or replaced, so that its missing files are not real deletions.
        """
        with self._confined():
            return await self._run(only, changed)

    @contextlib.contextmanager
    def _confined(self) -> Iterator[None]:
        """Confine disk access to the folder, and demand confirmed reads unless the sync only downloads."""
        only_downloads = self.options.policy.direction is Direction.DOWN and not self.options.dry_run
        with disk.confined_to(self.root.path), contextlib.nullcontext() if only_downloads else confirmed_reads():
            yield

    async def transfer(self, batch: Batch, client: Client, *, may_repeat: bool) -> bool:
        """Carry out transfers that the scheduler took from an earlier pass. Return whether a file changed meanwhile."""
        with self._confined():
            await asyncio.to_thread(self.check_root)
            run = batch.run.continuation(client, await asyncio.to_thread(self._open_base), may_repeat=may_repeat)
            sync_pass = _SyncPass(run, run.sync_base, self.on_plan, self.scope, self._leftovers, self.scheduler)
            await sync_pass.transfer(batch)
        return run.needs_repeat

    async def _run(self, only: Collection[str], changed: Collection[str] | None) -> ComparisonSummary:
        if not only:
            await asyncio.to_thread(check_no_mount, self.root.path)
        await asyncio.to_thread(self.check_root, accept_new=not only)
        status = await self._find_key()
        path, lost = Path(self.root.path), status.versions_lost
        self._open_base = partial(SyncBase, status.cluster, path, self.root.key, lost=lost)
        sync_base = await asyncio.to_thread(self._open_base)
        stat_cache = await asyncio.to_thread(StatCache, status.cluster)
        self.took_s, reported = 0.0, set[str]()
        try:
            for left in reversed(range(1 if self.options.dry_run else PASSES_MAX)):
                run = SyncRun(
                    self.client,
                    self.root,
                    self.options,
                    self.watcher,
                    sync_base,
                    stat_cache,
                    check_root=self.check_root,
                    may_repeat=left > 0,
                )
                run.may_be_wrong_disk, run.reported = self._may_be_wrong_disk, reported
                run.on_failure = self.on_failure
                sync_pass = _SyncPass(run, sync_base, self.on_plan, self.scope, self._leftovers, self.scheduler)
                try:
                    self.comparison = compared = await sync_pass.run(only, changed)
                finally:
                    self.took_s += sync_pass.took_s
                    self._may_be_wrong_disk = run.may_be_wrong_disk
                changed = ()  # the changed files were read in this pass
                only = self.scope.keys
                if not run.needs_repeat:
                    break
            if sync_pass.confirmation_error is not None:
                raise sync_pass.confirmation_error
            return compared
        finally:
            if (why := await asyncio.to_thread(sync_base.close)) and self.options.policy.direction is Direction.BOTH:
                self.watcher.noted("", why)
            await asyncio.to_thread(stat_cache.close)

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

        Raises InvalidInput if the node is too old, and KeyNotFound if a download-only sync has no such prefix.
        """
        status = await with_reconnect(self.client.status)
        if release_of(status.version) < BATCHING_RELEASE:
            raise InvalidInput(f"the node runs dfs {status.version}, which does not support sync: upgrade it first")
        with track_reads() as reads:
            key, exists = await find_folder(self.client, self.root.key)
        policy = self.options.policy
        if not exists and policy.direction is Direction.DOWN and not policy.shared_only:
            raise KeyNotFound(f"{key}/").set_stale(reads.stale)
        self.root = self.root._replace(key=key)
        return status


class _SyncPass:
    """One pass of a sync: it plans the steps and carries them out in order.

    It also receives the results of its own uploads and downloads, as their watcher.
    """

    def __init__(
        self,
        run: SyncRun,
        sync_base: SyncBase,
        on_plan: Callable[[Sequence[Step]], None],
        scope: ComparisonScope,
        leftovers: LeftoverFiles,
        scheduler: Scheduler | None,
    ) -> None:
        self._run, self._sync_base, self._on_plan = run, sync_base, on_plan
        self._scope, self._leftovers, self._scheduler = scope, leftovers, scheduler
        self._later: list[Step] = []  # the transfers that the scheduler carries out after this pass
        self._moved = run.watcher.moved
        self._stored_versions: dict[str, int] = {}
        self._readonly_dirs, self._readonly_keys = ReadOnlyDirs(), set[str]()
        self._withheld = WithheldLinks(run)
        self._mounts: set[Path] = set()
        self._substituted: dict[str, Path] = {}  # the downloads that got a substitute name, by key
        self.took_s = 0.0  # duration of the comparison
        self.confirmation_error: Unconfirmed | None = None  # set if removals were held back for the user's confirmation

    async def run(self, only: Collection[str], changed: Collection[str] | None) -> ComparisonSummary:
        run = self._run
        started = monotonic()
        if self._scheduler is not None:
            self._scheduler.comparison_begins()
        steps = planned = await self._scope.plan(run, self._sync_base, only, changed)
        databases = DatabaseUnits(run)
        steps = await databases.plan(steps)
        self.took_s = monotonic() - started - self._scope.waited_s
        if run.is_two_way:  # without the sync base, each deleted file looks like a new one on the other side
            self._sync_base.check_usable(run.root.path)
        if self._scheduler is not None:
            steps = await self._scheduler.without_transfers_in_flight(run, steps)
        if await self._update_lost_versions(steps):
            run.needs_repeat = True
            return run.planner.comparison
        if (
            run.planner.recovered_uploads and not run.dry_run
        ):  # save now: these files may be uploaded again, which may fail
            await asyncio.to_thread(self._sync_base.write, run.planner.recovered_uploads)
        await asyncio.to_thread(run.check_root)
        if run.planner.comparison.stale:
            # The listing may lack keys or show replaced versions, so it must not change a file that exists.
            steps = [step for step in steps if step.action is SyncAction.RETRIEVE and step.pair.found is None]
        steps = await self._withheld.without_absent(steps)
        ignore_files = IgnoreFileChanges(run, self._sync_base)
        steps = await ignore_files.without_exposed(steps)
        revert_guard = RevertGuard(run)
        await revert_guard.examine(steps)
        if revert_guard.restored_rules:
            steps = await ignore_files.without_exposed(steps, revert_guard.restored_rules)
        steps = await self._apply_guard(steps, whole=run.planner.compared_keys == [run.root.key])
        steps = revert_guard.hold_back(steps)
        self.confirmation_error = revert_guard.question or self.confirmation_error
        try:
            await asyncio.to_thread(self._make_writable, steps)
            if revert_guard.restored_rules:
                steps = await ignore_files.record_restore(steps, revert_guard.restored_rules)
            steps = await ignore_files.prepare(steps, self._scope.unsettled)
            steps = await asyncio.to_thread(without_leftover_folders, run, steps)
            await remove_abandoned_downloads(run, planned)
            await asyncio.to_thread(self._leftovers.note_new_folders, run, steps)
            steps = await databases.prepare(steps)
            if self._scheduler is not None:
                self._scheduler.poll(databases.open_keys)
            await self._carry_out(steps, planned)
            await ignore_files.finish()
            await self._leftovers.tidy(run, ignore_files.kept)
            await restore_real_names(run, planned, self._substituted)
            run.needs_repeat |= await has_surviving_folders(run, steps)
        finally:
            await asyncio.to_thread(self._readonly_dirs.restore)
            if not run.dry_run:
                await asyncio.to_thread(self._sync_base.write_mounts, self._mounts)
                await asyncio.to_thread(run.save)
                await asyncio.to_thread(revert_guard.release_downloaded)
        if run.has_checked_versions and not run.dry_run:
            await advance_checkpoint(run.client, await asyncio.to_thread(self._sync_base.base_id))
        if self._scheduler is not None:
            self._scheduler.start(run, self._later)
        if run.planner.comparison.stale:
            raise unconfirmed_error(await run.client.status())
        return run.planner.comparison

    async def transfer(self, batch: Batch) -> None:
        """Carry out the steps of `batch` without a comparison, save the results, and close the sync base."""

        def save() -> None:
            self._run.save()
            self._sync_base.close()

        self._moved = batch.moved
        try:
            await (self._store if batch.steps[0].action is SyncAction.STORE else self._retrieve)(batch.steps)
        finally:
            batch.has_stored = bool(self._stored_versions)
            await asyncio.to_thread(save)

    async def _update_lost_versions(self, steps: Sequence[Step]) -> bool:
        """Return whether the cluster turns out to have lost versions, which makes the plan invalid.

        A node that was restored from a backup records them only once it has a leader, which the listing waits for.
        """
        run, sync_base, before = self._run, self._sync_base, self._sync_base.lost
        if run.planner.comparison.stale:
            return False
        checkpoint = await read_checkpoint(run.client, sync_base)
        run.checkpoint = checkpoint or 0
        later = {} if checkpoint is None else await asyncio.to_thread(sync_base.entries_after, checkpoint)
        if not steps and not later:
            return False
        sync_base.lost = (await with_reconnect(run.client.status)).versions_lost
        if not run.dry_run and list(before[:-1]) != sync_base.lost[:-1]:  # the last range moves with each new version
            return True
        missing = await missing_versions(run.client, run.root.key, later)
        run.has_checked_versions = checkpoint is not None and not missing
        if missing and not run.dry_run:
            await asyncio.to_thread(sync_base.forget_versions, missing)
            return True
        return False

    async def _apply_guard(self, steps: list[Step], *, whole: bool) -> list[Step]:
        """Check the steps for mass deletions, and return those that need no confirmation from the user.

        Raises Unconfirmed if no step may be carried out. Removals that await confirmation are marked in the sync base
        at once. Without that mark, new files could make them look like a small deletion to the next run, which would
        then carry them out without asking.
        """
        run, options = self._run, self._run.options
        guard = DeleteGuard(run.root, self._sync_base, options)
        overlap = run.planner.overlap if whole else None
        result = await asyncio.to_thread(guard.check, steps, overlap)
        if keys := await confirmed_elsewhere(run.client, result.unconfirmed_steps):
            guard = DeleteGuard(run.root, self._sync_base, options, keys)
            result = await asyncio.to_thread(guard.check, steps, overlap)
        steps, skipped, guard_error, self._mounts, gone = result
        if whole:
            run.may_be_wrong_disk = any(step.action is SyncAction.REMOVE for step in gone)
        # Keep the entries for unmounted disks: a file that was deleted elsewhere must still be deleted there later.
        run.planner.obsolete_keys = [
            key for key in run.planner.obsolete_keys if not is_at_or_below(key, guard.skipped_prefixes)
        ]
        for error in skipped:
            run.failed(Problem(error.path, error))
        if guard_error is None:
            if not run.dry_run and await asyncio.to_thread(guard.confirms_mass_removal, steps, overlap):
                await record_confirmation(run.client, steps)
            return steps
        if lost := [step for step in gone if step.action is SyncAction.DELETE]:
            guard_error = guard.mass_deletion_error(gone, await first_removal_time(run.client, run.root.key, lost))
        if run.dry_run:
            run.watcher.noted(
                guard_error.path, str(guard_error) if run.options.suggests_options else guard_error.problem
            )
            return steps
        if not gone:
            raise guard_error
        self.confirmation_error = guard_error
        held_back = {step.pair.key: step.unconfirmed_entry() for step in gone}
        await asyncio.to_thread(self._sync_base.write, held_back)
        # Directories are held back too: an unused mount point is empty and has different permissions.
        return [
            step._replace(action=SyncAction.KEEP) if step.is_folder or step.pair.key in held_back else step
            for step in steps
        ]

    def _make_writable(self, steps: Sequence[Step]) -> None:
        """Temporarily grant write access to the read-only directories that these steps modify. Does blocking I/O.

        If the process is killed before it restores the permissions, the next run must not take them for a change by the
        user. The directories' entries in the sync base are therefore deleted until the end of the pass.
        """
        run, actions = self._run, (SyncAction.RETRIEVE, SyncAction.DELETE, SyncAction.CONFLICT)
        keys = {above for step in steps if step.action in actions for above in folders_above(step.pair.key)}
        folders = {}
        for key in keys if not run.dry_run else ():
            with contextlib.suppress(InvalidInput):
                folders[run.path(key) if key != run.root.key else run.folder] = key
        if needed := self._readonly_dirs.find_read_only(folders):
            self._readonly_keys = {folders[path] for path in needed}
            entries = [folder_key(folders[path]) for path in needed]
            rows = {key: self._sync_base.below(key).at(key) for key in entries}
            self._sync_base.write({}, entries)
            run.preserve({key: row for key, row in rows.items() if row is not None})
            # These get new permissions anyway
            retrieved = {step.pair.key for step in steps if step.action is SyncAction.RETRIEVE}
            self._readonly_dirs.make_writable({path: folder_key(folders[path]) not in retrieved for path in needed})

    async def _carry_out(self, steps: list[Step], planned: Sequence[Step]) -> None:
        run = self._run
        self._on_plan(steps)
        if self._scheduler is not None:
            steps = self._scheduler.without_changing_files(steps)
        for (_, found, entry), action, base in steps:
            if action is SyncAction.AGREE and found is not None and entry is not None and not run.may_be_wrong_disk:
                had = base is not None and base.shared and base.version == entry.version
                run.mark_synced(found, entry, shared=run.marks_shared or had)
        steps = await prepare_overwrites(run, steps)
        steps = await self._withheld.without_replacements(steps)
        copies = RenamedFolderCopies(run)
        steps = await rename_keys(run, steps, copies)
        steps = await find_on_disk(run, steps)
        steps = await delete_files(run, steps)
        steps = with_returning_folders(await resolve_name_clashes(run, steps, planned))
        if self._scheduler is not None:
            steps, self._later = self._scheduler.split(run, steps, self._readonly_keys)
        transfers = [step for step in steps if step.action in (SyncAction.RETRIEVE, SyncAction.STORE)]
        run.watcher.begins(sum(map(transfer_size, transfers)), sum(not step.is_folder for step in transfers))
        await self._retrieve([step for step in steps if step.action is SyncAction.RETRIEVE])
        await remove_empty(run)  # directories that renames have left empty
        removals = [step for step in steps if step.action is SyncAction.REMOVE]
        # After the uploads, a later pass would take the ignore file of a replaced directory for one deleted on purpose.
        await remove_keys(run, [step for step in removals if is_ignore_file(step.pair.key)])
        await self._store([step for step in steps if step.action is SyncAction.STORE])
        if not run.postpones_removals:
            await remove_keys(run, [step for step in removals if not is_ignore_file(step.pair.key)])
        await self._withheld.follow_directories(steps)
        await copies.finish()

    async def _retrieve(self, steps: Sequence[Step]) -> None:
        run = self._run
        entries = sorted((step.pair.entry for step in steps if step.pair.entry), key=lambda entry: entry.key)
        key_of = run.planner.key_on_disk
        if run.dry_run:
            for entry in entries:
                self._report_retrieved(entry, run.folder / key_of(entry.key)[len(run.root.key) + 1 :], 0)
            return
        if not entries:
            return
        run.reads_local_files = False
        await retrieve_entries(
            run.client,
            run.root.key,
            run.folder,
            entries,
            self,
            run.local_files,
            outside_links=run.options.policy.outside_links,
        )
        run.reads_local_files = True
        run.tried_downloads += [step.pair.key for step in steps if step.pair.found is None and not step.is_folder]
        for entry in entries:
            if is_folder_key(entry.key):
                run.mark_downloaded(entry, folder_of(run.folder, run.root.key, key_of(entry.key)))

    async def _store(self, steps: Sequence[Step]) -> None:
        """Upload the files of these steps. They have been compared already, so they are not compared again."""
        run = self._run
        steps = await asyncio.to_thread(prepare_uploads, run, steps) if steps else steps
        files = [(step.pair.found._replace(key=step.pair.key), step.pair.entry) for step in steps if step.pair.found]
        if run.dry_run:
            for found, _ in files:
                run.report("store", found.key, found.path, found.facts.st_size)
        elif files:
            candidates = (
                UploadCandidate(
                    found, entry, mode=run.upload_modes.get(found.key), opener=run.upload_openers.get(found.key)
                )
                for found, entry in files
            )
            with contextlib.ExitStack() as stack:
                if self._scheduler is not None:
                    keys = [found.key for found, _ in files if not is_folder_key(found.key)]
                    self._stored_versions = stack.enter_context(self._scheduler.uploading(keys))
                record = self._record_uploads if run.is_two_way else None
                uploader = FolderUploader(run.client, self, run.options.policy, before_commit=record)
                await uploader.run(as_async(candidates))

    # -- callbacks of uploads and downloads

    def _record_uploads(self, files: Sequence[SentFile]) -> None:
        entries = {
            found.key: SyncBaseEntry(0, size, mtime_ns, UNKNOWN_NS, found.facts.st_mode, hash=content)
            for found, size, mtime_ns, content in files
        }
        self._sync_base.record_uploads(entries)

    def stored(self, found: Found, outcome: FileStored) -> None:
        self._run.mark_uploaded(found, outcome)
        self._stored_versions[found.key] = outcome.version
        self._run.report("store", found.key, found.path, outcome.size, sent=outcome.sent_bytes)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._run.mark_uploaded(found, outcome)

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._run.mark_synced(found, entry)

    def retrieved(self, outcome: Retrieved) -> None:
        entry, path = outcome.entry, outcome.path
        self._run.mark_downloaded(entry, path)
        if looks_like_substitute(path.name):
            self._substituted[entry.key] = path
        if (old := self._run.renamed.get(entry.key)) and outcome.skipped:
            self._run.report("rename", entry.key, path, entry.size, old)
        elif not outcome.skipped:
            self._report_retrieved(entry, path, outcome.length)

    def _report_retrieved(self, entry: KeyEntry, path: Path, length: int) -> None:
        same = self._run.local_files.same.get(entry.key)
        if same is not None and same.moves and not length:
            self._run.mark_renamed(entry.key)
            self._run.report("rename", entry.key, path, entry.size, same.path)
        elif not is_folder_key(entry.key):
            self._run.report("retrieve", entry.key, path, entry.size)

    def moved(self, count: int) -> None:
        self._moved(count)

    def noted(self, path: str, text: str) -> None:
        self._run.watcher.noted(path, text)

    def failed(self, problem: Problem) -> None:
        self._run.failed(problem)
