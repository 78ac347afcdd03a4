"""The saved record of the purges that a full node has applied, and not erased yet (`erasure.py`).

The record is in `state.sqlite`, because the catalog must equal those of older releases. It is therefore saved a moment
after the purge. So that none is missed, it also holds the number of deleted versions whose cause the node has seen. If
the catalog has more at startup, they count as purged: the node was killed in that moment, or ran an older release.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec

from dfs_core.catalog.apply import Applier, LogMoment
from dfs_core.errors import StoreError
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.task_record import TaskRecord

DOCUMENT = "erasure"
RETRY_S = 60.0


class _PurgeDocument(msgspec.Struct, frozen=True):
    """The content of `DOCUMENT`. Release 0.13.0 saved only the first four fields."""

    deleted: int = 0  # `Applier.deleted_versions`
    index: int = 0  # with `log_ms`, this is `PurgeRecord.scheduled`
    log_ms: int = 0
    is_requested: bool = False
    has_purges: bool = True


class PurgeRecord:
    """Tracks which purges the next erasure covers, and whether later ones need another. Use it in the event loop.

    - `scheduled`: the newest entry that the next erasure must cover. Its index is 0 if nothing is left to erase.
    - `is_requested`: whether a user has asked for that erasure.
    - `has_purges`: whether this node knows of any purge, erased or not.
    """

    def __init__(
        self, state: NodeState, applier: Applier, *, on_scheduled: Callable[[], None], is_repaired: bool
    ) -> None:
        """Load the record. Does blocking I/O. A catalog that `is_repaired` may have replayed erased purges."""
        self._saved_document = SavedDocument(state, DOCUMENT, _PurgeDocument)
        self._applier = applier
        self._on_scheduled = on_scheduled
        saved = self._saved_document.load() or _PurgeDocument(has_purges=False)
        self._saved = saved
        now = LogMoment(applier.applied_index, applier.log_ms)
        self.scheduled = min(LogMoment(saved.index, saved.log_ms), now)  # the catalog may have been rolled back
        self.is_requested = saved.is_requested and bool(self.scheduled.entry)
        self.has_purges = saved.has_purges
        self._later = LogMoment()  # the newest purge that `scheduled` does not cover
        if applier.deleted_versions > saved.deleted or (is_repaired and saved.has_purges):
            self._later = now
        self._noticed = LogMoment()
        self._deleted = 0
        self._changed = asyncio.Event()
        self.update()
        self.task = TaskRecord("purge_record", "save which purged files are left to erase")

    def update(self) -> None:
        """Take note of the purges and other deletions that were applied since the last call."""
        self._deleted = self._applier.deleted_versions  # first: the applier, in its thread, sets it after `last_purge`
        purge = self._applier.last_purge
        if purge != self._noticed:
            self._noticed = purge
            self._later = max(self._later, purge)
        if self._later.entry and not self.scheduled.entry:
            self.has_purges = True
            self.extend()
        if self._document() != self._saved:
            self._changed.set()

    @property
    def newest_trace(self) -> LogMoment:
        """The newest entry that may name a purged file: a purge, or a command that was refused after it."""
        return max(self.scheduled, self._later, self._applier.last_miss)

    def extend(self) -> None:
        """Make the next erasure cover `newest_trace`."""
        self.scheduled = self.newest_trace
        self._later = LogMoment()
        self._changed.set()
        self._on_scheduled()

    def request(self) -> None:
        """Record that a user wants all purges so far to be erased, if there are any."""
        self.update()
        if self._later.entry or (self.scheduled.entry and not self.is_requested):
            self.is_requested = True
            self.extend()

    def erased(self, covered: LogMoment) -> None:
        """Record that an erasure has ended, which began when `scheduled` was `covered`."""
        if self.scheduled == covered:  # otherwise a request has added later purges
            self.scheduled = LogMoment()
            self.is_requested = False
            self.update()

    def _document(self) -> _PurgeDocument:
        deleted = 0 if self._later.entry else self._deleted  # 0 makes any release schedule a second erasure at startup
        return _PurgeDocument(deleted, *self.scheduled, self.is_requested, self.has_purges)

    async def run(self) -> None:
        """Save the record whenever it has changed, also while erasing is paused or busy. Runs until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            if not await self.save():
                self._changed.set()
                await asyncio.sleep(RETRY_S)

    async def save(self) -> bool:
        """Save the record if it has changed. Returns False if that failed, which at worst costs an extra erasure."""
        self.update()
        document = self._document()
        with self.task.attempt(StoreError):
            if document != self._saved:
                await self._saved_document.save_in_thread(document)
                self._saved = document
        return self.task.error is None
