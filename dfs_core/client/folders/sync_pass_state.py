"""The shared state of one sync pass. It reports each action to the watcher and saves the results for the next run."""

from __future__ import annotations

import contextlib
import copy
import os
import stat
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Protocol

import msgspec

from dfs_core.client import confined_disk as disk
from dfs_core.client.administration import all_readable
from dfs_core.client.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connection import with_reconnect
from dfs_core.client.filename_key_mapping import file_name, folder_key, key_part
from dfs_core.client.folders.attribute_merge import merge_modes, mode_to_record
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.directory_modes import created_directories
from dfs_core.client.folders.plan.steps import Planner, SyncOptions
from dfs_core.client.folders.record.base_entries import downloaded_entry, read_entry, uploaded_version
from dfs_core.client.folders.retrieve import LocalFiles
from dfs_core.client.folders.state_db import StatCache, SyncBase, SyncBaseEntry
from dfs_core.client.tree import Found, Problem, Root, path_below
from dfs_core.client.upload import FileSource
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.errors import FileThere, FileUnusable, VersionChanged
from dfs_core.macos_privacy import file_error_text
from dfs_core.model.file_version import stored_mode


class SyncOutcome(msgspec.Struct, frozen=True):
    """An action that a sync has carried out on one file, or would carry out in a dry run."""

    act: str  # store, retrieve, rename, touch, remove, delete or conflict
    key: str
    path: str
    size: int
    other: str = ""  # the old key or path of a renamed file, or the path of a conflict copy


class SyncWatcher(Protocol):
    """Callbacks that receive the results of `Synchroniser.run`. They run in the event loop and must not block."""

    def synced(self, done: SyncOutcome, sent: int) -> None:
        """Report one completed action. `sent` is the number of encrypted bytes that the action sent or wrote."""

    def failed(self, problem: Problem) -> None: ...
    def noted(self, path: str, text: str) -> None: ...
    def begins(self, total: int, files: int) -> None:
        """Report that the transfers are about to start, and that they are `files` files of `total` bytes."""

    def moved(self, count: int) -> None:
        """Report that `count` more bytes were uploaded or downloaded."""


class SyncRun:
    """The state that all steps of one sync pass share: options, plan, and the results to save in the sync base."""

    def __init__(
        self,
        client: Client,
        root: Root,
        options: SyncOptions,
        watcher: SyncWatcher,
        sync_base: SyncBase,
        stat_cache: StatCache,
        *,
        check_root: Callable[[], None],
        may_repeat: bool,
    ) -> None:
        """`check_root` raises FileUnusable if the synced directory was moved or replaced. It does blocking I/O.

        `may_repeat` says whether another pass will follow if this one sets `needs_repeat`.
        """
        self.check_root = check_root
        self.client, self.root, self.options, self.watcher = client, root, options, watcher
        self.folder, self.dry_run = Path(root.path), options.dry_run
        self.is_two_way = options.policy.direction is Direction.BOTH
        self.marks_shared = options.policy.shared_only  # whether to record that both sides have a file
        self._new_planner = partial(Planner, client, root, options, sync_base, stat_cache)
        self.planner = self._new_planner(self.failed)
        self.on_failure: Callable[[Problem], None] = lambda problem: None  # gets what the watcher's `failed` gets
        self.needs_repeat = False  # files changed during this pass, so the comparison must be repeated
        self.postpones_removals = False  # see `note_if_gone`
        self.may_be_wrong_disk = False  # nearly all files are missing, as if this were another disk: see `save`
        self.reported: set[str] = set()  # the errors of this pass and of earlier ones in the same run
        self.reads_local_files = True  # True except during downloads: a missing file is then not an error
        self.obsolete_keys: list[str] = []  # keys that are gone on both sides
        self.removed_locally: list[Found] = []  # local files that were deleted or renamed
        self.planned_renames: dict[str, tuple[str, Path]] = {}  # by new key: the old key and path of a local file
        self.renamed: dict[str, Path] = {}  # the old paths of files whose names changed only in case
        self.renamed_folders: dict[str, str] = {}  # old and new key prefixes of the files that this pass has moved
        self._download_modes: dict[str, int] = {}
        self.local_files = LocalFiles({}, {}, key_of=self.planner.key_on_disk, modes=self._download_modes)
        self.upload_modes: dict[str, int] = {}  # by key, the modes to store that differ from those on disk
        self.upload_openers: dict[str, Callable[[Found], FileSource]] = {}  # by key: `UploadCandidate.opener`
        self.checkpoint = 0  # the cluster's last version number after the previous sync, if known
        self.has_checked_versions = False  # the cluster has had all versions in the sync base (`sync_checkpoint`)
        self.sync_base, self._may_repeat = sync_base, may_repeat
        self._unsent_modes: dict[str, int] = {}  # results of `mode_to_record`
        self._began_ns = time.time_ns()
        self._all_readable: bool | None = None  # None until the cluster's health has been queried
        self._synced: dict[str, SyncBaseEntry] = {}
        self._preserved: dict[str, SyncBaseEntry] = {}
        self.tried_downloads: list[str] = []  # keys without a local file whose download has succeeded or failed
        self._downloaded: list[tuple[KeyEntry, Path]] = []

    def continuation(self, client: Client, sync_base: SyncBase, *, may_repeat: bool) -> SyncRun:
        """Return the state for transfers that this pass has planned, but that run after it has saved its results.

        It shares the plan, and saves only the results of these transfers.
        """
        self.planner.obsolete_keys, self.planner.excluded, self.planner.directory_modes.adopted = [], {}, {}
        run = copy.copy(self)
        run.client, run.sync_base, run._may_repeat, run.needs_repeat = client, sync_base, may_repeat, False
        run.obsolete_keys, run.tried_downloads, run._downloaded, run._synced, run._preserved = [], [], [], {}, {}
        run.reported, run.planned_renames = set(), {}
        return run

    def restart_planner(self, failed: Callable[[Problem], None]) -> Planner:
        """Discard the results of the comparison, and return a new `planner` that reports its errors to `failed`."""
        self.planner = self._new_planner(failed)
        self.local_files = self.local_files._replace(key_of=self.planner.key_on_disk)
        return self.planner

    def path(self, key: str, *, replaces_link: bool = False) -> Path:
        """Return the local path for `key`, whether or not it exists yet (see `path_below`). Does blocking I/O."""
        return path_below(self.folder, self.root.key, self.planner.key_on_disk(key), replaces_link=replaces_link)

    def disk_path(self, key: str) -> str:
        """Return the local path for `key`, or for the synced folder's own key, without looking at the disk."""
        parts = self.planner.key_on_disk(key).split("/")[self.root.key.count("/") + 1 :]
        return os.path.join(self.root.path, *map(file_name, parts))  # noqa: PTH118 - spelled like the paths of a walk

    def directory_path(self, key: str) -> str:
        """Return the local path for the key prefix `key`. A file with the same key may have a substitute name."""
        return self.root.path if key == self.root.key else self.disk_path(folder_key(key)).rpartition("/")[0]

    def disk_key(self, path: str) -> str:
        """Return the key that the local `path` implies. The cluster may spell it differently."""
        return "/".join((self.root.key, *map(key_part, Path(path).relative_to(self.folder).parts)))

    def report(
        self, action: str, key: str, path: Path | str, size: int, other: Path | str = "", *, sent: int = 0
    ) -> None:
        """Report a completed action to the watcher."""
        self.watcher.synced(SyncOutcome(action, key, str(path), size, str(other)), sent)

    def failed(self, problem: Problem) -> None:
        """Report an error to the watcher, or request another pass if the cause is a concurrent change.

        A local file that has disappeared is never reported as an error.
        """
        if self.note_if_gone(problem) or (self._may_repeat and isinstance(problem.error, VersionChanged | FileThere)):
            self.needs_repeat = True
        elif problem.text not in self.reported:
            self.reported.add(problem.text)
            self.on_failure(problem)
            self.watcher.failed(problem)

    def note_if_gone(self, problem: Problem) -> bool:
        """Return whether the error means that a local file has disappeared, and if so request another pass.

        The file may have been renamed a second time. Removals are left to that pass, which needs the old key to find
        the history, the permissions and the real name of the file.
        """
        is_gone = self.reads_local_files and isinstance(problem.error.__cause__, FileNotFoundError)
        self.needs_repeat |= is_gone
        self.postpones_removals |= is_gone and self._may_repeat
        return is_gone

    @contextlib.contextmanager
    def per_file_errors(self, path: Path | str) -> Iterator[None]:
        """Report and suppress errors that affect only the file at `path`, so that the other files continue."""
        try:
            yield
        except PER_FILE_ERRORS as error:
            self.failed(Problem(str(path), error))
        except OSError as error:
            unusable = FileUnusable(str(path), file_error_text(error))
            unusable.__cause__ = error
            self.failed(Problem(str(path), unusable))

    def mark_synced(self, found: Found, stored: KeyEntry, *, shared: bool | None = None) -> None:
        """Record, for the next sync, that the local file `found` has the content of the version `stored`.

        The caller must have read the file in this pass, after taking the `stat` result in `found`.
        """
        self.mark_entry(stored.key, read_entry(found, stored, self._began_ns), shared=shared)

    def mark_entry(self, key: str, entry: SyncBaseEntry, *, shared: bool | None = None) -> None:
        """Record `entry` as the state of `key` for the next sync."""
        self._synced[key] = entry._replace(shared=self.marks_shared if shared is None else shared)

    def has_synced(self, key: str) -> bool:
        """Return whether this pass has recorded a new state of `key`. Downloads count only after `save`."""
        return key in self._synced

    def mark_uploaded(self, found: Found, outcome: FileStored) -> None:
        """Record, for the next sync, that the local file `found` was uploaded."""
        self.mark_synced(found, uploaded_version(found, outcome, self.upload_modes.get(found.key)))

    def plan_upload_mode(self, pair: Pair, base: SyncBaseEntry | None) -> int:
        """Choose the mode with which the local file is uploaded, and return the `st_mode` that it should have here."""
        assert pair.found is not None
        modes = merge_modes(pair, base, self.options.policy.direction)
        if self.planner.without_modes or modes.stored != stored_mode(pair.found.facts.st_mode):
            self.upload_modes[pair.key] = modes.stored
        return modes.disk

    def plan_download_mode(self, pair: Pair, base: SyncBaseEntry | None) -> None:
        """Choose the mode that the local file gets with the stored version. Another pass uploads a local change."""
        assert pair.entry is not None
        direction = self.options.policy.direction
        mode = merge_modes(pair, base, direction).disk
        if not stat.S_ISLNK(mode) and not stat.S_ISLNK(pair.entry.mode):
            self._download_modes[pair.key] = stored_mode(mode)
            if unsent := mode_to_record(pair, base, direction):
                self._unsent_modes[pair.key] = unsent
                self.needs_repeat = True

    async def has_unreadable_content(self) -> bool:
        """Return whether the cluster may be unable to read some of its versions."""
        if self._all_readable is None:
            self._all_readable = all_readable((await with_reconnect(self.client.health)).report)
        return not self._all_readable

    async def is_readable(self, entry: KeyEntry) -> bool:
        """Return whether the content of a version can still be read. Even a listed version may have lost chunks."""
        if not await self.has_unreadable_content():
            return True
        return (await self.client.stat(entry.key, entry.version)).entry.copies != 0

    def preserve(self, rows: dict[str, SyncBaseEntry]) -> None:
        """Keep these entries of the sync base: `save` writes them again, unless this pass has newer ones."""
        self._preserved |= rows

    def mark_downloaded(self, entry: KeyEntry, path: Path) -> None:
        """Note that the file at `path` now has the stored version `entry`. `save` reads its attributes later."""
        self._downloaded.append((entry, path))

    def mark_renamed(self, key: str) -> None:
        """Record that the local file of `planned_renames[key]` has left its old name.

        The old key must leave the sync base. If that key were stored again with the same content, its entry would make
        the file look deleted by the user.
        """
        self.obsolete_keys.append(self.planned_renames.pop(key)[0])

    def save(self) -> None:
        """Write the results of this pass to the sync base, the record that the next sync starts from.

        If the wrong disk may be mounted at the directory, the entries of the files synced in this pass are deleted
        instead. The right disk lacks the changes of this pass. When it is mounted again, those entries would make the
        files look deleted or edited by the user. Does blocking I/O.
        """
        with disk.batch():
            for key, (_, path) in list(self.planned_renames.items()):
                if disk.is_absent(path):  # the pass was interrupted before it could report the rename
                    self.mark_renamed(key)
            for entry, path in self._downloaded:
                with contextlib.suppress(OSError):
                    row, unsent = downloaded_entry(entry, path), self._unsent_modes.get(entry.key)
                    self.mark_entry(entry.key, row._replace(mode=unsent) if unsent else row)
        planner = self.planner
        if self.may_be_wrong_disk:
            self.sync_base.write(planner.excluded | self._preserved, [*self.obsolete_keys, *self._synced])
            return
        rows = created_directories(self.sync_base, self.root.key, ((one.key, path) for one, path in self._downloaded))
        rows |= dict.fromkeys(
            (key for key in self.tried_downloads if key not in self._synced), SyncBaseEntry.of_refused()
        )
        rows |= planner.directory_modes.adopted | planner.excluded | self._preserved | self._synced
        self.sync_base.write(rows, [*planner.obsolete_keys, *self.obsolete_keys])
