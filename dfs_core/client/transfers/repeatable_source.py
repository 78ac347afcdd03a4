"""Let an upload begin again after a busy node has refused it, even if its source can be read only once."""

from __future__ import annotations

from collections.abc import AsyncIterator

from dfs_core.client.local_files.upload_sources import Source
from dfs_core.limits import MIB

# A client reads less than one of these until the refusal arrives.
_KEPT_BYTES, _KEPT_BLOCKS = 8 * MIB, 4


class RepeatableSource:
    """Wraps a stream, and keeps its first blocks. Each call of `blocks` starts at the beginning."""

    def __init__(self, source: Source) -> None:
        self.size, self.mtime_ns, self.mode = source.size, source.mtime_ns, source.mode
        self._source, self._unread = source, source.blocks()
        self._kept: list[bytes] = []
        self._kept_bytes = 0
        self.can_repeat = True

    async def blocks(self) -> AsyncIterator[bytes]:
        for block in list(self._kept):
            yield block
        async for block in self._unread:
            if self.can_repeat:
                self._keep(block)
            yield block

    def _keep(self, block: bytes) -> None:
        self._kept.append(bytes(block))
        self._kept_bytes += len(block)
        if self._kept_bytes > _KEPT_BYTES and len(self._kept) > _KEPT_BLOCKS:
            self._kept.clear()
            self.can_repeat = False

    async def close(self) -> None:
        await self._source.close()
