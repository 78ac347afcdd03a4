"""Buffer request bodies in memory, so that an upload can be resent to another node if the first fails or hangs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import TypeVar

from dfs_core.client import PeerUnreachable
from dfs_core.client.connections.connection import is_node_unreachable

BUFFERED_BYTES_MAX = 64 * 1024 * 1024  # for all uploads together; most clients send parts of 5 to 16 MiB

T = TypeVar("T")


class ReplayBuffer:
    """Keeps the bodies of uploads in progress, within one shared memory limit, so that each can be retried once."""

    def __init__(self) -> None:
        self._buffered_bytes = 0

    async def send(self, blocks: AsyncIterator[bytes], store: Callable[[AsyncIterator[bytes]], Awaitable[T]]) -> T:
        """Upload `blocks` by passing them to `store`, and retry once if the node is lost before it has stored the file.

        Raises PeerUnreachable if the node is lost and the blocks did not fit in the buffer, or if the retry also loses
        its node.
        """
        buffered: list[bytes] | None = []
        size = 0

        async def sent() -> AsyncIterator[bytes]:
            nonlocal buffered, size
            for block in list(buffered or ()):
                yield block
            async for block in blocks:
                if buffered is not None and self._buffered_bytes + len(block) <= BUFFERED_BYTES_MAX:
                    buffered.append(block)
                    size += len(block)
                    self._buffered_bytes += len(block)
                elif buffered is not None:
                    buffered = None
                    self._buffered_bytes -= size
                    size = 0
                yield block

        try:
            async with aclosing(blocks):  # type: ignore[type-var]
                try:
                    return await store(sent())
                except PeerUnreachable as error:
                    if buffered is None or not is_node_unreachable(error):
                        raise
                return await store(sent())
        finally:
            self._buffered_bytes -= size
