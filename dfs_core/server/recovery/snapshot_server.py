"""Serves the files of one past state to clients on this machine, without a node: whatever lists and retrieves files
works with it, and nothing can be changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from dfs_core.catalog.query import CatalogReader
from dfs_core.clock import SystemClock
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import NoMajority
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.events import EventBus
from dfs_core.replication.files.reader import ChunkSource, FileReader
from dfs_core.replication.log.members import MemberList
from dfs_core.server.api.dispatch import Dispatcher
from dfs_core.server.api.files import RetrievingApi, Transfers
from dfs_core.server.api.keys import KeyFacts, KeyListings, Lookup
from dfs_core.transport.listener import ControlListener


class _Past:
    """A log in which nothing happens any more, and the nodes of a cluster that nobody asks."""

    async def catch_up(self, *, leader_wait_s: float = 0.0) -> bool:
        return True

    def no_majority(self) -> NoMajority:
        return NoMajority([])

    def reachable(self) -> frozenset[NodeId]:
        return frozenset()

    async def held_by(
        self, addresses: Sequence[Address], nodes: Iterable[NodeId], as_of: int
    ) -> dict[NodeId, set[Address]]:
        return {}


@asynccontextmanager
async def served(sheet: RecoverySheet, catalog: Path, chunks: ChunkSource, socket: Path) -> AsyncIterator[None]:
    """Answer clients at `socket` until the block ends."""
    past, clock = _Past(), SystemClock()
    events = EventBus(clock)
    transfers = Transfers(clock, events)
    reader = await asyncio.to_thread(CatalogReader, catalog)
    files = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=chunks, catalog=reader)
    lookup = Lookup(past, files)
    nobody = MemberList(MembersKnown(0, 1, []))
    facts = KeyFacts(catalog=reader, chunks=past, members=nobody, full_nodes_up=lambda: 0)
    dispatcher = Dispatcher(
        applied=lambda: 0, clock=clock, instead=lambda: "this is a state of the past: it can only be read"
    )
    dispatcher.add(KeyListings(log=past, catalog=reader, lookup=lookup, facts=facts))
    dispatcher.add(
        RetrievingApi(reader=files, lookup=lookup, facts=facts, transfers=transfers, moved=lambda stored, read: None)
    )
    listener = ControlListener(dispatcher.handle, lent=transfers.lent)
    try:
        await listener.listen(socket)
        yield
    finally:
        await listener.close()
        await asyncio.to_thread(reader.close)
