"""Since when nodes hold chunks that the catalog does not know.

Stores that failed leave such chunks, and so do machines that slept while files were deleted. Each waits for the grace
time, since it may belong to a store in progress. That time must not begin anew whenever the machine sleeps again, this
node restarts, or another node leads. So a chunk that no node lists at the moment is remembered, and each full node
saves what it saw while it led. A node that leads for the first time begins anew; as there are few voters, one of them
soon leads again.

Both lists are limited. Chunks that do not fit begin to wait when others are gone.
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
SAVED_MAX = 16_384  # half a MB
SAVE_S = 600.0
GONE_MS = 30 * 86_400_000  # one that is due for so long is on no node any more, since all others are condemned


class OrphanTracker:
    """Use it only in the event loop, after `load`."""

    def __init__(self, state: NodeState, catalog: CatalogReader, clock: Clock) -> None:
        self._state, self._catalog, self._clock = state, catalog, clock
        self._since_ms: dict[bytes, int] = {}  # by address, the oldest first
        self._loaded = self._changed = False
        self._saved_at = clock.now()

    async def load(self) -> None:
        """Read what this node saved. Does nothing the second time. StoreError."""
        if self._loaded:
            return
        saved = await asyncio.to_thread(self._state.get, NAME)
        for since_ms, packed in msgspec.msgpack.decode(saved, type=dict[int, bytes]).items() if saved else ():
            for address in split_addresses(packed):
                self._since_ms.setdefault(address, since_ms)
        self._loaded = True

    def since(self, address: bytes, log_ms: int) -> int:
        """The log time at which this chunk was found first. `log_ms`: the current one."""
        since_ms = self._since_ms.get(address)
        if since_ms is not None:
            return since_ms
        if len(self._since_ms) < KEPT_MAX:
            self._since_ms[address] = log_ms
            self._changed = True
        return log_ms

    def drop(self, addresses: Sequence[bytes]) -> None:
        """These are condemned, or the catalog knows them. If they are found again, they wait again."""
        for address in addresses:
            self._changed |= self._since_ms.pop(address, None) is not None

    async def save(self, *, now: bool = False) -> None:
        """Write changes to disk, if the last time is a while ago or `now` is set. StoreError.

        A full disk is no error: deleting must go on.
        """
        if not self._changed or not (now or self._clock.now() - self._saved_at >= SAVE_S):
            return
        self._saved_at, self._changed = self._clock.now(), False
        self.drop(await asyncio.to_thread(self._outdated, dict(self._since_ms)))
        by_time: dict[int, bytearray] = {}
        for address, since_ms in islice(self._since_ms.items(), SAVED_MAX):
            by_time.setdefault(since_ms, bytearray()).extend(address)
        self._changed = False
        with suppress(StoreFull):
            await asyncio.to_thread(self._state.put, NAME, msgspec.msgpack.encode(by_time))

    def _outdated(self, since_ms: dict[bytes, int]) -> list[bytes]:
        """Those that belong to files by now, and those that are gone."""
        cluster = self._catalog.cluster()
        if cluster is None:
            return []
        oldest_ms = cluster.log_ms - cluster.settings["grace_ms"] - GONE_MS
        references = self._catalog.references(since_ms)
        return [address for address, found_ms in since_ms.items() if references[address] or found_ms < oldest_ms]
