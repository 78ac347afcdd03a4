"""Lets the nodes list what a client does for a long time: gateways and synchronised folders."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NoReturn

import msgspec

from dfs_core.client.client import Client
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.errors import DfsError

AGAIN_S = 5.0  # after the node was lost
GATHER_S = 1.0  # for changes that come together


async def keep_announced(announce: Callable[[], Awaitable[None]]) -> NoReturn:
    """Repeat an announcement of `Client` after each loss of the node, until cancelled."""
    while True:
        with contextlib.suppress(DfsError):
            await announce()
        await asyncio.sleep(AGAIN_S)


class FolderAnnouncement:
    """Announces a synchronised folder, and its last change or problem as soon as `tell` is called."""

    def __init__(self, client: Client, folder: WatchedFolder) -> None:
        self._client, self._folder = client, folder
        self._news = asyncio.Event()

    def tell(self, **changes: Any) -> None:
        """Change fields of the announced `WatchedFolder`."""
        folder = msgspec.structs.replace(self._folder, **changes)
        if folder != self._folder:
            self._folder = folder
            self._news.set()

    async def run(self) -> NoReturn:
        """Announce until cancelled."""
        while True:
            self._news.clear()
            task = asyncio.create_task(keep_announced(partial(self._client.announce_folder, self._folder)))
            try:
                await self._news.wait()
                await asyncio.sleep(GATHER_S)
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
