"""Write the sync base for one sync pass. No other part of a pass changes what it says about a file."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from dfs_core.client.api.client import Client
from dfs_core.client.folders.change_detection import UNKNOWN_NS
from dfs_core.client.folders.observe.directory_modes import created_directories
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.plan.steps import Plan, Step, SyncAction, basic_steps
from dfs_core.client.folders.record.base_entries import downloaded_entry, read_entry
from dfs_core.client.folders.record.enclosing_backups import tell_enclosing_backups
from dfs_core.client.folders.record.excluded_records import record_excluded
from dfs_core.client.folders.record.sync_checkpoint import advance_checkpoint
from dfs_core.client.folders.state.sync_base import SyncBase
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.encoding.control_messages import KeyEntry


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
        self._renaming: dict[str, tuple[str, str]] = {}  # by new key: the old key and path of a local file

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
        for key, owner in seen.journal_owners.items():
            sync_base.write_journal_owner(key, owner)
        if plan.judgement.records is not None:
            sync_base.write_guard_records(plan.judgement.records)
        if plan.judgement.returned is not None:
            sync_base.write_returned_keys(plan.judgement.returned)
        record_excluded(
            sync_base, seen.root, seen.compared_keys, seen.excluded_paths, seen.reached_folders, plan.origins
        )
        self.directories = seen.directory_modes.adopted | plan.directory_entries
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

    def begin_batch(self, steps: Iterable[Step]) -> Recorder:
        """Return a recorder for one batch of the plan, whose results can be saved before those of the pass."""
        assert self._plan is not None
        # If the process is killed, the entries of the batch must not make the files of an unmounted disk look deleted.
        self._sync_base.write_mounts(self._plan.mounts)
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
        self._sync_base.record_uploads(entries)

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

    def renaming(self, key: str, old_key: str, old_path: str) -> None:
        """Record that the local file of `old_key` is about to get the name of `key`."""
        self._renaming[key] = old_key, old_path

    def renamed(self, key: str) -> None:
        """Record that the local file of `key` has left its old name.

        The old key must leave the sync base. If that key were stored again with the same content, its entry would make
        the file look deleted by the user.
        """
        self.forget(self._renaming.pop(key)[0])

    async def advance_checkpoint(self, client: Client) -> None:
        """Tell the node that the cluster has had all versions that are saved, if that is certain."""
        if self._seen.checkpoint.is_verified:
            await advance_checkpoint(client, await asyncio.to_thread(self._sync_base.base_id))

    def save(self) -> None:
        """Write the results to the sync base, the record that the next sync starts from.

        If the wrong disk may be mounted at the directory, the entries of the files synced in this pass are deleted
        instead. The right disk lacks the changes of this pass. When it is mounted again, those entries would make the
        files look deleted or edited by the user.
        """
        seen, sync_base, plan = self._seen, self._sync_base, self._plan
        with disk.batch():
            for key, (_, old_path) in list(self._renaming.items()):
                if disk.is_absent(old_path):  # the pass was interrupted before it could report the rename
                    self.renamed(key)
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
            sync_base.write_mounts(plan.mounts)
            kept = seen.excluded | kept
            # A file that was deleted elsewhere must still be deleted on an unmounted disk later.
            obsolete = [key for key in seen.obsolete_keys if not is_at_or_below(key, plan.missing_disks)]
        if self._may_be_wrong_disk:
            sync_base.write(kept, [*self.forgotten, *self._synced])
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
