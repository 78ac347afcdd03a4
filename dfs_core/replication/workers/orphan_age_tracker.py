"""Track when each orphan was first seen. An orphan is a chunk that a node holds but the catalog does not know.

Failed uploads leave orphans, and so do machines that were asleep while files were deleted. An orphan is deleted only
after a grace period, because it may belong to an upload in progress. That period must not restart whenever such a
machine sleeps again, this node restarts, or the leader changes. An orphan is therefore remembered even while no node
lists it, and each full node saves what it saw as leader. A node that becomes leader for the first time starts from
scratch, but there are few voters, so a former leader is soon elected again.

Only a limited number of orphans is tracked, in memory and on disk. The grace period of any further orphan starts once
there is space to track it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice

import msgspec

from dfs_core.catalog.query import CatalogReader
from dfs_core.clock import Clock
from dfs_core.errors import StoreFull
from dfs_core.model.ids import split_addresses
from dfs_core.store.node_state import NodeState

NAME = "strays"
KEPT_MAX = 65_536
SAVED_MAX = 16_384  # about half a MB
SAVE_S = 600.0
GONE_MS = 30 * 86_400_000  # an orphan this long overdue is on no node any more, or it would have been condemned


class OrphanTracker:
    """Remembers when each orphan (a chunk that the catalog does not know) was first seen, by the log's clock.

    Use it only in the event loop, after `load`.
    """

    def __init__(self, state: NodeState, catalog: CatalogReader, clock: Clock) -> None:
        self._state, self._catalog, self._clock = state, catalog, clock
        self._since_ms: dict[bytes, int] = {}  # by address, oldest first
        self._loaded = self._changed = self._save_failed = False
        self._saved_at = clock.now()

    async def load(self) -> None:
        """Load the saved discovery times, unless they are loaded already. Raises StoreError if they cannot be read."""
        if self._loaded:
            return
        saved = await asyncio.to_thread(self._state.get, NAME)
        for since_ms, packed in msgspec.msgpack.decode(saved, type=dict[int, bytes]).items() if saved else ():
            for address in split_addresses(packed):
                self._since_ms.setdefault(address, since_ms)
        self._loaded = True

    def since(self, address: bytes, log_ms: int) -> int:
        """Return when the orphan chunk `address` was first seen. If it is new, record `log_ms` as that time."""
        since_ms = self._since_ms.get(address)
        if since_ms is not None:
            return since_ms
        if len(self._since_ms) < KEPT_MAX:
            self._since_ms[address] = log_ms
            self._changed = True
        return log_ms

    def drop(self, addresses: Sequence[bytes]) -> None:
        """Stop tracking these chunks, because they are marked for deletion or the catalog knows them now.

        If one is found as an orphan again, its grace period restarts.
        """
        for address in addresses:
            self._changed |= self._since_ms.pop(address, None) is not None

    async def save(self, *, now: bool = False) -> None:
        """Write changes to disk, at most once in `SAVE_S` seconds unless `now` is true.

        Raises StoreError if the write fails. A full disk is ignored, because garbage collection must continue. In both
        cases the write is repeated after `SAVE_S` seconds.
        """
        is_due = self._clock.now() - self._saved_at >= SAVE_S or (now and not self._save_failed)
        if not is_due or not (self._changed or self._save_failed):
            return
        self._saved_at, self._save_failed = self._clock.now(), True  # until the write has succeeded
        self.drop(await asyncio.to_thread(self._outdated, dict(self._since_ms)))
        by_time: dict[int, bytearray] = {}
        for address, since_ms in islice(self._since_ms.items(), SAVED_MAX):
            by_time.setdefault(since_ms, bytearray()).extend(address)
        self._changed = False
        with suppress(StoreFull):
            await asyncio.to_thread(self._state.put, NAME, msgspec.msgpack.encode(by_time))
            self._save_failed = False

    def _outdated(self, since_ms: dict[bytes, int]) -> list[bytes]:
        """Return the chunks in `since_ms` that no longer need to be tracked.

        These are the chunks that a file references by now, and those whose grace period ended so long ago that they are
        presumed gone.
        """
        cluster = self._catalog.cluster()
        if cluster is None:
            return []
        oldest_ms = cluster.log_ms - cluster.settings["grace_ms"] - GONE_MS
        references = self._catalog.references(since_ms)
        return [address for address, found_ms in since_ms.items() if references[address] or found_ms < oldest_ms]
