"""Machines with synchronised folders: each has a list, and a runner in the process of the test."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

from dfs_core.client.sync_service import daemon, worker
from dfs_core.client.sync_service.config import NodeTarget, SyncedFolder, edit_folders, load_folders, with_request
from dfs_core.client.sync_service.daemon import SyncDaemon
from dfs_core.client.sync_service.state import FolderState, question_digests, read_state
from tests.world import World


@contextlib.contextmanager
def soon() -> Iterator[None]:
    """What is written or tried again after a while happens at once."""
    pauses = dict.fromkeys(("UNAVAILABLE_RETRY_S", "ERROR_RETRY_S", "FILE_RETRY_S"), (0.05,))
    with patch.multiple(worker, QUESTION_RECHECK_S=0.1, **pauses), patch.object(daemon, "STATE_WRITE_INTERVAL_S", 0.01):
        yield


class Machine:
    """A list of folders, and a process that keeps them the same."""

    def __init__(self, world: World, place: Path) -> None:
        self.world, self.place, self.log = world, place, list[str]()
        self._runner: SyncDaemon | None = None

    def add(self, folder: Path, key: str = "k", **options: Any) -> SyncedFolder:
        folder.mkdir(parents=True, exist_ok=True)
        reach = NodeTarget(control=str(self.world.control))
        made = SyncedFolder(folder.name, str(folder), self.world.key(key), reach=reach, **options)
        self.change(lambda folders: folders.append(made))
        return made

    def change(self, act: Callable[[list[SyncedFolder]], object]) -> None:
        with edit_folders(self.place) as folders:
            act(folders)
        if self._runner is not None:
            self._runner.reload()

    def wish(self, act: str) -> None:
        """Answer what the first folder asks."""

        def ask(folders: list[SyncedFolder]) -> None:
            folders[0] = with_request(folders[0], act, question_digests(read_state(folders[0], self.place).questions))

        self.change(ask)

    @contextlib.asynccontextmanager
    async def running(self, reached: Callable[[FolderState], object] | None = None) -> AsyncIterator[Any]:
        """`reached`: what is waited for first."""
        self._runner = SyncDaemon(self.place, self.log.append)
        task = asyncio.create_task(self._runner.run())
        try:
            yield await self.until(reached) if reached else None
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            self._runner = None

    async def until(self, reached: Callable[[FolderState], object], folder: int = 0) -> FolderState:
        async with asyncio.timeout(30):
            while not reached(state := read_state(load_folders(self.place)[folder], self.place)):
                await asyncio.sleep(0.01)
        return state
