"""Start TLS with a context that depends on the local address of each connection.

A client that connects to an IP address names no host in its handshake, and a server of asyncio has only one context.
So the server accepts connections without TLS, and hands each socket over before anything is read from it. The
first byte shows whether the client speaks plain HTTP instead.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress

HANDSHAKES_MAX = 1024  # unfinished ones; the oldest makes room for a new one
_FIRST_BYTE_S = 60.0  # as long as asyncio waits for a handshake

NewProtocol = Callable[[], asyncio.BaseProtocol]


class TlsByAddress(asyncio.Protocol):
    """The protocol of all new connections to a port. After its handshake, each gets a protocol from `serve`.

    A connection with plain HTTP gets its protocol from `plain_at(HOST, PORT)` for its local address.
    """

    def __init__(
        self,
        context_at: Callable[[str], ssl.SSLContext],
        serve: NewProtocol,
        plain_at: Callable[[str, int], NewProtocol],
    ) -> None:
        self._context_at = context_at
        self._serve = serve
        self._plain_at = plain_at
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
            try:
                is_plain = (await _first_byte(accepted)).isupper()  # a method, such as GET
                host, port = accepted.getsockname()[:2]
            except BaseException:
                accepted.close()
                raise
            serve, context = (self._plain_at(host, port), None) if is_plain else (self._serve, self._context_at(host))
            await asyncio.get_running_loop().connect_accepted_socket(serve, accepted, ssl=context)


async def _first_byte(accepted: socket.socket) -> bytes:
    """Wait for the first byte of a connection, and leave it unread. Raises OSError if the client is silent or gone."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(accepted.fileno(), readable.set)
    try:
        async with asyncio.timeout(_FIRST_BYTE_S):
            await readable.wait()
    finally:
        loop.remove_reader(accepted.fileno())
    if first := accepted.recv(1, socket.MSG_PEEK):
        return first
    raise ConnectionResetError
