"""Report and lift the pause of garbage collection that follows a recovery.

The recovered catalog may lack the newest files. Their chunks then look unused, so nothing may be deleted until the
owner has checked the files and run `dfs-core recovery lift`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from dfs_core.encoding.admin_messages import (
    LiftForcedHold,
)
from dfs_core.encoding.commands import LiftHold
from dfs_core.errors import InvalidInput
from dfs_core.problems import cluster_kinds
from dfs_core.problems.advice import LIFT
from dfs_core.problems.problem import Problem
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.recovery_state import RecoveryState
from dfs_core.server.recovery.vault_comparison import VaultComparison
from dfs_core.transport.exchange import Exchange

_NOTHING_DELETED = "nothing is deleted until you have checked your files"
_AFTER_RECOVERY = "since the recovery, the cluster deletes no old versions and no unused data"
_AFTER_ROLLBACK = (
    "the newest changes may be missing, because the log was copied, restored from a backup or damaged. The cluster"
    " deletes nothing, since other nodes may still have those files"
)


class GcPause:
    """The pause as one full node sees it. Either the log records it, or lost files cause it."""

    def __init__(
        self,
        context: FullContext,
        state: RecoveryState,
        writer: FileWriter,
        vault_comparison: VaultComparison,
        abandoned_files: AbandonedFiles,
    ) -> None:
        self._context = context
        self._state = state
        self._writer = writer
        self._vault_comparison = vault_comparison
        self._abandoned_files = abandoned_files

    @property
    def reason(self) -> str:
        """Why garbage collection is paused, or "" if it is not."""
        if reason := self._abandoned_files.gc_pause_reason:
            return reason
        return self._pause_problem().text if self._state.is_gc_paused else ""

    def problems(self) -> list[Problem]:
        """Return the files that a recovery has lost, and its pause of garbage collection."""
        problems = [
            self._upgrade_first(each) if each.kind == cluster_kinds.FILES_INCOMPLETE.name else each
            for each in self._abandoned_files.problems()
        ]
        if self._state.is_gc_paused:
            unchecked = self._vault_comparison.unchecked().items()
            notes = [f"The vault {vault.short} is not checked for missing files: {why}" for vault, why in unchecked]
            problems.append(self._pause_problem(notes))
        return problems

    def _pause_problem(self, notes: Sequence[str] = ()) -> Problem:
        cause = _AFTER_ROLLBACK if self._state.is_rolled_back else _AFTER_RECOVERY
        problem = cluster_kinds.GC_PAUSED(_NOTHING_DELETED, LIFT(), details=". ".join((cause, *notes)))
        return self._upgrade_first(problem)

    def _upgrade_first(self, problem: Problem) -> Problem:
        """Replace the advice to lift the pause while a node is too old, because it may have the missing files."""
        peers = self._context.peers
        return peers.absence(sorted(peers.awaiting_upgrade())).advising(problem)

    @answers(LiftForcedHold)
    async def _lift(self, exchange: Exchange, _: LiftForcedHold) -> None:
        if exchange.link.role == "full":  # the node that the user asked does the rest
            await self._abandoned_files.dismiss_here()
        else:
            await self.lift()

    async def lift(self) -> None:
        """End the GC pause that follows a forced recovery, and the alarms about files that it has lost.

        Raises InvalidInput if there is neither.
        """
        await self._context.consensus.catch_up()
        generation = await asyncio.to_thread(self._context.catalog.generation)
        is_paused_in_log = generation.held
        if not is_paused_in_log and not self._abandoned_files.awaits_lift:
            raise InvalidInput("there is nothing to lift: deleting is not paused")
        if is_paused_in_log:
            self._vault_comparison.follow(generation)
            await self._vault_comparison.begin()
            await self._writer.propose(LiftHold(self._writer.command_id(), generation.number))
        await self._abandoned_files.dismiss()
        await self._state.refresh()
        self._context.events.record("warning", "deleting old versions and unused data was resumed")
