"""Simulated machines with synced folders. Each has a list of folders and a sync daemon in the test's process."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

from dfs_core.client.folders import sync_loop
from dfs_core.client.sync_service import daemon, worker
from dfs_core.client.sync_service.config import NodeTarget, SyncedFolder, edit_folders, load_folders, with_request
from dfs_core.client.sync_service.daemon import SyncDaemon
from dfs_core.client.sync_service.state import FolderState, question_digests, read_state
from tests.world import World


@contextlib.contextmanager
def soon() -> Iterator[None]:
    """Shorten the sync service's retry delays and the interval at which it writes its state."""
    with (
        patch.multiple(worker, UNAVAILABLE_RETRY_S=(0.05,), ERROR_RETRY_S=(0.05,)),
        patch.multiple(sync_loop, FILE_RETRY_S=(0.05,), QUESTION_RECHECK_S=0.1),
        patch.object(daemon, "STATE_WRITE_INTERVAL_S", 0.01),
    ):
        yield


class Machine:
    """A list of synced folders, and the daemon that syncs them."""

    def __init__(self, world: World, place: Path) -> None:
        self.world, self.place, self.log = world, place, list[str]()
        self._daemon: SyncDaemon | None = None

    def add(self, folder: Path, key: str = "k", **options: Any) -> SyncedFolder:
        folder.mkdir(parents=True, exist_ok=True)
        target = NodeTarget(control=str(self.world.control))
        made = SyncedFolder(folder.name, str(folder), self.world.key(key), reach=target, **options)
        self.change(lambda folders: folders.append(made))
        return made

    def change(self, act: Callable[[list[SyncedFolder]], object]) -> None:
        with edit_folders(self.place) as folders:
            act(folders)
        if self._daemon is not None:
            self._daemon.reload()

    def wish(self, act: str) -> None:
        """Respond to the pending questions of the first folder with the action `act`."""

        def ask(folders: list[SyncedFolder]) -> None:
            folders[0] = with_request(folders[0], act, question_digests(read_state(folders[0], self.place).questions))

        self.change(ask)

    @contextlib.asynccontextmanager
    async def running(self, reached: Callable[[FolderState], object] | None = None) -> AsyncIterator[Any]:
        """Run the daemon within the block. If `reached` is given, first wait until the first folder satisfies it."""
        self._daemon = SyncDaemon(self.place, self.log.append)
        task = asyncio.create_task(self._daemon.run())
        try:
            yield await self.until(reached) if reached else None
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            self._daemon = None

    async def until(self, reached: Callable[[FolderState], object], folder: int = 0) -> FolderState:
        async with asyncio.timeout(30):
            while not reached(state := read_state(load_folders(self.place)[folder], self.place)):
                await asyncio.sleep(0.01)
        return state
