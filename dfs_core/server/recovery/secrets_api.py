"""Handle the requests about the cluster secrets and their recovery sheet.

Before a secret is sent to a peer or accepted from it, the member list is checked again, because the peer may have been
removed since it connected.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.admin_messages import (
    GetSecretEpochs,
    RotateSecret,
    SecretEpochEntry,
    SecretEpochsListed,
)
from dfs_core.encoding.commands import ConfirmSheet
from dfs_core.encoding.control_messages import ConfirmRecovery
from dfs_core.encoding.peer_messages import (
    AskSecret,
    HoldSecret,
    SecretTold,
)
from dfs_core.errors import NotAllowed, Refused
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.recovery_state import RecoveryState
from dfs_core.server.recovery.secret_rotation import Rotation
from dfs_core.transport.exchange import Exchange


class SecretsApi:
    """List, rotate and exchange the secrets of a full node. There is one for each *epoch*, which a rotation starts."""

    def __init__(
        self, context: FullContext, state: RecoveryState, keyring: Keyring, rotation: Rotation, writer: FileWriter
    ) -> None:
        self._context = context
        self._state = state
        self._keyring = keyring
        self._rotation = rotation
        self._writer = writer

    async def fetch_secrets(self) -> bool:
        """Fetch the secrets that the catalog lists and this node lacks. Return False if one may still arrive later."""
        await self._state.refresh()
        lost = await self._rotation.fetch_missing()
        return self._keyring.missing_epochs == lost

    @answers(ConfirmRecovery)
    async def _confirm_sheet(self, exchange: Exchange, request: ConfirmRecovery) -> None:
        """Record in the log that a recovery sheet is in a safe place, which ends the reminder on all nodes."""
        await self._context.consensus.catch_up()
        await self._state.refresh()
        await self._writer.propose(ConfirmSheet(self._writer.command_id(), request.epoch or self._keyring.current))
        await self._state.refresh()
        self._context.events.record("info", "the recovery sheet was confirmed to be in a safe place")

    @answers(GetSecretEpochs)
    async def _list_epochs(self, exchange: Exchange, _: GetSecretEpochs) -> None:
        stale = not await self._context.consensus.catch_up()
        epochs = await asyncio.to_thread(self._context.catalog.secret_epochs)
        lost = []
        has_all_secrets = all(self._keyring.get(epoch.number, epoch.hash) for epoch in epochs)
        if not has_all_secrets:  # the client may print a sheet, which needs them all
            await self._state.refresh()
            lost = await self._rotation.fetch_missing()
        listed = [
            SecretEpochEntry(
                number=epoch.number,
                hash=epoch.hash.hex(),
                confirmed=epoch.confirmed,
                held=self._keyring.get(epoch.number, epoch.hash) is not None,
                lost=epoch in lost,
            )
            for epoch in epochs
        ]
        await exchange.respond(SecretEpochsListed(listed, stale))

    @answers(RotateSecret)
    async def _rotate(self, exchange: Exchange, _: RotateSecret) -> None:
        rotated = await self._rotation.rotate()
        self._context.events.record(
            "warning", f"the cluster secret was rotated to version {rotated.epoch}: print the new recovery sheet"
        )
        await exchange.respond(rotated)

    @answers(HoldSecret)
    async def _save_proposed_secret(self, exchange: Exchange, request: HoldSecret) -> None:
        self._require_full_node(exchange)
        if request.number <= self._keyring.current:
            raise Refused(
                "epoch",
                f"the proposed cluster secret is outdated: this node already uses version {self._keyring.current}",
            )
        await asyncio.to_thread(self._keyring.save, request.number, request.secret)

    @answers(AskSecret)
    async def _send_secret(self, exchange: Exchange, request: AskSecret) -> None:
        self._require_full_node(exchange)
        secret = self._keyring.get(request.number, request.hash)
        if secret is None:
            raise Refused("epoch", f"this node does not have version {request.number} of the cluster secret (epoch)")
        await exchange.respond(SecretTold(secret))

    def _require_full_node(self, exchange: Exchange) -> None:
        peer = exchange.link.peer
        member = self._context.members.member(peer) if peer is not None else None
        if member is None or not member.holds_secrets:
            raise NotAllowed("request refused: cluster secrets are exchanged only with full nodes on the member list")
