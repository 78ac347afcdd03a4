"""The timeouts, message sizes and waits that sending (`chunk_manager.py`) and fetching (`chunk_fetcher.py`) share."""

from __future__ import annotations

import asyncio
from collections.abc import (
    Callable,
    Coroutine,
    Iterator,
    Sequence,
)
from typing import Any, TypeVar

from dfs_core.encoding.peer_messages import AskChunks
from dfs_core.errors import PeerTimeout
from dfs_core.limits import ASK_CHUNKS_MAX, RECONNECT_WAIT_S, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.transport.mesh import Mesh

Item = TypeVar("Item")

SIGN_OF_LIFE_S = 2.0  # between checks whether a slow lookup is still worth the wait

SEND_TIMEOUT_S = 60.0  # for the response after sending: network buffers must drain, and the holder must fsync

FETCH_TIMEOUT_S = 30.0  # for the response; the link detects an unresponsive node much earlier

CHECK_TIMEOUT_S = 10.0

RECONNECT_POLL_S = 0.2  # between checks whether a node has reconnected


DamagedCallback = Callable[[NodeId, Address, str], None]


async def query_held(
    peers: Mesh,
    node: NodeId,
    addresses: Sequence[Address],
    as_of: int,
    *,
    verify: bool = False,
) -> list[bool]:
    """Ask `node` which of these chunks it has durably on disk, and return one flag for each of `addresses`.

    `verify` is as in AskChunks. Raises PeerError if it does not respond.
    """
    request = AskChunks(b"".join(each.digest for each in addresses), as_of, verify=verify)
    calling = peers.call(node, request, timeout_s=FETCH_TIMEOUT_S)
    reply = await (calling if verify else _while_alive(peers, node, calling))
    return [flag == 1 for flag in reply.held]


async def _while_alive(peers: Mesh, node: NodeId, request: Coroutine[Any, Any, Item]) -> Item:
    """Wait for `request` while `node` answers pings: its disk is only slow then. Raises PeerTimeout otherwise."""
    task = asyncio.create_task(request)
    try:
        while not (await asyncio.wait([task], timeout=SIGN_OF_LIFE_S))[0]:
            if node not in peers.alive():
                raise PeerTimeout(str(node), peers.why_down(node))
        return task.result()
    finally:
        task.cancel()


class ReconnectWait:
    """Waits for disconnected nodes that are expected back soon. All waits together end `RECONNECT_WAIT_S` after the
    first one began.
    """

    def __init__(self, peers: Mesh) -> None:
        self._peers, self._until = peers, 0.0

    async def wait_for_any(self, lost: frozenset[NodeId]) -> bool:
        """Wait until one of the nodes in `lost` is reachable again, and return True.

        Returns False if none of them is expected to reconnect, or if the time limit has passed.
        """
        now = asyncio.get_running_loop().time()
        self._until = self._until or now + RECONNECT_WAIT_S
        while now < self._until and lost & (self._peers.returning() | self._peers.alive()):
            await asyncio.sleep(RECONNECT_POLL_S)
            if lost & self._peers.alive():
                return True
            now = asyncio.get_running_loop().time()
        return False


def message_batches(items: Sequence[Item], size: Callable[[Item], int]) -> Iterator[Sequence[Item]]:
    """Split `items` into batches that each fit into one chunk message, by total `size` and by count."""
    start = filled = 0
    for at, item in enumerate(items):
        filled += size(item)
        if at > start and (filled > SEALED_BYTES_MAX or at - start == ASK_CHUNKS_MAX):
            yield items[start:at]
            start, filled = at, size(item)
    if start < len(items):
        yield items[start:]


class BackgroundTasks:
    """Requests that outlive their callers, since a call of the local chunk store does not end when it is cancelled."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def add(self, task: asyncio.Task[Item]) -> asyncio.Task[Item]:
        """Keep `task` until it ends, or until `close`. Its error is not logged."""
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()

    async def close(self) -> None:
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
