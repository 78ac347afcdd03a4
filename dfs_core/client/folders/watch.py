"""Synchronising again and again (`dfs-core sync --watch`).

Events of the file system and of the node name the keys to compare. Events may be lost: while the node restarts, or in a
full queue. So everything is compared at the start, after each lost event that is noticed, and every COMPARE_ALL_S.
Folders that cannot be watched are reported, and compared every COMPARE_BLIND_S.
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

from dfs_core.client.excludes import CACHE_NAME, IGNORE_NAME
from dfs_core.client.filenames import key_part
from dfs_core.client.folders.command_policy import Direction
from dfs_core.client.folders.sync import Synchroniser
from dfs_core.client.folders.tree_diff import Outside
from dfs_core.client.tree import Root, Walked, folders_in, is_partial
from dfs_core.encoding.control_messages import EventsDropped, KeyChanged
from dfs_core.errors import DfsError, FileUnusable

if TYPE_CHECKING:
    from dfs_core.client.folders.inotify import FolderEvents
    from dfs_core.encoding.message import Message

COMPARE_ALL_S = 3600.0
COMPARE_BLIND_S = 30.0
_PATTERNS = (IGNORE_NAME, CACHE_NAME)
_NAMED = 3
_BLIND_PART = 10  # a comparison that takes long is repeated after so many times its duration
_KEYS_MAX = 500  # with more changes, comparing everything is faster
GATHER_S = 0.3  # for changes that come together; as long as their last comparison, if that took longer
GATHER_S_MAX = 30.0
_STATUS_S = 60.0
RETRY_S = (1.0, 2.0, 5.0, 10.0, 30.0)


class Changes:
    """Keys that may have changed since they were last compared."""

    def __init__(self) -> None:
        self._keys: set[str] = set()
        self._all = False
        self._error: DfsError | None = None
        self._event = asyncio.Event()
        self.watched = asyncio.Event()  # changes on disk are noticed from now on, or an error is known
        self.took_s = 0.0  # the last comparison
        self.gather_s = GATHER_S  # how long `next` waits for further changes
        self.named: set[str] | None = None  # all keys that events named before the last `next`. None: events were lost
        self._lost = False
        self.noticed: Callable[[], None] = lambda: None  # called with the first change that `next` has not returned

    @property
    def are_there(self) -> bool:
        """Whether `next` has something to return."""
        return self._event.is_set()

    def _note(self) -> None:
        if not self._event.is_set():
            self._event.set()
            self.noticed()

    def add(self, key: str) -> None:
        """This key, or something below it, has changed."""
        self._keys.add(key)
        self._all |= len(self._keys) > _KEYS_MAX
        self._note()

    def add_all(self, error: DfsError | None = None) -> None:
        """Events were lost, because of `error` if given."""
        self._all, self._lost, self._error = True, True, self._error or error
        if error is not None:
            self.watched.set()
        self._note()

    def compared(self, took_s: float, *, whole: bool) -> None:
        """A comparison has ended, after so long."""
        self.took_s = took_s
        # One changed key may need a comparison of everything, as after each file that an editor saves.
        self.gather_s = min(max(GATHER_S, 0.0 if whole else took_s), GATHER_S_MAX)

    async def next(self, timeout_s: float) -> set[str]:
        """Wait for changes. Empty: everything must be compared. Raises the error that lost events."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._event.wait()
            await asyncio.sleep(self.gather_s)
        if self._error is not None:
            raise self._error
        keys = set() if self._all else self._keys
        self.named = None if self._lost else self._keys
        self._keys, self._all, self._lost = set(), False, False
        self._event.clear()
        return keys


async def keep_synchronised(sync: Synchroniser, compared: Callable[[], None]) -> NoReturn:
    """Synchronise until cancelled. `compared` is called after each run. Errors end only the first run.

    Later ones, as from a node that restarts or a disk that is not mounted, are reported to the watcher once, and
    everything is compared again.
    """
    failures, began = 0, False
    loop = asyncio.get_running_loop()
    while True:
        try:
            async with watched(sync) as changes:
                keys: set[str] = set()
                deadline = 0.0
                while True:
                    await sync.run(keys, changes.named)
                    changes.compared(sync.took_s, whole=not keys)
                    sync.options = sync.options._replace(confirmed=0)  # a disk may be unmounted later
                    compared()
                    if not keys:
                        deadline = loop.time() + COMPARE_ALL_S
                    failures, began = 0, True
                    keys = await changes.next(max(0.0, deadline - loop.time()))
        except DfsError as error:
            if not began:
                raise
            if not failures:
                sync.watcher.noted(sync.root.path, f"{error}; trying again until it works")
            await asyncio.sleep(RETRY_S[min(failures, len(RETRY_S) - 1)])
            failures += 1


@contextlib.asynccontextmanager
async def watched(
    sync: Synchroniser, store: Callable[[], AsyncGenerator[Message, None]] | None = None
) -> AsyncIterator[Changes]:
    """The changes from now on, on the sides that lead. `store`: the node's events; by default `Client.watch`."""
    changes = Changes()
    store = store or partial(sync.client.watch, _STATUS_S, _STATUS_S)
    direction = sync.options.policy.leads
    tasks = []
    if direction is not Direction.DOWN:
        tasks.append(asyncio.create_task(_watch_folder(sync, changes)))
    if direction is not Direction.UP:
        tasks.append(asyncio.create_task(_watch_store(sync, changes, store)))
    try:
        if direction is not Direction.DOWN:
            await changes.watched.wait()
        yield changes
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class _Places:
    """The paths and keys of a folder that is watched."""

    def __init__(self, sync: Synchroniser, folder: Path) -> None:
        self.root = Root(str(folder), sync.root.key, folder=True)
        self.folder = folder
        self._how = Walked(excluded=sync.options.excluded)

    def key(self, path: Path) -> str:
        """What to compare after a change of this path. Files with patterns concern all of their folder."""
        if path.name in _PATTERNS:
            path = path.parent
        return "/".join((self.root.key, *map(key_part, path.relative_to(self.folder).parts)))

    def inside(self, folder: Path) -> Iterator[Path]:
        """A folder and all folders in it that are not excluded. Blocks."""
        key, rules = self.key(folder), None
        if folder != self.folder:
            outside = Outside(self.root, self._how)
            rules = outside.folder(key.rpartition("/")[0])[1]
            if rules is None or outside.folder(key)[1] is None:
                return
        yield from map(Path, folders_in(Root(str(folder), key, folder=True), self._how, rules))


async def _watch_folder(sync: Synchroniser, changes: Changes) -> None:
    folder = Path(await asyncio.to_thread(os.path.realpath, sync.root.path))
    watch = _watch_on_linux if sys.platform == "linux" else _watch_elsewhere
    try:
        await watch(_Places(sync, folder), changes, sync.watcher.noted)
    except OSError as error:  # the folder is gone
        changes.add_all(FileUnusable(str(folder), f"cannot be watched: {error.strerror or error}"))
    finally:
        changes.watched.set()


async def _watch_on_linux(places: _Places, changes: Changes, noted: Callable[[str, str], None]) -> None:
    from dfs_core.client.folders.inotify import FolderEvents  # only --watch needs it

    told: set[str] = set()

    def tell(events: FolderEvents) -> None:
        if reasons := set(events.blind.values()) - told:
            told.update(reasons)
            noted(str(places.folder), _blind_text(events.blind))

    while True:
        events = await asyncio.to_thread(FolderEvents, places.folder, places.inside)
        changes.watched.set()
        try:
            await _take_events(events, places, changes, tell)
        finally:
            events.close()
        changes.add_all()


async def _take_events(
    events: FolderEvents, places: _Places, changes: Changes, tell: Callable[[FolderEvents], None]
) -> None:
    """Returns when the folder must be watched anew: it was replaced, or a file system was mounted or unmounted."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    if events.fileno() >= 0:
        loop.add_reader(events.fileno(), ready.set)
    look_at = loop.time() + COMPARE_BLIND_S
    ended = False
    try:
        while not ended:
            tell(events)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(look_at):
                    await ready.wait()
            ready.clear()
            looks = loop.time() >= look_at
            paths, lost, ended = await asyncio.to_thread(events.read, everywhere=looks)
            if looks:
                look_at = loop.time() + max(COMPARE_BLIND_S, _BLIND_PART * changes.took_s)
            if lost:
                changes.add_all()
            for path in paths:
                if path.name in _PATTERNS:
                    await asyncio.to_thread(events.watch, path.parent)
                if not is_partial(path.name):
                    changes.add(places.key(path))
    finally:
        if events.fileno() >= 0:
            loop.remove_reader(events.fileno())


def _blind_text(blind: Mapping[Path, str]) -> str:
    """What is not watched, and how to mend it."""
    names = ", ".join(str(path) for path in sorted(blind)[:_NAMED])
    more = f" and {len(blind) - _NAMED:,} more folders" if len(blind) > _NAMED else ""
    reasons = "; ".join(sorted(set(blind.values())))
    return f"{names}{more}: not watched, but compared every {COMPARE_BLIND_S:.0f} s: {reasons}"


async def _watch_elsewhere(places: _Places, changes: Changes, noted: Callable[[str, str], None]) -> None:
    from watchfiles import awatch

    changes.watched.set()
    async for found in awatch(places.folder, watch_filter=None):
        for path in (Path(name) for _, name in found):
            if path == places.folder:
                changes.add_all()
            elif not is_partial(path.name):
                changes.add(places.key(path))


async def _watch_store(
    sync: Synchroniser, changes: Changes, store: Callable[[], AsyncGenerator[Message, None]]
) -> None:
    try:
        async with contextlib.aclosing(store()) as events:
            async for event in events:
                if isinstance(event, EventsDropped):
                    changes.add_all()
                elif isinstance(event, KeyChanged) and event.entry.key.startswith(f"{sync.root.key}/"):
                    changes.add(event.entry.key)
        changes.add_all()
    except DfsError as error:
        changes.add_all(error)
