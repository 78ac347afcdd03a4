"""Read a client's socket in small pieces while the gateway has many transfers.

The event loop would pass up to 256 KiB at a time to aiohttp, and twice that with TLS. An upload holds three such pieces
while it waits for the node.
"""

from __future__ import annotations

import asyncio

from dfs_core.gateway.http import transfer_buffers

READ_BYTES_MAX = 256 * 1024


class SocketReader(asyncio.BufferedProtocol):
    """The protocol between a transport and `http`. All connections of an event loop may share one `buffer`."""

    def __init__(self, http: asyncio.Protocol, buffer: memoryview) -> None:
        self._http = http
        self._buffer = buffer

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if set_limits := getattr(transport, "set_read_buffer_limits", None):  # TLS buffers what it has not decrypted
            set_limits(transfer_buffers.SMALL_BLOCK_BYTES)
        self._http.connection_made(transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer[: transfer_buffers.SMALL_BLOCK_BYTES] if transfer_buffers.is_crowded() else self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._http.data_received(bytes(self._buffer[:nbytes]))

    def eof_received(self) -> bool | None:
        return self._http.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._http.connection_lost(exc)

    def pause_writing(self) -> None:
        self._http.pause_writing()

    def resume_writing(self) -> None:
        self._http.resume_writing()
