"""Let a vault act as a witness: a Raft voter that breaks the tie in a cluster with only two full nodes.

Any vault may become a witness while it runs, and opens its Raft log at that point. If the log cannot be opened, the
vault keeps storing chunks, never votes, and reports a problem.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING

from dfs_core.errors import StoreError, StoreFull
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.witness import UnusableLog, Witness, has_voted, stopped_witness
from dfs_core.server.members.rollback_check import OwnLog
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_facts import LogFacts

if TYPE_CHECKING:
    from dfs_core.server.startup.open_data_dir import LocalState

POLL_INTERVAL_S = 1.0


class WitnessRole:
    """Starts and owns a vault's Raft participant (`Witness`). `witness` is None as long as the vault does not vote."""

    def __init__(
        self, context: NodeContext, local: LocalState, environment: Environment, stack: AsyncExitStack
    ) -> None:
        self._context, self._local, self._environment, self._stack = context, local, environment, stack
        self.witness: Witness | None = None
        self._unusable: UnusableLog | None = None
        self._problem: Problem | None = None

    async def start(self) -> None:
        """Open this vault's Raft log now if it has ever voted, because peers check the log's term when they connect."""
        if await asyncio.to_thread(has_voted, self._local.data_dir.path, self._local.state):
            await self._open()
        else:
            await asyncio.to_thread(self._local.start_counter.begin)

    async def run(self) -> None:
        """Wait until the layout names this vault as a witness, then vote until cancelled."""
        watch = self._context.watch(POLL_INTERVAL_S)
        while self.log is None:
            await watch.wait()
            if self._is_wanted():
                watch.check_soon()
                with suppress(StoreFull):
                    await self._open()
        if self.witness is not None:
            await self.witness.run()

    @property
    def log(self) -> OwnLog | None:
        """This vault's Raft log, for the handshake with peers, or None if the vault has never voted."""
        return self.witness.log if self.witness is not None else self._unusable

    def facts(self) -> LogFacts:
        if (witness := self.witness) is None:
            return LogFacts()
        return LogFacts([voter.digest for voter in witness.voters], witness.awaited_voters(), witness.log_room)

    def problems(self) -> list[Problem]:
        if self.witness is not None:
            return self.witness.problems()
        return [self._problem] if self._problem and self._is_wanted() else []

    def _is_wanted(self) -> bool:
        return self._context.node in self._context.members.layout.witnesses

    async def _open(self) -> None:
        """Open the witness's log.

        Raises StoreFull if the disk is full, so that the caller can retry. After any other StoreError the vault does
        not vote.
        """
        try:
            self.witness = await asyncio.to_thread(
                Witness,
                self._context,
                self._local.data_dir.path,
                self._local.state,
                self._local.start_counter,
                random=self._environment.random,
                settings=self._environment.raft,
            )
        except StoreFull:
            raise
        except StoreError as error:
            self._problem, self._unusable = stopped_witness(self._context.node, error), UnusableLog()
        else:
            self._stack.push_async_callback(asyncio.to_thread, self.witness.log.close)
