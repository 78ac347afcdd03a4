"""Raise a cluster that an older release has left at a low feature level to BASE_LEVEL, in one logged step.

No other command may be proposed before that, since a lower level would ignore some fields, such as the limits of an
access key. The step waits for no member, because every node that can connect supports that level. The level must rise
in the log, and never when a catalog is opened: nodes stop at different entries, and must apply each at the same level.
"""

from __future__ import annotations

import asyncio

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.commands import RaiseLevel
from dfs_core.model.copies.layout import BASE_LEVEL
from dfs_core.replication.log.node_context import FullContext


async def reach_base_level(context: FullContext, applier: Applier) -> None:
    """Return once this node's catalog is at BASE_LEVEL. Raises the errors of `Consensus.propose`."""
    while applier.level < BASE_LEVEL:  # after a refusal, this node has applied the change that caused it
        layout = await asyncio.to_thread(context.catalog.layout)
        await context.consensus.propose(RaiseLevel(context.token(16), BASE_LEVEL, layout.revision))
