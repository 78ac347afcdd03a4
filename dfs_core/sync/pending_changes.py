"""The keys that a continuous sync has yet to compare. `watch` and `scheduler` add them; `sync_loop` takes them."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Mapping

from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.changing_files import BUSY_REST

COMPARE_ALL_S = 3600.0  # the shortest interval between routine comparisons of the whole folder
_TRANSFERRED_FACTOR = 5  # transferred files are compared after this many times the duration of the last comparison
_KEYS_MAX = 500  # with more changes, comparing everything is faster
DEBOUNCE_S = 0.3  # wait for related changes this long, or as long as the last partial comparison took
DEBOUNCE_S_MAX = 30.0


class PendingChanges:
    """Collects the keys that may have changed since they were last compared."""

    def __init__(self, *, only_uploads: bool = False) -> None:
        self._only_uploads = only_uploads
        self._answered: set[str] = set()  # keys whose next change in the cluster is skipped, until `_answered_until_s`
        self._answered_until_s = 0.0
        self.has_skipped = False  # a change in the cluster was left to the next full comparison
        self.on_skip: Callable[[], None] = lambda: None  # called when `has_skipped` becomes true
        self._keys: set[str] = set()
        self._all = False
        self._error: Exception | None = None
        self._event = asyncio.Event()
        self.ready = asyncio.Event()  # set once local changes are being watched, or watching has failed
        self.took_s = 0.0  # duration of the last comparison
        self.debounce_s = DEBOUNCE_S  # how long `next` waits for further changes
        self.changed_keys: set[str] | None = (
            None  # the keys of all events up to the last `next`; None if events were lost
        )
        self._lost = False
        self._due: dict[str, float] = {}  # keys that are compared later, each with the time of the event loop
        self._wake = asyncio.Event()  # makes `next` look at `_event` and `_due` again
        self._uploading: dict[str, set[int]] = {}  # by key being uploaded: the versions that the node has announced
        self._uploaded: dict[str, int] = {}  # the versions of own uploads that the node has not announced yet
        self._transferred_due_s = 0.0
        self.downloading: set[str] = set()  # keys whose download is in flight beside the passes
        self.open_keys: set[str] = set()  # files that were recently written to and have not been closed
        self.unwatched = 0  # the number of directories in which changes may go unnoticed until they are polled
        self.on_change: Callable[[], None] = lambda: None  # called when `has_changes` becomes true

    @property
    def has_changes(self) -> bool:
        """Whether any changes are waiting to be returned by `next`, now or later."""
        return self._event.is_set() or bool(self._due)

    def peek(self) -> frozenset[str]:
        """Return the keys that have changed since the last `next`, and leave them for the following one."""
        return frozenset(self._keys)

    def _signal(self) -> None:
        if not self._event.is_set():
            self._event.set()
            self._wake.set()
            self.on_change()

    def add_at(self, key: str, due_s: float) -> None:
        """Have `key` compared at the time `due_s` of the event loop, unless an event has it compared earlier."""
        had_changes = self.has_changes
        self._due[key] = due_s
        self._wake.set()
        if not had_changes:
            self.on_change()

    def add_transferred(self, key: str) -> None:
        """Have `key` compared after its transfer. Such keys are collected, so that they cost little of the time."""
        now_s = asyncio.get_running_loop().time()
        if self._transferred_due_s < now_s:
            self._transferred_due_s = now_s + min(_TRANSFERRED_FACTOR * self.took_s, DEBOUNCE_S_MAX)
        self.add_at(key, self._transferred_due_s)

    def add_local(self, key: str) -> None:
        """Record a change on disk, other than a write to a file that stays open."""
        self.open_keys.discard(key)
        if key in self.downloading:
            self.add_transferred(key)
        else:
            self.add(key)

    def due_s(self, key: str) -> float | None:
        """Return the time that `add_at` has set for `key`, or None."""
        return self._due.get(key)

    def add_written(self, key: str) -> None:
        """Record that the file `key` was written to and is still open. It is compared once it may be at rest."""
        self.open_keys.add(key)
        if key not in self._due:
            self.add_at(key, asyncio.get_running_loop().time() + BUSY_REST * DEBOUNCE_S)

    def add_stored(self, entry: KeyEntry) -> None:
        """Record a change in the cluster, unless it is an upload of this sync."""
        version = 0 if entry.removed else entry.version
        if entry.key in self._uploading:
            self._uploading[entry.key].add(version)
        elif self._uploaded.pop(entry.key, None) != version:
            self._add_remote(entry.key)

    def _add_remote(self, key: str) -> None:
        """Record a change in the cluster. A sync that only uploads reacts to one change of a key in COMPARE_ALL_S.

        Otherwise two such machines with different files under one key would overwrite each other without end.
        """
        if self._only_uploads:
            if (now_s := asyncio.get_running_loop().time()) >= self._answered_until_s:
                self._answered, self._answered_until_s = set(), now_s + COMPARE_ALL_S
            if key in self._answered and key not in self._keys:
                if not self.has_skipped:
                    self.has_skipped = True
                    self.on_skip()
                return
            self._answered.add(key)
        self.add(key)

    def uploads_begin(self, keys: Collection[str]) -> None:
        """Hold back the cluster's events for `keys`, since an upload's event may arrive before its reply."""
        self._uploading |= {key: set() for key in keys}

    def uploads_end(self, keys: Collection[str], versions: Mapping[str, int]) -> None:
        """Record the events that were held back for `keys`, except those of the `versions` that this sync stored."""
        for key in keys:
            announced = self._uploading.pop(key, set())
            if key in versions and versions[key] not in announced:
                self._uploaded[key] = versions[key]
            if announced - {versions.get(key)}:
                self._add_remote(key)

    def add(self, key: str) -> None:
        """Record that `key`, or something below it, has changed."""
        self._keys.add(key)
        self._all |= len(self._keys) > _KEYS_MAX
        self._signal()

    def add_all(self, error: Exception | None = None) -> None:
        """Request a comparison of the whole folder, usually because events were lost.

        If `error` is given, the method `next` raises it.
        """
        self._all, self._lost, self._error = True, True, self._error or error
        if error is not None:
            self.ready.set()
        self._signal()

    def comparison_done(self, took_s: float, *, whole: bool) -> None:
        """Adjust the debounce delay after a comparison that took `took_s` seconds. `whole` means a full comparison."""
        self.took_s = took_s
        # Even one changed key can require comparing the whole folder, possibly each time an editor saves a file.
        # Waiting as long as that took limits comparisons to half of the time.
        self.debounce_s = min(max(DEBOUNCE_S, 0.0 if whole else took_s), DEBOUNCE_S_MAX)

    async def next(self, timeout_s: float) -> set[str]:
        """Wait for changes and return their keys. An empty set means that the whole folder must be compared.

        The set is also empty if `timeout_s` passes without a change. Raises the error that was passed to `add_all`, if
        any.
        """
        now = asyncio.get_running_loop().time
        if await self._wait(now() + timeout_s):
            await asyncio.sleep(self.debounce_s)
            for key in [key for key, due_s in self._due.items() if due_s <= now()]:
                self.add(key)
        if self._error is not None:
            raise self._error
        keys = set() if self._all else self._keys
        self.changed_keys = None if self._lost else self._keys
        if self._lost:
            self._uploaded.clear()
        self._due = {key: due_s for key, due_s in self._due.items() if key not in self._keys}
        self._keys, self._all, self._lost = set(), False, False
        self._event.clear()
        return keys

    async def _wait(self, end_s: float) -> bool:
        """Wait until a key must be compared, and return False if none must by the time `end_s`."""
        while not self._event.is_set():
            due_s = min(self._due.values(), default=math.inf)
            self._wake.clear()
            try:
                async with asyncio.timeout_at(min(due_s, end_s)):
                    await self._wake.wait()
            except TimeoutError:
                return due_s <= end_s
        return True
