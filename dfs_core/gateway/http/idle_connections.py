"""Bound the connections of a port that have no request in progress, since each of them needs memory.

These are connections between two requests, and those whose client has not yet sent all headers or read a short
response. The oldest one makes room for a new one: refusing the new one would let idle clients lock others out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import web
from aiohttp.web_request import BaseRequest

NEW_CONNECTIONS_MAX = 1024  # before their first request; many, because a burst of clients should get responses
USED_CONNECTIONS_MAX = 512  # after a request; with TLS, they keep the buffers that it needed

Handler = Callable[[BaseRequest], Awaitable[web.StreamResponse]]
_Connections = dict[web.RequestHandler, asyncio.Transport]  # the oldest first


class LimitedServer(web.Server):
    """An HTTP server that passes requests to `handle`, and limits its connections without a request in progress."""

    def __init__(self, handle: Handler) -> None:
        super().__init__(self._while_busy)
        self._handle = handle
        self._new: _Connections = {}
        self._used: _Connections = {}

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        self._new[handler] = transport
        _close_oldest(self._new, NEW_CONNECTIONS_MAX)

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self._forget(handler)

    def abort_connections_to(self, address: str) -> None:
        """Break off the connections whose local end has `address`, also those with a request in progress."""
        for handler in self.connections:
            if handler.transport is not None and (handler.transport.get_extra_info("sockname") or [None])[0] == address:
                handler.transport.abort()

    async def _while_busy(self, request: BaseRequest) -> web.StreamResponse:
        self._forget(request.protocol)
        try:
            return await self._handle(request)
        finally:
            if request.transport is not None:
                self._used[request.protocol] = request.transport
                _close_oldest(self._used, USED_CONNECTIONS_MAX)

    def _forget(self, handler: web.RequestHandler) -> None:
        self._new.pop(handler, None)
        self._used.pop(handler, None)


def _close_oldest(connections: _Connections, count_max: int) -> None:
    if len(connections) > count_max:
        connections.pop(next(iter(connections))).abort()
