"""Serve the files of one catalog snapshot read-only to local clients, without a running node.

Any client that lists and retrieves files works with it.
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
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.files.reader import ChunkSource, FileReader
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.api.file_transfers import DownloadApi, Transfers
from dfs_core.server.api.key_listings import KeyListings
from dfs_core.server.dispatch import Dispatcher
from dfs_core.server.files.key_describer import KeyDescriber
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.transport.listener import ControlListener


class _StaticCluster:
    """A stand-in for the log and the chunk holders: always caught up, and with no reachable nodes."""

    async def catch_up(self, *, patient: bool = False) -> bool:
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
async def serve_snapshot(sheet: RecoverySheet, catalog: Path, chunks: ChunkSource, socket: Path) -> AsyncIterator[None]:
    """Serve the files in `catalog` on the Unix socket `socket` for the duration of the `async with` block."""
    cluster, clock = _StaticCluster(), SystemClock()
    events = EventBus(clock)
    transfers = Transfers(clock, events, catalog.parent)
    reader = await asyncio.to_thread(CatalogReader, catalog)
    files = FileReader(
        cluster=sheet.cluster,
        secrets=lambda: sheet.secrets,
        chunks=chunks,
        catalog=reader,
        spool_directory=catalog.parent,
    )
    lookup = Lookup(cluster, files)
    no_members = MemberList(MembersKnown(0, 1, []))
    describer = KeyDescriber(
        catalog=reader, chunks=cluster, members=no_members, full_nodes_up=lambda: 0, author_name=lambda _: ""
    )
    dispatcher = Dispatcher(
        applied=lambda: 0,
        clock=clock,
        redirection=lambda: (
            "this request is not supported: these files are a read-only snapshot of an earlier point in time"
        ),
    )
    dispatcher.add(KeyListings(log=cluster, catalog=reader, lookup=lookup, describer=describer))
    dispatcher.add(
        DownloadApi(
            reader=files, lookup=lookup, describer=describer, transfers=transfers, count_bytes=lambda stored, read: None
        )
    )
    listener = ControlListener(dispatcher.handle, passed_files=transfers.passed_files)
    try:
        await listener.listen(socket)
        yield
    finally:
        await listener.close()
        await asyncio.to_thread(reader.close)
