"""The leader's worker that raises the cluster's feature level and sets how many copies belong on vaults.

It also records the names of members, drives the recount of chunk references after a folder's number of copies changes
(`catalog/folder_target_copies.py`), and brings a cluster that an older release has created up to date: its placement
groups, the states of its links, and the derived tables of its catalog.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.commands import NameAuthor, PlaceGroups, PlaceOnVaults, RaiseLevel, Recount, Tick, TrackLink
from dfs_core.model.copies.capacity import capacities, estimate_capacity
from dfs_core.model.copies.layout import FEATURE_LEVEL, Layout
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.log.base_level import reach_base_level
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.worker import WorkerStats

CHECK_INTERVAL_S = 1.0  # matches the interval of node reports
GROUPS_BY_CHUNKS = 1000  # with so many chunks, the switch to groups is left to the owner if data would move

VAULT_COPIES = 2

# Shares of the vaults' capacity at two copies: drop to one copy above _TIGHT, and return to two below _ROOMY.
_TIGHT, _ROOMY = 0.95, 0.75


class FeatureLevelWorker:
    """The worker that raises the feature level, adjusts the copies on vaults and drives recounts.

    Does nothing unless this node is the leader.
    """

    name = "level"

    def __init__(
        self, context: FullContext, applier: Applier, links: LinkReader, names: Callable[[], list[NameAuthor]]
    ) -> None:
        """`names()` returns the commands for the members whose names the catalog lacks."""
        self._context, self._consensus, self._applier = context, context.consensus, applier
        self._links = links
        self._names = names
        self._watch = context.watch(CHECK_INTERVAL_S)
        self.stats = WorkerStats()

    async def wait(self) -> None:
        """Sleep until the cluster has changed."""
        await self._watch.wait()

    async def step(self) -> bool:
        """Propose the next change that is due, if there is one. Return whether a change was committed."""
        if not self._consensus.leads:
            return False
        await reach_base_level(self._context, self._applier)
        if names := self._names():
            await self._consensus.propose_all(names)
        layout = await asyncio.to_thread(self._context.catalog.layout)
        proposed = (
            self._raise(layout)
            or await self._place_groups(layout)
            or await self._place_on_vaults(layout)
            or await self._track_link()
            or await self._recount()
            or await self._index()
        )
        if proposed is None:
            return False
        outcome = await self._consensus.propose(proposed)
        self.stats.done += not outcome.reason
        return not outcome.reason

    def _raise(self, layout: Layout) -> RaiseLevel | None:
        if self._applier.level >= FEATURE_LEVEL or self._context.nodes_to_upgrade(layout):
            return None
        return RaiseLevel(self._context.token(16), FEATURE_LEVEL, layout.revision)

    async def _place_groups(self, layout: Layout) -> PlaceGroups | None:
        """Return the switch to placement groups if the cluster's id asks for them, and little or no data moves."""
        if layout.placement_groups or not self._context.cluster.groups_by_default:
            return None
        catalog = self._context.catalog

        def moves_little() -> bool:
            is_mirrored = len(layout.possible_holders) <= layout.copies and not catalog.folder_copies()
            return is_mirrored or catalog.counts().chunks < GROUPS_BY_CHUNKS

        return PlaceGroups(self._context.token(16)) if await asyncio.to_thread(moves_little) else None

    async def _place_on_vaults(self, layout: Layout) -> PlaceOnVaults | None:
        if not layout.vault_copies and not any(each.role == "vault" and each.listed for each in layout.members):
            return None
        counts = await asyncio.to_thread(self._context.catalog.counts)
        target = copies_on_vaults(layout, counts.chunk_bytes + counts.unreferenced_bytes)
        return PlaceOnVaults(self._context.token(16), target) if target != layout.vault_copies else None

    async def _track_link(self) -> TrackLink | None:
        untracked = await asyncio.to_thread(self._links.untracked)
        return TrackLink(self._context.token(16), *untracked.popitem(), accepts=False) if untracked else None

    async def _recount(self) -> Recount | None:
        is_recounting = await asyncio.to_thread(self._context.catalog.is_recounting)
        return Recount(self._context.token(16)) if is_recounting else None

    async def _index(self) -> Tick | None:
        """Return the next step towards the derived tables of a large catalog. Each log entry fills a part of them."""
        return Tick(self._context.token(16)) if await asyncio.to_thread(self._context.catalog.lacks_indexes) else None


def copies_on_vaults(layout: Layout, stored_bytes: int) -> int:
    """Return how many copies of each chunk belong on vaults: two if `stored_bytes` fits on them twice, else one."""
    vaults = [member for member in layout.storing() if member.role == "vault"]
    if replace(layout, vault_copies=VAULT_COPIES).copies_by_kind()[0] < VAULT_COPIES:
        return VAULT_COPIES  # at most one copy goes to vaults anyway, so space does not matter
    vaults_only = replace(layout, members=tuple(vaults), copies=VAULT_COPIES, vault_copies=0)
    capacity = estimate_capacity(vaults_only, capacities(vaults_only)).free_bytes
    share = _TIGHT if layout.vault_copies == VAULT_COPIES else _ROOMY
    return VAULT_COPIES if stored_bytes <= share * capacity else 1
