"""Turn autolock on or off for a running node, which stops its parts, converts its files, and starts again.

The connection of the request ends with the node's parts. The client therefore repeats the request, and learns the
outcome from the restarted node.
"""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.autolock_switch_messages import AutolockSwitched, PreviewAutolock, SwitchAutolock
from dfs_core.errors import ConfigError, DfsError
from dfs_core.replication.log.member_list import record_of
from dfs_core.server.autolock.key_file_check import KeyFileCheck
from dfs_core.server.autolock.switch import AutolockChange, check_role, check_sheet, preview
from dfs_core.server.databases.db_repair import RestartRequired
from dfs_core.server.dispatch import answers
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.exchange import Exchange
from dfs_core.util.service_manager import notify_status

if TYPE_CHECKING:
    from dfs_core.server.startup.open_data_dir import LocalState

_log = logging.getLogger(__name__)
_failures: dict[bytes, DfsError] = {}  # by the id of the request; they must outlast the node's parts


class _ConversionRequired(RestartRequired):
    def __init__(self, request_id: bytes, change: AutolockChange) -> None:
        super().__init__()
        self._request_id, self._change = request_id, change

    def prepare(self, data_dir: Path) -> None:
        step = f"turning autolock {'on' if self._change.secrets else 'off'}"
        _log.info("%s; the node starts again afterwards", step)
        notify_status(step)
        try:
            with DataDir.open(data_dir) as directory:
                self._change.apply(directory)
        except DfsError as error:
            _log.error("%s has failed: %s", step, error)
            _failures[self._request_id] = error


class AutolockSwitchApi:
    """Handles the requests of `autolock on` and `off`. `can_restart` is false inside another program."""

    def __init__(self, local: LocalState, key_file_check: KeyFileCheck | None, *, can_restart: bool) -> None:
        self._local, self._directory, self._can_restart = local, local.data_dir, can_restart
        self._conversions: asyncio.Queue[_ConversionRequired] = asyncio.Queue()
        self._is_stopping = False
        self._changing = asyncio.Lock()
        self._key_file_check = key_file_check

    async def run(self) -> None:
        """Wait until a conversion is requested, and then end the node by raising RestartRequired."""
        raise await self._conversions.get()

    @property
    def _secrets(self) -> ClusterSecrets:
        assert self._local.keyring is not None
        return self._local.keyring.secrets

    @answers(PreviewAutolock)
    async def _preview(self, exchange: Exchange, request: PreviewAutolock) -> None:
        check_role(self._directory.marker)
        if request.sheet:
            check_sheet(RecoverySheet.parse(request.sheet), self._directory.marker, self._secrets)
        await exchange.respond(preview(self._directory, map(record_of, self._local.members.layout.members)))

    @answers(SwitchAutolock)
    async def _switch(self, exchange: Exchange, request: SwitchAutolock) -> None:
        check_role(self._directory.marker)
        if failure := _failures.get(request.id):
            raise failure
        async with self._changing:
            if not self._is_stopping:
                await self._begin(request)
        await exchange.respond(AutolockSwitched(is_done=not self._is_stopping))

    async def _begin(self, request: SwitchAutolock) -> None:
        change = AutolockChange()
        if request.on:
            given = RecoverySheet.parse(request.sheet), request.passphrase, request.key_file
            change = await asyncio.to_thread(AutolockChange.on, self._directory, self._secrets, *given)
        if not change.converts(self._directory):
            await asyncio.to_thread(change.apply, self._directory)
            if self._key_file_check is not None and change.passphrases.key_file:
                self._key_file_check.use(change.passphrases.key_file)
        elif self._can_restart:
            self._is_stopping = True
            self._conversions.put_nowait(_ConversionRequired(request.id, change))
        else:
            raise ConfigError("this node runs inside another program: stop it, and repeat the command")
