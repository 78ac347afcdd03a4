"""The leader's worker that raises the cluster's feature level and sets how many copies belong on vaults.

It also turns on placement groups in a new cluster, drives the recount of chunk references after a folder's number of
copies changes (`catalog/folder_target_copies.py`), and has the catalog track the links that older releases have made.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace

from dfs_core.encoding.commands import PlaceOnVaults, RaiseLevel, Recount, Tick, TrackLink
from dfs_core.model.copies.capacity import capacities, estimate_capacity
from dfs_core.model.copies.layout import (
    LEVEL_FOLDER_COPIES,
    LEVEL_HEAD_ROWID,
    LEVEL_INDEXES,
    LEVEL_LINK_STATES,
    LEVEL_LINKS,
    LEVEL_VAULT_COPIES,
    Layout,
    members_below,
    needed_level,
)
from dfs_core.problems.advice import UPGRADE, it, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.worker import WorkerStats

_log = logging.getLogger(__name__)


CHECK_INTERVAL_S = 1.0  # matches the interval of node reports

VAULT_COPIES = 2

# Shares of the vaults' capacity at two copies: drop to one copy above _TIGHT, and return to two below _ROOMY.
_TIGHT, _ROOMY = 0.95, 0.75


class FeatureLevelWorker:
    """The worker that raises the feature level, adjusts the copies on vaults and drives recounts.

    Does nothing unless this node is the leader.
    """

    name = "level"

    def __init__(self, context: FullContext, levels: FeatureLevels, links: LinkReader) -> None:
        self._context, self._consensus, self._levels = context, context.consensus, levels
        self._links = links
        self._watch = context.watch(CHECK_INTERVAL_S)
        self.stats = WorkerStats()

    async def wait(self) -> None:
        """Sleep until the cluster has changed."""
        await self._watch.wait()

    async def step(self) -> bool:
        """Propose the next change that is due, if there is one. Return whether a change was committed."""
        self.stats.detail = ""
        if not self._consensus.leads:
            return False
        await self._levels.place_groups_if_due()
        layout, level = await self._levels.read()
        proposed = (
            self._raise(layout, level)
            or await self._place(layout, level)
            or await self._track_link(layout, level)
            or await self._recount(level)
            or await self._raise_for_heads(layout, level)
            or await self._index(layout, level)
        )
        if proposed is None:
            return False
        outcome = await self._consensus.propose(proposed)
        self.stats.done += not outcome.reason
        return not outcome.reason

    def _raise(self, layout: Layout, level: int) -> RaiseLevel | None:
        target = needed_level(layout)
        levels = self._levels.member_levels()
        if target <= level:
            older = [node for node in members_below(layout, level, levels) if node in levels]
            if older:
                names = some_names(node.short for node in older)
                self.stats.detail = with_advice(
                    f"the dfs release on {names} is too old for this cluster", UPGRADE(it=it(len(older)))
                )
            return None
        if why := self._levels.why_blocked(layout, target):
            self.stats.detail = why
            return None
        return self._levels.raise_command(layout, target)

    async def _place(self, layout: Layout, level: int) -> PlaceOnVaults | None:
        if level < LEVEL_VAULT_COPIES or not (layout.vault_copies or needed_level(layout) >= LEVEL_VAULT_COPIES):
            return None
        counts = await asyncio.to_thread(self._context.catalog.counts)
        target = copies_on_vaults(layout, counts.chunk_bytes + counts.unreferenced_bytes)
        return PlaceOnVaults(self._context.token(16), target) if target != layout.vault_copies else None

    async def _track_link(self, layout: Layout, level: int) -> RaiseLevel | TrackLink | None:
        if level < LEVEL_LINKS or (level < LEVEL_LINK_STATES and self._levels.why_blocked(layout, LEVEL_LINK_STATES)):
            return None
        untracked = await asyncio.to_thread(self._links.untracked)
        if not untracked:
            return None
        if level < LEVEL_LINK_STATES:
            return self._levels.raise_command(layout, LEVEL_LINK_STATES)
        return TrackLink(self._context.token(16), *untracked.popitem(), accepts=False)

    async def _recount(self, level: int) -> Recount | None:
        if level < LEVEL_FOLDER_COPIES or not await asyncio.to_thread(self._context.catalog.is_recounting):
            return None
        return Recount(self._context.token(16))

    async def _raise_for_heads(self, layout: Layout, level: int) -> RaiseLevel | None:
        if level >= LEVEL_HEAD_ROWID or self._levels.why_blocked(layout, LEVEL_HEAD_ROWID):
            return None
        if not await asyncio.to_thread(self._context.catalog.has_many_heads):
            return None
        return self._levels.raise_command(layout, LEVEL_HEAD_ROWID)

    async def _index(self, layout: Layout, level: int) -> RaiseLevel | Tick | None:
        """Return the next step towards the derived tables of a large catalog. Each log entry fills a part of them."""
        if level < LEVEL_INDEXES and self._levels.why_blocked(layout, LEVEL_INDEXES):
            return None
        if not await asyncio.to_thread(self._context.catalog.lacks_indexes):
            return None
        if level < LEVEL_INDEXES:
            return self._levels.raise_command(layout, LEVEL_INDEXES)
        return Tick(self._context.token(16))


def copies_on_vaults(layout: Layout, stored_bytes: int) -> int:
    """Return how many copies of each chunk belong on vaults: two if `stored_bytes` fits on them twice, else one."""
    vaults = [member for member in layout.storing() if member.role == "vault"]
    if replace(layout, vault_copies=VAULT_COPIES).copies_by_kind()[0] < VAULT_COPIES:
        return VAULT_COPIES  # at most one copy goes to vaults anyway, so space does not matter
    vaults_only = replace(layout, members=tuple(vaults), copies=VAULT_COPIES, vault_copies=0)
    capacity = estimate_capacity(vaults_only, capacities(vaults_only)).free_bytes
    share = _TIGHT if layout.vault_copies == VAULT_COPIES else _ROOMY
    return VAULT_COPIES if stored_bytes <= share * capacity else 1
