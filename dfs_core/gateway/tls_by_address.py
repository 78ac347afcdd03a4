"""Start TLS with a context that depends on the local address of each connection.

A client that connects to an IP address names no host in its handshake, and a server of asyncio has only one context.
So the server accepts connections without TLS, and hands each socket over before anything is read from it.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress

HANDSHAKES_MAX = 1024  # unfinished ones; the oldest makes room for a new one


class TlsByAddress(asyncio.Protocol):
    """The protocol of all new connections to a port. After its handshake, each gets a protocol from `serve`."""

    def __init__(self, context_at: Callable[[str], ssl.SSLContext], serve: Callable[[], asyncio.BaseProtocol]) -> None:
        self._context_at = context_at
        self._serve = serve
        self._handshakes: dict[asyncio.Task[None], socket.socket] = {}  # the oldest first

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # `start_tls` would lose the first bytes, because uvloop ignores `pause_reading` here.
        try:
            accepted = transport.get_extra_info("socket").dup()
        finally:
            transport.close()
        handshake = asyncio.create_task(self._shake_hands(accepted))
        self._handshakes[handshake] = accepted
        handshake.add_done_callback(lambda _: self._handshakes.pop(handshake, None))
        if len(self._handshakes) > HANDSHAKES_MAX:
            oldest = next(iter(self._handshakes))
            with suppress(OSError):  # its client has just left
                self._handshakes.pop(oldest).shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the connections that have not finished their handshake."""
        for handshake in self._handshakes:
            handshake.cancel()

    async def _shake_hands(self, accepted: socket.socket) -> None:
        with suppress(OSError):  # such as a device that does not trust the certificate
            context = self._context_at(accepted.getsockname()[0])
            await asyncio.get_running_loop().connect_accepted_socket(self._serve, accepted, ssl=context)
