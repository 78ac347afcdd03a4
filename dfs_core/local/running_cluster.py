"""Run a local cluster for the duration of a `with` or `async with` block, with a client for each node.

The nodes are separate processes, which would outlive the program. They are therefore stopped on every way out: also
if the start fails or is interrupted, and also if the task that stops them is cancelled.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack

from dfs_core.client import Client, SyncClient
from dfs_core.client.api.blocking_client import run
from dfs_core.local.nodes import LocalNode
from dfs_core.util.shield import finish_future


class RunningCluster:
    """The result of `LocalCluster.running`. `with` gives a `SyncClient` for each node, and `async with` a `Client`."""

    def __init__(self, start: Callable[[AsyncExitStack], Coroutine[None, None, Sequence[LocalNode]]]) -> None:
        """`start(stack)` starts the nodes, after it has pushed onto `stack` the call that stops them."""
        self._start = start
        self._stack = AsyncExitStack()
        self._blocking_clients: list[SyncClient] = []

    async def __aenter__(self) -> list[Client]:
        try:
            nodes = await self._start(self._stack)
            return [await self._stack.enter_async_context(Client.connect(node.control)) for node in nodes]
        except BaseException:
            await self._stop()
            raise

    async def __aexit__(self, *_: object) -> None:
        await self._stop()

    def __enter__(self) -> list[SyncClient]:
        try:
            for node in run(self._start(self._stack)):
                self._blocking_clients.append(SyncClient.connect(node.control))
        except BaseException:
            self.__exit__()
            raise
        return list(self._blocking_clients)

    def __exit__(self, *_: object) -> None:
        try:
            while self._blocking_clients:
                self._blocking_clients.pop().close()
        finally:
            run(self._stop())

    async def _stop(self) -> None:
        await finish_future(self._stack.aclose())
