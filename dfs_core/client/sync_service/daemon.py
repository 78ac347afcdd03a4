"""The process that keeps all listed folders the same (`dfs-core folder run`)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NoReturn

import msgspec

from dfs_core.client.sync_service.config import FolderRequest, SyncedFolder, listed, now_ms
from dfs_core.client.sync_service.connections import Connections
from dfs_core.client.sync_service.state import FolderState, forget_state, read_state, write_state
from dfs_core.client.sync_service.worker import FolderWorker
from dfs_core.errors import ConfigError

WRITE_S = 1.0  # between two states of a folder on disk
AGAIN_S = 60.0  # after an unexpected error


class SyncDaemon:
    """Has a keeper for each folder that is not paused."""

    def __init__(self, at: Path, log: Callable[[str], None]) -> None:
        """`at`: the folder with the list."""
        self._at, self._log = at, log
        self._look, self._news = asyncio.Event(), asyncio.Event()
        self._folders: dict[str, SyncedFolder] = {}  # those that are kept the same
        self._keepers: dict[str, FolderWorker] = {}
        self._tasks: dict[str, asyncio.Task[NoReturn]] = {}
        self._changed: set[str] = set()  # ids of folders whose states are not written yet
        self._said_same: set[str] = set()  # ids of folders that are the same, as everybody reads
        self._hurry = asyncio.Event()  # one of them is not any more
        self._connections = Connections()
        self._writing = asyncio.Lock()

    def look(self) -> None:
        """The list has changed."""
        self._look.set()

    async def run(self) -> NoReturn:
        """Keep the folders the same until cancelled."""
        writing = asyncio.create_task(self._write_states())
        try:
            while True:
                self._look.clear()
                try:
                    await self._follow(await asyncio.to_thread(listed, self._at))
                except ConfigError as error:  # the folders that are known go on
                    self._log(str(error))
                await self._look.wait()
        finally:
            writing.cancel()
            for id_ in [*self._tasks]:
                await self._stop(id_)
            await asyncio.gather(writing, return_exceptions=True)
            await self._write()
            await self._connections.close()

    async def _follow(self, folders: list[SyncedFolder]) -> None:
        """Do what the list says."""
        wanted = {folder.id: folder for folder in folders if not folder.paused}
        for id_, old in [*self._folders.items()]:
            if id_ not in wanted or _without_wish(wanted[id_]) != _without_wish(old):
                await self._stop(id_)
        for id_, folder in wanted.items():
            if id_ not in self._tasks:
                self._start(folder, await asyncio.to_thread(read_state, folder, self._at))
            elif folder.wish != self._folders[id_].wish:
                self._keepers[id_].wish(folder)
            self._folders[id_] = folder
        known = {f"{folder.id}.state" for folder in folders}
        for path in await asyncio.to_thread(lambda: [*self._at.glob("*.state")]):
            if path.name not in known:
                await asyncio.to_thread(forget_state, path.stem, self._at)

    def _start(self, folder: SyncedFolder, state: FolderState) -> None:
        keeper = FolderWorker(
            folder,
            msgspec.structs.replace(state, state="starting", since_ms=now_ms()),
            self._connections,
            partial(self._tell, folder.id),
            partial(self._say, folder),
        )
        self._folders[folder.id], self._keepers[folder.id] = folder, keeper
        task = self._tasks[folder.id] = asyncio.create_task(keeper.run(), name=folder.key)
        task.add_done_callback(partial(self._ended, folder))
        self._tell(folder.id)

    def _say(self, folder: SyncedFolder, text: str) -> None:
        self._log(text if folder.path in text else f"{folder.path}: {text}")

    def _ended(self, folder: SyncedFolder, task: asyncio.Task[NoReturn]) -> None:
        """One folder with an unexpected error does not stop the others."""
        if task.cancelled() or (error := task.exception()) is None:
            return
        import traceback  # only for a fault of this program

        self._say(folder, f"unexpected error: {''.join(traceback.format_exception(error))}")
        if self._tasks.get(folder.id) is task:
            state = msgspec.structs.replace(
                self._keepers[folder.id].state, state="trouble", problem=f"unexpected error: {error!r}"
            )
            self._keepers[folder.id].state = state
            self._tell(folder.id)
            asyncio.get_running_loop().call_later(AGAIN_S, self._start_again, folder, task)

    def _start_again(self, folder: SyncedFolder, ended: asyncio.Task[NoReturn]) -> None:
        if self._tasks.get(folder.id) is ended:
            self._start(self._folders[folder.id], self._keepers[folder.id].state)

    async def _stop(self, id_: str) -> None:
        task = self._tasks.pop(id_)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await self._write()
        del self._keepers[id_], self._folders[id_]

    def _tell(self, id_: str) -> None:
        self._changed.add(id_)
        self._news.set()
        if id_ in self._said_same and self._keepers[id_].state.state != "same":
            self._hurry.set()

    async def _write_states(self) -> NoReturn:
        while True:
            await self._news.wait()
            self._hurry.clear()
            await self._write()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WRITE_S):
                    await self._hurry.wait()

    async def _write(self) -> None:
        async with self._writing:
            self._news.clear()
            states = [self._keepers[id_].now() for id_ in self._changed if id_ in self._keepers]
            self._changed.clear()
            self._said_same -= {state.id for state in states}
            self._said_same |= {state.id for state in states if state.state == "same"}
            for state in states:
                with contextlib.suppress(OSError):  # the disk may be full; the folders go on
                    await asyncio.to_thread(write_state, state, self._at)


def _without_wish(folder: SyncedFolder) -> SyncedFolder:
    return msgspec.structs.replace(folder, wish=FolderRequest())
