"""The connection on which a keeper hands out a key under the cluster lock.

    node     "dfsK1\\r\\n\\0" | TLS 1.3 handshake | ticket 16
    keeper   length u16 | msgpack `KeyAnswer`

It shares the node's port, which firewalls already allow, but not its TLS key: a locked keeper cannot read that. It has
no HELLO either, so that a locked node gets its key from a keeper of any release.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Awaitable, Callable

import msgspec

from dfs_core.clock import awake_timeout
from dfs_core.errors import PeerUnreachable
from dfs_core.limits import HELLO_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.transport.sockets import error_text, readable
from dfs_core.transport.tls import joiner_context, node_of

PREAMBLE = b"dfsK1\r\n\0"
TICKET_BYTES = 16
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 5.0, 20.0
_LENGTH_BYTES = 2


class KeyAnswer(msgspec.Struct, frozen=True):
    """The key, or a `refusal` that continues a sentence about the keeper. `is_unknown` means no key has this ticket."""

    key: bytes = b""
    refusal: str = ""
    is_unknown: bool = False


async def ask_for_key(address: str, pin: NodeId, ticket: bytes) -> KeyAnswer:
    """Send `ticket` to the holder of the TLS key `pin`. Raises PeerUnreachable if that gives no answer."""
    try:
        async with awake_timeout(CONNECT_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*split_host_port(address))
        try:
            async with awake_timeout(ANSWER_TIMEOUT_S):
                writer.write(PREAMBLE)
                await writer.start_tls(joiner_context())
                if node_of(writer.transport) != pin:
                    raise PeerUnreachable(address, "a different keeper responds at that address")
                writer.write(ticket)
                length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES))
                return msgspec.msgpack.decode(await reader.readexactly(length), type=KeyAnswer)
        finally:
            writer.transport.abort()
    except TimeoutError as error:
        raise PeerUnreachable(address, "it does not answer, or a router is in between") from error
    except (EOFError, ssl.SSLError, ConnectionResetError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PeerUnreachable(address, "no keeper responds at that address") from error
    except OSError as error:
        raise PeerUnreachable(address, error_text(error)) from error


async def is_key_request(accepted: socket.socket) -> bool:
    """Return whether an accepted connection asks for a key. Otherwise none of its bytes are consumed."""
    with contextlib.suppress(OSError):
        async with awake_timeout(HELLO_TIMEOUT_S):
            await readable(accepted)
        if accepted.recv(len(PREAMBLE), socket.MSG_PEEK) == PREAMBLE:
            accepted.recv(len(PREAMBLE))
            return True
    return False


async def answer_key_request(
    accepted: socket.socket, context: ssl.SSLContext, answer: Callable[[bytes], Awaitable[KeyAnswer]]
) -> None:
    """Send `answer(ticket)` on a connection for which `is_key_request` was true, and close it."""
    reader = asyncio.StreamReader()
    with contextlib.suppress(OSError, EOFError):  # the node asks again
        async with awake_timeout(ANSWER_TIMEOUT_S):
            transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                lambda: asyncio.StreamReaderProtocol(reader), accepted, ssl=context
            )
            try:
                body = msgspec.msgpack.encode(await answer(await reader.readexactly(TICKET_BYTES)))
                transport.write(len(body).to_bytes(_LENGTH_BYTES) + body)
                await reader.read(1)  # the node closes first, so that the answer is not cut off
            finally:
                transport.abort()
