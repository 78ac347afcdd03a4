"""One comparison of `sync` and what follows from it: what was done is reported, and remembered for the next run."""

from __future__ import annotations

import contextlib
import stat
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

import msgspec

from dfs_core.client.administration import all_readable
from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.filenames import is_folder_key
from dfs_core.client.folders.change_detection import UNKNOWN_NS, Same, compare
from dfs_core.client.folders.command_policy import Direction
from dfs_core.client.folders.common import OF_ONE_FILE
from dfs_core.client.folders.plan import Planner, SyncOptions
from dfs_core.client.folders.retrieve import OnDisk
from dfs_core.client.folders.state_db import StatCache, SyncBase, SyncBaseEntry
from dfs_core.client.tree import Found, Problem, Root, has_date, path_below
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileThere, FileUnusable, VersionChanged

_TICK_S = 2  # the coarsest resolution of file times


class Synced(msgspec.Struct, frozen=True):
    """One thing that was done, or would be done in a dry run."""

    act: str  # store, retrieve, rename, touch, remove, delete or conflict
    key: str
    path: str
    size: int
    other: str = ""  # the old key or path of a renamed file; the copy that a conflict leaves


class SyncWatcher(Protocol):
    """Called in the event loop with the results of `Synchroniser.run`; must not block."""

    def synced(self, done: Synced, sent: int) -> None:
        """`sent`: encrypted bytes that had to be sent or written."""

    def failed(self, problem: Problem) -> None: ...
    def noted(self, path: str, text: str) -> None: ...
    def begins(self, total: int) -> None:
        """`total` bytes will be stored or retrieved."""

    def moved(self, count: int) -> None:
        """`count` more bytes were stored or retrieved."""


class SyncRun:
    """What all steps of one run share."""

    def __init__(
        self,
        client: Client,
        root: Root,
        options: SyncOptions,
        watcher: SyncWatcher,
        agreement: SyncBase,
        seen: StatCache,
        *,
        check_folder: Callable[[], None],
        may_repeat: bool,
    ) -> None:
        """`check_folder` blocks, and raises FileUnusable if another folder has the path now.

        `may_repeat`: another run follows if this one `is_late`.
        """
        self.check_folder = check_folder
        self.client, self.root, self.options, self.watcher = client, root, options, watcher
        self.folder, self.dry_run = Path(root.path), options.dry_run
        self.both = options.policy.leads is Direction.BOTH
        self.shares = options.policy.agreed_only  # remember that both sides have a file
        self.planner = Planner(client, root, options, agreement, seen, self.failed)
        self.is_late = False  # files were changed meanwhile: the comparison must be repeated
        self.is_stand_in = False  # the folder lacks nearly everything, as if it were another one: see `record`
        self.reads = True  # files on disk, as in all steps but retrieving
        self.forgotten: list[str] = []  # keys that are gone on both sides
        self.gone: list[Found] = []  # files that were deleted or renamed on disk
        self.renamed: dict[str, Path] = {}  # the old paths of files whose names differ only in case
        self.on_disk = OnDisk({}, {}, key_of=self.planner.key_on_disk)
        self._agreement, self._may_repeat = agreement, may_repeat
        self._began_ns = time.time_ns()
        self._all_readable: bool | None = None  # None: nobody has asked yet
        self._agreed: dict[str, SyncBaseEntry] = {}
        self._kept: dict[str, SyncBaseEntry] = {}
        self._arrived: list[tuple[KeyEntry, Path]] = []

    def path(self, key: str, *, replaces_link: bool = False) -> Path:
        """Where a file or folder is, or will be. Blocks. As `path_below`."""
        return path_below(self.folder, self.root.key, self.planner.key_on_disk(key), replaces_link=replaces_link)

    def done(self, act: str, key: str, path: Path | str, size: int, other: Path | str = "", *, sent: int = 0) -> None:
        """Report it."""
        self.watcher.synced(Synced(act, key, str(path), size, str(other)), sent)

    def failed(self, problem: Problem) -> None:
        """Report an error, unless the next comparison will show what happened. A file that is gone is no error."""
        is_gone = self.reads and isinstance(problem.error.__cause__, FileNotFoundError)
        if is_gone or (self._may_repeat and isinstance(problem.error, VersionChanged | FileThere)):
            self.is_late = True
        else:
            self.watcher.failed(problem)

    @contextlib.contextmanager
    def of_one(self, path: Path | str) -> Iterator[None]:
        """Report errors that concern only this file, and continue with the others."""
        try:
            yield
        except OF_ONE_FILE as error:
            self.failed(Problem(str(path), error))
        except OSError as error:
            unusable = FileUnusable(str(path), error.strerror or str(error))
            unusable.__cause__ = error
            self.failed(Problem(str(path), unusable))

    def agree(self, key: str, version: int, found: Found, *, shared: bool | None = None, size: int = -1) -> None:
        """The file has the content of this version. It was read in this run, after its attributes.

        `size`: of the version, if the file may have grown in between.
        """
        now = SyncBaseEntry.of(key, version, found.facts)
        if size >= 0 and size != now.size:  # with another size, this would not be a row of this version
            now = now._replace(size=size, ctime_ns=UNKNOWN_NS)
        self._agreed[key] = now.known_at(self._began_ns)._replace(shared=self.shares if shared is None else shared)

    async def is_readable(self, entry: KeyEntry) -> bool:
        """Whether the nodes still have the content of a version, and not only its place in the history."""
        if self._all_readable is None:
            self._all_readable = all_readable((await lasting(self.client.health)).report)
        return self._all_readable or (await self.client.stat(entry.key, entry.version)).entry.copies != 0

    def keep(self, rows: dict[str, SyncBaseEntry]) -> None:
        """What is known of these keys is written again, unless they change."""
        self._kept |= rows

    def arrive(self, entry: KeyEntry, path: Path) -> None:
        """The file is on disk; `record` reads its attributes."""
        self._arrived.append((entry, path))

    def record(self) -> None:
        """Write what is known now. Blocks.

        What a folder has that stands in for the right one says nothing about that: when it is back, a file that has
        arrived or was changed meanwhile would look like one that was deleted or edited in it.
        """
        for entry, path in self._arrived:
            with contextlib.suppress(OSError):
                self._agreed[entry.key] = _arrived(entry, path)._replace(shared=self.shares)
        planner = self.planner
        if self.is_stand_in:
            self._agreement.write(planner.excluded | self._kept, [*self.forgotten, *self._agreed])
        else:
            rows = planner.excluded | self._kept | self._agreed
            self._agreement.write(rows, [*planner.forgotten, *self.forgotten])


def _arrived(entry: KeyEntry, path: Path) -> SyncBaseEntry:
    """The state of a file that was retrieved, which somebody may have changed since then. Blocks."""
    facts = path.lstat()
    if stat.S_ISLNK(facts.st_mode) and not stat.S_ISLNK(entry.mode):
        facts = path.stat()  # it leads to the stored content
    now = SyncBaseEntry.of(entry.key, entry.version, facts)
    if is_folder_key(entry.key):
        return now
    there = Found(str(path), entry.key, facts)
    if compare(there, entry, now) is Same.NO:
        return now._replace(size=entry.size, mtime_ns=entry.mtime_ns, ctime_ns=UNKNOWN_NS)
    return now.known_at(time.time_ns(), _TICK_S) if has_date(there, entry) else now._replace(ctime_ns=UNKNOWN_NS)
