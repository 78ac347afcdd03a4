"""Simulated machines with synced folders. Each has a list of folders and a sync daemon in the test's process."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

from dfs_core.sync.service.config import NodeTarget, SyncedFolder, edit_folders, load_folders
from dfs_core.sync.service.daemon import SyncDaemon
from dfs_core.sync.service.state import FolderState, read_state, with_answer
from tests.support.virtual_time import advance_until, require_file_events
from tests.world import World


class Machine:
    """A list of synced folders, and the daemon that syncs them."""

    def __init__(self, world: World, place: Path) -> None:
        self.world, self.place, self.log = world, place, list[str]()
        self._daemon: SyncDaemon | None = None

    def add(self, folder: Path, key: str = "k", **options: Any) -> SyncedFolder:
        folder.mkdir(parents=True, exist_ok=True)
        options.setdefault("reach", NodeTarget(control=str(self.world.control)))
        made = SyncedFolder(folder.name, str(folder), self.world.key(key), **options)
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
            folders[0] = with_answer(folders[0], act, read_state(folders[0], self.place).questions)

        self.change(ask)

    @contextlib.asynccontextmanager
    async def running(self, reached: Callable[[FolderState], object] | None = None) -> AsyncIterator[Any]:
        """Run the daemon within the block. If `reached` is given, first wait until the first folder satisfies it."""
        require_file_events()
        self._daemon = SyncDaemon(self.place, self.log.append)
        task = asyncio.create_task(self._daemon.run())
        try:
            yield await advance_until(self.state, reached) if reached else None
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            self._daemon = None

    def state(self, folder: int = 0) -> FolderState:
        """Return the state that the daemon last wrote for the folder with this index."""
        return read_state(load_folders(self.place)[folder], self.place)
