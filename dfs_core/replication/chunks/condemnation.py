"""Mark chunks for deletion without making an upload fail.

An upload may rely on a chunk that looks unused, because it found the chunk stored and did not send it. Every full node
is therefore queried for its pins first (`pins.py`). An upload that begins later must wait until the holders have
deleted the chunk (`gc_fence.py`), so deletions are ordered only slightly ahead of the holders.

A bug here cannot remove a chunk from a file. The log command `Condemn` skips referenced chunks, and the log rejects an
upload whose chunks were condemned after it had counted their copies (`catalog/apply_gc.py`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Collection, Mapping
from contextlib import suppress
from enum import Enum, auto
from itertools import compress

from dfs_core.encoding.commands import Condemn
from dfs_core.encoding.space_messages import AskRelied, ListRunningUploads
from dfs_core.errors import DfsError, Refused
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.pins import (
    PIN_QUERY_CHUNKS_MAX,
    PIN_QUERY_TIMEOUT_S,
    approve_on_all_nodes,
    uploading_nodes,
)
from dfs_core.replication.log.node_context import FullContext

RECORDS_AHEAD = 2  # deletion records that holders may have to carry out: one to work on, and the next
HOLDER_WAIT_S = 10.0  # a holder that takes longer for a record is not waited for until it has caught up
ID_BYTES = 16


class Consent(Enum):
    """The full nodes that must confirm that none of their uploads needs a chunk.

    If a node that is left out does have such an upload, the log rejects its commit.
    """

    ANSWERING = auto()  # an upload rarely needs the chunk, so a node that hangs must not prevent the deletion
    CONNECTED = auto()
    ALL = auto()  # except those that are marked out


class Condemnation:
    """Proposes the deletion of chunks. Call `condemn` from one task at a time."""

    def __init__(self, context: FullContext, chunks: ChunkManager) -> None:
        self._context, self.consensus, self._chunks = context, context.consensus, chunks
        self._recent: deque[tuple[int, Address]] = deque(maxlen=RECORDS_AHEAD)  # of each record: its index, a chunk
        self._lagging: set[NodeId] = set()

    async def condemn(self, sizes: Mapping[bytes, int], consent: Consent) -> list[bytes]:
        """Mark those of the chunks for deletion that no upload has pinned, with one log entry, and return them.

        The result includes chunks that the log has spared because they are referenced. Raises DfsError if a node whose
        consent is needed cannot be queried, or if the proposal fails.
        """
        await self._wait_for_holders()  # first, because an approval is valid only for seconds
        addresses = sorted(sizes)
        queries = (
            approve_on_all_nodes(
                self._chunks,
                AskRelied(b"".join(addresses[start : start + PIN_QUERY_CHUNKS_MAX])),
                ignore_errors=consent == Consent.ANSWERING,
                only_reachable=consent != Consent.ALL,
            )
            for start in range(0, len(addresses), PIN_QUERY_CHUNKS_MAX)
        )
        unpinned = [*compress(addresses, (flag for flags in await asyncio.gather(*queries) for flag in flags))]
        if unpinned:
            command = Condemn(self._context.token(ID_BYTES), b"".join(unpinned), [sizes[each] for each in unpinned])
            outcome = await self.consensus.propose(command)
            if outcome.reason not in ("", "referenced"):
                raise Refused(outcome.reason, outcome.text)
            self._recent.append((self._chunks.fence.newest, Address(unpinned[0])))
        return unpinned

    async def _wait_for_holders(self) -> None:
        if len(self._recent) < RECORDS_AHEAD:
            return
        (index, address), chunks, reports = self._recent[0], self._chunks, self._context.reports
        fences = {node: report.fence for node, report in reports.items()} | {chunks.node: chunks.fence.up_to}
        holders = chunks.reachable().intersection(each.node for each in chunks.layout().members if each.stores_chunks)
        behind = {node for node in holders if fences.get(node, 0) < index}
        self._lagging &= behind

        async def wait_for(node: NodeId) -> None:
            with suppress(TimeoutError):
                async with asyncio.timeout(HOLDER_WAIT_S):
                    if await chunks.held_by([address], [node], index):  # it responds once its fence is there
                        return
            self._lagging.add(node)

        await asyncio.gather(*map(wait_for, sorted(behind - self._lagging)))

    async def not_running(self, uploads: Collection[bytes], consent: Consent) -> list[bytes]:
        """Return those of the version ids in `uploads` whose upload no node is running.

        Raises DfsError if a node whose consent is needed cannot be queried.
        """
        if not uploads:
            return []
        running = set(self._chunks.pins.pinned_uploads())
        for node in uploading_nodes(self._chunks, only_reachable=consent != Consent.ALL):
            if node == self._context.node:
                continue
            try:
                reply = await self._context.peers.call(node, ListRunningUploads(), timeout_s=PIN_QUERY_TIMEOUT_S)
            except DfsError:
                if consent == Consent.ANSWERING:
                    continue
                raise
            running.update(reply.uploads)
        return [upload for upload in uploads if upload not in running]
