"""Limit the memory that chunks in transit occupy on a node."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from dfs_core.limits import (
    DOWNLOAD_WINDOW_BYTES,
    DOWNLOADS_WINDOW_BYTES,
    PEER_WINDOW_BYTES,
    PEERS_WINDOW_BYTES,
    UPLOAD_WINDOW_BYTES,
    UPLOADS_WINDOW_BYTES,
)
from dfs_core.model.ids import NodeId


@dataclass(frozen=True, slots=True)
class WindowSizes:
    """Limits on how many bytes of chunk data a node holds in memory at a time. Each limit is called a window.

    `upload`, `download` and `peer` limit a single upload, download or peer. `uploads`, `downloads` and `peers` limit
    all of that kind together.
    """

    upload: int = UPLOAD_WINDOW_BYTES
    uploads: int = UPLOADS_WINDOW_BYTES
    download: int = DOWNLOAD_WINDOW_BYTES
    downloads: int = DOWNLOADS_WINDOW_BYTES
    peer: int = PEER_WINDOW_BYTES
    peers: int = PEERS_WINDOW_BYTES


class Budget:
    """A semaphore that counts bytes and grants requests in FIFO order.

    A request that exceeds the whole budget is granted once nothing else is in use. After `overdraw`, no request is
    granted until the excess has been released.
    """

    def __init__(self, size_bytes: int) -> None:
        self._size = size_bytes
        self._used = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    @property
    def used(self) -> int:
        """The number of bytes that are currently acquired."""
        return self._used

    async def acquire(self, count: int) -> None:
        """Wait until `count` bytes are free and acquire them. If cancelled, nothing is acquired."""
        if not self._waiting and self.fits(count):
            self._used += count
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((count, future))
        try:
            await future
        except asyncio.CancelledError:
            if future.done() and not future.cancelled():
                self.release(count)  # it was granted in the same iteration of the event loop
            else:
                self._grant()  # this request may have blocked the ones behind it
            raise

    def try_acquire(self, count: int) -> bool:
        """Acquire `count` bytes if they are free and no other task is waiting, and return whether that succeeded."""
        if self._waiting or not self.fits(count):
            return False
        self._used += count
        return True

    @asynccontextmanager
    async def holding(self, count: int) -> AsyncIterator[None]:
        """Wait until `count` bytes are free, and hold them for the duration of the block."""
        await self.acquire(count)
        try:
            yield
        finally:
            self.release(count)

    def overdraw(self, count: int) -> None:
        """Acquire `count` bytes even if that exceeds the budget.

        Use this only for small amounts without which the caller could not make progress.
        """
        self._used += count

    def release(self, count: int) -> None:
        """Release `count` bytes, and wake the waiting tasks whose requests now fit."""
        self._used -= count
        self._grant()

    def fits(self, count: int) -> bool:
        """Return whether `count` more bytes fit into the budget. Any amount fits while nothing is in use."""
        return self._used == 0 or self._used + count <= self._size

    def _grant(self) -> None:
        while self._waiting:
            count, future = self._waiting[0]
            if not future.cancelled():  # cancelled requests are removed here
                if not self.fits(count):
                    return
                self._used += count
                future.set_result(None)
            self._waiting.popleft()


class BudgetShare:
    """One consumer's share of a common `Budget`, capped at `size_bytes` so that a slow consumer delays only itself."""

    def __init__(self, size_bytes: int, common: Budget) -> None:
        self._own, self._all = Budget(size_bytes), common

    async def acquire(self, count: int) -> None:
        """Wait for `count` bytes in both this share and the common budget. If cancelled, nothing is acquired."""
        await self._own.acquire(count)
        try:
            await self._all.acquire(count)
        except BaseException:
            self._own.release(count)
            raise

    def release(self, count: int) -> None:
        """Release `count` bytes to both this share and the common budget."""
        self._own.release(count)
        self._all.release(count)


class PeerShares:
    """A memory budget of `size_bytes` for all peers together, of which each peer may use at most `each_bytes`."""

    def __init__(self, size_bytes: int, each_bytes: int) -> None:
        self._all, self._each_bytes = Budget(size_bytes), each_bytes
        self._shares: dict[NodeId | None, BudgetShare] = {}

    @property
    def used(self) -> int:
        """The bytes in use by all peers."""
        return self._all.used

    @asynccontextmanager
    async def reserve(self, by: NodeId | None, count: int) -> AsyncIterator[None]:
        """Wait until `count` bytes are free for the peer `by`, and hold them for the duration of the block."""
        share = self._shares.setdefault(by, BudgetShare(self._each_bytes, self._all))
        await share.acquire(count)
        try:
            yield
        finally:
            share.release(count)
