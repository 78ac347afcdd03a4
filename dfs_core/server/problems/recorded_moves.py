"""Follow the folder moves in the catalog, of which the interrupted ones are problems."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from dfs_core.catalog.query import RecordedMove
from dfs_core.encoding.control_messages import UnfinishedMove
from dfs_core.problems.problem import Problem
from dfs_core.problems.wordings import interrupted_move
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.files.unfinished_moves import MOVES_MAX, is_running
from dfs_core.server.node_info import NodeInfo
from dfs_core.util.last_known import LastKnown


class RecordedMoves:
    """The unfinished moves, as of the last `refresh`, and those that the clients of this node are carrying out."""

    def __init__(self, context: FullContext, info: NodeInfo) -> None:
        self._context = context
        self._info = info
        self._read_index = -1
        self._moves: Sequence[RecordedMove] = ()
        self._reader = LastKnown(self._read, None)
        self._running: list[str] = []

    @contextmanager
    def running(self, move_id: str) -> Iterator[None]:
        """Report within the block that a client of this node is carrying out this move."""
        self._running.append(move_id)
        try:
            yield
        finally:
            self._running.remove(move_id)

    def running_here(self) -> list[str]:
        """Return `NodeReport.moving`."""
        return self._running[-MOVES_MAX:]

    async def refresh(self) -> None:
        if self._read_index != self._context.consensus.applied_index:
            await self._reader.get()

    async def _read(self) -> None:
        index = self._context.consensus.applied_index
        self._moves = await asyncio.to_thread(self._context.catalog.folder_moves, MOVES_MAX)
        self._read_index = index

    async def close(self) -> None:
        await self._reader.close()

    def unfinished(self) -> list[UnfinishedMove]:
        info = self._info
        alive = self._context.peers.alive()
        wall_ms = int(self._context.clock.wall() * 1000)
        of_peers = (report.moving for node, report in self._context.reports.items() if node in alive)
        reported = set(self._running).union(*of_peers)
        return [
            UnfinishedMove(
                move.source,
                move.target,
                info.names.label(move.started_by),
                move.started_ms,
                running=is_running(move, reported, info.node, wall_ms),
            )
            for move in self._moves
        ]

    def problems(self) -> list[Problem]:
        return [interrupted_move(move) for move in self.unfinished() if not move.running]
