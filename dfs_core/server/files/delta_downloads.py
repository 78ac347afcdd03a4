"""The node's side of downloads by remote clients, which are sent as delta streams (`transport/delta_stream.py`)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from dfs_core.errors import InvalidInput
from dfs_core.limits import FILE_BYTES_MAX, KIB
from dfs_core.model.content.block_matching import BlockLayout, BlockMatcher
from dfs_core.transport.delta_stream import NEW_BYTES_MAX, encode_next, send_segment
from dfs_core.transport.exchange import Exchange

# A few bytes of the stream can stand for minutes of the client's work. If the node ran further ahead than this, the
# stream would fill up and count as stalled.
_SEGMENTS_AHEAD_MAX = 64
_SLOW_SEGMENT_BYTES_MIN = 32 * KIB


def encode_batch(contents: Sequence[bytes | memoryview]) -> list[bytes | memoryview]:
    """Return the stream for the contents of a batch, which are compressed together. CPU-bound."""
    return [part for segment in encode_next(None, b"".join(contents)) for part in (segment.head, segment.body)]


class DeltaTarget:
    """A download target that compresses the data, and leaves out the blocks that the client's base has."""

    def __init__(self, exchange: Exchange, rate: int, matcher: BlockMatcher | None = None) -> None:
        """`rate` is the client's limit, or 0. It can save only whole segments, so each then takes about a second."""
        self._new_bytes_max = min(max(rate, _SLOW_SEGMENT_BYTES_MIN), NEW_BYTES_MAX) if rate else NEW_BYTES_MAX
        self._exchange, self._matcher = exchange, matcher
        self._unacknowledged = 0

    @classmethod
    async def open(cls, exchange: Exchange, base_size: int, rate: int) -> DeltaTarget:
        """Read the signature of the client's base, unless `base_size` is 0. Raises InvalidInput if it is malformed."""
        if not base_size:
            return cls(exchange, rate)
        if not 0 < base_size <= FILE_BYTES_MAX:
            raise InvalidInput(f"malformed request: the base of a download can have at most {FILE_BYTES_MAX} bytes")
        signature = bytearray(BlockLayout.of(base_size).signature_bytes)
        received = bytes(signature[: await exchange.read_into(signature)])
        return cls(exchange, rate, await asyncio.to_thread(BlockMatcher, received, base_size))

    async def send(self, part: bytes | memoryview, *, last: bool = False) -> None:
        """Send the next bytes of the file. With a base, some are held back. `last` ends the stream."""
        segments = await asyncio.to_thread(
            encode_next, self._matcher, part, last=last, new_bytes_max=self._new_bytes_max
        )
        for segment in segments:
            if self._matcher is not None:
                if self._unacknowledged == _SEGMENTS_AHEAD_MAX:
                    self._unacknowledged -= len(await self._exchange.read(_SEGMENTS_AHEAD_MAX))
                self._unacknowledged += 1
            await send_segment(self._exchange.send, segment)
        if last:
            await self._exchange.finish()

    async def finish(self) -> None:
        await self.send(b"", last=True)
