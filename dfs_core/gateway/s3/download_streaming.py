"""Stream an object's content to an HTTP client, tolerating slow connections but aborting stalled ones."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator

from aiohttp import web
from aiohttp.web_request import BaseRequest

from dfs_core.gateway.s3.body import STALL_TIMEOUT_S

_NOT_AWAITED_BYTES = 64 * 1024  # aiohttp does not wait for a write this small to drain, so it is copied
_TLS_WRITE_BYTES = 128 * 1024  # size of each TLS write; progress within one write cannot be observed

log = logging.getLogger("dfs.s3")


async def send_blocks(request: BaseRequest, response: web.StreamResponse, blocks: AsyncIterator[memoryview]) -> None:
    """Write `blocks` as the response body. A block's memory may be reused as soon as the next block is requested.

    Raises ConnectionError if the client disconnects, or reads nothing for STALL_TIMEOUT_S.
    """
    transport = request.transport
    if transport is None:
        raise ConnectionError("the client disconnected")
    encrypted = transport.get_extra_info("ssl_object") is not None
    # Make each write wait until the kernel has all its bytes. With a limit of 0, TLS would wait on an empty buffer.
    transport.set_write_buffer_limits(1 if encrypted else 0)
    with _StallWatchdog(request, transport):
        async for block in blocks:
            step = _TLS_WRITE_BYTES if encrypted else len(block)
            for start in range(0, len(block), step):
                part = block[start : start + step]
                await response.write(part if len(part) > _NOT_AWAITED_BYTES else bytes(part))


class _StallWatchdog:
    """Aborts the connection if the client reads none of the pending bytes for STALL_TIMEOUT_S.

    It checks for progress at that interval instead of timing each write, because a slow but steady client may need
    minutes for one block.
    """

    def __init__(self, request: BaseRequest, transport: asyncio.Transport) -> None:
        self._request, self._transport = request, transport
        self._loop = asyncio.get_running_loop()
        self._stuck_at = -1  # bytes sent as of the last check, or -1 if none were pending then

    def __enter__(self) -> None:
        self._timer = self._loop.call_later(STALL_TIMEOUT_S, self._check)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()

    def _check(self) -> None:
        pending = self._transport.get_write_buffer_size()
        sent = self._request.writer.output_size - pending
        if pending and sent == self._stuck_at:
            log.warning("GET %s was aborted: the client stopped reading", self._request.path)
            self._transport.abort()
            return
        self._stuck_at = sent if pending else -1
        self._timer = self._loop.call_later(STALL_TIMEOUT_S, self._check)
