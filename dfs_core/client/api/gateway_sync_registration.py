"""Register long-running client services (S3 gateways and synced folders) with a node, so that it can list them.

A registration lasts only as long as its request is open, so it must be renewed after the connection is lost.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NoReturn

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.errors import DfsError

RETRY_DELAY_S = 5.0  # delay before registering again after the connection was lost
COALESCE_S = 1.0  # delay that coalesces changes made in quick succession


async def keep_announced(announce: Callable[[], Awaitable[None]]) -> NoReturn:
    """Keep a service registered until cancelled, by calling `announce` again whenever it ends or fails."""
    while True:
        with contextlib.suppress(DfsError):
            await announce()
        await asyncio.sleep(RETRY_DELAY_S)


class FolderAnnouncement:
    """Keeps a synced folder registered with the node, which lists the folder with its latest change or problem."""

    def __init__(self, client: Client, folder: WatchedFolder) -> None:
        self._client, self._folder = client, folder
        self._changed = asyncio.Event()

    def update(self, **changes: Any) -> None:
        """Change fields of the registered `WatchedFolder`. `run` sends the new values to the node."""
        folder = msgspec.structs.replace(self._folder, **changes)
        if folder != self._folder:
            self._folder = folder
            self._changed.set()

    async def run(self) -> NoReturn:
        """Keep the folder registered until cancelled, registering it again after each update."""
        while True:
            self._changed.clear()
            task = asyncio.create_task(keep_announced(partial(self._client.announce_folder, self._folder)))
            try:
                await self._changed.wait()
                await asyncio.sleep(COALESCE_S)
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
