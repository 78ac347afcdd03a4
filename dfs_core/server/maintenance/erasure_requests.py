"""Ask all full nodes about their erasures (`erasure.py`) for `dfs-core free`, and word what is left of purged files."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress

from msgspec.structs import replace

from dfs_core.encoding.space_messages import ErasePurged, ErasureKnown, FreeableFound
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.model.space.space_account import DELETED
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.maintenance.erasure import WAIT_S, Eraser
from dfs_core.transport.progress import WorkProgress

TIMEOUT_S = 3 * WAIT_S  # a node first catches up with the log


class ErasureRequests:
    """Sends `ErasePurged` to all full nodes, including this one."""

    def __init__(self, context: FullContext, eraser: Eraser) -> None:
        self._context, self._eraser = context, eraser

    async def mark_pending(self, found: FreeableFound) -> FreeableFound:
        """Return `found` with the kind `deleted` marked, if a reachable node has purged files to erase."""
        known = await self._ask_all(ErasePurged())
        if found.paused or not any(each and each.is_pending for each in known.values()):
            return found
        return replace(found, kinds=[replace(each, unerased=each.kind == DELETED) for each in found.kinds])

    async def erase(self, found: FreeableFound, progress: WorkProgress) -> FreeableFound:
        """Make all nodes erase purged files. Return `found` with a sentence for each reason why some are left."""
        named = self._context.events.name_nodes
        known = await self._erase_everywhere(progress)
        if not self._eraser.purges.has_purges and not any(each and each.is_pending for each in known.values()):
            return found
        delayed: defaultdict[str, list[str]] = defaultdict(list)
        kept = []
        for node, answer in known.items():
            name = named(node.short)
            if answer is not None:
                if answer.is_pending:
                    delayed[answer.delay].append(name)
                kept += [f"{name} keeps the old database {path}, which may list purged files" for path in answer.kept]
            else:
                delayed["no answer"].append(name)
        notes = [f"purged files are not erased yet on {some_names(names)}: {why}" for why, names in delayed.items()]
        return replace(found, unerased=[*notes, *kept])

    async def _erase_everywhere(self, progress: WorkProgress) -> dict[NodeId, ErasureKnown | None]:
        """Request the erasures, and wait for as long as one of them makes progress. Return the last responses."""
        clock = self._context.clock
        began = clock.now()
        known = await self._ask_all(ErasePurged(now=True))
        while any(each and each.is_advancing for each in known.values()):
            progress.set(f"erasing purged files, for {clock.now() - began:.0f} s so far")
            known = await self._ask_all(ErasePurged(now=True, is_repeated=True))
        return known

    async def _ask_all(self, request: ErasePurged) -> dict[NodeId, ErasureKnown | None]:
        nodes = [each.node for each in self._context.members.layout.members if each.holds_secrets]
        return dict(zip(nodes, await asyncio.gather(*(self._ask(node, request) for node in nodes)), strict=True))

    async def _ask(self, node: NodeId, request: ErasePurged) -> ErasureKnown | None:
        if node == self._context.node:
            return await self._eraser.answer(request)
        if self._context.peers.is_linked(node):
            with suppress(DfsError):
                return await self._context.peers.call(node, request, timeout_s=TIMEOUT_S)
        return None
