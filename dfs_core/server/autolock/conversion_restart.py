"""Encrypt or decrypt a running node, which stops its parts, converts its files, and starts again.

The connection of the request ends with the node's parts. The sender therefore repeats the request, and learns the
outcome from the restarted node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

from dfs_core.errors import ConfigError, DfsError
from dfs_core.server.databases.db_repair import RestartRequired
from dfs_core.store.data_dir import DataDir
from dfs_core.util.service_manager import notify_status

_log = logging.getLogger(__name__)
# By the data directory and the id of the request; they must outlast the node's parts.
_failures: dict[tuple[Path, bytes], DfsError] = {}


class _ConversionRequired(RestartRequired):
    def __init__(self, key: tuple[Path, bytes], step: str, convert: Callable[[DataDir], None]) -> None:
        super().__init__()
        self._key, self._step, self._convert = key, step, convert

    def prepare(self, data_dir: Path) -> None:
        _log.info("%s; the node starts again afterwards", self._step)
        notify_status(self._step)
        try:
            with DataDir.open(data_dir) as directory:
                self._convert(directory)
        except DfsError as error:
            _log.error("%s has failed: %s", self._step, error)
            _failures[self._key] = error


class Conversions:
    """Runs one change of a node's lock at a time. `can_restart()` is false inside another program."""

    def __init__(self, data_dir: Path, can_restart: Callable[[], bool]) -> None:
        self._data_dir, self._can_restart = data_dir, can_restart
        self._requested: asyncio.Queue[_ConversionRequired] = asyncio.Queue()
        self.changing = asyncio.Lock()
        self.is_stopping = False

    async def run(self) -> None:
        """Wait until a conversion is requested, and then end the node by raising RestartRequired."""
        raise await self._requested.get()

    async def change(self, request_id: bytes, begin: Callable[[], Awaitable[None]]) -> bool:
        """Call `begin` unless the node is stopping, and return whether the change is done.

        Raises the error of an earlier conversion with this id.
        """
        if failure := _failures.get((self._data_dir, request_id)):
            raise failure
        async with self.changing:
            if not self.is_stopping:
                await begin()
        return not self.is_stopping

    def restart(self, request_id: bytes, step: str, convert: Callable[[DataDir], None]) -> None:
        """Stop the node, call `convert` in a thread, and start again. Call this from the `begin` of `change`."""
        if not self._can_restart():
            raise ConfigError("this node runs inside another program: stop it, and repeat the command")
        self.is_stopping = True
        self._requested.put_nowait(_ConversionRequired((self._data_dir, request_id), step, convert))
