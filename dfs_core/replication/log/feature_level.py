"""The level of the cluster: which entries all members understand (`model/layout.py`)."""

from __future__ import annotations

import asyncio

from dfs_core.advice import START, UPGRADE, advised, it
from dfs_core.encoding.commands import RaiseLevel
from dfs_core.errors import Refused
from dfs_core.model.ids import NodeId
from dfs_core.model.layout import LEVEL, Layout, members_below
from dfs_core.replication.log.context import FullContext

PATIENCE_S = 3.0  # time for members that have just started, which report once a second

LOOK_S = 0.2


class Levels:
    """The level of the cluster, and those that its members know."""

    def __init__(self, context: FullContext) -> None:
        self._context = context
        self._reached = 0

    async def read(self) -> tuple[Layout, int]:
        """The layout and the cluster's level."""
        catalog = self._context.catalog
        return await asyncio.to_thread(lambda: (catalog.layout(), catalog.level()))

    def of_members(self) -> dict[NodeId, int]:
        """The newest level that each member knows, of those that have reported."""
        return {node: report.level for node, report in self._context.reports.items()} | {self._context.node: LEVEL}

    def raising(self, layout: Layout, level: int) -> RaiseLevel:
        """The command that raises the cluster's level."""
        return RaiseLevel(self._context.token(16), level, layout.revision)

    def missing(self, layout: Layout, level: int) -> str:
        """Why the cluster cannot have this level yet, with advice; empty if it can."""
        levels = self.of_members()
        behind = members_below(layout, level, levels)
        if not behind:
            return ""
        older = [node for node in behind if node in levels]
        names, they = ", ".join(node.short for node in older or behind), it(len(older or behind))
        if older:
            return advised(f"an older dfs, which does not know this, runs on {names}", UPGRADE(it=they))
        return advised(f"nobody knows yet which dfs runs on {names}", START(it=they))

    async def reach(self, level: int) -> None:
        """Wait until the cluster has `level`, which a request needs.

        Refused: a member runs an older dfs, or has not reported. NoMajority, OutcomeUnknown: as for any command.
        """
        clock = self._context.clock
        deadline = clock.now() + PATIENCE_S
        while self._reached < level:
            layout, self._reached = await self.read()
            if self._reached >= level:
                return
            levels, why = self.of_members(), self.missing(layout, level)
            if not why:
                await self._context.consensus.propose(self.raising(layout, level))
            elif clock.now() < deadline and not any(node in levels for node in members_below(layout, level, levels)):
                await clock.sleep(LOOK_S)
            else:
                raise Refused("level", why)
