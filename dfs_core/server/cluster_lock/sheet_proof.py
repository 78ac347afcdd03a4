"""Check the recovery sheet that an owner presents, and record the proof in the log.

The proof is the only mark that the sheet slots of a locked cluster follow (`server/autolock/sheet_slots.py`).
"""

from __future__ import annotations

import asyncio

from dfs_core.crypto.recovery import RecoverySheet, epochs_text
from dfs_core.encoding.cluster_lock_messages import ProveSheet
from dfs_core.encoding.commands import SetClusterLock
from dfs_core.errors import Refused
from dfs_core.problems.advice import FINISH_LOCKING, explained
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.recovery.recovery_parts import RecoveryParts
from dfs_core.transport.exchange import Exchange


class SheetProof:
    """Handles the proof of a sheet on a full node."""

    def __init__(self, context: FullContext, recovery: RecoveryParts, writer: FileWriter) -> None:
        self._context, self._recovery, self._writer = context, recovery, writer

    async def check(self, sheet: RecoverySheet) -> int:
        """Return the current epoch. Raises Refused("sheet") unless `sheet` has every secret that the cluster has."""
        if sheet.cluster != self._context.cluster:
            raise Refused("sheet", f"this is the recovery sheet of another cluster, {sheet.cluster}")
        epochs = await asyncio.to_thread(self._context.catalog.secret_epochs)
        await self._recovery.state.refresh()
        lost = await self._recovery.rotation.fetch_missing()
        hashes = {number: sheet.secrets.hash(number) for number in sheet.epochs}
        required = [each for each in epochs if each not in lost or each is epochs[-1]]
        if others := [each.number for each in required if hashes.get(each.number, each.hash) != each.hash]:
            raise Refused("sheet", f"do not rely on this sheet: the cluster got {epochs_text(others)} from another one")
        if missing := [each.number for each in required if each.number not in hashes]:
            raise Refused("sheet", f"this sheet is out of date: it lacks {epochs_text(missing)}")
        return epochs[-1].number if epochs else 0

    async def record(self, state: str, sheet: RecoverySheet, epoch: int, revision: int = 0, cert: bytes = b"") -> None:
        """Propose `SetClusterLock` for the secret of `epoch` on a checked sheet, and wait until it is applied."""
        now_ms, secret_hash = int(self._context.clock.wall() * 1000), sheet.secrets.hash(epoch)
        command = SetClusterLock(self._writer.command_id(), state, epoch, secret_hash, now_ms, revision, cert)
        await self._writer.propose(command)
        await self._recovery.state.refresh()

    @answers(ProveSheet)
    async def _prove(self, exchange: Exchange, request: ProveSheet) -> None:
        sheet = RecoverySheet.parse(request.sheet)
        await self._context.consensus.catch_up()
        epoch = await self.check(sheet)
        state = self._recovery.state.cluster_lock.state
        if state == "locking":
            raise Refused("locking", explained("the cluster is being locked", FINISH_LOCKING()))
        if state != "locked":
            raise Refused("unlocked", "the cluster is not locked, so its sheet needs no proof")
        await self.record("locked", sheet, epoch)
        self._context.events.record("info", "the owner has proved to have the recovery sheet")
