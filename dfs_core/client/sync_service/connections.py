"""The nodes that synchronised folders use: one client and one request for events for all folders of a node."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator

from dfs_core.client.client import WATCH_S_MAX, Client
from dfs_core.client.sync_service.config import NodeTarget
from dfs_core.encoding.control_messages import EventsDropped, KeyChanged
from dfs_core.encoding.message import Message
from dfs_core.errors import DfsError
from dfs_core.paths import operator_dir


class Connection:
    """A client, and the changes of the store for several readers."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._readers: set[asyncio.Queue[Message | DfsError | None]] = set()
        self._reading: asyncio.Task[None] | None = None

    async def changes(self) -> AsyncGenerator[Message, None]:
        """The KeyChanged and EventsDropped of `Client.watch`, from now on. Errors as there."""
        events: asyncio.Queue[Message | DfsError | None] = asyncio.Queue()
        self._readers.add(events)
        if self._reading is None:
            self._reading = asyncio.create_task(self._read())
        try:
            while (event := await events.get()) is not None:
                if isinstance(event, DfsError):
                    raise event
                yield event
        finally:
            self._readers.discard(events)
            if not self._readers and self._reading is not None:
                self._reading.cancel()
                self._reading = None

    async def _read(self) -> None:
        end: DfsError | None = None
        try:
            async with contextlib.aclosing(self.client.watch(WATCH_S_MAX, WATCH_S_MAX)) as events:
                async for event in events:
                    if isinstance(event, KeyChanged | EventsDropped):
                        self._tell(event)
        except DfsError as error:
            end = error
        self._reading = None  # the next reader begins anew
        self._tell(end)

    def _tell(self, event: Message | DfsError | None) -> None:
        for reader in self._readers:
            reader.put_nowait(event)


class Connections:
    """Those that are open, by what the folders name."""

    def __init__(self) -> None:
        self._open: dict[NodeTarget, Connection] = {}
        self._opening = asyncio.Lock()

    async def get(self, reach: NodeTarget) -> Connection:
        """A connection, which dials again by itself. NodeNotRunning, PeerUnreachable, ConfigError."""
        async with self._opening:
            if reach not in self._open:
                self._open[reach] = Connection(await connect(reach))
            return self._open[reach]

    async def close(self) -> None:
        """Close all."""
        for connection in self._open.values():
            await connection.client.close()
        self._open.clear()


async def connect(reach: NodeTarget) -> Client:
    """A client of this node. NodeNotRunning, PeerUnreachable, ConfigError."""
    if reach.connect or reach.operator_dir:
        return await Client.connect_tls(reach.operator_dir or operator_dir(), reach.connect, moves=True)
    return await Client.connect(reach.control or None, data_dir=reach.data_dir or None)
