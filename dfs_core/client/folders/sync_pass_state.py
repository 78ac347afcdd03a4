"""The shared state of one sync pass. It reports each action to the watcher and saves the results for the next run."""

from __future__ import annotations

import contextlib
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
from dfs_core.client.connection import with_reconnect
from dfs_core.client.filename_key_mapping import file_name, is_folder_key, key_part
from dfs_core.client.folders.batch_listing_and_hashing import PER_FILE_ERRORS
from dfs_core.client.folders.change_detection import UNKNOWN_NS, ContentMatch, compare
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.plan import Planner, SyncOptions
from dfs_core.client.folders.retrieve import LocalFiles
from dfs_core.client.folders.state_db import StatCache, SyncBase, SyncBaseEntry
from dfs_core.client.symlink_following import stat_followed
from dfs_core.client.tree import Found, Problem, Root, has_mtime, path_below
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileThere, FileUnusable, VersionChanged

_TICK_S = 2  # the coarsest resolution of file times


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
    def begins(self, total: int) -> None:
        """Report that the transfers are about to start, and that they add up to `total` bytes."""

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
        self.needs_repeat = False  # files changed during this pass, so the comparison must be repeated
        self.may_be_wrong_disk = False  # nearly all files are missing, as if this were another disk: see `save`
        self.reported: set[str] = set()  # the errors of this pass and of earlier ones in the same run
        self.reads_local_files = True  # True except during downloads: a missing file is then not an error
        self.obsolete_keys: list[str] = []  # keys that are gone on both sides
        self.removed_locally: list[Found] = []  # local files that were deleted or renamed
        self.renamed: dict[str, Path] = {}  # the old paths of files whose names changed only in case
        self.local_files = LocalFiles({}, {}, key_of=self.planner.key_on_disk)
        self._sync_base, self._may_repeat = sync_base, may_repeat
        self._began_ns = time.time_ns()
        self._all_readable: bool | None = None  # None until the cluster's health has been queried
        self._synced: dict[str, SyncBaseEntry] = {}
        self._preserved: dict[str, SyncBaseEntry] = {}
        self._downloaded: list[tuple[KeyEntry, Path]] = []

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
        is_gone = self.reads_local_files and isinstance(problem.error.__cause__, FileNotFoundError)
        if is_gone or (self._may_repeat and isinstance(problem.error, VersionChanged | FileThere)):
            self.needs_repeat = True
        elif problem.text not in self.reported:
            self.reported.add(problem.text)
            self.watcher.failed(problem)

    @contextlib.contextmanager
    def per_file_errors(self, path: Path | str) -> Iterator[None]:
        """Report and suppress errors that affect only the file at `path`, so that the other files continue."""
        try:
            yield
        except PER_FILE_ERRORS as error:
            self.failed(Problem(str(path), error))
        except OSError as error:
            unusable = FileUnusable(str(path), error.strerror or str(error))
            unusable.__cause__ = error
            self.failed(Problem(str(path), unusable))

    def mark_synced(self, key: str, version: int, found: Found, *, shared: bool | None = None, size: int = -1) -> None:
        """Record, for the next sync, that the local file `found` has the content of this version of `key`.

        The caller must have read the file in this pass, after taking the `stat` result in `found`. Pass the version's
        `size` if the file may have grown between the `stat` and the read.
        """
        now = SyncBaseEntry.of(key, version, found.facts)
        if size >= 0 and size != now.size:  # the entry must have the version's size to count as that version
            now = now._replace(size=size, ctime_ns=UNKNOWN_NS)
        self._synced[key] = now.known_at(self._began_ns)._replace(
            shared=self.marks_shared if shared is None else shared
        )

    async def is_readable(self, entry: KeyEntry) -> bool:
        """Return whether the content of a version can still be read. Even a listed version may have lost chunks."""
        if self._all_readable is None:
            self._all_readable = all_readable((await with_reconnect(self.client.health)).report)
        return self._all_readable or (await self.client.stat(entry.key, entry.version)).entry.copies != 0

    def preserve(self, rows: dict[str, SyncBaseEntry]) -> None:
        """Keep these entries of the sync base: `save` writes them again, unless this pass has newer ones."""
        self._preserved |= rows

    def mark_downloaded(self, entry: KeyEntry, path: Path) -> None:
        """Note that the file at `path` now has the stored version `entry`. `save` reads its attributes later."""
        self._downloaded.append((entry, path))

    def save(self) -> None:
        """Write the results of this pass to the sync base, the record that the next sync starts from.

        If the wrong disk may be mounted at the directory, the entries of the files synced in this pass are deleted
        instead. The right disk lacks the changes of this pass. When it is mounted again, those entries would make the
        files look deleted or edited by the user. Does blocking I/O.
        """
        with disk.batch():
            for entry, path in self._downloaded:
                with contextlib.suppress(OSError):
                    self._synced[entry.key] = _downloaded_entry(entry, path)._replace(shared=self.marks_shared)
        planner = self.planner
        if self.may_be_wrong_disk:
            self._sync_base.write(planner.excluded | self._preserved, [*self.obsolete_keys, *self._synced])
        else:
            rows = planner.excluded | self._preserved | self._synced
            self._sync_base.write(rows, [*planner.obsolete_keys, *self.obsolete_keys])


def _downloaded_entry(entry: KeyEntry, path: Path) -> SyncBaseEntry:
    """Return the state to record for a downloaded file, allowing for edits since the download. Does blocking I/O."""
    file_stat = disk.lstat(path)
    if stat.S_ISLNK(file_stat.st_mode) and not stat.S_ISLNK(entry.mode):
        file_stat = stat_followed(path)  # the symlink points to the stored content
    now = SyncBaseEntry.of(entry.key, entry.version, file_stat)
    if is_folder_key(entry.key):
        return now
    local_file = Found(str(path), entry.key, file_stat)
    if compare(local_file, entry, now) is ContentMatch.NO:
        return now._replace(size=entry.size, mtime_ns=entry.mtime_ns, ctime_ns=UNKNOWN_NS)
    return now.known_at(time.time_ns(), _TICK_S) if has_mtime(local_file, entry) else now._replace(ctime_ns=UNKNOWN_NS)
