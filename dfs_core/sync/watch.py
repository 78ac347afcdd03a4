"""Sync a directory continuously (`dfs-core sync --watch`).

Events from the file system and from the node determine which keys to compare. Events can be lost, while the node
restarts or when a queue overflows. The whole folder is therefore compared at the start, whenever a loss of events is
detected, and at long intervals (`sync_loop`). Directories that cannot be watched are reported, and polled every
POLL_UNWATCHED_S.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from dfs_core.client.exclusions.excludes import changes_rules
from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.tree import Root, Walked, folders_in, is_folder, is_partial
from dfs_core.encoding.control_messages import EventsDropped, KeyChanged
from dfs_core.errors import DfsError, FileUnusable, Unconfirmed
from dfs_core.problems.macos_privacy import file_error_text
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.pending_changes import PendingChanges
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_loop import SyncLoop
from dfs_core.sync.tree_diff import IgnoredKeys

if TYPE_CHECKING:
    from dfs_core.encoding.message_base import Message
    from dfs_core.sync.fsevents import TreeEvents
    from dfs_core.sync.inotify import FolderEvents


_ReportUnwatched = Callable[[Mapping[Path, str]], None]  # takes directories, each with the reason

HAS_INOTIFY = sys.platform == "linux"
POLL_UNWATCHED_S = 30.0
_COLLECT_S = 0.01  # between two reads of events, so that a burst is read in few calls
_NAMES_SHOWN = 3
_POLL_FACTOR = 10  # the polling interval is at least this many times the duration of the last comparison
_STATUS_S = 60.0
RETRY_S = (1.0, 2.0, 5.0, 10.0, 30.0)


class _WatchCommand:
    """The `LoopOwner` of `sync --watch`."""

    def __init__(self, sync: Synchroniser, on_run_done: Callable[[], None]) -> None:
        self._sync, self._on_run_done = sync, on_run_done
        self.began = self._has_question = False
        self.failures = 0  # errors since the last run that left nothing to transfer

    def run_begins(self, *, whole: bool) -> bool:
        options = self._sync.options
        return bool(options.confirmed or options.confirmation.is_given)

    async def run_ended(self, question: Unconfirmed | None, *, whole: bool) -> bool:
        sync, scheduler = self._sync, self._sync.scheduler
        assert scheduler is not None
        if question is not None and not self.began:
            await scheduler.drain()
            raise question
        # An answer must not cover a later accident, such as an unmounted disk.
        sync.options = sync.options._replace(confirmed=0, confirmation=DeleteConfirmation(), brings_back=False)
        if question is not None and not self._has_question:
            sync.watcher.noted(sync.root.path, str(question))
        self.began, self._has_question = True, question is not None or (self._has_question and not whole)
        if not scheduler.has_transfers:
            self.failures = 0
        if not self._has_question:
            self._on_run_done()
        return self._has_question

    def transfers_changed(self) -> None:
        """Do nothing, since the watcher prints each file."""


async def sync_continuously(sync: Synchroniser, on_run_done: Callable[[], None]) -> NoReturn:
    """Sync after every change until cancelled. `on_run_done` is called after each run that leaves no question open.

    An error in the first run is raised. A later error, for example from a restarting node or an unmounted disk, is
    reported to the watcher once. The sync of the whole folder is then retried until it succeeds.
    """
    owner = _WatchCommand(sync, on_run_done)
    while True:
        try:
            may_create = not owner.began or sync.options.policy.direction is Direction.DOWN
            if may_create and not await asyncio.to_thread(is_folder, Path(sync.root.path)):
                await sync.run()  # creates the directory, which cannot be watched before
            async with watch_changes(sync) as changes:
                await SyncLoop(sync, changes, owner).run()
        except DfsError as error:
            if not owner.began:
                raise
            if not owner.failures:
                sync.watcher.noted(sync.root.path, f"{error}; retrying the sync until it works")
            await asyncio.sleep(RETRY_S[min(owner.failures, len(RETRY_S) - 1)])
            owner.failures += 1


@contextlib.asynccontextmanager
async def watch_changes(
    sync: Synchroniser, cluster_events: Callable[[], AsyncGenerator[Message, None]] | None = None
) -> AsyncIterator[PendingChanges]:
    """Watch for local and remote changes during the block, and yield the `PendingChanges` that collects them.

    `cluster_events` opens the node's event stream; the default is `Client.watch`.
    """
    changes = PendingChanges(only_uploads=sync.options.policy.direction is Direction.UP)
    sync.scope.later_events, sync.scope.open_keys = changes.peek, changes.open_keys
    cluster_events = cluster_events or partial(sync.client.watch, _STATUS_S, _STATUS_S)
    tasks = [asyncio.create_task(_watch_folder(sync, changes))]
    tasks.append(asyncio.create_task(_watch_cluster(sync, changes, cluster_events)))
    try:
        await changes.ready.wait()
        yield changes
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class _WatchedTree:
    """A watched directory tree: maps its paths to keys, and lists the subdirectories to watch."""

    def __init__(self, sync: Synchroniser, folder: Path) -> None:
        self.root = Root(str(folder), sync.root.key, folder=True)
        self.folder = folder
        self._how = Walked(excluded=sync.options.excluded)

    def key(self, path: Path) -> str:
        """Return the key that the local `path` implies."""
        return "/".join((self.root.key, *map(key_part, path.relative_to(self.folder).parts)))

    def is_synced(self, path: Path) -> bool:
        """Return whether the file at `path` is neither excluded nor a download of dfs. Does blocking I/O."""
        return not is_partial(path.name) and not IgnoredKeys(self.root, self._how).ignores(self.key(path))

    def directories(self, folder: Path) -> Iterator[Path]:
        """Yield `folder` and all its subdirectories, except for excluded ones. Does blocking I/O."""
        key, rules = self.key(folder), None
        if folder != self.folder:
            rules = IgnoredKeys(self.root, self._how).folder(key.rpartition("/")[0])[1]
            # A directory that a file inside it keeps from being synced is watched, to notice a change of that file.
            if rules is None or rules.exclude(str(folder), is_folder=True):
                return
        yield from map(Path, folders_in(Root(str(folder), key, folder=True), self._how, rules))


async def _watch_folder(sync: Synchroniser, changes: PendingChanges) -> None:
    folder, reported = Path(sync.root.path), set[str]()

    def report_unwatched(unwatched: Mapping[Path, str]) -> None:
        changes.unwatched = len(unwatched)
        if reasons := set(unwatched.values()) - reported:
            reported.update(reasons)
            sync.watcher.noted(str(folder), _unwatched_warning(unwatched))

    watch = _watch_on_linux if HAS_INOTIFY else _watch_elsewhere
    try:
        folder = Path(await asyncio.to_thread(os.path.realpath, folder))
        with disk.confined_to(folder):
            await watch(_WatchedTree(sync, folder), changes, report_unwatched)
    except OSError as error:  # the directory is gone
        changes.add_all(FileUnusable(str(folder), f"cannot be watched for changes: {file_error_text(error)}"))
    except Exception as error:  # noqa: BLE001 - raised by `PendingChanges.next`
        changes.add_all(error)
    finally:
        changes.ready.set()


async def _watch_on_linux(tree: _WatchedTree, changes: PendingChanges, report_unwatched: _ReportUnwatched) -> None:
    from dfs_core.sync.inotify import FolderEvents  # only --watch needs it

    while True:
        events = await asyncio.to_thread(FolderEvents, tree.folder, tree.directories)
        if changes.ready.is_set():  # only now, or a change between the comparison and the new watches would be missed
            changes.open_keys.clear()
            changes.add_all()
        changes.ready.set()
        try:
            await _process_events(events, tree, changes, report_unwatched)
        finally:
            events.close()


async def _process_events(
    events: FolderEvents, tree: _WatchedTree, changes: PendingChanges, report_unwatched: _ReportUnwatched
) -> None:
    """Add inotify events to `changes`, and poll the directories that cannot be watched.

    Returns when the watches must be set up again: events were lost, the directory was replaced, or a file system was
    mounted or unmounted.
    """
    loop = asyncio.get_running_loop()
    poll_at = loop.time() + POLL_UNWATCHED_S
    ended, is_synced = False, dict[Path, bool]()  # of the files that were written to since the last poll
    while not ended:
        report_unwatched(events.unwatched)
        await _wait_until_readable(events.fileno(), poll_at)
        should_poll = loop.time() >= poll_at
        paths, _, ended, written = await asyncio.to_thread(events.read, everywhere=should_poll)
        if should_poll:
            is_synced.clear()
            # An ignore file stays until it is closed, since it may expose other files while it is half-written.
            changes.open_keys &= {key for key in changes.open_keys if changes_rules(key.rpartition("/")[2])}
            poll_at = loop.time() + max(POLL_UNWATCHED_S, _POLL_FACTOR * changes.took_s)
        for path in paths:
            if changes_rules(path.name):
                await asyncio.to_thread(events.watch, path.parent)
            if not is_partial(path.name):
                changes.add_local(tree.key(path))
        for path in written:
            if path not in is_synced:
                is_synced[path] = await asyncio.to_thread(tree.is_synced, path)
            if is_synced[path]:
                changes.add_written(tree.key(path))
        if not ended:
            await asyncio.sleep(_COLLECT_S)


async def _wait_until_readable(descriptor: int, deadline: float) -> None:
    """Return when `descriptor` (-1 for none) can be read, or at the loop time `deadline`.

    The descriptor is registered only meanwhile, because the loop would spin as long as it has unread data.
    """
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    if descriptor >= 0:
        loop.add_reader(descriptor, ready.set)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await ready.wait()
    finally:
        if descriptor >= 0:
            loop.remove_reader(descriptor)


def _unwatched_warning(unwatched: Mapping[Path, str]) -> str:
    """Format a warning that names the directories that cannot be watched, with the reasons and any remedy."""
    names = ", ".join(str(path) for path in sorted(unwatched)[:_NAMES_SHOWN])
    more = f" and {len(unwatched) - _NAMES_SHOWN:,} more directories" if len(unwatched) > _NAMES_SHOWN else ""
    reasons = "; ".join(sorted(set(unwatched.values())))
    return (
        f"{names}{more}: cannot be watched for changes, so sync checks there every {POLL_UNWATCHED_S:.0f} s: {reasons}"
    )


async def _watch_elsewhere(tree: _WatchedTree, changes: PendingChanges, report_unwatched: _ReportUnwatched) -> None:
    from dfs_core.sync.fsevents import TreeEvents  # Linux has no watchfiles

    while True:
        events = await asyncio.to_thread(TreeEvents, tree.folder)
        report_unwatched(events.unwatched)
        if changes.ready.is_set():
            changes.add_all()
        changes.ready.set()  # no other task runs before the watch is set
        await _process_batches(events, tree, changes)


async def _process_batches(events: TreeEvents, tree: _WatchedTree, changes: PendingChanges) -> None:
    """Add the events of watchfiles to `changes`, and poll network shares. Returns when the watch must be set again."""
    now = asyncio.get_running_loop().time
    poll_at = now() + POLL_UNWATCHED_S
    async with contextlib.aclosing(events.changes(POLL_UNWATCHED_S)) as batches:
        async for paths in batches:
            should_poll = now() >= poll_at
            if (paths is None or should_poll) and await asyncio.to_thread(events.has_ended):
                return
            if paths is None:
                changes.add_all()
            for path in (*(paths or ()), *(events.unwatched if should_poll else ())):
                if not is_partial(path.name):
                    changes.add_local(tree.key(path))
            if should_poll:
                poll_at = now() + max(POLL_UNWATCHED_S, _POLL_FACTOR * changes.took_s)


async def _watch_cluster(
    sync: Synchroniser, changes: PendingChanges, cluster_events: Callable[[], AsyncGenerator[Message, None]]
) -> None:
    try:
        async with contextlib.aclosing(cluster_events()) as events:
            async for event in events:
                if isinstance(event, EventsDropped):
                    changes.add_all()
                elif isinstance(event, KeyChanged) and event.entry.key.startswith(f"{sync.root.key}/"):
                    changes.add_stored(event.entry)
        changes.add_all(DfsError("the node has stopped sending its changes"))
    except Exception as error:  # noqa: BLE001 - raised by `PendingChanges.next`
        changes.add_all(error)
