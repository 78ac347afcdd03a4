"""The sync daemon's connections to nodes. All folders that use the same node share one client and one event stream."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable

from dfs_core.client.api.client import Client, connect_by, connect_to_selected
from dfs_core.client.api.cluster_calls import WATCH_S_MAX
from dfs_core.client.connections.tied_cluster import route_to
from dfs_core.encoding.control_messages import EventsDropped, KeyChanged
from dfs_core.encoding.message_base import Done, Message, RequestFor
from dfs_core.errors import DfsError, NotAdmitted, PeerUnreachable
from dfs_core.machine.system_node import system_node
from dfs_core.paths import Route, SelectedNode, meant_node, operator_dir
from dfs_core.sync.service.config import NodeTarget, SyncedFolder


class SharedClient:
    """A client for one node, whose stream of key change events is shared by several readers."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._readers: set[asyncio.Queue[Message | DfsError | None]] = set()
        self._reading: asyncio.Task[None] | None = None

    async def send(self, report: RequestFor[Done]) -> None:
        """Send a report about a folder."""
        await self.client._call(report)

    async def changes(self) -> AsyncGenerator[Message, None]:
        """Yield the KeyChanged and EventsDropped events from now on. Raises the same errors as `Client.watch`."""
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
                        self._broadcast(event)
        except DfsError as error:
            end = error
        self._reading = None  # the next reader opens a new stream
        self._broadcast(end)

    def _broadcast(self, event: Message | DfsError | None) -> None:
        for reader in self._readers:
            reader.put_nowait(event)


class Connections:
    """A pool with one open `SharedClient` per node that synced folders use."""

    def __init__(self) -> None:
        self._open: dict[NodeTarget | Route, SharedClient] = {}
        self._opening = asyncio.Lock()

    async def get(self, folder: SyncedFolder) -> SharedClient:
        """Return the connection of `folder`, opening it on first use. It reconnects automatically after that.

        Raises the errors of `connect` if it cannot be opened.
        """
        target = await _resolved(folder.reach, folder.cluster)
        async with self._opening:
            if target not in self._open:
                self._open[target] = SharedClient(await _connect(target))
            return self._open[target]

    async def close(self) -> None:
        """Close all connections."""
        for connection in self._open.values():
            await connection.client.close()
        self._open.clear()


async def connect(target: NodeTarget, cluster: str = "") -> Client:
    """Connect to the node `target` or, if that is empty, to the cluster with the id `cluster`. Return the client.

    Raises NodeNotRunning or PeerUnreachable if the node cannot be reached, and ConfigError if the settings or
    credentials for it are unusable.
    """
    return await _connect(await _resolved(target, cluster))


async def _resolved(target: NodeTarget, cluster: str) -> NodeTarget | Route:
    return await asyncio.to_thread(route_to, cluster) if target == NodeTarget() else target


async def _connect(target: NodeTarget | Route) -> Client:
    if isinstance(target, Route):
        return await connect_by(target)
    if target.connect or target.operator_dir:
        directory = target.operator_dir or operator_dir()
        try:
            return await Client.connect_tls(directory, target.connect, moves=True)
        except NotAdmitted:  # the address was right when the folder was added, but may have a new owner
            with contextlib.suppress(PeerUnreachable):
                return await Client.connect_tls(directory, moves=True)
            raise
    if target.system:
        return await connect_to_selected(await asyncio.to_thread(_system_node_finder, target.data_dir))
    return await Client.connect(target.control or None, data_dir=target.data_dir or None)


def _system_node_finder(fallback: str) -> Callable[[], SelectedNode]:
    """Return a function that locates the system node, or the directory `fallback` if there is no such node.

    A folder checks the cluster only when it starts, so a reconnect must not lead to the node of another cluster.
    """
    first = system_node()

    def find() -> SelectedNode:
        record = system_node()
        if first and first.cluster and (record is None or record.cluster != first.cluster):
            record = first
        return meant_node(record.directory if record else fallback)

    return find
