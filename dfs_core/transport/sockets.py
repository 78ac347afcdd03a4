"""Sockets: opening connections, and moving bytes between an asyncio transport and a `protocol.Connection`.

Data is received directly into the memory that the connection names. While the transport's buffer is full, nothing is
taken from the connection, so a slow peer costs one such buffer. If messages pile up because the other side does not
read, this side stops reading, too. OSError and ssl.SSLError are converted to reasons or to errors of dfs here.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
import ssl
import struct
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from dfs_core.advice import RUN_AS, advised
from dfs_core.clock import awake
from dfs_core.encoding.frame import HEADER_BYTES
from dfs_core.errors import NodeNotRunning, NotAllowed, PeerUnreachable, RemoteProtocolError
from dfs_core.limits import ADDRESSES_MAX, HELLO_BYTES_MAX, SEND_QUEUE_BYTES_MAX
from dfs_core.transport.protocol import Connection, Event, Piece

_WRITE_HIGH_BYTES = 1024 * 1024  # the transport's buffer; one write may exceed it by as much
_WRITE_BYTES = 512 * 1024  # taken from the connection at once

# The same for links between nodes, and the limit for the system's buffer: a heartbeat waits for what is in them.
AHEAD_BYTES = 32 * 1024
_JOIN_BYTES_MAX = 4096  # smaller pieces are joined: one write, one TLS record
FLUSH_S = 2.0  # time to send a GOODBYE


class Wire(asyncio.BufferedProtocol):
    """The asyncio protocol of one socket.

    Bytes that arrive before `start` are kept; there is room for a HELLO but not for a flood.
    """

    def __init__(self) -> None:
        self.sent_bytes = self.received_bytes = 0
        self.reason: str | None = None  # why the link ended; None while it is open
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._connection: Connection | None = None
        self._early = memoryview(bytearray(HELLO_BYTES_MAX + HEADER_BYTES + 1))
        self._early_bytes = 0
        self._on_events: Callable[[list[Event]], None] = lambda _: None
        self._on_closed: Callable[[str], None] = lambda _: None
        self._paused_writing = self._paused_reading = self._pumping = False
        self._encrypted = False
        self._write_bytes = _WRITE_BYTES
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0

    def start(
        self,
        transport: asyncio.Transport,
        connection: Connection,
        *,
        on_events: Callable[[list[Event]], None],
        on_closed: Callable[[str], None],
    ) -> None:
        """Connect both sides. `on_events` gets all events, `on_closed` the reason at the end, once."""
        self._transport, self._connection = transport, connection
        self._on_events, self._on_closed = on_events, on_closed
        self._encrypted = transport.get_extra_info("ssl_object") is not None
        transport.set_write_buffer_limits(high=_WRITE_HIGH_BYTES)
        _send_far(transport.get_extra_info("socket"))
        if self.reason is not None:  # lost before it began
            self._close_connection(self.reason)
            return
        early, self._early_bytes = bytes(self._early[: self._early_bytes]), 0
        while early and self.reason is None:
            buffer = connection.receive_buffer()
            size = min(len(early), len(buffer))
            buffer[:size] = early[:size]
            early = early[size:]
            self._received(connection, size)
        self.pump()
        self._arm()

    def send_urgently(self) -> None:
        """This is a link between nodes: its messages pass bulk data, which has connections of its own."""
        if self._transport is not None:
            self._write_bytes = AHEAD_BYTES
            self._transport.set_write_buffer_limits(high=AHEAD_BYTES)
            _come_first(self._transport.get_extra_info("socket"))

    # -- called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Does nothing: `start` gets the transport."""

    def get_buffer(self, sizehint: int) -> memoryview:
        """Memory for the next bytes."""
        if self._connection is None:
            return self._early[self._early_bytes :]
        return self._connection.receive_buffer()

    def buffer_updated(self, nbytes: int) -> None:
        """Bytes were received."""
        self.received_bytes += nbytes
        if self._connection is not None:
            self._received(self._connection, nbytes)
            return
        self._early_bytes += nbytes
        if self._early_bytes == len(self._early):
            self._early_bytes = 0
            self.abort("it sent too much before the greeting")

    def eof_received(self) -> None:
        """Let asyncio close the transport: half-closed links are not supported."""

    def connection_lost(self, exc: Exception | None) -> None:
        """The socket was closed."""
        self._close_connection(_reason_of(exc))

    def pause_writing(self) -> None:
        """The transport's buffer is full."""
        self._paused_writing = True

    def resume_writing(self) -> None:
        """The transport's buffer has room again."""
        self._paused_writing = False
        self.pump()

    # -- called by the link

    def pump(self) -> None:
        """Write queued data in the next turn of the loop, so that small frames are joined."""
        if not self._pumping:
            self._pumping = True
            self._loop.call_soon(self._pump)

    def close(self, reason: str) -> None:
        """Send a GOODBYE and close, after a moment to send it. Received data is ignored from now on."""
        if self.reason is not None or self._connection is None or self._transport is None:
            self.abort(reason)
            return
        self.reason = reason
        self._connection.send_goodbye(reason)
        for piece in _joined(self._connection.data_to_send(SEND_QUEUE_BYTES_MAX)):
            self._write(self._transport, piece)
        self._transport.close()
        self._loop.call_later(FLUSH_S, self._transport.abort)

    def abort(self, reason: str) -> None:
        """Close at once."""
        if self.reason is None:
            self.reason = reason
        if self._transport is not None:
            self._transport.abort()

    # -- internal

    def _received(self, connection: Connection, size: int) -> None:
        try:
            connection.received(size, self._loop.time())
        except RemoteProtocolError as error:
            self._emit(connection)
            self.close(str(error))
            return
        self._emit(connection)
        self.pump()
        due = connection.next_deadline()
        if due is not None and (self._timer is None or due < self._timer_at):
            self._arm()
        if connection.queued_bytes > SEND_QUEUE_BYTES_MAX and not self._paused_reading and self._transport is not None:
            self._paused_reading = True
            self._transport.pause_reading()

    def _pump(self) -> None:
        self._pumping = False
        connection, transport = self._connection, self._transport
        if connection is None or transport is None or self.reason is not None:
            return
        while not (self._paused_writing or transport.is_closing()) and (
            pieces := connection.data_to_send(self._write_bytes)
        ):
            for piece in _joined(pieces):
                self._write(transport, piece)
        self._emit(connection)
        if self._paused_reading and connection.queued_bytes <= SEND_QUEUE_BYTES_MAX // 2:
            self._paused_reading = False
            transport.resume_reading()

    def _write(self, transport: asyncio.Transport, piece: Piece) -> None:
        if transport.is_closing():  # the socket has failed; asyncio would log each further write
            return
        self.sent_bytes += len(piece)
        if not self._encrypted and isinstance(piece, memoryview) and not piece.readonly:
            piece = bytes(piece)  # the transport may keep a reference, and the sender may reuse its memory
        transport.write(piece)

    def _emit(self, connection: Connection) -> None:
        if events := connection.events():
            self._on_events(events)

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        due = None if self._connection is None or self.reason is not None else self._connection.next_deadline()
        if due is not None:
            self._timer_at = due
            self._timer = self._loop.call_at(due, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if self._connection is None or self.reason is not None:
            return
        try:
            self._connection.tick(self._loop.time())
        except RemoteProtocolError as error:
            self._emit(self._connection)
            self.close(str(error))
            return
        self.pump()
        self._arm()

    def _close_connection(self, reason: str) -> None:
        if self.reason is None:
            self.reason = reason
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._connection is not None:
            self._connection.receive_eof()
            self._emit(self._connection)
            on_closed, self._on_closed = self._on_closed, lambda _: None
            on_closed(self.reason)


_THIN_LINEAR_TIMEOUTS = 16  # of Linux: a message that is lost twice is sent again as soon as one that is lost once
_INTERACTIVE, _BULK = 0x48, 0x20  # DSCP AF21 and CS1, as OpenSSH uses them


def _send_far(connection: socket.socket | None) -> None:
    """Let the other process on this machine find much data when it wakes up: each time costs it some work."""
    if connection is not None and connection.family == socket.AF_UNIX:
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _WRITE_HIGH_BYTES)


def _come_first(connection: socket.socket | None) -> None:
    """Prepare the socket of a link for small, urgent messages on a slow line."""
    if connection is None or connection.family == socket.AF_UNIX:
        return
    _mark(connection, _INTERACTIVE)
    _set(connection, "TCP_NOTSENT_LOWAT", AHEAD_BYTES)
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, _THIN_LINEAR_TIMEOUTS, 1)


def give_way(connection: socket.socket) -> None:
    """Mark a connection for bulk data: routers and this system then send the packets of links first."""
    _mark(connection, _BULK)


def _mark(connection: socket.socket, dscp: int) -> None:
    if connection.family == socket.AF_INET6:
        _set(connection, "IPV6_TCLASS", dscp, socket.IPPROTO_IPV6)
    else:
        _set(connection, "IP_TOS", dscp, socket.IPPROTO_IP)


def _set(connection: socket.socket, name: str, value: int, level: int = socket.IPPROTO_TCP) -> None:
    """Set an option where the system has it."""
    if hasattr(socket, name):
        with contextlib.suppress(OSError):
            connection.setsockopt(level, getattr(socket, name), value)


def _joined(pieces: list[Piece]) -> list[Piece]:
    """Join consecutive small pieces."""
    joined: list[Piece] = []
    run: list[Piece] = []
    for piece in pieces:
        if len(piece) <= _JOIN_BYTES_MAX:
            run.append(piece)
            continue
        if run:
            joined.append(b"".join(run))
            run = []
        joined.append(piece)
    if run:
        joined.append(b"".join(run))
    return joined


def _reason_of(error: Exception | None) -> str:
    """The reason for users."""
    if error is None:
        return "the other side closed the connection"
    if isinstance(error, ssl.SSLError):
        return tls_reason(error)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def tls_reason(error: ssl.SSLError) -> str:
    """The reason of a failed handshake, for users."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return "its certificate is not in this node's member list"
    text = (error.reason or str(error)).replace("_", " ").lower()
    if "alert unknown ca" in text or "alert bad certificate" in text or "alert certificate unknown" in text:
        return "it does not have this node's certificate in its member list"
    if text in ("wrong version number", "http request", "record layer failure", "packet length too long"):
        return f"that is no node of dfs: it does not use TLS ({text})"
    return f"TLS: {text}"


RESOLVE_TIMEOUT_S = 15.0  # resolvers try the next name server after five seconds
_QUEUE_FULL_S = 0.01  # pause while the queue of connections is full
TLS_SHUTDOWN_S = 2.0  # time for the other side to end TLS, after our GOODBYE


def peer_uid(connection: socket.socket) -> int:
    """The user id of the process at the other end of a Unix socket."""
    if sys.platform == "darwin":
        credentials = connection.getsockopt(0, 0x001, 76)  # SOL_LOCAL, LOCAL_PEERCRED: struct xucred
        return int(struct.unpack_from("=II", credentials)[1])
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return int(struct.unpack("3i", credentials)[1])


def user_name(uid: int) -> str:
    """The name of a user of this machine, or the number."""
    import pwd  # only errors need it

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def owner_of(path: Path | str) -> str:
    """The user to whom a file belongs."""
    return user_name(Path(path).stat().st_uid)


async def open_local(path: Path | str, *, timeout_s: float) -> tuple[asyncio.Transport, Wire]:
    """Connect to a Unix socket. NodeNotRunning: nobody answers. NotAllowed: it belongs to another user, whom only root
    could reach. PeerUnreachable: this is root.
    """
    wire = Wire()
    try:
        async with awake(timeout_s):
            connected = await _connected(str(path))
            if (uid := peer_uid(connected)) != os.getuid():  # what root stored would then be in the way of the user
                connected.close()
                user = user_name(uid)
                raise PeerUnreachable("the node", advised(f"it runs as {user}, not as root", RUN_AS(user=user)))
            transport, _ = await asyncio.get_running_loop().create_unix_connection(lambda: wire, sock=connected)
    except PermissionError as error:
        owner = owner_of(path)
        raise NotAllowed(
            advised(f"{path} belongs to {owner}, who alone may control the node", RUN_AS(user=owner))
        ) from error
    except (OSError, TimeoutError) as error:
        raise NodeNotRunning(str(path)) from error
    return transport, wire


async def _connected(path: str) -> socket.socket:
    """Connect a Unix socket. asyncio's own function would load all of TLS first."""
    connecting = socket.socket(socket.AF_UNIX)
    try:
        connecting.setblocking(False)
        while True:
            try:
                connecting.connect(path)
                return connecting
            except BlockingIOError:  # the queue of connections is full
                await asyncio.sleep(_QUEUE_FULL_S)
    except BaseException:
        connecting.close()
        raise


async def open_tls(
    host: str, port: int, *, context: ssl.SSLContext, name: str, timeout_s: float
) -> tuple[asyncio.Transport, Wire]:
    """Open a TCP connection and complete the TLS handshake.

    All addresses of a host name are tried, each for `timeout_s`. PeerUnreachable (with `name`): no connection, no
    handshake, or `context` does not accept the certificate.
    """
    failed: dict[str, str] = {}
    refused: ssl.SSLError | None = None  # the cause lets callers distinguish a wrong certificate
    for address in await _resolved(host, port, name):
        wire = Wire()
        try:
            async with awake(timeout_s):
                transport, _ = await asyncio.get_running_loop().create_connection(
                    lambda wire=wire: wire,  # type: ignore[misc]
                    address,
                    port,
                    ssl=context,
                    server_hostname="",  # the key is checked instead of a name
                    ssl_handshake_timeout=2 * timeout_s,  # `awake` ends it first, with a plain reason
                    ssl_shutdown_timeout=TLS_SHUTDOWN_S,
                )
        except ssl.SSLError as error:
            failed[address], refused = tls_reason(error), error
        except TimeoutError:
            failed[address] = f"no connection within {timeout_s:g} s"
        except OSError as error:
            failed[address] = _plain(error)
        else:
            return transport, wire
    reasons = list(failed.values())
    said = reasons[0] if len(failed) == 1 else "; ".join(f"{address}: {reason}" for address, reason in failed.items())
    raise PeerUnreachable(name, said) from refused


async def start_tls(
    connected: socket.socket, *, context: ssl.SSLContext, name: str, timeout_s: float
) -> tuple[asyncio.Transport, Wire]:
    """Complete the TLS handshake over a Unix socket, which leads to a relay. Errors as for `open_tls`."""
    wire = Wire()
    try:
        async with awake(timeout_s):
            transport, _ = await asyncio.get_running_loop().create_unix_connection(
                lambda: wire,
                sock=connected,
                ssl=context,
                server_hostname="",
                ssl_handshake_timeout=2 * timeout_s,
                ssl_shutdown_timeout=TLS_SHUTDOWN_S,
            )
    except ssl.SSLError as error:
        raise PeerUnreachable(name, tls_reason(error)) from error
    except (OSError, TimeoutError) as error:
        raise PeerUnreachable(name, str(error) or f"no TLS handshake within {timeout_s:g} s") from error
    return transport, wire


async def open_socket(host: str, port: int, *, name: str, timeout_s: float) -> socket.socket:
    """Open a TCP connection. PeerUnreachable (with `name`): no address answers."""
    failed = ""
    for address in await _resolved(host, port, name):
        connection = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
        connection.setblocking(False)
        try:
            async with awake(timeout_s):
                await asyncio.get_running_loop().sock_connect(connection, (address, port))
        except OSError as error:  # includes TimeoutError
            connection.close()
            failed = _plain(error)
        except BaseException:
            connection.close()
            raise
        else:
            return connection
    raise PeerUnreachable(name, failed)


async def _resolved(host: str, port: int, name: str) -> list[str]:
    """The addresses of a host, best first. PeerUnreachable: it has none."""
    with contextlib.suppress(ValueError):
        return [str(ipaddress.ip_address(host))]  # without the thread pool, which slow lookups may occupy
    try:
        async with awake(RESOLVE_TIMEOUT_S):
            found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except TimeoutError as error:
        raise PeerUnreachable(name, f"no name server answers for {host}") from error
    except OSError as error:
        raise PeerUnreachable(name, _plain(error)) from error
    return list(dict.fromkeys(_numeric(place) for *_, place in found))[:ADDRESSES_MAX]


def _numeric(place: tuple[Any, ...]) -> str:
    """The host of a socket address; for link-local IPv6 with its interface."""
    host, scope = str(place[0]), place[3] if len(place) == 4 else 0
    return f"{host}%{scope}" if scope and "%" not in host else host


def _plain(error: OSError) -> str:
    """The error without asyncio's copy of the address. Errors of the resolver have negative numbers."""
    plain = os.strerror(error.errno) if error.errno is not None and error.errno > 0 else error.strerror
    return plain or str(error)


async def readable(connection: socket.socket) -> None:
    """Wait until the socket has data or was closed."""
    loop, came = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(connection, came.set)
    try:
        await came.wait()
    finally:
        loop.remove_reader(connection)
