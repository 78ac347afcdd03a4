"""The cluster's feature level, which determines the kinds of log entries that every member understands.

The levels are defined in `model/copies/layout.py`.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from dfs_core.encoding.commands import PlaceGroups, RaiseLevel
from dfs_core.errors import NoMajority, OutcomeUnknown, Refused
from dfs_core.limits import SLOW_WAIT_S_MAX
from dfs_core.model.copies.layout import FEATURE_LEVEL, LEVEL_PLACEMENT_GROUPS, Layout, members_below
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import START, UPGRADE, it, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.log.node_context import FullContext

REPORT_WAIT_S = 3.0  # for members that have just started; they report once a second

POLL_S = 0.2

GROUPS_BY_CHUNKS = 1000  # a new cluster turns on placement groups at the latest when it has so many chunks


class FeatureLevels:
    """Reads and raises the cluster's feature level, and tracks which level each member supports."""

    def __init__(self, context: FullContext) -> None:
        self._context = context
        self._known_level = 0
        self._raising, self._has_waited = asyncio.Lock(), False
        self._joined_with: dict[NodeId, int] = {}

    async def read(self) -> tuple[Layout, int]:
        """Return the layout and the cluster's feature level from the catalog."""
        catalog = self._context.catalog
        return await asyncio.to_thread(lambda: (catalog.layout(), catalog.level()))

    def has_reached(self, level: int) -> bool:
        """Return whether an earlier call of `require` or `raise_if_supported` has found the cluster at `level`."""
        return self._known_level >= level

    def member_levels(self) -> dict[NodeId, int]:
        """Return the highest feature level that each member supports. Members that have not reported are omitted."""
        return {node: report.level for node, report in self._context.reports.items()} | {
            self._context.node: FEATURE_LEVEL
        }

    def raise_command(self, layout: Layout, level: int) -> RaiseLevel:
        """Return the log command that raises the cluster's feature level to `level`."""
        return RaiseLevel(self._context.token(16), level, layout.revision)

    def why_blocked(self, layout: Layout, level: int) -> str:
        """Return why the feature level cannot be raised to `level` yet, with advice for the user, or "" if it can."""
        levels = self.member_levels()
        behind = members_below(layout, level, levels)
        if not behind:
            return ""
        older = [node for node in behind if node in levels]
        names, they = some_names(node.short for node in older or behind), it(len(older or behind))
        if older:
            return with_advice(f"an older dfs, which lacks this feature, runs on {names}", UPGRADE(it=they))
        if self._context.peers.of_other_restore().issuperset(behind):
            return f"{names} belongs to another restore of this cluster"
        return with_advice(
            f"cannot tell yet whether the dfs release on {names} has the requested feature", START(it=they)
        )

    async def raise_if_supported(self, level: int) -> None:
        """Raise the cluster's feature level to `level` if every member supports it, and otherwise do nothing.

        This is for requests that also work at a lower level. Only the first call waits for members that have not
        reported their level. Raises NoMajority or OutcomeUnknown if the change cannot be committed.
        """
        if self._known_level >= level:
            return
        async with self._raising:
            if not self._has_waited or not self.why_blocked(self._context.members.layout, level):
                self._has_waited = True
                with suppress(Refused):
                    await self.require(level)
            else:  # another node may have raised it
                _, self._known_level = await self.read()

    async def require(self, level: int) -> None:
        """Make sure that the cluster's feature level is at least `level`, raising it if every member supports that.

        Raises Refused if a member runs an older release or has not reported its level. Raises NoMajority or
        OutcomeUnknown if the change cannot be committed.
        """
        while layout := await self.check(level):
            await self._context.consensus.propose(self.raise_command(layout, level))

    async def check(self, level: int) -> Layout | None:
        """Raise Refused if `require` would. Returns the layout that supports `level`, or None if that is reached."""
        clock = self._context.clock
        began = clock.now()
        while self._known_level < level:
            layout, self._known_level = await self.read()
            if self._known_level >= level:
                break
            why = self.why_blocked(layout, level)
            if not why:
                return layout
            if clock.now() - began >= self._report_wait_s(layout, level):
                raise Refused("level", why)
            await clock.sleep(POLL_S)
        return None

    def _report_wait_s(self, layout: Layout, level: int) -> float:
        """Return how long to wait for the members that are not known to support `level`."""
        levels = self.member_levels()
        blocking = members_below(layout, level, levels)
        if any(node in levels for node in blocking):
            return 0.0
        return SLOW_WAIT_S_MAX if self._context.peers.alive().issuperset(blocking) else REPORT_WAIT_S

    async def place_groups(self) -> None:
        """Turn on placement groups, unless they are on already. Raises the same errors as `require`."""
        await self.require(LEVEL_PLACEMENT_GROUPS)
        await self._context.consensus.propose(PlaceGroups(self._context.token(16)))

    def note_joining(self, node: NodeId, level: int) -> None:
        """Remember the level that a joining node supports, since it reports that only after its first start."""
        self._joined_with[node] = level

    async def place_groups_if_due(self) -> None:
        """Turn on placement groups in a new cluster, if it is time and every member supports them.

        Groups keep older releases out, so a small cluster waits as long as all its nodes hold the same chunks. A large
        one in which they differ is left to its owner, because most of its data would move.
        """
        context = self._context
        if not context.cluster.groups_by_default or context.members.layout.placement_groups:
            return
        layout = await asyncio.to_thread(context.catalog.layout)
        if members_below(layout, LEVEL_PLACEMENT_GROUPS, self._joined_with | self.member_levels()):
            return
        if await asyncio.to_thread(self._are_groups_due, layout):
            raising = self.raise_command(layout, LEVEL_PLACEMENT_GROUPS)
            with suppress(NoMajority, OutcomeUnknown):  # the leader's worker tries again
                await context.consensus.propose(PlaceGroups(context.token(16)), before=[raising])

    def _are_groups_due(self, layout: Layout) -> bool:
        catalog = self._context.catalog
        is_small = catalog.counts().chunks < GROUPS_BY_CHUNKS
        is_mirrored = len(layout.possible_holders) <= layout.copies and not catalog.folder_copies()
        return not is_small if is_mirrored else is_small
