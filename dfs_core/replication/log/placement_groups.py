"""Turn on placement groups in a cluster that 0.13.0 or later has created."""

from __future__ import annotations

import asyncio

from dfs_core.encoding.commands import PlaceGroups
from dfs_core.replication.log.node_context import FullContext

GROUPS_BY_CHUNKS = 1000  # with so many chunks, the switch is left to the owner if data would move


async def place_groups_if_due(context: FullContext) -> None:
    """Turn on placement groups if that moves little or no data. Raises the errors of `Consensus.propose`."""
    is_wanted = context.cluster.groups_by_default and not context.members.layout.placement_groups
    if is_wanted and await asyncio.to_thread(_moves_little, context):
        await context.consensus.propose(PlaceGroups(context.token(16)))


def _moves_little(context: FullContext) -> bool:
    catalog, layout = context.catalog, context.catalog.layout()
    is_mirrored = len(layout.possible_holders) <= layout.copies and not catalog.folder_copies()
    return not layout.placement_groups and (is_mirrored or catalog.counts().chunks < GROUPS_BY_CHUNKS)
