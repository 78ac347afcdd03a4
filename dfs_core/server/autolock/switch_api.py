"""Turn autolock on or off for a running node."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.autolock_switch_messages import AutolockSwitched, PreviewAutolock, SwitchAutolock
from dfs_core.replication.log.member_list import record_of
from dfs_core.server.autolock.conversion_restart import Conversions
from dfs_core.server.autolock.key_file_check import KeyFileCheck
from dfs_core.server.autolock.switch import AutolockChange, check_role, check_sheet, preview
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange

if TYPE_CHECKING:
    from dfs_core.server.startup.open_data_dir import LocalState


class AutolockSwitchApi:
    """Handles the requests of `autolock on` and `off`."""

    def __init__(self, local: LocalState, key_file_check: KeyFileCheck | None, conversions: Conversions) -> None:
        self._local, self._directory = local, local.data_dir
        self._key_file_check, self._conversions = key_file_check, conversions

    @property
    def _secrets(self) -> ClusterSecrets:
        assert self._local.keyring is not None
        return self._local.keyring.secrets

    @answers(PreviewAutolock)
    async def _preview(self, exchange: Exchange, request: PreviewAutolock) -> None:
        check_role(self._directory.marker)
        if request.sheet:
            check_sheet(RecoverySheet.parse(request.sheet), self._directory.marker, self._secrets)
        members = map(record_of, self._local.members.layout.members)
        await exchange.respond(await asyncio.to_thread(preview, self._directory, members))

    @answers(SwitchAutolock)
    async def _switch(self, exchange: Exchange, request: SwitchAutolock) -> None:
        check_role(self._directory.marker)
        is_done = await self._conversions.change(request.id, lambda: self._begin(request))
        await exchange.respond(AutolockSwitched(is_done))

    async def _begin(self, request: SwitchAutolock) -> None:
        change = AutolockChange()
        if request.on:
            given = RecoverySheet.parse(request.sheet), request.passphrase, request.key_file
            change = await asyncio.to_thread(AutolockChange.on, self._directory, self._secrets, *given)
        if not change.converts(self._directory):
            await asyncio.to_thread(change.apply, self._directory)
            if self._key_file_check is not None and change.passphrases.key_file:
                self._key_file_check.use(change.passphrases.key_file)
        else:
            self._conversions.restart(request.id, f"turning autolock {'on' if request.on else 'off'}", change.apply)
