"""Bound the connections of a port that have no request in progress, since each of them needs memory.

These are connections between two requests, and those whose client has not yet sent all headers or read a short
response. The oldest one makes room for a new one: refusing the new one would let idle clients lock others out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import web
from aiohttp.web_request import BaseRequest

IDLE_CONNECTIONS_MAX = 512

Handler = Callable[[BaseRequest], Awaitable[web.StreamResponse]]


class LimitedServer(web.Server):
    """An HTTP server that passes requests to `handle`, and keeps at most IDLE_CONNECTIONS_MAX other connections."""

    def __init__(self, handle: Handler) -> None:
        super().__init__(self._while_busy)
        self._handle = handle
        self._idle: dict[web.RequestHandler, asyncio.Transport] = {}  # the oldest first

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        self._add_idle(handler, transport)

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self._idle.pop(handler, None)

    async def _while_busy(self, request: BaseRequest) -> web.StreamResponse:
        self._idle.pop(request.protocol, None)
        try:
            return await self._handle(request)
        finally:
            if request.transport is not None:
                self._add_idle(request.protocol, request.transport)

    def _add_idle(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        self._idle[handler] = transport
        if len(self._idle) > IDLE_CONNECTIONS_MAX:
            self._idle.pop(next(iter(self._idle))).abort()
