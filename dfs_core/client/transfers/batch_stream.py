"""Send the request for a batch of small files, and the stream that follows it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, nullcontext
from typing import TYPE_CHECKING

from dfs_core.encoding.control_messages import FilesStored, StoreFiles
from dfs_core.limits import FRAME_BYTES_MAX, REQUEST_TIMEOUT_S, STREAM_CREDIT_BYTES

if TYPE_CHECKING:
    from dfs_core.transport.link import Link


async def send_batch(link: Link, request: StoreFiles, stream: Sequence[bytes | memoryview]) -> FilesStored:
    """Send `request` and `stream`, and return the reply.

    Large batches are sent one after the other. Interleaved, they would end together and leave the link idle while the
    node stores them, and a slow client would occupy one of the node's buffers for each.
    """
    is_large = sum(map(len, stream)) > STREAM_CREDIT_BYTES
    async with AsyncExitStack() as stack:
        async with link.sending_batch if is_large else nullcontext():
            exchange = await link.open(request, timeout_s=REQUEST_TIMEOUT_S, last=not stream)
            await stack.enter_async_context(exchange)
            if stream:
                for block in _blocks(stream):
                    await exchange.send(block)
                await exchange.finish()
        return await exchange.wait_reply()  # no deadline: the node replicates the contents before it replies


def _blocks(contents: Sequence[bytes | memoryview]) -> Iterator[bytes | memoryview]:
    """Yield the contents in order, joining small ones into blocks of about FRAME_BYTES_MAX."""
    small: list[bytes | memoryview] = []
    size = 0
    for content in contents:
        if len(content) >= FRAME_BYTES_MAX:
            yield b"".join(small)
            yield content
            small, size = [], 0
            continue
        small.append(content)
        size += len(content)
        if size >= FRAME_BYTES_MAX:
            yield b"".join(small)
            small, size = [], 0
    yield b"".join(small)
