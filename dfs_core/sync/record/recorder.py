"""Write the sync base for one sync pass. No other part of a pass changes what it says about a file.

Each change is recorded before it is made, for `begun_changes`. No record is flushed.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from pathlib import Path

from dfs_core.client.api.client import Client
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below, is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.change_detection import UNKNOWN_NS
from dfs_core.sync.observe.directory_modes import created_directories
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import DOWNLOADS, HoldReason, Plan, Step, SyncAction, basic_steps
from dfs_core.sync.record.base_entries import downloaded_entry, read_entry
from dfs_core.sync.record.begun_restores import begun_restore
from dfs_core.sync.record.enclosing_backups import tell_enclosing_backups
from dfs_core.sync.record.excluded_records import record_excluded
from dfs_core.sync.record.sync_checkpoint import advance_if_behind
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import BegunChange, ChangeKind, SyncBaseEntry
from dfs_core.sync.tree_diff import is_at_or_below
from dfs_core.util.shield import finish_future

PROGRESS_DELAY_S = 0.2  # a change in the cluster is saved so soon, because a purge would leave no trace of it
_LAST_REQUEST_S = 1.0  # how long an interrupted pass waits for its checkpoint
_WRITES = (*DOWNLOADS, SyncAction.CONFLICT)


class Recorder:
    """Collects the results of steps, and saves them in one transaction. The methods that write do blocking I/O."""

    def __init__(self, sync_base: SyncBase, seen: Observation, *, may_be_wrong_disk: bool) -> None:
        """`may_be_wrong_disk` says that nearly all files are missing, as if this were another disk: see `save`."""
        self._sync_base, self._seen, self._may_be_wrong_disk = sync_base, seen, may_be_wrong_disk
        self._marks_shared = seen.options.policy.shared_only  # whether to record that both sides have a file
        self._plan: Plan | None = None
        self.forgotten: list[str] = []  # keys that this pass has removed or deleted
        self.removed_directories: list[str] = []  # the keys of their folder entries
        self.directories: dict[str, SyncBaseEntry] = {}  # entries of directories whose permissions stay on this machine
        self._synced: dict[str, SyncBaseEntry] = {}
        self._preserved: dict[str, SyncBaseEntry] = {}
        self._downloaded: list[tuple[KeyEntry, Path, int]] = []
        self._tried_downloads: list[str] = []
        self._begun_directories: set[str] = set()  # the keys of their folder entries
        self._progress: dict[str, SyncBaseEntry | None] = {}  # unsaved changes in the cluster; None for a removed key
        self._has_progress = asyncio.Event()
        self._has_news = False  # the checkpoint must cover a change that the entries of the sync base do not show
        self._path_prefix = str(seen.folder / "x")[:-1]

    # -- records that must precede an action

    def begin(self, plan: Plan) -> None:
        """Write what a pass must not lose if it is interrupted. `save` writes the other corrections of the base."""
        seen, sync_base, self._plan = self._seen, self._sync_base, plan
        if seen.is_two_way and sync_base.is_new_to_two_way_sync():
            sync_base.begin_first_two_way_sync()
        if seen.options.policy.mirrors and plan.has_removals and sync_base.is_first_sync():
            sync_base.begin_first_removals()
        if early := seen.recovered_uploads | plan.judgement.unconfirmed_entries:  # an upload may be repeated, and fail
            sync_base.write(early)
        if seen.is_backup:
            self._record_ownership(plan)
        self._restores_begin(plan)
        for key, owner in seen.journal_owners.items():
            sync_base.write_journal_owner(key, owner)
        if plan.judgement.records is not None:
            sync_base.write_guard_records(plan.judgement.records)
        if plan.judgement.returned is not None:
            sync_base.write_returned_keys(plan.judgement.returned)
        record_excluded(
            sync_base, seen.root, seen.compared_keys, seen.excluded_paths, seen.reached_folders, plan.origins
        )
        # If the process is killed, no record must make the files of an unmounted disk look deleted.
        sync_base.write_mounts(plan.mounts)
        self.directories = seen.directory_modes.adopted | plan.directory_entries
        if self.directories and not self._may_be_wrong_disk:  # the entries of their files may be saved before `save`
            sync_base.write(self.directories)
        identities = {
            key: each for key, each in seen.directories.changed.items() if not is_at_or_below(key, plan.missing_disks)
        }
        sync_base.write_directory_identities(identities, seen.directories.obsolete(), replace=True)

    def _record_ownership(self, plan: Plan) -> None:
        """Keep a backup's files from looking foreign while they have no entry (`plan.foreign_files`)."""
        uploads = (step for step in basic_steps(plan.steps) if step.action is SyncAction.STORE)
        self._sync_base.begin_uploads(step.pair.key for step in uploads)
        removals = (step for step in basic_steps(plan.steps) if step.action is SyncAction.REMOVE)
        if own := {step.pair.key: step.base for step in removals if step.base and not step.never_shared}:
            self._sync_base.record_own_versions(own)

    def _restores_begin(self, plan: Plan) -> None:
        """Keep the synced files that the pass is to bring back from looking deleted, if it never gets to them."""
        seen = self._seen
        missing = (step for step in plan.steps if step.base is not None and step.pair.found is None)
        keys = (step.pair.key for step in missing if step.action in DOWNLOADS)
        self._begin({key: begun_restore(seen.root.key, seen.key_on_disk(key)) for key in keys})

    def begin_batch(self, steps: Iterable[Step]) -> Recorder:
        """Return a recorder for one batch of the plan, whose results can be saved before those of the pass."""
        if self._seen.is_backup:
            self._sync_base.begin_uploads(step.pair.key for step in steps)
        return Recorder(self._sync_base, self._seen, may_be_wrong_disk=self._may_be_wrong_disk)

    def write_now(self, entries: Mapping[str, SyncBaseEntry]) -> None:
        self._sync_base.write(entries)

    def suspend(self, keys: Collection[str]) -> None:
        """Delete the entries of `keys` until `save`, which writes them again unless this pass has newer ones."""
        rows = {key: self._sync_base.below(key).at(key) for key in keys}
        self._sync_base.write({}, keys)
        self._preserved |= {key: row for key, row in rows.items() if row is not None}

    def uploads_commit(self, files: Iterable[tuple[Found, int, int, str]]) -> None:
        """Write the uploads that are about to be committed, each with its size, mtime and hash."""
        entries = {
            found.key: SyncBaseEntry(0, size, mtime_ns, UNKNOWN_NS, found.facts.st_mode, hash=content)
            for found, size, mtime_ns, content in files
        }
        self._sync_base.record_uploads(entries, self._seen.checkpoint.number)

    def keys_move(self, steps: Iterable[Step]) -> None:
        """Write the renames and copies in the cluster that are about to be made."""
        uploads, moved = {}, []
        for step in (step for step in steps if self._seen.is_two_way and not step.is_folder):
            assert step.source is not None and step.pair.found is not None
            (_, _, entry), base = step.source.step.pair, step.source.step.base
            assert entry is not None
            mode = step.pair.found.facts.st_mode if base is None else base.mode  # a change of it is still to be stored
            uploads[step.pair.key] = SyncBaseEntry(0, entry.size, entry.mtime_ns, 0, mode, hash=step.source.content)
            moved += [entry] if step.action is SyncAction.RENAME_KEY else []
        if uploads:
            self._sync_base.record_uploads(uploads, self._seen.checkpoint.number)
            self.removals_begin(moved)

    def removals_begin(self, entries: Iterable[KeyEntry]) -> None:
        """Write the versions whose keys are about to be removed."""
        if self._seen.is_two_way:
            self._begin({entry.key: BegunChange(ChangeKind.REMOVAL, version=entry.version) for entry in entries})

    def deletions_begin(self, steps: Iterable[Step]) -> None:
        """Write the local files that these steps delete or rename, and the directories that may then be empty."""
        changes, folders = {}, set[str]()
        for step in basic_steps(steps):
            key, found, _ = step.pair
            if found is not None and step.action in (SyncAction.DELETE, SyncAction.CONFLICT):
                folders.update(folders_above(key))
                if not step.is_folder:
                    changes[key] = BegunChange(ChangeKind.DELETION, self._relative(found.path))
        unstored = (folder for folder in folders if folder_key(folder) not in self._seen.stored_folders)
        self._begin(changes | self._directory_changes(unstored))

    def directories_begin(self, keys: Iterable[str]) -> None:
        """Write the directories that the downloads of `keys` will create."""
        parents = {key.rpartition("/")[0] for key in keys}
        folders = parents.union(*map(folders_above, parents))
        with disk.batch():
            inside = (folder for folder in folders if is_below(folder, self._seen.root.key))
            new = [folder for folder in inside if not disk.lexists(self._seen.directory_path(folder))]
        self._begin(self._directory_changes(new))

    def downloads_begin(self, files: Sequence[tuple[KeyEntry, Path]], recorded_modes: Mapping[str, int]) -> None:
        """Write the versions, with their hashes, that are about to appear at these paths."""
        changes = {}
        for entry, path in files:
            stored = entry.version, entry.size, entry.hash, entry.mtime_ns, entry.mode
            mode = recorded_modes.get(entry.key, 0)
            changes[entry.key] = BegunChange(
                ChangeKind.DOWNLOAD, self._relative(path), *stored, mode, self._marks_shared
            )
        self._begin(changes)

    def _directory_changes(self, folders: Iterable[str]) -> dict[str, BegunChange]:
        changes = {
            folder_key(folder): BegunChange(ChangeKind.DIRECTORY, self._relative(self._seen.directory_path(folder)))
            for folder in folders
            if is_below(folder, self._seen.root.key)
        }
        self._begun_directories.update(changes)
        return changes

    def _relative(self, path: Path | str) -> str:
        """Return `path` below the synced directory. `relative_to` would slow down the download of small files."""
        return str(path if isinstance(path, Path) else Path(path)).removeprefix(self._path_prefix)

    def _begin(self, changes: Mapping[str, BegunChange]) -> None:
        if changes and not self._may_be_wrong_disk:
            self._sync_base.begin_changes(changes)

    # -- results

    def entry(self, key: str, entry: SyncBaseEntry, *, shared: bool = False) -> None:
        """Record `entry` as the state of `key`. With `shared`, even a one-way sync records that both sides have it."""
        self._synced[key] = SyncBaseEntry(*entry[:5], shared or self._marks_shared, *entry[6:])

    def synced(self, found: Found, stored: KeyEntry, *, shared: bool = False) -> None:
        """Record that the local file `found` has the content of the version `stored`.

        The caller must have read the file in this pass, after taking the `stat` result in `found`.
        """
        self.entry(stored.key, read_entry(found, stored, self._seen.began_ns), shared=shared)

    def agreed(self, step: Step) -> None:
        """Record the result of an AGREE step."""
        (_, found, entry), base = step.pair, step.base
        if found is not None and entry is not None and not self._may_be_wrong_disk:
            self.synced(found, entry, shared=base is not None and base.shared and base.version == entry.version)

    def downloaded(self, entry: KeyEntry, path: Path, recorded_mode: int = 0) -> None:
        """Record that the file at `path` now has the stored version `entry`. `save` reads its attributes later."""
        self._downloaded.append((entry, path, recorded_mode))

    def downloads_ended(self, keys: Iterable[str]) -> None:
        """Record that the downloads of these new files have ended. The absence of those that failed is no deletion."""
        self._tried_downloads += keys

    def transferred(self) -> set[str]:
        """Return the keys whose transfer has succeeded so far."""
        return {*self._synced, *(entry.key for entry, _, _ in self._downloaded)}

    def forget(self, *keys: str) -> None:
        self.forgotten += keys

    def renamed(self, step: Step) -> None:
        """Record that the local file of a RENAME_FILE has left its old name.

        The old key must leave the sync base. If that key were stored again with the same content, its entry would make
        the file look deleted by the user.
        """
        assert step.source is not None
        self.forget(step.source.step.pair.key)

    def committed(self, key: str) -> None:
        """Have the result for `key` saved soon: its entry, or else that it is forgotten. The cluster has changed it."""
        if self._seen.is_two_way and not self._may_be_wrong_disk:
            self._progress[key] = self._synced.get(key)
            self._has_news = True
            self._has_progress.set()

    @contextlib.asynccontextmanager
    async def saving(self, client: Client | None) -> AsyncIterator[None]:
        """Save the results of the block, even if it is interrupted. With a `client`, the checkpoint follows them."""
        progress = asyncio.create_task(self._save_progress(client))
        has_ended = False

        async def save() -> None:
            progress.cancel()
            await asyncio.wait([progress])
            await asyncio.to_thread(self.save)
            if has_ended and self._begun_directories:
                await asyncio.to_thread(self._sync_base.end_changes, self._begun_directories)

        try:
            try:
                yield
                has_ended = True
            finally:
                await finish_future(save())
        except asyncio.CancelledError:
            if client is not None and self._synced:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self.advance_checkpoint(client), _LAST_REQUEST_S)
            raise
        if client is not None:
            await self.advance_checkpoint(client, defer=self._plan is None)  # a batch has none, and its pass goes on

    async def _save_progress(self, client: Client | None) -> None:
        while await self._has_progress.wait():
            await asyncio.sleep(PROGRESS_DELAY_S)
            self._has_progress.clear()
            results, self._progress = self._progress, {}
            if client is not None:
                await self.advance_checkpoint(client, defer=True)
            entries = {key: row for key, row in results.items() if row is not None}
            await finish_future(asyncio.to_thread(self._sync_base.write, entries, results.keys() - entries.keys()))

    async def cover_downloads(self, client: Client) -> None:
        """Advance the checkpoint before a plan's downloads, or their purge would look like a loss after a kill."""
        assert self._plan is not None
        checkpoint = self._seen.checkpoint.number
        # A withheld symlink gets no entry, so only the checkpoint says that this machine has seen it.
        steps = (
            one for one in self._plan.steps if one.intended in _WRITES or one.is_held_for(HoldReason.WITHHELD_LINK)
        )
        if self._seen.new_files.stored or any(one.pair.entry and one.pair.entry.version > checkpoint for one in steps):
            self._has_news = True
            await self.advance_checkpoint(client, defer=True)

    async def advance_checkpoint(self, client: Client, *, defer: bool = False) -> None:
        """Record that the cluster has had all versions that are saved. With `defer`, nothing waits for the commit."""
        await advance_if_behind(client, self._sync_base, self._seen.checkpoint, has_news=self._has_news, defer=defer)

    def save(self) -> None:
        """Write the results to the sync base, the record that the next sync starts from.

        If the wrong disk may be mounted at the directory, the entries of the files synced in this pass are deleted
        instead. The right disk lacks the changes of this pass. When it is mounted again, those entries would make the
        files look deleted or edited by the user. A two-way sync makes them provisional instead, or it would store a
        file again that is removed or purged in the cluster.
        """
        seen, sync_base, plan = self._seen, self._sync_base, self._plan
        with disk.batch():
            for entry, path, mode in self._downloaded:
                with contextlib.suppress(OSError):
                    row = downloaded_entry(entry, path)
                    self.entry(entry.key, row._replace(mode=mode) if mode else row)
            downloads = ((seen.key_on_disk(entry.key), path) for entry, path, _ in self._downloaded)
            identities = seen.directories.above(seen.root.key, downloads)
        # The user may have replaced a directory during a download, which the next pass must still notice.
        sync_base.write_directory_identities(identities, self.removed_directories, replace=False)
        kept, obsolete = self._preserved, list[str]()
        if plan is not None:
            kept = seen.excluded | kept
            # A file that was deleted elsewhere must still be deleted on an unmounted disk later.
            obsolete = [key for key in seen.obsolete_keys if not is_at_or_below(key, plan.missing_disks)]
        self._has_news |= bool(obsolete or self.forgotten)
        if self._may_be_wrong_disk:
            synced = self._synced.items() if seen.is_two_way else ()
            provisional = {key: row.provisional() for key, row in synced if not is_folder_key(key)}
            sync_base.write(kept | provisional, [*self.forgotten, *self._synced])
            if seen.is_backup:
                sync_base.begin_uploads(self._synced)
        else:
            rows = created_directories(sync_base, seen.root.key, ((one.key, path) for one, path, _ in self._downloaded))
            refused = (key for key in self._tried_downloads if key not in self._synced)
            rows |= dict.fromkeys(refused, SyncBaseEntry.of_refused()) | self.directories | kept | self._synced
            sync_base.write(rows, [*obsolete, *self.forgotten])
            tell_enclosing_backups(sync_base.cluster, {(seen.root.path, seen.root.key): self._synced})
        if plan is not None and plan.judgement.returned:  # a file whose deletion has failed must not be uploaded next
            sync_base.write_returned_keys(plan.judgement.returned.difference(self.forgotten))
        if plan is not None and plan.judgement.undone:  # a file whose download has failed must not be uploaded next
            ended = plan.judgement.undone & self._synced.keys()
            sync_base.write_guard_records(
                {key: one for key, one in sync_base.guard_records().items() if key not in ended}
            )
        if plan is not None:
            self._save_matching(plan)

    def _save_matching(self, plan: Plan) -> None:
        """Record the packed files that match on both sides, except those whose AGREE steps the plan would hold.

        They come last. Without the entries of their directories, theirs would make permissions look changed by a user.
        """
        seen = self._seen
        while files := seen.matching.next_batch():
            if seen.summary.stale:
                continue
            batch = Recorder(self._sync_base, seen, may_be_wrong_disk=self._may_be_wrong_disk)
            for pair, base in files:
                if pair.key not in self._synced and not is_at_or_below(pair.key, plan.missing_disks):
                    batch.agreed(Step(pair, SyncAction.AGREE, base))
            batch.save()
