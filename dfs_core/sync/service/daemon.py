"""The daemon that keeps all of a user's synced folders in sync (`dfs-core folder run`)."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from dfs_core import __version__
from dfs_core.errors import ConfigError
from dfs_core.sync.service.config import FolderRequest, SyncedFolder, load_folders, now_ms
from dfs_core.sync.service.connections import Connections
from dfs_core.sync.service.pass_results import result_of_error
from dfs_core.sync.service.removals import send_removals
from dfs_core.sync.service.reporter import FolderReporter
from dfs_core.sync.service.state import FolderState, delete_state, read_state, write_state
from dfs_core.sync.service.worker import FolderWorker
from dfs_core.util.log_format import stderr_formatter
from dfs_core.util.service_manager import is_journal
from dfs_core.util.shield import shield

STATE_WRITE_INTERVAL_S = 1.0  # usual minimum interval between two writes of a folder's state file
RESTART_DELAY_S = 60.0  # delay before a worker is restarted after an unexpected error
REMOVAL_RETRY_S = 15.0

_log = logging.getLogger(__name__)


def log_to_stderr() -> logging.Logger:
    """Send the daemon's log to standard error, and return its logger."""
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(stderr_formatter("dfs-core: %(message)s"))
    logging.basicConfig(handlers=[handler])
    _log.setLevel(logging.INFO)
    if is_journal(sys.stderr):
        _log.info("dfs %s is starting to sync folders", __version__)
    return _log


class SyncDaemon:
    """Runs a `FolderWorker` for each synced folder that is not paused, and writes the workers' states to disk.

    Each listed folder also has a `FolderReporter`, which outlasts its workers.
    """

    def __init__(self, config_dir: Path, log: Callable[[str], None]) -> None:
        """`config_dir` is the directory that holds the list of folders and their state files."""
        self._config_dir, self._log = config_dir, log
        self._reload_requested, self._state_changed = asyncio.Event(), asyncio.Event()
        self._folders: dict[str, SyncedFolder] = {}  # the folders that have a worker, by id
        self._workers: dict[str, FolderWorker] = {}
        self._tasks: dict[str, asyncio.Task[NoReturn]] = {}
        self._reporters: dict[str, FolderReporter] = {}
        self._reporting: dict[str, asyncio.Task[NoReturn]] = {}
        self._removing: asyncio.Task[None] | None = None
        self._changed: set[str] = set()  # ids of folders whose states are not written yet
        self._written_as_synced: set[str] = set()  # ids of folders whose state file says that they are in sync
        self._write_now = asyncio.Event()  # set when one of those is no longer in sync, to write that immediately
        self._logged_problems: dict[str, str] = {}  # by folder id, until the folder is in sync again
        self._connections = Connections()
        self._writing = asyncio.Lock()

    def reload(self) -> None:
        """Make the daemon read the list of folders again."""
        self._reload_requested.set()

    async def run(self) -> NoReturn:
        """Keep the listed folders in sync until cancelled, and apply changes to the list after each `reload`."""
        writing = asyncio.create_task(self._write_states())
        try:
            while True:
                self._reload_requested.clear()
                try:
                    await self._apply_config(await asyncio.to_thread(load_folders, self._config_dir))
                except ConfigError as error:  # the running workers continue
                    self._log(str(error))
                await self._reload_requested.wait()
        finally:
            writing.cancel()
            for id_ in [*self._tasks]:
                await self._stop(id_)
            await _cancel(self._removing, *self._reporting.values())
            await asyncio.gather(writing, return_exceptions=True)
            await self._write()
            await self._connections.close()

    async def _apply_config(self, folders: list[SyncedFolder]) -> None:
        """Start, stop and update workers to match `folders`. Delete the state files of folders that are not listed."""
        active = {folder.id: folder for folder in folders if not folder.paused}
        for id_, old in [*self._folders.items()]:
            if id_ not in active or _without_request(active[id_]) != _without_request(old):
                await self._stop(id_)
        await self._update_reporters(folders)
        for id_, folder in active.items():
            if id_ not in self._tasks:
                self._start(folder, await asyncio.to_thread(read_state, folder, self._config_dir))
            elif folder.wish != self._folders[id_].wish:
                self._workers[id_].submit_request(folder)
            self._folders[id_] = folder
        known = {f"{folder.id}.state" for folder in folders}
        for path in await asyncio.to_thread(lambda: [*self._config_dir.glob("*.state")]):
            if path.name not in known:
                await asyncio.to_thread(delete_state, path.stem, self._config_dir)

    async def _update_reporters(self, folders: list[SyncedFolder]) -> None:
        for id_ in self._reporters.keys() - {folder.id for folder in folders}:
            del self._reporters[id_]
            await _cancel(self._reporting.pop(id_))
        for folder in folders:
            if folder.id not in self._reporters:
                reporter = self._reporters[folder.id] = FolderReporter(folder, self._connections, self._config_dir)
                self._reporting[folder.id] = asyncio.create_task(reporter.run())
            self._reporters[folder.id].configure(_without_request(folder))
        await _cancel(self._removing)
        self._removing = asyncio.create_task(self._send_removals())

    async def _send_removals(self) -> None:
        with contextlib.suppress(ConfigError, OSError):  # the next reload tries again
            while not await send_removals(self._config_dir):  # noqa: ASYNC110 - no event says that a node is back
                await asyncio.sleep(REMOVAL_RETRY_S)

    def _start(self, folder: SyncedFolder, state: FolderState) -> None:
        worker = FolderWorker(
            folder,
            msgspec.structs.replace(state, state="starting", since_ms=now_ms()),
            self._connections,
            partial(self._mark_changed, folder.id),
            self._reporters[folder.id].record,
            partial(self._log_for_folder, folder),
        )
        self._folders[folder.id], self._workers[folder.id] = folder, worker
        task = self._tasks[folder.id] = asyncio.create_task(worker.run(), name=folder.key)
        task.add_done_callback(partial(self._worker_ended, folder))
        self._mark_changed(folder.id)

    def _log_for_folder(self, folder: SyncedFolder, text: str) -> None:
        self._log(text if folder.path in text else f"{folder.path}: {text}")

    def _worker_ended(self, folder: SyncedFolder, task: asyncio.Task[NoReturn]) -> None:
        """Log the unexpected error that ended a worker and schedule its restart. The other workers are not affected."""
        if task.cancelled() or (error := task.exception()) is None:
            return
        import traceback  # needed only after a bug

        self._log_for_folder(folder, f"internal error while syncing: {''.join(traceback.format_exception(error))}")
        if self._tasks.get(folder.id) is task:
            state = msgspec.structs.replace(
                self._workers[folder.id].state,
                state="trouble",
                problem=f"internal error while syncing: {error!r}",
                cause="",
                advice="",
            )
            self._workers[folder.id].state = state
            self._mark_changed(folder.id)
            self._reporters[folder.id].record(result_of_error(error, folder.path))
            asyncio.get_running_loop().call_later(RESTART_DELAY_S, self._restart, folder, task)

    def _restart(self, folder: SyncedFolder, ended: asyncio.Task[NoReturn]) -> None:
        if self._tasks.get(folder.id) is ended:
            self._start(self._folders[folder.id], self._workers[folder.id].state)

    async def _stop(self, id_: str) -> None:
        await _cancel(self._tasks.pop(id_))
        if (worker := self._workers[id_]).state.state == "same":  # it may not be when the folder is synced again
            worker.state = msgspec.structs.replace(worker.state, state="starting")
            self._mark_changed(id_)
        await self._write()
        del self._workers[id_], self._folders[id_]

    def _mark_changed(self, id_: str) -> None:
        self._changed.add(id_)
        self._state_changed.set()
        if id_ in self._written_as_synced and self._workers[id_].state.state != "same":
            self._write_now.set()

    async def _write_states(self) -> NoReturn:
        while True:
            await self._state_changed.wait()
            self._write_now.clear()
            await shield(self._write())  # its thread cannot be cancelled, and must end before the last write begins
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STATE_WRITE_INTERVAL_S):
                    await self._write_now.wait()

    async def _write(self) -> None:
        async with self._writing:
            self._state_changed.clear()
            states = [self._workers[id_].current_state() for id_ in self._changed if id_ in self._workers]
            self._changed.clear()
            self._written_as_synced -= {state.id for state in states}
            self._written_as_synced |= {state.id for state in states if state.state == "same"}
            for state in states:
                self._log_trouble(state)
                try:
                    await asyncio.to_thread(write_state, state, self._config_dir)
                except OSError:  # the disk may be full; try again, or the file would keep showing an old state
                    self._changed.add(state.id)
                    self._state_changed.set()

    def _log_trouble(self, state: FolderState) -> None:
        """Log why a folder cannot be synced, once for each reason, and that it is in sync again."""
        if (folder := self._folders.get(state.id)) is None:
            return
        if state.problem and state.problem != self._logged_problems.get(state.id):
            self._logged_problems[state.id] = state.problem
            _log.warning("%s is not being synced: %s", folder.path, state.problem)
        elif state.state == "same" and not state.problem and self._logged_problems.pop(state.id, ""):
            _log.info("%s is in sync again", folder.path)


async def _cancel(*tasks: asyncio.Task[Any] | None) -> None:
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)


def _without_request(folder: SyncedFolder) -> SyncedFolder:
    return msgspec.structs.replace(folder, wish=FolderRequest())
