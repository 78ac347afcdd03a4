"""The connection that carries the dashboard's long work: transfers, and changes to many files.

A `NodeLink` cannot carry such work. It belongs to one node, so after that node's death it cannot find out whether an
upload was committed. It is also closed when a report is late, which would abort every request on it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import Client
from dfs_core.client.connections.connection import dial_first, label_dial_errors
from dfs_core.paths import SelectedNode
from dfs_tui.cluster.node_link import DIAL_S

if TYPE_CHECKING:
    from dfs_core.transport.link import Link


async def connect_to_any(controls: Callable[[], Sequence[str]]) -> Client:
    """Return a client that connects, and later reconnects, to the first responding socket of `controls()`."""

    async def dial() -> Link:
        return await dial_first(SelectedNode(tuple(map(Path, controls())), ""), DIAL_S)

    return Client(await dial(), dial)


class WorkConnection:
    """One client that all long work shares. `connect` opens it on first use."""

    def __init__(self, connect: Callable[[], Awaitable[Client]]) -> None:
        self._connect = connect
        self._client: Client | None = None
        self._connecting = asyncio.Lock()
        self._users = 0
        self._outdated = False

    @property
    def in_use(self) -> bool:
        return self._users > 0

    def nodes_changed(self) -> None:
        """Choose the node again for the next work that finds the connection unused."""
        self._outdated = True

    @contextmanager
    def using(self) -> Iterator[None]:
        """Count the block as a user, so that its client is not replaced by other work."""
        self._users += 1
        try:
            yield
        finally:
            self._users -= 1

    async def client(self) -> Client:
        """Return the client, within `using`. Raises NodeNotRunning or PeerUnreachable if no node responds."""
        async with self._connecting:
            if self._outdated and self._users == 1:
                await self.close()
            if self._client is None:
                self._outdated = False
                with label_dial_errors():
                    self._client = await self._connect()
            return self._client

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            await client.close()
