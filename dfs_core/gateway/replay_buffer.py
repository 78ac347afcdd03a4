"""Keeps what was sent of uploads, so that another node can get it if the first one ends or hangs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import TypeVar

from dfs_core.client import PeerUnreachable
from dfs_core.client.connection import concerns_all

KEPT_BYTES_MAX = 64 * 1024 * 1024  # of all uploads together: most clients send parts of 5 to 16 MiB

Stored = TypeVar("Stored")


class ReplayBuffer:
    """Memory for the bodies that are on their way."""

    def __init__(self) -> None:
        self._kept_bytes = 0

    async def send(
        self, blocks: AsyncIterator[bytes], store: Callable[[AsyncIterator[bytes]], Awaitable[Stored]]
    ) -> Stored:
        """`store` the blocks. If the node is lost and has stored nothing, they are sent once more.

        PeerUnreachable: they were too many to be kept, or the other node was lost, too.
        """
        kept: list[bytes] | None = []
        size = 0

        async def sent() -> AsyncIterator[bytes]:
            nonlocal kept, size
            for block in list(kept or ()):
                yield block
            async for block in blocks:
                if kept is not None and self._kept_bytes + len(block) <= KEPT_BYTES_MAX:
                    kept.append(block)
                    size += len(block)
                    self._kept_bytes += len(block)
                elif kept is not None:
                    kept = None
                    self._kept_bytes -= size
                    size = 0
                yield block

        try:
            async with aclosing(blocks):  # type: ignore[type-var]
                try:
                    return await store(sent())
                except PeerUnreachable as error:
                    if kept is None or not concerns_all(error):
                        raise
                return await store(sent())
        finally:
            self._kept_bytes -= size
